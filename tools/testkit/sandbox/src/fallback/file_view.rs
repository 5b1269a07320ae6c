//! The files that a traced command sees in place of the host's.

use std::fs::DirBuilder;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use uo2cb_node::device::file_disk::image_link;
use uo2cb_shadow_socket::TreeKind;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::strip_errno;
use uo2cb_sys::reset::SYSRQ_TRIGGER;
use uo2cb_tracer::file_disk::FileDisk;
use uo2cb_tracer::{HOSTNAME_FILE, MOUNT_TABLES, Trees};

use crate::config::{Sandbox, TreeSource, etc_hosts};
use crate::disks::Disk;
use crate::disks::listings::{self, SysfsEntries};
use crate::kernel_modules;
use crate::paths::{CONFIG, DEBUGFS, RUN_MEDIA, files_dir, in_root, link_current_system};
use crate::processes::syslog;
use crate::rootfs::etc_overlay::{HOSTNAME, HOSTS, MACHINE_ID, store_o2cb_settings};
use crate::rootfs::host_identity::FALLBACK_ADDRESS;
use crate::support::errors::with_path;

/// The parts of the host's /run that stay visible: the sessions' sockets, a container's secrets and mounted disks.
const HOST_RUN_DIRS: [&str; 3] = ["/run/user", "/run/secrets", RUN_MEDIA];

/// A file in the command's directory that exists only through its redirection.
const PROBE_FILE: &str = "probe";

/// Runs in the traced process. Fails if a redirection has no effect there, because the command would then use the host's
/// files. `root` is the command's own directory.
pub(super) fn check_redirection(root: &Path) -> Result<(), CommandError> {
    rustix::fs::stat(root.join(PROBE_FILE)).map(drop).map_err(|errno| {
        let why = format!(
            "run: the ptrace fallback does not work on this kernel: stat(2) on a redirected path failed ({}), so the \
             command would use the host's files; use a host or container runtime with a Linux kernel",
            strip_errno(&errno.into())
        );
        CommandError { code: 125, ..CommandError::new(why) }
    })
}

/// Collects the redirections for the tracer.
pub(super) struct FileView<'a> {
    /// The command's own directory. A private file has the same path below it as in the command's view.
    root: &'a Path,
    pub(super) redirections: Vec<(PathBuf, PathBuf)>,
    pub(super) disks: Vec<FileDisk>,
    /// The entries of the disks in /dev and /sys.
    pub(super) listed: Vec<PathBuf>,
}

impl<'a> FileView<'a> {
    /// Creates the private files in `root`. `node_dir` has the files that all commands of the node share.
    pub(super) fn build(
        sandbox: &Sandbox,
        trees: &Trees,
        root: &'a Path,
        node_dir: &Path,
    ) -> io::Result<Self> {
        let mut view = Self { root, redirections: Vec::new(), disks: Vec::new(), listed: Vec::new() };
        let node_files = if sandbox.persistent_etc.is_some() { files_dir(node_dir) } else { root.into() };
        view.add_run(sandbox, &node_files)?;
        view.add_dev(&node_dir.join("shm"))?;
        view.add_disks(sandbox)?;
        match &sandbox.persistent_etc {
            Some(etc) => view.add_lab_etc(etc)?,
            None => view.add_etc(sandbox)?,
        }
        view.redirections.retain(|(visible, _)| !sandbox.shared_paths.contains(visible));
        view.redirections.extend(sandbox.replaced_files.iter().cloned());
        view.add_proc(sandbox, &node_files)?;

        let probe_target = root.join(PROBE_FILE).with_extension("target");
        fs::write(&probe_target, "")?;
        view.redirect(root.join(PROBE_FILE), probe_target);

        // A container may have no /sys, but realpath(3) examines each directory above the trees.
        if !Path::new("/sys/kernel").exists() {
            let sys = view.make_private("/sys")?;
            fs::create_dir_all(sys.join("kernel"))?;
            fs::create_dir_all(sys.join("fs"))?;
        }
        view.redirect(CONFIG, trees.root(TreeKind::Config));
        view.redirect(DEBUGFS, trees.root(TreeKind::Debugfs));
        for path in ["fs/o2cb", "fs/ocfs2", "o2cb"] {
            view.redirect(Path::new("/sys").join(path), trees.root(TreeKind::Sysfs).join(path));
        }

        let mut kept = sandbox.shared_paths.clone();
        kept.extend(HOST_RUN_DIRS.map(PathBuf::from));
        kept.extend([node_dir.into(), env::temp_dir(), "/etc/resolv.conf".into(), ".".into()]);
        kept.extend(env::current_exe());
        kept.extend(
            TreeKind::ALL
                .map(|tree| trees.root(tree))
                .iter()
                .filter_map(|root| root.parent())
                .map(Path::to_owned),
        );
        kept.extend(sandbox.devices.iter().map(|device| device.path.clone()));

        let mut kept: Vec<_> = kept.iter().flat_map(fs::canonicalize).collect();
        // Put each directory before the paths below it.
        kept.sort();
        for path in kept {
            view.keep_visible(path);
        }
        Ok(view)
    }

    fn redirect(&mut self, visible: impl Into<PathBuf>, real: PathBuf) {
        self.redirections.push((visible.into(), real));
    }

    /// Redirects `visible` to the command's directory, and returns the real path.
    fn make_private(&mut self, visible: impl AsRef<Path>) -> io::Result<PathBuf> {
        let real = in_root(self.root, &visible);
        fs::create_dir_all(real.parent().unwrap_or(self.root))?;
        self.redirect(visible.as_ref(), real.clone());
        Ok(real)
    }

    /// Exempts a host file from the redirection of a directory above it. `path` is canonical.
    fn keep_visible(&mut self, path: PathBuf) {
        let above = self.redirections.iter().filter(|(visible, _)| path.starts_with(visible));
        let Some((visible, real)) = above.max_by_key(|(visible, _)| visible.as_os_str().len()) else {
            return;
        };
        if *visible == path || visible == real {
            return;
        }

        // realpath(3) examines each directory on the way. Only the daemon may create one in a tree.
        if !path.starts_with("/sys") {
            if let Some(between) = path.parent().and_then(|parent| parent.strip_prefix(visible).ok()) {
                let _ = DirBuilder::new().recursive(true).mode(0o700).create(real.join(between));
            }
        }
        self.redirect(path.clone(), path);
    }

    fn add_run(&mut self, sandbox: &Sandbox, root: &Path) -> io::Result<()> {
        let run = root.join("run");
        fs::create_dir_all(run.join("lock"))?;
        link_current_system(root)?;
        self.redirect("/run", run.clone());

        if let Some((real, visible)) = &sandbox.data_dir {
            match symlink(real, run.join(visible.file_name().unwrap_or_default())) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                other => other?,
            }
        }
        Ok(())
    }

    fn add_dev(&mut self, shm: &Path) -> io::Result<()> {
        fs::create_dir_all(shm)?;
        self.redirect("/dev/shm", shm.into());
        self.make_private(syslog::SOCKET_PATH).map(drop)
    }

    fn add_disks(&mut self, sandbox: &Sandbox) -> io::Result<()> {
        let mut disks = Vec::new();
        for (device, minor) in sandbox.devices.iter().zip(0..) {
            let disk = Disk::without_loop_device(device, minor).map_err(with_path(&device.path))?;
            if let Some(file_disk) = disk.file_disk() {
                symlink(&disk.source, self.make_private(image_link(file_disk.number))?)?;
                self.disks.push(file_disk.clone());
                self.listed.push(disk.path());
            } else {
                // With a symlink, `rm /dev/NAME` does not remove the host's device.
                symlink(&disk.source, self.make_private(disk.path())?)?;
            }
            if let Some(link) = &disk.link {
                symlink(disk.path(), self.make_private(link)?)?;
            }
            disks.push(disk);
        }

        let sys = SysfsEntries::of(&disks);
        for (link, target) in sys.links {
            let link = Path::new("/sys").join(link);
            symlink(target, self.make_private(&link)?)?;
            self.listed.push(link);
        }
        for (file, text) in sys.files {
            let real = in_root(self.root, Path::new("/sys").join(file));
            fs::create_dir_all(real.parent().unwrap_or(self.root))?;
            fs::write(real, text)?;
        }
        for disk in &disks {
            let dir = Path::new("/sys/devices/virtual/block").join(&disk.name);
            if in_root(self.root, &dir).exists() {
                self.make_private(dir)?;
            }
        }

        let added = listings::unlisted(&disks);
        if !added.is_empty() {
            let host = fs::read_to_string("/proc/partitions").unwrap_or_default();
            // The kernel omits the heading if it has no disk.
            let host = if host.is_empty() { "major minor  #blocks  name\n\n" } else { &host };
            fs::write(self.make_private("/proc/partitions")?, format!("{host}{added}"))?;
        }
        Ok(())
    }

    fn add_lab_etc(&mut self, etc: &Path) -> io::Result<()> {
        self.redirections.extend(store_o2cb_settings(etc, true)?);
        for name in [HOSTS, HOSTNAME, MACHINE_ID] {
            self.redirect(Path::new("/etc").join(name), etc.join(name));
        }
        Ok(())
    }

    fn add_etc(&mut self, sandbox: &Sandbox) -> io::Result<()> {
        let etc = self.root.join("etc");
        fs::create_dir_all(&etc)?;
        self.redirections.extend(store_o2cb_settings(&etc, false)?);
        if let TreeSource::Start { cluster_conf: Some(conf), .. } = &sandbox.trees {
            conf.write(self.root)?;
        }

        let path = Path::new("/etc").join(HOSTNAME);
        let private = self.make_private(&path)?;
        if let Ok(name) = fs::read(path) {
            fs::write(private, name)?;
        }

        let path = Path::new("/etc").join(HOSTS);
        let existing = fs::read(&path).unwrap_or_default();
        let existing = String::from_utf8_lossy(&existing);
        let address = sandbox.local_address.unwrap_or(FALLBACK_ADDRESS);
        let entries = etc_hosts::entries(
            &sandbox.nodes,
            sandbox.hostname.as_deref().map(|name| (name, address)),
            &existing,
        );
        fs::write(self.make_private(path)?, etc_hosts::merge(&entries, &existing))
    }

    fn add_proc(&mut self, sandbox: &Sandbox, node_files: &Path) -> io::Result<()> {
        // The tracer fills these files.
        for table in MOUNT_TABLES {
            fs::write(self.make_private(Path::new("/proc/self").join(table))?, "")?;
        }

        let host = rustix::system::uname();
        let name = sandbox.hostname.as_ref().map_or(host.nodename().to_bytes(), String::as_bytes);
        let file = in_root(node_files, HOSTNAME_FILE);
        if !file.exists() {
            // Another command of the node may be reading or creating it.
            let new = self.root.join("hostname");
            fs::write(&new, [name, b"\n"].concat())?;
            fs::create_dir_all(file.parent().unwrap_or(node_files))?;
            fs::rename(new, &file)?;
        }
        self.redirect(HOSTNAME_FILE, file);

        // Outside a lab, any file serves that not even root can write to.
        if Path::new(SYSRQ_TRIGGER).exists() {
            self.redirect(
                SYSRQ_TRIGGER,
                sandbox.trees.reset_pipe().unwrap_or_else(|| "/proc/version".into()),
            );
        }

        let file_systems =
            kernel_modules::file_systems(&fs::read_to_string("/proc/filesystems").unwrap_or_default());
        fs::write(self.make_private("/proc/filesystems")?, file_systems)?;
        fs::write(self.make_private("/proc/sys/kernel/random/boot_id")?, sandbox.boot.boot_id() + "\n")?;

        let sysctls = self.make_private("/proc/sys/fs/ocfs2")?.join("nm");
        fs::create_dir_all(&sysctls)?;
        fs::write(sysctls.join("hb_ctl_path"), "/sbin/ocfs2_hb_ctl\n")
    }
}
