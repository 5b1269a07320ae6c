//! The structured fields that accompany a log record's text in JSON logs and in messages to watching clients.
//! Existing keys and values must not change, but new ones may be added.

use std::time::Duration;

use uo2cb_core::heartbeat::disk::DiskNote;
use uo2cb_core::heartbeat::{Cause, Edge, Event, NodeName};
use uo2cb_core::net::{Endpoint, NetNote, RejectReason};
use uo2cb_core::quorum::QuorumNote;
use uo2cb_core::{NodeNum, Note, Topic, escape_bytes};
use uo2cb_protocol::{self as protocol, Details, LogFields, make};

/// Returns the structured fields of a log record. The field `what` holds the event type. `peer` and
/// `peer_num` identify the node that the record is about, which may be the local node.
pub(crate) fn fields(record: &Note) -> LogFields {
    match record {
        Note::Event(record) => event(record),
        Note::Net(record) => net(record),
        Note::Quorum(record) => quorum(record),
        Note::Disk { region, device, note: record } => {
            let mut facts = disk(record);
            facts.region = Some(region.to_string());
            facts.device = Some(device.clone());
            facts
        }
        Note::Fence(reason) => {
            make!(LogFields { what: Some("fenced".into()), why: Some(reason.kind().into()) })
        }
        Note::Suppressed { last, .. } => fields(last),
        _ => LogFields::default(),
    }
}

fn fields_for(what: &str) -> LogFields {
    make!(LogFields { what: Some(what.into()) })
}

fn fields_for_node(what: &str, node: NodeNum) -> LogFields {
    make!(LogFields { peer_num: Some(node.get()), what: Some(what.into()) })
}

pub(crate) fn edge(edge: Edge) -> protocol::Edge {
    match edge {
        Edge::Up => protocol::Edge::Up,
        Edge::Down => protocol::Edge::Down,
    }
}

pub(crate) fn cause(cause: Cause) -> protocol::Cause {
    match cause {
        Cause::Linked(_) => protocol::Cause::Linked,
        Cause::Unlinked(_) => protocol::Cause::Unlinked,
        Cause::Beats => protocol::Cause::Beats,
        Cause::Silent => protocol::Cause::Silent,
        Cause::Restarted => protocol::Cause::Restarted,
        Cause::Stopped => protocol::Cause::Stopped,
    }
}

fn event(event: &Event) -> LogFields {
    let NodeName { name, num } = &event.node;
    make!(LogFields {
        cause: Some(cause(event.cause)),
        edge: Some(edge(event.edge)),
        peer: Some(name.to_string()),
        peer_num: Some(num.get()),
        region: event.region.as_ref().map(|region| region.name.to_string()),
    })
}

fn ms(time: Duration) -> Option<u64> {
    Some(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

fn net(record: &NetNote) -> LogFields {
    let about = |what, node: &Endpoint| {
        let mut facts = fields_for_node(what, node.num);
        facts.peer = Some(node.name.to_string());
        facts
    };
    // `port` is the ephemeral port of the connecting side. Both sides know it, so it identifies the
    // connection.
    let with_port = |what, node, port: u16| {
        let mut facts = about(what, node);
        facts.port = Some(port);
        facts
    };
    let silent = |what, node, time| {
        let mut facts = about(what, node);
        facts.silent_ms = ms(time);
        facts
    };

    match record {
        NetNote::Connected(node, port) => with_port("connected", node, *port),
        NetNote::Accepted(node, port) => with_port("accepted", node, *port),
        NetNote::NotConnected(node) => about("lost", node),
        NetNote::Closed(node, _) => about("closed", node),
        NetNote::Mismatch(node, _) => about("mismatch", node),
        NetNote::Broken(node, _) => about("broken", node),
        NetNote::HalfIdle(node, time) => silent("silent", node, *time),
        NetNote::Idle(node, time) => silent("idle", node, *time),
        NetNote::NotEstablished(num, _) => fields_for_node("not connected", *num),
        NetNote::Rejected(RejectReason::Unknown { .. }) => fields_for("stranger"),
        NetNote::Rejected(
            RejectReason::Lower { node, .. }
            | RejectReason::NotHeartbeating { node, .. }
            | RejectReason::Second { node, .. },
        ) => about("stranger", node),
        NetNote::TimeoutChangeRefused(..) => fields_for("agreed"),
    }
}

fn quorum(record: &QuorumNote) -> LogFields {
    match record {
        QuorumNote::Decided(decision) => fields_for(if decision.must_fence() { "fence" } else { "stay" }),
        QuorumNote::Held { node, .. } => fields_for_node("held", *node),
        QuorumNote::Free { node, .. } => fields_for_node("free", *node),
        QuorumNote::HeldTooLong { node, held, .. } => {
            let mut facts = fields_for_node("standing", *node);
            facts.held_ms = ms(*held);
            facts
        }
        QuorumNote::CountChanged(..) => LogFields::default(),
    }
}

fn disk(record: &DiskNote) -> LogFields {
    let silent = |what: &str, time, timeout: Option<Duration>| {
        make!(LogFields { silent_ms: ms(time), timeout_ms: timeout.and_then(ms), what: Some(what.into()) })
    };
    match record {
        DiskNote::BeatFailed(errno) => {
            make!(LogFields { errno: Some(errno.to_string()), what: Some("failed".into()) })
        }
        DiskNote::WriteTimeout(time) => silent("timeout", *time, None),
        DiskNote::HalfSilent { silent: time, timeout, .. } => silent("silent", *time, Some(*timeout)),
        DiskNote::Hung { half, .. } => silent("hung", *half, None),
        DiskNote::ExtensionRequested { from, .. } => fields_for_node("time asked", *from),
        DiskNote::AllHung => fields_for("all hung"),
        DiskNote::ExtensionGranted => fields_for("time given"),
        DiskNote::NotSent { node, .. } => fields_for_node("not sent", *node),
        _ => LogFields::default(),
    }
}

pub(super) fn details(record: &Note) -> Details {
    let (mut details, caller) = match record {
        Note::Refused { call, path, value, refusal, detail, caller, .. } => {
            let details = make!(Details {
                call: Some((*call).to_owned()),
                detail: detail.clone(),
                facts: make!(LogFields { errno: Some(refusal.errno().to_string()) }),
                path: Some(escape_bytes(path)),
                rule: Some(refusal.message().to_owned()),
                value: value.as_deref().map(escape_bytes),
            });
            (details, caller)
        }
        Note::Called { call, path, value, answer, took, caller, program, .. } => {
            let errno = answer.as_ref().err().map(|refusal| refusal.errno().to_string());
            let details = make!(Details {
                about: Some("call".to_owned()),
                answer: answer.as_ref().ok().and_then(|text| text.as_deref()).map(escape_bytes),
                call: Some((*call).to_owned()),
                facts: make!(LogFields { errno, took_ms: ms(*took) }),
                path: Some(escape_bytes(path)),
                program: program.as_deref().map(escape_bytes),
                rule: answer.as_ref().err().map(|refusal| refusal.message().to_owned()),
                value: value.as_deref().map(escape_bytes),
            });
            (details, caller)
        }
        Note::Ignored { path, value, rule, caller } => {
            let details = make!(Details {
                call: Some("store".to_owned()),
                path: Some(escape_bytes(path)),
                rule: Some((*rule).to_owned()),
                value: Some(escape_bytes(value)),
            });
            (details, caller)
        }
        record => {
            let about = record.topic().map(Topic::as_str);
            let about = about.or_else(|| matches!(record, Note::Event(_)).then_some("node"));
            return make!(Details { about: about.map(str::to_owned), facts: fields(record) });
        }
    };

    details.pid = Some(caller.pid);
    details.uid = Some(caller.uid);
    details
}

pub(super) fn daemon_event_details(about: &str, what: &str) -> Details {
    make!(Details { about: Some(about.to_owned()), facts: fields_for(what) })
}
