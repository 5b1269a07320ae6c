use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::*;
use crate::net::{Endpoint, NetEvent};
use crate::nodeman::Address;
use crate::testing::{Harness, at_ms, name, node};
use crate::{ConnectionId, Input};

fn unknown_node_record(port: u16) -> Note {
    Note::Net(NetNote::Rejected(RejectReason::Unknown { from: Address([10, 9, 0, 99]), port }))
}

/// Submits one log record for each time in `lines`, and runs the limiter until `end`. All times are in
/// milliseconds. Returns the logged lines with their times, and the limiter.
fn run(lines: impl IntoIterator<Item = u64>, end: u64) -> (Vec<(u64, String)>, RateLimiter) {
    let mut limiter = RateLimiter::default();
    let mut logged = Vec::new();
    let due = |limiter: &mut RateLimiter, now: u64, logged: &mut Vec<(u64, String)>| {
        while let Some(next) = limiter.next_timeout().filter(|next| *next <= at_ms(now)) {
            let ms = u64::try_from(next.since_start().as_millis()).unwrap();
            logged.extend(limiter.take_due(next).into_iter().map(|note| (ms, note.to_string())));
        }
    };
    for (port, ms) in lines.into_iter().enumerate() {
        due(&mut limiter, ms, &mut logged);
        let passed = limiter.filter(at_ms(ms), unknown_node_record(u16::try_from(port).unwrap()));
        logged.extend(passed.map(|note| (ms, note.to_string())));
    }
    due(&mut limiter, end, &mut logged);
    (logged, limiter)
}

#[test]
fn kernel_reconnect_rate_is_not_limited() {
    let (logged, limiter) = run((0..600).map(|attempt| attempt * 1020), 700_000);
    assert_eq!((logged.len(), limiter.next_timeout()), (600, None));
}

#[test]
fn flood_logs_first_messages_then_summaries() {
    // A thousand lines in each second, for a minute.
    let (logged, limiter) = run(0..60_000, 100_000);
    for (port, (ms, line)) in logged[..20].iter().enumerate() {
        assert_eq!(*ms, port as u64);
        assert_eq!(*line, alloc::format!("o2net: Attempt to connect from unknown node at 10.9.0.99:{port}"));
    }

    let (times, lines): (Vec<_>, Vec<_>) = logged[20..].iter().cloned().unzip();
    assert_eq!(times, [10_000, 20_000, 30_000, 40_000, 50_000, 60_000]);
    assert_eq!(
        lines[0],
        "suppressed 9980 similar messages in 10 s; the last was: o2net: Attempt to connect from unknown node at \
         10.9.0.99:9999"
    );
    let count = |line: &String| line.split(' ').nth(1).and_then(|count| count.parse::<usize>().ok());
    assert_eq!(lines.iter().filter_map(count).sum::<usize>() + 20, 60_000);
    assert_eq!(limiter.next_timeout(), None, "no timer remains after the flood");
}

#[test]
fn logging_resumes_after_a_flood() {
    let later = 60_000;
    let (logged, _) = run((0..100).chain([later, later + 1]), later + 2);
    assert_eq!(logged.len(), 20 + 1 + 2);
    // At a rate slightly above the limit, each window logs up to the limit.
    let (logged, _) = run((0..1000).map(|n| n * 400), 500_000);
    assert!(logged.len() < 1000 * 20 / 25 + 50, "{}", logged.len());
    assert!(logged.len() > 700, "{}", logged.len());
}

#[test]
fn counters_are_per_node_and_cause_and_expire() {
    let lost = |num: u8| {
        let name = name("n");
        let address = Address([10, 9, 0, num]);
        let num = node(num);
        Note::Net(NetNote::NotConnected(Endpoint { id: crate::ItemId(1), name, num, address, port: 7777 }))
    };
    let silent = Note::Net(NetNote::NotEstablished(node(3), WINDOW));
    let mut limiter = RateLimiter::default();
    for _ in 0..100 {
        assert!(limiter.filter(at_ms(0), silent.clone()).is_some(), "this record is not rate-limited");
    }
    for _ in 0..20 {
        assert!(limiter.filter(at_ms(0), unknown_node_record(1)).is_some());
        assert!(limiter.filter(at_ms(0), lost(1)).is_some());
        assert!(limiter.filter(at_ms(0), lost(2)).is_some());
    }
    assert!(limiter.filter(at_ms(9_999), lost(2)).is_none());
    assert!(limiter.filter(at_ms(9_999), unknown_node_record(2)).is_none());
    assert_eq!((limiter.counts.len(), limiter.take_due(at_ms(9_999)).len()), (3, 0));
    assert_eq!((limiter.take_due(at_ms(10_000)).len(), limiter.next_timeout()), (2, None));
    assert!(limiter.filter(at_ms(20_000), lost(9)).is_some());
    assert_eq!(limiter.counts.len(), 1);
}

#[test]
fn engine_logs_summary_on_its_timer() {
    let mut harness = Harness::user();
    harness.log.clear();
    for port in 0..100 {
        let connection = ConnectionId::Accepted(port.into());
        harness.input(Input::Net(NetEvent::Accepted { connection, from: Address([10, 9, 0, 99]), port }));
    }
    assert_eq!(harness.log_records().len(), 20);
    assert_eq!(harness.engine.poll_timeout(), Some(Instant::at(harness.mono).after(WINDOW)));
    harness.wait(9_999);
    assert_eq!(harness.log_records().len(), 20);
    harness.wait(1);
    let line = harness.log_records().last().map(ToString::to_string);
    assert!(line.is_some_and(|line| line.starts_with("suppressed 80 similar messages in 10 s")));
    assert_eq!((harness.log_records().len(), harness.engine.poll_timeout()), (21, None));
}

/// When the storage hangs, all nodes of a large cluster ask for more time in all regions. That must not count
/// as a flood.
#[test]
fn negotiation_by_many_nodes_in_many_regions_is_not_limited() {
    let ask = |from: u8, region: u8, said: u8| {
        let region = Name::new(&[b'a' + region]).unwrap();
        let from = node(from);
        Note::Disk { region, device: "vda".into(), note: DiskNote::ExtensionRequested { said, from } }
    };
    let mut limiter = RateLimiter::default();
    for node in 0..255 {
        assert!((0..32).all(|region| limiter.filter(at_ms(0), ask(node, region, node)).is_some()));
    }
    // The limit applies per sending node. A node cannot evade the limit by varying the node number in the
    // payload.
    let logged = (0..200).filter(|node| limiter.filter(at_ms(1), ask(3, 0, *node)).is_some()).count();
    assert_eq!(logged, 19);
}
