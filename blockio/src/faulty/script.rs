//! The parser for disk fault scripts.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::queue::Op;

/// A list of disk faults and their triggers, parsed from the syntax described in [`HELP`](Self::HELP).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Script {
    pub(super) rules: Vec<Rule>,
    text: String,
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rule {
    pub(super) fault: Fault,
    /// `None` if the rule applies to both reads and writes.
    pub(super) direction: Option<Op>,
    pub(super) when: When,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Delay(Duration),
    /// The request fails with EIO without reaching the disk.
    Eio,
    Hang,
    /// Nothing is written, and the write succeeds.
    Lost,
    /// Only this many bytes are written, and the write succeeds.
    Torn(usize),
    /// A read at the same offset as the previous read returns the old data again. Other reads run normally.
    Stale,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum When {
    Always,
    /// An inclusive range of request numbers, counted from 1.
    Requests {
        first: u64,
        last: u64,
    },
    /// Matches only the first request that arrives after this time.
    Once(Duration),
    /// An inclusive time range.
    Times {
        from: Duration,
        to: Duration,
    },
}

impl Script {
    /// User-facing help for the script syntax.
    pub const HELP: &str = "\
SPEC is a comma-separated list of FAULT[@WHEN]. FAULT is one of:

  delay=TIME   requests take TIME longer
  eio          requests fail with an I/O error
  hang         requests never complete
  lost         writes report success but are discarded
  torn=BYTES   writes report success but store only the first BYTES
  stale        reads return the same data as the previous read

To limit delay, eio or hang to reads or writes, use delay=read:TIME,
delay=write:TIME, eio=read, eio=write, hang=read or hang=write.

WHEN selects requests by number or by time. Numbers start at 1 and
count only the requests that the fault applies to. Times are measured
from when the disk was opened or its faults were last changed. Without
WHEN, the fault is always active.

  7            the 7th request
  7..9         the 7th to 9th requests
  7..          the 7th and all later requests
  2s           the first request after 2 seconds
  2s..5s       all requests between 2 and 5 seconds
  2s..         all requests after 2 seconds

TIME is a number with the unit us, ms, s (the default), m or h, such
as 1.5s. For a fault that needs no value, =WHEN is the same as @WHEN,
so lost=30 means lost@30.

Example: delay=3s@10,eio=write@20..25,lost=30,torn=9@3,hang@4,stale@5
";
}

/// A syntax error in a script, with the offending part and the reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{part}': {reason}")]
pub struct ScriptError {
    part: String,
    reason: &'static str,
}

impl ScriptError {
    fn new(part: &str, reason: &'static str) -> Self {
        Self { part: part.into(), reason }
    }

    /// Returns the part of the script that is invalid.
    #[must_use]
    pub fn part(&self) -> &str {
        &self.part
    }
}

impl FromStr for Script {
    type Err = ScriptError;

    fn from_str(text: &str) -> Result<Self, ScriptError> {
        let rules = text.split(',').map(parse_rule).collect::<Result<_, _>>()?;
        Ok(Self { rules, text: text.into() })
    }
}

/// Parses `NAME[=VALUE][@WHEN]`.
fn parse_rule(text: &str) -> Result<Rule, ScriptError> {
    let part = text.trim();
    let (fault, when) = split_suffix(part, '@');
    let (name, value) = split_suffix(fault, '=');
    let ParsedFault { fault, direction, inline_when } = parse_fault(part, name, value)?;

    let when = match (inline_when, when) {
        (Some(_), Some(_)) => return Err(ScriptError::new(part, "WHEN is given twice, after = and after @")),
        (Some(text), None) | (None, Some(text)) => parse_when(text)?,
        (None, None) => When::Always,
    };
    Ok(Rule { fault, direction, when })
}

/// Splits `text` at the first `separator`, if there is one.
fn split_suffix(text: &str, separator: char) -> (&str, Option<&str>) {
    match text.split_once(separator) {
        Some((head, suffix)) => (head, Some(suffix)),
        None => (text, None),
    }
}

/// The meaning of `NAME[=VALUE]`.
struct ParsedFault<'a> {
    fault: Fault,
    direction: Option<Op>,
    /// A WHEN condition that follows `=` instead of `@`.
    inline_when: Option<&'a str>,
}

/// `part` is the whole rule, for error messages.
fn parse_fault<'a>(part: &str, name: &str, value: Option<&'a str>) -> Result<ParsedFault<'a>, ScriptError> {
    let invalid = |reason| Err(ScriptError::new(part, reason));

    // `eio`, `hang`, `lost` and `stale` take no argument. For these faults, the text after `=` is `read`,
    // `write` or the WHEN condition.
    let direction = value.and_then(parse_direction);
    let inline_when = if direction.is_some() { None } else { value };

    match (name, value) {
        ("delay", Some(value)) => parse_delay(part, value),
        ("delay", None) => invalid("a duration is required, such as delay=3s"),
        ("torn", Some(bytes)) => {
            let count = bytes.parse().map_err(|_| ScriptError::new(bytes, "expected a number of bytes"))?;
            Ok(ParsedFault { fault: Fault::Torn(count), direction: Some(Op::Write), inline_when: None })
        }
        ("torn", None) => invalid("a number of bytes is required, such as torn=100"),
        ("eio", _) => Ok(ParsedFault { fault: Fault::Eio, direction, inline_when }),
        ("hang", _) => Ok(ParsedFault { fault: Fault::Hang, direction, inline_when }),
        ("lost", _) if direction == Some(Op::Read) => invalid("only writes can be lost"),
        ("lost", _) => Ok(ParsedFault { fault: Fault::Lost, direction: Some(Op::Write), inline_when }),
        ("stale", _) if direction == Some(Op::Write) => invalid("only reads can be stale"),
        ("stale", _) => Ok(ParsedFault { fault: Fault::Stale, direction: Some(Op::Read), inline_when }),
        ("", _) => invalid("missing fault name"),
        _ => Err(ScriptError::new(name, "unknown fault; expected delay, eio, hang, lost, torn or stale")),
    }
}

/// Parses the value of `delay`, which is `[read:|write:]TIME`.
fn parse_delay(part: &str, value: &str) -> Result<ParsedFault<'static>, ScriptError> {
    let (direction, time) = match value.split_once(':') {
        Some(("read", time)) => (Some(Op::Read), time),
        Some(("write", time)) => (Some(Op::Write), time),
        Some(_) => return Err(ScriptError::new(part, "the time can only be prefixed with read: or write:")),
        None => (None, value),
    };
    Ok(ParsedFault { fault: Fault::Delay(duration(time)?), direction, inline_when: None })
}

fn parse_direction(text: &str) -> Option<Op> {
    match text {
        "read" => Some(Op::Read),
        "write" => Some(Op::Write),
        _ => None,
    }
}

/// One bound of a WHEN range: a request number or a time.
enum Trigger {
    Request(u64),
    Time(Duration),
}

fn parse_when(text: &str) -> Result<When, ScriptError> {
    let invalid = |reason| Err(ScriptError::new(text, reason));
    let Some((from, to)) = text.rsplit_once("..") else {
        return Ok(match parse_trigger(text)? {
            Trigger::Request(first) => When::Requests { first, last: first },
            Trigger::Time(time) => When::Once(time),
        });
    };

    let to = if to.is_empty() { None } else { Some(parse_trigger(to)?) };
    match (parse_trigger(from)?, to) {
        (Trigger::Request(first), None) => Ok(When::Requests { first, last: u64::MAX }),
        (Trigger::Request(first), Some(Trigger::Request(last))) if first <= last => {
            Ok(When::Requests { first, last })
        }
        (Trigger::Time(from), None) => Ok(When::Times { from, to: Duration::MAX }),
        (Trigger::Time(from), Some(Trigger::Time(to))) if from <= to => Ok(When::Times { from, to }),
        (Trigger::Request(_), Some(Trigger::Request(_))) | (Trigger::Time(_), Some(Trigger::Time(_))) => {
            invalid("the range ends before it begins")
        }
        _ => invalid("a range cannot mix a request number and a time"),
    }
}

fn parse_trigger(text: &str) -> Result<Trigger, ScriptError> {
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return match text.parse() {
            Ok(0) => Err(ScriptError::new(text, "request numbers start at 1")),
            Ok(number) => Ok(Trigger::Request(number)),
            Err(_) => Err(ScriptError::new(text, "the request number is too large")),
        };
    }

    // A time needs its unit here. Otherwise `2` would be a request and `2.0` a time.
    match duration(text) {
        Ok(time) if text.ends_with(char::is_alphabetic) => Ok(Trigger::Time(time)),
        _ => Err(ScriptError::new(text, "expected a request number or a time such as 2s")),
    }
}

/// Parses a duration such as `500ms`, `1.5s`, `2m` or `1h`. A number without a unit is in seconds.
pub fn duration(text: &str) -> Result<Duration, ScriptError> {
    parse_duration(text).ok_or_else(|| {
        ScriptError::new(text, "expected a duration (a number with the unit us, ms, s, m or h)")
    })
}

fn parse_duration(text: &str) -> Option<Duration> {
    const NANOS_PER_SECOND: u128 = 1_000_000_000;

    let number = text.trim_end_matches(char::is_alphabetic);
    let nanos_per_unit = match &text[number.len()..] {
        "us" => 1_000,
        "ms" => 1_000_000,
        "s" | "" => NANOS_PER_SECOND,
        "m" => 60 * NANOS_PER_SECOND,
        "h" => 3600 * NANOS_PER_SECOND,
        _ => return None,
    };

    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if fraction.is_empty() || number.is_empty() {
        return None;
    }
    let whole = if whole.is_empty() { "0" } else { whole };
    if !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }

    // Integer arithmetic keeps values such as 0.3s exact.
    let mut nanos = 0;
    for digit in fraction.bytes().rev() {
        nanos = (nanos + u128::from(digit - b'0') * nanos_per_unit) / 10;
    }
    nanos += u128::from(whole.parse::<u64>().ok()?) * nanos_per_unit;

    let seconds = u64::try_from(nanos / NANOS_PER_SECOND).ok()?;
    Some(Duration::new(seconds, (nanos % NANOS_PER_SECOND) as u32))
}
