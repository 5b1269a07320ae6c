//! A hash map for the tree's lookups by id and by name. The `alloc` crate provides no hash map.

use alloc::vec::Vec;
use core::borrow::Borrow;
use core::hash::{Hash, Hasher};
use core::{iter, mem};

/// The number of slots after the first insertion.
const MIN_SLOTS: usize = 8;

/// A hash map with linear probing. It has no iterator, so no behavior can depend on the order of its slots.
///
/// The hash function has no secret key, so a user could choose names that collide. This is acceptable,
/// because collisions only slow down calls. Also, only users who may configure the cluster can create names.
#[derive(Debug)]
pub(super) struct HashMap<K, V> {
    /// The length is zero or a power of two, and at least half of the slots are empty. The search for a key
    /// starts at its home slot, which the hash selects. No empty slot lies between the home slot and the key.
    slots: Vec<Option<(K, V)>>,
    len: usize,
}

impl<K, V> Default for HashMap<K, V> {
    fn default() -> Self {
        Self { slots: Vec::new(), len: 0 }
    }
}

impl<K: Hash + Eq, V> HashMap<K, V> {
    #[inline]
    pub(super) fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.slots.get(self.probe(key))?.as_ref().map(|(_, value)| value)
    }

    #[inline]
    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let index = self.probe(key);
        self.slots.get_mut(index)?.as_mut().map(|(_, value)| value)
    }

    /// Adds a key, or replaces its value.
    pub(super) fn insert(&mut self, key: K, value: V) {
        if 2 * self.len >= self.slots.len() {
            self.resize(MIN_SLOTS.max(2 * self.slots.len()));
        }

        let index = self.probe(&key);
        let previous = self.slots[index].replace((key, value));
        if previous.is_none() {
            self.len += 1;
        }
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let mut index = self.probe(key);
        let (_, value) = self.slots.get_mut(index)?.take()?;
        self.len -= 1;

        // The new gap may separate the following keys from their home slots, so insert them again.
        loop {
            index = self.next_slot(index);
            let Some(entry) = self.slots[index].take() else { return Some(value) };
            self.place(entry);
        }
    }

    /// Returns the slot that holds `key`, or else the empty slot in which `key` belongs. Returns 0 if there
    /// are no slots.
    #[inline]
    fn probe<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        let mut hasher = FibonacciHasher(0);
        key.hash(&mut hasher);

        // The home slot comes from the high bits of the hash, which are mixed best.
        let mut index = ((u128::from(hasher.finish()) * self.slots.len() as u128) >> u64::BITS) as usize;
        while matches!(self.slots.get(index), Some(Some((other, _))) if other.borrow() != key) {
            index = self.next_slot(index);
        }
        index
    }

    fn next_slot(&self, index: usize) -> usize {
        (index + 1) & (self.slots.len() - 1)
    }

    /// Stores an entry in its slot, without updating `len`.
    fn place(&mut self, entry: (K, V)) {
        let index = self.probe(&entry.0);
        self.slots[index] = Some(entry);
    }

    #[cold]
    fn resize(&mut self, slots: usize) {
        let old = mem::replace(&mut self.slots, iter::repeat_with(|| None).take(slots).collect());
        for entry in old.into_iter().flatten() {
            self.place(entry);
        }
    }
}

/// Multiplies by 2^64 divided by the golden ratio, which spreads consecutive ids evenly.
struct FibonacciHasher(u64);

impl Hasher for FibonacciHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = (self.0 ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::format;

    use super::*;

    #[test]
    fn agrees_with_a_btree_map() {
        for keys in [3, 9, 40, 500] {
            let mut map = HashMap::default();
            let mut model = BTreeMap::new();
            let mut random = 1u64;
            for step in 0..20_000 {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                let key = format!("n{}", (random >> 33) % keys);
                assert_eq!(map.get(key.as_str()), model.get(&key));
                assert_eq!(map.get_mut(&key), model.get_mut(&key));
                if random >> 63 == 0 {
                    assert_eq!(map.remove(&key), model.remove(&key));
                } else {
                    map.insert(key.clone(), step);
                    model.insert(key, step);
                }
                assert_eq!(map.len, model.len());
            }
        }
    }

    /// The length of the longest run of occupied slots, which bounds the cost of every operation.
    fn longest_run<K: Hash + Eq>(keys: impl Iterator<Item = K>) -> usize {
        let mut map = HashMap::default();
        keys.for_each(|key| map.insert(key, ()));
        map.slots.split(Option::is_none).map(<[_]>::len).max().unwrap()
    }

    #[test]
    fn ids_and_numbered_names_do_not_cluster() {
        for step in [1, 2, 3, 256] {
            assert!(longest_run((0..100_000u64).map(|id| id * step)) < 64, "step {step}");
        }
        assert!(longest_run((0..100_000).map(|number| format!("node{number}").into_bytes())) < 64);
        assert!(longest_run((0..100_000).map(|number| format!("{number:032X}").into_bytes())) < 64);
    }
}
