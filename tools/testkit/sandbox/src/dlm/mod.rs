//! /dlm, the emulated `ocfs2_dlmfs`.

pub(crate) mod dlm_locks;
pub(crate) mod dlm_pins;
pub(crate) mod dlmfs;
