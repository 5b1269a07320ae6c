//! The thread that exchanges the presence markers of one volume between the disk and the state machine.
//!
//! With the kernel mirror, OCFS2 takes its membership from the uo2cb tree and ignores the volume's heartbeat area. The
//! daemons use that area to show each other which nodes may be using the volume.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use uo2cb_core::NodeNum;
use uo2cb_fast_clock::unix_now;
use uo2cb_node::device::ocfs2::Uuid;
use uo2cb_node::mirror::{ThreadKind, spawn};
use uo2cb_sys::escape::strip_errno;

use super::state::{Contents, DeviceUse, MarkerRead};
use super::synthetic_heartbeat::STEP;
use super::volume_device::{PERMANENT, VolumeDevice};
use super::{Shared, State, block_devices, configfs, uptime};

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
            device: None,
            claim: None,
            is_device_mounted: false,
            has_failed: false,
        };
        if let Err(error) = spawn("presence", ThreadKind::Monitor, move || presence.run()) {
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
    device: Option<VolumeDevice>,
    /// The exclusive open of `device` during a join.
    claim: Option<File>,
    /// Whether `device` is known to be the one that is mounted.
    is_device_mounted: bool,
    /// Whether the last exchange has failed.
    has_failed: bool,
}

impl Presence {
    fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let mut seen = shared.state.lock().wakeups;
        loop {
            self.update_claim();
            let writer = shared.state.lock().machine.marker_writer(&self.name);
            if let Some(local) = writer {
                if let Err(error) = self.exchange(local) {
                    self.report(&error);
                }
            }

            let mut state = shared.state.lock();
            shared.changed.notify_all();
            let interval = state.machine.marker_interval(&self.name);
            let Some(interval) = interval.filter(|_| !state.stopping || self.device.is_some()) else {
                if self.claim.is_some() {
                    continue;
                }
                state.presence_threads.remove(&self.name);
                return;
            };
            drop(state);
            shared.sleep(&mut seen, interval.max(MIN_INTERVAL));
        }
    }

    /// Another program may hold the device permanently, as a SCSI target does, so a failed claim is no error.
    fn update_claim(&mut self) {
        let mut state = self.shared.state.lock();
        let is_wanted =
            state.machine.must_claim(&self.name) && state.machine.marker_writer(&self.name).is_some();
        let device = self.device.as_ref().filter(|_| is_wanted);
        if device.is_some() == self.claim.is_some() {
            return;
        }
        state.machine.set_claimed(&self.name, true);
        drop(state);

        self.claim = device.and_then(|device| device.claim().ok());
        self.shared.state.lock().machine.set_claimed(&self.name, self.claim.is_some());
        self.shared.changed.notify_all();
    }

    /// Waits briefly for the search. Returns `None` if it continues.
    fn find_volume(&self) -> Option<Vec<String>> {
        let mut state = self.shared.state.lock();
        let is_searching = |state: &mut State| state.machine.find_volume(&self.name).is_none();
        self.shared.changed.wait_while_for(&mut state, is_searching, STEP);
        state.machine.find_volume(&self.name)
    }

    fn exchange(&mut self, local: NodeNum) -> io::Result<()> {
        if self.device.is_none() {
            let Some(devices) = self.find_volume() else { return Ok(()) };
            self.device = Some(VolumeDevice::choose(&devices, self.volume, local)?);
        }
        self.follow_mount(local)?;
        let Some(device) = &mut self.device else { return Ok(()) };

        let began = uptime();
        let markers = device.read()?;
        let read = MarkerRead { began, ended: uptime(), unix: unix_now(None), markers };
        let mut state = self.shared.state.lock();
        let task = state.machine.kernel_task();
        let marker = state.machine.markers_read(&self.name, &read);
        state.wakeups += u64::from(state.machine.kernel_task() != task);
        let to_probe = state.machine.nodes_to_probe(&self.name);
        drop(state);

        self.shared.close_gates();
        if let Some(marker) = marker {
            device.write(local, &marker)?;
        }
        self.has_failed = false;
        self.shared.state.lock().machine.set_disk_error(&self.name, None);

        for node in to_probe.iter() {
            let probe = configfs::probe_kernel(self.shared.cluster().as_ref(), node);
            self.shared.wake_after(|state| state.machine.probed(uptime(), &self.name, node, probe));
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

        for (device, listed) in block_devices::list()? {
            // Another volume's disk may hang.
            if listed.usage != DeviceUse::Mounted
                || self.shared.state.lock().machine.has_other_volume(&device, &self.name)
            {
                continue;
            }
            if matches!(block_devices::examine(&device), Contents::Volume(volume, _) if volume == self.name) {
                self.device = Some(VolumeDevice::choose(&[device], self.volume, local)?);
                self.is_device_mounted = true;
                break;
            }
        }
        Ok(())
    }

    fn report(&mut self, error: &io::Error) {
        let why = strip_errno(error);
        let mut state = self.shared.state.lock();
        let is_obstacle = state.machine.is_joining(&self.name);
        // A volume that has been detached gets no final marker.
        let is_detached = error.kind() == io::ErrorKind::NotFound && !is_obstacle;
        state.machine.set_disk_error(&self.name, Some(why.clone()));
        if error.kind() == PERMANENT || is_detached {
            state.machine.markers_failed(&self.name, why.clone());
        }
        let has_warning = state.machine.marker_failures().iter().any(|(name, _)| *name == self.name);
        drop(state);

        // Until the join and after the leave, the user must be able to replace a failed device.
        let is_joined = self.shared.mirrored.lock().contains_key(&self.name);
        self.device.take_if(|device| !is_joined || !device.is_attached());
        if !std::mem::replace(&mut self.has_failed, true) && !is_obstacle && !has_warning {
            self.shared.log().warn(&format!("region {}: cannot update this node's marker: {why}", self.name));
        }
    }
}
