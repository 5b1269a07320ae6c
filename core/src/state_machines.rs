//! Holds the engine's state machines, and builds the context that a call to a state machine needs.

use core::time::Duration;

use crate::call_context::Call;
use crate::effect::Effects;
use crate::error::Refusal;
use crate::heartbeat::{Context, Disk, Heartbeat, Method};
use crate::ids::NodeNum;
use crate::log_record::Note;
use crate::logmask::LogMask;
use crate::net::{self, Net, Timing};
use crate::nodeman::NodeManager;
use crate::quorum::{NodeChange, QuorumAdapter};
use crate::time::Instant;

#[derive(Debug)]
pub(crate) struct StateMachines {
    pub(crate) nodes: NodeManager,
    pub(crate) heartbeat: Heartbeat,
    pub(crate) quorum: QuorumAdapter,
    pub(crate) net: Net,
    pub(crate) logmask: LogMask,
}

impl StateMachines {
    pub(crate) fn new(nodes: NodeManager, heartbeat: Heartbeat) -> Self {
        Self {
            nodes,
            heartbeat,
            quorum: QuorumAdapter::default(),
            net: Net::default(),
            logmask: LogMask::default(),
        }
    }

    /// The active heartbeat method, and the context for calling it.
    pub(crate) fn active_method<'a>(
        &'a mut self,
        call: Call,
        effects: &'a mut Effects,
    ) -> (&'a mut dyn Method, Context<'a>) {
        let (method, layer) = self.heartbeat.active_mut();
        (method, Context { call, layer, nodes: &self.nodes, effects })
    }

    /// The disk method, and the context for calling it. It can still be stopping regions while it is not active.
    pub(crate) fn disk<'a>(
        &'a mut self,
        call: Call,
        effects: &'a mut Effects,
    ) -> (&'a mut Disk, Context<'a>) {
        let Heartbeat { disk, layer, .. } = &mut self.heartbeat;
        (disk, Context { call, layer, nodes: &self.nodes, effects })
    }

    pub(crate) fn for_each_method(
        &mut self,
        call: Call,
        effects: &mut Effects,
        mut f: impl FnMut(&mut dyn Method, Context<'_>),
    ) {
        let nodes = &self.nodes;
        self.heartbeat.for_each_method(|method, layer| f(method, Context { call, layer, nodes, effects }));
    }

    fn timing(&self) -> Timing {
        let Some(cluster) = self.nodes.cluster() else { return Timing::default() };
        let method = self.heartbeat.active();

        let ms = |ms: u32| Duration::from_millis(ms.into());
        Timing {
            idle: ms(cluster.idle_timeout_ms),
            keepalive: ms(cluster.keepalive_delay_ms),
            reconnect: ms(cluster.reconnect_delay_ms),
            heartbeat: method.heartbeat_timeout(),
            quorum_delay: method.quorum_delay(),
        }
    }

    /// Calls o2net. Afterwards, tells the node manager about the connected peers.
    pub(crate) fn with_net(
        &mut self,
        now: Instant,
        effects: &mut Effects,
        f: impl FnOnce(&mut Net, net::NetContext<'_>),
    ) {
        let timing = self.timing();
        f(&mut self.net, net::NetContext { now, nodes: &self.nodes, timing, effects });
        self.nodes.set_connected_peers(self.net.socket_count());
    }

    /// Reports a change to quorum, unless the active heartbeat method has no quorum.
    pub(crate) fn notify_quorum(
        &mut self,
        now: Instant,
        node: NodeNum,
        change: NodeChange,
        effects: &mut Effects,
    ) {
        let timing = self.timing();
        if let Some(delay) = timing.quorum_delay {
            self.quorum.change(node, change, now, delay.saturating_add(timing.idle), effects);
        }
    }

    /// Call this once the listening socket is bound.
    pub(crate) fn start_listening(&mut self, now: Instant, local: NodeNum, effects: &mut Effects) {
        let timing = self.timing();
        if let Some(delay) = timing.quorum_delay {
            self.quorum.start(local, now, delay.saturating_add(timing.idle), effects);
        }

        let up = self.heartbeat.layer.fill_node_map(None);
        self.with_net(now, effects, |net, cx| net.start(local, &up, cx));
    }

    pub(crate) fn stop_listening(&mut self, now: Instant, effects: &mut Effects) {
        self.quorum.stop();
        self.with_net(now, effects, |net, cx| net.stop(cx));
    }

    /// Handles a write to `heartbeat_mode` in configfs or sysfs.
    pub(crate) fn select_method(&mut self, data: &[u8], effects: &mut Effects) -> Result<(), Refusal> {
        let name = self.heartbeat.select(data, self.nodes.cluster().is_some())?;
        effects.note(Note::Method(name));
        Ok(())
    }
}
