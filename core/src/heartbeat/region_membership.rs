//! The generic heartbeat layer, which tracks the regions and the nodes that are up in each. A method reports that a
//! node joined or left one region. The layer determines whether that was the node's first or last region.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound;
use core::time::Duration;

use crate::driver_interface::LiveNode;
use crate::entry_name::Name;
use crate::ids::{ItemId, NodeNum, NodeSet};
use crate::messages::node_event::{Cause, Edge, EventScope, NodeEdge, NodeName, RegionName};

/// A region (the kernel's word for a heartbeat resource).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Region {
    /// The region's configfs directory.
    pub id: ItemId,
    /// The region's unique name.
    pub name: Name,
    /// The event scope of its method, which is copied to [`NodeEdge::scope`].
    event_scope: EventScope,
    up: UpNodes,
}

impl Region {
    /// A region in which no node is up yet.
    pub(super) fn new(id: ItemId, name: Name, event_scope: EventScope) -> Self {
        Self { id, name, event_scope, up: UpNodes::default() }
    }

    /// The nodes that are up in the region.
    pub fn up(&self) -> &NodeSet {
        &self.up.nodes
    }

    /// The wall-clock time (since the epoch) at which a node came up in the region.
    pub fn up_since(&self, node: NodeNum) -> Option<Duration> {
        self.up.get(node).map(|member| member.since)
    }

    /// The nodes that are up in the region, sorted by number, each with its name and the wall-clock time when
    /// it joined.
    pub(crate) fn members(&self) -> impl ExactSizeIterator<Item = (NodeName, Duration)> {
        self.up.members.iter().map(|member| (member.node.clone(), member.since))
    }

    fn region_name(&self) -> RegionName {
        RegionName { id: self.id, name: self.name.clone() }
    }
}

/// The nodes that are up, either in one region or in any region.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct UpNodes {
    nodes: NodeSet,
    /// Sorted by node number.
    members: Vec<UpNode>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct UpNode {
    /// The node's name is copied when it joins, because the node's directory may be removed while it is up.
    node: NodeName,
    since: Duration,
    /// The number of regions in which the node is up. In a region's own `UpNodes`, it is always 1.
    regions: u32,
}

impl UpNodes {
    fn position(&self, num: NodeNum) -> Result<usize, usize> {
        self.members.binary_search_by_key(&num, |member| member.node.num)
    }

    fn get(&self, num: NodeNum) -> Option<&UpNode> {
        self.members.get(self.position(num).ok()?)
    }

    /// Returns true if the node was not up before.
    fn join(&mut self, node: &NodeName, at: Duration) -> bool {
        match self.position(node.num) {
            Ok(index) => self.members[index].regions += 1,
            Err(index) => self.members.insert(index, UpNode { node: node.clone(), since: at, regions: 1 }),
        }
        self.nodes.insert(node.num)
    }

    /// Returns the node's name and whether this was its last region, or `None` if the node was not up.
    fn leave(&mut self, num: NodeNum) -> Option<(Name, bool)> {
        let index = self.position(num).ok()?;
        let member = &mut self.members[index];
        if member.regions > 1 {
            member.regions -= 1;
            return Some((member.node.name.clone(), false));
        }
        self.nodes.remove(num);
        Some((self.members.remove(index).node.name, true))
    }
}

/// The regions, and the nodes that are up in any of them.
///
/// A method can only read the layer, because each change must cause an event. So no public function changes a layer or
/// creates one that could replace it:
///
/// ```compile_fail,E0277
/// fn forget_all_nodes(cx: uo2cb_core::heartbeat::Context<'_>) {
///     std::mem::take(cx.layer);
/// }
/// ```
#[derive(Debug)]
pub struct Layer {
    regions: BTreeMap<ItemId, Region>,
    names: BTreeMap<Name, ItemId>,
    live: UpNodes,
}

impl Layer {
    pub(super) fn new() -> Self {
        Self { regions: BTreeMap::new(), names: BTreeMap::new(), live: UpNodes::default() }
    }

    /// All regions, oldest first.
    pub fn regions(&self) -> impl Iterator<Item = &Region> {
        self.regions.values()
    }

    /// The regions created after `after`, or all regions for `None`, oldest first.
    pub(crate) fn regions_after(&self, after: Option<ItemId>) -> impl Iterator<Item = &Region> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.regions.range((from, Bound::Unbounded)).map(|(_, region)| region)
    }

    /// The region called `name`.
    pub fn by_name(&self, name: &[u8]) -> Option<&Region> {
        self.by_id(*self.names.get(name)?)
    }

    /// The region whose configfs directory is `id`.
    pub fn by_id(&self, id: ItemId) -> Option<&Region> {
        self.regions.get(&id)
    }

    /// The nodes that are up in `region`, or in any region for `None` (`fill_node_map`).
    pub fn fill_node_map(&self, region: Option<ItemId>) -> NodeSet {
        match region {
            None => self.live.nodes,
            Some(id) => self.by_id(id).map(|region| *region.up()).unwrap_or_default(),
        }
    }

    /// Whether the node is up in `region`, or in any region for `None` (`check_node_status`).
    pub fn check_node_status(&self, region: Option<ItemId>, node: NodeNum) -> bool {
        self.fill_node_map(region).contains(node)
    }

    /// The nodes to report as up to a new consumer. `held` is the consumer's region, or `None` if the
    /// consumer subscribes to all regions.
    ///
    /// Some methods, such as `disk`, send an up event only when a node joins its first region. If a node is
    /// already up in another region, it later joins `held` without an event. So for such a method, the result
    /// lists the nodes that are up in any region of the method.
    pub(crate) fn initial_node_map(&self, held: Option<ItemId>) -> Vec<LiveNode> {
        let mut up = Vec::new();
        let mut reports_nodes = false;
        let entry =
            |region, member: &UpNode| LiveNode { region, node: member.node.clone(), since: member.since };

        for region in self.regions().filter(|region| held.is_none_or(|held| held == region.id)) {
            match region.event_scope {
                EventScope::Regions => {
                    up.extend(region.up.members.iter().map(|member| entry(Some(region.id), member)));
                }
                EventScope::Nodes => reports_nodes = true,
            }
        }

        if reports_nodes {
            let mut nodes = NodeSet::default();
            for region in self.regions().filter(|region| region.event_scope == EventScope::Nodes) {
                nodes.extend(&region.up.nodes);
            }
            let live = self.live.members.iter().filter(|member| nodes.contains(member.node.num));
            up.extend(live.map(|member| entry(None, member)));
        }
        up
    }

    /// The wall-clock time (since the epoch) at which the node joined its first region.
    pub fn live_since(&self, node: NodeNum) -> Option<Duration> {
        self.live.get(node).map(|member| member.since)
    }

    /// Returns `None` if the node was already a member or the region does not exist.
    pub(super) fn join(
        &mut self,
        id: ItemId,
        node: NodeName,
        cause: Cause,
        at: Duration,
    ) -> Option<NodeEdge> {
        let region = self.regions.get_mut(&id)?;
        if region.up.nodes.contains(node.num) {
            return None;
        }

        region.up.join(&node, at);
        let is_first_region = self.live.join(&node, at);

        Some(NodeEdge {
            edge: Edge::Up,
            node,
            region: region.region_name(),
            is_first_or_last_region: is_first_region,
            scope: region.event_scope,
            cause,
            at,
        })
    }

    /// Returns `None` if the node was not a member.
    pub(super) fn leave(&mut self, id: ItemId, num: NodeNum, cause: Cause, at: Duration) -> Option<NodeEdge> {
        let region = self.regions.get_mut(&id)?;
        let (mut name, _) = region.up.leave(num)?;

        let mut is_last_region = false;
        if let Some((first_name, is_last)) = self.live.leave(num) {
            is_last_region = is_last;
            // Consumers know the node by the name in its up event, so use that name. The node's directory may
            // have been removed since that event.
            if region.event_scope == EventScope::Nodes {
                name = first_name;
            }
        }

        Some(NodeEdge {
            edge: Edge::Down,
            node: NodeName { num, name },
            region: region.region_name(),
            is_first_or_last_region: is_last_region,
            scope: region.event_scope,
            cause,
            at,
        })
    }

    pub(super) fn insert(&mut self, region: Region) {
        self.names.insert(region.name.clone(), region.id);
        self.regions.insert(region.id, region);
    }

    /// Removes a region. All nodes should have left it already. Any that remain are dropped without an event.
    pub(super) fn remove(&mut self, id: ItemId) {
        let Some(region) = self.regions.remove(&id) else { return };
        self.names.remove(&region.name);
        for num in region.up.nodes.iter() {
            self.live.leave(num);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::name;

    #[test]
    fn first_join_and_last_leave_change_overall_state() {
        let mut layer = Layer::new();
        for (id, scope) in [(1, EventScope::Nodes), (2, EventScope::Regions)] {
            let region = Region::new(ItemId(id), name(&alloc::format!("R{id}")), scope);
            layer.insert(region);
        }
        let num = NodeNum::new(3).unwrap();
        let node = || NodeName { num, name: name("n3") };
        let at = Duration::from_secs;

        let join = |layer: &mut Layer, id, secs| {
            layer.join(ItemId(id), node(), Cause::Beats, at(secs)).map(|edge| edge.is_first_or_last_region)
        };
        assert_eq!(join(&mut layer, 1, 10), Some(true));
        assert_eq!(join(&mut layer, 1, 11), None);
        assert_eq!(join(&mut layer, 2, 12), Some(false));
        assert_eq!(join(&mut layer, 9, 13), None);
        assert_eq!(layer.live_since(num), Some(at(10)));
        assert_eq!(layer.by_name(b"R2").and_then(|region| region.up_since(num)), Some(at(12)));

        let leave = |layer: &mut Layer, id| layer.leave(ItemId(id), num, Cause::Silent, at(20));
        assert_eq!(leave(&mut layer, 1).map(|edge| edge.is_first_or_last_region), Some(false));
        assert_eq!(leave(&mut layer, 1), None);
        assert!(layer.check_node_status(None, num));
        assert!(!layer.check_node_status(Some(ItemId(1)), num));
        assert_eq!(
            leave(&mut layer, 2).map(|edge| (edge.is_first_or_last_region, edge.node)),
            Some((true, node()))
        );
        assert!(layer.fill_node_map(None).is_empty());
    }

    #[test]
    fn removing_a_region_drops_its_members() {
        let mut layer = Layer::new();
        layer.insert(Region::new(ItemId(1), name("R"), EventScope::Nodes));
        let node = NodeName { num: NodeNum::new(0).unwrap(), name: name("n0") };
        layer.join(ItemId(1), node, Cause::Beats, Duration::ZERO);
        layer.remove(ItemId(1));
        assert!(layer.by_name(b"R").is_none());
        assert!(layer.fill_node_map(None).is_empty(), "{:?}", layer.fill_node_map(None));
    }
}
