//! Generates the mount tables in /proc/PID, with configfs and debugfs at the kernel's mount points.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use uo2cb_shadow_socket::TreeKind;
use uo2cb_sys::mountinfo::{Device, Mounts, SUBTYPE, unescape};

use super::lookup::Lookup;
use super::path_map::{PathMap, mount_table_name};
use crate::Trees;

pub(super) struct MountTable(Vec<TreeMount>);

struct TreeMount {
    kind: &'static str,
    point: PathBuf,
    /// The number that stat(2) reports.
    device: Device,
}

impl MountTable {
    /// `shadow_pid` is the PID of the node, if it has a shadow.
    pub(super) fn new(trees: &Trees, map: &PathMap, mounts: &Mounts, shadow_pid: Option<u32>) -> Self {
        let describe = |(tree, kind): (TreeKind, _)| {
            let root = trees.root(tree);
            let point = OsStr::from_bytes(&map.to_visible(root.as_os_str().as_bytes())?).into();
            let device = match shadow_pid {
                Some(pid) => tree.device(pid),
                None => mounts.top(&root)?.device,
            };
            Some(TreeMount { kind, point, device })
        };
        Self(
            [(TreeKind::Config, "configfs"), (TreeKind::Debugfs, "debugfs")]
                .into_iter()
                .filter_map(describe)
                .collect(),
        )
    }

    /// If `real` is the private file of a mount table, replaces it with the present table.
    pub(super) fn update(&self, lookup: &Lookup<'_>, real: &[u8]) -> io::Result<()> {
        let Some(name) = lookup.map.to_visible(real).and_then(|visible| mount_table_name(&visible)) else {
            return Ok(());
        };
        let host = fs::read(format!("/proc/{}/{name}", lookup.tracee.0))?;

        let path = Path::new(OsStr::from_bytes(real));
        let new = path.with_extension("new");
        fs::write(&new, self.generate(name, &host))?;
        fs::rename(new, path)
    }

    fn generate(&self, name: &str, host: &[u8]) -> Vec<u8> {
        let fuse_type = format!("fuse.{SUBTYPE}");
        let mut table = Vec::new();
        for line in host.split_inclusive(|byte| *byte == b'\n') {
            let fields: Vec<_> = line.split(|byte| *byte == b' ').collect();
            let point =
                unescape(fields.get(if name == "mounts" { 1 } else { 4 }).copied().unwrap_or_default());
            let is_covered = self.0.iter().any(|mount| point.starts_with(&mount.point));
            // As in a sandbox, the other tables keep the FUSE mounts. uo2cb's commands find their node by them.
            let is_hidden = name == "mounts" && fields.get(2) == Some(&fuse_type.as_bytes());
            if !is_covered && !is_hidden {
                table.extend(line);
            }
        }

        let mounts = Mounts::parse(&table);
        let last_id = mounts.iter().map(|mount| mount.id).max().unwrap_or_default();
        for (TreeMount { kind, point, device }, id) in self.0.iter().zip(last_id + 1..) {
            let parent = point.ancestors().find_map(|dir| mounts.top(dir)).map_or(id, |mount| mount.id);
            let point = point.display();
            let line = match name {
                "mounts" => format!("{kind} {point} {kind} rw,relatime 0 0\n"),
                "mountinfo" => format!("{id} {parent} {device} / {point} rw,relatime - {kind} {kind} rw\n"),
                _ => format!("device {kind} mounted on {point} with fstype {kind}\n"),
            };
            table.extend(line.bytes());
        }
        table
    }
}
