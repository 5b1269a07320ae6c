//! Builds the sandbox's root directory: the host's root, with the paths of the cluster stack replaced.
//!
//! A command can change the user's data on the host. All other changes stay inside the sandbox or are refused, unless
//! an option shares more. This protects against accidents, and is not a security boundary.
//! `docs/reference/sandbox.md` lists what is isolated and what is shared.

pub(crate) mod command_paths;
mod dev;
pub(crate) mod etc_overlay;
pub(crate) mod host_identity;
pub(crate) mod new_files;
mod proc_and_sys;
mod proc_files;
pub(crate) mod replacement_programs;
mod session_socket_masking;
pub mod shared_paths;
mod system_dir_overlay;
mod terminals;

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use rustix::fs::{CWD, OFlags};
use rustix::io::Errno;
use rustix::mount::{MountFlags, mount, mount_bind, mount_bind_recursive, open_tree};
use rustix::process::{Pid, fchdir};
use uo2cb_protocol::SERVICE;
use uo2cb_sys::mountinfo::Mounts;
use uo2cb_sys::statx;

use self::shared_paths::HostMounts;
use crate::config::{Sandbox, TreeSource};
use crate::disks::{Disk, loop_images, plug};
use crate::dlm;
use crate::file_server::{StartingFileServer, sysrq_trigger};
use crate::kernel_modules::configfs_passthrough;
use crate::namespaces::pid_offset::{PidOffset, inherit_pid_max};
use crate::paths::{
    CONFIG, DEBUGFS, DLM, INSTALLED_MARKER, LAYERS, PERSISTENT_ETC, RESET_PIPE, RUNTIME_DIR, SYSFS,
    backup_mount, in_root, link_current_system, reset_pipe,
};
use crate::support::copy::copy_file;
use crate::support::errors::with_path;
use crate::support::mount_helpers::{
    CLONE_TREE, attach, bind, create_mount_point, mount_tmpfs, stop_mount_propagation, switch_root,
};
use crate::syscall_filter::host_mount_table::HostMountTable;

/// Builds the new root directory and switches to it. This process must be alone in its mount namespace, and
/// have only one thread. Returns the PID of the file server.
pub(crate) fn build(sandbox: &Sandbox, disks: &mut Vec<Disk>, program: &Path) -> io::Result<Pid> {
    let cwd = env::current_dir();
    let cwd_fd = statx::open(CWD, ".", OFlags::empty());
    stop_mount_propagation().map_err(|errno| match errno {
        Errno::NOENT => io::Error::other(
            "/proc is not mounted in this chroot; run `mount -t proc proc /proc` and try again",
        ),
        other => other.into(),
    })?;

    let mounts = Mounts::read()?;
    let subsystems = configfs_passthrough::is_mounted()?;
    let mut named = sandbox.shared_paths.clone();
    if sandbox.log.persistent {
        named.push(sandbox.log.path.clone());
    }
    let shared = paths_to_share(&named, disks, !sandbox.is_trial, !sandbox.is_trial);
    let host_mounts = HostMounts::open(&shared)?;
    let host_mount_table = HostMountTable::open()?;
    let pid_offset = if sandbox.is_trial { None } else { PidOffset::choose() };
    let sources =
        disks.iter().map(|disk| open_tree(CWD, &disk.source, CLONE_TREE).map_err(with_path(&disk.source)));
    let sources = sources.collect::<io::Result<Vec<_>>>()?;

    // Build the new root on top of /proc. This hides the host's /proc, which is the only host directory that
    // the new root does not need.
    let root = Path::new("/proc");
    match &sandbox.trees {
        TreeSource::Mounted { root: Some(file_system), .. } => attach(file_system, root)?,
        _ => mount_tmpfs(root, "0755")?,
    }
    mount_proc(&root.join("proc"))?;
    inherit_pid_max(&root.join("proc"));
    if let Some(offset) = pid_offset {
        offset.apply(&root.join("proc"));
    }
    let sysctls = proc_and_sys::protect_proc(&root.join("proc")).map_err(with_path(Path::new("/proc")))?;
    create_run_dir(root).map_err(with_path(Path::new("/run")))?;

    // The file server needs these mounts.
    if let TreeSource::Mounted { runtime, node, .. } = &sandbox.trees {
        bind(&reset_pipe(runtime, *node), &in_root(root, RESET_PIPE), false)?;
        bind(runtime, &in_root(root, RUNTIME_DIR), true)?;
    }
    let mut file_systems = vec![
        proc_and_sys::sysfs_overlay(root, sandbox).map_err(with_path(Path::new("/sys")))?,
        proc_and_sys::sysctl_overlay(sandbox, sysctls),
        dlm::file_system(root, &sandbox.trees)?,
    ];
    file_systems.extend(proc_files::lists(root, &mounts)?);
    file_systems.extend(sysrq_trigger::file_system(root));
    let file_server = StartingFileServer::fork(root, file_systems)?;
    let copies = etc_overlay::start_copying(root)?;
    let mut file_server = file_server.wait()?;
    file_server.attach_in(root, "/run")?;

    session_socket_masking::share_run_user(root, &mounts, &shared).map_err(with_path(Path::new("/run")))?;

    system_dir_overlay::populate(root, &["proc", "sys", "dev", "run", &DLM[1..]], &mounts, &shared)?;
    // Usually /var/lock is a symlink to /run/lock. If it is a directory, bind /run/lock over it, so that both
    // paths lead to the same files.
    if Path::new("/var/lock").symlink_metadata().is_ok_and(|found| found.is_dir()) {
        mount_bind(root.join("run/lock"), root.join("var/lock"))?;
    }

    let has_legacy_link = !matches!(&sandbox.trees, TreeSource::Start { daemon, .. } if daemon.node.mainline);
    proc_and_sys::set_up_sys(root, has_legacy_link, &mounts).map_err(with_path(Path::new("/sys")))?;

    let host_images = loop_images::find();
    dev::populate(root, disks, &mounts, &shared).map_err(with_path(Path::new("/dev")))?;

    if subsystems {
        configfs_passthrough::bind_into_root(root, &named)?;
    }
    dlm::mount(root, &sandbox.trees).map_err(with_path(Path::new(DLM)))?;

    if let Some(etc) = &sandbox.persistent_etc {
        bind(etc, &in_root(root, PERSISTENT_ETC), true)?;
    }
    if let Some((real, visible)) = &sandbox.data_dir {
        bind(real, &in_root(root, visible), true)?;
    }
    bind_mounted_trees(root, &sandbox.trees)?;
    replacement_programs::keep_host_programs(root)?;

    copies.wait()?;
    switch_root(root)?;

    etc_overlay::install(sandbox.persistent_etc.is_some())?;
    proc_files::adapt_init_script().map_err(with_path(Path::new("/etc/init.d")))?;
    host_identity::install(sandbox)?;
    if let TreeSource::Start { cluster_conf: Some(conf), .. } = &sandbox.trees {
        conf.write(Path::new("/"))?;
    }
    replacement_programs::install(program).map_err(with_path(Path::new("/sbin")))?;
    fs::write(INSTALLED_MARKER, "")?;

    // Attach the shared paths last, so that none of the writes above can reach the host.
    host_mounts.attach()?;
    host_mount_table.install()?;

    let has_entered_cwd = match cwd {
        Ok(cwd) => env::set_current_dir(cwd).is_ok(),
        Err(_) => false,
    };
    if !has_entered_cwd {
        // The working directory has no path in the sandbox, or was deleted. Enter it through its descriptor,
        // so that relative paths still resolve to the same files.
        let cwd_fd = cwd_fd.map_err(|errno| {
            io::Error::other(format!(
                "cannot open the current directory: {errno}; change to an accessible directory"
            ))
        })?;
        fchdir(cwd_fd)?;
    }

    loop_images::protect(host_images.iter().filter(|image| !named.contains(image)))?;
    for (file, copy) in &sandbox.replaced_files {
        bind(copy, file, false).map_err(with_path(file))?;
    }
    if let TreeSource::Mounted { config, sysfs, debugfs, .. } = &sandbox.trees {
        proc_files::unmount_other_nodes([config, sysfs, debugfs])?;
    }
    for (index, source) in sources.into_iter().enumerate() {
        plug::plug(disks, index, source).map_err(with_path(Path::new("/dev")))?;
    }
    file_server.attach_in(Path::new("/"), "/proc")?;
    proc_files::cover_module_list()?;
    Ok(file_server.pid)
}

/// The host paths that stay visible in the sandbox, given those that the user has `named`.
fn paths_to_share(
    named: &[PathBuf],
    disks: &[Disk],
    shares_project: bool,
    copies_new_files: bool,
) -> Vec<PathBuf> {
    let mut shared = shared_paths::paths(named, shares_project);
    shared_paths::warn_if_cwd_is_private(&shared, copies_new_files);

    // Do not share a host disk if the sandbox needs its path for a `--device` disk or partition. The host
    // disk would hide the sandbox's device.
    shared.retain(|path| {
        let name = path.strip_prefix("/dev").unwrap_or(path).to_string_lossy();
        !disks.iter().any(|disk| name.strip_prefix(&disk.name).is_some_and(is_partition_suffix))
    });
    for link in disks.iter().filter_map(|disk| disk.link.as_ref()) {
        shared.retain(|path| !link.starts_with(path));
    }
    shared
}

/// If the node is already running, binds its trees and directories into the new root.
fn bind_mounted_trees(root: &Path, trees: &TreeSource) -> io::Result<()> {
    let TreeSource::Mounted { config, sysfs, debugfs, runtime, node, .. } = trees else { return Ok(()) };

    bind(runtime, &in_root(root, backup_mount(RUNTIME_DIR)), true)?;
    for (from, to) in [(config, CONFIG), (sysfs, SYSFS), (debugfs, DEBUGFS)] {
        // The host of a lab's service has never loaded o2cb's modules.
        if *node != SERVICE {
            mount_bind_recursive(from, in_root(root, to)).map_err(with_path(from))?;
        }
        bind(from, &in_root(root, backup_mount(to)), true)?;
    }
    Ok(())
}

fn mount_proc(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    mount("proc", path, "proc", flags, None).map_err(|errno| {
        if crate::namespaces::probe::is_resource_shortage(errno) {
            return io::Error::other(format!("cannot mount a new /proc: {errno}"));
        }
        io::Error::other(format!(
            "cannot mount a new /proc ({errno}); if a container masks parts of /proc, this needs CAP_SYS_ADMIN"
        ))
    })
}

/// Whether `suffix` is a partition suffix such as "1" or "p1". The empty suffix, for the whole disk, also
/// counts.
fn is_partition_suffix(suffix: &str) -> bool {
    suffix.trim_start_matches('p').bytes().all(|byte| byte.is_ascii_digit())
}

/// Creates /run in the new root. If /etc/resolv.conf is a symlink into /run, the symlink's target is copied
/// there.
fn create_run_dir(root: &Path) -> io::Result<()> {
    let run_dir = root.join("run");
    // The layers are kept in the directory that the mount of /run covers, where no command sees them twice.
    fs::create_dir_all(&run_dir)?;
    let layers = open_tree(CWD, &run_dir, CLONE_TREE)?;
    mount_tmpfs(&run_dir, "0755")?;
    fs::create_dir_all(in_root(root, LAYERS))?;
    attach(&layers, &in_root(root, LAYERS))?;

    mount_tmpfs(&run_dir.join("lock"), "1777")?;
    for dir in ["world/sysfs", "uo2cb"] {
        fs::create_dir_all(run_dir.join(dir))?;
    }
    fs::set_permissions(run_dir.join("uo2cb"), std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
    link_current_system(root)?;

    let resolv_conf = fs::canonicalize("/etc/resolv.conf").unwrap_or_default();
    if resolv_conf.starts_with("/run") {
        let copy = in_root(root, &resolv_conf);
        create_mount_point(&copy, false)?;
        copy_file(&resolv_conf, &copy).map_err(with_path(&resolv_conf))?;
    }
    Ok(())
}
