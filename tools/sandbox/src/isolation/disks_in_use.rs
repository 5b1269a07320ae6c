//! Finds the disks that the host is using.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use rustix::fs::{major, makedev, minor};
use uo2cb_sys::mountinfo::Mounts;

use super::dev::device_number;
use crate::paths::dir_entries;

/// The device numbers of the disks that the host is using. A disk or partition is in use if it is mounted, is
/// used for swap, or has another device built on it. A disk is also in use if one of its partitions is.
/// `host` is the directory that contains /sys and /proc.
///
/// Do not probe the disks by opening them with `O_EXCL`. That would make a concurrent mkfs or mount on the
/// host fail.
pub(super) fn disks_in_use(host: &Path, mounts: &Mounts) -> BTreeSet<u64> {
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
    let parent = |number: &u64| {
        let dir = host.join(format!("sys/dev/block/{}:{}", major(*number), minor(*number)));
        dir.join("partition").exists().then(|| device_number(&dir.join("..")))?
    };
    let parents: Vec<_> = used.iter().filter_map(parent).collect();
    used.extend(parents);
    used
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
        ["sys/class/block/x", "sys/dev/block/x"].iter().for_each(|path| create(path, ""));
        for (minor, path) in ["sda", "sda/sda1", "sda/sda2", "sdb", "sdc", "sdd", "spare"].iter().enumerate()
        {
            create(&format!("sys/devices/{path}/dev"), &format!("8:{minor}\n"));
            let (dir, name) = (host.path().join("sys/devices").join(path), path.rsplit('/').next().unwrap());
            symlink(&dir, host.path().join("sys/class/block").join(name)).unwrap();
            symlink(&dir, host.path().join(format!("sys/dev/block/8:{minor}"))).unwrap();
        }
        ["sda1", "sda2"].iter().for_each(|name| create(&format!("sys/devices/sda/{name}/partition"), "1\n"));
        create("sys/fs/ext4/sda1/errors_count", "0\n");
        create("sys/devices/sdb/holders/dm-0", "");
        create("sys/fs/btrfs/1234/devices/sdc", "");
        create("proc/swaps", "Filename Type\n/dev/sdd   partition\n/var/spare  file\n");
        let expected = [0, 1, 3, 4, 5].map(|minor| makedev(8, minor));
        assert_eq!(disks_in_use(host.path(), &Mounts::default()), expected.into());
    }
}
