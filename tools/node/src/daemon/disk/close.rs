//! Closes devices on background threads. close(2) can block indefinitely, because the kernel flushes a block
//! device when its last descriptor is closed.

use std::io;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender, unbounded};
use uo2cb_blockio::{Device, Errno, Info};

use super::super::threads::{self, ThreadKind};

/// Wraps devices so that a background thread closes them when they are dropped.
#[derive(Debug)]
pub(super) struct Closer(Sender<Arc<dyn Device>>);

impl Closer {
    /// Starts the background thread. It exits when the `Closer` and all wrapped devices have been dropped.
    pub(super) fn start() -> io::Result<Self> {
        let (closer, devices) = unbounded();
        threads::spawn("close", ThreadKind::Ordinary, move || close(&devices))?;
        Ok(Self(closer))
    }

    pub(super) fn wrap(&self, device: Arc<dyn Device>) -> Arc<dyn Device> {
        Arc::new(DeferredClose { device: Some(device), closer: self.0.clone() })
    }
}

fn close(devices: &Receiver<Arc<dyn Device>>) {
    for device in devices {
        // Close each device in its own thread, so that a hung device does not keep the others open.
        let (send, receive) = unbounded();
        match threads::spawn("close-device", ThreadKind::Ordinary, move || drop(receive.recv())) {
            Ok(_) => drop(send.send(device)),
            Err(_) => drop(device),
        }
    }
}

#[derive(Debug)]
struct DeferredClose {
    /// `None` only during `drop`.
    device: Option<Arc<dyn Device>>,
    closer: Sender<Arc<dyn Device>>,
}

impl DeferredClose {
    fn device(&self) -> &dyn Device {
        self.device.as_deref().expect("used after its drop")
    }
}

impl Drop for DeferredClose {
    fn drop(&mut self) {
        if let Some(device) = self.device.take() {
            // Cannot fail, because the thread keeps receiving while any sender exists.
            let _ = self.closer.send(device);
        }
    }
}

impl Device for DeferredClose {
    fn info(&self) -> &Info {
        self.device().info()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, Errno> {
        self.device().read_at(offset, into)
    }

    fn write_at(&self, offset: u64, from: &[u8]) -> Result<usize, Errno> {
        self.device().write_at(offset, from)
    }

    fn place(&self) -> Option<PathBuf> {
        self.device().place()
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.device().descriptor()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use uo2cb_blockio::{BufferSizes, MemDisk, select_queue};
    use uo2cb_test_support::poll::{TIMEOUT, until};

    /// A device whose close hangs until the test allows it.
    #[derive(Debug)]
    struct Hanging {
        disk: MemDisk,
        file: Option<std::fs::File>,
        allowed: Receiver<()>,
        closed: Arc<AtomicUsize>,
    }

    impl Drop for Hanging {
        fn drop(&mut self) {
            let _ = self.allowed.recv_timeout(2 * TIMEOUT);
            self.closed.fetch_add(1, Ordering::SeqCst);
        }
    }

    impl Device for Hanging {
        fn info(&self) -> &Info {
            self.disk.info()
        }

        fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, Errno> {
            self.disk.read_at(offset, into)
        }

        fn write_at(&self, offset: u64, from: &[u8]) -> Result<usize, Errno> {
            self.disk.write_at(offset, from)
        }

        fn descriptor(&self) -> Option<BorrowedFd<'_>> {
            self.file.as_ref().map(std::os::fd::AsFd::as_fd)
        }
    }

    /// The heartbeat's I/O queue uses threads for a device without a descriptor. For a device with a
    /// descriptor, it uses io_uring if that is permitted. This test covers both kinds of device.
    #[test]
    fn a_queue_does_not_wait_for_a_device_to_be_closed() {
        for file in [false, true] {
            let closer = Closer::start().unwrap();
            let (allow, allowed) = unbounded();
            let closed = Arc::new(AtomicUsize::new(0));
            let device = |allowed: &Receiver<()>| {
                let file = file.then(|| tempfile::tempfile().unwrap());
                let disk = MemDisk::new("slow", 512, 64 * 1024);
                let allowed = allowed.clone();
                let closed = Arc::clone(&closed);
                closer.wrap(Arc::new(Hanging { disk, file, allowed, closed }))
            };

            let mut queue = select_queue().unwrap().queue;
            let key = queue.add(device(&allowed), BufferSizes { read: 512, write: 512 }).unwrap();
            queue.remove(key);
            // Neither dropping an unused device nor dropping a queue that contains a device may block.
            drop(device(&allowed));
            queue.add(device(&allowed), BufferSizes { read: 512, write: 512 }).unwrap();
            drop(queue);
            assert_eq!(closed.load(Ordering::SeqCst), 0);

            // While close(2) hangs on the three devices above, a fourth device can still be closed.
            let (allow_other, other) = unbounded();
            allow_other.send(()).unwrap();
            drop(device(&other));
            let wait_for_closed =
                |count| until("the devices are closed", || closed.load(Ordering::SeqCst) == count);
            wait_for_closed(1);

            for _ in 0..3 {
                allow.send(()).unwrap();
            }
            wait_for_closed(4);
        }
    }
}
