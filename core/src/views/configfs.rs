//! The configfs tree (/sys/kernel/config). It routes the operations on each kind of directory to the
//! responsible state machine.

use alloc::vec::Vec;

use super::EngineSubsystem;
use crate::effect::Effect;
use crate::entry_name::Name;
use crate::error::Refusal;
use crate::heartbeat::{Cause, NodeName, REGION_NAME_MAX};
use crate::ids::{ItemId, View};
use crate::log_record::Note;
use crate::nodeman::{ClusterFile, Node, NodeFile};
use crate::time::Now;
use crate::tree::{
    Attribute, Context, ItemType, NewDirectory, Object, Owner, Stored, Subsystem, Tree, files, kinds,
};

files! {
    /// Files of `cluster/`.
    enum ClustersFile {
        Mode = Attribute::read_write("heartbeat_mode").not_in_kernel(),
        AvailableModes = Attribute::read_only("heartbeat_available_modes").not_in_kernel(),
    }
}

kinds! {
    /// The directory kinds that do not belong to a heartbeat method.
    enum Directory {
        // `cluster`
        Clusters = ItemType { name: "cluster group", makes: true, links: false, attributes: ClustersFile::ATTRIBUTES },
        // `cluster/NAME`
        Cluster = ItemType { name: "cluster", makes: false, links: false, attributes: ClusterFile::ATTRIBUTES },
        // `cluster/NAME/node`
        Nodes = ItemType { name: "node group", makes: true, links: false, attributes: &[] },
        // `cluster/NAME/node/NODE`
        Node = ItemType { name: "node", makes: false, links: false, attributes: NodeFile::ATTRIBUTES },
        // A mount point for another configfs subsystem.
        Other = ItemType { name: "other subsystem", makes: false, links: false, attributes: &[] },
    }
}

pub(super) fn tree(owner: Owner, mainline: bool, now: Now) -> Tree {
    let mut tree = Tree::new(owner, 4096, now).with_mainline(mainline);
    // This cannot fail, because the tree is empty.
    let added = tree.add(ItemId::ROOT, "cluster", &NewDirectory::plain(Directory::Clusters.kind()), now);
    debug_assert!(added.is_ok());
    tree
}

/// Describes an empty sibling directory of `cluster`. It serves as a mount point for another configfs
/// subsystem.
pub(super) fn mount_point() -> NewDirectory {
    NewDirectory::plain(Directory::Other.kind())
}

impl Subsystem for EngineSubsystem<'_> {
    fn make_item(
        &mut self,
        cx: &Context<'_>,
        parent: ItemId,
        name: &Name,
        id: ItemId,
    ) -> Result<NewDirectory, Refusal> {
        match Directory::of(cx.items.kind(parent).ok_or(Refusal::Gone)?) {
            Some(Directory::Clusters) => self.make_cluster(id, name),
            Some(Directory::Nodes) => {
                self.machines.nodes.make_node(id, name)?;
                Ok(NewDirectory::plain(Directory::Node.kind()))
            }
            Some(Directory::Cluster | Directory::Node | Directory::Other) => Err(Refusal::MkdirNotAllowed),
            // The parent is `heartbeat`, whose kind belongs to the method.
            None => self.make_region(cx, id, name),
        }
    }

    fn defer_removal(&mut self, cx: &Context<'_>, item: ItemId) -> bool {
        let (disk, disk_cx) = self.machines.disk(cx.call, self.effects);
        disk.defer_removal(disk_cx, item)
    }

    fn drop_item(&mut self, cx: &Context<'_>, item: ItemId) {
        match self.machines.heartbeat.region(item) {
            Some(region) => self.drop_region(cx, region),
            None => self.machines.nodes.drop_item(item, self.effects),
        }
    }

    fn show(
        &mut self,
        cx: &Context<'_>,
        item: ItemId,
        attribute: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Refusal> {
        let kind = cx.items.kind(item).ok_or(Refusal::Gone)?;
        match self.view {
            View::Config => {}
            View::Sysfs => return self.show_sysfs(kind, attribute, out),
            View::Debugfs => return self.show_debugfs(cx, item, attribute, out),
        }

        let nodes = &self.machines.nodes;
        let heartbeat = &self.machines.heartbeat;
        match Directory::of(kind) {
            Some(Directory::Clusters) => match ClustersFile::at(attribute)? {
                ClustersFile::Mode => heartbeat.show_active(out),
                ClustersFile::AvailableModes => heartbeat.show_available(out),
            },
            Some(Directory::Cluster) => nodes.show_cluster(ClusterFile::at(attribute)?, out)?,
            Some(Directory::Node) => nodes.show_node(item, NodeFile::at(attribute)?, out)?,
            Some(Directory::Nodes | Directory::Other) => return Err(Refusal::Gone),
            None => heartbeat.active().show(heartbeat.region(item), attribute, out)?,
        }
        Ok(())
    }

    fn store(
        &mut self,
        cx: &Context<'_>,
        item: ItemId,
        attribute: usize,
        data: &[u8],
    ) -> Result<Stored, Refusal> {
        let kind = cx.items.kind(item).ok_or(Refusal::Gone)?;
        if self.view == View::Sysfs {
            self.store_sysfs(kind, attribute, data)?;
            return Ok(Stored::Done);
        }

        let Self { machines, effects, .. } = self;
        match Directory::of(kind) {
            Some(Directory::Clusters) => match ClustersFile::at(attribute)? {
                ClustersFile::Mode => machines.select_method(data, effects)?,
                ClustersFile::AvailableModes => return Err(Refusal::ReadOnly),
            },
            Some(Directory::Cluster) => {
                machines.nodes.store_cluster(ClusterFile::at(attribute)?, data, effects)?;
            }
            Some(Directory::Node) => {
                return machines.nodes.store_node(cx.call, item, NodeFile::at(attribute)?, data, effects);
            }
            Some(Directory::Nodes | Directory::Other) => return Err(Refusal::Gone),
            None => return self.store_heartbeat(cx, item, attribute, data),
        }
        Ok(Stored::Done)
    }

    fn allow_link(&mut self, cx: &Context<'_>, source: ItemId, target: ItemId) -> Result<(), Refusal> {
        // There is only one cluster, so there is no need to check that the node and the region belong to the
        // same cluster.
        let node = self.machines.nodes.node(target).ok_or(Refusal::LinkNotToNode)?;
        let name = node.name.clone();
        let num = node.num;

        let region = self.machines.heartbeat.region(source).ok_or(Refusal::NoLinksHere)?;
        let (method, method_cx) = self.machines.active_method(cx.call, self.effects);
        method.allow_link(method_cx, region, &name, num)
    }

    fn drop_link(&mut self, cx: &Context<'_>, source: ItemId, target: ItemId) {
        let Some(Node { num: Some(num), name, .. }) = self.machines.nodes.node(target) else { return };
        let node = NodeName { num: *num, name: name.clone() };
        let (method, method_cx) = self.machines.active_method(cx.call, self.effects);
        method.drop_link(method_cx, source, node);
    }
}

impl EngineSubsystem<'_> {
    fn make_cluster(&mut self, id: ItemId, name: &Name) -> Result<NewDirectory, Refusal> {
        let heartbeat = self.machines.heartbeat.active().group_type();
        self.machines.nodes.make_cluster(id, name)?;

        let nodes = NewDirectory::plain(Directory::Nodes.kind());
        let groups = Vec::from([("node", nodes), ("heartbeat", NewDirectory::plain(heartbeat))]);
        Ok(NewDirectory { kind: Directory::Cluster.kind(), groups })
    }

    fn make_region(&mut self, cx: &Context<'_>, id: ItemId, name: &Name) -> Result<NewDirectory, Refusal> {
        if name.as_bytes().len() > REGION_NAME_MAX {
            return Err(Refusal::RegionNameTooLong);
        }

        let (method, method_cx) = self.machines.active_method(cx.call, self.effects);
        method.make_region(method_cx, id, name)?;
        let region = method.region_type();

        self.machines.heartbeat.add_region(id, name);
        self.effects.push(Effect::RegionMade(id));
        Ok(NewDirectory::plain(region))
    }

    fn drop_region(&mut self, cx: &Context<'_>, region: ItemId) {
        let (method, method_cx) = self.machines.active_method(cx.call, self.effects);
        method.drop_region(method_cx, region);

        // Each up event gets its down event, whatever the method has done.
        let (_, mut method_cx) = self.machines.active_method(cx.call, self.effects);
        for num in method_cx.layer.fill_node_map(Some(region)).iter() {
            method_cx.node_down(region, num, Cause::Stopped);
        }

        self.machines.heartbeat.remove_region(region);
        self.effects.push(Effect::RegionDropped(region));
    }

    /// Passes a write to the heartbeat method. `item` is a region or the `heartbeat` directory.
    fn store_heartbeat(
        &mut self,
        cx: &Context<'_>,
        item: ItemId,
        attribute: usize,
        data: &[u8],
    ) -> Result<Stored, Refusal> {
        let Self { machines, effects, .. } = self;
        let region = machines.heartbeat.region(item);
        let (method, method_cx) = machines.active_method(cx.call, effects);
        let stored = method.store(method_cx, region, attribute, data)?;

        if let Stored::Ignored(rule) = stored {
            let number = u8::try_from(attribute).unwrap_or(u8::MAX);
            let path = cx.items.object_path(Object::Attribute(item, number));
            effects.note(Note::Ignored { path, value: data.to_vec(), rule, caller: cx.call.caller });
        }
        Ok(stored)
    }
}
