//! The o2net handler table, and the outstanding requests to each peer.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use crate::effect::{Effect, Effects};
use crate::ids::NodeNum;
use crate::messages::net_io::{Handler, SendError};
use crate::messages::net_wire::{Message, MessageKind, SystemStatus};

/// The maximum number of requests to one peer that await a reply. The queue of requests that wait for a
/// connection has the same limit.
const MAX_PENDING_REQUESTS: usize = 1024;

/// Maps each message kind to its handler and maximum payload length (`o2net_register_handler`).
pub(super) type Handlers = BTreeMap<MessageKind, (Handler, usize)>;

/// Returns the handler for a request with `length` bytes of payload, or the error status to reply with.
pub(super) fn find_handler(
    handlers: &Handlers,
    kind: MessageKind,
    length: usize,
) -> Result<Handler, SystemStatus> {
    match handlers.get(&kind) {
        None => Err(SystemStatus::NoHandler),
        Some((_, limit)) if length > *limit => Err(SystemStatus::Overflow),
        Some((user, _)) => Ok(*user),
    }
}

/// Reports a failed request to `user`, the local component that sent it.
pub(super) fn report_failure(
    node: NodeNum,
    kind: MessageKind,
    user: Handler,
    error: SendError,
    effects: &mut Effects,
) {
    effects.push(Effect::Answered { node, kind, user, result: Err(error) });
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Requests {
    /// The requests that were sent and await a reply, keyed by message number.
    sent: BTreeMap<u32, (MessageKind, Handler)>,
    /// The requests that wait for a connection, with their payloads.
    queued: VecDeque<(MessageKind, Handler, Vec<u8>)>,
}

impl Requests {
    /// Assigns a message number to a request and returns the encoded request. Returns `None` if too many
    /// requests are outstanding or the payload is too long.
    pub(super) fn register_and_encode(
        &mut self,
        kind: MessageKind,
        payload: &[u8],
        user: Handler,
    ) -> Option<Vec<u8>> {
        if self.sent.len() >= MAX_PENDING_REQUESTS {
            return None;
        }

        let number = self.lowest_free_number();
        let message = Message::Request { kind, ticket: number.into(), payload };
        let mut bytes = Vec::from(message.header()?);
        bytes.extend_from_slice(payload);

        self.sent.insert(number, (kind, user));
        Some(bytes)
    }

    fn lowest_free_number(&self) -> u32 {
        let mut number = 0;
        for &used in self.sent.keys() {
            if used != number {
                break;
            }
            number += 1;
        }
        number
    }

    /// Queues a request until there is a connection. Returns false if the queue is full.
    pub(super) fn enqueue(&mut self, kind: MessageKind, payload: &[u8], user: Handler) -> bool {
        if self.queued.len() >= MAX_PENDING_REQUESTS {
            return false;
        }

        self.queued.push_back((kind, user, payload.to_vec()));
        true
    }

    pub(super) fn next_queued(&mut self) -> Option<(MessageKind, Handler, Vec<u8>)> {
        self.queued.pop_front()
    }

    pub(super) fn take_sent(&mut self, number: u32) -> Option<(MessageKind, Handler)> {
        self.sent.remove(&number)
    }

    /// Fails all requests. The peer may have executed the requests that were sent, but not the queued ones.
    pub(super) fn fail_all(&mut self, node: NodeNum, effects: &mut Effects) {
        for (kind, user) in core::mem::take(&mut self.sent).into_values() {
            report_failure(node, kind, user, SendError::System(SystemStatus::Died), effects);
        }
        self.fail_queued(node, effects);
    }

    pub(super) fn fail_queued(&mut self, node: NodeNum, effects: &mut Effects) {
        for (kind, user, _) in self.queued.drain(..) {
            report_failure(node, kind, user, SendError::NotConnected, effects);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.sent.len() + self.queued.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::ItemId;

    const KIND: MessageKind = MessageKind { message: 1, key: 2 };
    const USER: Handler = Handler::Region(ItemId(1));

    #[test]
    fn outstanding_requests_are_limited() {
        let mut requests = Requests::default();
        assert_eq!(requests.register_and_encode(KIND, &[0; super::super::wire::PAYLOAD_MAX + 1], USER), None);
        assert_eq!(requests.len(), 0);
        for _ in 0..MAX_PENDING_REQUESTS {
            assert!(requests.register_and_encode(KIND, &[], USER).is_some());
            assert!(requests.enqueue(KIND, &[], USER));
        }
        assert!(requests.register_and_encode(KIND, &[], USER).is_none());
        assert!(!requests.enqueue(KIND, &[], USER));
        let mut effects = Effects::default();
        requests.fail_all(NodeNum::new(1).unwrap(), &mut effects);
        assert_eq!((requests.len(), effects.take().len()), (0, 2 * MAX_PENDING_REQUESTS));
    }
}
