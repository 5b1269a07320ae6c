//! Shared test helpers: the queues under test, file-backed disks, and a disk that hangs on demand.
#![allow(clippy::unwrap_used, dead_code)]

use std::fs::File;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tempfile::TempDir;
use uo2cb_blockio::{Completion, Device, DiskKey, Errno, Info, Op, Queue, Refused, Threads, select_queue};
use uo2cb_test_support::Need;

/// The queue that a host with io_uring uses.
pub(crate) fn uring_queue() -> Box<dyn Queue> {
    Need::IoUring.require();
    let best = select_queue().unwrap();
    assert!(best.without_uring.is_none());
    best.queue
}

pub(crate) fn thread_queue() -> Box<dyn Queue> {
    Box::new(Threads::new().unwrap())
}

/// Defines a test for each queue that supports any device, which calls `fn NAME(queue: Box<dyn Queue>)`.
macro_rules! for_each_queue {
    ($name:ident) => {
        mod $name {
            #[uo2cb_test_needs::needs(IoUring)]
            #[test]
            fn with_io_uring() {
                super::$name($crate::common::uring_queue());
            }

            #[test]
            fn with_threads() {
                super::$name($crate::common::thread_queue());
            }
        }
    };
}
pub(crate) use for_each_queue;

pub(crate) fn file_disk(dir: &TempDir, name: &str, bytes: usize) -> (PathBuf, File) {
    let path = dir.path().join(name);
    std::fs::write(&path, vec![0; bytes]).unwrap();
    let file = File::options().read(true).write(true).open(&path).unwrap();
    (path, file)
}

/// Submits the queued requests and asserts that none completes immediately.
pub(crate) fn submit(queue: &mut dyn Queue) {
    queue.complete(Some(Instant::now()), &mut |done| panic!("{done:?}")).unwrap();
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct OwnedCompletion {
    pub(crate) disk: DiskKey,
    pub(crate) tag: u64,
    pub(crate) op: Op,
    pub(crate) result: Result<usize, Errno>,
    pub(crate) bytes: Vec<u8>,
}

pub(crate) fn run_all(queue: &mut dyn Queue, count: usize) -> Vec<OwnedCompletion> {
    let mut completed = Vec::new();
    let deadline = Instant::now() + Duration::from_secs(60);
    while completed.len() < count {
        assert!(Instant::now() < deadline, "{} of {count} have completed: {completed:?}", completed.len());
        let each = &mut |Completion { disk, tag, op, result, bytes }: Completion<'_>| {
            completed.push(OwnedCompletion { disk, tag, op, result, bytes: bytes.to_vec() });
        };
        queue.complete(Some(deadline), each).unwrap();
    }
    assert_eq!(completed.len(), count);
    completed
}

pub(crate) fn run(
    queue: &mut dyn Queue,
    start: impl FnOnce(&mut dyn Queue) -> Result<(), Refused>,
) -> OwnedCompletion {
    start(queue).unwrap();
    run_all(queue, 1).remove(0)
}

/// A device wrapper that blocks every request while the gate is shut.
#[derive(Debug)]
pub(crate) struct Gate<D> {
    inner: D,
    /// Whether the gate is shut, and the number of blocked requests.
    state: Mutex<(bool, usize)>,
    change: Condvar,
}

impl<D: Device> Gate<D> {
    pub(crate) fn new(inner: D) -> Self {
        Self { inner, state: Mutex::default(), change: Condvar::new() }
    }

    pub(crate) fn shut(&self) {
        self.state.lock().0 = true;
    }

    pub(crate) fn open(&self) {
        self.state.lock().0 = false;
        self.change.notify_all();
    }

    pub(crate) fn await_blocked(&self, count: usize) {
        let mut state = self.state.lock();
        let deadline = Instant::now() + Duration::from_secs(60);
        while state.1 < count {
            assert!(!self.change.wait_until(&mut state, deadline).timed_out(), "{} of {count} wait", state.1);
        }
    }

    fn pass(&self) {
        let mut state = self.state.lock();
        state.1 += 1;
        self.change.notify_all();
        while state.0 {
            self.change.wait(&mut state);
        }
        state.1 -= 1;
    }
}

impl<D: Device> Device for Gate<D> {
    fn info(&self) -> &Info {
        self.inner.info()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, Errno> {
        self.pass();
        self.inner.read_at(offset, into)
    }

    fn write_at(&self, offset: u64, from: &[u8]) -> Result<usize, Errno> {
        self.pass();
        self.inner.write_at(offset, from)
    }
}
