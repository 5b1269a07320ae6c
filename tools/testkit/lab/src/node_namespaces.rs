//! Enters the namespaces that the supervisor holds for a node. That precedes the creation of the node's sandbox, and
//! the commands that use none.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use rustix::thread::move_into_link_name_space;
use uo2cb_sandbox::namespaces::node_root;

use crate::rpc::NodeEntry;

/// Returns a mount of the node's root file system, if `entry` names one.
pub fn enter(entry: &NodeEntry) -> io::Result<Option<OwnedFd>> {
    // Open all namespaces before entering any, because the supervisor may not be visible in /proc afterwards.
    let open = |fd| File::open(format!("/proc/{}/fd/{fd}", entry.supervisor_pid));
    let mut namespaces = Vec::new();
    // A command that the supervisor has started is already there, and setns(2) would fail.
    let user_namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/user")).ok();
    if entry.in_user_namespace && user_namespace("self") != user_namespace(&entry.supervisor_pid.to_string())
    {
        for name in ["user", "mnt"] {
            namespaces.push(File::open(format!("/proc/{}/ns/{name}", entry.supervisor_pid))?);
        }
    }
    for fd in [entry.network, entry.ipc].into_iter().flatten() {
        namespaces.push(open(fd)?);
    }
    let root = entry.root.map(|fd| node_root::clone_mount(&open(fd)?)).transpose()?;

    for namespace in &namespaces {
        move_into_link_name_space(namespace.as_fd(), None)?;
    }
    Ok(root)
}
