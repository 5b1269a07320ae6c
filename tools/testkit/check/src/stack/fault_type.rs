//! The types of fault that the stack check injects.

use std::time::Duration;

use uo2cb_protocol::{Fault, FaultKind, FaultTarget, Word, make};

/// The effects of a fault at an action, from the one that leaves the least state behind to the one that leaves the
/// most. A run tries them in this order, so that a reboot does not erase what a killed stack has left.
pub(super) const EFFECTS: [FaultType; 4] =
    [FaultType::SlowCall, FaultType::StallAtCall, FaultType::CrashAtCall, FaultType::KillStackAtCall];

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
    Partition,
    /// Drop all packets that a node sends.
    PartitionOut,
    /// Drop all packets sent to a node.
    PartitionIn,
    /// Drop all packets between two nodes.
    PartitionPair,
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
    PartitionGroups,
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
        Self::Partition,
        Self::PartitionOut,
        Self::PartitionIn,
        Self::PartitionPair,
        Self::Delay,
        Self::Jitter,
        Self::Loss,
        Self::KillStack,
        Self::HangStack,
        Self::Slow,
        Self::Clock,
        Self::PartitionGroups,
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
            Self::Partition => "partition",
            Self::PartitionOut => "partition-out",
            Self::PartitionIn => "partition-in",
            Self::PartitionPair => "partition-pair",
            Self::Delay => "delay",
            Self::Jitter => "jitter",
            Self::Loss => "loss",
            Self::KillStack => "kill-stack",
            Self::HangStack => "hang-stack",
            Self::Slow => "slow",
            Self::Clock => "clock",
            Self::PartitionGroups => "partition-groups",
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
        let FaultTarget { node, other, one_way, .. } = fault.target;
        match fault.kind {
            FaultKind::Partition if fault.group.is_some() => Some(Self::PartitionGroups),
            FaultKind::Partition if one_way && node.is_some() => Some(Self::PartitionOut),
            FaultKind::Partition if one_way => Some(Self::PartitionIn),
            FaultKind::Partition if other.is_some() => Some(Self::PartitionPair),
            FaultKind::Partition => Some(Self::Partition),
            FaultKind::Delay if fault.jitter_ms.is_some() => Some(Self::Jitter),
            FaultKind::Loss => Some(Self::Loss),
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
        use FaultType::{
            Delay, Jitter, Loss, Partition, PartitionGroups, PartitionIn, PartitionOut, PartitionPair,
        };
        matches!(
            self,
            Partition | PartitionOut | PartitionIn | PartitionPair | PartitionGroups | Delay | Jitter | Loss
        )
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
        fault.target = FaultTarget::default();
        fault
    }

    /// Builds a fault of this type on `node`. `other` is the peer for a fault between two nodes.
    pub(super) fn to_fault(self, node: u8, other: u8, severity: Severity) -> Fault {
        let Severity { delay_ms, loss_ppm } = severity;
        let all = make!(FaultTarget { node: Some(node) });

        let (kind, target) = match self {
            Self::Kill => (FaultKind::Kill, all),
            Self::Stop => (FaultKind::Stop, all),
            Self::Pause => (FaultKind::Pause, all),
            Self::KillStack => (FaultKind::KillStack, all),
            Self::HangStack => (FaultKind::HangStack, all),
            Self::TermStack => (FaultKind::TermStack, all),
            Self::FenceFails => (FaultKind::FenceFails, FaultTarget::default()),
            Self::FenceMisreports => (FaultKind::FenceMisreports, FaultTarget::default()),
            Self::FenceSlow => return make!(Fault { kind: FaultKind::FenceSlow, ms: Some(delay_ms) }),
            Self::Slow => (FaultKind::Slow, all),
            Self::SlowCall => (FaultKind::SlowCall, all),
            Self::CrashAtCall => (FaultKind::CrashAtCall, all),
            Self::KillStackAtCall => (FaultKind::KillStackAtCall, all),
            Self::StallAtCall => (FaultKind::StallAtCall, all),
            Self::Renumber => (FaultKind::Renumber, FaultTarget::default()),
            Self::Partition | Self::PartitionGroups => (FaultKind::Partition, all),
            Self::PartitionOut => {
                (FaultKind::Partition, make!(FaultTarget { node: Some(node), one_way: true }))
            }
            Self::PartitionIn => {
                (FaultKind::Partition, make!(FaultTarget { other: Some(node), one_way: true }))
            }
            Self::PartitionPair => {
                (FaultKind::Partition, make!(FaultTarget { node: Some(node), other: Some(other) }))
            }
            Self::Delay => return make!(Fault { kind: FaultKind::Delay, target: all, ms: Some(delay_ms) }),
            Self::Jitter => {
                return make!(Fault { kind: FaultKind::Delay, target: all, jitter_ms: Some(delay_ms) });
            }
            Self::Loss => return make!(Fault { kind: FaultKind::Loss, target: all, ppm: Some(loss_ppm) }),
            Self::Clock => {
                let seconds = if node < other { delay_ms as i64 } else { -(delay_ms as i64) };
                return make!(Fault { kind: FaultKind::Clock, target: all, seconds: Some(seconds) });
            }
        };
        make!(Fault { kind, target })
    }
}
