//! Loop devices for tests.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A loop device backed by a file. The kernel detaches it on last close, even if this process is killed.
#[derive(Debug)]
pub struct LoopDevice {
    path: PathBuf,
    _held: File,
}

impl LoopDevice {
    /// Creates a loop device on `file`, with sectors of `sector_bytes`. `options` are passed to losetup, for
    /// example `--read-only`. Fails without root, in many containers, and if all loop devices are in use.
    pub fn new(file: &Path, sector_bytes: u32, options: &[&str]) -> io::Result<Self> {
        let mut losetup = Command::new("losetup");
        losetup.args(["--find", "--show", "--sector-size", &sector_bytes.to_string()]).args(options);
        let path = PathBuf::from(output(losetup.arg(file))?.trim_end());
        let held = File::open(&path);
        // The device is still open, so `losetup --detach` only sets the autoclear flag. The kernel detaches
        // the device on last close.
        output(Command::new("losetup").arg("--detach").arg(&path))?;
        let device = Self { path, _held: held? };
        if !options.contains(&"--read-only") {
            // Clear the read-only flag. A previous user of this loop device may have set it, and detaching
            // does not clear it.
            device.set_writable();
        }
        Ok(device)
    }

    /// The path of the device below /dev.
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn set_writable(&self) {
        // Ignore errors. If the device stays read-only, the test's own writes fail and report it.
        let _ = output(Command::new("blockdev").arg("--setrw").arg(&self.path));
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        self.set_writable();
    }
}

fn output(command: &mut Command) -> io::Result<String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).output();
    let output =
        output.map_err(|error| io::Error::new(error.kind(), format!("cannot run {name}: {error}")))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("{name}: {}: {}", output.status, stderr.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
