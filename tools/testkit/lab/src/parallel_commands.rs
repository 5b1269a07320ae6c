//! Runs one command per node in parallel, and represents them all to the caller: shares the input among them, merges
//! their output, forwards signals to them, and combines their exit statuses.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, unbounded};
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::fstat;
use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::{Pid, Signal, kill_process, kill_process_group, set_parent_process_death_signal};
use rustix::stdio::{stderr, stdout};
use uo2cb_process::signal_queue::{CallerMask, Received, SignalQueue, relay_group_signal};
use uo2cb_process::signals::{self, reraise_signal};
use uo2cb_process::spawn;
use uo2cb_protocol::host_name;
use uo2cb_sys::error::CommandError;

use crate::LabDir;
use crate::output_log::LoggedOutput;
use crate::prefixed_output::copy_with_prefix;
use crate::shared_input::SharedInput;
use crate::stack_reporter::StackReporter;

/// The exit status if `lab run` itself fails, as with env(1).
const WRAPPER_FAILED: i32 = 125;
/// After a signal, how long the output may stay open once all commands have exited. A background process can
/// keep it open forever. Output that only waits for a slow reader is still delivered if the commands have survived the
/// signal.
const OUTPUT_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// What happens to the output and the exit statuses of the commands.
pub struct OutputOptions {
    /// Whether each line is prefixed with its node's name.
    pub prefix: bool,
    /// The lab whose node logs get a copy.
    pub log: Option<LabDir>,
    /// Set if the commands are the nodes' stacks.
    pub stacks: Option<StackReporter>,
}

enum Event {
    /// This process has received a signal, which may be SIGCHLD.
    Signal(Received),
    /// One output stream of the command on this node has ended.
    OutputEnded(u8, io::Result<()>),
}

struct Running {
    node: u8,
    child: Child,
    /// Whether the child is a uo2cb process that forwards signals, and is outside this process's group.
    is_detached_relay: bool,
    status: Option<ExitStatus>,
    open_streams: usize,
    /// The read ends of the output pipes, which belong to the threads that copy from them.
    pipes: Vec<Weak<File>>,
    write_error: Option<io::Error>,
    /// Whether the caller has closed its end of the output, which may end the command.
    has_lost_reader: bool,
}

impl Running {
    /// Whether the command has exited normally, and no process can add to its output.
    fn is_complete(&self) -> bool {
        let has_no_writer = |pipe: Arc<File>| {
            let mut fds = [PollFd::new(&pipe, PollFlags::empty())];
            poll(&mut fds, Some(&Timespec::default())).is_ok() && fds[0].revents().contains(PollFlags::HUP)
        };
        self.status.is_some_and(|status| status.signal().is_none())
            && self.pipes.iter().filter_map(Weak::upgrade).all(has_no_writer)
    }
}

/// Runs the commands until all have exited, and returns the first nonzero exit status, or 0. If that command died of
/// a signal, and it was the only one or this process received that signal too, this process dies of it.
///
/// Must be called before other threads exist, because each thread has its own signal mask.
pub fn run_all(commands: Vec<(u8, Command)>, output: &OutputOptions) -> Result<i32, CommandError> {
    run(commands, output, false)
}

/// Like [`run_all`], for uo2cb processes that forward their signals to a command in another process group.
pub fn run_relays(commands: Vec<(u8, Command)>, output: &OutputOptions) -> Result<i32, CommandError> {
    run(commands, output, true)
}

fn run(commands: Vec<(u8, Command)>, output: &OutputOptions, are_relays: bool) -> Result<i32, CommandError> {
    let failed = |error| CommandError::new(format!("cannot prepare the commands: {error}"));
    // On a terminal, the children stay in this process group for job control. Otherwise each gets a group of its own,
    // so that a signal to this group reaches it only once.
    let has_terminal = signals::controlling_terminal().is_some();
    let also = if has_terminal { &[libc::SIGCHLD][..] } else { &[libc::SIGCHLD, libc::SIGCONT] };
    let queue = SignalQueue::open(also).map_err(failed)?;
    let caller_mask = queue.caller_mask();
    let mut input = SharedInput::new(commands.len());
    let (sender, events) = unbounded();

    let count = commands.len();
    let mut all = Vec::new();
    let mut last_signal = None;
    for (node, mut command) in commands {
        command.stdin(input.next_stream().map_err(failed)?);
        if !has_terminal {
            command.process_group(0);
        }
        if let Some(stacks) = &output.stacks {
            stacks.report_start(node);
        }
        all.push(start(node, command, are_relays && !has_terminal, output, caller_mask, &sender)?);
        last_signal = forward_early_signals(&queue, &all);
        if last_signal.is_some() {
            break;
        }
    }

    let input = input.start().map_err(failed)?;
    let sender = Arc::new(Mutex::new(Some(sender)));
    let queue = Arc::new(queue);
    receive_signals(Arc::clone(&queue), Arc::clone(&sender))?;
    let last_signal = wait_for_all(&mut all, &events, caller_mask, last_signal, output.stacks.as_ref());
    sender.lock().take();
    let last_signal = unhandled_signal(&events, &queue).or(last_signal);
    let input_result = input.finish();

    let mut first_failure = collect_failures(&all);
    if let Err(error) = input_result {
        CommandError::new(format!("cannot read standard input: {error}")).report();
        first_failure.get_or_insert(ExitStatus::from_raw(WRAPPER_FAILED << 8));
    }
    // The signal counts as the end of the commands that it has kept from starting.
    let not_started = if all.len() < count { last_signal.map(ExitStatus::from_raw) } else { None };

    let status = first_failure.or(not_started).unwrap_or_default();
    match status.signal() {
        Some(signal) if count == 1 || Some(signal) == last_signal => reraise_signal(signal),
        Some(signal) => Ok(128 + signal),
        None => Ok(status.code().unwrap_or(WRAPPER_FAILED)),
    }
}

/// Returns the status of the first failed command. A command whose output was lost is reported, and counts
/// as failed.
fn collect_failures(all: &[Running]) -> Option<ExitStatus> {
    let mut first_failure = None;
    for running in all {
        let mut status = running.status.unwrap_or_default();
        if status.success() {
            if let Some(error) = &running.write_error {
                CommandError::new(format!(
                    "{}: cannot write the command's output: {error}",
                    host_name(running.node)
                ))
                .report();
                status = ExitStatus::from_raw(WRAPPER_FAILED << 8);
            }
        }
        if !status.success() {
            first_failure.get_or_insert(status);
        }
    }
    first_failure
}

/// Starts a thread that turns signals into events, until the sender is taken away.
fn receive_signals(
    queue: Arc<SignalQueue>,
    sender: Arc<Mutex<Option<Sender<Event>>>>,
) -> Result<(), CommandError> {
    spawn("signals", move || {
        loop {
            queue.wait_until_pending();
            // While the lock is free, each signal is either in the queue or among the events.
            let Some(events) = &*sender.lock() else { break };
            if let Some(signal) = queue.take() {
                let _ = events.send(Event::Signal(signal));
            }
        }
    })
}

/// Returns the last terminating signal that is still waiting. A signal to the group can end all commands before this
/// process has handled its own copy.
fn unhandled_signal(events: &Receiver<Event>, queue: &SignalQueue) -> Option<i32> {
    let mut signals = Vec::new();
    for event in events.try_iter() {
        if let Event::Signal(signal) = event {
            signals.push(signal);
        }
    }
    signals.extend(std::iter::from_fn(|| queue.take()));
    signals
        .into_iter()
        .map(|signal| signal.number)
        .rfind(|signal| queue.caller_mask().is_fatal_at_start(*signal))
}

/// Forwards the signals that have arrived while the last of `started` was being started. Returns one that must keep
/// further commands from starting.
fn forward_early_signals(queue: &SignalQueue, started: &[Running]) -> Option<i32> {
    let (earlier, last) = started.split_at(started.len() - 1);
    let mut fatal = None;
    while let Some(signal) = queue.take() {
        forward(earlier, signal);
        // The last child may have joined the group too late for a signal to the group.
        forward(last, Received { was_sent_to_group: false, ..signal });
        if queue.caller_mask().is_fatal_at_start(signal.number) {
            fatal = Some(signal.number);
        }
    }
    fatal
}

fn start(
    node: u8,
    mut command: Command,
    is_detached_relay: bool,
    options: &OutputOptions,
    caller_mask: CallerMask,
    events: &Sender<Event>,
) -> Result<Running, CommandError> {
    let failed = |error: io::Error| {
        CommandError::new(format!("cannot start the command on {}: {error}", host_name(node)))
    };
    // SAFETY: between fork and exec, the closure only makes one system call.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) };
    caller_mask.restore_on_exec(&mut command);

    let mut pipes = Vec::new();
    let mut copy_to = |destination: Box<dyn Write + Send>| {
        let (reader, writer) = pipe_with(PipeFlags::CLOEXEC).map_err(|errno| failed(errno.into()))?;
        let reader = Arc::new(File::from(reader));
        pipes.push(Arc::downgrade(&reader));
        start_copying(node, options, reader, destination, events.clone())?;
        Ok::<_, CommandError>(writer)
    };
    // With `2>&1`, a single pipe keeps the order of the two streams.
    let is_merged = is_same_file(stdout(), stderr());
    let output = copy_to(Box::new(io::stdout()))?;
    let errors =
        if is_merged { output.try_clone().map_err(failed)? } else { copy_to(Box::new(io::stderr()))? };

    let child = command.stdout(Stdio::from(output)).stderr(Stdio::from(errors)).spawn().map_err(failed)?;
    Ok(Running {
        node,
        child,
        is_detached_relay,
        status: None,
        open_streams: pipes.len(),
        pipes,
        write_error: None,
        has_lost_reader: false,
    })
}

fn is_same_file(one: impl AsFd, other: impl AsFd) -> bool {
    let (Ok(one), Ok(other)) = (fstat(one), fstat(other)) else { return false };
    one.st_dev == other.st_dev && one.st_ino == other.st_ino
}

fn start_copying(
    node: u8,
    options: &OutputOptions,
    from: Arc<File>,
    to: Box<dyn Write + Send>,
    events: Sender<Event>,
) -> Result<(), CommandError> {
    let from: Box<dyn Read + Send> = match &options.log {
        Some(lab_dir) => Box::new(LoggedOutput::new(from, lab_dir, node)?),
        None => Box::new(from),
    };
    let prefix = options.prefix;
    spawn("output", move || {
        let result = if prefix { copy_with_prefix(node, from, to) } else { copy_unbuffered(from, to) };
        let _ = events.send(Event::OutputEnded(node, result));
    })
}

/// Unlike [`io::copy`], this does not hold back a prompt, which has no newline.
fn copy_unbuffered(mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut buffer = vec![0; 1 << 16];
    loop {
        match from.read(&mut buffer)? {
            0 => return Ok(()),
            count => to.write_all(&buffer[..count]).and_then(|()| to.flush())?,
        }
    }
}

/// Handles events until all commands have exited and their output has ended. Returns the last terminating signal that this
/// process received.
fn wait_for_all(
    all: &mut [Running],
    events: &Receiver<Event>,
    caller_mask: CallerMask,
    mut last_signal: Option<i32>,
    stacks: Option<&StackReporter>,
) -> Option<i32> {
    let mut deadline = None;
    let mut is_signaled_after_exit = false;
    loop {
        for running in all.iter_mut().filter(|running| running.status.is_none()) {
            running.status =
                running.child.try_wait().unwrap_or(Some(ExitStatus::from_raw(WRAPPER_FAILED << 8)));

            let is_unprompted = last_signal.is_none() && !running.has_lost_reader;
            if let (Some(stacks), Some(status), true) = (stacks, running.status, is_unprompted) {
                stacks.report_exit(running.node, status);
            }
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
            None if is_signaled_after_exit || !all.iter().all(Running::is_complete) => return last_signal,
            None => deadline = None,
            Some(Event::Signal(signal)) => {
                if caller_mask.is_fatal_at_start(signal.number) {
                    last_signal = Some(signal.number);
                    is_signaled_after_exit = all.iter().all(|running| running.status.is_some());
                }
                forward(all, signal);
            }
            Some(Event::OutputEnded(node, result)) => {
                let is_source = |running: &&mut Running| running.node == node && running.open_streams > 0;
                if let Some(running) = all.iter_mut().find(is_source) {
                    running.open_streams -= 1;
                    match result {
                        // The command gets SIGPIPE if it writes again.
                        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                            running.has_lost_reader = true
                        }
                        result => running.write_error = running.write_error.take().or(result.err()),
                    }
                }
            }
        }
    }
}

fn forward(all: &[Running], received: Received) {
    let Some(signal) = signals::from_number(received.number).filter(|signal| *signal != Signal::CHILD) else {
        return;
    };
    // A child without a status has not been reaped, so its PID cannot have been reused.
    for running in all.iter().filter(|running| running.status.is_none()) {
        if received.is_for_whole_job() && running.is_detached_relay {
            relay_group_signal(&running.child, received.number);
            continue;
        }

        let pid = Pid::from_child(&running.child);
        // kill_process_group fails if the child is still in this process's group.
        let is_delivered = received.is_for_whole_job() && kill_process_group(pid, signal).is_ok();
        if !is_delivered && !received.was_sent_to_group {
            let _ = kill_process(pid, signal);
        }
    }
}
