//! Decides which volumes are *closed*.
//!
//! The kernel mounts any volume once the local node is live in any region. A volume is therefore closed whenever the
//! kernel might not see its users. The daemon closes a volume's *gate* by its UUID. That refuses ocfs2-tools on every
//! device, including one that is attached later.
//!
//! A tool that has passed the gate can wait in the kernel for a live node that is unreachable. If the kernel lost that
//! node, the tool would continue alone. A leave therefore closes the gate, and then keeps the region until no tool waits.

use std::collections::BTreeMap;
use std::time::Duration;

use uo2cb_core::NodeNum;
use uo2cb_core::heartbeat::disk::PERIOD;

use super::devices::{Closure, DEVICE_TIMEOUT};
use super::{Drain, MirrorState, Phase, Region};

/// The state of a volume's gate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Gate {
    /// Tools can pass.
    Open,
    /// The daemon is opening or closing the gate.
    Changing,
    /// No further tool can pass.
    Closed,
    /// The daemon cannot close the gate for this reason, and retries.
    Failed(String),
}

impl MirrorState {
    /// Why the volume of a region must be closed, or `None` if it must be open.
    pub(crate) fn closure(&self, name: &str) -> Option<Closure> {
        let region = self.regions.get(name).filter(|region| region.is_guarded())?;
        if region.is_unjoined() {
            return self.unjoined_closure(name).filter(|_| self.can_mount());
        }

        if !region.is_local_up || self.is_shutting_down {
            Some(Closure::Leaving)
        } else if !region.is_ready() {
            Some(Closure::Joining)
        } else {
            self.unseen_user(region).map(Closure::UnseenUser)
        }
    }

    /// All regions whose volumes must be closed.
    pub(crate) fn closures(&self) -> Vec<(String, Closure)> {
        self.regions.keys().filter_map(|name| Some((name.clone(), self.closure(name)?))).collect()
    }

    /// A user that the kernel lacks. The stack has not linked it, or has unlinked it although it still writes markers.
    pub(super) fn unseen_user(&self, region: &Region) -> Option<NodeNum> {
        let unlinked =
            region.nodes(|peer| peer.is_user() && !peer.link.exists && peer.link.unlinked_at.is_none());
        unlinked.iter().find(|node| !self.kernel.live.contains(*node))
    }

    /// Reports the state of a gate. Report [`Gate::Changing`] before you change it.
    pub(crate) fn set_gate(&mut self, name: &str, gate: Gate) {
        if gate == Gate::Open {
            self.gates.remove(name);
        } else {
            self.gates.insert(name.into(), gate);
        }
    }

    pub(super) fn gate(&self, name: &str) -> &Gate {
        self.gates.get(name).unwrap_or(&Gate::Open)
    }

    /// Whether the gate of each closed volume is closed.
    pub(crate) fn are_gates_closed(&self) -> bool {
        self.closures().iter().all(|(name, _)| *self.gate(name) == Gate::Closed)
    }

    /// Whether a region's gate has followed the last change, as far as it can.
    pub(super) fn is_gate_settled(&self, name: &str) -> bool {
        match self.gate(name) {
            Gate::Open => self.closure(name).is_none(),
            Gate::Changing => false,
            Gate::Closed => self.closure(name).is_some(),
            Gate::Failed(_) => true,
        }
    }

    /// The regions that the kernel can lose as soon as no tool waits in them. Report on each with
    /// [`set_waiting_tool`](Self::set_waiting_tool).
    pub(crate) fn draining_regions(&self) -> Vec<String> {
        let is_draining =
            |(name, region): &(&String, &Region)| region.is_stopping() && *self.gate(name) == Gate::Closed;
        self.regions.iter().filter(is_draining).map(|(name, _)| name.clone()).collect()
    }

    /// Reports whether a mount or a tool has passed a region's gate, and may be waiting in the kernel.
    pub(crate) fn set_waiting_tool(&mut self, name: &str, is_waiting: bool) {
        if let Some(Phase::Stopping { drain, .. }) =
            self.regions.get_mut(name).map(|region| &mut region.phase)
        {
            *drain = if is_waiting { Drain::ToolWaits } else { Drain::Complete };
        }
    }

    /// Whether the kernel still has a region after the local node's unlink. The event is complete, so that other
    /// regions proceed. However, unlink(2) must not return yet, because the stack would tell the peers that the node has
    /// left.
    pub(crate) fn is_leave_delayed(&self, name: &str) -> bool {
        self.regions.get(name).is_some_and(Region::is_stopping)
    }

    /// Whether the unlink(2) of a delayed leave can return. `since_stop` is the time since the kernel had the region.
    pub(crate) fn is_leave_complete(&self, name: &str, since_stop: Duration) -> bool {
        !self.is_leave_delayed(name) && self.is_settled(name, since_stop)
    }

    /// Whether the daemon should *claim* the device of a region's markers, by opening it exclusively. That also stops
    /// a direct mount(2), which does not pass the gate. Nothing waits for a claim to succeed.
    pub(crate) fn must_claim(&self, name: &str) -> bool {
        self.closure(name) == Some(Closure::Joining)
    }

    /// Reports a claim before the device is opened, and its end after the device has been closed.
    pub(crate) fn set_claimed(&mut self, name: &str, is_claimed: bool) {
        if is_claimed {
            self.claims.insert(name.into());
        } else {
            self.claims.remove(name);
        }
    }

    /// Tells for each region in which the local node is up whether the daemon lets its volume be mounted.
    pub(crate) fn mountable_regions(&self) -> BTreeMap<String, bool> {
        let is_mountable = |name: &str, region: &Region| {
            let is_open = *self.gate(name) == Gate::Open && !self.claims.contains(name);
            region.is_ready() && self.closure(name).is_none() && is_open
        };
        let joined = self.regions.iter().filter(|(_, region)| region.is_local_up);
        joined.map(|(name, region)| (name.clone(), is_mountable(name, region))).collect()
    }

    /// Whether the mkdir(2) of a region can return, after it has `waited` this long. A tool may follow immediately.
    pub(crate) fn is_creation_settled(&self, name: &str, waited: Duration) -> bool {
        let is_search_done = self.are_devices_examined() || waited >= DEVICE_TIMEOUT + PERIOD;
        is_search_done && self.is_gate_settled(name)
    }
}
