//! Cleans up after a killed daemon. Each region in the kernel has a small helper process, its *guard*.
//!
//! The guard removes its region as soon as nothing uses it, because the kernel would otherwise mount volumes without
//! any heartbeat on them. With the disk heartbeat, the other nodes will declare this node dead and replay its journal.
//! The guard then reboots the host if the region is in use, provided that the fence action allows it.
//!
//! A guard leaves the daemon's process group and cgroups, so that it survives when one of these is killed as a whole.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use uo2cb_node::mirror::Log;
use uo2cb_sys::error::with_context;
use uo2cb_sys::mountinfo::Mounts;
use uo2cb_sys::procfs;

use super::uptime;

const SCRIPT: &str = include_str!("region_guard.sh");
const DEBUG_DIR: &str = "/sys/kernel/debug";
/// Has the file [`OWNER_FILE`], and a file named after the PID of each guard that may be removing its region.
const GUARDS_DIR: &str = "/run/uo2cb-guards";
/// Identifies the last daemon. The guards of any other daemon exit.
const OWNER_FILE: &str = "owner";
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The right to the kernel's regions, which a daemon takes from the guards of its predecessor.
#[derive(Debug)]
pub(super) struct Ownership(String);

impl Ownership {
    /// After this call, no earlier guard removes a region.
    pub(super) fn take() -> io::Result<Self> {
        let began = uptime();
        let owner = began.as_nanos().to_string();
        fs::create_dir_all(GUARDS_DIR)
            .and_then(|()| fs::write(Path::new(GUARDS_DIR).join(OWNER_FILE), format!("{owner}\n")))
            .map_err(|error| with_context(GUARDS_DIR, &error))?;

        for entry in fs::read_dir(GUARDS_DIR)?.flatten() {
            let Ok(pid) = entry.file_name().to_string_lossy().parse() else { continue };
            while entry.path().exists() && !procfs::is_gone(pid) && uptime() < began + TAKEOVER_TIMEOUT {
                thread::sleep(POLL_INTERVAL);
            }
            let _ = fs::remove_file(entry.path());
        }
        Ok(Self(owner))
    }

    /// Call this only if the kernel has no region.
    pub(super) fn release(&self) {
        let _ = fs::remove_file(Path::new(GUARDS_DIR).join(OWNER_FILE));
        let _ = fs::remove_dir(GUARDS_DIR);
    }
}

/// What a guard does if its region is in use after the daemon has exited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum IfUsed {
    Wait,
    Reboot,
}

/// The helper process that guards a region. When the guard is dropped, the helper acts as if the daemon had
/// died, and may reboot the host. To prevent that, remove the region before dropping the guard.
#[derive(Debug)]
pub(super) struct RegionGuard {
    child: Child,
    /// The region's directory in configfs.
    dir: PathBuf,
}

impl RegionGuard {
    /// Starts the helper process for one region. `region` is the name of a subdirectory of `regions`.
    pub(super) fn start(
        regions: &Path,
        region: &str,
        owner: &Ownership,
        is_global: bool,
        if_used: IfUsed,
        log: &Log,
    ) -> io::Result<Self> {
        let mode = if is_global { "global" } else { "local" };
        let action = if if_used == IfUsed::Reboot { "reboot" } else { "wait" };
        let mut shell = Command::new("/bin/sh");
        shell
            .args(["-c", SCRIPT, "sh", region, DEBUG_DIR, GUARDS_DIR, &owner.0, mode, action])
            .current_dir(regions);
        // Use a separate process group, so that a signal to the daemon's group does not also kill the guard.
        shell.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let child = shell.spawn().map_err(|error| with_context("/bin/sh", &error))?;

        // Killing the helper would free no memory. Lowering the score needs CAP_SYS_RESOURCE.
        let _ = fs::write(format!("/proc/{}/oom_score_adj", child.id()), "-1000");
        if let (Err(error), IfUsed::Reboot) = (move_to_root_cgroups(child.id()), if_used) {
            log.warn(&format!(
                "kernel: region {region}: the host will not reset if this daemon's whole cgroup is killed, \
                 because the reset guard cannot leave it: {error}; use --fence watchdog"
            ));
        }
        Ok(Self { child, dir: regions.join(region) })
    }
}

/// Moves a process to the root of every cgroup hierarchy. A root cgroup cannot be killed or frozen.
fn move_to_root_cgroups(pid: u32) -> io::Result<()> {
    let mut failure = None;
    for mount in Mounts::read()?.iter() {
        if !matches!(mount.kind.as_str(), "cgroup" | "cgroup2") || mount.root != Path::new("/") {
            continue;
        }
        let processes = mount.point.join("cgroup.procs");
        let opened = File::options().write(true).open(&processes);
        if let Err(error) = opened.and_then(|mut file| file.write_all(pid.to_string().as_bytes())) {
            failure = Some(with_context(processes.display(), &error));
        }
    }

    // Each line has the form `ID:CONTROLLERS:PATH`.
    let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    if cgroups.lines().all(|line| line.ends_with(":/")) {
        return Ok(());
    }
    Err(failure.unwrap_or_else(|| io::Error::other("the root cgroup is not mounted")))
}

impl Drop for RegionGuard {
    fn drop(&mut self) {
        // The helper continues when its standard input is closed. It exits immediately only if the region is gone.
        drop(self.child.stdin.take());
        if !self.dir.exists() {
            let _ = self.child.wait();
        }
    }
}
