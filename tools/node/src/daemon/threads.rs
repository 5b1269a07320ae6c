//! Starts a node's threads, and manages their scheduling priority and panic handling.
//!
//! The threads get real-time priority once the first disk is opened. At ordinary priority, a thread could be
//! starved of CPU while it holds the monitor's lock. That would delay every heartbeat.
//!
//! A panic in any of the threads causes a self-fence. A broken daemon that kept running would leave the users
//! of its mount without a heartbeat.

use std::cell::{Cell, RefCell};
use std::hint::black_box;
use std::io;
use std::mem::ManuallyDrop;
use std::panic::{self, AssertUnwindSafe, PanicHookInfo, catch_unwind};
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Builder, JoinHandle};
use std::time::{Duration, Instant};

use uo2cb_sys::sched::{make_current_thread_realtime, raise};

use super::fence::{self, fatal_signals};
use super::prefault;

/// Stack size of the node's own threads, which leaves a margin even in debug builds. All of it counts against
/// `RLIMIT_MEMLOCK`.
const STACK_BYTES: usize = 256 * 1024;
/// Bytes of stack that are prefaulted in threads that must not wait for a page fault later.
const PREFAULT_BYTES: usize = 64 * 1024;
const CALLBACK_STACK_BYTES: usize = 2 * 1024 * 1024;

/// The role of a thread, which determines its priority, stack size and panic handling.
#[derive(Debug)]
pub enum ThreadKind {
    /// A thread that never takes the monitor's lock.
    Ordinary,
    /// A thread that takes the monitor's lock. It gets real-time priority once the first disk is opened.
    Monitor,
    /// The heartbeat I/O thread. The kernel creates worker threads for I/O that blocks, such as a file write
    /// during a journal commit. These workers inherit this thread's real-time priority, so that they do not
    /// delay heartbeats.
    Heartbeat,
    /// A thread that mostly sleeps, but must preempt all ordinary threads when it wakes.
    Urgent,
    /// A thread that runs the embedding program's code. Its panics are left to that program.
    Callback,
}

thread_local! {
    /// Whether the calling thread works only for the node.
    static IS_NODE_THREAD: Cell<bool> = const { Cell::new(false) };
    /// Whether the calling thread holds a monitor's lock. A panic then terminates the process, even in a
    /// thread of the embedding program.
    static IN_MONITOR: Cell<bool> = const { Cell::new(false) };
    /// See [`after_unlock`]. The list is empty outside the lock. It has no destructor, so that the destructor of another
    /// thread-local variable can still drop a node.
    static DEFERRED: RefCell<ManuallyDrop<Vec<Job>>> = const { RefCell::new(ManuallyDrop::new(Vec::new())) };
}

type Job = Box<dyn FnOnce()>;

/// Starts a thread of the node.
pub fn spawn<T: Send + 'static>(
    name: &str,
    kind: ThreadKind,
    body: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let is_callback = matches!(kind, ThreadKind::Callback);
    let stack_bytes = if is_callback { CALLBACK_STACK_BYTES } else { STACK_BYTES };
    Builder::new().name(name.into()).stack_size(stack_bytes).spawn(move || {
        if is_callback {
            return body();
        }
        init_thread(&kind);
        match catch_unwind(AssertUnwindSafe(body)) {
            Ok(result) => result,
            // The panic hook has already terminated the process, unless the program has replaced the hook.
            Err(_) => fence::self_fence("a thread of the node panicked"),
        }
    })
}

pub(crate) fn spawn_urgent(name: &str, body: Box<dyn FnOnce() + Send>) -> io::Result<()> {
    spawn(name, ThreadKind::Urgent, body)?;
    Ok(())
}

pub(crate) fn thread_id() -> u32 {
    rustix::thread::gettid().as_raw_nonzero().get().unsigned_abs()
}

/// Waits at most `timeout` for a thread to exit. Use this instead of `join` on a thread that may be stuck.
pub(crate) fn wait_for_exit(handle: &JoinHandle<()>, timeout: Duration) {
    let deadline = Instant::now() + timeout;
    let mut pause = Duration::from_micros(50);
    while !handle.is_finished() && Instant::now() < deadline {
        thread::sleep(pause);
        pause = (2 * pause).min(Duration::from_millis(1));
    }
}

fn init_thread(kind: &ThreadKind) {
    IS_NODE_THREAD.set(true);
    block_signals();
    match kind {
        ThreadKind::Ordinary | ThreadKind::Callback => {}
        ThreadKind::Monitor => mark_node_thread(),
        ThreadKind::Heartbeat => {
            prefault_stack();
            THREAD_PRIORITY.set(Priority::OrdinaryWithWorkers);
            raise_priority_if_needed();
        }
        ThreadKind::Urgent => {
            prefault_stack();
            make_current_thread_realtime();
            THREAD_PRIORITY.set(Priority::Raised);
        }
    }
}

/// Blocks all signals in the calling thread, except the fatal ones. A signal must not interrupt a heartbeat,
/// and SIGTTOU must not stop the process when a thread writes to a terminal. The kernel delivers the blocked
/// signals to the embedding program's threads.
fn block_signals() {
    // SAFETY: all zeros is a valid `sigset_t`, and the pointers refer to a local variable.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigfillset(&mut set);
        for signal in fatal_signals::signals() {
            libc::sigdelset(&mut set, signal);
        }
        libc::pthread_sigmask(libc::SIG_BLOCK, &set, std::ptr::null_mut());
    }
}

/// Marks the calling thread as a node thread that may take the monitor's lock.
pub(crate) fn mark_node_thread() {
    IS_NODE_THREAD.set(true);
    if THREAD_PRIORITY.get() == Priority::Unmanaged {
        THREAD_PRIORITY.set(Priority::Ordinary);
    }
    raise_priority_if_needed();
}

/// Marks the calling thread as being in a monitor. Returns false if it already was.
pub(crate) fn enter_monitor() -> bool {
    !IN_MONITOR.replace(true)
}

pub(crate) fn leave_monitor() {
    IN_MONITOR.set(false);
    if !DEFERRED.with_borrow(|jobs| jobs.is_empty()) {
        run_deferred();
    }
}

#[cold]
fn run_deferred() {
    for job in DEFERRED.with_borrow_mut(|jobs| std::mem::take(&mut **jobs)) {
        job();
    }
}

/// Runs `job` on the calling thread as soon as that thread does not hold a monitor's lock. Use this to start a thread,
/// because mmap(2) and clone(2) can wait for memory.
pub(crate) fn after_unlock(job: impl FnOnce() + 'static) {
    if IN_MONITOR.get() {
        DEFERRED.with_borrow_mut(|jobs| jobs.push(Box::new(job)));
    } else {
        job();
    }
}

/// Touches the stack, so that its page faults do not occur during a heartbeat.
#[inline(never)]
fn prefault_stack() {
    black_box(&mut [0u8; PREFAULT_BYTES]);
}

/// Whether this process only runs a node, so that a panic in any thread must terminate it.
static IS_DEDICATED: AtomicBool = AtomicBool::new(false);

/// Declares that this process does nothing but run one node. Call this before any other function of this
/// library.
///
/// A panic in any thread then terminates the process. Without this call, a panic does so only in a library
/// thread or during a call to a node. This function also tunes the allocator to keep the heap small.
pub fn dedicate_process() {
    IS_DEDICATED.store(true, Ordering::SeqCst);
    install_panic_hook();
    prefault::tune_allocator();
}

pub(super) fn is_dedicated() -> bool {
    IS_DEDICATED.load(Ordering::SeqCst)
}

/// Installs a panic hook that self-fences when a node thread panics, before the thread unwinds or prints a
/// message.
pub(crate) fn install_panic_hook() {
    static PREPARED: Once = Once::new();
    PREPARED.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if is_dedicated() || IS_NODE_THREAD.get() || IN_MONITOR.get() {
                fence_after_panic(panic);
            }
            previous_hook(panic);
        }));
    });
}

fn fence_after_panic(panic: &PanicHookInfo<'_>) -> ! {
    // Arm the fence deadline before composing the message, because allocating memory could block.
    fence::arm_exit_deadline();
    let payload = panic.payload();
    let message = payload.downcast_ref::<&str>().copied();
    let message = message.or_else(|| payload.downcast_ref::<String>().map(String::as_str)).unwrap_or("?");
    let thread = thread::current();
    let thread = thread.name().unwrap_or("<unnamed>").to_owned();
    let location = panic.location().map(|at| format!(", at {at}")).unwrap_or_default();
    fence::self_fence(format_args!("internal error: thread {thread} panicked: {message}{location}"))
}

static REALTIME: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Priority {
    /// A thread of the embedding program, or of [`ThreadKind::Ordinary`]. Its priority is never changed.
    Unmanaged,
    Ordinary,
    /// Like `Ordinary`, but worker threads that this thread starts inherit its raised priority.
    OrdinaryWithWorkers,
    Raised,
}

thread_local! {
    static THREAD_PRIORITY: Cell<Priority> = const { Cell::new(Priority::Unmanaged) };
}

/// Raises the calling thread to real-time priority if that has been enabled. Called before the thread takes
/// the monitor's lock.
#[inline]
pub(crate) fn raise_priority_if_needed() {
    let flags = match THREAD_PRIORITY.get() {
        Priority::Unmanaged => {
            debug_assert!(!IS_NODE_THREAD.get(), "a thread of ordinary priority takes the monitor's lock");
            return;
        }
        Priority::Raised => return,
        Priority::Ordinary => libc::SCHED_RESET_ON_FORK,
        Priority::OrdinaryWithWorkers => 0,
    };
    if REALTIME.load(Ordering::Relaxed) {
        // Ignore a failure to raise the priority. The same failure has already occurred in `enable_realtime`,
        // which reported it.
        THREAD_PRIORITY.set(Priority::Raised);
        let _ = raise(flags);
    }
}

/// Enables real-time priority and locks memory when a node opens its first disk. Returns a log message on
/// failure.
pub(crate) fn enable_realtime() -> Option<String> {
    static LOCKED: Once = Once::new();
    REALTIME.store(true, Ordering::Relaxed);
    let priority = raise(libc::SCHED_RESET_ON_FORK)
        .err()
        .map(|error| format!("cannot set real-time priority ({error})"));
    THREAD_PRIORITY.set(Priority::Raised);

    let mut locked = Ok(());
    LOCKED.call_once(|| locked = prefault::lock());
    let memory = locked.err().map(|why| format!("cannot lock memory ({why})"));

    let failed: Vec<_> = priority.into_iter().chain(memory).collect();
    if failed.is_empty() {
        return None;
    }
    Some(format!("{}; heartbeats may be delayed under load", failed.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_node_threads_are_marked() {
        for (kind, expected) in [(ThreadKind::Ordinary, true), (ThreadKind::Callback, false)] {
            assert_eq!(spawn("test", kind, || IS_NODE_THREAD.get()).unwrap().join().unwrap(), expected);
        }
        assert!(!IS_NODE_THREAD.get());
    }

    fn stack_size() -> usize {
        let mut attributes = std::mem::MaybeUninit::uninit();
        let mut size = 0;
        // SAFETY: the first call initializes the attributes, and the last call releases them.
        unsafe {
            assert_eq!(libc::pthread_getattr_np(libc::pthread_self(), attributes.as_mut_ptr()), 0);
            libc::pthread_attr_getstacksize(attributes.as_ptr(), &mut size);
            libc::pthread_attr_destroy(attributes.as_mut_ptr());
        }
        size
    }

    #[test]
    fn stacks_are_small_and_suffice() {
        let size = |kind| {
            let inspect = || {
                let name = std::fs::read_to_string("/proc/thread-self/comm").unwrap();
                (name.trim().to_owned(), stack_size())
            };
            spawn("a-name", kind, inspect).unwrap().join().unwrap()
        };
        let (name, bytes) = size(ThreadKind::Monitor);
        assert_eq!(name, "a-name");
        assert!((STACK_BYTES..2 * STACK_BYTES).contains(&bytes), "{bytes}");
        assert!(size(ThreadKind::Callback).1 >= CALLBACK_STACK_BYTES);
    }

    /// The scheduling policies of the calling thread and of a thread that it starts.
    fn policies() -> (libc::c_int, libc::c_int) {
        // SAFETY: takes no pointers; 0 is the calling thread.
        let policy = || unsafe { libc::sched_getscheduler(0) } & !libc::SCHED_RESET_ON_FORK;
        (policy(), thread::spawn(policy).join().unwrap())
    }

    #[test]
    #[ignore = "host tier: needs root, for real-time priority"]
    fn workers_inherit_the_priority_of_the_heartbeat_thread() {
        thread::spawn(|| raise(0)).join().unwrap().expect("this test needs real-time priority");
        REALTIME.store(true, Ordering::Relaxed);
        let policies = |kind| spawn("test", kind, policies).unwrap().join().unwrap();
        assert_eq!(policies(ThreadKind::Monitor), (libc::SCHED_RR, libc::SCHED_OTHER));
        assert_eq!(policies(ThreadKind::Heartbeat), (libc::SCHED_RR, libc::SCHED_RR));
        REALTIME.store(false, Ordering::Relaxed);
    }
}
