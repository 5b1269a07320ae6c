//! The output directory, in which a check removes and overwrites only its own files.

pub(crate) mod output_dir_lock;
pub(crate) mod owned_files;
