//! Converts events, log records and errors into control protocol messages.

use serde::Serialize;
use serde_json::Value;
use uo2cb_core::heartbeat::{Cause, Event, NodeName};
use uo2cb_core::{Note, Refusal, Topic};
use uo2cb_fast_clock::{FastClock, unix_now};
use uo2cb_protocol::{self as protocol, ErrorCode, Line, NodeRef, Refused, Up, Watching, make};

use crate::daemon::error_code;
use crate::daemon::log::{cause, edge, fields};
use crate::daemon::monitor::{InitialState, UpIn};

/// Serializes a message into a JSON value, whose keys are sorted.
pub(super) fn value(line: impl Serialize) -> Value {
    // This cannot fail, as all keys are strings.
    serde_json::to_value(line).unwrap_or_default()
}

pub(crate) fn event(event: &Event) -> protocol::Event {
    let pid = match event.cause {
        Cause::Linked(pid) | Cause::Unlinked(pid) => Some(pid),
        Cause::Beats | Cause::Silent | Cause::Restarted | Cause::Stopped => None,
    };
    make!(protocol::Event {
        cause: cause(event.cause),
        edge: edge(event.edge),
        node: node(&event.node),
        number: event.number,
        pid,
        region: event.region.as_ref().map(|region| region.name.to_string()),
        text: event.to_string(),
        time: event.at.into(),
    })
}

/// Converts a log record of the engine. `left_out` is the number of earlier records that were dropped because
/// the client did not read them.
pub(super) fn engine_record(topic: Topic, note: &Note, left_out: u64, clock: Option<&FastClock>) -> Value {
    let note = make!(protocol::Note {
        about: topic.as_str().to_owned(),
        facts: fields(note),
        left_out,
        text: note.to_string(),
        time: unix_now(clock).into(),
    });
    value(make!(Line { note: Some(note) }))
}

pub(super) fn daemon_record(record: &protocol::Note, left_out: u64) -> Value {
    let mut record = record.clone();
    record.left_out = left_out;
    value(make!(Line { note: Some(record) }))
}

fn node(node: &NodeName) -> NodeRef {
    make!(NodeRef { name: node.name.to_string(), num: node.num.get() })
}

/// The reply to `watch`.
pub(super) fn watching(state: &InitialState, clock: Option<&FastClock>) -> Value {
    let InitialState { up, cluster, local } = state;
    let watching = make!(Watching {
        cluster: cluster.as_ref().map(ToString::to_string),
        node: local.as_ref().map(node),
        time: unix_now(clock).into(),
        up: self::up(up, None),
    });
    value(make!(Line { watching: Some(watching) }))
}

/// The reply to `hold`.
pub(super) fn holding(region: String, up: &[UpIn]) -> Value {
    let up = self::up(up, Some(&region));
    value(make!(Line { holding: Some(make!(protocol::Holding { region, up })) }))
}

/// Converts a list of nodes that are up. With the disk heartbeat, the entries name no region. They then get
/// the name `held`, which is the region that the client holds.
pub(crate) fn up(up: &[UpIn], held: Option<&str>) -> Vec<Up> {
    let one = |up: &UpIn| {
        make!(Up {
            node: node(&up.node),
            region: up.region.as_ref().map(ToString::to_string).or_else(|| held.map(str::to_owned)),
            since: up.since.into()
        })
    };
    up.iter().map(one).collect()
}

pub(super) fn refusal(refusal: Refusal) -> Value {
    let errno = Some(refusal.errno().to_string());
    let code = error_code::of_refusal(refusal);
    value(make!(Line { error: Some(make!(Refused { code, errno, message: refusal.message().to_owned() })) }))
}

pub(super) fn unknown_request() -> Value {
    let code = Some(ErrorCode::UnknownRequest);
    value(make!(Line { error: Some(make!(Refused { code, message: "unknown request".to_owned() })) }))
}

pub(super) fn error(message: &str) -> Value {
    value(make!(Line { error: Some(make!(Refused { message: message.to_owned() })) }))
}
