//! Detects crash loops, in which a stack exits repeatedly without joining the region.
//!
//! A few exits are legitimate, because a stack may rely on being restarted until its peers are reachable. The
//! join deadline would also catch a crash loop, but too late. That deadline is extended under CPU load, and
//! the restarts themselves load the CPUs.

use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use uo2cb_lab::rpc::{LabSnapshot, StackStatus};
use uo2cb_process::plural;

const MIN_EXITS: usize = 3;

/// How often the stack on a node exited by itself.
#[derive(Clone, Copy, Default)]
pub(crate) struct Exits {
    pub(crate) count: usize,
    last: ExitStatus,
}

impl Exits {
    /// Returns `None` if the stack has never exited by itself.
    pub(crate) fn of(stack: &StackStatus) -> Option<Self> {
        (stack.exits > 0).then(|| Self { count: stack.exits, last: ExitStatus::from_raw(stack.last_status) })
    }
}

impl fmt::Display for Exits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let times =
            if self.count > 1 { format!(" {}, last", plural(self.count, "time")) } else { String::new() };
        match self.last.code() {
            Some(0) => write!(f, "exited{times} with status 0 (it must stay in the foreground)"),
            Some(code) => write!(f, "exited{times} with status {code}"),
            None => write!(f, "exited{times} with {}", self.last.to_string().replacen(": ", " ", 1)),
        }
    }
}

/// The exits of the stack on one node since that node was last a member of the region.
struct Streak {
    first: Instant,
    duration: Duration,
    exits: usize,
}

/// Detects crash loops while the check waits for all nodes to join.
pub(crate) struct CrashLoops {
    nodes: u8,
    /// How long repeated exits are tolerated if they happen on all nodes.
    limit: Duration,
    /// How long repeated exits are tolerated if they happen on only some nodes. The stacks on those nodes may
    /// be waiting for a peer that starts slowly.
    limit_with_peers: Duration,
    streaks: BTreeMap<u8, Streak>,
}

impl CrashLoops {
    pub(crate) fn new(nodes: u8, limit: Duration, limit_with_peers: Duration) -> Self {
        Self { nodes, limit, limit_with_peers, streaks: BTreeMap::new() }
    }

    pub(crate) fn record_exit(&mut self, node: u8, now: Instant) {
        let streak =
            self.streaks.entry(node).or_insert(Streak { first: now, duration: Duration::ZERO, exits: 0 });
        streak.duration = now.saturating_duration_since(streak.first);
        streak.exits += 1;
    }

    pub(crate) fn detect(&mut self, lab: &LabSnapshot) -> bool {
        self.streaks.retain(|node, _| !lab.members.contains(node));

        // While a node is down, the other nodes' stacks may exit only because they cannot reach it. So reset
        // the counts, unless the stack on that node was exiting too.
        if (1..=self.nodes).any(|node| !lab.running.contains_key(&node) && !self.streaks.contains_key(&node))
        {
            self.streaks.clear();
        }

        let looping = || self.streaks.values().filter(|streak| streak.exits >= MIN_EXITS);
        let limit =
            if looping().count() == usize::from(self.nodes) { self.limit } else { self.limit_with_peers };
        looping().any(|streak| streak.duration >= limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a lab of two nodes for 60 s, and returns the second in which a crash loop is detected.
    /// `exits(node, second)` returns whether the stack on that node exits in that second.
    fn detected(running: &[u8], members: &[u8], exits: impl Fn(u8, u64) -> bool) -> Option<u64> {
        let mut loops = CrashLoops::new(2, Duration::from_secs(10), Duration::from_secs(20));
        let running = running.iter().map(|node| (*node, 1)).collect();
        let lab =
            LabSnapshot { running, members: members.iter().copied().collect(), ..LabSnapshot::default() };
        let start = Instant::now();
        (0..60).find(|second| {
            for node in [1, 2].into_iter().filter(|node| exits(*node, *second)) {
                loops.record_exit(node, start + Duration::from_secs(*second));
            }
            loops.detect(&lab)
        })
    }

    #[test]
    fn only_lasting_exits_of_a_non_member_are_a_crash_loop() {
        assert_eq!(detected(&[1, 2], &[], |_, _| true), Some(10));
        assert_eq!(detected(&[1, 2], &[2], |node, _| node == 1), Some(20));
        assert_eq!(detected(&[2], &[2], |node, _| node == 1), Some(20), "the crashing node was fenced");
        assert_eq!(detected(&[1, 2], &[], |_, second| second < 10), None, "the stack recovered");
        assert_eq!(detected(&[1, 2], &[], |_, second| second % 30 == 0), None, "two exits are no loop");
        assert_eq!(detected(&[1, 2], &[1, 2], |_, _| true), None, "the rule `ended` covers members");
        assert_eq!(detected(&[1], &[], |node, _| node == 1), None, "the peer is down");
    }

    #[test]
    fn exits_are_described_with_the_last_status() {
        let exits =
            |exits, last_status| Exits::of(&StackStatus { exits, last_status, ..StackStatus::default() });

        assert_eq!(exits(1, 7 << 8).unwrap().to_string(), "exited with status 7");
        assert_eq!(
            exits(2, libc::SIGSEGV).unwrap().to_string(),
            "exited 2 times, last with signal 11 (SIGSEGV)"
        );
    }
}
