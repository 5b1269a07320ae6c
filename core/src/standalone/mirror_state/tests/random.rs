//! Runs the model under a cluster stack that handles each region separately, at random times, with random faults.
//!
//! `UO2CB_MIRROR_SEEDS` sets the number of runs.

extern crate std;

use alloc::string::String;
use alloc::vec::Vec;
use std::panic::catch_unwind;

use super::super::Obstacle;
use super::model::{ALL, Cluster, NAMES, num};
use crate::testing::Rng;

struct Stack {
    cluster: Cluster,
    rng: Rng,
    /// For each host and volume, a number that identifies the host's membership. It is 0 for a non-member.
    sessions: [[u32; 3]; 3],
    /// For each host, volume and node, the session that the link stands for, or 0 without a link.
    links: [[[u32; 3]; 3]; 3],
    last_session: u32,
}

fn pairs() -> impl Iterator<Item = (usize, usize)> {
    ALL.into_iter().flat_map(|first| ALL.map(|second| (first, second)))
}

impl Stack {
    fn pick(&mut self) -> usize {
        self.rng.below(3) as usize
    }

    /// Whether the daemon is running, and each call in the region has returned.
    fn is_idle(&self, host: usize, volume: usize) -> bool {
        let daemon = self.cluster.hosts[host].daemon.as_ref();
        daemon.is_some_and(|daemon| daemon.events.iter().all(|event| event.0 != volume))
    }

    fn set_link(&mut self, host: usize, volume: usize, node: usize, session: u32) {
        self.links[host][volume][node] = session;
        self.cluster.set_link(host, volume, node, session != 0);
    }

    /// Brings one link up to date, or attempts a mount.
    fn act(&mut self, host: usize, volume: usize, node: usize) {
        if !self.is_idle(host, volume) {
            return;
        }
        let link = self.links[host][volume][node];
        let session = self.sessions[node][volume];
        let is_current = |peer: usize| self.links[host][volume][peer] == self.sessions[peer][volume];
        let knows_all_peers = ALL.into_iter().filter(|peer| *peer != host).all(is_current);

        if link != 0 && link != session {
            if node == host {
                self.cluster.unmount(host, volume);
            }
            self.set_link(host, volume, node, 0);
        } else if link != session && (node != host || knows_all_peers) {
            self.set_link(host, volume, node, session);
        } else if node == host
            && link != 0
            && knows_all_peers
            && self.cluster.hosts[host].domains[volume].is_none()
        {
            // A mount must not succeed while an unlink is due, which would then remove a live node. An attempt that
            // meets the old incarnation cannot succeed.
            let will_unlink = |peer: usize| {
                ![0, session].contains(&self.links[peer][volume][host]) || !self.is_idle(peer, volume)
            };
            let peers = || ALL.into_iter().filter(|peer| self.cluster.hosts[*peer].boot != 0);
            if !peers().any(will_unlink)
                || peers().any(|peer| self.cluster.has_dead_member(peer, volume, host))
            {
                self.cluster.mount(host, volume);
            }
        }
    }

    fn run(&mut self, ticks: u64, actions_per_tick: u64) {
        for _ in 0..ticks {
            for _ in 0..actions_per_tick {
                let [host, volume, node] = [self.pick(), self.pick(), self.pick()];
                self.act(host, volume, node);
            }
            self.cluster.tick();
        }
    }

    fn join(&mut self, host: usize, volume: usize) {
        if self.cluster.hosts[host].boot != 0 && self.sessions[host][volume] == 0 {
            self.last_session += 1;
            self.sessions[host][volume] = self.last_session;
        }
    }

    /// The other nodes learn of the leave after the local link is gone.
    fn leave(&mut self, host: usize, volume: usize) {
        if !self.is_idle(host, volume) || self.links[host][volume][host] == 0 {
            return;
        }
        self.cluster.unmount(host, volume);
        self.set_link(host, volume, host, 0);
        while !self.is_idle(host, volume) {
            self.cluster.tick();
        }
        self.sessions[host][volume] = 0;
    }

    fn crash(&mut self, host: usize) {
        self.cluster.crash(host);
        self.sessions[host] = [0; 3];
        self.links[host] = [[0; 3]; 3];
        self.run(2, 1);
    }

    /// Boots the host or restarts its daemon, if necessary.
    fn repair(&mut self, host: usize) {
        self.cluster.hosts[host].is_disk_hung = [false; 3];
        if self.cluster.hosts[host].boot == 0 {
            self.cluster.boot(host);
            self.run(4, 1);
        }
        if self.cluster.hosts[host].daemon.is_some() {
            return;
        }

        self.cluster.start_daemon(host);
        for (volume, node) in pairs() {
            let is_restored = if node == host {
                self.cluster.hosts[host].has_joined(volume)
            } else {
                self.cluster.state(host).linked_peers(NAMES[volume]).contains(num(node))
            };
            let link = &mut self.links[host][volume][node];
            match (is_restored, *link) {
                (false, _) => *link = 0,
                // The kill has interrupted the unlink, so the stack repeats it.
                (true, 0) => *link = u32::MAX,
                (true, _) => {}
            }
        }
    }

    /// Rule 4: the fence waits neither for other events nor for disks.
    fn remove_local_link(&mut self, host: usize, volume: usize) {
        if self.cluster.hosts[host].daemon.is_none() || self.cluster.hosts[host].domains[volume].is_none() {
            return;
        }
        self.cluster.hosts[host].is_disk_hung = [true; 3];
        self.cluster.set_link(host, volume, host, false);

        self.cluster.tick();

        assert_eq!(core::mem::take(&mut self.cluster.fences), 1, "the fence is late");
        self.crash(host);
    }

    fn random_step(&mut self) {
        let [host, volume] = [self.pick(), self.pick()];
        match self.rng.below(16) {
            0..=5 => self.join(host, volume),
            6 | 7 => self.leave(host, volume),
            8 => self.crash(host),
            9 | 10 => {
                let sessions = self.sessions[host];
                self.crash(host);
                self.repair(host);
                for volume in ALL.into_iter().filter(|volume| sessions[*volume] != 0) {
                    self.join(host, volume);
                }
            }
            11 => self.cluster.kill_daemon(host),
            12 => self.remove_local_link(host, volume),
            _ => self.repair(host),
        }

        let ticks = [4, 30, 150][self.pick()];
        let speed = [1, 3, 12][self.pick()];
        self.run(ticks, speed);
        assert_eq!(self.cluster.fences, 0, "a host has fenced itself without a reason");
    }

    /// Rules 2 and 3: a death stays pending only while the new incarnation uses another volume, and is then reported.
    /// Returns each node that blocks a recovery, with the volume that it must leave.
    fn check_pending_deaths(&self) -> Vec<(usize, usize)> {
        let mut blockers = Vec::new();
        for (host, volume) in pairs() {
            for node in ALL {
                let obstacles = self.cluster.state(host).obstacles();
                let links = obstacles.iter().find_map(|(name, obstacle)| match obstacle {
                    Obstacle::PendingDeath(dead, links) if name == NAMES[volume] && *dead == num(node) => {
                        Some(links)
                    }
                    _ => None,
                });
                let is_pending = self.cluster.has_dead_member(host, volume, node);
                assert!(
                    links.is_some() || !is_pending,
                    "{host} does not report that {node} is still in {volume}"
                );

                for other in ALL
                    .into_iter()
                    .filter(|other| links.is_some_and(|all| all.contains(&NAMES[*other].into())))
                {
                    assert_ne!(self.sessions[node][other], 0, "{host} keeps {node} alive in {other}");
                    assert!(
                        self.cluster.hosts[node].has_joined(other),
                        "{host} does not hold back {node} in {other}"
                    );
                    blockers.push((node, other));
                }
            }
        }
        blockers
    }
}

fn run_seed(seed: u64, has_markers: bool) {
    let cluster = Cluster::new(has_markers);
    let mut stack =
        Stack { cluster, rng: Rng(seed), sessions: [[0; 3]; 3], links: [[[0; 3]; 3]; 3], last_session: 0 };
    for _ in 0..40 {
        stack.random_step();
    }

    for host in ALL {
        stack.repair(host);
    }
    loop {
        stack.run(500, 12);
        let blockers = stack.check_pending_deaths();
        let Some(&(node, volume)) = blockers.first() else { break };
        stack.leave(node, volume);
    }

    // Every join proceeds by itself.
    for (host, volume) in pairs() {
        stack.join(host, volume);
    }
    stack.run(500, 12);
    for (host, volume) in pairs() {
        let obstacles = ALL.map(|host| stack.cluster.state(host).obstacles());
        assert!(
            stack.cluster.hosts[host].domains[volume].is_some(),
            "{host} has not mounted {volume}: {obstacles:?}"
        );
        assert_eq!(obstacles[host], []);
    }
}

#[test]
fn random_histories_lose_no_data_and_recover() {
    let seeds = std::env::var("UO2CB_MIRROR_SEEDS").map_or(200, |seeds| seeds.parse().unwrap());
    let failed: Vec<_> = (0..seeds).filter(|seed| catch_unwind(|| run_seed(*seed, true)).is_err()).collect();
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

/// In these histories, a survivor first links a node after its reboot, or never links a node that has a marker.
#[test]
fn histories_with_late_links_recover() {
    let seeds = [595, 746, 934, 1054, 1158, 1520, 1665, 1862, 1947, 2328, 2626, 2867];
    let failed: Vec<_> =
        seeds.iter().filter(|seed| catch_unwind(|| run_seed(**seed, true)).is_err()).collect();
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

#[test]
fn without_the_markers_a_returning_node_causes_a_loss() {
    let mut panics = (0..200).filter_map(|seed| catch_unwind(|| run_seed(seed, false)).err());
    assert!(
        panics.any(|panic| panic.downcast_ref::<String>().is_some_and(|why| why.contains("old incarnation")))
    );
}
