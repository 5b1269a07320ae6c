//! Delays the first region with the disk heartbeat until the peers have noticed a crash of this node.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use uo2cb_blockio::{Device, read_any};
use uo2cb_control::state_dir;
use uo2cb_core::heartbeat::disk::{Block, Extent};
use uo2cb_core::{ItemId, NodeNum, Refusal};
use uo2cb_node::device::ocfs2::{AreaError, heartbeat_area};
use uo2cb_node::mirror::errno;
use uo2cb_node::mirror::{ThreadKind, spawn};
use uo2cb_sys::error::with_context;
use uo2cb_sys::escape::escape_path;

use super::region_name::RegionName;
use super::state::{Contents, CrashWait};
use super::synthetic_heartbeat::STEP;
use super::{Shared, block_devices, boot_id, uptime};

/// A file in the state directory. It has the boot ID for as long as the kernel has regions with the disk heartbeat.
const RECORD_FILE: &str = "disk-heartbeat";
/// Most starts wait only for the first read of each device.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A wait is reported once it has lasted this long.
const WARNING_DELAY: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct FirstRegion {
    wait: Arc<Mutex<CrashWait>>,
    /// The local dead threshold.
    threshold: AtomicU32,
    /// The number of starts that have waited for [`WARNING_DELAY`].
    late_starts: AtomicU32,
}

impl FirstRegion {
    pub(super) fn new() -> Self {
        let first = Self::default();
        if is_record_of_this_boot() == Some(false) {
            first.wait.lock().crashed_before_boot(escape_path(&state_dir().join(RECORD_FILE)));
        }
        first
    }

    pub(super) fn warning(&self) -> Option<String> {
        let disks = self.wait.lock().awaited_disks(uptime(), self.threshold.load(Ordering::Relaxed));
        (self.late_starts.load(Ordering::Relaxed) > 0 && !disks.is_empty()).then(|| {
            format!(
                "no region starts until the other nodes have declared this node dead, which takes about one dead \
                 time; these show a crash or cannot be read: {}",
                disks.join(", ")
            )
        })
    }

    /// Reads the heartbeat area on each block device that needs it. Any device can hang.
    fn read_volumes(&self, local: NodeNum) -> io::Result<()> {
        for (device, listed) in block_devices::list()? {
            let name = format!("/dev/{device}");
            if !listed.usage.allows_volume() || !self.wait.lock().begin_read(uptime(), &name) {
                continue;
            }

            let wait = Arc::clone(&self.wait);
            let disk = name.clone();
            let read = move || {
                let slots = read_volume_slots(&device);
                wait.lock().slots_read(uptime(), &disk, local, slots.as_deref());
            };
            if spawn("examine", ThreadKind::Ordinary, read).is_err() {
                self.wait.lock().slots_read(uptime(), &name, local, None);
            }
        }
        Ok(())
    }

    /// A region's own slots need not be in a volume.
    fn read_region(&self, local: NodeNum, device: &dyn Device, extent: &Extent) {
        let name = format!("{} at block {}", device.info().name, extent.start_block);
        if !self.wait.lock().begin_read(uptime(), &name) {
            return;
        }

        // The engine fails the start if it cannot read the slots either.
        let slots =
            extent.offset(0).and_then(|offset| read_slots(device, offset, extent.block_bytes, extent.blocks));
        self.wait.lock().slots_read(uptime(), &name, local, Some(&slots.unwrap_or_default()));
    }
}

impl Shared {
    /// Blocks until `region` may write its first heartbeat.
    pub(super) fn wait_out_crash(
        &self,
        region: ItemId,
        device: &dyn Device,
        extent: &Extent,
    ) -> Result<(), Refusal> {
        let first = &self.first_region;
        if first.wait.lock().is_over() {
            return Ok(());
        }

        // Other regions never reach a kernel.
        let found = self.tree_regions().into_iter().find(|other| other.id == region).ok_or(Refusal::Gone)?;
        if RegionName::of(&found.name.to_string()) == RegionName::Other {
            return Ok(());
        }

        let cluster = self.cluster().ok_or(Refusal::Gone)?;
        let path = format!("cluster/{}/heartbeat/dead_threshold", cluster.name);
        let threshold = self.node.config().read(path).ok();
        let threshold = threshold.and_then(|text| text.trim().parse().ok()).ok_or(Refusal::Gone)?;
        first.threshold.store(threshold, Ordering::Relaxed);

        let began = uptime();
        let mut interval = FIRST_POLL_INTERVAL;
        let mut is_late = false;
        let result = loop {
            match self.poll_earlier_regions(region, device, extent) {
                Ok(()) if first.wait.lock().try_end(uptime(), threshold) => break Ok(()),
                Ok(()) => {}
                Err(refusal) => break Err(refusal),
            }

            if !is_late && uptime() >= began + WARNING_DELAY {
                is_late = true;
                first.late_starts.fetch_add(1, Ordering::Relaxed);
            }
            thread::sleep(interval);
            interval = (2 * interval).min(2 * STEP);
        };
        first.late_starts.fetch_sub(is_late.into(), Ordering::Relaxed);
        result
    }

    fn poll_earlier_regions(
        &self,
        region: ItemId,
        device: &dyn Device,
        extent: &Extent,
    ) -> Result<(), Refusal> {
        if self.state.lock().stopping {
            return Err(Refusal::ShuttingDown);
        }
        if !self.tree_regions().iter().any(|other| other.id == region) {
            return Err(Refusal::Gone);
        }

        let local = self.node.read(|engine| engine.local_node().num).ok_or(Refusal::NoLocalNode)?;
        self.first_region.read_region(local, device, extent);
        self.first_region.read_volumes(local).map_err(|error| Refusal::System(errno(&error)))
    }
}

/// Returns `None` if there is no record.
fn is_record_of_this_boot() -> Option<bool> {
    let text = fs::read_to_string(state_dir().join(RECORD_FILE)).ok()?;
    Some(boot_id().is_ok_and(|boot| text.trim() == boot.to_string()))
}

/// Lets the next boot know of a crash, even before it has attached the volumes.
pub(super) fn write_record() -> io::Result<()> {
    if is_record_of_this_boot() == Some(true) {
        return Ok(());
    }

    let dir = state_dir();
    let path = dir.join(RECORD_FILE);
    let write = || {
        DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        let mut file = File::create(&path)?;
        writeln!(file, "{}", boot_id()?)?;
        file.sync_all()?;
        File::open(&dir)?.sync_all()
    };
    write().map_err(|error| with_context(escape_path(&path), &error))
}

/// A record that remains only delays the first region of the next boot.
pub(super) fn remove_record() {
    if is_record_of_this_boot() == Some(true) {
        let _ = fs::remove_file(state_dir().join(RECORD_FILE));
    }
}

/// Returns no slots if the device has no volume, and `None` if it does not answer.
fn read_volume_slots(device: &str) -> Option<Vec<Block>> {
    let file = match block_devices::open(device) {
        Ok(file) => file,
        Err(Contents::Absent) => return Some(Vec::new()),
        Err(_) => return None,
    };

    let sector = file.info().sector_bytes;
    match heartbeat_area(|offset, into| read_any(&file, offset, into)) {
        Ok(area) => read_slots(&file, area.offset, sector, area.slots(sector).1),
        Err(AreaError::Read(_)) => None,
        Err(_) => Some(Vec::new()),
    }
}

/// A slot with a wrong checksum is returned as zeros.
fn read_slots(device: &dyn Device, offset: u64, slot_bytes: u32, count: u32) -> Option<Vec<Block>> {
    let mut bytes = vec![0; slot_bytes as usize * count as usize];
    read_any(device, offset, &mut bytes).ok()?;
    let slots = bytes.chunks(slot_bytes as usize).map(Block::decode);
    Some(slots.map(|slot| if slot.good { slot.block } else { Block::default() }).collect())
}
