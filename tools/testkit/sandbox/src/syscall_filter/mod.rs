//! The command's seccomp filter. It emulates [`statfs`], setgroups(2), reboot(2) and the ioctls of disks, and checks the calls
//! that could change the host despite the sandbox's namespaces, mounts and reduced capabilities. A process can have
//! only one filter with a listener, so these jobs share it.
//!
//! Some calls are always refused. If the decision depends on a path or a descriptor, the filter passes the call to a
//! supervisor, which is the sandbox's init process. [`seccomp::on_spawn`] makes the child install the filter just
//! before exec, and [`handler_pool::serve`] answers the calls. Neither the supervisor nor the daemon may run under the
//! filter.
//!
//! Limits:
//! - The child must not outlive the supervisor. Without a supervisor, intercepted calls fail with ENOSYS.
//! - Linux 5.5 or later is required. If the process already has a listener, installing the filter fails with
//!   EBUSY.
//! - A signal in the first microseconds of an intercepted call makes it fail with EINTR, unless the handler has
//!   `SA_RESTART`. So never intercept a call that ordinary programs make on their own files, such as write(2).
//! - Without user namespaces, or in a chroot, proc and sysfs mounts can be remounted writable. In a chroot whose root
//!   is not a mount point, no file system can be remounted or frozen.

mod calling_thread;
mod groups;
pub mod handler_pool;
pub(crate) mod host_mount_table;
mod mount_calls;
mod reboot;
mod resolve;
pub mod seccomp;
pub mod statfs;

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::io::Errno;
use rustix::mount::OpenTreeFlags;

use self::calling_thread::CallingThread;
use self::mount_calls::SUPERBLOCK_REQUESTS;
use self::resolve::Resolver;
use self::seccomp::{Action, Rule};
use self::statfs::TypedTree;
use crate::disks::loop_devices::{self, LoopDevices};
use crate::disks::partitions::{self, PARTITION_REQUESTS};
use crate::support::seccomp_notify::{Call, Outcome};
use crate::support::unshare::is_setgroups_denied;

/// These calls affect global state: swap, kexec, process accounting, quotas, the kernel log, keyrings and BPF
/// objects.
const REFUSED_CALLS: [libc::c_long; 12] = [
    libc::SYS_swapon,
    libc::SYS_swapoff,
    libc::SYS_kexec_load,
    libc::SYS_kexec_file_load,
    libc::SYS_acct,
    libc::SYS_quotactl,
    libc::SYS_quotactl_fd,
    libc::SYS_syslog,
    libc::SYS_add_key,
    libc::SYS_request_key,
    libc::SYS_keyctl,
    libc::SYS_bpf,
];

pub(crate) fn rules() -> Vec<Rule> {
    let refuse = Action::Fail(Errno::PERM);
    let ioctl = |request: &u32, action| Rule::new(libc::SYS_ioctl, action).when(1, *request);
    let mut rules: Vec<_> = REFUSED_CALLS.map(|call| Rule::new(call, refuse)).into();
    rules.extend(loop_devices::REFUSED_REQUESTS.iter().map(|request| ioctl(request, refuse)));
    let examined = loop_devices::REQUESTS.iter().chain(&SUPERBLOCK_REQUESTS).chain(&PARTITION_REQUESTS);
    rules.extend(examined.map(|request| ioctl(request, Action::Notify)));

    let mount_calls = [libc::SYS_mount, libc::SYS_umount2, libc::SYS_fsopen, libc::SYS_fspick];
    rules.extend(mount_calls.map(|call| Rule::new(call, Action::Notify)));
    rules.push(
        Rule::new(libc::SYS_open_tree, Action::Notify).when_set(2, OpenTreeFlags::OPEN_TREE_CLONE.bits()),
    );
    // Refuse audit sockets with EPROTONOSUPPORT, like a kernel without audit support. PAM, sudo and useradd
    // tolerate that error.
    let no_audit = Rule::new(libc::SYS_socket, Action::Fail(Errno::PROTONOSUPPORT));
    rules.push(no_audit.when(0, libc::AF_NETLINK as u32).when(2, libc::NETLINK_AUDIT as u32));

    rules.push(Rule::new(libc::SYS_reboot, Action::Notify));
    if is_setgroups_denied() {
        rules.push(Rule::new(libc::SYS_setgroups, Action::Notify));
    }
    rules
}

/// Handles the intercepted calls. Returns once all filtered processes have exited and their loop devices are
/// detached.
pub(crate) fn serve(listener: OwnedFd, trees: Vec<TypedTree>) -> io::Result<()> {
    let resolver = Resolver::new(trees.clone())?;
    let loop_devices = Arc::new(LoopDevices::default());
    let attached = Arc::clone(&loop_devices);
    let handler = move |call: &Call| {
        let request = (i64::from(call.number) == libc::SYS_ioctl).then_some(call.arguments[1] as u32);
        let outcome = match request {
            Some(request) if loop_devices::REQUESTS.contains(&request) => loop_devices.ioctl(call, request),
            Some(request) if PARTITION_REQUESTS.contains(&request) => match partitions::ioctl(call) {
                Some(Ok(())) => Ok(Outcome::Done),
                Some(Err(errno)) => Err(errno),
                None => Ok(Outcome::Continue),
            },
            None if i64::from(call.number) == libc::SYS_setgroups => {
                groups::set(&CallingThread { resolver: &resolver, id: call.thread }, call)
            }
            None if i64::from(call.number) == libc::SYS_reboot => {
                reboot::examine(&CallingThread { resolver: &resolver, id: call.thread }, call)
            }
            _ => mount_calls::examine(&resolver, call),
        };
        outcome.unwrap_or_else(Outcome::Fails)
    };

    handler_pool::serve(listener, trees, Box::new(handler))?;
    attached.wait_until_detached();
    Ok(())
}
