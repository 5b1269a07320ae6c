//! Keeps the reproducers of failed checks, so that the next check with the same settings tries them first.
//!
//! Each is a schedule file called `SETTINGS-CONTENTS.txt`, after two checksums. The second tells the check's own files
//! from those that the user has edited.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use uo2cb_protocol::Reproducer;
use uo2cb_sys::atomic_file::write_atomically;
use uo2cb_sys::error::CommandError;

use super::config::StackConfig;
use super::fault_type::FaultType;
use super::schedule::Schedule;

const DIR: &str = "reproducers";
/// Begins the last line of a file, which is a comment of the schedule.
const RUNS_PREFIX: &str = "# runs: ";
/// The comment before that line in a schedule that the minimizer has produced.
const MINIMIZED: &str = "# minimized\n";
/// The accepted probability that all runs of a reproducer pass although the bug remains.
const MISS_RATE: f64 = 0.01;
const MAX_RUNS: u64 = 60;

/// The reproducers for one command and its options.
#[derive(Clone)]
pub(super) struct SavedReproducers {
    dir: PathBuf,
    /// The start of the files' names.
    prefix: String,
}

impl SavedReproducers {
    /// Returns `None` if the user has chosen the schedule. The detection time of `config` must not be measured yet.
    pub(super) fn open(output: &Path, config: &StackConfig) -> Option<Self> {
        if config.seed.is_some() {
            return None;
        }
        Some(Self { dir: output.join(DIR), prefix: format!("{:08x}-", checksum_of_settings(config)) })
    }

    /// The files, with the shortest first.
    pub(super) fn list(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let is_match = |entry: &fs::DirEntry| {
            entry
                .file_name()
                .to_str()
                .is_some_and(|name| name.starts_with(&self.prefix) && name.ends_with(".txt"))
                && entry.file_type().is_ok_and(|kind| kind.is_file())
        };
        let mut files: Vec<_> = entries.filter(is_match).map(|entry| entry.path()).collect();
        files.sort_by_cached_key(|file| (fs::metadata(file).map_or(0, |file| file.len()), file.clone()));
        files
    }

    /// Whether the directory has files, but none for these settings.
    pub(super) fn has_only_others(&self) -> bool {
        self.list().is_empty() && fs::read_dir(&self.dir).is_ok_and(|mut entries| entries.next().is_some())
    }

    fn path_for(&self, text: &[u8]) -> PathBuf {
        self.dir.join(format!("{}{:08x}.txt", self.prefix, crc32fast::hash(text)))
    }

    /// The text of a file, unless it has been edited.
    fn own_text(&self, file: &Path) -> Option<String> {
        fs::read_to_string(file).ok().filter(|text| self.path_for(text.as_bytes()) == file)
    }

    /// Returns the schedule and the number of runs that it must pass, or the reason why it does not apply.
    pub(super) fn read(&self, file: &Path, supported: &[FaultType]) -> Result<(Schedule, u64), String> {
        let text = self.own_text(file).ok_or("it has been edited, so use --replay for it")?;
        let runs = text.lines().find_map(|line| line.strip_prefix(RUNS_PREFIX)?.parse().ok());
        Ok((Schedule::parse(&text, supported)?, runs.unwrap_or(1).clamp(1, MAX_RUNS)))
    }

    pub(super) fn is_minimized(&self, file: &Path) -> bool {
        self.own_text(file).is_some_and(|text| text.contains(MINIMIZED))
    }

    pub(super) fn add(
        &self,
        schedule: &Schedule,
        runs: u64,
        is_minimized: bool,
    ) -> Result<PathBuf, CommandError> {
        let mark = if is_minimized { MINIMIZED } else { "" };
        let text = format!("{schedule}{mark}{RUNS_PREFIX}{runs}\n");
        let file = self.path_for(text.as_bytes());
        if file.symlink_metadata().is_err() {
            let written = fs::create_dir_all(&self.dir).and_then(|()| write_atomically(&file, &text, None));
            written.map_err(|error| CommandError::at(&file, error))?;
        }
        Ok(file)
    }

    /// Leaves a file that has been edited.
    pub(super) fn remove(&self, file: &Path) {
        if self.own_text(file).is_some() {
            let _ = fs::remove_file(file);
            let _ = fs::remove_dir(&self.dir);
        }
    }
}

/// How often a reproducer must pass before its bug counts as fixed.
pub(super) fn required_runs(&Reproducer { breaks, of, .. }: &Reproducer) -> u64 {
    // Few runs were measured, so assume that the next one would have passed.
    let pass_rate = 1.0 - breaks.max(1) as f64 / (of.max(1) + 1) as f64;
    (MISS_RATE.log(pass_rate).ceil() as u64).clamp(1, MAX_RUNS)
}

/// Covers the command, and the options that determine what a run may do and what it must survive.
fn checksum_of_settings(config: &StackConfig) -> u32 {
    let StackConfig { nodes, regions, vm, max_concurrent_faults, .. } = config;
    let times = [config.detection_time, config.timeout, config.reboot_delay];
    let numbers =
        [u64::from(*nodes), u64::from(*regions), u64::from(*vm), max_concurrent_faults.unwrap_or(0)];
    let numbers = numbers.into_iter().chain(times.map(|time| time.unwrap_or_default().as_millis() as u64));

    let mut names: Vec<_> = config.faults.iter().map(|kind| kind.name().to_owned()).collect();
    names.extend(config.ignored_rules.iter().map(ToString::to_string));
    names.sort();
    names.dedup();

    let mut checksum = crc32fast::Hasher::new();
    let options = numbers.map(|number| number.to_string()).chain(names).map(OsString::from);
    let options = options.chain(config.service.clone());
    for word in options.chain(config.vm_options.clone()).chain(config.helper()).chain(config.command.clone())
    {
        checksum.update(word.as_bytes());
        checksum.update(b"\0");
    }
    checksum.finalize()
}

#[cfg(test)]
mod tests {
    use uo2cb_protocol::make;

    use super::*;

    #[test]
    fn a_rarer_race_needs_more_runs() {
        let runs = |breaks, of| required_runs(&make!(Reproducer { breaks, of }));
        assert_eq!([runs(5, 5), runs(4, 12), runs(1, 5), runs(1, 50)], [3, 13, 26, MAX_RUNS]);
    }

    #[test]
    fn a_reproducer_belongs_to_its_settings_and_is_kept_once_edited() {
        let output = tempfile::tempdir().unwrap();
        let open = |change: fn(&mut StackConfig)| {
            let mut config = StackConfig { command: vec!["./a".into()], nodes: 3, ..StackConfig::default() };
            change(&mut config);
            SavedReproducers::open(output.path(), &config)
        };
        let saved = open(|_| {}).unwrap();
        let schedule = Schedule::parse("uo2cb-schedule 1\n0s partition n1 for 1s", &FaultType::ALL).unwrap();
        let file = saved.add(&schedule, 7, true).unwrap();
        assert!(saved.is_minimized(&file));

        assert_eq!(open(|config| config.runs = Some(2)).unwrap().list(), [file.as_path()]);
        assert!(open(|config| config.command.push("-v".into())).unwrap().list().is_empty());
        assert!(open(|config| config.regions = 1).unwrap().has_only_others());
        assert!(open(|config| config.seed = Some(1)).is_none());
        assert_eq!(saved.read(&file, &FaultType::ALL), Ok((schedule, 7)));
        assert!(saved.read(&file, &[FaultType::Kill]).unwrap_err().starts_with("line "));

        fs::write(&file, "mine").unwrap();
        assert!(saved.read(&file, &FaultType::ALL).unwrap_err().contains("edited"));
        saved.remove(&file);
        assert_eq!(fs::read(&file).unwrap(), b"mine");
    }
}
