//! Tests of opening disks and of their reported properties. The block device tests use loop devices and need
//! root.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use crate::common::{file_disk, run, thread_queue, uring_queue};
use uo2cb_blockio::{BufferSizes, Device, DirectFile, Errno, Holder, Kind, OpenError};
use uo2cb_test_support::loop_device::LoopDevice;

pub(crate) fn loop_device(file: &Path, sector: u32, options: &[&str]) -> LoopDevice {
    LoopDevice::new(file, sector, options).expect("this test needs root and loop devices")
}

fn open_error(path: &Path) -> OpenError {
    DirectFile::open(path, false).unwrap_err()
}

#[test]
#[ignore = "host tier: needs root and loop devices"]
fn block_devices() {
    let dir = tempfile::tempdir().unwrap();
    for sector in [512, 4096] {
        let (path, file) = file_disk(&dir, &format!("backing{sector}"), 1 << 20);
        file.write_all_at(&[6; 4096], 8192).unwrap();
        file.sync_all().unwrap();
        let block = loop_device(&path, sector, &[]);
        let device = Arc::new(DirectFile::open(block.path(), true).unwrap());
        let info = device.info();
        assert_eq!((info.kind, info.sector_bytes, info.bytes), (Kind::Block, sector, 1 << 20));
        assert_eq!(
            (info.name.as_str(), info.direct),
            (block.path().file_name().unwrap().to_str().unwrap(), true)
        );

        let bytes = sector as usize;
        for mut queue in [uring_queue(), thread_queue()] {
            let disk = queue.add(device.clone(), BufferSizes { read: 16384, write: 4096 }).unwrap();
            let read = run(&mut *queue, |queue| queue.read(disk, 1, 4096, 8192));
            assert_eq!((read.result, read.bytes[4095], read.bytes[4096]), (Ok(8192), 0, 6), "{sector}");
            let block = vec![7; bytes];
            assert_eq!(run(&mut *queue, |queue| queue.write(disk, 2, 0, &block)).result, Ok(bytes));
            assert_eq!(run(&mut *queue, |queue| queue.read(disk, 3, 0, bytes)).bytes, block);
            let end = (1 << 20) - u64::from(sector);
            assert_eq!(run(&mut *queue, |queue| queue.read(disk, 4, end, 2 * bytes)).result, Ok(bytes));
            assert_eq!(run(&mut *queue, |queue| queue.read(disk, 5, 1 << 20, bytes)).result, Ok(0));
            let beyond = run(&mut *queue, |queue| queue.write(disk, 6, 1 << 20, &block));
            assert_eq!(beyond.result, Err(Errno::NOSPC));
            let unaligned = run(&mut *queue, |queue| queue.read(disk, 7, 0, 256));
            assert_eq!(unaligned.result, Err(Errno::INVAL));
            if sector == 4096 {
                let half = run(&mut *queue, |queue| queue.read(disk, 8, 512, 512));
                assert_eq!(half.result, Err(Errno::INVAL), "less than a sector");
            }
        }
    }
}

#[test]
#[ignore = "host tier: needs root and loop devices"]
fn partition_has_its_own_name_and_size() {
    let dir = tempfile::tempdir().unwrap();
    let (path, _) = file_disk(&dir, "parted", 1 << 20);
    let block = loop_device(&path, 512, &["--partscan"]);
    // The partition starts at sector 8 and has 64 sectors.
    let added = Command::new("addpart").arg(block.path()).args(["1", "8", "64"]).status();
    let part = PathBuf::from(format!("{}p1", block.path().display()));
    assert!(added.unwrap().success());
    let device = DirectFile::open(&part, true).unwrap();
    assert_eq!(device.info().name, part.file_name().unwrap().to_str().unwrap());
    assert_eq!(device.info().bytes, 64 * 512);
}

#[test]
#[ignore = "host tier: needs root and loop devices"]
fn read_only_device_opens_but_fails_writes() {
    let dir = tempfile::tempdir().unwrap();
    let (path, _) = file_disk(&dir, "readonly", 1 << 20);
    let block = loop_device(&path, 512, &["--read-only"]);
    // The kernel's own heartbeat also opens a read-only device and then fails each write.
    let device = Arc::new(DirectFile::open(block.path(), true).unwrap());
    for mut queue in [uring_queue(), thread_queue()] {
        let disk = queue.add(device.clone(), BufferSizes { read: 512, write: 512 }).unwrap();
        assert_eq!(run(&mut *queue, |queue| queue.read(disk, 1, 0, 512)).result, Ok(512));
        assert_eq!(run(&mut *queue, |queue| queue.write(disk, 2, 0, &[7; 512])).result, Err(Errno::PERM));
    }
}

#[test]
fn regular_files() {
    let dir = tempfile::tempdir().unwrap();
    let (path, _) = file_disk(&dir, "disk.img", 100_000);
    let device = DirectFile::open(&path, false).unwrap();
    let info = device.info();
    assert_eq!((info.kind, info.name.as_str(), info.bytes), (Kind::File, "disk.img", 100_000));
    assert!(info.sector_bytes.is_power_of_two(), "{}", info.sector_bytes);
    assert!((512..=4096).contains(&info.sector_bytes), "{}", info.sector_bytes);
    assert_eq!(DirectFile::open(&path, true).unwrap_err(), OpenError::RegularFile);

    let link = dir.path().join("link");
    std::os::unix::fs::symlink("disk.img", &link).unwrap();
    assert_eq!(DirectFile::open(&link, false).unwrap().info(), info, "links are followed");
}

#[test]
fn other_file_types_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(open_error(Path::new("/dev/null")), OpenError::NotADisk);
    assert_eq!(open_error(dir.path()), OpenError::NotADisk);
    let pipe = dir.path().join("pipe");
    rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR).unwrap();
    assert_eq!(open_error(&pipe), OpenError::NotADisk, "the open does not wait for the pipe's other end");
    let socket = dir.path().join("socket");
    let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    assert_eq!(open_error(&socket), OpenError::NotADisk);
    assert_eq!(open_error(&dir.path().join("none")), OpenError::Failed(Errno::NOENT));
    assert_eq!(open_error(Path::new("/dev/null/none")), OpenError::Failed(Errno::NOTDIR));
}

#[test]
fn opens_descriptors_of_the_same_user() {
    let dir = tempfile::tempdir().unwrap();
    let (path, file) = file_disk(&dir, "disk.img", 8192);
    let holder = Holder { thread: std::process::id(), uid: rustix::process::geteuid().as_raw() };
    let open = |descriptor: i32| {
        DirectFile::open_descriptor(holder, descriptor, false, |_| None).map_err(|error| error.error)
    };

    let mine = open(file.as_raw_fd()).unwrap();
    assert_eq!((mine.info().name.as_str(), mine.info().bytes), ("disk.img", 8192));
    let reader = File::open(&path).unwrap();
    assert!(open(reader.as_raw_fd()).is_ok(), "the descriptor's access mode is ignored");
    std::fs::remove_file(&path).unwrap();
    assert!(open(file.as_raw_fd()).is_ok(), "the file may be unlinked");

    let path_fd = File::options().read(true).custom_flags(libc::O_PATH).open(dir.path()).unwrap();
    assert_eq!(open(path_fd.as_raw_fd()).unwrap_err(), OpenError::BadDescriptor, "O_PATH");
    let directory = File::open(dir.path()).unwrap();
    assert_eq!(open(directory.as_raw_fd()).unwrap_err(), OpenError::NotADisk);
    for invalid in [-1, 1_000_000, i32::MAX] {
        assert_eq!(open(invalid).unwrap_err(), OpenError::BadDescriptor);
    }
    let (end, _other) = std::os::unix::net::UnixStream::pair().unwrap();
    let error = open(end.as_raw_fd()).unwrap_err();
    assert!(matches!(error, OpenError::NotADisk | OpenError::Failed(Errno::NXIO)), "{error:?}");
    let missing_thread = Holder { thread: u32::MAX, ..holder };
    let error = DirectFile::open_descriptor(missing_thread, 0, false, |_| None).unwrap_err().error;
    assert_eq!(error, OpenError::BadDescriptor);
}

/// Files in /proc never support direct I/O.
#[test]
fn file_without_direct_io_is_buffered() {
    let device = DirectFile::open(Path::new("/proc/self/comm"), false).unwrap();
    let info = device.info();
    assert_eq!((info.kind, info.direct, info.sector_bytes), (Kind::File, false, 512));
    let mut name = [0; 64];
    assert!(device.read_at(0, &mut name).unwrap() > 1, "buffered reads need no alignment");
}
