//! Fuzzes the o2net message decoder.

use uo2cb_core::net::wire::{HEADER_BYTES, Message, PAYLOAD_MAX, ProtocolError};

/// Finds the end of the first message in a stream, from the magic and the length in its header alone.
fn message_end(stream: &[u8]) -> Result<Option<usize>, ProtocolError> {
    if stream.len() < HEADER_BYTES {
        return Ok(None);
    }
    let field = |at: usize| u16::from_be_bytes([stream[at], stream[at + 1]]);
    let magic = field(0);
    let length = field(2);
    if magic & 0xff00 != 0xfa00 || !(0x55..=0x58).contains(&(magic & 0xff)) {
        return Err(ProtocolError::Magic(magic));
    }
    if usize::from(length) > PAYLOAD_MAX {
        return Err(ProtocolError::Length(length));
    }
    let end = HEADER_BYTES + usize::from(length);
    Ok((end <= stream.len()).then_some(end))
}

/// The first byte of `input` sets the size of the chunks in which the stream arrives. The rest is the stream.
pub(super) fn fuzz_messages(input: &[u8]) {
    let Some((step, stream)) = input.split_first() else { return };

    let mut begin = 0;
    let mut received = 0;
    while received < stream.len() {
        received = stream.len().min(received + 1 + usize::from(*step));
        loop {
            let rest = &stream[begin..received];
            let found = Message::decode(rest);
            assert_eq!(
                found.map(|found| found.map(|(_, consumed)| consumed)),
                message_end(rest),
                "where it ends"
            );

            let (message, consumed) = match found {
                Ok(Some(found)) => found,
                Ok(None) => break,
                Err(_) => return,
            };
            check_round_trip(message, rest, consumed);
            begin += consumed;
        }
    }
}

/// Checks the encoding of a message that was decoded from the first `consumed` bytes of `rest`.
fn check_round_trip(message: Message<'_>, rest: &[u8], consumed: usize) {
    let mut encoded = message.header().expect("a payload that fits").to_vec();
    encoded.extend_from_slice(message.payload());
    assert_eq!(Message::decode(&encoded), Ok(Some((message, encoded.len()))), "sent again");

    if matches!(message, Message::Request { .. }) {
        // Encoding the request again must reproduce the input, except for the padding and the status
        // fields. Only responses use the status fields.
        assert_eq!((&encoded[..6], &encoded[16..]), (&rest[..6], &rest[16..consumed]), "the same request");
    }
}
