//! Tests of per-region event delivery and of consumer log records. `tests/system/model` checks which consumers
//! receive an event, in which order, and which calls wait for the delivery.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Callback, Consumers, Delivery, Hold, Scope, Step};
use crate::effect::Effects;
use crate::heartbeat::Edge::Up;
use crate::heartbeat::{Cause, EventScope, Heartbeat, NodeEdge, NodeName, RegionName};
use crate::ids::ConsumerId;
use crate::nodeman::NodeManager;
use crate::state_machines::StateMachines;
use crate::testing::{Harness, REGION, Registration, at_ms, name, node, up};
use crate::time::Instant;
use crate::{Action, ItemId, Now, Refusal, View};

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
    let edge = |is_first_or_last_region| NodeEdge {
        edge: Up,
        node: NodeName { num: node(3), name: name("n3") },
        region: RegionName { id: ItemId(8), name: name("R") },
        is_first_or_last_region,
        scope: EventScope::Nodes,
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

/// Subscribes consumers 1 to `count`, each with an acknowledgement timeout of 1600 ms.
fn with_consumers(count: u64) -> Harness {
    let mut harness = Harness::user();
    for consumer in 1..=count {
        harness.subscribe(Registration { timeout_ms: Some(1600), ..Registration::all(consumer) }).unwrap();
    }
    harness
}

/// A consumer counts as slow after a sixteenth of its timeout.
#[test]
fn next_consumer_waits_only_until_the_previous_one_is_slow() {
    let mut harness = with_consumers(2);

    up(&mut harness, "n1", "R");

    harness.wait(99);
    assert_eq!(harness.delivery_summary(), [(1, Up, 1)]);
    harness.wait(1);
    assert_eq!(harness.delivery_summary(), [(1, Up, 1), (2, Up, 1)]);
}

#[test]
fn timer_is_set_for_the_slow_consumer_and_then_for_each_deadline() {
    let mut harness = with_consumers(2);

    // The link of a peer would also start o2net's timers.
    up(&mut harness, "n0", "R");
    assert_eq!(harness.engine.poll_timeout(), Some(at_ms(100)));

    harness.wait(100);
    assert_eq!(harness.engine.poll_timeout(), Some(at_ms(1600)));

    harness.wait(1500);
    assert_eq!(harness.engine.poll_timeout(), Some(at_ms(1700)));
}

#[test]
fn consumer_that_acknowledges_in_time_is_not_evicted() {
    let mut harness = with_consumers(1);
    let request = up(&mut harness, "n0", "R");

    harness.delivered(1, harness.deliveries()[0].1.number);
    assert_eq!(harness.done(request), Some(Ok(())));

    harness.wait(1600);
    assert_eq!(harness.engine.status().consumers, 1);
}

/// The acknowledgement may be waiting unread when this process resumes.
#[test]
fn consumer_gets_one_grace_period_after_this_process_stalls() {
    let mut harness = with_consumers(1);
    let eviction = Action::Evicted { consumer: ConsumerId(1) };
    up(&mut harness, "n1", "R");

    harness.wait(5000);
    assert_eq!(harness.logged(&eviction), 0);

    harness.wait(5000);
    assert_eq!(harness.logged(&eviction), 1);
}

/// Item ids are never reused, so a leftover entry for each region would be a memory leak.
#[test]
fn region_is_forgotten_when_its_last_holder_unsubscribes() {
    let hold = Hold { region: ItemId(9), is_global: false, local: ItemId(5) };
    let mut consumers = Consumers {
        holds: [(ConsumerId(1), hold), (ConsumerId(2), hold)].into(),
        holder_counts: [(hold.region, 2)].into(),
        ..Consumers::default()
    };
    let mut machines = StateMachines::new(NodeManager::default(), Heartbeat::new(false, Vec::new()));
    let mut effects = Effects::default();

    consumers.unsubscribe(ConsumerId(1), &mut machines, &mut effects, Now::default());
    assert_eq!(consumers.region_holders(hold.region), 1);

    consumers.unsubscribe(ConsumerId(2), &mut machines, &mut effects, Now::default());
    assert!(consumers.holder_counts.is_empty(), "{:?}", consumers.holder_counts);
}

#[test]
fn new_consumer_learns_the_linked_nodes() {
    let mut harness = Harness::user();
    up(&mut harness, "n2", "R");

    assert_eq!(harness.subscribe(Registration::of(1, "R")).unwrap(), [2]);
}

#[test]
fn consumer_pins_its_region_and_the_local_node_until_it_unsubscribes() {
    for path in [REGION, "cluster/c/node/n0"] {
        let mut harness = Harness::user();

        harness.subscribe(Registration::of(1, "R")).unwrap();
        assert_eq!(harness.rmdir(path), Err(Refusal::Pinned), "{path}");

        harness.unsubscribe(1);
        assert_eq!(harness.rmdir(path), Ok(()), "{path}");
    }
}

#[test]
fn consumer_that_unsubscribes_before_its_turn_gets_no_event() {
    let mut harness = with_consumers(2);
    let link = up(&mut harness, "n1", "R");

    harness.unsubscribe(2);
    harness.delivered(1, 0);

    assert_eq!(harness.delivery_summary(), [(1, Up, 1)]);
    assert_eq!(harness.done(link), Some(Ok(())));
}

#[test]
fn interrupted_link_returns_without_the_acknowledgement() {
    let mut harness = with_consumers(1);
    let link = up(&mut harness, "n1", "R");
    assert_eq!(harness.done(link), None);

    harness.engine.stop_waiting_for_consumers(link);
    harness.wait(0);

    assert_eq!(harness.done(link), Some(Ok(())));
}
