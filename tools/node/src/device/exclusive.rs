//! Exclusive access to a disk.

use std::fs::{self, File, OpenOptions};
use std::iter;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::{escape_path, quote_path};
use uo2cb_sys::mountinfo::{Device, Mounts};

use super::in_use::{DiskWriter, identity, lock};

/// The byte that QEMU locks in an image that it has open for writing. A lab locks it too, to keep other
/// writers away.
const QEMU_WRITE_LOCK_BYTE: u64 = 101;

/// A disk that is locked for this process until the value is dropped.
#[derive(Debug)]
pub struct ExclusiveDevice {
    /// The path that was opened.
    pub path: PathBuf,
    _lock: File,
}

impl ExclusiveDevice {
    /// Locks a disk for exclusive use.
    ///
    /// # Errors
    /// Fails if the path is not a writable disk, or if the disk is in use. The message says what is using the
    /// disk.
    pub fn acquire(disk: &Path) -> Result<Self, CommandError> {
        let path = std::path::absolute(disk).unwrap_or_else(|_| disk.to_owned());
        if path.is_dir() {
            return Err(CommandError::at(disk, "is a directory, not a disk"));
        }

        // Without `O_NONBLOCK`, the open could block if the path has been replaced by a FIFO.
        let image = super::file_disk::resolve(&path);
        let file = OpenOptions::new().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(&image);
        let file =
            file.map_err(|error| CommandError::at(disk, format!("cannot open for writing: {error}")))?;
        if !lock(&file, QEMU_WRITE_LOCK_BYTE) {
            let all = DiskWriter::find_all(&path);
            let writer = all.first().map_or_else(|| "another process".into(), ToString::to_string);
            let reason = format!("disk is in use by {writer}; stop it or use a different disk");
            return Err(CommandError::at(disk, reason));
        }

        super::clock_claim::claim(&file, None).map_err(|refusal| CommandError::at(disk, refusal))?;
        if let Some(reason) = host_usage(&image) {
            return Err(CommandError::at(disk, reason));
        }
        Ok(Self { path, _lock: file })
    }
}

/// Returns the reason why the host kernel prevents writes to a disk, if any. Possible reasons are that the
/// disk is read-only, is mounted, or is part of another device.
fn host_usage(disk: &Path) -> Option<String> {
    let own = identity(disk)?;
    let disks = dir_entries(Path::new("/sys/block"));
    let all: Vec<_> = disks.iter().flat_map(|block| with_partitions(block)).collect();
    let device = |block: &Path| Path::new("/dev").join(name(block).replace('!', "/"));
    let is_disk = |block: &Path| identity(&device(block)) == Some(own);
    if let Some(block) = all.iter().find(|block| is_disk(block) && read_attribute(block, "ro") == "1") {
        return Some(format!("{} is read-only", name(block)));
    }

    let mounts = Mounts::read().unwrap_or_default();
    let is_backed_by_disk =
        |block: &Path| identity(Path::new(&read_attribute(block, "loop/backing_file"))) == Some(own);
    let related = all.iter().filter(|block| is_disk(block) || is_backed_by_disk(block));
    related.flat_map(|block| with_partitions(block)).find_map(|block| {
        let number = read_attribute(&block, "dev").parse::<Device>().ok()?;
        if let Some(mount) = mounts.iter().find(|mount| mount.device == number) {
            let point = escape_path(&mount.point);
            let quoted = quote_path(&mount.point);
            return Some(format!("{} is mounted on {point}; run `umount {quoted}` first", name(&block)));
        }
        if let Some(holder) = dir_entries(&block.join("holders")).first() {
            return Some(format!("{} is in use by {}", name(&block), name(holder)));
        }

        // Open it exclusively, as mount(2) does, to detect a mount in another container.
        let open =
            OpenOptions::new().read(true).custom_flags(libc::O_EXCL | libc::O_NONBLOCK).open(device(&block));
        let is_busy = open.is_err_and(|error| error.raw_os_error() == Some(libc::EBUSY));
        if is_busy { Some(format!("{} is in use by the host kernel", name(&block))) } else { None }
    })
}

fn dir_entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn with_partitions(block: &Path) -> Vec<PathBuf> {
    let partitions = dir_entries(block).into_iter().filter(|part| part.join("partition").exists());
    iter::once(block.to_owned()).chain(partitions).collect()
}

fn name(block: &Path) -> String {
    block.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn read_attribute(block: &Path, file: &str) -> String {
    fs::read_to_string(block.join(file)).unwrap_or_default().trim().to_owned()
}
