//! Inspects the thread that made an intercepted call, and changes mounts on its behalf.

use std::ffi::{CStr, CString};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::mount::{MountFlags, MoveMountFlags, UnmountFlags, mount, move_mount, unmount};
use rustix::process::{chroot, fchdir};
use rustix::thread::{CapabilitySet, UnshareFlags, move_into_link_name_space};
use uo2cb_sys::mountinfo::Mounts;
use uo2cb_sys::procfs;
use uo2cb_sys::statx::{self, FileId};

use super::resolve::{Location, Resolver};
use crate::support::errors::errno;
use crate::support::mount_helpers::stop_mount_propagation;
use crate::support::unshare::unshare;
use crate::support::{locked_mounts, run_in_child};

pub(super) struct CallingThread<'a> {
    pub(super) resolver: &'a Resolver,
    pub(super) id: u32,
}

/// The arguments of mount(2) for a new instance of proc or sysfs.
pub(super) struct NewMount<'a> {
    pub(super) source: &'a CStr,
    pub(super) kind: &'a CStr,
    pub(super) flags: MountFlags,
    pub(super) data: Option<&'a CStr>,
}

impl CallingThread<'_> {
    /// Resolves `path` as the thread would. A relative path starts at the thread's descriptor `dir`.
    pub(super) fn locate(&self, dir: i32, path: &[u8]) -> Result<Location, Errno> {
        self.resolver.locate(self.id, dir, path)
    }

    /// Identifies the object behind a link in the thread's /proc directory, such as `root` or `fd/3`.
    pub(super) fn identify(&self, link: &str) -> Result<FileId, Errno> {
        FileId::of(statx::open(self.resolver.proc(), format!("{}/{link}", self.id), OFlags::empty())?)
    }

    pub(super) fn mounts(&self) -> Result<Mounts, Errno> {
        Ok(Mounts::parse(&self.read("mountinfo")?))
    }

    /// Whether the thread has the same right to mount as this process. Only then may this process act on its
    /// behalf.
    pub(super) fn may_mount(&self) -> Result<bool, Errno> {
        self.has_capability(CapabilitySet::SYS_ADMIN)
    }

    /// Whether the thread has `capability` in this process's user namespace.
    pub(super) fn has_capability(&self, capability: CapabilitySet) -> Result<bool, Errno> {
        let capabilities = procfs::set(&String::from_utf8_lossy(&self.read("status")?), "CapEff");
        let is_capable = capabilities.is_some_and(|set| set & capability.bits() != 0);
        Ok(is_capable && self.other_namespaces(&["user"])?.is_empty())
    }

    /// Mounts a file system on `target`, locked read-only. The new instance shows the thread's own
    /// `namespaces`, and otherwise those of the sandbox.
    pub(super) fn mount_read_only(
        &self,
        new: &NewMount<'_>,
        namespaces: &[&str],
        target: &OwnedFd,
    ) -> Result<(), Errno> {
        // The lock comes from copying the mount, so mount it in a temporary namespace first.
        let create = || {
            unshare(UnshareFlags::NEWNS)?;
            stop_mount_propagation()?;
            mount(new.source, c"/proc", new.kind, new.flags | MountFlags::RDONLY, new.data)?;
            locked_mounts::copy(c"/proc")
        };
        let shown = self.other_namespaces(namespaces)?;
        let mount_namespace = self.other_namespaces(&["mnt"])?;

        let job = || {
            enter(&shown)?;
            // Use a further child, because setns(2) changes the PID namespace only for new children.
            // SAFETY: `create` only makes system calls.
            let tree = unsafe { run_in_child::open(create) }.map_err(errno)?;
            enter(&mount_namespace)?;
            let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
            move_mount(tree, c"", target, c"", flags)
        };
        // SAFETY: the job only makes system calls.
        unsafe { run_in_child::run(job) }
    }

    /// Lazily unmounts the mount whose root is `root`, with all its submounts.
    pub(super) fn detach(&self, root: &OwnedFd) -> Result<(), Errno> {
        let mount_namespace = self.other_namespaces(&["mnt"])?;
        let job = || {
            enter(&mount_namespace)?;
            fchdir(root)?;
            unmount(c".", UnmountFlags::DETACH)
        };
        // SAFETY: the job only makes system calls.
        unsafe { run_in_child::run(job) }
    }

    /// Calls umount(2) on a path from the thread's mount table.
    pub(super) fn unmount(&self, point: &Path, flags: UnmountFlags) -> Result<(), Errno> {
        let point = CString::new(point.as_os_str().as_bytes()).map_err(|_| Errno::INVAL)?;
        let root = statx::open(self.resolver.proc(), format!("{}/root", self.id), OFlags::empty())?;
        let mount_namespace = self.other_namespaces(&["mnt"])?;
        let job = || {
            enter(&mount_namespace)?;
            fchdir(&root)?;
            chroot(c".")?;
            unmount(point.as_c_str(), flags)
        };
        // SAFETY: the job only makes system calls.
        unsafe { run_in_child::run(job) }
    }

    fn read(&self, file: &str) -> Result<Vec<u8>, Errno> {
        procfs::read(self.resolver.proc(), &format!("{}/{file}", self.id))
    }

    /// Opens those of the thread's namespaces that differ from this process's.
    pub(super) fn other_namespaces(&self, names: &[&str]) -> Result<Vec<OwnedFd>, Errno> {
        let proc = self.resolver.proc();
        let mut others = Vec::new();
        for name in names {
            let path = format!("{}/ns/{name}", self.id);
            let theirs = openat(proc, path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
            if !FileId::of(&theirs)?.same_object(&FileId::at(proc, format!("self/ns/{name}"))?) {
                others.push(theirs);
            }
        }
        Ok(others)
    }
}

fn enter(namespaces: &[OwnedFd]) -> Result<(), Errno> {
    for namespace in namespaces {
        move_into_link_name_space(namespace.as_fd(), None)?;
    }
    Ok(())
}
