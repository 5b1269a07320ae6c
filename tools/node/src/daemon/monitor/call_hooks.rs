//! The one way in which an optional feature takes part in a call on a tree.
//!
//! A call passes through the attached hooks in the order of their [`Stage`]s, and then reaches the engine. Its result
//! returns in the opposite order. Without hooks, that costs one atomic load.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, Ordering};

use uo2cb_core::tree::Op;
use uo2cb_core::{Caller, Engine, ItemId, View};
use uo2cb_fusefs::Responder;

use super::Monitor;

/// A call on a tree.
#[derive(Debug)]
pub struct Call<'a> {
    /// Whether the call came through a mount or a shadow, and not from within this process.
    pub is_external: bool,
    /// The tree.
    pub view: View,
    /// The calling process.
    pub caller: Caller,
    /// The operation.
    pub op: Op<'a>,
}

/// Sees each call before the engine.
pub trait CallHook: Send + Sync {
    /// Answers `call`, or passes it to `next`. Runs outside the monitor's lock, and may read /proc. The responder that
    /// it passes on runs under that lock.
    fn call(&self, call: Call<'_>, responder: &mut dyn Responder, next: Next<'_>);

    /// Whether a read of this attribute must be a call. Otherwise a mount takes the text straight from the engine. Runs
    /// under the monitor's lock.
    fn intercepts_read(&self, _: &Engine, _: View, _: ItemId, _attribute: u8) -> bool {
        false
    }
}

/// The place of a hook.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stage {
    CallFaults,
    Mirror,
    DeadCallers,
    RegionPid,
    Tracing,
}

#[derive(Default)]
pub(crate) struct CallHooks {
    hooks: [OnceLock<Box<dyn CallHook>>; Stage::Tracing as usize + 1],
    /// Has one bit for each stage whose hook is attached.
    attached: AtomicU8,
}

impl CallHooks {
    /// A stage keeps the first hook that it has been given.
    pub(crate) fn attach(&self, stage: Stage, hook: impl CallHook + 'static) {
        self.hooks[stage as usize].get_or_init(|| Box::new(hook));
        self.attached.fetch_or(1 << stage as u8, Ordering::Release);
    }

    pub(crate) fn detach(&self, stage: Stage) {
        self.attached.fetch_and(!(1 << stage as u8), Ordering::Release);
    }

    pub(crate) fn is_attached(&self, stage: Stage) -> bool {
        self.attached.load(Ordering::Acquire) & 1 << stage as u8 != 0
    }

    /// The attached hooks, from the stage `first` on. Each comes with its stage.
    #[inline]
    fn starting_at(&self, first: usize) -> impl Iterator<Item = (usize, &dyn CallHook)> {
        let attached = self.attached.load(Ordering::Acquire);
        let stages = first..(u8::BITS - attached.leading_zeros()) as usize;
        let stages = stages.filter(move |stage| attached & 1 << stage != 0);
        stages.filter_map(|stage| Some((stage, &**self.hooks[stage].get()?)))
    }

    pub(super) fn intercept_read(&self, engine: &Engine, view: View, item: ItemId, attribute: u8) -> bool {
        self.starting_at(0).any(|(_, hook)| hook.intercepts_read(engine, view, item, attribute))
    }
}

/// The rest of a call's way to the engine.
#[derive(Debug)]
pub struct Next<'a> {
    pub(crate) monitor: &'a Monitor,
    stage: usize,
}

impl<'a> Next<'a> {
    pub(super) fn first(monitor: &'a Monitor) -> Self {
        Self { monitor, stage: 0 }
    }

    /// Resumes a call that the hook of `stage` has held back.
    pub(super) fn after(monitor: &'a Monitor, stage: Stage) -> Self {
        Self { monitor, stage: stage as usize + 1 }
    }

    /// Passes the call to the next hook, or to the engine.
    #[inline]
    pub fn call(self, call: Call<'_>, responder: &mut dyn Responder) {
        match self.monitor.hooks.starting_at(self.stage).next() {
            Some((stage, hook)) => hook.call(call, responder, Self { stage: stage + 1, ..self }),
            None => self.monitor.submit(call, responder),
        }
    }
}
