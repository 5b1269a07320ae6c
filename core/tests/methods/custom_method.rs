//! A third heartbeat method that behaves like `user`. A new method needs only a file like this one and a line
//! that registers it.

use uo2cb_core::heartbeat::{Cause, Context, Method, NodeName};
use uo2cb_core::tree::ItemType;
use uo2cb_core::{ItemId, Name, NodeNum, Refusal};

static REGION: ItemType = ItemType { name: "region", makes: false, links: true, attributes: &[] };

#[derive(Debug)]
pub(crate) struct Third;

impl Method for Third {
    fn name(&self) -> &'static str {
        "third"
    }

    fn region_type(&self) -> &'static ItemType {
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
