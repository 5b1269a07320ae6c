//! Adds details to the log message of a failed call, such as which node already has the requested number or
//! which attributes are still unset. A failed call changes no state, so these details can be looked up
//! afterwards.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::address::parse_address;
use crate::attr_text::list_missing;
use crate::consumer_registry::Consumers;
use crate::error::{Errno, Refusal};
use crate::heartbeat::disk;
use crate::ids::{ItemId, NodeNum};
use crate::kstrtox;
use crate::nodeman::{Cluster, Node};
use crate::state_machines::StateMachines;
use crate::tree::{Items, Object, Op};

/// Returns the context to log in addition to the error's own message.
#[allow(clippy::wildcard_enum_match_arm, reason = "most refusals have no facts")]
pub(crate) fn error_context(
    refusal: Refusal,
    op: &Op<'_>,
    items: &Items,
    machines: &StateMachines,
    consumers: &Consumers,
) -> Option<String> {
    // The driver could not resolve the symlink's target, and has explained why. Use that explanation only if
    // the errors match, because the call may have failed an earlier check in the tree.
    if let Op::Symlink { target: Err(error), .. } = op {
        if error.refusal == refusal {
            return error.detail.map(Into::into);
        }
    }

    let Operands { item, value, target } = Operands::of(op, items)?;
    let cluster = machines.nodes.cluster();
    let node = machines.nodes.node(item);
    let region = |id| machines.heartbeat.layer.by_id(id);

    match refusal {
        Refusal::NameExists => Some(match items.child(item, value)? {
            Object::Dir(_) => "it is a directory".into(),
            Object::Attribute(..) => "it is an attribute".into(),
            Object::Link(link) => format!("it is a symlink to {}", path(items, items.target(link)?)),
        }),
        Refusal::NameTooLong | Refusal::NodeNameTooLong | Refusal::RegionNameTooLong => {
            Some(format!("got {} bytes", value.len()))
        }
        Refusal::MkdirNotAllowed | Refusal::NoLinksHere => describe_directory(refusal, item, items, machines),
        Refusal::Pinned => describe_pins(item, machines, consumers),
        Refusal::LinkedTo => Some(path(items, items.links_to(item)?)),
        Refusal::NotEmpty => {
            let (first, count) = items.user_entries(item)?;
            let first = relative_path(items, item, first);
            Some(match count {
                1 => format!("it contains {first}"),
                count => format!("it contains {first} and {} more", count - 1),
            })
        }
        Refusal::SecondCluster | Refusal::ModeInUse => Some(format!("found cluster {}", cluster?.name)),
        Refusal::NumberTaken => {
            let num = NodeNum::new(kstrtox::unsigned(value, machines.nodes.kernel().overflow).ok()?)?;
            Some(format!("assigned to {}", machines.nodes.node_by_num(num)?.name))
        }
        Refusal::AddressTaken => {
            let address = parse_address(value).ok()?;
            Some(format!("assigned to {}", cluster?.node_by_address(address)?.name))
        }
        Refusal::NumberSet => Some(node?.num?.to_string()),
        Refusal::AddressSet => Some(node?.address?.to_string()),
        Refusal::PortSet => Some(node?.port?.to_string()),
        Refusal::NumberNeedsAddress | Refusal::NodeIncomplete => {
            let Node { address, port, num, .. } = node?;
            Some(list_missing([
                ("ipv4_address", address.is_none()),
                ("ipv4_port", port.is_none()),
                ("num", num.is_none() && refusal == Refusal::NodeIncomplete),
            ]))
        }
        Refusal::OtherLocal => Some(cluster?.local().or(cluster?.pending_local())?.name.to_string()),
        Refusal::IdleNotAboveKeepalive => {
            let Cluster { idle_timeout_ms, keepalive_delay_ms, .. } = cluster?;
            Some(format!("currently {idle_timeout_ms} and {keepalive_delay_ms}"))
        }
        Refusal::UnknownMode => {
            Some(format!("expected one of {}", machines.heartbeat.available().collect::<Vec<_>>().join(", ")))
        }
        Refusal::BadDiskMode => {
            let is_named = |method: &&str| method.as_bytes().eq_ignore_ascii_case(value.trim_ascii());
            let method = machines.heartbeat.available().find(is_named)?;
            Some(format!(
                "to select the {method} heartbeat, write to cluster/heartbeat_mode before you create the cluster"
            ))
        }
        Refusal::OtherVolume(uuid) => Some(format!("the UUID is {uuid}, not {}", region(item)?.name)),
        Refusal::TargetMissing => items.is_being_removed(target?).then(|| "it is being removed".into()),
        Refusal::StackInUse => Some(held_by(consumers.total_holders())),
        Refusal::LinkNotToNode => Some(format!("it is a {}", items.kind(target?)?.name)),
        Refusal::NodeLinked | Refusal::LinkNotReplaceable => {
            let existing = items.children(item).find(|link| items.target(*link) == target)?;
            let mut description = format!("the existing symlink is {}", items.name(existing)?);
            if refusal == Refusal::LinkNotReplaceable {
                description += "; `ln -sf` cannot replace it, so use `[ -L LINK ] || ln -s TARGET LINK`";
            }
            Some(description)
        }
        Refusal::System(errno) if node.is_some() => {
            let Node { address, port, .. } = node?;
            Some(explain_bind_error(errno, &address.as_ref()?.to_string(), (*port)?))
        }
        // The error must come from opening the device. That is the only system call that an operation on a
        // region needs.
        Refusal::System(_) if region(item).is_some() => Some("cannot open the device".into()),
        _ => {
            let local = machines.nodes.local_node().and_then(|local| local.num);
            disk::explain(&machines.heartbeat.disk, local, refusal, item, value)
        }
    }
}

/// The arguments of a failed call.
struct Operands<'a> {
    /// For a store or an rmdir, the directory that the call acts on. Otherwise, the parent of the new entry.
    item: ItemId,
    /// The written data or the entry's name.
    value: &'a [u8],
    /// The target of a symlink, if it is a directory.
    target: Option<ItemId>,
}

impl<'a> Operands<'a> {
    /// Returns `None` for a call whose failure has no details.
    #[allow(clippy::wildcard_enum_match_arm, reason = "the other calls have no details")]
    fn of(op: &Op<'a>, items: &Items) -> Option<Self> {
        match *op {
            Op::Store { item, data, .. } => Some(Self { item, value: data, target: None }),
            Op::Symlink { dir, name, target: Ok(Object::Dir(target)) } => {
                Some(Self { item: dir, value: name, target: Some(target) })
            }
            Op::Symlink { dir, name, .. } | Op::Mkdir { dir, name } | Op::Forbidden { dir, name, .. } => {
                Some(Self { item: dir, value: name, target: None })
            }
            Op::Rmdir { dir, name } => match items.child(dir, name)? {
                Object::Dir(item) => Some(Self { item, value: name, target: None }),
                Object::Attribute(..) | Object::Link(_) => None,
            },
            _ => None,
        }
    }
}

/// Describes a directory that does not allow mkdir or symlinks.
fn describe_directory(
    refusal: Refusal,
    item: ItemId,
    items: &Items,
    machines: &StateMachines,
) -> Option<String> {
    let mut description = format!("it is a {}", items.kind(item)?.name);
    if machines.heartbeat.region(item).is_some() {
        description += &format!(" in {} heartbeat mode", machines.heartbeat.active().name());
        let with_links = machines.heartbeat.methods().find(|method| method.region_type().links);
        if let (Refusal::NoLinksHere, Some(method)) = (refusal, with_links) {
            description += &format!("; symlinks require --heartbeat-mode {}", method.name());
        }
    }
    Some(description)
}

fn path(items: &Items, item: ItemId) -> String {
    crate::escape::escape_bytes(&items.path(item))
}

/// Describes why a region or a node is pinned.
fn describe_pins(item: ItemId, machines: &StateMachines, consumers: &Consumers) -> Option<String> {
    let is_node = machines.nodes.node(item).is_some();
    let holders = consumers.item_holders(item);
    if is_node && holders == 0 && machines.nodes.local_node().is_some_and(|local| local.id != item) {
        return Some("o2net has a connection to this node".into());
    }

    let mut reasons = Vec::new();
    if is_node {
        let regions = machines.heartbeat.layer.regions();
        let mut beating = regions.filter(|region| machines.heartbeat.disk.disk_status(region.id).is_some());
        if let Some(first) = beating.next() {
            reasons.push(match beating.count() {
                0 => format!("region {} is heartbeating", first.name),
                more => format!("region {} and {more} more are heartbeating", first.name),
            });
        }
    }

    match holders {
        0 if reasons.is_empty() => reasons.push("pinned by global heartbeat".into()),
        0 => {}
        _ => reasons.push(held_by(holders)),
    }
    Some(reasons.join(", "))
}

fn held_by(consumers: usize) -> String {
    match consumers {
        1 => "held by 1 consumer".into(),
        many => format!("held by {many} consumers"),
    }
}

fn relative_path(items: &Items, dir: ItemId, entry: ItemId) -> String {
    let prefix = items.path(dir);
    let path = items.path(entry);
    let rest = path.strip_prefix(&prefix[..]).unwrap_or(&path);
    crate::escape::escape_bytes(rest.strip_prefix(b"/").unwrap_or(rest))
}

/// Explains why binding the local node's address failed with `errno`.
#[must_use]
pub fn explain_bind_error(errno: Errno, address: &str, port: u16) -> String {
    match errno {
        Errno::EADDRNOTAVAIL => format!("{address} is not an address of this host"),
        Errno::EADDRINUSE => format!("port {port} on {address} is in use by another process"),
        Errno::EACCES => format!("binding port {port} on {address} requires privileges"),
        _ => format!("cannot bind port {port} on {address}"),
    }
}

#[cfg(test)]
mod tests;
