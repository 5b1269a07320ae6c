//! Performs an engine's actions, and checks the invariants that concern a single action.

use uo2cb_core::heartbeat::disk::{Access, Block, DiskRequest};
use uo2cb_core::{Action, Input, ItemId, Note, OpId};

use super::disk::{Io, IoKind, SLOT};
use super::event_loop::{Completion, Simulation};
use super::region_model::{BeatWrite, LastBlock};
use super::{PERIOD, SEC, Us};

/// A cluster without faults must have settled by this time. Any later log record about the network or quorum
/// fails the run.
const SETTLE_TIME: Us = 120 * SEC;

impl Simulation {
    pub(super) fn perform(&mut self, n: usize, action: Action) {
        match action {
            Action::Deliver { consumer, event } => self.deliver(n, consumer, &event),
            Action::Listen { request, address, port, .. } => {
                self.nodes[n].listens = Some((address.0, port));
                self.input(n, Input::Listening { request, result: Ok(()) }, Completion::None)
            }
            Action::Disk(disk, DiskRequest::Open(_)) => {
                let generation = self.rngs[n].number() | 1;
                let session = self.rngs[n].number();
                self.nodes[n].open.insert(disk, session);
                self.submit_io(n, disk, IoKind::Open(generation));
            }
            Action::Disk(disk, DiskRequest::Slots(op, access @ Access::Read { first, count })) => {
                let node = &self.nodes[n];
                let region = node.region_of(disk);
                let inside = first + count <= node.blocks;
                assert!(inside, "no slot beyond the region: node {n} reads {count} from {first}");
                if let Some(region) = region {
                    self.check_beat_time(n, region);
                }
                self.submit_io(n, disk, IoKind::Slots(op, access));
            }
            Action::Disk(disk, DiskRequest::Slots(op, Access::Write { slot, block })) => {
                self.write_slot(n, disk, op, slot, block)
            }
            Action::Disk(disk, DiskRequest::Close) => {
                self.nodes[n].open.remove(&disk);
            }
            Action::Stopped => {
                let node = &mut self.nodes[n];
                let written = node.last_blocks.values().all(|(_, last_block)| *last_block == LastBlock::Done);
                assert!(written, "a stopped region wrote its last block: node {n} stops");
                assert!(node.stopping, "only a shutdown stops the engine: node {n} stops");
                assert!(node.requests.is_empty(), "one answer to a request: node {n} has not answered all");

                node.halt();
                self.drop_sockets(n, true);
            }
            Action::Note(note @ (Note::Net(_) | Note::Quorum(_))) | Action::Watched(_, note)
                if self.config.faults.is_empty() && self.now > SETTLE_TIME =>
            {
                panic!("a quiet cluster logs nothing: node {n}: {note}")
            }
            Action::Note(Note::Disk { note, .. }) => {
                let ok = !note.is_error() || !self.config.faults.is_empty();
                assert!(ok, "without faults nothing fails: node {n}: {note:?}");
            }
            Action::Net(request) => self.net_request(n, request),
            Action::StopListening => self.nodes[n].listens = None,
            Action::Reply { .. }
            | Action::Evicted { .. }
            | Action::Watched(..)
            | Action::Changed { .. }
            | Action::Note(_)
            | Action::Fence { .. } => {}
        }
    }

    /// Checks the start time of a heartbeat. The first heartbeat must start immediately. Later heartbeats
    /// must start 2 s apart. If a heartbeat takes longer than 2 s, the next one must start when it completes.
    /// Only a steady region may start a heartbeat early, to align with other regions.
    fn check_beat_time(&mut self, n: usize, region: usize) {
        let now = self.now;
        let delayed = self.may_be_delayed(n);
        let Some(active) = &mut self.nodes[n].regions[region].active else { return };
        if active.baseline {
            let due = if active.beats == 0 {
                active.completed
            } else {
                active.completed.max(active.began + PERIOD)
            };
            let early = now < due && !active.steady;
            let late = now > due && !delayed;
            assert!(!early, "beats are two seconds apart: node {n} region {region} is early, due at {due}");
            assert!(!late, "beats are two seconds apart: node {n} region {region} is late, due at {due}");
            active.beats += 1;
        }
        active.began = now;
    }

    fn write_slot(&mut self, n: usize, disk: ItemId, op: OpId, slot: u32, block: Block) {
        let node = &mut self.nodes[n];
        let region = node.region_of(disk).filter(|region| node.regions[*region].active.is_some());
        let (index, generation) = match (region, node.last_blocks.get_mut(&disk)) {
            (_, Some((index, last_block))) => {
                *last_block = LastBlock::Submitted;
                (*index, 0)
            }
            (Some(region), None) => {
                (region, node.regions[region].active.as_ref().map_or(0, |active| active.generation))
            }
            (None, None) => panic!("a stopped region writes nothing: node {n} writes {block:?}"),
        };

        let dead_ms = node.dead_threshold * 2000;
        let expected = Block { seq: block.seq, node: node.own, generation, dead_ms };
        assert!(slot == u32::from(node.own), "a node writes only its own slot: node {n} writes {slot}");
        assert!(block == expected, "a block has the right fields: node {n}: {block:?}, not {expected:?}");
        self.check_seq(n, index, &block);

        let visible = self.submit_io(n, disk, IoKind::Slots(op, Access::Write { slot, block }));
        let issued = self.now;
        if let Some(active) = region.and_then(|region| self.nodes[n].regions[region].active.as_mut()) {
            active.write = Some(BeatWrite { issued, visible });
        }
    }

    fn submit_io(&mut self, n: usize, item: ItemId, kind: IoKind) -> bool {
        let node = &mut self.nodes[n];
        let session = node.open.get(&item).copied();
        let session = session.unwrap_or_else(|| panic!("no request to a closed disk: node {n} {kind:?}"));
        let region = node.region_of(item).or_else(|| node.last_blocks.get(&item).map(|(region, _)| *region));
        let Some(region) = region else {
            // The region is already gone. This happens if a heartbeat is due at shutdown: the engine submits
            // the heartbeat's request and stops the region in the same call.
            assert!(node.stopping, "no request to a closed disk: node {n} {kind:?}");
            return true;
        };

        let incarnation = node.incarnation;
        let io = Io {
            incarnation,
            item,
            session,
            region,
            kind,
            found: None,
            stale: false,
            persists: SLOT,
            fails: false,
        };
        self.submit(n, io)
    }
}
