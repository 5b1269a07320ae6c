//! The rules of a file disk, which the sandbox shares.

mod caller;
mod open_disk;

pub use self::caller::Caller;
pub use self::open_disk::{Image, OpenDisk};
