//! Measures the reboots that a cluster stack can recognize only by a new incarnation number.
//!
//! A member crashes without a fence, and boots again while a peer still has its old symlink. The reboot ends when a
//! symlink proves that the node's stack runs again: the node creates one, or that peer links the node again. The start
//! of the stack's process proves nothing, because a stack may need seconds to send its first message.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Default)]
pub(super) struct RebootWatch {
    /// The unfinished reboots, by node.
    reboots: BTreeMap<u8, Reboot>,
    /// The nodes that have been fenced, and have not booted since.
    fenced: BTreeSet<u8>,
    shortest: Option<Duration>,
}

struct Reboot {
    crashed_at: Duration,
    has_booted: bool,
    /// The members that have been running since the crash.
    witnesses: BTreeSet<u8>,
    /// The witnesses that have removed the old symlink since the boot.
    unlinked_on: BTreeSet<u8>,
}

impl RebootWatch {
    /// The shortest time from a crash until the stack was running again.
    pub(super) fn shortest(&self) -> Option<Duration> {
        self.shortest
    }

    pub(super) fn record_fence(&mut self, node: u8) {
        self.fenced.insert(node);
        self.reboots.remove(&node);
    }

    /// `members` are the members just before the exit.
    pub(super) fn record_exit(&mut self, node: u8, mut members: BTreeSet<u8>, now: Duration) {
        self.reboots.remove(&node);
        for reboot in self.reboots.values_mut() {
            reboot.witnesses.remove(&node);
            reboot.unlinked_on.remove(&node);
        }

        let was_member = members.remove(&node);
        if was_member && !self.fenced.contains(&node) {
            let reboot = Reboot {
                crashed_at: now,
                has_booted: false,
                witnesses: members,
                unlinked_on: BTreeSet::new(),
            };
            self.reboots.insert(node, reboot);
        }
    }

    pub(super) fn record_boot(&mut self, node: u8) {
        self.fenced.remove(&node);
        if let Some(reboot) = self.reboots.get_mut(&node) {
            reboot.has_booted = true;
        }
    }

    pub(super) fn record_unlink(&mut self, on: u8, target: u8) {
        let Some(reboot) = self.reboots.get_mut(&target) else { return };
        if !reboot.has_booted {
            self.reboots.remove(&target);
        } else if reboot.witnesses.contains(&on) {
            reboot.unlinked_on.insert(on);
        }
    }

    pub(super) fn record_link(&mut self, on: u8, target: u8, now: Duration) {
        if self.reboots.get(&on).is_some_and(|reboot| reboot.has_booted) {
            self.finish(on, now);
        }
        if self.reboots.get(&target).is_some_and(|reboot| reboot.unlinked_on.contains(&on)) {
            self.finish(target, now);
        }
    }

    fn finish(&mut self, node: u8, now: Duration) {
        let Some(reboot) = self.reboots.remove(&node) else { return };
        let time = now.saturating_sub(reboot.crashed_at);
        if !reboot.witnesses.is_empty() && self.shortest.is_none_or(|shortest| time < shortest) {
            self.shortest = Some(time);
        }
    }
}

#[cfg(test)]
mod tests {
    use self::Event::{Boot, Exit, Fence, Link, Unlink};
    use super::*;

    enum Event {
        Fence(u8),
        Exit(u8),
        Boot(u8),
        Link { on: u8, target: u8 },
        Unlink { on: u8, target: u8 },
    }

    const N3_LINKS_N1: Event = Link { on: 3, target: 1 };
    const N1_LINKS_N3: Event = Link { on: 1, target: 3 };
    const N1_UNLINKS_N3: Event = Unlink { on: 1, target: 3 };

    /// The shortest reboot in seconds. The events are one second apart, and n1 to n3 are members at first.
    fn shortest(events: &[Event]) -> Option<u64> {
        let mut watch = RebootWatch::default();
        let mut members = BTreeSet::from([1, 2, 3]);

        for (second, event) in (0..).zip(events) {
            let now = Duration::from_secs(second);
            match *event {
                Fence(node) => watch.record_fence(node),
                Exit(node) => {
                    watch.record_exit(node, members.clone(), now);
                    members.remove(&node);
                }
                Boot(node) => watch.record_boot(node),
                Link { on, target } => watch.record_link(on, target, now),
                Unlink { on, target } => watch.record_unlink(on, target),
            }
        }
        watch.shortest().map(|time| time.as_secs())
    }

    #[test]
    fn a_reboot_ends_when_a_symlink_shows_the_new_stack() {
        assert_eq!(shortest(&[Exit(3), Boot(3), N3_LINKS_N1]), Some(2));
        assert_eq!(shortest(&[Exit(3), Boot(3), N1_UNLINKS_N3, N1_LINKS_N3]), Some(3));
    }

    #[test]
    fn a_symlink_from_old_knowledge_does_not_end_a_reboot() {
        assert_eq!(shortest(&[Exit(3), Boot(3), N1_LINKS_N3]), None);
        assert_eq!(shortest(&[Exit(3), N3_LINKS_N1, Boot(3)]), None);
    }

    #[test]
    fn a_reboot_does_not_count_if_a_peer_has_fenced_or_removed_the_node() {
        assert_eq!(shortest(&[Fence(3), Exit(3), Boot(3), N3_LINKS_N1]), None);
        assert_eq!(shortest(&[Exit(3), Fence(3), Boot(3), N3_LINKS_N1]), None);
        assert_eq!(shortest(&[Exit(3), Boot(3), Fence(3), Exit(3), Boot(3), N3_LINKS_N1]), None);
        assert_eq!(shortest(&[Exit(3), N1_UNLINKS_N3, Boot(3), N3_LINKS_N1]), None);
    }

    #[test]
    fn a_reboot_does_not_count_if_no_peer_has_survived() {
        assert_eq!(shortest(&[Exit(3), Exit(1), Exit(2), Boot(3), N3_LINKS_N1]), None);
    }
}
