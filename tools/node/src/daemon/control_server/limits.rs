//! The table of control clients, and the limits on their number.
//!
//! A client is *persistent* if it has a `watch`, a `hold`, ephemeral links or a keepalive timeout. Some
//! connections are reserved for non-persistent clients, so that a short request can always be served.

use std::collections::BTreeMap;
use std::time::Instant;

use rustix::event::PollFlags;

use super::protocol_conversion;
use super::session::{Backend, MAX_PERSISTENT_CLIENTS, Session};
use crate::daemon::reset_request::ResetPolicy;

const RESERVED_CONNECTIONS: usize = 8;

#[derive(Default)]
pub(super) struct Sessions {
    next: u64,
    sessions: BTreeMap<u64, Session>,
}

impl Sessions {
    /// Adds a session. If the table is full, first disconnects the non-persistent client that has been idle
    /// longest.
    pub(super) fn add(&mut self, session: Session, node: &Backend) {
        if self.sessions.len() >= MAX_PERSISTENT_CLIENTS + RESERVED_CONNECTIONS {
            let idle = self.sessions.iter().filter(|(_, session)| !session.is_persistent());
            let longest = idle.min_by_key(|(_, session)| session.last_input()).map(|(number, _)| *number);
            if let Some(mut evicted) = longest.and_then(|number| self.sessions.remove(&number)) {
                evicted.send(&protocol_conversion::error("too many clients"));
                evicted.clean_up(node);
            }
        }
        self.sessions.insert(self.next, session);
        self.next += 1;
    }

    pub(super) fn poll_events(&self) -> impl Iterator<Item = (u64, &Session, PollFlags)> {
        self.sessions.iter().filter_map(|(number, session)| Some((*number, session, session.poll_events()?)))
    }

    pub(super) fn serve(&mut self, number: u64, event: PollFlags, node: &Backend) {
        let has_room = self.has_room();
        if let Some(session) = self.sessions.get_mut(&number) {
            session.serve(event, node, has_room);
        }
    }

    /// The next time at which [`kill_hung`](Self::kill_hung) must be called, unless input arrives first.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.sessions.values().filter_map(Session::keepalive_deadline).min()
    }

    /// Kills clients that have missed their keepalive deadline. Must be called after the input of all clients
    /// has been read.
    pub(super) fn kill_hung(&mut self, node: &Backend) {
        let now = Instant::now();
        for session in self.sessions.values_mut() {
            session.kill_if_hung(now, node);
        }
    }

    /// Processes buffered requests that were deferred because their sessions were not ready.
    pub(super) fn resume(&mut self, node: &Backend) {
        let waiting = self.sessions.iter().filter(|(_, session)| session.has_input());
        let numbers: Vec<u64> = waiting.map(|(number, _)| *number).collect();
        for number in numbers {
            let has_room = self.has_room();
            if let Some(session) = self.sessions.get_mut(&number) {
                session.process_input(node, has_room);
            }
        }
    }

    /// Passes the sessions' new `reset` requests to the node.
    pub(super) fn submit_resets(&mut self, node: &Backend) {
        let replies: Vec<_> = self.sessions.values_mut().filter_map(Session::take_reset_request).collect();
        for reply in replies {
            if matches!(node.resets, ResetPolicy::Accept(_)) {
                // A stack with a keepalive has promised its peers to keep this node's symlinks correct.
                if self.sessions.values().any(Session::has_keepalive) {
                    let why = "cannot reset a node that a bridge or another cluster stack controls; stop that first";
                    reply(Err(why.to_owned()));
                    continue;
                }
                // Otherwise a client would later remove a new symlink that has the name of one that it had tied.
                for session in self.sessions.values_mut() {
                    session.forget_links();
                }
            }
            node.resets.submit(reply);
        }
    }

    fn has_room(&self) -> bool {
        self.sessions.values().filter(|session| session.is_persistent()).count() < MAX_PERSISTENT_CLIENTS
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Session> {
        self.sessions.values_mut()
    }

    pub(super) fn remove_closed(&mut self, node: &Backend) {
        self.sessions.retain(|_, session| {
            let closed = session.is_closed();
            if closed {
                session.clean_up(node);
            }
            !closed
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }
}
