//! A copy of the local node's identity for use during a self-fence. The copy is kept outside the monitor,
//! because a crashed or hung thread may hold the monitor's lock.

use std::panic::RefUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use uo2cb_core::{FenceMethod, LocalNode, Name, NodeNum};

/// How long a fence waits for the lock while another thread is updating the names.
const LOCK_TIMEOUT: Duration = Duration::from_millis(20);

/// The local node's identity and state after the engine's most recent input.
#[derive(Debug, Default)]
pub(crate) struct NodeIdentity {
    /// Whether the node is up in a region, so that other nodes may depend on it.
    up: AtomicBool,
    panic: AtomicBool,
    names: Mutex<Names>,
}

/// The cluster name, the local node's name and its number. Each is empty if it is not configured.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Names {
    pub(crate) cluster: Vec<u8>,
    pub(crate) node: Vec<u8>,
    pub(crate) num: Option<u8>,
}

/// This is sound because no thread panics while holding the lock.
impl RefUnwindSafe for NodeIdentity {}

impl NodeIdentity {
    /// Called under the monitor's lock.
    pub(crate) fn update(&self, own: LocalNode<'_>) {
        self.update_flags(own);
        let cluster = own.cluster.map(|name| name.as_bytes()).unwrap_or_default();
        let node = own.node.map(|name| name.as_bytes()).unwrap_or_default();
        let num = own.num.map(|num| num.get());
        let mut names = self.names.lock();
        if names.cluster != cluster || names.node != node || names.num != num {
            *names = Names { cluster: cluster.to_vec(), node: node.to_vec(), num };
        }
    }

    fn update_flags(&self, own: LocalNode<'_>) {
        self.up.store(own.up, Ordering::Relaxed);
        self.panic.store(own.fence_method == FenceMethod::Panic, Ordering::Relaxed);
    }

    pub(crate) fn up(&self) -> bool {
        self.up.load(Ordering::Relaxed)
    }

    pub(crate) fn method(&self) -> FenceMethod {
        if self.panic.load(Ordering::Relaxed) { FenceMethod::Panic } else { FenceMethod::Reset }
    }

    pub(crate) fn names(&self) -> Names {
        self.names.try_lock_for(LOCK_TIMEOUT).map(|names| names.clone()).unwrap_or_default()
    }
}

/// Updates a [`NodeIdentity`] after every input, and takes its lock only when the names have changed.
pub(crate) struct IdentityUpdater {
    identity: Arc<NodeIdentity>,
    cluster: Option<Name>,
    node: Option<Name>,
    num: Option<NodeNum>,
}

impl IdentityUpdater {
    /// `identity` must not have been updated yet.
    pub(crate) fn new(identity: Arc<NodeIdentity>) -> Self {
        Self { identity, cluster: None, node: None, num: None }
    }

    pub(crate) fn update(&mut self, own: LocalNode<'_>) {
        let is_same = |old: &Option<Name>, new: Option<&Name>| match (old, new) {
            (Some(old), Some(new)) => old.ptr_eq(new),
            _ => old.is_none() && new.is_none(),
        };
        if is_same(&self.cluster, own.cluster) && is_same(&self.node, own.node) && self.num == own.num {
            return self.identity.update_flags(own);
        }
        self.cluster = own.cluster.cloned();
        self.node = own.node.cloned();
        self.num = own.num;
        self.identity.update(own);
    }
}
