//! Compares the checker with a naive reference implementation of the rules in docs/stacks/writing-a-stack.md, on
//! random histories.

use std::collections::BTreeSet;

use uo2cb_test_support::rng::Rng;
use uo2cb_test_support::shrink::shrink;

use super::*;

fn node(num: u8) -> NodeNum {
    NodeNum::new(num.into()).unwrap()
}

fn name(text: &str) -> Name {
    Name::new(text.as_bytes()).unwrap()
}

fn at_ms(ms: u64) -> Instant {
    Instant::at(Duration::from_millis(ms))
}

fn link(on: u8, of: u8) -> Link {
    Link { on: node(on), of: node(of), region: name("R") }
}

/// The reference implementation. It follows the documented rules literally, and rescans the whole history for
/// each query.
struct Reference<'a>(&'a [Event]);

impl Reference<'_> {
    /// The index of the event that started the node's current incarnation.
    fn start(&self, node: NodeNum) -> Option<usize> {
        let starts_or_ends = |event: &Event| [Event::Started(node), Event::Ended(node)].contains(event);
        let last = self.0.iter().rposition(starts_or_ends)?;
        matches!(self.0[last], Event::Started(_)).then_some(last)
    }

    /// The index of the event that created the link, if the link currently exists.
    fn created_at(&self, link: &Link) -> Option<usize> {
        let start = self.start(link.on)?;
        let mut created_at = None;
        for (at, event) in self.0.iter().enumerate().skip(start) {
            match event {
                Event::Linked(one) if one == link => created_at = created_at.or(Some(at)),
                Event::Unlinked(one) if one == link => created_at = None,
                _ => {}
            }
        }
        created_at
    }

    fn is_member(&self, node: NodeNum, region: &Name) -> bool {
        self.created_at(&Link { on: node, of: node, region: region.clone() }).is_some()
    }

    /// Whether the node was a member before its current incarnation.
    fn was_member(&self, node: NodeNum, region: &Name) -> bool {
        let start = self.start(node).unwrap_or(self.0.len());
        (0..start).any(|at| Reference(&self.0[..at + 1]).is_member(node, region))
    }

    fn is_for_current_incarnation(&self, link: &Link) -> bool {
        self.created_at(link) > self.start(link.of) && self.start(link.of).is_some()
    }

    fn violations(&self, event: &Event) -> Vec<(Name, Violation)> {
        let mut violations = Vec::new();
        match event {
            Event::Unlinked(gone) if gone.on != gone.of => {
                let Link { on, of, region } = gone;
                if self.is_member(*on, region)
                    && self.is_member(*of, region)
                    && self.is_for_current_incarnation(gone)
                {
                    violations.push((region.clone(), Violation::LiveEviction { by: *on, of: *of }));
                }
            }
            Event::Linked(Link { on, of, region }) if self.start(*on).is_some() && on == of => {
                let others =
                    (1..=NODES).map(node).filter(|other| other != on && self.is_member(*other, region));
                for (by, of) in others.flat_map(|other| [(other, *on), (*on, other)]) {
                    let link = Link { on: by, of, region: region.clone() };
                    if self.created_at(&link).is_none() {
                        violations.push((region.clone(), Violation::PrematureJoin { came: *on, by, of }));
                    } else if !self.is_for_current_incarnation(&link) && self.was_member(of, region) {
                        violations.push((region.clone(), Violation::StaleLink { came: *on, by, of }));
                    }
                }
            }
            Event::StackEnded(on) => {
                let regions = ["R", "S"].map(name).into_iter().filter(|region| self.is_member(*on, region));
                violations.extend(regions.map(|region| (region, Violation::StackExit { on: *on })));
            }
            _ => {}
        }
        violations
    }
}

const NODES: u8 = 3;

/// Generates arbitrary events in arbitrary order. This includes impossible sequences, because a driver can
/// have bugs too.
fn history(seed: u64) -> Vec<Event> {
    let mut rng = Rng::new(seed);
    let mut events = vec![];
    for _ in 0..60 {
        let one = node(1 + rng.below(NODES.into()) as u8);
        let of = if rng.chance(40) { one } else { node(1 + rng.below(NODES.into()) as u8) };
        let link = Link { on: one, of, region: name(if rng.chance(85) { "R" } else { "S" }) };
        events.push(match rng.below(20) {
            0..3 => Event::Started(one),
            3 => Event::Ended(one),
            4 => Event::StackEnded(one),
            5..9 => Event::Unlinked(link),
            _ => Event::Linked(link),
        });
    }
    events
}

fn sorted(violations: impl IntoIterator<Item = (Name, Violation)>) -> BTreeSet<String> {
    violations.into_iter().map(|violations| format!("{violations:?}")).collect()
}

fn run_checker(history: &[Event]) -> Vec<BTreeSet<String>> {
    let mut checker = Checker::default();
    let per_event = history.iter().map(|event| {
        checker.handle(at_ms(0), event.clone());
        let verdicts = std::iter::from_fn(|| checker.poll_verdict());
        sorted(verdicts.map(|verdict| (verdict.region, verdict.breach)))
    });
    per_event.collect()
}

fn run_reference(history: &[Event]) -> Vec<BTreeSet<String>> {
    (0..history.len()).map(|at| sorted(Reference(&history[..at]).violations(&history[at]))).collect()
}

#[test]
fn checker_matches_reference_on_random_histories() {
    for seed in 0..2_000 {
        let whole = history(seed);
        if run_checker(&whole) != run_reference(&whole) {
            let short = shrink(whole, |history| run_checker(history) != run_reference(history));
            panic!("{short:#?}\nchecker: {:?}\nreference: {:?}", run_checker(&short), run_reference(&short));
        }
    }
}

fn two_members() -> Checker {
    let mut checker = Checker::default();
    for event in [
        Event::Started(node(1)),
        Event::Started(node(2)),
        Event::Linked(link(1, 2)),
        Event::Linked(link(2, 1)),
        Event::Linked(link(1, 1)),
        Event::Linked(link(2, 2)),
    ] {
        checker.handle(at_ms(0), event);
    }
    assert_eq!(checker.poll_verdict(), None);
    checker
}

#[test]
fn goal_is_reached_only_after_the_settle_time() {
    let mut checker = two_members();
    let second = Duration::from_secs(1);
    checker.expect(at_ms(100), LivenessGoal::Start, name("R"), second);
    assert_eq!(checker.poll_timeout(), Some(at_ms(600)));
    checker.handle(at_ms(200), Event::Unlinked(link(2, 2)));
    assert_eq!(checker.poll_timeout(), Some(at_ms(1_100)));
    // The conditions are met just before the deadline, but must still hold for the settle time.
    checker.handle(at_ms(1_099), Event::Linked(link(2, 2)));
    checker.handle_timeout(at_ms(1_100));
    assert!(checker.expects());
    checker.handle_timeout(at_ms(1_599));
    assert!(!checker.expects());
    assert_eq!(checker.poll_timeout(), None);
    assert_eq!(checker.poll_verdict(), None);
}

#[test]
fn missed_goal_lists_unmet_conditions() {
    let late = |goal, events: &[Event], unmet: &[UnmetCondition]| {
        let mut checker = two_members();
        checker.expect(at_ms(0), goal, name("R"), Duration::from_secs(1));
        events.iter().for_each(|event| checker.handle(at_ms(1), event.clone()));

        checker.handle_timeout(at_ms(999));
        assert!(checker.expects());

        checker.handle_timeout(at_ms(1_000));
        let violation = Violation::Late(goal, unmet.into());
        assert!(!violation.nodes().is_empty());
        assert_eq!(checker.poll_verdict().map(|verdict| verdict.breach), Some(violation));
        assert!(!checker.expects());
    };

    late(
        LivenessGoal::Start,
        &[Event::Started(node(3))],
        &[
            UnmetCondition::Missing(node(1), node(3)),
            UnmetCondition::Missing(node(2), node(3)),
            UnmetCondition::Out(node(3)),
        ],
    );
    late(LivenessGoal::Recovery, &[Event::Ended(node(1))], &[UnmetCondition::Off(node(1))]);
    late(LivenessGoal::Dead(node(1)), &[Event::Ended(node(1))], &[UnmetCondition::Left(node(2), node(1))]);
    let leaves = [Event::Ended(node(1)), Event::Unlinked(link(2, 2))];
    late(LivenessGoal::Survivors(node(1)), &leaves, &[UnmetCondition::Out(node(2))]);
}

#[test]
fn single_survivor_satisfies_the_goal() {
    let mut checker = two_members();
    checker.handle(at_ms(0), Event::Ended(node(1)));
    checker.expect(at_ms(0), LivenessGoal::Survivors(node(1)), name("R"), Duration::from_secs(1));
    checker.handle_timeout(at_ms(500));
    assert!(!checker.expects());
    assert_eq!(checker.poll_verdict(), None);
}

#[test]
fn cpu_starvation_extends_the_deadline() {
    let mut checker = two_members();
    checker.handle(at_ms(0), Event::Unlinked(link(2, 2)));
    checker.expect(at_ms(0), LivenessGoal::Recovery, name("R"), Duration::from_secs(1));
    checker.delay(Duration::from_secs(4));
    checker.handle_timeout(at_ms(4_999));
    assert!(checker.expects());
    assert_eq!(checker.poll_verdict(), None);
    checker.handle(at_ms(4_999), Event::Linked(link(2, 2)));
    checker.handle_timeout(at_ms(5_499));
    assert_eq!((checker.expects(), checker.reached()), (false, Some(at_ms(4_999))));
    assert_eq!(checker.poll_verdict(), None);
}

#[test]
fn observation_gap_causes_no_violation() {
    let mut checker = two_members();
    checker.handle(at_ms(0), Event::Ended(node(2)));
    checker.handle(at_ms(0), Event::Started(node(2)));
    // While the nodes could not be observed, node 1 recreated its link for node 2, and node 2 joined.
    let all = |nodes: &[u8]| nodes.iter().map(|of| (name("R"), node(*of))).collect();
    checker.handle(at_ms(1), Event::Found(node(1), all(&[1, 2])));
    checker.handle(at_ms(1), Event::Found(node(2), all(&[1, 2])));
    assert_eq!((checker.poll_verdict(), checker.members(&name("R")).len()), (None, 2));
    checker.handle(at_ms(2), Event::Unlinked(link(1, 2)));
    let verdict = checker.poll_verdict().unwrap();
    assert_eq!((verdict.breach.rule(), verdict.breach.by()), (StackRule::LiveEviction, Some(node(1))));
    checker.handle(at_ms(3), Event::Found(node(2), all(&[])));
    assert!(checker.is_in(node(1)));
    assert!(!checker.is_in(node(2)));
}

/// Returns a checker in which nodes 1 and 2 of three are members of region A, and all are members of R.
fn checker_with_second_region() -> Checker {
    let mut checker = Checker::default();
    for on in 1..=3 {
        checker.handle(at_ms(0), Event::Started(node(on)));
    }
    for (region, nodes) in [("R", 3), ("A", 2)] {
        let pairs = (1..=nodes).flat_map(|on| (1..=nodes).map(move |of| (on, of)));
        for (on, of) in pairs.clone().filter(|(on, of)| on != of).chain(pairs.filter(|(on, of)| on == of)) {
            checker.handle(at_ms(0), Event::Linked(Link { region: name(region), ..link(on, of) }));
        }
    }
    checker
}

/// The region and the unmet conditions if the goal is missed after `events`.
fn missed(
    mut checker: Checker,
    goal: LivenessGoal,
    members_of_a: Option<&[u8]>,
    events: Vec<Event>,
) -> Option<(Name, Vec<UnmetCondition>)> {
    let exactly =
        |nodes: &[u8]| (name("A"), RequiredMembers::Exactly(nodes.iter().map(|num| node(*num)).collect()));
    let required = [(name("R"), RequiredMembers::All)].into_iter().chain(members_of_a.map(exactly));
    checker.expect_everywhere(at_ms(0), goal, required.collect(), Duration::from_secs(1));
    for event in events {
        checker.handle(at_ms(1), event);
    }
    checker.handle_timeout(at_ms(2_000));

    assert!(!checker.expects());
    match checker.poll_verdict()? {
        Verdict { region, breach: Violation::Late(_, unmet), .. } => Some((region, unmet)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn goals_cover_every_region() {
    use LivenessGoal::{Dead, Recovery};
    let unlink_in_a = |on, of| Event::Unlinked(Link { region: name("A"), ..link(on, of) });
    let left_in_a = |on, of| Some((name("A"), vec![UnmetCondition::Left(node(on), node(of))]));

    let death = vec![Event::Ended(node(2)), Event::Unlinked(link(1, 2)), Event::Unlinked(link(3, 2))];
    assert_eq!(missed(checker_with_second_region(), Dead(node(2)), None, death.clone()), left_in_a(1, 2));
    let handled = [death, vec![unlink_in_a(1, 2)]].concat();
    assert_eq!(missed(checker_with_second_region(), Dead(node(2)), None, handled), None);

    let mut has_left = checker_with_second_region();
    has_left.handle(at_ms(0), unlink_in_a(2, 2));
    assert_eq!(missed(has_left, Recovery, None, Vec::new()), left_in_a(1, 2));
    // A stack that manages a region itself may begin another leave at any time.
    assert_eq!(missed(checker_with_second_region(), Recovery, None, vec![unlink_in_a(2, 2)]), None);

    assert_eq!(missed(checker_with_second_region(), Recovery, Some(&[1, 2]), Vec::new()), None);
    assert_eq!(
        missed(checker_with_second_region(), Recovery, Some(&[1]), vec![unlink_in_a(2, 2)]),
        left_in_a(1, 2)
    );
    let (_, unmet) = missed(checker_with_second_region(), Recovery, Some(&[1, 2, 3]), Vec::new()).unwrap();
    assert!(unmet.contains(&UnmetCondition::Out(node(3))), "{unmet:?}");
}

#[test]
fn a_mounted_node_is_a_writer_without_its_own_link() {
    let evictions = |mounted: u8, then: &dyn Fn(&mut Checker), removal: Link| {
        let mut checker = checker_with_second_region();
        checker.mount(node(mounted), name("R"));
        checker.handle(at_ms(0), Event::Unlinked(link(2, 2)));
        then(&mut checker);
        checker.handle(at_ms(0), Event::Unlinked(removal));
        std::iter::from_fn(|| checker.poll_verdict()).map(|verdict| verdict.breach).collect::<Vec<_>>()
    };

    assert_eq!(evictions(2, &|_| {}, link(1, 2)), [Violation::LiveEviction { by: node(1), of: node(2) }]);
    assert_eq!(evictions(2, &|_| {}, link(2, 1)), [Violation::LiveEviction { by: node(2), of: node(1) }]);
    assert_eq!(evictions(3, &|_| {}, link(1, 2)), []);
    assert_eq!(evictions(2, &|checker| checker.unmount(node(2), &name("R")), link(1, 2)), []);
    assert_eq!(evictions(2, &|checker| checker.handle(at_ms(0), Event::Ended(node(2))), link(1, 2)), []);
}
