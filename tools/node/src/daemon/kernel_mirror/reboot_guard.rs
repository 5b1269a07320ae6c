//! Reboots the host if the daemon is killed while the other nodes rely on its heartbeats.
//!
//! Without the reboot, the other nodes would declare this node dead and replay its journal. The local kernel
//! would meanwhile keep writing to the volume. A killed daemon cannot reboot the host itself, so a small
//! helper process does that when the daemon exits. The helper leaves the daemon's process group and cgroups,
//! so that it survives when one of these is killed as a whole.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use uo2cb_sys::error::with_context;
use uo2cb_sys::mountinfo::Mounts;

use crate::daemon::log::Log;

/// The guard's shell script. `$1` is the region's directory, and `$2` is the file that counts the region's
/// users.
///
/// The script waits for EOF on standard input. If the region is unused, the script removes it, so that its
/// volume can no longer be mounted. If the volume is still mounted, the script reboots the host instead.
/// Shell builtins are used where possible, because they do not wait for a disk.
const SCRIPT: &str = r#"trap '' HUP INT TERM
read -r _
read -r used < "$2"
[ "${used:-0}" = 0 ] && rmdir "$1" && exit
[ -d "$1" ] || exit
echo b > /proc/sysrq-trigger
reboot -n -f
echo "<2>uo2cb: the daemon died with region $1 in use, and the host could not be rebooted; power it off" > /dev/kmsg"#;

/// The helper process that guards a region. When the guard is dropped, the helper acts as if the daemon had
/// died, and may reboot the host. To prevent that, remove the region before dropping the guard.
#[derive(Debug)]
pub(super) struct RebootGuard(Child);

impl RebootGuard {
    /// Starts the helper process for one region. `region` is the name of a subdirectory of `regions`. The
    /// file `users` holds the number of file systems that use the region.
    pub(super) fn start(regions: &Path, region: &str, users: &Path, log: &Log) -> io::Result<Self> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", SCRIPT, "sh", region]).arg(users).current_dir(regions);
        // Use a separate process group, so that a signal to the daemon's group does not also kill the guard.
        shell.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let child = shell.spawn().map_err(|error| with_context("/bin/sh", &error))?;

        // Killing the helper would free no memory. Lowering the score needs CAP_SYS_RESOURCE.
        let _ = fs::write(format!("/proc/{}/oom_score_adj", child.id()), "-1000");
        if let Err(error) = move_to_root_cgroups(child.id()) {
            log.warn(&format!(
                "kernel: region {region}: the host will not reset if this daemon's whole cgroup is killed, \
                 because the reset guard cannot leave it: {error}; use --fence watchdog"
            ));
        }
        Ok(Self(child))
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

impl Drop for RebootGuard {
    fn drop(&mut self) {
        // `wait` closes the helper's standard input, which makes the helper finish its script and exit.
        let _ = self.0.wait();
    }
}
