//! Fixtures for the tests of the membership protocol. Node 1 is the local node.

mod admission;
mod bridges;
mod encoding;
mod fence_confirmation;
mod fence_delays;
mod first_join;
mod joining;
mod leaving;
mod missed_rings;
mod partitions;
mod peer_fencing;
mod recorded_fences;

use std::time::Duration;

use uo2cb_core::Instant;

use super::*;

fn at_ms(ms: u64) -> Instant {
    Instant::at(Duration::from_millis(ms))
}

const R1: Ring = Ring { node: 1, seq: 4 };
const R2: Ring = Ring { node: 1, seq: 8 };
const R3: Ring = Ring { node: 1, seq: 12 };
const WAIT: FencePolicy = FencePolicy::Wait(Duration::from_secs(10));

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
    let view = View { ring, number: incarnation(node).number, fence: FencePolicy::Confirm, links, dead };
    Input::Message(member(node), Message::View(view))
}

fn with_fence(fence: FencePolicy, input: Input) -> Input {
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
                    if linked.is_none() && one == incarnation(1) {
                        linked = Some(now);
                    }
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
    feed(group, now, Input::Admission(Admission::Granted));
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
fn newcomer(fence: FencePolicy, nodes: &[u32], present: &[u32]) -> Group {
    let mut group = Group::new(member(1), incarnation(1).number, fence, at_ms(0));
    form_ring(&mut group, 0, R1, nodes);
    feed(&mut group, 0, members(present, &[], &[(1, false)]));
    group
}

/// Returns the `Group` of node 1 in the joining phase. Nodes 2 and 3 are up, but node 3 has not linked node 1
/// yet.
fn joining(fence: FencePolicy) -> Group {
    let mut group = newcomer(fence, &[1, 2, 3], &[1, 2, 3]);
    feed(&mut group, 0, with_fence(fence, view(2, R1, &[2, 3], &[])));
    let actions = feed(&mut group, 0, with_fence(fence, view(3, R1, &[2, 3], &[])));
    assert_eq!(actions, [Action::Link(incarnation(2)), Action::Link(incarnation(3))]);
    feed(&mut group, 0, with_fence(fence, view(2, R1, &[1, 2, 3], &[])));
    assert_eq!(group.phase(), Phase::Joining);
    group
}

fn three_up(fence: FencePolicy) -> Group {
    let mut group = joining(fence);
    let actions = feed(&mut group, 0, with_fence(fence, view(3, R1, &[1, 2, 3], &[])));
    assert_eq!(actions, [Action::Link(incarnation(1))]);
    assert_eq!(group.phase(), Phase::Up);
    group
}
