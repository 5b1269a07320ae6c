//! The switch's MAC learning table. The nodes' own addresses are fixed and are not stored here. The table
//! learns all other addresses, such as the address of a container on a node, or a virtual address that moves
//! between nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::frame::{Mac, node_of};

/// The capacity of the table. A full table is cleared, and frames are then flooded to all ports until their
/// addresses are learned again.
const MAX_ADDRESSES: usize = 4096;

/// Maps each learned source address to the ports on which it has been seen.
///
/// An address can be on several ports, because two partitioned nodes can both take over a virtual address.
#[derive(Default)]
pub(super) struct AddressTable(BTreeMap<Mac, BTreeSet<u8>>);

impl AddressTable {
    /// Records that a frame with the source address `sender` arrived on `port`. The address has then moved,
    /// so the table forgets its earlier ports. Ports that are partitioned from `port` stay listed, because
    /// their nodes may still use the address.
    ///
    /// `reaches(other)` returns whether frames from `port` get through to the port `other`.
    pub(super) fn learn(&mut self, sender: Mac, port: u8, reaches: impl Fn(u8) -> bool) {
        if node_of(sender).is_some() || sender[0] & 1 == 1 {
            return;
        }
        if self.0.len() >= MAX_ADDRESSES && !self.0.contains_key(&sender) {
            self.0.clear();
        }
        let ports = self.0.entry(sender).or_default();
        if ports.len() != 1 || !ports.contains(&port) {
            ports.retain(|other| !reaches(*other));
            ports.insert(port);
        }
    }

    /// Whether frames for `address` should go to `port`. An unknown address goes to all ports. Returns false
    /// for the fixed MAC addresses of the nodes, because the switch forwards those without this table.
    pub(super) fn is_at(&self, address: Mac, port: u8) -> bool {
        node_of(address).is_none() && self.0.get(&address).is_none_or(|ports| ports.contains(&port))
    }
}

#[cfg(test)]
mod tests {
    use super::super::frame::mac;
    use super::*;

    #[test]
    fn virtual_address_moves_between_ports() {
        let mut table = AddressTable::default();
        let address = [0, 0, 0x5e, 0, 1, 51];
        let ports = |table: &AddressTable, address| [1, 2, 3].map(|port| table.is_at(address, port));
        assert_eq!(ports(&table, address), [true; 3], "the address has not been learned yet");

        table.learn(address, 1, |_| true);
        assert_eq!(ports(&table, address), [true, false, false]);

        table.learn(address, 2, |other| other != 1);
        assert_eq!(ports(&table, address), [true, true, false], "partitioned nodes can share an address");

        table.learn(address, 2, |_| true);
        assert_eq!(ports(&table, address), [false, true, false]);

        table.learn(mac(3), 1, |_| true);
        assert_eq!(ports(&table, mac(3)), [false; 3], "a node's own address is never learned");

        for number in 0..2 * MAX_ADDRESSES as u32 {
            let [a, b, c, d] = number.to_be_bytes();
            table.learn([2, 0, a, b, c, d], 1, |_| true);
            assert!(table.0.len() <= MAX_ADDRESSES);
        }
    }
}
