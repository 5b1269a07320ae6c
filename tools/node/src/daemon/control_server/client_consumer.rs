//! Delivers events and log records to a control client that has a watch or a hold.

use std::sync::Arc;
use std::time::Duration;

use uo2cb_core::heartbeat::Event;
use uo2cb_core::{Note, Topic};
use uo2cb_protocol as protocol;
use uo2cb_protocol::{Line, make};
use uo2cb_sys::fast_clock::FastClock;

use super::outgoing::Outgoing;
use super::protocol_conversion;
use super::starvation_check::StarvationCheck;
use crate::control::peer_pid;
use crate::daemon::monitor::{CloseReason, Consumer};

pub(super) struct ClientConsumer {
    out: Arc<Outgoing>,
    /// True for a watch, which covers all regions and also gets log records. False for a hold on one region.
    watches: bool,
    /// The source of the timestamps, or `None` for real time.
    clock: Option<FastClock>,
    ack_timeout: Duration,
    /// Extends the timeout while the client is starved of CPU. It is `None` if the client's PID is unknown.
    starvation: Option<StarvationCheck>,
}

impl ClientConsumer {
    pub(super) fn new(
        out: Arc<Outgoing>,
        watches: bool,
        clock: Option<FastClock>,
        ack_timeout: Duration,
    ) -> Self {
        let starvation = peer_pid(&out.stream).map(|pid| StarvationCheck::new(pid, ack_timeout));
        Self { out, watches, clock, ack_timeout, starvation }
    }
}

impl Consumer for ClientConsumer {
    fn deliver(&self, event: Event) {
        let line = make!(Line { event: Some(protocol_conversion::event(&event)) });
        self.out.send(&protocol_conversion::value(line));
    }

    fn on_engine_record(&self, topic: Topic, note: &Note) {
        if self.watches {
            self.out.send_droppable(|left_out| {
                protocol_conversion::engine_record(topic, note, left_out, self.clock.as_ref())
            });
        }
    }

    fn on_daemon_record(&self, note: &protocol::Note) {
        if self.watches {
            self.out.send_droppable(|left_out| protocol_conversion::daemon_record(note, left_out));
        }
    }

    fn timeout_extension(&mut self) -> Option<Duration> {
        self.starvation.as_mut()?.extension()
    }

    fn close(self: Box<Self>, why: CloseReason) {
        let timeout = self.ack_timeout;
        let (ended, what) = match why {
            // Clients of earlier versions recognize this case by the prefix "expelled: ".
            CloseReason::Evicted => (
                format!(
                    "expelled: disconnected for not acknowledging an event within {timeout:?}; \
                     for a slow consumer, start the node with a longer UO2CB_CONSUMER_TIMEOUT"
                ),
                "expelled",
            ),
            CloseReason::Stopping => ("the node is stopping".to_owned(), "stopping"),
            CloseReason::Reset => ("the node was reset".to_owned(), "reset"),
        };
        let line = make!(Line { ended: Some(ended), what: Some(what.to_owned()) });
        self.out.send(&protocol_conversion::value(line));
        if why != CloseReason::Stopping {
            self.out.stop_reading();
        }
    }
}
