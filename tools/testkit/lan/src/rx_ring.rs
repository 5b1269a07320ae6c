//! Receives frames through a memory-mapped `PACKET_RX_RING`.
//!
//! An unprivileged socket's buffer holds about 90 frames, but a single TCP connection can send more than that
//! in one burst. The ring holds more frames, and reading from it needs no system call.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::ptr::null_mut;
use std::sync::atomic::{AtomicU32, Ordering};

use libc::{TP_STATUS_COPY, TP_STATUS_KERNEL, TP_STATUS_USER};
use parking_lot::Mutex;
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};
use rustix::net::sockopt::socket_error;

use super::Link;
use super::af_packet::{self, VlanTag};

const SLOT_COUNT: usize = 1024;
/// The size of a ring slot, including its header. A longer frame is queued in the socket's buffer instead.
const SLOT_SIZE: usize = 2048;
/// The size of the contiguous blocks in which the kernel allocates the ring.
const BLOCK_SIZE: usize = 64 << 10;

/// The switch's end of a node's network interface. It wraps the packet socket from
/// [`netns::with_peers`](super::netns::with_peers) for a [`Switch`](super::Switch).
#[derive(Debug)]
pub struct RingPort {
    socket: File,
    slots: *mut u8,
    /// The index of the slot that receives the next frame.
    next: Mutex<usize>,
}

// SAFETY: `slots` stays mapped as long as this value lives, and is accessed only while the `next` mutex is
// held.
unsafe impl Send for RingPort {}
// SAFETY: the `next` mutex serializes all access to the mapping.
unsafe impl Sync for RingPort {}

/// `tpacket2_hdr` from linux/if_packet.h, without its first field, `tp_status`.
#[repr(C)]
#[derive(Clone, Copy)]
struct Header {
    length: u32,
    captured: u32,
    start: u16,
    packet: u16,
    time: [u32; 2],
    vlan: u16,
    vlan_protocol: u16,
}

impl RingPort {
    /// Sets up a receive ring on a packet socket.
    ///
    /// # Errors
    /// The file is not a packet socket, or the system is out of memory.
    pub fn new(socket: File) -> io::Result<Self> {
        const TPACKET_V2: u32 = 1;
        af_packet::set_option(&socket, libc::PACKET_VERSION, &TPACKET_V2)?;
        af_packet::set_option(&socket, libc::PACKET_COPY_THRESH, &1_u32)?;
        let all = SLOT_COUNT * SLOT_SIZE;
        let ring = [BLOCK_SIZE, all / BLOCK_SIZE, SLOT_SIZE, SLOT_COUNT].map(|number| number as u32);
        af_packet::set_option(&socket, libc::PACKET_RX_RING, &ring)?;
        let access = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: the kernel chooses the address of the new mapping, so it overlaps no existing memory.
        let slots = unsafe { mmap(null_mut(), all, access, MapFlags::SHARED, &socket, 0) };
        Ok(Self { socket, slots: slots?.cast(), next: Mutex::new(0) })
    }
}

impl Drop for RingPort {
    fn drop(&mut self) {
        // SAFETY: `new` created this mapping, and it is not used afterwards.
        let _ = unsafe { munmap(self.slots.cast(), SLOT_COUNT * SLOT_SIZE) };
    }
}

impl AsFd for RingPort {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Link for RingPort {
    fn receive(&self, into: &mut [u8]) -> io::Result<usize> {
        let mut next = self.next.lock();
        // SAFETY: the offset is inside the mapping, because `next` is less than `SLOT_COUNT`.
        let slot = unsafe { self.slots.add(*next * SLOT_SIZE) };
        // SAFETY: each slot begins with an aligned status word, which is shared with the kernel and accessed
        // only atomically here.
        let status = unsafe { AtomicU32::from_ptr(slot.cast()) };

        // `TP_STATUS_USER` means that the slot holds a frame, and `TP_STATUS_COPY` that the complete frame is
        // in the socket's buffer.
        let flags = status.load(Ordering::Acquire);
        if flags & TP_STATUS_USER == 0 {
            // The socket error is the only indication that the interface has been removed.
            socket_error(&self.socket)??;
            return Err(io::ErrorKind::WouldBlock.into());
        }

        let length = if flags & TP_STATUS_COPY != 0 {
            af_packet::receive(&self.socket, into)
        } else {
            // SAFETY: the header follows the status word, and the kernel does not modify a slot that holds a
            // frame.
            let header = unsafe { slot.add(4).cast::<Header>().read_unaligned() };
            let start = usize::from(header.start);
            let length = header.captured as usize;
            if header.captured < header.length || start + length > SLOT_SIZE || length > into.len() {
                // The frame is truncated or does not fit, so drop it.
                Ok(0)
            } else {
                // SAFETY: the check above shows that the range lies inside the slot.
                let frame = unsafe { std::slice::from_raw_parts(slot.add(start), length) };
                into[..length].copy_from_slice(frame);
                let tag = VlanTag { status: flags, vlan: header.vlan, protocol: header.vlan_protocol };
                Ok(tag.restore(into, length))
            }
        };

        status.store(TP_STATUS_KERNEL, Ordering::Release);
        *next = (*next + 1) % SLOT_COUNT;
        length
    }

    fn send(&self, frame: &[u8]) -> io::Result<()> {
        Link::send(&self.socket, frame)
    }
}
