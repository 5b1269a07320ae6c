//! The error for a second symlink to a node in one region.
//!
//! To replace a symlink, GNU `ln -sf` first creates the new one under a temporary name. It would take EEXIST for a
//! collision of names, and try 238,328 of them. Such a name therefore gets the errno with which that command fails on
//! configfs.

use crate::error::Refusal;
use crate::tree::{Object, Op, Tree};

/// Returns the error for `op`, which a heartbeat method has rejected with [`Refusal::NodeLinked`].
pub(crate) fn refusal(tree: &Tree, op: &Op<'_>) -> Refusal {
    let Op::Symlink { name, target: Ok(Object::Dir(node)), .. } = *op else { return Refusal::NodeLinked };

    // The real name of a node, such as `Customer`, can look like a temporary name.
    let is_node_name = tree.items().parent(node).is_some_and(|nodes| tree.find(nodes, name).is_ok());
    if is_ln_temporary_name(name) && !is_node_name {
        Refusal::LinkNotReplaceable
    } else {
        Refusal::NodeLinked
    }
}

fn is_ln_temporary_name(name: &[u8]) -> bool {
    name.len() == 8 && name.starts_with(b"Cu") && name.iter().all(u8::is_ascii_alphanumeric)
}
