//! The debugfs tree (/sys/kernel/debug). o2hb shows the live nodes, overall and by region, and o2net shows
//! the connections.

mod o2net;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::EngineSubsystem;
use crate::attr_text::line;
use crate::error::Refusal;
use crate::ids::ItemId;
use crate::time::{Instant, Now};
use crate::tree::{Attribute, Context, ItemType, NewDirectory, Owner, Tree, files, kinds};

const fn file(name: &'static str) -> Attribute {
    Attribute { name, mode: 0o400, is_blocking: false }
}

files! {
    enum O2hbFile {
        LiveNodes = file("livenodes"),
        LiveRegions = file("live_regions"),
        QuorumRegions = file("quorum_regions"),
        FailedRegions = file("failed_regions"),
    }
}

files! {
    enum RegionDebugFile {
        LiveNodes = file("livenodes"),
        Num = file("num"),
        Elapsed = file("elapsed_time_in_ms"),
        Pinned = file("pinned"),
    }
}

kinds! {
    enum Directory {
        O2hb = ItemType { name: "o2hb", makes: false, links: false, attributes: O2hbFile::ATTRIBUTES },
        Region = ItemType { name: "region", makes: false, links: false, attributes: RegionDebugFile::ATTRIBUTES },
        O2net = ItemType { name: "o2net", makes: false, links: false, attributes: o2net::File::ATTRIBUTES },
    }
}

#[derive(Debug)]
pub(crate) struct Debugfs {
    pub(super) tree: Tree,
    o2hb: ItemId,
    /// Maps each debugfs directory to its region. `dirs` is the inverse.
    pub(super) regions: BTreeMap<ItemId, ItemId>,
    dirs: BTreeMap<ItemId, ItemId>,
}

impl Debugfs {
    pub(super) fn new(owner: Owner, now: Now) -> Self {
        let mut tree = Tree::new(owner, 0, now).with_root_mode(0o700);
        // This cannot fail, because the tree is empty.
        let o2hb = tree
            .add(ItemId::ROOT, "o2hb", &NewDirectory::plain(Directory::O2hb.kind()), now)
            .unwrap_or(ItemId::ROOT);
        let added = tree.add(ItemId::ROOT, "o2net", &NewDirectory::plain(Directory::O2net.kind()), now);
        debug_assert!(added.is_ok());
        Self { tree, o2hb, regions: BTreeMap::new(), dirs: BTreeMap::new() }
    }

    pub(crate) fn add_region(&mut self, region: ItemId, name: &[u8], now: Now) {
        // Adding fails if the `o2hb` directory has a file with the region's name. As in the kernel, the
        // region then gets no directory.
        if let Ok(dir) = self.tree.add(self.o2hb, name, &NewDirectory::plain(Directory::Region.kind()), now) {
            self.regions.insert(dir, region);
            self.dirs.insert(region, dir);
        }
    }

    pub(crate) fn remove_region(&mut self, region: ItemId, now: Now) {
        if let Some(dir) = self.dirs.remove(&region) {
            self.regions.remove(&dir);
            self.tree.remove(dir, now);
        }
    }
}

impl EngineSubsystem<'_> {
    pub(super) fn show_debugfs(
        &self,
        cx: &Context<'_>,
        item: ItemId,
        attribute: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Refusal> {
        let kind = cx.items.kind(item).ok_or(Refusal::Gone)?;
        match Directory::of(kind).ok_or(Refusal::Gone)? {
            Directory::O2hb => self.show_o2hb(O2hbFile::at(attribute)?, out),
            Directory::O2net => o2net::show(self.machines, o2net::File::at(attribute)?, out),
            Directory::Region => {
                let region = self.regions.get(&item).ok_or(Refusal::Gone)?;
                self.show_region(*region, RegionDebugFile::at(attribute)?, cx.call.now.mono, out);
            }
        }
        Ok(())
    }

    fn show_o2hb(&self, file: O2hbFile, out: &mut Vec<u8>) {
        let heartbeat = &self.machines.heartbeat;
        let sets = heartbeat.disk.region_sets();
        match file {
            O2hbFile::LiveNodes => line(out, heartbeat.layer.fill_node_map(None)),
            O2hbFile::LiveRegions => line(out, sets.live),
            O2hbFile::QuorumRegions => line(out, sets.quorum),
            O2hbFile::FailedRegions => line(out, sets.failed),
        }
    }

    /// Shows a file in a region's debugfs directory. `num` is 0 without global heartbeat, and `elapsed_time_in_ms` is 0
    /// without a disk.
    fn show_region(&self, region: ItemId, file: RegionDebugFile, now: Instant, out: &mut Vec<u8>) {
        let heartbeat = &self.machines.heartbeat;
        let disk = &heartbeat.disk;
        match file {
            RegionDebugFile::LiveNodes => line(out, heartbeat.layer.fill_node_map(Some(region))),
            RegionDebugFile::Num => line(out, disk.region_num(region)),
            RegionDebugFile::Elapsed => {
                let last_good = disk.disk_status(region).and_then(|status| status.last_good);
                let elapsed = last_good.map(|last_good| now.since(last_good)).unwrap_or_default();
                line(out, elapsed.as_millis());
            }
            RegionDebugFile::Pinned if heartbeat.is_global() => line(out, u8::from(disk.is_pinned(region))),
            RegionDebugFile::Pinned => line(out, u8::from(self.consumers.region_holders(region) > 0)),
        }
    }
}
