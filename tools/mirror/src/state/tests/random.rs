//! Runs the model through random histories. Each has joins, leaves and crashes, and its own selection of [`Fault`]s.
//!
//! `UO2CB_MIRROR_SEEDS` sets the number of runs.

extern crate std;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use uo2cb_test_support::rng::Rng;

use super::super::{HeartbeatMode, Marker, Obstacle};
use super::model::{ALL, Cluster, NAMES, Program};
use super::stack::{Stack, pairs};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    KilledDaemon,
    StalledDisk,
    IoError,
    LateWrite,
    HungOtherDisk,
    BusyDevice,
    Partition,
    Suspension,
    WrongClock,
    PowerFailure,
    SlowMount,
    ToolOnNonMember,
    LastingClaim,
    OfflineDisk,
    WaitingTool,
    FailedStart,
    Shutdown,
}

const FAULTS: [Fault; 17] = {
    use Fault::*;
    [
        KilledDaemon,
        StalledDisk,
        IoError,
        LateWrite,
        HungOtherDisk,
        BusyDevice,
        Partition,
        Suspension,
        WrongClock,
        PowerFailure,
        SlowMount,
        ToolOnNonMember,
        LastingClaim,
        OfflineDisk,
        WaitingTool,
        FailedStart,
        Shutdown,
    ]
};

struct History {
    stack: Stack,
    faults: Vec<Fault>,
}

impl History {
    /// Many histories have few kinds of fault. They get further, and a failure points to its cause.
    fn new(seed: u64, mode: HeartbeatMode) -> Self {
        let mut stack = Stack::new(Cluster::with_mode(mode), Rng::new(seed));
        let percent = [10, 30, 80][stack.pick()];
        let faults = FAULTS.into_iter().filter(|_| stack.rng.below(100) < percent).collect();

        let mut history = Self { stack, faults };
        if history.has(&[Fault::WaitingTool]) {
            history.stack.waiting_program = Some(Program::Fsck);
        } else if history.has(&[Fault::SlowMount]) {
            history.stack.waiting_program = Some(Program::Mount);
        }
        history.stack.checks_unjoined_volumes = history.has(&[Fault::ToolOnNonMember]);
        history.stack.mounts_early = !history.has_outages();
        history.stack.links_everywhere = history.stack.pick() == 0;
        history
    }

    fn has(&self, faults: &[Fault]) -> bool {
        faults.iter().any(|fault| self.faults.contains(fault))
    }

    /// Whether a running host can miss the markers or the responses of another.
    fn has_outages(&self) -> bool {
        use Fault::*;
        self.has(&[StalledDisk, IoError, OfflineDisk, LateWrite, Partition, Suspension])
    }

    fn crash(&mut self, host: usize) {
        self.stack.crash(host);
        self.stack.run(2, 1);
    }

    /// Ends the faults of a host, except lasting claims, and boots it or restarts its daemon if necessary.
    fn repair(&mut self, index: usize) {
        let has_wrong_clock = self.has(&[Fault::WrongClock]);
        let host = &mut self.stack.cluster.hosts[index];
        host.is_disk_hung = [false; 3];
        host.is_disk_failed = [false; 3];
        host.is_write_stalled = [false; 3];
        host.is_disk_busy = [false; 3];
        host.is_other_disk_hung = false;
        host.do_starts_fail = false;
        host.is_cut_off = false;
        host.is_paused = false;

        if host.boot == 0 {
            if has_wrong_clock {
                host.uptime = Duration::from_secs(1 << self.stack.rng.below(20));
            }
            self.stack.cluster.boot(index);
            self.stack.run(4, 1);
        } else if host.daemon.is_none() {
            self.stack.restart_daemon(index);
        }
    }

    /// The fence waits neither for other events nor for disks.
    fn remove_local_link(&mut self, index: usize, volume: usize) {
        let cluster = &mut self.stack.cluster;
        let host = &mut cluster.hosts[index];
        if host.daemon.is_none() || host.is_paused || host.domains[volume].is_none() {
            return;
        }
        host.is_disk_hung = [true; 3];
        cluster.begin_unlink(index, volume, index);

        cluster.run_daemon(index);

        assert!(cluster.fences.pop().is_some(), "the fence is late");
        self.crash(index);
    }

    /// Begins or ends a fault.
    fn toggle(&mut self, fault: Fault, index: usize, volume: usize) {
        let host = &mut self.stack.cluster.hosts[index];
        match fault {
            Fault::KilledDaemon => self.stack.cluster.kill_daemon(index),
            Fault::StalledDisk => host.is_disk_hung[volume] ^= true,
            Fault::IoError | Fault::OfflineDisk => {
                host.is_disk_failed[volume] ^= true;
                host.are_failed_disks_offline = fault == Fault::OfflineDisk;
            }
            Fault::LastingClaim => host.is_disk_exported[volume] = true,
            Fault::FailedStart => host.do_starts_fail ^= true,
            Fault::Shutdown => self.shut_down(index),
            Fault::LateWrite => host.is_write_stalled[volume] ^= true,
            Fault::HungOtherDisk => host.is_other_disk_hung ^= true,
            Fault::BusyDevice => host.is_disk_busy[volume] = host.is_device_free(volume),
            Fault::Partition => host.is_cut_off ^= true,
            Fault::Suspension => {
                host.is_paused ^= true;
                // After some kinds of suspension, the uptime jumps.
                if !host.is_paused
                    && volume == 0
                    && host.daemon.as_ref().is_some_and(|daemon| daemon.events.is_empty())
                {
                    host.uptime += Duration::from_secs(100);
                }
            }
            Fault::WrongClock => host.wall_clock_offset = Duration::from_secs(1 << self.stack.rng.below(40)),
            Fault::PowerFailure if volume == 0 => self.fail_power(),
            Fault::PowerFailure | Fault::SlowMount | Fault::WaitingTool | Fault::ToolOnNonMember => {}
        }
    }

    /// Unmounts all volumes, and stops the daemon without a leave.
    fn shut_down(&mut self, index: usize) {
        let cluster = &mut self.stack.cluster;
        if cluster.hosts[index].is_paused || cluster.hosts[index].waiting.iter().any(Option::is_some) {
            return;
        }

        for volume in ALL {
            cluster.unmount(index, volume);
        }
        cluster.stop_daemon(index);
    }

    fn fail_power(&mut self) {
        for host in ALL {
            self.stack.crash(host);
        }
        for host in ALL {
            self.repair(host);
            let volume = self.stack.pick();
            self.stack.join(host, volume);
        }
    }

    fn random_step(&mut self) {
        let [host, volume] = [self.stack.pick(), self.stack.pick()];
        match self.stack.rng.below(28) {
            0..=8 => self.stack.join(host, volume),
            9..=11 => self.stack.leave(host, volume),
            12 | 13 => {
                self.stack.leave(host, volume);
                self.stack.run(20, 12);
                self.stack.join(host, volume);
            }
            14 => self.crash(host),
            15 | 16 => {
                let sessions = self.stack.sessions[host];
                self.crash(host);
                self.repair(host);
                for volume in ALL.into_iter().filter(|volume| sessions[*volume] != 0) {
                    self.stack.join(host, volume);
                }
            }
            17 => self.remove_local_link(host, volume),
            18..=22 if !self.faults.is_empty() => {
                let fault = self.faults[self.stack.rng.below(self.faults.len() as u64) as usize];
                self.toggle(fault, host, volume);
            }
            _ => self.repair(host),
        }

        let ticks = [4, 30, 100][self.stack.pick()];
        let speed = [1, 3, 12][self.stack.pick()];
        self.stack.run(ticks, speed);
    }

    fn obstacles(&self) -> Vec<(usize, usize, Obstacle)> {
        let mut all = Vec::new();
        for host in ALL {
            for (name, obstacle) in self.stack.cluster.state(host).obstacles() {
                all.push((host, NAMES.iter().position(|known| *known == name).unwrap(), obstacle));
            }
        }
        all
    }

    fn dead_members(&self) -> impl Iterator<Item = (usize, usize, usize)> {
        let all = pairs().flat_map(|(host, volume)| ALL.map(|node| (host, volume, node)));
        all.filter(|(host, volume, node)| self.stack.cluster.has_dead_member(*host, *volume, *node))
    }

    /// Returns whether all members mount their volumes, and all warnings end, without a manual step.
    fn recovers(&mut self) -> bool {
        (0..25).any(|_| {
            self.stack.run(20, 12);
            self.stack.is_done() && self.obstacles().is_empty() && self.dead_members().next().is_none()
        })
    }

    /// A death stays pending only while the new incarnation uses another volume, and is then reported. Takes the step
    /// that the first such warning names.
    fn follow_warning(&mut self) {
        let obstacles = self.obstacles();
        for &(host, volume, ref obstacle) in &obstacles {
            if let Obstacle::UnlinkedKernel(node) = obstacle {
                return self.dismiss(host, volume, node.get().into());
            }
            if let Obstacle::Failed(_) = obstacle {
                return self.stack.leave(host, volume);
            }
        }

        let mut deaths = Vec::new();
        for (host, volume, obstacle) in &obstacles {
            if let Obstacle::PendingDeath(node, links) = obstacle {
                deaths.push(((*host, *volume, usize::from(node.get())), links));
            }
        }
        for dead in self.dead_members() {
            assert!(
                deaths.iter().any(|(death, _)| *death == dead),
                "a dead member is not reported: {dead:?}"
            );
        }

        let Some(&((host, volume, node), links)) = deaths.first() else { panic!("blocked: {obstacles:?}") };
        assert!(
            self.stack.cluster.may_have_dead_member(host, volume, node)
                || self.has_outages()
                || self.has(&[Fault::KilledDaemon, Fault::Shutdown]),
            "{host} reports a death of {node} in {volume} without a reason"
        );

        let other = NAMES.iter().position(|name| *name == links[0]).unwrap();
        assert!(self.stack.sessions[node][other] != 0, "{host} keeps {node} alive in {other}");
        assert!(
            self.stack.cluster.hosts[node].has_joined(other),
            "{host} does not hold back {node} in {other}"
        );
        self.stack.leave(node, other);
    }

    /// Links a node that has left, which makes the stack unlink it again. Only a daemon that has exited before its final
    /// marker can make this necessary.
    fn dismiss(&mut self, host: usize, volume: usize, node: usize) {
        let cluster = &self.stack.cluster;
        let boot = Marker::decode(&cluster.slots[volume][node]).boot();
        assert!(boot == Some(cluster.hosts[node].boot), "{host} has missed a reboot of {node}");
        assert!(
            self.has(&[Fault::KilledDaemon, Fault::Shutdown]),
            "{node} has not written its final marker on {volume}"
        );

        self.stack.set_link(host, volume, node, u32::MAX);
    }

    fn run(&mut self) {
        for _ in 0..60 {
            self.random_step();
        }

        for round in 0.. {
            assert!(round < 30, "the steps in these warnings do not help: {:?}", self.obstacles());
            for host in ALL {
                self.repair(host);
            }
            if self.recovers() {
                break;
            }
            // A leave can still end in a self-fence.
            if self.stack.cluster.hosts.iter().all(|host| host.boot != 0) {
                self.follow_warning();
            }
        }

        // Every further join proceeds by itself.
        for (host, volume) in pairs() {
            self.stack.join(host, volume);
        }
        assert!(self.recovers(), "a later join is blocked: {:?}", self.obstacles());
    }
}

/// Returns the seed, the faults and the message of a failed history.
fn failure(seed: u64, mode: HeartbeatMode) -> Option<String> {
    let mut history = History::new(seed, mode);
    let panic = catch_unwind(AssertUnwindSafe(|| history.run())).err()?;
    let why = panic.downcast_ref::<String>().map_or("see above", String::as_str);
    Some(format!("seed {seed} with {:?}: {why}", history.faults))
}

fn assert_pass(seeds: impl IntoIterator<Item = u64>) {
    let failures: Vec<_> = seeds.into_iter().filter_map(|seed| failure(seed, HeartbeatMode::User)).collect();
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

#[test]
fn random_histories_lose_no_data_and_recover() {
    assert_pass(0..std::env::var("UO2CB_MIRROR_SEEDS").map_or(30, |seeds| seeds.parse().unwrap()));
}

#[test]
#[ignore = "host tier: slow"]
fn more_random_histories_lose_no_data_and_recover() {
    assert_pass(30..200);
}

#[test]
fn without_the_markers_a_returning_node_causes_a_loss() {
    assert!(
        (0..200)
            .filter_map(|seed| failure(seed, HeartbeatMode::Disk))
            .any(|why| why.contains("old incarnation"))
    );
}
