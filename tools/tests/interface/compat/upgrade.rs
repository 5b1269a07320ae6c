//! Checks that the current command can manage a node that the first release started.
//!
//! CI does not have that release, so the test puts a proxy in front of a current node. The proxy imitates
//! three traits of the first release:
//! - The control request `node` is not supported.
//! - No device numbers are reported.
//! - There is no `.mounts` file next to the socket.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::thread;

use rustix::mount::{MountFlags, mount};
use serde_json::{Value, json};
use uo2cb_test_support::mapped_root;
use uo2cb_test_support::poll::until;

use crate::common::{TestEnv, can_mount, program};
use crate::interface::compat::{lines, recorded};

/// Removes the keys of a status response that the first release did not have.
fn remove_newer_keys(response: &mut Value) {
    let Some(status) = response.get_mut("status").and_then(Value::as_object_mut) else { return };
    let old_keys = lines(&recorded("541cf0a", "keys.txt"));
    status.retain(|key, _| old_keys.iter().any(|line| line.starts_with(&format!("user status {key} "))));

    assert!(!status.contains_key("devices"), "{status:?}");
    assert!(status.contains_key("mounts"), "{status:?}");
}

fn serve(client: UnixStream, node: &Path) {
    let node = UnixStream::connect(node).unwrap();
    let mut to_client = client.try_clone().unwrap();
    let mut to_node = node.try_clone().unwrap();
    let errors_to_client = client.try_clone().unwrap();

    let responses = thread::spawn(move || {
        for line in BufReader::new(node).lines().map_while(Result::ok) {
            let mut line: Value = serde_json::from_str(&line).unwrap();
            remove_newer_keys(&mut line);
            let _ = writeln!(to_client, "{line}");
        }
        let _ = to_client.shutdown(std::net::Shutdown::Both);
    });

    for line in BufReader::new(client).lines().map_while(Result::ok) {
        if line.contains(r#""node""#) {
            let _ = writeln!(&errors_to_client, "{}", json!({"error": {"message": "unknown request"}}));
        } else if writeln!(to_node, "{line}").is_err() {
            break;
        }
    }

    let _ = to_node.shutdown(std::net::Shutdown::Both);
    responses.join().unwrap();
}

fn start_old_node() -> TestEnv {
    let env = TestEnv::new();
    env.ok("mount config --heartbeat-mode user");

    let socket = env.socket().unwrap();
    let real_socket = env.path("behind");
    fs::rename(&socket, &real_socket).unwrap();
    fs::remove_file(format!("{}.mounts", socket.display())).unwrap();

    let listener = UnixListener::bind(&socket).unwrap();
    thread::spawn(move || {
        for client in listener.incoming() {
            let client = client.unwrap();
            let real_socket = real_socket.clone();
            thread::spawn(move || serve(client, &real_socket));
        }
    });
    env
}

#[test]
fn nodes_of_the_first_release_are_found_and_stopped() {
    let name = "interface::compat::upgrade::nodes_of_the_first_release_are_found_and_stopped";
    mapped_root::run(name, &program(), || {
        if can_mount() {
            hide_other_trees();
            find_and_stop_old_nodes();
        }
    });
}

/// Hides the mounts of other tests under a tmpfs, in this mount namespace only. Otherwise `umount --all`
/// would try to remove another test's mount once its daemon has exited.
fn hide_other_trees() {
    for (point, _) in uo2cb::mountpoint::Tree::all() {
        // Ignore errors. The other test may have removed its mount point in the meantime. Its mount is then
        // gone from this namespace too, so there is nothing to hide.
        let _ = mount("none", &point, "tmpfs", MountFlags::empty(), None);
    }
}

fn find_and_stop_old_nodes() {
    for all in [false, true] {
        let env = start_old_node();
        let mounted = || {
            fs::read_to_string("/proc/self/mountinfo").unwrap().contains(env.path("config").to_str().unwrap())
        };

        for which in ["status", "status --mount config", "status --mount config/cluster"] {
            assert!(env.ok(which).contains("heartbeat  user"), "{which:?}");
        }

        let second_mount = env.run("mount config");
        assert!(
            String::from_utf8_lossy(&second_mount.stderr).contains("already mounted there (pid"),
            "{second_mount:?}"
        );
        assert!(mounted());

        if all {
            env.ok("umount --all");
        } else {
            env.ok("umount config");
        }
        until("the mount is gone", || !mounted());
    }
}
