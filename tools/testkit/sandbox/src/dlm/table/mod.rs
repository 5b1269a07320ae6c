//! The table of the locks in /dlm, a state machine without I/O. A lab has one for all its nodes, and any other sandbox
//! has its own.
//!
//! It stands in for the kernel's o2dlm. Locks belong to nodes, and a node loses them only when a member of the domain
//! declares it down. Where the kernel's answer depends on the master of a lock, the request waits.

mod domain;
#[cfg(test)]
mod history_tests;
mod lock;
mod messages;
#[cfg(test)]
mod tests;
mod views;

use std::collections::HashMap;
use std::ffi::OsString;

use self::domain::Domain;
pub(super) use self::messages::VALUE_BYTES;
pub use self::messages::{Answer, Call, Mode, Request, SOCKET};
pub use self::views::{Change, Link, Outages};
use self::views::{DomainViews, Views};

/// One boot of a node. A lost boot keeps its locks, even while the next one is in the domain.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Boot {
    node: u8,
    number: u64,
}

/// Answers, each with its node and the number of its request.
pub type Answers = Vec<(u8, u64, Answer)>;

/// The lock table. After each input, call [`take_answers`](Self::take_answers).
#[derive(Default)]
pub struct Table {
    domains: HashMap<OsString, Domain>,
    views: Views,
    answers: Answers,
}

impl Table {
    /// Handles a request. Each gets exactly one answer, unless its node goes down first.
    pub fn request(&mut self, node: u8, number: u64, request: Request) {
        let boot = self.views.current_boot(node);
        let (Request::Join(name) | Request::Leave(name) | Request::Call(name, ..)) = &request;
        let domain = match request {
            Request::Join(_) => Some(self.domains.entry(name.clone()).or_default()),
            _ => self.domains.get_mut(name).filter(|domain| domain.has(boot)),
        };
        let Some(domain) = domain else { return self.answers.push((node, number, Err(libc::ENOENT))) };

        let name = match request {
            Request::Call(_, lock, call) => return domain.call(boot, number, &lock, call, &mut self.answers),
            Request::Join(name) => {
                domain.join(boot);
                name
            }
            Request::Leave(name) => {
                domain.leave(boot, &mut self.answers);
                name
            }
        };
        domain.settle(&self.views.of_domain(&name), &mut self.answers);
        if domain.is_unused() {
            self.domains.remove(&name);
        }
        self.answers.push((node, number, Ok(Vec::new())));
    }

    /// A node has had an up or a down event. The table needs those of all nodes, even if they are in no domain.
    pub fn observe(&mut self, observer: u8, change: Change) {
        let evicts = matches!(&change, Change::Down(link) if self.views.would_evict(observer, link));
        let (Change::Up(link) | Change::StaleUp(link) | Change::Down(link) | Change::Forgotten(link)) =
            &change;
        let (observer, boot) = (self.views.current_boot(observer), self.views.current_boot(link.1));
        self.views.apply(observer.node, &change);

        self.update(|domain, views, _| match change {
            _ if !views.covers(link) || boot == observer => {}
            Change::Up(_) => domain.revive(boot),
            Change::Down(_) if !views.is_up(boot, observer.node) => {
                domain.declare_down(observer, boot.node, evicts)
            }
            _ => {}
        });
    }

    /// A node has crashed, or has been fenced.
    pub fn lose(&mut self, node: u8) {
        let boot = self.views.current_boot(node);
        self.views.links.remove(&node);
        self.update(|domain, _, answers| domain.lose(boot, answers));
    }

    /// A node has shut down cleanly, which unmounts its /dlm.
    pub fn shut_down(&mut self, node: u8) {
        let boot = self.views.current_boot(node);
        self.views.links.remove(&node);
        self.update(|domain, _, answers| domain.leave(boot, answers));
    }

    /// A node has booted.
    pub fn boot(&mut self, node: u8) {
        *self.views.boots.entry(node).or_default() += 1;
        self.update(|_, _, _| {});
    }

    /// Replaces the current outages.
    pub fn set_outages(&mut self, outages: Outages) {
        if outages != self.views.outages {
            self.views.outages = outages;
            self.update(|_, _, _| {});
        }
    }

    /// Whether an open waits until a crashed node is declared down, in a domain without a paused member.
    pub fn awaits_down_event(&self) -> bool {
        self.domains.values().any(|domain| domain.awaits_down_event(&self.views.outages))
    }

    /// Returns the answers that have become due.
    pub fn take_answers(&mut self) -> Answers {
        std::mem::take(&mut self.answers)
    }

    fn update(&mut self, change: impl Fn(&mut Domain, &DomainViews<'_>, &mut Answers)) {
        self.domains.retain(|name, domain| {
            let views = self.views.of_domain(name);
            change(domain, &views, &mut self.answers);
            domain.settle(&views, &mut self.answers);
            !domain.is_unused()
        });
    }
}
