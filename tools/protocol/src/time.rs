//! The timestamp type that all uo2cb output uses.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A timestamp in milliseconds since the Unix epoch, formatted as `2026-11-22T07:55:31.123Z`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Time(u64);

const TEXT_LEN: usize = 24;
const SECS_PER_DAY: u64 = 86_400;

impl Time {
    /// Returns the time since the Unix epoch.
    #[must_use]
    pub fn unix(self) -> Duration {
        Duration::from_millis(self.0)
    }

    /// Formats the timestamp. Years after 9999 are clamped, so the length is constant. This does not
    /// allocate, because one status can contain 250,000 timestamps.
    fn text(self) -> [u8; TEXT_LEN] {
        let ms = (self.0 % 1000) as u32;
        let seconds = self.0 / 1000;
        let (year, month, day) = civil_from_days(seconds / SECS_PER_DAY);
        let second = (seconds % SECS_PER_DAY) as u32;

        let mut text = *b"0000-00-00T00:00:00.000Z";
        let mut put = |index: usize, two: u32| {
            text[index] += (two / 10 % 10) as u8;
            text[index + 1] += (two % 10) as u8;
        };

        let year = year.min(9999) as u32;
        put(0, year / 100);
        put(2, year % 100);
        put(5, month as u32);
        put(8, day as u32);
        put(11, second / 3600);
        put(14, second / 60 % 60);
        put(17, second % 60);
        put(20, ms / 10);
        text[22] += (ms % 10) as u8;
        text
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
        f.pad(std::str::from_utf8(&self.text()).unwrap_or_default())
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
        let number = |index: usize, digits: usize| {
            let digits =
                text.get(index..index + digits).filter(|part| part.bytes().all(|c| c.is_ascii_digit()));
            digits.and_then(|part| part.parse::<u64>().ok()).ok_or(ParseTimeError)
        };

        let day = days_from_civil(number(0, 4)?, number(5, 2)?, number(8, 2)?).ok_or(ParseTimeError)?;
        let second = number(11, 2)? * 3600 + number(14, 2)? * 60 + number(17, 2)?;
        let time = Self((day * SECS_PER_DAY + second) * 1000 + number(20, 3)?);

        // Format the parsed time and compare it with the input. This validates the separators and the range
        // of each field.
        if time.text() == text.as_bytes() { Ok(time) } else { Err(ParseTimeError) }
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(std::str::from_utf8(&self.text()).unwrap_or_default())
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Cow::<'de, str>::deserialize(from)?.parse().map_err(de::Error::custom)
    }
}

/// Converts days since 1970-01-01 to a Gregorian year, month and day. The calculation uses 400-year cycles,
/// and years that begin in March so that the leap day comes last.
fn civil_from_days(days: u64) -> (u64, u64, u64) {
    let days = days + 719_468;
    let cycle = days / 146_097;
    let day_of_cycle = days % 146_097;

    let year_of_cycle =
        (day_of_cycle - day_of_cycle / 1460 + day_of_cycle / 36_524 - day_of_cycle / 146_096) / 365;
    let day_of_year = day_of_cycle - (365 * year_of_cycle + year_of_cycle / 4 - year_of_cycle / 100);
    let year = cycle * 400 + year_of_cycle;

    let months_since_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * months_since_march + 2) / 5 + 1;
    if months_since_march < 10 {
        (year, months_since_march + 3, day)
    } else {
        (year + 1, months_since_march - 9, day)
    }
}

/// The inverse of [`civil_from_days`]. Returns `None` for a date before 1970 or an invalid month.
fn days_from_civil(year: u64, month: u64, day: u64) -> Option<u64> {
    let (year, month) = match month {
        1..=2 => (year.checked_sub(1)?, month + 9),
        3..=12 => (year, month - 3),
        _ => return None,
    };
    (year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day).checked_sub(719_469)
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

        for day in 0..150_000 {
            let (year, month, of_month) = civil_from_days(day);
            assert_eq!(days_from_civil(year, month, of_month), Some(day));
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

        assert_eq!(Time(u64::MAX).to_string().len(), TEXT_LEN);
    }
}
