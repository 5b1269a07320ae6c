//! The released names of items that have been renamed. Each module of this crate re-exports its group.

mod traits;

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

pub(crate) use self::traits::{forward_method, method_defaults, subsystem_defaults};
use crate::fence::HeartbeatState;
use crate::heartbeat::disk::{Block, SlotVerdict};
use crate::heartbeat::{Cause, Edge, NodeName};
use crate::messages::heartbeat_block::DecodedBlock;
use crate::mirror_state::{HeartbeatMode, MirrorState, NodeEvent};
use crate::nodeman::Node;
use crate::status::LocalNode;
use crate::tree::{Description, Items, Object};
use crate::{Action, ConsumerId, Instant, ItemId, NodeNum, NodeSet, Now, Refusal, Status};

pub(crate) mod root {
    pub use crate::{
        FenceDeadlines as Good, HeartbeatState as Beats, LiveNode as Up, LocalNode as OwnNode,
        Timestamp as Stamp, checker as judge, escape_bytes as printable, escape_control_chars as visible,
        escape_control_chars_json as visible_json, explain_bind_error as not_bound,
        unescape_bytes as unprintable,
    };
}

pub(crate) mod heartbeat {
    pub use crate::heartbeat::{EventScope as Telling, kernel_mirror as played};
}

pub(crate) mod disk {
    pub use crate::heartbeat::disk::{
        DecodedBlock as Found, LeaveReason as Left, OwnSlotCheck as Own, OwnSlotMismatch as OwnSlot,
    };
}

pub(crate) mod kernel_mirror {
    pub use crate::heartbeat::kernel_mirror::SyntheticHeartbeat as Played;
}

pub(crate) mod checker {
    pub use crate::checker::{
        Checker as Judge, LivenessGoal as Aim, UnmetCondition as Lack, Violation as Breach,
    };
}

pub(crate) mod service {
    pub use crate::checker::service::{Checker as Judge, Violation as Breach};
}

pub(crate) mod membership {
    pub use crate::membership::ReportedLink as Seen;
}

pub(crate) mod net {
    pub use crate::net::{CloseCause as Closing, Handler as User, RejectReason as Stranger};
}

pub(crate) mod wire {
    pub use crate::net::wire::MessageKind as Kind;
}

pub(crate) mod quorum {
    pub use crate::quorum::HoldReason as Held;
}

pub(crate) mod tree {
    pub use crate::tree::{
        Description as Described, ItemType as Kind, NewDirectory as Made, TargetError as NoTarget,
    };
}

#[doc(hidden)]
impl crate::Engine {
    pub fn own(&self) -> LocalNode<'_> {
        self.local_node()
    }

    pub fn add_other(&mut self, name: &str, now: Now) -> Result<(), Refusal> {
        self.add_mount_point(name, now)
    }

    pub fn beats(&self) -> HeartbeatState {
        self.heartbeat_state()
    }

    pub fn overview(&self) -> Status {
        self.status_without_regions()
    }

    pub fn up(&self) -> NodeSet {
        self.live_nodes()
    }

    pub fn events(&self) -> u64 {
        self.event_count()
    }

    pub fn waiting(&self) -> usize {
        self.pending_requests()
    }

    pub fn overdue(&self, now: Instant) -> impl Iterator<Item = ConsumerId> {
        self.overdue_consumers(now)
    }

    pub fn wait_longer(&mut self, consumer: ConsumerId, until: Instant) {
        self.extend_deadline(consumer, until)
    }
}

#[doc(hidden)]
impl crate::heartbeat::Context<'_> {
    pub fn joined(&mut self, region: ItemId, node: NodeName, cause: Cause) -> bool {
        self.node_up(region, node, cause)
    }

    pub fn left(&mut self, region: ItemId, node: NodeNum, cause: Cause) -> bool {
        self.node_down(region, node, cause)
    }
}

#[doc(hidden)]
impl crate::Effects {
    pub fn act(&mut self, action: Action) {
        self.push_action(action)
    }
}

#[doc(hidden)]
impl Action {
    pub fn writes(&self) -> bool {
        self.is_disk_write()
    }
}

#[doc(hidden)]
impl crate::heartbeat::disk::Slot {
    pub fn judge(&mut self, found: &DecodedBlock, dead_threshold: u32) -> SlotVerdict {
        self.check(found, dead_threshold)
    }

    pub fn live(&self) -> bool {
        self.is_live()
    }

    pub fn unchanged(&self) -> u32 {
        self.equal_samples()
    }

    pub fn stop(&mut self) -> bool {
        self.mark_dead()
    }

    pub fn expected(&self, node: u8, dead_ms: u32) -> Block {
        self.expected_block(node, dead_ms)
    }

    pub fn idle(&self, slot: &[u8]) -> bool {
        self.can_skip(slot)
    }
}

#[doc(hidden)]
impl crate::DiskPhase {
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

#[doc(hidden)]
impl crate::DiskStatus {
    pub fn silent(&self, now: Instant) -> Option<Duration> {
        self.time_without_heartbeat(now)
    }

    pub fn start_takes(&self, now: Instant) -> Option<(Duration, Duration)> {
        self.remaining_start_time(now)
    }

    pub fn start_is_lost(&self) -> bool {
        self.start_must_fail()
    }
}

#[doc(hidden)]
impl crate::heartbeat::disk::OwnSlotMismatch {
    pub fn meaning(&self) -> &'static str {
        self.likely_cause()
    }
}

#[doc(hidden)]
impl crate::heartbeat::disk::DiskInfo {
    pub fn takes(&self, block_bytes: u32) -> bool {
        self.supports_block_size(block_bytes)
    }
}

#[doc(hidden)]
impl crate::FenceMethod {
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

#[doc(hidden)]
impl crate::Topic {
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

#[doc(hidden)]
impl crate::Name {
    pub fn is(&self, other: &Self) -> bool {
        self.ptr_eq(other)
    }
}

#[doc(hidden)]
impl crate::tree::ItemType {
    pub fn is(&'static self, other: &'static Self) -> bool {
        self.ptr_eq(other)
    }

    pub fn attribute(&self, name: &[u8]) -> Option<usize> {
        self.attribute_index(name)
    }
}

#[doc(hidden)]
impl crate::tree::Attribute {
    pub const fn waiting(name: &'static str) -> Self {
        Self::blocking(name)
    }
}

#[doc(hidden)]
impl Refusal {
    pub fn rule(self) -> &'static str {
        self.message()
    }

    pub fn explained(self, detail: Option<&str>) -> String {
        self.message_with_details(detail)
    }
}

#[doc(hidden)]
impl crate::quorum::Decision {
    pub fn fences(&self) -> bool {
        self.must_fence()
    }
}

#[doc(hidden)]
impl crate::nodeman::Cluster {
    pub fn starting(&self) -> Option<&Node> {
        self.pending_local()
    }
}

#[doc(hidden)]
impl crate::tree::Tree {
    pub fn take_away(&mut self, item: ItemId, now: Now) {
        self.remove(item, now)
    }

    pub fn end(&self, dir: ItemId) -> Result<Object, Refusal> {
        self.end_cursor(dir)
    }
}

#[doc(hidden)]
impl crate::tree::Op<'_> {
    pub fn looks(&self) -> bool {
        self.is_lookup()
    }

    pub fn described(&self, items: &Items) -> Option<Description> {
        self.describe(items)
    }
}

#[doc(hidden)]
impl Items {
    pub fn link_body(&self, link: ItemId) -> Result<Vec<u8>, Refusal> {
        self.link_text(link)
    }
}

#[doc(hidden)]
impl crate::heartbeat::kernel_mirror::SyntheticHeartbeat {
    pub fn beating(&self) -> NodeSet {
        self.beating_peers()
    }

    pub fn is_followed(&self, up: NodeSet) -> bool {
        self.is_in_sync(up)
    }
}

#[doc(hidden)]
impl MirrorState {
    pub fn event(
        &mut self,
        now: Duration,
        name: &str,
        local: Option<NodeNum>,
        node: NodeNum,
        is_up: bool,
        is_link: bool,
    ) {
        let edge = if is_up { Edge::Up } else { Edge::Down };
        let mode = if is_link { HeartbeatMode::User } else { HeartbeatMode::Disk };
        self.handle_event(now, name, local, NodeEvent { node, edge, mode });
    }
}
