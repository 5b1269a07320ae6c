//! Selects the network namespace in which o2net sockets are created. The daemon enters the namespace of the
//! process that writes to the configfs attribute `local`. If the daemon may not enter that namespace, it
//! stays in its own.

use std::fs::{File, read_to_string};
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd};
use std::os::unix::fs::MetadataExt;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use uo2cb_sys::procfs::is_capable;

/// Moves the calling thread into the network namespace of `thread`. Falls back on this process's namespace if
/// `thread` is 0 or the move fails.
pub(super) fn enter(thread: u32) -> io::Result<()> {
    // A switch is needed even to get this process's own namespace, because an earlier call may have left the
    // calling thread in another one.
    let result = switch_to(if thread == 0 { std::process::id() } else { thread });
    if result.is_err() {
        leave();
    }
    result
}

/// Moves the calling thread back into this process's network namespace. The namespace that the thread leaves
/// can then be freed. Existing sockets stay in their namespace.
pub(super) fn leave() {
    let _ = switch_to(std::process::id());
}

fn switch_to(thread: u32) -> io::Result<()> {
    let target = File::open(format!("/proc/{thread}/ns/net"))?;
    if is_current(&target)? {
        return Ok(());
    }
    Ok(move_into_link_name_space(target.as_fd(), Some(LinkNameSpaceType::Network))?)
}

fn is_current(target: &File) -> io::Result<bool> {
    Ok(identity(&File::open("/proc/thread-self/ns/net")?)? == identity(target)?)
}

fn identity(namespace: &File) -> io::Result<(u64, u64)> {
    let found = namespace.metadata()?;
    Ok((found.dev(), found.ino()))
}

/// Whether `thread` may listen on `port` in the calling thread's network namespace. Privileged ports require
/// `CAP_NET_BIND_SERVICE`.
pub(super) fn may_listen(thread: u32, port: u16) -> bool {
    const CAP_NET_BIND_SERVICE: u32 = 10;
    let first = read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start").unwrap_or_default();
    if port >= first.trim().parse().unwrap_or(1024) {
        return true;
    }
    is_capable(thread, CAP_NET_BIND_SERVICE) && capabilities_apply(thread).unwrap_or(false)
}

/// Whether the capabilities of `thread` apply in the current network namespace. The check is needed because
/// any user can gain all capabilities in a new user namespace.
///
/// Each network namespace is owned by a user namespace. The capabilities apply only if `thread` is in that
/// user namespace or in one of its ancestors.
fn capabilities_apply(thread: u32) -> io::Result<bool> {
    let wanted = identity(&File::open(format!("/proc/{thread}/ns/user"))?)?;
    let mut namespace = related_namespace(&File::open("/proc/thread-self/ns/net")?, NS_GET_USERNS)?;
    while identity(&namespace)? != wanted {
        match related_namespace(&namespace, NS_GET_PARENT) {
            Ok(parent) => namespace = parent,
            // There is no parent namespace, or it is not visible to this process.
            Err(_) => return Ok(false),
        }
    }
    Ok(true)
}

/// Requests of ioctl_ns(2).
const NS_GET_USERNS: libc::Ioctl = 0xb701;
const NS_GET_PARENT: libc::Ioctl = 0xb702;

fn related_namespace(namespace: &File, request: libc::Ioctl) -> io::Result<File> {
    // SAFETY: these requests take no argument.
    let found = unsafe { libc::ioctl(namespace.as_raw_fd(), request) };
    if found < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the ioctl has returned a new descriptor that has no other owner.
    Ok(unsafe { File::from_raw_fd(found) })
}

/// The name of a thread's network namespace, for the log.
pub(super) fn name(thread: u32) -> String {
    let link = format!("/proc/{thread}/ns/net");
    std::fs::read_link(link).map_or_else(|_| "unknown".into(), |name| name.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entering_the_current_namespace_succeeds() {
        for thread in [0, std::process::id()] {
            assert!(enter(thread).is_ok(), "{thread}");
        }
        assert!(name(std::process::id()).starts_with("net:["));
    }

    #[test]
    #[ignore = "host tier: needs root"]
    fn capabilities_in_a_child_user_namespace_do_not_count() {
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        assert!(may_listen(std::process::id(), 80));
        let mut other = std::process::Command::new("unshare");
        let mut other = other.args(["-Ur", "sleep", "600"]).spawn().unwrap();
        let line = || read_to_string(format!("/proc/{}/cmdline", other.id())).unwrap();
        uo2cb_test_support::poll::until("the child runs sleep", || line().starts_with("sleep"));
        let low = may_listen(other.id(), 80);
        let high = may_listen(other.id(), 7777);
        other.kill().unwrap();
        other.wait().unwrap();
        assert_eq!((low, high), (false, true));
    }

    #[test]
    fn entering_the_namespace_of_a_missing_process_fails() {
        assert!(enter(u32::MAX - 1).is_err());
    }
}
