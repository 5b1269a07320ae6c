//! Tests of the fast clock. Some tests wait for hours on that clock, so they finish only if time is skipped.

use std::sync::mpsc::channel;
use std::thread;

use super::*;

const HOUR: Duration = Duration::from_secs(3600);
/// How long each attempt to skip time lasts.
const ATTEMPT: Duration = Duration::from_millis(30);

fn skips(clock: &FastClock) -> bool {
    let before = clock.skipped();
    clock.sleep(ATTEMPT);
    clock.skipped() > before
}

/// Asserts that the clock skips time. Retries, because on a busy host an attempt can end before the clock has
/// had a chance to skip.
fn assert_skips(clock: &FastClock) {
    uo2cb_test_support::poll::until("the clock skips", || skips(clock));
}

fn idle_node(clock: &FastClock, host: u8, flows: &[Flow]) -> Participant {
    let node = Participant::join_as_node(clock).unwrap();
    assert!(node.set_flows(Some([10, 0, 0, host].into()), flows));
    node.publish(false, None);
    node
}

fn flow(from: u8, to: u8, sent: u32, received: u32) -> Flow {
    let end = |host| std::net::SocketAddrV4::new([10, 0, 0, host].into(), 7777);
    Flow { local: end(from), peer: end(to), sent, received, connecting: false }
}

#[test]
fn timers_of_several_participants_expire_in_order_and_on_time() {
    let clock = FastClock::new().unwrap();
    let start = since_boot(Some(&clock));
    let (fired, order) = channel();
    let timers = [3, 5].map(|period| (period, Participant::join(&clock).unwrap()));

    thread::scope(|scope| {
        for (period, timer) in &timers {
            let mut hours = *period;
            let fired = fired.clone();
            let clock = &clock;
            timer.publish(false, Some(start + HOUR * hours));
            scope.spawn(move || {
                timer.run_timer(|| {
                    let elapsed = since_boot(Some(clock)) - start;
                    fired.send((hours, elapsed.as_secs() / 3600)).unwrap();
                    hours += period;
                    timer.publish(false, Some(start + HOUR * hours));
                });
            });
        }

        clock.sleep(HOUR * 11);
        for (_, timer) in &timers {
            timer.leave();
        }
    });

    assert_eq!(Vec::from_iter(order.try_iter()), [(3, 3), (5, 5), (6, 6), (9, 9), (10, 10)]);
}

#[test]
fn work_in_progress_and_overdue_deadlines_prevent_skipping() {
    let clock = FastClock::new().unwrap();
    let participant = Participant::join(&clock).unwrap();
    assert!(!skips(&clock), "a new participant is busy");

    participant.publish(false, Some(since_boot(Some(&clock))));
    assert!(!skips(&clock), "the deadline has not been handled");

    participant.publish(false, None);
    assert_skips(&clock);

    let waiter = Waiter::new(Some(&clock));
    assert!(!skips(&clock), "another waiter is evaluating its condition");

    drop(waiter);
    participant.set_busy();
    participant.leave();
    assert_skips(&clock);
}

#[test]
fn data_in_flight_prevents_skipping_unless_the_network_holds_it_back() {
    let clock = FastClock::new().unwrap();
    let _one = idle_node(&clock, 1, &[flow(1, 2, 24, 0)]);
    let two = idle_node(&clock, 2, &[flow(2, 1, 0, 0)]);
    assert!(!skips(&clock), "24 bytes are in flight");

    for (from, to) in [(1, 2), (2, 1)] {
        clock.set_partitioned(from, to, true);
        assert_skips(&clock);
        clock.set_partitioned(from, to, false);
        assert!(!skips(&clock), "TCP has not caught up");
    }

    clock.set_delayed(1, 2, Some(23));
    assert!(!skips(&clock), "one byte is not in the switch");
    clock.set_delayed(1, 2, Some(24));
    assert_skips(&clock);

    clock.set_delayed(1, 2, None);
    assert!(two.set_flows(Some([10, 0, 0, 2].into()), &[]));
    assert!(!skips(&clock), "node 1 has not seen the close");

    assert!(two.set_flows(Some([10, 0, 0, 2].into()), &[flow(2, 1, 0, 24)]));
    assert_skips(&clock);

    drop(two);
    assert_skips(&clock);
}

#[test]
fn a_supervised_node_prevents_skipping_while_it_is_missing_but_not_while_it_is_paused() {
    let clock = FastClock::new().unwrap();
    clock.supervise(1, Some(std::process::id()), false);
    assert!(!skips(&clock), "the node is starting");

    let node = idle_node(&clock, 1, &[]);
    assert_skips(&clock);

    node.set_busy();
    clock.supervise(1, Some(std::process::id()), true);
    assert_skips(&clock);

    clock.supervise(1, Some(std::process::id()), false);
    drop(node);
    assert!(!skips(&clock), "the supervisor has not noticed the exit");

    clock.supervise(1, None, false);
    assert_skips(&clock);
}

#[test]
fn concurrent_waiters_stop_at_the_earliest_end() {
    let clock = FastClock::new().unwrap();
    let start = clock.now();
    let waiters = [3, 1, 2].map(|hours| (hours, Waiter::new(Some(&clock))));

    thread::scope(|scope| {
        for (hours, mut waiter) in waiters {
            scope.spawn(move || {
                waiter.sleep(HOUR * hours);
                assert_eq!((waiter.now() - start).as_secs() / 3600, hours.into());
            });
        }
    });
}

#[test]
fn a_file_is_shared_and_the_slot_of_a_killed_process_is_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("clock");
    assert!(FastClock::open_existing(&path).is_err());

    let one = FastClock::open(&path).unwrap();
    let other = FastClock::open(&path).unwrap();
    one.sleep(HOUR);
    assert_eq!(other.id(), one.id());
    assert_eq!(other.skipped(), one.skipped());

    let participant = Participant::join(&other).unwrap();
    assert!(!skips(&one), "the other clock's participant is busy");

    // Simulate a killed process: the kernel releases the lock, but the slot is left unchanged.
    uo2cb_sys::range_lock::unlock(&other.0.mapping.file, participant.index() as u64);
    std::mem::forget(participant);
    assert_skips(&one);
}

/// Version 0.4.0 writes these bytes.
#[test]
fn the_file_format_is_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("clock");
    let mut content =
        [&b"uo2cb clock 1\n\0\0"[..], &7_u64.to_ne_bytes(), &nanos(HOUR).to_ne_bytes()].concat();
    content.resize(3_146_880, 0);
    std::fs::write(&path, content).unwrap();

    assert_eq!(FastClock::open(&path).unwrap().skipped(), HOUR);
}

#[test]
fn a_copy_inherits_only_the_offset() {
    let dir = tempfile::tempdir().unwrap();
    let original = FastClock::open(dir.path().join("clock")).unwrap();
    original.sleep(Duration::from_secs(100));
    original.supervise(1, Some(1), false);
    original.set_partitioned(1, 2, true);

    std::fs::copy(dir.path().join("clock"), dir.path().join("copy")).unwrap();
    let copy = FastClock::open(dir.path().join("copy")).unwrap();
    assert_ne!(copy.id(), original.id());
    assert_eq!(copy.skipped(), original.skipped());
    assert!(!copy.is_supervised(1), "the copy inherited a supervised node");
    assert!(!copy.is_partitioned(1, 2), "the copy inherited a partition");
}

#[test]
fn restoring_an_earlier_copy_does_not_turn_the_clock_back() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("clock");
    let clock = FastClock::open(&path).unwrap();
    let earlier = std::fs::read(&path).unwrap();
    clock.sleep(Duration::from_secs(100));
    let skipped = clock.skipped();

    std::fs::write(&path, earlier).unwrap();
    let late_user = FastClock::open(&path).unwrap();
    assert_eq!(clock.skipped(), skipped);
    assert!(clock.damage().is_some(), "the first user missed the damage");
    assert!(late_user.damage().is_some(), "the late user missed the damage");
    assert!(!skips(&clock), "the first user still skips time");
    assert!(!skips(&late_user), "the late user skips time");
}

#[test]
fn other_files_are_rejected_and_left_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    for content in [&b"notes"[..], &[0; 4096], b"uo2cb clock 1\n\0\0truncated"] {
        std::fs::write(&path, content).unwrap();

        let error = FastClock::open(&path).unwrap_err().to_string();
        assert!(error.starts_with("not a clock file"), "{error}");
        assert_eq!(std::fs::read(&path).unwrap(), content);
    }

    FastClock::open("/dev/null").unwrap_err();
    FastClock::open(dir.path()).unwrap_err();
}
