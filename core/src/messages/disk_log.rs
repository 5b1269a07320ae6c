//! Log records of the disk heartbeat.

use core::fmt;
use core::time::Duration;

use super::heartbeat_block::{Block, DecodedBlock, OwnSlotCheck};
use super::net_io::SendError;
use super::net_wire::SystemStatus;
use crate::entry_name::Name;
use crate::error::Errno;
use crate::ids::NodeNum;

/// A log record about a region and its device. Where the kernel logs the same event, the text matches the
/// kernel's.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DiskNote {
    /// No node is configured, so the region skips its heartbeat.
    NoNodes,
    /// Some nodes have no slot, because their numbers are too high. The field is the region's slot count.
    SlotOutOfRange(u32),
    /// The initial read of the slots failed when the region was starting.
    Unreadable(Errno),
    /// The device's sector size does not match the region's slot size.
    BlockSize {
        /// The size of the region's slots.
        ours: u32,
        /// The size of the device's sectors.
        device: u32,
    },
    /// A heartbeat read or write failed.
    BeatFailed(Errno),
    /// The local node's slot differs from the block that was last written to it.
    OwnSlot {
        /// The field that differs.
        own: OwnSlotCheck,
        /// The block that was written.
        expected: Block,
        /// The block that was read back.
        found: Block,
    },
    /// A live node's block has a bad checksum.
    BadChecksum {
        /// The node that owns the slot.
        node: NodeNum,
        /// The block.
        found: DecodedBlock,
    },
    /// A node has joined, and its dead threshold differs from the local node's.
    DeadThreshold {
        /// The node that joined.
        node: NodeNum,
        /// The joining node's dead threshold, in milliseconds.
        theirs: u32,
        /// The local node's dead threshold, in milliseconds.
        ours: u32,
    },
    /// The wall clock is behind the sequence number in the local node's slot. Either the clock was set back,
    /// or the slot was written while the clock was ahead.
    ClockBehind {
        /// The sequence number in the block.
        seq: u64,
        /// The wall clock, in seconds since the epoch.
        clock: u64,
    },
    /// The local node's slot contains a sequence number that is too large to be a valid time.
    SeqBeyond(u64),
    /// Global heartbeat: the region is steady.
    Started,
    /// Global heartbeat: the region was removed.
    Stopped,
    /// Global heartbeat: the region was removed before it was steady.
    StartAborted,
    /// Global heartbeat: the region now counts towards the region quorum.
    QuorumDevice,
    /// The region did not become steady in time.
    Unstable,
    /// No heartbeat succeeded within the write timeout.
    WriteTimeout(Duration),
    /// Heartbeats are failing with I/O errors, and none has succeeded for half of the write timeout.
    HalfSilent {
        /// The time since the last successful heartbeat.
        silent: Duration,
        /// The write timeout.
        timeout: Duration,
        /// Whether this node will self-fence when the timeout expires. In global mode this can be false,
        /// because the node keeps running while enough other regions work.
        fences: bool,
    },
    /// A write of this node has hung for half of the write timeout.
    Hung {
        /// This node.
        node: NodeNum,
        /// Half of the timeout.
        half: Duration,
        /// The negotiation master (the live node with the lowest number), which this node asks for more time.
        /// `None` if this node is the master.
        master: Option<NodeNum>,
    },
    /// A node asks for an extension of the write timeout.
    ExtensionRequested {
        /// The node number in the message payload.
        said: u8,
        /// The node on whose connection the message arrived.
        from: NodeNum,
    },
    /// A request to extend the write timeout contained no valid node number.
    ExtensionRequestedByNobody,
    /// The heartbeat writes of all live nodes hang.
    AllHung,
    /// The master approved a timeout extension.
    ExtensionGranted,
    /// A message was not delivered.
    NotSent {
        /// The message's name in the kernel's log line.
        message: &'static str,
        /// The destination node.
        node: NodeNum,
        /// The reason for the failure.
        error: SendError,
    },
}

impl DiskNote {
    /// Whether the record reports an error.
    pub fn is_error(&self) -> bool {
        !matches!(
            self,
            Self::Started
                | Self::Stopped
                | Self::StartAborted
                | Self::QuorumDevice
                | Self::Hung { .. }
                | Self::ExtensionRequested { .. }
                | Self::AllHung
                | Self::ExtensionGranted
        )
    }

    pub(crate) fn is_heartbeat_trouble(&self) -> bool {
        matches!(
            self,
            Self::BeatFailed(_)
                | Self::WriteTimeout(_)
                | Self::HalfSilent { .. }
                | Self::Hung { .. }
                | Self::ExtensionRequested { .. }
                | Self::AllHung
                | Self::ExtensionGranted
                | Self::NotSent { .. }
        )
    }

    /// Formats the record as one log line.
    pub fn line(&self, region: &Name, device: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoNodes => {
                write!(f, "No configured nodes found! Skipping heartbeat on region {region} ({device})")
            }
            Self::SlotOutOfRange(blocks) => {
                write!(f, "Nodes numbered {blocks} or higher have no slot in region {region} ({device})")
            }
            Self::Unreadable(errno) => {
                write!(f, "Cannot read the slots of region {region} ({device}): {errno}")
            }
            Self::BlockSize { ours, device: theirs } => {
                write!(f, "blocksize {ours} incorrect for device ({device}), expected {theirs}")
            }
            Self::BeatFailed(errno) => write!(f, "Heartbeat on region {region} ({device}) failed: {errno}"),
            Self::OwnSlot { own, expected, found } => {
                let text = match own {
                    // A zeroed slot has node number 0, but that does not mean that node 0 wrote it.
                    OwnSlotCheck::OtherNode if *found == Block::default() => {
                        "Heartbeat generation mismatch on device"
                    }
                    OwnSlotCheck::OtherNode => "Another node is heartbeating on device",
                    OwnSlotCheck::Generation => "Heartbeat generation mismatch on device",
                    OwnSlotCheck::Seq | OwnSlotCheck::First | OwnSlotCheck::Good => {
                        "Heartbeat sequence mismatch on device"
                    }
                };
                let (expected, found) = (BlockSummary(expected), BlockSummary(found));
                write!(f, "{text} ({device}): expected({expected}), ondisk({found})")
            }
            Self::BadChecksum { node, found: DecodedBlock { block, cksum, .. } } => write!(
                f,
                "Node {node} has written a bad crc to {device}: seq = {:#x}, node = {}, cksum = {cksum:#x}, generation {:#x}",
                block.seq, block.node, block.generation
            ),
            Self::DeadThreshold { node, theirs, ours } => write!(
                f,
                "Node {node} on device {device} has a dead count of {theirs} ms, but our count is {ours} ms. \
                 Please double check your configuration values for 'O2CB_HEARTBEAT_THRESHOLD'"
            ),
            Self::ClockBehind { seq, clock } => write!(
                f,
                "The clock is {} s behind this node's slot in region {region} ({device}); continuing from seq {seq}",
                seq.saturating_sub(*clock)
            ),
            Self::SeqBeyond(seq) => write!(
                f,
                "This node's slot in region {region} ({device}) has seq {seq:#x}, which is not a valid time; \
                 using the current time instead"
            ),
            Self::Started => write!(f, "Heartbeat started on region {region} ({device})"),
            Self::Stopped => write!(f, "Heartbeat stopped on region {region} ({device})"),
            Self::StartAborted => write!(f, "Heartbeat start aborted on region {region} ({device})"),
            Self::QuorumDevice => write!(f, "Region {region} ({device}) is now a quorum device"),
            Self::Unstable => write!(f, "Unable to stabilize heartbeat on region {region} ({device})"),
            Self::WriteTimeout(silent) => {
                let ms = silent.as_millis();
                write!(f, "Heartbeat write timeout to device {device} after {ms} milliseconds")
            }
            Self::HalfSilent { silent, timeout, fences } => write!(
                f,
                "No successful heartbeat on region {region} ({device}) for {} ms (write timeout {} ms){}",
                silent.as_millis(),
                timeout.as_millis(),
                if *fences { "; this node will self-fence at the timeout" } else { "" }
            ),
            Self::Hung { node, half, master } => {
                let secs = half.as_secs();
                write!(f, "node {node} hb write hung for {secs}s on region {region} ({device})")?;
                match master {
                    Some(master) => write!(f, ", negotiate timeout with node {master}."),
                    None => f.write_str("."),
                }
            }
            Self::ExtensionRequested { said: node, .. } => {
                write!(f, "receive negotiate timeout message from node {node} on region {region} ({device}).")
            }
            Self::ExtensionRequestedByNobody => f.write_str("got nego timeout message from bad node."),
            Self::AllHung => write!(f, "all nodes hb write hung, maybe region {region} ({device}) is down."),
            Self::ExtensionGranted => {
                write!(f, "negotiate timeout approved by master node on region {region} ({device}).")
            }
            Self::NotSent { message, node, error } => {
                write!(f, "send {message} msg to node {node} fail {error}")?;
                if *error == SendError::System(SystemStatus::NoHandler) {
                    write!(
                        f,
                        "; node {node} does not know the key of region {region}, probably because it lacks the \
                         region or has created the global regions in another order; start the same regions in the \
                         same order on all nodes"
                    )?;
                }
                Ok(())
            }
        }
    }
}

/// Formats a block's node, generation and sequence number as the kernel does.
struct BlockSummary<'a>(&'a Block);

impl fmt::Display for BlockSummary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Block { seq, node, generation, .. } = self.0;
        write!(f, "{node}:{generation:#x}, {seq:#x}")
    }
}
