//! The file systems that only the sandbox of `uo2cb run` mounts. A node uses none of them.

pub(crate) mod dlmfs;
pub(crate) mod file_disk;
pub(crate) mod generated_file;
pub(crate) mod sysctl_overlay;

use fuser::{Errno, ReplyEmpty};

fn reply_empty(reply: ReplyEmpty, result: Result<(), Errno>) {
    match result {
        Ok(()) => reply.ok(),
        Err(errno) => reply.error(errno),
    }
}
