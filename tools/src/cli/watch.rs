//! `uo2cb watch` and `uo2cb hold`: command-line consumers of up/down events.
//!
//! An event is acknowledged only after its line has been written, so the line appears before the system call
//! that caused the event returns.

use std::io::Write;
use std::net::Shutdown;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use clap_complete::ArgValueCompleter;
use rustix::event::{PollFd, PollFlags, poll};
use serde::Deserialize;
use serde_json::json;
use uo2cb::protocol::{Cause, ErrorCode, Event, Line, NodeRef, Request, Time, Up, Word, make};
use uo2cb_control::{Client, Failure};
use uo2cb_process::{json_line, print_text, signals, spawn};
use uo2cb_sys::error::{CommandError, warn};
use uo2cb_sys::escaped_names;
use uo2cb_sys::hang_detection::{self, WaitTarget};

use super::node_clock::NodeClock;
use super::node_subscription::stream_error;
use super::status_text::{join_or_none, name_and_number};
use crate::cli::common_args::{self, NodeSelector};

/// How long to wait after a termination signal for the node to confirm the release.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// Print a node's up/down events as they happen
///
/// Each event is one line with the time, the region, the node, up or down, and the cause. The line is written
/// before the operation that caused the event (ln, rm) returns.
///
/// Other lines have a topic after the time. They report connections made and lost, quorum holds and
/// decisions, and heartbeats or peers that have been silent for more than half of their timeout. With `mount
/// --kernel`, they also report the kernel's mounts, live nodes and recoveries.
///
/// If this command takes longer than the consumer timeout to print an event, the node disconnects it and lets
/// the operation complete. The timeout is 2 seconds unless set with `mount --consumer-timeout`. The command exits
/// when its standard output is closed.
#[derive(Args)]
#[command(after_help = "\
Examples:
  uo2cb watch
  # Record the events of one of several running nodes
  uo2cb watch --mount /tmp/o2cb --json > events.json")]
pub(crate) struct Watch {
    /// Print one JSON object per line. The last object, {"ended":"..."}, gives the reason why the stream
    /// ended
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    selector: NodeSelector,
}

/// Keep a region in use, as a mounted file system does
///
/// Registers as a consumer of the region and prints the up/down events that a mounted file system would
/// receive. This pins the region and the local node: rmdir of either fails with EBUSY.
///
/// The region is released when the command exits for any reason, such as Ctrl-C, SIGTERM or a closed standard
/// output.
#[derive(Args)]
#[command(after_help = "\
Examples:
  uo2cb hold R &
  # This fails with EBUSY while the region is in use
  rmdir /tmp/o2cb/cluster/c/heartbeat/R
  # Release the region
  kill %1")]
pub(crate) struct Hold {
    /// Name of the region (its directory under cluster/NAME/heartbeat/)
    #[arg(value_parser = common_args::region(), add = ArgValueCompleter::new(common_args::regions))]
    region: String,
    /// Delivery order. Consumers with a lower value receive each event first
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    priority: i32,
    /// Print one JSON object per line. The last object, {"ended":"..."}, gives the reason why the stream
    /// ended
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    selector: NodeSelector,
}

impl Watch {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        stream(&self.selector, &Request::Watch, self.json, "", &mut StreamEnd::default())
    }
}

impl Hold {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let request = Request::Hold { region: (&self.region).into(), priority: self.priority };
        let label = format!("hold {}: ", escaped_names::display_name(&self.region));
        let mut end = StreamEnd::default();
        let Err(error) = stream(&self.selector, &request, self.json, &label, &mut end) else { return Ok(()) };

        let mut message = format!("{label}{}", error.message);
        if end.error_code == Some(ErrorCode::NoSuchRegion) {
            if let Some(regions) = self.regions() {
                message += &format!("; regions: {regions}");
            }
        }
        if end.error_code == Some(ErrorCode::NoLocalNode) {
            message +=
                "; write 1 to a node's `local` attribute, or use `uo2cb watch`, which needs no local node";
        }
        Err(CommandError { message, ..error })
    }

    fn regions(&self) -> Option<String> {
        let regions = self.selector.connect().ok()?.state().ok()?.regions;
        Some(join_or_none(regions.iter().map(|region| &region.name), ", "))
    }
}

/// How and when a stream has ended.
#[derive(Default)]
struct StreamEnd {
    /// The keyword with which the node has ended the stream.
    reason_code: Option<String>,
    /// The code with which the node has rejected the request.
    error_code: Option<ErrorCode>,
    clock: NodeClock,
    /// The latest timestamp in the stream. It can be ahead of `clock` if a fast clock cannot be opened.
    latest: Option<Time>,
}

/// Prints a stream until it ends. With `json`, the last line always gives the reason why it ended.
fn stream(
    selector: &NodeSelector,
    request: &Request<'_>,
    json: bool,
    label: &str,
    end: &mut StreamEnd,
) -> Result<(), CommandError> {
    exit_when_stdout_closes()?;
    let result = selector.connect().and_then(|client| {
        let is_abandoned = release_on_termination(&client)?;
        let result = print_events(client, request, json, label, end);
        if result.is_err() && is_abandoned.load(Ordering::SeqCst) {
            warn("the node does not respond; it will release this consumer when it resumes");
            return Ok(());
        }
        result
    });
    if json {
        print_text(&json_line(&make!(Line {
            ended: Some(result.as_ref().err().map_or("released", |error| &error.message).to_owned()),
            // Programs may wait for the key `released`. The node's reply with that key is not printed, so add
            // the key here.
            released: (result.is_ok() && !label.is_empty()).then_some(true),
            time: Some(end.clock.now()).max(end.latest),
            what: end.reason_code.clone(),
        })));
    }
    result
}

/// Starts a thread that exits this process as soon as the reader of standard output is gone, as in `uo2cb
/// watch | head -1`. Otherwise the process would notice only at its next write, and `uo2cb hold` would hold
/// its region until then.
pub(super) fn exit_when_stdout_closes() -> Result<(), CommandError> {
    let watch = || {
        let stdout = std::io::stdout();
        let mut reader = [PollFd::new(&stdout, PollFlags::empty())];
        while poll(&mut reader, None).is_err() {}
        // Do not exit on POLLNVAL, which means that standard output is not open. The first write reports that
        // error.
        if reader[0].revents().intersects(PollFlags::ERR | PollFlags::HUP) {
            std::process::exit(0);
        }
    };
    spawn("stdout-hangup", watch)
}

/// Prints and acknowledges the node's lines, and fills in `end`.
fn print_events(
    mut client: Client,
    request: &Request<'_>,
    json: bool,
    label: &str,
    end: &mut StreamEnd,
) -> Result<(), CommandError> {
    if json {
        let status = client.state().map_err(|failure| stream_error(failure, &client))?;
        end.clock = NodeClock::of(&status);
    }
    client.request(request)?;

    loop {
        // Keep the raw JSON, so that the output includes fields that only a newer node sends.
        let received = client.receive();
        if let Err(Failure::Refused(refused)) = &received {
            end.error_code = refused.code.clone();
        }
        let raw = received.map_err(|failure| stream_error(failure, &client))?;
        let line = Line::deserialize(&raw).map_err(|error| CommandError::new(error.to_string()))?;
        // Only the node's first line has a timeout.
        client.disable_timeout()?;

        end.latest = end.latest.max(line.event.as_ref().map(|event| event.time));
        end.latest = end.latest.max(line.note.as_ref().map(|note| note.time));
        if let Some(why) = line.ended {
            end.reason_code = line.what;
            return Err(CommandError::new(why));
        }

        let released = line.released.is_some();
        let silent = released && (json || label.is_empty());
        let readable = silent || print_text(&if json { json_line(&raw) } else { format_line(&line, label) });
        if released || !readable {
            return Ok(());
        }

        if let Some(event) = line.event {
            // Sending fails if the node has closed the connection. Keep reading anyway, because the node's
            // last lines may still be in the receive buffer.
            let _ = client.send(&json!({"delivered": event.number}));
        }
    }
}

/// On the first termination signal, sends a release request. On the second, exits immediately.
///
/// If the node does not answer the request, this function shuts the connection down and sets the returned flag.
fn release_on_termination(client: &Client) -> Result<Arc<AtomicBool>, CommandError> {
    let socket = Arc::new(client.sender()?);
    let node = WaitTarget::Process(client.pid().unwrap_or_else(std::process::id));
    let is_abandoned = Arc::new(AtomicBool::new(false));
    let result = Arc::clone(&is_abandoned);

    let sender = Arc::clone(&socket);
    let mut abandon = Some(move || {
        hang_detection::wait(RELEASE_TIMEOUT, &node, |time| {
            std::thread::sleep(time);
            None::<()>
        });
        is_abandoned.store(true, Ordering::SeqCst);
        let _ = socket.shutdown(Shutdown::Both);
    });

    let release = json_line(&Request::Release);
    signals::on_termination(move || {
        let Some(abandon) = abandon.take() else { std::process::exit(1) };
        if (&*sender).write_all(release.as_bytes()).is_err() || spawn("release", abandon).is_err() {
            std::process::exit(1);
        }
    })?;
    Ok(result)
}

fn format_line(line: &Line, label: &str) -> String {
    if let Some(event) = &line.event {
        return format!("{label}{} {}\n", event.time, describe_event(event, label.is_empty()));
    }
    if let Some(note) = &line.note {
        let dropped = match note.left_out {
            0 => String::new(),
            count => format!(" ({count} earlier lines were dropped)"),
        };
        return format!("{label}{} {}: {}{dropped}\n", note.time, note.about, note.text);
    }
    if let Some(start) = &line.watching {
        let up = |up: &Up| format!("{}{}", region_prefix(up), title(&up.node));
        return format!("watching, up: {}\n", join_or_none(start.up.iter().map(up), ", "));
    }
    if let Some(start) = &line.holding {
        let up = join_or_none(start.up.iter().map(|up| title(&up.node)), ", ");
        return format!("{label}holding, up: {up}\n");
    }
    if line.released.is_some() { format!("{label}released\n") } else { String::new() }
}

/// Describes an event, without a timestamp. `with_region` has no effect on disk heartbeat events, which have
/// no region.
pub(super) fn describe_event(event: &Event, with_region: bool) -> String {
    let by = event.pid.map_or_else(String::new, |pid| format!(" by pid {pid}"));
    let region = match &event.region {
        Some(region) if with_region => format!("{region} "),
        _ => String::new(),
    };
    let cause = match &event.cause {
        Cause::Beats => "heartbeat detected",
        Cause::Silent => "heartbeat timed out",
        other => other.word(),
    };
    format!("{region}{} {}, {cause}{by}", title(&event.node), event.edge)
}

fn title(node: &NodeRef) -> String {
    name_and_number(&node.name, Some(node.num))
}

pub(super) fn region_prefix(up: &Up) -> String {
    up.region.as_ref().map(|region| format!("{region} ")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stream_lines_are_formatted_as_text() {
        let time = "2026-01-02T03:04:05.000Z";
        let node = json!({"name": "n1", "num": 1});
        let up = |region: Option<&str>| json!([{"region": region, "node": node, "since": time}]);
        let note = |left_out: u32| json!({"note": {"time": time, "about": "hold", "text": "x", "left_out": left_out}});
        let linked = json!({"event":
            {"time": time, "region": "R", "node": node, "edge": "up", "cause": "linked", "pid": 7}});
        let silent = json!({"event": {"time": time, "node": node, "edge": "down", "cause": "silent"}});

        for (line, label, text) in [
            (&note(0), "", "TIME hold: x\n"),
            (&note(3), "", "TIME hold: x (3 earlier lines were dropped)\n"),
            (&linked, "", "TIME R n1 (1) up, linked by pid 7\n"),
            (&linked, "hold R: ", "hold R: TIME n1 (1) up, linked by pid 7\n"),
            (&silent, "", "TIME n1 (1) down, heartbeat timed out\n"),
            (&json!({"watching": {"up": up(Some("R"))}}), "", "watching, up: R n1 (1)\n"),
            (&json!({"watching": {"up": up(None)}}), "", "watching, up: n1 (1)\n"),
            (&json!({"holding": {"up": []}}), "hold R: ", "hold R: holding, up: none\n"),
        ] {
            assert_eq!(format_line(&Line::deserialize(line).unwrap(), label), text.replace("TIME", time));
        }
    }
}
