//! A wrapper that injects scripted faults into a device.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Condvar, Mutex};
use rustix::io::Errno;

use crate::aligned_buffer::AlignedBuf;
use crate::device::{Device, Info};
use crate::queue::Op;

mod schedule;
mod script;

use schedule::FaultSchedule;
use script::Fault;
pub use script::{Script, ScriptError, duration};

/// Injects the faults of a [`Script`] into any device. The script's clock starts when the wrapper is created.
/// The wrapper exposes no file descriptor, so no request can bypass it.
#[derive(Debug)]
pub struct Faulty {
    inner: Arc<dyn Device>,
    active: Mutex<ActiveScript>,
    /// Wakes the requests that hang or are delayed.
    release: Condvar,
    /// The offset and data of the last read that was not stale.
    last_read: Mutex<(u64, Vec<u8>)>,
}

/// The active script and its start time.
#[derive(Debug)]
struct ActiveScript {
    schedule: FaultSchedule,
    start: Instant,
    /// Incremented on each script change. A change releases the requests that an earlier script blocked.
    generation: u64,
    /// The number of requests that are currently hung or delayed.
    blocked: usize,
}

impl Faulty {
    /// Adds the faults of `script` to `device`.
    pub fn new(device: Arc<dyn Device>, script: Script) -> Self {
        let active = ActiveScript {
            schedule: FaultSchedule::new(script),
            start: Instant::now(),
            generation: 0,
            blocked: 0,
        };
        Self {
            inner: device,
            active: Mutex::new(active),
            release: Condvar::new(),
            last_read: Mutex::default(),
        }
    }

    /// Replaces the script and restarts its clock. Hung and delayed requests are released.
    pub fn change(&self, script: Script) {
        let mut active = self.active.lock();
        (active.schedule, active.start) = (FaultSchedule::new(script), Instant::now());
        active.generation += 1;
        self.release.notify_all();
    }

    /// Blocks if the script delays or hangs this request. Then returns the fault to simulate instead of the
    /// real I/O, or `None` if the request should run normally.
    fn inject(&self, op: Op) -> Option<Fault> {
        let mut active = self.active.lock();
        let (elapsed, generation) = (active.start.elapsed(), active.generation);
        let faults = active.schedule.next(op, elapsed);
        let deadline = Instant::now().checked_add(faults.delay).filter(|_| !faults.hang);
        active.blocked += 1;
        while active.generation == generation && deadline.is_none_or(|deadline| Instant::now() < deadline) {
            match deadline {
                Some(deadline) => drop(self.release.wait_until(&mut active, deadline)),
                None => self.release.wait(&mut active),
            }
        }
        active.blocked -= 1;
        faults.replacement
    }

    /// Simulates a torn write by storing only the first `count` bytes of `from`.
    fn torn_write(&self, offset: u64, from: &[u8], count: usize) -> Result<usize, Errno> {
        let count = count.min(from.len());
        let mut whole = AlignedBuf::new(from.len())?;
        let whole = &mut whole[..from.len()];
        self.inner.read_at(offset, whole)?;
        whole[..count].copy_from_slice(&from[..count]);
        self.inner.write_at(offset, whole)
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
        let fault = self.inject(Op::Read);
        if fault == Some(Fault::Eio) {
            return Err(Errno::IO);
        }
        if fault == Some(Fault::Stale) {
            let (last_offset, bytes) = &*self.last_read.lock();
            if *last_offset == offset && !bytes.is_empty() && bytes.len() <= into.len() {
                into[..bytes.len()].copy_from_slice(bytes);
                return Ok(bytes.len());
            }
        }
        let count = self.inner.read_at(offset, into)?;
        let (last_offset, bytes) = &mut *self.last_read.lock();
        *last_offset = offset;
        bytes.clear();
        bytes.extend_from_slice(&into[..count]);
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
