//! Splits a partially typed command line into unquoted words, and tracks the quoting state at its end.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

/// The quoting context of the next character.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Quote {
    None,
    /// `'...'`
    Single,
    /// `"..."`
    Double,
    /// `$'...'`, in bash
    AnsiC,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Dialect {
    Bash,
    Fish,
}

/// The state after lexing a prefix of a command line.
#[derive(Clone, Debug)]
pub(super) struct Lexer {
    dialect: Dialect,
    finished: Vec<OsString>,
    /// The unquoted text of the current word. `None` between words.
    last: Option<Vec<u8>>,
    pub(super) quote: Quote,
    /// The offset of the first byte after the opening quote.
    pub(super) quoted_from: usize,
    offset: usize,
}

impl Lexer {
    pub(super) fn new(dialect: Dialect) -> Self {
        Self { dialect, finished: Vec::new(), last: None, quote: Quote::None, quoted_from: 0, offset: 0 }
    }

    pub(super) fn last(&self) -> &[u8] {
        self.last.as_deref().unwrap_or_default()
    }

    /// All words. The last one is empty if the line ends between words.
    pub(super) fn into_words(self) -> Vec<OsString> {
        let last = OsString::from_vec(self.last.unwrap_or_default());
        self.finished.into_iter().chain([last]).collect()
    }

    pub(super) fn read(mut self, text: &[u8]) -> Self {
        let mut rest = text;
        while let Some((byte, following)) = rest.split_first() {
            let before = self.quote;
            let used = 1 + self.consume(*byte, following);
            rest = rest.get(used..).unwrap_or_default();
            self.offset += used;
            if self.quote != before {
                self.quoted_from = self.offset;
            }
        }
        self
    }

    /// Processes one byte. Returns how many of the `following` bytes were consumed with it.
    fn consume(&mut self, byte: u8, following: &[u8]) -> usize {
        if self.quote == Quote::None && byte.is_ascii_whitespace() {
            self.finished.extend(self.last.take().map(OsString::from_vec));
            return 0;
        }

        let last = self.last.get_or_insert_default();
        match (self.quote, byte, following.first(), self.dialect) {
            (Quote::None, b'$', Some(b'\''), Dialect::Bash) => {
                self.quote = Quote::AnsiC;
                return 1;
            }
            (Quote::None, b'\'', ..) => self.quote = Quote::Single,
            (Quote::None, b'"', ..) => self.quote = Quote::Double,
            (Quote::Single | Quote::AnsiC, b'\'', ..) | (Quote::Double, b'"', ..) => self.quote = Quote::None,
            (Quote::AnsiC, b'\\', ..) | (Quote::None, b'\\', _, Dialect::Fish) => {
                return decode_escape(following, last);
            }
            (Quote::None, b'\\', Some(next), _)
            | (Quote::Double, b'\\', Some(next @ (b'$' | b'`' | b'"' | b'\\')), _)
            | (Quote::Single, b'\\', Some(next @ (b'\'' | b'\\')), Dialect::Fish) => {
                last.push(*next);
                return 1;
            }
            // The line ends with the backslash.
            (Quote::None, b'\\', None, _) => {}
            _ => last.push(byte),
        }
        0
    }
}

/// Decodes the escape sequence after a backslash, such as `n` or `x41`, into `out`. Returns its length.
fn decode_escape(text: &[u8], out: &mut Vec<u8>) -> usize {
    let Some(kind) = text.first() else { return 0 };
    let number = |from: usize, most: usize, radix: u32| {
        let digits = text[from..].iter().take(most).take_while(|digit| char::from(**digit).is_digit(radix));
        let digits: String = digits.map(|digit| char::from(*digit)).collect();
        (u32::from_str_radix(&digits, radix).unwrap_or_default(), from + digits.len())
    };

    let (code, used) = match kind {
        b'x' | b'X' => number(1, 2, 16),
        b'0'..=b'7' => number(0, 3, 8),
        b'u' | b'U' => {
            let (code, used) = number(1, if *kind == b'u' { 4 } else { 8 }, 16);
            let code = char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER);
            out.extend_from_slice(code.encode_utf8(&mut [0; 4]).as_bytes());
            return used;
        }
        b'a' => (7, 1),
        b'b' => (8, 1),
        b't' => (9, 1),
        b'n' => (10, 1),
        b'v' => (11, 1),
        b'f' => (12, 1),
        b'r' => (13, 1),
        b'e' => (27, 1),
        other => (u32::from(*other), 1),
    };
    out.push(code as u8);
    used
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_unquoted_like_the_shells_do() {
        for (dialect, line, words, quote) in [
            (Dialect::Bash, r"a  b\ c ", &["a", "b c", ""][..], Quote::None),
            (Dialect::Bash, r#"a'b "'"c\$\d"e"#, &[r#"ab "c$\de"#], Quote::None),
            (Dialect::Bash, r"a $'b\n\x41\102\u43\'", &["a", "b\nABC'"], Quote::AnsiC),
            (Dialect::Bash, r"x'a\'b 'c ", &[r"xa\b", "c "], Quote::Single),
            (Dialect::Bash, r#"x "a b"#, &["x", "a b"], Quote::Double),
            (Dialect::Bash, r"x a\", &["x", "a"], Quote::None),
            (Dialect::Fish, r"a\n\x41 'b\'c", &["a\nA", "b'c"], Quote::Single),
            (Dialect::Fish, r"$'a", &["$a"], Quote::Single),
        ] {
            let read = Lexer::new(dialect).read(line.as_bytes());
            assert_eq!(read.quote, quote, "{line}");
            assert_eq!(read.into_words(), words, "{line}");
        }

        assert_eq!(Lexer::new(Dialect::Bash).read(b"ab \"cd").quoted_from, 4);
    }
}
