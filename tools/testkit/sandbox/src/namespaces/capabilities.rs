//! Limits the capabilities of the command.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};

use rustix::io::Errno;
use rustix::process::geteuid;
use rustix::thread::{CapabilitySet, capabilities, remove_capability_from_bounding_set, set_capabilities};

/// The capabilities that the command keeps, because they act on the sandbox's own files, processes and
/// namespaces. All others are dropped, including those that future kernels add.
///
/// - `SYS_ADMIN` is needed to mount. [`crate::syscall_filter`] restricts its other uses.
/// - `SYS_BOOT` is harmless, because a reboot only terminates the PID namespace, or resets the lab node.
/// - PAM needs the audit capabilities to set a login UID. These capabilities are harmless, because the
///   command cannot open an audit socket.
const RETAINED: [CapabilitySet; 28] = [
    CapabilitySet::AUDIT_CONTROL,
    CapabilitySet::AUDIT_WRITE,
    CapabilitySet::CHECKPOINT_RESTORE,
    CapabilitySet::CHOWN,
    CapabilitySet::DAC_OVERRIDE,
    CapabilitySet::DAC_READ_SEARCH,
    CapabilitySet::FOWNER,
    CapabilitySet::FSETID,
    CapabilitySet::IPC_LOCK,
    CapabilitySet::IPC_OWNER,
    CapabilitySet::KILL,
    CapabilitySet::LEASE,
    CapabilitySet::LINUX_IMMUTABLE,
    CapabilitySet::NET_ADMIN,
    CapabilitySet::NET_BIND_SERVICE,
    CapabilitySet::NET_BROADCAST,
    CapabilitySet::NET_RAW,
    CapabilitySet::PERFMON,
    CapabilitySet::SETFCAP,
    CapabilitySet::SETGID,
    CapabilitySet::SETPCAP,
    CapabilitySet::SETUID,
    CapabilitySet::SYS_ADMIN,
    CapabilitySet::SYS_BOOT,
    CapabilitySet::SYS_CHROOT,
    CapabilitySet::SYS_NICE,
    CapabilitySet::SYS_PTRACE,
    CapabilitySet::SYS_RESOURCE,
];

const NETWORK_TOOLS: [&str; 8] = ["ifconfig", "ip", "ip6tables", "ipset", "iptables", "nft", "route", "tc"];

pub(crate) fn retained() -> CapabilitySet {
    RETAINED.into_iter().collect()
}

/// Limits the capabilities of the programs that this thread starts from now on. The thread itself keeps its
/// effective capabilities.
pub(crate) fn restrict(protect_network: bool) -> io::Result<()> {
    let mut kept = retained();
    // Drop `CAP_NET_ADMIN` only if the command could use it to change the host's network. The command cannot
    // do so if an outer user namespace owns that network. The capability is then kept, because `unshare
    // --net` needs it.
    if protect_network && owning_user_namespace(File::open("/proc/self/ns/net")?).is_some() {
        kept.remove(CapabilitySet::NET_ADMIN);
    }

    let mut sets = capabilities(None)?;
    for capability in (0..u64::BITS).map(|bit| CapabilitySet::from_bits_retain(1 << bit)) {
        if !kept.contains(capability) {
            match remove_capability_from_bounding_set(capability) {
                // Treat this failure as an error only for root. When root executes a program, it regains the
                // capabilities in the bounding set. Other users do not.
                Err(Errno::PERM) if geteuid().is_root() && sets.permitted.contains(capability) => {
                    return Err(io::Error::other("CAP_SETPCAP is missing; grant it to the container"));
                }
                _ => {}
            }
        }
    }

    sets.inheritable &= kept;
    Ok(set_capabilities(None, sets)?)
}

/// The user namespace that owns `namespace`. Returns `None` if the owner is outside this process's user
/// namespace.
pub(crate) fn owning_user_namespace(namespace: impl AsFd) -> Option<OwnedFd> {
    const NS_GET_USERNS: libc::Ioctl = 0xb701;
    // SAFETY: the request takes no argument, and returns a new descriptor.
    unsafe {
        let owner = libc::ioctl(namespace.as_fd().as_raw_fd(), NS_GET_USERNS);
        if owner >= 0 { Some(OwnedFd::from_raw_fd(owner)) } else { None }
    }
}

/// Whether a command line, which may contain a shell script, names one of the `NETWORK_TOOLS`.
pub(crate) fn uses_network_tool(command: &[OsString]) -> bool {
    command.iter().any(|argument| {
        let text = argument.to_string_lossy();
        let mut names =
            text.split([' ', '\t', '\n', ';', '&', '|', '(']).filter_map(|word| word.rsplit('/').next());
        names.any(|name| NETWORK_TOOLS.contains(&name) || name.starts_with("iptables-"))
    })
}
