use RequestKind::{BusyLeave, Join, Leave, RepeatedJoin};

use super::*;
use crate::stack::test_history::{START, fence, history, ms, steps};

fn step(probe: Option<RequestKind>) -> StepProgress {
    StepProgress { number: 1, probe, needs_mount: probe.is_some(), self_fences: 0, refused_at: None }
}

fn request(kind: RequestKind) -> MountRequest {
    MountRequest {
        kind,
        step: 1,
        started: START,
        is_trivial: false,
        is_delivered: true,
        is_interrupted: false,
        failure: None,
        latency: None,
    }
}

#[test]
fn a_node_joins_for_a_step_and_leaves_before_the_next_one() {
    let unmounted = Mount::default();
    assert_eq!(unmounted.next_request(None), None);
    assert_eq!(unmounted.next_request(Some(1)), Some(Join));

    let mount = Mount { step: Some(step(None)), ..Mount::default() };
    assert_eq!(mount.next_request(Some(1)), Some(Join), "the same step is active");
    assert_eq!(mount.next_request(Some(2)), Some(Leave), "the next step is active");
    assert_eq!(mount.next_request(None), Some(Leave), "no step is active");
}

#[test]
fn the_third_own_exit_during_a_leave_is_a_violation() {
    for (kind, is_by_itself, rule) in [
        (Leave, true, Some(StackRule::Leave)),
        (BusyLeave, true, Some(StackRule::BusyLeave)),
        (Leave, false, None),
        (Join, true, None),
    ] {
        let mut mount = Mount { step: Some(step(None)), ..Mount::default() };
        for expected in [None, None, rule, None] {
            mount.request = Some(0);
            assert_eq!(mount.reset(&mut [request(kind)], is_by_itself, false, START), expected);
        }
    }
}

#[test]
fn an_own_exit_soon_after_a_refusal_repeats_the_request() {
    let refused = START;
    for (delay, is_by_itself, is_repeated) in [(5_000, true, true), (5_001, true, false), (0, false, false)] {
        let mut mount = Mount {
            finished: Some(StepProgress { refused_at: Some(refused), ..step(None) }),
            ..Mount::default()
        };

        mount.reset(&mut [], is_by_itself, false, refused + ms(delay));

        assert_eq!(mount.next_request(None), is_repeated.then_some(Join));
        assert_eq!(
            mount.step.map(|step| (step.probe, step.self_fences)),
            is_repeated.then_some((Some(BusyLeave), 1))
        );
    }
}

#[test]
fn a_fence_soon_after_a_refusal_counts_however_late_the_exit_is_seen() {
    let step = StepProgress { refused_at: Some(START + ms(1_000)), ..step(None) };
    let mounts = NodeMounts { boot_time: START + ms(100), ..NodeMounts::default() };
    for (fences, now, expected) in [
        (vec![fence(1, 1, 6_000), fence(2, 1, 7_000)], 9_000, true),
        (vec![fence(1, 1, 900)], 9_000, true),
        (vec![fence(1, 1, 6_001)], 9_000, false),
        (vec![fence(1, 1, 99), fence(1, 2, 2_000)], 9_000, false),
        (vec![], 6_000, true),
    ] {
        assert_eq!(
            step.has_just_refused(mounts.down_at(1, &fences, START + ms(now))),
            expected,
            "{fences:?}"
        );
    }
}

#[test]
fn a_node_joins_again_only_for_an_extra_request_that_it_has_evaded_or_missed() {
    let undelivered = MountRequest { is_delivered: false, ..request(RepeatedJoin) };
    let failed = MountRequest { failure: Some(1), ..request(RepeatedJoin) };
    for (request, is_by_itself, is_exact, next, is_interrupted) in [
        (request(RepeatedJoin), false, true, Leave, true),
        (request(RepeatedJoin), true, false, Join, false),
        (failed, false, false, Join, false),
        (undelivered, false, true, Join, false),
        (request(Join), false, true, Join, false),
        (request(Join), false, false, Leave, false),
    ] {
        let mut mount = Mount { step: Some(step(Some(RepeatedJoin))), request: Some(0), ..Mount::default() };
        let mut requests = [request];

        mount.reset(&mut requests, is_by_itself, is_exact, START);

        let case = format!("{:?}, own exit: {is_by_itself}, exact: {is_exact}", requests[0].kind);
        assert_eq!(mount.next_request(None), Some(next), "the request after {case}");
        assert_eq!(requests[0].is_interrupted, is_interrupted, "the interruption of {case}");
    }
}

#[test]
fn the_first_fence_of_a_boot_is_the_cause_of_its_end() {
    for (fences, is_taken_down, dead_node, expected) in [
        (vec![fence(2, 1, 99), fence(1, 2, 100)], false, Some(2), Some("crashed")),
        (vec![fence(2, 1, 99), fence(1, 1, 100)], true, None, Some("fenced itself")),
        (vec![fence(2, 1, 100)], false, None, None),
        (vec![fence(1, 1, 100), fence(2, 1, 101)], false, None, Some("fenced itself")),
        (vec![], true, None, None),
        (vec![], false, Some(1), None),
    ] {
        let mounts = NodeMounts { boot_time: START + ms(100), is_taken_down, ..NodeMounts::default() };
        assert_eq!(mounts.own_exit(1, &fences, dead_node), expected, "{fences:?}");
    }
}

#[test]
fn a_success_needs_the_membership_at_some_time_after_the_request() {
    for (kind, is_member, left, expected) in [
        (Join, true, 99, true),
        (Join, false, 99, false),
        (Join, false, 100, true),
        (Leave, false, 99, true),
        (Leave, true, 100, false),
    ] {
        let membership = Membership { is_member, left: Some(ms(left).into()) };
        assert_eq!(confirms_success(membership, kind, ms(100)), expected, "{kind:?} {is_member} {left}");
    }
}

#[test]
fn a_fault_or_fence_excuses_a_lost_membership_for_three_detection_times() {
    for (schedule, fences, expected) in [
        ("1s pause n2 for 3s", vec![], [true, false]),
        ("", vec![fence(1, 2, 4_000)], [true, false]),
        ("0s mount n1 V1\n0s slow-call n1 before symlink-peer 1s", vec![], [false, false]),
    ] {
        let is_excused = |now| may_have_lost_quorum(&history(&steps(schedule)), &fences, ms(2_000), ms(now));
        assert_eq!([10_000, 10_001].map(is_excused), expected, "{schedule}");
    }
}
