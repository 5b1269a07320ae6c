//! Builds the expectations about when and how often a node logs a line or delivers an event, as in
//! `node(2).logs("text").first_within(0.0..=1.5).times(2..=8)`.

use std::ops::RangeInclusive;

use super::{Expect, Since};

pub(super) type Seconds = RangeInclusive<f64>;

/// Range of seconds from a partition to the first log line about an idle connection.
const IDLE_WINDOW: Seconds = 4.0..=6.1;

/// The node that an expectation is about.
pub(super) struct Subject(u8);

pub(super) const fn node(number: u8) -> Subject {
    Subject(number)
}

impl Subject {
    pub(super) const fn logs(self, text: &'static str) -> Occurrence {
        Occurrence { node: self.0, text, is_event: false, since: Since::Begin, window: (0.0, f64::INFINITY) }
    }

    /// The node logs that its connection to `peer` is idle, for the first time within [`IDLE_WINDOW`].
    pub(super) const fn logs_idle_peer(self, peer: usize) -> Occurrence {
        const TEXTS: [&str; 3] = [
            "o2net: Connection to @1 has been idle for ",
            "o2net: Connection to @2 has been idle for ",
            "o2net: Connection to @3 has been idle for ",
        ];
        self.logs(TEXTS[peer - 1]).first_within(IDLE_WINDOW)
    }

    /// The node's consumer receives an event that another node is down.
    pub(super) const fn delivers_down_event(self) -> Occurrence {
        Occurrence { is_event: true, ..self.logs(" down, ") }
    }
}

/// An [`Expect::Line`] or [`Expect::Event`] that still lacks its count.
pub(super) struct Occurrence {
    node: u8,
    text: &'static str,
    is_event: bool,
    since: Since,
    window: (f64, f64),
}

impl Occurrence {
    pub(super) const fn first_within(self, window: Seconds) -> Self {
        Self { window: (*window.start(), *window.end()), ..self }
    }

    /// Measures the window from the last heartbeat block of `writer` instead of from the first step.
    pub(super) const fn after_block_of(self, writer: u8) -> Self {
        Self { since: Since::Block(writer), ..self }
    }

    pub(super) const fn never(self) -> Expect {
        self.times(0..=0)
    }

    pub(super) const fn once(self) -> Expect {
        self.times(1..=1)
    }

    pub(super) const fn times(self, count: RangeInclusive<usize>) -> Expect {
        let Self { node, text, is_event, since, window } = self;
        let count = (*count.start(), *count.end());
        if is_event {
            Expect::Event { node, text, since, window, count }
        } else {
            Expect::Line { node, text, since, window, count }
        }
    }
}
