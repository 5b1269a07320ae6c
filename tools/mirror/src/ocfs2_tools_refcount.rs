//! The System V semaphore in which ocfs2-tools count the users of a region (`o2cb_start_heartbeat` in libo2cb).
//!
//! The daemon uses that count in two ways:
//!
//! - After an unmount or a failed mount, the tools remove the region if the count has dropped to zero. A region with the
//!   user heartbeat belongs to the cluster stack, so the daemon holds one reference for as long as the node runs.
//! - A tool fails if it cannot increment the count. To close a volume, the daemon fills the count to its maximum.
//!
//! Both use `SEM_UNDO`, so a killed daemon leaves exactly the references of the mounts and tools.

use std::io;
use std::time::Duration;

use crc32fast::hash;

/// The tools' semaphore set has two semaphores: a lock and the user count.
const SEMAPHORE_COUNT: i32 = 2;
const LOCK_INDEX: u16 = 0;
const USER_COUNT_INDEX: u16 = 1;
/// `SEMVMX`, a constant of Linux.
const MAX_COUNT: i16 = i16::MAX;
const UNDO: i32 = libc::SEM_UNDO | libc::IPC_NOWAIT;

unsafe extern "C" {
    fn semtimedop(set: i32, steps: *const libc::sembuf, count: usize, timeout: *const libc::timespec) -> i32;
}

/// Ties the calling thread's later shares to that thread. Otherwise, they outlive a kill for as long as any other thread
/// waits for a disk.
pub(super) fn undo_at_thread_exit() {
    // SAFETY: the call takes no pointer, and affects only semaphores.
    unsafe { libc::unshare(libc::CLONE_SYSVSEM) };
}

/// The semaphore set of one region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Semaphores(i32);

impl Semaphores {
    pub(super) fn open(region: &str) -> io::Result<Self> {
        Self::get(region, libc::IPC_CREAT | 0o600)
    }

    /// Does not create the set.
    pub(super) fn find(region: &str) -> io::Result<Self> {
        Self::get(region, 0)
    }

    fn get(region: &str, flags: i32) -> io::Result<Self> {
        // SAFETY: the call takes no pointer.
        check(unsafe { libc::semget(hash(region.as_bytes()) as i32, SEMAPHORE_COUNT, flags) }).map(Self)
    }

    fn value(self, index: u16) -> io::Result<i16> {
        // SAFETY: GETVAL takes no pointer.
        Ok(check(unsafe { libc::semctl(self.0, index.into(), libc::GETVAL) })? as i16)
    }

    pub(super) fn count(self) -> io::Result<i16> {
        self.value(USER_COUNT_INDEX)
    }

    /// The process that holds the lock. Its PID is 0 if it is outside this PID namespace.
    pub(super) fn lock_holder(self) -> Option<u32> {
        if self.value(LOCK_INDEX).ok()? == 0 {
            return None;
        }
        // SAFETY: GETPID takes no pointer.
        unsafe { libc::semctl(self.0, LOCK_INDEX.into(), libc::GETPID) }.try_into().ok()
    }

    /// Applies all `steps` to the count, or none. Each has the `sem_op` and the `sem_flg` of semop(2). Returns false if
    /// the count has not allowed them within `timeout`.
    fn apply<const N: usize>(self, steps: [(i16, i32); N], timeout: Duration) -> io::Result<bool> {
        let steps = steps.map(|(sem_op, flags)| libc::sembuf {
            sem_num: USER_COUNT_INDEX,
            sem_op,
            sem_flg: flags as i16,
        });
        let timeout = libc::timespec { tv_sec: timeout.as_secs() as _, tv_nsec: timeout.subsec_nanos() as _ };

        // SAFETY: the kernel reads N steps and the timeout, which live until the call returns.
        match check(unsafe { semtimedop(self.0, steps.as_ptr(), N, &raw const timeout) }) {
            Ok(_) => Ok(true),
            Err(error) if matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::EINTR | libc::ERANGE)) => {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}

fn check(result: i32) -> io::Result<i32> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// A part of a region's count that the daemon has added. Dropping it subtracts that part.
#[derive(Debug)]
pub(super) struct Share {
    set: Semaphores,
    amount: i16,
}

impl Share {
    /// Adds nothing yet.
    pub(super) fn new(region: &str) -> io::Result<Self> {
        Ok(Self { set: Semaphores::open(region)?, amount: 0 })
    }

    pub(super) fn amount(&self) -> i16 {
        self.amount
    }

    /// Holds one reference. Call this regularly, because the unmount after a direct mount(2) drops a reference that the
    /// mount never took.
    pub(super) fn hold_one(&mut self) -> io::Result<()> {
        if self.amount == 0 {
            self.amount = self.set.apply([(1, UNDO)], Duration::ZERO)?.into();
        } else {
            self.set.apply([(0, libc::IPC_NOWAIT), (1, 0)], Duration::ZERO)?;
        }
        Ok(())
    }

    /// How much more the kernel can undo. Only unmounts without a reference can exhaust that.
    fn room(&self) -> i16 {
        MAX_COUNT - self.amount
    }

    /// Raises the count to its maximum.
    pub(super) fn fill(&mut self) -> io::Result<()> {
        // A step fails only if a tool has come between.
        for _ in 0..100 {
            let missing = MAX_COUNT - self.set.count()?;
            if missing == 0 {
                return Ok(());
            }

            let added = missing.min(self.room());
            let step = if added > 0 { (added, UNDO) } else { (missing, 0) };
            if self.set.apply([step], Duration::ZERO)? {
                self.amount += added;
            }
        }
        Err(io::Error::from_raw_os_error(libc::ERANGE))
    }

    /// Waits until a tool drops its reference to a full count, and replaces that reference. The kernel completes this
    /// call within the tool's own semop(2) or exit, so no other tool can come between while this call waits.
    pub(super) fn refill(&mut self, timeout: Duration) -> io::Result<()> {
        let added = self.room().min(1);
        let increment = (1, if added > 0 { UNDO } else { 0 });

        // semop(2) can wait only for zero, so the first and third step shift the count.
        let steps = [(1 - MAX_COUNT, libc::IPC_NOWAIT), (0, 0), (MAX_COUNT - 1, 0), increment];
        if self.set.apply(steps, timeout)? {
            self.amount += added;
        }
        Ok(())
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        // A thread that waits for a disk can delay the exit of the process, and with it the kernel's undo.
        while let Ok(count) = self.set.count() {
            let dropped_by_tools = (self.amount - count).max(0);
            let result = match (self.amount, dropped_by_tools) {
                (0, _) => return,
                (amount, 0) => self.set.apply([(-amount, UNDO)], Duration::ZERO),
                (amount, dropped) => self.set.apply([(dropped, 0), (-amount, UNDO)], Duration::ZERO),
            };
            if result.unwrap_or(true) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use uo2cb_test_support::poll;

    use super::*;

    /// A region that has the daemon's reference.
    struct Region {
        name: String,
        set: Semaphores,
        reference: Share,
    }

    impl Region {
        fn new() -> Self {
            let name = format!("uo2cb test {} {:?}", std::process::id(), thread::current().id());
            let mut reference = Share::new(&name).unwrap();
            reference.hold_one().unwrap();
            Self { name, set: reference.set, reference }
        }

        fn mount(&self) -> bool {
            self.set.apply([(1, 0)], Duration::ZERO).unwrap()
        }

        fn unmount(&self) {
            assert!(self.set.apply([(-1, 0)], Duration::ZERO).unwrap());
        }

        fn close(&self) -> Share {
            let mut gate = Share::new(&self.name).unwrap();
            gate.fill().unwrap();
            gate
        }

        fn has_waiter(&self) -> bool {
            // SAFETY: GETZCNT takes no pointer.
            unsafe { libc::semctl(self.set.0, USER_COUNT_INDEX.into(), libc::GETZCNT) > 0 }
        }
    }

    impl Drop for Region {
        fn drop(&mut self) {
            // SAFETY: IPC_RMID takes no pointer.
            unsafe { libc::semctl(self.set.0, 0, libc::IPC_RMID) };
        }
    }

    #[test]
    fn a_full_count_refuses_a_tool_and_keeps_the_other_references() {
        let region = Region::new();
        assert!(region.mount());

        let gate = region.close();
        assert!(!region.mount());

        drop(gate);
        assert_eq!(region.set.count().unwrap(), 2);
    }

    #[test]
    fn an_unmount_does_not_open_the_gate() {
        let mut region = Region::new();
        assert!(region.mount());
        let mut gate = region.close();

        // Only the first unmount has a reference.
        for _ in 0..4 {
            thread::scope(|scope| {
                scope.spawn(|| gate.refill(poll::TIMEOUT).unwrap());
                poll::until("the gate waits", || region.has_waiter());

                region.unmount();
                assert!(!region.mount());
            });
        }

        drop(gate);
        region.reference.hold_one().unwrap();
        assert_eq!(region.set.count().unwrap(), 1);
    }

    #[test]
    fn unmounts_without_a_reference_do_not_change_the_count_for_good() {
        let mut region = Region::new();
        let gate = region.close();
        for _ in 0..3 {
            region.unmount();
        }

        drop(gate);
        region.reference.hold_one().unwrap();
        region.reference.hold_one().unwrap();

        assert_eq!(region.set.count().unwrap(), 1);
    }
}
