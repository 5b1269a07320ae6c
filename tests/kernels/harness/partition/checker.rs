//! Checks the history of a partition scenario against the scenario's expectations.

use std::collections::BTreeSet;

use super::spec::{DECISION_WINDOW, Expect, Scenario, Since, Step};
use super::{History, NodeExit, Syn};

/// How many seconds earlier an event may occur than it did on real kernels. A tolerance is needed because the
/// timestamps come from two clocks and from polling the disk.
const EARLY_TOLERANCE: f64 = 0.5;
/// How many seconds late an event may be on a loaded host, in addition to the measured disk delays.
const LATE_TOLERANCE: f64 = 4.0;
/// Range of seconds from a node's last heartbeat until it is declared dead.
const DEAD_WINDOW: (f64, f64) = (14.0, 16.2);
/// How far the count of a repeating event may be outside its expected range. A run may have one heartbeat or
/// timer expiry more or fewer than the run on real kernels.
const COUNT_TOLERANCE: usize = 1;

/// Prefixes of the log lines that report a quorum decision.
const NOT_FENCING: &str = "not fencing this node";
const FENCING: &str = "fencing this node because";

/// The result of checking one expectation.
#[derive(Clone, Debug)]
pub(crate) struct Verdict {
    /// A description of the expectation.
    pub what: String,
    /// The behavior recorded on kernels.
    pub kernel: String,
    /// The behavior observed in this run.
    pub observed: String,
    pub passed: bool,
}

/// Checks all expectations of a scenario, and checks which nodes exited.
pub(crate) fn check(scenario: &Scenario, history: &History) -> Vec<Verdict> {
    let mut verdicts: Vec<_> =
        scenario.expect.iter().flat_map(|expect| check_expectation(scenario, expect, history)).collect();
    verdicts.push(check_exits(scenario, history));
    verdicts
}

/// Checks that exactly the expected nodes exited, each in the expected way.
fn check_exits(scenario: &Scenario, history: &History) -> Verdict {
    let fenced = scenario.expect.iter().filter_map(|expect| match expect {
        Expect::Fence { nodes, .. } => Some(nodes.iter().map(|node| (*node, NodeExit::Fenced))),
        _ => None,
    });
    let killed = scenario.steps.iter().filter_map(|(_, step)| match step {
        Step::Kill(node) => Some((*node, NodeExit::Killed)),
        _ => None,
    });
    let mut expected: Vec<_> = fenced.flatten().chain(killed).collect();
    expected.sort_by_key(|(node, _)| *node);
    let mut observed: Vec<_> = history.exits.iter().map(|(_, node, exit)| (*node, exit.clone())).collect();
    observed.sort_by_key(|(node, _)| *node);
    Verdict {
        what: "node exits".into(),
        kernel: format!("{expected:?}"),
        observed: format!("{observed:?}"),
        passed: observed == expected,
    }
}

/// Returns one verdict for each node that the expectation applies to.
fn check_expectation(scenario: &Scenario, expect: &Expect, history: &History) -> Vec<Verdict> {
    match *expect {
        Expect::Survives(nodes, text) => {
            let one = |node: &u8| {
                let found = times_of(&history.lines, *node, text);
                let what = format!("{node}: {text}");
                let verdict = check_timing(history, &found, &what, (Since::Begin, DECISION_WINDOW, (1, 1)));
                allow_delayed_decision(verdict, history, *node, NOT_FENCING, DECISION_WINDOW)
            };
            nodes.iter().map(one).collect()
        }
        Expect::Fence { nodes, why, since, window } => {
            let one = |node: &u8| {
                let found = times_of(&history.lines, *node, why);
                let what = format!("{node} fences: {why}");
                let since = if since == Since::OwnBlock { Since::Block(*node) } else { since };
                let verdict = check_timing(history, &found, &what, (since, window, (1, 1)));
                if why.starts_with(FENCING) {
                    allow_delayed_decision(verdict, history, *node, FENCING, window)
                } else {
                    verdict
                }
            };
            nodes.iter().map(one).collect()
        }
        Expect::Down(nodes, peers) => {
            let pairs = nodes.iter().flat_map(|node| peers.iter().map(move |peer| (*node, *peer)));
            pairs.map(|(node, peer)| check_down(history, node, peer)).collect()
        }
        Expect::Members(nodes) => {
            let others = |own: u8| nodes.iter().copied().filter(|node| *node != own).collect::<Vec<_>>();
            let one = |node: &u8| check_node_lists(history, *node, nodes, &others(*node));
            nodes.iter().map(one).collect()
        }
        Expect::Line { node, text, since, window, count } => {
            let found = times_of(&history.lines, node, text);
            vec![check_timing(history, &found, &format!("{node}: {text}"), (since, window, count))]
        }
        Expect::Event { node, text, since, window, count } => {
            let what = format!("{node}: the consumer receives: {text}");
            if !history.holders.contains(&node) {
                return vec![Verdict { what, kernel: "-".into(), observed: "not held".into(), passed: true }];
            }
            let found = times_of(&history.notifications, node, text);
            vec![check_timing(history, &found, &what, (since, window, count))]
        }
        Expect::Order { node, texts } => vec![check_order(history, node, texts)],
        Expect::Messages { round, count } => vec![check_messages(history, round, count)],
        Expect::Never { nodes, text } => vec![check_never_logged(history, nodes, text)],
        Expect::Lists { node, live, connected } => vec![check_node_lists(history, node, live, connected)],
        Expect::NoSyn => vec![check_no_syn(history)],
        Expect::Attempts { to, count } => vec![check_attempts(scenario, history, to, count)],
    }
}

fn check_order(history: &History, node: u8, texts: &[&str]) -> Verdict {
    let mut rest = texts.iter().peekable();
    for (_, of, line) in lines_since_start(history) {
        if *of == node && rest.peek().is_some_and(|text| contains(line, text)) {
            rest.next();
        }
    }

    let missing = rest.next();
    Verdict {
        what: format!("{node} in this order: {}", texts.join("; ")),
        kernel: "all".into(),
        observed: missing.map_or("all".into(), |text| format!("missing or too early: {text}")),
        passed: missing.is_none(),
    }
}

fn check_never_logged(history: &History, nodes: &[u8], text: &str) -> Verdict {
    // Use a plain substring search, so that the forbidden text `fencing this node` also matches `not
    // fencing this node`. This module's `contains` function would ignore that match.
    let found = lines_since_start(history)
        .filter(|(_, node, line)| nodes.contains(node) && line.contains(text))
        .map(|(at, node, line)| format!("{at:.2} {node}: {line}"));
    let found: Vec<_> = found.collect();
    Verdict {
        what: format!("{nodes:?} never: {text}"),
        kernel: "never".into(),
        passed: found.is_empty(),
        observed: found.first().cloned().unwrap_or_else(|| "never".into()),
    }
}

fn check_no_syn(history: &History) -> Verdict {
    // Ignore SYNs sent to a daemon that has exited. The exit closes the daemon's connections, so its
    // peers try to reconnect. `NoSyn` describes kernels, and a dead kernel leaves its connections
    // open.
    let gone = |syn: &&Syn| {
        history.exits.iter().any(|(at, node, _)| {
            *node == syn.to && *at < syn.at + EARLY_TOLERANCE && history.daemons.contains(node)
        })
    };
    let found = history.syns.iter().filter(|syn| syn.at > 0.0 && !gone(syn)).count();

    Verdict {
        what: "new TCP connections are tried".into(),
        kernel: "none".into(),
        observed: if found == 0 { "none".into() } else { found.to_string() },
        passed: found == 0,
    }
}

fn check_attempts(scenario: &Scenario, history: &History, to: u8, count: (usize, usize)) -> Verdict {
    let opened = scenario.steps.iter().find(|(_, step)| matches!(step, Step::Open(node) if *node == to));
    let until = opened.map_or(scenario.until, |(at, _)| *at);
    let found = history.syns.iter().filter(|syn| syn.to == to && !syn.delivered && syn.at < until);
    let found = found.map(|syn| syn.port).collect::<BTreeSet<_>>().len();

    Verdict {
        what: format!("attempts to connect to {to} while it is closed"),
        kernel: format!("{} to {}", count.0, count.1),
        observed: found.to_string(),
        passed: count_in_range(found, count),
    }
}

fn check_down(history: &History, node: u8, peer: u8) -> Verdict {
    let found = times_of(&history.lines, node, &format!("o2quo_hb_down node {peer}, "));
    let lost = times_of(&history.lines, node, &format!("No longer connected to @{peer}")).len();
    let what = format!("{node}: {peer} is down");
    let mut down = check_timing(history, &found, &what, (Since::Block(peer), DEAD_WINDOW, (1, 1)));
    if lost != 1 {
        down.observed = format!("{}, {lost} times no longer connected", down.observed);
        down.passed = false;
    }
    down
}

fn check_node_lists(history: &History, node: u8, live: &[u8], connected: &[u8]) -> Verdict {
    let found = history.node_lists.iter().find(|(number, ..)| *number == node);
    let observed = found.map_or("gone".into(), |(_, live, connected)| format!("{live:?} {connected:?}"));
    let kernel = format!("{live:?} {connected:?}");
    let passed = observed == kernel;
    Verdict { what: format!("{node} at the end: alive, connected"), kernel, observed, passed }
}

/// Checks that the captured o2net messages consist only of repetitions of the sequence `round`.
fn check_messages(history: &History, round: &[(u8, u8, &str)], count: (usize, usize)) -> Verdict {
    let observed = || history.messages.iter().filter(|(at, ..)| *at >= 0.0);
    let mismatch = observed().zip(round.iter().cycle()).find(|((_, from, to, bytes), expected)| {
        (*from, *to, bytes.as_str()) != (expected.0, expected.1, expected.2.replace(' ', "").as_str())
    });
    let rounds = observed().count() as f64 / round.len() as f64;
    Verdict {
        what: "messages on the wire, byte by byte".into(),
        kernel: format!("{} to {} rounds of {}", count.0, count.1, round.len()),
        observed: mismatch.map_or_else(|| format!("{rounds} rounds"), |(found, _)| format!("{found:?}")),
        passed: mismatch.is_none() && (count.0..=count.1).contains(&(rounds.ceil() as usize)),
    }
}

/// Turns a failed verdict into a pass if the exit of a daemon explains the late quorum decision.
///
/// When a daemon exits, its connections close immediately, whereas a dead kernel just goes silent. A node
/// that was still connected to the daemon sets a quorum hold, and decides only after the heartbeat has
/// declared the daemon down.
fn allow_delayed_decision(
    verdict: Verdict,
    history: &History,
    node: u8,
    decision: &str,
    window: (f64, f64),
) -> Verdict {
    if verdict.passed {
        return verdict;
    }

    let limit = window.1 + LATE_TOLERANCE + history.disk_delay(0.0, window.1 + LATE_TOLERANCE);
    let decided = times_of(&history.lines, node, decision);
    let exited =
        history.exits.iter().filter(|(at, exited, _)| *at < limit && history.daemons.contains(exited));
    let mut until = exited.filter_map(|(_, exited, _)| {
        let at =
            |what: &str| times_of(&history.lines, node, &format!("{what} node {exited}, ")).first().copied();
        (at("o2quo_set_hold")? < limit).then_some((*exited, at("o2quo_hb_down")?))
    });

    match (until.next(), decided.as_slice()) {
        (Some((by, down)), [at])
            if (down - EARLY_TOLERANCE..=down + LATE_TOLERANCE + history.disk_delay(down, *at))
                .contains(at) =>
        {
            Verdict { observed: format!("{at:.2}, held up until {by} was down"), passed: true, ..verdict }
        }
        _ => verdict,
    }
}

fn lines_since_start(history: &History) -> impl Iterator<Item = &(f64, u8, String)> {
    history.lines.iter().filter(|(at, ..)| *at >= 0.0)
}

fn times_of(lines: &[(f64, u8, String)], node: u8, text: &str) -> Vec<f64> {
    let found = lines.iter().filter(|(at, of, line)| *at >= 0.0 && *of == node && contains(line, text));
    found.map(|(at, ..)| *at).collect()
}

/// Checks the occurrences of an event, whose times are in `found`. The first occurrence must be within
/// `window`, measured from `since`. `times` is the minimum and the maximum number of occurrences.
fn check_timing(
    history: &History,
    found: &[f64],
    what: &str,
    (since, window, times): (Since, (f64, f64), (usize, usize)),
) -> Verdict {
    let from = |at: f64| match since {
        Since::Begin | Since::OwnBlock => Some(0.0),
        Since::Block(of) => {
            let blocks = history.blocks.iter().filter(|(written, node)| *node == of && *written < at);
            blocks.map(|(written, _)| *written).next_back()
        }
    };

    let since = match since {
        Since::Begin | Since::OwnBlock => String::new(),
        Since::Block(of) => format!(" after the last block of {of}"),
    };
    let count = if times == (1, 1) { String::new() } else { format!(", {} to {} times", times.0, times.1) };
    let kernel = format!("{:.1} to {:.1}{since}{count}", window.0, window.1);

    let first = found.first().map(|at| (*at, from(*at)));
    let (text, in_time) = match first {
        None => ("not seen".into(), times.0 == 0),
        Some((at, None)) => (format!("at {at:.2}, no block before"), false),
        Some((at, Some(from))) => {
            let time = at - from;
            let is_once = times == (1, 1) && found.len() == 1;
            let counted = if is_once { String::new() } else { format!(", {} times", found.len()) };
            let late = LATE_TOLERANCE + history.disk_delay(from, at);
            let early = EARLY_TOLERANCE + history.read_delay(from);
            (format!("{time:.2}{counted}"), (window.0 - early..=window.1 + late).contains(&time))
        }
    };

    let exact = times.1 == 1;
    let count_ok =
        if exact { (times.0..=times.1).contains(&found.len()) } else { count_in_range(found.len(), times) };
    Verdict { what: what.into(), kernel, observed: text, passed: in_time && count_ok }
}

/// Whether a log line contains `text`, in which `@N` stands for node N. Ignores matches preceded by `not `,
/// so that `fencing this node` does not match `not fencing this node`. Also ignores the daemon's final lines,
/// which repeat the reason for fencing.
fn contains(line: &str, text: &str) -> bool {
    let name = |text: String, node: u8| {
        text.replace(&format!("@{node}"), &format!("node n{node} (num {node}) at 10.9.0.{node}:7777"))
    };
    let text = (1..=5).fold(text.to_owned(), name);
    line.match_indices(&text).any(|(at, _)| {
        let before = &line[..at];
        !before.ends_with("not ") && !before.contains("fenced: ") && !before.contains("very sorry ")
    })
}

fn count_in_range(found: usize, range: (usize, usize)) -> bool {
    (range.0.saturating_sub(COUNT_TOLERANCE)..=range.1 + COUNT_TOLERANCE).contains(&found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::partition::spec::scenario;

    fn history() -> History {
        let line = |at: f64, text: &str| (at, 1, text.to_owned());
        History {
            lines: vec![line(-1.0, "up"), line(4.0, "not fencing this node"), line(9.0, "up")],
            exits: vec![(5.0, 2, NodeExit::Fenced)],
            blocks: vec![(-0.5, 2), (1.5, 2), (8.0, 2), (1.0, 1)],
            node_lists: vec![(1, vec![1], vec![])],
            syns: vec![
                Syn { at: -3.0, port: 1, to: 1, delivered: true },
                Syn { at: 2.0, port: 2, to: 1, delivered: false },
                Syn { at: 3.0, port: 2, to: 1, delivered: false },
            ],
            messages: vec![(1.0, 1, 2, "fa55".into()), (2.0, 2, 1, "fa56".into())],
            holders: vec![1],
            daemons: vec![2],
            notifications: vec![(4.0, 1, "n2 down".into())],
            ..History::default()
        }
    }

    fn passed(expect: &[Expect]) -> Vec<bool> {
        let spec = scenario("", "").nodes(2).until(10.0).expect(expect.to_vec().leak());
        check(&spec, &history()).into_iter().map(|verdict| verdict.passed).collect()
    }

    /// Checks that each expectation passes or fails as its row says. Returns whether the exits were accepted.
    #[track_caller]
    fn assert_verdicts(rows: &[(Expect, bool)]) -> bool {
        let expectations: Vec<_> = rows.iter().map(|(expect, _)| *expect).collect();
        let mut verdicts = passed(&expectations);
        let exits_passed = verdicts.pop().expect("a verdict on the exits");

        assert_eq!(verdicts.len(), rows.len(), "the number of verdicts");
        for ((expect, passes), verdict) in rows.iter().zip(verdicts) {
            assert_eq!(verdict, *passes, "whether {expect:?} passes");
        }
        exits_passed
    }

    #[test]
    fn a_block_that_was_read_late_does_not_make_an_event_early() {
        for (previous_read, passes) in [(2.0, true), (2.98, false)] {
            let block_reads = vec![(previous_read, 3.0)];
            let history = History { blocks: vec![(3.0, 2)], block_reads, ..History::default() };
            let verdict = check_timing(&history, &[16.0], "", (Since::Block(2), DEAD_WINDOW, (1, 1)));
            assert_eq!(verdict.passed, passes);
        }
    }

    #[test]
    fn late_early_missing_or_extra_events_fail() {
        let line = |text, since, window, count| Expect::Line { node: 1, text, since, window, count };

        let exits_passed = assert_verdicts(&[
            (line("up", Since::Begin, (9.2, 9.3), (1, 1)), true),
            (line("up", Since::Block(2), (1.0, 1.0), (1, 1)), true),
            (line("up", Since::Begin, (9.6, 9.7), (1, 1)), false),
            (line("up", Since::Begin, (4.0, 4.9), (1, 1)), false),
            (line("up", Since::Begin, (9.0, 9.0), (3, 4)), false),
            (line("down", Since::Begin, (0.0, 9.0), (1, 1)), false),
            (line("fencing this node", Since::Begin, (4.0, 4.0), (1, 1)), false),
            (line("not fencing", Since::Begin, (4.0, 4.0), (1, 1)), true),
            (Expect::Fence { nodes: &[2], why: "x", since: Since::Begin, window: (0.0, 9.0) }, false),
            (Expect::Lists { node: 1, live: &[1], connected: &[2] }, false),
            (Expect::Lists { node: 2, live: &[1], connected: &[] }, false),
            (Expect::NoSyn, false),
            (Expect::Attempts { to: 1, count: (2, 2) }, true),
            (Expect::Attempts { to: 1, count: (3, 3) }, false),
        ]);
        assert!(exits_passed, "the expected self-fence of node 2 was rejected");
    }

    #[test]
    fn notifications_messages_and_ordering_are_checked() {
        let notified =
            |node, window, count| Expect::Event { node, text: "n2 down", since: Since::Begin, window, count };

        assert_verdicts(&[
            (notified(1, (4.0, 4.0), (1, 1)), true),
            (notified(1, (5.0, 5.0), (1, 1)), false),
            (notified(1, (4.0, 4.0), (3, 3)), false),
            (notified(2, (5.0, 5.0), (1, 1)), true),
            (Expect::Order { node: 1, texts: &["not fencing", "up"] }, true),
            (Expect::Order { node: 1, texts: &["up", "not fencing"] }, false),
            (Expect::Messages { round: &[(1, 2, "fa 55"), (2, 1, "fa56")], count: (1, 1) }, true),
            (Expect::Messages { round: &[(1, 2, "fa55"), (2, 1, "fa56")], count: (2, 2) }, false),
            (Expect::Messages { round: &[(1, 2, "fa55")], count: (2, 2) }, false),
            (Expect::Down(&[1], &[2]), false),
        ]);
    }

    #[test]
    fn a_daemon_exit_may_delay_a_quorum_decision() {
        let line = |at: f64, text: &str| (at, 1, text.to_owned());
        let history = |daemons: &[u8], decided: f64| History {
            lines: vec![
                line(5.5, "o2quo_set_hold node 2, 1 total"),
                line(19.0, "o2quo_hb_down node 2, 1 total"),
                line(decided, "fencing this node because of 1"),
            ],
            exits: vec![(5.0, 2, NodeExit::Fenced), (decided, 1, NodeExit::Fenced)],
            daemons: daemons.to_vec(),
            ..History::default()
        };
        let why = "fencing this node because of 2";
        let fence = Expect::Fence { nodes: &[1], why, since: Since::Begin, window: (4.0, 5.0) };
        let spec = scenario("", "").nodes(2).until(40.0).expect(vec![fence].leak());
        for (daemons, decided, passes) in [(&[2][..], 19.0, true), (&[2], 30.0, false), (&[], 19.0, false)] {
            assert_eq!(check(&spec, &history(daemons, decided))[0].passed, passes, "{decided}");
        }
    }

    #[test]
    fn disk_latency_extends_the_time_window() {
        let up = |window| Expect::Line { node: 1, text: "up", since: Since::Begin, window, count: (1, 1) };
        let spec = scenario("", "").nodes(2).until(10.0).expect(vec![up((0.0, 4.5)), up((0.0, 3.0))].leak());
        let verdicts = |writes: &[(f64, f64)]| {
            let history = History { writes: writes.to_vec(), ..history() };
            [0, 1].map(|at| check(&spec, &history)[at].passed)
        };
        assert_eq!(verdicts(&[(1.0, 1.2), (8.9, 12.0)]), [false, false]);
        assert_eq!(verdicts(&[(1.0, 1.2), (5.0, 5.4)]), [true, false]);
    }

    #[test]
    fn an_unexpected_exit_fails() {
        assert_eq!(passed(&[Expect::Never { nodes: &[1], text: "fencing it" }]), [true, false]);
    }
}
