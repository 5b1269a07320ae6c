//! Returns a running node to the state in which it was started.

use crossbeam_channel::{Receiver, Select};
use uo2cb_core::Config;

use super::{LOG_FLUSH_TIMEOUT, Node};
use crate::daemon::reset_request::ResetReply;
use crate::daemon_config::NodeConfig;
use crate::mirror::Mirror;

/// The options that a reset applies again, and the requests to do so.
pub(super) struct Resets {
    pub(super) requests: Receiver<ResetReply>,
    pub(super) engine_config: Config,
    pub(super) config: NodeConfig,
}

impl<M: Mirror> Node<M> {
    /// Carries out `reset` requests until a shutdown is requested. `set_up` creates the initial cluster, if there is
    /// one. Returns immediately if the node does not allow resets.
    #[doc(hidden)]
    pub fn serve_resets(&self, set_up: impl Fn() -> Result<(), String>) {
        self.mark_started();

        let Some(resets) = &self.resets else { return };
        let mut select = Select::new();
        select.recv(self.stop.requests());
        select.recv(&resets.requests);

        let mut count = 0;
        while !self.stop.is_requested() {
            select.ready();
            let Ok(reply) = resets.requests.try_recv() else { continue };
            let result = self.reset(resets, &set_up);

            count += 1;
            self.monitor.log.reset(count, if result.is_ok() { "done" } else { "failed" });
            self.monitor.log.flush(LOG_FLUSH_TIMEOUT);
            reply(result.map_err(|why| format!("the reset is incomplete: {why}")));
        }
    }

    fn reset(&self, resets: &Resets, set_up: impl Fn() -> Result<(), String>) -> Result<(), String> {
        let emptied = self.monitor.reset(&resets.engine_config).map_err(|timeout| timeout.to_string());
        let configured = emptied.and_then(|()| {
            if let Some(mode) = &resets.config.heartbeat_mode {
                self.write("cluster/heartbeat_mode", mode).map_err(|refusal| refusal.to_string())?;
            }
            set_up()
        });

        // Add the rules last. A call that one of them blocks would keep the kernel from updating its caches.
        self.monitor.wait_for_mounts().map_err(|timeout| timeout.to_string())?;
        self.monitor.add_call_faults(resets.config.call_faults.clone())?;
        configured
    }
}
