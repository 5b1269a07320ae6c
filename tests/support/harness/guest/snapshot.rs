//! Snapshots of booted guests. Under emulation, restoring a guest takes about a tenth of the CPU time of a boot.
//!
//! A snapshot holds the state that many guests share: the kernel, its loaded modules and the programs. It has
//! no disks and no network interface. QEMU accepts additional PCI devices when it restores a snapshot, and
//! the guest finds them by rescanning the bus. Snapshots are cached in the target directory, so that tests in
//! different processes share them.

use std::fs::{self, File};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::io::{self, Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::Command;
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use rustix::net::sockopt::{Timeout, set_socket_timeout};

use super::{Error, KERNEL_ARGUMENTS, MACHINE_ARGUMENTS, QEMU, Software, qemu};
use crate::host_programs;

/// Opens the snapshot for `software`. If the snapshot is missing or out of date, first boots a guest to
/// create it.
pub(super) fn open(software: &Software, timeout: Duration) -> Result<File, Error> {
    let directory = host_programs::target_dir()?.join("guest-snapshots");
    fs::create_dir_all(&directory)?;
    // Leave versions out of the snapshot's file name. A new snapshot then replaces the outdated one, and the
    // cache does not grow.
    let programs: Vec<_> = software.programs.iter().map(|program| &program.name).collect();
    let state_path = directory.join(hash((software.series(), &software.modules, programs)));
    let version_path = state_path.with_extension("version");
    let version = version(software)?;

    let lock = File::create(state_path.with_extension("lock"))?;
    flock(&lock, FlockOperation::LockExclusive)?;
    if !state_path.exists() || fs::read_to_string(&version_path).ok().as_ref() != Some(&version) {
        fs::write(&version_path, "")?;
        // Write a new file and rename it, because other guests may still be restoring from the old snapshot
        // file.
        let new_path = state_path.with_extension("new");
        boot_and_save(software, &mut File::create(&new_path)?, timeout)?;
        fs::rename(new_path, &state_path)?;
        fs::write(&version_path, version)?;
    }
    Ok(File::open(state_path)?)
}

/// Hashes the inputs of a snapshot.
fn version(software: &Software) -> Result<String, Error> {
    let programs: Vec<_> = software.programs.iter().map(|program| &program.version).collect();
    let kernel = super::kernel_download::directory(&software.series())?.metadata()?.modified()?;
    let qemu = host_programs::output(Command::new(QEMU).arg("-version"))?;
    // Include the host's boot ID. The guest has calibrated its clock against this host's clock, and a CI
    // cache may move the snapshot to another host.
    let host = fs::read("/proc/sys/kernel/random/boot_id")?;
    Ok(hash((programs, kernel, qemu, host, super::INIT, KERNEL_ARGUMENTS, MACHINE_ARGUMENTS)))
}

fn hash(value: impl Hash) -> String {
    format!("{:016x}", BuildHasherDefault::<DefaultHasher>::default().hash_one(value))
}

fn boot_and_save(software: &Software, state: &mut File, timeout: Duration) -> Result<(), Error> {
    let sockets = tempfile::tempdir()?;
    let [monitor_path, state_path] = ["monitor", "state"].map(|name| sockets.path().join(name));
    let mut qemu = qemu();
    qemu.args(["-monitor", &format!("unix:{},server=on,wait=off", monitor_path.display())]);
    let _guest = software.boot(qemu, "SNAPSHOT=yes", timeout)?;

    let listener = UnixListener::bind(&state_path)?;
    set_socket_timeout(&listener, Timeout::Recv, Some(timeout))?;
    let mut monitor = UnixStream::connect(monitor_path)?;
    monitor.set_read_timeout(Some(timeout))?;
    // `migrate` blocks the monitor until the migration has finished.
    let migrate = format!("migrate unix:{}", state_path.display());
    writeln!(monitor, "stop\nmigrate_set_parameter max-bandwidth 100G\n{migrate}\ninfo migrate\nquit")?;
    io::copy(&mut listener.accept()?.0, state)?;
    let mut response = Vec::new();
    monitor.read_to_end(&mut response)?;
    let response = String::from_utf8_lossy(&response);
    if response.contains("completed") { Ok(()) } else { Err(format!("no snapshot: {response}").into()) }
}
