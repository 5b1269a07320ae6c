//! Lets a process survive the truncation of a clock file.
//!
//! An access to a mapping beyond the end of its file raises SIGBUS. The handler in this module replaces that
//! mapping with private zeros, so the access succeeds when it is repeated. The clock then finds that its ID has
//! changed, and continues in real time.

use std::ffi::c_void;
use std::ptr;
use std::sync::OnceLock;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous};

/// An entry in the list of mapped clock files. Entries are reused but never freed, so that a signal handler
/// can read the list without a lock.
#[derive(Default)]
pub(super) struct Registration {
    /// The start of the mapping, or 0 if the entry is free.
    address: AtomicUsize,
    length: AtomicUsize,
    next: OnceLock<Box<Registration>>,
}

static MAPPINGS: OnceLock<Box<Registration>> = OnceLock::new();
static PREVIOUS_ACTION: OnceLock<libc::sigaction> = OnceLock::new();

impl Registration {
    /// Adds a mapping to the list. The first call installs the signal handler.
    ///
    /// # Safety
    /// `memory` must be a mapping of its own, and must stay mapped until [`remove`](Self::remove) is called.
    pub(super) unsafe fn add<T>(memory: *mut T) -> &'static Self {
        PREVIOUS_ACTION.get_or_init(install_handler);
        let mut entry = MAPPINGS.get_or_init(Box::default);
        while entry.address.compare_exchange(0, memory as usize, SeqCst, SeqCst).is_err() {
            entry = entry.next.get_or_init(Box::default);
        }
        entry.length.store(size_of::<T>(), SeqCst);
        entry
    }

    pub(super) fn remove(&self) {
        self.address.store(0, SeqCst);
    }
}

/// If `address` is in a mapped clock file, replaces that mapping with private zeros and returns true. A program
/// that installs its own handler for SIGBUS must call this with the faulting address. It is async-signal-safe.
pub fn detach_clock_at(address: usize) -> bool {
    let mut next = MAPPINGS.get();
    while let Some(entry) = next {
        let start = entry.address.load(SeqCst);
        let length = entry.length.load(SeqCst);
        if start != 0 && (start..start + length).contains(&address) {
            let access = ProtFlags::READ | ProtFlags::WRITE;
            let flags = MapFlags::PRIVATE | MapFlags::FIXED;
            // SAFETY: the range is a clock's mapping, which is accessed only through atomics, and for which
            // zeros are valid. The kernel replaces it in one step.
            return unsafe { mmap_anonymous(start as *mut c_void, length, access, flags) }.is_ok();
        }
        next = entry.next.get();
    }
    false
}

/// Returns the previous action.
fn install_handler() -> libc::sigaction {
    // SAFETY: all zeros is a valid `sigaction`, and the handler is async-signal-safe: it uses only atomics and
    // system calls.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        let mut previous: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = on_sigbus as extern "C" fn(_, _, _) as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK | libc::SA_RESTART;
        libc::sigaction(libc::SIGBUS, &action, &mut previous);
        previous
    }
}

extern "C" fn on_sigbus(signal: libc::c_int, info: *const libc::siginfo_t, _: *const c_void) {
    // SAFETY: the kernel passes a valid pointer, because SA_SIGINFO is set.
    let (code, address) = unsafe { ((*info).si_code, (*info).si_addr() as usize) };
    if code == libc::BUS_ADRERR && detach_clock_at(address) {
        return;
    }

    // Leave any other SIGBUS to the previous action. A faulting access raises the signal again by itself.
    let Some(previous) = PREVIOUS_ACTION.get() else { return };
    // SAFETY: `previous` is an action that the kernel has returned.
    unsafe {
        libc::sigaction(signal, previous, ptr::null_mut());
        if code <= libc::SI_USER {
            libc::raise(signal);
        }
    }
}
