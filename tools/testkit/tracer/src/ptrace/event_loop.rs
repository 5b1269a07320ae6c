//! Waits for the stops of the traced threads and for the node's replies, and carries out each [`Action`].

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, WaitOptions, WaitStatus, getpid, set_child_subreaper, wait};
use uo2cb_shadow_socket::{Call, Connection, Reply, Request, Success, Target};
use uo2cb_sys::mountinfo::Mounts;
use uo2cb_sys::procfs::{STOP_SIGNALS, SleepingCall, signal_bit};

use super::action::{Action, Args, Completion, Correction, Failure, Rewrite};
use super::cpu::Registers;
use super::intercept::Intercepted;
use super::lookup::Lookup;
use super::mount_table::MountTable;
use super::path_map::PathMap;
use super::signals::{self, SignalState};
use super::syscall_table::Syscall;
use super::tracee::{Resume, Status, Tracee};
use super::{disk_locks, filter, listings, shadow_calls, spawn, syscall_table};
use crate::{Config, Error, Trees};

/// How often the threads that wait for the node are checked for fatal signals.
const SIGNAL_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often the threads are checked for fatal signals if the trees are mounted.
const MOUNT_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the node may take to cancel the call of a dying thread. It checks for signals every 50 ms.
const CANCEL_TIMEOUT: Duration = Duration::from_millis(250);
/// A scratch area holds two paths.
const SCRATCH_BYTES: u64 = 2 * libc::PATH_MAX as u64;

/// The unused scratch areas of one address space. A rewritten path needs memory in the thread's process. The space
/// below the stack pointer will not do, because the stacks of a Go program are too small.
type ScratchPool = Rc<RefCell<Vec<u64>>>;

#[derive(Default)]
struct Thread {
    pool: ScratchPool,
    /// The scratch area that the current call uses.
    scratch: Option<u64>,
    /// A call that is in the kernel with changed registers, and the registers to restore.
    injected: Option<(Injected, Registers)>,
    signals: SignalState,
    /// Whether the last poll found the thread blocked in a mount, with a fatal signal pending.
    is_stuck: bool,
}

enum Injected {
    /// An mmap(2) for a scratch area. The thread's own call is restarted afterwards.
    Scratch,
    Rewritten(Option<Correction>),
}

impl Thread {
    fn release_scratch(&mut self) {
        self.pool.borrow_mut().extend(self.scratch.take());
    }
}

/// A call that waits for the node.
struct Waiting {
    tracee: Tracee,
    registers: Registers,
    completion: Completion,
}

/// Traces a command and its descendants. They are killed when this process exits.
pub struct Tracer {
    config: Config,
    map: PathMap,
    mount_table: MountTable,
    threads: HashMap<Tracee, Thread>,
    /// `None` if the trees are mounted, or if the node has exited.
    node: Option<Connection>,
    waiting: HashMap<u64, Waiting>,
    next_request: u64,
    last_signal_poll: Instant,
    child_events: SignalFd,
}

impl Tracer {
    /// Forks, and calls `exec` in the traced child. If `exec` returns, the child exits with that status. This
    /// process must have only one thread. It adopts the command's orphans, and blocks SIGCHLD.
    pub fn spawn(config: Config, exec: impl FnOnce() -> u8) -> Result<(Self, Pid), Error> {
        let node = match &config.trees {
            Trees::Mounted(_) => None,
            Trees::Shadow(dir) => {
                Some(Connection::connect(dir).map_err(|error| Error::System("connect to the node", error))?)
            }
        };
        let node_pid = node.as_ref().map(Connection::peer_pid).transpose();
        let node_pid = node_pid.map_err(|error| Error::System("identify the node", error))?;
        let mounts = Mounts::read().map_err(|error| Error::System("read the mount table", error))?;
        let map = PathMap::new(&config, &mounts);
        set_child_subreaper(Some(getpid()))
            .map_err(|errno| Error::System("become a subreaper", errno.into()))?;

        let child = spawn::start(&filter::compile(node.is_some(), !config.disks.is_empty()), exec)?;
        let tracer = Self {
            mount_table: MountTable::new(&config.trees, &map, &mounts, node_pid),
            map,
            config,
            threads: HashMap::from([(Tracee(child.as_raw_pid()), Thread::default())]),
            node,
            waiting: HashMap::new(),
            next_request: 0,
            last_signal_poll: Instant::now(),
            child_events: child_events().map_err(|errno| Error::System("create a signalfd", errno.into()))?,
        };
        Ok((tracer, child))
    }

    /// Serves the traced threads until one of them or another child of this process exits. Returns `None` if there
    /// is neither.
    pub fn next_exit(&mut self) -> Result<Option<(Pid, WaitStatus)>, Error> {
        loop {
            if !self.waiting.is_empty() {
                self.receive_replies()?;
                self.interrupt_dying_threads()?;
            }

            let mut timeout = (!self.waiting.is_empty()).then_some(SIGNAL_POLL_INTERVAL);
            if !self.map.has_shadow() {
                self.kill_stuck_threads();
                timeout = Some(MOUNT_POLL_INTERVAL);
            }

            let mut options = WaitOptions::from_bits_retain(libc::__WALL as u32);
            options.set(WaitOptions::NOHANG, timeout.is_some());
            match wait(options) {
                Ok(None) => self.sleep(timeout.unwrap_or_default()),
                Ok(Some((pid, status))) if status.stopped() => {
                    self.handle_stop(Tracee(pid.as_raw_pid()), status.as_raw())?;
                }
                Ok(Some((pid, status))) => {
                    let tracee = Tracee(pid.as_raw_pid());
                    self.wait_for_cancellation(&[tracee])?;
                    self.forget(tracee);
                    return Ok(Some((pid, status)));
                }
                Err(Errno::INTR) => {}
                Err(Errno::CHILD) => return Ok(None),
                Err(errno) => return Err(Error::System("wait for the command", errno.into())),
            }
        }
    }

    /// Sends SIGKILL to all traced processes. The caller has to reap them.
    pub fn kill_all(self) {
        for tracee in self.threads.into_keys() {
            tracee.send(libc::SIGKILL);
        }
    }

    fn sleep(&mut self, timeout: Duration) {
        let mut fds = vec![PollFd::new(&self.child_events, PollFlags::IN)];
        fds.extend(self.node.as_ref().map(Connection::poll_fd));
        let _ = poll(&mut fds, Timespec::try_from(timeout).ok().as_ref());
        if !fds[0].revents().is_empty() {
            let _ = self.child_events.read_signal();
        }
    }

    fn forget(&mut self, tracee: Tracee) {
        if let Some(mut thread) = self.threads.remove(&tracee) {
            thread.release_scratch();
        }
        self.waiting.retain(|_, call| call.tracee != tracee);
    }

    fn thread(&mut self, tracee: Tracee) -> &mut Thread {
        self.threads.entry(tracee).or_default()
    }

    fn resume(&mut self, tracee: Tracee, signal: libc::c_int) {
        let thread = self.thread(tracee);
        let is_watched = thread.injected.is_some() || thread.signals.needs_syscall_stop();
        tracee.resume(if is_watched { Resume::UntilSyscall } else { Resume::Continue }, signal);
    }

    fn intercepted(&self, tracee: Tracee, args: Args) -> Intercepted<'_> {
        let lookup = Lookup { map: &self.map, tracee };
        Intercepted { config: &self.config, mount_table: &self.mount_table, lookup, args }
    }

    fn handle_stop(&mut self, tracee: Tracee, status: libc::c_int) -> Result<(), Error> {
        let signal = libc::WSTOPSIG(status);
        let mut delivered = 0;

        match status >> 16 {
            libc::PTRACE_EVENT_SECCOMP => return self.handle_call(tracee),
            0 if signal == libc::SIGTRAP | 0x80 => {
                self.restore_registers(tracee);
                self.thread(tracee).signals.handle_syscall_stop(tracee);
            }
            0 => delivered = self.handle_signal(tracee, signal),
            // With `PTRACE_CONT`, SIGSTOP would not pause the process.
            libc::PTRACE_EVENT_STOP if STOP_SIGNALS & signal_bit(signal) != 0 => {
                self.thread(tracee).signals.keep_interruption(tracee);
                tracee.resume(Resume::Listen, 0);
                return Ok(());
            }
            // SIGCONT wakes every thread of a traced process, even if it is blocked.
            libc::PTRACE_EVENT_STOP if self.thread(tracee).signals.is_socket_call_interrupted_again() => {
                self.thread(tracee).signals.keep_interruption(tracee);
            }
            libc::PTRACE_EVENT_STOP => self.undo_interruption(tracee),
            libc::PTRACE_EVENT_EXEC => {
                // The thread has a new address space, and has taken over the ID of its process.
                self.forget(tracee.event_thread().unwrap_or(tracee));
                self.forget(tracee);
            }
            libc::PTRACE_EVENT_VFORK | libc::PTRACE_EVENT_CLONE => self.share_scratch_pool(tracee),
            _ => {}
        }

        self.resume(tracee, delivered);
        Ok(())
    }

    /// Returns the signal to deliver to the thread, or 0.
    fn handle_signal(&mut self, tracee: Tracee, signal: libc::c_int) -> libc::c_int {
        let status = tracee.status();
        self.thread(tracee).signals.restore_info(tracee, signal);
        if status.signals.ignored & signal_bit(signal) != 0 {
            self.undo_interruption(tracee);
            return signal;
        }

        if let Some(main) = self.skipped_main_thread(tracee, &status, signal) {
            if let Some(info) =
                tracee.signal_info().filter(|info| signals::is_for_main_thread(info, tracee, main))
            {
                self.thread(main).signals.send(main, info);
                self.undo_interruption(tracee);
                return 0;
            }
        }
        self.thread(tracee).signals.keep_interruption(tracee);
        signal
    }

    /// Returns the main thread of `tracee` if the kernel may have passed it over for a signal only because of the
    /// tracer: it is stopped for the node, or an ignored signal is pending while it waits in a mount.
    fn skipped_main_thread(&self, tracee: Tracee, status: &Status, signal: libc::c_int) -> Option<Tracee> {
        let main = status.main_thread.filter(|main| *main != tracee)?;
        // The main thread must be in a call, because otherwise it could block the signal or exit before receiving it.
        let is_in_call = if self.map.has_shadow() {
            !self.calls_of(&[main]).is_empty()
        } else {
            self.threads.get(&main).is_some_and(|thread| thread.injected.is_some())
                || self.sleeps_in_mount(main)
        };
        let accepted = || status.signals.caught & !main.status().signals.blocked;
        (is_in_call && accepted() & signal_bit(signal) != 0).then_some(main)
    }

    fn sleeps_in_mount(&self, tracee: Tracee) -> bool {
        let Some(SleepingCall { number, args, .. }) = tracee.sleeping_call() else { return false };
        tracee.status().is_uninterruptible && self.intercepted(tracee, args).is_on_mount(number)
    }

    /// Restarts the thread's call if it has been interrupted, because only the tracing has woken the thread.
    fn undo_interruption(&mut self, tracee: Tracee) {
        let Some(registers) = self.thread(tracee).signals.interrupted_call(tracee) else { return };
        // In a mount, EINTR and a short count come from the node.
        if !self.intercepted(tracee, registers.args()).is_on_mount(registers.number()) {
            self.thread(tracee).signals.restart(tracee, registers);
        }
    }

    /// The node cancels the calls of a dying thread, but not if it is paused, or if the thread waits for the lock of a
    /// directory. For a traced thread, only SIGKILL ends such a wait. It changes the exit status, so it comes late.
    fn kill_stuck_threads(&mut self) {
        if self.last_signal_poll.elapsed() < MOUNT_POLL_INTERVAL {
            return;
        }
        self.last_signal_poll = Instant::now();

        for tracee in self.threads.keys().copied().collect::<Vec<_>>() {
            let is_stuck = tracee.status().signals.is_dying() && self.sleeps_in_mount(tracee);
            if std::mem::replace(&mut self.thread(tracee).is_stuck, is_stuck) && is_stuck {
                tracee.send(libc::SIGKILL);
            }
        }
    }

    /// Lets a new thread reuse the scratch areas of its creator, if the two share their memory.
    fn share_scratch_pool(&mut self, parent: Tracee) {
        let (Some(child), Some(registers)) = (parent.event_thread(), Registers::get(parent)) else { return };
        let flags = match registers.number() {
            libc::SYS_clone => registers.args()[0],
            libc::SYS_clone3 => parent.read_words(registers.args()[0], 1).map_or(0, |words| words[0]),
            // Only vfork(2) remains.
            _ => libc::CLONE_VM as u64,
        };
        // A child that has already been seen may have called execve(2) or exited since then.
        if flags & libc::CLONE_VM as u64 == 0 || !child.send(0) {
            return;
        }
        if flags & libc::CLONE_THREAD as u64 != 0 || !self.threads.contains_key(&child) {
            let pool = Rc::clone(&self.thread(parent).pool);
            let own = std::mem::replace(&mut self.thread(child).pool, Rc::clone(&pool)).take();
            pool.borrow_mut().extend(own);
        }
    }

    fn handle_call(&mut self, tracee: Tracee) -> Result<(), Error> {
        let Some(registers) = Registers::get(tracee) else { return Ok(()) };
        // The command's own seccomp filter can cause a stop at any call.
        let Some(call) = syscall_table::describe(registers.number()) else {
            self.resume(tracee, 0);
            return Ok(());
        };
        match call {
            Syscall::Wait(_) => self.thread(tracee).signals.start_wait(),
            Syscall::SignalReturn => self.thread(tracee).signals.mark_result_final(),
            _ => {}
        }
        let action = self.intercepted(tracee, registers.args()).decide(registers.number(), call);

        // Reserve the scratch area before asking the node, because a restarted call would ask twice.
        let needs_scratch = match &action {
            Ok(Action::Rewrite(rewrite)) => !rewrite.buffers.is_empty(),
            Ok(Action::Ask(_, _, Completion::Open { .. })) => true,
            _ => false,
        };
        if needs_scratch && !self.reserve_scratch(tracee, &registers) {
            return Ok(());
        }
        self.perform(tracee, registers, action)
    }

    /// Returns false if the thread has to map a new area first.
    fn reserve_scratch(&mut self, tracee: Tracee, saved: &Registers) -> bool {
        let thread = self.thread(tracee);
        thread.scratch = thread.pool.borrow_mut().pop();
        if thread.scratch.is_some() {
            return true;
        }

        let protection = (libc::PROT_READ | libc::PROT_WRITE) as u64;
        let flags = (libc::MAP_PRIVATE | libc::MAP_ANONYMOUS) as u64;
        let args = [0, SCRATCH_BYTES, protection, flags, u64::MAX, 0];
        thread.injected = Some((Injected::Scratch, *saved));
        saved.with_number(libc::SYS_mmap).with_args(args).set(tracee);
        self.resume(tracee, 0);
        false
    }

    fn perform(
        &mut self,
        tracee: Tracee,
        registers: Registers,
        action: Result<Action, Failure>,
    ) -> Result<(), Error> {
        let result = match action {
            Ok(Action::Continue) => None,
            Ok(Action::BlockIgnoredSignals) => {
                self.thread(tracee).signals.block_ignored(tracee);
                None
            }
            Ok(Action::Return(value)) => Some(value as i64),
            Ok(Action::Rewrite(rewrite)) => match self.start_rewritten(tracee, &registers, rewrite) {
                Ok(()) => return Ok(()),
                Err(failure) => return self.perform(tracee, registers, Err(failure)),
            },
            Ok(Action::Ask(target, call, completion)) => {
                return self.ask(Waiting { tracee, registers, completion }, target, call);
            }
            Err(Failure::Errno(errno)) => Some(-i64::from(errno.raw_os_error())),
            // The entries of a thread that has just been killed are unreadable too.
            Err(Failure::Unreadable) if Registers::get(tracee).is_none() => return Ok(()),
            Err(Failure::Unreadable) => return Err(Error::Unreadable(tracee.0)),
        };

        self.thread(tracee).release_scratch();
        if let Some(result) = result {
            self.thread(tracee).signals.finish_call(tracee, registers.with_result(result));
        }
        self.resume(tracee, 0);
        Ok(())
    }

    fn start_rewritten(
        &mut self,
        tracee: Tracee,
        saved: &Registers,
        rewrite: Rewrite,
    ) -> Result<(), Failure> {
        let thread = self.thread(tracee);
        let mut args = saved.args();
        for (index, value) in rewrite.values {
            args[index] = value;
        }
        for (slot, (index, data)) in (0..).zip(rewrite.buffers) {
            if data.len() > libc::PATH_MAX as usize {
                return Err(Errno::NAMETOOLONG.into());
            }
            args[index] = thread.scratch.ok_or(Errno::NOMEM)? + slot * libc::PATH_MAX as u64;
            tracee.write(args[index], &data)?;
        }

        thread.injected = Some((Injected::Rewritten(rewrite.on_success), *saved));
        saved.with_number(rewrite.number.unwrap_or(saved.number())).with_args(args).set(tracee);
        self.resume(tracee, 0);
        Ok(())
    }

    /// Handles the end of an injected call. The program and a restarted call both rely on the original arguments.
    fn restore_registers(&mut self, tracee: Tracee) {
        let thread = self.thread(tracee);
        let scratch = thread.scratch.unwrap_or_default();
        thread.release_scratch();
        let Some((injected, saved)) = thread.injected.take() else { return };
        let Some(result) = Registers::get(tracee).map(|current| current.result()) else { return };

        let mut registers = saved.with_result(result);
        match injected {
            _ if result < 0 => {}
            Injected::Scratch => {
                thread.pool.borrow_mut().push(result as u64);
                registers = saved.rewound();
            }
            Injected::Rewritten(Some(correction)) => {
                let corrected = correct(tracee, correction, result as u64, scratch);
                registers =
                    saved.with_result(corrected.map_or(-i64::from(libc::EFAULT), |value| value as i64));
            }
            Injected::Rewritten(None) => {}
        }
        registers.set(tracee);
    }

    fn ask(&mut self, waiting: Waiting, target: Target, call: Call) -> Result<(), Error> {
        let thread = waiting.tracee.0.unsigned_abs();
        let request = Request { id: self.next_request, thread, sent: SystemTime::now(), target, call };
        self.next_request += 1;
        if self.waiting.is_empty() {
            self.last_signal_poll = Instant::now();
        }
        self.waiting.insert(request.id, waiting);

        if self.node.as_mut().is_none_or(|node| node.send(&request).is_err()) {
            return self.disconnect();
        }
        Ok(())
    }

    fn receive_replies(&mut self) -> Result<(), Error> {
        while let (Some(node), false) = (&mut self.node, self.waiting.is_empty()) {
            match node.flush().and_then(|()| node.receive::<Reply>()) {
                Ok(None) => break,
                Ok(Some(reply)) => self.complete(reply.id, reply.result)?,
                Err(_) => self.disconnect()?,
            }
        }
        Ok(())
    }

    /// Fails all calls with the errno of a FUSE mount whose daemon has exited.
    fn disconnect(&mut self) -> Result<(), Error> {
        self.node = None;
        for id in self.waiting.keys().copied().collect::<Vec<_>>() {
            self.complete(id, Err(libc::ENOTCONN))?;
        }
        Ok(())
    }

    /// A stopped thread receives no signal except SIGKILL. The node cancels interruptible calls itself, but a fatal
    /// signal must also end the other calls, and the calls to a paused node.
    fn interrupt_dying_threads(&mut self) -> Result<(), Error> {
        if self.last_signal_poll.elapsed() < SIGNAL_POLL_INTERVAL {
            return Ok(());
        }
        self.last_signal_poll = Instant::now();

        let threads = self.waiting.values().map(|call| call.tracee);
        let dying: Vec<_> = threads.filter(|tracee| tracee.status().signals.is_dying()).collect();
        self.wait_for_cancellation(&dying)?;
        for id in self.calls_of(&dying) {
            self.complete(id, Err(libc::EINTR))?;
        }
        Ok(())
    }

    /// Serves no other stop until the node has answered the calls of the `dying` threads. A program that has seen a
    /// thread's death then also sees the effect of the cancellation, such as a region without a device.
    fn wait_for_cancellation(&mut self, dying: &[Tracee]) -> Result<(), Error> {
        let deadline = Instant::now() + CANCEL_TIMEOUT;
        while !self.calls_of(dying).is_empty() && Instant::now() < deadline {
            self.sleep(SIGNAL_POLL_INTERVAL);
            self.receive_replies()?;
        }
        Ok(())
    }

    fn calls_of(&self, threads: &[Tracee]) -> Vec<u64> {
        self.waiting.iter().filter(|(_, call)| threads.contains(&call.tracee)).map(|(id, _)| *id).collect()
    }

    fn complete(&mut self, id: u64, result: Result<Success, i32>) -> Result<(), Error> {
        let Some(Waiting { tracee, registers, completion }) = self.waiting.remove(&id) else { return Ok(()) };

        let action = match (result, completion) {
            (Err(_), Completion::Stat { text_bytes: Some(_), .. }) => Ok(Action::Continue),
            (Err(errno), _) => Err(Errno::from_raw_os_error(errno).into()),
            (Ok(Success::Value(value)), Completion::Return) => Ok(Action::Return(value)),
            (Ok(Success::Value(length)), Completion::AdvanceOffset) => Ok(Action::Rewrite(Rewrite {
                number: Some(libc::SYS_lseek),
                values: vec![(1, length), (2, libc::SEEK_CUR as u64)],
                on_success: Some(Correction::Return(length)),
                ..Rewrite::default()
            })),
            (Ok(Success::Metadata(mut metadata)), Completion::Stat { buffer, is_statx, text_bytes }) => {
                metadata.size = text_bytes.unwrap_or(metadata.size);
                tracee.write(buffer, &shadow_calls::encode(&metadata, is_statx)).map(|()| Action::Return(0))
            }
            (Ok(Success::Open(name)), Completion::Open { flags }) => {
                let path = [self.map.open_dir.as_deref().unwrap_or_default(), name.as_bytes()].join(&b'/');
                let flags = flags & !(libc::O_CREAT | libc::O_EXCL | libc::O_TRUNC);
                // The path is absolute, so the kernel ignores the first argument.
                let open = Rewrite {
                    number: Some(libc::SYS_openat),
                    values: vec![(2, flags as u64)],
                    ..Rewrite::default()
                };
                Ok(Action::Rewrite(open.with_path(1, &path)))
            }
            (Ok(_), _) => Err(Errno::IO.into()),
        };

        self.perform(tracee, registers, action)
    }
}

/// Changes the outcome of a call that has succeeded with `result`, and returns its new result. `scratch` is the call's
/// scratch area.
fn correct(tracee: Tracee, correction: Correction, result: u64, scratch: u64) -> Result<u64, Failure> {
    match correction {
        Correction::FileSystemType { buffer, magic } => tracee.write(buffer, &magic.to_ne_bytes())?,
        Correction::BlockDevice { buffer, layout, number } => {
            let mut bytes = tracee.read(buffer, layout.bytes())?;
            layout.show_block_device(&mut bytes, number);
            tracee.write(buffer, &bytes)?;
        }
        Correction::FoundLock { buffer } => disk_locks::return_found_lock(tracee, scratch, buffer)?,
        Correction::AddedEntries { link, buffer, entries } => {
            return Ok(result + listings::append(tracee, &link, buffer + result, entries)? as u64);
        }
        Correction::Return(value) => return Ok(value),
    }
    Ok(result)
}

/// Blocks SIGCHLD, and returns a descriptor that is readable while the signal is pending.
fn child_events() -> nix::Result<SignalFd> {
    let set = SigSet::from(Signal::SIGCHLD);
    set.thread_block()?;
    SignalFd::with_flags(&set, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)
}
