//! The registry of external consumers of heartbeat events, and the items that each consumer pins.

mod delivery;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry;
use alloc::vec::Vec;

pub(crate) use self::delivery::{Callback, Delivery, Scope, Step};
use crate::call_context::Call;
use crate::driver_interface::{LiveNode, Subscribe};
use crate::effect::{Effect, Effects};
use crate::error::Refusal;
use crate::ids::{ConsumerId, ItemId};
use crate::state_machines::StateMachines;
use crate::time::Now;
use crate::tree::Tree;

#[derive(Debug, Default)]
pub(crate) struct Consumers {
    pub(crate) delivery: Delivery,
    /// The items held by each consumer that subscribed to a single region.
    holds: BTreeMap<ConsumerId, Hold>,
    /// For each region, the number of consumers that hold it.
    holder_counts: BTreeMap<ItemId, u32>,
}

/// The region and the local node that a consumer holds. Both count as in use, as if a file system were
/// mounted on the region.
#[derive(Clone, Copy, Debug)]
struct Hold {
    region: ItemId,
    /// With global heartbeat, the disk method decides which regions to pin. Otherwise the hold pins `region`.
    is_global: bool,
    local: ItemId,
}

impl Consumers {
    /// Registers a consumer, and returns the nodes that are currently up. Later changes are delivered as
    /// events.
    pub(crate) fn subscribe(
        &mut self,
        subscribe: &Subscribe<'_>,
        tree: &mut Tree,
        machines: &mut StateMachines,
        effects: &mut Effects,
        now: Now,
    ) -> Result<Vec<LiveNode>, Refusal> {
        let Subscribe { consumer, edge, priority, ack_timeout, each_region, .. } = *subscribe;
        let region = match subscribe.region {
            Some(name) => Some(self.hold(consumer, name, tree, machines, effects, now)?),
            None => None,
        };

        let scope = match region {
            Some(region) => Scope::Region(region),
            None if each_region => Scope::EachRegion,
            None => Scope::Everything,
        };
        let first_event = self.delivery.next_event_number();
        self.delivery.register(Callback { consumer, scope, edge, priority, ack_timeout, first_event });

        Ok(machines.heartbeat.layer.initial_node_map(region))
    }

    /// Pins the local node and the regions for a consumer that subscribes to the region `name`.
    fn hold(
        &mut self,
        consumer: ConsumerId,
        name: &[u8],
        tree: &mut Tree,
        machines: &mut StateMachines,
        effects: &mut Effects,
        now: Now,
    ) -> Result<ItemId, Refusal> {
        let region = machines.heartbeat.layer.by_name(name).ok_or(Refusal::NoSuchRegion)?.id;
        let local = machines.nodes.local_node().ok_or(Refusal::NoLocalNode)?.id;

        // The region is pinned only briefly here, to check that it can be pinned.
        tree.depend(region)?;
        let pinned = tree.depend(local);
        tree.undepend(region);
        pinned?;

        let is_global = machines.heartbeat.is_global();
        if is_global {
            let (disk, cx) = machines.disk(Call::internal(now), effects);
            disk.hold(cx);
        } else {
            effects.push(Effect::Pin(region));
        }

        self.holds.insert(consumer, Hold { region, is_global, local });
        *self.holder_counts.entry(region).or_default() += 1;
        Ok(region)
    }

    pub(crate) fn unsubscribe(
        &mut self,
        consumer: ConsumerId,
        machines: &mut StateMachines,
        effects: &mut Effects,
        now: Now,
    ) {
        self.delivery.unregister(consumer);
        let Some(Hold { region, is_global, local }) = self.holds.remove(&consumer) else { return };

        effects.push(Effect::Unpin(local));
        if let Entry::Occupied(mut count) = self.holder_counts.entry(region) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }

        if is_global {
            let (disk, cx) = machines.disk(Call::internal(now), effects);
            disk.release(cx);
        } else {
            effects.push(Effect::Unpin(region));
        }
    }

    pub(crate) fn ids(&self) -> Vec<ConsumerId> {
        self.delivery.callbacks().iter().map(|callback| callback.consumer).collect()
    }

    /// The number of consumers that hold this region, whether or not the heartbeat method has pinned it.
    pub(crate) fn region_holders(&self, region: ItemId) -> u32 {
        self.holder_counts.get(&region).copied().unwrap_or(0)
    }

    pub(crate) fn total_holders(&self) -> usize {
        self.holds.len()
    }

    /// The number of consumers that hold `item`, which is a region or the local node.
    pub(crate) fn item_holders(&self, item: ItemId) -> usize {
        self.holds.values().filter(|hold| [hold.region, hold.local].contains(&item)).count()
    }
}
