//! One lock domain: its members, and its recovery.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsString;

use super::lock::Lock;
use super::messages::Call;
use super::{Answers, Boot, Outages};

#[derive(Clone, Default)]
pub(super) struct Domain {
    members: BTreeMap<Boot, Member>,
    locks: HashMap<OsString, Lock>,
    /// This is what is left to a node that was declared down while it was alive. No other node can join it.
    is_split_off: bool,
    /// A member cannot be reached. The kernel would need its answer if it mastered the lock, and to find a master.
    is_stalled: bool,
}

#[derive(Clone)]
struct Member {
    state: State,
    /// The nodes that are up on the member's node.
    up: BTreeSet<u8>,
    /// The nodes among them whose next down event is about a member that has already been lost.
    outdated: BTreeSet<u8>,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    Live,
    Lost,
    /// Lost, and its node has booted again.
    Rebooted,
}

impl Domain {
    pub(super) fn has(&self, boot: Boot) -> bool {
        self.members.get(&boot).is_some_and(|member| member.state == State::Live)
    }

    pub(super) fn has_node(&self, node: u8) -> bool {
        self.in_state(&[State::Live]).iter().any(|boot| boot.node == node)
    }

    pub(super) fn is_split_off(&self) -> bool {
        self.is_split_off
    }

    pub(super) fn is_unused(&self) -> bool {
        self.members.is_empty() || self.is_split_off && self.in_state(&[State::Live]).is_empty()
    }

    pub(super) fn awaits_down_event(&self, outages: &Outages) -> bool {
        !self.is_split_off
            && !self.in_state(&[State::Lost, State::Rebooted]).is_empty()
            && !outages.paused.iter().any(|node| self.has_node(*node))
            && self.locks.values().any(Lock::has_waiters)
    }

    fn in_state(&self, states: &[State]) -> Vec<Boot> {
        let members = self.members.iter().filter(|(_, member)| states.contains(&member.state));
        members.map(|(boot, _)| *boot).collect()
    }

    pub(super) fn join(&mut self, boot: Boot, up: BTreeSet<u8>) {
        let lost = self.in_state(&[State::Lost]).into_iter().map(|lost| lost.node);
        let outdated = lost.filter(|node| up.contains(node)).collect();
        self.members.insert(boot, Member { state: State::Live, up, outdated });
    }

    pub(super) fn call(
        &mut self,
        boot: Boot,
        number: u64,
        name: &OsString,
        call: Call,
        answers: &mut Answers,
    ) {
        let lock = self.locks.entry(name.clone()).or_default();
        lock.call(boot, number, call, answers);
        lock.serve(self.is_stalled, answers);
        if lock.is_unused() {
            self.locks.remove(name);
        }
    }

    pub(super) fn leave(&mut self, boot: Boot, answers: &mut Answers) {
        if self.has(boot) {
            self.remove(boot, answers);
        }
    }

    pub(super) fn shut_down(&mut self, node: u8, answers: &mut Answers) {
        for boot in self.in_state(&[State::Live, State::Lost]) {
            if boot.node == node {
                self.remove(boot, answers);
            }
        }
    }

    fn remove(&mut self, boot: Boot, answers: &mut Answers) {
        self.members.remove(&boot);
        self.locks.values_mut().for_each(|lock| lock.release(boot, answers));
    }

    pub(super) fn lose(&mut self, boot: Boot) {
        let Some(member) = self.members.get_mut(&boot).filter(|member| member.state == State::Live) else {
            return;
        };
        member.state = State::Lost;
        self.locks.values_mut().for_each(|lock| lock.drop_waiters(boot));
        for member in self.members.values_mut().filter(|member| member.up.contains(&boot.node)) {
            member.outdated.insert(boot.node);
        }
    }

    pub(super) fn reboot(&mut self, node: u8) {
        for boot in self.in_state(&[State::Live, State::Lost]) {
            if boot.node == node {
                self.lose(boot);
                self.members.entry(boot).and_modify(|member| member.state = State::Rebooted);
            }
        }
    }

    /// Handles the events that have led to a node's new view. Returns the domains of the nodes that it has evicted.
    pub(super) fn set_view(&mut self, observer: u8, up: &BTreeSet<u8>) -> Vec<Self> {
        let (mut old, mut outdated) = (BTreeSet::new(), BTreeSet::<u8>::new());
        let own = self.members.iter_mut().filter(|(boot, _)| boot.node == observer);
        for (_, member) in own.filter(|(_, member)| member.state == State::Live) {
            old = std::mem::replace(&mut member.up, up.clone());
            outdated.extend(&member.outdated);
            member.outdated.retain(|node| up.contains(node));
        }

        let mut split_off = Vec::new();
        for &node in old.difference(up).filter(|node| **node != observer) {
            if !outdated.contains(&node) {
                split_off.extend(self.has_node(node).then(|| self.copy_for(node)));
                self.lose_all(|member| member.node == node);
            }
            // One node's recovery makes all others drop the dead node too.
            self.recover(|lost| lost.node == node);
        }
        split_off
    }

    /// The domain as an evicted node sees it. All other members have fallen silent.
    fn copy_for(&self, node: u8) -> Self {
        let mut copy = Self { is_split_off: true, ..self.clone() };
        copy.lose_all(|member| member.node != node);
        copy
    }

    fn lose_all(&mut self, is_meant: impl Fn(&Boot) -> bool) {
        for boot in self.in_state(&[State::Live]).into_iter().filter(is_meant) {
            self.lose(boot);
        }
    }

    fn recover(&mut self, is_meant: impl Fn(&Boot) -> bool) {
        for boot in self.in_state(&[State::Lost, State::Rebooted]).into_iter().filter(is_meant) {
            self.members.remove(&boot);
            self.locks.values_mut().for_each(|lock| lock.recover(boot));
        }
    }

    /// Draws the conclusions from a change of the members or of the outages.
    pub(super) fn settle(&mut self, outages: &Outages, answers: &mut Answers) {
        let running = self.in_state(&[State::Live]);
        if running.is_empty() {
            // No kernel remembers such a member. A lost one stays, because the next node to join would wait for it.
            let rebooted = self.in_state(&[State::Rebooted]);
            self.recover(|lost| rebooted.contains(lost));
        } else {
            let awaited: BTreeSet<u8> =
                running.iter().flat_map(|boot| &self.members[boot].outdated).copied().collect();
            self.recover(|lost| !awaited.contains(&lost.node));
        }

        let nodes = self.members.keys().map(|boot| boot.node).collect();
        self.is_stalled =
            self.members.values().any(|member| member.state != State::Live) || outages.divide(&nodes);
        self.locks.retain(|_, lock| {
            lock.serve(self.is_stalled, answers);
            !lock.is_unused()
        });
    }
}
