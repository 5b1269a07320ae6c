//! Finds this user's running labs. A lab's control sockets are in the lab directory, not in the runtime directory.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{env, fs};

use uo2cb_sys::escape::escape_path;

use super::client::Client;
use super::runtime_dir::{LAB, sockets_in};
use crate::mountpoint::canonical;

/// Returns the PID and lab directory of each lab supervisor that is visible in /proc. A supervisor keeps its
/// lab directory open and locked as its standard input, so `/proc/PID/fd/0` gives the path.
#[doc(hidden)]
pub fn supervisors() -> Vec<(u32, PathBuf)> {
    let supervisor = |process: fs::DirEntry| {
        let pid = process.file_name().to_str()?.parse().ok()?;
        let dir = fs::read_link(process.path().join("fd/0")).ok();
        let dir = dir.filter(|dir| dir.is_absolute() && dir != Path::new("/dev/null"))?;
        let command_line = fs::read(process.path().join("cmdline")).ok()?;
        let arguments = command_line.split(|byte| *byte == 0).skip(1).take(2);
        arguments.eq([&b"lab"[..], b"--report"]).then_some((pid, dir))
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(supervisor).collect()
}

/// The lab directory that `uo2cb lab` uses without `--dir`.
fn default_lab() -> Option<PathBuf> {
    let dir = env::var_os("UO2CB_LAB").filter(|dir| !dir.is_empty()).unwrap_or_else(|| "lab".into());
    canonical(Path::new(&dir)).ok()
}

/// Returns the `uo2cb lab` command to suggest in a message. The command includes `--dir` unless `dir` is the
/// default lab.
#[doc(hidden)]
pub fn lab_command(dir: &Path) -> String {
    if default_lab().as_deref() == Some(dir) {
        "uo2cb lab".into()
    } else {
        format!("uo2cb lab --dir {}", escape_path(dir))
    }
}

/// The directories of the labs that have a running node. The default lab comes first.
///
/// Any other lab is listed only if it has the same `UO2CB_RUNTIME_DIR` as this process. Users set that
/// variable to isolate jobs from each other.
#[doc(hidden)]
pub fn running_labs() -> Vec<PathBuf> {
    let own = env::var_os("UO2CB_RUNTIME_DIR").unwrap_or_default();
    let others = supervisors().into_iter().filter(|(pid, _)| has_runtime_dir(*pid, &own)).map(|(_, dir)| dir);
    let default = default_lab();
    let mut labs: Vec<_> = default.clone().into_iter().collect();
    labs.extend(others.filter(|dir| Some(dir) != default.as_ref()));
    labs.retain(|dir| sockets_in(&dir.join(LAB)).iter().any(|socket| Client::connect(socket).is_ok()));
    labs
}

fn has_runtime_dir(pid: u32, wanted: &OsStr) -> bool {
    fs::read(format!("/proc/{pid}/environ")).is_ok_and(|environment| {
        let mut variables = environment.split(|byte| *byte == 0);
        let value = variables.find_map(|variable| variable.strip_prefix(b"UO2CB_RUNTIME_DIR="));
        value.unwrap_or_default() == wanted.as_bytes()
    })
}
