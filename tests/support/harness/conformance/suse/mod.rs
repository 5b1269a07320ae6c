//! Compares the user heartbeat with a recording of SUSE's kernel code, in `tests/data/conformance/suse`.
//!
//! `NAME.ops` has operations of the [probe](crate::probe), in which `!` is the root of sysfs. It also has these:
//!
//! | Operation | Meaning |
//! |---|---|
//! | `mode PATH` | The file type and permissions, from lstat(2) |
//! | `watch ID` | Registers a listener for all regions, at priority 0 |
//! | `hold ID REGION PRIORITY` | Registers a listener for one region, and returns the nodes that are up in it |
//! | `release ID` | Unregisters a listener |
//! | `up` | The nodes that are up in any region |
//! | `reset` | Ends all listeners and peers, and removes the cluster |
//! | `dial P FROM TO PORT` | Peer P connects to o2net and echoes its handshake: `connected` or `closed` |
//! | `listen P ADDRESS PORT` | Peer P listens |
//! | `accept P MS` | Peer P waits for o2net to connect: `connected` or `nobody` |
//! | `alive P MS` | Whether P's connection lasts that long: `open` or `closed` |
//! | `hangup P` | Peer P closes its connection |
//!
//! `NAME.txt` has a line `RESULT | MEMBERS | EVENTS` for each operation. MEMBERS lists the live nodes of each region
//! after the operation, as in `A=1,2;B=2`. EVENTS is omitted if there were none. Each event is
//! `LISTENER:EDGE:NAME:NUMBER`, in the order of delivery. If the listener saw other members during its callback, those
//! follow after an `@`.

mod listeners;
mod peers;
mod replay;

use std::fs;
use std::path::Path;

use uo2cb_core::Release;

use self::replay::Replay;
use super::{load_table, ops_directory};
use crate::guest::Error;
use crate::op_list::OpList;
use crate::probe::is_operation;
use crate::result_diff::{Report, Table};
use crate::starvation_monitor::{Monitor, repeat_if_starved};

/// Replays each list on a new mount, and prints how the results differ from the recording. Returns whether the
/// differences are exactly those in `differences-suse.txt`.
///
/// This changes the working directory of the process, and needs root, at least in a user namespace.
pub fn compare_with_suse() -> Result<bool, Error> {
    uo2cb_lan::netns::enter_new()?;
    let table = load_table(&["differences-suse.txt"], Release::default())?;
    let directory = ops_directory().join("suse");

    let mut total = Report::default();
    for list in OpList::load_all(&directory)? {
        let recorded = load_recording(&directory.join(format!("{}.txt", list.name)))?;
        if recorded.len() != list.operations().count() {
            return Err(format!("list {} was edited, but its recording cannot be renewed", list.name).into());
        }

        let compare = |monitor: &Monitor| compare_list(&list, &recorded, &table, monitor);
        total.merge(repeat_if_starved(&list.name, compare, Report::unexplained)?);
    }
    Ok(total.conclude(&table, true))
}

fn load_recording(path: &Path) -> Result<Vec<Outcome>, Error> {
    fs::read_to_string(path)?.lines().filter(|line| is_operation(line)).map(Outcome::parse).collect()
}

fn compare_list(
    list: &OpList,
    recorded: &[Outcome],
    table: &Table,
    monitor: &Monitor,
) -> Result<Report, Error> {
    let mut replay = Replay::start(monitor)?;
    let mut suse_results = Vec::new();
    let mut our_results = Vec::new();
    for ((line, operation), suse) in list.operations().zip(recorded) {
        let ours =
            replay.run(operation).map_err(|error| format!("{}:{line}: {operation}: {error}", list.name))?;
        suse_results.push(suse.describe_beside(&ours));
        our_results.push(ours.describe_beside(suse));
    }

    let mut report = Report::default();
    report.add("user heartbeat", table, list, &suse_results, &our_results);
    Ok(report)
}

/// The observations after one operation, in the notation of the recording. An empty list is `-`.
struct Outcome {
    result: String,
    members: String,
    events: String,
}

impl Outcome {
    fn parse(line: &str) -> Result<Self, Error> {
        let mut fields = line.split(" | ").map(str::to_owned);
        let (Some(result), Some(members)) = (fields.next(), fields.next()) else {
            return Err(format!("expected `RESULT | MEMBERS`, found `{line}`").into());
        };
        Ok(Self { result, members, events: fields.next().unwrap_or_else(|| "-".into()) })
    }

    /// Omits the events and the members if they equal the other side's. A known difference of the result then needs no
    /// wildcard for them, which would hide a new difference.
    fn describe_beside(&self, other: &Self) -> String {
        let mut text = self.result.clone();
        if self.events != other.events {
            text += &format!("; events {}", self.events);
        }
        if self.members != other.members {
            text += &format!("; members {}", self.members);
        }
        text
    }
}
