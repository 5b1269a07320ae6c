//! Receives and sends a peer's messages: requests, their status replies, and keepalives.

use super::{ConnectionPhase, Message, Peer, PeerConnection};
use crate::effect::Effect;
use crate::ids::ConnectionId;
use crate::messages::net_io::{Handler, Incoming, NetRequest, SendError};
use crate::messages::net_wire::{self, HANDSHAKE_BYTES, Handshake, MessageKind, SystemStatus, Ticket};
use crate::net::NetContext;
use crate::net::handler_table::{self, Handlers};

impl Peer {
    /// Appends `bytes` to the inbox, and handles the handshake and each message that is now complete
    /// (`o2net_advance_rx`).
    pub(in crate::net) fn on_received(&mut self, bytes: &[u8], handlers: &Handlers, cx: &mut NetContext<'_>) {
        debug_assert!(self.has_socket(), "`Net` finds the peer by its connection");
        let Some(connection) = &mut self.connection else { return };
        let mut inbox = core::mem::take(&mut connection.inbox);
        inbox.extend_from_slice(bytes);

        // A rejected handshake or a protocol error drops the connection, which ends the loop.
        let mut consumed = 0;
        while let Some(connection) = &self.connection {
            let unread = inbox.get(consumed..).unwrap_or_default();
            match connection.phase {
                ConnectionPhase::Connecting => break,
                ConnectionPhase::Handshake => {
                    let Some(theirs) = unread.first_chunk::<HANDSHAKE_BYTES>() else { break };
                    consumed += HANDSHAKE_BYTES;
                    self.on_handshake(&Handshake::decode(theirs), cx);
                }
                ConnectionPhase::Established => match net_wire::Message::decode(unread) {
                    Ok(None) => break,
                    Ok(Some((message, length))) => {
                        consumed += length;
                        self.on_message(connection.id, message, handlers, cx);
                    }
                    Err(error) => self.on_protocol_error(error, cx),
                },
            }
        }

        if let Some(connection) = &mut self.connection {
            inbox.drain(..consumed);
            connection.inbox = inbox;
        }
    }

    /// `o2net_process_message` in the kernel.
    fn on_message(
        &mut self,
        id: ConnectionId,
        message: net_wire::Message<'_>,
        handlers: &Handlers,
        cx: &mut NetContext<'_>,
    ) {
        self.postpone_idle(cx);

        match message {
            net_wire::Message::Request { kind, ticket, payload } => {
                match handler_table::find_handler(handlers, kind, payload.len()) {
                    Ok(user) => {
                        self.counters.received += 1;
                        self.counters.last = Some(Message { kind, at: cx.now });

                        let incoming = Incoming {
                            user,
                            connection: id,
                            from: self.num,
                            kind,
                            ticket,
                            payload: payload.to_vec(),
                        };
                        cx.effects.push(Effect::Message(incoming));
                    }
                    Err(system) => self.send_status(kind, ticket, Err(system), cx),
                }
            }
            net_wire::Message::Status { ticket, system, status, .. } => {
                if let Some((kind, user)) = self.requests.take_sent(ticket.number) {
                    let handled = system == SystemStatus::Ok;
                    let result = if handled { Ok(status) } else { Err(SendError::System(system)) };
                    cx.effects.push(Effect::Answered { node: self.num, kind, user, result });
                }
            }
            net_wire::Message::KeepaliveRequest => self.send_header(net_wire::Message::KeepaliveAnswer, cx),
            net_wire::Message::KeepaliveAnswer => {}
        }
    }

    /// Sends a request, or queues it until there is a connection.
    pub(in crate::net) fn send_request(
        &mut self,
        kind: MessageKind,
        payload: &[u8],
        user: Handler,
        cx: &mut NetContext<'_>,
    ) {
        if let Err(error) = self.try_send_request(kind, payload, user, cx) {
            handler_table::report_failure(self.num, kind, user, error, cx.effects);
        }
    }

    fn try_send_request(
        &mut self,
        kind: MessageKind,
        payload: &[u8],
        user: Handler,
        cx: &mut NetContext<'_>,
    ) -> Result<(), SendError> {
        if let Some(&PeerConnection { id, .. }) = self.established_connection() {
            let bytes = self.requests.register_and_encode(kind, payload, user).ok_or(SendError::OverLimit)?;
            self.counters.sent += 1;
            cx.request(NetRequest::Send { connection: id, bytes });
            return Ok(());
        }

        if self.has_persistent_error && cx.timing.uses_quorum() {
            return Err(SendError::NotConnected);
        }

        let queued = self.requests.enqueue(kind, payload, user);
        if queued { Ok(()) } else { Err(SendError::OverLimit) }
    }

    pub(in crate::net) fn send_status(
        &self,
        kind: MessageKind,
        ticket: Ticket,
        result: Result<i32, SystemStatus>,
        cx: &mut NetContext<'_>,
    ) {
        let (system, status) = match result {
            Ok(status) => (SystemStatus::Ok, status),
            Err(system) => (system, 0),
        };
        self.send_header(net_wire::Message::Status { kind, ticket, system, status }, cx);
    }

    /// Sends a message that has no payload. It is discarded unless the connection is established.
    pub(super) fn send_header(&self, message: net_wire::Message<'_>, cx: &mut NetContext<'_>) {
        if let (Some(connection), Some(header)) = (self.established_connection(), message.header()) {
            cx.request(NetRequest::Send { connection: connection.id, bytes: header.into() });
        }
    }
}
