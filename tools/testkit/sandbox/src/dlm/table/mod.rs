//! The table of the locks in /dlm, a state machine without I/O. A lab has one for all its nodes, and any other sandbox
//! has its own.
//!
//! It stands in for the kernel's o2dlm. Locks belong to nodes, and a node loses them only when a member of the domain
//! declares it down. The table knows no lock masters. Where the kernel's answer depends on them, the request waits.

mod domain;
mod lock;
mod messages;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::ffi::{OsStr, OsString};

use self::domain::Domain;
pub(super) use self::messages::VALUE_BYTES;
pub use self::messages::{Answer, Call, Mode, Request, SOCKET};

/// One boot of a node. A lost boot keeps its locks, even while the next one is in the domain.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Boot {
    node: u8,
    number: u64,
}

/// Answers, each with its node and the number of its request.
pub type Answers = Vec<(u8, u64, Answer)>;

/// The nodes that are up on a node, each with its region. The disk heartbeat names no region.
pub type View = BTreeSet<(Option<String>, u8)>;

/// What keeps running nodes from exchanging messages.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Outages {
    /// The paused nodes.
    pub paused: BTreeSet<u8>,
    /// The senders and receivers of the links that are cut.
    pub cut: BTreeSet<(u8, u8)>,
}

impl Outages {
    fn divide(&self, nodes: &BTreeSet<u8>) -> bool {
        !self.paused.is_disjoint(nodes)
            || self.cut.iter().any(|(from, to)| nodes.contains(from) && nodes.contains(to))
    }
}

/// The lock table. After each input, call [`take_answers`](Self::take_answers).
#[derive(Default)]
pub struct Table {
    /// A name has several domains only after a live eviction.
    domains: HashMap<OsString, Vec<Domain>>,
    views: HashMap<u8, View>,
    /// The number of each node's current boot.
    boots: HashMap<u8, u64>,
    outages: Outages,
    answers: Answers,
}

impl Table {
    /// Handles a request. Each gets exactly one answer, unless its node goes down first.
    pub fn request(&mut self, node: u8, number: u64, request: Request) {
        let boot = self.current_boot(node);
        match request {
            Request::Call(domain, lock, call) => {
                match self.domains.get_mut(&domain).into_iter().flatten().find(|domain| domain.has(boot)) {
                    Some(domain) => domain.call(boot, number, &lock, call, &mut self.answers),
                    None => self.answers.push((boot.node, number, Err(libc::ENOENT))),
                }
                return;
            }
            Request::Join(name) => self.join(boot, &name),
            Request::Leave(name) => {
                for domain in self.domains.get_mut(&name).into_iter().flatten() {
                    domain.leave(boot, &mut self.answers);
                }
                self.settle(&name);
            }
        }
        self.answers.push((boot.node, number, Ok(Vec::new())));
    }

    /// A node has had an up or a down event.
    pub fn set_view(&mut self, node: u8, view: View) {
        for (name, domains) in &mut self.domains {
            let own = domains.iter_mut().find(|domain| domain.has_node(node));
            let split_off = own.map(|domain| domain.set_view(node, &up_in(&view, name)));
            domains.extend(split_off.into_iter().flatten());
        }
        self.views.insert(node, view);
        self.update(|_, _| {});
    }

    /// A node has crashed, or has been fenced.
    pub fn lose(&mut self, node: u8) {
        let boot = self.current_boot(node);
        self.update(|domain, _| domain.lose(boot));
    }

    /// A node has shut down cleanly, which unmounts its /dlm.
    pub fn shut_down(&mut self, node: u8) {
        self.update(|domain, answers| domain.shut_down(node, answers));
    }

    /// A node has booted.
    pub fn boot(&mut self, node: u8) {
        *self.boots.entry(node).or_default() += 1;
        self.update(|domain, _| domain.reboot(node));
    }

    /// Replaces the current outages.
    pub fn set_outages(&mut self, outages: Outages) {
        if outages != self.outages {
            self.outages = outages;
            self.update(|_, _| {});
        }
    }

    /// Whether an open waits until a crashed node is declared down, in a domain without a paused member.
    pub fn awaits_down_event(&self) -> bool {
        self.domains.values().flatten().any(|domain| domain.awaits_down_event(&self.outages))
    }

    /// Returns the answers that have become due.
    pub fn take_answers(&mut self) -> Answers {
        std::mem::take(&mut self.answers)
    }

    fn current_boot(&self, node: u8) -> Boot {
        Boot { node, number: self.boots.get(&node).copied().unwrap_or_default() }
    }

    fn join(&mut self, boot: Boot, name: &OsString) {
        let up = self.views.get(&boot.node).map(|view| up_in(view, name)).unwrap_or_default();
        let domains = self.domains.entry(name.clone()).or_default();
        let own = domains.iter().position(|domain| domain.has_node(boot.node));
        let index =
            own.or_else(|| domains.iter().position(|domain| !domain.is_split_off())).unwrap_or_else(|| {
                domains.push(Domain::default());
                domains.len() - 1
            });
        domains[index].join(boot, up);
        self.settle(name);
    }

    fn update(&mut self, change: impl Fn(&mut Domain, &mut Answers)) {
        for domain in self.domains.values_mut().flatten() {
            change(domain, &mut self.answers);
        }
        for name in Vec::from_iter(self.domains.keys().cloned()) {
            self.settle(&name);
        }
    }

    fn settle(&mut self, name: &OsStr) {
        let Some(domains) = self.domains.get_mut(name) else { return };
        domains.retain_mut(|domain| {
            domain.settle(&self.outages, &mut self.answers);
            !domain.is_unused()
        });
        if domains.is_empty() {
            self.domains.remove(name);
        }
    }
}

/// The nodes that are up for a domain: those in the region of its name, or in any region if there is none.
fn up_in(view: &View, domain: &OsStr) -> BTreeSet<u8> {
    let is_own = |region: &Option<String>| region.as_deref().is_some_and(|region| domain == region);
    let has_region = view.iter().any(|(region, _)| is_own(region));
    view.iter().filter(|(region, _)| !has_region || is_own(region)).map(|(_, node)| *node).collect()
}
