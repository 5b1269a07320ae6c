//! Reboots the host if the daemon is killed while the other nodes rely on its heartbeats.
//!
//! Without the reboot, the other nodes would declare this node dead and replay its journal. The local kernel
//! would meanwhile keep writing to the volume. A killed daemon cannot reboot the host itself, so a small
//! helper process does that when the daemon exits.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::error::with_context;

/// The guard's shell script. `$1` is the region's directory, and `$2` is the file that counts the region's
/// users.
///
/// The script waits for EOF on standard input. If the region is unused, the script removes it, so that its
/// volume can no longer be mounted. If the volume is still mounted, the script reboots the host instead.
/// Shell builtins are used where possible, because they do not wait for a disk.
const SCRIPT: &str = r#"read -r _
read -r used < "$2"
[ "${used:-0}" = 0 ] && rmdir "$1" || [ ! -d "$1" ] || echo b > /proc/sysrq-trigger"#;

/// The helper process that guards a region. When the guard is dropped, the helper acts as if the daemon had
/// died, and may reboot the host. To prevent that, remove the region before dropping the guard.
#[derive(Debug)]
pub(super) struct RebootGuard(Child);

impl RebootGuard {
    /// Starts the helper process for one region. `region` is the name of a subdirectory of `regions`. The
    /// file `users` holds the number of file systems that use the region.
    pub(super) fn start(regions: &Path, region: &str, users: &Path) -> io::Result<Self> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", SCRIPT, "sh", region]).arg(users).current_dir(regions);
        // Use a separate process group, so that a signal to the daemon's group does not also kill the guard.
        shell.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        shell.spawn().map(Self).map_err(|error| with_context("/bin/sh", &error))
    }
}

impl Drop for RebootGuard {
    fn drop(&mut self) {
        // `wait` closes the helper's standard input, which makes the helper finish its script and exit.
        let _ = self.0.wait();
    }
}
