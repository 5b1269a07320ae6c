//! Tests the rules on records of trials.
//!
//! A record is a list of observations, separated by `; `. `$$` stands for a number that differs in each run.
//!
//! | Observation | Meaning |
//! |---|---|
//! | `item PATH`, `attr PATH=TEXT` and so on | The state has this entry. |
//! | `gone PATH` | The entry and its contents have been removed. |
//! | `mkdir PATH`, `write PATH=VALUE` and so on | A call, which by itself changes no entry. A `!` marks a failed one. |
//! | `lasting`, `errno NAME` | The kind of fault. |
//! | `out LINE`, `err LINE`, `truncated` | The output. |
//! | `exit N`, `signal N`, `timeout`, `check N` | The exit of the command, and of the check command. |

use std::collections::BTreeSet;
use std::slice;

use serde_json::json;

use super::baseline::Baseline;
use super::execution::{Execution, Exit};
use super::fault::{Persistence, Target, selection};
use super::rules::{check_trial, has_only_added_lines, has_usual_output, has_usual_result, possible_crash};
use super::state::{Entry, Kind, State};
use super::trial::Trial;

const KINDS: [(&str, Kind); 8] = [
    ("item", Kind::Item),
    ("attr", Kind::Attribute),
    ("conf", Kind::Configuration),
    ("file", Kind::File),
    ("aux", Kind::Auxiliary),
    ("process", Kind::Process),
    ("disk", Kind::Disk),
    ("beat", Kind::Heartbeat),
];

fn parse(before: State, record: &str, run: usize) -> Trial {
    let execution = |status| Execution {
        exit: Exit::Status(status),
        stdout: String::new(),
        stderr: String::new(),
        is_truncated: false,
    };
    let mut trial = Trial {
        command: execution(0),
        hooked_python_files: BTreeSet::new(),
        check: None,
        setup_calls: Vec::new(),
        setup_faults: Vec::new(),
        calls: Vec::new(),
        omitted_calls: 0,
        injected: 0,
        after: before.clone(),
        before,
    };

    for observation in record.replace("$$", &run.to_string()).split("; ") {
        let (word, rest) = observation.split_once(' ').unwrap_or((observation, ""));
        let (path, text) = rest.split_once('=').unwrap_or((rest, ""));
        match word.trim_start_matches('!') {
            "" | "lasting" | "errno" => {}
            "out" => trial.command.stdout.extend([rest, "\n"]),
            "err" => trial.command.stderr.extend([rest, "\n"]),
            "truncated" => trial.command.is_truncated = true,
            "exit" => trial.command.exit = Exit::Status(rest.parse().unwrap()),
            "signal" => trial.command.exit = Exit::Signal(rest.parse().unwrap()),
            "timeout" => trial.command.exit = Exit::Timeout,
            "check" => trial.check = Some(execution(rest.parse().unwrap())),
            "gone" => trial.after.retain(|name, _| !std::path::Path::new(name).starts_with(path)),
            call @ ("mkdir" | "rmdir" | "symlink" | "unlink" | "read" | "write") => {
                let injected = word.starts_with('!').then_some("");
                trial.injected += u64::from(injected.is_some());
                let call =
                    json!({"call": call, "path": path, "value": format!("{text}\n"), "injected": injected});
                trial.calls.push(serde_json::from_value(call).unwrap());
            }
            _ => {
                let kind = KINDS.iter().find(|(name, _)| *name == word).expect(word).1;
                trial.after.insert(path.into(), Entry { kind, text: text.into() });
            }
        }
    }
    trial
}

/// A command under test, with the records of its setup and of a successful run.
struct Tool<'a> {
    setup: &'a str,
    success: &'a str,
}

fn tool<'a>(setup: &'a str, success: &'a str) -> Tool<'a> {
    Tool { setup, success }
}

impl Tool<'_> {
    fn trial(&self, record: &str, run: usize) -> Trial {
        parse(parse(State::new(), self.setup, run + 10).after, record, run)
    }

    fn baseline(&self) -> Baseline {
        Baseline::new(&[1, 2].map(|run| self.trial(self.success, run)), &[])
    }

    /// Compares each finding's rule and details, with `'` for `"`. If `record` has no failed call, an unrelated one fails.
    #[track_caller]
    fn expect(&self, record: &str, expected: &str) -> &Self {
        let unrelated = if record.contains('!') { "" } else { "!mkdir unrelated" };
        let mut trial = self.trial(&format!("{unrelated}; {record}"), 3);
        let baseline = self.baseline();

        let errno = record.split("; ").find_map(|part| part.strip_prefix("errno ")).unwrap_or("EIO");
        let all_calls = selection("*:*", errno).unwrap();
        let targets = Target::list(slice::from_ref(&trial), &baseline, &all_calls, errno).unwrap();
        let target = &targets[trial.calls.iter().position(|call| call.injected.is_some()).unwrap()];
        let fault =
            target.fault(if record.contains("lasting") { Persistence::Lasting } else { Persistence::Once });
        for rule in trial.calls.iter_mut().filter_map(|call| call.injected.as_mut()) {
            *rule = fault.rule();
        }

        let mut found = Vec::new();
        for finding in check_trial(&baseline, &fault, &trial) {
            let text = finding.text.replace('"', "'");
            let details = text.split_once(": ").filter(|(start, _)| !start.contains('\''));
            found.push(format!("{}: {}", finding.rule.name(), details.map_or(&*text, |parts| parts.1)));
        }
        assert_eq!(found.join("; ").replace("the command ", ""), expected, "{record}");
        self
    }

    /// The same for a command that exits with 1.
    #[track_caller]
    fn fails(&self, record: &str, expected: &str) -> &Self {
        self.expect(&format!("exit 1; {record}"), expected)
    }
}

#[test]
fn crashes_hangs_and_the_check_command() {
    tool("", "")
        .expect("signal 11; item c", "crash: was killed by signal 11; leftovers: c")
        .expect("exit 139", "crash: exited with 139")
        .fails("err Segmentation fault", "crash: exited with 1 and printed 'Segmentation fault'")
        .fails("err 15:56:34 Segmentation fault avoided, c: not found", "")
        .expect(
            "err uo2cb: uncaught exception: E",
            "crash: exited with 0, and its runtime reported 'uncaught exception: E'",
        )
        .expect("timeout; item c; check 0", "hang: hung")
        .expect("timeout; !mkdir c; !mkdir c", "hang: hung, and made the failing call 2 times")
        .expect("timeout; check 2", "hang: hung; check-command: the check command exited with 2");
}

#[test]
fn a_report_in_the_control_runs_hides_no_other_report() {
    let report = "err t.c:3:5: runtime error: x";
    tool("", report)
        .fails(report, "")
        .fails(&[report; 2].join("; "), "crash: exited with 1 and printed 't.c:3:5: runtime error: x'")
        .fails(
            "err ==1==ERROR: AddressSanitizer",
            "crash: exited with 1 and printed 'ERROR: AddressSanitizer'",
        );
}

#[test]
fn suspicious_output_is_noted_unless_it_is_usual_or_a_crash_is_proven() {
    let note = |tool: Tool, record| possible_crash(&tool.baseline(), &tool.trial(record, 3));

    let text = note(tool("", ""), "err panicked at x").unwrap();
    assert!(text.contains("\"panicked at x\""), "{text}");
    assert_eq!(note(tool("", ""), "err panicked at x; signal 6"), None);
    assert_eq!(note(tool("", "err panicked at x"), "err panicked at x"), None);
}

#[test]
fn the_usual_result_needs_the_state_and_the_calls() {
    let tool = tool("", "item c; read c/a; out ok");
    let is_usual = |record| has_usual_result(&tool.baseline(), &tool.trial(record, 3), std::iter::empty());

    assert!(is_usual("item c; read c/a; out ok"));
    assert!(is_usual("item c; read c/a"));
    assert!(!is_usual("item c; out ok"));
    assert!(!is_usual("read c/a; out ok"));
}

#[test]
fn a_call_is_omitted_only_if_every_repetition_lacks_it() {
    let tool = tool("", "read a; read b");
    let is_usual = |records: [&str; 2]| {
        let repetitions = records.into_iter().map(|record| tool.trial(record, 4));
        has_usual_result(&tool.baseline(), &tool.trial("read a", 3), repetitions)
    };

    assert!(is_usual(["read a", "read b"]));
    assert!(!is_usual(["read a", "read a"]));
}

#[test]
fn success_needs_the_state_of_the_control_runs() {
    tool("", "item c; attr c/a=1")
        .expect("", "wrong-state: c is missing")
        .expect("item c; attr c/a=0; item d; item d/e", "wrong-state: c/a is '0' instead of '1', d is extra")
        .expect("errno EEXIST", "");
    tool("item c", "item c/$$").expect("item c/$$", "").expect("", "wrong-state: c/* is missing");
    tool("", "disk d=1").expect("", "wrong-state: d has other data");
}

#[test]
fn success_needs_the_output_of_the_control_runs() {
    tool("", "out pid $$; out took 1 s")
        .expect("out; out pid $$; out took 2 s", "")
        .expect("out took 1 s", "wrong-output: no line 'pid *'")
        .expect("out failed; out took 1 s", "wrong-output: 'failed' instead of 'pid *'")
        .expect("out pid $$; out x; out took 1 s", "wrong-output: an extra line 'x'");
    tool("", "out x; truncated").expect("out y", "").fails("!read a; out y", "");
}

#[test]
fn only_the_duration_in_a_line_is_ignored() {
    tool("", "out port 7777, took 0 s, 3 nodes")
        .expect("out port 7777, took 1m 2.5s, 3 nodes", "")
        .expect(
            "out port 0, took 0 s, 3 nodes",
            "wrong-output: 'port 0, took *, 3 nodes' instead of 'port 7777, took *, 3 nodes'",
        )
        .expect(
            "out port 7777, took 0 s, 2 nodes",
            "wrong-output: 'port 7777, took *, 2 nodes' instead of 'port 7777, took *, 3 nodes'",
        );
    for (control, retried) in [
        ("n1 up (0:00:00 elapsed)", "n1 up (0:00:01 elapsed)"),
        ("the second node took 0", "the second node took 1"),
        ("elapsed: 0 (limit 30 s)", "elapsed: 2 (limit 30 s)"),
        ("limit 30 s, elapsed 0", "limit 30 s, elapsed 2"),
        ("timeout=30s elapsed_ms=3", "timeout=30s elapsed_ms=1003"),
        ("node 1 elapsed time: 0:00:00 (limit 30 s)", "node 1 elapsed time: 0:00:02 (limit 30 s)"),
        ("elapsed (s): 0, limit 30 s", "elapsed (s): 2, limit 30 s"),
        ("0 elapsed (limit 30 s)", "2 elapsed (limit 30 s)"),
        ("took 0 of 30 s", "took 2 of 30 s"),
        ("took 0/30 s", "took 2/30 s"),
        ("took <1s", "took 2s"),
        ("took 0 seconds", "took 1 minute and 5 seconds"),
        ("took less than a second", "took 1 second"),
        ("elapsed: PT0S", "elapsed: PT1M5S"),
        ("took 0 s (user 0 s, waiting 0 s)", "took 2 s (user 0 s, waiting 2 s)"),
    ] {
        tool("", &format!("out {control}")).expect(&format!("out {retried}"), "");
    }
    tool("", "out took 0 s and 3 nodes").expect(
        "out took 1 s and 2 nodes",
        "wrong-output: 'took * and 2 nodes' instead of 'took * and 3 nodes'",
    );
    for (line, masked) in [
        ("elapsed: 0 (limit 30 s), N nodes", "elapsed: * (limit *), N nodes"),
        ("0 s elapsed (N nodes)", "* elapsed (N nodes)"),
        ("0 s elapsed, nodes: N", "* elapsed, nodes: N"),
        ("node N took only 0 s", "node N took only *"),
    ] {
        let [two, three] = ["2", "3"].map(|count| masked.replace('N', count));
        tool("", &format!("out {}", line.replace('N', "3"))).expect(
            &format!("out {}", line.replace('N', "2")),
            &format!("wrong-output: '{two}' instead of '{three}'"),
        );
    }
    tool("", "out elapsed_ms=3").expect("out elapsed_ms=1003", "");
}

#[test]
fn no_word_excuses_an_added_line() {
    let tool = tool("", "out checked");
    for (record, is_only_added) in
        [("out n1 failed; out checked", true), ("out n1 broken; out checked", true), ("out n1 failed", false)]
    {
        let trial = tool.trial(record, 3);
        assert!(!has_usual_output(&tool.baseline(), &trial), "{record}");
        assert_eq!(has_only_added_lines(&tool.baseline(), &trial.command), is_only_added, "{record}");
    }
}

#[test]
fn an_answer_in_place_of_an_error_is_found() {
    tool("", "out on")
        .fails("!read a; out off", "wrong-output: 'off' instead of 'on'")
        .fails("!read a; out cannot read the mode", "")
        .fails("!read a; out off; err why", "")
        .fails("!read a; out off; errno ENOENT", "")
        .fails("!read a; out on; out off", "")
        .fails("!read a", "")
        .fails("!write a; out off", "");
}

#[test]
fn the_name_of_a_cluster_is_no_error_message_or_duration() {
    for name in ["failover", "error"] {
        tool(&format!("item {name}"), "out on")
            .fails(
                &format!("!read a; out {name}: off"),
                &format!("wrong-output: '{name}: off' instead of 'on'"),
            )
            .fails(&format!("!read a; out {name}: read failed"), "")
            .fails(&format!("!read a; out {name}: error: ENOMEM"), "");
    }
    tool("item elapsed", "out elapsed: on").expect("", "wrong-output: no line 'elapsed: on'");
}

#[test]
fn failure_must_keep_what_success_keeps() {
    tool("item c; item c/n; attr c/a=1; item old; attr old/a=1; disk d=1; file pid=$$", "gone old")
        .fails("gone c", "destruction: c is gone")
        .fails("attr c/a=2", "destruction: c/a is '2' instead of '1'")
        .fails("gone d", "destruction: d has other data")
        .fails("file pid=0", "destruction: pid has '0' instead of '13'")
        .fails("gone old; gone c/a", "")
        .fails("attr old/a=2", "");
}

#[test]
fn failure_may_leave_only_the_lock_and_pid_files_of_success() {
    tool("", "file refs=1; file pid=$$; file lock; aux dir")
        .fails("file pid=$$; file lock; aux dir", "")
        .fails("file refs=1", "leftovers: refs")
        .fails("item c; item c/n; item c2", "leftovers: c, c2")
        .fails("aux a; file b; process c; conf d", "leftovers: a, b, c and 1 more");
}

#[test]
fn failure_must_restore_values() {
    tool("attr a=1", "attr a=2").fails("attr a=2", "partial-change: a is '2' instead of '1'").fails("", "");
    for success in ["file f=0", "gone f"] {
        tool("file f=1", success).fails("file f=0", "partial-change: f has '0' instead of '1'").fails("", "");
    }
    tool("aux f=1", "aux f=2")
        .fails("aux f=2", "")
        .fails("aux f=3", "partial-change: f has '3' instead of '1'");
    tool("aux f=1", "gone f").fails("aux f", "");
    tool("conf f=a\nb", "").fails("conf f=b\na", "destruction: f has another order");
}

#[test]
fn varying_data_need_not_be_restored() {
    tool("file f=up $$", "file f=down $$")
        .fails("file f=down $$", "partial-change: f has 'down 3' instead of 'up 13'")
        .fails("file f=up $$", "");
    for (setup, change) in [("file f=$$", "file f=$$"), ("file f", "file f=$$"), ("", "disk d=$$")] {
        tool(setup, change).fails(change, "");
    }
    tool("beat d=$$", "").fails("beat d=0", "");
    tool("beat d=1", "").fails("beat d=0", "destruction: d has other data");
}

#[test]
fn the_failed_cleanup_call_is_no_leftover() {
    tool("item old", "item new")
        .fails("!rmdir c/a; item c; item c/a; item new", "")
        .fails("!rmdir c/a; item c; item c/a; item c/b", "leftovers: c/b")
        .fails("!rmdir old; item new", "leftovers: new")
        .fails("!rmdir tmp; gone old", "destruction: old is gone")
        .fails("!unlink c/hb/R/x; item c/hb/R/x=n; item c/node/n; item c/node/x", "leftovers: c/node/x");
    tool("disk d=1", "gone d").fails("!rmdir tmp; gone d", "");
    tool("", "file d/a$$=x; file d/b$$=y").fails("!rmdir tmp; file d/a$$=x", "");
}

#[test]
fn only_a_lasting_fault_excuses_a_failed_rollback() {
    tool("item n; attr n/a=1", "")
        .fails("lasting; !mkdir n; !mkdir n; gone n", "")
        .fails("lasting; !mkdir n; gone n", "destruction: n is gone")
        .fails("lasting; rmdir n; !write n/a; !write n/a; gone n", "")
        .fails("rmdir n; !write n/a; gone n", "destruction: n is gone")
        .fails("lasting; rmdir m; mkdir n; !write n/a; !write n/a; gone n", "destruction: n is gone")
        .fails("lasting; rmdir m; !write m/a; !write m/a; item m", "leftovers: m");
}

#[test]
fn a_rollback_must_write_the_old_value() {
    let changed = "partial-change: a is '2' instead of '1'";
    tool("attr a=1", "attr a=2; item new")
        .fails("!write a=2; write a=2; write b; read a; attr a=2", "")
        .fails("!write a=3; write a=2; attr a=2", changed)
        .fails("!write a=2; read b; write a=2; attr a=2", changed)
        .fails("!write a=2; read b; write a=1", "")
        .fails("write a=3; !write a=1; attr a=3; item new", "")
        .fails("write a=3; !write a=2; attr a=3; item new", "leftovers: new")
        .fails("!write a=1; item new", "leftovers: new");
}

#[test]
fn lines_of_valgrind_are_not_output() {
    tool("", "out online==$$== ; out ==$$== total heap usage: 1 allocs")
        .expect("out online==$$== ; out ==$$== total heap usage: 2 allocs; out --$$-- REDIR: free", "")
        .expect("out offline==$$== ", "wrong-output: 'offline' instead of 'online'");
    tool("", "out --1-- up").expect("out --1-- down", "wrong-output: '--1-- down' instead of '--1-- up'");
    tool("", "out ==node 1== up")
        .expect("out ==node 1== down", "wrong-output: '==node 1== down' instead of '==node 1== up'");
}
