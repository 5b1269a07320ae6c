//! Validation of cluster descriptions, and the types for the resulting errors and warnings.

use std::borrow::Cow;
use std::collections::HashMap;
use std::str::FromStr;
use std::{error, fmt};

use super::Member;

/// An error or warning about a cluster description.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigProblem {
    /// The line number, starting at 1, or `None` if the problem does not concern a line of a file.
    pub line: Option<usize>,
    /// The description of the problem.
    pub what: String,
}

/// All errors in a cluster description, ordered by line. An error that occurs on several lines is listed
/// once.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigProblems(Vec<ConfigProblem>);

impl ConfigProblems {
    pub(crate) fn one(what: String) -> Self {
        Self(vec![ConfigProblem { line: None, what }])
    }

    pub(super) fn check(mut mistakes: Vec<ConfigProblem>) -> Result<(), Self> {
        mistakes.sort_by_key(|mistake| mistake.line);
        if mistakes.is_empty() { Ok(()) } else { Err(Self(mistakes)) }
    }

    /// Iterates over the errors.
    pub fn iter(&self) -> impl Iterator<Item = &ConfigProblem> {
        self.0.iter()
    }
}

impl fmt::Display for ConfigProblems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, ConfigProblem { line, what }) in self.0.iter().enumerate() {
            let before = if index > 0 { "\n" } else { "" };
            match line {
                Some(line) => write!(f, "{before}line {line}: {what}")?,
                None => write!(f, "{before}{what}")?,
            }
        }
        Ok(())
    }
}

impl error::Error for ConfigProblems {}

#[derive(Default)]
pub(super) struct Diagnostics {
    pub(super) errors: Vec<ConfigProblem>,
    warnings: Vec<ConfigProblem>,
}

impl Diagnostics {
    pub(super) fn error(&mut self, line: usize, message: String) {
        self.errors.push(ConfigProblem { line: Some(line), what: message });
    }

    pub(super) fn warning(&mut self, line: usize, message: String) {
        self.warnings.push(ConfigProblem { line: Some(line), what: message });
    }

    /// Warns about a problem that would make ocfs2-tools reject the file. uo2cb can still read the file, but
    /// a real host could not use it to join the cluster.
    pub(super) fn tools_would_reject(&mut self, line: usize, problem: &str) {
        self.warning(line, format!("{problem}; ocfs2-tools would reject this file"));
    }

    pub(super) fn add_as_warnings(&mut self, others: Self) {
        self.warnings.extend(others.errors);
    }

    pub(super) fn check(&self) -> Result<(), ConfigProblems> {
        ConfigProblems::check(merged(self.errors.clone()))
    }

    pub(super) fn warnings(self) -> Vec<ConfigProblem> {
        merged(self.warnings)
    }
}

/// Merges identical messages on different lines into one, and sorts the result by line.
fn merged(mut all: Vec<ConfigProblem>) -> Vec<ConfigProblem> {
    all.sort_by_key(|one| one.line);
    let mut merged: Vec<(ConfigProblem, Vec<usize>)> = Vec::new();
    let mut indices = HashMap::<String, usize>::new();
    for one in all {
        match indices.get(&one.what) {
            Some(index) => merged[*index].1.extend(one.line),
            None => {
                indices.insert(one.what.clone(), merged.len());
                merged.push((one, Vec::new()));
            }
        }
    }

    let merged = merged.into_iter().map(|(ConfigProblem { line, what }, more)| {
        let also = match &more[..] {
            [] => String::new(),
            [one] => format!(" (also on line {one})"),
            many => format!(" (and {} more lines)", many.len()),
        };
        ConfigProblem { line, what: what + &also }
    });
    merged.collect()
}

/// Finds members with a duplicate name, number or address. Each entry of `members` also has the member's line
/// number, if the member comes from a file.
pub(super) fn conflicts(members: &[(Option<usize>, Member)]) -> Vec<ConfigProblem> {
    let mut errors = Vec::new();
    for (index, (line, one)) in members.iter().enumerate() {
        let name = &one.name;
        let mut report = |what| errors.push(ConfigProblem { line: *line, what });
        let before = || members[..index].iter().map(|(_, other)| other);
        if before().any(|other| other.name == *name) {
            report(format!("duplicate node {name}"));
        } else if let Some(other) = before().find(|other| other.num == one.num) {
            report(format!("{name} has the same node number ({}) as {}", one.num, other.name));
        } else if let Some(other) = before().find(|other| other.address.ip() == one.address.ip()) {
            let ip = one.address.ip();
            report(format!(
                "{name} has the same address ({ip}) as {}; each node needs its own address",
                other.name
            ));
        }
    }
    errors
}

/// Returns the reason if `name` cannot be a directory name in configfs.
pub(crate) fn bad_name(name: &str) -> Option<&'static str> {
    match name {
        "" => Some("is empty"),
        "." | ".." => Some("is reserved"),
        _ if name.contains(['/', '\0']) => Some("contains a slash or a NUL byte"),
        _ => None,
    }
}

pub(super) fn number(text: &str) -> Result<u8, String> {
    let num = decimal(text).filter(|num| *num <= 254);
    num.ok_or_else(|| format!("{} is not a valid node number (0 to 254)", quote_if_needed(text)))
}

pub(super) fn port(text: &str) -> Result<u16, String> {
    let port = decimal(text).filter(|port| (1..=65534).contains(port));
    port.ok_or_else(|| format!("{} is not a valid port (1 to 65534)", quote_if_needed(text)))
}

pub(super) fn ip(text: &str) -> Result<std::net::Ipv4Addr, String> {
    text.parse().map_err(|_| format!("{} is not an IPv4 address such as 127.0.0.1", quote_if_needed(text)))
}

fn quote_if_needed(text: &str) -> Cow<'_, str> {
    let is_printable = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    if is_printable { text.into() } else { format!("{text:?}").into() }
}

/// Accepts only digits. `str::parse` would also accept a sign.
fn decimal<T: FromStr>(text: &str) -> Option<T> {
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}
