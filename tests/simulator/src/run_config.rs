//! The configuration of a simulation run, including its fault schedule.

use super::{MS, PERIOD, SEC, Us};

/// Everything that determines a run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SimConfig {
    /// The seed for latencies, generations and all other random values.
    pub seed: u64,
    /// The number of nodes. They are numbered from 0.
    pub nodes: u8,
    /// The number of regions. Each has its own disk.
    pub regions: u8,
    /// True for global heartbeat, false for local heartbeat.
    pub global: bool,
    /// Whether the user heartbeat is used. Userspace then decides which nodes are up, and there is no disk
    /// and no quorum.
    pub user: bool,
    pub dead_threshold: u32,
    /// All nodes start within this time.
    pub start_spread: Us,
    /// Idle timeout, keepalive delay and reconnect delay in milliseconds.
    pub timeouts: [u32; 3],
    /// The size of a socket's send buffer in bytes.
    pub buffer: usize,
    /// Whether fencing only terminates the process. Otherwise it reboots the host.
    pub exits: bool,
    pub length: Us,
    pub faults: Vec<Fault>,
}

impl Default for SimConfig {
    fn default() -> Self {
        Self {
            seed: 0,
            nodes: 4,
            regions: 1,
            global: false,
            user: false,
            dead_threshold: 7,
            start_spread: 20 * SEC,
            timeouts: [30_000, 2000, 2000],
            buffer: 65_536,
            exits: false,
            length: 600 * SEC,
            faults: Vec::new(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fault {
    /// The node that fails, or [`ALL`].
    pub node: u8,
    pub at: Us,
    /// When the fault is healed.
    pub end: Us,
    pub kind: Kind,
}

/// A value for [`Fault::node`] that selects the whole cluster.
pub const ALL: u8 = u8::MAX;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// The node loses power, and boots again when the fault ends.
    Crash,
    /// The node shuts down cleanly, and boots again when the fault ends.
    Shutdown,
    /// The process is stopped, as by SIGSTOP. Its clocks and in-flight requests continue.
    Pause,
    /// Every input and timer reaches the engine with this delay.
    Slow(Us),
    /// The wall clock jumps by this many seconds.
    ClockJump(i64),
    /// The wall clock misbehaves for the duration of the fault.
    Clock(ClockFault),
    /// The disk with this index fails.
    Disk(u8, DiskFault),
    /// This region is removed. It is recreated and started when the fault ends.
    Recreate(u8),
    /// Traffic from the node to this peer is dropped.
    Blackhole(u8),
    /// Partitions the nodes in this bit mask from all others. Overlapping partitions create more groups.
    Partition(u32),
    /// Traffic from the node to this peer is delayed by this time.
    Delay(u8, Us),
    /// The connection to this peer is reset in the middle of the next message.
    Break(u8),
    /// Attempts to connect to the node fail.
    Filtered(Filter),
    /// The node removes its symlink for this peer, and recreates it when the fault ends.
    Leave(u8),
    /// The node has this configuration error each time it boots.
    Config(Misconfiguration),
}

/// How attempts to connect fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Filter {
    /// SYNs are dropped.
    Drop,
    Refuse,
    /// connect(2) fails immediately because there is no route.
    NoRoute,
}

/// How a wall clock fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClockFault {
    /// The clock does not advance.
    Stopped,
    /// The clock repeatedly jumps back to its value at the start of the fault. The field is the time between
    /// jumps.
    Repeats(Us),
    /// The clock always shows this time, in seconds since the epoch.
    Reads(u64),
}

/// How a disk fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskFault {
    /// Requests fail and have no effect.
    Error,
    /// Requests fail, but writes still reach the disk.
    ErrorDone,
    /// Requests wait until the fault ends, and only then take effect and complete.
    Hang,
    /// Requests take effect immediately, but complete only after the fault ends.
    HangDone,
    /// Writes succeed, but have no effect.
    LostWrite,
    /// Writes succeed, but only their first bytes reach the disk.
    TornWrite,
    /// Reads return what the slots held at the start of the fault.
    StaleRead,
    /// Every request takes this much longer.
    Slow(Us),
}

/// An error in a node's configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Misconfiguration {
    /// A dead threshold that differs from the cluster's.
    DeadThreshold(u32),
    /// The node uses another node's number.
    Number(u8),
    /// The node's regions have this many slots, regardless of the cluster's setting.
    Blocks(u32),
    /// An idle timeout that differs from the cluster's, in milliseconds.
    IdleTimeout(u32),
    /// This peer is configured with an address that no node has.
    Address(u8),
}

impl Fault {
    /// Whether the fault delays the events and timers of node `n`.
    pub(super) fn delays(&self, n: usize) -> bool {
        usize::from(self.node) == n && matches!(self.kind, Kind::Pause | Kind::Slow(_))
    }

    /// Whether the fault partitions the network, or filters or resets connections.
    pub(super) fn disrupts_network(&self) -> bool {
        matches!(self.kind, Kind::Blackhole(_) | Kind::Partition(_) | Kind::Filtered(_) | Kind::Break(_))
    }
}

impl SimConfig {
    pub(super) fn idle_timeout(&self) -> Us {
        Us::from(self.timeouts[0]) * MS
    }

    /// The time from a partition until a node makes its quorum decision.
    pub(super) fn decision_delay(&self) -> Us {
        self.idle_timeout() + quorum_delay(self.dead_threshold)
    }
}

/// The time from a connection error until a node makes its quorum decision.
pub(super) fn quorum_delay(dead_threshold: u32) -> Us {
    (Us::from(dead_threshold) + 2) * PERIOD
}
