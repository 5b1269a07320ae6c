//! Node 1 joins R while the bridge on node 2 awaits its fence in another region.

use super::bridges::Bridges;
use super::*;

const FAILED: Incarnation = Incarnation { node: 1, number: 7 };

#[test]
fn a_node_joins_no_region_until_its_fence_is_confirmed() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    let mut other_region = bridges.await_fence(2, FAILED);
    let mut group = bridges.new_group();

    bridges.advise(1, &mut group);
    assert_eq!(group.admission(), Some(Admission::Refused(2)));

    bridges.rosters.get_mut(&3).unwrap().handle(at_ms(0), &Input::Fenced(1));
    bridges.advise(2, &mut other_region);
    bridges.advise(1, &mut group);
    assert_eq!(group.phase(), Phase::Up);
    assert!(!bridges.inputs(1).contains(&Input::SeenFenced(incarnation(1), 3)));
}

#[test]
fn a_join_waits_for_the_answer_of_each_bridge() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    bridges.rosters.remove(&3);
    let mut group = joining(FencePolicy::Confirm);

    bridges.advise(1, &mut group);
    feed(&mut group, 0, view(3, R1, &[1, 2, 3], &[]));
    assert_eq!(group.admission(), Some(Admission::Pending));

    bridges.end(3, Departure::Died);
    bridges.advise(1, &mut group);
    assert_eq!(group.phase(), Phase::Up);
}
