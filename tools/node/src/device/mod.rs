//! Inspects and formats shared disks for the commands, and checks that no other writer uses them.

pub mod clock_claim;
pub mod exclusive;
pub mod file_disk;
pub mod format;
pub(crate) mod generation_lock;
pub mod in_use;
pub mod ocfs2;
mod partitions;
pub mod slot_layout;
mod slot_size;
