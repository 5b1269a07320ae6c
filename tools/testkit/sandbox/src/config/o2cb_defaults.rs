//! Reads and writes /etc/default/o2cb, the boot settings of the o2cb init script.
//!
//! The init script runs the file as shell code. [`O2cbDefaults::read`] accepts only comments and assignments of
//! literal values, so that it never has to guess what a shell would do.

use std::collections::BTreeMap;

use uo2cb_node::setup::{ConfigProblem, Settings};
use uo2cb_sys::text::{self, ByteOrderMark};

/// The paths of the file below /etc. The init script reads the first one that exists.
pub const PATHS: [&str; 2] = ["sysconfig/o2cb", "default/o2cb"];

const ENABLED: &str = "O2CB_ENABLED";
const STACK: &str = "O2CB_STACK";
const BOOTCLUSTER: &str = "O2CB_BOOTCLUSTER";
const THRESHOLD: &str = "O2CB_HEARTBEAT_THRESHOLD";
const IDLE_TIMEOUT: &str = "O2CB_IDLE_TIMEOUT_MS";
const KEEPALIVE_DELAY: &str = "O2CB_KEEPALIVE_DELAY_MS";
const RECONNECT_DELAY: &str = "O2CB_RECONNECT_DELAY_MS";

/// The idle timeout of a cluster that sets none.
pub const DEFAULT_IDLE_TIMEOUT_MS: u32 = 30_000;
/// The dead threshold of a cluster that sets none.
pub const DEFAULT_DEAD_THRESHOLD: u32 = 31;
const DEFAULT_KEEPALIVE_DELAY_MS: u32 = 2000;
const MIN_DEAD_THRESHOLD: u32 = 3;

/// The contents of /etc/default/o2cb.
#[derive(PartialEq, Eq, Debug)]
pub struct O2cbDefaults {
    /// Whether `O2CB_ENABLED` is `true`. With any other value, the init script starts nothing.
    pub enabled: bool,
    /// The cluster to start. It may be empty.
    pub boot_cluster: String,
    /// The timeouts. The heartbeat mode is not in this file.
    pub settings: Settings,
    /// The parts of the file that a real host would ignore or misread.
    pub warnings: Vec<ConfigProblem>,
}

/// Returns a file that starts `cluster` with the timeouts in `settings`.
#[must_use]
pub fn generate(cluster: &str, settings: &Settings) -> String {
    let mut text = format!("{ENABLED}=true\n{BOOTCLUSTER}={cluster}\n");
    for (name, value) in [
        (IDLE_TIMEOUT, settings.idle_timeout_ms),
        (KEEPALIVE_DELAY, settings.keepalive_delay_ms),
        (RECONNECT_DELAY, settings.reconnect_delay_ms),
        (THRESHOLD, settings.dead_threshold),
    ] {
        if let Some(value) = value {
            text += &format!("{name}={value}\n");
        }
    }
    text
}

impl O2cbDefaults {
    /// Parses a file. As in a shell, the last assignment to a variable counts.
    ///
    /// # Errors
    /// Returns the first line that is not an assignment, or that has a value which the node would not accept.
    pub fn read(file: &[u8]) -> Result<Self, ConfigProblem> {
        let mut warnings = Vec::new();
        let mut variables = Variables::default();
        for (line, text) in (1..).zip(decode(file, &mut warnings)?.lines()) {
            for (name, value) in assignments(text).map_err(|why| problem(line, why))? {
                variables.0.insert(name, (line, value));
            }
        }

        if let Some((line, stack)) = variables.take(STACK).filter(|(_, stack)| stack != "o2cb") {
            return Err(problem(line, format!("{STACK}={stack} is not supported; set it to o2cb")));
        }
        let enabled = variables.take(ENABLED).is_some_and(|(_, value)| value == "true");
        let boot_cluster = variables.take(BOOTCLUSTER).map(|(_, name)| name).unwrap_or_default();
        let settings = variables.take_settings()?;

        for (name, (line, _)) in variables.0 {
            if name.to_ascii_uppercase().starts_with("O2CB") {
                warnings.push(problem(line, format!("the init script ignores {name}; check its spelling")));
            }
        }
        Ok(Self { enabled, boot_cluster, settings, warnings })
    }
}

fn problem(line: usize, what: String) -> ConfigProblem {
    ConfigProblem { line: Some(line), what }
}

/// The line and value of each variable.
#[derive(Default)]
struct Variables(BTreeMap<String, (usize, String)>);

impl Variables {
    /// An empty variable counts as unset, as in the init script.
    fn take(&mut self, name: &str) -> Option<(usize, String)> {
        self.0.remove(name).filter(|(_, value)| !value.is_empty())
    }

    fn take_number(&mut self, name: &str) -> Result<Option<(usize, u32)>, ConfigProblem> {
        let Some((line, value)) = self.take(name) else { return Ok(None) };
        // The kernel would read a number with a leading zero as octal.
        match value.parse() {
            Ok(number) if !value.starts_with(['0', '+']) => Ok(Some((line, number))),
            _ => Err(problem(
                line,
                format!(
                    "{name} is {value:?}; use a positive number below 2^32, without a unit or leading zeros"
                ),
            )),
        }
    }

    fn take_settings(&mut self) -> Result<Settings, ConfigProblem> {
        let threshold = self.take_number(THRESHOLD)?;
        if let Some((line, value)) = threshold.filter(|(_, value)| *value < MIN_DEAD_THRESHOLD) {
            return Err(problem(
                line,
                format!("{THRESHOLD} must be at least {MIN_DEAD_THRESHOLD}, not {value}"),
            ));
        }

        let idle = self.take_number(IDLE_TIMEOUT)?;
        let keepalive = self.take_number(KEEPALIVE_DELAY)?;
        let (idle_line, idle_ms) = idle.unwrap_or((0, DEFAULT_IDLE_TIMEOUT_MS));
        let (keepalive_line, keepalive_ms) = keepalive.unwrap_or((0, DEFAULT_KEEPALIVE_DELAY_MS));
        if idle_ms <= keepalive_ms {
            return Err(problem(
                if idle.is_some() { idle_line } else { keepalive_line },
                format!("{IDLE_TIMEOUT} ({idle_ms}) must be greater than {KEEPALIVE_DELAY} ({keepalive_ms})"),
            ));
        }

        Ok(Settings {
            idle_timeout_ms: idle.map(|(_, value)| value),
            keepalive_delay_ms: keepalive.map(|(_, value)| value),
            reconnect_delay_ms: self.take_number(RECONNECT_DELAY)?.map(|(_, value)| value),
            dead_threshold: threshold.map(|(_, value)| value),
            global: None,
        })
    }
}

/// Removes a byte-order mark and carriage returns. A shell would keep both, so each gets a warning.
fn decode(file: &[u8], warnings: &mut Vec<ConfigProblem>) -> Result<String, ConfigProblem> {
    if file.contains(&0) {
        return Err(problem(1, "the file is binary or encoded in UTF-16; save it as UTF-8".into()));
    }

    let text = text::decode(file);
    if ByteOrderMark::of(file).is_some() {
        warnings.push(problem(
            1,
            "the file begins with a byte-order mark, which a real host would misread".into(),
        ));
    }
    if let Some(at) = text.find('\r') {
        let line = 1 + text[..at].matches('\n').count();
        warnings.push(problem(
            line,
            "the line ends with a carriage return, which a real host would misread".into(),
        ));
    }
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Returns the names and values that a line assigns.
fn assignments(line: &str) -> Result<Vec<(String, String)>, String> {
    let is_name_char = |char: char| char.is_ascii_alphanumeric() || char == '_';
    let mut found = Vec::new();
    let mut exports = false;
    let mut rest = line;
    loop {
        rest = rest.trim_start_matches([' ', '\t']);
        if rest.is_empty() || rest.starts_with('#') {
            return Ok(found);
        }
        if let Some(after) = rest.strip_prefix(';') {
            (rest, exports) = (after, false);
            continue;
        }

        let (name, after) = rest.split_at(rest.find(|char| !is_name_char(char)).unwrap_or(rest.len()));
        let is_name = name.starts_with(|char: char| !char.is_ascii_digit());
        let ends_word = after.is_empty() || after.starts_with([' ', '\t', ';']);
        rest = after;
        match after.strip_prefix('=') {
            Some(after) if is_name => {
                rest = after;
                found.push((name.to_owned(), take_value(&mut rest)?));
            }
            None if is_name && ends_word && (exports || name == "export") => exports = true,
            _ => {
                return Err(format!(
                    "{:?} is not supported; use NAME=VALUE, with no spaces around `=` or in an unquoted value",
                    line.trim_matches([' ', '\t'])
                ));
            }
        }
    }
}

/// Removes a shell word from the start of `text`, and returns the word without its quotes.
fn take_value(text: &mut &str) -> Result<String, String> {
    let mut value = String::new();
    let mut quote = None;
    let mut end = text.len();
    for (at, char) in text.char_indices() {
        match (quote, char) {
            (None, ' ' | '\t' | ';') => {
                end = at;
                break;
            }
            (None, '"' | '\'') => quote = Some(char),
            (Some(open), _) if open == char => quote = None,
            (None | Some('"'), '$' | '`' | '\\') | (None, '(' | ')' | '<' | '>' | '|' | '&' | '~') => {
                return Err(format!("shell syntax ({char}) is not supported; write the value itself"));
            }
            _ => value.push(char),
        }
    }

    if let Some(quote) = quote {
        return Err(format!("the quote ({quote}) is not closed; close it on the same line"));
    }
    *text = &text[end..];
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLEAN: &str = "O2CB_ENABLED=true\nO2CB_BOOTCLUSTER=web\nO2CB_HEARTBEAT_THRESHOLD=61\n";

    #[test]
    fn a_generated_file_reads_back() {
        let settings = "idle_timeout_ms=900,keepalive_delay_ms=800,reconnect_delay_ms=5,dead_threshold=7"
            .parse()
            .unwrap();
        let read = O2cbDefaults::read(generate("c", &settings).as_bytes());
        assert_eq!(
            read,
            Ok(O2cbDefaults { enabled: true, boot_cluster: "c".into(), settings, warnings: vec![] })
        );
    }

    #[test]
    fn files_as_people_save_them_read_like_a_clean_one() {
        let clean = O2cbDefaults::read(CLEAN.as_bytes()).unwrap();
        assert_eq!((clean.enabled, clean.settings.dead_threshold), (true, Some(61)));
        for (file, warning_lines) in [
            (CLEAN.replace("=", "=\"").replace('\n', "\"\n"), &[][..]),
            (CLEAN.replace("=", "='").replace('\n', "' # it's $5\n"), &[]),
            (CLEAN.replace("O2CB", "  export\tO2CB"), &[]),
            (CLEAN.replace('\n', "; "), &[]),
            (CLEAN.trim_end().into(), &[]),
            (format!("O2CB_HEARTBEAT_THRESHOLD=x\n{CLEAN}export O2CB_ENABLED\nOTHER='a $b'\n"), &[]),
            (format!("{CLEAN}O2CB_STACK=o2cb\nO2CB_IDLE_TIMEOUT_MS=\n#O2CB_ENABLED=false\n"), &[]),
            (format!("{CLEAN}O2CB_IDLE_TIMEOUT=9000\n"), &[4]),
            (CLEAN.replace('\n', "\r\n"), &[1]),
            (format!("\u{feff}{CLEAN}"), &[1]),
        ] {
            let mut read = O2cbDefaults::read(file.as_bytes()).unwrap();
            let lines: Vec<_> = read.warnings.drain(..).filter_map(|warning| warning.line).collect();
            assert_eq!((&read, &lines[..]), (&clean, warning_lines), "{file}");
        }
    }

    #[test]
    fn anything_else_is_an_error_with_its_line() {
        for (line, why) in [
            ("O2CB_ENABLED = true", "no spaces around"),
            ("O2CB_ENABLED= true", "no spaces around"),
            ("export O2CB_ENABLED = true", "no spaces around"),
            (". /etc/other", "use NAME=VALUE"),
            ("unset O2CB_ENABLED", "use NAME=VALUE"),
            ("A=$((30 * 1000))", "shell syntax ($)"),
            ("A=\"`true`\"", "shell syntax (`)"),
            ("A=\"b", "not closed"),
            ("O2CB_STACK=pcmk", "set it to o2cb"),
            ("O2CB_IDLE_TIMEOUT_MS=30s", "without a unit"),
            ("O2CB_IDLE_TIMEOUT_MS=9000#slow", "without a unit"),
            ("O2CB_HEARTBEAT_THRESHOLD=061", "leading zeros"),
            ("O2CB_HEARTBEAT_THRESHOLD=2", "at least 3"),
            ("O2CB_IDLE_TIMEOUT_MS=2000", "must be greater"),
            ("O2CB_KEEPALIVE_DELAY_MS=30000", "must be greater"),
        ] {
            let error = O2cbDefaults::read(format!("{CLEAN}{line}\n").as_bytes()).unwrap_err();
            assert_eq!(error.line, Some(4), "{line}: {error:?}");
            assert!(error.what.contains(why), "{line}: {error:?}");
        }

        assert!(O2cbDefaults::read(b"\xff\xfeO\x002\0").unwrap_err().what.contains("UTF-16"));
    }
}
