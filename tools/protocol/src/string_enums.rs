//! String enums for states and causes. Within one protocol version, existing values never change, but new
//! ones may be added.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Defines string enums. An unknown value from a newer version becomes `Other`.
/// docs/reference/json-output.md describes the values.
macro_rules! string_enums {
    ($($(#[$about:meta])* $name:ident { $($variant:ident = $word:literal,)+ })+) => {$(
        $(#[$about])*
        #[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum $name {
            $(#[doc = concat!("`", $word, "`")] #[serde(rename = $word)] $variant,)+
            /// A value that this version does not know.
            #[serde(untagged)]
            Other(String),
        }

        impl Default for $name {
            /// Returns `Other` with an empty string.
            fn default() -> Self {
                Self::Other(String::new())
            }
        }

        impl Word for $name {
            fn word(&self) -> &str {
                match self {
                    $(Self::$variant => $word,)+
                    Self::Other(word) => word,
                }
            }
        }

        impl From<&str> for $name {
            fn from(word: &str) -> Self {
                match word {
                    $($word => Self::$variant,)+
                    other => Self::Other(other.into()),
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.word())
            }
        }
    )+};
}
pub(crate) use string_enums;

/// An enum that is serialized as a string.
pub trait Word {
    /// Returns the serialized form of the value.
    fn word(&self) -> &str;
}

string_enums! {
    /// Whether an event reports a node as up or down.
    Edge {
        Up = "up",
        Down = "down",
    }

    /// Why a node is up or down.
    Cause {
        Linked = "linked",
        Unlinked = "unlinked",
        Beats = "beats",
        Silent = "silent",
        Restarted = "restarted",
        Stopped = "stopped",
    }

    /// The lifecycle state of a disk heartbeat region.
    RegionPhase {
        Incomplete = "incomplete",
        NoDevice = "no device",
        Opening = "opening",
        Reading = "reading",
        Starting = "starting",
        Steady = "steady",
        Silent = "silent",
        Stopping = "stopping",
    }

    /// The state of the connection to another node.
    PeerPhase {
        None = "none",
        Connecting = "connecting",
        Handshake = "handshake",
        Connected = "connected",
        Silent = "silent",
        Lost = "lost",
    }

    /// Why a request or an operation was rejected. Only the cases that a client must tell apart have a code.
    ErrorCode {
        DiskUnreadable = "disk-unreadable",
        NoLocalNode = "no-local-node",
        NoSuchRegion = "no-such-region",
        NotABlockDevice = "not-a-block-device",
        RegionNotSteady = "region-not-steady",
        SlotOutOfRange = "slot-out-of-range",
        SlotsOverlap = "slots-overlap",
        UnknownRequest = "unknown-request",
    }

    /// The kind of a lab fault.
    FaultKind {
        Clock = "clock",
        CrashAtCall = "crash-at-call",
        Partition = "cut",
        Delay = "delay",
        HangStack = "hang-stack",
        Kill = "kill",
        KillStack = "kill-stack",
        Loss = "lose",
        Mount = "mount",
        Pause = "pause",
        Slow = "slow",
        SlowCall = "slow-call",
        Stop = "stop",
        TermStack = "term-stack",
        FenceFails = "fence-fails",
        FenceSlow = "fence-slow",
        FenceMisreports = "fence-misreports",
        UnfinishedJoin = "unfinished-join",
        UnfinishedLeave = "unfinished-leave",
        KillStackAtCall = "kill-stack-at-call",
        StallAtCall = "stall-at-call",
        Renumber = "renumber",
        Recover = "recover",
    }

    /// An extra request that the stack check makes while a region is in use, before it unmounts the region.
    MountProbe {
        BusyLeave = "busy-leave",
        RepeatedJoin = "repeated-join",
    }

    /// The run state of a lab node.
    LabNodeState {
        Starting = "starting",
        Up = "up",
        Paused = "paused",
        Stopped = "stopped",
        Killed = "killed",
        Fenced = "fenced",
        Failed = "failed",
    }
}
