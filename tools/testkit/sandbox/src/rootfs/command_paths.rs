//! Shares the paths of one command with the running sandbox of a lab node.

use std::ffi::CString;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use rustix::fs::CWD;
use rustix::mount::open_tree;
use rustix::process::{Pid, geteuid};
use rustix::thread::UnshareFlags;
use uo2cb_sys::mountinfo::{Mount, Mounts};

use super::shared_paths::{self, HostMounts, VAR_TMP, is_private};
use super::{dev, terminals};
use crate::disks::{Disk, loop_images, plug};
use crate::leases::{Kind, MountRoot, Records};
use crate::paths::{DLM, in_root};
use crate::support::errors::with_path;
use crate::support::mount_helpers::{CLONE_TREE, stop_mount_propagation};
use crate::support::run_in_child;
use crate::support::unshare::unshare;

/// What a command needs of the host's files.
pub(crate) struct CommandPaths {
    mounts: HostMounts,
    /// The mounts that the host has got since the sandbox was created.
    new_mounts: HostMounts,
    /// The other names of the shared disks, each with its target.
    links: Vec<(PathBuf, PathBuf)>,
    named: Vec<PathBuf>,
    /// The files behind the host's loop devices.
    images: Vec<PathBuf>,
}

impl CommandPaths {
    /// Must be called on the host. `init` is that of the sandbox, and `lab` is the lab directory.
    pub(crate) fn open(named: Vec<PathBuf>, disks: &[Disk], init: Pid, lab: &Path) -> io::Result<Self> {
        let mut paths = super::paths_to_share(&named, disks, true, false);
        // Every sandbox already shares /var/tmp.
        paths.retain(|path| path != Path::new(VAR_TMP));

        let mut links = Vec::new();
        for path in dev::names_of_disks(&paths) {
            match fs::read_link(&path) {
                Ok(target) => links.push((path, target)),
                Err(_) if paths.contains(&path) => {}
                Err(_) => paths.push(path),
            }
        }

        let new_mounts = missing_in_sandbox(&named, init, lab)?.into_iter();
        let new_mounts = new_mounts.filter_map(|path| Some((clone_host_mount(&path).ok()?, path)));
        Ok(Self {
            mounts: HostMounts::open_with(&paths, clone_host_mount)?,
            new_mounts: HostMounts(new_mounts.map(|(tree, path)| (path, tree)).collect()),
            links,
            named,
            images: loop_images::find(),
        })
    }

    /// Must be called in the sandbox. With `is_lasting`, the paths stay shared until the node goes down.
    pub(crate) fn attach(self, records: &mut Records, is_lasting: bool) -> io::Result<()> {
        loop_images::unprotect(|image| {
            self.named.iter().any(|path| path == image) || !self.images.iter().any(|path| path == image)
        })?;

        for (path, tree) in &self.new_mounts.0 {
            // Like the sandbox's init, this process may be unable to enter another user's FUSE mount.
            let _ = share(path, tree, records, is_lasting);
        }
        for (path, tree) in &self.mounts.0 {
            share(path, tree, records, is_lasting).map_err(with_path(path))?;
        }
        for (link, target) in &self.links {
            if link.symlink_metadata().is_err() {
                plug::create_link(link, target).map_err(with_path(link))?;
                records.add(link, Kind::File)?;
            }
            keep(link, records, is_lasting)?;
        }

        // An image stays writable for as long as a command that has named it runs.
        for image in self.images.iter().filter(|image| self.named.contains(image)) {
            records.add(image, Kind::WritableImage)?;
        }
        loop_images::protect(self.images.iter().filter(|image| !records.has(image)))
    }
}

fn share(path: &Path, tree: &OwnedFd, records: &mut Records, is_lasting: bool) -> io::Result<()> {
    if terminals::is_pseudo_terminal(path) {
        return share_terminal(path, tree, records, is_lasting);
    }

    if !shared_paths::is_shared(path, tree)? {
        let is_new = path.symlink_metadata().is_err();
        shared_paths::attach_at(path, tree)?;
        if is_new {
            records.add(path, Kind::File)?;
        }
        records.add(path, Kind::Mount(MountRoot::at(path)?))?;
    }
    keep(path, records, is_lasting)
}

/// Keeps what other commands have added at `path`, or above it.
fn keep(path: &Path, records: &mut Records, is_lasting: bool) -> io::Result<()> {
    if is_lasting {
        records.make_permanent(path)?;
    }
    records.join(|addition| path.starts_with(&addition.path))
}

/// The terminal keeps its name if this process can reserve that for as long as the command's processes exist.
fn share_terminal(path: &Path, tree: &OwnedFd, records: &mut Records, is_lasting: bool) -> io::Result<()> {
    if !records.has(path) && shared_paths::is_shared(path, tree)? {
        return Ok(());
    }
    if terminals::attach(path, tree, !is_lasting && !path.exists())? {
        records.add(path, Kind::Mount(MountRoot::at(path)?))?;
    }
    Ok(())
}

/// The host's mounts and top-level directories with user data that the sandbox of `init` lacks. Of the directories, only
/// those of the working directory and the `named` paths count.
fn missing_in_sandbox(named: &[PathBuf], init: Pid, lab: &Path) -> io::Result<Vec<PathBuf>> {
    let is_data = |path: &Path| {
        let is_emulated = ["/proc", "/sys", DLM].iter().any(|dir| path.starts_with(dir));
        path.parent().is_some() && !is_emulated && (!is_private(path) || path.starts_with(VAR_TMP))
    };

    // A sandbox hides the trees of other nodes, except from an ordinary user. Other labs would add many of them.
    let cwd = env::current_dir().ok().filter(|_| !geteuid().is_root());
    let is_wanted_tree =
        |point: &Path| cwd.as_ref().is_some_and(|cwd| point.starts_with(cwd)) && !point.starts_with(lab);

    let (host, sandbox) = (Mounts::read()?, Mounts::of_process(init.as_raw_pid() as u32)?);
    let is_missing = |mount: &&Mount| {
        let is_visible = host.top(&mount.point).is_some_and(|top| top.id == mount.id);
        let is_copy = |copy: &Mount| (copy.device, &copy.point) == (mount.device, &mount.point);
        (!mount.ours || is_wanted_tree(&mount.point))
            && mount.kind != "autofs"
            && is_data(&mount.point)
            && is_visible
            && !sandbox.iter().any(is_copy)
    };
    let mut missing: Vec<_> = host.iter().filter(is_missing).map(|mount| mount.point.clone()).collect();

    let root = PathBuf::from(format!("/proc/{init}/root"));
    let tops =
        named.iter().cloned().chain(env::current_dir()).map(|path| PathBuf::from_iter(path.iter().take(2)));
    missing.extend(tops.filter(|top| is_data(top) && in_root(&root, top).symlink_metadata().is_err()));
    missing.sort();
    missing.dedup_by(|inner, outer| inner.starts_with(outer));
    Ok(missing)
}

/// Returns a detached copy of the host's mounts at `path`, also for an ordinary user.
pub(crate) fn clone_host_mount(path: &Path) -> io::Result<OwnedFd> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let job = || {
        if unshare(UnshareFlags::NEWNS).is_err() {
            unshare(UnshareFlags::NEWUSER | UnshareFlags::NEWNS)?;
        }
        // Stop propagation before open_tree(2) clones the mount. Otherwise, mounts made in the sandbox could propagate
        // from the clone to the host.
        stop_mount_propagation()?;
        open_tree(CWD, path.as_c_str(), CLONE_TREE)
    };
    // SAFETY: the job only makes system calls.
    unsafe { run_in_child::open(job) }
}
