//! The node manager, which stores the cluster, its nodes, and which node is the local one (the kernel's
//! fs/ocfs2/cluster/nodemanager.c).
//!
//! Userspace builds the configuration through configfs, in this order:
//!
//! 1. mkdir creates the cluster. There is at most one.
//! 2. mkdir in the cluster's `node` directory creates a node, which has only a name.
//! 3. `ipv4_address` and `ipv4_port` are written, and then `num`. Each can be set only once, and addresses
//!    and numbers are unique. From now on, heartbeat and o2net can find the node by its number.
//! 4. Writing `1` to a node's `local` asks the driver to listen on the node's address. The write blocks until
//!    the driver reports the result. If the address was bound, the node becomes the local node and o2net
//!    starts.
//!
//! Writing `0` to the local node's `local` stops o2net and the heartbeat regions. Removing a node disconnects
//! it, and removing the local node stops o2net. The node manager requests these steps from the engine, as
//! `Effect`s.
//!
//! This file has the data, mkdir and rmdir. `attributes` has the reads and writes.

mod attributes;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;

pub(crate) use self::attributes::{ClusterFile, NodeFile};
pub use crate::address::Address;
use crate::effect::{Effect, Effects};
use crate::entry_name::Name;
use crate::error::Refusal;
pub use crate::fence::FenceMethod;
use crate::ids::{ItemId, NodeNum, NodeSet, RequestId};
use crate::kernel_version::KernelBehavior;
use crate::messages::net_log::Endpoint;

/// Longest name of a node, in bytes.
pub const NODE_NAME_MAX: usize = 64;

/// A node as configured so far.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Node {
    /// The node's configfs directory.
    pub id: ItemId,
    /// The node's name.
    pub name: Name,
    /// The node number. It can be set only once.
    pub num: Option<NodeNum>,
    /// The TCP port. It can be set only once.
    pub port: Option<u16>,
    /// The IPv4 address. It can be set only once.
    pub address: Option<Address>,
}

impl Node {
    /// Returns `None` if the node is not fully configured.
    pub(crate) fn endpoint(&self) -> Option<Endpoint> {
        Some(Endpoint {
            id: self.id,
            name: self.name.clone(),
            num: self.num?,
            address: self.address?,
            port: self.port?,
        })
    }
}

/// The configured cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cluster {
    /// The cluster's configfs directory.
    pub id: ItemId,
    /// The cluster's name.
    pub name: Name,
    /// Milliseconds without a whole message until a connection is idle.
    pub idle_timeout_ms: u32,
    /// Milliseconds without a whole message until a keepalive is sent.
    pub keepalive_delay_ms: u32,
    /// Milliseconds between two attempts to connect.
    pub reconnect_delay_ms: u32,
    /// How a node self-fences.
    pub fence_method: FenceMethod,
    nodes: BTreeMap<ItemId, Node>,
    /// The numbers of `nodes`, cached as a set because every heartbeat cycle reads it.
    numbers: NodeSet,
    by_num: BTreeMap<NodeNum, ItemId>,
    by_address: BTreeMap<Address, ItemId>,
    local: Option<ItemId>,
    /// The node and the request id of a pending write to the node's `local` attribute. The node
    /// becomes local once its address is bound. A bind result with another request id belongs to an earlier
    /// write and is ignored.
    starting: Option<(ItemId, RequestId)>,
    /// Whether the local node has been unset by a write of `0` to its `local` attribute. Depending on the
    /// emulated kernel version, no node can become local after that.
    had_local: bool,
}

impl Cluster {
    fn new(id: ItemId, name: Name, fence_method: FenceMethod) -> Self {
        Self {
            id,
            name,
            idle_timeout_ms: 30_000,
            keepalive_delay_ms: 2_000,
            reconnect_delay_ms: 2_000,
            fence_method,
            nodes: BTreeMap::new(),
            numbers: NodeSet::EMPTY,
            by_num: BTreeMap::new(),
            by_address: BTreeMap::new(),
            local: None,
            starting: None,
            had_local: false,
        }
    }

    /// All nodes, oldest first.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }

    /// The node with this number.
    pub fn node_by_num(&self, num: NodeNum) -> Option<&Node> {
        self.nodes.get(self.by_num.get(&num)?)
    }

    /// The node with this address.
    pub fn node_by_address(&self, address: Address) -> Option<&Node> {
        self.nodes.get(self.by_address.get(&address)?)
    }

    /// The node numbers that are in use.
    pub fn numbers(&self) -> &NodeSet {
        &self.numbers
    }

    /// The local node.
    pub fn local(&self) -> Option<&Node> {
        self.nodes.get(&self.local?)
    }

    /// Removes a node, and returns the number that it had.
    fn remove_node(&mut self, item: ItemId) -> Option<NodeNum> {
        let node = self.nodes.remove(&item)?;

        if let Some(num) = node.num {
            self.numbers.remove(num);
            self.by_num.remove(&num);
        }
        if let Some(address) = node.address {
            self.by_address.remove(&address);
        }

        node.num
    }

    /// The node that becomes the local one when its address has been bound.
    pub fn pending_local(&self) -> Option<&Node> {
        let (item, _) = self.starting?;
        self.nodes.get(&item)
    }
}

/// Clusters and nodes. At most one cluster at a time, as in the kernel.
#[derive(Debug, Default)]
pub struct NodeManager {
    cluster: Option<Cluster>,
    /// The number of peers that have a socket. The idle timeout and the keepalive delay cannot be changed
    /// while this is nonzero.
    connected_peers: u32,
    kernel: KernelBehavior,
    /// The `fence_method` of a new cluster. Only /sys/o2cb/fence_method changes it.
    initial_fence_method: FenceMethod,
}

impl NodeManager {
    pub(crate) fn new(kernel: KernelBehavior) -> Self {
        Self { kernel, ..Self::default() }
    }

    /// The fence method of the cluster, or of the next one.
    pub(crate) fn fence_method(&self) -> FenceMethod {
        self.cluster.as_ref().map_or(self.initial_fence_method, |cluster| cluster.fence_method)
    }

    /// Sets the fence method of the cluster and of all later ones.
    pub(crate) fn set_global_fence_method(&mut self, method: FenceMethod) {
        self.initial_fence_method = method;
        if let Some(cluster) = &mut self.cluster {
            cluster.fence_method = method;
        }
    }

    /// The behavior of the emulated kernel version. Heartbeat methods also get it from here.
    pub(crate) fn kernel(&self) -> KernelBehavior {
        self.kernel
    }

    /// The cluster, if there is one.
    pub fn cluster(&self) -> Option<&Cluster> {
        self.cluster.as_ref()
    }

    pub(crate) fn local_node(&self) -> Option<&Node> {
        self.cluster.as_ref()?.local()
    }

    /// The node whose configfs directory is `item`.
    pub fn node(&self, item: ItemId) -> Option<&Node> {
        self.cluster.as_ref()?.nodes.get(&item)
    }

    /// The node with this number.
    pub fn node_by_num(&self, num: NodeNum) -> Option<&Node> {
        self.cluster.as_ref()?.node_by_num(num)
    }

    /// The name of the node with this number, or a placeholder if no such node is configured.
    pub fn name_of(&self, num: NodeNum) -> Name {
        self.node_by_num(num).map_or_else(Name::unknown, |node| node.name.clone())
    }

    pub(crate) fn set_connected_peers(&mut self, peers: usize) {
        self.connected_peers = u32::try_from(peers).unwrap_or(u32::MAX);
    }

    /// mkdir of a cluster (`o2nm_cluster_group_make_group`).
    pub(crate) fn make_cluster(&mut self, id: ItemId, name: &Name) -> Result<(), Refusal> {
        if self.cluster.is_some() {
            return Err(Refusal::SecondCluster);
        }
        self.cluster = Some(Cluster::new(id, name.clone(), self.initial_fence_method));
        Ok(())
    }

    /// mkdir of a node (`o2nm_node_group_make_item`).
    pub(crate) fn make_node(&mut self, id: ItemId, name: &Name) -> Result<(), Refusal> {
        if name.as_bytes().len() > NODE_NAME_MAX {
            return Err(Refusal::NodeNameTooLong);
        }

        let cluster = self.cluster.as_mut().ok_or(Refusal::Gone)?;
        let node = Node { id, name: name.clone(), num: None, port: None, address: None };
        cluster.nodes.insert(id, node);
        Ok(())
    }

    /// rmdir of the cluster or of a node (`o2nm_cluster_group_drop_item`, `o2nm_node_group_drop_item`).
    pub(crate) fn drop_item(&mut self, item: ItemId, effects: &mut Effects) {
        let Some(cluster) = self.cluster.as_mut() else { return };

        if cluster.id == item {
            if cluster.local.is_some() {
                effects.push(Effect::StopListening);
            }
            self.cluster = None;
            return;
        }

        if let Some(num) = cluster.remove_node(item) {
            effects.push(Effect::NodeRemoved(num));
        }
        if cluster.local == Some(item) {
            cluster.local = None;
            effects.push(Effect::StopListening);
        }
    }
}
