//! Emulates the lists of file systems, modules, disks and mounts in /proc, so that they look like those on a
//! host with the o2cb modules loaded.

use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{CWD, OFlags};
use rustix::mount::{UnmountFlags, unmount};
use uo2cb_fusefs::{SUBTYPE, generated_file};
use uo2cb_sys::mountinfo::{Mounts, unescape};
use uo2cb_sys::statx;

use super::disk_images::{self, Disk};
use super::kernel_modules;
use super::mount_helpers::{bind, create_mount_point};
use super::paths::{CONFIG, DEBUGFS, INTERNAL_DIR, MODULE_LIST, backup_mount};

pub(super) fn install(disks: &[Disk]) -> io::Result<()> {
    let names: Vec<_> =
        disks.iter().filter_map(|disk| Some((disk.loop_name()?.to_owned(), disk.name.clone()))).collect();
    for (name, added) in [("partitions", disk_images::unlisted(disks)), ("diskstats", String::new())] {
        if !(names.is_empty() && added.is_empty()) {
            let names = names.clone();
            filter_list(name, move |text| disk_images::rename(text, &names) + &added)?;
        }
    }
    filter_list("filesystems", kernel_modules::file_systems)?;
    install_module_list()?;
    let link = statx::open(CWD, "/proc/mounts", OFlags::NOFOLLOW)?;
    let inherited_trees = inherited_trees()?;
    generated_file::mount(link.as_fd(), Box::new(move |thread| mounts(thread, &inherited_trees)))
}

/// Provides the list of modules at `MODULE_LIST`, and at /proc/modules if the kernel has that file.
fn install_module_list() -> io::Result<()> {
    let kernel_list = Path::new("/proc/modules");
    let list = Path::new(MODULE_LIST);
    if kernel_list.exists() {
        filter_list("modules", kernel_modules::proc_modules)?;
        return bind(kernel_list, list, false);
    }

    create_mount_point(list, false)?;
    let text = |_| kernel_modules::proc_modules("").into();
    generated_file::mount(statx::open(CWD, list, OFlags::NOFOLLOW)?.as_fd(), Box::new(text))
}

/// Passes the text of a file in /proc through `filter` each time the file is opened. Does nothing if the kernel lacks
/// the file, because no file can be added to /proc.
fn filter_list(name: &str, filter: impl Fn(&str) -> String + Send + Sync + 'static) -> io::Result<()> {
    let list = Path::new("/proc").join(name);
    let original = Path::new(INTERNAL_DIR).join(name);
    if !list.exists() {
        return Ok(());
    }
    bind(&list, &original, false)?;
    let text = move |_| filter(&fs::read_to_string(&original).unwrap_or_default()).into();
    generated_file::mount(statx::open(CWD, &list, OFlags::NOFOLLOW)?.as_fd(), Box::new(text))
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

/// The uo2cb mounts that are not at `CONFIG` or `DEBUGFS`. Before the command starts, these come from the host.
fn inherited_trees() -> io::Result<Vec<PathBuf>> {
    let mounts = Mounts::read()?;
    let points = mounts.iter().filter(|mount| mount.ours).map(|mount| mount.point.clone());
    Ok(points.filter(|point| point != Path::new(CONFIG) && point != Path::new(DEBUGFS)).collect())
}

/// Where `thread` sees the trees of this node, except for the `inherited` mounts.
///
/// The trees of other nodes cannot be recognized by their paths. They can move with a parent directory, and they
/// can propagate from the host at any time.
fn own_trees(thread: u32, inherited: &[PathBuf]) -> io::Result<Vec<PathBuf>> {
    let sandbox = Mounts::read()?;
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
/// systems.
fn mounts(thread: u32, inherited_trees: &[PathBuf]) -> Vec<u8> {
    let table = |pid: &str| fs::read(format!("/proc/{pid}/mounts")).ok();
    let table = table(&thread.to_string()).or_else(|| table("self")).unwrap_or_default();

    let visible_trees = own_trees(thread, inherited_trees).unwrap_or_default();
    let is_hidden = |line: &&[u8]| {
        let fields: Vec<_> = line.split(|byte| *byte == b' ').collect();
        match fields[..] {
            [_, point, kind, ..] if is_tree(kind) && !visible_trees.contains(&unescape(point)) => true,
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
