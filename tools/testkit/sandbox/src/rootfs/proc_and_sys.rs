//! Sets up the sandbox's /proc and /sys. Writes to them are visible only in the sandbox and do not affect the
//! host's kernel.

use std::ffi::CString;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::CWD;
use rustix::mount::{
    MountFlags, UnmountFlags, mount, mount_bind, mount_bind_recursive, mount_remount, open_tree, unmount,
};
use uo2cb_sys::mountinfo::Mounts;

use crate::config::{Net, Sandbox};
use crate::disks::listings::{self, SysfsEntries};
use crate::file_server::FileSystem;
use crate::file_server::sysctl_overlay::{self, SysctlOverlay};
use crate::kernel_modules;
use crate::paths::{CONFIG, DEBUGFS, KERNEL_SYSFS, SYSFS, WRITTEN_SETTINGS, in_root};
use crate::support::errors::{ignore_missing, with_path};
use crate::support::locked_mounts;
use crate::support::mount_helpers::{CLONE_TREE, attach, bind_entries, mount_tmpfs};

/// The sysctls that belong to the sandbox's own IPC, UTS and PID namespaces. Writes to them go to the kernel.
const NAMESPACED_SYSCTLS: [&str; 16] = [
    "fs/mqueue",
    "kernel/auto_msgmni",
    "kernel/domainname",
    "kernel/hostname",
    "kernel/msg_next_id",
    "kernel/msgmax",
    "kernel/msgmnb",
    "kernel/msgmni",
    "kernel/ns_last_pid",
    "kernel/sem",
    "kernel/sem_next_id",
    "kernel/shm_next_id",
    "kernel/shm_rmid_forced",
    "kernel/shmall",
    "kernel/shmmax",
    "kernel/shmmni",
];

/// This mount stays writable, because uo2cb's commands use it to abort hung FUSE connections.
const FUSE_CONNECTIONS: &str = "/sys/fs/fuse/connections";

/// Mounts the kernel's sysfs in the new root, and returns the overlay that covers it.
pub(super) fn sysfs_overlay(root: &Path, sandbox: &Sandbox) -> io::Result<FileSystem<'static>> {
    let host_sys = Path::new("/sys");
    let kernel = in_root(root, KERNEL_SYSFS);
    fs::create_dir_all(&kernel)?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    // A new sysfs instance shows the devices of this network namespace. If mounting one is refused, use the
    // host's.
    if mount("sysfs", &kernel, "sysfs", flags, None).is_err() && host_sys.is_dir() {
        mount_bind_recursive(host_sys, &kernel)?;
    }

    let mut overlay =
        SysctlOverlay { kept: Some(Path::new(WRITTEN_SETTINGS).join("sys")), ..SysctlOverlay::default() };
    overlay.is_unlisted = Some(listings::is_hidden_disk);
    overlay.find_disks = Some(SysfsEntries::plugged);
    kernel_modules::add_to_sysfs(&mut overlay);
    if let Some(uuid) = sandbox.boot.product_uuid() {
        if kernel.join(PRODUCT_UUID).exists() {
            overlay.texts.get_mut().insert(PRODUCT_UUID.into(), (uuid + "\n").into());
        }
    }
    Ok(FileSystem::directory(KERNEL_SYSFS, move |point| {
        mount_bind_recursive(kernel, point)?;
        sysctl_overlay::mount_with_generator(point, overlay, kernel_modules::generate_sysfs_file)
    }))
}

/// Creates /sys in the new root, from the entries of the [`sysfs_overlay`]. `has_legacy_link` adds /sys/o2cb, which
/// current kernels lack. `mounts` are the host's mounts.
pub(super) fn set_up_sys(root: &Path, has_legacy_link: bool, mounts: &Mounts) -> io::Result<()> {
    let kernel = in_root(root, KERNEL_SYSFS);
    let new_sys = root.join("sys");

    mount_tmpfs(&new_sys, "0755")?;
    for (dir, excluded) in
        [("", &["fs", "kernel", "o2cb"][..]), ("fs", &["o2cb", "ocfs2"]), ("kernel", &["config", "debug"])]
    {
        fs::create_dir_all(new_sys.join(dir))?;
        let excluded: Vec<_> = excluded.iter().map(std::ffi::OsStr::new).collect();
        ignore_missing(bind_entries(&kernel.join(dir), &new_sys.join(dir), &excluded))?;
    }

    let mut links = vec!["fs/o2cb", "fs/ocfs2"];
    if has_legacy_link {
        links.push("o2cb");
    }
    for link in links {
        std::os::unix::fs::symlink(Path::new(SYSFS).join(link), new_sys.join(link))?;
    }
    fs::create_dir(new_sys.join("kernel/config"))?;
    fs::create_dir(new_sys.join("kernel/debug"))?;
    bind_host_submounts(mounts, Path::new("/sys"), &new_sys)
}

/// The DMI UUID by which programs identify a host. Not every host has one.
const PRODUCT_UUID: &str = "devices/virtual/dmi/id/product_uuid";

/// Bind-mounts the host's other file systems below /sys, such as the cgroup hierarchy, read-only.
fn bind_host_submounts(mounts: &Mounts, host_sys: &Path, new_sys: &Path) -> io::Result<()> {
    let ours = [CONFIG, DEBUGFS].map(Path::new);
    let is_other = |point: &&Path| {
        point.starts_with(host_sys)
            && !ours.iter().any(|ours| point.starts_with(ours) || ours.starts_with(point))
    };
    let all: Vec<_> = mounts.iter().map(|mount| &*mount.point).filter(is_other).collect();

    for point in &all {
        let to = |point: &Path| new_sys.join(point.strip_prefix(host_sys).unwrap_or(point));
        let is_inner = all.iter().any(|outer| outer != point && point.starts_with(outer));
        // Skip mount points that a container hides, because they have no directory in the new /sys.
        if is_inner || !to(point).is_dir() || mount_bind_recursive(*point, to(point)).is_err() {
            continue;
        }

        let inside =
            all.iter().filter(|inner| inner.starts_with(point) && **inner != Path::new(FUSE_CONNECTIONS));
        for inner in inside {
            let target = to(inner);
            if target.is_dir() {
                remount_read_only(&target)?;
            }
        }
    }
    Ok(())
}

fn remount_read_only(path: &Path) -> io::Result<()> {
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    mount_remount(path, MountFlags::BIND | MountFlags::RDONLY | flags, c"").map_err(with_path(path))
}

/// The inode number of the initial user namespace, `PROC_USER_INIT_INO`.
const INITIAL_USER_NAMESPACE: u64 = 0xefff_fffd;

/// Makes all entries of the proc mount at `proc` read-only through which root controls the kernel, such as
/// sys and sysrq-trigger. Returns a detached, writable mount of sys for [`sysctl_overlay()`].
pub(super) fn protect_proc(proc: &Path) -> io::Result<OwnedFd> {
    let sysctls = open_tree(CWD, proc.join("sys"), CLONE_TREE)?;

    for entry in fs::read_dir(proc)? {
        let entry = entry?;
        let path = entry.path();
        let is_pid = entry.file_name().as_bytes().iter().all(u8::is_ascii_digit);
        let may_be_writable =
            |found: fs::Metadata| found.is_dir() || found.mode() & 0o222 != 0 && found.is_file();
        if !is_pid && path.symlink_metadata().is_ok_and(may_be_writable) {
            mount_bind(&path, &path).map_err(with_path(&path))?;
            remount_read_only(&path)?;
        }
    }

    // Lock the read-only mounts only for real root. In any other user namespace, locked submounts would make
    // the kernel refuse all new mounts of proc.
    if fs::metadata(proc.join("self/ns/user")).map_or(true, |found| found.ino() == INITIAL_USER_NAMESPACE) {
        let locked = locked_mounts::copy(&CString::new(proc.as_os_str().as_bytes())?)?;
        unmount(proc, UnmountFlags::DETACH)?;
        attach(&locked, proc)?;
    }
    Ok(sysctls)
}

/// The overlay that makes the settings in /proc/sys private to the sandbox. `sysctls` comes from [`protect_proc`].
pub(super) fn sysctl_overlay(sandbox: &Sandbox, sysctls: OwnedFd) -> FileSystem<'static> {
    let mut own: Vec<PathBuf> = NAMESPACED_SYSCTLS.map(Into::into).into();
    if sandbox.net != Net::Host {
        own.push("net".into());
    }
    let mut overlay = SysctlOverlay {
        own,
        kept: Some(Path::new(WRITTEN_SETTINGS).join("proc")),
        ..SysctlOverlay::default()
    };
    let texts = [
        ("fs/ocfs2/nm/hb_ctl_path", "/sbin/ocfs2_hb_ctl\n".to_owned()),
        ("kernel/random/boot_id", format!("{}\n", sandbox.boot.boot_id())),
    ];
    overlay.texts.get_mut().extend(texts.map(|(path, text)| (path.into(), text.into())));
    overlay.hidden_if.push(("fs/ocfs2".into(), kernel_modules::removed_marker(kernel_modules::STACK_GLUE)));

    // The real /proc/sys is read-only, so it stays protected even if `umount -a` removes the emulated one.
    FileSystem::directory("/proc/sys", move |point| {
        attach(&sysctls, point)?;
        sysctl_overlay::mount(point, overlay)
    })
}
