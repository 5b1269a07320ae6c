//! Starts QEMU from a kernel or a snapshot, monitors its console, and terminates it.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime};

use crossbeam_channel::{Receiver, Sender, unbounded};
use parking_lot::Mutex;
use rustix::io::{FdFlags, fcntl_setfd, retry_on_intr};
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};
use rustix::rand::{GetRandomFlags, getrandom};
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::which;

use super::host_guest_protocol::kind;
use super::host_requests::GuestConfig;
use super::initramfs::LIBRARY_PATH;
use super::{Agent, Error, Identity, Initramfs, Kernel, guest_modules};
use crate::guest::init::{ERROR_PREFIX, MODULES_DIR};

const QEMU: &str = "qemu-system-x86_64";
/// Enables all CPU features, because the programs of some distributions require x86-64-v2 or v3.
const CPU_MODEL: &str = "max";
/// Two of these parameters prevent failures:
/// - `no_timer_check`: on a busy host, an emulated timer is late and would fail the boot check.
/// - `oops=panic`: an oops kills one thread, and other threads would wait for it forever.
const KERNEL_PARAMETERS: &str =
    "console=ttyS0 panic=-1 oops=panic quiet no_timer_check mitigations=off cryptomgr.notests";
/// The number of disks for which [`VmConfig::options`] has PCI addresses.
const MAX_DISKS: usize = 48;
/// The modules that the guest's init process needs.
pub(super) const REQUIRED_MODULES: [&str; 6] =
    ["virtio_pci", "9p", "9pnet_virtio", "overlay", "virtio_console", "configfs"];
/// How long a VM may take to respond. An emulated boot takes 10 to 60 seconds, and longer on a busy host.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);

/// VM settings in addition to those in a [`VmConfig`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Hardware {
    /// The number of CPUs per VM.
    pub processors: u8,
    /// Additional parameters for the kernel command line.
    pub words: String,
    /// Whether the guest caches shared directories. If so, it reads a file once per command, and writes
    /// changes back when the command exits. The host and other guests therefore see changes with a delay.
    pub cache: bool,
    /// Additional QEMU arguments. In a lab, `%n` is replaced by the node number, which is 0 in the VM that
    /// boots for the snapshot.
    pub qemu: Vec<String>,
}

impl Default for Hardware {
    fn default() -> Self {
        Self { processors: 1, words: String::new(), cache: false, qemu: Vec::new() }
    }
}

/// The configuration of a VM and its clones.
#[derive(Debug)]
pub struct VmConfig {
    /// The kernel to boot.
    pub kernel: Kernel,
    /// Additional modules to load.
    pub modules: Vec<String>,
    /// The host directories that are shared read-write. All other changes stay in the guest's memory.
    pub folders: Vec<PathBuf>,
    /// The files and devices that appear as /dev/vda, /dev/vdb and so on, at most 48. All clones share them.
    pub disks: Vec<PathBuf>,
    /// Whether each VM has a network interface.
    pub network: bool,
    /// The memory of each VM in megabytes.
    pub memory: u32,
}

impl VmConfig {
    /// Creates a configuration that boots `kernel` and shares the current directory read-write.
    pub fn new(kernel: Kernel) -> Self {
        let folders = vec![std::env::current_dir().unwrap_or_else(|_| "/".into())];
        Self { kernel, modules: Vec::new(), folders, disks: Vec::new(), network: false, memory: 512 }
    }

    pub(super) fn initramfs(&self) -> Result<Vec<u8>, Error> {
        let mut image = Initramfs::default();
        image.add_current_exe()?;
        let net_driver = self.network.then_some("virtio_net");
        let disks = (!self.disks.is_empty()).then_some("virtio_blk");
        let wanted = REQUIRED_MODULES.into_iter().chain(net_driver).chain(disks);
        let wanted = wanted.chain(self.modules.iter().map(String::as_str));
        for (at, (name, content)) in self.kernel.modules(wanted)?.iter().enumerate() {
            image.file(&format!("{MODULES_DIR}/{at:03}-{name}.ko"), 0o644, content);
        }
        guest_modules::add(&mut image, &self.kernel)?;
        Ok(image.finish())
    }

    /// A clone must use the same options as its snapshot.
    fn options(&self, hardware: &Hardware, node: u8) -> Result<Vec<String>, Error> {
        let count = self.disks.len();
        if count > MAX_DISKS {
            return Err(Error::new(format!("too many disks ({count}): a VM can have at most {MAX_DISKS}")));
        }

        let base = "-nodefaults -no-user-config -no-reboot -display none -device virtio-serial-pci \
                     -device virtserialport,chardev=agent,name=agent";
        let mut options: Vec<_> = base.split_whitespace().map(str::to_owned).collect();
        options.extend(["-m".into(), format!("{}M", self.memory)]);
        options.extend(["-smp".into(), hardware.processors.to_string()]);

        // The host's root is exported three times over 9p: once read-only and twice writable. Two writable
        // exports are needed because the guest uses two cache modes, and can mount each export only once.
        for (tag, more) in [("host", ",readonly=on"), ("folders", ""), ("exclusive", "")] {
            let shared = format!("local,id={tag},path=/,security_model=none,multidevs=remap{more}");
            options.extend(["-fsdev".into(), shared]);
            options.extend(["-device".into(), format!("virtio-9p-pci,fsdev={tag},mount_tag={tag}")]);
        }

        for (at, disk) in self.disks.iter().enumerate() {
            // All VMs share the host's page cache, so a regular file can be cached. A block device is not
            // cached, because other hosts may use it too.
            let is_device = fs::metadata(disk).is_ok_and(|found| found.file_type().is_block_device());
            let cache = if is_device { "none" } else { "unsafe" };
            let path = escape_option_path(disk)?;
            let drive = format!("file={path},format=raw,if=none,id=disk{at},cache={cache},file.locking=off");
            options.extend(["-drive".into(), drive]);
            // The PCI bus has only 32 slots, so the disks after the 16th share the last four, eight in each.
            let address = at.checked_sub(16).map_or_else(String::new, |extra| {
                format!(",multifunction=on,addr={:x}.{}", 28 + extra / 8, extra % 8)
            });
            options.extend(["-device".into(), format!("virtio-blk-pci,drive=disk{at}{address}")]);
        }

        if self.network {
            options.extend(["-device".into(), "virtio-net-pci,netdev=link,romfile=".into()]);
        }
        options.extend(hardware.qemu.iter().map(|arg| arg.replace("%n", &node.to_string())));
        Ok(options)
    }
}

/// A literal comma in a QEMU option must be doubled.
fn escape_option_path(path: &Path) -> Result<String, Error> {
    let text = path
        .to_str()
        .ok_or_else(|| Error::new(format!("{}: the path is not valid UTF-8", escape_path(path))))?;
    Ok(text.replace(',', ",,"))
}

pub(super) fn timeout_error() -> Error {
    Error::new(format!("the VM did not respond within {RESPONSE_TIMEOUT:?}"))
}

/// A running VM. It is killed when this value is dropped or when this process exits for any reason.
#[derive(Debug)]
pub struct Machine {
    agent: Agent,
    /// The kinds of the control frames that the guest has sent.
    pub(super) control_frames: Receiver<u8>,
    pub(super) monitor: UnixStream,
    qemu: Mutex<Child>,
    console: Mutex<Console>,
    shared_dirs: Vec<OsString>,
    cache: bool,
    memory: u32,
}

pub(super) enum Origin<'a> {
    /// A kernel and its initramfs.
    Boot(&'a [File; 2]),
    /// A snapshot, and the number of the node that the clone becomes.
    Snapshot(&'a File, u8),
}

impl Machine {
    /// Starts QEMU without waiting for the boot. Returns the VM and the host's end of its network interface,
    /// if it has one.
    pub(super) fn start(
        config: &VmConfig,
        hardware: &Hardware,
        accelerator: &str,
        origin: &Origin<'_>,
        log: Option<File>,
    ) -> Result<(Self, Option<UnixDatagram>), Error> {
        let mut qemu = which::command(QEMU);
        let node = if let Origin::Snapshot(_, node) = origin { *node } else { 0 };
        qemu.args(["-accel", accelerator, "-cpu", CPU_MODEL]).args(config.options(hardware, node)?);

        // The descriptors for QEMU stay close-on-exec until after the fork, so that other children of this
        // process do not inherit them.
        let mut inherited = Vec::<OwnedFd>::new();
        let mut inherit = |file: OwnedFd| {
            inherited.push(file);
            inherited.last().map_or(0, |file| file.as_raw_fd())
        };

        match origin {
            Origin::Boot([kernel, initramfs]) => {
                for (option, file) in [("-kernel", kernel), ("-initrd", initramfs)] {
                    qemu.args([option, &format!("/proc/self/fd/{}", inherit(file.try_clone()?.into()))]);
                }
                qemu.args(["-append", &format!("{KERNEL_PARAMETERS} {LIBRARY_PATH} {}", hardware.words)]);
            }
            Origin::Snapshot(state, _) => {
                // QEMU runs `cat` to read the snapshot. `cat` does not inherit QEMU's descriptors, so it must
                // open the snapshot through this process's /proc directory.
                let state = format!("/proc/{}/fd/{}", std::process::id(), state.as_raw_fd());
                qemu.args(["-incoming", &format!("exec:cat {state}")]);
            }
        }

        let (ours, theirs) = UnixStream::pair()?;
        qemu.args(["-chardev", &format!("socket,id=agent,fd={}", inherit(theirs.into()))]);
        let (monitor, theirs) = UnixStream::pair()?;
        qemu.args(["-chardev", &format!("socket,id=monitor,fd={}", inherit(theirs.into()))]);
        qemu.args(["-mon", "chardev=monitor,mode=control"]);
        let mut link = None;
        if config.network {
            let (ours, theirs) = UnixDatagram::pair()?;
            ours.set_nonblocking(true)?;
            qemu.args(["-netdev", &format!("socket,id=link,fd={}", inherit(theirs.into()))]);
            link = Some(ours);
        }

        // Send the serial console to QEMU's standard error, a pipe that also carries QEMU's own messages.
        qemu.args(["-serial", "file:/proc/self/fd/2"]);
        // Put QEMU in its own process group, so that terminal signals such as Ctrl-C do not kill it. They are
        // meant for the command that runs in the guest.
        qemu.process_group(0).stdout(Stdio::null()).stderr(Stdio::piped());
        let prepare = move || {
            set_parent_process_death_signal(Some(Signal::KILL))?;
            inherited.iter().try_for_each(|file| Ok(fcntl_setfd(file, FdFlags::empty())?))
        };
        // SAFETY: between fork and exec, the closure makes only system calls.
        unsafe { qemu.pre_exec(prepare) };

        let (sender, control_frames) = unbounded();
        // A VM whose kernel halts after a panic is normally killed. With extra QEMU arguments it is left
        // running, because the user may want to inspect the kernel with a debugger.
        let halted = hardware.qemu.is_empty().then(|| sender.clone());
        let (qemu, console) = spawn(qemu, log, halted)?;
        // The send fails once the receiver has been dropped.
        let agent = Agent::new(ours.into(), move |frame| {
            let _ = sender.send(frame);
        })?;

        let machine = Self {
            agent,
            control_frames,
            monitor,
            qemu: Mutex::new(qemu),
            console: Mutex::new(console),
            shared_dirs: config.folders.iter().map(Into::into).collect(),
            cache: hardware.cache,
            memory: config.memory,
        };
        Ok((machine, link))
    }

    /// Sends the guest its identity and waits until it is ready for commands.
    ///
    /// # Errors
    /// The VM has exited. The error contains its last message.
    pub fn begin(&self, identity: &Identity) -> Result<(), Error> {
        let mut seed = [0; 32];
        getrandom(&mut seed, GetRandomFlags::empty()).map_err(io::Error::from)?;
        let mut identity_sent = false;
        self.agent.expose_sockets(identity.sockets.clone());

        loop {
            match self.control_frames.recv_timeout(RESPONSE_TIMEOUT) {
                Ok(kind::BOOTED) if !identity_sent => {
                    identity_sent = true;
                    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
                    let identity = identity.clone();
                    let shared_dirs = self.shared_dirs.clone();
                    let config = GuestConfig { identity, shared_dirs, cache: self.cache, now, seed };
                    let config = serde_json::to_vec(&config).map_err(io::Error::from)?;
                    // This fails only if the VM has exited, which the next iteration detects.
                    let _ = self.agent.send_control(kind::IDENTITY, &config);
                }
                Ok(kind::READY) => return Ok(()),
                Ok(kind::HALTED) => return Err(self.lost()),
                Ok(_) => {}
                Err(error) if error.is_timeout() => return Err(timeout_error()),
                Err(_) => return Err(self.lost()),
            }
        }
    }

    /// Returns the client that runs commands in the VM.
    pub fn agent(&self) -> &Agent {
        &self.agent
    }

    /// Returns the PID of the QEMU process.
    pub fn pid(&self) -> u32 {
        self.qemu.lock().id()
    }

    /// Sends a signal to QEMU, to pause or resume the VM or to kill it as in a power loss.
    pub fn signal(&self, signal: Signal) {
        let mut qemu = self.qemu.lock();
        // The PID cannot be reused until the process has been reaped.
        if let Ok(None) = qemu.try_wait() {
            let _ = kill_process(Pid::from_child(&qemu), signal);
        }
    }

    /// Waits for QEMU to exit, and returns the last output of the kernel and of QEMU. See also
    /// [`lost`](Self::lost).
    pub fn console(&self) -> String {
        self.console.lock().text()
    }

    /// Waits for QEMU to exit, and returns the first panic or oops of the guest kernel, if any.
    pub fn crash(&self) -> Option<String> {
        find_crash(&self.console())
    }

    /// Returns an error that explains why the VM has exited. Kills the VM first if it is still running.
    pub fn lost(&self) -> Error {
        let _ = self.qemu.lock().kill();
        let console = self.console();
        if let Some(crash) = find_crash(&console) {
            return Error::of_crash(format!("the VM exited: {crash}"), &console);
        }
        Error::new(if console.contains("Cannot allocate memory") {
            format!("not enough memory on the host: the VM needs {} MB", self.memory)
        } else if let Some((_, message)) = console.lines().find_map(|line| line.split_once(ERROR_PREFIX)) {
            format!("the VM exited: {message}")
        } else {
            let last = console.lines().rfind(|line| !line.trim().is_empty());
            format!("the VM exited: {}", last.unwrap_or("no console output").trim())
        })
    }
}

/// The patterns that mark the first line of a kernel oops.
const OOPS_PATTERNS: [&str; 5] =
    ["kernel BUG at", "BUG: ", "general protection fault", "Oops: ", "Unable to handle"];

/// Finds the first kernel crash in the console output. Returns its first line and the function that crashed.
fn find_crash(console: &str) -> Option<String> {
    let lines: Vec<_> = console.lines().collect();
    let find = |line: &str, pattern: &str| line.find(pattern).map(|at| line[at..].trim().to_owned());
    // Look for an oops as well as a panic, because an oops causes a panic only with panic_on_oops. The header
    // of an oops has a counter, as in "Oops: 0002 [#1] SMP".
    let oops = |line: &str| line.contains(" [#1]").then(|| without_timestamp(line).to_owned());
    let (end, fatal) = lines
        .iter()
        .enumerate()
        .find_map(|(at, line)| Some((at, find(line, "Kernel panic - ").or_else(|| oops(line))?)))?;

    // Look for the cause only in the `MAX_OOPS_LINES` lines before the panic. Only a register dump and a
    // stack trace come between the two. An earlier message is from a problem that the kernel survived.
    let first = end.saturating_sub(MAX_OOPS_LINES);
    let cause = (first..=end)
        .find_map(|at| Some((at, OOPS_PATTERNS.iter().find_map(|pattern| find(lines[at], pattern))?)));
    let (at, cause, trace_end) = match (cause, oops(lines[end])) {
        (None, None) => return Some(fatal),
        (Some((at, cause)), None) => (at, cause, end),
        (cause, Some(header)) => {
            let (at, cause) = cause.unwrap_or((end, header));
            (at, cause, lines.len().min(end + MAX_OOPS_LINES))
        }
    };

    let function =
        lines[at..trace_end].iter().find_map(|line| Some(line.split_once("RIP: ")?.1.split_once(':')?.1));
    Some(function.map_or_else(|| cause.clone(), |function| format!("{cause} in {}", function.trim())))
}

fn without_timestamp(line: &str) -> &str {
    line.strip_prefix('[').and_then(|rest| rest.split_once("] ")).map_or(line, |(_, rest)| rest).trim()
}

const MAX_OOPS_LINES: usize = 120;

impl Drop for Machine {
    fn drop(&mut self) {
        let mut qemu = self.qemu.lock();
        // Both calls fail only if the process has already exited.
        let _ = qemu.kill();
        let _ = qemu.wait();
    }
}

#[derive(Debug)]
struct Console {
    output: Arc<Mutex<ConsoleBuffer>>,
    reader: Option<JoinHandle<()>>,
}

impl Console {
    /// Waits for QEMU to exit and returns the retained output.
    fn text(&mut self) -> String {
        if let Some(Err(panic)) = self.reader.take().map(JoinHandle::join) {
            std::panic::resume_unwind(panic);
        }
        String::from_utf8_lossy(&self.output.lock().bytes).into_owned()
    }
}

const CONSOLE_TAIL_BYTES: usize = 64 << 10;

/// A bounded buffer of console output. It keeps the most recent output and also the first crash report,
/// because a kernel can print any amount of text after an oops.
#[derive(Debug, Default)]
struct ConsoleBuffer {
    bytes: Vec<u8>,
    /// The length of the prefix that is never discarded.
    pinned: usize,
}

impl ConsoleBuffer {
    fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend(bytes);
        if self.bytes.len() < self.pinned + 2 * CONSOLE_TAIL_BYTES {
            return;
        }
        if self.pinned == 0 && find_crash(&String::from_utf8_lossy(&self.bytes)).is_some() {
            self.pinned = self.bytes.len();
        } else {
            self.bytes.drain(self.pinned..self.bytes.len() - CONSOLE_TAIL_BYTES);
        }
    }

    /// Whether a panic's final message ends within the last `count` bytes. The kernel prints that message
    /// when it halts or starts waiting to reboot.
    fn has_halted(&self, count: usize) -> bool {
        ["---[ end Kernel panic", "Rebooting in "].iter().any(|message| {
            let start = self.bytes.len().saturating_sub(count + message.len() - 1);
            memchr::memmem::find(&self.bytes[start..], message.as_bytes()).is_some()
        })
    }
}

/// Starts QEMU from a thread that lives as long as QEMU does, because `PR_SET_PDEATHSIG` kills QEMU when the
/// spawning thread exits.
fn spawn(
    mut qemu: Command,
    mut log: Option<File>,
    mut halted: Option<Sender<u8>>,
) -> Result<(Child, Console), Error> {
    let output = Arc::new(Mutex::new(ConsoleBuffer::default()));
    let buffer = output.clone();
    let (sender, started) = channel();

    let read = move || {
        let mut child = qemu.spawn();
        let console = child.as_mut().ok().and_then(|child| child.stderr.take());
        // The `Command` holds a copy of the guest's end of the serial port. Drop it, so that the host's end
        // gets EOF when QEMU exits.
        drop(qemu);
        // Cannot fail, because the caller of `spawn` is waiting for the message.
        let _ = sender.send(child);

        let Some(console) = console else { return };
        let mut part = [0; 4096];
        while let Ok(count @ 1..) = retry_on_intr(|| rustix::io::read(&console, &mut part)) {
            if let Some(log) = &mut log {
                // If this fails, the VM continues without its log.
                let _ = log.write_all(&part[..count]);
            }

            let mut buffer = buffer.lock();
            buffer.push(&part[..count]);
            if buffer.has_halted(count) {
                if let Some(halted) = halted.take() {
                    // This fails only if the machine has been dropped.
                    let _ = halted.send(kind::HALTED);
                }
            }
        }
    };

    let reader = Some(thread::Builder::new().name("console".into()).spawn(read)?);
    let child = started.recv().map_err(|_| Error::new("cannot start QEMU"))?;
    let child = child.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            Error::new(format!("{QEMU} not found; install it (on Debian: apt-get install qemu-system-x86)"))
        }
        _ => Error::new(format!("{QEMU}: {error}")),
    })?;
    Ok((child, Console { output, reader }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crash_summary_has_the_cause_and_the_function() {
        let rip_line = "[    9.1] RIP: 0010:o2hb_write+0x10/0x20 [ocfs2_nodemanager]\r\n";
        let panic = "[    9.2] Kernel panic - not syncing: Fatal exception\r\n";
        let trace =
            |first: &str| format!("booted\r\n[    9.0] {first}\r\n{rip_line}RIP: 0033:0x7f\r\n{panic}");
        for first in [
            "kernel BUG at fs/ocfs2/cluster/heartbeat.c:10!",
            "BUG: kernel NULL pointer dereference, address: 0000000000000008",
            "general protection fault, probably for non-canonical address 0xdead: 0000 [#1] PREEMPT SMP",
        ] {
            let summary = find_crash(&trace(first));
            assert_eq!(summary, Some(format!("{first} in o2hb_write+0x10/0x20 [ocfs2_nodemanager]")));
        }

        assert_eq!(find_crash(panic).as_deref(), Some("Kernel panic - not syncing: Fatal exception"));
        let old = format!("BUG: scheduling while atomic\n{}{panic}", "other\n".repeat(MAX_OOPS_LINES));
        assert_eq!(find_crash(&old).as_deref(), Some("Kernel panic - not syncing: Fatal exception"));
        assert_eq!(find_crash("BUG: scheduling while atomic\nlogin:"), None);
    }

    #[test]
    fn an_oops_is_a_crash_without_a_panic_but_a_warning_is_not() {
        let rip_line = "[ 9.1] RIP: 0010:ocfs2_put_super+0x1/0x2 [ocfs2]\r\n";
        for (output, cause) in [
            ("kernel BUG at super.c:1!\r\n[ 9.0] invalid opcode: 0000 [#1] SMP", "kernel BUG at super.c:1!"),
            ("divide error: 0000 [#1] SMP", "divide error: 0000 [#1] SMP"),
            ("Oops: stack segment: 0000 [#1] SMP", "Oops: stack segment: 0000 [#1] SMP"),
        ] {
            let mut buffer = ConsoleBuffer::default();
            buffer.push(format!("[ 9.0] {output}\r\n{rip_line}").as_bytes());
            for _ in 0..100 {
                buffer.push(&[b'x'; 4096]);
            }

            assert!(buffer.bytes.len() < 5 * CONSOLE_TAIL_BYTES, "{} bytes", buffer.bytes.len());
            let found = find_crash(&String::from_utf8_lossy(&buffer.bytes));
            assert_eq!(found, Some(format!("{cause} in ocfs2_put_super+0x1/0x2 [ocfs2]")));
        }

        let warning = format!("WARNING: CPU: 0 PID: 1 at a.c:1\nCPU: 0 Not tainted 6.1.0 #1\n{rip_line}");
        assert_eq!(find_crash(&warning), None);
    }
}
