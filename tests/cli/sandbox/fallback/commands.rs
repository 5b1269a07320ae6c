//! What a command sees in the fallback, and how it exits.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Stdio;

use uo2cb_test_support::port::reserve;
use uo2cb_test_support::restriction::{deny_call, ignore_register_changes};

use super::fixture::{CLUSTER, NOTICE, forced, lab, script};
use crate::common::table::{check_successful_rows, parse_table};
use crate::common::{
    KillOnDrop, TestEnv, expect_error, expect_exit, kill, ok, processes, stdout_lines, until, wait_for_exit,
    wait_for_termination,
};

#[test]
fn the_engine_decides_every_change() {
    let env = TestEnv::new();
    let steps = r#"
        mkdir $c $c/node/n1 $c/heartbeat/R; cd $c/node/n1
        if echo 1 >num; then exit 1; fi
        echo 192.0.2.1 >ipv4_address; echo 7777 >ipv4_port; echo 1 >num
        ln -s $PWD $c/heartbeat/R/
        printf 'directory: '; env pwd -P
        printf 'number: '; cat $c/heartbeat/R/n1/num
        printf 'target: '; readlink $c/heartbeat/R/n1
        if rmdir ../n1 || touch new || mv num other || rm num; then exit 1; fi
        uo2cb wait up n1 R --timeout 0 >/dev/null; rm $c/heartbeat/R/n1; uo2cb region stop R; ls $c/heartbeat
        stat -f -c 'type: %t' .; printf 'revision: '; cat /sys/fs/o2cb/interface_revision"#;
    let (out, err) = expect_exit(&mut script(&env, "--heartbeat-mode user", steps), 0);

    let expected = [
        "directory: /sys/kernel/config/cluster/c/node/n1",
        "number: 1",
        "target: ../../../../cluster/c/node/n1",
        "type: 62656570",
        "revision: 5",
    ];
    assert_eq!(out, expected.join("\n") + "\n");
    assert_eq!(err.matches(NOTICE).count(), 1, "{err}");
}

#[test]
fn private_files_do_not_reach_the_host() {
    let env = TestEnv::new();
    env.write("disk", "image\n");
    let name = env.dir.path().file_name().unwrap().to_str().unwrap();

    let create_files =
        format!("for dir in /run /var/run/lock /dev/shm /etc/ocfs2; do touch $dir/{name}; done");
    let rows = [
        (create_files.as_str(), ""),
        ("ls -A /run/lock", name),
        ("uname -n", "n1"),
        ("grep -c n2 /etc/hosts", "1"),
        ("grep -c 'name = n2' /etc/ocfs2/cluster.conf", "1"),
        ("grep -c ^configfs /proc/self/mounts", "1"),
        ("cat /dev/sdx", "image"),
        ("rm /dev/sdx 2>&1 | grep -o busy", "busy"),
        ("mkdir -m 0 /run/closed", ""),
        ("echo $UO2CB_RUNTIME_DIR >runtime", ""),
    ];
    check_successful_rows(forced(&env, &format!("run {CLUSTER} --device disk=sdx")), &rows);

    for dir in ["/run", "/run/lock", "/dev/shm", "/etc/ocfs2"] {
        assert!(!Path::new(dir).join(name).exists(), "{dir}");
    }
    assert_eq!(env.read("disk"), "image\n");
    assert!(!Path::new(env.read("runtime").trim_end()).parent().unwrap().exists());
}

#[test]
fn the_settings_of_other_distributions_are_private_even_if_the_host_lacks_them() {
    let labs = lab("--nodes 1 --mode user");
    let name = labs.dir.path().file_name().unwrap().to_str().unwrap();

    for dir in ["/etc/sysconfig", "/etc/conf.d"] {
        // The init script chooses its file by the directories that exist.
        let on_host = if Path::new(dir).exists() { "present" } else { "missing" };
        let rows = format!(
            "test -e {dir} && echo present || echo missing => {on_host}
            mkdir -p {dir}; echo private >{dir}/{name}; cat {dir}/{name} => private"
        );

        for arguments in ["run", "lab run 1"] {
            check_successful_rows(forced(&labs, arguments), &parse_table(&rows));
            assert!(!Path::new(dir).join(name).exists(), "{arguments}: {dir}");
        }
    }
}

#[test]
fn the_shadow_cannot_be_changed_under_its_real_path() {
    let env = TestEnv::new();
    let shadow = "$UO2CB_RUNTIME_DIR/../shadow/config/cluster";
    let cluster = "/sys/kernel/config/cluster/c";

    let rows = format!(
        "mkdir {shadow}/c; echo 9000 >{shadow}/c/idle_timeout_ms; cat {cluster}/idle_timeout_ms => 9000
        touch {shadow}/file 2>/dev/null || echo refused => refused
        mkdir {shadow}/second 2>/dev/null || echo refused => refused
        fallocate -l 9 {cluster}/idle_timeout_ms 2>/dev/null || echo refused => refused
        ls {cluster}/.. => c"
    );
    check_successful_rows(forced(&env, "run --mainline"), &parse_table(&rows));
}

#[test]
fn exit_statuses_and_signals_are_those_of_a_sandbox() {
    let env = TestEnv::new();
    expect_exit(&mut script(&env, "", "exit 7"), 7);
    expect_error(&mut forced(&env, "run -- no-such-program"), 127, "no-such-program");
    for option in ["--modules-unloaded", "--net private"] {
        let message = format!("{option} is not supported by the ptrace fallback");
        expect_error(&mut forced(&env, &format!("run {option} -- true")), 125, &message);
    }
    assert_eq!(script(&env, "", "kill -USR1 $$").output().unwrap().status.signal(), Some(libc::SIGUSR1));

    let mut command = script(&env, "", "trap 'exit 9' TERM; sleep 1000 & echo $!; wait");
    let mut run = KillOnDrop(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let background = stdout_lines(&mut run.0).next().unwrap().parse().unwrap();

    kill(run.0.id() as i32, libc::SIGTERM);
    assert_eq!(wait_for_exit(&mut run.0).code(), Some(9));
    wait_for_termination(background);
}

#[test]
fn a_fence_ends_the_command() {
    let env = TestEnv::new();
    let port = reserve();
    env.ok("format disk");

    // The region is steady after five writes.
    let options = format!(
        "--fast-clock --nodes n1=127.0.0.1:{port} --local n1 --device disk=sdx --disk-fault eio=write@7.."
    );
    let steps = "uo2cb region start R /dev/sdx; uo2cb wait down n1 R --timeout 600s; sleep 100";
    expect_error(&mut script(&env, &options, steps), 86, "the node was fenced");
}

#[test]
fn killing_the_writer_cancels_the_start_of_a_region() {
    let env = TestEnv::new();
    env.ok("format disk");

    let steps = r#"r=$c/heartbeat/R; mkdir $r; echo 512 >$r/block_bytes; echo 1 >$r/start_block; echo 4 >$r/blocks
        for signal in KILL TERM KILL TERM; do
            sh -c "exec 3<>disk; echo 3 >$r/dev" &
            until grep -q . $r/pid; do sleep 0.01; done
            kill -$signal $!; wait $! || cat $r/dev
        done"#;

    let options = format!("--nodes n1=127.0.0.1:{} --local n1", reserve());
    assert_eq!(ok(&mut script(&env, &options, steps)), "");
}

#[test]
fn a_paused_node_blocks_only_the_calls_on_its_trees() {
    let env = TestEnv::new();
    let steps = r#"pid=$(basename $UO2CB_RUNTIME_DIR/*.sock .sock); kill -STOP $pid
        while grep -q '^State:.[RS]' /proc/$pid/task/*/status; do :; done
        timeout 0.2 cat $c/idle_timeout_ms || echo $?
        cat $c/node/n2/ipv4_address & echo meanwhile; kill -CONT $pid; wait"#;
    assert_eq!(ok(&mut script(&env, CLUSTER, steps)), "124\nmeanwhile\n192.0.2.2\n");
}

#[test]
fn a_denied_call_is_replaced_or_reported() {
    let env = TestEnv::new();
    let mut command = forced(&env, "run -- true");
    expect_error(deny_call(&mut command, libc::SYS_ptrace), 125, "ptrace(2) is denied");

    let mut command = script(&env, CLUSTER, "cat $c/node/n2/ipv4_address");
    for call in [libc::SYS_process_vm_readv, libc::SYS_process_vm_writev] {
        deny_call(&mut command, call);
    }
    assert_eq!(ok(&mut command), "192.0.2.2\n");

    expect_error(&mut script(&env, "", "uo2cb run -- true"), 125, "inside another ptrace fallback");
    expect_error(
        env.command("run -- true").env("UO2CB_FALLBACK", "yes"),
        2,
        "expected allow, force or never",
    );
}

#[test]
fn no_command_runs_if_redirections_have_no_effect() {
    let labs = lab("--nodes 1 --mode user");

    for start in ["run", "lab run 1"] {
        let mut command = forced(&labs, &format!("{start} -- touch started"));
        expect_error(ignore_register_changes(&mut command), 125, "the command would use the host's files");
    }

    assert!(!labs.path("started").exists());
}

#[test]
fn shared_commands_follow_their_node() {
    let labs = lab("--nodes 2 --mode user");
    let on = |node: u8, script: &str| {
        ok(labs.command(&format!("lab run {node} --shared-namespaces -- sh -ec")).arg(script))
    };

    let daemon = on(1, "echo kept >/run/file; touch $UO2CB_DATA/data; sleep 1000 >/dev/null 2>&1 & echo $!");
    let daemon: i32 = daemon.trim().parse().unwrap();
    assert_eq!(on(1, "cat /run/file; uname -n"), "kept\nn1\n");
    assert_eq!(on(2, "test ! -e /run/file; uname -n"), "n2\n");
    assert_eq!(labs.sh(1, "cat /run/file node/n1/local"), "kept\n1\n");

    let is_stopped = || processes::state(daemon).is_some_and(|state| matches!(state, 't' | 'T'));
    until("the daemon sleeps", || processes::cmdline(daemon).starts_with("sleep") && !is_stopped());
    labs.ok("lab pause 1");
    until("the daemon is paused", is_stopped);
    labs.ok("lab resume 1");
    until("the daemon runs", || !is_stopped());

    labs.ok("lab kill 1");
    wait_for_termination(daemon);
    labs.ok("lab start 1");
    assert_eq!(on(1, "test ! -e /run/file; ls $UO2CB_DATA/"), "data\n");

    labs.fails("lab run 1 --no-sandbox -- true", "this lab runs without FUSE");
    expect_error(&mut forced(&labs, "lab --dir other up --net namespaces"), 1, "--vm");
}

#[test]
#[ignore = "host tier: needs root"]
fn a_command_can_change_its_user_if_the_tracer_has_cap_sys_ptrace() {
    let env = TestEnv::for_root();
    assert_eq!(ok(&mut script(&env, "", "setpriv --reuid=65534 id -u")), "65534\n");
}
