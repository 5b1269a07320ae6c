//! The thread that exchanges the presence markers of one volume between the disk and the state machine.
//!
//! With the kernel mirror, OCFS2 takes its membership from the uo2cb tree and ignores the volume's heartbeat area. The
//! daemons use that area to show each other which nodes may be using the volume.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use uo2cb_core::NodeNum;
use uo2cb_core::mirror_state::MarkerRead;
use uo2cb_core::ocfs2::Uuid;
use uo2cb_sys::escape::strip_errno;
use uo2cb_sys::fast_clock::unix_now;

use super::volume_device::{self, VolumeDevice};
use super::{Shared, configfs, uptime};
use crate::daemon::threads::{self, ThreadKind};

/// How often to repeat an exclusive open. A mount attempt that fails holds the device briefly.
const CLAIM_INTERVAL: Duration = Duration::from_millis(20);
/// Keeps a disk that loses writes from causing a busy loop.
const MIN_INTERVAL: Duration = Duration::from_millis(5);

impl Shared {
    /// Starts the thread of a region, if the region needs one and has none.
    pub(super) fn start_presence_thread(self: &Arc<Self>, name: &str) {
        let Ok(volume) = name.parse() else { return };
        let mut state = self.state.lock();
        if state.machine.marker_interval(name).is_none() || !state.presence_threads.insert(name.to_owned()) {
            return;
        }
        drop(state);

        let presence = Presence {
            shared: Arc::clone(self),
            name: name.to_owned(),
            volume,
            paths: Vec::new(),
            device: None,
            is_device_mounted: false,
            claims: Vec::new(),
            has_failed: false,
        };
        if let Err(error) = threads::spawn("presence", ThreadKind::Ordinary, move || presence.run()) {
            self.wake_after(|state| {
                state.presence_threads.remove(name);
                state.machine.markers_failed(name, strip_errno(&error));
            });
        }
    }
}

struct Presence {
    shared: Arc<Shared>,
    name: String,
    volume: Uuid,
    /// All devices on which the volume was found.
    paths: Vec<PathBuf>,
    device: Option<VolumeDevice>,
    /// Whether `device` is known to be the one that is mounted.
    is_device_mounted: bool,
    /// Exclusive opens of `paths`, which make a mount fail with EBUSY.
    claims: Vec<File>,
    /// Whether the last exchange has failed.
    has_failed: bool,
}

impl Presence {
    fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let mut seen = shared.state.lock().wakeups;
        loop {
            self.block_mount_if_needed();
            let writer = shared.state.lock().machine.marker_writer(&self.name);
            match writer {
                Some(local) => {
                    let result = self.exchange(local);
                    self.report(result);
                }
                None => self.device = None,
            }
            self.block_mount_if_needed();

            let mut state = shared.state.lock();
            shared.changed.notify_all();
            let Some(interval) = state.machine.marker_interval(&self.name) else {
                state.presence_threads.remove(&self.name);
                state.blocked_mounts.remove(&self.name);
                return;
            };
            drop(state);
            self.sleep(&mut seen, interval.max(MIN_INTERVAL));
        }
    }

    /// Like [`Shared::sleep`], but keeps the claims up to date meanwhile.
    fn sleep(&mut self, seen: &mut u64, time: Duration) {
        let deadline = uptime() + time;
        while let Some(mut remaining) = deadline.checked_sub(uptime()) {
            let mut state = self.shared.state.lock();
            if std::mem::replace(seen, state.wakeups) != state.wakeups {
                return;
            }

            let must_block = state.machine.must_block_mount(&self.name);
            if self.claims.len() != if must_block { self.paths.len() } else { 0 } {
                remaining = remaining.min(CLAIM_INTERVAL);
            }
            self.shared.changed.wait_for(&mut state, remaining);
            drop(state);
            self.block_mount_if_needed();
        }
    }

    fn exchange(&mut self, local: NodeNum) -> io::Result<()> {
        self.follow_mount(local)?;
        let device = match &self.device {
            Some(device) => device,
            None => {
                self.paths = volume_device::find(self.volume)?;
                self.claims.clear();
                self.block_mount_if_needed();
                self.device.insert(VolumeDevice::choose(&self.paths, self.volume, local)?)
            }
        };

        let began = uptime();
        let markers = device.read()?;
        let read = MarkerRead { began, ended: uptime(), unix: unix_now(None), markers };
        let mut state = self.shared.state.lock();
        let task = state.machine.kernel_task();
        let writes = state.machine.markers_read(&self.name, &read);
        state.wakeups += u64::from(state.machine.kernel_task() != task);
        let to_probe = state.machine.nodes_to_probe(&self.name);
        drop(state);

        for (node, marker) in writes {
            device.write(node, &marker)?;
        }
        for node in to_probe.iter() {
            let began = uptime();
            let probe = configfs::probe_kernel(self.shared.cluster().as_ref(), node);
            self.shared.wake_after(|state| state.machine.probed(began, &self.name, node, probe));
        }
        Ok(())
    }

    /// Moves the markers to the device that is mounted, which may have been attached after the join.
    fn follow_mount(&mut self, local: NodeNum) -> io::Result<()> {
        if !self.shared.stack.has_lock_domain(&self.name) {
            self.is_device_mounted = false;
            return Ok(());
        }
        if self.is_device_mounted || self.device.as_ref().is_some_and(VolumeDevice::is_mounted) {
            self.is_device_mounted = true;
            return Ok(());
        }

        if let Some(path) = volume_device::find_mounted(self.volume) {
            self.device = Some(VolumeDevice::choose(&[path], self.volume, local)?);
            self.is_device_mounted = true;
        }
        Ok(())
    }

    fn report(&mut self, result: io::Result<()>) {
        let had_failed = std::mem::replace(&mut self.has_failed, result.is_err());
        let Err(error) = result else { return };

        let why = strip_errno(&error);
        let mut state = self.shared.state.lock();
        let has_join_failed = state.machine.markers_failed(&self.name, why.clone());
        let is_retried = state.machine.marker_writer(&self.name).is_some();
        drop(state);

        if !is_retried {
            self.device = None;
        }
        if !had_failed && !has_join_failed {
            self.shared.log().warn(&format!("region {}: cannot update this node's marker: {why}", self.name));
        }
    }

    fn block_mount_if_needed(&mut self) {
        let must_block = self.shared.state.lock().machine.must_block_mount(&self.name);
        if !must_block {
            self.claims.clear();
        } else if self.claims.len() < self.paths.len() {
            // A device that is already claimed, by this thread or by another program, cannot be mounted either.
            self.claims.extend(self.paths.iter().filter_map(|path| volume_device::claim(path).ok()));
        }

        let has_searched = !self.paths.is_empty() || self.device.is_some() || self.has_failed;
        let blocked = &mut self.shared.state.lock().blocked_mounts;
        let has_changed = if must_block && has_searched {
            blocked.insert(self.name.clone())
        } else {
            blocked.remove(&self.name)
        };
        if has_changed {
            self.shared.changed.notify_all();
        }
    }
}
