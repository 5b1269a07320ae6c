//! The threads that keep volumes closed to ocfs2-tools.

use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use uo2cb_node::mirror::{ThreadKind, spawn};
use uo2cb_sys::escape::strip_errno;

use super::ocfs2_tools_refcount::{self, Share};
use super::state::Gate;
use super::{Shared, State};

/// How often the thread of a closed gate asks whether to open it.
const GATE_POLL_INTERVAL: Duration = Duration::from_millis(100);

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
            if let Err(error) = spawn("gate", ThreadKind::Ordinary, move || shared.run_gate(&region)) {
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
}

fn record_gate(state: &mut State, name: &str, gate: Gate, amount: i16) {
    state.machine.set_gate(name, gate);
    state.gate_threads.insert(name.to_owned(), amount);
}
