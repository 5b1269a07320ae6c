//! Opens a region's device. A process selects the device by writing one of its own file descriptor numbers to
//! the configfs attribute `dev`.

use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::{CWD, OFlags, fstatfs};
use rustix::rand::{GetRandomFlags, getrandom};
use uo2cb_blockio::{Device, DirectFile, Holder, Info, Kind, OpenError, read_any};
use uo2cb_core::heartbeat::disk::{DiskInfo, OpenRequest};
use uo2cb_core::{Errno, Name, Refusal, escape_bytes};
use uo2cb_sys::mountinfo::{Id, Mounts};
use uo2cb_sys::procfs::try_proc_is_own;
use uo2cb_sys::statx;

use super::super::log::Log;
use super::open_queue::{OpenPermit, OpenQueue};
use crate::device::file_disk;
use crate::device::ocfs2::{AreaError, Uuid, volume_uuid};
use crate::error::to_core_errno;

/// How many devices can be opened concurrently. Each open occupies a thread, and a hung device may never
/// respond.
const MAX_CONCURRENT_OPENS: usize = 64;
/// Queued opens fail if none of the opens in progress finishes within this time.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The `f_type` of each file system that belongs to one host, but can lack direct I/O.
const LOCAL_FILE_SYSTEMS: [u32; 9] = [
    0x0102_1994, // tmpfs
    0x8584_58f6, // ramfs
    0x794c_7630, // overlayfs
    0x0000_ef53, // ext2, ext3 and ext4
    0x9123_683e, // Btrfs
    0xf2f5_2010, // F2FS
    0x5846_5342, // XFS
    0x2fc1_2fc1, // ZFS
    0x0000_f15f, // eCryptfs
];

static OPENS: OpenQueue = OpenQueue::new(MAX_CONCURRENT_OPENS, STALL_TIMEOUT);

/// Reopens the file that the caller's descriptor refers to, and logs the reason if that fails. The returned
/// permit counts towards `MAX_CONCURRENT_OPENS` until it is dropped.
pub(super) fn device(
    request: &OpenRequest,
    block_devices_only: bool,
    log: &Log,
) -> Result<(Arc<dyn Device>, OpenPermit<'static>), Refusal> {
    let OpenRequest { caller, descriptor, .. } = *request;
    let refused = |refusal: Refusal, why: &dyn std::fmt::Display| {
        let pid = caller.pid;
        let uid = caller.uid;
        let errno = refusal.errno();
        log.warn(&format!("dev: descriptor {descriptor} of pid {pid} uid {uid}: {why} ({errno})"));
        refusal
    };

    let access_denied = Refusal::System(Errno::EACCES);
    if caller.pid == 0 {
        return Err(refused(access_denied, &"the caller is outside the daemon's PID namespace"));
    }
    match try_proc_is_own() {
        Ok(true) => {}
        Ok(false) => {
            return Err(refused(
                access_denied,
                &"/proc belongs to a different PID namespace than the daemon",
            ));
        }
        Err(errno) => {
            let why = "the daemon has run out of file descriptors or memory; raise its limits";
            return Err(refused(Refusal::System(Errno(errno.raw_os_error())), &why));
        }
    }
    let Some(permit) = OPENS.acquire() else {
        let why = format!(
            "{MAX_CONCURRENT_OPENS} other opens have been blocked for {STALL_TIMEOUT:?}; check their devices"
        );
        return Err(refused(Refusal::System(Errno::EBUSY), &why));
    };

    if is_in_tree(caller.pid, descriptor) {
        return Err(refused(Refusal::NotABlockDevice, &"it refers to a file of the tree, not to a disk"));
    }

    let holder = Holder { thread: caller.pid, uid: caller.uid };
    let image = |file: BorrowedFd<'_>| file_disk::image_behind(caller.pid, file);
    let file = DirectFile::open_descriptor(holder, descriptor, block_devices_only, image).map_err(|why| {
        let refusal = match why.error {
            OpenError::BadDescriptor => Refusal::BadDescriptor,
            OpenError::NotADisk | OpenError::RegularFile => Refusal::NotABlockDevice,
            OpenError::NotForWriting | OpenError::NotCopied(_) => access_denied,
            OpenError::Failed(errno) => Refusal::System(to_core_errno(errno)),
        };
        refused(refusal, &why)
    })?;

    if !file.info().direct && may_be_shared(&file) {
        return Err(refused(Refusal::NoDirectIo, &Refusal::NoDirectIo));
    }
    Ok((Arc::new(file), permit))
}

/// Whether other hosts may have their own page cache for `file`.
fn may_be_shared(file: &DirectFile) -> bool {
    let found = file.descriptor().and_then(|file| fstatfs(file).ok());
    found.is_none_or(|found| !LOCAL_FILE_SYSTEMS.contains(&(found.f_type as u32)))
}

/// Whether a descriptor of `thread` refers to a file of a uo2cb tree, as after `echo 1 > dev`.
///
/// This must be known before the file is opened or the descriptor is duplicated. Before Linux 5.16, close(2) of a
/// FUSE file waits for the writes to that file, so closing `dev` would deadlock with the write that is being served.
fn is_in_tree(thread: u32, descriptor: i32) -> bool {
    let link = format!("/proc/{thread}/fd/{descriptor}");
    let Ok(file) = statx::open(CWD, link, OFlags::empty()) else { return false };
    let (Ok(id), Ok(mounts)) = (Id::of(file), Mounts::of_process(thread)) else { return false };
    mounts.get(id).is_some_and(|mount| mount.ours)
}

/// The name of a device in messages, in the status and in the configfs attribute `dev`. It is escaped,
/// because a file name may contain any character, including a newline.
pub(super) fn name(device: &Info) -> String {
    escape_bytes(device.name.as_bytes())
}

/// If the region is named after the UUID of an OCFS2 volume, checks that `device` holds that volume. Device
/// names differ between hosts, so the wrong device is easily chosen. A device without an OCFS2 volume is
/// accepted for any region.
pub(super) fn check_volume_uuid(device: &dyn Device, region: &Name) -> Result<(), Refusal> {
    let named = std::str::from_utf8(region.as_bytes()).ok().and_then(|name| name.parse::<Uuid>().ok());
    let Some(named) = named else { return Ok(()) };
    match volume_uuid(|offset, into| read_any(device, offset, into)) {
        Ok(actual) if actual != named => Err(Refusal::OtherVolume(actual)),
        Err(AreaError::Read(errno)) => Err(Refusal::System(to_core_errno(errno))),
        Ok(_) | Err(AreaError::NotOcfs2 | AreaError::Broken { .. }) => Ok(()),
    }
}

/// Describes an opened device to the engine. `pid` is the ID of the region's `o2hb-REGION` thread.
pub(super) fn info(device: &Info, generation: u64, pid: u32) -> DiskInfo {
    DiskInfo {
        name: name(device),
        sector_bytes: device.sector_bytes,
        regular_file: device.kind != Kind::Block,
        generation,
        pid,
    }
}

/// Never returns 0.
pub(super) fn generation() -> Result<u64, Refusal> {
    loop {
        let mut bytes = [0; 8];
        match getrandom(&mut bytes, GetRandomFlags::empty()) {
            Ok(8) if bytes != [0; 8] => return Ok(u64::from_ne_bytes(bytes)),
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(errno) => return Err(Refusal::System(to_core_errno(errno))),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::fd::AsRawFd;

    use uo2cb_core::heartbeat::disk::Extent;
    use uo2cb_core::{Caller, RequestId};

    use super::*;

    #[test]
    fn opens_only_disk_descriptors_of_a_visible_caller() {
        let uid = rustix::process::geteuid().as_raw();
        let here = Caller { pid: std::process::id(), uid, gid: 0 };
        let open = |caller, descriptor, block_devices_only| {
            let extent = Extent { block_bytes: 512, start_block: 1, blocks: 1 };
            let region = Name::new(b"R").unwrap();
            let wanted = OpenRequest { request: RequestId(1), caller, descriptor, region, extent };
            device(&wanted, block_devices_only, &Log::discard()).map(|(device, _)| device.info().kind)
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        let readable = File::open(file.path()).unwrap();
        let null = File::open("/dev/null").unwrap();
        let dir = File::open("/").unwrap();
        assert_eq!(open(here, readable.as_raw_fd(), false), Ok(Kind::File));
        assert_eq!(open(here, readable.as_raw_fd(), true), Err(Refusal::NotABlockDevice));
        assert_eq!(open(here, null.as_raw_fd(), false), Err(Refusal::NotABlockDevice));
        assert_eq!(open(here, dir.as_raw_fd(), false), Err(Refusal::NotABlockDevice));
        assert_eq!(open(here, -1, false), Err(Refusal::BadDescriptor));
        assert_eq!(open(here, 1_000_000, false), Err(Refusal::BadDescriptor));
        let access_denied = Refusal::System(Errno::EACCES);
        assert_eq!(open(Caller::default(), readable.as_raw_fd(), false), Err(access_denied));
    }

    #[test]
    fn generations_differ() {
        assert_ne!(generation().unwrap(), generation().unwrap());
    }
}
