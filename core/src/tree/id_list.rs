//! An ordered set of item ids.

use alloc::collections::VecDeque;
use core::ops::Range;

use crate::ids::ItemId;

/// Ids in ascending order, which is the order of creation. A new id is always the highest, so an insertion
/// only appends. This makes a sorted list cheaper than a B-tree.
///
/// A removed id leaves a tombstone, so that the cost of a removal does not grow with the length of the list.
/// Tombstones are dropped when they reach either end of the list, or when they outnumber the ids.
#[derive(Debug, Default)]
pub(super) struct IdList {
    slots: VecDeque<Slot>,
    /// The number of slots that are not tombstones.
    len: usize,
}

#[derive(Debug)]
struct Slot {
    id: ItemId,
    removed: bool,
}

impl Slot {
    fn live_id(&self) -> Option<ItemId> {
        (!self.removed).then_some(self.id)
    }
}

impl IdList {
    /// Adds an id that is higher than all others.
    pub(super) fn push(&mut self, id: ItemId) {
        debug_assert!(self.last() < Some(id));
        self.slots.push_back(Slot { id, removed: false });
        self.len += 1;
    }

    pub(super) fn remove(&mut self, id: ItemId) {
        let index = self.index_of(id);
        let Some(slot) = self.slots.get_mut(index).filter(|slot| slot.live_id() == Some(id)) else { return };
        slot.removed = true;
        self.len -= 1;

        while self.slots.back().is_some_and(|slot| slot.removed) {
            self.slots.pop_back();
        }
        while self.slots.front().is_some_and(|slot| slot.removed) {
            self.slots.pop_front();
        }

        if self.slots.len() > 2 * self.len {
            self.slots.retain(|slot| !slot.removed);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn first(&self) -> Option<ItemId> {
        self.slots.front()?.live_id()
    }

    pub(super) fn last(&self) -> Option<ItemId> {
        self.slots.back()?.live_id()
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = ItemId> {
        self.slots.iter().filter_map(Slot::live_id)
    }

    /// The ids within `bounds`, whose ends need not be in the list.
    pub(super) fn range(&self, bounds: Range<ItemId>) -> impl DoubleEndedIterator<Item = ItemId> {
        self.slots.range(self.index_of(bounds.start)..self.index_of(bounds.end)).filter_map(Slot::live_id)
    }

    /// The index of the first slot whose id is at least `id`.
    fn index_of(&self, id: ItemId) -> usize {
        if self.last() == Some(id) {
            return self.slots.len() - 1;
        }
        self.slots.partition_point(|slot| slot.id < id)
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;

    #[test]
    fn agrees_with_a_btree_set() {
        const COUNT: u64 = 101;
        // Each stride removes all ids, in a different order.
        for stride in [1, 2, 7, 50, COUNT - 1] {
            let mut list = IdList::default();
            let mut model = (0..COUNT).map(ItemId).collect::<BTreeSet<_>>();
            model.iter().for_each(|id| list.push(*id));
            for id in (1..=COUNT).map(|step| ItemId(step * stride % COUNT)).flat_map(|id| [id, id]) {
                list.remove(id);
                model.remove(&id);
                assert!(list.iter().eq(model.iter().copied()));
                assert!(list.range(ItemId(0)..id).eq(model.range(..id).copied()));
                assert!(list.range(id..ItemId(u64::MAX)).rev().eq(model.range(id..).rev().copied()));
                assert_eq!((list.first(), list.last()), (model.first().copied(), model.last().copied()));
                assert_eq!(list.len(), model.len());
                assert!(list.slots.len() <= 2 * list.len());
            }
        }
    }
}
