//! The details that the log adds to the errors of the disk method.

use alloc::format;
use alloc::string::{String, ToString};

use super::Disk;
use crate::attr_text::list_missing;
use crate::entry_name::Name;
use crate::error::{Errno, Refusal};
use crate::ids::{ItemId, NodeNum};
use crate::messages::disk_io::Extent;

/// Returns details for the log record of a failed call. `item` is the region, or for mkdir the `heartbeat` directory.
/// `value` is the written data, or the name of the new region.
#[allow(clippy::wildcard_enum_match_arm, reason = "most errors have no details")]
pub(crate) fn explain(
    disk: &Disk,
    local: Option<NodeNum>,
    error: Refusal,
    item: ItemId,
    value: &[u8],
) -> Option<String> {
    if error == Refusal::KeyTaken {
        let key = disk.next_num_and_key(&Name::new(value).ok()?).ok()?.1;
        let other = disk.regions.values().find(|other| other.key == key)?;
        return Some(other.name.to_string());
    }

    let region = disk.regions.get(&item)?;
    let Extent { block_bytes, start_block, blocks } = region.extent;
    match error {
        Refusal::RegionStarted if disk.stopping.contains_key(&item) => {
            Some("it is still writing its final heartbeat".into())
        }
        Refusal::RegionStarted => Some(match region.device() {
            Some(device) => format!("running on {}", device.name),
            None => "its device is being opened".into(),
        }),
        Refusal::RegionIncomplete => Some(list_missing([
            ("block_bytes", block_bytes == 0),
            ("start_block", start_block == 0),
            ("blocks", blocks == 0),
        ])),
        Refusal::SlotOutOfRange => {
            Some(format!("its number is {}, but the slots are 0 to {}", local?, blocks.checked_sub(1)?))
        }
        Refusal::Unstable if region.start_error == Some(Errno::ENOSPC) => {
            Some("its writes failed with ENOSPC, so free some space in the image's file system".into())
        }
        // io_uring cancels a request for which it cannot start a worker, and the thread queue fails with EAGAIN.
        Refusal::Unreadable | Refusal::Unstable
            if matches!(region.start_error, Some(Errno::ECANCELED | Errno::EAGAIN)) =>
        {
            Some("no thread could be started for its I/O; check the limit on tasks".into())
        }
        Refusal::Unreadable => {
            let needed = (u128::from(start_block) + u128::from(blocks)) * u128::from(block_bytes);
            Some(format!("the device has failed, or is smaller than {needed} bytes"))
        }
        Refusal::WrongBlockSize(sector_bytes) => {
            Some(format!("the sector size is {sector_bytes}, block_bytes is {block_bytes}"))
        }
        Refusal::SlotsTaken(other) => {
            let other = disk.regions.get(&other)?;
            Some(match other.device() {
                Some(device) => format!("{} on {}", other.name, device.name),
                None => other.name.to_string(),
            })
        }
        _ => None,
    }
}
