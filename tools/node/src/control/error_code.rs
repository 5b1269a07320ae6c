//! The codes by which a client tells rejections apart, and their recovery from the messages of older versions.

use uo2cb_core::Refusal;
use uo2cb_protocol::{self as protocol, ErrorCode, Refused};

const REFUSAL_CODES: [(Refusal, ErrorCode); 6] = [
    (Refusal::BeyondBlocks, ErrorCode::SlotOutOfRange),
    (Refusal::NoLocalNode, ErrorCode::NoLocalNode),
    (Refusal::NoSuchRegion, ErrorCode::NoSuchRegion),
    (Refusal::NotABlockDevice, ErrorCode::NotABlockDevice),
    (Refusal::Unreadable, ErrorCode::DiskUnreadable),
    (Refusal::Unstable, ErrorCode::RegionNotSteady),
];

/// The code that a node sends for `refusal`.
pub(crate) fn of_refusal(refusal: Refusal) -> Option<ErrorCode> {
    if let Refusal::SlotsTaken(_) = refusal {
        return Some(ErrorCode::SlotsOverlap);
    }
    let (_, code) = REFUSAL_CODES.into_iter().find(|(known, _)| *known == refusal)?;
    Some(code)
}

/// The code of an error reply from a server of any version.
pub(super) fn of_reply(reply: &Refused) -> Option<ErrorCode> {
    reply.code.clone().or_else(|| from_legacy_message(&reply.message))
}

/// The code of a rejected operation in the status of a node of any version.
pub fn refusal_code(refusal: &protocol::Refusal) -> Option<ErrorCode> {
    refusal.code.clone().or_else(|| from_legacy_message(refusal.details.rule.as_deref()?))
}

/// Servers up to version 0.4.0 sent no code. These are their messages, so do not reword them.
fn from_legacy_message(message: &str) -> Option<ErrorCode> {
    Some(match message {
        "the region has no slot for the local node" => ErrorCode::SlotOutOfRange,
        "no local node is configured" => ErrorCode::NoLocalNode,
        "no such region" => ErrorCode::NoSuchRegion,
        "the file descriptor does not refer to a block device" => ErrorCode::NotABlockDevice,
        "cannot read the heartbeat slots" => ErrorCode::DiskUnreadable,
        "the region did not become steady" => ErrorCode::RegionNotSteady,
        // This rejection had no code up to version 0.9.0.
        "the slots overlap another region on this node" => ErrorCode::SlotsOverlap,
        "unknown request" => ErrorCode::UnknownRequest,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_message_matters_only_without_a_code() {
        for (reply, code) in [
            (json!({"code": "unknown-request", "message": "reworded"}), Some(ErrorCode::UnknownRequest)),
            (json!({"code": "new", "message": "unknown request"}), Some(ErrorCode::Other("new".into()))),
            (json!({"message": "unknown request"}), Some(ErrorCode::UnknownRequest)),
            (json!({"message": "too many clients"}), None),
        ] {
            assert_eq!(of_reply(&from_value(reply).unwrap()), code);
        }
    }

    #[test]
    fn refusals_of_old_and_new_nodes_have_a_code() {
        let old = json!({"rule": "no local node is configured"});
        let new = json!({"code": of_refusal(Refusal::NoLocalNode), "rule": "reworded"});
        for refusal in [old, new] {
            assert_eq!(refusal_code(&from_value(refusal).unwrap()), Some(ErrorCode::NoLocalNode));
        }
    }
}
