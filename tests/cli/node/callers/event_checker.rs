//! A consumer that watches all regions through the control socket and checks the events that it receives.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use serde_json::{Value, json};
use uo2cb_control::Client;

/// Region and node.
pub(crate) type Member = (String, String);

/// Splits the path of a symlink in a region into the names of the region and the node.
pub(crate) fn member(path: &str) -> Option<Member> {
    let (region, node) = path.strip_prefix("cluster/c/heartbeat/")?.split_once('/')?;
    Some((region.to_owned(), node.to_owned()))
}

#[derive(Default)]
pub(crate) struct EventLog {
    pub(crate) events: u64,
    pub(crate) up: BTreeSet<Member>,
    /// How often each member has gone up (true) and down (false).
    pub(crate) changes: BTreeMap<(Member, bool), u64>,
    /// The number that the next event must have.
    next: Option<u64>,
}

impl EventLog {
    /// Counts an event. Panics if it is out of sequence or does not change the membership.
    fn record(&mut self, event: &Value) {
        let number = event["number"].as_u64().unwrap();
        assert!(self.next.is_none_or(|next| next == number), "event {number}, expected {:?}", self.next);
        self.next = Some(number + 1);
        self.events += 1;

        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let member = (text(&event["region"]), text(&event["node"]["name"]));
        let up = event["edge"] == "up";
        let changed = if up { self.up.insert(member.clone()) } else { self.up.remove(&member) };
        assert!(changed, "duplicate event: {event}");
        *self.changes.entry((member, up)).or_default() += 1;
    }
}

pub(crate) struct Watcher {
    pub(crate) log: Arc<Mutex<EventLog>>,
    thread: JoinHandle<()>,
}

impl Watcher {
    pub(crate) fn start(mut client: Client) -> Self {
        client.send(&json!({"request": "watch"})).unwrap();
        let begin = client.receive().unwrap();
        assert_eq!(begin["watching"]["up"], json!([]));
        client.disable_timeout().unwrap();

        let log = Arc::<Mutex<EventLog>>::default();
        let shared = Arc::clone(&log);
        let thread = std::thread::spawn(move || {
            while let Ok(line) = client.receive() {
                let Some(event) = line.get("event") else { continue };
                // Count the event first. The acknowledgement lets the file system call return, and the test
                // may then read the count.
                shared.lock().unwrap().record(event);
                if client.send(&json!({"delivered": event["number"]})).is_err() {
                    break;
                }
            }
        });
        Self { log, thread }
    }

    /// Panics if the consumer's thread has exited. While the daemon runs, that means a failed check or an
    /// eviction.
    pub(crate) fn check(&self) {
        assert!(!self.thread.is_finished(), "the consumer failed or was evicted");
    }
}
