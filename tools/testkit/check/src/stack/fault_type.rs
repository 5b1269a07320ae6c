//! The types of fault that the stack check injects.

use std::time::Duration;

use uo2cb_protocol::{Fault, FaultKind, LinkSet, Word, make};

use super::actions::EFFECTS;

/// The fault types that a user can select.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FaultType {
    /// Crash a node and boot it again later.
    Kill,
    /// Shut a node down cleanly and boot it again later.
    Stop,
    /// Pause a node, then resume it.
    Pause,
    /// Isolate a node from the network.
    Cut,
    /// Drop all packets that a node sends.
    CutOut,
    /// Drop all packets sent to a node.
    CutIn,
    /// Drop all packets between two nodes.
    CutPair,
    /// Delay all packets to and from a node.
    Delay,
    /// Delay packets to and from a node by random amounts, which reorders them.
    Jitter,
    /// Drop some of the packets to and from a node.
    Loss,
    /// Kill the stack on a node and restart it.
    KillStack,
    /// Pause the stack on a node, then resume it.
    HangStack,
    /// Make a node's file system slow to acknowledge up/down events.
    Slow,
    /// Step a node's clock by minutes, then restore it (VMs only).
    Clock,
    /// Split the nodes into two groups. Needs at least four nodes.
    CutGroups,
    /// Delay the caller of an action.
    SlowCall,
    /// Crash a node at one of its actions.
    CrashAtCall,
    /// Send SIGTERM to the stack on a node without unmounting, and restart the stack.
    TermStack,
    /// Make the fence device fail.
    FenceFails,
    /// Make the fence device slow.
    FenceSlow,
    /// Make the fence device report failure although it has worked.
    FenceMisreports,
    /// Kill a stack at one of its actions, and restart it.
    KillStackAtCall,
    /// Pause a stack at one of its actions, then resume it.
    StallAtCall,
    /// Number the nodes in reverse, from 0.
    Renumber,
}

/// How strong a fault is. Each type of fault uses at most one of the values.
#[derive(Clone, Copy, Default)]
pub(super) struct Severity {
    /// The latency of the network or the fence device. A clock is stepped by this many seconds.
    pub(super) delay_ms: u64,
    /// The packet loss, in parts per million.
    pub(super) loss_ppm: u32,
}

impl Severity {
    pub(super) fn delay(delay: Duration) -> Self {
        Self { delay_ms: delay.as_millis() as u64, loss_ppm: 0 }
    }

    pub(super) fn loss(loss_ppm: u32) -> Self {
        Self { delay_ms: 0, loss_ppm }
    }
}

impl FaultType {
    /// All fault types. Changing their order changes the schedule that a seed generates.
    pub(crate) const ALL: [Self; 24] = [
        Self::Kill,
        Self::Stop,
        Self::Pause,
        Self::Cut,
        Self::CutOut,
        Self::CutIn,
        Self::CutPair,
        Self::Delay,
        Self::Jitter,
        Self::Loss,
        Self::KillStack,
        Self::HangStack,
        Self::Slow,
        Self::Clock,
        Self::CutGroups,
        Self::SlowCall,
        Self::CrashAtCall,
        Self::TermStack,
        Self::FenceFails,
        Self::FenceSlow,
        Self::FenceMisreports,
        Self::KillStackAtCall,
        Self::StallAtCall,
        Self::Renumber,
    ];
    pub(super) const OF_FENCE_DEVICE: [Self; 3] = [Self::FenceFails, Self::FenceSlow, Self::FenceMisreports];

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Stop => "stop",
            Self::Pause => "pause",
            Self::Cut => "partition",
            Self::CutOut => "partition-out",
            Self::CutIn => "partition-in",
            Self::CutPair => "partition-pair",
            Self::Delay => "delay",
            Self::Jitter => "jitter",
            Self::Loss => "loss",
            Self::KillStack => "kill-stack",
            Self::HangStack => "hang-stack",
            Self::Slow => "slow",
            Self::Clock => "clock",
            Self::CutGroups => "partition-groups",
            Self::SlowCall => "slow-call",
            Self::CrashAtCall => "crash-at-call",
            Self::TermStack => "term-stack",
            Self::FenceFails => "fence-fails",
            Self::FenceSlow => "fence-slow",
            Self::FenceMisreports => "fence-misreports",
            Self::KillStackAtCall => "kill-stack-at-call",
            Self::StallAtCall => "stall-at-call",
            Self::Renumber => "renumber",
        }
    }

    /// Returns the fault type with this [`name`](Self::name).
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Returns the type of a step, or `None` for a mount or a recovery.
    pub(super) fn of(fault: &Fault) -> Option<Self> {
        let LinkSet { node, other, one_way, .. } = fault.cables;
        match fault.kind {
            FaultKind::Cut if fault.group.is_some() => Some(Self::CutGroups),
            FaultKind::Cut if one_way && node.is_some() => Some(Self::CutOut),
            FaultKind::Cut if one_way => Some(Self::CutIn),
            FaultKind::Cut if other.is_some() => Some(Self::CutPair),
            FaultKind::Cut => Some(Self::Cut),
            FaultKind::Delay if fault.jitter_ms.is_some() => Some(Self::Jitter),
            FaultKind::Lose => Some(Self::Loss),
            // The other kinds have the names of their types.
            _ => Self::from_name(fault.kind.word()),
        }
    }

    /// Returns the fault types that VM nodes support if `vm` is true, or else those that process nodes
    /// support.
    pub fn all(vm: bool) -> Vec<Self> {
        let is_supported = |kind: &Self| match kind {
            Self::Clock => vm,
            Self::Stop | Self::Slow | Self::TermStack | Self::Renumber => !vm,
            _ => !vm || !EFFECTS.contains(kind),
        };
        Self::ALL.into_iter().filter(is_supported).collect()
    }

    pub(super) fn is_network_fault(self) -> bool {
        use FaultType::{Cut, CutGroups, CutIn, CutOut, CutPair, Delay, Jitter, Loss};
        matches!(self, Cut | CutOut | CutIn | CutPair | CutGroups | Delay | Jitter | Loss)
    }

    /// Whether the generator draws faults of this type first. It adds the others afterwards, so that a seed keeps
    /// the faults and fault numbers that it had before those types existed.
    pub(super) fn is_basic(self) -> bool {
        self <= Self::Clock
    }

    /// Builds a fault of this type on `node`, for a type that has neither a peer nor a severity.
    pub(super) fn on(self, node: u8) -> Fault {
        self.with_severity(node, Severity::default())
    }

    /// Builds a fault of this type on `node`, for a type that has no peer.
    pub(super) fn with_severity(self, node: u8, severity: Severity) -> Fault {
        self.to_fault(node, node, severity)
    }

    /// Builds a fault of this type that names no node.
    pub(super) fn without_node(self) -> Fault {
        let any_node = 1;
        let mut fault = self.on(any_node);
        fault.cables = LinkSet::default();
        fault
    }

    /// Builds a fault of this type on `node`. `other` is the peer for a fault between two nodes.
    pub(super) fn to_fault(self, node: u8, other: u8, severity: Severity) -> Fault {
        let Severity { delay_ms, loss_ppm } = severity;
        let all = make!(LinkSet { node: Some(node) });

        let (kind, cables) = match self {
            Self::Kill => (FaultKind::Kill, all),
            Self::Stop => (FaultKind::Stop, all),
            Self::Pause => (FaultKind::Pause, all),
            Self::KillStack => (FaultKind::KillStack, all),
            Self::HangStack => (FaultKind::HangStack, all),
            Self::TermStack => (FaultKind::TermStack, all),
            Self::FenceFails => (FaultKind::FenceFails, LinkSet::default()),
            Self::FenceMisreports => (FaultKind::FenceMisreports, LinkSet::default()),
            Self::FenceSlow => return make!(Fault { kind: FaultKind::FenceSlow, ms: Some(delay_ms) }),
            Self::Slow => (FaultKind::Slow, all),
            Self::SlowCall => (FaultKind::SlowCall, all),
            Self::CrashAtCall => (FaultKind::CrashAtCall, all),
            Self::KillStackAtCall => (FaultKind::KillStackAtCall, all),
            Self::StallAtCall => (FaultKind::StallAtCall, all),
            Self::Renumber => (FaultKind::Renumber, LinkSet::default()),
            Self::Cut | Self::CutGroups => (FaultKind::Cut, all),
            Self::CutOut => (FaultKind::Cut, make!(LinkSet { node: Some(node), one_way: true })),
            Self::CutIn => (FaultKind::Cut, make!(LinkSet { other: Some(node), one_way: true })),
            Self::CutPair => (FaultKind::Cut, make!(LinkSet { node: Some(node), other: Some(other) })),
            Self::Delay => return make!(Fault { kind: FaultKind::Delay, cables: all, ms: Some(delay_ms) }),
            Self::Jitter => {
                return make!(Fault { kind: FaultKind::Delay, cables: all, jitter_ms: Some(delay_ms) });
            }
            Self::Loss => return make!(Fault { kind: FaultKind::Lose, cables: all, ppm: Some(loss_ppm) }),
            Self::Clock => {
                let seconds = if node < other { delay_ms as i64 } else { -(delay_ms as i64) };
                return make!(Fault { kind: FaultKind::Clock, cables: all, seconds: Some(seconds) });
            }
        };
        make!(Fault { kind, cables })
    }
}
