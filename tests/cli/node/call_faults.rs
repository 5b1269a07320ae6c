//! Faults that rules inject into calls on the tree.

use std::ffi::OsStr;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;

use uo2cb::protocol::{CallFaults, LogLine};
use uo2cb::{CallFault, Node};

use crate::common::labs::Labs;
use crate::common::{TestEnv, User, assert_contains_all, expect_exit, processes, require_fuse, until};

#[needs(Fuse)]
#[test]
fn the_nth_matching_call_fails_and_changes_nothing() {
    let options = "--log log --log-format json --call-fault mkdir:node/*=ENOMEM@2 --call-fault rmdir:x=EIO";
    let env = TestEnv::mountable();
    env.ok(&format!("mount config {options}"));
    fs::create_dir(env.at("cluster/c")).unwrap();

    let mkdir_errno = |name: &str| fs::create_dir(env.at("cluster/c/node").join(name)).err()?.raw_os_error();
    assert_eq!(mkdir_errno("a"), None);
    assert_eq!(mkdir_errno("b"), Some(libc::ENOMEM));
    assert_eq!(mkdir_errno("c"), None);
    assert_eq!(fs::read_dir(env.at("cluster/c/node")).unwrap().count(), 2);

    env.expect_error("call-fault write,read:a/num=EAGAIN", 2, "list only the other calls");
    env.ok("call-fault write,read:a/num=EIO");
    let num = env.at("cluster/c/node/a/num");
    assert_eq!(fs::write(&num, "1").unwrap_err().raw_os_error(), Some(libc::EIO));
    assert_eq!(fs::read(&num).unwrap_err().raw_os_error(), Some(libc::EIO));
    assert_contains_all(&env.ok("call-fault"), &["mkdir:node/*=ENOMEM@2: 3 matched, 1 injected\n"]);

    let (_, warning) = env.expect_exit("call-fault none", 0);
    assert_eq!(warning, "uo2cb: warning: the call fault rmdir:x=EIO never matched\n");
    assert_eq!(fs::read_to_string(&num).unwrap(), "0\n");

    env.ok("umount config");
    let log = env.read("log");
    let mut lines = log.lines().map(|line| serde_json::from_str::<LogLine>(line).unwrap().details);
    let first = lines.find(|line| line.injected.is_some()).unwrap();
    assert_eq!(first.path.as_deref(), Some("cluster/c/node/b"));
    assert_eq!(first.facts.errno.as_deref(), Some("ENOMEM"));
}

#[needs(Fuse)]
#[test]
fn a_hung_call_ends_with_a_signal_or_with_its_rule() {
    let env = TestEnv::mountable();
    env.mount();
    let hang = |effect: &str| {
        env.ok(&format!("call-fault mkdir:c={effect}"));
        let mkdir = env.external("mkdir").arg("config/cluster/c").stderr(Stdio::null()).spawn().unwrap();
        env.ok("call-fault --wait");
        mkdir
    };

    let mut mkdir = hang("hang");
    assert_eq!(env.status().cluster, None);
    processes::kill(mkdir.id() as i32, libc::SIGINT);
    assert_eq!(mkdir.wait().unwrap().signal(), Some(libc::SIGINT));
    env.ok("call-fault none");
    assert_eq!(env.status().cluster, None, "an interrupted call changes nothing");

    for effect in ["hang", "delay:1h", "hang-after", "delay-after:1h"] {
        let mut mkdir = hang(effect);
        until("the effect is visible only after the call", || {
            env.status().cluster.is_some() == effect.contains("after")
        });
        assert_eq!(mkdir.try_wait().unwrap(), None, "{effect}");
        env.ok("call-fault none");
        assert!(mkdir.wait().unwrap().success(), "{effect}");
        fs::remove_dir(env.at("cluster/c")).unwrap();
    }

    let mut mkdir = hang("hang");
    env.ok("umount config");
    assert!(!mkdir.wait().unwrap().success());
}

#[needs(Fuse, Namespaces)]
#[test]
fn bad_rules_are_rejected_and_unused_ones_are_reported() {
    let labs = Labs::with_namespaces(User::Current);
    labs.expect_error("run --call-fault mkdir:*=EWHAT -- true", 2, "unknown effect `EWHAT`");

    let mut run = labs.command("run --call-fault mkdir:*=EIO@2 -- mkdir /sys/kernel/config/cluster/c");
    let warning = "uo2cb: the call fault mkdir:*=EIO@2 was never injected; only 1 call matched\n";
    for mode in ["never", "force"] {
        let (_, stderr) = expect_exit(run.env("UO2CB_FALLBACK", mode), 125);
        assert!(stderr.contains(warning), "{stderr}");
    }
    for (script, status) in
        [("exit 7", 7), ("uo2cb call-fault none", 0), ("mkdir /sys/kernel/config/cluster/c; uo2cb reset", 0)]
    {
        expect_exit(labs.command("run --call-fault mkdir:*=EIO -- sh -c").arg(script), status);
    }

    expect_exit(labs.command("run -- uo2cb call-fault").arg("mkdir:typo=EIO"), 125);

    labs.ok("lab up --nodes 2 --mode user");
    labs.ok("lab call-fault all mkdir:A=EPERM");
    labs.expect_error("lab run 2 -- mkdir /sys/kernel/config/cluster/c/heartbeat/A", 1, "not permitted");
    let rules: CallFaults = labs.json("lab call-fault 2 --json");
    assert_eq!(rules.node.as_deref(), Some("n2"));
    assert_eq!(rules.call_faults[0].injected, 1);

    let too_many: Vec<_> = (0..64).map(|number| format!("read:{number}=EIO")).collect();
    labs.fails(&format!("lab call-fault 1 {}", too_many.join(" ")), "at most 64 call faults");
}

#[needs(Fuse)]
#[test]
fn the_library_injects_faults_into_its_mount() {
    require_fuse();
    let dir = tempfile::tempdir().unwrap();
    let rule: CallFault = "mkdir:cluster/*=EACCES".parse().unwrap();
    let node = Node::builder().mount(dir.path()).call_fault(rule).start().unwrap();

    let mkdir = || fs::create_dir(dir.path().join("cluster/c"));
    assert_eq!(mkdir().unwrap_err().kind(), ErrorKind::PermissionDenied);
    assert_eq!(node.call_faults()[0].first_call.as_deref(), Some("mkdir cluster/c"));
    node.clear_call_faults();
    mkdir().unwrap();
}

#[needs(Fuse)]
#[test]
fn one_command_adds_all_of_its_long_rules_or_none() {
    let env = TestEnv::mountable();
    env.mount();
    let rules = |count| (0..count).map(|number| format!("read:{number:0200}=EIO ")).collect::<String>();
    let rule_count =
        || serde_json::from_str::<CallFaults>(&env.ok("call-fault --json")).unwrap().call_faults.len();

    let (_, stderr) = env.expect_exit(&format!("call-fault {}", rules(65)), 1);
    assert_contains_all(&stderr, &["at most 64"]);
    assert_eq!(rule_count(), 0);

    env.ok(&format!("call-fault {}", rules(64)));
    assert_eq!(rule_count(), 64);
}

#[needs(Fuse)]
#[test]
fn an_open_range_fails_all_later_calls() {
    let env = TestEnv::mountable();
    env.ok("mount config --call-fault write:heartbeat_mode=EIO@2..");
    let write = || fs::write(env.at("cluster/heartbeat_mode"), "user");

    write().expect("the first call precedes the range");
    write().expect_err("the second call must fail");
    write().expect_err("the third call must fail");
}

#[needs(Fuse)]
#[test]
fn a_snapshot_escapes_the_names_in_entries_and_calls() {
    let env = TestEnv::mountable();
    env.ok("mount config --heartbeat-mode user --call-fault rmdir:x=EIO");
    fs::create_dir(env.at("cluster/c")).unwrap();
    let names: [(&[u8], _); 4] =
        [(b"\xff", r"\xff"), (b"\xfe", r"\xfe"), (br"\xff", r"\\xff"), (b"a\nb", r"a\nb")];
    for (name, _) in names {
        fs::create_dir(env.at("cluster/c/heartbeat").join(OsStr::from_bytes(name))).unwrap();
    }

    let snapshot = env.client().snapshot().unwrap();

    for (_, escaped) in names {
        let path = format!("cluster/c/heartbeat/{escaped}");
        assert_eq!(snapshot.entries.iter().filter(|entry| entry.path == path).count(), 1, "{path}");
        assert_eq!(snapshot.calls.iter().filter(|call| call.path == path).count(), 1, "{path}");
    }
}
