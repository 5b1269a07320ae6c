//! The engine's error type. Each variant maps to one errno and one message.

use alloc::format;
use alloc::string::{String, ToString};
use core::fmt;

pub use crate::errno::Errno;
use crate::ids::ItemId;
use crate::uuid::Uuid;

/// Generates [`Refusal`] from a table that gives each variant's errno and message.
macro_rules! refusals {
    ($($(#[$meaning:meta])* $name:ident $(($with:ty))?: $errno:ident, $rule:literal;)+) => {
        /// The reason that an operation failed, with one variant for each distinct cause. A failed operation
        /// changes no state.
        ///
        /// New versions add variants, so a `match` needs a `_` arm. [`errno`](Self::errno) returns the same
        /// value as the kernel and is stable. `{:?}` gives the same text as `{}`, so that returning this
        /// error from `main` prints a readable message.
        #[derive(Clone, Copy, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Refusal {
            $($(#[$meaning])* $name $(($with))?,)+
            /// A system call that the driver made on the caller's behalf failed with this errno. Examples are
            /// binding the local node's address and opening a device.
            System(Errno),
            /// An error from a subsystem outside this crate, with its errno and message.
            Subsystem(Errno, &'static str),
        }

        impl Refusal {
            /// The errno that the failed system call returns.
            pub fn errno(self) -> Errno {
                match self {
                    $(Self::$name { .. } => Errno::$errno,)+
                    Self::System(errno) | Self::Subsystem(errno, _) => errno,
                }
            }

            /// A message that states the violated rule.
            pub fn message(self) -> &'static str {
                match self {
                    $(Self::$name { .. } => $rule,)+
                    Self::System(_) => "system call failed",
                    Self::Subsystem(_, rule) => rule,
                }
            }
        }
    };
}

refusals! {
    // Names and entries
    /// The directory has no such entry.
    NoSuchEntry: ENOENT, "no such entry";
    /// The item was removed, but a file descriptor or a cached id still refers to it.
    Gone: ENOENT, "the item has been removed";
    /// The item can no longer be used. Its removal has started and is waiting for a pending write to one of
    /// its attributes.
    BeingRemoved: ENOENT, "the item is being removed once a pending write completes";
    /// The name already exists, possibly as an attribute, a default group, `.` or `..`.
    NameExists: EEXIST, "the name already exists";
    /// A name of more than 255 bytes.
    NameTooLong: ENAMETOOLONG, "the name is longer than 255 bytes";
    /// The name contains a slash or a NUL byte. Only in-process users of the tree can cause this, since a
    /// mount cannot pass such a name.
    BadName: EINVAL, "a name must not contain a slash or a NUL byte";
    /// The operation requires a directory, but the object is not one.
    NotADirectory: ENOTDIR, "not a directory";
    /// Unlink of a directory.
    IsADirectory: EISDIR, "is a directory";
    /// Readlink of an object that is not a symlink.
    NotALink: EINVAL, "not a symbolic link";
    // Operations that configfs rejects
    /// mkdir in a directory whose type has neither `make_item` nor `make_group` (`configfs_mkdir`).
    MkdirNotAllowed: EPERM, "cannot create subdirectories in this directory";
    /// open(O_CREAT) or mknod of a regular file.
    NoNewFiles: EACCES, "cannot create files; attributes are created with their directory";
    /// mknod of a device, pipe or socket.
    NoSpecialFiles: EPERM, "device nodes, pipes and sockets are not supported";
    /// link(2).
    NoHardLinks: EPERM, "hard links are not supported";
    /// rename(2).
    NoRename: EPERM, "renaming is not supported";
    /// fsync(2) or fdatasync(2).
    NoSync: EINVAL, "fsync is not supported; write attributes with echo, and not with an editor";
    /// Unlink of an attribute.
    CannotUnlinkAttribute: EPERM, "an attribute can only be removed with its directory";
    /// rmdir of a default group or of a subsystem's directory (`configfs_rmdir`).
    DefaultGroup: EPERM, "a default group can only be removed with its parent";
    /// rmdir of a pinned item (`configfs_depend_item`).
    Pinned: EBUSY, "the item is in use";
    /// rmdir of the target of a link (`configfs_detach_prep`).
    LinkedTo: EBUSY, "the item is the target of a symlink";
    /// rmdir of a directory that is not empty (`configfs_detach_prep`).
    NotEmpty: ENOTEMPTY, "the directory is not empty";
    /// The caller was interrupted while its rmdir was waiting.
    Interrupted: EINTR, "interrupted while waiting";
    /// The new region would get the same o2net message key as an existing region (`o2net_register_handler`).
    /// Regions use this key for the timeout negotiation.
    KeyTaken: EEXIST, "choose a different name; its o2net message key collides with another region";
    // Links
    /// symlink(2) was called in a directory whose type has no `allow_link` (`configfs_symlink`).
    NoLinksHere: EPERM, "cannot create symlinks in this directory";
    /// The link's target could not be found.
    TargetMissing: ENOENT, "the target does not exist";
    /// The link's target is a file or an attribute.
    TargetNotADirectory: ENOTDIR, "the target is not a directory";
    /// The link's target is a directory of another file system.
    TargetOutside: EPERM, "the target is outside this tree";
    /// The link's target is the root directory, which is not a configfs item.
    TargetIsRoot: ENOENT, "the target is the root of the tree";
    /// Resolving the target followed more than 40 symlinks.
    TargetLoop: ELOOP, "more than 40 symbolic links in the target path";
    /// The target path has a component longer than 255 bytes, or is longer than 4095 bytes in total.
    TargetTooLong: ENAMETOOLONG, "the target path is longer than 4095 bytes or has a component longer than 255 bytes";
    /// The caller lacks search permission on a directory in the target path.
    TargetDenied: EACCES, "the caller lacks search permission on a directory in the target path";
    /// The symlink's target cannot be resolved, because the daemon cannot determine the caller's root or
    /// working directory.
    CallerHidden: EACCES, "cannot determine the caller's root or working directory";
    // Attributes
    /// The attribute has no store method, or its mode has no write bit. Even root cannot open such an
    /// attribute for writing (`__configfs_open_file`).
    ReadOnly: EACCES, "the attribute is not writable";
    /// A write to a sysfs file that has no store method (`kobj_attr_store`). This error can occur only after
    /// a chmod, because otherwise the file cannot be opened for writing.
    NoStore: EIO, "the file does not support writes";
    /// The attribute has no show method, or its mode has no read bit.
    WriteOnly: EACCES, "the attribute is not readable";
    /// truncate beyond the largest file size.
    SizeTooBig: EFBIG, "the file size must not exceed 2147483647 bytes";
    /// The value is not a number in the syntax that most attributes use (`simple_strtoul` with base 0).
    NotANumber: EINVAL, "expected a decimal, octal (0...) or hexadecimal (0x...) number";
    /// The value of `dead_threshold` is not a decimal number (`simple_strtoul` or `kstrtoul` with base 10).
    NotDecimal: EINVAL, "expected a decimal number";
    /// The value is not a number in the strict syntax (`kstrtoull` with base 0). This syntax is required for
    /// `start_block`, and in newer kernels also for `block_bytes` and `blocks`.
    NotStrictNumber: EINVAL, "expected a decimal, octal (0...) or hexadecimal (0x...) number below 2^64";
    // Clusters and nodes
    /// mkdir of a second cluster (`o2nm_cluster_group_make_group`).
    SecondCluster: ENOSPC, "there can be only one cluster";
    /// A timeout of zero.
    TimeoutZero: EINVAL, "a timeout must be between 1 and 4294967294 milliseconds";
    /// A timeout out of range.
    TimeoutRange: ERANGE, "a timeout must be between 1 and 4294967294 milliseconds";
    /// mkdir of a node with a name of more than 64 bytes (`o2nm_node_group_make_item`).
    NodeNameTooLong: ENAMETOOLONG, "the node name is longer than 64 bytes";
    /// `num` out of range (`O2NM_MAX_NODES`).
    NumberRange: ERANGE, "num must be between 0 and 254";
    /// `num` written before address and port (`o2nm_node_num_store`).
    NumberNeedsAddress: EINVAL, "ipv4_address and ipv4_port must be set before num";
    /// The number is already assigned to a node, possibly the same node.
    NumberTaken: EEXIST, "the node number is already in use";
    /// `num` is already set and cannot be changed.
    NumberSet: EBUSY, "num is already set";
    /// `ipv4_address` has invalid syntax.
    BadAddress: EINVAL, "expected an IPv4 address in dotted-decimal notation";
    /// `ipv4_address` with a number above 255.
    OctetRange: ERANGE, "each octet of the address must be between 0 and 255";
    /// The address is already assigned to a node, possibly the same node.
    AddressTaken: EEXIST, "the address is already in use";
    /// `ipv4_address` is already set and cannot be changed.
    AddressSet: EBUSY, "ipv4_address is already set";
    /// `ipv4_port` of zero.
    PortZero: EINVAL, "ipv4_port must be between 1 and 65534";
    /// `ipv4_port` out of range.
    PortRange: ERANGE, "ipv4_port must be between 1 and 65534";
    /// `ipv4_port` is already set and cannot be changed.
    PortSet: EBUSY, "ipv4_port is already set";
    /// `local` written before address, port and number (`o2nm_node_local_store`).
    NodeIncomplete: EINVAL, "ipv4_address, ipv4_port and num must be set before local";
    /// `local` written while another node is the local one.
    OtherLocal: EBUSY, "another node is already the local node";
    /// `local` was set again after being cleared. The emulated kernel version rejects this, because it never
    /// resets its "has a local node" flag.
    LocalOnce: EBUSY, "with this kernel version, the local node can be set only once per cluster";
    /// `idle_timeout_ms` would not be greater than `keepalive_delay_ms`.
    IdleNotAboveKeepalive: EINVAL, "idle_timeout_ms must be greater than keepalive_delay_ms";
    /// A timeout cannot be changed while a peer is connected, because both nodes agreed on it in the
    /// handshake.
    PeerConnected: EINVAL, "the value cannot be changed while a peer is connected";
    /// `fence_method` written with an unknown value, or without a trailing newline.
    BadFenceMethod: EINVAL, "fence_method must be reset or panic, followed by a newline";
    // Heartbeat
    /// `heartbeat_mode` written with a value that is not the name of a registered method.
    UnknownMode: EINVAL, "unknown heartbeat mode";
    /// `heartbeat_mode` written while there is a cluster.
    ModeInUse: EBUSY, "the heartbeat mode cannot be changed while a cluster exists";
    /// mkdir of a region with a name of more than 32 bytes.
    RegionNameTooLong: ENAMETOOLONG, "the region name is longer than 32 bytes";
    /// mkdir of the 33rd region in global mode.
    TooManyRegions: EFBIG, "global heartbeat supports at most 32 regions";
    /// `dead_threshold` does not fit in 64 bits. Only newer kernels report this.
    ThresholdRange: ERANGE, "dead_threshold must be less than 2^64";
    /// `heartbeat/mode` written with an unknown value.
    BadDiskMode: EINVAL, "mode must be local or global";
    /// `block_bytes` out of range.
    BlockBytesRange: ERANGE, "block_bytes must be between 512 and 4096";
    /// `block_bytes` that is not a power of two.
    NotAPowerOfTwo: EINVAL, "block_bytes must be a power of two (512, 1024, 2048 or 4096)";
    /// `blocks` out of range.
    BlocksRange: ERANGE, "blocks must be between 1 and 255";
    /// Write to an attribute of a region that has already been started.
    RegionStarted: EINVAL, "the region has already been started";
    /// No local node is configured. Writing the attribute `dev` requires one, and so does holding a region.
    NoLocalNode: EINVAL, "no local node is configured";
    /// `dev` written with something that is not the number of an open descriptor (`o2hb_region_dev_store`).
    BadDescriptor: EINVAL, "expected the number of a file descriptor that is open in the writing process";
    /// `dev` written before `block_bytes`, `start_block` and `blocks`.
    RegionIncomplete: EINVAL, "block_bytes, start_block and blocks must be set to nonzero values before dev";
    /// `dev` written with a file descriptor that does not refer to a block device.
    NotABlockDevice: EINVAL, "the file descriptor does not refer to a block device";
    /// The local node's number is too high for the region's slot count.
    SlotOutOfRange: EINVAL, "the region has no slot for the local node";
    /// The device's sector size differs from the region's slot size. The field is the sector size in bytes.
    WrongBlockSize(u32): EINVAL, "block_bytes does not match the sector size of the device";
    /// The region's slots overlap the slots of another region on this node. The field identifies the other
    /// region.
    SlotsTaken(ItemId): EBUSY, "the slots overlap another region on this node";
    /// The region is named after the UUID of an ocfs2 volume, but the device contains a different volume. The
    /// field is the UUID found on the device.
    OtherVolume(Uuid): EINVAL, "the region name does not match the UUID of the ocfs2 volume on the device";
    /// Another node uses the device, but runs on a different clock. At least one of the two clocks is a fast
    /// clock (a simulated clock that skips idle time).
    OtherClock: EBUSY, "the device is in use by a node on another clock; all nodes on a disk must share one fast clock, or all run in real time";
    /// The node runs on a fast clock (a simulated clock that skips idle time), but its disk is a block
    /// device, which other hosts could use in real time.
    FastClockDevice: EINVAL, "a node on a fast clock needs a regular file as its disk, because other hosts could use a block device in real time";
    /// The disk is a file without direct I/O, on a file system that other hosts can share.
    NoDirectIo: EINVAL, "the file has no direct I/O, so nodes on other hosts could miss heartbeats; move it to another file system";
    /// The device ends before the last slot, or cannot be read.
    Unreadable: EIO, "cannot read the heartbeat slots";
    /// The region could not become steady.
    Unstable: EIO, "the region did not become steady";
    /// A write to the attribute `dev` was interrupted while it waited for the region to become steady.
    StartInterrupted: EIO, "interrupted before the region became steady";
    /// The local node was cleared, or the engine shut down, while a write to the attribute `dev` waited for
    /// the region to become steady.
    StartStopped: EIO, "heartbeat stopped before the region became steady";
    /// A consumer tried to hold a region that does not exist.
    NoSuchRegion: ENOENT, "no such region";
    /// The target of a symlink in a `user` region is not a node.
    LinkNotToNode: EPERM, "the target is not a node of this cluster";
    /// The symlink's target node has no number, so an event could not identify it.
    NodeUnnumbered: EINVAL, "the target node has no number yet";
    /// The region already has a symlink to this node. With two symlinks, removing one would report the node
    /// as down although the other still exists.
    NodeLinked: EEXIST, "the node is already linked in this region";
    /// Like [`NodeLinked`](Self::NodeLinked), but under a temporary name of GNU `ln -sf`. On configfs, that command fails
    /// at its rename(2), with this errno.
    LinkNotReplaceable: EPERM, "the node is already linked in this region";
    // Others
    /// An unknown value written to a logmask file.
    BadMask: EINVAL, "a logmask value must be allow, deny or off";
    /// /sys/o2cb/fence_method written with an unknown value.
    BadGlobalFenceMethod: EINVAL, "/sys/o2cb/fence_method must be restart or panic";
    /// `cluster_stack` written with a value that is not four characters long.
    BadStackLabel: EINVAL, "cluster_stack must be four characters long";
    /// `cluster_stack` changed while the stack is in use.
    StackInUse: EBUSY, "cluster_stack cannot be changed while a region is in use";
    /// The request was pending at shutdown, or arrived later.
    ShuttingDown: EIO, "uo2cb is shutting down";
}

impl Refusal {
    /// Formats the error message with optional context.
    pub fn message_with_details(self, detail: Option<&str>) -> String {
        match (self, detail) {
            // Only the errno is known for a system error, so `detail` replaces the generic message.
            (Self::System(errno), Some(detail)) => format!("{detail} ({errno})"),
            (_, Some(detail)) => format!("{}: {detail} ({})", self.message(), self.errno()),
            (_, None) => self.to_string(),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.message())?;
        if let Self::OtherVolume(uuid) = self {
            write!(f, ": {uuid}")?;
        }
        write!(f, " ({})", self.errno())
    }
}

impl fmt::Debug for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl core::error::Error for Refusal {}
