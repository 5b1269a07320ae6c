//! Closes volumes to ocfs2-tools, and finds the tools that had passed a gate before it closed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use uo2cb_core::Caller;
use uo2cb_core::mirror_state::Gate;
use uo2cb_sys::escape::strip_errno;
use uo2cb_sys::procfs;

use super::ocfs2_tools_refcount::{self, Semaphores, Share};
use super::{Shared, State, block_devices, uptime};
use crate::daemon::log::Log;
use crate::daemon::threads::{self, ThreadKind};

/// How often the thread of a closed gate asks whether to open it.
const GATE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a reference counts as a waiting tool if /proc does not tell. `o2cb_cluster_check` gives up after 60 s.
const UNKNOWN_REFERENCE_TIMEOUT: Duration = Duration::from_secs(70);

/// An unlink(2) of the local node that has not returned, because a tool has delayed the leave.
pub(super) struct PendingUnlink {
    pub(super) name: String,
    pub(super) caller: Caller,
    /// The last time at which the kernel had the region.
    pub(super) delayed_at: Duration,
    pub(super) reply: Box<dyn FnOnce() + Send>,
}

/// The references that keep ocfs2-tools from removing regions with the user heartbeat.
#[derive(Default)]
pub(super) struct References {
    /// An entry is `None` after a failure that has been logged.
    by_region: BTreeMap<String, Option<Share>>,
    /// The regions that a tool has created for a disk heartbeat of its own.
    created_by_tools: BTreeSet<String>,
}

impl References {
    /// Takes a region's reference, or restores it.
    pub(super) fn take(&mut self, region: &str, log: &Log) {
        if let Some(Some(share)) = self.by_region.get_mut(region) {
            // This fails if the semaphores have been removed.
            if share.hold_one().is_ok() {
                return;
            }
        }

        let result = Share::new(region).and_then(|mut share| share.hold_one().map(|()| share));
        if let (Err(error), false) = (&result, self.by_region.contains_key(region)) {
            log.warn(&format!(
                "region {region}: cannot take a reference, so ocfs2-tools will remove the region \
                 after a failed mount: {error}"
            ));
        }
        self.by_region.insert(region.to_owned(), result.ok());
    }

    pub(super) fn record_mkdir(&mut self, region: &str, thread: u32) {
        if locked_by(region, thread).is_some() {
            self.created_by_tools.insert(region.to_owned());
        } else {
            self.created_by_tools.remove(region);
        }
    }

    /// A tool that the gate has refused tries to remove the region, although the count is not zero.
    pub(super) fn forbids_rmdir(&self, region: &str, thread: u32) -> bool {
        let is_of_stack = self.by_region.contains_key(region) && !self.created_by_tools.contains(region);
        is_of_stack && locked_by(region, thread).is_some_and(|set| set.count().is_ok_and(|count| count > 0))
    }
}

/// Returns a region's semaphores if the process of `thread` has their lock, as a tool does during mkdir(2) and rmdir(2).
fn locked_by(region: &str, thread: u32) -> Option<Semaphores> {
    let set = Semaphores::find(region).ok()?;
    let holder = set.lock_holder()?;
    let is_holder = holder == thread || Path::new(&format!("/proc/{holder}/task/{thread}")).exists();
    is_holder.then_some(set)
}

fn failed(error: &io::Error) -> Gate {
    Gate::Failed(format!("cannot close the volume with the semaphore of ocfs2-tools: {}", strip_errno(error)))
}

impl Shared {
    /// Starts a thread for each closed volume that has none.
    pub(super) fn close_gates(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let mut closures = state.machine.closures();
        closures.retain(|(name, _)| !state.gate_threads.contains_key(name));
        for (name, _) in &closures {
            state.gate_threads.insert(name.clone(), 0);
            state.machine.set_gate(name, Gate::Changing);
        }
        drop(state);

        for (name, _) in closures {
            let shared = Arc::clone(self);
            let region = name.clone();
            if let Err(error) = threads::spawn("gate", ThreadKind::Ordinary, move || shared.run_gate(&region))
            {
                // The next call tries again.
                let mut state = self.state.lock();
                state.gate_threads.remove(&name);
                state.machine.set_gate(&name, failed(&error));
            }
        }
    }

    fn run_gate(&self, name: &str) {
        self.references.lock().take(name, self.log());
        ocfs2_tools_refcount::undo_at_thread_exit();

        while let Err(error) = self.keep_closed(name) {
            if !self.report_gate(name, failed(&error), 0) {
                break;
            }
            thread::sleep(GATE_POLL_INTERVAL);
        }

        self.wake_after(|state| {
            state.machine.set_gate(name, Gate::Open);
            state.gate_threads.remove(name);
        });
    }

    /// Keeps the count full for as long as the state machine wants that.
    fn keep_closed(&self, name: &str) -> io::Result<()> {
        let mut share = Share::new(name)?;
        share.fill()?;
        self.wake_after(|state| record_gate(state, name, Gate::Closed, share.amount()));

        while self.report_gate(name, Gate::Closed, share.amount()) {
            share.refill(GATE_POLL_INTERVAL)?;
            share.fill()?;
        }
        Ok(())
    }

    /// Returns false if the gate must open instead.
    fn report_gate(&self, name: &str, gate: Gate, amount: i16) -> bool {
        let mut state = self.state.lock();
        let is_closed = state.machine.closure(name).is_some();
        if is_closed {
            record_gate(&mut state, name, gate, amount);
        } else {
            record_gate(&mut state, name, Gate::Changing, 0);
        }
        is_closed
    }

    /// Lets each unlink return whose leave is complete. A killed caller cannot exit before it has a reply.
    pub(super) fn complete_unlinks(&self) {
        let pending = std::mem::take(&mut self.state.lock().pending_unlinks);
        for mut unlink in pending {
            let status = procfs::read_text(format!("/proc/{}/status", unlink.caller.pid));
            let is_killed = status.is_ok_and(|status| procfs::SignalSets::parse(&status).is_dying());

            let mut state = self.state.lock();
            let is_delayed = state.machine.is_leave_delayed(&unlink.name);
            if is_delayed {
                unlink.delayed_at = uptime();
            }
            let has_left =
                !is_delayed && state.machine.is_settled(&unlink.name, uptime() - unlink.delayed_at);

            if has_left || is_killed || state.stopping {
                drop(state);
                (unlink.reply)();
            } else {
                state.pending_unlinks.push(unlink);
            }
        }
    }

    /// Whether a mount or a tool may be waiting in the kernel for the nodes of a region with the user heartbeat.
    pub(super) fn has_waiting_tool(&self, name: &str) -> bool {
        let state = self.state.lock();
        if state.machine.marker_writer(name).is_none() {
            return false;
        }
        let own = state.gate_threads.get(name).unwrap_or(&0).saturating_add(1);
        let references = Semaphores::find(name).and_then(Semaphores::count).map_or(0, |count| count - own);
        drop(state);

        references > 0 && self.has_reference_holder(name, references) || self.stack.has_superblock(name)
    }

    /// A reference can outlive its tool: a killed mount.ocfs2 leaves one, and so does a second mount of a device.
    /// However, a waiting tool has the device open, and its waits for nodes and disks are uninterruptible.
    fn has_reference_holder(&self, name: &str, references: i16) -> bool {
        let lock_holder = Semaphores::find(name).ok().and_then(Semaphores::lock_holder);
        let devices = block_devices::opened_by_active_processes(lock_holder);
        let mut state = self.state.lock();
        let mut is_unknown = devices.is_err();
        let mut is_waiting = false;
        for device in devices.iter().flatten() {
            match state.machine.has_volume(&device.name, name) {
                Some(true) if !device.may_wait_for_tree => is_waiting = true,
                Some(true) | None => is_unknown = true,
                Some(false) => {}
            }
        }
        if !is_unknown {
            state.unknown_references.remove(name);
            return is_waiting;
        }

        let now = uptime();
        let (known, since) = state.unknown_references.entry(name.to_owned()).or_insert((references, now));
        if std::mem::replace(known, references) != references {
            *since = now;
        }
        is_waiting || now < *since + UNKNOWN_REFERENCE_TIMEOUT
    }
}

fn record_gate(state: &mut State, name: &str, gate: Gate, amount: i16) {
    state.machine.set_gate(name, gate);
    state.gate_threads.insert(name.to_owned(), amount);
}
