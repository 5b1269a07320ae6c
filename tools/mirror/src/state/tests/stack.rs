//! A model of a cluster stack that obeys the manual. It handles each region separately, at random times.

use uo2cb_core::heartbeat::Edge;
use uo2cb_test_support::rng::Rng;

use super::model::{ALL, Cluster, NAMES, Program, num};

/// A daemon that has just started or resumed needs this long to find the users of a volume that it has not joined.
const MAX_EXPOSED_TICKS: u32 = 14;

pub(super) struct Stack {
    pub(super) cluster: Cluster,
    pub(super) rng: Rng,
    /// For each host and volume, a number that identifies the host's membership. It is 0 for a non-member.
    pub(super) sessions: [[u32; 3]; 3],
    /// For each host, volume and node, the session that the link stands for, or 0 without a link.
    links: [[[u32; 3]; 3]; 3],
    last_session: u32,
    is_leaving: [[bool; 3]; 3],
    /// For each host and volume, how long a tool could have changed the volume without seeing its users.
    exposed_ticks: [[u32; 3]; 3],

    /// The program with which a member uses its volume, if that program waits for the live nodes.
    pub(super) waiting_program: Option<Program>,
    pub(super) checks_unjoined_volumes: bool,
    /// Whether a node mounts before all members have linked it. The manual forbids that, but the daemon tolerates it
    /// while the disks and the network work, and it has read the markers.
    pub(super) mounts_early: bool,
    /// Whether a node also links the members of regions that it has not joined.
    pub(super) links_everywhere: bool,
}

pub(super) fn pairs() -> impl Iterator<Item = (usize, usize)> {
    ALL.into_iter().flat_map(|first| ALL.map(|second| (first, second)))
}

impl Stack {
    pub(super) fn new(cluster: Cluster, rng: Rng) -> Self {
        Self {
            cluster,
            rng,
            sessions: [[0; 3]; 3],
            links: [[[0; 3]; 3]; 3],
            last_session: 0,
            is_leaving: [[false; 3]; 3],
            exposed_ticks: [[0; 3]; 3],
            waiting_program: None,
            checks_unjoined_volumes: false,
            mounts_early: true,
            links_everywhere: true,
        }
    }

    pub(super) fn pick(&mut self) -> usize {
        self.rng.below(3) as usize
    }

    /// Whether the daemon is running, and each call in the region has returned.
    pub(super) fn is_idle(&self, host: usize, volume: usize) -> bool {
        let daemon = self.cluster.hosts[host].daemon.as_ref();
        daemon.is_some_and(|daemon| {
            daemon.events.iter().all(|event| event.0 != volume)
                && !daemon.state.is_leave_delayed(NAMES[volume])
        })
    }

    fn can_act(&self, host: usize, volume: usize) -> bool {
        self.is_idle(host, volume) && !self.cluster.hosts[host].is_paused
    }

    pub(super) fn set_link(&mut self, host: usize, volume: usize, node: usize, session: u32) {
        self.links[host][volume][node] = session;
        self.cluster.queue_event(host, volume, node, if session == 0 { Edge::Down } else { Edge::Up });
    }

    fn wanted_link(&self, host: usize, volume: usize, node: usize) -> u32 {
        if self.links_everywhere || self.sessions[host][volume] != 0 {
            self.sessions[node][volume]
        } else {
            0
        }
    }

    fn is_link_current(&self, host: usize, volume: usize, node: usize) -> bool {
        self.links[host][volume][node] == self.wanted_link(host, volume, node)
    }

    /// Whether all links are up to date, and each member has mounted its volume.
    pub(super) fn is_done(&self) -> bool {
        pairs().all(|(host, volume)| {
            let is_mounted = self.cluster.hosts[host].domains[volume].is_some();
            self.is_idle(host, volume)
                && is_mounted == (self.sessions[host][volume] != 0)
                && ALL.into_iter().all(|node| self.is_link_current(host, volume, node))
        })
    }

    /// Brings one link up to date, or attempts a mount.
    fn act(&mut self, host: usize, volume: usize, node: usize) {
        if !self.can_act(host, volume) {
            return;
        }
        let link = self.links[host][volume][node];
        if self.is_leaving[host][volume] && node == host {
            return self.leave(host, volume);
        }

        let session = self.wanted_link(host, volume, node);
        let knows_all_peers =
            ALL.into_iter().all(|peer| peer == host || self.is_link_current(host, volume, peer));
        if link != 0 && link != session {
            self.set_link(host, volume, node, 0);
        } else if link != session && (node != host || knows_all_peers) {
            self.set_link(host, volume, node, session);
        } else if node == host && link != 0 && knows_all_peers {
            self.mount(host, volume);
        }
    }

    /// A mount must not succeed while an unlink is due, which would then remove a live node. An attempt that meets
    /// the old incarnation cannot succeed.
    fn mount(&mut self, host: usize, volume: usize) {
        let is_ready = |peer: usize| {
            let daemon = self.cluster.hosts[peer].daemon.as_ref();
            let region = daemon.and_then(|daemon| daemon.state.regions.get(NAMES[volume]));
            let is_just_restored = region.is_some_and(|region| {
                region.kernel_follows_links() && region.has_markers && region.exchange.read_at.is_none()
            });
            let is_early = self.mounts_early && !is_just_restored && self.links[peer][volume][host] == 0;
            self.is_idle(peer, volume) && (is_early || self.is_link_current(peer, volume, host))
        };
        let peers = || ALL.into_iter().filter(|peer| self.cluster.hosts[*peer].boot != 0);
        let are_peers_ready = peers().all(is_ready);

        if let Some(program) = self.waiting_program.filter(|_| are_peers_ready) {
            self.cluster.begin(program, host, volume);
        } else if are_peers_ready || peers().any(|peer| self.cluster.has_dead_member(peer, volume, host)) {
            self.cluster.mount(host, volume);
        }
    }

    pub(super) fn run(&mut self, ticks: u64, actions_per_tick: u64) {
        for _ in 0..ticks {
            for _ in 0..actions_per_tick {
                let [host, volume, node] = [self.pick(), self.pick(), self.pick()];
                self.act(host, volume, node);
            }
            self.cluster.tick();

            while let Some((host, volume)) = self.cluster.fences.pop() {
                // A waiting mount has succeeded after the unlink.
                assert!(self.is_leaving[host][volume], "a host has fenced itself without a reason");
                self.crash(host);
            }
            if self.checks_unjoined_volumes {
                pairs().for_each(|(host, volume)| self.check_exposure(host, volume));
            }
        }
    }

    fn check_exposure(&mut self, index: usize, volume: usize) {
        let host = &self.cluster.hosts[index];
        let is_unseen_user = |peer: usize| {
            self.cluster.hosts[peer].domains[volume].is_some() && !host.live().contains(num(peer))
        };
        let is_exposed = host.daemon.as_ref().is_some_and(|daemon| daemon.has_region[volume])
            && !host.is_paused
            && !host.has_joined(volume)
            && host.is_device_free(volume)
            && host.live().contains(num(index))
            && ALL.into_iter().any(is_unseen_user);

        let ticks = &mut self.exposed_ticks[index][volume];
        *ticks = if is_exposed { *ticks + 1 } else { 0 };
        assert!(
            *ticks < MAX_EXPOSED_TICKS,
            "data loss: fsck on {index} can repair the mounted volume {volume}"
        );
    }

    pub(super) fn join(&mut self, host: usize, volume: usize) {
        if self.cluster.hosts[host].boot != 0 && self.sessions[host][volume] == 0 {
            self.last_session += 1;
            self.sessions[host][volume] = self.last_session;
        }
    }

    /// Takes the next step of a leave. The other nodes learn of it after the local link is gone.
    pub(super) fn leave(&mut self, host: usize, volume: usize) {
        if !self.can_act(host, volume) {
            return;
        }

        self.is_leaving[host][volume] = self.links[host][volume][host] != 0;
        if self.is_leaving[host][volume] {
            self.cluster.unmount(host, volume);
            self.set_link(host, volume, host, 0);
        } else {
            self.sessions[host][volume] = 0;
        }
    }

    pub(super) fn crash(&mut self, host: usize) {
        self.cluster.crash(host);
        self.sessions[host] = [0; 3];
        self.links[host] = [[0; 3]; 3];
        self.is_leaving[host] = [false; 3];
    }

    pub(super) fn restart_daemon(&mut self, host: usize) {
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
}
