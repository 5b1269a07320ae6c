//! The failure scenarios of the Pacemaker check.

/// One failure that the check injects into a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scenario {
    /// A node crashes and stays off until the other nodes have recovered.
    NodeCrash,
    /// A node is isolated from the network.
    Partition,
    /// A node is paused and later resumed.
    NodeHang,
    /// Corosync is killed on a node.
    CorosyncCrash,
    /// A resource fails and then cannot be stopped.
    StopFailure,
    /// The cluster starts while one node is isolated.
    PartitionedStart,
}

impl Scenario {
    /// All scenarios, in the order in which they are started and listed.
    pub const ALL: [Self; 6] = [
        Self::NodeCrash,
        Self::Partition,
        Self::NodeHang,
        Self::CorosyncCrash,
        Self::StopFailure,
        Self::PartitionedStart,
    ];

    /// The scenario's name, as used in JSON output, in the recorded history and for its output
    /// directory.
    pub fn name(self) -> &'static str {
        match self {
            Self::NodeCrash => "power",
            Self::Partition => "cut",
            Self::NodeHang => "pause",
            Self::CorosyncCrash => "daemon",
            Self::StopFailure => "stop",
            Self::PartitionedStart => "cold",
        }
    }

    /// Whether the scenario isolates a node from the network.
    pub fn is_partition(self) -> bool {
        matches!(self, Self::Partition | Self::PartitionedStart)
    }

    /// The scenario with this [`name`](Self::name).
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|scenario| scenario.name() == name)
    }
}
