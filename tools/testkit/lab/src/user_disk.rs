//! Inspects a user-supplied disk: its contents, whether the lab can use it, and whether it is already in use.

use std::path::Path;

use uo2cb_blockio::{Device as _, read_any};
use uo2cb_node::device::exclusive::ExclusiveDevice;
use uo2cb_node::device::in_use::Slots;
use uo2cb_node::device::ocfs2::{AreaError, Superblock, Users, superblock};
use uo2cb_node::device::slot_layout::{self, SlotHints};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;

use crate::config::LabConfig;

#[derive(Debug)]
pub(crate) struct UserDisk {
    pub(crate) disk: ExclusiveDevice,
    pub(crate) volume: Option<Superblock>,
    /// The reason why the disk has no heartbeat slots, or `None` if it has slots.
    pub(crate) slots_error: Option<String>,
    bytes: u64,
}

impl UserDisk {
    /// Locks and inspects a disk. Fails if it has partitions, or if other nodes write heartbeats to it.
    pub(crate) fn reserve(disk: &Path) -> Result<Self, CommandError> {
        let exclusive = ExclusiveDevice::acquire(disk)?;
        let device = slot_layout::open(disk)?;
        if slot_layout::has_partitions(&device) {
            return Err(CommandError::at(disk, slot_layout::PARTITIONED_DISK_ERROR));
        }

        let volume = match superblock(|offset, into| read_any(&device, offset, into)) {
            Ok(volume) => Some(volume),
            Err(AreaError::NotOcfs2) => None,
            Err(error) => return Err(CommandError::at(disk, error)),
        };
        let slots_error = match SlotHints::default().choose(&device, |_| None) {
            Ok(area) => {
                Slots { path: &exclusive.path, device: &device, area: &area, clock: None }.check_all()?;
                None
            }
            Err(why) => Some(why.to_string()),
        };

        Ok(Self { bytes: device.info().bytes, disk: exclusive, volume, slots_error })
    }

    /// Fails if the nodes could not mount the volume, or would damage it.
    pub(crate) fn check(&self, volume: &Superblock, config: &LabConfig) -> Result<(), CommandError> {
        let nodes = config.nodes;
        let global = config.settings.global;
        let path = format!("'{}'", escape_path(&self.disk.path).replace('\'', r"'\''"));
        let tunefs = |args: &str| {
            format!("uo2cb run --nodes n1=127.0.0.1 --local n1 -- tunefs.ocfs2 -y {args} {path}")
        };
        let restamp = |mode: &str| format!("o2cluster -y --update=o2cb,c,{mode} {path}");
        let refuse = |why: String| Err(CommandError::at(&self.disk.path, why));

        if volume.users == Users::OneMachine && nodes > 1 {
            return refuse(format!(
                "the volume is not clustered (mkfs.ocfs2 -M local), and several nodes would corrupt it; \
                 use --nodes 1, or convert it with: {}",
                tunefs(&format!("--fs-features=nolocal -N {nodes}"))
            ));
        }

        if !config.mount {
            return Ok(());
        }
        if volume.unfinished {
            return refuse(format!(
                "a tool was interrupted while modifying the volume; repair it with: fsck.ocfs2 {path}"
            ));
        }
        if self.bytes < volume.bytes {
            return refuse(format!(
                "the volume is truncated: only {} of {} bytes are present; use a complete copy, or \
                 repair it with fsck.ocfs2",
                self.bytes, volume.bytes
            ));
        }

        match &volume.users {
            Users::Nobody => refuse("cannot mount a heartbeat-only volume (mkfs.ocfs2 -H)".into()),
            Users::Cluster { stack, name, .. } if stack != "o2cb" => refuse(format!(
                "the volume belongs to cluster {name} of the {stack} stack, but the VMs use o2cb; \
                 convert a copy of it with: {}",
                restamp("local")
            )),
            Users::Cluster { name, global: true, .. } if config.heartbeat_mode != "disk" => refuse(format!(
                "the volume belongs to cluster {name} with global heartbeat, which requires --mode disk; \
                 use that mode, or convert the volume with: {}",
                restamp("local")
            )),
            Users::Cluster { name, global: true, .. } if global == Some(false) => {
                refuse(format!("the volume belongs to cluster {name} with global heartbeat; omit mode=local"))
            }
            Users::AnyCluster | Users::Cluster { global: false, .. } if global == Some(true) => {
                refuse(format!(
                    "the volume uses local heartbeat; omit mode=global, or convert it with: {}",
                    restamp("global")
                ))
            }
            Users::AnyCluster | Users::Cluster { .. } if volume.node_slots < nodes.into() => refuse(format!(
                "the volume has too few node slots ({}) for {nodes} nodes; use --nodes {0}, or add slots with: {}",
                volume.node_slots,
                tunefs(&format!("-N {nodes}"))
            )),
            _ => Ok(()),
        }
    }
}

/// If the volume belongs to an o2cb cluster, returns the cluster's name and whether it uses global heartbeat.
pub(crate) fn cluster_of(volume: &Superblock) -> Option<(&str, bool)> {
    match &volume.users {
        Users::Cluster { stack, name, global } if stack == "o2cb" => Some((name, *global)),
        _ => None,
    }
}
