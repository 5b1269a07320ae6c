//! Runs one command per node in parallel, and represents them all to the caller: merges their output, forwards
//! signals to them, and combines their exit statuses.

use std::io::{self, Read, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, unbounded};
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};
use uo2cb_process::signals::reraise_signal;
use uo2cb_process::{signals, spawn};
use uo2cb_sandbox::forwarded_signals;
use uo2cb_sys::error::CommandError;

use crate::LabDir;
use crate::output_log::LoggedOutput;
use crate::prefixed_output::copy_with_prefix;

/// The exit status if `lab run` itself fails, as with env(1).
const WRAPPER_FAILED: i32 = 125;
/// After a signal, how long the output may stay open once all commands have exited. A background process can
/// keep it open forever.
const OUTPUT_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// What happens to the output of the commands.
pub struct OutputOptions {
    /// Whether each line is prefixed with its node's name.
    pub prefix: bool,
    /// The lab whose node logs get a copy.
    pub log: Option<LabDir>,
}

enum Event {
    ChildExited,
    /// This process has received a signal. If the terminal sent it, the commands have received it too.
    Signal {
        number: libc::c_int,
        from_terminal: bool,
    },
    /// One output stream of the command on this node has ended.
    OutputEnded(u8, io::Result<()>),
}

struct Running {
    node: u8,
    child: Child,
    status: Option<ExitStatus>,
    open_streams: usize,
    write_error: Option<io::Error>,
}

/// Runs the commands until all have exited, and returns the first nonzero exit status, or 0. If that command
/// died of a signal that this process received, this process dies of it too.
///
/// Must be called before other threads exist, because each thread has its own signal mask.
pub fn run_all(commands: Vec<(u8, Command)>, output: &OutputOptions) -> Result<i32, CommandError> {
    let (sender, events) = unbounded();
    let original_mask = receive_signals(sender.clone())?;

    let mut all = Vec::new();
    for (node, command) in commands {
        all.push(start(node, command, output, original_mask, &sender)?);
    }
    let last_signal = wait_for_all(&mut all, &events);

    let mut first_failure = None;
    for running in &all {
        let mut status = running.status.unwrap_or_default();
        if status.success() {
            if let Some(error) = &running.write_error {
                CommandError::new(format!("n{}: cannot write the command's output: {error}", running.node))
                    .report();
                status = ExitStatus::from_raw(WRAPPER_FAILED << 8);
            }
        }
        if !status.success() {
            first_failure.get_or_insert(status);
        }
    }

    let status = first_failure.unwrap_or_default();
    match status.signal() {
        Some(signal) if Some(signal) == last_signal => reraise_signal(signal),
        Some(signal) => Ok(128 + signal),
        None => Ok(status.code().unwrap_or(WRAPPER_FAILED)),
    }
}

/// Blocks the signals of interest, and starts a thread that turns them into events. Returns the previous signal
/// mask.
fn receive_signals(events: Sender<Event>) -> Result<libc::sigset_t, CommandError> {
    let blocked = signals::set(forwarded_signals().chain([libc::SIGCHLD]));
    let mut original = signals::set([]);
    // SAFETY: both sets are local variables.
    unsafe { libc::pthread_sigmask(libc::SIG_BLOCK, &blocked, &mut original) };

    spawn("signals", move || {
        loop {
            // SAFETY: an all-zero `siginfo_t` is valid, and both pointers refer to variables of this thread.
            let (number, code) = unsafe {
                let mut info: libc::siginfo_t = std::mem::zeroed();
                (libc::sigwaitinfo(&blocked, &mut info), info.si_code)
            };
            let from_terminal = code == libc::SI_KERNEL && matches!(number, libc::SIGINT | libc::SIGQUIT);
            let _ = match number {
                -1 => continue,
                libc::SIGCHLD => events.send(Event::ChildExited),
                _ => events.send(Event::Signal { number, from_terminal }),
            };
        }
    })?;
    Ok(original)
}

fn start(
    node: u8,
    mut command: Command,
    options: &OutputOptions,
    signal_mask: libc::sigset_t,
    events: &Sender<Event>,
) -> Result<Running, CommandError> {
    let setup_child = move || {
        // SAFETY: the closure owns the set.
        unsafe { libc::sigprocmask(libc::SIG_SETMASK, &signal_mask, std::ptr::null_mut()) };
        Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
    };
    // SAFETY: between fork and exec, the closure only makes system calls.
    unsafe { command.pre_exec(setup_child) };
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child =
        child.map_err(|error| CommandError::new(format!("cannot start the command on n{node}: {error}")))?;

    let mut open_streams = 0;
    if let Some(output) = child.stdout.take() {
        start_copying(node, options, output, io::stdout(), events.clone())?;
        open_streams += 1;
    }
    if let Some(errors) = child.stderr.take() {
        start_copying(node, options, errors, io::stderr(), events.clone())?;
        open_streams += 1;
    }
    Ok(Running { node, child, status: None, open_streams, write_error: None })
}

fn start_copying(
    node: u8,
    options: &OutputOptions,
    from: impl Read + Send + 'static,
    mut to: impl Write + Send + 'static,
    events: Sender<Event>,
) -> Result<(), CommandError> {
    let mut from: Box<dyn Read + Send> = match &options.log {
        Some(lab_dir) => Box::new(LoggedOutput::new(from, lab_dir, node)?),
        None => Box::new(from),
    };
    let prefix = options.prefix;
    spawn("output", move || {
        let result =
            if prefix { copy_with_prefix(node, from, to) } else { io::copy(&mut from, &mut to).map(drop) };
        let _ = events.send(Event::OutputEnded(node, result));
    })
}

/// Handles events until all commands have exited and their output has ended. Returns the last signal that this
/// process received.
fn wait_for_all(all: &mut [Running], events: &Receiver<Event>) -> Option<libc::c_int> {
    let mut last_signal = None;
    let mut deadline = None;
    loop {
        for running in all.iter_mut().filter(|running| running.status.is_none()) {
            running.status =
                running.child.try_wait().unwrap_or(Some(ExitStatus::from_raw(WRAPPER_FAILED << 8)));
        }
        if all.iter().all(|running| running.status.is_some()) {
            if all.iter().all(|running| running.open_streams == 0) {
                return last_signal;
            }
            if last_signal.is_some() {
                deadline.get_or_insert(Instant::now() + OUTPUT_GRACE_PERIOD);
            }
        }

        let event = match deadline {
            Some(deadline) => events.recv_deadline(deadline).ok(),
            None => events.recv().ok(),
        };
        match event {
            None => return last_signal,
            Some(Event::ChildExited) => {}
            Some(Event::Signal { number, from_terminal }) => {
                last_signal = Some(number);
                if !from_terminal {
                    forward(all, number);
                }
            }
            Some(Event::OutputEnded(node, result)) => {
                let is_source = |running: &&mut Running| running.node == node && running.open_streams > 0;
                if let Some(running) = all.iter_mut().find(is_source) {
                    running.open_streams -= 1;
                    running.write_error = running.write_error.take().or(result.err());
                }
            }
        }
    }
}

fn forward(all: &[Running], number: libc::c_int) {
    let Some(signal) = Signal::from_named_raw(number) else { return };
    // A child without a status has not been reaped, so its PID cannot have been reused.
    for running in all.iter().filter(|running| running.status.is_none()) {
        let _ = kill_process(Pid::from_child(&running.child), signal);
    }
}
