//! Locates, builds and runs the programs that tests need on the host and in guests.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};

use crate::guest::Error;

/// Cargo's target directory, found from the path of the running executable.
pub fn target_dir() -> Result<PathBuf, Error> {
    if let Some(dir) = std::env::var_os("CARGO_TARGET_DIR") {
        return Ok(dir.into());
    }
    let program = std::env::current_exe()?;
    let dir = program.ancestors().find(|dir| dir.join(".rustc_info.json").is_file());
    dir.map(Path::to_path_buf).ok_or_else(|| "no cargo target directory: set CARGO_TARGET_DIR".into())
}

/// The path of one of this crate's binaries, such as the [probe](crate::probe).
pub fn test_binary(name: &str) -> Result<PathBuf, Error> {
    // No build is needed here, because Cargo builds the binaries of a package before its tests.
    Ok(target_dir()?.join("debug").join(name))
}

/// Rebuilds the `uo2cb` binary if necessary, and returns its path. The environment variable `UO2CB` overrides
/// the path.
pub fn uo2cb() -> Result<PathBuf, Error> {
    // Use the same settings as `cargo test`, so that an existing build is reused. Only with an example or a
    // test among the targets does Cargo enable the features that dev-dependencies ask for.
    build_uo2cb("test", &["--workspace", "--example=logger"], "debug/uo2cb")
}

/// The path of a fully optimized `uo2cb`, for benchmarks. The environment variable `UO2CB` overrides it.
pub(crate) fn release_uo2cb() -> Result<PathBuf, Error> {
    build_uo2cb("dist", &["--package=uo2cb"], "dist/uo2cb")
}

fn build_uo2cb(profile: &'static str, selection: &[&str], binary: &str) -> Result<PathBuf, Error> {
    if let Some(path) = std::env::var_os("UO2CB") {
        return Ok(path.into());
    }
    // Remember which profiles were built, because even a no-op cargo run takes a while.
    static BUILT: Mutex<Vec<&str>> = Mutex::new(Vec::new());
    let mut built = BUILT.lock();
    if !built.contains(&profile) {
        let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        cargo.args(["build", "--quiet", "--profile", profile, "--bin", "uo2cb"]).args(selection);
        output(cargo.current_dir(env!("CARGO_MANIFEST_DIR")).env("CARGO_TARGET_DIR", target_dir()?))?;
        built.push(profile);
    }
    Ok(target_dir()?.join(binary))
}

/// Formats an image as a heartbeat disk. `uo2cb format` writes every block, so the image is not sparse. With
/// a sparse image, QEMU would write each heartbeat as 4096 bytes and overwrite the neighboring slots.
pub fn format_disk(uo2cb: &Path, image: &Path) -> Result<(), Error> {
    output(Command::new(uo2cb).arg("format").arg(image)).map(drop)
}

/// Reads the host's busybox binary. It must be statically linked, because a guest may have no shared
/// libraries.
pub(crate) fn busybox() -> Result<Vec<u8>, Error> {
    let paths = ["/bin/busybox", "/usr/bin/busybox", "/usr/bin/busybox.static"];
    let found = paths.iter().find_map(|path| std::fs::read(path).ok().filter(|program| is_static(program)));
    found.ok_or_else(|| "no static busybox (package busybox-static)".into())
}

/// A dynamically linked program contains the path of its loader.
fn is_static(program: &[u8]) -> bool {
    !program.windows(9).any(|window| window == b"/ld-linux")
}

/// Sets `PR_SET_PDEATHSIG`, so that the child receives `signal` when the thread that spawned it exits or is
/// killed.
pub(crate) fn set_death_signal(command: &mut Command, signal: Signal) {
    let set = move || Ok(set_parent_process_death_signal(Some(signal))?);
    // SAFETY: between fork and exec, the closure makes one system call and accesses only its own data.
    unsafe { command.pre_exec(set) };
}

/// Sends `signal` to a child and reaps it. Kills the child if it has not exited after `timeout`.
pub fn terminate(child: &mut Child, signal: Signal, timeout: Duration) {
    // Do not signal a child that has been reaped, because its PID may have been reused. The errors that are
    // ignored here only mean that the child has already exited.
    if matches!(child.try_wait(), Ok(None)) {
        let _ = kill_process(Pid::from_child(child), signal);
    }
    let deadline = Instant::now() + timeout;
    while matches!(child.try_wait(), Ok(None)) && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(2));
    }
    let _ = child.kill();
    let _ = child.wait();
}

/// The resident memory of a process.
pub fn resident_kib(pid: u32) -> Result<u64, Error> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let resident = uo2cb_sys::procfs::field(&status, "VmRSS").ok_or("the process status has no VmRSS")?;
    Ok(resident.trim_end_matches(" kB").parse()?)
}

/// Prepares to run `command` in a shell, with a timeout of ten minutes. The workspace's binaries come first
/// in `PATH`.
pub fn shell(command: &str) -> Result<Command, Error> {
    let path = [target_dir()?.join("debug").into(), std::env::var_os("PATH").unwrap_or_default()];
    let mut shell = Command::new("timeout");
    shell.args(["600", "sh", "-c", command]).env("PATH", path.join(std::ffi::OsStr::new(":")));
    Ok(shell)
}

/// Runs a command and returns its standard output. Fails if the exit status is not 0.
pub fn output(command: &mut Command) -> Result<String, Error> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot run {name}: {error}"))?;
    if !output.status.success() {
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
        return Err(format!("{name}: {}: {}{}", output.status, stdout, stderr.trim()).into());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
