//! Carries the wakeups of heartbeat methods to the engine.
//!
//! A waker only fills a channel, so it can be used on any thread and under any lock, including the monitor's.

use std::io;
use std::sync::Arc;
use std::task::{Wake, Waker};

use crossbeam_channel::{Receiver, Sender, bounded};
use uo2cb_core::Input;
use uo2cb_core::heartbeat::Method;

use super::Monitor;
use crate::daemon::threads::{self, ThreadKind};

struct ChannelWaker(Sender<()>);

impl Wake for ChannelWaker {
    fn wake(self: Arc<Self>) {
        // A full channel already holds a wakeup.
        let _ = self.0.try_send(());
    }
}

/// Gives each method a waker, and returns the channel that receives the wakeups.
pub(crate) fn give_wakers(methods: &mut [Box<dyn Method>]) -> Receiver<()> {
    let (sender, wakeups) = bounded(1);
    let waker = Waker::from(Arc::new(ChannelWaker(sender)));
    for method in methods {
        method.set_waker(waker.clone());
    }
    wakeups
}

impl Monitor {
    /// Starts the thread that passes `wakeups` to the engine. It exits when the last waker is dropped, or at the first
    /// wakeup after the node is gone.
    pub(crate) fn forward_wakeups(&self, wakeups: Receiver<()>) -> io::Result<()> {
        let monitor = self.this.clone();
        threads::spawn("method-waker", ThreadKind::Monitor, move || {
            for () in wakeups {
                let Some(monitor) = monitor.upgrade() else { return };
                monitor.enter(|state, now| state.engine.handle(now, Input::Wake));
            }
        })?;
        Ok(())
    }
}
