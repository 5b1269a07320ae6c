//! The list of active network faults, from which the switch's table of impaired links is derived.

use std::collections::BTreeSet;

use uo2cb_lan::Impairment;
use uo2cb_protocol::Fault;

use super::fault_schedule::FaultSet;
use super::network::{LinkTable, impair, is_between_nodes, is_impaired};
use crate::rpc::{ScheduledFault, affected_links};

/// A set of directed network links. Each is a pair of switch ports: sender and receiver.
pub(super) type Links = BTreeSet<(u8, u8)>;

/// The active network faults, both scheduled and manual.
///
/// Partitions, loss and delay are independent of each other. If several faults of one kind affect a link, a
/// manual fault overrides a scheduled one, and otherwise the newer fault overrides the older one.
#[derive(Default)]
pub(super) struct ActiveFaults {
    /// The faults in the order of injection.
    faults: Vec<ActiveFault>,
}

struct ActiveFault {
    origin: Origin,
    /// The network links that the fault still affects. A manual heal may have removed some or all of them.
    links: Links,
}

enum Origin {
    /// Injected by a command. It is active until a command heals it.
    Manual(Fault),
    /// Injected by a schedule, which also ends it.
    Scheduled(ScheduledFault),
}

impl ActiveFault {
    fn fault(&self) -> &Fault {
        match &self.origin {
            Origin::Manual(fault) | Origin::Scheduled(ScheduledFault { fault, .. }) => fault,
        }
    }

    fn scheduled(&self) -> Option<&ScheduledFault> {
        match &self.origin {
            Origin::Manual(_) => None,
            Origin::Scheduled(scheduled) => Some(scheduled),
        }
    }

    fn is_manual(&self) -> bool {
        self.scheduled().is_none()
    }
}

impl ActiveFaults {
    /// Adds a manual fault on the network links `links`. If the fault sets the loss or delay to zero, this
    /// instead heals all faults of that kind on those links.
    pub(super) fn inject(&mut self, fault: &Fault, links: Links) {
        let is_zero = is_impaired(Impairment::default(), fault);
        self.remove_links(|active, link| {
            active.fault().kind == fault.kind && (is_zero || active.is_manual()) && links.contains(link)
        });
        if !is_zero {
            self.faults.push(ActiveFault { origin: Origin::Manual(fault.clone()), links });
        }
    }

    /// Heals all active faults on these network links, including scheduled faults.
    pub(super) fn heal(&mut self, links: &Links) {
        self.remove_links(|_, link| links.contains(link));
        // If all network links between a node and its peers are healed, heal its links to the gateway too.
        // `lab status` does not show gateway links, so a remaining fault there would be invisible.
        let between_nodes = self.link_table().into_keys().filter(is_between_nodes);
        let impaired_nodes: BTreeSet<_> = between_nodes.flat_map(|(from, to)| [from, to]).collect();
        self.remove_links(|_, (from, to)| !impaired_nodes.contains(from.max(to)));
    }

    /// Adds the scheduled network faults that have started, and removes those that have ended. `schedule`
    /// lists all scheduled faults that are active now.
    pub(super) fn sync_schedule(
        &mut self,
        schedule: &[&ScheduledFault],
        ports: impl IntoIterator<Item = u8> + Clone,
    ) {
        let current = FaultSet::new(schedule.iter().copied());
        self.faults.retain(|active| active.scheduled().is_none_or(|scheduled| current.contains(scheduled)));

        let known = FaultSet::new(self.faults.iter().filter_map(ActiveFault::scheduled));
        let started: Vec<_> =
            schedule.iter().filter(|one| one.fault.is_of_network() && !known.contains(one)).collect();
        for &scheduled in started {
            let links = affected_links(&scheduled.fault, ports.clone());
            self.faults.push(ActiveFault { origin: Origin::Scheduled(scheduled.clone()), links });
        }
    }

    /// Returns the table for the switch, with the combined effect of all faults on each link.
    pub(super) fn link_table(&self) -> LinkTable {
        let (manual, scheduled): (Vec<_>, Vec<_>) = self.faults.iter().partition(|active| active.is_manual());
        let mut table = LinkTable::new();
        for active in scheduled.into_iter().chain(manual) {
            for link in &active.links {
                impair(table.entry(*link).or_default(), active.fault());
            }
        }
        table
    }

    fn remove_links(&mut self, is_healed: impl Fn(&ActiveFault, &(u8, u8)) -> bool) {
        for active in &mut self.faults {
            let mut links = std::mem::take(&mut active.links);
            links.retain(|link| !is_healed(active, link));
            active.links = links;
        }
        // Keep a scheduled fault even if it is fully healed, or `sync_schedule` would inject it again.
        self.faults.retain(|active| !active.is_manual() || !active.links.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;
    use std::time::Duration;

    use uo2cb_lan::GATEWAY;
    use uo2cb_protocol::{FaultKind, FaultTarget, make};

    use super::*;
    use crate::rpc::selected_links;

    const PORTS: RangeInclusive<u8> = GATEWAY..=3;

    fn target(node: u8, other: Option<u8>) -> FaultTarget {
        make!(FaultTarget { node: Some(node), other })
    }

    fn cut(node: u8) -> Fault {
        make!(Fault { kind: FaultKind::Partition, target: target(node, None) })
    }

    fn loss(node: u8, ppm: u32) -> Fault {
        make!(Fault { kind: FaultKind::Loss, ppm: Some(ppm), target: target(node, None) })
    }

    fn scheduled(number: usize, fault: Fault) -> ScheduledFault {
        ScheduledFault { number, fault, at: Duration::ZERO, duration: Duration::from_secs(1) }
    }

    fn inject(faults: &mut ActiveFaults, fault: &Fault) {
        faults.inject(fault, selected_links(&fault.target, PORTS));
    }

    #[test]
    fn a_scheduled_fault_does_not_erase_a_manual_one() {
        let mut faults = ActiveFaults::default();
        inject(&mut faults, &cut(1));
        inject(&mut faults, &loss(1, 10));
        let manual = faults.link_table();
        faults.sync_schedule(&[&scheduled(1, cut(2)), &scheduled(2, loss(2, 20))], PORTS);
        let both = faults.link_table();
        assert!([(1, 2), (1, 3), (2, 3)].iter().all(|link| both[link].cut));
        assert_eq!([(1, 2), (1, 3), (2, 3)].map(|link| both[&link].loss), [10, 10, 20]);
        faults.sync_schedule(&[], PORTS);
        assert_eq!(faults.link_table(), manual);
    }

    #[test]
    fn an_older_scheduled_fault_applies_again_when_a_newer_one_ends() {
        let older = scheduled(1, loss(1, 10));
        let newer = scheduled(2, loss(2, 20));
        let mut faults = ActiveFaults::default();

        faults.sync_schedule(&[&older, &newer], PORTS);
        assert_eq!(faults.link_table()[&(1, 2)].loss, 20);

        faults.sync_schedule(&[&older], PORTS);
        assert_eq!(faults.link_table()[&(1, 2)].loss, 10);
    }

    #[test]
    fn a_healed_scheduled_fault_stays_healed() {
        let first = scheduled(1, cut(1));
        let second = scheduled(2, loss(2, 20));
        let mut faults = ActiveFaults::default();
        faults.sync_schedule(&[&first], PORTS);

        faults.heal(&selected_links(&FaultTarget::default(), PORTS));
        faults.sync_schedule(&[&first, &second], PORTS);

        for (link, wire) in faults.link_table().iter() {
            assert!(!wire.cut, "link {link:?} is partitioned again");
            assert_eq!(wire.loss, 20, "link {link:?}");
        }
    }

    #[test]
    fn a_manual_loss_replaces_the_previous_one_and_zero_clears_it() {
        let mut faults = ActiveFaults::default();
        inject(&mut faults, &loss(1, 10));
        inject(&mut faults, &loss(1, 20));
        assert_eq!((faults.link_table()[&(1, 2)].loss, faults.faults.len()), (20, 1));
        inject(&mut faults, &loss(1, 0));
        assert!(faults.faults.is_empty());
    }

    #[test]
    fn links_to_the_gateway_heal_with_the_last_other_link() {
        let mut faults = ActiveFaults::default();
        inject(&mut faults, &cut(1));
        faults.heal(&selected_links(&target(1, Some(2)), PORTS));
        let impaired = Vec::from_iter(faults.link_table().into_keys());
        assert_eq!(impaired, [(GATEWAY, 1), (1, GATEWAY), (1, 3), (3, 1)]);
        faults.heal(&selected_links(&target(1, Some(3)), PORTS));
        assert!(faults.link_table().is_empty());
    }
}
