//! The history file, to which the mock agents, the nodes and the driver append their events.
//!
//! A lost line could hide a real violation or cause a false one. So if a mock agent cannot write its line,
//! the agent invalidates the history by removing the marker file `intact`. Unlike a write, unlink(2) works
//! even on a full disk.

use std::fs;
use std::path::Path;
use std::time::Duration;

use uo2cb_pacemaker::{ClusterModel, History};
use uo2cb_sys::error::CommandError;

use crate::lab::artifact_paths::{append_line, check_writable};

pub(super) const EVENTS_FILE: &str = "events";
pub(super) const INTACT_MARKER: &str = "intact";

pub(super) struct HistoryFile<'a> {
    dir: &'a Path,
    /// The complete lines that have been read so far.
    text: String,
    pub(super) history: History,
}

impl<'a> HistoryFile<'a> {
    pub(super) fn new(dir: &'a Path, model: &ClusterModel) -> Self {
        Self { dir, text: String::new(), history: History::new(model) }
    }

    /// Appends an event to the file. `node` is the index of the node that the event concerns. The event does
    /// not appear in `self.history` until `update` is called.
    pub(super) fn append(&self, time: Duration, node: usize, event: &str) -> Result<(), CommandError> {
        let line = format!("{}.{:06} n{} {event}\n", time.as_secs(), time.subsec_micros(), node + 1);
        append_line(&self.dir.join(EVENTS_FILE), &line)
    }

    /// Reads the new lines, and returns whether there were any. Fails if the history is incomplete.
    pub(super) fn update(&mut self) -> Result<bool, CommandError> {
        let path = self.dir.join(EVENTS_FILE);
        let text = fs::read_to_string(&path).map_err(|error| CommandError::at(&path, error))?;
        check_writable(self.dir)?;

        let is_intact = self.dir.join(INTACT_MARKER).exists();
        if !is_intact || !text.starts_with(&self.text) {
            let why = "the history is incomplete because a write failed; is the disk full?";
            return Err(CommandError::at(&path, why));
        }

        let new = &text[self.text.len()..];
        let new = &new[..new.rfind('\n').map_or(0, |end| end + 1)];

        self.history.append(new).map_err(|line| CommandError::at(&path, format!("invalid event: {line}")))?;
        self.text += new;
        Ok(!new.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::process::Command;

    use super::*;

    /// Simulates a full disk by making only the mock agent's write fail. The test calls the resource agent
    /// and the fence agent. Both calls touch only files in the temporary directory.
    #[test]
    fn a_failed_write_of_a_mock_agent_invalidates_the_history() {
        let resource = (include_str!("resource.sh"), "bash agent migrate_to");
        let fence =
            (include_str!("fence.sh"), "printf 'action=off\\nnodename=a\\nlab_device=d\\n' | bash agent");
        let env = [("LAB_RUN", "."), ("LAB_TREE", "."), ("LAB_NODE", "n1"), ("OCF_RESOURCE_INSTANCE", "web")];

        for (script, call) in [resource, fence] {
            let dir = tempfile::tempdir().unwrap();
            let at = |name| dir.path().join(name);
            let script = script.replace("=/run/", "=./");
            let files = [
                ("agent", &*script),
                ("names", "a n1\n"),
                ("mocks", "device d n1 none 0\n"),
                (EVENTS_FILE, ""),
                (INTACT_MARKER, ""),
            ];
            for (name, text) in files {
                fs::write(at(name), text).unwrap();
            }
            let run = || Command::new("sh").args(["-c", call]).envs(env).current_dir(&dir).output().unwrap();

            run();
            let events = fs::read_to_string(at(EVENTS_FILE)).unwrap();
            assert!(events.contains(" n1 "), "`{call}` recorded {events:?}");
            assert!(at(INTACT_MARKER).exists(), "`{call}` removed the marker after a successful write");

            // A dangling symlink makes the next write fail.
            fs::remove_file(at(EVENTS_FILE)).unwrap();
            symlink("missing/file", at(EVENTS_FILE)).unwrap();
            run();
            fs::remove_file(at(EVENTS_FILE)).unwrap();
            fs::write(at(EVENTS_FILE), "").unwrap();

            let error = HistoryFile::new(dir.path(), &ClusterModel::default()).update().unwrap_err();
            assert!(error.message.contains("the history is incomplete"), "{}", error.message);
        }
    }

    #[test]
    fn partial_lines_wait_and_damaged_histories_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(INTACT_MARKER), "").unwrap();
        let mut file = HistoryFile::new(dir.path(), &ClusterModel::default());
        let mut update = |text| {
            fs::write(dir.path().join(EVENTS_FILE), text).unwrap();
            file.update().map_err(|error| error.message)
        };

        assert_eq!(update("\n1.5 n1 bo"), Ok(true), "the empty line is complete");
        assert_eq!(update("\n1.5 n1 boo"), Ok(false), "a partial line must wait");

        let invalid = update("\n1.5 n1 boo\n").unwrap_err();
        assert!(invalid.ends_with("invalid event: 1.5 n1 boo"), "{invalid}");

        let truncated = update("").unwrap_err();
        assert!(truncated.contains("the history is incomplete"), "{truncated}");
    }
}
