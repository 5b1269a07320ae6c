//! Emulates the lists of file systems, modules, disks and mounts in /proc, so that they look like those on a
//! host with the o2cb modules loaded.

use std::fs::File;
use std::io::Write;
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{CWD, OFlags};
use rustix::mount::{UnmountFlags, unmount};
use uo2cb_fusefs::SUBTYPE;
use uo2cb_sys::mountinfo::{Mounts, unescape};
use uo2cb_sys::statx;

use crate::disks::listings;
use crate::disks::plug::Record;
use crate::file_server::{FileSystem, INIT, generated_file, sandbox_mounts};
use crate::kernel_modules;
use crate::paths::{CONFIG, DEBUGFS, MODULE_LIST, backup_mount, in_root};
use crate::support::mount_helpers::{bind, create_mount_point};

const FILE_SYSTEMS: &str = "/proc/filesystems";
const KERNEL_MODULE_LIST: &str = "/proc/modules";

/// The generated files. `host` has the host's mounts.
pub(super) fn lists(root: &Path, host: &Mounts) -> io::Result<Vec<FileSystem<'static>>> {
    let mut lists = Vec::new();
    for (path, name_column, has_file_disks) in [("/proc/partitions", 3, true), ("/proc/diskstats", 2, false)]
    {
        let filter = move |text: &str| {
            let disks = Record::all();
            let names = disks.iter().filter_map(|disk| Some((disk.kernel_name.clone()?, disk.name.clone())));
            let mut list =
                listings::visible_disks(&listings::rename(text, &Vec::from_iter(names)), name_column);
            if has_file_disks {
                list.extend(disks.into_iter().map(|disk| disk.partitions_line));
            }
            list
        };
        // No file can be added to /proc.
        if in_root(root, path).exists() {
            lists.push(filtered(path, path, filter));
        }
    }
    lists.push(filtered(FILE_SYSTEMS, FILE_SYSTEMS, kernel_modules::file_systems));

    create_mount_point(&in_root(root, MODULE_LIST), false)?;
    lists.push(filtered(MODULE_LIST, KERNEL_MODULE_LIST, kernel_modules::proc_modules));

    let inherited_trees = inherited_trees(host);
    lists.push(generated("/proc/mounts", Box::new(move |thread| mounts(thread, &inherited_trees))));
    Ok(lists)
}

/// Shows the list at `MODULE_LIST` as /proc/modules too, if the kernel has that file.
pub(super) fn cover_module_list() -> io::Result<()> {
    let kernel_list = Path::new(KERNEL_MODULE_LIST);
    if kernel_list.exists() { bind(Path::new(MODULE_LIST), kernel_list, false) } else { Ok(()) }
}

/// No file can be added to /proc. So on a kernel without /proc/modules, the o2cb init script must read the list at
/// `MODULE_LIST`. Call this while /etc is private, and before the host's paths are shared.
pub(super) fn adapt_init_script() -> io::Result<()> {
    let script = Path::new("/etc/init.d/o2cb");
    let text = fs::read_to_string(script).unwrap_or_default();
    if Path::new(KERNEL_MODULE_LIST).exists() || !text.contains(KERNEL_MODULE_LIST) {
        return Ok(());
    }

    // Replace the file, because it may be a symlink or belong to another user.
    fs::remove_file(script)?;
    let mut file = File::options().write(true).create_new(true).mode(0o755).open(script)?;
    file.write_all(text.replace(KERNEL_MODULE_LIST, MODULE_LIST).as_bytes())
}

/// A file at `point` that passes the kernel's file `original` through `filter` each time it is opened.
fn filtered(
    point: &str,
    original: &'static str,
    filter: impl Fn(&str) -> String + Send + Sync + 'static,
) -> FileSystem<'static> {
    generated(point, Box::new(move |_| filter(&fs::read_to_string(original).unwrap_or_default()).into()))
}

fn generated(point: &str, generate: generated_file::Make) -> FileSystem<'static> {
    FileSystem::file(point, |file| {
        generated_file::mount(statx::open(CWD, file, OFlags::empty())?.as_fd(), generate)
    })
}

/// Unmounts the trees of other nodes, which a real host would not have. A program that stats all mounts would
/// otherwise block if one of those nodes is unresponsive.
pub(super) fn unmount_other_nodes(own: [&PathBuf; 3]) -> io::Result<()> {
    let is_own = |point: &Path| {
        own.iter().any(|own| *own == point)
            || [CONFIG, DEBUGFS, "/run"].iter().any(|prefix| point.starts_with(prefix))
    };
    for mount in Mounts::read()?.iter().filter(|mount| mount.ours && !is_own(&mount.point)) {
        // This fails for an ordinary user, who cannot unmount the host's mounts.
        let _ = unmount(&mount.point, UnmountFlags::DETACH);
    }
    Ok(())
}

/// The host's uo2cb mounts, except for those that the sandbox covers with its own.
fn inherited_trees(host: &Mounts) -> Vec<PathBuf> {
    let points = host.iter().filter(|mount| mount.ours).map(|mount| mount.point.clone());
    points.filter(|point| point != Path::new(CONFIG) && point != Path::new(DEBUGFS)).collect()
}

/// Where `thread` sees the trees of this node, except for the `inherited` mounts.
///
/// The trees of other nodes cannot be recognized by their paths. They can move with a parent directory, and they
/// can propagate from the host at any time.
fn own_trees(thread: u32, inherited: &[PathBuf]) -> io::Result<Vec<PathBuf>> {
    let sandbox = sandbox_mounts()?;
    let mut own_devices = Vec::new();
    for path in [CONFIG, DEBUGFS] {
        own_devices.extend(sandbox.top(&backup_mount(path)).map(|mount| mount.device));
    }

    let mounts = Mounts::of_process(thread).unwrap_or(sandbox);
    let own = mounts.iter().filter(|mount| own_devices.contains(&mount.device));
    Ok(own.map(|mount| mount.point.clone()).filter(|point| !inherited.contains(point)).collect())
}

/// Whether a file system type in /proc/mounts is the type of a uo2cb tree.
fn is_tree(kind: &[u8]) -> bool {
    kind.strip_prefix(b"fuse.") == Some(SUBTYPE.as_bytes())
}

/// Substrings that identify the sandbox's internal mounts. A line that contains one is omitted from
/// /proc/mounts. `fuse.apart` is the type of a `SysctlOverlay` mount.
const INTERNAL_MOUNTS: [&[u8]; 3] = [b" /proc/", b" /run/world/", b" fuse.apart "];

/// Generates /proc/mounts for the reading thread. The uo2cb trees appear with the types of the kernel's file
/// systems. The disks do not appear as mount points.
fn mounts(thread: u32, inherited_trees: &[PathBuf]) -> Vec<u8> {
    let disks: Vec<_> = Record::all().iter().map(Record::path).collect();
    let table = |pid: u32| fs::read(format!("/proc/{pid}/mounts")).ok();
    let table = table(thread).or_else(|| table(INIT)).unwrap_or_default();

    let visible_trees = own_trees(thread, inherited_trees).unwrap_or_default();
    let is_hidden = |line: &&[u8]| {
        let fields: Vec<_> = line.split(|byte| *byte == b' ').collect();
        match fields[..] {
            [_, point, kind, ..] if is_tree(kind) && !visible_trees.contains(&unescape(point)) => true,
            [_, point, ..] if disks.contains(&unescape(point)) => true,
            _ => {
                INTERNAL_MOUNTS.iter().any(|pattern| line.windows(pattern.len()).any(|part| part == *pattern))
            }
        }
    };
    let lines = table.split_inclusive(|byte| *byte == b'\n');
    lines.filter(|line| !is_hidden(line)).flat_map(rewrite_line).collect()
}

/// Rewrites one `source mountpoint type options 0 0` line. It works on bytes, because paths need not be
/// UTF-8.
fn rewrite_line(line: &[u8]) -> Vec<u8> {
    let fields: Vec<_> = line.split(|byte| *byte == b' ').collect();
    match fields[..] {
        [_, b"/sys", b"tmpfs", ..] => b"sysfs /sys sysfs rw,nosuid,nodev,noexec,relatime 0 0\n".into(),
        [source, point, kind, ..] if is_emulated(source, kind) => {
            [source, point, source, b"rw,relatime 0 0\n"].join(&b' ')
        }
        _ => line.to_owned(),
    }
}

/// Whether a mount emulates the kernel file system that its source names. The tmpfs mounts replace the trees
/// while the node manager module is unloaded.
fn is_emulated(source: &[u8], kind: &[u8]) -> bool {
    is_tree(kind)
        || matches!((source, kind), (b"ocfs2_dlmfs", b"fuse.dlmfs") | (b"configfs" | b"debugfs", b"tmpfs"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trees_are_listed_with_the_kernel_file_system_types() {
        for (line, expected) in [
            (
                "configfs /sys/kernel/config fuse.uo2cb rw,user_id=0 0 0",
                "configfs /sys/kernel/config configfs rw,relatime 0 0",
            ),
            ("ocfs2_dlmfs /dlm fuse.dlmfs rw 0 0", "ocfs2_dlmfs /dlm ocfs2_dlmfs rw,relatime 0 0"),
            ("none /run tmpfs rw 0 0", "none /run tmpfs rw 0 0"),
            ("sshfs /a\\040b fuse.sshfs rw 0 0", "sshfs /a\\040b fuse.sshfs rw 0 0"),
            ("configfs /\u{e4} fuse.uo2cb rw 0 0", "configfs /\u{e4} configfs rw,relatime 0 0"),
            ("", ""),
        ] {
            let with_newline =
                |line: &str| if line.is_empty() { Vec::new() } else { format!("{line}\n").into_bytes() };
            assert_eq!(rewrite_line(&with_newline(line)), with_newline(expected));
        }
    }
}
