//! Tests custom slog loggers. A logger receives the node's log records, and cannot block or crash the node.

#[path = "../../../tools/examples/logger.rs"]
mod example;

use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Instant;
use std::{env, fs, thread};

use serde_json::Value;
use slog::{Drain, Logger, Never, OwnedKVList, Record, o};
use uo2cb::{LogFormat, LogTarget, Node};
use uo2cb_test_support::poll::TIMEOUT;

use crate::common::{expect_exit, ok, until};

/// Set in the child process of a test.
const CHILD_VAR: &str = "UO2CB_TEST_INSIDE";

fn rerun_in_child(test: &str) -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", &format!("node::custom_logger::{test}"), "--nocapture"]);
    command.env(CHILD_VAR, "1").stdin(Stdio::null());
    command
}

#[test]
fn the_example_prints_json_with_its_own_keys() {
    if env::var_os(CHILD_VAR).is_some() {
        return example::main().unwrap();
    }

    let lines = ok(&mut rerun_in_child("the_example_prints_json_with_its_own_keys"));
    assert!(lines.contains("1 passed"), "{lines}");
    let lines: Vec<Value> = lines.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let with = |key: &str, value: &str| {
        lines.iter().find(|line| line[key] == value).unwrap_or_else(|| panic!("{key}: {lines:?}"))
    };

    let up = with("cause", "linked");
    assert_eq!(up["edge"], "up");
    assert_eq!(up["peer"], "n1");
    assert_eq!(up["region"], "R");
    assert_eq!(up["peer_num"], 1);
    assert_eq!(up["level"], "DEBG");

    let refused = with("errno", "ERANGE");
    assert_eq!(refused["level"], "WARN");
    assert_eq!(refused["value"], "300");
    assert!(refused["msg"].as_str().unwrap().starts_with("store cluster/c/node/n1/num"), "{refused}");

    for line in &lines {
        assert_eq!(line["service"], "my-stack", "{line}");
        assert!(line["time"].is_string(), "{line}");
        assert_eq!(line.get("message"), None, "the text is in `msg`");
    }
}

struct CallbackDrain<F>(F);

impl<F: Fn(String)> Drain for CallbackDrain<F> {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
        self.0(record.msg().to_string());
        Ok(())
    }
}

fn logger(callback: impl Fn(String) + Send + 'static) -> Logger {
    Logger::root(Mutex::new(CallbackDrain(callback)).ignore_res(), o!())
}

fn wait_for_line(lines: &Receiver<String>, text: &str) -> String {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let line = lines.recv_timeout(deadline.saturating_duration_since(Instant::now())).unwrap();
        if line.contains(text) {
            return line;
        }
    }
}

#[test]
fn hung_logger_does_not_block_the_node() {
    let (hang, hangs): (Sender<()>, _) = channel();
    let hangs = Mutex::new(hangs);
    let file = tempfile::NamedTempFile::new().unwrap();
    let target = LogTarget::File(file.reopen().unwrap());
    let node = Node::builder().user_heartbeat().log(target, LogFormat::Text);
    let node =
        node.logger(logger(move |_| hangs.lock().unwrap().recv().unwrap_or_default())).start().unwrap();

    let worker = thread::spawn(move || {
        for name in 0..100 {
            node.mkdir("cluster/c").unwrap();
            node.mkdir(format!("cluster/c/{name}")).unwrap_err();
            node.rmdir("cluster/c").unwrap();
        }
    });

    until("the node has answered and stopped", || worker.is_finished());
    worker.join().unwrap();
    until("the other log is complete", || {
        fs::read_to_string(file.path()).unwrap().contains("mkdir cluster/c/99")
    });
    drop(hang);
}

#[test]
fn panicking_logger_does_not_stop_the_node() {
    let (send, lines) = channel();
    let broken = Arc::new(Mutex::new(true));
    let is_broken = Arc::clone(&broken);
    let node = Node::builder().user_heartbeat().logger(logger(move |line| {
        send.send(line).unwrap();
        assert!(!*is_broken.lock().unwrap_or_else(|lock| lock.into_inner()), "on purpose");
    }));
    let node = node.start().unwrap();

    wait_for_line(&lines, "started");
    node.mkdir("cluster/c").unwrap();
    node.shutdown_handle().stop("the test is over");
    assert_eq!(node.wait(), "the test is over", "the panic is the logger's, not the node's");
    drop(node);
}

/// The logger receives the final message, but a hung logger does not delay the exit.
#[test]
fn a_fence_does_not_wait_for_a_logger() {
    if env::var_os(CHILD_VAR).is_some() {
        uo2cb_node::panic_at("main");
        let node = Node::builder().user_heartbeat().logger(logger(|line| {
            eprintln!("told: {line}");
            if line.contains("on purpose") {
                thread::sleep(TIMEOUT);
                eprintln!("the logger has returned");
            }
        }));
        uo2cb_node::dedicate_process();
        let node = node.start().unwrap();
        node.shutdown_handle().stop("now");
        node.finish();
        unreachable!("the node has terminated the process");
    }

    let mut child = rerun_in_child("a_fence_does_not_wait_for_a_logger");
    let (_, stderr) = expect_exit(&mut child, uo2cb::SELF_FENCE_STATUS);
    assert!(stderr.lines().any(|line| line.starts_with("told: ") && line.contains("on purpose")), "{stderr}");
    assert!(!stderr.contains("the logger has returned"), "{stderr}");
}
