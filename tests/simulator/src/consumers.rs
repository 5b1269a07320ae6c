//! Simulates two consumers on each node. One watches all regions. The other keeps one region at a time in
//! use, as a mounted file system does. Each consumer tracks the live nodes from the events that it receives,
//! and its view must always match the node's live map.

use std::collections::BTreeSet;

use uo2cb_core::heartbeat::{Edge, Event};
use uo2cb_core::{ConsumerId, Input, Reply, Subscribe};

use super::event_loop::{Completion, Simulation};
use super::node::Purpose;
use super::{MS, SEC};

/// The consumer that watches all regions.
pub(super) const WATCHER: ConsumerId = ConsumerId(1);
const HOLDER: ConsumerId = ConsumerId(2);
const MAP_INVARIANT: &str = "a consumer's map and its events are the live map";

/// A consumer's view of the cluster.
#[derive(Debug, Default)]
pub(super) struct Consumer {
    /// The nodes that are up, according to the map at registration and the events since.
    pub(super) up: BTreeSet<u8>,
    /// Whether the last event is still unacknowledged.
    delivering: bool,
}

impl Simulation {
    pub(super) fn subscribe(&mut self, n: usize, consumer: ConsumerId, region: Option<&str>, priority: i32) {
        let request = self.nodes[n].request(Purpose::Call);
        let region = region.map(str::as_bytes);
        let subscribe = Subscribe {
            request,
            consumer,
            region,
            edge: None,
            each_region: false,
            priority,
            ack_timeout: None,
        };
        self.input(n, Input::Subscribe(subscribe), Completion::None);

        let node = &mut self.nodes[n];
        if node.engine.is_none() {
            return;
        }
        let up = match node.reply.take() {
            Some(Ok(Reply::Subscribed(up))) => up.iter().map(|up| up.node.num.get()).collect(),
            other => panic!("a region can be held: node {n}: {other:?}"),
        };
        assert!(node.live.equals(&up), "{MAP_INVARIANT}: node {n}: {up:?} at registration");
        node.consumers.insert(consumer, Consumer { up, delivering: false });
    }

    /// Schedules the holding consumer to register on a random region after a random delay.
    pub(super) fn schedule_hold(&mut self, n: usize) {
        let regions = u64::from(self.config.regions);
        let wait = self.rngs[n].below(40 * SEC);
        let region = self.rngs[n].below(regions) as usize;
        self.notify_after(wait, n, move |sim| sim.hold(n, region));
    }

    /// Registers `HOLDER` on a region, which need not have started yet. If that is not possible now,
    /// schedules another attempt.
    fn hold(&mut self, n: usize, region: usize) {
        let node = &mut self.nodes[n];
        let exists = node.regions.iter().all(|region| !region.removing)
            && node.regions.get(region).is_some_and(|region| region.item.is_some());
        if !exists || node.stopping || node.consumers.contains_key(&HOLDER) {
            self.schedule_hold(n);
            return;
        }

        let name = format!("R{region}");
        let priority = if self.rngs[n].chance(50) { 1 } else { -1 };
        self.subscribe(n, HOLDER, Some(&name), priority);
        if self.nodes[n].engine.is_none() {
            return;
        }

        let wait = self.rngs[n].below(60 * SEC);
        self.notify_after(wait, n, move |sim| sim.release(n));
    }

    /// Releases the held region, if any.
    pub(super) fn release(&mut self, n: usize) {
        if self.nodes[n].consumers.remove(&HOLDER).is_some() {
            self.input(n, Input::Unsubscribe(HOLDER), Completion::None);
            self.schedule_hold(n);
        }
    }

    /// Delivers an event to a consumer, which acknowledges it after a random delay.
    pub(super) fn deliver(&mut self, n: usize, id: ConsumerId, event: &Event) {
        let node = &mut self.nodes[n];
        let edge = event.edge;
        let num = event.node.num.get();

        let mut valid = true;
        if id == WATCHER {
            let next = (node.expected.pop_front(), node.next_event);
            valid = next == (Some((edge, num)), event.number) && event.region.is_some() == self.config.user;
            node.next_event += 1;
            *self.counters.entry("events").or_default() += 1;
        }

        let consumer = node.consumers.get_mut(&id);
        let consumer =
            consumer.unwrap_or_else(|| panic!("only consumers receive events: node {n}, {id:?}: {event:?}"));
        valid &= !consumer.delivering;
        consumer.delivering = true;
        valid &= match edge {
            Edge::Up => consumer.up.insert(num),
            Edge::Down => consumer.up.remove(&num),
        };
        assert!(valid, "each event once and in order: node {n}, consumer {id:?}: {event:?}");
        let ok = edge == Edge::Up || !self.config.faults.is_empty();
        assert!(ok, "without faults nothing fails: node {n}: {event}");

        let wait = MS / 10 + self.rngs[n].below(20 * MS);
        let event = event.number;
        self.notify_after(wait, n, move |sim| {
            if let Some(consumer) = sim.nodes[n].consumers.get_mut(&id) {
                consumer.delivering = false;
            }
            sim.input(n, Input::Delivered { consumer: id, event }, Completion::None);
        });
    }

    /// Checks that every consumer's view equals the live map derived from the node's disk reads. Skips the
    /// check while an event is unacknowledged.
    pub(super) fn check_consumers(&self, n: usize) {
        let node = &self.nodes[n];
        // Skip the check during a shutdown. The consumers are unregistered by then, so they miss the final
        // down events.
        if node.stopping || node.consumers.values().any(|consumer| consumer.delivering) {
            return;
        }
        let same = node.expected.is_empty()
            && node.consumers.values().all(|consumer| node.live.equals(&consumer.up));
        assert!(same, "{MAP_INVARIANT}: node {n}: {:?}", node.consumers);
    }
}
