//! The timers of a peer: the connect timeout, the keepalive, the idle timeout and the quorum delay.
//!
//! Unlike the kernel, this process can be stopped or starved of CPU. A timer that fires very late then says
//! nothing about the peer. The idle timers and the quorum delay are postponed in that case.

use core::time::Duration;

use super::Peer;
use crate::messages::net_io::ConnectionEdge;
use crate::messages::net_log::NetNote;
use crate::messages::net_wire;
use crate::net::NetContext;
use crate::time::Instant;

/// This process counts as stalled if an idle timer is late by more than this. Messages from the peer may then
/// be waiting unread. The timer is postponed, so that those messages are read first.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PeerTimer {
    /// The next connection attempt is due.
    Connect,
    /// No connection was established in time. This is logged, and the attempts start over.
    ConnectExpired,
    /// The keepalive delay has passed without a message, so a keepalive request is sent.
    Keepalive,
    /// No message has arrived for half of the idle timeout.
    HalfIdle,
    /// No message has arrived for the idle timeout.
    Idle,
    /// The quorum delay ends.
    StillUp,
}

impl From<PeerTimer> for usize {
    fn from(timer: PeerTimer) -> Self {
        timer as Self
    }
}

impl Peer {
    pub(in crate::net) fn next_timeout(&self) -> Option<Instant> {
        self.timers.next()
    }

    pub(in crate::net) fn is_connect_due(&self, now: Instant) -> bool {
        self.timers.expired(PeerTimer::Connect, now)
    }

    /// Runs the timers that are due, except for the connect timer. `Net::timeout` handles that timer, because
    /// only `Net` can allocate connection ids.
    pub(in crate::net) fn timeout(&mut self, cx: &mut NetContext<'_>) {
        if self.take_expired(PeerTimer::ConnectExpired, cx) {
            self.on_connect_expired(cx);
        }
        if self.take_expired(PeerTimer::Keepalive, cx) {
            self.send_header(net_wire::Message::KeepaliveRequest, cx);
        }

        if self.missed_by_stall(PeerTimer::HalfIdle, cx) {
            self.postpone_after_stall(PeerTimer::HalfIdle, cx);
        }
        if self.take_expired(PeerTimer::HalfIdle, cx) {
            self.on_half_idle(cx);
        }

        let stalled =
            self.missed_by_stall(PeerTimer::Idle, cx) || self.missed_by_stall(PeerTimer::StillUp, cx);
        if stalled && !self.timers_postponed {
            self.timers_postponed = true;
            self.postpone_after_stall(PeerTimer::Idle, cx);
            self.postpone_after_stall(PeerTimer::StillUp, cx);
            return;
        }

        if self.take_expired(PeerTimer::Idle, cx) {
            self.on_idle_timeout(cx);
        }
        if self.take_expired(PeerTimer::StillUp, cx) {
            self.notify_quorum(ConnectionEdge::StillUp, cx);
        }
    }

    /// Logs that no connection was established in time, and starts over (`o2net_connect_expired`).
    fn on_connect_expired(&mut self, cx: &mut NetContext<'_>) {
        if self.is_established() {
            return;
        }

        cx.note(NetNote::NotEstablished(self.num, cx.timing.idle));
        self.has_persistent_error = false;
        self.abandon_attempt(cx);
    }

    /// Warns of a silent peer, unless its idle timeout has already been logged.
    fn on_half_idle(&self, cx: &mut NetContext<'_>) {
        if self.timed_out {
            return;
        }

        if let Some(connection) = &self.connection {
            cx.note(NetNote::HalfIdle(connection.node.clone(), cx.now.since(connection.last_received)));
        }
    }

    /// Reports the connection to quorum as failed, but keeps it open (`o2net_idle_timer`).
    fn on_idle_timeout(&mut self, cx: &mut NetContext<'_>) {
        if let Some(connection) = &self.connection {
            cx.note(NetNote::Idle(connection.node.clone(), cx.now.since(connection.idle_since)));
        }

        self.timed_out = true;
        self.report_error(cx);

        self.reset_idle_timers(cx);
        self.timers_postponed = false;
    }

    /// Restarts the idle timers, because any message shows that the peer is alive (`o2net_sc_postpone_idle`).
    pub(super) fn postpone_idle(&mut self, cx: &mut NetContext<'_>) {
        if self.timed_out {
            self.timed_out = false;
            self.timers.set(PeerTimer::StillUp, None);
            self.notify_quorum(ConnectionEdge::Up, cx);
        }

        self.timers_postponed = false;
        if let Some(connection) = &mut self.connection {
            connection.last_received = cx.now;
        }
        self.reset_idle_timers(cx);
    }

    pub(super) fn reset_idle_timers(&mut self, cx: &NetContext<'_>) {
        debug_assert!(self.is_established(), "only an established connection has idle timers");
        let Some(connection) = &mut self.connection else { return };
        connection.idle_since = cx.now;

        self.timers.set(PeerTimer::Keepalive, Some(cx.now.after(cx.timing.keepalive)));
        self.timers.set(PeerTimer::HalfIdle, Some(cx.now.after(cx.timing.silence_warning_delay())));
        self.timers.set(PeerTimer::Idle, Some(cx.now.after(cx.timing.idle)));
    }

    pub(super) fn arm_if_stopped(&mut self, timer: PeerTimer, due: Instant) {
        if self.timers.get(timer).is_none() {
            self.timers.set(timer, Some(due));
        }
    }

    /// Stops the timer if it is due, and returns whether it was.
    fn take_expired(&mut self, timer: PeerTimer, cx: &NetContext<'_>) -> bool {
        let expired = self.timers.expired(timer, cx.now);
        if expired {
            self.timers.set(timer, None);
        }
        expired
    }

    /// Whether the timer is so late that this process must have stalled.
    fn missed_by_stall(&self, timer: PeerTimer, cx: &NetContext<'_>) -> bool {
        self.timers.get(timer).is_some_and(|due| due.after(STALL_THRESHOLD) < cx.now)
    }

    /// Postpones the timer if it is due, so that the messages that arrived during a stall are read first.
    fn postpone_after_stall(&mut self, timer: PeerTimer, cx: &NetContext<'_>) {
        if self.timers.expired(timer, cx.now) {
            self.timers.set(timer, Some(cx.now.after(STALL_THRESHOLD)));
        }
    }
}
