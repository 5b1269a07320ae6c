//! A snapshot of the engine's state.

use alloc::vec::Vec;
use core::time::Duration;

use crate::consumer_registry::Consumers;
use crate::entry_name::Name;
use crate::fence::FenceMethod;
use crate::ids::{ItemId, NodeNum, NodeSet};
use crate::messages::disk_status::{BeatCount, DiskPhase, DiskStatus, StoppingStatus};
use crate::messages::node_event::NodeName;
use crate::net::PeerStatus;
use crate::quorum::QuorumStatus;
use crate::state_machines::StateMachines;
use crate::tree::Tree;

/// The state of the engine, apart from the configuration in [`Engine::cluster`](crate::Engine::cluster).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The active heartbeat method.
    pub method: Option<&'static str>,
    /// All registered methods.
    pub methods: Vec<&'static str>,
    /// All regions, oldest first.
    pub regions: Vec<RegionStatus>,
    /// The disk regions that are stopping and still writing their last heartbeat block. A region can be
    /// listed here after its directory has been removed.
    pub stopping: Vec<StoppingStatus>,
    /// How many consumers are registered.
    pub consumers: usize,
    /// Whether this node is listening for o2net connections.
    pub listens: bool,
    /// The heartbeating peers. It is empty unless this node is listening.
    pub peers: Vec<PeerStatus>,
    /// The quorum state, if quorum is active.
    pub quorum: Option<QuorumStatus>,
}

impl Status {
    /// The status, with an empty list of regions.
    pub(crate) fn without_regions(machines: &StateMachines, consumers: &Consumers) -> Self {
        let heartbeat = &machines.heartbeat;

        Self {
            method: Some(heartbeat.active().name()),
            methods: heartbeat.available().collect(),
            regions: Vec::new(),
            stopping: heartbeat.disk.stopping_regions(),
            consumers: consumers.delivery.callbacks().len(),
            listens: machines.net.is_listening(),
            peers: machines.net.status().collect(),
            quorum: machines.quorum.status(),
        }
    }
}

/// The regions created after the region `after`, or all regions for `None`, oldest first.
pub(crate) fn regions_after<'a>(
    machines: &'a StateMachines,
    consumers: &'a Consumers,
    tree: &'a Tree,
    after: Option<ItemId>,
) -> impl Iterator<Item = RegionStatus> + 'a {
    let configured = machines.nodes.cluster().map(|cluster| *cluster.numbers()).unwrap_or_default();
    let heartbeat = &machines.heartbeat;
    let method = heartbeat.active();

    heartbeat.layer.regions_after(after).map(move |region| {
        let mut disk_status = heartbeat.disk.disk_status(region.id);
        if let Some(status) = &mut disk_status {
            // `unconfigured` lists the unconfigured nodes that the last heartbeat cycle found. Remove the nodes
            // that have been configured or have come up since then.
            let found = status.findings.unconfigured.iter();
            status.findings.unconfigured =
                found.filter(|num| !configured.contains(*num) && !region.up().contains(*num)).collect();
        }

        RegionStatus {
            id: region.id,
            name: region.name.clone(),
            method: method.name(),
            holds: consumers.region_holders(region.id),
            pins: tree.dependents(region.id),
            phase: heartbeat.disk.disk_phase(region.id),
            disk: disk_status,
            beat_count: method.beat_count(region.id),
            up: region.members().collect(),
            unconfigured: region.up().iter().filter(|num| !configured.contains(*num)).collect(),
        }
    })
}

/// The identity and state of the local node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LocalNode<'a> {
    /// Name of the cluster, if there is one.
    pub cluster: Option<&'a Name>,
    /// Name of the local node, if there is one.
    pub node: Option<&'a Name>,
    /// Number of the local node, once set.
    pub num: Option<NodeNum>,
    /// Whether the local node is up in any region, so that peers may be relying on this node.
    pub up: bool,
    /// How this node self-fences.
    pub fence_method: FenceMethod,
}

/// A region and the nodes that are up in it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegionStatus {
    /// The region's configfs directory.
    pub id: ItemId,
    /// The region's name.
    pub name: Name,
    /// The heartbeat method that it belongs to.
    pub method: &'static str,
    /// How many consumers hold it.
    pub holds: u32,
    /// The number of pins on the region's directory. Normally each consumer that holds the region adds a pin.
    /// With global heartbeat, the pin comes from the heartbeat method and not from the consumers.
    pub pins: u32,
    /// The region's phase. Only a region that uses a disk has one.
    pub phase: Option<DiskPhase>,
    /// The disk status, if the region has an open device.
    pub disk: Option<DiskStatus>,
    /// The heartbeat counters since the region started.
    pub beat_count: BeatCount,
    /// The nodes that are up, sorted by number, each with its name and the wall-clock time (since the epoch)
    /// when it came up.
    pub up: Vec<(NodeName, Duration)>,
    /// The nodes in `up` that are not configured any more.
    pub unconfigured: NodeSet,
}
