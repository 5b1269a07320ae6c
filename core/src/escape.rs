//! Escaping of untrusted bytes and text for logs and terminals.

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::{self, Write};

/// Escapes untrusted bytes for a single log line. Control characters, backslashes and invalid UTF-8 are
/// escaped, and other text is unchanged.
pub fn escape_bytes(bytes: &[u8]) -> String {
    let mut line = String::with_capacity(bytes.len());
    let _ = write_escaped(&mut line, bytes);
    line
}

pub(crate) fn write_escaped(out: &mut impl Write, bytes: &[u8]) -> fmt::Result {
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if c.is_control() || c == '\\' {
                write!(out, "{}", c.escape_default())?;
            } else {
                out.write_char(c)?;
            }
        }
        for byte in chunk.invalid() {
            write!(out, "\\x{byte:02x}")?;
        }
    }
    Ok(())
}

/// Writes a heartbeat method's text as one line that fits in a fence record and in an environment variable.
pub(crate) fn write_method_text(out: &mut impl Write, text: &str) -> fmt::Result {
    const MAX_CHARS: usize = 1000;

    let end = text.char_indices().nth(MAX_CHARS).map_or(text.len(), |(index, _)| index);
    out.write_str(&escape_control_chars(&escape_bytes(&text.as_bytes()[..end])))?;
    if end < text.len() {
        out.write_str("...")?;
    }
    Ok(())
}

/// The inverse of [`escape_bytes`]. Text with an invalid escape sequence is returned unchanged.
pub fn unescape_bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((plain, escape)) = rest.split_once('\\') {
        bytes.extend_from_slice(plain.as_bytes());
        let Some(after) = decode_escape(escape, &mut bytes) else { return text.into() };
        rest = after;
    }
    bytes.extend_from_slice(rest.as_bytes());
    bytes
}

/// Decodes one escape sequence and appends the result to `bytes`. `escape` is the text after the backslash.
/// Returns the remaining text.
fn decode_escape<'a>(escape: &'a str, bytes: &mut Vec<u8>) -> Option<&'a str> {
    let (kind, mut rest) = escape.split_at_checked(1)?;

    match kind {
        "\\" => bytes.push(b'\\'),
        "n" => bytes.push(b'\n'),
        "r" => bytes.push(b'\r'),
        "t" => bytes.push(b'\t'),
        "x" => {
            let (digits, after) = rest.split_at_checked(2)?;
            bytes.push(u8::from_str_radix(digits, 16).ok()?);
            rest = after;
        }
        "u" => {
            let (digits, after) = rest.strip_prefix('{')?.split_once('}')?;
            let ch = char::from_u32(u32::from_str_radix(digits, 16).ok()?)?;
            bytes.extend_from_slice(ch.encode_utf8(&mut [0; 4]).as_bytes());
            rest = after;
        }
        _ => return None,
    }

    Some(rest)
}

/// Escapes the characters that are invisible or that change how other characters are displayed. An escape
/// looks like `\u{202e}`. Newlines and tabs are unchanged.
pub fn escape_control_chars(text: &str) -> Cow<'_, str> {
    escape_invisible(text, |out, ch| out.extend(ch.escape_unicode()))
}

/// Like [`escape_control_chars`], but with JSON escapes, so that the text parses to the same JSON value.
pub fn escape_control_chars_json(text: &str) -> Cow<'_, str> {
    escape_invisible(text, |out, ch| {
        for unit in ch.encode_utf16(&mut [0; 2]) {
            let _ = write!(out, "\\u{unit:04x}");
        }
    })
}

fn escape_invisible(text: &str, write: impl Fn(&mut String, char)) -> Cow<'_, str> {
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\n' | b'\t')) {
        return text.into();
    }

    let mut out = String::with_capacity(text.len());
    let mut before = ' ';
    let mut chars = text.chars().peekable();
    while let Some(ch) = chars.next() {
        if is_visible(ch) || is_legitimate_joiner(before, ch, chars.peek().copied()) {
            out.push(ch);
            before = ch;
        } else {
            write(&mut out, ch);
            before = ' ';
        }
    }
    out.into()
}

/// A character that affects the display of other characters does not count as visible.
fn is_visible(ch: char) -> bool {
    match ch {
        ' '..='~' | '\n' | '\t' => true,
        // Letters and combining marks that have no glyph.
        '\u{34f}'
        | '\u{115f}'
        | '\u{1160}'
        | '\u{17b4}'
        | '\u{17b5}'
        | '\u{180b}'..='\u{180f}'
        | '\u{2800}'
        | '\u{3164}'
        | '\u{fe00}'..='\u{fe0f}'
        | '\u{ffa0}'
        | '\u{e0100}'..='\u{e01ef}' => false,
        // The ideographic space is ordinary spacing in CJK text.
        '\u{3000}' => true,
        // `escape_debug` leaves only visible characters unchanged. Put an `a` in front of `ch`, because
        // `escape_debug` would also escape a combining mark at the start of a string.
        _ => {
            let mut buffer = [b'a', 0, 0, 0, 0];
            let length = ch.encode_utf8(&mut buffer[1..]).len();
            let text = core::str::from_utf8(&buffer[..=length]);
            text.is_ok_and(|text| text.escape_debug().nth(1) == Some(ch))
        }
    }
}

/// Whether the invisible character `ch` has a legitimate use between `before` and `after`. Joiners and
/// variation selectors shape their neighbors in some scripts and in emoji. Anywhere else, they could hide
/// text.
fn is_legitimate_joiner(before: char, ch: char, after: Option<char>) -> bool {
    let is_emoji = |ch| matches!(ch, '\u{a9}' | '\u{ae}' | '\u{203c}'..='\u{3299}' | '\u{fe0f}' | '\u{1f000}'..='\u{1faff}');
    let is_joining = |ch| matches!(ch, '\u{600}'..='\u{109f}' | '\u{1780}'..='\u{18af}') || is_emoji(ch);

    match ch {
        '\u{200c}' | '\u{200d}' => is_joining(before) && after.is_some_and(is_joining),
        '\u{fe0e}' | '\u{fe0f}' => before != '\u{fe0f}' && is_emoji(before) || after == Some('\u{20e3}'),
        // The tag characters of subdivision flag emoji.
        '\u{e0020}'..='\u{e007f}' => matches!(before, '\u{1f3f4}' | '\u{e0020}'..='\u{e007e}'),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_bytes_round_trip() {
        for name in [&b"a\nb\xffc\\\xc3\xa9"[..], b"\\\\x41\x1b\x00\t\r'\"", b"\xc2\x85\\u{41}", b""] {
            assert_eq!(unescape_bytes(&escape_bytes(name)), name);
        }
        for other in ["\\", "a\\q", "\\x4", "\\x\u{e9}", "\\u{110000}", "\\u{41"] {
            assert_eq!(unescape_bytes(other), other.as_bytes());
        }
    }

    #[test]
    fn invisible_characters_are_escaped() {
        for (text, escaped) in [
            ("a\u{202e}b", "a\\u{202e}b"),
            ("\u{2028}\u{200b}\u{85}\u{1b}", "\\u{2028}\\u{200b}\\u{85}\\u{1b}"),
            ("\u{feff}a\u{ad}\u{a0}", "\\u{feff}a\\u{ad}\\u{a0}"),
            ("a\u{200d}b\u{fe0f}", "a\\u{200d}b\\u{fe0f}"),
        ] {
            assert_eq!(escape_control_chars(text), escaped);
            assert!(escape_control_chars_json(text).is_ascii());
        }

        // Hebrew, Arabic with marks, Persian with a joiner, precomposed and combining accents, Chinese, and
        // emoji sequences.
        for text in [
            "\u{5e9}\u{5dc}\u{5d5}\u{5dd} 1\n\t\\",
            "\u{645}\u{64f}\u{62d}",
            "\u{645}\u{6cc}\u{200c}\u{62e}",
            "\u{e9}e\u{301}",
            "\u{4e2d}\u{3000}",
            "\u{1f469}\u{200d}\u{1f4bb}\u{2764}\u{fe0f}\u{200d}\u{1f525}1\u{fe0f}\u{20e3}",
            "\u{1f3f4}\u{e0067}\u{e0062}\u{e007f}",
        ] {
            assert_eq!(escape_control_chars(text), text);
            assert_eq!(escape_control_chars_json(text), text);
        }

        assert_eq!(escape_control_chars_json("\u{e0041}\u{202e}"), "\\udb40\\udc41\\u202e");
    }
}
