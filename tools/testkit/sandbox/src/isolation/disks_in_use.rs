//! Finds the disks and disk images that the host is using.
//!
//! The disks are not probed by opening them with `O_EXCL`. That would make a concurrent mkfs or mount on the
//! host fail.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::makedev;
use uo2cb_sys::mountinfo::Mounts;

use super::dev::device_number;
use super::system_dir_overlay::is_system;
use crate::mount_helpers::{bind_read_only, ignore_missing};
use crate::paths::dir_entries;

/// The block devices and files through which a write could damage data that the host is using.
#[derive(Debug, Default)]
pub(crate) struct DisksInUse {
    /// Device numbers.
    pub(crate) devices: BTreeSet<u64>,
    /// The backing files of loop devices.
    images: BTreeSet<PathBuf>,
}

/// A block device or a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Storage {
    Device(u64),
    Image(PathBuf),
}

/// A partition and its disk, or a loop device and its backing store.
struct Layer {
    upper: Storage,
    lower: Storage,
}

impl DisksInUse {
    /// `host` is the directory that contains /sys and /proc, and `mounts` is the host's mount table.
    pub(crate) fn find(host: &Path, mounts: &Mounts) -> Self {
        let claimed = claimed_devices(host, mounts);
        let (partitions, loops) = layers(host);

        // Everything below a claimed device holds its data.
        let mut used: BTreeSet<_> = claimed.iter().copied().map(Storage::Device).collect();
        extend(&mut used, partitions.iter().chain(&loops).map(|layer| (&layer.upper, &layer.lower)));

        // So does everything above those devices, with one exception: if a disk is in use only through some
        // of its partitions, its other partitions are free.
        let mut whole: BTreeSet<_> = claimed.into_iter().map(Storage::Device).collect();
        for layer in &loops {
            if used.contains(&layer.upper) {
                whole.insert(layer.lower.clone());
            } else if used.contains(&layer.lower) {
                whole.insert(layer.upper.clone());
            }
        }
        let is_other = |layer: &&Layer| !used.contains(&layer.upper);
        let above = partitions.iter().chain(&loops).filter(is_other);
        extend(&mut whole, above.map(|layer| (&layer.lower, &layer.upper)));

        let mut found = Self::default();
        for storage in used.into_iter().chain(whole) {
            match storage {
                Storage::Device(number) => found.devices.insert(number),
                Storage::Image(path) => found.images.insert(path),
            };
        }
        found
    }

    /// Makes the images read-only, except for those that options have `named`. `shared` lists the shared paths
    /// in the sandbox's private directories. Must be called after those paths have been attached.
    pub(crate) fn protect_images(&self, named: &[PathBuf], shared: &[PathBuf]) -> io::Result<()> {
        for image in &self.images {
            let is_shared = !is_system(image) || shared.iter().any(|path| image.starts_with(path));
            if is_shared && !named.contains(image) && image.is_file() {
                ignore_missing(bind_read_only(image, image, false))?;
            }
        }
        Ok(())
    }
}

/// Adds to `set` everything that can be reached from it through `edges`.
fn extend<'a>(set: &mut BTreeSet<Storage>, edges: impl Iterator<Item = (&'a Storage, &'a Storage)> + Clone) {
    while let Some((_, next)) = edges.clone().find(|(from, to)| set.contains(from) && !set.contains(to)) {
        set.insert(next.clone());
    }
}

/// The devices that are mounted, are used for swap, or have a device mapper or RAID device built on them.
fn claimed_devices(host: &Path, mounts: &Mounts) -> BTreeSet<u64> {
    let list = |dir: PathBuf| dir_entries(&dir).map(|entry| entry.path());
    let block = host.join("sys/class/block");
    // Unlike the mount table, /sys/fs also lists disks that are mounted in other mount namespaces.
    let btrfs = list(host.join("sys/fs/btrfs")).flat_map(|volume| list(volume.join("devices")));
    let others =
        ["ext4", "f2fs", "ocfs2", "xfs"].into_iter().flat_map(|kind| list(host.join("sys/fs").join(kind)));
    let swaps = fs::read_to_string(host.join("proc/swaps")).unwrap_or_default();
    let swaps =
        swaps.lines().filter_map(|line| line.split(' ').next()).filter(|path| path.starts_with("/dev/"));
    let held = list(block.clone()).filter(|disk| list(disk.join("holders")).next().is_some());
    let named = btrfs.chain(others).chain(swaps.map(PathBuf::from)).chain(held);
    let mut used: BTreeSet<_> =
        named.filter_map(|path| device_number(&block.join(path.file_name().unwrap_or_default()))).collect();
    let mounted = mounts.iter().map(|mount| mount.device).filter(|device| device.major != 0);
    used.extend(mounted.map(|device| makedev(device.major, device.minor)));
    used
}

/// Lists the partitions and the attached loop devices.
fn layers(host: &Path) -> (Vec<Layer>, Vec<Layer>) {
    let mut partitions = Vec::new();
    let mut loops = Vec::new();
    for entry in dir_entries(&host.join("sys/class/block")) {
        let dir = entry.path();
        let upper = || device_number(&dir).map(Storage::Device);
        if dir.join("partition").exists() {
            if let (Some(upper), Some(disk)) = (upper(), device_number(&dir.join(".."))) {
                partitions.push(Layer { upper, lower: Storage::Device(disk) });
            }
        } else if let Ok(line) = fs::read(dir.join("loop/backing_file")) {
            let path = Path::new(OsStr::from_bytes(line.strip_suffix(b"\n").unwrap_or(&line)));
            if let Some(upper) = upper() {
                loops.push(Layer { upper, lower: backing_store(path) });
            }
        }
    }
    (partitions, loops)
}

fn backing_store(path: &Path) -> Storage {
    // Examine only paths in /dev. Any other path may be on a file system that hangs.
    if path.starts_with("/dev") {
        if let Some(device) = fs::metadata(path).ok().filter(|found| found.file_type().is_block_device()) {
            return Storage::Device(device.rdev());
        }
    }
    Storage::Image(path.to_owned())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn disks_in_use_are_found() {
        let host = tempfile::tempdir().unwrap();
        let create = |path: &str, text: &str| {
            let path = host.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };

        create("sys/class/block/x", "");
        create("sys/dev/block/x", "");
        for (minor, path) in ["sda", "sda/sda1", "sda/sda2", "sdb", "sdc", "sdd", "spare"].iter().enumerate()
        {
            create(&format!("sys/devices/{path}/dev"), &format!("8:{minor}\n"));
            let dir = host.path().join("sys/devices").join(path);
            let name = path.rsplit('/').next().unwrap();
            symlink(&dir, host.path().join("sys/class/block").join(name)).unwrap();
            symlink(&dir, host.path().join(format!("sys/dev/block/8:{minor}"))).unwrap();
        }
        create("sys/devices/sda/sda1/partition", "1\n");
        create("sys/devices/sda/sda2/partition", "1\n");

        create("sys/fs/ext4/sda1/errors_count", "0\n");
        create("sys/devices/sdb/holders/dm-0", "");
        create("sys/fs/btrfs/1234/devices/sdc", "");
        create("proc/swaps", "Filename Type\n/dev/sdd   partition\n/var/spare  file\n");

        let expected = [0, 1, 3, 4, 5].map(|minor| makedev(8, minor));
        assert_eq!(DisksInUse::find(host.path(), &Mounts::default()).devices, expected.into());
    }
}
