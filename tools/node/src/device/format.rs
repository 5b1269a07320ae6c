//! Creates a file that nodes can share as a heartbeat device.

use std::fs::OpenOptions;
use std::io::{Seek as _, Write as _};
use std::path::Path;

use uo2cb_blockio::Device as _;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;

use super::slot_layout::{self, START_BLOCK};
use super::slot_size;

const MIN_BLOCK_BYTES: u32 = 512;

/// Creates the file, which must not exist yet. Returns the slot size.
pub fn create(path: &Path, slots: u32, block_bytes: Option<u32>) -> Result<u32, CommandError> {
    let failed = |error| CommandError::at(path, error);
    let mut file = OpenOptions::new().write(true).create_new(true).open(path).map_err(failed)?;

    // Write zeros instead of using ftruncate(2) or fallocate(2), for two reasons. First, a full file system
    // is detected now and not at the first heartbeat. Second, QEMU cannot detect the sector size of a file
    // without data. It would assume 4096 bytes, and each heartbeat of a guest would overwrite the neighboring
    // slots with stale data.
    let mut write = |bytes: u32, mut contents: Vec<u8>| {
        let length = (START_BLOCK + u64::from(slots)) * u64::from(bytes);
        contents.resize(length as usize, 0);
        file.rewind()?;
        file.write_all(&contents)?;
        file.sync_all()
    };

    let mut fill = || {
        write(block_bytes.unwrap_or(MIN_BLOCK_BYTES), Vec::new()).map_err(failed)?;
        // The alignment that direct I/O requires can be detected only after the file has data.
        let needed = slot_layout::open(path).map_or(MIN_BLOCK_BYTES, |file| file.info().sector_bytes);
        match block_bytes {
            Some(requested) if requested < needed => Err(CommandError::new(format!(
                "{}: this file system requires writes of at least {needed} bytes; use --block-bytes \
                 {needed}",
                escape_path(path)
            ))),
            Some(requested) if requested > needed => {
                write(requested, slot_size::record(requested)).map_err(failed)?;
                Ok(requested)
            }
            Some(requested) => Ok(requested),
            None if needed > MIN_BLOCK_BYTES => {
                write(needed, Vec::new()).map_err(failed)?;
                Ok(needed)
            }
            None => Ok(MIN_BLOCK_BYTES),
        }
    };

    let result = fill();
    if result.is_err() {
        let _ = std::fs::remove_file(path);
    }
    result
}
