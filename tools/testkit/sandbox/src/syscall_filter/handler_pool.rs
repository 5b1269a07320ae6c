//! A pool of threads that answer the intercepted calls. A call on a hung file system blocks only one thread,
//! so other calls are still answered.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::io::Errno;

use super::resolve::{Resolver, Target};
use super::statfs::{Statfs, TypedTree};
use crate::support::seccomp_notify::{Call, Listener, Next, Outcome};

/// How long a worker may take to answer a statfs call. After that, the call is passed on to the kernel, where
/// it may block again.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of workers. When no worker is available, statfs calls are passed on to the kernel, and
/// other calls fail with EAGAIN.
const MAX_THREADS: usize = 64;
const MAX_IDLE_THREADS: usize = 4;

/// Answers a call that a rule has passed to the supervisor.
pub type Handler = Box<dyn Fn(&Call) -> Outcome + Send + Sync>;

/// Answers the intercepted system calls until all filtered processes have exited. Before Linux 5.9, this never
/// returns.
///
/// statfs and fstatfs on one of the emulated `trees` are answered without contacting the tree's daemon. All other
/// kinds of intercepted call are passed to `handler`.
///
/// Must be called from an unfiltered thread in the mount and PID namespaces of the filtered processes.
///
/// # Errors
/// Fails if /proc cannot be opened or no thread can be started. statfs then fails with ENOSYS in all filtered
/// processes.
pub fn serve(listener: OwnedFd, trees: Vec<TypedTree>, handler: Handler) -> io::Result<()> {
    let (done_sender, done_receiver) = channel();
    let supervisor = Supervisor {
        listener: Listener::new(listener),
        resolver: Resolver::new(trees)?,
        handler,
        receive_lock: Mutex::new(()),
        threads: Mutex::new(Threads { total: 0, idle: 0 }),
        pending: Mutex::new(BTreeMap::new()),
        done_sender,
    };
    Arc::new(supervisor).spawn_worker()?;
    // Returns when a thread reports that the listener is closed, or when all threads have exited.
    let _ = done_receiver.recv();
    Ok(())
}

struct Supervisor {
    listener: Listener,
    resolver: Resolver,
    handler: Handler,
    /// Held by the thread that waits for the next call.
    receive_lock: Mutex<()>,
    threads: Mutex<Threads>,
    /// The unanswered statfs calls, each with the deadline at which it is passed on to the kernel.
    pending: Mutex<BTreeMap<u64, Instant>>,
    done_sender: Sender<()>,
}

struct Threads {
    total: usize,
    idle: usize,
}

impl Supervisor {
    fn spawn_worker(self: &Arc<Self>) -> io::Result<()> {
        let mut threads = self.threads.lock();
        let supervisor = Arc::clone(self);
        thread::Builder::new().name("statfs".into()).spawn(move || supervisor.work())?;
        threads.total += 1;
        threads.idle += 1;
        Ok(())
    }

    fn work(self: Arc<Self>) {
        loop {
            let guard = self.receive_lock.lock();
            let call = match self.listener.next(self.expire_overdue()) {
                Next::Call(call) => call,
                Next::TimedOut => continue,
                Next::Closed => {
                    let _ = self.done_sender.send(());
                    return;
                }
            };

            // If no worker is available, let the kernel handle statfs and fstatfs. Refuse any other call,
            // because it might change the host.
            let is_statfs = matches!(i64::from(call.number), libc::SYS_statfs | libc::SYS_fstatfs);
            if !self.try_become_busy() {
                let outcome = if is_statfs { Outcome::Continue } else { Outcome::Fails(Errno::AGAIN) };
                self.listener.answer(call.id, outcome);
                continue;
            }
            if is_statfs {
                self.pending.lock().insert(call.id, Instant::now() + CALL_TIMEOUT);
            }
            drop(guard);

            let outcome = if is_statfs { self.handle_statfs(&call) } else { Some((self.handler)(&call)) };
            // Become idle before answering. Otherwise the caller's next call could arrive while this thread
            // still counts as busy, and start an unnecessary worker.
            let needed = self.try_become_idle();
            if let Some(outcome) = outcome {
                self.listener.answer(call.id, outcome);
            }
            if !needed {
                return;
            }
        }
    }

    /// Passes overdue calls on to the kernel. Returns the time until the next deadline.
    fn expire_overdue(&self) -> Option<Duration> {
        let now = Instant::now();
        let mut pending = self.pending.lock();
        pending.retain(|id, deadline| {
            let in_time = *deadline > now;
            if !in_time {
                self.listener.answer(*id, Outcome::Continue);
            }
            in_time
        });
        pending.values().min().map(|deadline| *deadline - now)
    }

    /// Marks this worker as busy. If it is the last idle worker, starts another one first. Returns `false`,
    /// and stays idle, if no worker can be started.
    fn try_become_busy(self: &Arc<Self>) -> bool {
        let (last, full) = {
            let threads = self.threads.lock();
            (threads.idle == 1, threads.total == MAX_THREADS)
        };
        // One worker must always stay idle. If all workers were blocked in hung calls, none could pass the
        // overdue calls on to the kernel.
        if last && (full || self.spawn_worker().is_err()) {
            return false;
        }
        self.threads.lock().idle -= 1;
        true
    }

    /// Returns `false` if enough threads are idle and this thread should exit.
    fn try_become_idle(&self) -> bool {
        let mut threads = self.threads.lock();
        let needed = threads.idle < MAX_IDLE_THREADS;
        if needed {
            threads.idle += 1;
        } else {
            threads.total -= 1;
        }
        needed
    }

    /// Returns `None` if the caller is no longer waiting for the response.
    fn handle_statfs(&self, call: &Call) -> Option<Outcome> {
        let statfs = match self.resolve(call) {
            Ok(Target::Tree(tree)) => Ok(Some(Statfs::of_tree(&tree))),
            Ok(Target::ThroughTree(object)) => Statfs::of_object(object).map(Some),
            Ok(Target::Elsewhere) => Ok(None),
            Err(errno) => Err(errno),
        };

        // If the call was passed on to the kernel in the meantime, the caller's memory must not be written.
        if self.pending.lock().remove(&call.id).is_none() || !self.listener.is_pending(call) {
            return None;
        }

        Some(match statfs {
            Ok(Some(statfs)) => match call.write(1, &statfs.bytes()) {
                Ok(()) => Outcome::Done,
                // The buffer's address is invalid. Do not leave this error to the kernel, which contacts the
                // daemon before it checks the address. A paused daemon would block the caller.
                Err(Errno::FAULT) => Outcome::Fails(Errno::FAULT),
                Err(_) => Outcome::Continue,
            },
            Ok(None) => Outcome::Continue,
            Err(errno) => Outcome::Fails(errno),
        })
    }

    fn resolve(&self, call: &Call) -> Result<Target, Errno> {
        if i64::from(call.number) == libc::SYS_fstatfs {
            // The kernel uses only 32 bits of the descriptor.
            let fd = call.arguments[0] as u32;
            return Ok(self.resolver.descriptor(call.thread, fd).unwrap_or(Target::Elsewhere));
        }
        match call.path(0) {
            Ok(path) if !path.is_empty() => self.resolver.path(call.thread, &path),
            _ => Ok(Target::Elsewhere),
        }
    }
}
