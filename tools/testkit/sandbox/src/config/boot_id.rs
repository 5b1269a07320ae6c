//! Gives each boot of a node its own `boot_id` and boot time, by which programs detect a reboot.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

use rustix::param::clock_ticks_per_second;
use rustix::thread::UnshareFlags;
use rustix::time::{ClockId, clock_gettime};

use crate::support::unshare::unshare;

/// The identity of one boot of a node. A node counts as booted when its process starts.
#[derive(Debug)]
pub struct BootIdentity {
    /// The node's DMI product UUID. Outside a lab, this is `None` and the host's UUID is used.
    product_uuid: Option<u128>,
    boot_id: u128,
    /// When the node's process started, in seconds since the host booted.
    start_time_secs: i64,
}

impl BootIdentity {
    /// Derives the boot ID and boot time from the node's `process`. For a lab node, `tree` is the mount point
    /// of its configfs tree. That path is unique to the node, so the DMI product UUID is derived from it.
    pub fn of(process: u32, tree: Option<&Path>) -> Self {
        let stat = uo2cb_sys::procfs::read_text(format!("/proc/{process}/stat")).unwrap_or_default();
        // `starttime` is field 22. Field 2 is the process name and may contain spaces, so count from its end.
        let ticks = stat.rsplit(')').next().and_then(|rest| rest.split_whitespace().nth(19)?.parse().ok());
        let ticks: u64 = ticks.unwrap_or_default();
        let host_boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        Self {
            product_uuid: tree.map(|tree| hash128((&host_boot_id, "product", tree))),
            boot_id: hash128((&host_boot_id, process, ticks)),
            start_time_secs: (ticks / clock_ticks_per_second()).try_into().unwrap_or_default(),
        }
    }

    /// Creates a time namespace for this process's future children, in which the monotonic and boot clocks
    /// count from the node's boot. If the kernel lacks time namespaces, the children see the host's clocks.
    pub(crate) fn unshare_time_namespace(&self) {
        if unshare(UnshareFlags::NEWTIME).is_ok() {
            let offset = |clock| self.start_time_secs.min(clock_gettime(clock).tv_sec);
            let monotonic = offset(ClockId::Monotonic);
            let boot = offset(ClockId::Boottime);
            let offsets = format!("monotonic -{monotonic} 0\nboottime -{boot} 0\n");
            let _ = fs::write("/proc/self/timens_offsets", offsets);
        }
    }

    /// The node's DMI product UUID, which stays the same across reboots of the node.
    pub(crate) fn product_uuid(&self) -> Option<String> {
        self.product_uuid.map(uuid)
    }

    /// The value of /proc/sys/kernel/random/boot_id on the node.
    pub(crate) fn boot_id(&self) -> String {
        uuid(self.boot_id)
    }
}

/// The content of /etc/machine-id on the lab node whose tree is mounted at `tree`.
pub fn machine_id(tree: &Path) -> String {
    let host_boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    uuid(hash128((host_boot_id, tree))).replace('-', "") + "\n"
}

fn hash128(value: impl Hash) -> u128 {
    let half = |number: u8| {
        let mut hasher = DefaultHasher::new();
        (number, &value).hash(&mut hasher);
        u128::from(hasher.finish())
    };
    half(0) << 64 | half(1)
}

/// Formats a number as a version 4 UUID.
fn uuid(number: u128) -> String {
    let number = number & !(0xf << 76 | 0x3 << 62) | 0x4 << 76 | 0x2 << 62;
    let text = format!("{number:032x}");
    [&text[..8], &text[8..12], &text[12..16], &text[16..20], &text[20..]].join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_distinct_version_4_uuids() {
        let id = uuid(hash128("x"));
        let lengths: Vec<_> = id.split('-').map(str::len).collect();
        assert_eq!((lengths, &id[14..15]), (vec![8, 4, 4, 4, 12], "4"), "{id}");
        assert!("89ab".contains(&id[19..20]), "{id}");
        assert_ne!(id, uuid(hash128("y")));
    }
}
