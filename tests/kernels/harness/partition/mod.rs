//! Scenarios with network partitions and hung disks. Each scenario lists the faults to inject and the
//! behavior observed on real kernels. The checker compares other clusters with that behavior.

pub(crate) mod checker;
pub(crate) mod scenarios;
pub(crate) mod spec;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NodeExit {
    /// The guest rebooted or panicked, or the daemon exited with the status of a fenced node.
    Fenced,
    /// The test killed the node.
    Killed,
    /// Any other exit, with a description.
    Other(String),
}

/// The events observed during a scenario. Times are in seconds since time 0 of the scenario.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// The log lines of all nodes, as (time, node, text without its prefix).
    pub lines: Vec<(f64, u8, String)>,
    /// Node exits, as (time of detection, node, kind of exit).
    pub exits: Vec<(f64, u8, NodeExit)>,
    /// Heartbeat blocks that appeared on the disk, as (time, node), in chronological order.
    pub blocks: Vec<(f64, u8)>,
    /// For each new heartbeat block, the times of two disk reads: the last read before the block appeared,
    /// and the first read that saw it.
    pub block_reads: Vec<(f64, f64)>,
    /// The final state of each surviving node, as (node, live nodes, connected nodes).
    pub node_lists: Vec<(u8, Vec<u8>, Vec<u8>)>,
    /// TCP segments with only the SYN flag set.
    pub syns: Vec<Syn>,
    /// o2net messages other than handshakes and keepalives, as (time, sender, receiver, bytes in
    /// hexadecimal).
    pub messages: Vec<(f64, u8, u8, String)>,
    /// The nodes that run uo2cb instead of a kernel.
    pub daemons: Vec<u8>,
    /// The nodes on which a consumer keeps the region in use (`Step::Hold`).
    pub holders: Vec<u8>,
    /// The events delivered to the consumers on the nodes in `holders`, as (time, node, text).
    pub notifications: Vec<(f64, u8, String)>,
    /// The writes with which the test measured the host's disk latency. Each entry is (expected completion
    /// time, actual completion time).
    pub writes: Vec<(f64, f64)>,
}

impl History {
    /// Returns how many seconds of delay the host's disk may have caused between these two times.
    fn disk_delay(&self, from: f64, to: f64) -> f64 {
        self.writes.iter().map(|(due, end)| (end.min(to) - due.max(from)).max(0.0)).sum()
    }

    /// Returns how long a heartbeat block may have been on the disk before the test first saw it at `at`.
    /// This is the time since the test's previous read. Returns 0 if no block was first seen at `at`.
    fn read_delay(&self, at: f64) -> f64 {
        let reads = self.block_reads.iter().find(|(_, read)| read.total_cmp(&at).is_eq());
        reads.map_or(0.0, |(before, read)| read - before)
    }
}

/// The first segment of a TCP connection.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Syn {
    /// When it was captured.
    pub at: f64,
    /// The source port.
    pub port: u16,
    /// The destination node.
    pub to: u8,
    /// True if the segment was delivered, and false if it was dropped.
    pub delivered: bool,
}
