//! Restores the emulated modules, and the mounts of configfs, debugfs and `ocfs2_dlmfs`.

use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::mount::{UnmountFlags, mount_bind_recursive, unmount};
use serde::{Deserialize, Serialize};
use uo2cb_sys::mountinfo::{Mount, Mounts};

use crate::kernel_modules;
use crate::kernel_modules::module_files::mounts_of;
use crate::paths::{CONFIG, DEBUGFS, DLM, backup_mount, empty_mount};
use crate::support::errors::with_path;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedMounts {
    modules_unloaded: bool,
    /// The source and the mount point of each mount.
    mounts: Vec<(PathBuf, PathBuf)>,
}

/// The mounts of the emulated file systems, each with the internal mount from which it can be made again.
fn emulated_mounts(table: &Mounts) -> Vec<(PathBuf, &Mount)> {
    let sources = [
        backup_mount(CONFIG),
        empty_mount(CONFIG),
        backup_mount(DEBUGFS),
        empty_mount(DEBUGFS),
        backup_mount(DLM),
    ];
    let mut found = Vec::new();
    for source in sources {
        found.extend(mounts_of(table, &source).into_iter().map(|mount| (source.clone(), mount)));
    }
    found
}

/// Whether the topmost mount on `point` shows the same file system as `mount`.
fn is_visible_at(table: &Mounts, mount: &Mount, point: &Path) -> bool {
    table.top(point).is_some_and(|top| top.device == mount.device && top.root == mount.root)
}

impl SavedMounts {
    pub(super) fn save(modules_unloaded: bool) -> io::Result<Self> {
        let table = Mounts::read()?;
        let mounts = emulated_mounts(&table).into_iter().map(|(source, mount)| (source, mount.point.clone()));
        Ok(Self { modules_unloaded, mounts: mounts.collect() })
    }

    /// Describes the mounts that have appeared or disappeared. /dlm does not count while the modules are loaded from the
    /// start, because loading them again mounts it as a side effect.
    pub(super) fn changes(&self) -> io::Result<Vec<String>> {
        let current = Self::save(self.modules_unloaded)?.mounts;
        let all = current.iter().chain(&self.mounts);
        let changed = all.filter(|mount| current.contains(mount) != self.mounts.contains(mount));
        let changed = changed.filter(|(_, point)| self.modules_unloaded || point != Path::new(DLM));
        Ok(changed.map(|(_, point)| format!("mount {point:?}")).collect())
    }

    pub(super) fn restore(&self) -> io::Result<()> {
        let mut table = Mounts::read()?;
        while let Some(mount) = self.added_mount(&table) {
            if !is_visible_at(&table, mount, &mount.point) {
                return Err(with_path(&mount.point)(io::Error::other(
                    "another mount covers it; unmount that",
                )));
            }
            unmount(&mount.point, UnmountFlags::DETACH).map_err(with_path(&mount.point))?;
            table = Mounts::read()?;
        }

        if self.modules_unloaded {
            kernel_modules::remove_all()?;
        } else {
            kernel_modules::load_all()?;
        }

        for (source, point) in &self.mounts {
            if !table.top(source).is_some_and(|source| is_visible_at(&table, source, point)) {
                fs::create_dir_all(point).map_err(with_path(point))?;
                mount_bind_recursive(source, point).map_err(with_path(point))?;
            }
        }
        Ok(())
    }

    /// A mount of an emulated file system that did not exist at the start. The innermost one comes first.
    fn added_mount<'a>(&self, table: &'a Mounts) -> Option<&'a Mount> {
        let mut expected: Vec<_> = self.mounts.iter().collect();
        let mut added = Vec::new();
        for (source, mount) in emulated_mounts(table) {
            match expected.iter().position(|initial| initial.0 == source && initial.1 == mount.point) {
                Some(index) => {
                    expected.swap_remove(index);
                }
                None => added.push(mount),
            }
        }
        added
            .into_iter()
            .max_by_key(|mount| (is_visible_at(table, mount, &mount.point), mount.point.iter().count()))
    }
}
