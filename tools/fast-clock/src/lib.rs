//! A clock that skips idle time, shared by any number of threads and processes.
//!
//! This crate is internal to uo2cb and unstable: any release may change it. Programs use the `uo2cb` crate.
//!
//! The clock is real time plus an offset that only grows. It is therefore never slower than real time, and a
//! stall of the host takes the same time on this clock as in reality.
//!
//! Everything that acts on the clock is a [`Participant`], which publishes its next deadline and whether it
//! has work in progress. A node also publishes the byte counts of its TCP connections. While a [`Waiter`]
//! waits and there is neither work in progress nor data in flight, the waiter advances the offset to the
//! earliest deadline. In every other case, time passes at its real rate.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod idle;
mod participant;
mod shared_memory;
mod stalls;
#[cfg(test)]
mod tests;
mod truncation;
mod waiter;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use std::{fmt, io};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

use self::idle::Participants;
pub use self::participant::{Flow, Participant};
use self::shared_memory::{Mapping, Memory, OpenMode};
use self::stalls::StallMonitor;
pub use self::truncation::detach_clock_at;
pub use self::waiter::Waiter;
use uo2cb_sys::escape::escape_path;

/// The most time that is skipped for one blocked call. A call on a hung disk may block forever.
pub const MAX_SKIP_PER_CALL: Duration = Duration::from_secs(600);

/// A clock that skips idle time, so that a test does not have to wait for timeouts.
///
/// The clock runs in real time, except during [`sleep`](Self::sleep), [`wait_until`](Self::wait_until) and
/// blocking calls on its nodes, such as starting a region. Whenever all nodes are idle during such a call, it jumps
/// to the next timer. All timers therefore expire in the same order as in real time.
///
/// Clones refer to the same clock.
#[derive(Clone)]
pub struct FastClock(Arc<Shared>);

struct Shared {
    mapping: Mapping,
    path: Option<PathBuf>,
    /// The offset of this process's `CLOCK_BOOTTIME` from the host's clock, in nanoseconds. Each sandbox has
    /// its own time namespace, so the times in the shared memory are based on the host's clock.
    boot_offset: i64,
    /// The slots that this value has locked. `F_OFD_GETLK` does not report an open file's own locks.
    own_slots: Mutex<BTreeSet<usize>>,
    /// The ID and the largest offset that this value has seen. If the file no longer agrees with them, it was
    /// truncated or overwritten.
    id: AtomicU64,
    skipped: AtomicU64,
    /// Set once the file has disagreed. From then on, `mapping` is private and `skipped` stays constant.
    is_detached: AtomicBool,
    warning_handler: OnceLock<fn(&str)>,
    stalls: Mutex<StallMonitor>,
}

// A panic cannot leave the set of slots half updated.
impl std::panic::RefUnwindSafe for Shared {}

impl FastClock {
    /// Creates a clock for nodes in this process.
    ///
    /// # Errors
    /// The process is out of file descriptors or memory.
    pub fn new() -> io::Result<Self> {
        Ok(Self::with(Mapping::anonymous()?, None))
    }

    /// Opens a clock that is stored in a file. Other processes can share it, as with `uo2cb mount
    /// --fast-clock=FILE`. Creates the clock if the file does not exist or is empty.
    ///
    /// If the file is truncated or overwritten while it is in use, the clock continues in real time. The first
    /// call installs a handler for SIGBUS for that purpose, which leaves other causes to the previous handler.
    ///
    /// # Errors
    /// The file cannot be opened, or it is not a clock file. Such a file is not modified.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        Ok(Self::with(Mapping::open(&path, OpenMode::Create)?, Some(path)))
    }

    /// Like [`open`](Self::open), but fails unless the file already contains a clock.
    #[doc(hidden)]
    pub fn open_existing(path: &Path) -> io::Result<Self> {
        Ok(Self::with(Mapping::open(path, OpenMode::Existing)?, Some(path.to_owned())))
    }

    /// Like [`open`](Self::open), but fails unless another process is using the clock.
    #[doc(hidden)]
    pub fn open_in_use(path: &Path) -> io::Result<Self> {
        Ok(Self::with(Mapping::open(path, OpenMode::InUse)?, Some(path.to_owned())))
    }

    fn with(mapping: Mapping, path: Option<PathBuf>) -> Self {
        Self(Arc::new(Shared {
            id: mapping.memory().id.load(SeqCst).into(),
            skipped: mapping.memory().skipped.load(SeqCst).into(),
            mapping,
            path,
            boot_offset: boot_offset().unwrap_or(0),
            own_slots: Mutex::default(),
            is_detached: AtomicBool::new(false),
            warning_handler: OnceLock::new(),
            stalls: Mutex::new(StallMonitor::new()),
        }))
    }

    /// The file of a clock that was created by [`open`](Self::open).
    pub fn path(&self) -> Option<&Path> {
        self.0.path.as_deref()
    }

    /// The total time that was skipped, which is how far this clock is ahead of real time.
    pub fn skipped(&self) -> Duration {
        let last_seen = self.0.skipped.load(SeqCst);
        if self.0.is_detached.load(SeqCst) {
            return Duration::from_nanos(last_seen);
        }

        let shared = self.memory().skipped.load(SeqCst);
        if shared < last_seen || self.memory().id.load(SeqCst) != self.id() {
            if !self.0.is_detached.swap(true, SeqCst) {
                self.0.mapping.detach();
            }
            return Duration::from_nanos(self.0.skipped.load(SeqCst));
        }
        self.0.skipped.fetch_max(shared, SeqCst);
        Duration::from_nanos(shared)
    }

    /// If the clock's file was truncated or overwritten while in use, returns a message that says so. Such a
    /// clock no longer skips time.
    #[doc(hidden)]
    pub fn damage(&self) -> Option<String> {
        let path = self.path()?;
        // Reading the offset detects the damage.
        self.skipped();
        if !self.0.is_detached.load(SeqCst) && !self.0.mapping.is_detached_elsewhere() {
            return None;
        }
        let path = escape_path(path);
        Some(format!("{path}: the clock file was truncated or overwritten; the clock now runs in real time"))
    }

    /// Sets the function that a waiter calls, repeatedly, when it finds a reason why the clock does not skip.
    #[doc(hidden)]
    pub fn set_warning_handler(&self, handler: fn(&str)) {
        let _ = self.0.warning_handler.set(handler);
    }

    fn warn(&self, message: &str) {
        if let Some(handler) = self.0.warning_handler.get() {
            handler(message);
        }
    }

    /// The current time on this clock. Compare it only with other results of this method.
    pub fn now(&self) -> Instant {
        Instant::now() + self.skipped()
    }

    /// Lets `time` pass on this clock.
    pub fn sleep(&self, time: Duration) {
        Waiter::new(Some(self)).sleep(time);
    }

    /// Lets time pass until `condition` returns true, but at most `timeout` on this clock. Returns false on a
    /// timeout.
    ///
    /// The condition is evaluated whenever the state of a node changes, and at least once per second on this
    /// clock. No time is skipped while it runs.
    #[must_use = "the condition is false after a timeout"]
    pub fn wait_until(&self, timeout: Duration, condition: impl FnMut() -> bool) -> bool {
        Waiter::new(Some(self)).wait_until(timeout, condition)
    }

    /// A random number that identifies this clock.
    #[doc(hidden)]
    pub fn id(&self) -> u64 {
        self.0.id.load(SeqCst)
    }

    /// Gives this newly created clock the ID of another clock. The nodes on this clock can then use the disks
    /// that the other clock has claimed.
    #[doc(hidden)]
    pub fn set_id(&self, id: u64) {
        self.0.id.store(id, SeqCst);
        self.memory().id.store(id, SeqCst);
    }

    /// Records that a node on this clock writes heartbeats with this generation number.
    #[doc(hidden)]
    pub fn add_generation(&self, generation: u64) {
        let Memory { generations, generation_count, .. } = self.memory();
        generations[generation_count.fetch_add(1, SeqCst) as usize % generations.len()]
            .store(generation, SeqCst);
    }

    /// Whether `generation` was passed to [`add_generation`](Self::add_generation).
    #[doc(hidden)]
    pub fn has_generation(&self, generation: u64) -> bool {
        let Memory { generations, generation_count, .. } = self.memory();
        let mut used = generations.iter().take(generation_count.load(SeqCst) as usize);
        used.any(|known| known.load(SeqCst) == generation)
    }

    /// Converts a result of [`now`](Self::now), or a time after it, to a deadline for a [`Participant`].
    #[doc(hidden)]
    pub fn deadline(&self, at: Instant) -> Duration {
        // With the clocks read in this order, the deadline can be late by a few nanoseconds but never early.
        let now = Instant::now();
        let since_boot = self.real_time();
        (since_boot + at.saturating_duration_since(now)).saturating_sub(now.saturating_duration_since(at))
    }

    /// Makes all waiters evaluate their conditions before more time is skipped.
    #[doc(hidden)]
    pub fn announce_change(&self) {
        self.memory().changes.fetch_add(1, SeqCst);
        self.memory().notify_skipper();
    }

    /// Registers `pid` as the process of the supervised node number `index`. `None` removes the registration.
    ///
    /// No time is skipped while a registered process is not a participant. The clock thus waits for a
    /// starting node to join, and for the supervisor to notice that a node has exited. The clock ignores a
    /// paused node.
    #[doc(hidden)]
    pub fn supervise(&self, index: u8, pid: Option<u32>, paused: bool) {
        let entry = pid.map_or(0, |pid| pid | if paused { shared_memory::PAUSED } else { 0 });
        if self.memory().supervised[usize::from(index)].swap(entry, SeqCst) != entry {
            self.announce_change();
        }
    }

    /// Makes the clock ignore the waiters that are stopped by a signal. Other waiters do the same, but they
    /// cannot see a waiter in an unrelated PID namespace.
    #[doc(hidden)]
    pub fn ignore_stopped_waiters(&self) {
        for (index, slot) in Participants::of(self).slots {
            if slot.is_waiter() {
                self.0.stalls.lock().mark_if_stopped(index, slot);
            }
        }
    }

    /// Whether a process is registered for this node with [`supervise`](Self::supervise).
    #[doc(hidden)]
    pub fn is_supervised(&self, index: u8) -> bool {
        self.memory().supervised[usize::from(index)].load(SeqCst) != 0
    }

    /// Declares whether the network drops everything from one host to another, so that the clock does not wait
    /// for the data between them. A host is identified by the last octet of its IPv4 address.
    #[doc(hidden)]
    pub fn set_partitioned(&self, from: u8, to: u8, partitioned: bool) {
        self.memory().partitioned[usize::from(from)][usize::from(to)].store(partitioned.into(), SeqCst);
        self.memory().notify_skipper();
    }

    /// The latest value that was passed to [`set_partitioned`](Self::set_partitioned).
    #[doc(hidden)]
    pub fn is_partitioned(&self, from: u8, to: u8) -> bool {
        self.memory().partitioned[usize::from(from)][usize::from(to)].load(SeqCst) != 0
    }

    /// Declares that the network is delaying frames from one host to another. `bytes` is their total TCP
    /// payload, or `None` if no frame is being delayed. Call this only while a participant is busy.
    #[doc(hidden)]
    pub fn set_delayed(&self, from: u8, to: u8, bytes: Option<u32>) {
        let entry = bytes.map_or(0, |bytes| bytes.saturating_add(1));
        self.memory().delayed[usize::from(from)][usize::from(to)].store(entry, SeqCst);
    }

    /// The host's `CLOCK_BOOTTIME`, without the offset of this time namespace.
    fn real_time(&self) -> Duration {
        let in_namespace = nanos(since_boot(None));
        Duration::from_nanos(in_namespace.saturating_add_signed(self.0.boot_offset.saturating_neg()))
    }

    fn memory(&self) -> &Memory {
        self.0.mapping.memory()
    }
}

impl fmt::Debug for FastClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FastClock").field("path", &self.path()).field("skipped", &self.skipped()).finish()
    }
}

/// The monotonic time on `clock`, or on the real clock if `clock` is `None`.
pub fn now(clock: Option<&FastClock>) -> Instant {
    clock.map_or_else(Instant::now, FastClock::now)
}

/// The time since boot, including time in suspend. Uses the real clock if `clock` is `None`.
pub fn since_boot(clock: Option<&FastClock>) -> Duration {
    if let Some(clock) = clock {
        return clock.real_time() + clock.skipped();
    }
    read_clock(ClockId::Boottime)
}

/// Reads a clock of the kernel. A negative time counts as zero.
#[inline]
fn read_clock(id: ClockId) -> Duration {
    Duration::try_from(clock_gettime(id)).unwrap_or_default()
}

/// The offset of `CLOCK_BOOTTIME` in this process's time namespace, in nanoseconds; see time_namespaces(7).
fn boot_offset() -> Option<i64> {
    let offsets = std::fs::read_to_string("/proc/self/timens_offsets").ok()?;
    let mut fields = offsets.lines().find_map(|line| line.strip_prefix("boottime"))?.split_whitespace();
    let mut number = || fields.next()?.parse::<i64>().ok();
    number()?.checked_mul(1_000_000_000)?.checked_add(number()?)
}

/// The time since 1970, or zero for an earlier date. Uses the real clock if `clock` is `None`.
pub fn unix_now(clock: Option<&FastClock>) -> Duration {
    let real = read_clock(ClockId::Realtime);
    clock.map_or(real, |clock| real + clock.skipped())
}

/// Converts a time for the shared memory, in which the largest value means "never".
fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(shared_memory::NEVER)
}
