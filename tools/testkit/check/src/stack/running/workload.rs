//! The workload for VM nodes. Each node writes files to the shared volume, and every synced file must be
//! intact at the end of the run.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Child;

use uo2cb_lab::stack_process::StackLauncher;
use uo2cb_lab::volume::{self, MOUNT_POINT};
use uo2cb_sys::dir_tree::TempDir;
use uo2cb_sys::error::CommandError;

use crate::lab::artifact_paths::{output_path, volume_path, write_log_path};

/// A shell script that writes numbered files, starting at `$1`, and prints each number once the file is
/// synced. `$0` is the mount point.
const WRITER_SCRIPT: &str = "number=$1
if mountpoint -q $0 || mount -t ocfs2 /dev/vda $0; then
    mkdir -p $0/files
    while file=$0/files/$UO2CB_NODE-$number && seq -f \"$UO2CB_NODE %.0f\" $number $((number + 999)) >$file && sync $file; do
        echo $number
        number=$((number + 1))
    done
fi
sleep 1";

fn file_name(node: u8, number: u64) -> String {
    format!("n{node}-{number}")
}

/// The lines that [`WRITER_SCRIPT`] writes to the file with this `number`.
fn expected_content(node: u8, number: u64) -> String {
    (number..number + 1_000).map(|line| format!("n{node} {line}\n")).collect()
}

pub(crate) struct Workload {
    dir: PathBuf,
    writers: BTreeMap<u8, Child>,
}

impl Workload {
    pub(crate) fn new(dir: &Path) -> Self {
        Self { dir: dir.into(), writers: BTreeMap::new() }
    }

    pub(crate) fn ensure_writer(&mut self, node: u8, launcher: &StackLauncher) -> io::Result<()> {
        if self.writers.get_mut(&node).is_some_and(|writer| matches!(writer.try_wait(), Ok(None))) {
            return Ok(());
        }

        let next = (self.synced_count(node) + 1).to_string();
        let append = |path| File::options().create(true).append(true).open(path);
        let mut command =
            launcher.command(node, &[], &["sh", "-c", WRITER_SCRIPT, MOUNT_POINT, &next].map(Into::into))?;
        command.stdout(append(write_log_path(&self.dir, node))?);
        command.stderr(append(output_path(&self.dir, node))?);
        self.writers.insert(node, command.spawn()?);
        Ok(())
    }

    pub(crate) fn synced_count(&self, node: u8) -> u64 {
        self.read_synced_count(node).unwrap_or_default()
    }

    fn read_synced_count(&self, node: u8) -> Result<u64, CommandError> {
        let path = write_log_path(&self.dir, node);
        let numbers = fs::read_to_string(&path).map_err(|error| CommandError::at(&path, error))?;
        numbers.lines().last().map_or(Ok(0), str::parse).map_err(|error| CommandError::at(&path, error))
    }

    /// Describes any corruption of the volume or loss of a synced file. All nodes must be down.
    pub(crate) fn find_data_loss(&mut self) -> Result<Option<String>, CommandError> {
        for writer in self.writers.values_mut() {
            // `wait` fails only if the process has already been reaped.
            let _ = writer.wait();
        }

        let disk = volume_path(&self.dir);
        if let Some(damage) = volume::recover(&disk)? {
            return Ok(Some(format!("the volume is corrupted: {damage}")));
        }

        let written = self.writers.keys().map(|node| Ok((*node, self.read_synced_count(*node)?)));
        let written: Vec<_> = written.collect::<Result<_, CommandError>>()?;
        let mut names = Vec::new();
        for &(node, last) in &written {
            names.extend((1..=last).map(|number| file_name(node, number)));
        }

        let copy = TempDir::create(&self.dir, ".tmp").map_err(|error| CommandError::at(&self.dir, error))?;
        volume::copy(&disk, "files", &names, copy.path())?;
        Ok(find_lost_files(copy.path(), &written))
    }
}

/// Describes the files in `dir` that are missing or corrupted. `written` gives the number of files that each
/// node has synced.
fn find_lost_files(dir: &Path, written: &[(u8, u64)]) -> Option<String> {
    let mut lost = Vec::new();
    for &(node, last) in written {
        for number in 1..=last {
            let name = file_name(node, number);
            let content = fs::read(dir.join(&name)).ok();
            if content != Some(expected_content(node, number).into_bytes()) {
                lost.push(name);
            }
        }
    }

    let count = lost.len();
    Some(format!("synced file {} is missing or corrupted ({count} in total)", lost.first()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_and_corrupted_files_are_detected() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        for (node, number) in [(1, 1), (1, 2), (2, 1)] {
            fs::write(path(format!("n{node}-{number}")), expected_content(node, number)).unwrap();
        }
        let lost = |last| find_lost_files(dir.path(), &[(1, last), (2, 1)]);
        assert_eq!(lost(2), None);

        let missing = lost(4).unwrap();
        assert!(missing.starts_with("synced file n1-3 is missing or corrupted (2 in total)"), "{missing}");

        fs::write(path("n2-1".into()), expected_content(1, 1)).unwrap();
        let corrupted = lost(2).unwrap();
        assert!(corrupted.starts_with("synced file n2-1 "), "{corrupted}");
    }
}
