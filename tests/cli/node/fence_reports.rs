//! Each command that finds a node gone says whether the node has self-fenced, and why.

use std::fs;
use std::process::Stdio;

use uo2cb_test_support::port::reserve;

use crate::common::labs::Labs;
use crate::common::processes::exhaust_descriptors;
use crate::common::{Daemon, TestEnv, User, assert_contains_all, kill_and_wait, ok, stderr_of, text, until};

const REASON: &str = "panicked: on purpose";

/// Mounts a node that self-fences at its first mkdir(2). Returns its PID.
fn mount_with_failpoint(env: &TestEnv, options: &str) -> i32 {
    env.ok(&format!("mount config --panic-at fuse {options}"));
    env.pid()
}

fn trigger_fence(env: &TestEnv, pid: i32) {
    fs::create_dir(env.at("cluster/c")).unwrap_err();
    crate::common::wait_for_termination(pid);
}

#[needs(Fuse)]
#[test]
fn each_tree_and_each_path_in_it_leads_to_the_reason() {
    let env = TestEnv::mountable();
    env.create_dirs(&["sys"]);
    let pid = mount_with_failpoint(&env, "--sysfs sys");
    trigger_fence(&env, pid);
    until("the trees are unmounted", || !env.has_mounts());

    for path in ["config", "config/cluster", "sys"] {
        for command in
            ["status --mount", "watch --mount", "hold R --mount", "wait up n1 --timeout 0 --mount", "umount"]
        {
            env.fails(&format!("{command} {path}"), 1, REASON);
        }
    }
}

#[needs(Fuse)]
#[test]
fn a_mount_that_the_fence_could_not_detach_leads_to_the_reason() {
    let env = TestEnv::mountable();
    let pid = mount_with_failpoint(&env, "");
    exhaust_descriptors(pid);
    trigger_fence(&env, pid);
    assert!(env.has_mounts(), "the daemon has found a descriptor to detach its mount");

    let own_dir = env.mount.to_string_lossy();
    for command in ["status", "status --mount config", "watch --mount config/cluster"] {
        let error = env.expect_error(command, 1, REASON);
        // Without --mount, the error also lists the stale mounts of other tests.
        let mut own_parts = error.split("; ").filter(|part| !part.contains('/') || part.contains(&*own_dir));
        assert!(!own_parts.any(|part| part.contains("killed")), "{error}");
    }

    env.fails("umount config", 1, REASON);
    assert!(!env.has_mounts());
}

#[needs(Fuse)]
#[test]
fn a_kill_is_not_attributed_to_an_earlier_fence() {
    let env = TestEnv::mountable();
    env.create_dirs(&["sys"]);
    let pid = mount_with_failpoint(&env, "--sysfs sys");
    trigger_fence(&env, pid);
    until("the trees are unmounted", || !env.has_mounts());

    // The record of the fence names both directories.
    for dir in ["sys", "config"] {
        env.ok(&format!("mount {dir}"));
        kill_and_wait(env.pid(), libc::SIGKILL);

        let error = stderr_of(&mut env.command(&format!("status --mount {dir}")));
        assert_contains_all(&error, &["left by a killed daemon"]);
        assert!(!error.contains(REASON), "{error}");
        env.ok(&format!("umount {dir}"));
    }
}

#[needs(Fuse)]
#[test]
fn the_kill_of_a_node_that_reuses_a_path_for_another_tree_is_no_fence() {
    let env = TestEnv::mountable();
    env.create_dirs(&["sys", "second"]);
    let pid = mount_with_failpoint(&env, "--sysfs sys");
    trigger_fence(&env, pid);
    until("the trees are unmounted", || !env.has_mounts());

    for dir in ["sys", "config"] {
        env.ok(&format!("mount second --sysfs {dir}"));
        kill_and_wait(env.pid_at("second"), libc::SIGKILL);

        assert_contains_all(&env.ok(&format!("umount {dir}")), &["left by a killed daemon"]);
        assert!(!env.has_mounts());
    }
}

#[needs(Fuse)]
#[test]
fn a_kill_during_the_next_start_is_no_fence() {
    let env = TestEnv::mountable();
    let pid = mount_with_failpoint(&env, "");
    trigger_fence(&env, pid);
    until("the tree is unmounted", || !env.has_mounts());

    env.ok("format disk");
    let options = format!("--nodes n1=127.0.0.1:{} --local n1 --region R=disk --disk-fault hang", reserve());
    let mut daemon = Daemon::spawn(env, &options, |_| {});
    until("the tree is mounted", || daemon.env.has_mounts());
    daemon.child.kill().unwrap();
    daemon.wait_for_exit();

    assert_contains_all(&daemon.env.ok("umount config"), &["left by a killed daemon"]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn the_mount_point_of_a_lab_node_leads_to_the_reason() {
    let labs = Labs::of(User::Current);
    labs.up_fast("--nodes 2");
    labs.ok("lab disk-fault 2 eio");
    labs.ok("lab wait fenced n2");

    for command in ["status --mount lab/n2", "watch --mount lab/n2.sys", "umount lab/n2"] {
        labs.env.fails(command, 1, "write timeout");
    }
    labs.env.fails("lab run 2 -- uo2cb status", 125, "write timeout");
    labs.env.fails("lab wait --on 2 up n1 --timeout 1s", 1, "write timeout");
}

/// Across a PID namespace, the kernel does not tell a client the daemon's PID.
#[needs(Fuse, Namespaces)]
#[test]
fn a_client_in_another_pid_namespace_finds_the_reason() {
    let labs = Labs::with_namespaces(User::Current);
    let pid = mount_with_failpoint(&labs, "");
    let mut watch = labs.external("unshare");
    watch.args(["--user", "--map-current-user", "--pid", "--fork"]).arg(labs.program_for_user_namespace());
    let watch = watch.arg("watch").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    until("the client has subscribed", || labs.env.status().consumers == 1);

    trigger_fence(&labs, pid);

    assert_contains_all(&text(&watch.wait_with_output().unwrap().stderr), &["the node was fenced: ", REASON]);
}

#[needs(Fuse)]
#[test]
fn a_healthy_node_is_not_blamed_for_another_record() {
    let env = TestEnv::mountable();
    env.create_dirs(&["other"]);
    let fenced = mount_with_failpoint(&env, "");
    trigger_fence(&env, fenced);
    env.ok("mount other");

    // Give the fenced node the PID of the healthy one, as another PID namespace can.
    let pids = [fenced, env.pid_at("other")].map(|pid| format!("\"pid\":{pid},"));
    for entry in fs::read_dir(env.run_dir()).unwrap() {
        let path = entry.unwrap().path();
        if let Some(record) = fs::read_to_string(&path).ok().filter(|text| text.contains(&pids[0])) {
            fs::write(path, record.replace(&pids[0], &pids[1])).unwrap();
        }
    }
    ok(env.external("mkfifo").arg(env.run_dir().join("n1.fence")));

    env.ok("umount other");
    env.expect_error("status", 1, REASON);
}
