use std::thread;
use std::time::Duration;

use uo2cb_test_support::poll::until;

use super::schedule::RequestFaults;
use super::*;
use crate::memory_disk::MemDisk;

fn faults_per_request(spec: &str, requests: &[(Op, u64)]) -> Vec<RequestFaults> {
    let mut schedule = FaultSchedule::new(spec.parse().unwrap());
    requests.iter().map(|&(op, seconds)| schedule.next(op, Duration::from_secs(seconds))).collect()
}

/// Returns the 1-based numbers of the requests that any fault affects.
fn affected_requests(spec: &str, requests: &[(Op, u64)]) -> Vec<usize> {
    let faults = faults_per_request(spec, requests);
    (1..=faults.len()).filter(|number| faults[number - 1] != RequestFaults::default()).collect()
}

const R: Op = Op::Read;
const W: Op = Op::Write;

#[test]
fn rules_count_only_requests_in_their_direction() {
    let alternating = [R, W, R, W, R, W, R, W].map(|op| (op, 0));
    for (spec, expected) in [
        ("eio@3", &[3][..]),
        ("eio=write@3", &[6]),
        ("eio=read@2..3", &[3, 5]),
        ("eio@7..", &[7, 8]),
        ("eio=7..", &[7, 8]),
        ("eio", &[1, 2, 3, 4, 5, 6, 7, 8]),
        ("lost@2", &[4]),
        ("lost=2", &[4]),
        ("lost=write@2", &[4]),
        ("torn=100@1", &[2]),
        ("stale@4", &[7]),
        ("hang=write", &[2, 4, 6, 8]),
        ("delay=1s@2", &[2]),
        ("delay=1@2", &[2]),
        ("delay=write:1s@2", &[4]),
        ("eio@100", &[]),
        ("eio@1, stale@4", &[1, 7]),
    ] {
        assert_eq!(affected_requests(spec, &alternating), expected, "{spec}");
    }
}

#[test]
fn times_are_relative_to_script_start() {
    let reads = [0, 1, 2, 3, 4, 5].map(|second| (R, second));
    for (spec, expected) in [
        ("eio@2s", &[3][..]),
        ("eio@2s..3s", &[3, 4]),
        ("eio@4000ms..", &[5, 6]),
        ("eio@1m", &[]),
        ("eio=write@0s..", &[]),
        ("eio@2500000us", &[4]),
    ] {
        assert_eq!(affected_requests(spec, &reads), expected, "{spec}");
    }
}

#[test]
fn several_faults_on_one_request() {
    let faults = faults_per_request("delay=1s,delay=2ms,torn=3,lost,hang@2", &[(W, 0), (W, 0), (R, 0)]);
    let delay = Duration::from_millis(1002);
    assert_eq!(
        faults[0],
        RequestFaults { delay, hang: false, replacement: Some(Fault::Torn(3)) },
        "the first replacement wins, and delays add up"
    );
    assert_eq!(faults[1], RequestFaults { delay, hang: true, replacement: Some(Fault::Torn(3)) });
    assert_eq!(faults[2], RequestFaults { delay, hang: false, replacement: None });
}

#[test]
fn parse_errors_name_the_invalid_part() {
    const BAD_DURATION: &str = "expected a duration (a number with the unit us, ms, s, m or h)";
    const BAD_TRIGGER: &str = "expected a request number or a time such as 2s";
    for (spec, part, why) in [
        ("", "", "missing fault name"),
        ("eio,", "", "missing fault name"),
        ("eio, =3", "=3", "missing fault name"),
        ("eio,slow@3", "slow", "unknown fault; expected delay, eio, hang, lost, torn or stale"),
        ("EIO", "EIO", "unknown fault; expected delay, eio, hang, lost, torn or stale"),
        ("delay@3", "delay@3", "a duration is required, such as delay=3s"),
        ("delay=3d", "3d", BAD_DURATION),
        ("delay=s", "s", BAD_DURATION),
        ("delay=99999999999999999999s", "99999999999999999999s", BAD_DURATION),
        ("delay=18446744073709551615m", "18446744073709551615m", BAD_DURATION),
        ("delay=both:3s", "delay=both:3s", "the time can only be prefixed with read: or write:"),
        ("torn", "torn", "a number of bytes is required, such as torn=100"),
        ("eio,torn=x@3", "x", "expected a number of bytes"),
        ("torn=-1", "-1", "expected a number of bytes"),
        ("lost=read", "lost=read", "only writes can be lost"),
        ("stale=write", "stale=write", "only reads can be stale"),
        ("lost=3@4", "lost=3@4", "WHEN is given twice, after = and after @"),
        ("eio@0", "0", "request numbers start at 1"),
        ("eio@99999999999999999999", "99999999999999999999", "the request number is too large"),
        ("eio@", "", BAD_TRIGGER),
        ("eio=wrote", "wrote", BAD_TRIGGER),
        ("eio@3..x", "x", BAD_TRIGGER),
        ("eio@1.5", "1.5", BAD_TRIGGER),
        ("eio@1s...5s", "1s.", BAD_TRIGGER),
        ("eio@..3", "", BAD_TRIGGER),
        ("eio@9..7", "9..7", "the range ends before it begins"),
        ("eio@9s..7s", "9s..7s", "the range ends before it begins"),
        ("eio@9..10s", "9..10s", "a range cannot mix a request number and a time"),
        ("eio@9@10", "9@10", BAD_TRIGGER),
    ] {
        let error = spec.parse::<Script>().unwrap_err();
        assert_eq!(error.to_string(), format!("'{part}': {why}"), "{spec}");
        assert_eq!(error.part(), part);
    }
}

#[test]
fn durations_accept_fractions_and_hours() {
    for (text, micros) in [
        ("7us", 7),
        ("500ms", 500_000),
        ("30", 30_000_000),
        ("2m", 120_000_000),
        ("1h", 3_600_000_000),
        ("1.5s", 1_500_000),
        ("0.3", 300_000),
        (".25ms", 250),
        ("0.1h", 360_000_000),
        ("1.5000000000000000000000000000000000000000001s", 1_500_000),
    ] {
        assert_eq!(duration(text), Ok(Duration::from_micros(micros)), "{text}");
    }
    assert_eq!(duration("18446744073709551615s"), Ok(Duration::from_secs(u64::MAX)));
    for text in ["", ".", ".s", "1.s", "1.2.3s", "-1s", "+1s", "1.+5s", "1e3", "inf", "1 s", "1h30m", "1µs"]
    {
        duration(text).unwrap_err();
    }

    assert_eq!(affected_requests("eio@0.5s..1.5s", &[(R, 0), (R, 1), (R, 2)]), [2]);
    assert_eq!(affected_requests("delay=1.5s@1h..", &[(R, 3599), (R, 3600)]), [2]);
}

#[test]
fn help_example_parses() {
    let example = Script::HELP.trim_end().rsplit("Example: ").next().unwrap();
    assert_eq!(example.parse::<Script>().unwrap().rules.len(), 6, "{example}");
}

fn disk(spec: &str) -> (Arc<MemDisk>, Faulty) {
    let memory = Arc::new(MemDisk::new("m", 512, 4096));
    (memory.clone(), Faulty::new(memory, spec.parse().unwrap()))
}

fn first_bytes(device: &dyn Device) -> [u8; 4] {
    let mut block = [0; 512];
    assert_eq!(device.read_at(0, &mut block), Ok(512));
    [block[0], block[99], block[100], block[511]]
}

#[test]
fn injects_eio_and_lost_and_torn_writes() {
    let (memory, faulty) = disk("eio=read@1,eio=write@1,lost@2,torn=100@3");
    assert_eq!(faulty.info().name, "m");
    assert!(faulty.descriptor().is_none());
    assert_eq!(faulty.read_at(0, &mut [0; 512]), Err(Errno::IO));
    assert_eq!(faulty.write_at(0, &[1; 512]), Err(Errno::IO));
    assert_eq!(faulty.write_at(0, &[2; 512]), Ok(512));
    assert_eq!(first_bytes(&*memory), [0, 0, 0, 0], "an error and a lost write");
    assert_eq!(faulty.write_at(0, &[3; 512]), Ok(512));
    assert_eq!(first_bytes(&*memory), [3, 3, 0, 0], "torn");
    assert_eq!(faulty.write_at(0, &[4; 512]), Ok(512));
    assert_eq!(first_bytes(&faulty), [4, 4, 4, 4]);
}

#[test]
fn stale_reads_repeat_the_last_real_read() {
    let (memory, faulty) = disk("stale@2..3,stale@6,stale@8");
    let mut found = Vec::new();
    for value in 1..=5 {
        memory.write_at(0, &[value; 512]).unwrap();
        found.push(first_bytes(&faulty)[0]);
    }
    assert_eq!(found, [1, 1, 1, 4, 5]);
    memory.write_at(512, &[9; 512]).unwrap();
    let mut block = [0; 512];
    assert_eq!(faulty.read_at(512, &mut block), Ok(512));
    assert_eq!(block[0], 9, "nothing has been read there before");

    let (_, fresh) = disk("stale");
    assert_eq!(first_bytes(&fresh)[0], 0, "nothing has been read at all");
}

#[test]
fn delayed_request_completes_after_the_delay() {
    let (_, faulty) = disk("delay=20ms");
    let start = Instant::now();
    first_bytes(&faulty);
    assert!(start.elapsed() >= Duration::from_millis(20));
}

/// Starts a read on a new thread and returns once the read is hung or delayed.
fn spawn_blocked_read(faulty: &Arc<Faulty>) -> thread::JoinHandle<[u8; 4]> {
    let reader = thread::spawn({
        let faulty = faulty.clone();
        move || first_bytes(&*faulty)
    });
    until("the read is blocked", || faulty.active.lock().blocked == 1);
    reader
}

#[test]
fn changing_the_script_releases_requests_and_resets_counters() {
    let (_, faulty) = disk("delay=60m");
    let faulty = Arc::new(faulty);
    for script in ["eio@2", "hang,stale", ""] {
        let reader = spawn_blocked_read(&faulty);
        faulty.change(script.parse().unwrap_or_default());
        until("the read completes", || reader.is_finished());
        assert_eq!(reader.join().unwrap(), [0; 4], "{script}");
        if script == "eio@2" {
            first_bytes(&*faulty);
            assert_eq!(faulty.read_at(0, &mut [0; 512]), Err(Errno::IO));
            faulty.change("hang".parse().unwrap());
        }
    }
    first_bytes(&*faulty);
}
