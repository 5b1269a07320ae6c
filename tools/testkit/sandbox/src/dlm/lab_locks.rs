//! Keeps /dlm from granting a lock that another node may hold.
//!
//! The nodes of a lab record their locks as shared byte-range locks on one file. Each DLM lock has a range, in which
//! each node has one byte for holding it in any mode, and one for holding it exclusively. The kernel releases these
//! bytes when a sandbox exits. The locks of any other node are unknown, so none is granted while such a node is up.

use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::ops::Range;
use std::path::Path;

use uo2cb_sys::range_lock;

use super::dlmfs::Mode;

/// Exceeds the highest node number.
const NODE_BYTES: u64 = 256;
/// With this many bits of a name's hash, each range is within the largest file offset.
const HASH_BITS: u32 = 52;

/// The locks of one sandbox on a lab node.
pub(super) struct LabLocks {
    file: File,
    node: u64,
}

impl LabLocks {
    /// `dir` is the lab's runtime directory, and `node` the node's number in the lab.
    pub(super) fn open(dir: &Path, node: u8) -> io::Result<Self> {
        let file = File::options().read(true).append(true).create(true).open(dir.join("dlm-locks"))?;
        Ok(Self { file, node: node.into() })
    }

    /// Raises the mode of a lock. Returns false, and keeps `old`, if another node's mode conflicts.
    pub(super) fn try_raise(&self, lock: &Path, old: Option<Mode>, new: Mode) -> io::Result<bool> {
        // Record the lock before looking for others, so that two nodes cannot miss each other.
        for mode in [Mode::Shared, new] {
            range_lock::try_lock_shared(&self.file, bytes(lock, mode).start + self.node)?;
        }

        let others = bytes(lock, if new == Mode::Shared { Mode::Exclusive } else { Mode::Shared });
        let own = others.start + self.node;
        for range in [others.start..own, own + 1..others.end] {
            if range_lock::find(&self.file, range)?.is_some() {
                self.lower(lock, old);
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn lower(&self, lock: &Path, new: Option<Mode>) {
        for mode in [Mode::Exclusive, Mode::Shared].into_iter().filter(|mode| Some(*mode) > new) {
            range_lock::unlock(&self.file, bytes(lock, mode).start + self.node);
        }
    }
}

/// The bytes of the nodes that hold `lock` at least in `mode`.
fn bytes(lock: &Path, mode: Mode) -> Range<u64> {
    let mut hasher = DefaultHasher::new();
    lock.hash(&mut hasher);
    let start = ((hasher.finish() >> (u64::BITS - HASH_BITS)) * 2 + mode as u64) * NODE_BYTES;
    start..start + NODE_BYTES
}

#[cfg(test)]
mod tests {
    use Mode::{Exclusive, Shared};

    use super::*;

    #[test]
    fn only_modes_of_different_nodes_conflict() {
        let dir = tempfile::tempdir().unwrap();
        let [first, same_node, other] = [1, 1, 2].map(|node| LabLocks::open(dir.path(), node).unwrap());
        let lock = Path::new("R/lock");

        assert!(first.try_raise(lock, None, Exclusive).unwrap());
        assert!(!other.try_raise(lock, None, Shared).unwrap());
        assert!(other.try_raise(Path::new("S/lock"), None, Exclusive).unwrap());
        assert!(same_node.try_raise(lock, None, Exclusive).unwrap());

        same_node.lower(lock, None);
        first.lower(lock, Some(Shared));
        assert!(other.try_raise(lock, None, Shared).unwrap());
        assert!(!other.try_raise(lock, Some(Shared), Exclusive).unwrap());
        assert!(!first.try_raise(lock, Some(Shared), Exclusive).unwrap());

        first.lower(lock, None);
        assert!(other.try_raise(lock, Some(Shared), Exclusive).unwrap());
    }
}
