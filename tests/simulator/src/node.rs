//! The state of one simulated node, including its engine, its clocks and the reference state that it is
//! checked against.

use std::collections::{BTreeMap, VecDeque};

use uo2cb_core::heartbeat::Edge;
use uo2cb_core::tree::Object;
use uo2cb_core::{ConnectionId, ConsumerId, Engine, Instant, ItemId, Refusal, Reply, RequestId};

use super::Us;
use super::consumers::Consumer;
use super::event_loop::Event;
use super::quorum_model::QuorumModel;
use super::region_model::{LastBlock, Region};
use super::simulated_tcp::Side;
use super::slot_model::LiveMap;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    /// A call that completes immediately. The caller inspects the reply.
    Call,
    /// The write to the configfs attribute `dev` of the region with this index.
    Dev(usize),
    /// The creation or removal of a symlink.
    Link,
    /// The removal of a region, which is recreated later.
    Rmdir { region: usize, recreate_after: Us },
}

#[derive(Default)]
pub(super) struct Node {
    /// The engine, or `None` while the node is down.
    pub(super) engine: Option<Engine>,
    /// How many times the node has booted.
    pub(super) incarnation: u32,
    /// The boot time, which is the origin of the node's monotonic clock.
    pub(super) started_at: Us,
    /// The offset of the node's wall clock, in seconds.
    pub(super) wall_offset: i64,
    /// The node's number. It equals the node's index unless the node is misconfigured.
    pub(super) own: u8,
    pub(super) dead_threshold: u32,
    /// The node's number of slots in each region.
    pub(super) blocks: u32,
    pub(super) paused_until: Us,
    /// When the engine's earliest timer is due.
    pub(super) due: Option<Us>,
    /// The time at which the simulator will actually run the timer in `due`. On a slow node, this is later
    /// than `due`. On a paused node, it is `None`.
    pub(super) wake: Option<Us>,
    /// Events that arrived while the node was paused.
    pub(super) queued: VecDeque<Event>,
    pub(super) last_request: u64,
    /// Requests that have no reply yet.
    pub(super) requests: BTreeMap<RequestId, Purpose>,
    /// The reply to the last call.
    pub(super) reply: Option<Result<Reply, Refusal>>,
    /// The regions, one for each disk.
    pub(super) regions: Vec<Region>,
    /// The open disks, keyed by the directory of their region. The value is a random ID that is assigned each
    /// time the disk is opened.
    pub(super) open: BTreeMap<ItemId, u64>,
    /// The stopped regions, keyed by directory. The value is the region's index and the state of its final
    /// heartbeat block.
    pub(super) last_blocks: BTreeMap<ItemId, (usize, LastBlock)>,
    /// The live nodes, derived from the data that the node has read from the disks.
    pub(super) live: LiveMap,
    /// The up and down events that the watching consumer must receive next, in order.
    pub(super) expected: VecDeque<(Edge, u8)>,
    /// The sequence number that the next event for the watching consumer must have.
    pub(super) next_event: u64,
    pub(super) consumers: BTreeMap<ConsumerId, Consumer>,
    /// Whether the node is shutting down cleanly.
    pub(super) stopping: bool,
    /// Whether the host is powered on. This stays true if only the process has exited.
    pub(super) powered: bool,
    /// The address and port on which the node listens.
    pub(super) listens: Option<([u8; 4], u16)>,
    /// The node's connections, keyed by the engine's ID. Each value is (the simulator's connection number,
    /// this node's side of that connection).
    pub(super) sockets: BTreeMap<ConnectionId, (u64, Side)>,
    /// The connection whose closure the simulator is currently reporting to the engine. The engine may still
    /// send on it, because the engine runs its due timers before it handles the report.
    pub(super) closing: Option<ConnectionId>,
    pub(super) last_accepted: u64,
    /// Whether the node's idle timeout differs from the cluster's.
    pub(super) timeouts_differ: bool,
    /// The debugfs file that lists the quorum regions.
    pub(super) quorum_file: Option<Object>,
    /// The reference state of quorum and connections, derived from the received data.
    pub(super) quorum: QuorumModel,
}

impl Node {
    /// Stops the node, as in a power loss. Its wall clock keeps running, and IDs are never reused.
    pub(super) fn halt(&mut self) {
        *self = Self {
            incarnation: self.incarnation,
            wall_offset: self.wall_offset,
            own: self.own,
            dead_threshold: self.dead_threshold,
            blocks: self.blocks,
            timeouts_differ: self.timeouts_differ,
            last_request: self.last_request,
            last_accepted: self.last_accepted,
            ..Self::default()
        };
    }

    /// Converts an instant of the node's monotonic clock to virtual time.
    pub(super) fn virtual_time(&self, at: Instant) -> Us {
        // Round up, so that the result is never before the instant.
        self.started_at + at.since_start().as_nanos().div_ceil(1000) as Us
    }

    /// Allocates an ID for a new request, and records its purpose.
    pub(super) fn request(&mut self, purpose: Purpose) -> RequestId {
        self.last_request += 1;
        let request = RequestId(self.last_request);
        self.requests.insert(request, purpose);
        request
    }

    /// The region that has this directory.
    pub(super) fn region_of(&self, item: ItemId) -> Option<usize> {
        self.regions.iter().position(|region| region.item == Some(item))
    }

    /// Stops a region's heartbeat. Every node that was live in the region leaves it.
    pub(super) fn stop_region(&mut self, region: usize) {
        let Some(active) = self.regions[region].active.take() else { return };
        for (num, _) in active.slots.iter().enumerate().filter(|(_, slot)| slot.live) {
            self.expected.extend(self.live.leave(num as u8));
        }
    }
}
