//! A wrapper that injects scripted faults into a device.
//!
//! Each request runs in the caller's thread, on the caller's buffer, in three steps:
//!
//! 1. The [`FaultSchedule`] counts the request and selects its faults, by request number or by the time since
//!    the script started.
//! 2. A delay or a hang blocks the thread on a condition variable. The request has not reached the inner
//!    device yet, and does not hold the script's lock while it is blocked.
//! 3. The request goes to the inner device, unless a fault replaces the I/O with an error, a lost write, a
//!    torn write or a stale read.
//!
//! The wrapper has no file descriptor, so a queue serves it with one worker thread, one request at a time.
//! The [`FaultClock`] notifications rely on that. The wrapper itself accepts concurrent requests.
//!
//! Removing the disk from its queue does not end a hang, and the blocked thread keeps the buffer. A blocked
//! request waits until its delay has passed or the script's generation changes. [`Faulty::change`] starts a
//! new generation, and the request continues at step 3 with the faults that it already has.
//! [`Faulty::disconnect`] also starts a new generation, but the request then fails with EIO, so that a hung
//! write cannot reach the disk later.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::io::Errno;

use crate::aligned_buffer::AlignedBuf;
use crate::device::{Device, Info};
use crate::queue::Op;

mod schedule;
mod script;

use schedule::FaultSchedule;
use script::Fault;
pub use script::{Script, ScriptError, duration};

/// The time source of a [`Faulty`] device. The device also tells the clock when a fault blocks a request, so
/// that a simulated clock can skip the idle time. These notifications assume one request at a time.
pub trait FaultClock: fmt::Debug + Send + Sync {
    /// The current time. A clock may jump forward, but [`Faulty::clock_jumped`] must be called after each
    /// jump.
    fn now(&self) -> Instant;

    /// Called when a request begins.
    fn request_started(&self) {}

    /// Called when a fault blocks or releases the current request.
    fn set_blocked(&self, _: Blocked) {}
}

/// Whether a fault blocks a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Blocked {
    /// The request proceeds.
    No,
    /// The request is delayed until this time.
    Until(Instant),
    /// The request hangs until the script changes.
    Indefinitely,
}

#[derive(Debug)]
struct RealTime;

impl FaultClock for RealTime {
    fn now(&self) -> Instant {
        Instant::now()
    }
}

/// Injects the faults of a [`Script`] into any device. The script's clock starts when the wrapper is created.
/// The wrapper exposes no file descriptor, so no request can bypass it.
#[derive(Debug)]
pub struct Faulty {
    inner: Arc<dyn Device>,
    clock: Box<dyn FaultClock>,
    active: Mutex<ActiveScript>,
    /// Wakes the requests that hang or are delayed.
    release: Condvar,
    /// The offset and data of the last read that was not stale.
    last_read: Mutex<(u64, Vec<u8>)>,
}

#[derive(Debug)]
struct ActiveScript {
    schedule: FaultSchedule,
    start: Instant,
    /// Incremented on each script change. A change releases the requests that an earlier script blocked.
    generation: u64,
    /// The number of requests that are currently hung or delayed.
    blocked: usize,
    disconnected: bool,
}

impl Faulty {
    /// Adds the faults of `script` to `device`.
    pub fn new(device: Arc<dyn Device>, script: Script) -> Self {
        Self::with_clock(device, script, Box::new(RealTime))
    }

    /// Like [`new`](Self::new), but the times in scripts are measured with `clock`.
    pub fn with_clock(device: Arc<dyn Device>, script: Script, clock: Box<dyn FaultClock>) -> Self {
        let active = ActiveScript {
            schedule: FaultSchedule::new(script),
            start: clock.now(),
            generation: 0,
            blocked: 0,
            disconnected: false,
        };
        Self {
            inner: device,
            clock,
            active: Mutex::new(active),
            release: Condvar::new(),
            last_read: Mutex::default(),
        }
    }

    /// Replaces the script and restarts its clock. Hung and delayed requests are released.
    pub fn change(&self, script: Script) {
        let mut active = self.active.lock();
        active.schedule = FaultSchedule::new(script);
        active.start = self.clock.now();
        active.generation += 1;

        self.clock.set_blocked(Blocked::No);
        self.release.notify_all();
    }

    /// Fails all hung, delayed and future requests with EIO, so that none of them reaches the device.
    pub fn disconnect(&self) {
        let mut active = self.active.lock();
        active.disconnected = true;
        active.generation += 1;
        self.release.notify_all();
    }

    /// Makes delayed requests read the clock again.
    pub fn clock_jumped(&self) {
        // Without the lock, a request that has read the clock but is not waiting yet would miss the wakeup.
        let _active = self.active.lock();
        self.release.notify_all();
    }

    /// Blocks if the script delays or hangs this request. Then returns the fault to simulate instead of the
    /// real I/O, or `None` if the request should run normally.
    fn inject(&self, op: Op) -> Option<Fault> {
        let mut active = self.active.lock();
        self.clock.request_started();

        let now = self.clock.now();
        let elapsed = now.saturating_duration_since(active.start);
        let faults = active.schedule.next(op, elapsed);

        let must_block = faults.hang || !faults.delay.is_zero();
        if must_block && !active.disconnected {
            // A delay whose end overflows `Instant` is a hang.
            let deadline = if faults.hang { None } else { now.checked_add(faults.delay) };
            self.block(&mut active, deadline);
        }

        if active.disconnected { Some(Fault::Eio) } else { faults.replacement }
    }

    /// Blocks until `deadline` passes or the generation changes. The lock is released during the wait.
    fn block(&self, active: &mut MutexGuard<'_, ActiveScript>, deadline: Option<Instant>) {
        let generation = active.generation;
        active.blocked += 1;
        self.clock.set_blocked(deadline.map_or(Blocked::Indefinitely, Blocked::Until));

        while active.generation == generation {
            if let Some(deadline) = deadline {
                let remaining = deadline.saturating_duration_since(self.clock.now());
                if remaining.is_zero() {
                    break;
                }
                self.release.wait_for(active, remaining);
            } else {
                self.release.wait(active);
            }
        }

        self.clock.set_blocked(Blocked::No);
        active.blocked -= 1;
    }

    /// Stores only the first `count` bytes of `from`. Direct I/O cannot write part of a sector, so this reads
    /// the old data and writes the rest of it back.
    fn torn_write(&self, offset: u64, from: &[u8], count: usize) -> Result<usize, Errno> {
        let count = count.min(from.len());
        let mut buffer = AlignedBuf::new(from.len())?;
        let merged = &mut buffer[..from.len()];

        self.inner.read_at(offset, merged)?;
        merged[..count].copy_from_slice(&from[..count]);
        self.inner.write_at(offset, merged)
    }

    /// Copies the data of the last real read and returns its length. Returns `None` if that read was at
    /// another offset, returned no data, or does not fit.
    fn stale_read(&self, offset: u64, into: &mut [u8]) -> Option<usize> {
        let (last_offset, bytes) = &*self.last_read.lock();
        if *last_offset != offset || bytes.is_empty() || bytes.len() > into.len() {
            return None;
        }

        into[..bytes.len()].copy_from_slice(bytes);
        Some(bytes.len())
    }

    fn record_read(&self, offset: u64, data: &[u8]) {
        let (last_offset, bytes) = &mut *self.last_read.lock();
        *last_offset = offset;
        bytes.clear();
        bytes.extend_from_slice(data);
    }
}

impl Device for Faulty {
    fn info(&self) -> &Info {
        self.inner.info()
    }

    fn place(&self) -> Option<PathBuf> {
        self.inner.place()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, Errno> {
        match self.inject(Op::Read) {
            Some(Fault::Eio) => return Err(Errno::IO),
            Some(Fault::Stale) => {
                if let Some(count) = self.stale_read(offset, into) {
                    return Ok(count);
                }
            }
            _ => {}
        }

        let count = self.inner.read_at(offset, into)?;
        self.record_read(offset, &into[..count]);
        Ok(count)
    }

    fn write_at(&self, offset: u64, from: &[u8]) -> Result<usize, Errno> {
        match self.inject(Op::Write) {
            Some(Fault::Eio) => Err(Errno::IO),
            Some(Fault::Lost) => Ok(from.len()),
            Some(Fault::Torn(count)) => self.torn_write(offset, from, count),
            _ => self.inner.write_at(offset, from),
        }
    }
}

#[cfg(test)]
mod tests;
