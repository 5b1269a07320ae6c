//! Tests of per-region event delivery and of consumer log records. `tests/model` checks which consumers
//! receive an event, in which order, and which calls wait for the delivery.

use core::time::Duration;

use super::{Callback, Delivery, Scope, Step};
use crate::heartbeat::Edge::Up;
use crate::heartbeat::{Cause, EventScope, NodeEdge, NodeName, RegionName};
use crate::ids::ConsumerId;
use crate::testing::{Harness, Registration, name, node, up};
use crate::time::Instant;
use crate::{ItemId, Refusal, View};

#[test]
fn event_without_region_reaches_all_consumers() {
    let mut delivery = Delivery::default();
    let region = ItemId(9);
    let register = |delivery: &mut Delivery, consumer, scope, priority| {
        let first_event = delivery.next_event_number();
        delivery.register(Callback { consumer, scope, edge: None, priority, ack_timeout: None, first_event });
    };
    register(&mut delivery, ConsumerId(1), Scope::Region(region), 0);
    register(&mut delivery, ConsumerId(2), Scope::Everything, 0);
    let edge = |whole| NodeEdge {
        edge: Up,
        node: NodeName { num: node(3), name: name("n3") },
        region: RegionName { id: ItemId(8), name: name("R") },
        whole,
        telling: EventScope::Nodes,
        cause: Cause::Beats,
        at: Duration::ZERO,
    };

    assert_eq!(delivery.queue(edge(false), true), None, "joining a second region is not reported");
    assert!(delivery.queue(edge(true), true).is_some_and(|event| event.region.is_none()));

    for consumer in [ConsumerId(1), ConsumerId(2)] {
        let Some(Step::Deliver(to, _)) = delivery.step(Instant::default()) else { panic!() };
        assert_eq!(to, consumer);
        assert_eq!(delivery.step(Instant::default()), None);
        delivery.acknowledge(to, 0);
    }
    assert_eq!(delivery.step(Instant::default()), None);
    assert_eq!(delivery.first_undelivered(), 1);

    // A consumer with `Scope::EachRegion` receives both events.
    register(&mut delivery, ConsumerId(3), Scope::EachRegion, -1);
    assert_eq!(delivery.queue(edge(false), true), None);
    assert!(delivery.queue(edge(true), true).is_some());
    for (number, to, named) in [(1, 3, true), (2, 3, true), (2, 1, false), (2, 2, false)] {
        let Some(Step::Deliver(consumer, event)) = delivery.step(Instant::default()) else { panic!() };
        assert_eq!((event.number, consumer, event.region.is_some()), (number, ConsumerId(to), named));
        delivery.acknowledge(consumer, number);
    }
}

#[test]
fn failed_subscription_is_logged() {
    let mut harness = Harness::user();
    assert_eq!(harness.subscribe(Registration::of(1, "none")), Err(Refusal::NoSuchRegion));
    harness.write("cluster/c/node/n0/local", "0").unwrap();
    assert_eq!(harness.subscribe(Registration::of(1, "R")), Err(Refusal::NoLocalNode));
    let lines = ["\"none\": no such region (ENOENT)", "\"R\": no local node is configured (EINVAL)"];
    assert_eq!(harness.log_lines(), lines.map(|line| alloc::format!("cannot hold region {line}")));
}

/// The driver extends the deadline of a consumer that it knows to be starved of CPU.
#[test]
fn extended_deadline_prevents_eviction() {
    let mut harness = Harness::user();
    harness.subscribe(Registration { timeout_ms: Some(100), ..Registration::all(1) }).unwrap();
    let request = up(&mut harness, "n1", "R");
    let later = |harness: &Harness, ms| Instant::at(harness.mono + Duration::from_millis(ms));
    let overdue = |harness: &Harness, ms| harness.engine.overdue_consumers(later(harness, ms)).count();
    assert_eq!((overdue(&harness, 99), overdue(&harness, 100)), (0, 1));
    for _ in 0..3 {
        let until = later(&harness, 200);
        harness.engine.extend_deadline(ConsumerId(1), until);
        harness.wait(199);
        assert_eq!((harness.done(request), harness.engine.status().consumers), (None, 1));
    }
    harness.wait(1);
    assert_eq!((harness.done(request), harness.engine.status().consumers), (Some(Ok(())), 0));
}

#[test]
fn events_are_logged_only_if_logmask_allows() {
    let mut harness = Harness::user();
    up(&mut harness, "n1", "R");
    assert!(harness.log_records().is_empty());
    harness.write_in(View::Sysfs, "fs/o2cb/logmask/HEARTBEAT", "allow").unwrap();
    harness.unlink("cluster/c/heartbeat/R/n1").unwrap();
    assert_eq!(harness.log_lines(), ["o2hb: node n1 (1) down in region R, unlinked by pid 7"]);
}
