//! The `machine` fence action, which reboots the host or panics its kernel, as the kernel's o2cb does. It
//! requires root and must be selected explicitly.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};

use rustix::fs::{PROC_SUPER_MAGIC, fstatfs};
use uo2cb_core::FenceMethod;
use uo2cb_sys::error::with_context;
use uo2cb_sys::procfs::is_capable;

use crate::daemon::fence::exit::{FenceHook, is_volume_in_use, register, set_exit_hook};
use crate::daemon::fence::identity::NodeIdentity;
use crate::error::Error;

const SYSRQ_TRIGGER: &str = "/proc/sysrq-trigger";

/// /proc/sysrq-trigger, which stays open for the lifetime of the process. If it cannot be opened, the value
/// is `None` and a fence uses only reboot(2).
static SYSRQ_FILE: OnceLock<Option<File>> = OnceLock::new();
/// The result of [`may_reboot`] at startup.
static MAY_REBOOT: AtomicBool = AtomicBool::new(false);
/// The command to write to /proc/sysrq-trigger on exit: `b` (reboot), `c` (panic), or 0 for none.
static SYSRQ_COMMAND: AtomicU8 = AtomicU8::new(0);
/// The identity of the first node that was started in this process.
///
/// If the host is paused during a fence, the deadline can expire before `cut_off` has set `SYSRQ_COMMAND`.
/// The exit hook then derives the command from this identity.
static FIRST_NODE: OnceLock<Arc<NodeIdentity>> = OnceLock::new();

#[derive(Debug)]
pub(crate) struct Reboot {
    identity: Arc<NodeIdentity>,
}

impl Reboot {
    /// Prepares and registers the reboot. Fails if the user is not root, or if even root cannot reboot the
    /// host, as in a container.
    pub(crate) fn prepare(identity: &Arc<NodeIdentity>) -> Result<Arc<Self>, Error> {
        if !rustix::process::geteuid().is_root() {
            return Err(Error::RebootNeedsRoot);
        }
        let opened = open_sysrq_trigger();
        let may_reboot = may_reboot();
        if !may_reboot {
            if let Err(error) = &opened {
                return Err(Error::CannotReboot(with_context(SYSRQ_TRIGGER, error)));
            }
        }

        MAY_REBOOT.store(may_reboot, Ordering::SeqCst);
        let _ = SYSRQ_FILE.set(opened.ok());
        let _ = FIRST_NODE.set(Arc::clone(identity));
        set_exit_hook(reboot_if_requested);
        let hook = Arc::new(Self { identity: Arc::clone(identity) });
        register(&hook);
        Ok(hook)
    }
}

impl FenceHook for Reboot {
    fn cut_off(&self) {
        SYSRQ_COMMAND.fetch_max(sysrq_command(&self.identity), Ordering::SeqCst);
    }
}

fn open_sysrq_trigger() -> io::Result<File> {
    let file = OpenOptions::new().write(true).open(SYSRQ_TRIGGER)?;
    // A container may have /dev/null mounted there, which would accept the command and do nothing.
    if fstatfs(&file)?.f_type != PROC_SUPER_MAGIC {
        return Err(io::Error::other("another file is mounted there"));
    }
    Ok(file)
}

/// The SysRq command for a fence of this node.
///
/// Returns 0 (no reboot) if the node is not up in any region and no volume is in use. No other node depends
/// on this node then. Skipping the reboot prevents a reboot loop if the node is started at boot and fences
/// every time.
fn sysrq_command(identity: &NodeIdentity) -> u8 {
    match identity.method() {
        _ if !identity.up() && !is_volume_in_use() => 0,
        FenceMethod::Reset => b'b',
        FenceMethod::Panic => b'c',
    }
}

/// Reboots the host or panics its kernel, if a fence has requested that. This function returns only if
/// nothing was requested or the kernel refuses. It takes no locks and allocates no memory.
fn reboot_if_requested() -> io::Result<()> {
    let command = match (SYSRQ_COMMAND.load(Ordering::SeqCst), FIRST_NODE.get()) {
        (0, Some(identity)) => sysrq_command(identity),
        (command, _) => command,
    };
    if command == 0 {
        return Ok(());
    }

    let mut error = rustix::io::Errno::PERM;
    if let Some(Some(trigger)) = SYSRQ_FILE.get() {
        error = rustix::io::write(trigger, &[command]).err().unwrap_or(error);
    }
    if !MAY_REBOOT.load(Ordering::SeqCst) {
        return Err(error.into());
    }
    // SAFETY: takes no pointers.
    unsafe { libc::reboot(libc::RB_AUTOBOOT) };
    Err(io::Error::last_os_error())
}

/// Whether reboot(2) would reboot the host. In a child PID namespace it would only terminate that namespace.
fn may_reboot() -> bool {
    const CAP_SYS_BOOT: u32 = 22;
    // The initial PID namespace has this inode number in every kernel.
    const INITIAL_PID_NAMESPACE: &str = "pid:[4026531836]";
    is_capable("self", CAP_SYS_BOOT)
        && uo2cb_sys::procfs::in_initial_user_namespace()
        && fs::read_link("/proc/self/ns/pid")
            .is_ok_and(|namespace| namespace.as_os_str() == INITIAL_PID_NAMESPACE)
}
