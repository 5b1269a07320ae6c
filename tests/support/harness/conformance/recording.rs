//! A kernel's results for the operation lists, as stored in `tests/data/conformance/recorded/SERIES.txt`.
//!
//! The file has a line `release VERSION` and a section for each list. A section begins with `[NAME HASH]` and
//! has one result per line. The hash covers the list's expanded operations, so comments can change without a
//! new recording.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{fmt, fs};

use uo2cb_core::Release;

use crate::guest::Error;
use crate::op_list::OpList;

/// The command that boots the kernels and regenerates the recordings.
pub const RENEW_COMMAND: &str = "cargo test --test kernels -- --ignored conformance::record";

/// The recorded results of one kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recording {
    release: Release,
    /// The hash and the results of each list, keyed by the list's name.
    lists: BTreeMap<String, (String, Vec<String>)>,
}

impl Recording {
    pub fn new(release: Release) -> Self {
        Self { release, lists: BTreeMap::new() }
    }

    pub fn load(series: &str) -> Result<Self, Error> {
        let path = path(series);
        let read = || Self::parse(&fs::read_to_string(&path)?);
        read().map_err(|error| format!("{}: {error}; renew it with `{RENEW_COMMAND}`", path.display()).into())
    }

    /// Replaces the recording of a kernel series.
    pub fn save(&self, series: &str) -> Result<(), Error> {
        Ok(fs::write(path(series), self.to_string())?)
    }

    fn parse(text: &str) -> Result<Self, Error> {
        let mut lines = text.lines().skip_while(|line| line.starts_with('#')).peekable();
        let release = lines.next().and_then(|line| line.strip_prefix("release ")).ok_or("no release")?;
        let mut recording = Self::new(release.parse()?);
        while let Some(header) = lines.next() {
            let fields = header.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')?.split_once(' '));
            let (name, hash) = fields.ok_or_else(|| format!("expected `[NAME HASH]`, found `{header}`"))?;
            let results = std::iter::from_fn(|| lines.next_if(|line| !line.starts_with('[')));
            recording.lists.insert(name.to_owned(), (hash.to_owned(), results.map(str::to_owned).collect()));
        }
        Ok(recording)
    }

    pub fn release(&self) -> Release {
        self.release
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.lists.keys().map(String::as_str)
    }

    pub fn insert(&mut self, list: &OpList, results: Vec<String>) {
        self.lists.insert(list.name.clone(), (hash(&list.text), results));
    }

    /// Returns the results of a list. Fails if the list is new or was edited after the recording.
    pub fn results(&self, list: &OpList) -> Result<&[String], Error> {
        let problem = match self.lists.get(&list.name) {
            None => "has no recording",
            Some((recorded, _)) if *recorded != hash(&list.text) => "was edited after it was recorded",
            Some((_, answers)) if answers.len() != list.operations().count() => "has a damaged recording",
            Some((_, answers)) => return Ok(answers),
        };
        let name = &list.name;
        let release = self.release;
        Err(format!("list {name} {problem} (kernel {release}); run `{RENEW_COMMAND}`, which needs QEMU")
            .into())
    }
}

impl fmt::Display for Recording {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "# A real kernel's answers to the operation lists, one line for each operation. Do not edit."
        )?;
        writeln!(f, "# Written by: {RENEW_COMMAND}\nrelease {}", self.release)?;
        for (name, (hash, results)) in &self.lists {
            writeln!(f, "[{name} {hash}]")?;
            results.iter().try_for_each(|result| writeln!(f, "{result}"))?;
        }
        Ok(())
    }
}

fn path(series: &str) -> PathBuf {
    super::ops_directory().join(format!("recorded/{series}.txt"))
}

/// 64-bit FNV-1a. The hashes are stored in files, and the standard library's hasher may change between Rust
/// versions.
fn hash(text: &str) -> String {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    format!("{:016x}", text.bytes().fold(0xcbf2_9ce4_8422_2325, step))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(name: &str, text: &str) -> OpList {
        OpList { name: name.into(), text: text.into() }
    }

    fn recording() -> Recording {
        let mut recording = Recording::new("7.3.4".parse().unwrap());
        recording.insert(&list("a", "mkdir x\nmkdir x\n"), vec!["ok".into(), "EEXIST".into()]);
        recording.insert(&list("b", "cat x\n"), vec!["ok [1]".into()]);
        recording
    }

    #[test]
    fn a_recording_round_trips() {
        let read = Recording::parse(&recording().to_string()).unwrap();
        assert_eq!(read, recording());
        assert_eq!(read.results(&list("a", "mkdir x\nmkdir x\n")).unwrap(), ["ok", "EEXIST"]);
    }

    #[test]
    fn an_edited_or_new_list_is_rejected_with_the_renewal_command() {
        for (list, problem) in
            [(list("b", "cat y\n"), "was edited"), (list("c", "cat x\n"), "has no recording")]
        {
            let message = recording().results(&list).unwrap_err().to_string();
            assert!(message.contains(problem), "{problem:?} is not in: {message}");
            assert!(message.contains(RENEW_COMMAND), "the command to renew is not in: {message}");
        }
    }
}
