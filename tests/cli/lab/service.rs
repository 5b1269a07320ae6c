//! The host of `lab up --service`.

use uo2cb::lab::{ErrorKind, Lab};

use crate::common::labs::Labs;
use crate::common::{TestEnv, User, assert_contains_all, expect_exit, for_each_user, ok, program, until};

fn start_lab(labs: &Labs, service: &str) {
    ok(labs.command("lab up --nodes 2 --mode user --service").arg(service));
}

for_each_user!(the_service_has_a_host_of_its_own, needs(Fuse, Namespaces));
fn the_service_has_a_host_of_its_own(user: User) {
    let labs = Labs::with_namespaces(user);
    let service =
        "echo kept >$UO2CB_DATA/file; touch /run/private; [ -d /sys/kernel/config/cluster ] || echo no tree
        getent hosts n2 $(uname -n); echo ready; exec sleep infinity";
    start_lab(&labs, service);

    until("the service is ready", || labs.ok("lab logs").contains("service  | ready\n"));
    assert_contains_all(&labs.ok("lab logs"), &["service  | no tree\n", "| 10.9.0.2 ", "| 10.9.0.254 "]);
    assert_eq!(labs.sh(1, "getent hosts service | cut -d ' ' -f 1"), "10.9.0.254\n");
    assert_eq!(labs.sh(1, "test -e /run/private || ls node"), "n1\nn2\n");

    labs.ok("lab down --keep");
    assert_eq!(labs.read("lab/service.data/file"), "kept\n");
    labs.ok("lab down");
    assert!(!labs.path("lab").exists());
}

#[needs(Fuse, Namespaces)]
#[test]
fn network_faults_accept_the_name_of_the_service() {
    let labs = Labs::with_namespaces(User::Current);
    start_lab(&labs, "exec sleep infinity");

    for (arguments, cut) in [
        ("n1 service", vec![(1, 255), (255, 1)]),
        ("2", vec![(1, 2), (2, 1), (2, 255), (255, 2)]),
        ("service", vec![(1, 255), (2, 255), (255, 1), (255, 2)]),
    ] {
        labs.ok(&format!("lab partition {arguments}"));
        assert_eq!(labs.status("lab").cut, cut, "{arguments}");
        labs.ok("lab heal");
    }
    labs.expect_error("lab wait fenced service", 2, "the service is not a node");
}

for_each_user!(the_service_boots_again_with_its_data, needs(Fuse, Namespaces));
fn the_service_boots_again_with_its_data(user: User) {
    let labs = Labs::with_namespaces(user);
    let service = "trap 'echo clean exit; exit 1' TERM; echo x >>$UO2CB_DATA/boots; ls /run | grep -x old; touch /run/old
        echo boot $(wc -l <$UO2CB_DATA/boots); while :; do sleep 0.1; done";
    let await_boot =
        |count| until("the service runs", || labs.ok("lab logs").contains(&format!("| boot {count}\n")));
    start_lab(&labs, service);
    await_boot(1);

    labs.ok("lab kill service");
    labs.fails("lab run service -- true", "service is not running (it was killed)");
    labs.ok("lab start service");
    await_boot(2);
    assert!(!labs.ok("lab logs").contains("clean exit"));

    labs.ok("lab pause service");
    labs.fails("lab run service -- true", "on service while it is paused");
    labs.ok("lab resume service");
    assert_eq!(labs.ok("lab run service --shared-namespaces -- ls /run/old"), "/run/old\n");

    ok(labs.command("lab fault").arg("stop service for 100ms"));
    await_boot(3);
    assert!(labs.ok("lab logs").contains("| clean exit\n"));
    assert!(!labs.ok("lab logs").contains("| old\n"));
    assert_eq!(labs.status("lab").nodes.len(), 2);
    assert!(!labs.status("lab").verdict.reasons().concat().contains("the service has exited"));
}

#[needs(Fuse, Namespaces)]
#[test]
fn the_exit_of_the_service_is_inconclusive() {
    let labs = Labs::with_namespaces(User::Current);
    let service = "echo no such database; exit 7";
    let options = "--nodes 1 --mode user --net namespaces";
    let lab = Lab::builder().program(program()).dir(labs.path("lab")).service(service).up(options).unwrap();

    until("the service has exited", || {
        lab.check_rules().unwrap_err().to_string().contains("no such database")
    });
    assert_eq!(lab.check_rules().unwrap_err().kind(), ErrorKind::Inconclusive);

    let mut check = labs.command("lab check --service");
    let (_, errors) = expect_exit(check.args([service, "--", "sleep", "infinity"]), 3);
    assert_contains_all(
        &errors,
        &["the service has exited (exit status: 7); its last output: no such database"],
    );
    assert_contains_all(&labs.read("check/1/merged.log"), &["service  | no such database\n"]);
}

#[test]
fn a_service_is_refused_where_it_can_have_no_host() {
    let env = TestEnv::new();
    env.write("schedule", "uo2cb-schedule 1\n1s partition-pair n1 service for 1s");

    for (arguments, error) in [
        ("lab up --service true --net loopback", "omit --net loopback"),
        ("lab up --service true --vm", "cannot be used with"),
        ("lab up --service true --net namespaces --nodes 254", "at most 253 nodes"),
        ("lab check --service true --vm -- true", "cannot be used with"),
        ("lab check --replay schedule -- true", "add --service COMMAND"),
    ] {
        env.expect_error(arguments, 2, error);
    }
}
