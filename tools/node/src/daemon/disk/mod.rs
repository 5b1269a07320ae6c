//! The monitor's interface to the heartbeat disks. Requests are queued here and executed by the [`io_threads`].
//! The requests that the monitor queues in one critical section reach each thread as one batch.
//! Functions that are called under the monitor's lock never block.

mod close;
mod fault_injection;
mod io;
mod io_threads;
mod open;
mod open_queue;
mod region_overlap;
mod region_pid;
pub(crate) mod region_pid_proxy;

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::sync::{Arc, Once, Weak};

use close::Closer;
use crossbeam_channel::Sender;
use fault_injection::DiskFaults;
pub(crate) use io::DiskEvents;
use io::DiskJob;
use io_threads::{IoThread, IoThreads};
use parking_lot::Mutex;
use region_overlap::{Claim, Claims};
use region_pid::{PidRead, Task};
use uo2cb_blockio::{Device, Faulty, Kind, Script};
use uo2cb_core::heartbeat::disk::{DiskInfo, DiskRequest, DiskResult, Extent, OpenRequest};
use uo2cb_core::nodeman::{Cluster, Node};
use uo2cb_core::{Engine, Errno, ItemId, Refusal};
use uo2cb_fusefs::Respond;
use uo2cb_sys::loop_device;

use super::failpoint;
use super::fast_clock_activity::Activity;
use super::log::Log;
use super::threads::{self, ThreadKind};
use crate::daemon_config::NodeConfig;
use crate::device::clock_claim;
use crate::device::generation_lock::{GenerationLock, Generations};
use crate::error::errno;

/// A region's device and the reservation that keeps other regions out of its slots.
struct RegionDisk {
    device: Weak<dyn Device>,
    _claim: Arc<Claim>,
    generation_lock: Option<GenerationLock>,
    /// Forwards each read of the `pid` attribute to the region's [task](region_pid), which is the thread
    /// `o2hb-REGION`. That thread exits when this sender is dropped.
    task: Sender<PidRead>,
    thread: Arc<IoThread>,
}

pub(crate) struct Disks {
    config: NodeConfig,
    disk_faults: DiskFaults,
    log: Log,
    activity: Option<Arc<Activity>>,
    events: Weak<dyn DiskEvents>,
    io: IoThreads,
    /// No thread blocks while it holds this lock.
    devices: Mutex<BTreeMap<ItemId, RegionDisk>>,
    claims: Claims,
    first_open: Once,
    /// Locked by threads that open a device, and never under the monitor's lock.
    running: Mutex<Option<DiskThreads>>,
}

/// What is started for the first disk and shared by all disks.
struct DiskThreads {
    closer: Closer,
    generations: Generations,
}

impl Disks {
    pub(crate) fn new(
        config: NodeConfig,
        log: Log,
        activity: Option<Arc<Activity>>,
        events: Weak<dyn DiskEvents>,
    ) -> Self {
        let io = IoThreads::new(Weak::clone(&events), log.clone());
        let disk_faults = DiskFaults::new(&config);
        Self {
            config,
            disk_faults,
            log,
            activity,
            events,
            io,
            devices: Mutex::default(),
            claims: Claims::default(),
            first_open: Once::new(),
            running: Mutex::default(),
        }
    }

    /// Starts a request. Its result goes to [`DiskEvents`].
    pub(crate) fn request(self: &Arc<Self>, disk: ItemId, request: DiskRequest) {
        let track = |record: fn(&Activity, ItemId)| {
            if let Some(activity) = &self.activity {
                record(activity, disk);
            }
        };

        match request {
            DiskRequest::Open(open_request) => {
                track(Activity::disk_opening);
                let disks = Arc::clone(self);
                threads::after_unlock(move || disks.open(disk, open_request));
            }
            DiskRequest::Slots(op, access) => {
                track(Activity::disk_request_queued);
                // Only `stop` removes a disk that the engine has not closed.
                if let Some(region) = self.devices.lock().get(&disk) {
                    self.io.push(&region.thread, disk, DiskJob::Slots(op, access));
                }
            }
            DiskRequest::Close => {
                track(Activity::disk_closed);
                let region = self.devices.lock().remove(&disk);
                if let Some(region) = region {
                    self.io.push(&region.thread, disk, DiskJob::Close);
                }
            }
        }
    }

    /// Opens a device on a new thread, because open(2) may block indefinitely. The thread then lives on as
    /// the region's `o2hb-REGION` thread (see `region_pid`).
    fn open(self: &Arc<Self>, disk: ItemId, request: OpenRequest) {
        let disks = Arc::clone(self);
        let work = move || {
            failpoint::hit("open");
            let Some(events) = disks.events.upgrade() else { return };
            let (task, queue) =
                Task::new(&request.region, disks.config.runtime_dir().map(PathBuf::from), disks.log.clone());
            let opened = disks.open_blocking(disk, &request, queue);
            task.rename_thread();
            events.disk_event(disk, DiskResult::Opened(opened));
            // Drop these references, so that this thread does not keep the node alive.
            drop((events, disks));
            task.run();
        };

        let Err(error) = threads::spawn("open", ThreadKind::Monitor, work) else { return };
        if let Some(events) = self.events.upgrade() {
            events.disk_event(disk, DiskResult::Opened(Err(Refusal::System(errno(&error)))));
        }
    }

    fn open_blocking(
        &self,
        disk: ItemId,
        request: &OpenRequest,
        task: Sender<PidRead>,
    ) -> Result<DiskInfo, Refusal> {
        let (device, _opening) = open::device(request, self.config.block_devices_only, &self.log)?;
        open::check_volume_uuid(&*device, &request.region)?;
        self.events.upgrade().ok_or(Refusal::ShuttingDown)?.before_heartbeat(
            disk,
            &*device,
            &request.extent,
        )?;

        let generation = open::generation()?;
        let claim = self.claims.claim(disk, &request.extent, &*device, generation)?;
        self.claim_for_clock(&*device, &request.extent, generation)?;

        if let Some(script) = self.disk_faults.script() {
            let line = format!("{}: injecting faults: {script}", open::name(device.info()));
            self.log.event("fault", &script.to_string(), &line);
        }
        let device =
            self.disk_faults.wrap(device, self.activity.as_ref().map(|activity| activity.fault_clock(disk)));
        let (device, generation_lock) = self
            .with_running(|running| (running.closer.wrap(device), running.generations.lock(generation)))
            .map_err(Refusal::System)?;
        let thread = self.io.thread_for(&*device).map_err(Refusal::System)?;
        self.log.info(&format!(
            "{}: disk I/O uses {}",
            open::name(device.info()),
            thread.describe_method(&*device)
        ));

        self.first_open.call_once(|| {
            if let Some(line) = threads::enable_realtime() {
                self.log.info(&line);
            }
        });

        let id = threads::thread_id();
        let info = open::info(device.info(), generation, id);
        let region =
            RegionDisk { device: Arc::downgrade(&device), _claim: claim, generation_lock, task, thread };
        self.io.push(&region.thread, disk, DiskJob::Add(request.extent, device, id));
        self.devices.lock().insert(disk, region);
        Ok(info)
    }

    /// Reserves the device for nodes on this node's clock. Fails if nodes on a different clock use it. On a
    /// fast clock, accepts only regular files and private loop devices, because other users of any other
    /// device could go undetected.
    fn claim_for_clock(&self, device: &dyn Device, extent: &Extent, generation: u64) -> Result<(), Refusal> {
        let Some(file) = device.descriptor() else { return Ok(()) };
        let Some(activity) = &self.activity else { return clock_claim::claim(file, None) };
        let is_private = || self.config.has_private_loop_devices() && loop_device::is_loop_device(file);
        if device.info().kind != Kind::File && !is_private() {
            return Err(Refusal::FastClockDevice);
        }
        clock_claim::claim(file, Some(activity.clock()))?;
        activity.clock().add_generation(generation);
        clock_claim::check_heartbeats(device, extent, activity.clock())
    }

    /// Starts the disk threads early, so that opening a disk cannot fail later for lack of threads,
    /// descriptors or memory.
    pub(crate) fn prepare(&self) -> std::io::Result<()> {
        self.with_running(|_| ()).map_err(|errno| std::io::Error::from_raw_os_error(errno.0))
    }

    fn with_running<T>(&self, work: impl FnOnce(&DiskThreads) -> T) -> Result<T, Errno> {
        match &mut *self.running.lock() {
            Some(running) => Ok(work(running)),
            unstarted => Ok(work(unstarted.insert(self.start()?))),
        }
    }

    fn start(&self) -> Result<DiskThreads, Errno> {
        let closer = Closer::start().map_err(|error| errno(&error))?;
        self.io.start_spare()?;
        Ok(DiskThreads { closer, generations: Generations::new() })
    }

    /// Replaces the injected faults, and logs `text` as their description. Returns false if the node was not
    /// started with changeable faults.
    pub(crate) fn change_faults(&self, script: Script, text: &str) -> bool {
        let changed = self.disk_faults.change(script);
        if changed {
            self.log.event("fault", text, &format!("injected disk faults set to: {text}"));
        }
        changed
    }

    /// Removes the injected faults from the disks that are open, which releases their hung requests.
    pub(crate) fn release_faults(&self) {
        self.disk_faults.for_each(|disk| disk.change(Script::default()));
    }

    /// Gives the disks that are opened from now on the faults that the node was started with.
    pub(crate) fn restore_faults(&self) {
        self.disk_faults.set_for_new_disks(self.config.disk_fault.clone());
    }

    /// After the fast clock has jumped, ends the injected delays whose time is now up.
    pub(crate) fn clock_jumped(&self) {
        self.disk_faults.for_each(Faulty::clock_jumped);
    }

    /// Stops all further I/O, including requests that an injected fault has blocked. Does not wait.
    pub(crate) fn cut_off(&self) {
        self.io.close();
        self.disk_faults.for_each(Faulty::disconnect);
    }

    /// See [`Device::place`].
    pub(crate) fn device_path(&self, disk: ItemId) -> Option<PathBuf> {
        let device = self.devices.lock().get(&disk)?.device.upgrade();
        // Even if this is the last reference, dropping it does not block on close(2); see `Closer`.
        device?.place()
    }

    pub(crate) fn is_direct(&self, disk: ItemId) -> Option<bool> {
        let device = self.devices.lock().get(&disk)?.device.upgrade();
        Some(device?.info().direct)
    }

    /// Shows the addresses of the cluster's nodes to commands, if a region runs.
    pub(crate) fn publish_addresses(&self, engine: &Engine) {
        let devices = self.devices.lock();
        let Some(lock) = devices.values().find_map(|region| region.generation_lock.as_ref()) else { return };
        let address =
            |node: &Node| Some((node.num?.get(), SocketAddrV4::new(node.address?.0.into(), node.port?)));
        lock.publish_addresses(engine.cluster().into_iter().flat_map(Cluster::nodes).filter_map(address));
    }

    pub(crate) fn has_task(&self, region: ItemId) -> bool {
        self.devices.lock().contains_key(&region)
    }

    /// Forwards a read of the `pid` attribute to the region's `o2hb-REGION` thread, without blocking.
    /// `reader` is the ID of the reading thread. The answer is a thread ID that is valid in the reader's PID
    /// namespace.
    pub(crate) fn read_pid(&self, region: ItemId, reader: u32, respond: Respond) {
        let task = self.devices.lock().get(&region).map(|region| region.task.clone());
        let Some(task) = task else { return respond(Err(Refusal::Gone)) };
        if let Err(full) = task.try_send(PidRead { reader, respond }) {
            (full.into_inner().respond)(Err(Refusal::System(Errno::EBUSY)));
        }
    }

    /// Wakes the I/O threads to execute the queued requests.
    pub(crate) fn flush(&self) {
        self.io.flush();
    }

    /// No further I/O reaches a disk, except for requests that are already in flight.
    pub(crate) fn stop(&self) {
        self.cut_off();
        // The engine has not closed a region whose final write is blocked, so its thread still runs.
        self.devices.lock().clear();
        let _running = self.running.lock().take();
        self.io.wait_for_exit();
    }
}
