//! Simulates the shared disks, their in-flight requests, and the effect of active faults on those requests.

use std::collections::BTreeMap;

use uo2cb_core::heartbeat::disk::{Access, Block};
use uo2cb_core::{ItemId, OpId};

use super::MS;
use super::event_loop::Simulation;
use super::run_config::{ALL, DiskFault, Fault, Kind};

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

impl Simulation {
    /// Submits a request to its disk. For a write, returns whether other nodes will see it. They see a write
    /// only if the whole block reaches the disk and has a new sequence number.
    pub(super) fn submit(&mut self, n: usize, mut io: Io) -> bool {
        let touches = |(number, fault): (usize, &Fault)| match fault.kind {
            Kind::Disk(disk, kind) => {
                let here =
                    usize::from(disk) == io.region && (fault.node == ALL || usize::from(fault.node) == n);
                (here && (fault.at..fault.end).contains(&self.now)).then_some((kind, number, fault.end))
            }
            _ => None,
        };
        let faults: Vec<_> = self.config.faults.iter().enumerate().filter_map(touches).collect();
        let last = |kind| faults.iter().rfind(|(other, ..)| *other == kind);
        let has = |kind| last(kind).is_some();
        let until = |kind| faults.iter().filter(|(other, ..)| *other == kind).map(|(.., end)| *end).max();
        let delay = |kind| if let DiskFault::Slow(delay) = kind { delay } else { 0 };
        let slow = faults.iter().map(|(kind, ..)| delay(*kind)).max().unwrap_or(0);

        let rng = &mut self.rngs[n];
        let most = if rng.chance(90) { 5 * MS } else { 50 * MS };
        let latency = MS / 10 + rng.below(most) + slow;
        let torn = 1 + rng.below(27) as usize;
        let ready = self.now.max(until(DiskFault::Hang).unwrap_or(0)) + latency;
        let ends = ready.max(until(DiskFault::HangDone).unwrap_or(0) + latency);
        io.fails = has(DiskFault::Error) || has(DiskFault::ErrorDone);
        let mut visible = true;
        let disk = &self.disks[io.region];
        match io.kind {
            IoKind::Open(_) => {}
            IoKind::Slots(_, Access::Read { first, count }) => {
                let stale = last(DiskFault::StaleRead).map(|(_, number, _)| *number);
                io.stale = stale.is_some();
                if io.stale || has(DiskFault::HangDone) {
                    io.found = Some(disk.read(stale, first, count));
                }
            }
            IoKind::Slots(_, Access::Write { slot, block }) => {
                io.persists = match () {
                    () if has(DiskFault::Error) || has(DiskFault::LostWrite) => 0,
                    () if has(DiskFault::TornWrite) => torn,
                    () => SLOT,
                };
                let before = Block::decode(&disk.read(None, slot, 1)).block;
                visible = io.persists == SLOT && before.seq != block.seq;
                if ready < ends {
                    let mut now = io.clone();
                    self.schedule(ready, n, move |sim| sim.apply(&mut now));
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
