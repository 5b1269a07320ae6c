//! Keeps the host's configfs subsystems other than o2cb visible in the sandbox. Examples are `target` and
//! `nvmet`.

use std::io;
use std::path::{Path, PathBuf};

use rustix::mount::mount_bind_recursive;
use uo2cb_sys::mountinfo::Mounts;

use crate::paths::{CONFIG, in_root, subdirectories};
use crate::support::errors::with_path;
use crate::support::mount_helpers;

const HOST_CONFIGFS: &str = "/run/world/configfs";

/// Whether the host has the kernel's configfs mounted, as opposed to a uo2cb tree. Only the mount table is
/// read, because a uo2cb tree may be unresponsive.
pub(crate) fn is_mounted() -> io::Result<bool> {
    Ok(Mounts::read()?.top(Path::new(CONFIG)).is_some_and(|mount| !mount.ours))
}

/// Makes the host's configfs reachable in the new root. Only the paths in `named` are writable.
pub(crate) fn bind_into_root(root: &Path, named: &[PathBuf]) -> io::Result<()> {
    let target = in_root(root, HOST_CONFIGFS);
    mount_helpers::bind_read_only(Path::new(CONFIG), &target, true)?;
    for path in named {
        if let Ok(relative) = path.strip_prefix(CONFIG) {
            mount_bind_recursive(path, target.join(relative)).map_err(with_path(path))?;
        }
    }
    Ok(())
}

pub(crate) fn names() -> Vec<String> {
    let name = |dir: PathBuf| dir.file_name()?.to_str().map(str::to_owned);
    subdirectories(Path::new(HOST_CONFIGFS)).filter_map(name).filter(|name| name != "cluster").collect()
}

/// Bind-mounts the named subsystems into `tree`, which has a directory for each.
pub(crate) fn bind_subsystems(names: &[String], tree: &Path) -> io::Result<()> {
    for name in names {
        mount_bind_recursive(Path::new(HOST_CONFIGFS).join(name), tree.join(name))?;
    }
    Ok(())
}
