//! Decides which block devices the daemon reads. It must find the device for a region's markers, and the users of each
//! volume that the node has not joined.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use uo2cb_core::NodeNum;
use uo2cb_core::heartbeat::disk::PERIOD;

use super::marker::{Marker, MarkerRead, is_acknowledged};
use super::{MirrorState, Phase, Region};
use crate::synthetic_heartbeat::STEP;

/// Why a volume is closed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Closure {
    /// The local node has not joined, and no readable device has the volume.
    NotFound,
    /// The local node has not joined, and this device of the volume hangs or fails.
    Unreadable(String),
    /// The local node has not joined, and the volume has this node's marker.
    OtherUser(NodeNum),
    /// The local node is linked, but the kernel does not have all linked nodes.
    Joining,
    /// The kernel lacks this node, which writes markers.
    UnseenUser(NodeNum),
    /// The kernel is about to lose the region.
    Leaving,
}

/// A device that has not answered after this long may have any contents.
pub(super) const DEVICE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a search reads an unchanged device again. Another host may have formatted it.
const RESCAN_INTERVAL: Duration = Duration::from_secs(30);

/// What an examination has found on a device.
#[derive(Debug)]
pub(crate) enum Contents {
    /// An OCFS2 volume with this UUID, in the form that names a region.
    Volume(String, MarkerRead),
    /// No OCFS2 volume.
    Other,
    /// The device cannot be read.
    Unknown,
    /// The device cannot be opened at present, but may return at any time.
    Offline,
    /// The device has no usable medium, or is not available to this process, as in a container.
    Absent,
}

/// How a device is used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum DeviceUse {
    /// Nothing suggests that the device is in use.
    #[default]
    Free,
    /// It has a mounted OCFS2 volume.
    Mounted,
    /// It has partitions.
    Partitioned,
    /// It is swap space, an optical drive, or too small for a volume.
    Unsuitable,
}

impl DeviceUse {
    /// Whether a device that cannot be read may have a volume.
    pub(crate) fn allows_volume(self) -> bool {
        matches!(self, Self::Free | Self::Mounted)
    }
}

/// Where a device's data begins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Location {
    /// Identifies a disk or a file.
    pub disk: String,
    /// The first sector.
    pub start: u64,
}

/// What sysfs says about a device.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListedDevice {
    /// How the device is used.
    pub usage: DeviceUse,
    /// Changes when the device gets another medium or size, or this host writes to it.
    pub version: u64,
    /// Is equal for two paths to one disk, as far as the host knows them. A dead path may have none.
    pub location: Option<Location>,
    /// Changes when another device takes this name. Linux has it since 5.15.
    pub sequence: Option<u64>,
}

#[derive(Debug, Default)]
struct Device {
    usage: DeviceUse,
    /// The last known location.
    location: Option<Location>,
    sequence: Option<u64>,
    /// The version before the last examination, or `None` if that could not read the device.
    version: Option<u64>,
    /// The start of the examination that is in progress.
    examining_since: Option<Duration>,
    /// The start of the last examination that has finished.
    examined_at: Option<Duration>,
    has_failed: bool,
    is_offline: bool,
    /// Whether the last examination has read the device.
    has_contents: bool,
    /// The result of the last successful examination.
    volume: Option<String>,
    /// The markers of nodes that have neither left nor been reported dead, each with the time when it was first read.
    markers: BTreeMap<NodeNum, (Marker, Duration)>,
}

impl Device {
    fn has(&self, region: &str) -> bool {
        let digits = region.bytes().filter(|byte| *byte != b'-').map(|byte| byte.to_ascii_uppercase());
        self.volume.as_ref().is_some_and(|volume| digits.eq(volume.bytes()))
    }

    fn is_mounted(&self) -> bool {
        self.usage == DeviceUse::Mounted
    }

    fn is_overdue(&self, now: Duration) -> bool {
        self.examining_since.is_some_and(|since| since + DEVICE_TIMEOUT <= now)
    }

    fn is_unreadable(&self, now: Duration) -> bool {
        self.has_failed || self.is_overdue(now)
    }

    fn is_silent(&self, now: Duration) -> bool {
        self.is_offline || self.is_unreadable(now)
    }

    /// Whether the device has shown which volume is at its location, if any.
    fn has_answered(&self, now: Duration) -> bool {
        self.has_contents && self.usage != DeviceUse::Unsuitable && !self.is_overdue(now)
    }
}

#[derive(Debug, Default)]
pub(super) struct Devices {
    by_name: BTreeMap<String, Device>,
    listed_at: Option<Duration>,
    /// Decisions wait for an examination of all devices that begins after this time.
    pub(super) needed_at: Duration,
}

impl Region {
    pub(super) fn is_guarded(&self) -> bool {
        self.has_markers && (self.is_in_tree || self.is_local_up || self.phase != Phase::Outside)
    }

    pub(super) fn is_unjoined(&self) -> bool {
        !self.is_local_up && matches!(self.phase, Phase::Outside | Phase::Leaving { .. })
    }
}

impl MirrorState {
    /// Sets the tree's regions that have the user heartbeat and are named after a volume.
    pub(crate) fn set_regions(&mut self, now: Duration, names: &BTreeSet<String>) {
        for name in names {
            if !self.regions.get(name).is_some_and(|region| region.is_in_tree) {
                self.regions.entry(name.clone()).or_default().has_markers = true;
                self.devices.needed_at = now;
            }
        }
        for (name, region) in &mut self.regions {
            region.is_in_tree = names.contains(name);
        }
    }

    fn guarded_regions(&self) -> impl Iterator<Item = (&String, &Region)> {
        self.regions.iter().filter(|(_, region)| region.is_guarded())
    }

    /// Whether the kernel has a region with the user heartbeat, or is about to get one.
    pub(crate) fn can_mount(&self) -> bool {
        self.regions.values().any(|region| region.may_have_marker() && !region.is_leaving())
    }

    fn devices_with<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a String, &'a Device)> {
        self.devices.by_name.iter().filter(move |(_, device)| device.has(name))
    }

    fn has_guarded_volume(&self, device: &Device) -> bool {
        device.volume.is_some() && self.guarded_regions().any(|(name, _)| device.has(name))
    }

    /// Whether a device is known to have the volume of another region than `name`.
    pub(crate) fn has_other_volume(&self, device: &str, name: &str) -> bool {
        self.devices
            .by_name
            .get(device)
            .is_some_and(|device| !device.has(name) && self.has_guarded_volume(device))
    }

    /// Whether a region lacks a working device.
    fn is_searching(&self) -> bool {
        self.guarded_regions().any(|(name, region)| match region.phase {
            Phase::Outside => self.can_mount() && self.devices_with(name).next().is_none(),
            Phase::Inspecting
            | Phase::Announcing { .. }
            | Phase::Starting { .. }
            | Phase::Joined { .. }
            | Phase::Stopping { .. }
            | Phase::Leaving { .. } => {
                region.exchange.read_at.is_none() || region.exchange.disk_error.is_some()
            }
        })
    }

    /// Whether the markers of all volumes matter, because they may show that another node has rebooted.
    fn needs_boot_ids(&self) -> bool {
        self.guarded_regions().any(|(_, region)| match region.phase {
            Phase::Outside => false,
            Phase::Inspecting | Phase::Announcing { .. } | Phase::Starting { .. } => {
                region.exchange.read_at.is_some()
            }
            Phase::Joined { .. } | Phase::Stopping { .. } | Phase::Leaving { .. } => {
                region.silent_user().is_some()
            }
        })
    }

    /// Whether the daemon must now list the devices, and call [`devices_listed`](Self::devices_listed).
    pub(crate) fn must_list_devices(&self, now: Duration) -> bool {
        let watches_volumes =
            self.can_mount() && self.guarded_regions().any(|(_, region)| !region.is_ready());
        if !(watches_volumes || self.is_searching() || self.needs_boot_ids()) {
            return false;
        }

        // A marker on another volume may show that the writer of a stopped marker has rebooted.
        let awaits_boot_id = self.regions.values().any(|region| {
            region.phase == Phase::Inspecting
                && region.peers.values().any(|peer| peer.is_user() && peer.slot.sign_of_life.is_none())
        });
        let interval = if awaits_boot_id || !self.are_devices_examined() { STEP } else { PERIOD };
        self.devices.listed_at.is_none_or(|at| at < self.devices.needed_at || at + interval <= now)
    }

    /// Takes in the devices that could be mounted for writing at the time `at`.
    /// Returns the devices to examine, each independently of the others.
    #[must_use]
    pub(crate) fn devices_listed(
        &mut self,
        at: Duration,
        listed: &BTreeMap<String, ListedDevice>,
    ) -> Vec<String> {
        self.devices.listed_at = Some(at);
        self.devices.by_name.retain(|name, _| listed.contains_key(name));

        let is_searching = self.is_searching();
        let needs_boot_ids = self.needs_boot_ids();
        let mut to_examine = Vec::new();
        for (name, listed) in listed {
            let device = self.devices.by_name.entry(name.clone()).or_default();
            device.usage = listed.usage;
            if listed.location.is_some() || listed.sequence.is_none() || listed.sequence != device.sequence {
                device.location.clone_from(&listed.location);
            }
            device.sequence = listed.sequence;

            let is_watched = self.regions.iter().any(|(name, region)| !region.is_ready() && device.has(name))
                || needs_boot_ids && device.volume.is_some();
            let is_outdated = device.version.is_none() || device.examined_at < Some(self.devices.needed_at);
            let may_have_changed = device.version != Some(listed.version)
                || device.examined_at <= at.checked_sub(RESCAN_INTERVAL);
            if device.examining_since.is_none()
                && (is_watched || is_outdated || is_searching && may_have_changed)
            {
                device.version = Some(listed.version);
                device.examining_since = Some(at);
                to_examine.push(name.clone());
            }
        }
        to_examine
    }

    /// Takes in the result of an examination that [`devices_listed`](Self::devices_listed) has asked for.
    pub(crate) fn device_examined(&mut self, name: &str, contents: Contents) {
        let had_user = self.devices.by_name.get(name).is_some_and(|device| self.user_of(device).is_some());
        let Some(device) = self.devices.by_name.get_mut(name) else { return };
        let previous_read = std::mem::replace(&mut device.examined_at, device.examining_since.take());
        let previous_markers = std::mem::take(&mut device.markers);
        device.has_failed = match contents {
            Contents::Unknown => true,
            // An idle copy on another device must not open the volume.
            Contents::Offline | Contents::Absent => had_user || device.has_failed && device.volume.is_some(),
            Contents::Volume(..) | Contents::Other => false,
        };
        device.is_offline = matches!(contents, Contents::Offline);
        device.has_contents = matches!(contents, Contents::Volume(..) | Contents::Other);
        if !device.has_contents {
            device.version = None;
        }

        let Contents::Volume(volume, read) = contents else {
            device.volume.take_if(|_| !device.has_failed);
            return;
        };
        let previous_read = previous_read.filter(|_| device.volume.as_ref() == Some(&volume));
        device.volume = Some(volume);

        let mut written = Vec::new();
        for (node, marker) in read.slots() {
            if marker.generation == 0 || !marker.is_waiting() && is_acknowledged(&read.markers, node, marker)
            {
                continue;
            }

            let mut seen_at = read.ended;
            match previous_markers.get(&node) {
                Some((previous, at)) if previous == marker => seen_at = *at,
                Some((previous, _)) if previous.seq < marker.seq => written.push((node, marker)),
                Some(_) | None => {}
            }
            device.markers.insert(node, (marker.clone(), seen_at));
        }

        let Some(previous_read) = previous_read else { return };
        let has_region = self.has_guarded_volume(&self.devices.by_name[name]);
        for (node, marker) in written {
            // Any other volume may belong to another cluster, which has its own node with this number.
            if has_region || self.addresses.get(&node).is_some_and(|address| marker.is_from(*address)) {
                self.marker_written(node, marker, previous_read, read.ended);
            }
        }
    }

    pub(super) fn are_devices_examined(&self) -> bool {
        let needed_at = Some(self.devices.needed_at);
        let is_examined =
            |device: &Device| device.examined_at >= needed_at || device.is_overdue(self.kernel.at);
        self.devices.listed_at >= needed_at && self.devices.by_name.values().all(is_examined)
    }

    /// Returns the readable devices that have a region's volume, or only the mounted one. Returns `None` while the
    /// search continues. A readable device may be a copy, so the search waits for all silent candidates.
    pub(crate) fn find_volume(&self, name: &str) -> Option<Vec<String>> {
        if !self.are_devices_examined() {
            return None;
        }

        let is_mounted = self.devices_with(name).any(|(_, device)| device.is_mounted());
        let found: Vec<_> = self
            .devices_with(name)
            .filter(|(_, device)| device.is_mounted() == is_mounted && !device.is_unreadable(self.kernel.at))
            .map(|(name, _)| name.clone())
            .collect();
        let is_complete = if found.is_empty() {
            !self.devices.by_name.values().any(|device| self.may_have(device, name))
        } else {
            is_mounted || self.silent_candidates(name).is_empty()
        };
        is_complete.then_some(found)
    }

    /// The devices that could have a region's volume, and whose disk answers on no path.
    fn silent_candidates(&self, name: &str) -> Vec<String> {
        let now = self.kernel.at;
        let has_other_path = |device: &Device| {
            let mut answering = self.devices.by_name.values().filter(|other| other.has_answered(now));
            device.location.is_some() && answering.any(|other| other.location == device.location)
        };
        let is_candidate = |device: &Device| {
            let may_have =
                device.has(name) || device.usage.allows_volume() && !self.has_guarded_volume(device);
            device.is_silent(now) && may_have && !has_other_path(device)
        };

        let candidates = self.devices.by_name.iter().filter(|(_, device)| is_candidate(device));
        candidates.map(|(name, _)| name.clone()).collect()
    }

    /// The devices for which the search for a region's volume waits.
    pub(super) fn awaited_devices(&self, name: &str) -> Vec<String> {
        if self.find_volume(name).is_some() { Vec::new() } else { self.silent_candidates(name) }
    }

    fn may_have(&self, device: &Device, name: &str) -> bool {
        let is_unknown = device.usage.allows_volume() && device.is_unreadable(self.kernel.at);
        device.has(name) || is_unknown && !self.has_guarded_volume(device)
    }

    /// Whether a device has the volume of the region `name`, or `None` if that is not known.
    pub(crate) fn has_volume(&self, device: &str, name: &str) -> Option<bool> {
        let device = self.devices.by_name.get(device)?;
        let is_read = device.version.is_some() && device.examining_since.is_none();
        (is_read || device.has(name)).then(|| device.has(name))
    }

    /// Returns another node that may have the volume of a device mounted.
    fn user_of(&self, device: &Device) -> Option<NodeNum> {
        device.markers.iter().find_map(|(node, (marker, seen_at))| {
            let is_local = self.regions.values().any(|region| region.local == Some(*node));
            let has_rebooted =
                self.boots.get(node).is_some_and(|boot| boot.end_of(marker, *seen_at).is_some());
            (!is_local && !has_rebooted && !marker.is_waiting()).then_some(*node)
        })
    }

    /// Why a volume that the node has not joined may have users.
    pub(super) fn unjoined_closure(&self, name: &str) -> Option<Closure> {
        if self.devices_with(name).next().is_none() {
            return Some(Closure::NotFound);
        }

        self.devices_with(name).find_map(|(device_name, device)| {
            if device.is_unreadable(self.kernel.at) {
                return Some(Closure::Unreadable(device_name.clone()));
            }
            self.user_of(device).map(Closure::OtherUser)
        })
    }
}
