//! The timestamp type that all uo2cb output uses.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A timestamp in milliseconds since the Unix epoch, formatted as `2026-11-22T07:55:31.123Z`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Time(u64);

/// The end of the year 9999. Later times are clamped, so the length of the text is constant.
const MAX_MILLIS: u64 = 253_402_300_799_999;

impl Time {
    /// Returns the time since the Unix epoch.
    #[must_use]
    pub fn unix(self) -> Duration {
        Duration::from_millis(self.0)
    }
}

impl From<Duration> for Time {
    /// Converts from the time since the Unix epoch.
    fn from(unix: Duration) -> Self {
        Self(u64::try_from(unix.as_millis()).unwrap_or(u64::MAX))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = UNIX_EPOCH + Duration::from_millis(self.0.min(MAX_MILLIS));
        let text = humantime::format_rfc3339_millis(time);
        // Only padding needs an allocation. One status can contain 250,000 timestamps.
        if f.width().is_some() { f.pad(&text.to_string()) } else { text.fmt(f) }
    }
}

/// The error for a string that is not a valid timestamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ParseTimeError;

impl fmt::Display for ParseTimeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("expected a timestamp such as 2026-11-22T07:55:31.123Z")
    }
}

impl std::error::Error for ParseTimeError {}

impl FromStr for Time {
    type Err = ParseTimeError;

    fn from_str(text: &str) -> Result<Self, ParseTimeError> {
        let time = humantime::parse_rfc3339(text).map_err(|_| ParseTimeError)?;
        time.duration_since(UNIX_EPOCH).map(Self::from).map_err(|_| ParseTimeError)
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Cow::<'de, str>::deserialize(from)?.parse().map_err(de::Error::custom)
    }
}

/// Formats a Unix time as `2026-11-22T07:55:31.123Z`.
#[must_use]
pub fn utc(unix: Duration) -> String {
    Time::from(unix).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_round_trip() {
        for (seconds, text) in [
            (0, "1970-01-01T00:00:00.007Z"),
            (951_782_400, "2000-02-29T00:00:00.007Z"),
            (1_709_251_199, "2024-02-29T23:59:59.007Z"),
            (1_795_334_131, "2026-11-22T07:55:31.007Z"),
            (4_107_542_400, "2100-03-01T00:00:00.007Z"),
        ] {
            let time = Time::from(Duration::from_millis(seconds * 1000 + 7));
            assert_eq!(time.to_string(), text);
            assert_eq!(text.parse(), Ok(time));
        }
    }

    #[test]
    fn invalid_timestamps_are_rejected() {
        for text in [
            "",
            "S",
            "2026-11-22T07:55:31.123",
            "2026-11-22 07:55:31.123Z",
            "2026-13-22T07:55:31.123Z",
            "2026-02-30T07:55:31.123Z",
            "1969-12-31T23:59:59.999Z",
            "2026-11-22T07:60:31.123Z",
            "2026-11-22T07:55:31.123Z ",
            "20\u{e4}6-11-22T07:55:31.12Z",
        ] {
            assert_eq!(text.parse::<Time>(), Err(ParseTimeError), "{text}");
        }

        assert_eq!(Time(u64::MAX).to_string(), "9999-12-31T23:59:59.999Z");
    }

    #[test]
    fn timestamps_are_padded() {
        assert_eq!(format!("{:<25}|", Time(7)), "1970-01-01T00:00:00.007Z |");
    }
}
