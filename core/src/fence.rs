//! Self-fencing: the reasons for it and the deadlines that lead to it (the kernel's `o2quo_fence_self`).
//!
//! The driver and its configuration determine how the fence is performed.

use alloc::string::String;
use core::fmt;
use core::time::Duration;

use crate::entry_name::Name;
use crate::escape::write_method_text;
use crate::messages::quorum_decision::Decision;
use crate::time::Instant;

/// How the node self-fences (the `fence_method` attribute).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FenceMethod {
    /// `reset`: reboot immediately.
    #[default]
    Reset,
    /// `panic`: make the kernel panic.
    Panic,
}

impl FenceMethod {
    /// The value as shown in `fence_method`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Reset => "reset",
            Self::Panic => "panic",
        }
    }
}

/// Why this node fences itself.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "most fields say by their names what they are")]
#[non_exhaustive]
pub enum FenceReason {
    /// No heartbeat succeeded within the write timeout, so peers may declare this node dead.
    WriteTimeout {
        region: Name,
        device: String,
        /// The time since the last successful heartbeat.
        silent: Duration,
    },
    /// o2net has failed, so peers see this node's heartbeat but cannot connect to it. This node self-fences
    /// so that no peer does. A peer is at risk if it runs the kernel's o2cb and has a file system mounted.
    Network { what: String },
    /// This node lost its connections to too many live nodes.
    Quorum(Decision),
    /// A heartbeat method's own reason. It is shown like the text of [`Note::Custom`](crate::Note::Custom).
    Custom(String),
}

impl FenceReason {
    /// The value of the key `why` in the JSON log.
    #[doc(hidden)]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::WriteTimeout { .. } => "write timeout",
            Self::Network { .. } => "network",
            Self::Quorum(_) => "quorum",
            Self::Custom(_) => "method",
        }
    }
}

impl fmt::Display for FenceReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WriteTimeout { region, device, silent } => {
                let ms = silent.as_millis();
                write!(f, "heartbeat write timeout on region {region} ({device}) after {ms} milliseconds")
            }
            Self::Network { what } => write!(f, "o2net failed: {what}"),
            Self::Quorum(decision) => decision.fmt(f),
            Self::Custom(text) => write_method_text(f, text),
        }
    }
}

/// Whether peers rely on this node's heartbeat, and until when. This is the input for a watchdog.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HeartbeatState {
    /// No peer relies on the heartbeat, because no region is steady or because the `user` heartbeat method is
    /// in use.
    Unwatched,
    /// Peers rely on the heartbeat, which is valid until the given deadlines.
    Good(FenceDeadlines),
    /// This node is fenced.
    Fenced,
}

/// The deadlines that follow from the last successful heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FenceDeadlines {
    /// The time at which the heartbeat method fences this node, unless another heartbeat succeeds first.
    pub self_fence_at: Instant,
    /// The earliest time at which peers declare this node dead. The node must have stopped by then.
    pub declared_dead_at: Instant,
    /// The write timeout. It is the time between the start of the last successful heartbeat write and
    /// `self_fence_at`.
    pub timeout: Duration,
}
