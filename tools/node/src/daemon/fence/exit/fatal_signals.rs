//! Makes a fatal signal cause a self-fence, as a panic does. Examples are SIGSEGV, and the SIGABRT that
//! follows a failed allocation.
//!
//! Without the fence, the process would leave stale FUSE mounts behind. Their mount points could be neither
//! entered nor removed.

use std::io;
use std::ptr;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;
use rustix::thread::futex;
use uo2cb_fast_clock::detach_clock_at;

use super::worker::SpawnFn;

const FATAL_SIGNALS: [(libc::c_int, &str); 7] = [
    (libc::SIGABRT, "SIGABRT"),
    (libc::SIGBUS, "SIGBUS"),
    (libc::SIGFPE, "SIGFPE"),
    (libc::SIGILL, "SIGILL"),
    (libc::SIGSEGV, "SIGSEGV"),
    (libc::SIGSYS, "SIGSYS"),
    (libc::SIGTRAP, "SIGTRAP"),
];

/// The number of the fatal signal that was received, or 0 if there was none.
static RECEIVED_SIGNAL: AtomicU32 = AtomicU32::new(0);

pub(crate) fn signals() -> impl Iterator<Item = libc::c_int> {
    FATAL_SIGNALS.iter().map(|(signal, _)| *signal)
}

/// Installs the handlers for fatal signals. Intended for a process that does nothing but run a node.
pub(crate) fn install_handlers(spawn: SpawnFn) -> io::Result<()> {
    static STARTED: Mutex<bool> = Mutex::new(false);
    let mut started = STARTED.lock();
    if *started {
        return Ok(());
    }

    // A separate thread performs the fence, because the faulting thread may hold any lock and cannot
    // continue.
    let wait = || {
        while RECEIVED_SIGNAL.load(Ordering::SeqCst) == 0 {
            let _ = futex::wait(&RECEIVED_SIGNAL, futex::Flags::PRIVATE, 0, None);
        }
        let received = RECEIVED_SIGNAL.load(Ordering::SeqCst);
        let name = FATAL_SIGNALS
            .iter()
            .find(|(signal, _)| signal.unsigned_abs() == received)
            .map_or("?", |(_, name)| name);
        super::self_fence(format_args!("internal error or external signal: received {name}"))
    };
    spawn("fatal-signals", Box::new(wait))?;

    for signal in signals() {
        // SAFETY: all zeros is a valid `sigaction`, and the handler is async-signal-safe: it uses only
        // atomics and system calls.
        unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = on_fatal_signal as extern "C" fn(_, _, _) as usize;
            // Use the alternate signal stack, because the thread's own stack may have overflowed.
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK | libc::SA_RESTART;
            libc::sigaction(signal, &action, ptr::null_mut());
        }
    }
    *started = true;
    Ok(())
}

extern "C" fn on_fatal_signal(signal: libc::c_int, info: *const libc::siginfo_t, _: *const libc::c_void) {
    // SAFETY: the system passes a valid pointer, as SA_SIGINFO is set.
    let (code, address) = unsafe { ((*info).si_code, (*info).si_addr() as usize) };
    if signal == libc::SIGBUS && code == libc::BUS_ADRERR && detach_clock_at(address) {
        return;
    }

    super::arm_exit_deadline();
    RECEIVED_SIGNAL.store(signal.unsigned_abs(), Ordering::SeqCst);
    let _ = futex::wake(&RECEIVED_SIGNAL, futex::Flags::PRIVATE, 1);
    if code == libc::SI_USER {
        // The signal was sent with kill(2), so this thread is intact. Let it continue, because it may hold a
        // lock that the fence needs.
        return;
    }
    loop {
        // SAFETY: takes no pointers.
        unsafe { libc::pause() };
    }
}
