//! The actions of a stack, and the rules with which a node holds the caller of one.
//!
//! A fault at an action holds its caller just before or after it. So the fault hits a window of a few milliseconds, and
//! hits it again in a replay.

use uo2cb_control::CallFault;
use uo2cb_protocol::{Fault, FaultKind, TreeCall, make};

use crate::rpc::{FENCE_ACTION, hold_time};

/// A call on the tree or a fence request, at which a fault can hit a stack.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Action {
    /// `lab kill` of a peer.
    Fence,
    /// Removing a peer's symlink.
    UnlinkPeer,
    /// Creating a peer's symlink.
    SymlinkPeer,
    /// Creating the node's own symlink.
    SymlinkOwn,
    /// Creating a region.
    Mkdir,
    /// Removing the node's own symlink.
    UnlinkOwn,
    /// Removing a region.
    Rmdir,
}

impl Action {
    /// The actions that follow the failure of a node.
    pub const OF_FAILURE: [Self; 4] = [Self::Fence, Self::UnlinkPeer, Self::SymlinkPeer, Self::SymlinkOwn];
    /// The other actions, which need a join or a leave.
    pub const OF_REQUEST: [Self; 3] = [Self::Mkdir, Self::UnlinkOwn, Self::Rmdir];

    /// All actions.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::OF_FAILURE.into_iter().chain(Self::OF_REQUEST)
    }

    /// The name in a schedule file. For a call, it is also the name in a call fault.
    pub fn name(self) -> &'static str {
        match self {
            Self::Fence => FENCE_ACTION,
            Self::UnlinkPeer => "unlink-peer",
            Self::SymlinkPeer => "symlink-peer",
            Self::SymlinkOwn => "symlink-own",
            Self::Mkdir => "mkdir",
            Self::UnlinkOwn => "unlink-own",
            Self::Rmdir => "rmdir",
        }
    }

    /// The point before or after the action.
    pub fn to_call(self, after: bool) -> TreeCall {
        let (name, own) = match self {
            Self::UnlinkPeer => ("unlink", Some(false)),
            Self::UnlinkOwn => ("unlink", Some(true)),
            Self::SymlinkPeer => ("symlink", Some(false)),
            Self::SymlinkOwn => ("symlink", Some(true)),
            Self::Fence | Self::Mkdir | Self::Rmdir => (self.name(), None),
        };
        make!(TreeCall { after, name: name.to_owned(), own })
    }

    /// The inverse of [`to_call`](Self::to_call).
    pub fn of(call: &TreeCall) -> Option<Self> {
        Self::all().find(|action| {
            let candidate = action.to_call(call.after);
            candidate.name == call.name && candidate.own == call.own
        })
    }
}

/// Whether the fault delays every matching action. It only widens races, and gives the stack no reason to react.
pub fn is_repeated_delay(fault: &Fault) -> bool {
    fault.kind == FaultKind::SlowCall && !is_interruption(fault)
}

/// Whether the fault is at an action, and hits a node only once.
pub fn is_interruption(fault: &Fault) -> bool {
    fault.call.as_ref().is_some_and(|call| fault.kind != FaultKind::SlowCall || call.once == Some(true))
}

/// Returns the rule that holds the callers of `fault` on `node`. The lab supervisor holds fence requests itself.
pub fn rule(fault: &Fault, node: u8) -> Option<CallFault> {
    let call = fault.call.as_ref()?;
    let action = Action::of(call)?;
    if fault.target.node.is_some_and(|target| target != node) {
        return None;
    }

    let path = match action {
        Action::Fence => return None,
        Action::Mkdir | Action::Rmdir => "heartbeat/*",
        _ => "heartbeat/*/*",
    };
    let effect = if call.after { "delay-after" } else { "delay" };
    let numbers = if is_interruption(fault) { "@1" } else { "" };
    format!("{}:{path}={effect}:{}ms{numbers}", action.name(), hold_time(fault).as_millis()).parse().ok()
}
