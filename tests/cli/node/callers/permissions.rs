//! Tests callers that run as other users or in other PID namespaces, on a tree mounted with `--allow-other`.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::process::Command;

use crate::common::{require_fuse, require_root};
use crate::node::callers::running_node::{RunningNode, stderr_with_timeout};
use crate::node::callers::worker::SHARED;

const UID: u32 = 54_321;

fn require_other_users() {
    require_root();
    require_fuse();
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Runs a script as another user, and returns its standard error. In the script, `$M` is the mount point and
/// `$O` is the mount point's parent directory.
fn as_other_user(env: &RunningNode, script: &str) -> String {
    stderr_under(env, &["setpriv", "--reuid=54321", "--regid=54321", "--clear-groups"], script)
}

fn stderr_under(env: &RunningNode, wrapper: &[&str], script: &str) -> String {
    let mut command = Command::new(wrapper[0]);
    command.args(&wrapper[1..]).args(["sh", "-c", script]).current_dir("/");
    stderr_with_timeout(command.envs([("M", env.mount.clone()), ("O", env.dir.path().to_owned())]))
}

#[test]
#[ignore = "host tier: needs root and another user"]
fn targets_are_resolved_with_the_callers_permissions() {
    require_other_users();
    let env = RunningNode::new();
    // Let all users enter the tree and create symlinks in the region.
    chmod(env.dir.path(), 0o755);
    chmod(&env.at(SHARED), 0o777);
    let ln = |target: &str| as_other_user(&env, &format!(r#"ln -sT {target} "$M/{SHARED}/x""#));
    let unlink = || fs::remove_file(env.at(SHARED).join("x")).unwrap();
    let denied = "Permission denied";
    let node = r#""$M/cluster/c/node/s1""#;

    assert_eq!(ln(node), "");
    unlink();

    // For an inaccessible target outside the tree, the error must not reveal whether it exists.
    let closed = env.path("closed");
    fs::create_dir_all(closed.join("directory")).unwrap();
    fs::write(closed.join("file"), "").unwrap();
    chmod(&closed, 0o700);
    for name in ["directory", "file", "none", "../config/cluster/c/node/s1"] {
        let stderr = ln(&format!(r#""$O/closed/{name}""#));
        assert!(stderr.ends_with(denied), "{name}: {stderr}");
    }
    env.until_line("/closed/file\", at \"file\" (EACCES), from pid ");

    // Inside the tree, the same permission rules apply as in configfs.
    chmod(&env.at("cluster/c/node"), 0o700);
    let stderr = ln(node);
    assert!(stderr.ends_with(denied), "{stderr}");
    chown(env.at("cluster/c/node"), Some(UID), None).unwrap();
    assert_eq!(ln(node), "");
    unlink();
    chmod(&env.at("cluster/c/node"), 0o600);
    let stderr = ln(node);
    assert!(stderr.ends_with(denied), "{stderr}");

    // Root without capabilities has the rights of any other user.
    let stderr =
        stderr_under(&env, &["setpriv", "--bounding-set=-all"], &format!(r#"ln -sT {node} "$M/{SHARED}/x""#));
    assert!(stderr.ends_with(denied), "{stderr}");

    chmod(&env.at("cluster/c/node"), 0o755);
    assert_eq!(ln(node), "");
}

#[test]
#[ignore = "host tier: needs root and another user"]
fn dev_requires_a_read_write_descriptor_from_other_users() {
    require_other_users();
    let env = RunningNode::disk();
    chmod(env.dir.path(), 0o755);
    let region = env.at("cluster/c/heartbeat/R");
    chmod(&region.join("dev"), 0o666);

    let owned = env.path("his");
    let readable = env.path("readable");
    for file in [&owned, &readable] {
        fs::write(file, vec![0; 1 << 17]).unwrap();
    }
    chown(&owned, Some(UID), None).unwrap();
    chmod(&owned, 0o600);
    chmod(&readable, 0o644);
    let dev = |opened: &str| {
        let script = format!(r#"exec 7{opened}; exec /bin/echo 7 > "$M/cluster/c/heartbeat/R/dev""#);
        as_other_user(&env, &script)
    };

    for opened in [r#"< "$O/readable""#, r#"< "$O/his""#, r#">> "$O/his""#] {
        let stderr = dev(opened);
        assert!(stderr.ends_with("Permission denied"), "{opened}: {stderr}");
    }
    env.until_line("dev: descriptor 7 of pid ");
    env.until_line(" uid 54321: another user's file descriptor must be open for reading and writing");

    let stderr = dev("<> /dev/null");
    assert!(stderr.ends_with("Invalid argument"), "{stderr}");
    env.until_line("descriptor for /dev/null: not a block device or a regular file (EINVAL)");
    assert!(fs::read(&readable).unwrap().iter().all(|byte| *byte == 0));

    assert_eq!(dev(r#"<> "$O/his""#), "");
    assert_eq!(fs::read_to_string(region.join("dev")).unwrap(), "his\n");
    fs::remove_dir(&region).unwrap();
}

/// With `unshare --pid` but without `--mount-proc`, the daemon's /proc shows the PIDs of another namespace.
#[test]
#[ignore = "host tier: needs root"]
fn relative_targets_fail_if_proc_is_from_another_pid_namespace() {
    require_other_users();
    let env = RunningNode::start("user", &["unshare", "--pid", "--fork", "--kill-child"], Some(1));
    env.create_shared_region();

    // The daemon cannot find the caller's working directory, because /proc belongs to another PID namespace.
    let link = r#""$M/cluster/c/heartbeat/shared/x""#;
    let stderr = stderr_under(&env, &["env"], &format!(r#"cd "$M/cluster/c/node"; ln -sT s1 {link}"#));
    assert!(stderr.ends_with("Permission denied"), "{stderr}");
    env.until_line(
        "relative to the caller's working directory: /proc does not belong to the daemon's PID namespace",
    );

    let stderr = stderr_under(&env, &["env"], &format!(r#"ln -sT "$M/cluster/c/node/s1" {link}"#));
    assert_eq!(stderr, "", "from the root of the daemon");
}

#[test]
#[ignore = "host tier: needs root"]
fn relative_targets_fail_from_outside_the_daemons_pid_namespace() {
    require_other_users();
    let wrapper = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"];
    let env = RunningNode::start("user", &wrapper, Some(1));
    // The daemon also has its own mount namespace, and the tree is mounted only there.
    let target = format!("--target={}", env.host_pid());
    let enter = ["nsenter", &target, "--mount"];
    let fill = r#"cd "$M/cluster"; mkdir c c/node/s1 c/heartbeat/shared; cd c/node/s1
        printf 10.0.1.1 > ipv4_address; printf 7777 > ipv4_port; printf 200 > num"#;
    assert_eq!(stderr_under(&env, &enter, fill), "");

    let link = r#"cd "$M/cluster/c/node"; ln -sT s1 "$M/cluster/c/heartbeat/shared/x""#;
    let stderr = stderr_under(&env, &enter, link);
    assert!(stderr.ends_with("Permission denied"), "{stderr}");
    env.until_line("the caller is outside the daemon's PID namespace");

    let stderr = stderr_under(&env, &[&enter[..], &["--pid"]].concat(), link);
    assert_eq!(stderr, "", "from inside");
}
