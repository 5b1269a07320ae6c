//! The interface between a node and the kernel mirror, which is the crate `uo2cb-mirror`.
//!
//! The node starts a [`Mirror`] and calls its [`MirrorHandle`]. The mirror sees the node through a [`NodeHandle`].

use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};

use uo2cb_blockio::Device;
use uo2cb_core::heartbeat::Event;
use uo2cb_core::heartbeat::disk::Extent;
use uo2cb_core::{Engine, ItemId, Now, Refusal, View};
use uo2cb_protocol as protocol;

pub use crate::daemon::fence::self_fence_with_volume_in_use;
use crate::daemon::in_process_consumers::register;
pub use crate::daemon::log::Log;
pub use crate::daemon::monitor::{Call, CallHook, Next};
use crate::daemon::monitor::{Monitor, Stage, SubscriptionOptions};
use crate::daemon::threads::mark_node_thread;
pub use crate::daemon::threads::{ThreadKind, spawn};
pub use crate::error::{KERNEL_CLUSTER_DIR, errno};
use crate::setup::Cluster;
use crate::{Error, Node, Subscription, Tree};

/// Creates a cluster in the node's tree. The second argument is the name of the local node.
pub type ApplyCluster<'a> = &'a dyn Fn(&Cluster, &str) -> Result<(), Error>;

/// Passes a node's membership on to the host's OCFS2 file systems, until it is dropped.
pub trait Mirror: Sized {
    /// Runs before the node's trees are mounted. `reboots` says whether a self-fence may reboot the host.
    fn start(node: NodeHandle, apply: ApplyCluster<'_>, reboots: bool) -> io::Result<Self>;

    /// Runs when the configfs tree has been mounted on `dir`.
    fn on_mounted(&self, dir: &Path) -> io::Result<()>;
}

/// What the node's threads ask of a running mirror. None of these functions is called under the monitor's lock.
pub trait MirrorHandle: Send + Sync {
    /// The node must not stop while a mounted file system depends on it. In that case, returns a message that
    /// says so.
    fn stop_blocker(&self) -> Option<String>;

    /// Pins exactly those regions that mounted volumes need, so that their directories cannot be removed.
    fn pin_mounted_regions(&self);

    /// Blocks until a disk region may write its first heartbeat.
    fn before_heartbeat(&self, region: ItemId, device: &dyn Device, extent: &Extent) -> Result<(), Refusal>;

    /// Fills in the keys that describe the kernel.
    fn describe(&self, status: &mut protocol::Status);
}

/// The mirror of a program that does not link one.
#[derive(Debug)]
pub enum NoMirror {}

/// The node of this crate's own tests.
pub type NodeWithoutMirror = Node<NoMirror>;

impl Mirror for NoMirror {
    fn start(_: NodeHandle, _: ApplyCluster<'_>, _: bool) -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn on_mounted(&self, _: &Path) -> io::Result<()> {
        match *self {}
    }
}

/// The mirror's access to its node. All functions except [`log`](Self::log) and [`now`](Self::now) take the monitor's lock.
#[derive(Debug)]
pub struct NodeHandle(pub(crate) Arc<Monitor>);

impl NodeHandle {
    /// Makes the node call `handle`, and pass each call on its trees through `hook`.
    pub fn attach(&self, handle: Weak<dyn MirrorHandle>, hook: impl CallHook + 'static) {
        let _ = self.0.mirror.set(handle);
        self.0.hooks.attach(Stage::Mirror, hook);
    }

    /// The node's log.
    pub fn log(&self) -> &Log {
        &self.0.log
    }

    /// The time on the node's clocks.
    pub fn now(&self) -> Now {
        self.0.timestamp()
    }

    /// Calls `inspect` with the engine.
    pub fn read<T>(&self, inspect: impl FnOnce(&Engine) -> T) -> T {
        self.0.read(inspect)
    }

    /// The configfs tree.
    pub fn config(&self) -> Tree<'_> {
        Tree::new(&self.0, View::Config)
    }

    /// Sends a record to the log and to watching clients.
    pub fn publish(&self, record: &protocol::Note) {
        self.0.publish(record);
    }

    /// Calls `callback` for each event of each region, before all other consumers. When those get an event, they can rely
    /// on the kernel already knowing about it. A panic fences the node, because a failed mirror must not appear to be
    /// working.
    pub fn subscribe(
        &self,
        mut callback: impl FnMut(&Event) + Send + 'static,
    ) -> Result<Subscription, Error> {
        let options = SubscriptionOptions { priority: i32::MIN, each_region: true, ..Default::default() };
        register(&self.0, options, move |event| {
            mark_node_thread();
            callback(event);
        })
    }

    /// Pins a region until the result is dropped.
    pub fn pin(&self, region: &str) -> Result<Subscription, Error> {
        register(
            &self.0,
            SubscriptionOptions { region: Some(region.as_bytes()), ..Default::default() },
            |_| (),
        )
    }
}
