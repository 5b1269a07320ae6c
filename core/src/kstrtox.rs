//! Number parsing that matches the kernel's `simple_strtoul` and `kstrtoull`.

use crate::error::Refusal;

/// How the kernel's `simple_strtoul` treats a number that does not fit in 64 bits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Overflow {
    Wraps,
    Saturates,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StrictParseError {
    Syntax,
    TooBig,
}

impl StrictParseError {
    pub(crate) fn to_refusal(self, syntax: Refusal, too_big: Refusal) -> Refusal {
        match self {
            Self::Syntax => syntax,
            Self::TooBig => too_big,
        }
    }
}

/// Parses the syntax of most attributes (`simple_strtoul` with base 0). The number must end at the end of the
/// text, at a NUL or at a newline. Anything after the NUL or newline is ignored. Signs and spaces are not
/// allowed. An empty number is 0.
pub(crate) fn unsigned(text: &[u8], overflow: Overflow) -> Result<u64, Refusal> {
    let (base, digits) = split_radix(text);
    parse_lax(digits, base, overflow).ok_or(Refusal::NotANumber)
}

pub(crate) fn decimal(text: &[u8], overflow: Overflow) -> Result<u64, Refusal> {
    parse_lax(text, 10, overflow).ok_or(Refusal::NotDecimal)
}

/// Parses the strict syntax (`kstrtoull` with base 0): an optional `+`, at least one digit, and an optional
/// newline.
pub(crate) fn strict(text: &[u8]) -> Result<u64, StrictParseError> {
    let (base, digits) = split_radix(trim_strict(text));
    parse_checked(digits, base)
}

pub(crate) fn strict_decimal(text: &[u8]) -> Result<u64, StrictParseError> {
    parse_checked(trim_strict(text), 10)
}

fn trim_strict(text: &[u8]) -> &[u8] {
    let text = text.split(|byte| *byte == 0).next().unwrap_or_default();
    text.strip_prefix(b"+").unwrap_or(text)
}

fn split_radix(text: &[u8]) -> (u64, &[u8]) {
    match text {
        // `0x` counts only before a hexadecimal digit; otherwise the number is octal and ends at the `x`.
        [b'0', b'x' | b'X', next, ..] if digit_value(*next, 16).is_some() => (16, &text[2..]),
        [b'0', ..] => (8, text),
        _ => (10, text),
    }
}

fn parse_lax(text: &[u8], base: u64, overflow: Overflow) -> Option<u64> {
    let LeadingDigits { value, overflowed, rest } = parse_leading_digits(text, base);
    if !matches!(rest, [] | [0 | b'\n', ..]) {
        return None;
    }

    if overflowed && overflow == Overflow::Saturates { Some(u64::MAX) } else { Some(value) }
}

fn parse_checked(text: &[u8], base: u64) -> Result<u64, StrictParseError> {
    let LeadingDigits { value, overflowed, rest } = parse_leading_digits(text, base);
    if rest.len() == text.len() {
        return Err(StrictParseError::Syntax);
    }

    // The kernel reports overflow before it checks the trailing characters.
    if overflowed {
        return Err(StrictParseError::TooBig);
    }
    if !matches!(rest, [] | [b'\n']) {
        return Err(StrictParseError::Syntax);
    }
    Ok(value)
}

struct LeadingDigits<'a> {
    /// The low 64 bits of the number.
    value: u64,
    overflowed: bool,
    /// The text after the digits.
    rest: &'a [u8],
}

/// `_parse_integer` in the kernel.
fn parse_leading_digits(text: &[u8], base: u64) -> LeadingDigits<'_> {
    let mut value = 0u64;
    let mut overflowed = false;

    for (at, byte) in text.iter().enumerate() {
        let Some(digit) = digit_value(*byte, base) else {
            return LeadingDigits { value, overflowed, rest: &text[at..] };
        };
        overflowed |= value.checked_mul(base).and_then(|value| value.checked_add(digit)).is_none();
        value = value.wrapping_mul(base).wrapping_add(digit);
    }

    LeadingDigits { value, overflowed, rest: &[] }
}

fn digit_value(byte: u8, base: u64) -> Option<u64> {
    let value = char::from(byte).to_digit(16)?;
    (u64::from(value) < base).then_some(u64::from(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsigned_follows_the_kernel() {
        let unsigned = |text| unsigned(text, Overflow::Wraps);
        for (text, value) in [
            (&b"30000\n"[..], 30000),
            (b"30000", 30000),
            (b"0x10\n", 16),
            (b"0X1f", 31),
            (b"010", 8),
            (b"0", 0),
            (b"\n", 0),
            (b"", 0),
            (b"30005\0garbage", 30005),
            (b"30007\ngarbage", 30007),
            (b"30000\n\n", 30000),
            (b"18446744073709581616", 30000),
            (b"18446744073709551617", 1),
        ] {
            assert_eq!(unsigned(text), Ok(value), "{text:?}");
        }
        for text in [&b"-1"[..], b"+1", b" 1", b"1 ", b"1\r\n", b"12x", b"08", b"0x", b"0xg", b"x"] {
            assert_eq!(unsigned(text), Err(Refusal::NotANumber), "{text:?}");
        }
    }

    #[test]
    fn overflow_wraps_or_saturates() {
        for (text, wraps, saturates) in [
            (&b"18446744073709551615"[..], u64::MAX, u64::MAX),
            (b"18446744073709551616", 0, u64::MAX),
            (b"0x100000000000000001\nx", 1, u64::MAX),
            (b"02000000000000000000007", 7, u64::MAX),
        ] {
            assert_eq!(unsigned(text, Overflow::Wraps), Ok(wraps), "{text:?}");
            assert_eq!(unsigned(text, Overflow::Saturates), Ok(saturates), "{text:?}");
        }
        assert_eq!(unsigned(b"99999999999999999999x", Overflow::Saturates), Err(Refusal::NotANumber));
    }

    #[test]
    fn decimal_has_no_base_prefix() {
        let decimal = |text| decimal(text, Overflow::Wraps);
        assert_eq!(decimal(b"010"), Ok(10));
        assert_eq!(decimal(b"0x10"), Err(Refusal::NotDecimal));
        assert_eq!(decimal(b"\n"), Ok(0));
    }

    #[test]
    fn strict_follows_the_kernel() {
        assert_eq!(strict(b"+7\n"), Ok(7));
        assert_eq!(strict(b"9\0z"), Ok(9));
        assert_eq!(strict(b"18446744073709551615"), Ok(u64::MAX));
        for text in [&b"7\n\n"[..], b"", b"\n", b"+", b"-1", b"18446744073709551616", b"7 ", b"++7"] {
            let why = if text.len() == 20 { StrictParseError::TooBig } else { StrictParseError::Syntax };
            assert_eq!(strict(text), Err(why), "{text:?}");
        }
        assert_eq!(strict(b"99999999999999999999x"), Err(StrictParseError::TooBig));
        assert_eq!(strict_decimal(b"+010\n"), Ok(10));
        assert_eq!(strict_decimal(b"0x10"), Err(StrictParseError::Syntax));
    }
}
