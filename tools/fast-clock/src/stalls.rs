//! Finds out why a fast clock does not skip.
//!
//! A process that is stopped by a signal never becomes idle, so the clock has to ignore it. Only /proc tells such
//! a process from one that is merely slow. Any process that can see the stopped one marks its slot. The mark is
//! removed by such a process, or by the owner of the slot when it runs again.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use super::idle::Participants;
use super::shared_memory::{NODE_SLOTS, Slot};
use super::{FastClock, nanos, since_boot};
use uo2cb_sys::procfs;

/// How often the participants are examined while the clock does not skip.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long the clock waits for a stopped node. A shorter stop takes as long on the clock as in reality, so it
/// cannot fence the node.
const STOPPED_NODE_DELAY: Duration = Duration::from_secs(2);
/// How long one participant may keep the clock from skipping before that is reported.
const WARNING_DELAY: Duration = Duration::from_secs(5);

/// Identifies a process across PID namespaces.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ProcessId {
    /// The inode number of the PID namespace in which `pid` is valid.
    namespace: u32,
    pid: u32,
}

/// The state that the waiters of one [`FastClock`] value share.
pub(super) struct StallMonitor {
    /// The clock's offset during the current stall.
    skipped: Duration,
    next_check: Instant,
    /// The slots that blocked the clock at the latest check, each with the time since which it has done so.
    blockers: BTreeMap<usize, Instant>,
    /// For each slot that has been examined: its process, and that process's directory in /proc if it is visible.
    proc_dirs: BTreeMap<usize, (ProcessId, Option<PathBuf>)>,
}

impl StallMonitor {
    pub(super) fn new() -> Self {
        Self {
            skipped: Duration::ZERO,
            next_check: Instant::now(),
            blockers: BTreeMap::new(),
            proc_dirs: BTreeMap::new(),
        }
    }

    /// Starts to measure a new stall.
    pub(super) fn restart(&mut self, clock: &FastClock) {
        self.skipped = clock.skipped();
        self.next_check = Instant::now() + CHECK_INTERVAL;
        self.blockers.clear();
    }

    /// Removes the marks of processes that run again. Returns true if there were any.
    pub(super) fn find_resumed(&mut self, participants: &Participants<'_>) -> bool {
        let mut any_resumed = false;
        for (index, slot) in &participants.stopped {
            if self.is_stopped(*index, slot) == Some(false) {
                slot.stopped.store(0, SeqCst);
                any_resumed = true;
            }
        }
        any_resumed
    }

    /// Marks the stopped processes that block the clock, and warns of any other lasting stall.
    pub(super) fn check(&mut self, clock: &FastClock, participants: &Participants<'_>) {
        if clock.skipped() != self.skipped {
            self.restart(clock);
            return;
        }
        if Instant::now() < self.next_check {
            return;
        }
        self.next_check = Instant::now() + CHECK_INTERVAL;

        let now = nanos(since_boot(Some(clock)));
        let changes = clock.memory().changes.load(SeqCst);
        let earlier = std::mem::take(&mut self.blockers);
        for (index, slot) in &participants.slots {
            if slot.busy.load(SeqCst) == 0 && !slot.is_due(slot.deadline.load(SeqCst), now, changes) {
                continue;
            }
            let since = earlier.get(index).copied().unwrap_or_else(Instant::now);
            self.blockers.insert(*index, since);

            let may_ignore = slot.is_waiter() || *index < NODE_SLOTS && since.elapsed() >= STOPPED_NODE_DELAY;
            let is_ignored = may_ignore && self.mark_if_stopped(*index, slot);
            if !is_ignored && since.elapsed() >= WARNING_DELAY {
                clock.warn(&format!(
                    "the fast clock runs in real time while it waits for pid {}; check whether that process, or a \
                     consumer of its events, is stopped or hung",
                    slot.pid.load(SeqCst)
                ));
            }
        }
    }

    /// Marks the slot as stopped if a signal has stopped its process. Returns whether it did.
    pub(super) fn mark_if_stopped(&mut self, index: usize, slot: &Slot) -> bool {
        let is_stopped = self.is_stopped(index, slot) == Some(true);
        if is_stopped {
            slot.stopped.store(1, SeqCst);
        }
        is_stopped
    }

    /// Whether a signal has stopped the slot's process. Returns `None` if that process is not visible in /proc.
    fn is_stopped(&mut self, index: usize, slot: &Slot) -> Option<bool> {
        let process = ProcessId { namespace: slot.pid_namespace.load(SeqCst), pid: slot.pid.load(SeqCst) };
        if self.proc_dirs.get(&index).is_none_or(|(known, _)| *known != process) {
            self.proc_dirs.insert(index, (process, find_proc_dir(process)));
        }

        let (_, proc_dir) = self.proc_dirs.get(&index)?;
        let (state, _) = procfs::state_and_parent(proc_dir.as_ref()?)?;
        Some(state == 'T')
    }
}

/// The inode number of a process's PID namespace, given its directory in /proc.
pub(super) fn pid_namespace(dir: &Path) -> Option<u32> {
    fs::metadata(dir.join("ns/pid")).ok()?.ino().try_into().ok()
}

fn find_proc_dir(ProcessId { namespace, pid }: ProcessId) -> Option<PathBuf> {
    let pid = pid.to_string();
    let is_match = |dir: &PathBuf| {
        if pid_namespace(dir) != Some(namespace) {
            return false;
        }
        // The last entry of `NSpid` is the PID in the process's own namespace.
        let status = procfs::read_text(dir.join("status")).unwrap_or_default();
        procfs::field(&status, "NSpid").and_then(|pids| pids.split_whitespace().next_back()) == Some(&pid)
    };

    let direct = Path::new("/proc").join(&pid);
    if is_match(&direct) {
        return Some(direct);
    }
    fs::read_dir("/proc").ok()?.flatten().map(|entry| entry.path()).find(is_match)
}
