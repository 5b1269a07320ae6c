//! Terminates the process during a self-fence. This module depends on no other part of the daemon.
//!
//! Every resource through which the process's nodes affect the outside world (disks, mounts, sockets, logs)
//! registers a [`FenceHook`] here. A self-fence calls the hooks in four phases. Essential steps come before
//! steps that may block, such as writing a log to a hung disk.
//!
//! A hard deadline guarantees that the process exits. A thread, started with the first node, sleeps until a
//! fence begins and calls _exit(2) shortly afterwards. It takes no locks, allocates no memory and opens no
//! files.

pub(crate) mod fatal_signals;
mod final_message;
pub(crate) mod worker;

use std::ffi::c_void;
use std::fmt;
use std::io;
use std::ptr;
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous, munmap};
use rustix::thread::futex;

use self::final_message::FinalMessage;
use self::worker::SpawnFn;

/// Exit status of a process whose node has self-fenced or crashed.
pub const STATUS: i32 = 86;

/// How long the process may still run after the decision to fence, for example to write the reason to the log.
const FENCE_DEADLINE: Duration = Duration::from_millis(500);

/// How much longer the process may run to report that the host could not be rebooted.
const FAILED_REBOOT_DEADLINE: Duration = Duration::from_secs(5);

/// Whether a fence has stopped all external effects of the process.
static IS_CUT_OFF: AtomicBool = AtomicBool::new(false);
static ARMED: AtomicU32 = AtomicU32::new(0);
static ARMED_AT: OnceLock<Instant> = OnceLock::new();

/// Untouched address space that is released when a fence begins. A fence needs memory, for example to read
/// the mount table. The reserve provides that memory even if a failed allocation caused the fence.
static RESERVE: AtomicPtr<c_void> = AtomicPtr::new(ptr::null_mut());
/// The size of `RESERVE`. The heap grows in steps of a little over 1 MiB, so this is enough for a few steps.
const RESERVE_BYTES: usize = 4 << 20;

/// Prepares for a self-fence by starting its threads and reserving its memory. Does nothing after the first
/// successful call.
pub(crate) fn prepare(spawn: SpawnFn) -> io::Result<()> {
    static STARTED: Mutex<bool> = Mutex::new(false);
    let mut started = STARTED.lock();
    if !*started {
        if RESERVE.load(Ordering::SeqCst).is_null() {
            let access = ProtFlags::READ | ProtFlags::WRITE;
            // SAFETY: the kernel chooses the address, so no existing mapping is replaced.
            let reserve =
                unsafe { mmap_anonymous(ptr::null_mut(), RESERVE_BYTES, access, MapFlags::PRIVATE) }?;
            RESERVE.store(reserve, Ordering::SeqCst);
        }
        spawn("fence-deadline", Box::new(enforce_deadline))?;
        final_message::start(spawn)?;
        *started = true;
    }
    Ok(())
}

/// The steps that a self-fence performs for a resource with effects outside the process, such as a mount. An
/// implementation must open, look up and allocate everything that it needs before a fence begins.
///
/// Each method is one phase, and the phases run in the order listed. Each phase calls the most recently
/// registered hook first.
pub(crate) trait FenceHook: Send + Sync {
    /// Stops all external effects, such as disk writes. Must not block, not even on a lock.
    fn cut_off(&self) {}

    /// Passes the reason to a thread that writes it. Must not write it directly, because that could block.
    fn report_reason(&self, _why: &str) {}

    /// Performs cleanup that is less urgent and may take a moment, such as detaching a mount.
    fn clean_up(&self) {}

    /// Waits briefly for background work, such as writing the reason. This is normally the last phase.
    fn finish(&self) {}

    /// Like `report_reason`, but called only if the host should have rebooted and has not. `why` contains
    /// the reason for the fence and the error. A second call of `finish` follows.
    fn report_failure(&self, _why: &str) {}
}

/// The lock is held only briefly, during registration and during a fence.
static HOOKS: Mutex<Vec<Weak<dyn FenceHook>>> = Mutex::new(Vec::new());
/// How long a fence waits for the lock on [`HOOKS`] while another thread is registering a hook.
const HOOKS_LOCK_TIMEOUT: Duration = Duration::from_millis(20);

/// Registers a hook for self-fences. Only a weak reference is kept, so the hook is unregistered when it is
/// dropped.
pub(crate) fn register<T: FenceHook + 'static>(hook: &Arc<T>) {
    let hook: Weak<T> = Arc::downgrade(hook);
    let mut all = HOOKS.lock();
    all.retain(|known| known.strong_count() > 0);
    all.push(hook);
}

static FENCING: AtomicBool = AtomicBool::new(false);

/// Blocks forever if a self-fence is in progress. Side effects of the fence, such as unmounting, could
/// otherwise make another thread exit the process normally before the fence completes.
pub(crate) fn block_if_fencing() {
    while FENCING.load(Ordering::SeqCst) {
        thread::sleep(Duration::from_secs(1));
    }
}

/// Terminates the process like a crash: calls on its mounts fail, sockets close without a final message, and
/// no destructors run. Writes the reason as one line. Any thread may call this, whether or not it holds the
/// monitor's lock.
pub(crate) fn self_fence(why: impl fmt::Display) -> ! {
    arm_exit_deadline();
    if FENCING.swap(true, Ordering::SeqCst) {
        // Another thread is carrying out a fence, or this thread has failed in the middle of one.
        block_if_fencing();
    }

    // These references to the hooks are never dropped. No hook's destructor can therefore run during the
    // fence, even if another thread drops its own reference.
    let all: Vec<_> = match HOOKS.try_lock_for(HOOKS_LOCK_TIMEOUT) {
        Some(all) => all.iter().rev().filter_map(Weak::upgrade).collect(),
        None => Vec::new(),
    };

    for hook in &all {
        hook.cut_off();
    }
    IS_CUT_OFF.store(!all.is_empty(), Ordering::SeqCst);

    let why = why.to_string();
    for hook in &all {
        hook.report_reason(&why);
    }

    let mut line = FinalMessage::new(&why);
    line.begin();
    for hook in &all {
        hook.clean_up();
    }
    line.finish();
    for hook in &all {
        hook.finish();
    }

    if let Err(error) = run_exit_hook() {
        let why = format!(
            "{why}; the host could not be rebooted ({error}), so power it off before other nodes recover it"
        );
        for hook in &all {
            hook.report_failure(&why);
        }
        let mut line = FinalMessage::new(&why);
        line.begin();
        line.finish();
        for hook in &all {
            hook.finish();
        }
    }
    exit()
}

/// Whether the host still uses a shared volume although the local node is not up in any region.
static VOLUME_IN_USE: AtomicBool = AtomicBool::new(false);

/// Self-fences a host that is still writing to a volume while other nodes recover it.
///
/// A fence action normally skips its reboot if the local node is not up in any region. This function disables
/// that exception.
pub fn self_fence_with_volume_in_use(why: impl fmt::Display) -> ! {
    VOLUME_IN_USE.store(true, Ordering::SeqCst);
    self_fence(why)
}

pub(crate) fn is_volume_in_use() -> bool {
    VOLUME_IN_USE.load(Ordering::SeqCst)
}

/// Starts the countdown that terminates the process within [`FENCE_DEADLINE`]. Safe to call in a signal
/// handler. A second call does not restart the countdown.
pub(crate) fn arm_exit_deadline() {
    if ARMED.swap(1, Ordering::SeqCst) == 0 {
        // Only one thread gets here, so this does not block.
        let _ = ARMED_AT.set(Instant::now());
        // This wakeup cannot be lost. If the deadline thread is not waiting yet, it sees that `ARMED` is set
        // and does not wait.
        let _ = futex::wake(&ARMED, futex::Flags::PRIVATE, 1);
    }
    let reserve = RESERVE.swap(ptr::null_mut(), Ordering::SeqCst);
    if !reserve.is_null() {
        // SAFETY: nothing refers to this mapping, and the swap hands it to one thread only.
        let _ = unsafe { munmap(reserve, RESERVE_BYTES) };
    }
}

/// The part of [`FENCE_DEADLINE`] that has not passed yet.
pub(crate) fn remaining_time() -> Duration {
    FENCE_DEADLINE.saturating_sub(ARMED_AT.get().map(Instant::elapsed).unwrap_or_default())
}

fn enforce_deadline() {
    while ARMED.load(Ordering::SeqCst) == 0 {
        let _ = futex::wait(&ARMED, futex::Flags::PRIVATE, 0, None);
    }
    thread::sleep(FENCE_DEADLINE);
    // If the host keeps running anyway, an early exit would only lose the report of that.
    if run_exit_hook().is_err() && IS_CUT_OFF.load(Ordering::SeqCst) {
        thread::sleep(FAILED_REBOOT_DEADLINE);
    }
    exit()
}

static EXIT_HOOK: OnceLock<fn() -> io::Result<()>> = OnceLock::new();

/// Sets a hook that runs immediately before a self-fence exits the process. The hook runs on the fencing
/// thread or on the deadline thread. It must not block, take a lock or allocate. Only the first hook that is
/// set in a process is used. It returns an error if it should have rebooted the host and could not.
pub(crate) fn set_exit_hook(hook: fn() -> io::Result<()>) {
    let _ = EXIT_HOOK.set(hook);
}

fn run_exit_hook() -> io::Result<()> {
    match EXIT_HOOK.get() {
        Some(hook) => hook(),
        None => Ok(()),
    }
}

/// Exits without running destructors or exit handlers.
pub(crate) fn exit() -> ! {
    // An error cannot be reported here, because that could block.
    let _ = run_exit_hook();
    // SAFETY: _exit has no preconditions.
    unsafe { libc::_exit(STATUS) }
}

#[cfg(test)]
mod tests {
    use std::env;
    use std::fs::File;
    use std::process::Command;

    use super::*;
    use crate::daemon::threads;

    /// Environment variable that marks the child process in which the test self-fences.
    const CHILD_VARIABLE: &str = "UO2CB_TEST_FENCED";

    struct Stuck;

    impl FenceHook for Stuck {
        fn clean_up(&self) {
            loop {
                thread::park();
            }
        }
    }

    /// If stderr is a file, the fence reason must reach it even if a hook hangs until the deadline. Such a
    /// hang can occur on an overloaded host.
    #[test]
    fn reason_reaches_a_file_even_if_a_hook_hangs() {
        if env::var_os(CHILD_VARIABLE).is_some() {
            prepare(threads::spawn_urgent).unwrap();
            let stuck = Arc::new(Stuck);
            register(&stuck);
            self_fence("why");
        }
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("err");
        let mut child = Command::new(env::current_exe().unwrap());
        child.args(["--nocapture", "reason_reaches_a_file_even_if_a_hook_hangs"]).env(CHILD_VARIABLE, "1");
        let status = child.stderr(File::create(&path).unwrap()).output().unwrap().status;
        assert_eq!(status.code(), Some(STATUS));
        assert_eq!(std::fs::read_to_string(path).unwrap(), "uo2cb: why\n");
    }
}
