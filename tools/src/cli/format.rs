//! `uo2cb format`: creates a file for use as a heartbeat device.

use std::path::PathBuf;

use clap::{Args, ValueHint};
use uo2cb_node::device::format::create;
use uo2cb_node::device::slot_layout::START_BLOCK;
use uo2cb_process::print_text;
use uo2cb_sys::error::CommandError;

use crate::cli::common_args;

/// Create a file that nodes can share as a heartbeat device
///
/// The file contains one leading block, because a region cannot start at block 0, followed by the zeroed
/// slots. The leading block records the slot size unless that is the default. The command prints the values to
/// write to the region's block_bytes, start_block and blocks attributes. It never overwrites an existing file.
#[derive(Args)]
#[command(after_help = "\
Examples:
  uo2cb format /tmp/shared
  # Start region R on the file
  uo2cb region start R /tmp/shared
  # Or write the printed values to the region yourself, and then set dev
  /bin/echo 7 7<> /tmp/shared > cluster/c/heartbeat/R/dev")]
pub(crate) struct Format {
    /// File to create
    #[arg(value_hint = ValueHint::FilePath)]
    file: PathBuf,
    /// Number of slots. Node numbers must be less than N
    #[arg(long, value_name = "N", default_value_t = 255, value_parser = clap::value_parser!(u32).range(1..=255))]
    slots: u32,
    /// Slot size in bytes, a power of two from 512 to 4096 [default: the file system's smallest direct I/O
    /// size, usually 512]
    #[arg(long, value_name = "N", value_parser = common_args::block_bytes)]
    block_bytes: Option<u32>,
}

impl Format {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let block_bytes = create(&self.file, self.slots, self.block_bytes)?;
        print_text(&format!("block_bytes {block_bytes}\nstart_block {START_BLOCK}\nblocks {}\n", self.slots));
        Ok(())
    }
}
