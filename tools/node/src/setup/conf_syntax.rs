//! Parses the syntax of `cluster.conf` (stanzas of indented parameters) by the rules of ocfs2-tools.

use std::borrow::Cow;

use uo2cb_sys::text::{self, ByteOrderMark};

use super::validation::Diagnostics;

/// The stanza types that ocfs2-tools knows.
pub(super) const KINDS: [&str; 3] = ["cluster", "node", "heartbeat"];

/// The characters that ocfs2-tools treats as white space.
const SPACES: [char; 2] = [' ', '\t'];

/// A stanza, such as `node:` with the lines that belong to it.
pub(super) struct Stanza<'a> {
    pub(super) line: usize,
    pub(super) kind: &'a str,
    pub(super) parameters: Vec<Parameter<'a>>,
}

pub(super) struct Parameter<'a> {
    pub(super) line: usize,
    pub(super) name: &'a str,
    pub(super) value: &'a str,
}

impl<'a> Stanza<'a> {
    fn add(&mut self, parameter: Parameter<'a>, diagnostics: &mut Diagnostics) {
        let Parameter { line, name, value } = parameter;
        if !is_identifier(name) {
            diagnostics.tools_would_reject(line, &format!("{name:?} may contain only letters, digits and _"));
        }
        if let Some(odd) = find_unusual_space(value) {
            diagnostics.warning(line, format!("found {odd}, which ocfs2-tools treats as part of the value"));
        }
        if self.get(name).is_some() {
            diagnostics.warning(line, format!("duplicate parameter {name}; the last value is used"));
        }
        self.parameters.push(parameter);
    }

    /// If a parameter occurs more than once, the last occurrence wins.
    pub(super) fn get(&self, name: &str) -> Option<&Parameter<'a>> {
        self.parameters.iter().rev().find(|parameter| parameter.name == name)
    }

    /// Parses a mandatory parameter. Records an error and returns `None` if it is missing or `parse` rejects
    /// it.
    pub(super) fn required<T>(
        &self,
        name: &str,
        diagnostics: &mut Diagnostics,
        parse: impl FnOnce(&'a str) -> Result<T, String>,
    ) -> Option<T> {
        let (line, what) = match self.get(name).filter(|parameter| !parameter.value.is_empty()) {
            Some(found) if found.value.contains(char::REPLACEMENT_CHARACTER) => {
                (found.line, format!("{name}: {:?} is not valid UTF-8", found.value))
            }
            Some(found) => match parse(found.value) {
                Ok(value) => return Some(value),
                Err(why) => (found.line, format!("{name}: {why}")),
            },
            None => self.missing(name),
        };
        diagnostics.error(line, what);
        None
    }

    /// The line and message for a missing parameter. Points to a misspelled parameter if there is one.
    pub(super) fn missing(&self, name: &str) -> (usize, String) {
        let is_misspelled = |other: &str| other != name && normalize(other) == normalize(name);
        match self.parameters.iter().find(|other| is_misspelled(other.name)) {
            Some(misspelled) => (misspelled.line, format!("{} must be spelled {name}", misspelled.name)),
            None => (self.line, format!("this {} stanza has no {name}", self.kind)),
        }
    }
}

/// Decodes the file's bytes. Warns about an encoding that ocfs2-tools cannot read, such as UTF-16.
pub(super) fn decode<'a>(file: &'a [u8], diagnostics: &mut Diagnostics) -> Cow<'a, str> {
    match ByteOrderMark::of(file) {
        Some(ByteOrderMark::Utf16) => {
            diagnostics.tools_would_reject(1, "the file is encoded in UTF-16 instead of UTF-8")
        }
        Some(ByteOrderMark::Utf8) => {
            diagnostics.tools_would_reject(1, "the file begins with a byte-order mark")
        }
        None => {}
    }

    let text = text::decode(file);
    let Some((before, _)) = text.split_once('\0') else { return text };
    let line = 1 + before.matches('\n').count();
    // A single line cannot define a cluster.
    if !before.trim().contains(['\n', '\r']) {
        diagnostics.error(line, "found a NUL byte; the file must be text in UTF-8".into());
        return "".into();
    }

    let message =
        "found a NUL byte; the rest of the file is ignored, but ocfs2-tools may parse it differently";
    diagnostics.warning(line, message.into());
    before.to_owned().into()
}

pub(super) fn stanzas<'a>(text: &'a str, diagnostics: &mut Diagnostics) -> Vec<Stanza<'a>> {
    let mut stanzas: Vec<Stanza<'a>> = Vec::new();
    let mut open = false;
    let end = if text.contains('\r') && !text.contains('\n') { '\r' } else { '\n' };
    for (index, text) in text.split(end).enumerate() {
        let line = index + 1;
        let indented = text.starts_with(SPACES);
        let bare = text.trim_start_matches(SPACES).trim_end_matches(['\r', ' ', '\t']);
        let kind = bare.strip_suffix(':').filter(|kind| is_identifier(kind));

        // Warn about the line endings that ocfs2-tools rejects. A lone CR is rejected on every line. A CRLF
        // is rejected only on a blank line or a stanza header. After a parameter's value, the CR counts as
        // white space.
        if end == '\r' || text.ends_with('\r') && (bare.is_empty() || kind.is_some()) {
            diagnostics
                .tools_would_reject(line, "the line ends with a carriage return (Windows line ending)");
        }

        let header = if indented { None } else { kind };
        if bare.is_empty() {
            open = false;
        } else if bare.starts_with('#') {
            if indented {
                diagnostics.tools_would_reject(line, "the comment is indented");
            }
        } else if let Some(kind) = header {
            stanzas.push(Stanza { line, kind, parameters: Vec::new() });
            open = true;
        } else if !indented && is_invalid_unknown_header(bare) {
            diagnostics.tools_would_reject(line, &format!("{bare:?} may contain only letters, digits and _"));
            stanzas.push(Stanza { line, kind: "", parameters: Vec::new() });
            open = true;
        } else if let Some((name, value)) = bare.split_once('=').filter(|(name, _)| indented && is_name(name))
        {
            let name = name.trim_end_matches(SPACES);
            let value = value.trim_start_matches(SPACES).trim_ascii_end();
            match stanzas.last_mut() {
                Some(stanza) if open => stanza.add(Parameter { line, name, value }, diagnostics),
                _ => diagnostics
                    .error(line, "parameter outside a stanza; an empty line ends the stanza".into()),
            }
        } else {
            diagnostics.error(line, describe_syntax_error(bare, indented));
            // Open a placeholder stanza, so that the following parameters do not cause further errors.
            stanzas.push(Stanza { line, kind: "", parameters: Vec::new() });
            open = true;
        }
    }
    stanzas
}

fn describe_syntax_error(line: &str, indented: bool) -> String {
    let (before, is_parameter) = line.split_once('=').map_or((line, false), |(before, _)| (before, true));
    if let Some(odd) = find_unusual_space(before) {
        return format!("found {odd} instead of a tab or a space (common in text copied from web pages)");
    }
    match line.split_once(':').and_then(|(kind, _)| intended_kind(kind)) {
        _ if is_parameter && !indented => "parameters must be indented, preferably with a tab".into(),
        Some(_) if indented && line.ends_with(':') => format!("{line} must not be indented"),
        _ if indented => "expected NAME = VALUE".into(),
        Some(kind) => format!("{line:?} must be \"{kind}:\", with nothing else on the line"),
        None => "expected a stanza header such as \"node:\" or an indented parameter".into(),
    }
}

/// Whether an invalid line looks like the header of an unknown stanza type. A misspelled known type does not
/// count.
fn is_invalid_unknown_header(line: &str) -> bool {
    let kind = line.strip_suffix(':').filter(|kind| !kind.is_empty() && !kind.contains(['=', ':']));
    kind.is_some_and(|kind| find_unusual_space(kind).is_none() && intended_kind(kind).is_none())
}

/// Returns the stanza type that matches `name` if case and punctuation are ignored.
fn intended_kind(name: &str) -> Option<&'static str> {
    KINDS.into_iter().find(|kind| normalize(name) == *kind)
}

fn normalize(name: &str) -> String {
    name.replace(|char: char| !char.is_ascii_alphanumeric(), "").to_ascii_lowercase()
}

/// Whether the text could be intended as a parameter name.
fn is_name(text: &str) -> bool {
    !text.is_empty() && find_unusual_space(text).is_none()
}

/// Whether ocfs2-tools accepts the text as the name of a stanza or parameter.
fn is_identifier(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Finds the first invisible or space-like character that ocfs2-tools does not treat as white space. Returns
/// a description of that character.
fn find_unusual_space(text: &str) -> Option<String> {
    let odd = |char: &char| match char {
        ' ' | '\t' | '\r' => false,
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => true,
        other => other.is_whitespace(),
    };
    text.chars().find(odd).map(|char| match char {
        '\u{a0}' => "a no-break space".into(),
        other => format!("the character U+{:04X}", u32::from(other)),
    })
}
