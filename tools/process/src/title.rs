//! Names a forked process.

use std::ffi::CStr;
use std::fs::File;
use std::os::unix::fs::FileExt;

use uo2cb_sys::procfs;

/// The field of /proc/PID/stat with the address of the command line. The next field has its end.
const ARG_START_FIELD: usize = 48;

/// Replaces the name and, if possible, the command line of this process. A forked helper would otherwise match the
/// patterns that users give to pkill(1) for uo2cb or for their own command.
pub fn set_title(title: &CStr) {
    let _ = rustix::thread::set_name(title);
    let _ = overwrite_arguments(title.to_bytes().to_vec());
}

fn overwrite_arguments(mut text: Vec<u8>) -> Option<()> {
    let start = procfs::stat_field("self", ARG_START_FIELD)?;
    let end = procfs::stat_field("self", ARG_START_FIELD + 1)?;
    // Keep the final NUL.
    text.resize(usize::try_from(end - start - 1).ok()?, 0);

    let memory = File::options().write(true).open("/proc/self/mem").ok()?;
    memory.write_all_at(&text, start.try_into().ok()?).ok()
}
