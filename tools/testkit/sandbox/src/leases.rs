//! Tracks what the commands on a lab node have added to its sandbox only for as long as they run: shared paths and disks.
//!
//! Each addition has a record, on which its commands hold a POSIX lock. Such a lock ends with its process, and no fork
//! inherits it. Each command removes the additions without a lock when it starts and when it exits. So even that of a
//! killed command never reaches a later one.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FlockOperation, fcntl_lock};
use rustix::io::retry_on_intr;
use rustix::mount::{UnmountFlags, unmount};
use serde::{Deserialize, Serialize};
use uo2cb_sys::mountinfo::Mounts;
use uo2cb_sys::statx::FileId;

use crate::disks;
use crate::paths::{INTERNAL_DIR, dir_entries};

/// Something that has been added at a path.
#[derive(Serialize, Deserialize)]
pub(crate) struct Addition {
    pub(crate) path: OsString,
    pub(crate) kind: Kind,
}

#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) enum Kind {
    Mount(MountRoot),
    /// A mount point or a symlink.
    File,
    Disk,
    /// An exception from the protection of the host's images.
    WritableImage,
}

/// The ID of a mount, and the device and inode numbers of its root. The kernel reuses an ID at once.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct MountRoot(pub(crate) u64, (u32, u32), u64);

impl MountRoot {
    pub(crate) fn at(path: &Path) -> io::Result<Self> {
        let found = FileId::at(CWD, path)?;
        Ok(Self(found.mount, found.dev, found.ino))
    }
}

/// The additions that one command uses. Dropping this releases them, but only [`Records::lock`] removes them.
#[derive(Default)]
pub(crate) struct Leases(Vec<File>);

/// Exclusive access to the records.
pub(crate) struct Records {
    _lock: File,
    /// In the order of their creation.
    additions: BTreeMap<u64, Addition>,
    pub(crate) leases: Leases,
}

fn record_path(name: impl ToString) -> PathBuf {
    Path::new(INTERNAL_DIR).join("leases").join(name.to_string())
}

fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).open(path)
}

impl Records {
    /// Removes the additions that no command uses. This process must have no [`Leases`].
    pub(crate) fn lock() -> io::Result<Self> {
        fs::create_dir_all(record_path(""))?;
        let lock = open(&record_path("lock"))?;
        retry_on_intr(|| fcntl_lock(&lock, FlockOperation::LockExclusive))?;

        let read = |entry: fs::DirEntry| {
            let number: u64 = entry.file_name().to_str()?.parse().ok()?;
            Some((number, serde_json::from_slice::<Addition>(&fs::read(entry.path()).ok()?).ok()?))
        };
        let all: BTreeMap<_, _> = dir_entries(&record_path("")).filter_map(read).collect();

        // A later mount may cover an earlier one.
        let mut additions = BTreeMap::new();
        for (number, addition) in all.into_iter().rev() {
            let is_unused =
                fcntl_lock(open(&record_path(number))?, FlockOperation::NonBlockingLockExclusive).is_ok();
            if is_unused && addition.remove()? {
                fs::remove_file(record_path(number))?;
            } else {
                additions.insert(number, addition);
            }
        }
        Ok(Self { _lock: lock, additions, leases: Leases::default() })
    }

    pub(crate) fn add(&mut self, path: &Path, kind: Kind) -> io::Result<()> {
        let number = self.additions.keys().next_back().map_or(0, |last| last + 1);
        let addition = Addition { path: path.into(), kind };
        fs::write(record_path(number), serde_json::to_vec(&addition)?)?;
        self.additions.insert(number, addition);
        self.lease(number)
    }

    /// Keeps the selected additions of other commands for as long as this one runs.
    pub(crate) fn join(&mut self, is_needed: impl Fn(&Addition) -> bool) -> io::Result<()> {
        self.numbers(is_needed).into_iter().try_for_each(|number| self.lease(number))
    }

    /// Keeps the additions at `path` until the node goes down.
    pub(crate) fn make_permanent(&mut self, path: &Path) -> io::Result<()> {
        for number in self.numbers(|addition| addition.path == path) {
            self.additions.remove(&number);
            fs::remove_file(record_path(number))?;
        }
        Ok(())
    }

    pub(crate) fn has(&self, path: &Path) -> bool {
        self.additions.values().any(|addition| addition.path == path)
    }

    fn numbers(&self, is_meant: impl Fn(&Addition) -> bool) -> Vec<u64> {
        self.additions.iter().filter(|(_, addition)| is_meant(addition)).map(|(number, _)| *number).collect()
    }

    fn lease(&mut self, number: u64) -> io::Result<()> {
        let record = open(&record_path(number))?;
        fcntl_lock(&record, FlockOperation::NonBlockingLockShared)?;
        self.leases.0.push(record);
        Ok(())
    }

    pub(crate) fn unlock(self) -> Leases {
        self.leases
    }
}

impl Leases {
    /// Removes the additions that no other command uses.
    pub(crate) fn release(self) -> io::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        drop(self);
        Records::lock().map(drop)
    }
}

impl Addition {
    /// Returns false if that must wait, because another mount covers this one.
    fn remove(&self) -> io::Result<bool> {
        let path = Path::new(&self.path);
        match self.kind {
            Kind::Mount(root) => {
                let mounts = Mounts::read()?;
                let Some(mount) = mounts.find(root.0) else { return Ok(true) };
                match MountRoot::at(&mount.point) {
                    Ok(top) if top == root => unmount(&mount.point, UnmountFlags::DETACH)?,
                    Ok(top) if top.0 != root.0 => return Ok(false),
                    // The command has unmounted the path itself, or the host has removed it.
                    _ => {}
                }
            }
            // A directory in which a command has left files stays.
            Kind::File => drop(fs::remove_file(path).or_else(|_| fs::remove_dir(path))),
            Kind::Disk => disks::plug::unplug(path)?,
            Kind::WritableImage => {}
        }
        Ok(true)
    }
}
