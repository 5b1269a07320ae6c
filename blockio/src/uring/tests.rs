use std::fs;

use super::*;
use crate::direct_file::DirectFile;

fn ring() -> Uring {
    uo2cb_test_support::Need::IoUring.require();
    Uring::new().unwrap()
}

#[uo2cb_test_needs::needs(IoUring)]
#[test]
fn works_with_and_without_registered_tables() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("disk");
    fs::write(&path, [3; 4096]).unwrap();

    for (files, buffers) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut queue = ring();
        queue.fixed_files &= files;
        queue.fixed_buffers &= buffers;
        let device = Arc::new(DirectFile::open(&path, false).unwrap());
        let disk = queue.add(device, BufferSizes { read: 4096, write: 512 }).unwrap();

        queue.write(disk, 1, 512, &[4; 512]).unwrap();
        let mut results = Vec::new();
        while results.is_empty() {
            queue.complete(None, &mut |done| results.push(done.result)).unwrap();
        }

        queue.read(disk, 2, 0, 4096).unwrap();
        while results.len() < 2 {
            queue
                .complete(None, &mut |done| {
                    results.push(done.result);
                    assert_eq!((done.bytes[511], done.bytes[512], done.bytes[1024]), (3, 4, 3));
                })
                .unwrap();
        }

        assert_eq!(results, [Ok(512), Ok(4096)]);
        let disk = queue.disks.get(disk).unwrap();
        assert_eq!(disk.read.fixed, queue.fixed_buffers);
        assert_eq!(disk.write.fixed, queue.fixed_buffers);
    }
}

/// Makes io_uring_enter(2) fail with `errno` in the calling thread from now on.
fn enter_fails_with(errno: i32) {
    let filter = |code: u32, jt, jf, k| libc::sock_filter { code: code as u16, jt, jf, k };
    let mut program = [
        // Load the system call number and compare it with io_uring_enter.
        filter(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, 0),
        filter(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 0, 1, libc::SYS_io_uring_enter as u32),
        filter(libc::BPF_RET | libc::BPF_K, 0, 0, libc::SECCOMP_RET_ERRNO | errno as u32),
        filter(libc::BPF_RET | libc::BPF_K, 0, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog { len: program.len() as u16, filter: program.as_mut_ptr() };
    // SAFETY: the BPF program is valid during the call, and the filter applies only to this thread.
    unsafe {
        assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), 0);
        let set = libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, 0, &raw const program);
        assert_eq!(set, 0, "{}", std::io::Error::last_os_error());
    }
}

#[uo2cb_test_needs::needs(IoUring)]
#[test]
fn failing_io_uring_enter_is_retried_with_backoff() {
    const TEST_DURATION: Duration = Duration::from_millis(500);
    for errno in [libc::EAGAIN, libc::EBUSY] {
        let mut queue = ring();
        // Use a separate thread, because a seccomp filter cannot be removed.
        let measure = move || {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("disk");
            fs::write(&path, [1; 512]).unwrap();
            let device = Arc::new(DirectFile::open(&path, false).unwrap());
            let disk = queue.add(device, BufferSizes { read: 512, write: 512 }).unwrap();

            // Submit the poll request on the waker before io_uring_enter starts to fail.
            queue.arm_waker();
            queue.submit(Wait::No).unwrap();
            enter_fails_with(errno);
            queue.read(disk, 1, 0, 512).unwrap();
            let waker = queue.waker();
            let mut tries = 0;
            let begin = Instant::now();
            while begin.elapsed() < TEST_DURATION {
                queue.complete(Some(begin + TEST_DURATION), &mut |_| unreachable!()).unwrap();
                tries += 1;
            }

            // A wakeup still interrupts the wait.
            let begin = Instant::now();
            waker.wake();
            queue.complete(None, &mut |_| unreachable!()).unwrap();
            (tries, begin.elapsed())
        };

        let (tries, woken) = std::thread::spawn(measure).join().unwrap();
        assert!(
            tries as u128 <= 2 * TEST_DURATION.as_millis() / RETRY_INTERVAL.as_millis(),
            "{tries} tries in {TEST_DURATION:?}"
        );
        assert!(woken < Duration::from_secs(5), "{woken:?}");
    }
}

/// The kernel counts a wait in io_uring_enter(2) as iowait.
#[uo2cb_test_needs::needs(IoUring)]
#[test]
fn an_idle_queue_does_not_wait_in_io_uring_enter() {
    let mut queue = ring();
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, [1; 512]).unwrap();
    let device = Arc::new(DirectFile::open(file.path(), false).unwrap());

    let check = move || {
        let disk = queue.add(device, BufferSizes { read: 512, write: 512 }).unwrap();
        queue.read(disk, 1, 0, 512).unwrap();
        while queue.complete(None, &mut |_| {}).unwrap() == 0 {}
        enter_fails_with(libc::EPERM);

        for _ in 0..2 {
            assert_eq!(queue.complete(Some(Instant::now()), &mut |_| {}), Ok(0));
            queue.waker().wake();
            assert_eq!(queue.complete(None, &mut |_| {}), Ok(0));
        }
    };
    std::thread::spawn(check).join().unwrap();
}
