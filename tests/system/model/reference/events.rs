//! The reference model's event delivery to consumers.

use std::time::Duration;

use uo2cb_core::Errno;
use uo2cb_core::heartbeat::Edge;

use super::{Consumer, Delivery, Event, Kind, Reference, Res, leaf};
use crate::model::shared_inputs::{Subscription, WALL_CLOCK_START};

impl Reference {
    pub(super) fn event(&mut self, now: Duration, request: u64, edge: Edge, node: &str, region: &str) {
        let num = self.number(node, "num");
        let at = now + WALL_CLOCK_START;
        let text = format!("{edge} {num} {} {} {request} {at:?}", leaf(node), leaf(region));
        self.queue.push(Event { number: self.next_event, edge, region: region.to_owned(), text });
        self.next_event += 1;
    }

    /// Returns the nodes that are up.
    pub(super) fn subscribe(&mut self, consumer: u64, subscription: &Subscription) -> Res<String> {
        if self.stopped {
            return Err(Errno::EIO);
        }

        let mut pins = Vec::new();
        let mut region = None;
        if let Some(name) = &subscription.region {
            let path = self.regions().into_iter().find(|path| leaf(path) == name).ok_or(Errno::ENOENT)?;
            let local = self.local.clone().ok_or(Errno::EINVAL)?;
            if self.is_being_removed(&path) || self.is_being_removed(&local) {
                return Err(Errno::ENOENT);
            }
            region = Some(path.clone());
            if self.global(&path) {
                self.users += 1;
                self.pin_all();
                pins = vec![local];
            } else {
                pins = vec![path, local];
            }
        }

        let mut up = self.up();
        up.retain(|(in_region, ..)| region.as_ref().is_none_or(|region| region == in_region));
        for (region, ..) in &mut up {
            *region = leaf(region).to_owned();
        }

        let order = self.next_order;
        let from = self.next_event;
        self.next_order += 1;
        self.consumers.push(Consumer { id: consumer, order, subscription: subscription.clone(), from, pins });
        Ok(format!("{up:?}"))
    }

    /// Whether `region` is a disk region and global heartbeat is on. In that case, a consumer that holds
    /// `region` holds all regions.
    fn global(&self, region: &str) -> bool {
        self.kind(region) == Some(Kind::DiskRegion) && self.disk_mode == "global"
    }

    fn release(&mut self, consumer: &Consumer) {
        // A consumer has exactly one pin only if it holds a region in global mode. That pin is on the local
        // node.
        if consumer.pins.len() == 1 {
            self.users -= 1;
            if self.users == 0 {
                self.pinned.clear();
            }
        }
    }

    pub(super) fn unsubscribe(&mut self, consumer: u64) {
        let removed = self.consumers.iter().find(|other| other.id == consumer).cloned();
        if let Some(removed) = removed {
            self.release(&removed);
        }
        self.consumers.retain(|other| other.id != consumer);
        self.acknowledge(consumer);
    }

    pub(super) fn acknowledge(&mut self, consumer: u64) {
        self.unacked.retain(|delivery| delivery.consumer != consumer);
        if self.unacked.is_empty() {
            self.slow = None;
        }
    }

    /// The next consumer to receive the first event in the queue.
    fn next_consumer(&self) -> Option<&Consumer> {
        let event = self.queue.first()?;
        let wants = |consumer: &&Consumer| {
            let Subscription { region, edge, .. } = &consumer.subscription;
            consumer.from <= event.number
                && edge.is_none_or(|edge| edge == event.edge)
                && region.as_ref().is_none_or(|region| region == leaf(&event.region))
                && !self.notified.contains(&consumer.id)
        };
        let order = |consumer: &&Consumer| (consumer.subscription.priority, consumer.order);
        self.consumers.iter().filter(wants).min_by_key(order)
    }

    /// Whether the next consumer may receive the event before the earlier consumers have acknowledged it. The
    /// next consumer and the earlier ones must all have a timeout and the same priority.
    pub(super) fn next_may_join(&self) -> bool {
        self.next_consumer().is_some_and(|next| {
            next.subscription.timeout.is_some()
                && self.unacked.iter().all(|Delivery { priority, deadline, .. }| {
                    deadline.is_some() && *priority == next.subscription.priority
                })
        })
    }

    pub(super) fn deliver_events(&mut self, now: Duration) {
        // If an expired deadline is noticed late, extend it once. The consumer may have acknowledged in time,
        // while the daemon was paused and could not read the acknowledgment.
        for Delivery { deadline, extended, .. } in &mut self.unacked {
            if !*extended && deadline.is_some_and(|at| at + Duration::from_millis(50) < now) {
                *deadline = Some(now + Duration::from_secs(1));
                *extended = true;
            }
        }

        while let Some(event) = self.queue.first().cloned() {
            let late = self.unacked.iter().find(|delivery| delivery.deadline.is_some_and(|at| at <= now));
            if let Some(consumer) = late.map(|late| late.consumer) {
                self.unsubscribe(consumer);
                self.out.push(format!("{consumer} is evicted"));
                continue;
            }

            self.slow.take_if(|slow| *slow <= now);
            if !self.unacked.is_empty() && (self.slow.is_some() || !self.next_may_join()) {
                break;
            }
            let Some(next) = self.next_consumer() else {
                self.queue.remove(0);
                self.notified.clear();
                continue;
            };

            let consumer = next.id;
            let Subscription { priority, timeout, .. } = next.subscription;
            if self.unacked.is_empty() {
                self.slow = timeout.map(|timeout| now + timeout / 16);
            }
            let deadline = timeout.map(|timeout| now + timeout);
            self.unacked.push(Delivery { consumer, priority, deadline, extended: false });
            self.notified.push(consumer);
            self.out.push(format!("{consumer} receives: {} {}", event.number, event.text));
        }

        let delivered = self.queue.first().map_or(self.next_event, |event| event.number);
        while self.deferred_replies.first().is_some_and(|(until, ..)| *until <= delivered) {
            let (_, request, result) = self.deferred_replies.remove(0);
            self.reply(request, result);
        }
    }

    pub(super) fn shut_down(&mut self) {
        if self.stopped {
            return;
        }

        self.stopped = true;
        self.consumers.clear();
        self.users = 0;
        self.unacked.clear();
        self.slow = None;
        self.pinned.clear();

        for (_, request, result) in std::mem::take(&mut self.deferred_replies) {
            self.reply(request, result);
        }
        self.stop_regions();
        let mut requests: Vec<_> = self.pending.iter().map(|pending| pending.request).collect();
        requests.sort_unstable();
        for request in requests {
            self.finish(request, Some(Errno::EIO));
        }
        self.out.push("stopped".to_owned());
    }
}
