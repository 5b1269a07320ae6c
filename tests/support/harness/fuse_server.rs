//! Starts a FUSE server, usually the uo2cb daemon, on temporary mount points.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Child, ChildStderr, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::mount::{UnmountFlags, unmount};
use rustix::process::Signal;
use tempfile::TempDir;
use uo2cb_core::Release;

use crate::guest::Error;
use crate::host_programs;

const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A server process and its mount points. Dropping this value stops the server and removes the mount points.
#[derive(Debug)]
pub struct Mount {
    server: Child,
    dir: TempDir,
    /// Additional mount points, each with the option that requests it (`--debugfs` or `--sysfs`).
    extra_mounts: Vec<(&'static str, TempDir)>,
    /// The daemon's runtime directory, which contains its control socket. `None` if the caller built the
    /// server's command.
    runtime: Option<TempDir>,
}

impl Mount {
    /// Starts `uo2cb mount --mainline`, which emulates the configfs tree of the kernel version `release`.
    /// `extra` lists the options for additional mounts. The environment variable `UO2CB` overrides the
    /// binary.
    pub fn mainline(release: Release, extra: &[&'static str], allow_other: bool) -> Result<Self, Error> {
        let mut server = Command::new(host_programs::uo2cb()?);
        let runtime = tempfile::tempdir()?;
        server.arg("mount").env("UO2CB_RUNTIME_DIR", runtime.path().join("run"));
        let like = format!("--kernel-version={release}");
        let options = [&like, "--mainline", "--block-devices-only", "--foreground", "--allow-other"];
        let mut mount = Self::start_with(server, extra, if allow_other { &options } else { &options[..4] })?;
        mount.runtime = Some(runtime);
        Ok(mount)
    }

    /// Starts a release build of the daemon in user heartbeat mode. The daemon logs to the file `log`.
    pub fn for_benchmark(log: &Path) -> Result<Self, Error> {
        let mut daemon = Command::new(host_programs::release_uo2cb()?);
        daemon.arg("mount");
        let log = log.to_str().ok_or("the temporary directory's path is not UTF-8")?;
        let mut options = vec!["--heartbeat-mode", "user", "--foreground", "--log", log];
        // Root's mount would otherwise lack `default_permissions`, unlike any other user's.
        if rustix::process::geteuid().is_root() {
            options.push("--allow-other");
        }
        Self::start(daemon, &options)
    }

    /// Starts an arbitrary FUSE server with the command line `server MOUNT_POINT options`. The server is
    /// terminated when the calling thread exits.
    pub fn start(server: Command, options: &[&str]) -> Result<Self, Error> {
        Self::start_with(server, &[], options)
    }

    /// Like [`Self::start`], but also passes a new mount point to each option in `extra`.
    pub fn start_with(mut server: Command, extra: &[&'static str], options: &[&str]) -> Result<Self, Error> {
        let dir = tempfile::tempdir()?;
        let parent_dev = fs::metadata(dir.path())?.dev();
        let mut extra_mounts = Vec::new();
        for option in extra {
            let dir = tempfile::tempdir()?;
            server.arg(option).arg(dir.path());
            extra_mounts.push((*option, dir));
        }

        server.arg(dir.path()).args(options).stdin(Stdio::null());
        let name = server.get_program().to_string_lossy().into_owned();
        host_programs::set_death_signal(&mut server, Signal::TERM);
        let child = server.spawn().map_err(|error| format!("cannot start {name}: {error}"))?;
        let mut mount = Self { server: child, dir, extra_mounts, runtime: None };

        let until = Instant::now() + TIMEOUT;
        while mount.mount_points().any(|dir| fs::metadata(dir).is_ok_and(|root| root.dev() == parent_dev)) {
            if let Some(status) = mount.server.try_wait()? {
                return Err(format!("{name} exited immediately: {status}").into());
            }
            if Instant::now() > until {
                return Err(format!("{name} does not show all trees after {TIMEOUT:?}").into());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(mount)
    }

    fn mount_points(&self) -> impl Iterator<Item = &Path> {
        std::iter::once(&self.dir).chain(self.extra_mounts.iter().map(|(_, dir)| dir)).map(TempDir::path)
    }

    /// The root of the tree.
    pub fn root(&self) -> &Path {
        self.dir.path()
    }

    /// The mount point that was passed to `option`, if any.
    pub fn extra_mount(&self, option: &str) -> Option<&Path> {
        self.extra_mounts.iter().find(|(known, _)| *known == option).map(|(_, dir)| dir.path())
    }

    pub fn pid(&self) -> u32 {
        self.server.id()
    }

    /// Kills the server. Its stale mounts are unmounted when this value is dropped.
    pub fn kill(&mut self) -> Result<(), Error> {
        self.server.kill()?;
        self.server.wait()?;
        Ok(())
    }

    pub fn try_wait(&mut self) -> Result<Option<ExitStatus>, Error> {
        Ok(self.server.try_wait()?)
    }

    /// Takes the server's standard error, if it is a pipe. Later calls return `None`.
    pub fn stderr(&mut self) -> Option<ChildStderr> {
        self.server.stderr.take()
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        host_programs::terminate(&mut self.server, Signal::TERM, TIMEOUT);
        for dir in self.mount_points() {
            // Fails if nothing is mounted any more.
            let _ = unmount(dir, UnmountFlags::DETACH);
        }
    }
}
