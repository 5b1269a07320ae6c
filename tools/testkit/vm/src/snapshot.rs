//! Boots a VM and snapshots it before it has an identity, so that several clones can share one boot.

use std::fs::File;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use crossbeam_channel::{Receiver, Select};

use super::host_guest_protocol::kind;
use super::kernel::memfd_with;
use super::qemu::{Origin, RESPONSE_TIMEOUT, timeout_error};
use super::qmp::Monitor;
use super::{Error, Hardware, Identity, Machine, VmConfig};

const EMULATED: &str = "tcg";
const KVM: &str = "kvm";
/// How much longer to wait for the KVM guest after the emulated guest has exited. Working KVM is much faster
/// than emulation, so a KVM guest that has not booted by then is assumed to hang.
const SHORT_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// Replaces `SHORT_GRACE_PERIOD` if QEMU refused to start the emulated guest. QEMU refuses immediately, so
/// the KVM guest has only just begun to boot.
const KVM_GRACE_PERIOD: Duration = Duration::from_secs(60);
/// How long the KVM probe guest runs alone, before an emulated guest is started too. If KVM works, the probe
/// normally boots within this time, and no emulated guest starts. Without this delay, the user's debugger
/// could attach to an emulated guest that is about to be discarded.
const PROBE_HEAD_START: Duration = Duration::from_secs(3);

/// A VM that has booted but has no identity yet.
#[derive(Debug)]
pub struct Booted {
    machine: Machine,
    config: VmConfig,
    hardware: Hardware,
    accelerator: &'static str,
}

impl Booted {
    /// Boots a VM with KVM if that works, and with emulation otherwise.
    ///
    /// # Errors
    /// QEMU is not installed, the kernel lacks a module, or the VM exited. In the last case, the error
    /// contains the VM's last message.
    pub fn with(config: VmConfig, hardware: Hardware) -> Result<Self, Error> {
        let (machine, accelerator) = boot(&config, &hardware)?;
        Ok(Self { machine, config, hardware, accelerator })
    }

    /// Assigns an identity to the VM and lets it continue.
    ///
    /// # Errors
    /// The VM has exited.
    pub fn begin(self, identity: &Identity) -> Result<Machine, Error> {
        self.machine.begin(identity)?;
        Ok(self.machine)
    }

    /// Saves the VM's state in memory and terminates the VM.
    ///
    /// # Errors
    /// QEMU cannot save the state.
    pub fn freeze(self) -> Result<Snapshot, Error> {
        let mut state = memfd_with(&[])?;
        let saved = Monitor::new(&self.machine.monitor, RESPONSE_TIMEOUT)
            .and_then(|mut monitor| monitor.save(&mut state));
        saved.map_err(|error| Error::new(format!("cannot snapshot the VM: {error}")))?;
        Ok(Snapshot { state, config: self.config, hardware: self.hardware, accelerator: self.accelerator })
    }
}

/// A booting guest and its accelerator.
type Guest = (Machine, &'static str);

fn boot(config: &VmConfig, hardware: &Hardware) -> Result<Guest, Error> {
    let files = [config.kernel.bootable()?, memfd_with(&config.initramfs()?)?];
    let start = |accelerator, hardware: &Hardware| {
        let (machine, _) = Machine::start(config, hardware, accelerator, &Origin::Boot(&files), None)?;
        Ok::<_, Error>((machine, accelerator))
    };
    let boot_with = |accelerator| race(vec![start(accelerator, hardware)?]);

    if File::options().read(true).write(true).open("/dev/kvm").is_err() {
        return boot_with(EMULATED);
    }

    // On some hosts, /dev/kvm can be opened but KVM hangs. So start an emulated guest too, and use whichever
    // guest boots first.
    if hardware.qemu.is_empty() {
        return race(vec![start(KVM, hardware)?, start(EMULATED, hardware)?]);
    }

    // The user's QEMU arguments may claim a port or lock a file, so only one guest at a time can use them.
    // KVM is therefore tested with a separate guest that is started without these arguments.
    let probe = start(KVM, &Hardware { qemu: Vec::new(), ..hardware.clone() })?;
    if probe.0.control_frames.recv_timeout(PROBE_HEAD_START) == Ok(kind::BOOTED) {
        drop(probe);
    } else if let guest @ (_, EMULATED) = race(vec![probe, start(EMULATED, hardware)?])? {
        return Ok(guest);
    }

    // Some arguments, such as -icount, work only with emulation.
    boot_with(KVM)
        .or_else(|error| if mentions_accelerator(&error) { boot_with(EMULATED) } else { Err(error) })
}

/// Returns the first guest that boots, and kills the others.
fn race(mut guests: Vec<Guest>) -> Result<Guest, Error> {
    let frames =
        guests.iter().map(|(machine, accelerator)| (&machine.control_frames, *accelerator)).collect();
    let grace_period = |index: usize| {
        if mentions_accelerator(&guests[index].0.lost()) { KVM_GRACE_PERIOD } else { SHORT_GRACE_PERIOD }
    };
    match first_to_boot(frames, grace_period) {
        BootResult::Booted(index) => Ok(guests.swap_remove(index)),
        BootResult::Exited(index) => Err(guests[index].0.lost()),
        BootResult::TimedOut => Err(timeout_error()),
    }
}

/// Whether QEMU's error message suggests that the other accelerator may work.
fn mentions_accelerator(error: &Error) -> bool {
    let message = error.to_string().to_lowercase();
    error.crash_console().is_none()
        && [KVM, EMULATED, "accel", "hardware virt"].iter().any(|name| message.contains(name))
}

/// The result of booting several guests concurrently. The index identifies the guest that booted first or, if
/// none booted, the guest that exited last.
#[derive(Debug, PartialEq, Eq)]
enum BootResult {
    Booted(usize),
    Exited(usize),
    TimedOut,
}

/// Waits until one of the guests has booted. Each guest is given as its channel of control frames and its
/// accelerator. The channel closes when the guest exits.
///
/// If the emulated guest exits, `kvm_grace_period` is called with that guest's index. It returns how much
/// longer to wait for the KVM guest.
fn first_to_boot(
    guests: Vec<(&Receiver<u8>, &str)>,
    kvm_grace_period: impl Fn(usize) -> Duration,
) -> BootResult {
    let mut running = Select::new();
    for (frames, _) in &guests {
        running.recv(frames);
    }

    let mut timeout = RESPONSE_TIMEOUT;
    let mut result = BootResult::TimedOut;
    for _ in &guests {
        let operation = match running.select_timeout(timeout) {
            Ok(operation) => operation,
            Err(_) if timeout == RESPONSE_TIMEOUT => return BootResult::TimedOut,
            Err(_) => break,
        };
        let index = operation.index();
        let (frames, accelerator) = guests[index];
        if operation.recv(frames).is_ok_and(|frame| frame != kind::HALTED) {
            return BootResult::Booted(index);
        }

        running.remove(index);
        result = BootResult::Exited(index);
        if accelerator == EMULATED {
            timeout = kvm_grace_period(index);
        }
    }
    result
}

/// A snapshot of a booted VM, from which clones are started.
#[derive(Debug)]
pub struct Snapshot {
    state: File,
    config: VmConfig,
    hardware: Hardware,
    accelerator: &'static str,
}

impl Snapshot {
    /// Returns whether the CPU is emulated. A busy host can stall an emulated guest for many seconds.
    pub fn is_emulated(&self) -> bool {
        self.accelerator == EMULATED
    }

    /// Starts a clone. The caller must then call [`begin`](Machine::begin) on it. If the clone has a network
    /// interface, the host's end of it is returned too. Kernel output is copied to `console`. `%n` in the
    /// additional QEMU arguments is replaced with the lab node number `node`.
    ///
    /// # Errors
    /// The same as for `copy`.
    pub fn copy_for(
        &self,
        node: u8,
        console: Option<File>,
    ) -> Result<(Machine, Option<UnixDatagram>), Error> {
        let origin = Origin::Snapshot(&self.state, node);
        Machine::start(&self.config, &self.hardware, self.accelerator, &origin, console)
    }
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Instant;

    use crossbeam_channel::unbounded;

    use super::*;

    #[test]
    fn a_failed_boot_is_reported_although_kvm_hangs() {
        let (_hangs, kvm) = unbounded();
        let emulated = unbounded().1;

        let begin = Instant::now();
        let result = first_to_boot(vec![(&kvm, "kvm"), (&emulated, EMULATED)], |_| Duration::from_millis(10));
        assert_eq!(result, BootResult::Exited(1));
        assert!(begin.elapsed() < RESPONSE_TIMEOUT);
    }

    #[test]
    fn only_errors_about_the_accelerator_justify_waiting_for_the_other_guest() {
        assert!(mentions_accelerator(&Error::new("CPU model 'host' requires KVM")));
        assert!(!mentions_accelerator(&Error::new("-x: invalid option")));
        assert!(!mentions_accelerator(&Error::of_crash("Oops in kvm_init".into(), "")));
    }

    #[test]
    fn either_guest_may_boot_after_the_other_has_exited() {
        for (exits, boots, grace_period) in
            [("kvm", EMULATED, Duration::ZERO), (EMULATED, "kvm", KVM_GRACE_PERIOD)]
        {
            let exited = unbounded().1;
            let (sender, frames) = unbounded();
            thread::spawn(move || {
                thread::sleep(Duration::from_millis(50));
                sender.send(0)
            });

            let result = first_to_boot(vec![(&exited, exits), (&frames, boots)], |_| grace_period);
            assert_eq!(result, BootResult::Booted(1));
        }
    }
}
