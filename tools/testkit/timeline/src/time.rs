//! Parses ISO 8601 timestamps, and formats times and durations for display.

use std::time::Duration;

use time::format_description::well_known::Iso8601;
use time::{Date, OffsetDateTime, PrimitiveDateTime, Time, UtcOffset};

/// Parses any ISO 8601 timestamp into the time since the Unix epoch. A timestamp without a UTC offset is read
/// as local time.
pub(super) fn parse(text: &str) -> Option<Duration> {
    let Parts { date, clock, offset } = Parts::of(text)?;
    let date = Date::parse(&date, &Iso8601::DEFAULT).ok()?;
    let (clock, carry) = normalize_clock(clock);
    let datetime = PrimitiveDateTime::new(date, Time::parse(&clock, &Iso8601::DEFAULT).ok()?).assume_utc();
    let offset = match offset.as_str() {
        // Look up the UTC offset twice. The first lookup treats the local time as UTC, so it can land on the
        // wrong side of a daylight saving time change. The second lookup uses the first result to correct
        // that.
        "" => local_offset(datetime.replace_offset(local_offset(datetime))),
        offset => UtcOffset::parse(offset, &Iso8601::DEFAULT).ok()?,
    };
    let since: Duration = (datetime.replace_offset(offset) - OffsetDateTime::UNIX_EPOCH).try_into().ok()?;
    Some(since + carry)
}

pub(super) fn has_offset(text: &str) -> bool {
    text.ends_with('Z') || Parts::of(text).is_some_and(|parts| !parts.offset.is_empty())
}

fn local_offset(at: OffsetDateTime) -> UtcOffset {
    UtcOffset::local_offset_at(at).unwrap_or(UtcOffset::UTC)
}

/// The components of a timestamp. Each may be in the basic or the extended format of ISO 8601.
struct Parts {
    date: String,
    clock: String,
    offset: String,
}

impl Parts {
    fn of(text: &str) -> Option<Self> {
        let text = text.trim().replace('\u{2212}', "-").to_uppercase();
        let (date, rest) = text.split_once(['T', ' '])?;
        // The name of the time zone may follow the offset in brackets.
        let rest = rest.split('[').next().unwrap_or(rest).replace("UTC", "Z").replace("GMT", "Z");
        let (clock, offset) = rest.split_at(rest.find(['Z', '+', '-']).unwrap_or(rest.len()));
        Some(Self { date: date.into(), clock: clock.trim().into(), offset: offset.trim().into() })
    }
}

/// Rewrites a leap second (`:60`) or end-of-day midnight (`24:00`) as an ordinary time of day. Returns that
/// time, and the duration that must be added to it to get the original instant.
fn normalize_clock(mut clock: String) -> (String, Duration) {
    let second = if clock.contains(':') { 6..8 } else { 4..6 };
    if clock.get(second.clone()) == Some("60") {
        clock.replace_range(second, "59");
        return (clock, Duration::from_secs(1));
    }
    if clock.starts_with("24") && clock[2..].bytes().all(|byte| b"0:.,".contains(&byte)) {
        clock.replace_range(..2, "00");
        return (clock, Duration::from_secs(86_400));
    }
    (clock, Duration::ZERO)
}

/// The time of day, as `07:55:31`.
pub(super) fn time_of_day(at: Duration) -> String {
    uo2cb_protocol::utc(at).get(11..19).unwrap_or_default().to_owned()
}

/// An instant as the checks print it: `9.9 s` after `zero`, or `-0.3 s` before it.
pub fn seconds_since(zero: Duration, at: Duration) -> String {
    let tenths = (at.abs_diff(zero).as_millis() + 50) / 100;
    format!("{}{}.{} s", if at < zero && tenths > 0 { "-" } else { "" }, tenths / 10, tenths % 10)
}

/// Formats a duration as `1.234 s`, `2 min 5 s` or `3 h 20 min`.
pub(super) fn format_duration(time: Duration) -> String {
    let seconds = time.as_secs();
    match seconds {
        0..60 if time.subsec_millis() == 0 => format!("{seconds} s"),
        0..60 => format!("{seconds}.{:03} s", time.subsec_millis()),
        60..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        _ => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_round_trip() {
        for seconds in
            [0, 951_782_400, 1_709_251_199, 1_795_334_131, 4_107_542_400, 68_169_600, 253_402_300_799]
        {
            let at = Duration::from_millis(seconds * 1000 + 7);
            assert_eq!(parse(&uo2cb_protocol::utc(at)), Some(at), "{seconds}");
        }
    }

    #[test]
    fn every_form_of_iso_8601_is_read() {
        let at = parse("2026-11-22T07:55:31.250Z").unwrap();
        assert_eq!(at, Duration::from_millis(1_795_334_131_250));

        for text in [
            "2026-11-22T07:55:31,25Z",
            "2026-11-22t07:55:31.250000000z",
            "2026-11-22 07:55:31.250+00:00",
            "2026-11-22 07:55:31.25 +0000",
            "2026-11-22 07:55:31.25 UTC",
            "2026-11-22T08:55:31.250+0100",
            "2026-11-22T08:55:31.250+01",
            "2026-11-22T08:55:31.250+01:00[Europe/Berlin]",
            "2026-11-22T04:25:31.250-03:30",
            "2026-11-22T04:25:31.250\u{2212}03:30",
            "20261122T075531.25Z",
            "20261122T085531,25+0100",
            "2026-11-22T075531.25Z",
            "2026-W47-7T07:55:31.25Z",
            "2026W477T075531.25Z",
            "2026-326T07:55:31.25Z",
            "2026326T075531.25Z",
            "+002026-11-22T07:55:31.25Z",
        ] {
            assert_eq!(parse(text), Some(at), "{text}");
            assert!(has_offset(text), "{text}");
        }

        let second = |text: &str| parse(text).map(|at| at.as_secs());
        assert_eq!(second("2026-11-22T07:55Z"), Some(1_795_334_100));
        assert_eq!(second("2026-11-22T07+00:00"), Some(1_795_330_800));
        assert_eq!(second("2016-12-31T23:59:60Z"), second("2017-01-01T00:00:00Z"));
        assert_eq!(second("20161231T235960.5Z"), second("2017-01-01T00:00:00Z"));
        assert_eq!(second("2026-11-22T24:00:00Z"), second("2026-11-23T00:00:00Z"));

        assert!(parse("2026-11-22T07:55:31").is_some());
        assert!(!has_offset("2026-11-22T07:55:31"));
    }

    #[test]
    fn invalid_timestamps_are_rejected() {
        for text in [
            "",
            "Z",
            "T",
            "now",
            "1969-12-31T23:59:59Z",
            "2026-13-01T00:00:00Z",
            "2026-02-29T00:00:00Z",
            "2026-11-2T07:55:31Z",
            "22.11.2026 07:55:31",
            "11/22/2026 07:55:31",
            "2026-11-22",
            "2026-01-01T24:00:01Z",
            "2026-01-01T00:60:00Z",
            "2026-01-01T00:00:00.Z",
            "2026-01-01T00:00:00.\u{e4}Z",
            "2026-01-01-01T00:00:00Z",
            "2026-01-01T00:00:00+25:00",
            "99999999999999999999-01-01T00:00:00Z",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn durations_are_formatted() {
        for (millis, text) in
            [(0, "0 s"), (1_234, "1.234 s"), (125_000, "2 min 5 s"), (12_000_000, "3 h 20 min")]
        {
            assert_eq!(format_duration(Duration::from_millis(millis)), text);
        }
    }
}
