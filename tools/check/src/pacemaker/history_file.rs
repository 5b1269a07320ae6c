//! The history file, to which the mock agents append their events.
//!
//! A lost line could hide a real violation or cause a false one. If a mock agent cannot write to the history,
//! it therefore removes the marker file `intact`, which invalidates the history. Removal is used because
//! unlink(2) works even on a full disk.

use std::fs;
use std::path::Path;

use uo2cb_sys::error::CommandError;

use crate::artifacts::check_writable;

pub(super) const EVENTS_FILE: &str = "events";
pub(super) const INTACT_MARKER: &str = "intact";

/// Reads the history of the scenario in `dir`, and fails if it is incomplete. `previous` is the history that
/// the last call of this function returned.
pub(super) fn read(dir: &Path, previous: &str) -> Result<String, CommandError> {
    let path = dir.join(EVENTS_FILE);
    let history = fs::read_to_string(&path).map_err(|error| CommandError::at(&path, error))?;
    check_writable(dir)?;
    if !dir.join(INTACT_MARKER).exists() || !history.starts_with(previous) {
        return Err(CommandError::at(
            &path,
            "the history is incomplete because a write failed; is the disk full?",
        ));
    }
    Ok(history)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::process::Command;

    use super::*;

    /// Simulates a full disk by making only the mock agent's write fail. Neither agent action touches files
    /// outside the temporary directory.
    #[test]
    fn a_failed_write_of_a_mock_agent_invalidates_the_history() {
        let resource = (include_str!("resource.sh"), "bash agent stop", EVENTS_FILE);
        let fence = (include_str!("fence.sh"), "printf 'action=off\\nnodename=a\\n' | bash agent", "off.n1");
        for (script, call, written) in [resource, fence] {
            let dir = tempfile::tempdir().unwrap();
            let at = |name| dir.path().join(name);
            fs::create_dir(at("fail")).unwrap();
            for (name, text) in [
                ("agent", script),
                ("names", "a n1\n"),
                ("fail/stop.web.n1", ""),
                (EVENTS_FILE, ""),
                (INTACT_MARKER, ""),
            ] {
                fs::write(at(name), text).unwrap();
            }
            let run = || {
                let variables = [("LAB_RUN", "."), ("LAB_NODE", "n1"), ("OCF_RESOURCE_INSTANCE", "web")];
                Command::new("sh").args(["-c", call]).envs(variables).current_dir(&dir).output().unwrap()
            };
            run();
            let history = read(dir.path(), "").unwrap();
            assert!(read(dir.path(), &format!("{history}truncated")).is_err());
            fs::rename(at(written), at("saved")).and_then(|()| symlink("missing/file", at(written))).unwrap();
            run();
            fs::rename(at("saved"), at(written)).unwrap();
            assert!(read(dir.path(), &history).unwrap_err().message.contains("the history is incomplete"));
        }
    }
}
