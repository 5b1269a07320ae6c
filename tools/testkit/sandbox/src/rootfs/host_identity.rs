//! The files in /etc that identify the sandbox as a host: hosts, hostname and machine-id.
//!
//! They are regular files in the sandbox's private /etc, not mount points. Editors and configuration tools
//! can therefore replace them by rename(2).

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::mount::{UnmountFlags, mount_bind, unmount};

use super::etc_overlay::{HOSTNAME, HOSTS, MACHINE_ID};
use crate::config::{Net, Sandbox, etc_hosts};
use crate::namespaces::network;
use crate::paths::{PERSISTENT_ETC, is_first_boot, is_system};
use crate::support::errors::with_path;

const NAMES: [&str; 3] = [HOSTS, HOSTNAME, MACHINE_ID];
/// Debian's address for a host name that has no network interface.
pub(crate) const FALLBACK_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

/// Sets up the sandbox's identity files. Must be called in the new root, after /etc has been made private.
pub(crate) fn install(sandbox: &Sandbox) -> io::Result<()> {
    let etc = Path::new("/etc");
    // An identity file or resolv.conf may be a symlink into a directory that is shared with the host. Under
    // WSL, resolv.conf is such a symlink. Replace the symlink with a copy, so that a write does not change
    // the host's file.
    for path in NAMES.iter().chain(&["resolv.conf"]).map(|name| etc.join(name)) {
        let is_shared =
            |target: PathBuf| target.is_file() && !is_system(&target) && !target.starts_with("/run");
        if fs::canonicalize(&path).is_ok_and(is_shared) {
            replace(&path, &fs::read(&path).map_err(with_path(&path))?)?;
        }
    }

    if sandbox.persistent_etc.is_none() {
        return add_hosts(sandbox);
    }

    if is_first_boot(Path::new("/")) {
        for name in NAMES {
            replace_mounted(&etc.join(name), &fs::read(Path::new(PERSISTENT_ETC).join(name))?)?;
        }
    }

    // D-Bus's machine ID is usually a symlink to /etc/machine-id. If it is a regular file, it must be
    // replaced too.
    let dbus = Path::new("/var/lib/dbus/machine-id");
    let is_file = dbus.symlink_metadata().is_ok_and(|found| found.is_file());
    if let Some(id) = fs::read(etc.join(MACHINE_ID)).ok().filter(|_| is_file) {
        if replace(dbus, &id).is_err() {
            // Fall back on a bind mount, because /var is read-only without root.
            mount_bind(etc.join(MACHINE_ID), dbus).map_err(with_path(dbus))?;
        }
    }
    Ok(())
}

/// Makes the host name and the names of the cluster's nodes resolve.
fn add_hosts(sandbox: &Sandbox) -> io::Result<()> {
    let path = Path::new("/etc").join(HOSTS);
    let existing = fs::read(&path).unwrap_or_default();
    let existing = String::from_utf8_lossy(&existing);
    let address = match sandbox.net {
        Net::Private => network::address(sandbox),
        _ => sandbox.local_address.unwrap_or(FALLBACK_ADDRESS),
    };

    // If the sandbox uses the host's network and the host's name, that name needs no entry in /etc/hosts. It
    // resolves as it does outside the sandbox, perhaps through DNS.
    let hostname = match &sandbox.hostname {
        Some(name) => Some(name.clone()),
        None if sandbox.net == Net::Host => None,
        None => rustix::system::uname().nodename().to_str().ok().map(str::to_owned),
    };

    let entries =
        etc_hosts::entries(&sandbox.nodes, hostname.as_deref().map(|name| (name, address)), &existing);
    if entries.is_empty() {
        Ok(())
    } else {
        replace_mounted(&path, etc_hosts::merge(&entries, &existing).as_bytes())
    }
}

/// Like [`replace`], but first removes any bind mount on `path`. The sandbox bind-mounts a file that is a
/// mount point on the host and is too large to copy.
fn replace_mounted(path: &Path, content: &[u8]) -> io::Result<()> {
    let _ = unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
    replace(path, content)
}

/// Replaces a file atomically. The new file is world-readable.
fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let write = || {
        let mut new = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
        new.write_all(content)?;
        new.as_file().set_permissions(Permissions::from_mode(0o644))?;
        new.persist(path).map(drop).map_err(io::Error::from)
    };
    write().map_err(with_path(path))
}
