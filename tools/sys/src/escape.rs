//! Formats paths, errors and arbitrary text for messages, shell scripts and XML.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use uo2cb_core::{escape_bytes, escape_control_chars};

/// Formats a path as unambiguous text by escaping invalid UTF-8, control characters and backslashes.
pub fn escape_path(path: &Path) -> String {
    escape_bytes(path.as_os_str().as_bytes())
}

/// The message of an I/O error, without the `(os error N)` suffix that the standard library adds.
pub fn strip_errno(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error ").next().unwrap_or(&text).trim().to_owned()
}

/// Joins arguments into a shell command line, quoting them where necessary.
pub fn shell_quote<T: AsRef<OsStr>>(args: impl IntoIterator<Item = T>) -> String {
    args.into_iter().map(|arg| quote_word(arg.as_ref().as_bytes())).collect::<Vec<_>>().join(" ")
}

/// Formats a path as one word of a command that a message recommends.
pub fn quote_path(path: &Path) -> String {
    // A newline would break the message's line, and a command substitution cannot produce one.
    let bytes = path.as_os_str().as_bytes();
    if bytes.contains(&b'\n') { quote_word(escape_path(path).as_bytes()) } else { quote_word(bytes) }
}

/// Quotes one argument. The result is printed as it is, so invisible characters and bytes that are not UTF-8 become
/// calls of printf(1).
fn quote_word(word: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_./=:,@%+".contains(byte);
    if word.is_empty() {
        return "''".into();
    }
    if word.iter().all(is_plain) {
        return String::from_utf8_lossy(word).into_owned();
    }

    let printf =
        |bytes: &[u8]| -> String { bytes.iter().map(|byte| format!(r#""$(printf '\{byte:o}')""#)).collect() };
    let is_invisible = |char: char| escape_control_chars(&char.to_string()) != char.to_string();

    let mut quoted = String::new();
    for chunk in word.utf8_chunks() {
        for part in chunk.valid().split_inclusive(is_invisible) {
            let visible = part.strip_suffix(is_invisible).unwrap_or(part);
            if !visible.is_empty() {
                quoted += &format!("'{}'", visible.replace('\'', r"'\''"));
            }
            quoted += &printf(&part.as_bytes()[visible.len()..]);
        }
        quoted += &printf(chunk.invalid());
    }
    quoted
}

/// Prefixes `./` to a path that a command would take for an option.
pub fn as_operand(path: &Path) -> PathBuf {
    if path.as_os_str().as_encoded_bytes().starts_with(b"-") {
        Path::new(".").join(path)
    } else {
        path.into()
    }
}

/// Escapes control characters and XML metacharacters, so that untrusted text from a log cannot become markup.
pub fn escape_xml(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in escape_control_chars(text).chars() {
        match c {
            '&' => out += "&amp;",
            '<' => out += "&lt;",
            '>' => out += "&gt;",
            '"' => out += "&quot;",
            '\'' => out += "&#39;",
            c => out.push(c),
        }
    }
    out
}

/// Cuts `text` after `max_chars` characters, and marks the cut with `...`.
pub fn shorten(text: &str, max_chars: usize) -> String {
    match text.char_indices().nth(max_chars) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn the_shell_reads_back_every_quoted_argument() {
        for word in
            [&b""[..], b"plain", b"it's $a\n", b"\xff", b"a\xc2\xa0b\r", b"gr\xc3 '\xc3\xa4\xe2\x821\n"]
        {
            let line = format!("printf '[%s]' {}", shell_quote([OsStr::from_bytes(word)]));
            let output = Command::new("sh").args(["-c", &escape_control_chars(&line)]).output().unwrap();
            assert_eq!(output.stdout, [b"[", word, b"]"].concat(), "{line}");
        }
    }
}
