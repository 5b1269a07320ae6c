//! The timestamp type that all uo2cb output uses.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use time::{Date, OffsetDateTime};

/// A timestamp in milliseconds since the Unix epoch, formatted as `2026-11-22T07:55:31.123Z`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Time(u64);

const TEXT_LEN: usize = 24;
const SECS_PER_DAY: u64 = 86_400;
const EPOCH: Date = OffsetDateTime::UNIX_EPOCH.date();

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

/// Converts days since 1970-01-01 to a Gregorian year, month and day.
fn civil_from_days(days: u64) -> (u64, u64, u64) {
    // A `Date` ends in the year 9999, but the calendar repeats.
    const DAYS_PER_400_YEARS: u64 = 146_097;

    let date = EPOCH + time::Duration::days((days % DAYS_PER_400_YEARS) as i64);
    let (year, month, day) = date.to_calendar_date();
    (year as u64 + days / DAYS_PER_400_YEARS * 400, month as u64, day.into())
}

/// The inverse of [`civil_from_days`]. Returns `None` for an invalid date, or one before 1970.
fn days_from_civil(year: u64, month: u64, day: u64) -> Option<u64> {
    let month = u8::try_from(month).ok()?.try_into().ok()?;
    let date = Date::from_calendar_date(year.try_into().ok()?, month, day.try_into().ok()?).ok()?;
    (date - EPOCH).whole_days().try_into().ok()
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
