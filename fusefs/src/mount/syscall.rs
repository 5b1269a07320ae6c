//! Mounts FUSE on an open directory with fsmount(2) or mount(2), without a helper program.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, StatxFlags, open, statx};
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountFlags, MoveMountFlags, UnmountFlags, fsconfig_create,
    fsconfig_set_flag, fsconfig_set_string, fsmount, fsopen, mount, move_mount, unmount,
};
use rustix::process::geteuid;
use rustix::thread::{CapabilitySet, capabilities};
use uo2cb_sys::mountinfo::Id;
use uo2cb_sys::procfs::fd_path;

use super::{MountSpec, Options};

fn connect() -> Result<OwnedFd, Errno> {
    open("/dev/fuse", OFlags::RDWR | OFlags::CLOEXEC, Mode::empty())
}

/// Opens a FUSE connection and mounts it on `dir` with fsmount(2). Returns `None` if this user may not mount, the
/// kernel lacks the new mount API, or a seccomp filter blocks it. mount(2) may still be allowed.
pub(super) fn attach(
    dir: BorrowedFd<'_>,
    spec: MountSpec,
    options: &Options,
) -> io::Result<Option<(OwnedFd, Id)>> {
    let fuse = connect()?;
    match mount_with_fsmount(dir, spec, &required_options(dir, &fuse)?, options, geteuid().is_root()) {
        Ok(id) => Ok(Some((fuse, id))),
        Err(Errno::NOSYS | Errno::PERM) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

/// Like [`attach`], but with mount(2). Returns `None` if this user may not mount.
pub(super) fn attach_with_mount(
    dir: BorrowedFd<'_>,
    spec: MountSpec,
    options: &Options,
) -> io::Result<Option<OwnedFd>> {
    let fuse = connect()?;
    match mount_legacy(dir, spec, &required_options(dir, &fuse)?, options, geteuid().is_root()) {
        Ok(()) => Ok(Some(fuse)),
        Err(Errno::PERM) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

/// Opens a FUSE connection and mounts it on `dir`, for all users. Fails if this user may not mount.
pub fn attach_for_all_users(dir: BorrowedFd<'_>, spec: MountSpec) -> io::Result<OwnedFd> {
    let options = Options { allow_other: true };
    match attach(dir, spec, &options)? {
        Some((fuse, _)) => Ok(fuse),
        None => attach_with_mount(dir, spec, &options)?.ok_or_else(|| io::ErrorKind::PermissionDenied.into()),
    }
}

fn required_options(dir: BorrowedFd<'_>, fuse: &OwnedFd) -> io::Result<[(&'static str, String); 4]> {
    let found = statx(dir, c"", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC, StatxFlags::BASIC_STATS)?;
    let mode = match FileType::from_raw_mode(found.stx_mode.into()) {
        FileType::Directory => found.stx_mode.into(),
        // The mount point is a file or a symlink, so the root of the mount is a regular file.
        _ => FileType::RegularFile.as_raw_mode() | 0o444,
    };
    Ok([
        ("fd", fuse.as_raw_fd().to_string()),
        ("rootmode", format!("{mode:o}")),
        ("user_id", rustix::process::getuid().as_raw().to_string()),
        ("group_id", rustix::process::getgid().as_raw().to_string()),
    ])
}

/// Whether to mount with `default_permissions`, which makes the kernel check permissions before it sends a
/// request.
///
/// The option is unnecessary if the mount is accessible only to a root user with `CAP_DAC_OVERRIDE`. Without
/// the option, the kernel does not refetch a directory's mode after each change. That saves two of the five
/// requests for creating and removing a symlink.
fn needs_default_permissions(options: &Options) -> bool {
    let caps = capabilities(None).map_or(CapabilitySet::empty(), |caps| caps.effective);
    options.allow_other || !geteuid().is_root() || !caps.contains(CapabilitySet::DAC_OVERRIDE)
}

fn mount_with_fsmount(
    dir: BorrowedFd<'_>,
    spec: MountSpec,
    values: &[(&'static str, String)],
    options: &Options,
    root: bool,
) -> Result<Id, Errno> {
    let context = fsopen("fuse", FsOpenFlags::FSOPEN_CLOEXEC)?;
    let context = context.as_fd();
    for (key, value) in values {
        fsconfig_set_string(context, *key, value.as_str())?;
    }
    fsconfig_set_string(context, "source", spec.source)?;
    fsconfig_set_string(context, "subtype", spec.subtype)?;
    if needs_default_permissions(options) {
        fsconfig_set_flag(context, "default_permissions")?;
    }
    if options.allow_other {
        fsconfig_set_flag(context, "allow_other")?;
    }
    fsconfig_create(context)?;

    // For root, omit `nodev` and `nosuid`, so that the mount has the same options as the kernel's own file
    // system.
    let mut attributes = if root {
        MountAttrFlags::empty()
    } else {
        MountAttrFlags::MOUNT_ATTR_NODEV | MountAttrFlags::MOUNT_ATTR_NOSUID
    };
    attributes.set(MountAttrFlags::MOUNT_ATTR_NOEXEC, spec.noexec);

    let mount_fd = fsmount(context, FsMountFlags::FSMOUNT_CLOEXEC, attributes)?;
    let id = Id::of(&mount_fd).map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    move_mount(mount_fd.as_fd(), c"", dir, c"", flags)?;
    Ok(id)
}

fn mount_legacy(
    dir: BorrowedFd<'_>,
    spec: MountSpec,
    values: &[(&'static str, String)],
    options: &Options,
    root: bool,
) -> Result<(), Errno> {
    let mut data: Vec<_> = values.iter().map(|(key, value)| format!("{key}={value}")).collect();
    if needs_default_permissions(options) {
        data.push("default_permissions".into());
    }
    if options.allow_other {
        data.push("allow_other".into());
    }

    let mut flags = if root { MountFlags::empty() } else { MountFlags::NODEV | MountFlags::NOSUID };
    flags.set(MountFlags::NOEXEC, spec.noexec);
    let data = std::ffi::CString::new(data.join(",")).map_err(|_| Errno::INVAL)?;
    // The /proc path refers to the open directory even if the directory has been renamed.
    mount(spec.source, fd_path(&dir), format!("fuse.{}", spec.subtype), flags, data.as_c_str())
}

pub(super) fn detach(root: impl AsFd) -> Result<(), Errno> {
    unmount(fd_path(&root), UnmountFlags::DETACH)
}
