//! Tests of the wire format against bytes captured from real kernels in a two-node cluster.

use alloc::string::ToString;
use alloc::vec::Vec;

use super::*;

fn bytes(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> =
        hex.chars().filter_map(|digit| digit.to_digit(16)).map(|digit| digit as u8).collect();
    digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect()
}

#[test]
fn kernel_handshake_round_trips() {
    let captured = bytes("000000000000000b000000000000000100002ee000001388000003e8000003e8");
    let ours = Handshake::new(12_000, 5_000, 1_000, 1_000);
    assert_eq!(ours.encode().as_slice(), captured);
    assert_eq!(Handshake::decode(captured.as_slice().try_into().unwrap()), ours);
}

#[test]
fn kernel_messages_round_trip() {
    let kind = |message| MessageKind { message, key: 0x4cd7_1b4e };
    let status = |message| Message::Status {
        kind: kind(message),
        ticket: 0.into(),
        system: SystemStatus::Ok,
        status: 0,
    };

    for (hex, message) in [
        ("fa570000 00000000 00000000 00000000 00000000 00000000", Message::KeepaliveRequest),
        ("fa580000 00000000 00000000 00000000 00000000 00000000", Message::KeepaliveAnswer),
        (
            "fa550001 00010000 00000000 00000000 4cd71b4e 00000000 02",
            Message::Request { kind: kind(1), ticket: 0.into(), payload: &[2] },
        ),
        ("fa560000 00010000 00000000 00000000 4cd71b4e 00000000", status(1)),
        (
            "fa550001 00020000 00000000 00000000 4cd71b4e 00000000 01",
            Message::Request { kind: kind(2), ticket: 0.into(), payload: &[1] },
        ),
        ("fa560000 00020000 00000000 00000000 4cd71b4e 00000000", status(2)),
    ] {
        let captured = bytes(hex);
        assert_eq!(Message::decode(&captured), Ok(Some((message, captured.len()))), "{hex}");
        assert_eq!([&message.header().unwrap(), message.payload()].concat(), captured, "{hex}");

        // Every truncation must decode as incomplete, and trailing bytes must not change the message's
        // length.
        for end in 0..captured.len() {
            assert_eq!(Message::decode(&captured[..end]), Ok(None), "{hex}, {end} bytes");
        }
        let twice = [&captured[..], &captured[..]].concat();
        assert_eq!(Message::decode(&twice), Ok(Some((message, captured.len()))), "{hex}");
    }
}

#[test]
fn handshake_check_reports_first_mismatch_in_kernel_order() {
    let ours = Handshake::new(12_000, 5_000, 1_000, 1_000);
    let mut theirs = ours;
    theirs.reconnect_delay_ms = 1_500;
    theirs.connector = 7;
    assert_eq!(ours.check(&theirs), Ok(()));

    for (change, line) in [
        (
            (|theirs| theirs.heartbeat_timeout_ms = 16_000) as fn(&mut Handshake),
            "uses a heartbeat timeout of 16000 ms, but we use 12000 ms locally. Disconnecting.",
        ),
        (
            |theirs| theirs.keepalive_delay_ms = 900,
            "uses a keepalive delay of 900 ms, but we use 1000 ms locally. Disconnecting.",
        ),
        (
            |theirs| theirs.idle_timeout_ms = 6_000,
            "uses a network idle timeout of 6000 ms, but we use 5000 ms locally. Disconnecting.",
        ),
        (
            |theirs| theirs.version = 10,
            "Advertised net protocol version 10 but 11 is required. Disconnecting.",
        ),
    ] {
        // Each case adds a mismatch to those of the earlier cases. Only the first mismatch found is reported,
        // so the cases run in the reverse order of the kernel's checks.
        change(&mut theirs);
        assert_eq!(ours.check(&theirs).unwrap_err().to_string(), line);
    }
}
