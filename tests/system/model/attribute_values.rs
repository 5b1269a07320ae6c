//! Test values for attributes, and parsers for those values. The parsers deliberately share no code with the
//! engine, so that they can detect bugs in the engine's parsers.

use uo2cb_core::Errno;
use uo2cb_tests::op_escaping::unescape;

/// Boundary values of the attributes and some invalid values, escaped as in `op_escaping`.
const TEXTS: &str = "
    0%0A 1%0A 2%0A 3 7%0A 31%0A 32%0A 254%0A 255%0A 256%0A 511%0A 512%0A 768%0A 4096%0A 4097%0A 8192%0A 7777%0A
    65534%0A 65535%0A 30000%0A 2000%0A 1999 2001 29999%0A 0x200%0A 01000%0A 010 08 -1 +7%0A %201 1%20 % %0A
    2147483647 2147483648 4294967294%0A 4294967295%0A 4294967296%0A 4294967300%0A 18446744073709551615%0A
    18446744073709551616%0A 18446744073709551617%0A 512%00garbage 7%0A%0A 0x reset%0A PANIC%0A reset panic%0A%0A
    local%0A GLOBAL g globalx user%0A user use%0A disk%0A user%0A%0A 10.0.0.1%0A 10.0.0.2 10.0.0.3rest
    010.%200.0.004 10.0.0.256 10.0.0 0.0.0.0%0A %{5000*0} pan%0A
";

pub(crate) fn texts() -> Vec<Vec<u8>> {
    TEXTS.split_whitespace().filter_map(unescape).collect()
}

fn digits(text: &[u8], radix: u32) -> Option<u128> {
    text.iter().try_fold(0u128, |value, byte| {
        let digit = char::from(*byte).to_digit(radix)?;
        // Numbers wrap at 2^64, as in the kernel.
        Some((value * u128::from(radix) + u128::from(digit)) % (1 << 64))
    })
}

fn first_line(text: &[u8]) -> &[u8] {
    text.split(|byte| matches!(byte, 0 | b'\n')).next().unwrap_or_default()
}

fn radix(text: &[u8]) -> (u32, &[u8]) {
    match text {
        [b'0', b'x', rest @ ..] if !rest.is_empty() => (16, rest),
        [b'0', ..] => (8, text),
        _ => (10, text),
    }
}

/// The number syntax of most attributes.
pub(crate) fn number(text: &[u8]) -> Result<u64, Errno> {
    let (radix, text) = radix(first_line(text));
    digits(text, radix).map(|value| value as u64).ok_or(Errno::EINVAL)
}

pub(crate) fn decimal(text: &[u8]) -> Result<u64, Errno> {
    digits(first_line(text), 10).map(|value| value as u64).ok_or(Errno::EINVAL)
}

/// The number syntax of `start_block`.
pub(crate) fn strict(text: &[u8]) -> Result<u64, Errno> {
    let text = text.split(|byte| *byte == 0).next().unwrap_or_default();
    let text = text.strip_suffix(b"\n").unwrap_or(text);
    let text = std::str::from_utf8(text.strip_prefix(b"+").unwrap_or(text)).map_err(|_| Errno::EINVAL)?;
    let (radix, text) = radix(text.as_bytes());
    let text = std::str::from_utf8(text).unwrap_or_default();
    if text.starts_with('+') {
        return Err(Errno::EINVAL);
    }
    u64::from_str_radix(text, radix).map_err(|_| Errno::EINVAL)
}

/// Parses an IPv4 address like sscanf with `%3u.%3u.%3u.%3u`.
pub(crate) fn address(text: &[u8]) -> Result<String, Errno> {
    let text = String::from_utf8_lossy(text);
    let mut octets = Vec::new();
    for part in text.splitn(4, '.') {
        let part = part.trim_start();
        let end = part.find(|c: char| !c.is_ascii_digit()).unwrap_or(part.len()).min(3);
        // Only the last number may be followed by anything else.
        if end == 0 || (octets.len() < 3 && end < part.len()) {
            return Err(Errno::EINVAL);
        }
        octets.push(part[..end].parse::<u32>().map_err(|_| Errno::EINVAL)?);
    }
    match octets[..] {
        [_, _, _, _] if octets.iter().any(|octet| *octet > 255) => Err(Errno::ERANGE),
        [a, b, c, d] => Ok(format!("{a}.{b}.{c}.{d}")),
        _ => Err(Errno::EINVAL),
    }
}
