//! A model of Corosync's votequorum service.

use std::collections::{BTreeMap, BTreeSet};

use uo2cb_test_support::rng::Rng;

/// The quorum section of corosync.conf, and the votes in the node list.
#[derive(Debug)]
pub(crate) struct Votes {
    by_node: BTreeMap<u32, u32>,
    pub(crate) option: QuorumOption,
    /// A node that runs Corosync, but has no bridge and no place in the tree.
    pub(crate) voter: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum QuorumOption {
    None,
    TwoNode,
    /// A quorum device gives one vote to the largest partition, or to the lowest node in a tie (`ffsplit`).
    Device,
    /// A quorate ring lowers the expected votes to its own after a while. Implies `wait_for_all` here.
    LastManStanding,
}

impl Votes {
    pub(crate) fn random(count: u32, rng: &mut Rng) -> Self {
        let by_node = (1..=count).map(|node| (node, 1)).collect();
        let mut votes = Self { by_node, option: QuorumOption::None, voter: None };
        match rng.below(8) {
            0 | 1 if count % 2 == 0 => votes.option = QuorumOption::Device,
            _ if count == 2 => votes.option = QuorumOption::TwoNode,
            2 => votes.option = QuorumOption::LastManStanding,
            3 => votes.voter = Some(count),
            4 => *votes.by_node.get_mut(&1).unwrap() += 1 + rng.below(count.into()) as u32,
            _ => {}
        }
        votes
    }

    /// The votes of these nodes, without that of a quorum device.
    pub(crate) fn sum(&self, nodes: &BTreeSet<u32>) -> u32 {
        nodes.iter().map(|node| self.by_node[node]).sum()
    }

    /// The expected votes with which Corosync starts.
    pub(crate) fn expected(&self) -> u32 {
        self.by_node.values().sum::<u32>() + u32::from(self.option == QuorumOption::Device)
    }

    /// Whether a node has no quorum until it has been in a ring with all nodes, or with a node that has.
    pub(crate) fn waits_for_all(&self) -> bool {
        matches!(self.option, QuorumOption::TwoNode | QuorumOption::LastManStanding)
    }

    /// Whether `nodes` are a quorum. `has_device` says whether a quorum device would vote for them.
    pub(crate) fn is_quorum(&self, nodes: &BTreeSet<u32>, expected: u32, has_device: bool) -> bool {
        let device = u32::from(self.option == QuorumOption::Device && has_device);
        self.option == QuorumOption::TwoNode || (self.sum(nodes) + device) * 2 > expected
    }
}
