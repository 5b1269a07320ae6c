//! Tests callers that pass invalid input, are killed during a call, or run in other namespaces.

use std::ffi::OsStr;
use std::fs;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, Command, ExitStatus};

use serde_json::json;
use uo2cb_test_support::poll::{until, until_some};

use crate::node::callers::running_node::{RunningNode, ln};
use crate::node::callers::worker::{SHARED, SHARED_NODE as NODE};

#[track_caller]
fn wait_for_exit(what: &str, child: &mut Child) -> ExitStatus {
    until_some(what, || child.try_wait().unwrap())
}

#[track_caller]
fn errno<T: std::fmt::Debug>(result: std::io::Result<T>) -> i32 {
    result.unwrap_err().raw_os_error().unwrap()
}

#[needs(Fuse)]
#[test]
fn a_target_may_lead_through_the_locked_parent_directory() {
    let env = RunningNode::mountable();
    let link = env.at(SHARED).join("s1");
    let region = env.at(SHARED);
    let absolute = format!("{}/../../node/s1", region.display());
    let around = format!("{}/s0/../../../node/s1", region.display());
    let cwds = [Path::new("/"), &env.mount, &region, &env.at(NODE), env.dir.path()];
    let ln = |cwd: &Path, target: &str| ln(cwd, target, &link).is_ok();

    for cwd in cwds {
        assert!(ln(cwd, &absolute), "{}", cwd.display());
        assert_eq!(fs::read_link(&link).unwrap(), Path::new("../../../../cluster/c/node/s1"));
        fs::remove_file(&link).unwrap();
        assert!(!ln(cwd, &around), "through a name that is not there");
    }

    assert!(ln(&region, "../../node/s1"));
    fs::remove_file(&link).unwrap();
    assert!(!ln(env.dir.path(), "../../node/s1"));
}

#[needs(Fuse)]
#[test]
fn targets_other_than_nodes_are_rejected() {
    let env = RunningNode::mountable();
    let link = env.at(SHARED).join("link");
    let file = env.path("file");
    fs::write(&file, "").unwrap();
    fs::create_dir(env.at("cluster/c/node/unnumbered")).unwrap();

    for (target, expected) in [
        (env.dir.path().to_owned(), libc::EPERM),
        // The kernel also returns ENOENT if the target is the root of the tree.
        (env.mount.clone(), libc::ENOENT),
        (env.at("cluster"), libc::EPERM),
        (env.at("cluster/c"), libc::EPERM),
        (env.at("cluster/c/node"), libc::EPERM),
        (env.at("cluster/c/heartbeat"), libc::EPERM),
        (env.at(SHARED), libc::EPERM),
        (env.at("cluster/c/node/unnumbered"), libc::EINVAL),
        (env.at("cluster/c/idle_timeout_ms"), libc::ENOTDIR),
        (env.at(NODE).join("num"), libc::ENOTDIR),
        (env.at(NODE).join("num/x"), libc::ENOTDIR),
        (file, libc::ENOTDIR),
        (env.at("cluster/c/node/none"), libc::ENOENT),
        (env.at("cluster/none/s1"), libc::ENOENT),
    ] {
        assert_eq!(errno(symlink(&target, &link)), expected, "{}", target.display());
    }

    // These directories allow no symlinks, regardless of the target.
    for parent in ["cluster", "cluster/c", "cluster/c/node", NODE, "cluster/c/heartbeat"] {
        assert_eq!(errno(symlink(env.at(NODE), env.at(parent).join("link"))), libc::EPERM, "{parent}");
    }
    assert_eq!(fs::read_dir(env.at(SHARED)).unwrap().count(), 0);
}

#[needs(Fuse)]
#[test]
fn names_may_contain_arbitrary_bytes() {
    let env = RunningNode::mountable();
    let names: [&[u8]; 4] = [b"a\nb\n", b"\xff\xfe\x80", b"tab\t esc\x1b[31m", b" \\ \"'"];

    for (number, name) in (0..).zip(names) {
        let name = OsStr::from_bytes(name);
        let node = env.at("cluster/c/node").join(name);
        let region = env.at("cluster/c/heartbeat").join(name);
        uo2cb_test_support::configfs_setup::node(&node, number, &format!("10.0.2.{number}"), 7777, false)
            .unwrap();
        fs::create_dir(&region).unwrap();
        symlink(&node, region.join(name)).unwrap();

        let entries: Vec<_> =
            fs::read_dir(&region).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(entries, [name]);
        assert_eq!(fs::canonicalize(region.join(name)).unwrap(), fs::canonicalize(&node).unwrap());

        // Provoke an error, so that the daemon writes the node's name to its log.
        assert_eq!(errno(fs::remove_dir(&node)), libc::EBUSY);
    }

    let long = env.at("cluster/c/heartbeat").join("r".repeat(33));
    assert_eq!(errno(fs::create_dir(long)), libc::ENAMETOOLONG);
    assert_eq!(errno(fs::create_dir(env.at("cluster/c/node").join("n".repeat(256)))), libc::ENAMETOOLONG);
    assert_eq!(env.client().status().unwrap()["regions"].as_array().unwrap().len(), 1 + names.len());

    let log = until_some("in the log", || {
        let log = fs::read(env.path("log")).unwrap();
        let lines = String::from_utf8(log).unwrap();
        (lines.matches("EBUSY").count() >= names.len()).then_some(lines)
    });
    for line in log.lines() {
        assert!(line.starts_with("20"), "a line of its own: {line:?}");
        assert!(line.contains("Z "), "a line of its own: {line:?}");
        assert!(!line.contains(char::is_control), "{line:?}");
    }
}

#[needs(Fuse)]
#[test]
fn long_writes_are_truncated_to_4095_bytes() {
    let env = RunningNode::mountable();
    let path = env.at("cluster/c/idle_timeout_ms");
    for (length, taken) in [(4094, 4094), (4095, 4095), (4096, 4095), (100_000, 4095), (1 << 20, 4095)] {
        // The data is a run of `0` digits, but its first `taken` bytes end in `40000`. As in the kernel, the
        // leading `0` makes the number octal, so the value is 16384. Digits beyond the first 4095 bytes must
        // be ignored.
        let mut data = vec![b'0'; length];
        data[taken - 5..taken].copy_from_slice(b"40000");
        let mut file = fs::File::options().write(true).open(&path).unwrap();
        assert_eq!(file.write(&data).unwrap(), taken, "{length} bytes");
        assert_eq!(fs::read_to_string(&path).unwrap(), "16384\n");

        // A further write is parsed as a separate value.
        data.fill(b'x');
        assert_eq!(errno(file.write(&data)), libc::EINVAL);
        fs::write(&path, "30000").unwrap();
    }
}

#[needs(Fuse)]
#[test]
fn a_call_completes_after_its_caller_is_killed() {
    let env = RunningNode::mountable();
    let link = env.at(SHARED).join("s1");
    // Register a consumer that never acknowledges events, so that the symlink(2) call below blocks.
    let mut consumer = env.client();
    consumer.disable_timeout().unwrap();
    consumer.send(&json!({"request": "watch"})).unwrap();
    consumer.receive().unwrap();

    let mut child = Command::new("ln").args(["-sT", "--"]).args([&env.at(NODE), &link]).spawn().unwrap();
    assert_eq!(consumer.receive().unwrap()["event"]["edge"], "up");
    assert_eq!(child.try_wait().unwrap(), None, "the event is not acknowledged yet");

    child.kill().unwrap();
    drop(consumer);
    wait_for_exit("the killed ln", &mut child);

    assert_eq!(fs::read_link(&link).unwrap(), Path::new("../../../../cluster/c/node/s1"));
    until("no request is waiting", || env.client().status().unwrap()["waiting"] == 0);
    fs::remove_file(&link).unwrap();
    fs::remove_dir(env.at(NODE)).unwrap();
}

#[test]
#[ignore = "host tier: needs root"]
fn absolute_targets_work_from_other_mount_namespaces() {
    let env = RunningNode::mountable_as_root();
    let link = env.at(SHARED).join("s1");
    let target = env.at(NODE);
    let new_root = env.path("root");
    fs::create_dir(&new_root).unwrap();

    for script in [
        r#"mount -t tmpfs none /mnt; ln -sT "$T" "$L""#,
        r#"mount --rbind / "$R"; chroot "$R" ln -sT "$T" "$L""#,
        // In the next two scripts, the tree is bind-mounted at another path.
        r#"mount --rbind "$M" /mnt; ln -sT /mnt/cluster/c/node/s1 "$L""#,
        r#"mount --rbind "$M" /mnt; umount -l "$M"; cd /
           ln -sT /mnt/cluster/c/node/s1 /mnt/cluster/c/heartbeat/shared/s1"#,
    ] {
        let mut child = Command::new("unshare")
            .args(["-m", "--propagation", "private", "sh", "-ec", script])
            .envs([("T", &target), ("L", &link), ("R", &new_root), ("M", &env.mount)])
            .spawn()
            .unwrap();
        assert!(wait_for_exit(script, &mut child).success(), "{script}");
        assert_eq!(fs::read_link(&link).unwrap(), Path::new("../../../../cluster/c/node/s1"), "{script}");
        fs::remove_file(&link).unwrap();
    }
}
