//! How /sys, /proc/partitions and /proc/diskstats list the disks.

use std::path::{Path, PathBuf};

use rustix::fs::{CWD, OFlags};
use serde::{Deserialize, Serialize};
use uo2cb_sys::mountinfo::Device;
use uo2cb_sys::statx;
use uo2cb_tracer::file_disk::FileDisk;

use super::plug::Record;
use super::{Backing, Disk};
use crate::file_server::INIT;
use crate::support::block_devices::{partition_name, partition_number};

/// What a disk adds to /sys. All paths are relative to /sys.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct SysfsEntries {
    pub(crate) files: Vec<(PathBuf, String)>,
    /// Symlinks and their targets.
    pub(crate) links: Vec<(PathBuf, PathBuf)>,
    /// Pairs of a path in the sandbox and the kernel's entry that appears there.
    pub(crate) renamed: Vec<(PathBuf, PathBuf)>,
}

impl SysfsEntries {
    /// The entries that make the disks appear under their names in the sandbox.
    pub(crate) fn of(disks: &[Disk]) -> Self {
        let mut entries = Self::default();
        for disk in disks {
            entries.add(disk);
        }
        entries
    }

    /// The entries of the disks that are plugged in now.
    pub(crate) fn plugged() -> Self {
        let mut all = Self::default();
        for Record { sysfs, .. } in Record::all() {
            all.files.extend(sysfs.files);
            all.links.extend(sysfs.links);
            all.renamed.extend(sysfs.renamed);
        }
        all
    }

    fn add(&mut self, disk: &Disk) {
        let name = Path::new(&disk.name);
        match &disk.backing {
            Backing::HostDevice => {}
            Backing::Renamed(dir, uevent) => {
                let kernel_name = dir.file_name().unwrap_or_default();
                let links = ["block", "class/block"].map(Path::new);
                self.renamed.extend(links.map(|links| (links.join(name), links.join(kernel_name))));
                self.renamed.push((dir.with_file_name(name), dir.clone()));

                let devname = format!("DEVNAME={}\n", kernel_name.to_string_lossy());
                let uevent = uevent.replace(&devname, &format!("DEVNAME={}\n", disk.name));
                self.files.push((dir.with_file_name(name).join("uevent"), uevent));
            }
            Backing::File(FileDisk { number, sector_bytes, is_read_only, .. }, bytes) => {
                let dir = Path::new("devices/virtual/block").join(name);
                for (links, up) in [("block", ".."), ("class/block", "../.."), ("dev/block", "../..")] {
                    let number = PathBuf::from(number.to_string());
                    let name = if links == "dev/block" { &number } else { name };
                    self.links.push((Path::new(links).join(name), Path::new(up).join(&dir)));
                }

                let Device { major, minor } = number;
                for (file, text) in [
                    ("dev", number.to_string()),
                    ("size", (bytes / 512).to_string()),
                    ("ro", u8::from(*is_read_only).to_string()),
                    ("removable", "0".into()),
                    ("alignment_offset", "0".into()),
                    ("queue/logical_block_size", sector_bytes.to_string()),
                    ("queue/physical_block_size", sector_bytes.to_string()),
                    ("queue/hw_sector_size", sector_bytes.to_string()),
                    ("queue/minimum_io_size", sector_bytes.to_string()),
                    ("queue/optimal_io_size", "0".into()),
                    ("queue/rotational", "0".into()),
                    ("uevent", format!("MAJOR={major}\nMINOR={minor}\nDEVNAME={}\nDEVTYPE=disk", disk.name)),
                ] {
                    self.files.push((dir.join(file), text + "\n"));
                }
            }
        }
    }
}

/// Renames disks and their partitions in a list such as /proc/partitions. `disks` holds pairs of `(kernel
/// name, new name)`. If a host disk already has one of the new names, that disk is omitted from the list.
pub(crate) fn rename(list: &str, disks: &[(String, String)]) -> String {
    let mut renamed = String::new();
    for line in list.lines() {
        let words: Vec<_> = line.split(' ').collect();
        let mut is_renamed = false;
        // One disk can have several names, as with multipath.
        for (old, new) in disks {
            let new_name = |word: &str| match partition_number(old, word) {
                Some(number) => Some(partition_name(new, number)),
                None => (old == word).then(|| new.clone()),
            };
            if words.iter().any(|word| new_name(word).is_some()) {
                let words = words.iter().map(|word| new_name(word).unwrap_or_else(|| (*word).into()));
                renamed += &(words.collect::<Vec<_>>().join(" ") + "\n");
                is_renamed = true;
            }
        }

        let is_taken =
            |word: &&str| disks.iter().any(|(_, new)| new == word || partition_number(new, word).is_some());
        if !is_renamed && !words.iter().any(is_taken) {
            renamed += &format!("{line}\n");
        }
    }
    renamed
}

/// The lines to add to /proc/partitions for disks that the kernel does not know.
pub(crate) fn unlisted(disks: &[Disk]) -> String {
    let line = |disk: &Disk| match &disk.backing {
        Backing::File(FileDisk { number, .. }, bytes) => {
            format!("{:4} {:7} {:>10} {}\n", number.major, number.minor, bytes / 1024, disk.name)
        }
        Backing::HostDevice | Backing::Renamed(..) => String::new(),
    };
    disks.iter().map(line).collect()
}

/// Removes the lines of the disks that the sandbox's /dev lacks. A disk's line starts with its major number.
pub(crate) fn visible_disks(list: &str, name_column: usize) -> String {
    let is_hidden = |line: &str| {
        line.trim_start().starts_with(|first: char| first.is_ascii_digit())
            && !line.split_whitespace().nth(name_column).is_some_and(has_disk)
    };
    list.split_inclusive('\n').filter(|line| !is_hidden(line)).collect()
}

/// Whether a path relative to /sys lists a disk that the sandbox's /dev lacks.
pub(crate) fn is_hidden_disk(path: &Path) -> bool {
    let name = path.strip_prefix("block").or_else(|_| path.strip_prefix("class/block"));
    name.is_ok_and(|name| name.iter().count() == 1 && !has_disk(&name.to_string_lossy()))
}

/// Whether the sandbox's /dev has the disk that /sys and /proc call `name`. This is for the file server, which has
/// another root directory.
fn has_disk(name: &str) -> bool {
    let path = format!("/proc/{INIT}/root/dev/{}", name.replace('!', "/"));
    statx::open(CWD, path, OFlags::NOFOLLOW).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_renamed_with_their_disk() {
        let disks = [("loop1", "sdb"), ("loop2", "nvme0n1")].map(|(old, new)| (old.into(), new.into()));
        let list = "8 16 sdb\n8 17 sdb1\n8 32 sdba\n7 1 loop1\n259 0 loop1p12\n7 12 loop12\n259 1 loop2p1\n";
        assert_eq!(rename(list, &disks), "8 32 sdba\n7 1 sdb\n259 0 sdb12\n7 12 loop12\n259 1 nvme0n1p1\n");
    }

    #[test]
    fn a_disk_with_two_names_is_listed_twice() {
        let disks = [("sdb", "sdx"), ("sdb", "sdy")].map(|(old, new)| (old.into(), new.into()));
        assert_eq!(rename("8 16 sdb\n", &disks), "8 16 sdx\n8 16 sdy\n");
    }
}
