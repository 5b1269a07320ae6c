//! The registry of heartbeat methods, one of which is active.
//!
//! Every region belongs to the active method, because regions exist only in a cluster, and the method cannot be changed
//! while a cluster exists.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::iter;

use super::disk::Disk;
use super::method_trait::Method;
use super::region_membership::{Layer, Region};
use super::user_method::User;
use crate::attr_text::{chomp, line};
use crate::entry_name::Name;
use crate::error::Refusal;
use crate::fence::FenceDeadlines;
use crate::ids::ItemId;
use crate::time::Instant;

/// The names of the methods that every engine has. With `mainline`, that is only `disk`.
pub fn built_in_methods(mainline: bool) -> Vec<&'static str> {
    Heartbeat::new(mainline, Vec::new()).available().collect()
}

#[derive(Debug)]
pub(crate) struct Heartbeat {
    /// The engine calls this method directly for whatever no other method has, such as disk I/O.
    pub(crate) disk: Disk,
    others: Vec<Box<dyn Method>>,
    /// An index into `others`, or `None` for `disk`.
    active: Option<usize>,
    pub(crate) layer: Layer,
}

impl Heartbeat {
    /// Registers the built-in methods and then the `custom` ones. `disk` is active.
    pub(crate) fn new(mainline: bool, custom: Vec<Box<dyn Method>>) -> Self {
        let mut others: Vec<Box<dyn Method>> = Vec::new();
        if !mainline {
            others.push(Box::new(User));
        }
        others.extend(custom);

        Self { disk: Disk::default(), others, active: None, layer: Layer::new() }
    }

    pub(crate) fn methods(&self) -> impl Iterator<Item = &dyn Method> {
        iter::once(&self.disk as &dyn Method).chain(self.others.iter().map(Box::as_ref))
    }

    pub(crate) fn for_each_method(&mut self, mut call: impl FnMut(&mut dyn Method, &mut Layer)) {
        call(&mut self.disk, &mut self.layer);
        for method in &mut self.others {
            call(method.as_mut(), &mut self.layer);
        }
    }

    pub(crate) fn available(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.methods().map(Method::name)
    }

    pub(crate) fn active(&self) -> &dyn Method {
        match self.active {
            Some(index) => self.others[index].as_ref(),
            None => &self.disk,
        }
    }

    pub(crate) fn active_mut(&mut self) -> (&mut dyn Method, &mut Layer) {
        match self.active {
            Some(index) => (self.others[index].as_mut(), &mut self.layer),
            None => (&mut self.disk, &mut self.layer),
        }
    }

    /// Whether global heartbeat is in use. The disk method keeps its mode while another method is active.
    pub(crate) fn is_global(&self) -> bool {
        self.active.is_none() && self.disk.is_global()
    }

    /// Formats `heartbeat_mode`, which exists in both configfs and sysfs.
    pub(crate) fn show_active(&self, out: &mut Vec<u8>) {
        line(out, self.active().name());
    }

    /// Formats `heartbeat_available_modes`, which exists in both configfs and sysfs.
    pub(crate) fn show_available(&self, out: &mut Vec<u8>) {
        for name in self.available() {
            line(out, name);
        }
    }

    /// Handles a write to `heartbeat_mode`.
    pub(crate) fn select(&mut self, value: &[u8], cluster_exists: bool) -> Result<&'static str, Refusal> {
        if cluster_exists {
            return Err(Refusal::ModeInUse);
        }

        let position = self.available().position(|name| name.as_bytes() == chomp(value));
        self.active = position.ok_or(Refusal::UnknownMode)?.checked_sub(1);
        Ok(self.active().name())
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.methods().filter_map(Method::next_timeout).min()
    }

    /// The earliest self-fencing deadline of any method.
    pub(crate) fn fence_deadlines(&self) -> Option<FenceDeadlines> {
        self.methods().filter_map(Method::fence_deadlines).min_by_key(|deadlines| deadlines.self_fence_at)
    }

    /// Returns `item` if it is a region.
    pub(crate) fn region(&self, item: ItemId) -> Option<ItemId> {
        self.layer.by_id(item).map(|region| region.id)
    }

    /// Adds a region that the active method has just created.
    pub(crate) fn add_region(&mut self, id: ItemId, name: &Name) {
        self.layer.insert(Region::new(id, name.clone(), self.active().event_scope()));
    }

    pub(crate) fn remove_region(&mut self, id: ItemId) {
        self.layer.remove(id);
    }
}
