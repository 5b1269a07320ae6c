//! Replaces the programs that would load modules, mount o2cb's file systems, talk to systemd or become root.
//!
//! Most replacements are one-line scripts that call this executable with [`HELPER_FLAG`]. The host's programs stay
//! available in [`HOST_PROGRAMS`], for requests that are not about o2cb.

use std::ffi::{OsStr, OsString};
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::ExitCode;
use std::{env, io};

use rustix::fs::{CWD, OFlags};
use rustix::mount::{mount_bind, mount_bind_recursive};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::procfs::fd_path;
use uo2cb_sys::{statx, which};

use crate::kernel_modules::{CONFIGFS, DLMFS, NODE_MANAGER, modprobe, removed_marker};
use crate::paths::{
    CONFIG, DEBUGFS, DLM, INTERNAL_DIR, LAYERS, STATE, backup_mount, empty_mount, in_root, is_first_boot,
};
use crate::services;
use crate::support::errors::with_path;
use crate::support::host_programs::{HOST_PROGRAMS, exec, host_program};
use crate::support::mount_helpers::{bind, bind_entries, bind_read_only, make_copy_on_write, mount_tmpfs};
use crate::support::unshare::is_setgroups_denied;

/// This executable, at a path that every user of the sandbox can reach.
const EXECUTABLE: &str = "/run/world/uo2cb";
/// The first argument of a helper call. The helper's name, the script's `$0` and the script's arguments follow.
const HELPER_FLAG: &str = "--sandbox-helper";

/// The directories besides /sbin that may have a replaced program.
const OTHER_DIRS: [&str; 3] = ["/usr/sbin", "/usr/bin", "/bin"];

/// Implements a replaced program, and returns its exit status.
type Helper = fn(&[String]) -> Result<u8, CommandError>;

const HELPERS: [(&str, Helper); 7] = [
    ("modprobe", modprobe::modprobe),
    ("rmmod", modprobe::rmmod),
    ("lsmod", modprobe::lsmod),
    ("modinfo", modprobe::modinfo),
    ("systemctl", services::systemctl),
    ("service", services::service),
    ("invoke-rc.d", services::invoke_rc_d),
];

/// Returns a mount helper that runs `commands`. mount(8) passes the target directory as `$2`. Like the kernel,
/// the helper first loads the file system's module, unless the target is missing.
fn mount_script(module: &str, commands: &str) -> String {
    let marker = removed_marker(module);
    let marker = marker.display();
    format!(
        r#"#!/bin/sh
if [ -d "$2" ] && [ -e {marker} ]; then /sbin/modprobe {module} || exit 32; fi
{commands}
"#
    )
}

/// Returns the mount helper for configfs or debugfs, whose usual mount point is `path`. The helper does nothing
/// if its target is `path` and is already a mount point.
fn mount_tree_script(module: &str, path: &str) -> String {
    let marker = removed_marker(NODE_MANAGER);
    let commands = format!(
        r#"[ "$2" = {path} ] && mountpoint -q {path} && exit
[ -e {marker} ] && exec mount --rbind {empty} "$2"
exec mount --rbind {tree} "$2""#,
        marker = marker.display(),
        empty = empty_mount(path).display(),
        tree = backup_mount(path).display(),
    );
    mount_script(module, &commands)
}

/// Returns the mount helper for `ocfs2_dlmfs`. The kernel's dlmfs loses its contents when its last mount is
/// removed. The helper imitates this: if no dlmfs is mounted, it empties the emulated one before mounting it.
fn mount_dlmfs_script() -> String {
    let commands = format!(
        r#"grep -q ' ocfs2_dlmfs ' /proc/mounts || rm -rf {source}/*
exec mount --bind {source} "$2""#,
        source = backup_mount(DLM).display(),
    );
    mount_script(DLMFS, &commands)
}

/// Returns the umount helper for `ocfs2_dlmfs`. Removing the last mount removes all lock domains, which releases
/// their regions. umount(8) selects the helper by the type in /proc/self/mountinfo.
fn umount_dlmfs_script() -> String {
    format!(
        r#"#!/bin/sh
umount -i "$@" || exit
grep -q ' ocfs2_dlmfs ' /proc/mounts || rm -rf {source}/* 2>/dev/null
exit 0
"#,
        source = backup_mount(DLM).display(),
    )
}

/// Makes the host's programs available in `root` under their usual names. The name matters, because kmod is a
/// multi-call binary that selects its function by name.
pub(crate) fn keep_host_programs(root: &Path) -> io::Result<()> {
    for (name, _) in HELPERS {
        let mut candidates = ["/sbin"].into_iter().chain(OTHER_DIRS).map(|dir| Path::new(dir).join(name));
        if let Some(host) = candidates.find_map(|path| fs::canonicalize(path).ok()) {
            bind_read_only(&host, &in_root(root, HOST_PROGRAMS).join(name), false)?;
        }
    }
    Ok(())
}

/// Installs the replacements in /sbin. They also cover any programs of the same names in /bin, /usr/bin and
/// /usr/sbin.
pub(crate) fn install(program: &Path) -> io::Result<()> {
    let target = Path::new("/sbin");
    if !target.is_dir() {
        // Some systems have no /sbin. Creating it does not affect the host, because the root directory is
        // private.
        let _ = fs::remove_file(target);
        fs::create_dir(target).map_err(with_path(target))?;
    }

    let sbin = fs::canonicalize(target).map_err(with_path(target))?;
    let mut others: Vec<_> = OTHER_DIRS.into_iter().filter_map(|dir| fs::canonicalize(dir).ok()).collect();
    others.dedup();
    others.retain(|dir| *dir != sbin);

    let mut scripts = standalone_scripts();
    for (name, _) in HELPERS {
        scripts.push((name, format!("#!/bin/sh\nexec {EXECUTABLE} {HELPER_FLAG} {name} \"$0\" \"$@\"\n")));
    }

    // On a later boot, a lab node still has the replacements, or what its commands have put in their place.
    let mut is_installed = !is_first_boot(Path::new("/"));
    if make_copy_on_write(&sbin, &Path::new(LAYERS).join("sbin")).is_err() {
        is_installed = false;
        // Fall back on a tmpfs with bind mounts. An ordinary user cannot mount an overlay on a directory that
        // has mounts below it, as is the case in some containers.
        let private = Path::new(INTERNAL_DIR).join("own-sbin");
        mount_tmpfs(&private, "0755")?;
        bind_entries(&sbin, &private, &scripts.iter().map(|(name, _)| OsStr::new(name)).collect::<Vec<_>>())?;
        mount_bind_recursive(&private, &sbin)?;
    }

    install_executable(program, &sbin)?;

    for (name, script) in scripts {
        let path = sbin.join(name);
        if !is_installed {
            // Remove the old file first. It may be a symlink or hard link to a multi-call binary, which the write
            // would overwrite.
            let _ = fs::remove_file(&path);
            fs::write(&path, script)?;
            fs::set_permissions(&path, Permissions::from_mode(0o755))?;
        }
        for other in others.iter().filter(|_| path.exists()).map(|dir| dir.join(name)) {
            // Open with `O_NOFOLLOW`, so that the mount covers a symlink itself and not its target.
            if let Ok(entry) = statx::open(CWD, &other, OFlags::NOFOLLOW) {
                mount_bind(&path, fd_path(&entry)).map_err(with_path(&other))?;
            }
        }
    }

    fs::create_dir(STATE)?;
    services::set_up()
}

/// The name and text of each replacement that is not one of the [`HELPERS`].
fn standalone_scripts() -> Vec<(&'static str, String)> {
    let mut scripts = vec![
        ("mount.configfs", mount_tree_script(CONFIGFS, CONFIG)),
        ("mount.debugfs", mount_tree_script("debugfs", DEBUGFS)),
        ("mount.ocfs2_dlmfs", mount_dlmfs_script()),
        ("umount.fuse.dlmfs", umount_dlmfs_script()),
    ];

    // The host's sudo and su rely on files that an ordinary user cannot read, such as /etc/sudoers and /etc/shadow.
    let is_unprivileged = is_setgroups_denied();
    if is_unprivileged {
        scripts.push(("su", include_str!("su.sh").into()));
    }
    if is_unprivileged || which::find("sudo").is_none() {
        scripts.push(("sudo", include_str!("sudo.sh").into()));
    }
    scripts
}

fn install_executable(program: &Path, sbin: &Path) -> io::Result<()> {
    if program.exists() {
        bind(program, Path::new(EXECUTABLE), false)?;
    } else {
        // The executable was replaced after this process started, for example by an upgrade.
        fs::copy("/proc/self/exe", EXECUTABLE)?;
    }

    // Make `uo2cb` available even if it is not on the caller's PATH.
    if !sbin.join("uo2cb").exists() {
        // The link of an earlier boot may have lost its target.
        let _ = fs::remove_file(sbin.join("uo2cb"));
        symlink(if program.exists() { program } else { Path::new(EXECUTABLE) }, sbin.join("uo2cb"))?;
    }
    Ok(())
}

/// If a replacement script has started this process, emulates the replaced program and returns its exit
/// status. Otherwise, returns `None`.
pub fn run_helper() -> Option<ExitCode> {
    let argv: Vec<OsString> = env::args_os().skip(1).collect();
    let [flag, name, script, arguments @ ..] = &argv[..] else { return None };
    let (name, helper) = HELPERS.into_iter().find(|(known, _)| flag == HELPER_FLAG && name == known)?;

    let result = if Path::new(script).file_name() != Some(OsStr::new(name)) {
        // The script was called under another name, so run the host's program. For example, reboot and
        // runlevel are symlinks to systemctl.
        host_program(name).and_then(|mut host| exec(host.arg0(script).args(arguments)))
    } else if Path::new("/run/systemd/private").exists()
        && ["systemctl", "service", "invoke-rc.d"].contains(&name)
    {
        // The command has booted a real systemd.
        host_program(name).and_then(|mut host| exec(host.args(arguments)))
    } else {
        let arguments: Vec<_> = arguments.iter().map(|word| word.to_string_lossy().into_owned()).collect();
        helper(&arguments)
    };

    match result {
        Ok(status) => Some(ExitCode::from(status)),
        Err(fail) => Some(CommandError { message: format!("{name}: {}", fail.message), ..fail }.report()),
    }
}
