//! Generates a random simulation configuration from a seed.
//!
//! Changing a weight, the order of a table or the order of random draws changes the run that a seed produces.

use super::run_config::{ALL, ClockFault, DiskFault, Fault, Filter, Kind, Misconfiguration, SimConfig};
use super::{MS, SEC, Us};
use uo2cb_test_support::rng::Rng;

const FIRST_FAULT: Us = 30 * SEC;
/// The fault-free time at the end of a run, in which the cluster can recover.
const RECOVERY: Us = 170 * SEC;

/// A flapping link adds outages only while the run has fewer faults than this.
const MAX_FAULTS_WITH_FLAPPING: usize = 40;

/// A fault of a node or its disks, before its random parameters are chosen.
#[derive(Clone, Copy)]
enum NodeFault {
    Crash,
    Shutdown,
    Pause,
    Slow,
    ClockJump,
    Disk(DiskFault),
    SlowDisk,
    Recreate,
    Misconfigured,
    ClockStopped,
    ClockRepeats,
    ClockReads,
}

/// Each kind with its relative frequency.
const NODE_FAULTS: &[(NodeFault, u64)] = &[
    (NodeFault::Crash, 3),
    (NodeFault::Shutdown, 1),
    (NodeFault::Pause, 3),
    (NodeFault::Slow, 1),
    (NodeFault::ClockJump, 1),
    (NodeFault::Disk(DiskFault::Error), 2),
    (NodeFault::Disk(DiskFault::ErrorDone), 1),
    (NodeFault::Disk(DiskFault::Hang), 2),
    (NodeFault::Disk(DiskFault::HangDone), 2),
    (NodeFault::Disk(DiskFault::LostWrite), 1),
    (NodeFault::Disk(DiskFault::TornWrite), 1),
    (NodeFault::Disk(DiskFault::StaleRead), 1),
    (NodeFault::SlowDisk, 2),
    (NodeFault::Recreate, 2),
    (NodeFault::Misconfigured, 1),
    (NodeFault::ClockStopped, 1),
    (NodeFault::ClockRepeats, 1),
    (NodeFault::ClockReads, 1),
];

/// A fault of the network, before its random parameters are chosen.
#[derive(Clone, Copy)]
enum NetworkFault {
    Partition,
    TwoPartitions,
    Isolation,
    OneWayLoss,
    TwoWayLoss,
    Flapping,
    Delay,
    Reset,
    Filter,
}

/// Each kind with its relative frequency.
const NETWORK_FAULTS: &[(NetworkFault, u64)] = &[
    (NetworkFault::Partition, 3),
    (NetworkFault::TwoPartitions, 1),
    (NetworkFault::Isolation, 1),
    (NetworkFault::OneWayLoss, 2),
    (NetworkFault::TwoWayLoss, 1),
    (NetworkFault::Flapping, 1),
    (NetworkFault::Delay, 1),
    (NetworkFault::Reset, 2),
    (NetworkFault::Filter, 1),
];

/// The node faults of runs with the user heartbeat, which needs no disk.
const DISKLESS_FAULTS: [NodeFault; 5] =
    [NodeFault::Crash, NodeFault::Shutdown, NodeFault::Pause, NodeFault::Slow, NodeFault::ClockJump];

fn total_weight<T>(table: &[(T, u64)]) -> u64 {
    table.iter().map(|(_, weight)| weight).sum()
}

/// Maps a random number below the table's total weight to a kind of fault.
fn select<T: Copy>(table: &[(T, u64)], mut draw: u64) -> T {
    for &(kind, weight) in table {
        if draw < weight {
            return kind;
        }
        draw -= weight;
    }
    panic!("the draw exceeds the total weight")
}

impl SimConfig {
    /// Generates the configuration for a seed. The run has 2 to 16 nodes and lasts ten minutes of virtual
    /// time.
    pub fn from_seed(seed: u64) -> Self {
        let mut rng = Rng::new(seed.wrapping_mul(0x2545_f491_4f6c_dd1d));
        let mut config = Self {
            seed,
            nodes: 2 + if rng.chance(60) { rng.below(4) } else { rng.below(15) } as u8,
            regions: 1 + rng.below(4) as u8,
            global: rng.chance(50),
            dead_threshold: 3 + rng.below(10) as u32,
            timeouts: [[5000, 1000, 1000], [10_000, 2000, 2000], [30_000, 2000, 2000]][rng.below(3) as usize],
            buffer: if rng.chance(10) { 150 } else { 65_536 },
            exits: rng.chance(50),
            ..Self::default()
        };

        match seed % 8 {
            // This run has no faults. Boot its nodes at nearly the same time, because a region may fail to
            // become steady while nodes keep joining.
            7 => config.start_spread = 2 * SEC,
            3 => config.add_long_partition(&mut rng),
            5 => config.use_user_heartbeat(&mut rng),
            _ => config.add_mixed_faults(&mut rng),
        }
        config
    }

    fn add_mixed_faults(&mut self, rng: &mut Rng) {
        let count = 1 + rng.below(10);
        let node_weight = total_weight(NODE_FAULTS);
        // Use only a few kinds in each run, so that faults of the same kind overlap.
        let draws = [0; 3].map(|_| rng.below(node_weight + total_weight(NETWORK_FAULTS)));

        for _ in 0..count {
            let draw = draws[rng.below(3) as usize];
            if draw < node_weight {
                self.add_node_fault(rng, select(NODE_FAULTS, draw));
            } else {
                self.add_network_fault(rng, select(NETWORK_FAULTS, draw - node_weight));
            }
        }
    }

    /// Adds a partition that lasts beyond the quorum decision.
    fn add_long_partition(&mut self, rng: &mut Rng) {
        let at = 100 * SEC + rng.below(60 * SEC);
        let end = at + self.decision_delay() + 5 * SEC + rng.below(30 * SEC);
        let nodes = u64::from(self.nodes);
        let group = rng.number() as u32;
        let mut add = |node, kind| self.faults.push(Fault { node, at, end, kind });
        match rng.below(4) {
            0 | 1 => add(ALL, Kind::Partition(group)),
            2 => {
                add(ALL, Kind::Partition(group));
                add(ALL, Kind::Partition(rng.number() as u32));
            }
            _ => {
                for _ in 0..=rng.below(4) {
                    add(rng.below(nodes) as u8, Kind::Blackhole(rng.below(nodes) as u8));
                }
            }
        }
    }

    fn use_user_heartbeat(&mut self, rng: &mut Rng) {
        self.user = true;
        self.regions = 1;
        self.global = false;
        for _ in 0..1 + rng.below(8) {
            match rng.below(4) {
                0 => {
                    let kind = DISKLESS_FAULTS[rng.below(DISKLESS_FAULTS.len() as u64) as usize];
                    self.add_node_fault(rng, kind);
                }
                1 => {
                    let [node, other] = [0; 2].map(|_: u8| rng.below(self.nodes.into()) as u8);
                    let at = self.random_start(rng);
                    let end = at + MS + rng.below(60 * SEC);
                    self.faults.push(Fault { node, at, end, kind: Kind::Leave(other) });
                }
                _ => {
                    let kind = select(NETWORK_FAULTS, rng.below(total_weight(NETWORK_FAULTS)));
                    self.add_network_fault(rng, kind);
                }
            }
        }
    }

    fn random_start(&self, rng: &mut Rng) -> Us {
        FIRST_FAULT + rng.below(self.length - RECOVERY - FIRST_FAULT)
    }

    fn add_node_fault(&mut self, rng: &mut Rng, kind: NodeFault) {
        let nodes = u64::from(self.nodes);
        let node = rng.below(nodes) as u8;
        let region = rng.below(self.regions.into()) as u8;
        let at = self.random_start(rng);
        let dead = Us::from(self.dead_threshold) * 2 * SEC;
        let longest = (self.length - RECOVERY - at).max(1);

        // Prefer fault durations close to the time after which a silent node is declared dead, because small
        // differences change the outcome there.
        let length = if rng.chance(60) {
            dead.saturating_sub(6 * SEC) + rng.below(12 * SEC)
        } else {
            10 * MS + rng.below(60 * SEC)
        };
        let end = at + length.min(longest);

        let max_downtime = if rng.chance(50) { 5 * SEC } else { 60 * SEC };
        let restart = at + 100 * MS + rng.below(max_downtime);
        let affected = if rng.chance(70) { node } else { ALL };
        let disk = |kind| (affected, at, end, Kind::Disk(region, kind));

        let (node, at, end, kind) = match kind {
            NodeFault::Crash => (node, at, restart, Kind::Crash),
            NodeFault::Shutdown => (node, at, restart, Kind::Shutdown),
            NodeFault::Pause => (node, at, end, Kind::Pause),
            NodeFault::Slow => (node, at, end, Kind::Slow(MS + rng.below(3 * SEC))),
            NodeFault::ClockJump => {
                let limit = if rng.chance(60) { 21 } else { [200_000, 2_000_000_000][rng.below(2) as usize] };
                let seconds = rng.below(limit) as i64;
                (node, at, at, Kind::ClockJump(if rng.chance(50) { seconds } else { -seconds }))
            }
            NodeFault::Disk(fault) => disk(fault),
            NodeFault::SlowDisk => disk(DiskFault::Slow(MS + rng.below(4 * SEC))),
            NodeFault::Recreate => (node, at, at + 10 * MS + rng.below(20 * SEC), Kind::Recreate(region)),
            NodeFault::ClockStopped => (node, at, end, Kind::Clock(ClockFault::Stopped)),
            NodeFault::ClockRepeats => {
                (node, at, end, Kind::Clock(ClockFault::Repeats(SEC + rng.below(10 * SEC))))
            }
            NodeFault::ClockReads => {
                let reads = [0, 1, rng.below(1 << 31), 1 << 34, u64::MAX][rng.below(5) as usize];
                (node, at, end, Kind::Clock(ClockFault::Reads(reads)))
            }
            NodeFault::Misconfigured => (node, 0, Us::MAX, Kind::Config(self.random_misconfiguration(rng))),
        };
        self.faults.push(Fault { node, at, end, kind });
    }

    fn random_misconfiguration(&self, rng: &mut Rng) -> Misconfiguration {
        let nodes = u64::from(self.nodes);
        match rng.below(5) {
            0 => Misconfiguration::DeadThreshold(3 + rng.below(10) as u32),
            1 => Misconfiguration::Number(rng.below(nodes) as u8),
            2 => Misconfiguration::Blocks(1 + rng.below(nodes) as u32),
            3 => Misconfiguration::IdleTimeout(self.timeouts[0] + 1),
            _ => Misconfiguration::Address(rng.below(nodes) as u8),
        }
    }

    fn add_network_fault(&mut self, rng: &mut Rng, kind: NetworkFault) {
        let [a, b] = [0; 2].map(|_: u8| rng.below(self.nodes.into()) as u8);
        let at = self.random_start(rng);
        let longest = (self.length - RECOVERY - at).max(1);

        // Prefer fault durations close to the delay of the quorum decision, because small differences change
        // the outcome there.
        let length = match rng.below(10) {
            0..=3 => self.decision_delay().saturating_sub(5 * SEC) + rng.below(10 * SEC),
            4..=6 => 10 * MS + rng.below(2 * self.idle_timeout()),
            _ => self.decision_delay() + 15 * SEC + rng.below(40 * SEC),
        };
        let end = at + length.min(longest);

        let group = rng.number() as u32;
        let mut add = |node, kind| self.faults.push(Fault { node, at, end, kind });
        match kind {
            NetworkFault::Partition => add(ALL, Kind::Partition(group)),
            NetworkFault::TwoPartitions => {
                add(ALL, Kind::Partition(group));
                add(ALL, Kind::Partition(rng.number() as u32));
            }
            NetworkFault::Isolation => add(ALL, Kind::Partition(1 << a)),
            NetworkFault::OneWayLoss => add(a, Kind::Blackhole(b)),
            NetworkFault::TwoWayLoss => {
                add(a, Kind::Blackhole(b));
                add(b, Kind::Blackhole(a));
            }
            NetworkFault::Flapping => {
                let mut at = at;
                let outage = 100 * MS + rng.below(9 * SEC);
                let pause = 100 * MS + rng.below(9 * SEC);
                while at + outage < end && self.faults.len() < MAX_FAULTS_WITH_FLAPPING {
                    let kind = Kind::Partition(1 << a);
                    self.faults.push(Fault { node: ALL, at, end: at + outage, kind });
                    at += outage + pause;
                }
            }
            NetworkFault::Delay => {
                let delay = MS + rng.below(2 * SEC);
                add(a, Kind::Delay(b, delay));
                add(b, Kind::Delay(a, delay));
            }
            NetworkFault::Reset => {
                self.faults.push(Fault { node: a, at, end: Us::MAX, kind: Kind::Break(b) })
            }
            NetworkFault::Filter => {
                let filter = [Filter::Drop, Filter::Refuse, Filter::NoRoute][rng.below(3) as usize];
                add(a, Kind::Filtered(filter));
                // A filter does not affect existing connections, so restart a node to force a new connection.
                self.faults.push(Fault { node: b, at: at + SEC, end: at + 6 * SEC, kind: Kind::Crash });
            }
        }
    }
}
