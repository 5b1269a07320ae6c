//! Tests with several regions.

use super::*;
use crate::heartbeat::Edge;

/// A consumer's node map must list the live nodes of all regions, even if the consumer holds only one region.
/// Otherwise the consumer could miss a node, because a node causes an up event only when it joins its first
/// region.
#[test]
fn node_map_and_events_cover_all_regions() {
    let mut sim = Sim::new();
    sim.add_region('S');
    sim.add_region('T');
    sim.steady('R');
    sim.steady('S');

    // Node 1 is live in R and S, and node 2 only in R. Region T is never started.
    for seq in 1..4 {
        sim.put_in('S', 1, block(1, seq, 3));
        sim.put_in('R', 1, block(1, seq, 3));
        sim.peer_heartbeats('R', 2, 3, seq..seq + 1);
    }
    for (consumer, region) in [(1, None), (2, Some("R")), (3, Some("S")), (4, Some("T"))] {
        let up = sim.harness.subscribe(Registration { region, ..Registration::all(consumer) }).unwrap();
        assert_eq!(up, [0, 1, 2], "{region:?}");
    }

    let deliveries = |sim: &mut Sim| {
        let mut deliveries = Vec::new();
        // A consumer receives an event only after the previous consumer has acknowledged it.
        for _ in 0..16 {
            for (consumer, event) in sim.harness.deliveries().into_iter().skip(deliveries.len()) {
                deliveries.push((consumer, event.edge, event.node.num.get()));
                sim.harness.delivered(consumer, event.number);
            }
        }
        deliveries
    };
    let all = |edge, num| [1, 2, 3, 4].map(|consumer| (consumer, edge, num));

    // Node 2 joins S but was already live. Nodes 1 and 2 leave R but stay live in S. None of this causes an
    // event.
    sim.peer_heartbeats('S', 2, 3, 1..4);
    sim.peer_heartbeats('R', 2, 0, 9..10);
    sim.peer_heartbeats('R', 1, 0, 9..10);
    assert_eq!(deliveries(&mut sim), []);

    sim.peer_heartbeats('S', 2, 0, 9..10);
    assert_eq!(deliveries(&mut sim), all(Edge::Down, 2));
    assert_eq!(sim.harness.subscribe(Registration::of(5, "R")).unwrap(), [0, 1]);
}

/// A live node stays in the map after its directory is removed, because its down event is still to come.
#[test]
fn node_map_includes_live_unconfigured_node() {
    let mut sim = Sim::started();
    sim.peer_heartbeats('R', 2, 3, 1..4);
    sim.harness.rmdir("cluster/c/node/n2").unwrap();
    assert_eq!(sim.harness.subscribe(Registration::of(1, "R")).unwrap(), [0, 2]);
    sim.peer_heartbeats('R', 2, 0, 4..5);
    assert_eq!(sim.harness.delivery_summary(), [(1, Edge::Down, 2)]);
}

/// Two regions with the same slots start simultaneously. Neither the driver nor the initial read of the slots
/// can detect the overlap. Even so, exactly one start must succeed.
#[test]
fn only_one_of_two_overlapping_regions_starts() {
    let mut sim = Sim::new();
    sim.add_region('S');
    let first = sim.harness.dir(REGION);
    let second = sim.harness.dir(&Sim::path('S'));
    sim.ids.insert(second, 'R');
    let requests = [sim.write_dev('R'), sim.write_dev('S')];
    sim.serve();
    let (took, refused) = sim.until_done(requests[0]);
    assert_eq!(refused, Err(Refusal::SlotsTaken(second)));
    assert!(took <= 2000, "{took}");
    assert_eq!(sim.until_done(requests[1]).1, Ok(()));
    // A steady region is not disturbed by an overlapping region that starts later.
    sim.ids.insert(first, 'R');
    let request = sim.start_of('R');
    assert_eq!(sim.until_done(request), (0, Err(Refusal::SlotsTaken(second))));
    sim.wait(70_000);
    assert_eq!(sim.fence_count(), 0);
    assert_eq!(sim.debugfs("S/livenodes"), "0 \n");
}

#[test]
fn in_local_mode_a_consumer_pins_only_its_region_until_it_unsubscribes() {
    let mut sim = Sim::new();
    sim.add_region('S');

    sim.harness.subscribe(Registration::of(1, "R")).unwrap();
    assert_eq!(sim.harness.rmdir(&Sim::path('R')), Err(Refusal::Pinned));
    assert_eq!(sim.harness.rmdir(&Sim::path('S')), Ok(()));

    sim.harness.unsubscribe(1);
    assert_eq!(sim.harness.rmdir(&Sim::path('R')), Ok(()));
}
