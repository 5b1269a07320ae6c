//! The layout of a fast clock's file, and its mapping.
//!
//! Every field is atomic, and no value that is read from the file is trusted as an index. The file contains
//! no mutex, because a killed process could leave it locked. To show that it is alive, the participant in
//! slot N holds a file lock on byte N. The kernel releases that lock when the process exits. Two more
//! bytes are locked for the file as a whole: [`IN_USE_BYTE`] and [`DAMAGED_BYTE`].

use std::fs::File;
use std::io;
use std::mem::offset_of;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::ptr::null_mut;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicU64};
use std::time::Duration;

use rustix::fs::{FlockOperation, MemfdFlags, flock, memfd_create};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};
use rustix::rand::{GetRandomFlags, getrandom};
use rustix::thread::futex;

use super::truncation::{Registration, detach_clock_at};
use uo2cb_sys::range_lock;

/// The first bytes of a clock file. The `1` is the version of the layout.
const MAGIC: [u8; 16] = *b"uo2cb clock 1\n\0\0";
/// The number of slots that are reserved for nodes. They come first in `Memory::slots`.
pub(super) const NODE_SLOTS: usize = 256;
pub(super) const SLOTS: usize = 1024;
/// The length of the tables that have an entry for each host. Their index is a `u8`.
const HOSTS: usize = 256;
/// The number of connections that a node can publish.
pub(super) const MAX_FLOWS: usize = 256;
/// The deadline of a participant that has none.
pub(super) const NEVER: u64 = u64::MAX;
/// The flag for a paused node in [`Memory::supervised`]. No PID has this bit.
pub(super) const PAUSED: u32 = 1 << 31;

/// Every process that uses the clock holds a shared lock on this byte.
const IN_USE_BYTE: u64 = SLOTS as u64;
/// A process that has found the file truncated or overwritten holds a shared lock on this byte. That process no
/// longer follows the clock, so no other process may skip time.
const DAMAGED_BYTE: u64 = IN_USE_BYTE + 1;

/// The values of [`Slot::role`].
pub(super) const FREE: u32 = 0;
pub(super) const ACTIVE: u32 = 1;
pub(super) const WAITER: u32 = 2;

/// The contents of the file. Times are in nanoseconds.
#[repr(C)]
pub(super) struct Memory {
    magic: [AtomicU8; MAGIC.len()],
    pub(super) id: AtomicU64,
    pub(super) skipped: AtomicU64,
    /// Incremented before and after a participant becomes idle. The waiter that skips time sleeps on this futex.
    pub(super) activity: AtomicU32,
    /// Incremented when the condition of a waiter may have changed.
    pub(super) changes: AtomicU32,
    /// The number of node slots that have ever been used.
    pub(super) used_node_slots: AtomicU32,
    /// The number of other slots that have ever been used.
    pub(super) used_other_slots: AtomicU32,
    /// The PIDs of supervised nodes, or 0.
    pub(super) supervised: [AtomicU32; HOSTS],
    pub(super) slots: [Slot; SLOTS],
    /// A ring buffer of the heartbeat generations that nodes on this clock have used. `generation_count`
    /// counts all entries ever added.
    pub(super) generations: [AtomicU64; 16 * 1024],
    pub(super) generation_count: AtomicU32,
    /// Whether all frames are dropped, indexed by sender and receiver.
    pub(super) partitioned: [[AtomicU8; HOSTS]; HOSTS],
    /// The data that the network is delaying, indexed by sender and receiver. The value is 1 plus the number
    /// of TCP payload bytes, or 0 if no frame is being delayed.
    pub(super) delayed: [[AtomicU32; HOSTS]; HOSTS],
    /// The connections of the node in each slot.
    pub(super) flows: [[FlowRecord; MAX_FLOWS]; NODE_SLOTS],
}

#[repr(C, align(64))]
pub(super) struct Slot {
    /// The next deadline, as time since boot on the fast clock.
    pub(super) deadline: AtomicU64,
    /// The deadline that caused the participant's last wakeup. It prevents a second wakeup for the same
    /// deadline.
    pub(super) woken_for: AtomicU64,
    /// The real time since boot at which a connection last changed.
    pub(super) flows_changed: AtomicU64,
    pub(super) role: AtomicU32,
    pub(super) pid: AtomicU32,
    pub(super) busy: AtomicU32,
    /// The futex on which the participant sleeps.
    pub(super) wakeups: AtomicU32,
    /// For a waiter, the value of [`Memory::changes`] before it last evaluated its condition.
    pub(super) seen_changes: AtomicU32,
    /// For a node, the IPv4 address on which it listens, or 0.
    pub(super) address: AtomicU32,
    /// For a node, the number of its entries in [`Memory::flows`].
    pub(super) flow_count: AtomicU32,
    /// The inode number of the PID namespace in which `pid` is valid, or 0 if it is unknown.
    pub(super) pid_namespace: AtomicU32,
    /// Whether the process was found stopped by a signal; see [`stalls`](super::stalls).
    pub(super) stopped: AtomicU32,
}

impl Slot {
    pub(super) fn is_waiter(&self) -> bool {
        self.role.load(SeqCst) == WAITER
    }

    /// Whether the participant has to run before time may be skipped, given its `deadline` and the current
    /// value of [`Memory::changes`].
    pub(super) fn is_due(&self, deadline: u64, now: u64, changes: u32) -> bool {
        deadline <= now || self.is_waiter() && self.seen_changes.load(SeqCst) != changes
    }
}

/// One end of a TCP connection; see [`Flow`](super::Flow).
#[repr(C)]
pub(super) struct FlowRecord {
    pub(super) local: AtomicSocketAddr,
    pub(super) peer: AtomicSocketAddr,
    /// Unused. It keeps the layout of the file.
    _reserved: AtomicU64,
    pub(super) sent: AtomicU32,
    pub(super) received: AtomicU32,
    pub(super) connecting: AtomicU32,
}

/// The IP address in the upper bits, and the port in the lower 16 bits.
#[repr(transparent)]
pub(super) struct AtomicSocketAddr(AtomicU64);

impl AtomicSocketAddr {
    pub(super) fn load(&self) -> SocketAddrV4 {
        let packed = self.0.load(SeqCst);
        SocketAddrV4::new(Ipv4Addr::from_bits((packed >> 16) as u32), packed as u16)
    }

    pub(super) fn store(&self, address: SocketAddrV4) {
        self.0.store(u64::from(address.ip().to_bits()) << 16 | u64::from(address.port()), SeqCst);
    }
}

impl Memory {
    /// Wakes the waiter that is in charge of skipping, so that it checks again whether all participants are
    /// idle.
    pub(super) fn notify_skipper(&self) {
        wake(&self.activity);
    }
}

/// Increments a futex and wakes all threads that sleep on it.
pub(super) fn wake(word: &AtomicU32) {
    word.fetch_add(1, SeqCst);
    // This fails only for an invalid address.
    let _ = futex::wake(word, futex::Flags::empty(), i32::MAX.unsigned_abs());
}

/// Sleeps on the futex `word` for at most `timeout` of real time. Returns immediately if its value differs
/// from `seen`.
pub(super) fn sleep(word: &AtomicU32, seen: u32, timeout: Duration) {
    // All callers check their state again, so the reason for returning does not matter.
    let _ = futex::wait(word, futex::Flags::empty(), seen, timeout.try_into().ok().as_ref());
}

/// Which files [`Mapping::open`] accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OpenMode {
    /// A clock file, or a missing or empty file, which becomes one.
    Create,
    /// Any clock file.
    Existing,
    /// A clock file that another process is using.
    InUse,
}

pub(super) struct Mapping {
    pub(super) file: File,
    memory: *mut Memory,
    /// `None` for an anonymous file, which has no name by which it could be truncated.
    registration: Option<&'static Registration>,
}

// SAFETY: the mapping belongs to this value, and is accessed only through atomics.
unsafe impl Send for Mapping {}
// SAFETY: as above.
unsafe impl Sync for Mapping {}

impl Mapping {
    pub(super) fn anonymous() -> io::Result<Self> {
        let file = File::from(memfd_create("uo2cb-clock", MemfdFlags::CLOEXEC)?);
        initialize(&file)?;
        Self::map(file)
    }

    pub(super) fn open(path: &Path, mode: OpenMode) -> io::Result<Self> {
        let mut options = File::options();
        // Opening a FIFO or a terminal must neither block nor have side effects.
        options.read(true).write(true).custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY);
        let file = options.create(mode == OpenMode::Create).truncate(false).mode(0o600).open(path)?;

        if !file.metadata()?.is_file() {
            return Err(not_a_clock_error());
        }

        // flock(2) serializes nodes that create the clock at the same time. Reject a file that is not a clock
        // before taking that lock, because another program may hold a lock on it indefinitely.
        if file.metadata()?.len() > 0 && !has_magic(&file) {
            return Err(not_a_clock_error());
        }

        // Closing the file releases this lock after an error.
        flock(&file, FlockOperation::LockExclusive)?;
        prepare_contents(&file, mode)?;
        if mode != OpenMode::Existing {
            range_lock::try_lock_shared(&file, IN_USE_BYTE)?;
        }
        flock(&file, FlockOperation::Unlock)?;

        let mut mapping = Self::map(file)?;
        // SAFETY: `map` has created the mapping, and `drop` removes the registration before it unmaps it.
        mapping.registration = Some(unsafe { Registration::add(mapping.memory) });
        Ok(mapping)
    }

    fn map(file: File) -> io::Result<Self> {
        let access = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: the kernel chooses the address, so no existing mapping is replaced.
        let memory = unsafe { mmap(null_mut(), size_of::<Memory>(), access, MapFlags::SHARED, &file, 0) }?;
        Ok(Self { file, memory: memory.cast(), registration: None })
    }

    /// Replaces the mapping with private zeros, and keeps other processes from skipping time.
    pub(super) fn detach(&self) {
        // This fails only without support for locks, in which case no process can join the clock.
        let _ = range_lock::try_lock_shared(&self.file, DAMAGED_BYTE);
        detach_clock_at(self.memory as usize);
    }

    /// Whether another process has called [`detach`](Self::detach).
    pub(super) fn is_detached_elsewhere(&self) -> bool {
        is_locked(&self.file, DAMAGED_BYTE..DAMAGED_BYTE + 1)
    }

    pub(super) fn memory(&self) -> &Memory {
        // SAFETY: the mapping is page-aligned, has the size of `Memory`, and lives as long as `self`. `Memory`
        // consists of atomic integers, for which any content and concurrent writes are valid.
        unsafe { &*self.memory }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        if let Some(registration) = self.registration {
            registration.remove();
        }
        // SAFETY: `map` created this mapping, and no reference to it outlives `self`.
        let _ = unsafe { munmap(self.memory.cast(), size_of::<Memory>()) };
    }
}

/// Checks that `mode` accepts the file. [`OpenMode::Create`] also initializes an empty file, and renews a clock
/// that no process uses. The caller must hold the flock(2) on the file.
fn prepare_contents(file: &File, mode: OpenMode) -> io::Result<()> {
    let is_in_use = is_locked(file, 0..IN_USE_BYTE + 1);
    let length = file.metadata()?.len();
    let is_complete = has_magic(file) && length == size_of::<Memory>() as u64;
    if (is_in_use && !is_complete) || is_locked(file, DAMAGED_BYTE..DAMAGED_BYTE + 1) {
        let why = "the clock file was truncated or overwritten while in use; restart the nodes that use it";
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }

    match mode {
        OpenMode::Create if length == 0 => {
            if let Err(error) = initialize(file) {
                // Unlike a partly written file, an empty one can still become a clock.
                let _ = file.set_len(0);
                return Err(error);
            }
        }
        _ if !is_complete => return Err(not_a_clock_error()),
        OpenMode::Create if !is_in_use => renew(file)?,
        OpenMode::InUse if !is_in_use => return Err(io::Error::other("the clock file was replaced")),
        _ => {}
    }
    Ok(())
}

fn has_magic(file: &File) -> bool {
    let mut magic = [0; MAGIC.len()];
    file.read_exact_at(&mut magic, 0).is_ok() && magic == MAGIC
}

fn not_a_clock_error() -> io::Error {
    let why = "not a clock file of this uo2cb version; use the name of a new file";
    io::Error::new(io::ErrorKind::InvalidData, why)
}

fn is_locked(file: &File, bytes: Range<u64>) -> bool {
    matches!(range_lock::find(file, bytes), Ok(Some(_)))
}

fn random_id() -> io::Result<[u8; 8]> {
    let mut id = [0; 8];
    getrandom(&mut id, GetRandomFlags::empty())?;
    Ok(id)
}

/// Turns a clock file that no process uses into a new clock with the same offset. The file may be a copy of a
/// running clock, and must not pass for that clock or inherit its nodes and network faults.
fn renew(file: &File) -> io::Result<()> {
    file.write_all_at(&random_id()?, offset_of!(Memory, id) as u64)?;
    for bytes in [
        offset_of!(Memory, supervised)..offset_of!(Memory, slots),
        offset_of!(Memory, partitioned)..offset_of!(Memory, flows),
    ] {
        file.write_all_at(&vec![0; bytes.len()], bytes.start as u64)?;
    }
    Ok(())
}

fn initialize(file: &File) -> io::Result<()> {
    file.write_all_at(&[&MAGIC[..], &random_id()?].concat(), 0)?;
    // Allocate the blocks now, because on a full file system a write to a hole in the mapping raises SIGBUS.
    let length = size_of::<Memory>() as u64;
    match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, length) {
        Err(rustix::io::Errno::OPNOTSUPP) => file.set_len(length),
        result => Ok(result?),
    }
}
