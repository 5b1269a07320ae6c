//! systemctl, service and invoke-rc.d in the sandbox.

use super::fixture::{check_table_with_functions, require_sandbox};
use crate::common::labs::Labs;
use crate::common::table::check_table;
use crate::common::{TestEnv, User, for_each_user, ok, require_file, require_root};

/// Hides the host's units, and installs mock init scripts. Like the real script, the mock `o2cb` always exits with 0.
const MOCK_SCRIPTS: &str = include_str!("services/mock_scripts.sh");

const OCFS2_UNIT: &str = r#"[Unit]
Requires=o2cb.service
[Service]
Type=oneshot
RemainAfterExit=yes
Environment=A=b
ExecStartPre=-/bin/false
ExecStart=/bin/sh -c "printenv A >/run/up"
ExecStop=/bin/rm /run/up
[Install]
WantedBy=multi-user.target
"#;

const ROWS: &str = r#"
cd /root && pwd => /root
sh -ec "$MOCK_SCRIPTS"; echo O2CB_ENABLED=false >/etc/default/o2cb; systemctl is-active o2cb; echo $? => inactive 3
service o2cb status; echo $? => script: status 3
echo O2CB_ENABLED=true >/etc/default/o2cb; touch /run/no-local; service o2cb start 2>&1 | grep -o 'needs a node named n1'; rm /run/no-local => needs a node named n1
systemctl is-failed o2cb => failed

systemctl restart o2cb.service && systemctl start o2cb && cat /run/calls => start stop start
cat /sys/kernel/config/cluster/c/node/n1/local => 1
systemctl show o2cb -p ActiveState,LoadState => LoadState=loaded ActiveState=active
systemctl --no-pager status o2cb | grep Active: => Active: active (running)
service o2cb load c => script: load c
systemctl list-units --type service --no-legend 'o2cb*' => o2cb.service loaded active running o2cb
cat /proc/1/comm => systemd

touch /run/no-stop; systemctl stop o2cb 2>&1 | grep -o 'still registered' => still registered
rm /run/no-stop; systemctl is-active o2cb => active
/etc/init.d/o2cb stop; systemctl is-active o2cb => inactive
service o2cb stop; echo $? => 0

systemctl is-enabled o2cb => disabled
invoke-rc.d o2cb start 2>/dev/null; echo $? => 101
systemctl enable --now o2cb && systemctl is-enabled o2cb || echo failed => enabled
ls /etc/rc3.d | grep o2cb => S01o2cb
systemctl is-active o2cb => active
invoke-rc.d o2cb stop && ls /sys/kernel/config/cluster | grep -cx c => 0
invoke-rc.d o2cb start && systemctl is-active o2cb => active

systemctl disable --now o2cb; ls /etc/rc3.d | grep o2cb => K01o2cb
systemctl is-active o2cb => inactive
systemctl list-unit-files --no-legend o2cb.service => o2cb.service disabled
systemctl mask o2cb; systemctl start o2cb 2>/dev/null; echo $? => 1
systemctl is-enabled o2cb; systemctl unmask o2cb => masked

echo '/dev/sdb /srv ocfs2 _netdev 0 0' >/etc/fstab; systemctl start ocfs2 2>&1 | grep -o '/srv is not mounted' => /srv is not mounted
systemctl is-active ocfs2 => failed
systemctl reset-failed ocfs2; systemctl is-active ocfs2 => inactive
sed -i s/_netdev/noauto/ /etc/fstab; service ocfs2 start; systemctl is-active ocfs2; systemctl stop ocfs2 => active

printf %s "$OCFS2_UNIT" >/etc/systemd/system/ocfs2.service; systemctl daemon-reload; echo $? => 0
systemctl enable --now ocfs2; cat /run/up => b
cd /etc/systemd/system; ls multi-user.target.wants/ocfs2* => multi-user.target.wants/ocfs2.service
systemctl is-active o2cb => active
systemctl stop o2cb; ls /run | grep -cx up => 0
systemctl is-active ocfs2 => inactive

cd /etc/systemd/system; mkdir o2cb.service.d; printf '[Service]\nUser=x\n' >o2cb.service.d/a.conf; systemctl start o2cb 2>&1 | grep -o 'User= is not supported' => User= is not supported
printf '[Service]\nExecStart=/bin/sleep 9\n' >/etc/systemd/system/a.service; systemctl start a 2>&1 | grep -o 'systemd does not run' => systemd does not run

systemctl start none 2>/dev/null; echo $? => 5
systemctl status none 2>/dev/null; echo $? => 4
systemctl is-enabled none 2>/dev/null; echo $? => 1
systemctl kill o2cb 2>/dev/null; echo $? => 1
systemctl --user start o2cb 2>/dev/null; echo $? => 1
systemctl show -p Tasks o2cb 2>/dev/null; echo $? => 1
systemctl reboot 2>/dev/null; echo $? => 1
"#;

fn service_commands_report_the_actual_state(user: User) {
    require_sandbox(user);

    let (_env, mut command) = user.command(&["--hostname", "n1"]);
    command.env("MOCK_SCRIPTS", MOCK_SCRIPTS).env("OCFS2_UNIT", OCFS2_UNIT);
    check_table(command, ROWS);
}
for_each_user!(service_commands_report_the_actual_state, needs(Fuse, Namespaces));

/// Defines `unit NAME SETTINGS`, which writes a oneshot service, and `ran`, which prints and clears the names
/// that the service's commands have passed to `/etc/note`.
const UNIT_FUNCTIONS: &str = r#"
unit() { printf "[Service]\nType=oneshot\n$2\n" >/etc/systemd/system/$1.service; }
ran() { cat /run/notes; : >/run/notes; }
"#;

const LIFE_CYCLE: &str = r#"
sh -ec "$MOCK_SCRIPTS"; echo O2CB_ENABLED=true >/etc/default/o2cb; printf '#!/bin/sh\necho $1 >>/run/notes' >/etc/note; chmod +x /etc/note; ls -d /run/systemd/system => /run/systemd/system

unit a 'ExecStart=/etc/note start\nExecStop=/etc/note stop\nExecStopPost=/etc/note post'; systemctl start a && ran => start stop post
systemctl is-active a => inactive

unit b 'ExecStart=false\nExecStop=/etc/note stop\nExecStopPost=/etc/note post'; systemctl start b 2>/dev/null; echo $? => 1
ran => post
systemctl is-active b => failed

unit c 'TimeoutStartSec=100ms\nExecStart=-/bin/sleep 600'; systemctl start c 2>&1 | grep -o 'timed out' => timed out
systemctl is-active c => failed

unit d 'RemainAfterExit=True\nExecStart=true\nExecStop=false\nExecStopPost=/etc/note post'; systemctl start d; systemctl is-active d => active
systemctl stop d 2>/dev/null; echo $? => 0
ran => post
systemctl is-active d => failed

unit e 'RemainAfterExit=yes\nExecStart=/etc/note start\nExecStop=/etc/note stop\n[Unit]\nRequires=o2cb.service'; systemctl start e; systemctl restart o2cb; ran => start stop start
systemctl stop o2cb; ran => stop
systemctl is-active e => inactive

unit f 'ExecStartPre=/etc/note pre\nExecStart=bin/true\n[Unit]\nRequires=o2cb.service'; systemctl start f 2>/dev/null; echo $? => 1
ran | wc -l => 0
systemctl is-active o2cb => inactive

unit g 'ExecStart=true\n[Unit]\nWants=a.service'; systemctl start g 2>&1 | grep -o 'Wants=a.service is not supported' => Wants=a.service is not supported
unit h@ 'ExecStart=true'; systemctl start h@ 2>/dev/null; echo $? => 1

printf '#!/bin/sh\nsystemctl show i >/dev/null; exec systemctl $1 i' >/etc/init.d/i; chmod +x /etc/init.d/i; systemctl is-active i => inactive
systemctl start i 2>&1 | grep -o 'one of its own commands' => one of its own commands
unit o2cb 'RemainAfterExit=yes\nExecStart=/etc/init.d/o2cb start\nExecStop=/etc/init.d/o2cb stop'; systemctl start o2cb; systemctl show -p SubState o2cb => SubState=exited
systemctl stop o2cb; systemctl show -p SubState o2cb => SubState=dead
printf '[service]\nExecStart=/bin/true\n' >/etc/systemd/system/o2cb.service; systemctl start o2cb 2>/dev/null; echo $? => 1
"#;

fn oneshot_units_behave_as_under_systemd_or_fail(user: User) {
    require_sandbox(user);

    let (_env, mut command) = user.command(&["--hostname", "n1"]);
    command.env("MOCK_SCRIPTS", MOCK_SCRIPTS);
    check_table_with_functions(command, UNIT_FUNCTIONS, LIFE_CYCLE);
}
for_each_user!(oneshot_units_behave_as_under_systemd_or_fail, needs(Fuse, Namespaces));

/// The state of services and modules must persist from one command to the next, although each command on a
/// lab node has its own /etc and /run.
#[test]
#[ignore = "host tier: needs ocfs2-tools"]
fn service_and_module_state_persists_on_a_lab_node() {
    let labs = Labs::requiring("/etc/init.d/o2cb");
    labs.ok("lab up --nodes 2 --mode user");

    labs.sh(2, "systemctl enable ocfs2");
    labs.sh(1, "systemctl disable ocfs2 && systemctl start ocfs2 && rmmod ocfs2");

    let first_node = "
        systemctl is-active o2cb => active
        systemctl is-active ocfs2 => active
        systemctl is-enabled ocfs2 => disabled
        lsmod | grep -c '^ocfs2 ' => 0";
    check_table(labs.command("lab run 1"), first_node);

    let second_node = "
        systemctl is-active o2cb => active
        systemctl is-active ocfs2 => inactive
        systemctl is-enabled ocfs2 => enabled
        lsmod | grep -c '^ocfs2 ' => 1";
    check_table(labs.command("lab run 2"), second_node);
}

/// The results are those of systemd 252 with the ocfs2-tools of Debian 12.
const START_WHILE_DISABLED: &str = r#"
sh -ec "$MOCK_SCRIPTS"; echo O2CB_ENABLED=false >/etc/default/o2cb; systemctl start o2cb; echo $? => 0
systemctl show -p ActiveState,SubState o2cb => ActiveState=active SubState=exited
echo 'export O2CB_ENABLED="true"' >/etc/default/o2cb; systemctl start o2cb && service o2cb start && systemctl enable --now o2cb; echo $? => 0
ls /sys/kernel/config/cluster | grep -cx c => 0
systemctl try-restart o2cb; ls /sys/kernel/config/cluster | grep -cx c => 1
systemctl stop o2cb; echo >/etc/default/o2cb; systemctl start o2cb; systemctl stop o2cb; systemctl is-active o2cb => inactive
echo O2CB_ENABLED=true >/etc/default/o2cb; systemctl start o2cb; ls /sys/kernel/config/cluster | grep -cx c => 1
"#;

fn a_start_while_disabled_makes_later_starts_do_nothing(user: User) {
    require_sandbox(user);

    let (_env, mut command) = user.command(&["--hostname", "n1"]);
    command.env("MOCK_SCRIPTS", MOCK_SCRIPTS);
    check_table(command, START_WHILE_DISABLED);
}
for_each_user!(a_start_while_disabled_makes_later_starts_do_nothing, needs(Fuse, Namespaces));

const NEW_CLUSTER: &str = r#"
o2cb add-cluster c; o2cb add-node c n1 --ip 127.0.0.1; systemctl is-active o2cb => active
printf 'O2CB_ENABLED=true\nO2CB_BOOTCLUSTER=c\n' >/etc/default/o2cb; systemctl start o2cb; o2cb cluster-status c => offline
systemctl restart o2cb; o2cb cluster-status c => Cluster 'c' is online
"#;

const NEW_CLUSTER_WITHOUT_MODULES: &str = r#"
o2cb add-cluster c; o2cb add-node c n1 --ip 127.0.0.1; systemctl is-active o2cb => active
printf 'O2CB_ENABLED=true\nO2CB_BOOTCLUSTER=c\n' >/etc/default/o2cb; systemctl start o2cb; lsmod | grep -c ocfs2 => 0
systemctl restart o2cb; o2cb cluster-status c => Cluster 'c' is online
"#;

const STOP_BY_SCRIPT: &str = r#"
/etc/init.d/o2cb stop >/dev/null; o2cb add-cluster c; o2cb add-node c n1 --ip 127.0.0.1; systemctl is-active o2cb => inactive
printf 'O2CB_ENABLED=true\nO2CB_BOOTCLUSTER=c\n' >/etc/default/o2cb; systemctl start o2cb; o2cb cluster-status c => Cluster 'c' is online
"#;

fn debian_has_started_the_unconfigured_service_at_boot(user: User) {
    require_sandbox(user);
    require_file("/etc/rc2.d/S01o2cb");

    for rows in [NEW_CLUSTER, STOP_BY_SCRIPT] {
        let (_env, command) = user.command(&["--hostname", "n1"]);
        check_table(command, rows);
    }

    let (_env, command) = user.command(&["--hostname", "n1", "--modules-unloaded"]);
    check_table(command, NEW_CLUSTER_WITHOUT_MODULES);
}
for_each_user!(debian_has_started_the_unconfigured_service_at_boot, ignore = "host tier: needs ocfs2-tools");

const RESTART_WHILE_INACTIVE: &str = r#"
sh -ec "$MOCK_SCRIPTS"; echo O2CB_ENABLED=true >/etc/default/o2cb; /etc/init.d/o2cb start; cat /run/calls => start
touch /run/no-stop; echo O2CB_ENABLED=false >/etc/default/o2cb; systemctl is-active o2cb => inactive
service o2cb force-reload; echo $? => 0
systemctl is-active o2cb => active
cat /run/calls => start
"#;

fn a_restart_does_not_stop_an_inactive_service(user: User) {
    require_sandbox(user);

    let (_env, mut command) = user.command(&["--hostname", "n1"]);
    command.env("MOCK_SCRIPTS", MOCK_SCRIPTS);
    check_table(command, RESTART_WHILE_INACTIVE);
}
for_each_user!(a_restart_does_not_stop_an_inactive_service, needs(Fuse, Namespaces));

const BOOT_UNIT: &str = r#"
unit a 'ExecStart=true\n[Unit]\nWants=systemd-modules-load.service'; echo $? => 0
systemctl start a; echo $? => 0
"#;

fn a_unit_can_depend_on_a_boot_unit(user: User) {
    require_sandbox(user);

    let (_env, command) = user.command(&[]);
    check_table_with_functions(command, UNIT_FUNCTIONS, BOOT_UNIT);
}
for_each_user!(a_unit_can_depend_on_a_boot_unit, needs(Fuse, Namespaces));

const BOOT_CLUSTER: &str = r#"
/etc/init.d/o2cb status | grep 'O2CB cluster' => Checking O2CB cluster "web": Online
systemctl is-active o2cb => active
systemctl restart o2cb >/dev/null; cat /sys/kernel/config/cluster/web/idle_timeout_ms => 7000
systemctl stop o2cb >/dev/null; /etc/init.d/o2cb online-status => offline
systemctl is-active o2cb => inactive
systemctl start o2cb >/dev/null; /etc/init.d/o2cb online-status => online
"#;

fn the_cluster_of_the_command_line_is_the_boot_cluster(user: User) {
    require_sandbox(user);
    require_file("/etc/init.d/o2cb");

    let cluster = ["--nodes=a=127.0.0.1", "--local=a", "--cluster=web", "--set=idle_timeout_ms=7000"];
    let (_env, command) = user.command(&cluster);
    check_table(command, BOOT_CLUSTER);
}
for_each_user!(the_cluster_of_the_command_line_is_the_boot_cluster, ignore = "host tier: needs ocfs2-tools");

#[test]
#[ignore = "host tier: needs root and ocfs2-tools"]
fn a_restart_resumes_global_heartbeat() {
    require_sandbox(User::Current);
    require_root();
    require_file("/etc/init.d/o2cb");

    let env = TestEnv::new();
    let uuid = "7649D3371F674712BC73FC0C75374F79";
    let run = "run --fast-clock --nodes a=127.0.0.1 --local a --device disk=sdx";
    std::fs::File::create(env.path("disk")).unwrap().set_len(60 << 20).unwrap();
    env.ok(&format!(
        "{run} -- mkfs.ocfs2 -q -x -F -U {uuid} --cluster-stack=o2cb --cluster-name=c --global-heartbeat /dev/sdx"
    ));

    let mut command = env.command(&format!("{run} --set mode=global --region {uuid}=/dev/sdx -- sh -ec"));
    let script = "mkdir /dlm/a; systemctl restart o2cb >&2; ls /sys/kernel/config/cluster/c/heartbeat";
    let regions = ok(command.arg(script));
    assert!(regions.contains(uuid), "{regions}");
}
