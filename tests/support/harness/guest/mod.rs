//! A real kernel under QEMU, with a shell to run commands in it.
//!
//! The guest boots an extracted kernel package and a generated initramfs. Its first serial port is the
//! console, whose lines are stored with timestamps. The second port carries a shell, to which `Guest::run`
//! sends commands. QEMU uses only software emulation, so it needs no privileges. Dropping the guest kills
//! QEMU.
//!
//! A boot is expensive under emulation, so most guests are restored from a snapshot instead (see `snapshot.rs`).

mod kernel_download;
mod program_upload;
mod shell;
mod snapshot;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, SystemTime};

pub use kernel_download::{DEFAULT_SERIES, NEWEST, default_series, release};
pub use program_upload::Program;
use rustix::process::Signal;
use shell::{DRAIN_TIMEOUT, Shell};
use uo2cb_vm::Initramfs;

use crate::dedicated_thread::DedicatedThread;
use crate::log_lines::Line;

const QEMU: &str = "qemu-system-x86_64";
const INIT: &[u8] = include_bytes!("init.sh");
/// QEMU arguments shared by a snapshot and the guests restored from it.
///
/// - `rdrand` initializes the kernel's random number generator. Without that, the kernel would ignore the
///   `vmgenid` device.
/// - `store-global-state=off` makes a restored guest resume, although it was stopped for the snapshot.
const MACHINE_ARGUMENTS: &str = "-accel tcg -cpu qemu64,+rdrand -m 384M -smp 1 -nodefaults -no-reboot -display none \
                                 -device vmgenid -global migration.store-global-state=off";
/// The guest's kernel command line. On a loaded host the emulated timer is late, so `no_timer_check` disables
/// the timer check at boot. The remaining arguments save CPU time. For example, `pci=noacpi` avoids
/// interpreting ACPI code for each device.
const KERNEL_ARGUMENTS: &str = "console=ttyS0 panic=-1 quiet no_timer_check \
                                cryptomgr.notests mitigations=off norandmaps pci=noacpi,lastbus=0";
/// The maximum number of concurrent guests. With more, each would get only a few percent of a CPU and spend all of
/// that on timer interrupts. `tests/run` and .config/nextest.toml apply the same limit to the whole `vm` tier.
pub const MAX_GUESTS: usize = 6;
pub const TREE: &str = "/sys/kernel/config";
pub const DEBUGFS: &str = "/sys/kernel/debug";

/// Checks that guests can boot on this host. Downloads their kernel if necessary.
pub fn can_boot() -> Result<(), Error> {
    let qemu = Command::new(QEMU).arg("-version").stdout(Stdio::null()).status();
    qemu.map_err(|error| format!("no {QEMU} (package qemu-system-x86): {error}"))?;
    crate::host_programs::busybox()?;
    kernel_download::directory(&default_series()).map(drop)
}

/// The error type of all test helpers.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// The configuration of a guest.
#[derive(Debug, Default)]
pub struct Builder {
    software: Software,
    files: Vec<(String, u32, Vec<u8>)>,
    disks: Vec<(PathBuf, String, String)>,
    setup: Vec<String>,
    arguments: Vec<String>,
    cold_boot: bool,
}

impl Builder {
    /// Sets the kernel series, such as [`DEFAULT_SERIES`] or [`NEWEST`], in place of [`default_series`].
    #[must_use]
    pub fn kernel(mut self, series: &str) -> Self {
        self.software.series = Some(series.to_owned());
        self
    }

    /// Adds a kernel module to load, along with its dependencies.
    #[must_use]
    pub fn module(mut self, name: &str) -> Self {
        self.software.modules.push(name.to_owned());
        self
    }

    /// Adds a file to the guest. `path` is relative to the guest's root directory.
    #[must_use]
    pub fn file(mut self, path: &str, mode: u32, content: Vec<u8>) -> Self {
        self.files.push((path.to_owned(), mode, content));
        self
    }

    /// Copies a program from the host to `bin/NAME` in the guest.
    #[must_use]
    pub fn program(mut self, program: &Program) -> Self {
        self.software.programs.push(program.clone());
        self
    }

    /// Attaches a raw image as the next virtio disk, starting at `/dev/vda`. QEMU uses direct I/O and no
    /// locking, because other nodes may share the image.
    #[must_use]
    pub fn disk(self, image: impl Into<PathBuf>) -> Self {
        self.disk_with(image, "", "")
    }

    /// Like [`Self::disk`], with extra properties for QEMU's `-drive` and `virtio-blk-pci`. Each property
    /// must begin with a comma.
    #[must_use]
    pub(crate) fn disk_with(mut self, image: impl Into<PathBuf>, drive: &str, device: &str) -> Self {
        self.disks.push((image.into(), drive.to_owned(), device.to_owned()));
        self
    }

    /// Adds a shell command that must succeed. It runs after the boot, when the modules are loaded and
    /// configfs is mounted.
    #[must_use]
    pub fn setup(mut self, command: &str) -> Self {
        self.setup.push(command.to_owned());
        self
    }

    #[must_use]
    pub fn argument(mut self, argument: &str) -> Self {
        self.arguments.push(argument.to_owned());
        self
    }

    /// Boots the kernel instead of restoring a snapshot. This is required if the guest uses a non-default
    /// QEMU machine type, a non-PCI device, or a device that needs a legacy interrupt.
    #[must_use]
    pub fn cold_boot(mut self) -> Self {
        self.cold_boot = true;
        self
    }

    /// Starts the guest and waits until its shell responds.
    pub fn boot(mut self, timeout: Duration) -> Result<Guest, Error> {
        // The extra files cannot be part of the snapshot, because each guest has different ones. Pass them as
        // a cpio archive on an additional disk.
        let archive = (!self.files.is_empty()).then(|| self.archive()).transpose()?;
        if let Some(archive) = &archive {
            let letter = char::from(b'a' + u8::try_from(self.disks.len())?);
            self.setup.insert(0, format!("cpio -idu < /dev/vd{letter}"));
            self.disks.push((archive.to_path_buf(), ",cache.direct=off".into(), String::new()));
        }
        self.software.modules.splice(0..0, ["virtio_pci".to_owned(), "virtio_blk".to_owned()]);

        let mut qemu = qemu();
        for (at, (disk, drive, device)) in self.disks.iter().enumerate() {
            let options = "format=raw,if=none,cache=none,file.locking=off";
            qemu.arg("-drive").arg(format!("file={},id=disk{at},{options}{drive}", disk.display()));
            qemu.arg("-device").arg(format!("virtio-blk-pci,drive=disk{at}{device}"));
        }
        qemu.args(&self.arguments);
        let mut guest = if self.cold_boot {
            self.software.boot(qemu, "", timeout)?
        } else {
            let state = snapshot::open(&self.software, timeout)?;
            qemu.args(["-incoming", &format!("exec:cat {}", path_of(&state))]);
            let mut guest = Guest::start(qemu, timeout)?;
            guest.run(&format!("date -s @{}", SystemTime::UNIX_EPOCH.elapsed()?.as_secs()), timeout)?;
            guest
        };
        for command in &self.setup {
            guest.run(command, timeout)?;
        }
        Ok(guest)
    }

    fn archive(&self) -> Result<tempfile::TempPath, Error> {
        let mut archive = Initramfs::default();
        for (path, mode, content) in &self.files {
            archive.file(path, *mode, content);
        }
        let mut file = tempfile::NamedTempFile::new()?;
        file.write_all(&archive.finish())?;
        Ok(file.into_temp_path())
    }
}

/// The kernel, modules and programs of a guest. Guests with the same software share a snapshot.
#[derive(Debug, Default)]
struct Software {
    series: Option<String>,
    modules: Vec<String>,
    programs: Vec<Program>,
}

impl Software {
    fn series(&self) -> String {
        self.series.clone().unwrap_or_else(default_series)
    }

    /// Boots the kernel. `environment` holds the environment variables for the guest's `init.sh`.
    fn boot(&self, mut qemu: Command, environment: &str, timeout: Duration) -> Result<Guest, Error> {
        let kernel = kernel_download::get(&self.series())?;
        let mut image = Initramfs::default();
        image.file("init", 0o755, INIT);
        image.file("bin/busybox", 0o755, &crate::host_programs::busybox()?);
        let mut order = String::new();
        for (name, content) in kernel.modules(self.modules.iter().map(String::as_str))? {
            image.file(&format!("modules/{name}.ko"), 0o644, &content);
            order.push_str(&format!("{name}\n"));
        }
        image.file("modules/order", 0o644, order.as_bytes());
        let mut libraries = BTreeSet::new();
        for program in &self.programs {
            program.add_to(&mut image)?;
            libraries.extend(program.libraries()?);
        }
        for library in libraries {
            image.file(library.trim_start_matches('/'), 0o755, &fs::read(&library)?);
        }
        let mut initrd = tempfile::tempfile()?;
        initrd.write_all(&image.finish())?;

        let kernel = kernel.bootable()?;
        qemu.args(["-kernel", &path_of(&kernel), "-initrd", &path_of(&initrd)]);
        qemu.args(["-append", &format!("{KERNEL_ARGUMENTS} {environment}")]);
        Guest::start(qemu, timeout)
    }
}

fn qemu() -> Command {
    let mut qemu = Command::new(QEMU);
    qemu.args(MACHINE_ARGUMENTS.split_whitespace());
    // Send the console to QEMU's standard error. That is a pipe, so the test receives each line immediately.
    // QEMU's own messages arrive on the same pipe.
    qemu.args(["-serial", "file:/proc/self/fd/2"]);
    qemu.args(["-chardev", "stdio,id=shell,signal=off", "-serial", "chardev:shell"]);
    crate::host_programs::set_death_signal(&mut qemu, Signal::KILL);
    qemu.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    qemu
}

/// A path by which other processes can open a file while this process has it open.
fn path_of(file: &File) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

#[derive(Debug)]
pub struct Guest {
    child: Child,
    shell: Shell,
    // The thread that spawned QEMU. It must stay alive, because its exit kills QEMU (`PR_SET_PDEATHSIG`).
    _thread: DedicatedThread,
}

impl Guest {
    /// Returns a builder for a guest that contains only busybox.
    pub fn builder() -> Builder {
        Builder::default()
    }

    fn start(mut qemu: Command, timeout: Duration) -> Result<Self, Error> {
        let thread = DedicatedThread::new()?;
        let mut child =
            thread.run(move || qemu.spawn())?.map_err(|error| format!("cannot start {QEMU}: {error}"))?;
        let shell = Shell::new(&mut child)?;
        let mut guest = Self { child, shell, _thread: thread };
        guest.shell.wait_ready(timeout)?;
        Ok(guest)
    }

    /// The process ID of QEMU.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Runs one shell command and returns its output lines. If the command times out or the guest exits, the
    /// error includes the tail of the console.
    pub fn run(&mut self, command: &str, timeout: Duration) -> Result<Vec<String>, Error> {
        self.shell.run(command, timeout)
    }

    /// The console output so far.
    pub fn console(&self) -> Vec<Line> {
        self.shell.console().so_far()
    }

    /// If QEMU has exited, reads the rest of the console and returns the exit status. A reboot of the guest
    /// makes QEMU exit with status 0.
    pub fn try_wait(&mut self) -> Result<Option<ExitStatus>, Error> {
        let status = self.child.try_wait()?;
        if status.is_some() {
            self.shell.console().wait_for_eof(DRAIN_TIMEOUT);
        }
        Ok(status)
    }

    /// Kills the guest, as in a power loss. Its console output remains available.
    pub fn kill(&mut self) {
        // Both calls fail only if QEMU has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        self.kill();
    }
}
