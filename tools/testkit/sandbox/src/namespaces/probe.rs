//! Finds out whether this process can create a sandbox, by trying the steps that hosts and containers deny, or
//! that old kernels lack.
//!
//! Every `uo2cb run` pays for the probe. It therefore creates no network or IPC namespace and mounts no FUSE file
//! system, whose removal is slow. It checks the capabilities for these, and that seccomp lets the calls through.

use std::os::fd::AsFd;
use std::{fmt, fs, io};

use rustix::fs::CWD;
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags,
    fsconfig_create, fsmount, fsopen, mount, move_mount, open_tree, unmount,
};
use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::{PidfdFlags, getpid, pidfd_open, pivot_root};
use rustix::system::sethostname;
use rustix::thread::{
    CapabilitySet, ThreadNameSpaceType, UnshareFlags, capabilities, move_into_thread_name_spaces,
};

use crate::config::{Net, Sandbox, TreeSource};
use crate::support::mount_helpers::stop_mount_propagation;
use crate::support::run_in_child;
use crate::support::unshare::{IdMaps, started_by_root, unshare};
use crate::syscall_filter::host_mount_table::HostMountTable;
use crate::syscall_filter::seccomp;

/// The options of `docker run` and `podman run` with which root gets the sandbox and network faults.
pub(crate) const CONTAINER_OPTIONS: &str = "--device /dev/fuse --cap-add SYS_ADMIN --cap-add NET_ADMIN \
    --cap-add NET_RAW --security-opt seccomp=unconfined --security-opt apparmor=unconfined";

/// Each entry has the path of a sysctl, the value that forbids user namespaces, and the command that allows
/// them again.
const USERNS_SYSCTLS: [(&str, &str, &str); 3] = [
    ("/proc/sys/user/max_user_namespaces", "0", "sysctl user.max_user_namespaces=10000"),
    ("/proc/sys/kernel/unprivileged_userns_clone", "0", "sysctl kernel.unprivileged_userns_clone=1"),
    (
        "/proc/sys/kernel/apparmor_restrict_unprivileged_userns",
        "1",
        "sysctl kernel.apparmor_restrict_unprivileged_userns=0",
    ),
];

/// The parts of a sandbox that need additional rights.
#[derive(Clone, Copy, Debug)]
pub struct Needs {
    network: Network,
    sets_hostname: bool,
    is_lab: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Network {
    Existing,
    Private,
    /// A namespace for each node, and a switch that uses packet sockets.
    Switched,
}

impl Needs {
    /// A lab on the host's network, with its commands.
    pub const LAB: Self = Self { network: Network::Existing, sets_hostname: true, is_lab: true };
    /// A lab with `--net namespaces`, with its commands.
    pub const LAB_WITH_NETWORK: Self = Self { network: Network::Switched, ..Self::LAB };

    /// The sandbox of `uo2cb run`.
    pub fn of_run(net: &Net, hostname: Option<&str>) -> Self {
        let network = if *net == Net::Private { Network::Private } else { Network::Existing };
        Self { network, sets_hostname: hostname.is_some(), is_lab: false }
    }

    pub(crate) fn of(sandbox: &Sandbox) -> Self {
        let is_lab = !matches!(sandbox.trees, TreeSource::Start { .. });
        Self { is_lab, ..Self::of_run(&sandbox.net, sandbox.hostname.as_deref()) }
    }

    /// Whether this process lacks a capability, and must get it by entering a user namespace.
    pub fn user_namespace(self) -> bool {
        !self.missing_capabilities().is_empty()
    }

    fn missing_capabilities(self) -> CapabilitySet {
        let held = capabilities(None).map_or(CapabilitySet::empty(), |sets| sets.effective);
        let mut needed = CapabilitySet::SYS_ADMIN;
        needed.set(CapabilitySet::NET_ADMIN, self.network != Network::Existing);
        needed.set(CapabilitySet::NET_RAW, self.network == Network::Switched);

        // The command loses some capabilities, and dropping them needs another one.
        let mut kept = super::capabilities::retained();
        kept.set(CapabilitySet::NET_ADMIN, !self.is_lab);
        needed.set(CapabilitySet::SETPCAP, !kept.contains(held));

        needed - held
    }
}

/// A step in creating a sandbox that the host has refused. It is displayed without a remedy.
#[derive(Debug, thiserror::Error)]
pub(crate) struct Denial {
    step: Step,
    errno: Errno,
    /// The capabilities for which a user namespace was needed.
    missing: CapabilitySet,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Unshare,
    MapIds,
    Mount,
    Hostname,
    PivotRoot,
    OpenTree,
    MoveMount,
    FsOpen,
    FsConfig,
    FsMount,
    Unmount,
    MountProc,
    Pidfd,
    Join,
    JoinPidfd,
    Seccomp,
}

impl Step {
    const ALL: [Self; 16] = [
        Self::Unshare,
        Self::MapIds,
        Self::Mount,
        Self::Hostname,
        Self::PivotRoot,
        Self::OpenTree,
        Self::MoveMount,
        Self::FsOpen,
        Self::FsConfig,
        Self::FsMount,
        Self::Unmount,
        Self::MountProc,
        Self::Pidfd,
        Self::Join,
        Self::JoinPidfd,
        Self::Seccomp,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Unshare => "unshare(2)",
            Self::MapIds => "writing /proc/self/uid_map",
            Self::Mount => "mount(2)",
            Self::Hostname => "sethostname(2)",
            Self::PivotRoot => "pivot_root(2)",
            Self::OpenTree => "open_tree(2)",
            Self::MoveMount => "move_mount(2)",
            Self::FsOpen => "fsopen(2)",
            Self::FsConfig => "fsconfig(2)",
            Self::FsMount => "fsmount(2)",
            Self::Unmount => "umount(2)",
            Self::Pidfd => "pidfd_open(2)",
            Self::Seccomp => "seccomp(2) with a listener",
            Self::MountProc => "mounting a new /proc",
            Self::Join => "setns(2), which also needs CAP_SYS_CHROOT,",
            Self::JoinPidfd => "setns(2) on a pidfd",
        }
    }

    pub(crate) fn denied(self, errno: Errno) -> Denial {
        Denial { step: self, errno, missing: CapabilitySet::empty() }
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // For a process without CAP_SYS_ADMIN, a user namespace is the normal way and needs no mention.
        if !self.missing.is_empty() && !self.missing.contains(CapabilitySet::SYS_ADMIN) {
            let names: Vec<_> = self.missing.iter_names().map(|(name, _)| format!("CAP_{name}")).collect();
            write!(f, "this process lacks {}, and in a user namespace ", names.join(" and "))?;
        }
        let reason = uo2cb_sys::escape::strip_errno(&io::Error::from(self.errno));
        write!(f, "{} fails: {reason}", self.step.name())
    }
}

impl Denial {
    /// Whether no namespace can be created or used at all.
    pub(crate) fn is_early(&self) -> bool {
        matches!(self.step, Step::Unshare | Step::MapIds | Step::Mount)
    }

    /// Whether the kernel is too old or the seccomp listener is taken, so that no additional right would help.
    pub(crate) fn is_missing_call(&self) -> bool {
        matches!((self.errno, self.step), (Errno::NOSYS, _) | (Errno::BUSY, Step::Seccomp))
    }

    /// A few words for the announcement of the fallback.
    pub(crate) fn cause(&self) -> String {
        match (self.errno, self.step) {
            (Errno::NOSYS, step) => format!("this kernel lacks {}", step.name()),
            (Errno::BUSY, Step::Seccomp) => "a seccomp listener is already installed".into(),
            (_, step @ (Step::Pidfd | Step::Seccomp)) => format!("{} is denied", step.name()),
            _ => "namespaces are restricted".into(),
        }
    }

    /// Describes the denial and its remedy.
    pub(crate) fn explain(&self) -> String {
        if (self.errno, self.step) == (Errno::BUSY, Step::Seccomp) {
            return format!("cannot create a sandbox ({}); run uo2cb without that listener", self.cause());
        }
        if self.is_missing_call() {
            return format!(
                "cannot create a sandbox ({self}); it needs Linux 5.11, and no seccomp filter that hides this call"
            );
        }

        // The sysctls act on the first steps in a user namespace.
        let remedy = if self.is_early() && self.missing.contains(CapabilitySet::SYS_ADMIN) {
            user_namespace_remedy()
        } else if self.missing.contains(CapabilitySet::SETPCAP) {
            format!("{} --cap-add SETPCAP", container_remedy())
        } else if self.step == Step::Join {
            format!("{} --cap-add SYS_CHROOT", container_remedy())
        } else {
            container_remedy()
        };
        format!("cannot create namespaces ({self}); {remedy}")
    }
}

/// Whether a call lacked processes, memory or descriptors, so that no additional right would help.
pub(crate) fn is_resource_shortage(errno: Errno) -> bool {
    matches!(errno, Errno::AGAIN | Errno::NOMEM | Errno::MFILE | Errno::NFILE)
}

/// What to do if no user namespace can be created or used.
pub(crate) fn user_namespace_remedy() -> String {
    // A container also shows its host's sysctls, but changing them does not help against its seccomp profile.
    if check_unshare(UnshareFlags::NEWUSER).is_err() {
        return container_remedy();
    }
    for (file, value, fix) in USERNS_SYSCTLS {
        if fs::read_to_string(file).is_ok_and(|found| found.trim() == value) {
            return format!("{file} is {value}; as root, run: {fix}");
        }
    }
    container_remedy()
}

fn container_remedy() -> String {
    let root = if started_by_root() { "" } else { "run as root, and " };
    format!("{root}allow the container to create namespaces with {CONTAINER_OPTIONS}")
}

/// Tries the steps in a child process. Errors that do not mean a refusal are left for the sandbox to report.
pub(crate) fn try_sandbox(needs: Needs) -> Result<(), Denial> {
    let missing = needs.missing_capabilities();
    let id_maps = IdMaps::of_this_process();
    let Ok((failed_step, report)) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK) else {
        return Ok(());
    };
    let fail = |denial: Denial| {
        let _ = rustix::io::write(&report, &[denial.step as u8]);
        denial.errno
    };

    let job = || {
        create_namespaces((!missing.is_empty()).then_some(&id_maps)).map_err(fail)?;
        // Only a member of the new PID namespace can mount its /proc.
        // SAFETY: the closure only makes system calls.
        unsafe { run_in_child::run(|| use_namespaces(needs).map_err(fail)) }
    };
    // SAFETY: the closure only makes system calls.
    let Err(errno) = (unsafe { run_in_child::run(job) }) else { return Ok(()) };

    let mut number = [u8::MAX];
    let _ = rustix::io::read(&failed_step, &mut number);
    match Step::ALL.into_iter().find(|step| *step as u8 == number[0]) {
        // Sandboxes cannot be nested, and the fallback does not replace the inner one.
        Some(Step::Seccomp) if errno == Errno::BUSY && HostMountTable::is_installed() => Ok(()),
        Some(step) if !is_resource_shortage(errno) => Err(Denial { step, errno, missing }),
        _ => Ok(()),
    }
}

fn create_namespaces(user: Option<&IdMaps>) -> Result<(), Denial> {
    let mut flags = UnshareFlags::NEWPID | UnshareFlags::NEWNS | UnshareFlags::NEWUTS;
    flags.set(UnshareFlags::NEWUSER, user.is_some());
    unshare(flags).map_err(|errno| Step::Unshare.denied(errno))?;

    match user {
        Some(id_maps) => refusal(Step::MapIds, id_maps.write()),
        None => Ok(()),
    }
}

fn use_namespaces(needs: Needs) -> Result<(), Denial> {
    let mut flags = UnshareFlags::NEWIPC;
    flags.set(UnshareFlags::NEWNET, needs.network != Network::Existing);
    check_unshare(flags)?;

    // Under Ubuntu's AppArmor policy, an ordinary user can create the namespaces but not use them.
    if let Err(errno) = stop_mount_propagation() {
        // Stop in any case, because a mount could propagate to the host.
        return refusal(Step::Mount, Err(errno));
    }
    if needs.sets_hostname {
        refusal(Step::Hostname, sethostname(b"probe"))?;
    }
    check_mount_calls()?;

    // In a user namespace, the kernel refuses this if a container masks parts of its /proc.
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    refusal(Step::MountProc, mount(c"proc", c"/proc", c"proc", flags, None))?;

    // Without a pidfd, a process can be watched only in the /proc of its own PID namespace.
    let own = match pidfd_open(getpid(), PidfdFlags::empty()) {
        Ok(own) => own,
        Err(errno) => return refusal(Step::Pidfd, Err(errno)),
    };
    if needs.is_lab {
        match move_into_thread_name_spaces(own.as_fd(), ThreadNameSpaceType::MOUNT) {
            // Linux before 5.8 rejects a pidfd.
            Err(Errno::INVAL | Errno::NOSYS) => return Err(Step::JoinPidfd.denied(Errno::NOSYS)),
            result => refusal(Step::Join, result)?,
        }
    }

    match seccomp::try_listener() {
        // A process can have only one listener, and this process has inherited one.
        Err(Errno::BUSY) => Err(Step::Seccomp.denied(Errno::BUSY)),
        result => refusal(Step::Seccomp, result),
    }
}

/// Checks that seccomp permits these flags, without creating the namespaces.
fn check_unshare(flags: UnshareFlags) -> Result<(), Denial> {
    // The kernel rejects this flag with EINVAL.
    let invalid = UnshareFlags::from_bits_retain(libc::CLONE_VFORK as u32);
    refusal(Step::Unshare, unshare(flags | invalid))
}

/// Checks that the calls that assemble the sandbox's root are permitted. Their arguments are invalid, so they
/// change nothing.
pub(crate) fn check_mount_calls() -> Result<(), Denial> {
    refusal(Step::PivotRoot, pivot_root(c"/", c"/"))?;
    refusal(Step::OpenTree, open_tree(CWD, c"", OpenTreeFlags::empty()).map(drop))?;
    refusal(Step::MoveMount, move_mount(CWD, c"", CWD, c"", MoveMountFlags::empty()))?;
    // This call is valid but has no effect. A surrounding sandbox refuses unknown types.
    refusal(Step::FsOpen, fsopen(c"fuse", FsOpenFlags::FSOPEN_CLOEXEC).map(drop))?;
    refusal(Step::FsConfig, fsconfig_create(CWD))?;
    refusal(Step::FsMount, fsmount(CWD, FsMountFlags::empty(), MountAttrFlags::empty()).map(drop))?;
    refusal(Step::Unmount, unmount(c"", UnmountFlags::empty()))
}

/// Keeps only the errors by which the kernel, a security module or a seccomp profile refuses a call.
fn refusal(step: Step, result: Result<(), Errno>) -> Result<(), Denial> {
    match result {
        Err(errno @ (Errno::PERM | Errno::ACCESS | Errno::NOSYS | Errno::ROFS)) => Err(step.denied(errno)),
        _ => Ok(()),
    }
}
