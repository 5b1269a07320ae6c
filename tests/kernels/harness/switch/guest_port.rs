//! Connects a guest's network interface to the switch through a pair of Unix datagram sockets.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use uo2cb_lan::Link;

/// A counter that keeps socket names unique, even when a guest reboots.
static NEXT: AtomicUsize = AtomicUsize::new(0);

#[derive(Debug)]
pub(super) struct Guest(UnixDatagram, PathBuf);

/// Returns the switch's side of the connection to a guest, and the `-netdev` argument for the guest's QEMU.
pub(super) fn link(node: u8, dir: &Path) -> io::Result<(Guest, String)> {
    let serial = NEXT.fetch_add(1, Ordering::Relaxed);
    let [local, remote] = ["switch", "guest"].map(|end| dir.join(format!("{end}-{node}-{serial}")));
    let socket = UnixDatagram::bind(&local)?;
    socket.set_nonblocking(true)?;
    let netdev = format!(
        "dgram,id=link,local.type=unix,local.path={},remote.type=unix,remote.path={}",
        remote.display(),
        local.display()
    );
    Ok((Guest(socket, remote), netdev))
}

impl AsFd for Guest {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Link for Guest {
    fn receive(&self, into: &mut [u8]) -> io::Result<usize> {
        self.0.recv(into)
    }

    fn send(&self, frame: &[u8]) -> io::Result<()> {
        self.0.send_to(frame, &self.1).map(drop)
    }
}
