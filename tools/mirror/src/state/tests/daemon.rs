//! A model of the daemon's threads, which connect the state machine to a host.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use super::super::*;
use super::model::{ALL, Cluster, KernelRegion, NAMES, num};
use crate::synthetic_heartbeat::STEP;

/// A disk without a volume. Each other disk has the name of its volume.
const OTHER_DISK: &str = "other";
/// How many ticks a stopping daemon waits for its final markers.
const SHUTDOWN_TICKS: u32 = 4;

#[derive(Default)]
pub(super) struct Daemon {
    pub(super) state: MirrorState,
    /// The region, the node and the direction of each event that is not complete.
    pub(super) events: VecDeque<(usize, usize, Edge)>,
    /// Whether the tree has each region. The first link creates it.
    pub(super) has_region: [bool; 3],
    /// The time at which the first event was handled.
    event_began: Option<Duration>,
    task: Option<usize>,
    next_read: [Duration; 3],
    /// Reads whose result has not been handled yet.
    reads: [Option<MarkerRead>; 3],
    /// Writes that a stalled disk has not completed yet.
    writes: [Option<Marker>; 3],
    is_device_found: [bool; 3],
    /// The devices whose examination has not ended.
    examinations: Vec<String>,
    /// The value of `has_region` that the state machine has.
    reported_regions: [bool; 3],
    /// The devices that the daemon has opened exclusively.
    pub(super) claims: [bool; 3],
    pub(super) closed_gates: [bool; 3],
    /// The gates whose thread has made a change, and reports it in the next tick.
    changing_gates: [bool; 3],
}

fn volume_of(name: &str) -> usize {
    NAMES.iter().position(|known| *known == name).unwrap()
}

impl Cluster {
    pub(super) fn kill_daemon(&mut self, index: usize) {
        self.hosts[index].daemon = None;
        // The signal aborts the write to `dev`.
        for volume in ALL {
            if !self.hosts[index].has_joined(volume) {
                self.hosts[index].regions[volume] = None;
            }
        }
        self.run_guards(index);
    }

    /// Removes the regions that nothing uses while the daemon is dead.
    fn run_guards(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let has_unjoined_mount =
            ALL.iter().any(|volume| host.domains[*volume].is_some() && host.regions[*volume].is_none());
        if has_unjoined_mount || host.waiting.iter().any(Option::is_some) {
            return;
        }

        for volume in ALL.into_iter().filter(|volume| host.domains[*volume].is_none()) {
            host.regions[volume] = None;
        }
        self.evict(index);
    }

    /// Stops the daemon cleanly. The kernel keeps the regions that are in use.
    pub(super) fn stop_daemon(&mut self, index: usize) {
        let Some(mut daemon) = self.hosts[index].daemon.take() else { return };
        daemon.state.begin_shutdown();
        while !daemon.state.are_gates_closed() {
            self.move_gates(index, &mut daemon);
        }

        let mut kept = Vec::new();
        for volume in ALL {
            let host = &mut self.hosts[index];
            if host.domains[volume].is_some() || host.waiting[volume].is_some() {
                kept.push(NAMES[volume].into());
            } else {
                self.remove_region(index, volume, &daemon);
            }
        }

        daemon.state.shut_down(&kept);
        for _ in 0..SHUTDOWN_TICKS {
            daemon.next_read = [Duration::ZERO; 3];
            for volume in ALL {
                self.exchange_markers(index, volume, &mut daemon);
            }
        }
        self.evict(index);
    }

    pub(super) fn start_daemon(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let mut state = MirrorState::new(host.boot);
        for (name, region) in NAMES.into_iter().zip(&host.regions) {
            if let Some(region) = region {
                state.restore(name, num(index), &region.saved, region.beating);
            }
        }
        state.set_configured(ALL.map(num).into_iter().collect());
        state.set_addresses(
            ALL.map(|node| (num(node), SocketAddrV4::new(Ipv4Addr::LOCALHOST, node as u16))).into(),
        );
        let has_region = ALL.map(|volume| host.has_joined(volume));
        host.daemon = Some(Daemon { state, has_region, ..Daemon::default() });
    }

    pub(super) fn state(&self, host: usize) -> &MirrorState {
        &self.hosts[host].daemon.as_ref().unwrap().state
    }

    /// Begins the symlink(2) for `node` on `host`.
    pub(super) fn begin_link(&mut self, host: usize, volume: usize, node: usize) {
        self.queue_event(host, volume, node, Edge::Up);
    }

    pub(super) fn begin_unlink(&mut self, host: usize, volume: usize, node: usize) {
        self.queue_event(host, volume, node, Edge::Down);
    }

    pub(super) fn queue_event(&mut self, host: usize, volume: usize, node: usize, edge: Edge) {
        let daemon = self.hosts[host].daemon.as_mut().unwrap();
        daemon.has_region[volume] = true;
        daemon.events.push_back((volume, node, edge));
    }

    pub(super) fn run_daemon(&mut self, index: usize) {
        let Some(mut daemon) = self.hosts[index].daemon.take() else { return self.run_guards(index) };
        if let Some(volume) = self.volume_to_fence_for(index, &daemon) {
            self.fences.push((index, volume));
            return self.crash(index);
        }

        self.handle_event(index, &mut daemon);
        for volume in ALL {
            self.exchange_markers(index, volume, &mut daemon);
        }
        self.control_kernel(index, &mut daemon);
        self.evict(index);
        self.write_heartbeats(index, &mut daemon);
        self.examine_devices(index, &mut daemon);
        self.move_gates(index, &mut daemon);
        self.hosts[index].daemon = Some(daemon);
    }

    fn volume_to_fence_for(&self, index: usize, daemon: &Daemon) -> Option<usize> {
        let down = daemon.events.iter().filter(|(.., edge)| *edge == Edge::Down);
        let queued: Vec<_> = down.map(|(volume, node, _)| (NAMES[*volume].into(), num(*node))).collect();
        let is_used = |name: &str| self.hosts[index].domains[volume_of(name)].is_some();
        let is_global = false;
        let has_mounts = self.hosts[index].domains.iter().any(Option::is_some);
        daemon.state.region_to_fence_for(&queued, is_global, has_mounts, is_used, is_used).map(volume_of)
    }

    fn handle_event(&self, index: usize, daemon: &mut Daemon) {
        let host = &self.hosts[index];
        let now = host.uptime;
        let Some(&(volume, node, edge)) = daemon.events.front() else { return };
        let Some(began) = daemon.event_began else {
            let event = NodeEvent { node: num(node), edge, mode: self.mode };
            daemon.state.handle_event(now, NAMES[volume], Some(num(index)), event);
            daemon.event_began = Some(now);
            daemon.next_read = [now; 3];
            return;
        };

        assert!(now - began < Duration::from_secs(40), "an event hangs on {index}");

        if daemon.state.is_settled(NAMES[volume], now - began) {
            daemon.events.pop_front();
            daemon.event_began = None;
        }
    }

    fn examine_devices(&self, index: usize, daemon: &mut Daemon) {
        let host = &self.hosts[index];
        if std::mem::replace(&mut daemon.reported_regions, daemon.has_region) != daemon.has_region {
            let regions = ALL.into_iter().filter(|volume| daemon.has_region[*volume]);
            daemon.state.set_regions(host.uptime, &regions.map(|volume| NAMES[volume].into()).collect());
        }

        if daemon.state.must_list_devices(host.uptime) {
            let usage = |volume: usize| {
                if host.domains[volume].is_some() { DeviceUse::Mounted } else { DeviceUse::Free }
            };
            let volumes = ALL.map(|volume| (NAMES[volume].into(), usage(volume)));
            let listed = volumes.into_iter().chain([(OTHER_DISK.into(), host.other_disk_use)]);
            let listed = listed
                .map(|(name, usage)| (name, ListedDevice { usage, ..ListedDevice::default() }))
                .collect();
            daemon.examinations.extend(daemon.state.devices_listed(host.uptime, &listed));
        }

        for device in std::mem::take(&mut daemon.examinations) {
            match self.contents(index, &device) {
                Some(contents) => daemon.state.device_examined(&device, contents),
                None => daemon.examinations.push(device),
            }
        }
    }

    /// Returns `None` while the device hangs.
    fn contents(&self, index: usize, device: &str) -> Option<Contents> {
        let host = &self.hosts[index];
        if device == OTHER_DISK {
            return (!host.is_other_disk_hung).then_some(Contents::Other);
        }

        let volume = volume_of(device);
        if host.is_disk_absent[volume] {
            Some(Contents::Absent)
        } else if host.is_disk_hung[volume] {
            None
        } else if host.is_disk_failed[volume] {
            Some(if host.are_failed_disks_offline { Contents::Offline } else { Contents::Unknown })
        } else {
            Some(Contents::Volume(device.into(), self.read(index, volume)))
        }
    }

    fn move_gates(&self, index: usize, daemon: &mut Daemon) {
        if self.hosts[index].are_gates_stalled {
            return;
        }

        for (volume, name) in NAMES.into_iter().enumerate() {
            let is_closed = &mut daemon.closed_gates[volume];
            if std::mem::take(&mut daemon.changing_gates[volume]) {
                daemon.state.set_gate(name, if *is_closed { Gate::Closed } else { Gate::Open });
            }
            if daemon.state.closure(name).is_some() != *is_closed {
                daemon.state.set_gate(name, Gate::Changing);
                daemon.changing_gates[volume] = true;
                *is_closed ^= true;
            }
        }
    }

    fn update_claim(&self, index: usize, volume: usize, daemon: &mut Daemon) {
        let host = &self.hosts[index];
        let is_available = !host.is_device_taken(volume) && !host.is_disk_exported[volume];
        let is_claimed =
            daemon.is_device_found[volume] && is_available && daemon.state.must_claim(NAMES[volume]);
        if std::mem::replace(&mut daemon.claims[volume], is_claimed) != is_claimed {
            daemon.state.set_claimed(NAMES[volume], is_claimed);
        }
    }

    fn read(&self, index: usize, volume: usize) -> MarkerRead {
        let host = &self.hosts[index];
        let markers = self.slots[volume].iter().map(|slot| Marker::decode(slot)).collect();
        MarkerRead {
            began: host.uptime,
            ended: host.uptime,
            unix: host.uptime + host.wall_clock_offset,
            markers,
        }
    }

    /// A read and the writes that follow from it take place in different ticks, so other hosts can come between.
    fn exchange_markers(&mut self, index: usize, volume: usize, daemon: &mut Daemon) {
        let name = NAMES[volume];
        if !self.complete_writes(index, volume, daemon) {
            return;
        }

        let host = &self.hosts[index];
        let now = host.uptime;
        if !host.is_disk_hung[volume] {
            self.update_claim(index, volume, daemon);
        }
        if daemon.state.marker_writer(name).is_none() {
            daemon.reads[volume] = None;
            daemon.is_device_found[volume] = false;
            return;
        }
        daemon.is_device_found[volume] =
            daemon.is_device_found[volume] || daemon.state.find_volume(name).is_some();
        if !daemon.is_device_found[volume] || host.is_disk_hung[volume] {
            return;
        }
        if host.is_disk_failed[volume] {
            daemon.reads[volume] = None;
            daemon.state.set_disk_error(name, Some("I/O error".into()));
            return;
        }

        if let Some(read) = daemon.reads[volume].take() {
            daemon.writes[volume] = daemon.state.markers_read(name, &MarkerRead { ended: now, ..read });
            if !self.complete_writes(index, volume, daemon) {
                return;
            }
            daemon.state.set_disk_error(name, None);
            for node in daemon.state.nodes_to_probe(name).iter() {
                daemon.state.probed(now, name, node, self.probe(index, node.get().into()));
            }
            daemon.next_read[volume] = now + daemon.state.marker_interval(name).unwrap_or_default() - STEP;
        }

        if now >= daemon.next_read[volume] {
            daemon.reads[volume] = Some(self.read(index, volume));
        }
    }

    /// Returns false while a write is stalled.
    fn complete_writes(&mut self, index: usize, volume: usize, daemon: &mut Daemon) -> bool {
        if let Some(marker) = daemon.writes[volume].take_if(|_| !self.hosts[index].is_write_stalled[volume]) {
            marker.encode(num(index), &mut self.slots[volume][index]);
        }
        daemon.writes[volume].is_none()
    }

    fn probe(&self, from: usize, to: usize) -> Probe {
        if !self.hosts[from].is_reachable() || !self.hosts[to].is_reachable() {
            Probe::Unreachable
        } else if self.hosts[to].regions.iter().all(Option::is_none) {
            Probe::Refused
        } else {
            Probe::Accepted
        }
    }

    fn control_kernel(&mut self, index: usize, daemon: &mut Daemon) {
        let host = &mut self.hosts[index];
        if let Some(volume) = daemon.task {
            if host.has_joined(volume) {
                daemon.state.kernel_task_done(NAMES[volume], Ok(()));
                daemon.task = None;
            }
            return;
        }

        for name in daemon.state.draining_regions() {
            daemon.state.set_waiting_tool(&name, host.waiting[volume_of(&name)].is_some());
        }

        let Some((name, task)) = daemon.state.kernel_task() else { return };
        let volume = volume_of(&name);
        if task == KernelTask::Stop {
            self.remove_region(index, volume, daemon);
            daemon.state.kernel_task_done(&name, Ok(()));
        } else if host.do_starts_fail {
            daemon.state.kernel_task_done(&name, Err("no loop device".into()));
        } else {
            host.regions[volume] = Some(KernelRegion::default());
            daemon.task = Some(volume);
        }
    }

    fn remove_region(&mut self, index: usize, volume: usize, daemon: &Daemon) {
        let host = &mut self.hosts[index];
        assert!(
            host.domains[volume].is_none(),
            "{index} has left the mounted volume {volume} without a fence"
        );
        if host.regions[volume].take().is_some() && self.mode == HeartbeatMode::User {
            assert!(host.waiting[volume].is_none(), "{index} has left {volume} while a tool waits");
            assert!(daemon.closed_gates[volume], "{index} has left {volume} with an open gate");
            assert!(
                host.regions.iter().any(Option::is_some) || host.domains.iter().all(Option::is_none),
                "kernel BUG: {index} has left its last region under a mount"
            );
        }
    }

    fn write_heartbeats(&mut self, index: usize, daemon: &mut Daemon) {
        let host = &mut self.hosts[index];
        let mounted = ALL.into_iter().filter(|volume| host.domains[*volume].is_some());
        let used: Vec<String> = mounted.map(|volume| NAMES[volume].into()).collect();
        let regions = NAMES.into_iter().zip(&host.regions);
        let regions =
            regions.filter_map(|(name, region)| Some((name.into(), region.as_ref()?.live))).collect();
        daemon.state.observe(KernelView { at: host.uptime, live: host.live(), regions, used });

        for (name, region) in NAMES.into_iter().zip(&mut host.regions) {
            if let Some(region) = region {
                region.saved = daemon.state.save(name);
                region.set_beating(daemon.state.heartbeats(name));
            }
        }
    }
}
