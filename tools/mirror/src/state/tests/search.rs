//! Single histories of one host with further devices: copies, second paths, and volumes of other clusters.

use std::net::Ipv4Addr;

use super::super::marker::{Details, encode_address};
use super::*;
use crate::synthetic_heartbeat::STEP;

const PEER_ADDRESS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 1);

#[derive(Clone)]
enum Disk {
    /// A volume, with the markers of the first nodes.
    Volume(&'static str, Vec<Marker>),
    Blank,
    Failed,
    Offline,
    Absent,
    Hung,
}

fn idle(volume: &'static str) -> Disk {
    Disk::Volume(volume, Vec::new())
}

fn on_disk(disk: &str) -> Option<Location> {
    Some(Location { disk: disk.into(), start: 0 })
}

/// A volume on which node 1 has a marker.
fn used(volume: &'static str, marker: Marker) -> Disk {
    Disk::Volume(volume, [Marker::default(), marker].into())
}

pub(super) fn marker(boot: u64, generation: u64, seq: u64) -> Marker {
    let address = encode_address(PEER_ADDRESS);
    let details = Details { is_waiting: false, boot, address, acknowledged: Vec::new() };
    Marker { seq, generation, details: Some(details) }
}

pub(super) fn waiting(mut marker: Marker) -> Marker {
    marker.details.as_mut().unwrap().is_waiting = true;
    marker
}

pub(super) fn acknowledging(mut marker: Marker, node: u8, token: u32) -> Marker {
    marker.details.as_mut().unwrap().acknowledged.push((node, token));
    marker
}

/// Node 0, which has joined A. Its tree also has the region B.
struct Host {
    state: MirrorState,
    now: Duration,
    disks: BTreeMap<&'static str, (ListedDevice, Disk)>,
}

impl Host {
    fn new(disks: &[(&'static str, Disk)]) -> Self {
        let mut host =
            Self { state: MirrorState::new(1), now: Duration::from_secs(100), disks: BTreeMap::new() };
        host.state.restore("A", num(0), &[], NodeSet::EMPTY);
        let _ = host.state.markers_read("A", &host.read(Vec::new()));
        host.state.set_addresses([(num(1), PEER_ADDRESS)].into());
        host.state.set_regions(host.now, &["A".into(), "B".into()].into());

        for (name, disk) in disks {
            host.set(name, disk.clone());
        }
        host.run(4);
        host
    }

    fn set(&mut self, name: &'static str, disk: Disk) {
        self.disks.insert(name, (ListedDevice::default(), disk));
    }

    fn sysfs(&mut self, name: &str) -> &mut ListedDevice {
        &mut self.disks.get_mut(name).unwrap().0
    }

    fn read(&self, markers: Vec<Marker>) -> MarkerRead {
        MarkerRead { began: self.now, ended: self.now, unix: self.now, markers }
    }

    fn local_event(&mut self, region: &str, edge: Edge) {
        self.now += STEP;
        self.state.handle_event(self.now, region, Some(num(0)), user_event(0, edge));
    }

    /// Returns the device of each examination.
    fn run(&mut self, seconds: u64) -> Vec<String> {
        let end = self.now + Duration::from_secs(seconds);
        let mut examined = Vec::new();
        while self.now < end {
            self.now += STEP;
            let regions = [("A".into(), NodeSet::EMPTY)].into();
            self.state.observe(KernelView { at: self.now, regions, ..KernelView::default() });
            if !self.state.must_list_devices(self.now) {
                continue;
            }

            let listed =
                self.disks.iter().map(|(name, (listed, _))| ((*name).into(), listed.clone())).collect();
            for name in self.state.devices_listed(self.now, &listed) {
                self.examine(&name);
                examined.push(name);
            }
        }
        examined
    }

    fn examine(&mut self, name: &str) {
        let contents = match self.disks[name].1.clone() {
            Disk::Volume(volume, markers) => Contents::Volume(volume.into(), self.read(markers)),
            Disk::Blank => Contents::Other,
            Disk::Failed => Contents::Unknown,
            Disk::Offline => Contents::Offline,
            Disk::Absent => Contents::Absent,
            Disk::Hung => return,
        };
        self.state.device_examined(name, contents);
    }
}

#[test]
fn a_search_reads_a_known_device_again_only_every_30_s() {
    for edge in [Edge::Down, Edge::Up] {
        let mut host = Host::new(&[("a", idle("A")), ("blank", Disk::Blank), ("foreign", idle("F"))]);
        host.local_event("B", edge);
        host.run(1);

        assert_eq!(host.run(40), ["a", "blank", "foreign"]);
    }
}

#[test]
fn only_an_unjoined_volume_is_read_once_it_has_been_found() {
    let mut host = Host::new(&[("a", idle("A")), ("b", idle("B")), ("blank", Disk::Blank)]);

    assert_eq!(host.run(40), ["b"; 20]);
}

#[test]
fn a_waiting_join_reads_only_the_volumes_again() {
    let mut host = Host::new(&[("b", idle("B")), ("blank", Disk::Blank), ("foreign", idle("F"))]);
    host.local_event("B", Edge::Up);
    host.run(1);

    let _ = host.state.markers_read("B", &host.read(Vec::new()));

    assert_eq!(host.run(2), ["b", "foreign"]);
}

#[test]
fn no_device_is_read_once_all_regions_are_joined() {
    let mut host = Host::new(&[("a", idle("A")), ("failed", Disk::Failed)]);

    host.state.set_regions(host.now, &["A".into()].into());

    assert!(host.run(40).is_empty());
}

#[test]
fn a_device_is_read_at_once_if_it_is_new_has_changed_or_has_returned() {
    for (name, version) in [("new", 0), ("blank", 1), ("failed", 0), ("offline", 0)] {
        let mut host =
            Host::new(&[("blank", Disk::Blank), ("failed", Disk::Failed), ("offline", Disk::Offline)]);
        assert_eq!(host.state.closure("B"), Some(Closure::NotFound));

        host.set(name, idle("B"));
        host.sysfs(name).version = version;
        host.run(2);

        assert_eq!(host.state.closure("B"), None, "{name}");
    }
}

#[test]
fn a_joined_volume_whose_device_has_failed_is_found_on_a_new_one() {
    let mut host = Host::new(&[]);
    host.state.set_regions(host.now, &["A".into()].into());
    host.state.set_disk_error("A", Some("detached".into()));

    host.set("new", idle("A"));
    host.run(2);

    assert_eq!(host.state.find_volume("A").unwrap(), ["new"]);
}

#[test]
fn an_idle_copy_does_not_open_a_volume_whose_disk_has_failed() {
    for fault in [Disk::Failed, Disk::Offline, Disk::Hung] {
        let mut host = Host::new(&[("copy", idle("B")), ("disk", used("B", marker(7, 1, 1)))]);

        host.set("disk", fault);
        host.run(10);

        assert_eq!(host.state.closure("B"), Some(Closure::Unreadable("disk".into())));
    }
}

#[test]
fn neither_an_offline_path_nor_an_unrelated_device_closes_an_idle_volume() {
    let mut host = Host::new(&[("first", idle("B")), ("second", idle("B")), ("other", Disk::Failed)]);

    host.set("second", Disk::Offline);
    host.run(10);

    assert_eq!(host.state.closure("B"), None);
}

#[test]
fn a_join_chooses_its_device_only_after_a_new_read_of_all_devices() {
    let mut host = Host::new(&[("first", idle("B")), ("second", Disk::Blank)]);
    host.set("second", Disk::Hung);

    host.local_event("B", Edge::Up);
    host.run(1);
    assert_eq!(host.state.find_volume("B"), None);

    host.set("second", idle("B"));
    host.examine("second");
    assert_eq!(host.state.find_volume("B").unwrap(), ["first", "second"]);
}

#[test]
fn a_join_uses_the_path_that_works() {
    for fault in [Disk::Failed, Disk::Offline, Disk::Hung] {
        let mut host = Host::new(&[("first", fault), ("second", idle("B"))]);
        host.sysfs("first").location = on_disk("1");
        host.sysfs("second").location = on_disk("1");

        host.local_event("B", Edge::Up);
        host.run(1);

        assert_eq!(host.state.find_volume("B").unwrap(), ["second"]);
    }
}

#[test]
fn a_dead_path_keeps_its_location_until_another_device_takes_its_name() {
    let mut host = Host::new(&[("first", idle("B")), ("second", idle("B"))]);
    for name in ["first", "second"] {
        host.sysfs(name).location = on_disk("1");
        host.sysfs(name).sequence = Some(1);
    }
    host.run(2);

    host.set("first", Disk::Failed);
    host.sysfs("first").sequence = Some(1);
    host.local_event("B", Edge::Up);
    host.run(1);
    assert_eq!(host.state.find_volume("B").unwrap(), ["second"]);

    host.sysfs("first").sequence = Some(2);
    host.run(2);
    assert_eq!(host.state.find_volume("B"), None);
}

#[test]
fn a_join_waits_for_a_disk_that_could_be_the_volume_and_names_it() {
    for fault in [Disk::Failed, Disk::Offline, Disk::Hung] {
        for before in [idle("B"), idle("F"), Disk::Blank, fault.clone()] {
            let mut host = Host::new(&[("copy", idle("B")), ("disk", before)]);
            host.set("disk", fault.clone());
            host.sysfs("copy").location = on_disk("1");
            host.sysfs("disk").location = on_disk("2");

            host.local_event("B", Edge::Up);
            host.run(100);
            assert_eq!(host.state.find_volume("B"), None);
            assert_eq!(
                host.state.obstacles(),
                [("B".into(), Obstacle::SilentDevices(["disk".into()].into()))]
            );

            host.set("disk", idle("B"));
            host.examine("disk");
            host.run(2);
            assert_eq!(host.state.find_volume("B").unwrap(), ["copy", "disk"]);
        }
    }
}

#[test]
fn a_join_waits_for_no_device_that_cannot_be_the_volume() {
    let mut host = Host::new(&[
        ("a", idle("A")),
        ("absent", Disk::Absent),
        ("b", idle("B")),
        ("partitioned", Disk::Hung),
        ("swap", Disk::Failed),
    ]);
    host.set("a", Disk::Failed);
    host.sysfs("partitioned").usage = DeviceUse::Partitioned;
    host.sysfs("swap").usage = DeviceUse::Unsuitable;

    host.local_event("B", Edge::Up);
    host.run(1);

    assert_eq!(host.state.find_volume("B").unwrap(), ["b"]);
}

#[test]
fn the_search_for_a_mounted_volume_waits_for_no_other_device() {
    let mut host = Host::new(&[("a", idle("A")), ("failed", Disk::Failed)]);

    host.sysfs("a").usage = DeviceUse::Mounted;
    host.run(2);

    assert_eq!(host.state.find_volume("A").unwrap(), ["a"]);
}

#[test]
fn a_volume_counts_as_detached_only_if_no_unknown_device_has_failed() {
    let mut host = Host::new(&[("a", idle("A")), ("blank", Disk::Blank), ("unknown", Disk::Failed)]);
    host.set("a", Disk::Failed);
    host.local_event("B", Edge::Up);
    host.run(1);
    assert_eq!(host.state.find_volume("B"), None);

    host.set("unknown", Disk::Offline);
    host.run(2);
    assert_eq!(host.state.find_volume("B"), Some(Vec::new()));
}

#[test]
fn a_leave_reads_the_volume_before_its_gate_can_open() {
    let mut host = Host::new(&[("a", idle("A"))]);
    host.local_event("A", Edge::Down);
    host.state.set_gate("A", Gate::Closed);
    host.state.set_waiting_tool("A", false);
    assert_eq!(host.state.kernel_task(), None);

    host.run(1);
    assert_eq!(host.state.kernel_task(), Some(("A".into(), KernelTask::Stop)));
}

#[test]
fn a_leave_is_complete_once_the_disk_has_had_time_to_clear_the_marker() {
    let mut host = Host::new(&[("a", idle("A"))]);
    host.local_event("A", Edge::Down);
    host.state.set_gate("A", Gate::Closed);
    host.state.set_waiting_tool("A", true);
    host.run(1);
    assert!(!host.state.is_leave_complete("A", MARKER_WAIT));

    host.state.set_waiting_tool("A", false);
    host.state.kernel_task_done("A", Ok(()));
    host.state.set_gate("A", Gate::Open);
    assert!(!host.state.is_leave_complete("A", Duration::ZERO));
    assert!(host.state.is_leave_complete("A", MARKER_WAIT));
}

#[test]
fn a_mkdir_returns_although_the_devices_cannot_be_listed() {
    let mut host = Host::new(&[]);
    host.state.set_regions(host.now + STEP, &["A".into(), "C".into()].into());
    host.state.set_gate("C", Gate::Closed);

    assert!(!host.state.is_creation_settled("C", Duration::ZERO));
    assert!(host.state.is_creation_settled("C", Duration::from_secs(5)));
}

#[test]
fn a_tool_may_wait_on_any_device_that_is_not_known_to_lack_the_volume() {
    let mut host = Host::new(&[
        ("b", idle("B")),
        ("blank", Disk::Blank),
        ("hung", Disk::Hung),
        ("offline", Disk::Offline),
    ]);
    host.set("b", Disk::Hung);
    host.run(2);

    for (device, expected) in
        [("b", Some(true)), ("blank", Some(false)), ("hung", None), ("offline", None), ("new", None)]
    {
        assert_eq!(host.state.has_volume(device, "B"), expected, "{device}");
    }
}

#[test]
fn the_markers_can_follow_a_mount_to_any_device_but_that_of_another_region() {
    let host = Host::new(&[("a", idle("A")), ("b", idle("B")), ("foreign", idle("F"))]);

    for (device, expected) in [("a", false), ("b", true), ("foreign", false)] {
        assert_eq!(host.state.has_other_volume(device, "A"), expected, "{device}");
    }
}

#[test]
fn a_waiting_or_confirmed_marker_does_not_close_a_volume() {
    let confirmation = acknowledging(marker(1, 0, 9), 1, 5);

    for disk in
        [used("B", waiting(marker(7, 1, 5))), Disk::Volume("B", [confirmation, marker(7, 1, 5)].into())]
    {
        assert_eq!(Host::new(&[("b", disk)]).state.closure("B"), None);
    }
}

#[test]
fn a_reboot_shows_on_a_volume_without_a_region_only_if_the_address_matches() {
    let elsewhere = SocketAddrV4::new(Ipv4Addr::BROADCAST, 1);
    for (address, closure) in [(PEER_ADDRESS, None), (elsewhere, Some(Closure::OtherUser(num(1))))] {
        let mut host = Host::new(&[("b", used("B", marker(7, 1, 1)))]);
        host.state.set_addresses([(num(1), address)].into());
        host.local_event("C", Edge::Up);
        let _ = host.state.markers_read("C", &host.read(Vec::new()));

        for seq in 1..=3 {
            host.set("foreign", used("F", marker(8, 1, seq)));
            host.run(2);
        }

        assert_eq!(host.state.closure("B"), closure);
    }
}
