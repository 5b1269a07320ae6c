//! What the table knows of the nodes: their boots, who is up on each, and who can reach whom.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsStr;

use super::Boot;

/// A node that is up, with its region. The disk heartbeat names no region.
pub type Link = (Option<String>, u8);

/// A change of the nodes that are up on one node.
#[derive(Debug)]
pub enum Change {
    /// An up event.
    Up(Link),
    /// The node has been up since before its last boot, or before it restarted its heartbeat.
    StaleUp(Link),
    /// A down event.
    Down(Link),
    /// A down event that reports no failure, because one of the two nodes has stopped its heartbeat.
    Forgotten(Link),
}

/// What keeps running nodes from exchanging messages.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Outages {
    /// The paused nodes.
    pub paused: BTreeSet<u8>,
    /// The senders and receivers of the links that are cut.
    pub cut: BTreeSet<(u8, u8)>,
}

impl Outages {
    pub(super) fn divide(&self, nodes: &BTreeSet<u8>) -> bool {
        !self.paused.is_disjoint(nodes)
            || self.cut.iter().any(|(from, to)| nodes.contains(from) && nodes.contains(to))
    }
}

/// Stands for the boot of a link whose node has since left the region, or whose boot is unknown.
const EARLIER: u64 = 0;

#[derive(Default)]
pub(super) struct Views {
    /// The number of each node's current boot.
    pub(super) boots: HashMap<u8, u64>,
    /// The links of each running node, each with the boot for which it was made.
    pub(super) links: HashMap<u8, BTreeMap<Link, u64>>,
    pub(super) outages: Outages,
}

impl Views {
    pub(super) fn current_boot(&self, node: u8) -> Boot {
        Boot { node, number: self.boots.get(&node).copied().unwrap_or_default() }
    }

    pub(super) fn apply(&mut self, observer: u8, change: &Change) {
        match change {
            Change::Up(link) | Change::StaleUp(link) => {
                let boot =
                    if let Change::Up(_) = change { self.current_boot(link.1).number } else { EARLIER };
                self.links.entry(observer).or_default().insert(link.clone(), boot);
            }
            Change::Down(link) | Change::Forgotten(link) => {
                self.links.entry(observer).or_default().remove(link);
                if link.1 == observer {
                    self.links
                        .values_mut()
                        .filter_map(|links| links.get_mut(link))
                        .for_each(|boot| *boot = EARLIER);
                }
            }
        }
    }

    /// Whether a down event for `link` would be about the running node. Both nodes must be members of the region.
    pub(super) fn would_evict(&self, observer: u8, link: &Link) -> bool {
        let (region, node) = link;
        let boot_of =
            |observer: u8, node: u8| self.links.get(&observer)?.get(&(region.clone(), node)).copied();
        // An old link can outlast a reboot, as with global heartbeat. Its end is then about the node only if that has failed.
        let has_failed = match region {
            Some(_) => self.outages.divide(&[observer, *node].into()),
            None => self.outages.paused.contains(node),
        };

        boot_of(observer, observer).and(boot_of(*node, *node)).is_some()
            && (has_failed || boot_of(observer, *node) == Some(self.current_boot(*node).number))
    }

    pub(super) fn of_domain<'a>(&'a self, name: &'a OsStr) -> DomainViews<'a> {
        let regions =
            || self.links.values().flat_map(BTreeMap::keys).filter_map(|(region, _)| region.as_deref());
        DomainViews {
            all: self,
            region: name.to_str().filter(|name| regions().any(|region| region == *name)),
        }
    }
}

/// The links that count for a domain: those in the region of its name, or in any region if there is none.
pub(super) struct DomainViews<'a> {
    pub(super) all: &'a Views,
    region: Option<&'a str>,
}

impl DomainViews<'_> {
    pub(super) fn covers(&self, (region, _): &Link) -> bool {
        self.region.is_none() || region.as_deref() == self.region
    }

    /// Whether `observer` has a link for this boot, or for an earlier one.
    pub(super) fn is_up(&self, boot: Boot, observer: u8) -> bool {
        let mut links = self.all.links.get(&observer).into_iter().flatten();
        links.any(|(link, number)| link.1 == boot.node && *number <= boot.number && self.covers(link))
    }

    pub(super) fn is_up_anywhere(&self, boot: Boot) -> bool {
        self.all.links.keys().any(|observer| self.is_up(boot, *observer))
    }

    pub(super) fn has_joined(&self, boot: Boot) -> bool {
        self.is_up(boot, boot.node)
    }
}
