//! One lock domain: its members, and its recovery.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsString;

use super::lock::Lock;
use super::messages::Call;
use super::views::{DomainViews, Outages};
use super::{Answers, Boot};

#[derive(Default)]
pub(super) struct Domain {
    /// The members that run, or that are lost and still have their locks.
    members: BTreeMap<Boot, Member>,
    /// The members that were declared down while they ran. They have no locks, and get none.
    evicted: BTreeSet<Boot>,
    locks: HashMap<OsString, Lock>,
    /// A member cannot be reached. The kernel would need its answer if it mastered the lock, and to find a master.
    is_stalled: bool,
}

#[derive(Default)]
struct Member {
    is_lost: bool,
    /// Whether any node has declared it down. That takes effect once it is down on a member, which may join later.
    is_declared_down: bool,
}

impl Domain {
    pub(super) fn has(&self, boot: Boot) -> bool {
        self.running().any(|member| member == boot) || self.evicted.contains(&boot)
    }

    pub(super) fn is_unused(&self) -> bool {
        self.members.is_empty() && self.evicted.is_empty()
    }

    pub(super) fn awaits_down_event(&self, outages: &Outages) -> bool {
        self.members.values().any(|member| member.is_lost)
            && !self.running().any(|boot| outages.paused.contains(&boot.node))
            && self.locks.values().flat_map(Lock::waiters).any(|boot| !self.evicted.contains(&boot))
    }

    fn running(&self) -> impl Iterator<Item = Boot> {
        self.members.iter().filter(|(_, member)| !member.is_lost).map(|(boot, _)| *boot)
    }

    pub(super) fn join(&mut self, boot: Boot) {
        if !self.has(boot) {
            self.members.insert(boot, Member::default());
        }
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
        lock.serve(self.is_stalled, &self.evicted, answers);
        if lock.is_unused() {
            self.locks.remove(name);
        }
    }

    pub(super) fn leave(&mut self, boot: Boot, answers: &mut Answers) {
        self.members.remove(&boot);
        self.evicted.remove(&boot);
        for lock in self.locks.values_mut() {
            lock.release(boot, answers);
            lock.lose_master(boot);
        }
    }

    pub(super) fn lose(&mut self, boot: Boot, answers: &mut Answers) {
        self.locks.values_mut().for_each(|lock| lock.drop_waiters(boot));
        match self.members.get_mut(&boot) {
            Some(member) => member.is_lost = true,
            None => self.leave(boot, answers),
        }
    }

    /// Handles an up event for a running boot.
    pub(super) fn revive(&mut self, boot: Boot) {
        self.members.entry(boot).and_modify(|member| member.is_declared_down &= member.is_lost);
    }

    /// Handles a down event for `node`. It is about all lost boots, and about the running one only with `evicts`.
    pub(super) fn declare_down(&mut self, observer: Boot, node: u8, evicts: bool) {
        // The first eviction decides.
        if !self.evicted.contains(&observer) {
            for (_, member) in self.members.iter_mut().filter(|(boot, _)| boot.node == node) {
                member.is_declared_down |= member.is_lost || evicts;
            }
        }
    }

    /// Whether the others may take the member's locks.
    fn is_down(&self, boot: Boot, member: &Member, views: &DomainViews<'_>) -> bool {
        let mut unaware = self.running().filter(|other| *other != boot && !views.is_up(boot, other.node));
        if !member.is_lost {
            return member.is_declared_down && unaware.any(|other| views.has_joined(other));
        }

        // No kernel remembers a domain whose members have all rebooted. The next node to join would wait for any other.
        let is_forgotten = self.running().next().is_none() && views.all.current_boot(boot.node) != boot;
        is_forgotten || unaware.next().is_some() && (member.is_declared_down || !views.is_up_anywhere(boot))
    }

    /// Draws the conclusions from a change of the members, the views or the outages.
    pub(super) fn settle(&mut self, views: &DomainViews<'_>, answers: &mut Answers) {
        while let Some((&boot, member)) =
            self.members.iter().find(|(boot, member)| self.is_down(**boot, member, views))
        {
            self.locks.values_mut().for_each(|lock| lock.recover(boot));
            if member.is_lost {
                self.leave(boot, answers);
            } else {
                self.members.remove(&boot);
                self.evicted.insert(boot);
            }
        }

        // The nodes of a cluster do not wait for one that is outside it.
        let has_cluster = self.running().any(|boot| views.has_joined(boot));
        let is_inside =
            |boot: &Boot| !has_cluster || self.running().any(|other| views.is_up(*boot, other.node));
        let nodes = self.running().filter(is_inside).map(|boot| boot.node).collect();
        self.is_stalled =
            self.members.values().any(|member| member.is_lost) || views.all.outages.divide(&nodes);

        self.locks.retain(|_, lock| {
            lock.serve(self.is_stalled, &self.evicted, answers);
            !lock.is_unused()
        });
    }
}
