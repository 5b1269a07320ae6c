//! Holds the engine's state machines, and builds the context that a call to a state machine needs.

use core::time::Duration;

use crate::call_context::Call;
use crate::effect::Effects;
use crate::error::Refusal;
use crate::heartbeat::{Context, Heartbeat, Method};
use crate::ids::{ItemId, NodeNum};
use crate::log_record::Note;
use crate::logmask::LogMask;
use crate::net::{self, Net, Timing};
use crate::nodeman::NodeManager;
use crate::quorum::{NodeChange, QuorumAdapter};
use crate::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct StateMachines {
    pub(crate) nodes: NodeManager,
    pub(crate) heartbeat: Heartbeat,
    pub(crate) quorum: QuorumAdapter,
    pub(crate) net: Net,
    pub(crate) logmask: LogMask,
}

impl StateMachines {
    pub(crate) fn active_method<'a>(
        &'a mut self,
        call: Call,
        effects: &'a mut Effects,
    ) -> Result<(&'a mut dyn Method, Context<'a>), Refusal> {
        let name = self.heartbeat.active_name().ok_or(Refusal::NoMethod)?;
        self.method_by_name(name, call, effects).ok_or(Refusal::NoMethod)
    }

    /// The heartbeat method that created `region`, and the context for calling it.
    pub(crate) fn region_method<'a>(
        &'a mut self,
        region: ItemId,
        call: Call,
        effects: &'a mut Effects,
    ) -> Option<(&'a mut dyn Method, Context<'a>)> {
        self.method_by_name(self.heartbeat.layer.by_id(region)?.method, call, effects)
    }

    pub(crate) fn method_by_name<'a>(
        &'a mut self,
        name: &str,
        call: Call,
        effects: &'a mut Effects,
    ) -> Option<(&'a mut dyn Method, Context<'a>)> {
        let (method, layer) = self.heartbeat.by_name_mut(name)?;
        Some((method, Context { call, layer, nodes: &self.nodes, effects }))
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
        let (Some(cluster), Some(method)) = (self.nodes.cluster(), self.heartbeat.active()) else {
            return Timing::default();
        };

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
