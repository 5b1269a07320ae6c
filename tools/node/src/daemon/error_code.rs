//! The codes by which a client tells rejections apart.

use uo2cb_core::Refusal;
use uo2cb_protocol::ErrorCode;

const REFUSAL_CODES: [(Refusal, ErrorCode); 6] = [
    (Refusal::SlotOutOfRange, ErrorCode::SlotOutOfRange),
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
