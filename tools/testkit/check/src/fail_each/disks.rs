//! Gives each run a sparse copy of the user's disks, and reads what the run has left on them.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Seek};
use std::ops::Range;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{SeekFrom, ioctl_ficlone, seek};
use rustix::io::Errno;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::loop_device;

use super::run_dir::RunDir;
use super::sandbox_config::{Disk, SandboxConfig};
use crate::workers::cancel::Cancel;

const BLOCK_BYTES: usize = 4096;
const READ_BYTES: usize = 1 << 20;
/// A disk is compared in at most this many ranges of equal size.
const MAX_RANGES: u64 = 4096;

/// Copies the user's images to `dir`. An image that several options name gets one copy, and symlinks to it.
pub(super) fn copy_images(
    sandbox: &SandboxConfig,
    dir: &RunDir,
    cancel: &Cancel,
) -> Result<(), CommandError> {
    let mut images = Vec::new();
    for (index, disk) in sandbox.disks.iter().enumerate() {
        let path = Path::new(&disk.image);
        let failed = |error| CommandError::at(path, error);
        let image = path.canonicalize().map_err(failed)?;
        check_image(&image.metadata().map_err(failed)?, sandbox.is_fallback)
            .map_err(|why| CommandError::at(path, why))?;

        match images.iter().position(|earlier| *earlier == image) {
            Some(first) => {
                symlink(dir.disk(first).file_name().unwrap_or_default(), dir.disk(index)).map_err(failed)?
            }
            None => copy(path, &dir.disk(index), cancel)?,
        }
        images.push(image);
    }
    Ok(())
}

/// A run finds its copy at the image's path, so no other path may lead to the image's data.
fn check_image(image: &Metadata, is_fallback: bool) -> Result<(), &'static str> {
    match (image.is_file(), image.file_type().is_block_device()) {
        (true, _) if image.nlink() > 1 => {
            Err("the image has another hard link, through which a run could change it; give fail-each a copy")
        }
        (_, true) if is_fallback => Err(
            "the ptrace fallback cannot keep a run from changing a block device; give fail-each an image file",
        ),
        (false, false) => Err("not a regular file or a block device"),
        _ => Ok(()),
    }
}

pub(super) fn copy_for_run(
    count: usize,
    from: &RunDir,
    to: &RunDir,
    cancel: &Cancel,
) -> Result<(), CommandError> {
    for index in 0..count {
        match fs::read_link(from.disk(index)) {
            Ok(first) => {
                symlink(first, to.disk(index)).map_err(|error| CommandError::at(to.path(), error))?
            }
            Err(_) => copy(&from.disk(index), &to.disk(index), cancel)?,
        }
    }
    Ok(())
}

fn copy(from: &Path, to: &Path, cancel: &Cancel) -> Result<(), CommandError> {
    let copy_data = || {
        let mut source = File::open(from)?;
        let copy = File::create_new(to)?;
        if ioctl_ficlone(&copy, &source).is_ok() {
            return Ok(());
        }

        copy.set_len(source.seek(io::SeekFrom::End(0))?)?;
        for_each_data_block(&mut source, |offset, block| {
            cancel.check().map_err(|error| io::Error::other(error.message))?;
            copy.write_all_at(block, offset)
        })
    };

    copy_data().map_err(|error| {
        CommandError::at(
            from,
            format!("cannot copy the disk to {}: {error}; $TMPDIR selects the directory", to.display()),
        )
    })
}

/// Visits the blocks that are not all zeros, and does not read holes.
fn for_each_data_block(
    file: &mut File,
    mut visit: impl FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let size = file.seek(io::SeekFrom::End(0))?;
    let mut buffer = vec![0; READ_BYTES];

    let mut offset = 0;
    while offset < size {
        offset = match seek(&*file, SeekFrom::Data(offset)) {
            Ok(data) => data - data % BLOCK_BYTES as u64,
            Err(Errno::NXIO) => break,
            // A block device knows no holes.
            Err(_) => offset,
        };

        let data = &mut buffer[..(size - offset).min(READ_BYTES as u64) as usize];
        file.read_exact_at(data, offset)?;
        for block in data.chunks(BLOCK_BYTES) {
            if *block != [0; BLOCK_BYTES][..block.len()] {
                visit(offset, block)?;
            }
            offset += block.len() as u64;
        }
    }
    Ok(())
}

/// Returns the heartbeat device that replaces `image`. If that is a block device and this user may create loop devices,
/// the copy is a block device too, until the returned file is closed.
pub fn region_disk(image: &Path, copy: PathBuf) -> (PathBuf, Option<File>) {
    let attach = || {
        image.metadata().ok().filter(|metadata| metadata.file_type().is_block_device())?;
        let file = File::options().read(true).write(true).open(&copy).ok()?;
        let options = loop_device::Options { block_size: 0, scan_partitions: false };
        loop_device::attach(&loop_device::open_control().ok()?, &file, options).ok()
    };
    match attach() {
        Some((path, device)) => (path, Some(device)),
        None => (copy, None),
    }
}

/// Returns a checksum for each range of the run's copy that is not all zeros, with the range.
pub(super) fn checksums(disk: &Disk, copy: &Path) -> io::Result<Vec<(Range<u64>, u32)>> {
    // A loop device has a page cache of its own.
    if let Some(device) = disk.device.as_ref().and_then(|device| File::open(device).ok()) {
        if device.metadata()?.file_type().is_block_device() {
            device.sync_all()?;
        }
    }

    let mut file = File::open(copy)?;
    let range_bytes = (file.metadata()?.len() / MAX_RANGES).next_power_of_two().max(BLOCK_BYTES as u64);
    let mut ranges = BTreeMap::<_, crc32fast::Hasher>::new();
    for_each_data_block(&mut file, |offset, block| {
        let range = ranges.entry(offset - offset % range_bytes).or_default();
        range.update(&offset.to_le_bytes());
        range.update(block);
        Ok(())
    })?;
    Ok(ranges.into_iter().map(|(offset, range)| (offset..offset + range_bytes, range.finalize())).collect())
}
