//! What a program's descriptors show of its use of a file disk.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, FileType, StatxFlags, statx};

/// The ID of the thread that makes a call on a file disk.
#[derive(Clone, Copy, Debug)]
pub struct Caller(pub u32);

impl Caller {
    fn descriptors(self) -> PathBuf {
        format!("/proc/{}/fd", self.0).into()
    }

    /// The path of the caller's standard output.
    pub(super) fn output(self) -> Option<PathBuf> {
        fs::read_link(self.descriptors().join("1")).ok()
    }

    /// The sparse files that the caller has opened only for reading, other than its standard input.
    pub(super) fn sparse_inputs(self) -> impl Iterator<Item = File> {
        let links = fs::read_dir(self.descriptors()).into_iter().flatten().flatten();
        links
            .filter(|link| link.file_name() != "0")
            // The mode of a link in /proc shows the descriptor's access mode.
            .filter(|link| link.metadata().is_ok_and(|link| link.mode() & libc::S_IWUSR == 0))
            .map(|link| link.path())
            .filter(|path| is_sparse(path))
            .filter_map(|path| File::open(path).ok())
    }
}

/// Sends no FUSE request, because the file may be the disk whose server is asking. A disk is never sparse.
fn is_sparse(path: &Path) -> bool {
    let wanted = StatxFlags::TYPE | StatxFlags::SIZE | StatxFlags::BLOCKS;
    statx(CWD, path, AtFlags::STATX_DONT_SYNC, wanted).is_ok_and(|found| {
        FileType::from_raw_mode(found.stx_mode.into()).is_file()
            && found.stx_blocks < found.stx_size.div_ceil(512)
    })
}
