//! Encodes arbitrary bytes as printable ASCII tokens, for the arguments and results of probe operations.
//!
//! Printable ASCII characters are written literally, except for space and `%`. All other bytes are written as
//! `%XX`. A lone `%` is the empty string.
//!
//! The decoder also accepts `%{N*TOKEN}`, which repeats `TOKEN` N times. This keeps 255-byte names and
//! 4096-byte writes readable in operation lists. The encoder never produces this form.

/// Encodes `bytes` as one token.
pub(crate) fn escape(bytes: &[u8]) -> String {
    if bytes.is_empty() {
        return "%".to_owned();
    }
    let mut token = String::with_capacity(bytes.len());
    for &byte in bytes {
        if byte.is_ascii_graphic() && byte != b'%' {
            token.push(char::from(byte));
        } else {
            token.push_str(&format!("%{byte:02X}"));
        }
    }
    token
}

/// Decodes one token. Returns `None` if it is malformed.
pub fn unescape(token: &str) -> Option<Vec<u8>> {
    if token == "%" {
        return Some(Vec::new());
    }
    let mut bytes = Vec::with_capacity(token.len());
    let mut rest = token;
    while let Some(at) = rest.find('%') {
        bytes.extend_from_slice(&rest.as_bytes()[..at]);
        rest = &rest[at + 1..];
        if let Some(inner) = rest.strip_prefix('{') {
            let (inner, after) = inner.split_once('}')?;
            let (count, what) = inner.split_once('*')?;
            bytes.extend(unescape(what)?.repeat(count.parse().ok()?));
            rest = after;
        } else {
            bytes.push(u8::from_str_radix(rest.get(..2)?, 16).ok()?);
            rest = &rest[2..];
        }
    }
    bytes.extend_from_slice(rest.as_bytes());
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_round_trips() {
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(unescape(&escape(&all)), Some(all));
        assert_eq!(unescape(&escape(b"")), Some(Vec::new()));
    }

    #[test]
    fn repeats_are_decoded() {
        assert_eq!(unescape("a%{3*0}b%0A"), Some(b"a000b\n".to_vec()));
        assert_eq!(unescape("%{2*%0A}"), Some(b"\n\n".to_vec()));
    }

    #[test]
    fn malformed_tokens_are_rejected() {
        for token in ["%X", "a%", "%{3*", "%{x*a}", "%G0", "%\u{e9}\u{e9}"] {
            assert_eq!(unescape(token), None, "{token}");
        }
    }
}
