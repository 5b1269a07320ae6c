//! The registry of heartbeat methods. It tracks the active method and finds the method that owns a region.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::disk::Disk;
use super::method_trait::Method;
use super::region_membership::{Layer, Region};
use crate::attr_text::{chomp, line};
use crate::entry_name::Name;
use crate::error::Refusal;
use crate::fence::FenceDeadlines;
use crate::ids::ItemId;
use crate::time::Instant;

#[derive(Debug)]
pub(crate) struct Heartbeat {
    methods: Vec<Box<dyn Method>>,
    active: usize,
    pub(crate) layer: Layer,
}

impl Default for Heartbeat {
    fn default() -> Self {
        Self { methods: Vec::new(), active: 0, layer: Layer::new() }
    }
}

impl Heartbeat {
    /// The first method to be registered becomes active.
    pub(crate) fn register(&mut self, method: Box<dyn Method>) {
        self.methods.push(method);
    }

    pub(crate) fn available(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.methods.iter().map(|method| method.name())
    }

    pub(crate) fn active(&self) -> Option<&dyn Method> {
        Some(self.methods.get(self.active)?.as_ref())
    }

    pub(crate) fn active_name(&self) -> Option<&'static str> {
        self.active().map(Method::name)
    }

    /// Formats `heartbeat_mode`, which exists in both configfs and sysfs.
    pub(crate) fn show_active(&self, out: &mut Vec<u8>) {
        line(out, self.active_name().unwrap_or_default());
    }

    /// Formats `heartbeat_available_modes`, which exists in both configfs and sysfs.
    pub(crate) fn show_available(&self, out: &mut Vec<u8>) {
        for name in self.available() {
            line(out, name);
        }
    }

    /// The method that created a region. It need not be the active one.
    pub(crate) fn owner(&self, region: ItemId) -> Option<&dyn Method> {
        let name = self.layer.by_id(region)?.method;
        Some(self.methods.get(self.position(name.as_bytes())?)?.as_ref())
    }

    pub(crate) fn by_name_mut(&mut self, name: &str) -> Option<(&mut dyn Method, &mut Layer)> {
        let index = self.position(name.as_bytes())?;
        Some((self.methods.get_mut(index)?.as_mut(), &mut self.layer))
    }

    pub(crate) fn for_each_method(&mut self, mut call: impl FnMut(&mut dyn Method, &mut Layer)) {
        for method in &mut self.methods {
            call(method.as_mut(), &mut self.layer);
        }
    }

    pub(crate) fn methods(&self) -> impl Iterator<Item = &dyn Method> {
        self.methods.iter().map(Box::as_ref)
    }

    /// The built-in disk method, if it is active. Use this only for global heartbeat, which is a mode of that method.
    pub(crate) fn disk(&self) -> Option<&Disk> {
        self.active()?.as_any().downcast_ref()
    }

    /// Handles a write to `heartbeat_mode`.
    pub(crate) fn select(&mut self, value: &[u8], cluster_exists: bool) -> Result<&'static str, Refusal> {
        if cluster_exists {
            return Err(Refusal::ModeInUse);
        }

        let index = self.position(chomp(value)).ok_or(Refusal::UnknownMode)?;
        self.active = index;
        Ok(self.methods[index].name())
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.methods.iter().filter_map(|method| method.next_timeout()).min()
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.methods.iter().any(|method| method.is_stopping())
    }

    /// The earliest self-fencing deadline of any method.
    pub(crate) fn fence_deadlines(&self) -> Option<FenceDeadlines> {
        self.methods
            .iter()
            .filter_map(|method| method.fence_deadlines())
            .min_by_key(|deadlines| deadlines.self_fence_at)
    }

    /// Adds a region that the active method has just created.
    pub(crate) fn add_region(&mut self, id: ItemId, name: &Name) {
        let Some(method) = self.active() else { return };
        let region = Region::new(id, name.clone(), method.name(), method.event_scope());
        self.layer.insert(region);
    }

    pub(crate) fn remove_region(&mut self, id: ItemId) {
        self.layer.remove(id);
    }

    fn position(&self, name: &[u8]) -> Option<usize> {
        self.methods.iter().position(|method| method.name().as_bytes() == name)
    }
}
