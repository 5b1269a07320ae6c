use std::io::Seek;

use serde_json::{Value, json};
use uo2cb_core::heartbeat::disk::DiskNote;
use uo2cb_core::quorum::QuorumNote;
use uo2cb_core::{Caller, FenceMethod, FenceReason, Name, NodeNum, Refusal, View};

use super::*;

const UNCONFIGURED_NODE: LocalNode<'_> =
    LocalNode { cluster: None, node: None, num: None, up: false, fence_method: FenceMethod::Reset };

fn refused(pid: u32) -> Note {
    Note::Refused {
        view: View::Config,
        call: "store",
        path: b"cluster/c/node/n/num".to_vec(),
        value: Some(b"x\n".to_vec()),
        refusal: Refusal::NumberTaken,
        detail: Some("n1".into()),
        caller: Caller { pid, uid: 1000, gid: 100 },
    }
}

/// Returns the text that `write` leaves in a log file.
fn logged(format: LogFormat, write: impl FnOnce(&Log)) -> String {
    let mut file = tempfile::tempfile().unwrap();
    let log = Log::open(LogTarget::File(file.try_clone().unwrap()), format, Vec::new(), None).unwrap();
    write(&log);
    log.flush(Duration::from_secs(10));
    file.rewind().unwrap();
    io::read_to_string(file).unwrap()
}

fn written(format: LogFormat) -> String {
    logged(format, |log| {
        log.engine_record(&refused(7), UNCONFIGURED_NODE);
        log.info("started");
    })
}

#[test]
fn text_lines() {
    let text = written(LogFormat::Text);
    let lines: Vec<_> = text.lines().collect();
    let [first, second] = lines[..] else { panic!("{text}") };
    let (time, rest) = first.split_at(24);
    assert!(time.ends_with('Z'), "{time}");
    assert_eq!(time.as_bytes()[10], b'T', "{time}");
    assert_eq!(
        rest,
        r#" WARN  store cluster/c/node/n/num "x\n": the node number is already in use: n1 (EEXIST), from pid 7 uid 1000"#
    );
    assert_eq!(&second[24..], " INFO  started");
}

#[test]
fn newlines_in_a_message_are_escaped() {
    let text = logged(LogFormat::Text, |log| log.warn("open on /a\nforged"));
    assert_eq!(&text[24..], " WARN  open on /a\\nforged\n");
}

/// If a shell loop retries a call, each attempt has a new PID. The log must still collapse the lines.
#[test]
fn repeated_lines_are_collapsed_regardless_of_pid() {
    for (format, marker) in [
        (LogFormat::Text, " WARN  last message repeated "),
        (LogFormat::Json, "\"message\":\"last message repeated "),
    ] {
        let text = logged(format, |log| {
            (0..10_000).for_each(|pid| log.engine_record(&refused(pid), UNCONFIGURED_NODE));
            log.info("started");
        });
        assert!(text.lines().last().unwrap().contains("started"));
        // Normally the log has the line once, followed by one repeat count. If this thread was delayed for a
        // second, the log has several of each, so add them up.
        let counts = text.lines().filter_map(|line| line.split_once(marker)?.1.split(' ').next());
        let counted = counts.map(|count| count.parse::<usize>().unwrap()).sum::<usize>();
        let whole = text.lines().filter(|line| line.contains("number is already in use")).count();
        assert_eq!(whole + counted, 10_000, "{text}");
        assert_eq!(
            text.matches("\"repeated\":").count(),
            if marker.contains('"') { text.lines().count() - whole - 1 } else { 0 }
        );
    }
}

/// Each call site has its own limit, and the repetitions of a suppressed line are counted with it.
#[test]
fn daemon_warnings_are_limited_by_call_site() {
    let text = logged(LogFormat::Text, |log| {
        for number in 0..200 {
            log.warn(&format!("flood {}", number / 2));
        }
        log.warn("another cause");
        log.event("daemon", "stopped", "stopped");
    });
    let count = |marker| {
        let counts = text.lines().filter_map(|line| line.split_once(marker)?.1.split(' ').next());
        counts.map(|count| count.parse::<usize>().unwrap()).sum::<usize>()
    };
    assert_eq!(text.matches("WARN  flood").count() + count(" repeated ") + count(" suppressed "), 200);
    assert!(text.lines().count() < 50, "{text}");
    assert!(text.contains("WARN  another cause\n"), "{text}");
    assert!(text.contains("the last was: flood 99\n"), "{text}");
    assert!(text.ends_with(" stopped\n"), "{text}");
}

#[test]
fn json_lines_name_item_value_and_errno() {
    let text = written(LogFormat::Json);
    let first: Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
    for (key, value) in [
        ("level", Value::from("WARN")),
        ("call", "store".into()),
        ("path", "cluster/c/node/n/num".into()),
        ("value", "x\\n".into()),
        ("errno", "EEXIST".into()),
        ("rule", "the node number is already in use".into()),
        ("detail", "n1".into()),
        ("pid", 7.into()),
        ("uid", 1000.into()),
    ] {
        assert_eq!(first[key], value, "{key}");
    }
}

#[test]
fn node_events_have_structured_fields() {
    let node = NodeNum::new(3).unwrap();
    let region = Name::new(b"R").unwrap();
    let silent = Duration::from_millis(1500);
    let late = DiskNote::HalfSilent { silent, timeout: silent * 2, fences: true };
    for (record, expected) in [
        (
            Note::Quorum(QuorumNote::Free { node, total: 0 }),
            json!({"about": "hold", "what": "free", "peer_num": 3}),
        ),
        (
            Note::Disk { region, device: "d".into(), note: late },
            json!({"about": "beat", "what": "silent", "region": "R", "device": "d", "silent_ms": 1500,
                "timeout_ms": 3000}),
        ),
        (
            Note::Fence(FenceReason::Network { what: "x".into() }),
            json!({"about": "fence", "what": "fenced", "why": "network"}),
        ),
    ] {
        assert_eq!(json!(details(&record)), expected);
    }
}

/// Creates a log on a full pipe and logs more lines than the queue can hold. Returns the log, the pipe's read
/// end and the number of lines.
fn overflowing_log() -> (Log, File, usize) {
    let (reader, writer) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC).unwrap();
    rustix::io::ioctl_fionbio(&writer, true).unwrap();
    while rustix::io::write(&writer, &[b'\n'; 4096]).is_ok() {}
    let log = Log::open(LogTarget::File(writer.into()), LogFormat::Text, Vec::new(), None).unwrap();
    let lines = QUEUE_CAPACITY + 100;
    for number in 0..lines {
        log.line(Level::Info, Limit::Exempt, &format!("line {number}"), Details::default);
    }
    (log, reader.into(), lines)
}

/// The number of lines that a log contains, and the number that it reports as dropped.
fn written_and_dropped(log: &str) -> (usize, usize) {
    let count = |line: &str| line.split_once(" messages were")?.0.rsplit(' ').next()?.parse::<usize>().ok();
    (log.matches(" INFO  line ").count(), log.lines().filter_map(count).sum())
}

#[test]
fn a_full_queue_is_drained_and_its_overflow_is_counted() {
    let (log, reader, lines) = overflowing_log();
    let reader = std::thread::spawn(|| io::read_to_string(reader).unwrap());
    assert_eq!(log.drain(Duration::MAX), None);
    drop(log);
    let (written, dropped) = written_and_dropped(&reader.join().unwrap());
    assert!(written >= QUEUE_CAPACITY, "{written} + {dropped}");
    assert_eq!(written + dropped, lines, "{written} + {dropped}");
}

#[test]
fn fence_on_a_full_pipe_writes_the_dropped_count() {
    let (log, reader, lines) = overflowing_log();
    fence::FenceHook::finish(&**log.queues.as_ref().unwrap());
    // The writer must finish although nothing reads the pipe. A self-fence waits only briefly for the writer,
    // but this test gives it as long as it needs.
    assert_eq!(log.drain(Duration::from_secs(60)), None);
    drop(log);
    let (written, dropped) = written_and_dropped(&io::read_to_string(reader).unwrap());
    assert!(written < 10, "{written} + {dropped}");
    assert_eq!(written + dropped, lines, "{written} + {dropped}");
}
