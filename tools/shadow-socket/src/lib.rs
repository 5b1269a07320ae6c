//! The private protocol between a tracer and a node that has a shadow instead of mounts.
//!
//! This crate is internal to uo2cb and unstable: any release may change it. Programs use the `uo2cb` crate.
//!
//! A shadow is a directory of the node with these entries:
//!
//! - `config`, `sysfs` and `debugfs` have the directories, symlinks and (empty) attributes of the three trees. The
//!   kernel serves getdents(2), chdir(2) and readlink(2) from them.
//! - [`OPEN_DIR`] has the files that a program gets when it opens an attribute. A file's name identifies the
//!   attribute, so /proc/PID/fd tells where a write belongs, even after the attribute has been removed.
//! - [`SOCKET`] carries each [`Request`] and its [`Reply`] as one packet.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::time::SystemTime;

use rustix::event::{PollFd, PollFlags};
use rustix::io::Errno;
use rustix::net::{
    self, AddressFamily, RecvFlags, SendFlags, SocketAddrUnix, SocketFlags, SocketType, socket_with,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use uo2cb_sys::mountinfo::Device;
use uo2cb_sys::unix_socket::with_short_path;

/// The name of the socket in the shadow.
pub const SOCKET: &str = "socket";
/// The name of the directory of open attributes in the shadow.
pub const OPEN_DIR: &str = "open";
/// The number of bytes of a write that are sent. No attribute accepts more.
pub const MAX_WRITE_BYTES: usize = 4096;
/// Enough for two paths.
const MAX_PACKET_BYTES: usize = 16 << 10;
/// The first of the major numbers of shadows. The kernel assigns them to no device.
const FIRST_MAJOR: u32 = 4000;

/// One of a node's trees.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum TreeKind {
    Config,
    Sysfs,
    Debugfs,
}

impl TreeKind {
    /// All trees.
    pub const ALL: [Self; 3] = [Self::Config, Self::Sysfs, Self::Debugfs];

    /// The name of the tree's directory in the shadow.
    pub fn name(self) -> &'static str {
        match self {
            Self::Config => "config",
            Self::Sysfs => "sysfs",
            Self::Debugfs => "debugfs",
        }
    }

    /// The device number that stat(2) reports for this tree of the node with the PID `node`.
    pub fn device(self, node: u32) -> Device {
        // A minor number has 20 bits, and a PID has 22.
        Device { major: FIRST_MAJOR + (node >> 20) * 3 + self as u32, minor: node & 0xf_ffff }
    }
}

/// Whether [`TreeKind::device`] can have returned `device`.
pub fn is_shadow_device(device: Device) -> bool {
    device.major >= FIRST_MAJOR
}

/// Identifies an attribute. Item IDs are never reused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct AttributeId {
    pub tree: TreeKind,
    pub item: u64,
    pub index: u8,
}

impl AttributeId {
    /// The name in [`OPEN_DIR`]. Write-only descriptors share a file that nothing reads.
    pub fn file_name(self, is_readable: bool) -> String {
        format!("{}.{}.{}.{}", self.tree.name(), self.item, self.index, if is_readable { "r" } else { "w" })
    }

    /// The reverse of [`file_name`](Self::file_name). Ignores a suffix such as ` (deleted)`.
    pub fn from_file_name(name: &[u8]) -> Option<Self> {
        let mut parts = std::str::from_utf8(name).ok()?.split('.');
        let tree = parts.next()?;
        let tree = TreeKind::ALL.into_iter().find(|known| known.name() == tree)?;
        Some(Self { tree, item: parts.next()?.parse().ok()?, index: parts.next()?.parse().ok()? })
    }
}

/// The object of a call.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Target {
    /// A path from the root of a tree. Only its last component can be a symlink, which is not followed.
    Path(TreeKind, Vec<u8>),
    /// An attribute that was reached through a descriptor.
    Attribute(AttributeId),
}

/// A system call on a tree that has passed the checks of the VFS.
#[derive(Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the variants are named after the system calls")]
pub enum Call {
    Stat,
    Open {
        flags: i32,
    },
    Write(Vec<u8>),
    Mkdir,
    Rmdir,
    Unlink,
    /// Holds the target's path in the same tree, or the errno of its lookup. EXDEV means a directory elsewhere.
    Symlink(Result<Vec<u8>, i32>),
    Mknod {
        is_regular: bool,
    },
    Link,
    Rename,
    SetAttr(Changes),
}

/// Seconds and nanoseconds, as in `struct timespec`.
pub type Time = (i64, i64);

/// The arguments of chmod(2), chown(2), truncate(2) or utimensat(2). A time may be `UTIME_NOW`.
#[derive(Default, Debug, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Changes {
    pub mode: Option<u16>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub size: Option<u64>,
    pub atime: Option<Time>,
    pub mtime: Option<Time>,
}

/// A call of a traced thread, which stays stopped until the reply arrives.
#[derive(Debug, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Request {
    pub id: u64,
    pub thread: u32,
    pub sent: SystemTime,
    pub target: Target,
    pub call: Call,
}

/// The fields of `struct stat` that vary.
#[derive(Debug, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Metadata {
    pub device: (u32, u32),
    pub inode: u64,
    pub mode: u32,
    pub links: u32,
    pub uid: u32,
    pub gid: u32,
    pub size: u64,
    pub atime: Time,
    pub mtime: Time,
    pub ctime: Time,
}

/// The result of a successful call.
#[derive(Debug, Serialize, Deserialize)]
pub enum Success {
    /// The return value of the system call.
    Value(u64),
    /// The result of [`Call::Stat`].
    Metadata(Metadata),
    /// The thread must open this file in [`OPEN_DIR`].
    Open(String),
}

/// The reply to the request with the same ID. The shadow already shows the call's changes.
#[derive(Debug, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Reply {
    pub id: u64,
    pub result: Result<Success, i32>,
}

fn new_socket() -> io::Result<OwnedFd> {
    Ok(socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?)
}

/// Creates the listening socket of the shadow in `dir`.
pub fn listen(dir: &Path) -> io::Result<OwnedFd> {
    let socket = new_socket()?;
    with_short_path(&dir.join(SOCKET), |path| Ok(net::bind(&socket, &SocketAddrUnix::new(path)?)?))?;
    net::listen(&socket, libc::SOMAXCONN)?;
    Ok(socket)
}

/// One end of a connection. No method blocks, because the other end may be paused.
#[derive(Debug)]
pub struct Connection {
    socket: OwnedFd,
    /// The packets that the socket has not accepted yet.
    unsent: VecDeque<Vec<u8>>,
    buffer: Vec<u8>,
}

impl Connection {
    /// Connects to the node whose shadow is `dir`.
    pub fn connect(dir: &Path) -> io::Result<Self> {
        let socket = new_socket()?;
        with_short_path(&dir.join(SOCKET), |path| Ok(net::connect(&socket, &SocketAddrUnix::new(path)?)?))?;
        Ok(Self::new(socket))
    }

    /// Accepts a connection on a readable socket from [`listen`].
    pub fn accept(listener: impl AsFd) -> io::Result<Self> {
        Ok(Self::new(net::accept_with(listener, SocketFlags::CLOEXEC)?))
    }

    fn new(socket: OwnedFd) -> Self {
        Self { socket, unsent: VecDeque::new(), buffer: vec![0; MAX_PACKET_BYTES] }
    }

    /// The PID of the process at the other end.
    pub fn peer_pid(&self) -> io::Result<u32> {
        Ok(net::sockopt::socket_peercred(&self.socket)?.pid.as_raw_pid().unsigned_abs())
    }

    /// When poll(2) reports this entry, call [`flush`](Self::flush) and [`receive`](Self::receive).
    pub fn poll_fd(&self) -> PollFd<'_> {
        let events = if self.unsent.is_empty() { PollFlags::IN } else { PollFlags::IN | PollFlags::OUT };
        PollFd::new(&self.socket, events)
    }

    /// Sends a message, or queues it for [`flush`](Self::flush).
    pub fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        self.unsent.push_back(postcard::to_allocvec(message).map_err(io::Error::other)?);
        self.flush()
    }

    /// Sends as many queued messages as the socket accepts.
    pub fn flush(&mut self) -> io::Result<()> {
        while let Some(packet) = self.unsent.front() {
            match net::send(&self.socket, packet, SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
                Err(Errno::AGAIN) => break,
                other => other?,
            };
            self.unsent.pop_front();
        }
        Ok(())
    }

    /// Returns the next message, if one has arrived. Fails if the other end is closed or sends something else.
    pub fn receive<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        match net::recv(&self.socket, &mut self.buffer[..], RecvFlags::DONTWAIT) {
            Ok((0, _)) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok((length, _)) => {
                postcard::from_bytes(&self.buffer[..length]).map(Some).map_err(io::Error::other)
            }
            Err(Errno::AGAIN) => Ok(None),
            Err(errno) => Err(errno.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_deleted_file_still_identifies_its_attribute() {
        let id = AttributeId { tree: TreeKind::Sysfs, item: 70, index: 3 };
        let link = id.file_name(true) + " (deleted)";
        assert_eq!(AttributeId::from_file_name(link.as_bytes()), Some(id));
        assert_eq!(AttributeId::from_file_name(b"new"), None);
    }

    #[test]
    fn messages_to_a_paused_peer_are_queued_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let listener = listen(dir.path()).unwrap();
        let mut sender = Connection::connect(dir.path()).unwrap();
        for number in 0..1000 {
            sender.send(&(number, vec![0u8; MAX_WRITE_BYTES])).unwrap();
        }
        assert!(!sender.unsent.is_empty());

        let mut receiver = Connection::accept(&listener).unwrap();
        for expected in 0..1000 {
            sender.flush().unwrap();
            assert_eq!(receiver.receive::<(i32, Vec<u8>)>().unwrap().unwrap().0, expected);
        }

        drop(sender);
        assert!(receiver.receive::<i32>().is_err());
    }
}
