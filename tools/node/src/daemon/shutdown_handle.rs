//! A handle with which signal handlers and other threads control a node. It can request a shutdown, detach
//! the mounts of a node that does not stop, and reopen the log.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};
use parking_lot::Mutex;
use uo2cb_fusefs::MountHandle;

use super::log::{Log, WeakLog};

/// Requests the shutdown of a node; see [`Node::wait`](crate::Node::wait).
#[derive(Clone, Debug)]
pub struct ShutdownHandle {
    sender: Sender<String>,
    requests: Receiver<String>,
    mounts: Arc<Mutex<Vec<MountHandle>>>,
    deferred: Arc<AtomicBool>,
    log: Arc<OnceLock<WeakLog>>,
    unasked_reason: Arc<OnceLock<String>>,
}

impl Default for ShutdownHandle {
    fn default() -> Self {
        let (sender, requests) = bounded(16);
        Self {
            sender,
            requests,
            mounts: Arc::default(),
            deferred: Arc::default(),
            log: Arc::default(),
            unasked_reason: Arc::default(),
        }
    }
}

impl ShutdownHandle {
    /// Requests a shutdown. `why` is logged, but only for the first request. Never blocks.
    pub fn stop(&self, why: impl Into<String>) {
        let _ = self.sender.try_send(why.into());
    }

    /// Like [`stop`](Self::stop), for a shutdown that no user has asked for. Later commands then give the reason.
    #[doc(hidden)]
    pub fn stop_unasked(&self, why: String) {
        let _ = self.unasked_reason.set(why.clone());
        self.stop(why);
    }

    pub(super) fn unasked_reason(&self) -> Option<&String> {
        self.unasked_reason.get()
    }

    /// Whether a shutdown has been requested and the node has not reacted yet.
    pub fn is_requested(&self) -> bool {
        !self.requests.is_empty()
    }

    /// Whether a requested shutdown is deferred until the kernel's OCFS2 volumes have been unmounted.
    pub fn is_deferred(&self) -> bool {
        self.deferred.load(Ordering::Relaxed)
    }

    pub(super) fn mark_deferred(&self) {
        self.deferred.store(true, Ordering::Relaxed);
    }

    /// Unmounts the node's trees, even if the node is unresponsive. Use this in a process that is about to
    /// exit. Each internal wait takes at most `timeout`.
    pub fn detach(&self, timeout: Duration) {
        let Some(mounts) = self.mounts.try_lock_for(timeout).map(|mounts| mounts.clone()) else { return };
        // Ignore failures, because the process is about to exit.
        let _ = uo2cb_sys::hang_detection::run_with_timeout(timeout, move || {
            for mount in mounts {
                let _ = mount.unmount();
            }
        });
    }

    /// If the node's log is a file, switches it to the file that is now at `path`, as logrotate requires. If
    /// that file cannot be opened, logging continues in the old file with a warning. Never blocks.
    pub fn reopen_log(&self, path: impl Into<PathBuf>) {
        if let Some(log) = self.log.get() {
            log.reopen(path.into());
        }
    }

    pub(super) fn set_log(&self, log: &Log) {
        let _ = self.log.set(log.downgrade());
    }

    pub(super) fn add_mount(&self, mount: MountHandle) {
        self.mounts.lock().push(mount);
    }

    /// The channel that receives the reason of each shutdown request. It is never closed, because `self` also
    /// holds a sender.
    pub(super) fn requests(&self) -> &Receiver<String> {
        &self.requests
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use uo2cb_test_support::poll::until;

    use super::*;
    use crate::mirror::{MirrorHandle, NodeWithoutMirror as Node};

    /// A fake kernel mirror with one volume. The flag is true while that volume is mounted.
    struct Volume(AtomicBool);

    impl MirrorHandle for Volume {
        fn stop_blocker(&self) -> Option<String> {
            self.0.load(Ordering::SeqCst).then(|| "a volume is mounted".into())
        }

        fn pin_mounted_regions(&self) {}

        fn before_heartbeat(
            &self,
            _: uo2cb_core::ItemId,
            _: &dyn uo2cb_blockio::Device,
            _: &uo2cb_core::heartbeat::disk::Extent,
        ) -> Result<(), uo2cb_core::Refusal> {
            Ok(())
        }

        fn describe(&self, _: &mut uo2cb_protocol::Status) {}
    }

    #[test]
    fn stop_is_deferred_until_the_last_volume_is_unmounted() {
        let node = Node::builder().user_heartbeat().start().unwrap();
        let volume = Arc::new(Volume(AtomicBool::new(true)));
        let mirror: Arc<dyn MirrorHandle> = volume.clone();
        assert!(node.monitor().mirror.set(Arc::downgrade(&mirror)).is_ok());
        let stopper = node.shutdown_handle();
        let finisher = thread::spawn(move || node.finish());
        stopper.stop("a signal");
        until("the stop is deferred", || stopper.is_deferred());
        assert!(!finisher.is_finished());
        volume.0.store(false, Ordering::SeqCst);
        finisher.join().unwrap();
    }
}
