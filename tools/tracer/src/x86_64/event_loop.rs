//! Waits for the stops of the traced threads and for the node's replies, and carries out each [`Action`].

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::os::fd::{FromRawFd, OwnedFd};
use std::rc::Rc;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, WaitOptions, WaitStatus, getpid, set_child_subreaper, wait};
use uo2cb_sys::shadow_socket::{Call, Connection, Reply, Request, Success, Target};

use super::action::{Action, Completion, Failure, Rewrite};
use super::intercept::Intercepted;
use super::lookup::Lookup;
use super::path_map::PathMap;
use super::tracee::{self, Registers, STOP_SIGNALS, Tracee};
use super::{filter, shadow_calls, spawn, syscall_table};
use crate::{Config, Error, Trees};

/// How often the threads that wait for the node are checked for fatal signals.
const SIGNAL_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long the node may take to cancel the call of a dying thread. It checks for signals every 50 ms.
const CANCEL_TIMEOUT: Duration = Duration::from_millis(250);
/// A scratch area holds two paths.
const SCRATCH_BYTES: u64 = 2 * libc::PATH_MAX as u64;
/// The length of the `syscall` instruction.
const SYSCALL_BYTES: u64 = 2;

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
}

enum Injected {
    /// An mmap(2) for a scratch area. The thread's own call is restarted afterwards.
    Scratch,
    Rewritten {
        file_system_type: Option<(u64, i64)>,
    },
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
    threads: HashMap<Tracee, Thread>,
    /// `None` if the trees are mounted, or if the node has exited.
    node: Option<Connection>,
    waiting: HashMap<u64, Waiting>,
    next_request: u64,
    last_signal_poll: Instant,
    /// A signalfd for SIGCHLD.
    child_events: OwnedFd,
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
        set_child_subreaper(Some(getpid()))
            .map_err(|errno| Error::System("become a subreaper", errno.into()))?;

        let child = spawn::start(&filter::compile(node.is_some()), exec)?;
        let tracer = Self {
            map: PathMap::new(&config),
            config,
            threads: HashMap::from([(Tracee(child.as_raw_pid()), Thread::default())]),
            node,
            waiting: HashMap::new(),
            next_request: 0,
            last_signal_poll: Instant::now(),
            child_events: child_events().map_err(|error| Error::System("create a signalfd", error))?,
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

            let mut options = WaitOptions::from_bits_retain(libc::__WALL as u32);
            options.set(WaitOptions::NOHANG, !self.waiting.is_empty());
            match wait(options) {
                Ok(None) => self.sleep(),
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
            tracee.kill();
        }
    }

    fn sleep(&mut self) {
        let mut fds = vec![PollFd::new(&self.child_events, PollFlags::IN)];
        fds.extend(self.node.as_ref().map(Connection::poll_fd));
        let _ = poll(&mut fds, Timespec::try_from(SIGNAL_POLL_INTERVAL).ok().as_ref());
        if !fds[0].revents().is_empty() {
            let _ = rustix::io::read(&self.child_events, &mut [0; size_of::<libc::signalfd_siginfo>()]);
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

    fn handle_stop(&mut self, tracee: Tracee, status: libc::c_int) -> Result<(), Error> {
        let signal = libc::WSTOPSIG(status);
        self.thread(tracee);
        match status >> 16 {
            libc::PTRACE_EVENT_SECCOMP => return self.handle_call(tracee),
            0 if signal == libc::SIGTRAP | 0x80 => self.restore_registers(tracee),
            0 => tracee.resume(libc::PTRACE_CONT, signal),
            // With `PTRACE_CONT`, SIGSTOP would not pause the process.
            libc::PTRACE_EVENT_STOP if STOP_SIGNALS.contains(&signal) => {
                tracee.resume(libc::PTRACE_LISTEN, 0)
            }
            libc::PTRACE_EVENT_EXEC => {
                // The thread has a new address space, and has taken over the ID of its process.
                self.forget(tracee.event_thread().unwrap_or(tracee));
                self.forget(tracee);
                self.thread(tracee);
                tracee.resume(libc::PTRACE_CONT, 0);
            }
            libc::PTRACE_EVENT_VFORK | libc::PTRACE_EVENT_CLONE => {
                self.share_scratch_pool(tracee);
                tracee.resume(libc::PTRACE_CONT, 0);
            }
            _ => tracee.resume(libc::PTRACE_CONT, 0),
        }
        Ok(())
    }

    /// Lets a new thread reuse the scratch areas of its creator, if the two share their memory.
    fn share_scratch_pool(&mut self, parent: Tracee) {
        let (Some(child), Some(registers)) = (parent.event_thread(), parent.registers()) else { return };
        let flags = match registers.orig_rax as libc::c_long {
            libc::SYS_vfork => libc::CLONE_VM as u64,
            libc::SYS_clone => registers.rdi,
            libc::SYS_clone3 => parent.read_words(registers.rdi, 1).map_or(0, |words| words[0]),
            _ => 0,
        };
        // A child that has already been seen may have called execve(2) or exited since then.
        // SAFETY: signal 0 only tests whether the thread exists.
        let exists = || unsafe { libc::syscall(libc::SYS_tkill, child.0, 0) } == 0;
        if flags & libc::CLONE_VM as u64 == 0 || !exists() {
            return;
        }
        if flags & libc::CLONE_THREAD as u64 != 0 || !self.threads.contains_key(&child) {
            let pool = Rc::clone(&self.thread(parent).pool);
            let own = std::mem::replace(&mut self.thread(child).pool, Rc::clone(&pool)).take();
            pool.borrow_mut().extend(own);
        }
    }

    fn handle_call(&mut self, tracee: Tracee) -> Result<(), Error> {
        let Some(registers) = tracee.registers() else { return Ok(()) };
        // The command's own seccomp filter can cause a stop at any call.
        let Some(call) = syscall_table::describe(registers.orig_rax as libc::c_long) else {
            tracee.resume(libc::PTRACE_CONT, 0);
            return Ok(());
        };

        let lookup = Lookup { map: &self.map, tracee };
        let action =
            Intercepted { config: &self.config, lookup, args: tracee::args(&registers) }.decide(call);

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

        let mut registers = Registers { orig_rax: libc::SYS_mmap as u64, ..*saved };
        let protection = (libc::PROT_READ | libc::PROT_WRITE) as u64;
        let flags = (libc::MAP_PRIVATE | libc::MAP_ANONYMOUS) as u64;
        tracee::set_args(&mut registers, [0, SCRATCH_BYTES, protection, flags, u64::MAX, 0]);
        thread.injected = Some((Injected::Scratch, *saved));
        tracee.set_registers(&registers);
        tracee.resume(libc::PTRACE_SYSCALL, 0);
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
            Ok(Action::Return(value)) => Some(value),
            Ok(Action::Rewrite(rewrite)) => match self.start_rewritten(tracee, &registers, rewrite) {
                Ok(()) => return Ok(()),
                Err(failure) => return self.perform(tracee, registers, Err(failure)),
            },
            Ok(Action::Ask(target, call, completion)) => {
                return self.ask(Waiting { tracee, registers, completion }, target, call);
            }
            Err(Failure::Errno(errno)) => Some(-i64::from(errno.raw_os_error()) as u64),
            // The entries of a thread that has just been killed are unreadable too.
            Err(Failure::Unreadable) if tracee.registers().is_none() => return Ok(()),
            Err(Failure::Unreadable) => return Err(Error::Unreadable(tracee.0)),
        };

        self.thread(tracee).release_scratch();
        if let Some(result) = result {
            // The call number -1 makes the kernel skip the call.
            tracee.set_registers(&Registers { orig_rax: u64::MAX, rax: result, ..registers });
        }
        tracee.resume(libc::PTRACE_CONT, 0);
        Ok(())
    }

    fn start_rewritten(
        &mut self,
        tracee: Tracee,
        saved: &Registers,
        rewrite: Rewrite,
    ) -> Result<(), Failure> {
        let thread = self.thread(tracee);
        let mut args = tracee::args(saved);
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

        let mut registers = *saved;
        registers.orig_rax = rewrite.number.map_or(saved.orig_rax, |number| number as u64);
        tracee::set_args(&mut registers, args);
        thread.injected = Some((Injected::Rewritten { file_system_type: rewrite.file_system_type }, *saved));
        tracee.set_registers(&registers);
        tracee.resume(libc::PTRACE_SYSCALL, 0);
        Ok(())
    }

    /// Handles the end of an injected call. The program and a restarted call both rely on the original arguments.
    fn restore_registers(&mut self, tracee: Tracee) {
        let thread = self.thread(tracee);
        thread.release_scratch();
        if let (Some((injected, mut registers)), Some(current)) = (thread.injected.take(), tracee.registers())
        {
            registers.rax = current.rax;
            match injected {
                _ if (current.rax as i64) < 0 => {}
                Injected::Scratch => {
                    thread.pool.borrow_mut().push(current.rax);
                    registers.rax = registers.orig_rax;
                    registers.rip -= SYSCALL_BYTES;
                }
                Injected::Rewritten { file_system_type: Some((address, magic)) } => {
                    // The kernel has just written to this address.
                    let _ = tracee.write(address, &magic.to_ne_bytes());
                }
                Injected::Rewritten { file_system_type: None } => {}
            }
            tracee.set_registers(&registers);
        }
        tracee.resume(libc::PTRACE_CONT, 0);
    }

    fn ask(&mut self, waiting: Waiting, target: Target, call: Call) -> Result<(), Error> {
        let request =
            Request { id: self.next_request, thread: waiting.tracee.0.unsigned_abs(), target, call };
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
        let dying: Vec<_> = threads.filter(|tracee| tracee.has_fatal_signal()).collect();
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
            self.sleep();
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
            (Ok(Success::Metadata(mut metadata)), Completion::Stat { buffer, is_statx, text_bytes }) => {
                metadata.size = text_bytes.unwrap_or(metadata.size);
                tracee.write(buffer, &shadow_calls::encode(&metadata, is_statx)).map(|()| Action::Return(0))
            }
            (Ok(Success::Open(name)), Completion::Open { flags }) => {
                let path = [self.map.open_dir.as_deref().unwrap_or_default(), name.as_bytes()].join(&b'/');
                let flags = flags & !(libc::O_CREAT | libc::O_EXCL | libc::O_TRUNC);
                let open = Rewrite {
                    number: Some(libc::SYS_open),
                    values: vec![(1, flags as u64)],
                    ..Rewrite::default()
                };
                Ok(Action::Rewrite(open.with_path(0, &path)))
            }
            (Ok(_), _) => Err(Errno::IO.into()),
        };
        self.perform(tracee, registers, action)
    }
}

/// Blocks SIGCHLD, and returns a descriptor that is readable while the signal is pending.
fn child_events() -> io::Result<OwnedFd> {
    // SAFETY: the signal set is a local variable, and nothing else owns the new descriptor.
    unsafe {
        let mut set = std::mem::zeroed();
        libc::sigemptyset(&mut set);
        libc::sigaddset(&mut set, libc::SIGCHLD);
        libc::pthread_sigmask(libc::SIG_BLOCK, &set, std::ptr::null_mut());
        match libc::signalfd(-1, &set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK) {
            -1 => Err(io::Error::last_os_error()),
            fd => Ok(OwnedFd::from_raw_fd(fd)),
        }
    }
}
