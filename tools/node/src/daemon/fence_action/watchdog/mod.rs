//! The `watchdog` fence action, which stops pinging a watchdog device so that the device reboots the host.
//! Unlike the other actions, this one also works if the process is killed, stopped or hung.
//!
//! One thread periodically checks that the heartbeat writes succeed (see `ping_policy`). The check takes the
//! monitor's lock, and the thread has the same priority as the heartbeat threads. A stuck monitor or an
//! overloaded host therefore stops the pings too.
//!
//! Each node needs its own device, because the kernel lets a watchdog be opened only once.

mod device;
mod driver_checks;
mod ping_policy;
mod timeout_probing;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use parking_lot::Mutex;
use uo2cb_core::Engine;
use uo2cb_sys::hang_detection::try_run_with_timeout;

use self::device::Device;
use self::ping_policy::{INITIAL_WRITE_TIMEOUT, POLL_INTERVAL, RebootRange, Step};
use crate::daemon::fence::exit::{FenceHook, block_if_fencing, register, self_fence};
use crate::daemon::log::Log;
use crate::daemon::monitor::Monitor;
use crate::daemon::threads::{self, ThreadKind};
use crate::error::Error;

const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the thread waits for the monitor's lock before it checks again whether the node is fenced.
const MONITOR_LOCK_TIMEOUT: Duration = Duration::from_millis(50);
/// How long a fence waits until the thread has set the device to its shortest timeout.
const EXPIRE_ACK_TIMEOUT: Duration = Duration::from_millis(150);

/// How the other nodes see a stop without a fence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StopKind {
    /// They see a clean departure. The watchdog is disarmed.
    Clean,
    /// They see a failure. An armed watchdog stays armed and reboots the host.
    Unclean,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Command {
    /// The node is self-fencing.
    Expire,
    CleanStop,
    /// The node has stopped, but the other nodes will see a failure.
    UncleanStop,
}

#[derive(Debug)]
pub(crate) struct Watchdog {
    fenced: Arc<AtomicBool>,
    commands: Sender<Command>,
    expire_ack: Receiver<()>,
    /// The thread's state, held here until the thread is started.
    unstarted: Mutex<Option<WatchdogThread>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Watchdog {
    /// Opens the device without arming it. Fails if the device is missing, is in use, or cannot be relied on
    /// to reboot the host in time.
    pub(crate) fn prepare(path: &Path, log: &Log) -> Result<Arc<Self>, Error> {
        let failed = |why: String| Error::Watchdog(path.to_owned(), why);
        let owned = path.to_owned();
        let device = try_run_with_timeout(OPEN_TIMEOUT, move || Device::open(&owned, INITIAL_WRITE_TIMEOUT))
            .map_err(|error| failed(error.to_string()))?
            .unwrap_or_else(|| Err("the watchdog is not responding".into()))
            .map_err(failed)?;

        let (commands, command_receiver) = bounded(4);
        let (ack_sender, expire_ack) = bounded(1);
        let fenced = Arc::new(AtomicBool::new(false));
        let state = WatchdogThread {
            device,
            log: log.clone(),
            commands: command_receiver,
            ack_sender,
            fenced: Arc::clone(&fenced),
            warned: false,
        };
        let unstarted = Mutex::new(Some(state));

        let watchdog = Arc::new(Self { fenced, commands, expire_ack, unstarted, thread: Mutex::new(None) });
        register(&watchdog);
        Ok(watchdog)
    }

    pub(crate) fn start(&self, monitor: &Arc<Monitor>) -> Result<(), Error> {
        let Some(state) = self.unstarted.lock().take() else { return Ok(()) };
        let monitor = Arc::downgrade(monitor);
        let next_step = move |range| {
            let monitor = monitor.upgrade()?;
            let (beats, is_linked) = monitor
                .read_within(MONITOR_LOCK_TIMEOUT, |engine| (engine.heartbeat_state(), is_linked(engine)))?;
            let step = if is_linked { ping_policy::step_while_linked } else { ping_policy::step };
            Some(step(beats, monitor.now(), range))
        };
        let thread = threads::spawn("watchdog", ThreadKind::Monitor, move || state.run(next_step));
        *self.thread.lock() = Some(thread.map_err(Error::System)?);
        Ok(())
    }

    /// Disarms and closes the device after the node has stopped without a fence.
    ///
    /// After an unclean stop, the device stays armed and reboots the host. The reboot discards writes that
    /// are stuck on a hung disk. Those writes must not complete after the other nodes have declared this node
    /// dead.
    pub(crate) fn close(&self, stop: StopKind) {
        let command = match stop {
            StopKind::Clean => Command::CleanStop,
            StopKind::Unclean => Command::UncleanStop,
        };
        let _ = self.commands.try_send(command);

        if let Some(thread) = self.thread.lock().take() {
            let _ = thread.join();
        }
        // If the thread was never started, `unstarted` still owns the device. Drop it to close the device.
        self.unstarted.lock().take();
    }
}

/// Whether the local node is linked in a region with the user heartbeat.
fn is_linked(engine: &Engine) -> bool {
    engine.local_node().up && engine.status_without_regions().method == Some("user")
}

impl FenceHook for Watchdog {
    fn cut_off(&self) {
        self.fenced.store(true, Ordering::SeqCst);
        let _ = self.commands.try_send(Command::Expire);
    }

    fn clean_up(&self) {
        let _ = self.expire_ack.recv_timeout(EXPIRE_ACK_TIMEOUT);
    }
}

#[derive(Debug)]
struct WatchdogThread {
    device: Device,
    log: Log,
    commands: Receiver<Command>,
    ack_sender: Sender<()>,
    fenced: Arc<AtomicBool>,
    warned: bool,
}

impl WatchdogThread {
    /// Main function of the watchdog thread. `next_step` returns `None` if the monitor is unavailable.
    fn run(mut self, next_step: impl Fn(RebootRange) -> Option<Step>) {
        loop {
            match self.commands.recv_timeout(POLL_INTERVAL) {
                Err(RecvTimeoutError::Timeout) => {}
                Ok(Command::Expire) => {
                    self.device.expire_soon();
                    let _ = self.ack_sender.try_send(());
                    // Block until the fence exits the process. Returning would drop the device and disarm it.
                    block_if_fencing();
                }
                Ok(Command::UncleanStop) if self.device.armed() => {
                    self.warn_once(
                        "left armed after an unclean stop; the host will reboot, and peers will see a \
                         node failure",
                    );
                    // Dropping the device would disarm it.
                    return std::mem::forget(self);
                }
                Ok(Command::CleanStop | Command::UncleanStop) | Err(RecvTimeoutError::Disconnected) => {
                    if let Err(errno) = self.device.disarm() {
                        self.warn_once(&format!("cannot be disarmed ({errno}); the host will reboot"));
                    }
                    return;
                }
            }

            if let Some(step) = next_step(self.device.range()) {
                self.act(step);
            }
        }
    }

    fn act(&mut self, step: Step) {
        // After a fence, the device must be neither pinged nor disarmed.
        if self.fenced.load(Ordering::SeqCst) {
            return;
        }

        match step {
            Step::Disarm if self.device.armed() => match self.device.disarm() {
                Ok(()) => self.log_info("disarmed: this node is up in no region"),
                Err(errno) => {
                    self.warn_once(&format!(
                        "cannot be disarmed ({errno}); it will be pinged for as long as this node runs"
                    ));
                    let _ = self.device.keep_alive();
                }
            },
            Step::Disarm | Step::StopPinging => {}
            Step::Ping(time) => self.ping(time),
            Step::FenceNow => self.fence_now(&format!(
                "heartbeat is overdue; fencing before the write timeout because the watchdog needs up \
                 to {} s to reboot the host",
                self.device.range().shortest.as_secs_f64()
            )),
            Step::Unsuitable(write_timeout) => {
                self.fence_now(&self.device.range().unsuitable_reason(write_timeout).unwrap_or_default());
            }
        }
    }

    fn fence_now(&self, why: &str) -> ! {
        self.device.expire_soon();
        // Send the acknowledgement before fencing. The fence waits for it in `clean_up`, and only this thread
        // can send it.
        let _ = self.ack_sender.try_send(());
        // Avoid `escape_path`, because it allocates, and an allocation could block before the fence deadline
        // is armed.
        self_fence(format_args!("fenced: {}: {why}", self.device.path.display()))
    }

    fn ping(&mut self, time: Duration) {
        let was_armed = self.device.armed();
        match self.device.ping(time) {
            Ok(reboot_after) => {
                self.warned = false;
                if was_armed {
                    return;
                }
                if let Some(reboot_after) = reboot_after {
                    let reboot_after = reboot_after.as_secs_f64();
                    self.log_info(&format!("armed: reboots the host {reboot_after} s after the last ping"));
                }
            }
            Err(errno) if !was_armed => self.fence_now(&format!("cannot arm the watchdog: {errno}")),
            Err(errno) => self.warn_once(&format!("ping failed: {errno}")),
        }
    }

    fn log_info(&self, message: &str) {
        self.log.info(&format!("{}: {message}", self.device.name()));
    }

    fn warn_once(&mut self, message: &str) {
        if !std::mem::replace(&mut self.warned, true) {
            self.log.warn(&format!("{}: {message}", self.device.name()));
        }
    }
}
