//! The attributes of clusters and nodes.

use alloc::vec::Vec;

use super::{Cluster, Node, NodeManager};
use crate::address::{Address, parse_address};
use crate::attr_text::line;
use crate::call_context::Call;
use crate::driver_interface::Action;
use crate::effect::{Effect, Effects};
use crate::error::Refusal;
use crate::fence::FenceMethod;
use crate::ids::{ItemId, NodeNum, RequestId};
use crate::kernel_version::KernelBehavior;
use crate::kstrtox::{self, Overflow};
use crate::log_record::Note;
use crate::messages::net_log::NetNote;
use crate::tree::{Attribute, Stored, files};

files! {
    pub(crate) enum ClusterFile {
        IdleTimeout = Attribute::read_write("idle_timeout_ms"),
        KeepaliveDelay = Attribute::read_write("keepalive_delay_ms"),
        ReconnectDelay = Attribute::read_write("reconnect_delay_ms"),
        FenceMethod = Attribute::read_write("fence_method"),
    }
}

files! {
    pub(crate) enum NodeFile {
        Num = Attribute::read_write("num"),
        Port = Attribute::read_write("ipv4_port"),
        Address = Attribute::read_write("ipv4_address"),
        Local = Attribute::read_write("local"),
    }
}

impl NodeManager {
    pub(crate) fn show_cluster(&self, file: ClusterFile, out: &mut Vec<u8>) -> Result<(), Refusal> {
        let cluster = self.cluster.as_ref().ok_or(Refusal::Gone)?;

        match file {
            ClusterFile::IdleTimeout => line(out, cluster.idle_timeout_ms),
            ClusterFile::KeepaliveDelay => line(out, cluster.keepalive_delay_ms),
            ClusterFile::ReconnectDelay => line(out, cluster.reconnect_delay_ms),
            ClusterFile::FenceMethod => line(out, cluster.fence_method.as_str()),
        }
        Ok(())
    }

    pub(crate) fn store_cluster(
        &mut self,
        file: ClusterFile,
        data: &[u8],
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let peers = self.connected_peers;
        let overflow = self.kernel.overflow;
        let cluster = self.cluster.as_mut().ok_or(Refusal::Gone)?;

        match file {
            ClusterFile::IdleTimeout => {
                let idle = parse_timeout_ms(data, overflow)?;
                if idle != cluster.idle_timeout_ms {
                    check_no_peers_connected("idle timeout", peers, effects)?;
                    check_idle_above_keepalive(idle, cluster.keepalive_delay_ms)?;
                    cluster.idle_timeout_ms = idle;
                }
            }
            ClusterFile::KeepaliveDelay => {
                let keepalive = parse_timeout_ms(data, overflow)?;
                if keepalive != cluster.keepalive_delay_ms {
                    check_no_peers_connected("keepalive delay", peers, effects)?;
                    check_idle_above_keepalive(cluster.idle_timeout_ms, keepalive)?;
                    cluster.keepalive_delay_ms = keepalive;
                }
            }
            ClusterFile::ReconnectDelay => cluster.reconnect_delay_ms = parse_timeout_ms(data, overflow)?,
            ClusterFile::FenceMethod => {
                let method = parse_fence_method(data)?;
                if method != cluster.fence_method {
                    cluster.fence_method = method;
                    effects.note(Note::FenceMethod(method));
                }
            }
        }
        Ok(())
    }

    pub(crate) fn show_node(&self, item: ItemId, file: NodeFile, out: &mut Vec<u8>) -> Result<(), Refusal> {
        let cluster = self.cluster.as_ref().ok_or(Refusal::Gone)?;
        let node = cluster.nodes.get(&item).ok_or(Refusal::Gone)?;

        match file {
            NodeFile::Num => line(out, node.num.map_or(0, NodeNum::get)),
            NodeFile::Port => line(out, node.port.unwrap_or(0)),
            NodeFile::Address => line(out, node.address.unwrap_or(Address([0; 4]))),
            NodeFile::Local => line(out, u8::from(cluster.local == Some(item))),
        }
        Ok(())
    }

    /// The checks run in the same order as in the kernel (`o2nm_node_*_store`).
    pub(crate) fn store_node(
        &mut self,
        call: Call,
        item: ItemId,
        file: NodeFile,
        data: &[u8],
        effects: &mut Effects,
    ) -> Result<Stored, Refusal> {
        let kernel = self.kernel;
        let cluster = self.cluster.as_mut().ok_or(Refusal::Gone)?;

        match file {
            NodeFile::Num => store_num(cluster, item, kstrtox::unsigned(data, kernel.overflow)?, effects)?,
            NodeFile::Port => store_port(cluster, item, kstrtox::unsigned(data, kernel.overflow)?)?,
            NodeFile::Address => store_address(cluster, item, parse_address(data)?)?,
            NodeFile::Local => {
                let value = kstrtox::unsigned(data, kernel.overflow)?;
                return store_local(cluster, call, item, value, kernel, effects);
            }
        }
        Ok(Stored::Done)
    }

    /// Handles the result of binding the local node's address. `request` identifies the write to the
    /// attribute `local` that started the bind. Returns the new local node, or `None` if the bind failed or
    /// `local` was cleared in the meantime.
    pub(crate) fn handle_listen_result(&mut self, request: RequestId, bound: bool) -> Option<&Node> {
        let cluster = self.cluster.as_mut()?;
        let (item, pending_request) = cluster.starting?;
        if pending_request != request {
            return None;
        }

        cluster.starting = None;
        if !bound {
            return None;
        }

        cluster.local = Some(item);
        cluster.nodes.get(&item)
    }
}

fn node_mut(cluster: &mut Cluster, item: ItemId) -> Result<&mut Node, Refusal> {
    cluster.nodes.get_mut(&item).ok_or(Refusal::Gone)
}

fn store_num(cluster: &mut Cluster, item: ItemId, value: u64, effects: &mut Effects) -> Result<(), Refusal> {
    let num = NodeNum::new(value).ok_or(Refusal::NumberRange)?;
    let node = cluster.nodes.get_mut(&item).ok_or(Refusal::Gone)?;
    if node.address.is_none() || node.port.is_none() {
        return Err(Refusal::NumberNeedsAddress);
    }
    if cluster.numbers.contains(num) {
        return Err(Refusal::NumberTaken);
    }

    set_once(&mut node.num, num, Refusal::NumberSet)?;
    cluster.numbers.insert(num);
    cluster.by_num.insert(num, item);
    effects.push(Effect::NodeNumbered(num));
    Ok(())
}

fn store_port(cluster: &mut Cluster, item: ItemId, value: u64) -> Result<(), Refusal> {
    let port = match u16::try_from(value) {
        Ok(0) => return Err(Refusal::PortZero),
        Ok(u16::MAX) | Err(_) => return Err(Refusal::PortRange),
        Ok(port) => port,
    };

    set_once(&mut node_mut(cluster, item)?.port, port, Refusal::PortSet)
}

fn store_address(cluster: &mut Cluster, item: ItemId, address: Address) -> Result<(), Refusal> {
    if cluster.node_by_address(address).is_some() {
        return Err(Refusal::AddressTaken);
    }

    set_once(&mut node_mut(cluster, item)?.address, address, Refusal::AddressSet)?;
    cluster.by_address.insert(address, item);
    Ok(())
}

fn store_local(
    cluster: &mut Cluster,
    call: Call,
    item: ItemId,
    value: u64,
    kernel: KernelBehavior,
    effects: &mut Effects,
) -> Result<Stored, Refusal> {
    let node = node_mut(cluster, item)?;
    let (Some(address), Some(port), Some(_)) = (node.address, node.port, node.num) else {
        return Err(Refusal::NodeIncomplete);
    };

    // A node whose address is still being bound already counts as the local node.
    let current = cluster.local.or(cluster.starting.map(|(starting, _)| starting));

    if value == 0 {
        if current == Some(item) {
            clear_local(cluster, effects);
        }
        return Ok(Stored::Done);
    }

    match current {
        Some(current) if current == item => Ok(Stored::Done),
        Some(_) => Err(Refusal::OtherLocal),
        None if cluster.had_local && !kernel.can_set_local_again => Err(Refusal::LocalOnce),
        None => {
            cluster.starting = Some((item, call.request));
            effects.push_action(Action::Listen { request: call.request, caller: call.caller, address, port });
            Ok(Stored::Later)
        }
    }
}

fn clear_local(cluster: &mut Cluster, effects: &mut Effects) {
    cluster.local = None;
    cluster.starting = None;
    cluster.had_local = true;

    effects.push(Effect::StopListening);
    effects.push(Effect::StopRegions);
}

fn set_once<T>(field: &mut Option<T>, value: T, already_set: Refusal) -> Result<(), Refusal> {
    if field.is_some() {
        return Err(already_set);
    }
    *field = Some(value);
    Ok(())
}

fn parse_timeout_ms(data: &[u8], overflow: Overflow) -> Result<u32, Refusal> {
    match u32::try_from(kstrtox::unsigned(data, overflow)?) {
        Ok(0) => Err(Refusal::TimeoutZero),
        Ok(u32::MAX) | Err(_) => Err(Refusal::TimeoutRange),
        Ok(value) => Ok(value),
    }
}

/// Rejects a timeout change while peers are connected, because they agreed to the current timeouts in their
/// handshakes.
fn check_no_peers_connected(what: &'static str, peers: u32, effects: &mut Effects) -> Result<(), Refusal> {
    if peers > 0 {
        effects.note(Note::Net(NetNote::TimeoutChangeRefused(what, peers)));
        return Err(Refusal::PeerConnected);
    }
    Ok(())
}

fn check_idle_above_keepalive(idle: u32, keepalive: u32) -> Result<(), Refusal> {
    if idle > keepalive { Ok(()) } else { Err(Refusal::IdleNotAboveKeepalive) }
}

fn parse_fence_method(data: &[u8]) -> Result<FenceMethod, Refusal> {
    let word = data.strip_suffix(b"\n").ok_or(Refusal::BadFenceMethod)?;
    [FenceMethod::Reset, FenceMethod::Panic]
        .into_iter()
        .find(|method| word.eq_ignore_ascii_case(method.as_str().as_bytes()))
        .ok_or(Refusal::BadFenceMethod)
}
