//! The sysfs tree, with the interface revision, the log mask and the cluster stack. The tree also has the old
//! directory /sys/o2cb. The oldest tools select the `user` heartbeat method there.

use alloc::vec::Vec;

use super::EngineSubsystem;
use crate::attr_text::{chomp, line};
use crate::error::Refusal;
use crate::fence::FenceMethod;
use crate::ids::ItemId;
use crate::logmask::Subject;
use crate::time::Now;
use crate::tree::{Attribute, ItemType, NewDirectory, Owner, Tree, files, kinds};

/// API revision of the node manager (`O2NM_API_VERSION`).
const INTERFACE_REVISION: u32 = 5;

const PLUGIN: &str = "o2cb";

/// Version of the protocol between the file system and the stack.
const LOCKING_PROTOCOL: &str = "1.0";

files! {
    /// The files of /sys/o2cb.
    enum OldO2cbFile {
        Mode = Attribute::read_write("heartbeat_mode"),
        AvailableModes = Attribute::read_only("heartbeat_available_modes"),
        InterfaceRevision = Attribute::read_only("interface_revision"),
        FenceMethod = Attribute::read_write("fence_method"),
    }
}

files! {
    /// The tree lists these files from last to first, which gives the kernel's order.
    enum Ocfs2File {
        LoadedPlugins = Attribute::read_only("loaded_cluster_plugins"),
        LockingProtocol = Attribute::read_only("max_locking_protocol"),
        ActivePlugin = Attribute::read_only("active_cluster_plugin"),
        ClusterStack = Attribute::read_write("cluster_stack"),
        RecoverCallback = Attribute::read_only("dlm_recover_callback_support"),
    }
}

kinds! {
    enum Directory {
        Plain = ItemType { name: "directory", makes: false, links: false, attributes: &[] },
        O2cb = ItemType {
            name: "o2cb",
            makes: false,
            links: false,
            attributes: &[Attribute::read_only("interface_revision")],
        },
        OldO2cb = ItemType { name: "o2cb", makes: false, links: false, attributes: OldO2cbFile::ATTRIBUTES },
        Ocfs2 = ItemType { name: "ocfs2", makes: false, links: false, attributes: Ocfs2File::ATTRIBUTES },
        Logmask = ItemType { name: "logmask", makes: false, links: false, attributes: Subject::ATTRIBUTES },
    }
}

pub(super) fn tree(owner: Owner, mainline: bool, now: Now) -> Tree {
    let o2cb = |directory: Directory| NewDirectory {
        kind: directory.kind(),
        groups: Vec::from([("logmask", NewDirectory::plain(Directory::Logmask.kind()))]),
    };
    let ocfs2 = NewDirectory::plain(Directory::Ocfs2.kind());
    let fs = NewDirectory {
        kind: Directory::Plain.kind(),
        groups: Vec::from([("o2cb", o2cb(Directory::O2cb)), ("ocfs2", ocfs2)]),
    };

    // Adding cannot fail, because the tree is empty.
    let mut tree = Tree::new(owner, 4096, now).with_sysfs_rules();
    let added = tree.add(ItemId::ROOT, "fs", &fs, now);
    debug_assert!(added.is_ok());
    if !mainline {
        let added = tree.add(ItemId::ROOT, "o2cb", &o2cb(Directory::OldO2cb), now);
        debug_assert!(added.is_ok());
    }
    tree
}

impl EngineSubsystem<'_> {
    /// Whether the cluster stack counts as in use, which is the case while a consumer holds a region. In the
    /// kernel, the stack is in use while a file system is mounted.
    fn is_stack_in_use(&self) -> bool {
        self.consumers.total_holders() > 0
    }

    pub(super) fn show_sysfs(
        &self,
        kind: &'static ItemType,
        attribute: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Refusal> {
        match Directory::of(kind).ok_or(Refusal::Gone)? {
            Directory::Logmask => line(out, self.machines.logmask.value(Subject::at(attribute)?)),
            Directory::Ocfs2 => match Ocfs2File::at(attribute)? {
                Ocfs2File::ClusterStack => {
                    out.extend_from_slice(self.cluster_stack);
                    out.push(b'\n');
                }
                Ocfs2File::ActivePlugin if !self.is_stack_in_use() => {}
                Ocfs2File::ActivePlugin | Ocfs2File::LoadedPlugins => line(out, PLUGIN),
                Ocfs2File::RecoverCallback => line(out, 1),
                Ocfs2File::LockingProtocol => line(out, LOCKING_PROTOCOL),
            },
            Directory::OldO2cb => match OldO2cbFile::at(attribute)? {
                OldO2cbFile::Mode => self.machines.heartbeat.show_active(out),
                OldO2cbFile::AvailableModes => self.machines.heartbeat.show_available(out),
                OldO2cbFile::InterfaceRevision => line(out, INTERFACE_REVISION),
                OldO2cbFile::FenceMethod => match self.machines.nodes.fence_method() {
                    FenceMethod::Reset => line(out, "restart"),
                    FenceMethod::Panic => line(out, "panic"),
                },
            },
            Directory::O2cb => line(out, INTERFACE_REVISION),
            Directory::Plain => return Err(Refusal::Gone),
        }
        Ok(())
    }

    /// Of the files outside `logmask`, only `cluster_stack`, `heartbeat_mode` and `fence_method` can be written.
    pub(super) fn store_sysfs(
        &mut self,
        kind: &'static ItemType,
        attribute: usize,
        data: &[u8],
    ) -> Result<(), Refusal> {
        match Directory::of(kind).ok_or(Refusal::Gone)? {
            Directory::Logmask => self.machines.logmask.set(Subject::at(attribute)?, data),
            Directory::OldO2cb => match OldO2cbFile::at(attribute)? {
                OldO2cbFile::Mode => self.machines.select_method(data, self.effects),
                OldO2cbFile::FenceMethod => self.store_fence_method(data),
                OldO2cbFile::AvailableModes | OldO2cbFile::InterfaceRevision => Err(Refusal::NoStore),
            },
            Directory::Ocfs2 => self.store_cluster_stack(data),
            Directory::Plain | Directory::O2cb => Err(Refusal::NoStore),
        }
    }

    fn store_fence_method(&mut self, data: &[u8]) -> Result<(), Refusal> {
        let method = match chomp(data) {
            b"restart" | b"0" => FenceMethod::Reset,
            b"panic" | b"1" => FenceMethod::Panic,
            _ => return Err(Refusal::BadGlobalFenceMethod),
        };
        self.machines.nodes.set_global_fence_method(method);
        Ok(())
    }

    fn store_cluster_stack(&mut self, data: &[u8]) -> Result<(), Refusal> {
        let label = <[u8; 4]>::try_from(chomp(data)).map_err(|_| Refusal::BadStackLabel)?;
        if label.contains(&0) {
            return Err(Refusal::BadStackLabel);
        }
        if label != *self.cluster_stack && self.is_stack_in_use() {
            return Err(Refusal::StackInUse);
        }

        *self.cluster_stack = label;
        Ok(())
    }
}
