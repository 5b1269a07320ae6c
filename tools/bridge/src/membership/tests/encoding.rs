//! Tests of the wire format of messages.

use super::*;

#[test]
fn a_wait_time_is_rounded_up_in_messages() {
    let millis = Duration::from_millis;
    for (time, received) in [
        (Duration::ZERO, millis(1)),
        (Duration::from_micros(500), millis(1)),
        (Duration::from_micros(6_000_001), millis(6001)),
        (Duration::from_secs(1 << 61), millis(u64::MAX)),
    ] {
        let message = |time| {
            Message::View(View {
                ring: R1,
                number: 7,
                fence: FencePolicy::Wait(time),
                links: vec![],
                dead: vec![],
            })
        };
        assert_eq!(Message::decode(&message(time).encode()), Some(message(received)), "{time:?}");
    }
}

#[test]
fn messages_round_trip() {
    let view = View {
        ring: R1,
        number: 7,
        fence: FencePolicy::Wait(Duration::from_secs(9)),
        links: vec![(incarnation(1), ReportedLink::Up), (incarnation(2), ReportedLink::Unfenced)],
        dead: vec![incarnation(2)],
    };
    for message in [Message::View(view), Message::Fenced(incarnation(3), true), Message::Echo(9)] {
        let bytes = message.encode();
        assert_eq!(Message::decode(&bytes), Some(message));
        for length in 0..bytes.len() {
            assert_eq!(Message::decode(&bytes[..length]), None);
        }
        assert_eq!(Message::decode(&[&bytes[..], &[0]].concat()), None);
        assert_eq!(Message::decode(&[&[9], &bytes[1..]].concat()), None);
    }
}
