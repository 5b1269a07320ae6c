//! `AF_PACKET` sockets, through which the switch sends and receives raw frames on an interface.

use std::fs::File;
use std::io;
use std::mem::zeroed;
use std::os::fd::AsRawFd;

use libc::{PACKET_AUXDATA, PACKET_IGNORE_OUTGOING, TP_STATUS_VLAN_VALID, tpacket_auxdata};
use rustix::net::sockopt::{set_socket_recv_buffer_size, set_socket_recv_buffer_size_force};
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};

/// The size of the socket's receive buffer, including the kernel's per-frame overhead. The kernel drops
/// frames when the buffer is full.
const RECV_BUFFER_BYTES: usize = 8 << 20;

/// Opens a packet socket on the interface with index `device` in the calling thread's network namespace.
pub(super) fn open(device: u32) -> io::Result<File> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    // Pass no protocol, so that the socket receives nothing until it is bound. Otherwise it would receive
    // frames from all interfaces in the meantime.
    let socket = socket_with(AddressFamily::PACKET, SocketType::RAW, flags, None)?;
    for option in [PACKET_IGNORE_OUTGOING, PACKET_AUXDATA] {
        set_option(&socket, option, &1_u32)?;
    }

    // Forcing a size above `rmem_max` requires `CAP_NET_ADMIN` in the initial user namespace. Without that
    // capability, fall back to the capped size.
    let _ = set_socket_recv_buffer_size_force(&socket, RECV_BUFFER_BYTES)
        .or_else(|_| set_socket_recv_buffer_size(&socket, RECV_BUFFER_BYTES));

    // SAFETY: the struct contains only integers, for which zero is valid.
    let mut address: libc::sockaddr_ll = unsafe { zeroed() };
    address.sll_family = libc::AF_PACKET as libc::c_ushort;
    address.sll_protocol = (libc::ETH_P_ALL as u16).to_be();
    address.sll_ifindex = device as libc::c_int;

    let pointer = (&raw const address).cast();
    let length = size_of_val(&address) as libc::socklen_t;
    // SAFETY: the kernel reads the address only during the call.
    check(unsafe { libc::bind(socket.as_raw_fd(), pointer, length) } as isize)?;
    Ok(socket.into())
}

/// Sets a `SOL_PACKET` option whose value is an integer or an array of integers.
pub(super) fn set_option<T: Copy>(socket: &impl AsRawFd, option: libc::c_int, value: &T) -> io::Result<()> {
    let pointer = (&raw const *value).cast();
    let length = size_of_val(value) as libc::socklen_t;
    // SAFETY: the kernel reads the value only during the call.
    let done = unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_PACKET, option, pointer, length) };
    check(done as isize).map(drop)
}

pub(super) fn receive(socket: &File, into: &mut [u8]) -> io::Result<usize> {
    // The control buffer, aligned for a `cmsghdr` followed by a `tpacket_auxdata`.
    let mut control = [0_u64; 8];
    let mut part = libc::iovec { iov_base: into.as_mut_ptr().cast(), iov_len: into.len() };
    // SAFETY: the struct contains only integers and pointers, for which zero is valid.
    let mut message: libc::msghdr = unsafe { zeroed() };
    (message.msg_iov, message.msg_iovlen) = (&raw mut part, 1);
    (message.msg_control, message.msg_controllen) = (control.as_mut_ptr().cast(), size_of_val(&control) as _);
    // SAFETY: the buffers that the message points to outlive the call.
    let length = check(unsafe { libc::recvmsg(socket.as_raw_fd(), &raw mut message, 0) })?;
    // SAFETY: recvmsg(2) has just filled in the message.
    let first = unsafe { libc::CMSG_FIRSTHDR(&raw const message) };
    // SAFETY: the pointer is null or points to a header inside `control`.
    let Some(header) = (unsafe { first.as_ref() }) else { return Ok(length) };
    if (header.cmsg_level, header.cmsg_type) != (libc::SOL_PACKET, PACKET_AUXDATA)
        || header.cmsg_len < size_of::<libc::cmsghdr>() + size_of::<tpacket_auxdata>()
    {
        return Ok(length);
    }
    // SAFETY: the length check above shows that a complete struct follows the header.
    let auxiliary = unsafe { libc::CMSG_DATA(first).cast::<tpacket_auxdata>().read_unaligned() };
    let tpacket_auxdata { tp_status: status, tp_vlan_tci: vlan, tp_vlan_tpid: protocol, .. } = auxiliary;
    Ok(VlanTag { status, vlan, protocol }.restore(into, length))
}

/// A VLAN tag, which the kernel strips from each received frame.
pub(super) struct VlanTag {
    /// The `tp_status` flags, which show whether the frame had a tag.
    pub(super) status: u32,
    pub(super) vlan: u16,
    pub(super) protocol: u16,
}

impl VlanTag {
    /// Reinserts the tag into the frame, if it had one, and returns the new length.
    pub(super) fn restore(&self, frame: &mut [u8], length: usize) -> usize {
        const ADDRESSES_LEN: usize = 12;
        const TAG_LEN: usize = 4;
        if self.status & TP_STATUS_VLAN_VALID == 0 || length < ADDRESSES_LEN || length + TAG_LEN > frame.len()
        {
            return length;
        }
        frame.copy_within(ADDRESSES_LEN..length, ADDRESSES_LEN + TAG_LEN);
        frame[ADDRESSES_LEN..ADDRESSES_LEN + 2].copy_from_slice(&self.protocol.to_be_bytes());
        frame[ADDRESSES_LEN + 2..ADDRESSES_LEN + TAG_LEN].copy_from_slice(&self.vlan.to_be_bytes());
        length + TAG_LEN
    }
}

fn check(done: isize) -> io::Result<usize> {
    usize::try_from(done).map_err(|_| io::Error::last_os_error())
}
