//! Runs the same session once with the `user` heartbeat method and once with the `disk` method. Checks the
//! keys of all JSON that the session produces.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Stdio};

use serde_json::Value;
use uo2cb_test_support::poll::until;

use crate::common::{TestEnv, require_fuse};
use crate::interface::compat::{expected_keys, released, start_region};

/// `delivered` is omitted because it has no response.
const REQUESTS: [&str; 10] = [
    r#"{"request":"status"}"#,
    r#"{"request":"watch"}"#,
    r#"{"request":"watch"}"#,
    r#"{"request":"release"}"#,
    r#"{"request":"hold","region":"R","priority":0}"#,
    r#"{"request":"release"}"#,
    r#"{"request":"hold","region":"none"}"#,
    r#"{"request":"frob"}"#,
    "x",
    r#"{"request":"stop"}"#,
];

/// Adds a line to `keys` for `value` and for each value nested in it. Each line has the value's location and
/// its JSON type. `at` is the location of `value`.
///
/// A location is the source of the JSON, followed by the key path. For example, `user status cluster.name`
/// has the source `user status`.
pub(crate) fn add_keys(keys: &mut BTreeSet<String>, at: &str, value: &Value) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "list",
        Value::Object(_) => "object",
    };
    if !at.ends_with(' ') {
        keys.insert(format!("{at} {kind}"));
    }

    match value {
        Value::Array(elements) => {
            for element in elements {
                add_keys(keys, &format!("{at}[]"), element);
            }
        }
        Value::Object(members) => {
            let dot = if at.ends_with(' ') { "" } else { "." };
            for (key, value) in members {
                add_keys(keys, &format!("{at}{dot}{key}"), value);
            }
        }
        _ => {}
    }
}

fn add_lines(keys: &mut BTreeSet<String>, at: &str, lines: &str) {
    for line in lines.lines() {
        add_keys(keys, &format!("{at} "), &serde_json::from_str(line).unwrap());
    }
}

/// Starts a long-running command with its output redirected to a file, and waits for the first output.
fn spawn_logged(env: &TestEnv, arguments: &str) -> Child {
    let file = env.path(arguments.split(' ').next().unwrap());
    let child = env.command(arguments).stdout(File::create(&file).unwrap()).stderr(Stdio::null()).spawn();
    until("the command has printed a line", || !fs::read_to_string(&file).unwrap().is_empty());
    child.unwrap()
}

/// Sends the [`REQUESTS`], the last of which stops the node. Returns the responses, one per line.
fn send_requests(env: &TestEnv) -> String {
    let mut socket = UnixStream::connect(env.socket().unwrap()).unwrap();
    let mut reader = BufReader::new(socket.try_clone().unwrap());

    let mut responses = String::new();
    for request in REQUESTS {
        writeln!(socket, "{request}").unwrap();
        reader.read_line(&mut responses).unwrap();
    }

    until("the connection ends with the node", || reader.read_line(&mut String::new()).unwrap() == 0);
    responses
}

/// Runs a fixed sequence of commands in each heartbeat mode. Returns the JSON keys of both runs, the log of
/// the `user` run, and the disk contents of the `disk` run.
pub(crate) fn run_session() -> (BTreeSet<String>, String, Vec<u8>) {
    let mut keys = BTreeSet::new();
    let mut log = String::new();
    let mut disk = Vec::new();

    for mode in ["user", "disk"] {
        let env = TestEnv::new();
        env.ok(&format!("mount config --heartbeat-mode {mode} --log log --log-format json"));
        env.create_cluster();
        if mode == "user" {
            env.link("n1");
        } else {
            env.ok("format shared");
            start_region(&env);
        }

        let mut watch = spawn_logged(&env, "watch --json");
        let mut hold = spawn_logged(&env, "hold R --json");
        add_keys(&mut keys, &format!("{mode} status "), &env.json::<Value>("status --json"));
        if mode == "user" {
            env.link("n2");
            fs::remove_file(env.at("cluster/c/heartbeat/R/n2")).unwrap();
        } else {
            add_lines(&mut keys, "disk dump", &env.ok("dump shared --json"));
            disk = fs::read(env.path("shared")).unwrap();
        }
        fs::write(env.at("cluster/c/idle_timeout_ms"), "soon").unwrap_err();

        let pid = rustix::process::Pid::from_child(&hold);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
        keys.insert(format!("{mode} hold ends with {}", hold.wait().unwrap().code().unwrap()));

        add_lines(&mut keys, &format!("{mode} socket"), &send_requests(&env));
        keys.insert(format!("{mode} watch ends with {}", watch.wait().unwrap().code().unwrap()));

        for name in ["watch", "hold"] {
            add_lines(&mut keys, &format!("{mode} {name}"), &fs::read_to_string(env.path(name)).unwrap());
        }
        let written = fs::read_to_string(env.path("log")).unwrap();
        add_lines(&mut keys, &format!("{mode} log"), &written);
        if mode == "user" {
            log = written;
        }
    }
    (keys, log, disk)
}

#[needs(Fuse)]
#[test]
fn json_keys_are_unchanged() {
    require_fuse();

    let (current, ..) = run_session();
    let released = expected_keys("keys.txt");
    assert!(released.len() > 100);
    let gone: Vec<_> = released.difference(&current).collect();
    assert!(gone.is_empty(), "the last release printed these, too: {gone:#?}");
}

/// Every key that the last release documented must still be in the first column of a table. Another test compares
/// `json-output.md` with the actual output.
#[test]
fn documented_keys_are_still_documented() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference");
    let mut current = BTreeSet::new();
    let mut title = "";
    let socket = fs::read_to_string(docs.join("control-socket.md")).unwrap();
    let output = fs::read_to_string(docs.join("json-output.md")).unwrap();

    for line in socket.lines().chain(output.lines()) {
        if line.starts_with("## ") {
            title = line;
        }
        let Some(row) = line.strip_prefix("| `") else { continue };
        let first_cell = row.split(" | ").next().unwrap();
        current.extend(first_cell.split('`').step_by(2).map(|key| format!("{title}: {key}")));
    }

    let released = released("documented.txt");
    assert!(released.len() > 100);
    let gone: Vec<_> = released.difference(&current).collect();
    assert!(gone.is_empty(), "the last release documented these, too: {gone:#?}");
}
