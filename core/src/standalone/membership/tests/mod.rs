mod fence_confirmation;
mod joining;
mod partitions;

use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use super::*;
use crate::testing::at_ms;

const R1: Ring = Ring { node: 1, seq: 4 };
const R2: Ring = Ring { node: 1, seq: 8 };
const R3: Ring = Ring { node: 1, seq: 12 };
const WAIT: Fence = Fence::Wait(Duration::from_secs(10));

fn member(node: u32) -> Member {
    Member { node, pid: 1 }
}

fn incarnation(node: u32) -> Incarnation {
    Incarnation { node, number: u64::from(node) * 10 }
}

/// Passes in an input, then completes link requests and loops back the node's own messages as a driver would.
/// Returns all actions except sends.
fn feed(group: &mut Group, now: u64, input: Input) -> Vec<Action> {
    let mut actions = Vec::new();
    group.handle(at_ms(now), input);
    while let Some(action) = group.poll_action() {
        match &action {
            Action::Link(one) => group.handle(at_ms(now), Input::Linked(*one)),
            Action::Unlink(1) => group.handle(at_ms(now), Input::Unlinked { used: false }),
            Action::Send(message) => group.handle(at_ms(now), Input::Message(member(1), message.clone())),
            Action::Unlink(_) | Action::Depart(_) | Action::Note(_) => {}
        }
        if !matches!(action, Action::Send(_)) {
            actions.push(action);
        }
    }
    actions
}

fn view(node: u32, ring: Ring, up: &[u32], dead: &[u32]) -> Input {
    let links = up.iter().map(|node| (incarnation(*node), ReportedLink::Up)).collect();
    let dead = dead.iter().map(|node| incarnation(*node)).collect();
    let view = View { ring, number: incarnation(node).number, fence: Fence::Confirm, links, dead };
    Input::Message(member(node), Message::View(view))
}

fn with_fence(fence: Fence, input: Input) -> Input {
    let Input::Message(from, Message::View(view)) = input else { unreachable!() };
    Input::Message(from, Message::View(View { fence, ..view }))
}

/// Adds a link for `node` in the state `ReportedLink::Unfenced` to a view message.
fn unfenced(input: Input, node: u32) -> Input {
    let Input::Message(from, Message::View(mut view)) = input else { unreachable!() };
    view.links.push((incarnation(node), ReportedLink::Unfenced));
    Input::Message(from, Message::View(view))
}

/// Advances time from `from` to `end`, in milliseconds. Returns the time at which node 1 asked to link
/// itself, or `None` if it did not ask.
fn run(group: &mut Group, from: u64, end: u64) -> Option<u64> {
    let mut linked = None;
    for now in (from..end).step_by(250) {
        group.handle_timeout(at_ms(now));
        while let Some(action) = group.poll_action() {
            match action {
                Action::Send(message) => group.handle(at_ms(now), Input::Message(member(1), message)),
                Action::Link(one) => {
                    linked = linked.or(Some(now).filter(|_| one == incarnation(1)));
                    group.handle(at_ms(now), Input::Linked(one));
                }
                _ => {}
            }
        }
    }
    linked
}

fn members(nodes: &[u32], left: &[(u32, Departure)], joined: &[(u32, bool)]) -> Input {
    Input::Members {
        members: nodes.iter().map(|node| member(*node)).collect(),
        left: left.iter().map(|(node, how)| (member(*node), *how)).collect(),
        joined: joined.iter().map(|(node, ring)| (member(*node), *ring)).collect(),
    }
}

fn death(node: u32, survivors: &[u32]) -> Input {
    members(survivors, &[(node, Departure::Died)], &[])
}

fn ring(ring: Ring, nodes: &[u32]) -> Input {
    Input::Ring { ring, nodes: nodes.to_vec(), whole: nodes.len() == 3 }
}

fn form_ring(group: &mut Group, now: u64, next: Ring, nodes: &[u32]) {
    feed(group, now, ring(next, nodes));
    feed(group, now, Input::Quorum(next, true));
}

fn drop_node(group: &mut Group, now: u64, next: Ring, nodes: &[u32], gone: u32) {
    feed(group, now, members(nodes, &[(gone, Departure::NodeDown)], &[]));
    form_ring(group, now, next, nodes);
}

/// Installs the ring `next`, in which node `back` has returned from a separate ring.
fn merge_node(group: &mut Group, now: u64, next: Ring, nodes: &[u32], back: u32) {
    feed(group, now, members(nodes, &[], &[(back, true)]));
    form_ring(group, now, next, nodes);
}

/// Returns the group of node 1 just after it has joined. `nodes` lists the ring's nodes, and `present` lists
/// the group's members.
fn newcomer(fence: Fence, nodes: &[u32], present: &[u32]) -> Group {
    let mut group = Group::new(member(1), incarnation(1).number, fence, at_ms(0));
    form_ring(&mut group, 0, R1, nodes);
    feed(&mut group, 0, members(present, &[], &[(1, false)]));
    group
}

/// Returns the `Group` of node 1 in the joining phase. Nodes 2 and 3 are up, but node 3 has not linked node 1
/// yet.
fn joining(fence: Fence) -> Group {
    let mut group = newcomer(fence, &[1, 2, 3], &[1, 2, 3]);
    feed(&mut group, 0, with_fence(fence, view(2, R1, &[2, 3], &[])));
    let actions = feed(&mut group, 0, with_fence(fence, view(3, R1, &[2, 3], &[])));
    assert_eq!(actions, [Action::Link(incarnation(2)), Action::Link(incarnation(3))]);
    feed(&mut group, 0, with_fence(fence, view(2, R1, &[1, 2, 3], &[])));
    assert_eq!(group.phase(), Phase::Joining);
    group
}

fn three_up(fence: Fence) -> Group {
    let mut group = joining(fence);
    let actions = feed(&mut group, 0, with_fence(fence, view(3, R1, &[1, 2, 3], &[])));
    assert_eq!(actions, [Action::Link(incarnation(1))]);
    assert_eq!(group.phase(), Phase::Up);
    group
}

/// Nodes 1 and 2 join. Node 3 is outside the ring but could still be up, so they must wait. Node 1 is
/// partitioned during the wait. It must then not link itself, because other nodes may have joined unnoticed.
#[test]
fn node_partitioned_while_waiting_does_not_link_itself() {
    for partitioned in [false, true] {
        let mut group = newcomer(WAIT, &[1, 2], &[1, 2]);
        // Node 2 has linked node 1, but not yet itself.
        feed(&mut group, 0, with_fence(WAIT, view(2, R1, &[1], &[])));
        let mut linked = None;
        for now in (0..30_000).step_by(250) {
            group.handle_timeout(at_ms(now));
            while let Some(action) = group.poll_action() {
                match action {
                    Action::Send(message) if !partitioned || now < 5000 => {
                        group.handle(at_ms(now), Input::Message(member(1), message));
                    }
                    Action::Link(_) => linked = linked.or(Some(now)),
                    _ => {}
                }
            }
        }
        let in_time = linked.is_some_and(|at| (10_000..=11_250).contains(&at));
        assert_eq!((linked.is_some(), in_time), (!partitioned, !partitioned), "{linked:?}");
    }
}

#[test]
fn a_second_process_of_the_node_is_refused() {
    let second = Member { node: 1, pid: 2 };
    let mut group = Group::new(second, 7, Fence::Confirm, at_ms(0));
    let joins =
        Input::Members { members: vec![member(1), second], left: vec![], joined: vec![(second, false)] };
    group.handle(at_ms(0), joins);
    assert_eq!(group.phase(), Phase::Ended(Some(Reason::Twice(1))));
}

#[test]
fn a_wait_time_is_rounded_up_in_messages() {
    let millis = Duration::from_millis;
    for (time, received) in [
        (Duration::ZERO, millis(1)),
        (Duration::from_micros(500), millis(1)),
        (Duration::from_micros(6_000_001), millis(6001)),
        (Duration::from_secs(1 << 61), millis(u64::MAX)),
    ] {
        let message = |time| {
            Message::View(View { ring: R1, number: 7, fence: Fence::Wait(time), links: vec![], dead: vec![] })
        };
        assert_eq!(Message::decode(&message(time).encode()), Some(message(received)), "{time:?}");
    }
}

#[test]
fn messages_round_trip() {
    let view = View {
        ring: R1,
        number: 7,
        fence: Fence::Wait(Duration::from_secs(9)),
        links: vec![(incarnation(1), ReportedLink::Up), (incarnation(2), ReportedLink::Unfenced)],
        dead: vec![incarnation(2)],
    };
    for message in [Message::View(view), Message::Fenced(incarnation(3), true), Message::Echo(9)] {
        let bytes = message.encode();
        assert_eq!(Message::decode(&bytes), Some(message));
        for length in 0..bytes.len() {
            assert_eq!(Message::decode(&bytes[..length]), None);
        }
        assert_eq!(Message::decode(&[&bytes[..], &[0]].concat()), None);
        assert_eq!(Message::decode(&[&[9], &bytes[1..]].concat()), None);
    }
}

#[test]
fn joining_node_must_use_the_groups_fence_policy() {
    let mut group = Group::new(member(1), incarnation(1).number, WAIT, at_ms(0));
    feed(&mut group, 0, members(&[1, 2], &[], &[(1, false)]));
    let why = Reason::OtherFence(2, Fence::Confirm);
    let end = [Action::Note(Note::GivenUp(why)), Action::Depart(Departure::Left)];
    assert_eq!(feed(&mut group, 0, view(2, R1, &[2], &[])), end);
    // A node that is already up stays up when another node uses a different policy.
    let mut group = three_up(Fence::Confirm);
    feed(&mut group, 1, with_fence(WAIT, view(2, R1, &[1, 2, 3], &[])));
    assert_eq!(group.phase(), Phase::Up);
}

/// A process joins the group and sends nothing. If the process was started in the same ring, the existing
/// members stay up. A process from another ring may have evicted the members while it was there. In that
/// case, they give up the region.
#[test]
fn silent_process_from_the_same_ring_is_harmless() {
    for (node, stays) in [(false, true), (true, false)] {
        let mut group = three_up(WAIT);
        feed(&mut group, 1, members(&[1, 2, 3, 4], &[], &[(4, node)]));
        feed(&mut group, 1, ring(R1, &[1, 2, 3, 4]));
        run(&mut group, 250, 30_000);
        assert_eq!(group.phase() == Phase::Up, stays);
    }
}

/// Another member declares node 3 dead before quorum is known. The later departure of node 3 must not count
/// as a clean leave.
#[test]
fn member_declared_dead_cannot_leave_cleanly() {
    let mut group = three_up(Fence::Confirm);
    feed(&mut group, 1, ring(R2, &[1, 2, 3]));
    feed(&mut group, 1, unfenced(view(2, R2, &[1, 2], &[3]), 3));
    feed(&mut group, 1, members(&[1, 2], &[(3, Departure::Left)], &[]));
    assert_eq!(feed(&mut group, 2, Input::Quorum(R2, true)), [Action::Note(Note::Died(3))]);
    assert_eq!(feed(&mut group, 3, Input::Fenced(3)), [Action::Note(Note::Fenced(3)), Action::Unlink(3)]);
}

/// While node 1 is joining, another node joins with a different fence policy. Node 1 must not give up,
/// because it joined first.
#[test]
fn newcomer_with_other_fence_policy_does_not_affect_members() {
    let mut group = newcomer(Fence::Confirm, &[1, 2, 3], &[1]);
    feed(&mut group, 1, members(&[1, 2], &[], &[(2, false)]));
    feed(&mut group, 1, with_fence(Fence::Wait(Duration::from_secs(9)), view(2, R1, &[], &[])));
    assert_eq!(group.phase(), Phase::Up);
    let mut group = joining(Fence::Confirm);
    feed(&mut group, 1, members(&[1, 2, 3, 4], &[], &[(4, false)]));
    feed(&mut group, 1, with_fence(Fence::Wait(Duration::from_secs(9)), view(4, R1, &[], &[])));
    assert_eq!(group.phase(), Phase::Joining);
}

/// A process may start to use the region while this node is leaving. The node then departs as `Died`, so that
/// the other nodes wait for a fence.
#[test]
fn leaving_while_region_is_in_use_counts_as_death() {
    let mut group = three_up(Fence::Confirm);
    group.handle(at_ms(1), Input::Leave);
    while group.poll_action().is_some() {}
    group.handle(at_ms(1), Input::Unlinked { used: true });
    assert_eq!(group.poll_action(), Some(Action::Depart(Departure::Died)));
}
