//! Simulates the shared disks, their in-flight requests, and the effect of active faults on those requests.

use std::collections::BTreeMap;

use uo2cb_core::heartbeat::disk::{Access, Block};
use uo2cb_core::{ItemId, OpId};

use super::event_loop::Simulation;
use super::run_config::{ALL, DiskFault, Kind};
use super::{MS, Us};

/// The size of a slot in bytes.
pub(super) const SLOT: usize = 512;

/// A disk with one region.
#[derive(Debug)]
pub(super) struct Disk {
    slots: Vec<u8>,
    /// The data that stale reads return. A snapshot is taken when a `StaleRead` fault starts, and is keyed by
    /// the fault's index.
    snapshots: BTreeMap<usize, Vec<u8>>,
}

impl Disk {
    pub(super) fn new(slots: usize) -> Self {
        Self { slots: vec![0; slots * SLOT], snapshots: BTreeMap::new() }
    }

    /// Takes a snapshot of all slots for the fault with this index.
    pub(super) fn snapshot(&mut self, fault: usize) {
        self.snapshots.insert(fault, self.slots.clone());
    }

    /// Reads slots from the disk. If `fault` is given, reads them from the snapshot that was taken for that
    /// fault.
    fn read(&self, fault: Option<usize>, first: u32, count: u32) -> Vec<u8> {
        let slots = fault.and_then(|fault| self.snapshots.get(&fault)).unwrap_or(&self.slots);
        slots[first as usize * SLOT..][..count as usize * SLOT].to_vec()
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum IoKind {
    /// Opens the device. The field is the generation that the region will use.
    Open(u64),
    /// Reads or writes slots. `OpId` is the engine's ID for the request.
    Slots(OpId, Access),
}

/// A request in flight.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Io {
    /// The incarnation of the node that submitted the request.
    pub(super) incarnation: u32,
    /// The directory of the region.
    pub(super) item: ItemId,
    /// The ID that the disk got when it was opened. If the disk has a different ID when the request
    /// completes, the disk was closed and reopened in between.
    pub(super) session: u64,
    /// The index of the region, which is also the index of the disk.
    pub(super) region: usize,
    pub(super) kind: IoKind,
    /// The data of a read. It is captured at completion, or earlier under some faults.
    pub(super) found: Option<Vec<u8>>,
    /// Whether `found` comes from a stale snapshot.
    pub(super) stale: bool,
    /// How many bytes of a write reach the disk at completion.
    pub(super) persists: usize,
    /// Whether the request completes with an error.
    pub(super) fails: bool,
}

/// A disk fault that is in effect when a request is submitted.
struct ActiveFault {
    kind: DiskFault,
    /// The fault's index in the configuration.
    index: usize,
    end: Us,
}

impl Simulation {
    /// The faults that currently affect the requests of node `n` to the disk of `region`.
    fn active_disk_faults(&self, n: usize, region: usize) -> Vec<ActiveFault> {
        let mut active = Vec::new();
        for (index, fault) in self.config.faults.iter().enumerate() {
            let Kind::Disk(disk, kind) = fault.kind else { continue };
            let affects_node = fault.node == ALL || usize::from(fault.node) == n;
            if usize::from(disk) == region && affects_node && (fault.at..fault.end).contains(&self.now) {
                active.push(ActiveFault { kind, index, end: fault.end });
            }
        }
        active
    }

    /// Submits a request to its disk. For a write, returns whether other nodes will see it. They see a write
    /// only if the whole block reaches the disk and has a new sequence number.
    pub(super) fn submit(&mut self, n: usize, mut io: Io) -> bool {
        let faults = self.active_disk_faults(n, io.region);
        let last = |kind| faults.iter().rfind(|fault| fault.kind == kind);
        let has = |kind| last(kind).is_some();
        let until = |kind| faults.iter().filter(|fault| fault.kind == kind).map(|fault| fault.end).max();
        let delay = |kind| if let DiskFault::Slow(delay) = kind { delay } else { 0 };
        let slow = faults.iter().map(|fault| delay(fault.kind)).max().unwrap_or(0);

        let rng = &mut self.rngs[n];
        let max_jitter = if rng.chance(90) { 5 * MS } else { 50 * MS };
        let latency = MS / 10 + rng.below(max_jitter) + slow;
        let torn_bytes = 1 + rng.below(27) as usize;
        let ready = self.now.max(until(DiskFault::Hang).unwrap_or(0)) + latency;
        let ends = ready.max(until(DiskFault::HangDone).unwrap_or(0) + latency);
        io.fails = has(DiskFault::Error) || has(DiskFault::ErrorDone);

        let mut visible = true;
        let disk = &self.disks[io.region];
        match io.kind {
            IoKind::Open(_) => {}
            IoKind::Slots(_, Access::Read { first, count }) => {
                let stale = last(DiskFault::StaleRead).map(|fault| fault.index);
                io.stale = stale.is_some();
                if io.stale || has(DiskFault::HangDone) {
                    io.found = Some(disk.read(stale, first, count));
                }
            }
            IoKind::Slots(_, Access::Write { slot, block }) => {
                io.persists = if has(DiskFault::Error) || has(DiskFault::LostWrite) {
                    0
                } else if has(DiskFault::TornWrite) {
                    torn_bytes
                } else {
                    SLOT
                };
                let before = Block::decode(&disk.read(None, slot, 1)).block;
                visible = io.persists == SLOT && before.seq != block.seq;
                if ready < ends {
                    // The data reaches the disk before the completion is reported.
                    let mut early_write = io.clone();
                    self.schedule(ready, n, move |sim| sim.apply(&mut early_write));
                    io.persists = 0;
                }
            }
        }

        self.schedule(ends, n, move |sim| {
            // Apply any part of the request that has not taken effect yet.
            sim.apply(&mut io);
            sim.dispatch(n, io.incarnation, Box::new(move |sim| sim.io_done(n, io)));
        });
        visible
    }

    /// Transfers a request's data to or from the disk.
    fn apply(&mut self, io: &mut Io) {
        let disk = &mut self.disks[io.region];
        match io.kind {
            IoKind::Slots(_, Access::Write { slot, block }) => {
                let mut bytes = [0; SLOT];
                block.encode(&mut bytes);
                disk.slots[slot as usize * SLOT..][..io.persists].copy_from_slice(&bytes[..io.persists]);
            }
            IoKind::Slots(_, Access::Read { first, count }) => {
                io.found.get_or_insert_with(|| disk.read(None, first, count));
            }
            IoKind::Open(_) => {}
        }
    }
}
