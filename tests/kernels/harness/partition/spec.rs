//! The types that describe a partition scenario, including its steps and expectations.

use crate::harness::nodes::cluster::Call;
use crate::harness::switch::Filter;

/// A partition scenario. Times are in seconds since its first step, unless stated otherwise.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    /// The name by which `UO2CB_SCENARIOS` selects the scenario.
    pub name: &'static str,
    pub description: &'static str,
    /// How many nodes there are; they are numbered from 1.
    pub nodes: u8,
    /// Whether the cluster uses the user heartbeat, which only uo2cb supports. In that mode, a node is up if
    /// it has a symlink in the region. The scenario starts with all nodes up.
    pub user: bool,
    /// Steps to perform before the regions start. If this list is not empty, the scenario's time 0 is when
    /// the regions start, and the runner does not wait for the nodes to connect.
    pub before: &'static [Step],
    /// The steps, each with its time.
    pub steps: &'static [(f64, Step)],
    /// The time at which the scenario finishes.
    pub until: f64,
    pub expect: &'static [Expect],
}

/// Starts the description of a scenario, which must go on to set `nodes` and `until`.
pub(super) const fn scenario(name: &'static str, description: &'static str) -> Scenario {
    Scenario { name, description, nodes: 0, user: false, before: &[], steps: &[], until: 0.0, expect: &[] }
}

impl Scenario {
    pub(super) const fn nodes(self, nodes: u8) -> Self {
        Self { nodes, ..self }
    }

    pub(super) const fn until(self, until: f64) -> Self {
        Self { until, ..self }
    }

    pub(super) const fn user(self) -> Self {
        Self { user: true, ..self }
    }

    pub(super) const fn before(self, before: &'static [Step]) -> Self {
        Self { before, ..self }
    }

    pub(super) const fn steps(self, steps: &'static [(f64, Step)]) -> Self {
        Self { steps, ..self }
    }

    pub(super) const fn expect(self, expect: &'static [Expect]) -> Self {
        Self { expect, ..self }
    }
}

/// A fault or an administrative action applied to the cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// Drops the traffic from the first node of each pair to the second.
    Blackhole(&'static [(u8, u8)]),
    /// Drops all traffic between the groups.
    Split(&'static [&'static [u8]]),
    /// Heals all partitions.
    Heal,
    /// Filters the o2net port of a node.
    Filter(u8, Filter),
    /// Removes the filter from a node's port.
    Open(u8),
    /// Makes the disk writes of these nodes hang. Reads still work.
    Hang(&'static [u8]),
    /// Resumes the disk writes of these nodes.
    Release(&'static [u8]),
    /// Makes all further disk writes of these nodes fail. Only uo2cb nodes support this.
    Fail(&'static [u8]),
    Kill(u8),
    /// Removes a node's region.
    Leave(u8),
    /// Recreates and starts a node's region, and waits until it is steady.
    Start(u8),
    /// Starts removing a node's region without waiting for completion.
    LeaveAsync(u8),
    /// Applies these calls to the trees of these nodes.
    Call(&'static [u8], fn() -> Vec<Call>),
    /// Starts a consumer that keeps the region in use on these nodes, as a mounted file system does. Has no
    /// effect on kernel nodes.
    Hold(&'static [u8]),
    /// `Address(node, other)` gives `node` a second IP address: the address that node number `other` would
    /// have.
    Address(u8, u8),
}

/// Range of seconds from a partition to the quorum decision. The connection becomes idle after the idle
/// timeout of 5 s, give or take the keepalive interval of 1 s. The decision follows after the quorum delay of
/// 18 s, plus the slack of the kernel's timers.
pub(super) const DECISION_WINDOW: (f64, f64) = (22.4, 25.0);

/// The reference point from which a time is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Since {
    /// The first step.
    Begin,
    /// The time at which the given node wrote its last heartbeat block before the event.
    Block(u8),
    /// Like `Block`, for the node on which the event occurs.
    OwnBlock,
}

/// An expectation of a scenario. Several variants share these fields:
///
/// - `window` is the earliest and the latest time for the event, as observed on real kernels.
/// - `count` is the minimum and the maximum number of occurrences.
/// - `text` is the text to search for. Except in `Never`, `@1` expands to node 1's name in the logs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Expect {
    /// The node logs lines that contain this text, the first one within the window.
    Line { node: u8, text: &'static str, since: Since, window: (f64, f64), count: (usize, usize) },
    /// After the partition, these nodes decide not to fence themselves, and log this text.
    Survives(&'static [u8], &'static str),
    /// These nodes fence themselves, and give this reason in their logs.
    Fence { nodes: &'static [u8], why: &'static str, since: Since, window: (f64, f64) },
    /// Each node in the first list declares each node in the second list dead. For each such pair, the first
    /// node logs the lost connection exactly once.
    Down(&'static [u8], &'static [u8]),
    /// None of these nodes logs a line that contains this text.
    Never { nodes: &'static [u8], text: &'static str },
    /// Exactly these nodes form the final cluster. Each of them survives, lists this set as alive, and is
    /// connected to the others.
    Members(&'static [u8]),
    /// The node survives, and finally lists these nodes as alive and as connected.
    Lists { node: u8, live: &'static [u8], connected: &'static [u8] },
    /// No node tries to open a TCP connection after time 0.
    NoSyn,
    /// The number of attempts to connect to node `to` while its port is filtered. SYNs with the same source
    /// port count as one attempt, because TCP retransmits them.
    Attempts { to: u8, count: (usize, usize) },
    /// A node logs lines with these texts in this order; other lines may be between them.
    Order { node: u8, texts: &'static [&'static str] },
    /// The consumer that `Step::Hold` started on the node receives this event. Not checked on kernel nodes.
    Event { node: u8, text: &'static str, since: Since, window: (f64, f64), count: (usize, usize) },
    /// Apart from handshakes and keepalives, the nodes exchange only repetitions of `round`. Each message is
    /// given as (sender, receiver, bytes in hexadecimal).
    Messages { round: &'static [(u8, u8, &'static str)], count: (usize, usize) },
}

/// A disk fault of a uo2cb node. It is passed to the daemon on the command line.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Fault {
    /// Writes fail instead of hanging.
    pub fails: bool,
    /// When the fault begins, in seconds after the disk was opened.
    pub begin: f64,
    /// How long the fault lasts, or `None` if it is permanent.
    pub length: Option<f64>,
}

impl Fault {
    /// Formats the fault as a command-line argument for the daemon.
    ///
    /// The daemon writes at even seconds, and so at `begin`. That write still completes, like the first write to a
    /// guest's throttled disk. The fault hits the next one, so that both kinds of node are without a heartbeat for
    /// about the same time.
    pub(crate) fn spec(self) -> String {
        const PERIOD_MS: u64 = 2000;
        let first_hit = (self.begin * 1000.0) as u64 + PERIOD_MS;
        let (from, to) = (first_hit - PERIOD_MS / 2, first_hit + PERIOD_MS);
        if self.fails {
            return format!("eio=write@{from}ms..");
        }
        match self.length {
            None => format!("hang=write@{from}ms.."),
            // Simulate the hang by delaying one write until the end of the fault. The daemon starts no other write
            // until that write completes.
            Some(length) => {
                format!("delay=write:{}ms@{from}ms..{to}ms", (length * 1000.0) as u64 - PERIOD_MS)
            }
        }
    }
}

impl Scenario {
    pub(crate) fn hangs(&self) -> bool {
        self.steps.iter().any(|(_, step)| matches!(step, Step::Hang(_)))
    }

    /// Whether the scenario works only with uo2cb nodes.
    pub(crate) fn is_daemon_only(&self) -> bool {
        // `LeaveAsync` behaves differently on a kernel. The step makes the lowest node leave while all disks
        // hang. The other nodes survive only while the lowest node approves extensions of their write
        // timeouts. A uo2cb node approves them until it has left. A kernel stops at once, so the other nodes
        // would self-fence 12 s later.
        let only = |step: &Step| matches!(step, Step::Fail(_) | Step::LeaveAsync(_));
        self.user || self.steps.iter().any(|(_, step)| only(step))
    }

    /// Returns the disk fault of `node`, if any. `zero` is the number of seconds between opening the disk and
    /// the scenario's time 0.
    pub(crate) fn fault(&self, node: u8, zero: f64) -> Option<Fault> {
        let mut found: Option<Fault> = None;
        for (at, step) in self.steps {
            match step {
                Step::Hang(nodes) | Step::Fail(nodes) if nodes.contains(&node) => {
                    let fails = matches!(step, Step::Fail(_));
                    found = Some(Fault { fails, begin: zero + at, length: None });
                }
                Step::Release(nodes) if nodes.contains(&node) => {
                    found = found.map(|fault| Fault { length: Some(zero + at - fault.begin), ..fault });
                }
                _ => {}
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_is_formatted_as_a_daemon_argument() {
        assert_eq!(Fault { fails: false, begin: 40.0, length: None }.spec(), "hang=write@41000ms..");
        assert_eq!(Fault { fails: true, begin: 40.0, length: None }.spec(), "eio=write@41000ms..");
        let temporary = Fault { fails: false, begin: 40.0, length: Some(17.0) };
        assert_eq!(temporary.spec(), "delay=write:15000ms@41000ms..44000ms");
    }
}
