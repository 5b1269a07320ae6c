//! Fuzzes the disk heartbeat of a node with two disks, whose contents and I/O results are arbitrary. Checks
//! the engine's requests and events against a reference model.

use std::time::Duration;

use uo2cb_core::heartbeat::disk::{Access, DiskNote, DiskRequest, DiskResult, SlotVerdict};
use uo2cb_core::heartbeat::{Edge, Event};
use uo2cb_core::{Action, ConsumerId, Errno, Input, ItemId, Note};

use super::fixture::{DEAD_THRESHOLD, Fixture, disk_info};
use super::input_decoding::{Bytes, SLOT, corrupt, decode};
use crate::slot_model::{LiveMap, Slot};
use crate::tree_setup;

const PERIOD: Duration = Duration::from_secs(2);
const WRITE_TIMEOUT: Duration = Duration::from_secs(4);
const REGIONS: [&str; 2] = ["A", "B"];
/// Slots per region. The slots from `NODES` onwards belong to no configured node.
const SLOTS: usize = 6;
const NODES: u8 = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum IoOutcome {
    Done,
    Failed,
    /// Reported as successful, but a read is short or a write is lost.
    SilentlyFailed,
}

#[derive(Default)]
struct Region {
    slots: [Slot; SLOTS],
    /// Whether the initial read of all slots has completed.
    baseline: bool,
    generation: u64,
    /// The sequence number of the last write. Before the first write, it is the number found in the local
    /// node's slot.
    seq: u64,
    /// When the last cycle with `counts_misses` started. Such a cycle counts an unchanged slot as a missed
    /// heartbeat. These cycles are at least one period apart.
    last_counted: Option<Duration>,
    counts_misses: bool,
    /// Whether the current cycle read back the block that the local node last wrote to its slot.
    own_slot_intact: bool,
    issued: Duration,
    deadline: Option<Duration>,
    removed: bool,
}

struct Harness {
    fixture: Fixture,
    bytes: [[u8; SLOT * SLOTS]; 2],
    disks: [ItemId; 2],
    regions: [Region; 2],
    live_map: LiveMap,
    expected: Vec<(Edge, u8)>,
    delivered: Vec<(Edge, u8)>,
    /// For each region, the number of `OwnSlot` log records that the engine must emit.
    own_slot_warnings: [usize; 2],
    /// Requests in flight, each with the index of its region.
    requests: Vec<(usize, DiskRequest)>,
    next_event: Option<u64>,
    opened: u64,
    fenced: bool,
}

pub(super) fn fuzz_heartbeat(input: &[u8]) {
    let mut input = Bytes::new(input);
    let mut harness = Harness::new();

    if input.below(2) == 1 {
        harness.start(0);
        for _ in 0..6 {
            harness.beat();
        }
    }

    while let (false, Some(op)) = (harness.fenced, input.op()) {
        match op % 16 {
            0..4 => harness.beat(),
            4 => harness.wait(Duration::from_millis(50 * u64::from(input.byte()))),
            5 => harness.complete(input.byte().into(), IoOutcome::Done),
            6 => harness.complete(input.byte().into(), IoOutcome::Failed),
            7 => harness.complete(input.byte().into(), IoOutcome::SilentlyFailed),
            8..12 => {
                let region = input.below(2);
                let num = input.below(SLOTS);
                corrupt(&mut harness.bytes[region][num * SLOT..][..SLOT], num as u8, &mut input);
            }
            12 => harness.start(input.below(2)),
            13 => harness.remove(input.below(2)),
            // Another node heartbeats up to three times.
            _ => {
                let num = 1 + input.below(SLOTS - 1);
                for _ in 0..input.below(4) {
                    for region in 0..2 {
                        let slot = &mut harness.bytes[region][num * SLOT..][..SLOT];
                        corrupt(slot, num as u8, &mut Bytes::new(&[0]));
                    }
                    harness.beat();
                }
            }
        }
    }
}

impl Harness {
    fn new() -> Self {
        let fixture = Fixture::new(0, NODES, [30_000, 2000, 2000], &REGIONS, SLOTS as u32);
        let disks =
            REGIONS.map(|region| tree_setup::dir(&fixture.engine, &format!("cluster/c/heartbeat/{region}")));
        Self {
            fixture,
            bytes: [[0; SLOT * SLOTS]; 2],
            disks,
            regions: Default::default(),
            live_map: LiveMap::default(),
            expected: Vec::new(),
            delivered: Vec::new(),
            own_slot_warnings: [0; 2],
            requests: Vec::new(),
            next_event: None,
            opened: 0,
            fenced: false,
        }
    }

    /// Runs one heartbeat period in which the disks complete every request.
    fn beat(&mut self) {
        self.wait(PERIOD);
        while !self.fenced && !self.requests.is_empty() {
            self.complete(0, IoOutcome::Done);
        }
    }

    fn wait(&mut self, wait: Duration) {
        if self.fenced {
            return;
        }
        // With these inputs, an expired write timeout is the only possible cause of a self-fence.
        let end = self.fixture.time + wait;
        self.fenced = self.regions.iter().any(|state| state.deadline.is_some_and(|deadline| deadline <= end));
        self.fixture.wait(wait);
        self.check_actions();
    }

    fn start(&mut self, region: usize) {
        if !self.fenced && !self.regions[region].removed {
            self.fixture.write(&format!("cluster/c/heartbeat/{}/dev", REGIONS[region]), "3");
            self.check_actions();
        }
    }

    fn steady(&self, region: usize) -> bool {
        let status = self.fixture.engine.status();
        let mut regions = status.regions.iter().filter(|found| found.id == self.disks[region]);
        regions.next().and_then(|region| region.disk.as_ref()).is_some_and(|disk| disk.steady)
    }

    /// Removes a steady region after completing its requests. rmdir would block on a region that is still
    /// starting or is in the middle of a heartbeat cycle.
    fn remove(&mut self, region: usize) {
        while !self.fenced {
            let Some(at) = self.requests.iter().position(|(of, _)| *of == region) else { break };
            self.complete(at, IoOutcome::Done);
        }
        if self.fenced || self.regions[region].removed || !self.steady(region) {
            return;
        }

        self.stop(region);
        self.regions[region].removed = true;
        self.fixture.rmdir("cluster/c/heartbeat", REGIONS[region]);
        self.check_actions();
    }

    fn stop(&mut self, region: usize) {
        let Region { removed, seq, slots, .. } = std::mem::take(&mut self.regions[region]);
        for (num, _) in (0..).zip(slots).filter(|(_, slot)| slot.live) {
            self.expected.extend(self.live_map.leave(num));
        }
        self.regions[region].removed = removed;
        self.regions[region].seq = seq;
    }

    fn region_of(&self, disk: ItemId) -> usize {
        self.disks.iter().position(|other| *other == disk).expect("a region's disk")
    }

    fn complete(&mut self, index: usize, outcome: IoOutcome) {
        if self.requests.is_empty() || self.fenced {
            return;
        }

        let (region, request) = self.requests.remove(index % self.requests.len());
        let disk = self.disks[region];
        match request {
            DiskRequest::Open(_) => {
                self.opened += 1;
                self.regions[region].generation = self.opened;
                let result = match outcome {
                    IoOutcome::Failed => Err(uo2cb_core::Refusal::NotABlockDevice),
                    IoOutcome::Done | IoOutcome::SilentlyFailed => Ok(disk_info(self.opened)),
                };
                self.fixture.input(Input::Disk(disk, DiskResult::Opened(result)));
            }
            DiskRequest::Slots(op, Access::Read { first, count }) => {
                let whole = self.bytes[region];
                let bytes = &whole[first as usize * SLOT..][..count as usize * SLOT];
                let bytes =
                    if outcome == IoOutcome::SilentlyFailed { &bytes[..bytes.len() - 1] } else { bytes };
                let result = if outcome == IoOutcome::Failed { Err(Errno::EIO) } else { Ok(bytes) };
                if outcome == IoOutcome::Done {
                    self.model_read(region, bytes);
                }
                self.fixture.input(Input::Disk(disk, DiskResult::Done(op, result)));
            }
            DiskRequest::Slots(op, Access::Write { slot, block }) => {
                if outcome == IoOutcome::Done {
                    block.encode(&mut self.bytes[region][slot as usize * SLOT..][..SLOT]);
                }
                let result = if outcome == IoOutcome::Failed { Err(Errno::EIO) } else { Ok(&[][..]) };
                self.fixture.input(Input::Disk(disk, DiskResult::Done(op, result)));

                let steady = self.steady(region);
                let now = self.fixture.time;
                let state = &mut self.regions[region];
                let deadline = state.issued + WRITE_TIMEOUT;
                // A write that exceeded the timeout does not count, because peers may already have declared
                // this node dead.
                if outcome != IoOutcome::Failed && state.own_slot_intact && steady && now < deadline {
                    // Keep the later deadline, because the write timeout may have been extended during this
                    // write.
                    state.deadline = state.deadline.max(Some(deadline));
                }
            }
            DiskRequest::Close => panic!("this is no request to wait for"),
        }

        self.check_actions();
    }

    /// Updates the model with the result of a read, before the engine receives it.
    fn model_read(&mut self, region: usize, bytes: &[u8]) {
        let seconds = self.fixture.now().unix.as_secs();
        let state = &mut self.regions[region];
        if state.removed {
            return;
        }

        let slots = bytes.chunks_exact(SLOT).map(decode);
        if !state.baseline {
            let own = decode(&bytes[..SLOT]);
            let continues_seq = own.good && own.block.seq < 1 << 36;
            state.seq = if continues_seq { own.block.seq } else { 0 };
            for (slot, found) in state.slots.iter_mut().zip(slots) {
                *slot = Slot::new(&found);
            }
            state.baseline = true;
            return;
        }

        let seq = seconds.max(state.seq + 1);
        let found: Vec<_> = slots.collect();
        let last = state.slots[0].last;
        let own = found[0].block;
        state.own_slot_intact = last.0 != 0 && (own.node, own.generation, own.seq) == (0, last.1, last.0);
        state.issued = self.fixture.time;
        self.own_slot_warnings[region] += usize::from(last.0 != 0 && !state.own_slot_intact);

        for (num, (slot, mut found)) in (0..).zip(state.slots.iter_mut().zip(found)) {
            if num == 0 {
                found.good = true;
                found.block.seq = seq;
                found.block.generation = state.generation;
            }
            self.expected.extend(match slot.judge(&found, DEAD_THRESHOLD, state.counts_misses) {
                SlotVerdict::Same => None,
                SlotVerdict::Joined => self.live_map.join(num),
                SlotVerdict::Left(_) => self.live_map.leave(num),
            });
        }
    }

    /// Drains the engine's actions and compares them with the model.
    fn check_actions(&mut self) {
        let mut fence = false;
        let mut lines = [0; 2];
        while let Some(action) = self.fixture.actions.pop_front() {
            match action {
                Action::Deliver { event, .. } => self.deliver(&event),
                Action::Fence { .. } => fence = true,
                Action::Note(Note::Disk { region, note: DiskNote::OwnSlot { .. }, .. }) => {
                    lines[region_index(region.as_bytes())] += 1;
                }
                Action::Note(Note::Disk { region, note: DiskNote::AllHung, .. }) => {
                    // The write timeout is extended only after all live nodes have requested it. In this test
                    // only the local node sends such requests, so it must be the only live node.
                    assert!(self.live_map.0.keys().eq([&0]), "gives time: {:?}", self.live_map);
                    let deadline = self.fixture.time + WRITE_TIMEOUT;
                    self.regions[region_index(region.as_bytes())].deadline = Some(deadline);
                }
                Action::Disk(disk, DiskRequest::Close) => {
                    let region = self.region_of(disk);
                    self.requests.retain(|(of, _)| *of != region);
                    self.stop(region);
                }
                Action::Disk(disk, request) => {
                    assert!(!fence, "{request:?} behind a fence");
                    let region = self.region_of(disk);
                    self.check_request(region, &request);
                    self.requests.push((region, request));
                }
                _ => {}
            }
        }

        assert_eq!(fence, self.fenced, "fenced");
        if fence {
            return;
        }

        assert_eq!(lines, self.own_slot_warnings, "warnings about the local node's slot");
        self.own_slot_warnings = [0; 2];
        assert_eq!(self.delivered, self.expected, "events");
        self.delivered.clear();
        self.expected.clear();
        self.check_live_nodes();
    }

    /// Compares the live nodes of the cluster and of each region with the model.
    fn check_live_nodes(&self) {
        let status = self.fixture.engine.status();
        let up = self.fixture.engine.live_nodes();
        assert!(up.iter().map(|num| num.get()).eq(self.live_map.0.keys().copied()), "live: {up}");

        for found in &status.regions {
            let state = &self.regions[self.region_of(found.id)];
            let up: Vec<_> = found.up.iter().map(|(node, _)| usize::from(node.num.get())).collect();
            let live: Vec<_> = (0..SLOTS).filter(|num| state.slots[*num].live).collect();
            assert_eq!(up, live, "live in {}", found.name);
        }
    }

    fn deliver(&mut self, event: &Event) {
        assert!(self.next_event.is_none_or(|next| next == event.number), "events {event:?}");
        self.next_event = Some(event.number + 1);
        self.delivered.push((event.edge, event.node.num.get()));
        self.fixture.input(Input::Delivered { consumer: ConsumerId(1), event: event.number });
    }

    fn check_request(&mut self, region: usize, request: &DiskRequest) {
        assert!(self.requests.iter().all(|(of, _)| *of != region), "two requests to a disk");

        let now = self.fixture.now();
        let state = &mut self.regions[region];
        match *request {
            DiskRequest::Slots(_, Access::Read { first, count }) if state.baseline => {
                assert_eq!((first, count), (0, u32::from(NODES)), "slots of a beat");
                state.counts_misses =
                    state.last_counted.is_none_or(|counted| self.fixture.time >= counted + PERIOD);
                if state.counts_misses {
                    state.last_counted = Some(self.fixture.time);
                }
            }
            DiskRequest::Slots(_, Access::Read { first, count }) => {
                assert_eq!((first, count), (0, SLOTS as u32), "baseline")
            }
            DiskRequest::Slots(_, Access::Write { slot, block }) => {
                let generation = if state.removed { 0 } else { state.generation };
                state.seq = now.unix.as_secs().max(state.seq + 1);
                assert_eq!((slot, block.node, block.seq), (0, 0, state.seq), "the local node's block");
                assert_eq!((block.generation, block.dead_ms), (generation, 6000), "the local node's block");
            }
            _ => {}
        }
    }
}

fn region_index(name: &[u8]) -> usize {
    REGIONS.iter().position(|region| region.as_bytes() == name).expect("a region")
}
