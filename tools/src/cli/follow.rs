//! `uo2cb watch` and `uo2cb hold`: consumers as programs. An event is acknowledged when its line has been written, so the
//! line is there before the call that caused the event returns.

use std::io::Write;
use std::time::SystemTime;

use clap::Args;
use clap_complete::ArgValueCompleter;
use rustix::event::{PollFd, PollFlags, poll};
use serde::Deserialize;
use serde_json::json;
use uo2cb::control::{Client, Failure};
use uo2cb::protocol::{Event, Line, NodeRef, Request, Up, make};

use super::status::{listed, named};
use super::toolbox::{self, Fail, Which, arguments, line, say, signals, spawn};

/// Print every heartbeat event as it is delivered, and what happens between nodes
///
/// Each event is a line: time, region, node, what happened, why. It is written before the call that caused the event (ln, rm)
/// returns. Other lines have a topic after the time: connections made and lost, nodes that are held, decisions of quorum,
/// beats or peers that have been silent for more than half of their time, what the machine's kernel says (`mount --kernel`):
/// mounts, whom it takes for alive, recoveries. A watcher that takes more than two seconds with an
/// event (`mount --patience`) is expelled: it is told nothing more, and the call goes on. Ends when nobody reads its output
/// any more.
#[derive(Args)]
pub(crate) struct Watch {
    /// As JSON, one object a line; the last one, {"ended":"..."}, says why nothing more comes
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    which: Which,
}

/// Hold a region as a mounted file system does
///
/// Registers for the region's events, which pins region and local node (rmdir of either: EBUSY), and prints
/// what a mounted file system would be told. Holds until it ends, in whatever way: Ctrl-C, SIGTERM, nobody
/// reads its output any more.
#[derive(Args)]
#[command(after_help = "\
Example:
  uo2cb hold R &
  rmdir /tmp/o2cb/cluster/c/heartbeat/R    refused: Device or resource busy
  kill %1")]
pub(crate) struct Hold {
    /// Name of the region: its directory under cluster/NAME/heartbeat/
    #[arg(value_parser = arguments::region(), add = ArgValueCompleter::new(arguments::regions))]
    region: String,
    /// Consumers with a lower priority are told first
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    priority: i32,
    /// As JSON, one object a line; the last one, {"ended":"..."}, says why nothing more comes
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    which: Which,
}

impl Watch {
    pub(crate) fn run(self) -> Result<(), Fail> {
        stream(&self.which, &Request::Watch, self.json, "")
    }
}

impl Hold {
    pub(crate) fn run(self) -> Result<(), Fail> {
        let request = Request::Hold { region: (&self.region).into(), priority: self.priority };
        let label = format!("hold {}: ", arguments::said(&self.region));
        stream(&self.which, &request, self.json, &label)
            .map_err(|fail| Fail { message: format!("{label}{}", fail.message), ..fail })
    }
}

/// Follows a stream until it ends; as JSON, the last line says why it ended, whatever the reason is.
fn stream(which: &Which, request: &Request<'_>, json: bool, label: &str) -> Result<(), Fail> {
    end_with_reader()?;
    let mut what = None;
    let ended = which.connect().and_then(|client| follow(client, request, json, label, &mut what));
    if json {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        say(&line(&make!(Line {
            ended: Some(ended.as_ref().err().map_or("released", |fail| &fail.message).to_owned()),
            // The answer to the release, for programs that wait for this key.
            released: (ended.is_ok() && !label.is_empty()).then_some(true),
            time: Some(now.into()),
            what,
        })));
    }
    ended
}

/// Ends this process when nobody reads its output any more (`uo2cb watch | head -1`), even if there is nothing to be
/// written for long. What it holds is released by that.
pub(super) fn end_with_reader() -> Result<(), Fail> {
    let watch = || {
        let stdout = std::io::stdout();
        let mut reader = [PollFd::new(&stdout, PollFlags::empty())];
        while poll(&mut reader, None).is_err() {}
        // If standard output is not open, that shows when the first line is written.
        if reader[0].revents().intersects(PollFlags::ERR | PollFlags::HUP) {
            std::process::exit(0);
        }
    };
    spawn("reader", watch)
}

/// `what` becomes the node's word for the reason, if it gives one.
fn follow(
    mut client: Client,
    request: &Request<'_>,
    json: bool,
    label: &str,
    what: &mut Option<String>,
) -> Result<(), Fail> {
    let mut sender = client.sender()?;
    let (release, mut asked) = (line(&Request::Release), false);
    signals::on_end(move || {
        // A second signal ends this process at once.
        if std::mem::replace(&mut asked, true) || sender.write_all(release.as_bytes()).is_err() {
            std::process::exit(1);
        }
    })?;
    client.request(request)?;
    loop {
        // As JSON also with what only a newer node says.
        let whole = client.receive().map_err(|failure| ended(failure, &client))?;
        let line = Line::deserialize(&whole).map_err(|error| Fail::new(error.to_string()))?;
        // Only the first line must come soon.
        client.patient()?;
        if let Some(why) = line.ended {
            *what = line.what;
            return Err(Fail::new(why));
        }
        let released = line.released.is_some();
        let silent = released && (json || label.is_empty());
        let readable = silent || say(&if json { toolbox::line(&whole) } else { words(&line, label) });
        if released || !readable {
            return Ok(());
        }
        if let Some(event) = line.event {
            // If the connection has failed, the last lines of the node may still be in the buffer.
            let _ = client.send(&json!({"delivered": event.number}));
        }
    }
}

/// Why a stream broke off.
pub(super) fn ended(failure: Failure, client: &Client) -> Fail {
    match (failure, client.fenced()) {
        (Failure::Closed, Some(fenced)) => Fail::new(format!("the node was fenced: {}", fenced.reason())),
        // A node that ends in order would have said so before.
        (Failure::Closed, None) => {
            Fail::new("the node ended without giving a reason: killed, crashed or fenced")
        }
        (other, _) => other.into(),
    }
}

fn words(line: &Line, label: &str) -> String {
    if let Some(event) = &line.event {
        return format!("{label}{} {}\n", event.time, happened(event, label.is_empty()));
    }
    if let Some(note) = &line.note {
        let left_out = match note.left_out {
            0 => String::new(),
            count => format!(" ({count} lines before this were left out)"),
        };
        return format!("{label}{} {}: {}{left_out}\n", note.time, note.about, note.text);
    }
    if let Some(start) = &line.watching {
        let up = |up: &Up| format!("{}{}", in_region(up), title(&up.node));
        return format!("watching, up: {}\n", listed(start.up.iter().map(up), ", "));
    }
    if let Some(start) = &line.holding {
        let up = listed(start.up.iter().map(|up| title(&up.node)), ", ");
        return format!("{label}holding, up: {up}\n");
    }
    if line.released.is_some() { format!("{label}released\n") } else { String::new() }
}

/// An event without its time. Events of the whole node have no region.
pub(super) fn happened(event: &Event, with_region: bool) -> String {
    let by = event.pid.map_or_else(String::new, |pid| format!(" by pid {pid}"));
    let region = event.region.as_ref().filter(|_| with_region);
    let region = region.map_or_else(String::new, |region| format!("{region} "));
    format!("{region}{} {}, {}{by}", title(&event.node), event.edge, event.cause)
}

fn title(node: &NodeRef) -> String {
    named(&node.name, Some(node.num))
}

/// The region of an entry; nothing for a node that is up as a whole.
pub(super) fn in_region(up: &Up) -> String {
    up.region.as_ref().map(|region| format!("{region} ")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_in_words() {
        let (time, node) = ("2026-01-02T03:04:05.000Z", json!({"name": "n1", "num": 1}));
        let up = |region: Option<&str>| json!([{"region": region, "node": node, "since": time}]);
        let note = |left_out: u32| json!({"note": {"time": time, "about": "hold", "text": "x", "left_out": left_out}});
        let linked = json!({"event": {"time": time, "region": "R", "node": node, "edge": "up", "cause": "linked", "pid": 7}});
        let silent = json!({"event": {"time": time, "node": node, "edge": "down", "cause": "silent"}});
        for (line, label, text) in [
            (&note(0), "", "TIME hold: x\n"),
            (&note(3), "", "TIME hold: x (3 lines before this were left out)\n"),
            (&linked, "", "TIME R n1 (1) up, linked by pid 7\n"),
            (&linked, "hold R: ", "hold R: TIME n1 (1) up, linked by pid 7\n"),
            (&silent, "", "TIME n1 (1) down, silent\n"),
            (&json!({"watching": {"up": up(Some("R"))}}), "", "watching, up: R n1 (1)\n"),
            (&json!({"watching": {"up": up(None)}}), "", "watching, up: n1 (1)\n"),
            (&json!({"holding": {"up": []}}), "hold R: ", "hold R: holding, up: nobody\n"),
        ] {
            assert_eq!(words(&Line::deserialize(line).unwrap(), label), text.replace("TIME", time));
        }
    }
}
