//! A file system workload that can verify its data after a crash.
//!
//! The workload writes many small, numbered files. It creates each file under a temporary name, syncs it,
//! renames it and records it in a log. It then prints the file's number. From then on, the file must survive
//! a crash of the node, until the workload removes it as too old.

use std::fs::{self, File};
use std::io::{self, Write as _, stdout};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};

const APPEND_PAUSE: Duration = Duration::from_millis(500);
/// How many files each writer keeps at a time.
const MAX_FILES: u64 = 16;

/// The entry point of the `writer` program.
pub fn main(arguments: impl Iterator<Item = String>) -> io::Result<()> {
    let arguments: Vec<_> = arguments.collect();
    let args: Vec<_> = arguments.iter().map(String::as_str).collect();
    let number = |text: &str| text.parse().map_err(io::Error::other);
    match args[..] {
        ["write", dir, name, pause] => Files::new(dir, name).write(Duration::from_millis(number(pause)?)),
        ["check", dir, name, last] => Files::new(dir, name).check(number(last)?),
        ["append", file, name, count] => append(file, name, number(count)?),
        _ => Err(io::Error::other("write DIR NAME PAUSE, check DIR NAME LAST, or append FILE NAME COUNT")),
    }
}

/// Appends numbered lines to a file that other nodes also append to, and prints each line once it is durable.
fn append(path: &str, name: &str, count: u64) -> io::Result<()> {
    for number in 0..count {
        let record = format!("{name}-{number}\n");
        // O_APPEND is not safe on OCFS2, which reads the size before it takes the cluster lock.
        let file = File::options().write(true).open(path)?;
        flock(&file, FlockOperation::LockExclusive)?;
        file.write_all_at(record.as_bytes(), file.metadata()?.len())?;
        file.sync_all()?;
        drop(file);

        stdout().write_all(format!("durable {record}").as_bytes())?;
        std::thread::sleep(APPEND_PAUSE);
    }
    Ok(())
}

/// The files of one writer. All writers share a directory, so that they contend for its cluster locks.
struct Files {
    dir: PathBuf,
    name: String,
}

impl Files {
    fn new(dir: &str, name: &str) -> Self {
        Self { dir: dir.into(), name: name.into() }
    }

    fn file(&self, number: u64) -> PathBuf {
        self.dir.join(format!("{}-{number}", self.name))
    }

    fn log(&self) -> PathBuf {
        self.dir.join(format!("{}.log", self.name))
    }

    /// The expected content of a file. It has up to 20,000 bytes and differs for each writer and file number.
    fn content(&self, number: u64) -> Vec<u8> {
        let line = format!("{} {number}\n", self.name);
        line.bytes().cycle().take((number * 7919 % 20_000) as usize).collect()
    }

    /// Writes files indefinitely, continuing after the last number in the log.
    fn write(&self, pause: Duration) -> io::Result<()> {
        let log = fs::read_to_string(self.log()).unwrap_or_default();
        let last = log.lines().last().and_then(|line| line.parse().ok()).unwrap_or(0);
        let mut log = File::options().create(true).append(true).open(self.log())?;
        let new = self.dir.join(format!("{}.new", self.name));
        for number in last + 1.. {
            let mut file = File::create(&new)?;
            file.write_all(&self.content(number))?;
            file.sync_all()?;
            fs::rename(&new, self.file(number))?;
            if number > MAX_FILES {
                remove(&self.file(number - MAX_FILES))?;
            }
            File::open(&self.dir)?.sync_all()?;
            writeln!(log, "{number}")?;
            log.sync_all()?;
            writeln!(stdout(), "{number}")?;
            std::thread::sleep(pause);
        }
        Ok(())
    }

    fn check(&self, printed: u64) -> io::Result<()> {
        let missing = |what: &Path| io::Error::other(format!("{} is not as it was written", what.display()));
        let log = fs::read_to_string(self.log())?;
        let last = log.lines().count() as u64;
        if last < printed || !log.lines().eq((1..=last).map(|number| number.to_string())) {
            return Err(missing(&self.log()));
        }
        // Skip the oldest of the `MAX_FILES` files, which the writer may already have removed while working
        // on file `last + 1`.
        for number in (last + 2).saturating_sub(MAX_FILES).max(1)..=last {
            if fs::read(self.file(number)).ok().as_ref() != Some(&self.content(number)) {
                return Err(missing(&self.file(number)));
            }
        }
        match last.checked_sub(MAX_FILES).map(|old| self.file(old)) {
            Some(old) if old.exists() => Err(missing(&old)),
            _ => Ok(()),
        }
    }
}

/// Removes a file if it exists. The file is already gone if the writer removed it and then crashed before
/// updating its log.
fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_or_corrupt_data_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::new(dir.path().to_str().unwrap(), "n");
        for number in 1..=20_u64 {
            fs::write(files.file(number), files.content(number)).unwrap();
            if number > MAX_FILES {
                remove(&files.file(number - MAX_FILES)).unwrap();
            }
        }
        let lines = |last: u64| (1..=last).map(|number| format!("{number}\n")).collect::<String>();
        fs::write(files.log(), lines(20)).unwrap();
        files.check(20).unwrap();
        files.check(21).unwrap_err();
        fs::write(files.file(12), "other").unwrap();
        files.check(20).unwrap_err();
        fs::write(files.file(12), files.content(12)).unwrap();
        fs::write(files.file(4), "removed").unwrap();
        files.check(20).unwrap_err();
    }
}
