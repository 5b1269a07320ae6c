//! Methods that were written against 6bc3b2fb, with the names of that release. Do not update them.

use std::time::Duration;

use uo2cb_core::heartbeat::{Cause, Context, Disk, EventScope, Method, NodeName};
use uo2cb_core::net::SendError;
use uo2cb_core::tree::{ItemType, Stored};
use uo2cb_core::{Effects, FenceDeadlines, Instant, ItemId, Name, NodeNum, Refusal, RequestId};

static GROUP: ItemType = ItemType { name: "heartbeat group", makes: true, links: false, attributes: &[] };
static REGION: ItemType = ItemType { name: "region", makes: false, links: true, attributes: &[] };

#[derive(Debug)]
pub(crate) struct Third;

impl Method for Third {
    fn name(&self) -> &'static str {
        "third"
    }

    fn telling(&self) -> EventScope {
        EventScope::Regions
    }

    fn group(&self) -> &'static ItemType {
        &GROUP
    }

    fn region(&self) -> &'static ItemType {
        &REGION
    }

    fn make_region(&mut self, _: Context<'_>, _: ItemId, _: &Name) -> Result<(), Refusal> {
        Ok(())
    }

    fn drop_region(&mut self, _: Context<'_>, _: ItemId) {}

    fn allow_link(
        &mut self,
        mut cx: Context<'_>,
        region: ItemId,
        node: &Name,
        num: Option<NodeNum>,
    ) -> Result<(), Refusal> {
        let num = num.ok_or(Refusal::NodeUnnumbered)?;
        if cx.layer.check_node_status(Some(region), num) {
            return Err(Refusal::NodeLinked);
        }
        let cause = Cause::Linked(cx.call.caller.pid);
        cx.node_up(region, NodeName { num, name: node.clone() }, cause);
        Ok(())
    }

    fn drop_link(&mut self, mut cx: Context<'_>, region: ItemId, node: NodeName) {
        let cause = Cause::Unlinked(cx.call.caller.pid);
        cx.node_down(region, node.num, cause);
    }
}

/// Passes every call of that release on to the disk method.
#[derive(Debug, Default)]
pub(crate) struct Wrapper(Disk);

macro_rules! delegate {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $type),*) -> $result { self.0.$name($($argument),*) })*
    };
    ($(mut fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $(fn $name(&mut self, $($argument: $type),*) -> $result { self.0.$name($($argument),*) })*
    };
}

impl Method for Wrapper {
    fn name(&self) -> &'static str {
        "wrapper"
    }

    delegate! {
        fn telling() -> EventScope;
        fn group() -> &'static ItemType;
        fn region() -> &'static ItemType;
        fn heartbeat_timeout() -> Duration;
        fn quorum_delay() -> Option<Duration>;
        fn show(region: Option<ItemId>, file: usize, out: &mut Vec<u8>) -> Result<(), Refusal>;
        fn stopping() -> bool;
        fn next_timeout() -> Option<Instant>;
        fn good() -> Option<FenceDeadlines>;
    }

    delegate! {
        mut fn make_region(cx: Context<'_>, region: ItemId, name: &Name) -> Result<(), Refusal>;
        mut fn detains(region: ItemId) -> bool;
        mut fn stays(region: ItemId) -> ();
        mut fn drop_region(cx: Context<'_>, region: ItemId) -> ();
        mut fn store(cx: Context<'_>, region: Option<ItemId>, file: usize, data: &[u8]) -> Result<Stored, Refusal>;
        mut fn hold(cx: Context<'_>, region: ItemId) -> ();
        mut fn release(cx: Context<'_>, region: ItemId) -> ();
        mut fn cancel(cx: Context<'_>, request: RequestId) -> ();
        mut fn message(cx: Context<'_>, region: ItemId, message: u16, from: NodeNum, payload: &[u8]) -> i32;
        mut fn answered(cx: Context<'_>, id: ItemId, message: u16, to: NodeNum, result: Result<i32, SendError>) -> ();
        mut fn stop_all(cx: Context<'_>) -> ();
        mut fn timeout(cx: Context<'_>) -> ();
        mut fn stop_uncleanly(effects: &mut Effects) -> ();
    }
}
