//! Formats faults as text.

use std::fmt;

use crate::{CallFaultState, Fault, FaultKind, FaultTarget, TreeCall};

/// Stands for a lab's service wherever a network fault names a node. No node has this number.
pub const SERVICE: u8 = u8::MAX;

/// One percent, in parts per million.
const PERCENT: f64 = 10_000.0;

impl CallFaultState {
    /// A warning if the rule has affected no call. A test with such a rule has not tested what it meant to.
    pub fn unused_warning(&self) -> Option<String> {
        match (self.injected, self.matched) {
            (1.., _) => None,
            (0, 0) => Some(format!("the call fault {} never matched", self.rule)),
            (0, 1) => Some(format!("the call fault {} was never injected; only 1 call matched", self.rule)),
            (0, matched) => {
                Some(format!("the call fault {} was never injected; {matched} calls matched", self.rule))
            }
        }
    }
}

impl Fault {
    /// Formats a network fault as the `uo2cb lab` subcommand that injects it, such as `loss 5%`.
    pub fn command(&self) -> String {
        let delay_ms = self.ms.unwrap_or_default();
        match (&self.kind, self.jitter_ms) {
            (FaultKind::Partition, _) => "partition".into(),
            (FaultKind::Loss, _) => format!("loss {}%", f64::from(self.ppm.unwrap_or_default()) / PERCENT),
            (FaultKind::Delay, None) => format!("delay {delay_ms}ms"),
            (FaultKind::Delay, Some(jitter)) => format!("delay {delay_ms}ms --jitter {jitter}ms"),
            (kind, _) => kind.to_string(),
        }
    }

    /// Returns whether the fault affects the network between the nodes.
    pub fn is_of_network(&self) -> bool {
        matches!(self.kind, FaultKind::Partition | FaultKind::Delay | FaultKind::Loss)
    }

    /// Returns whether the fault affects the fence device.
    pub fn is_of_fence_device(&self) -> bool {
        matches!(self.kind, FaultKind::FenceFails | FaultKind::FenceSlow | FaultKind::FenceMisreports)
    }

    /// Returns whether the fault explicitly names this node. A partition into groups concerns all nodes, and so does
    /// a fault on all links of the lab's service.
    pub fn concerns(&self, node: u8) -> bool {
        let ends = [self.target.node, self.target.other];
        ends.contains(&Some(node)) || self.group.is_some() || self.names_service() && ends.contains(&None)
    }

    #[doc(hidden)]
    pub fn names_service(&self) -> bool {
        [self.target.node, self.target.other].contains(&Some(SERVICE))
    }

    fn describe_ends(&self, name: &dyn Fn(u8) -> String) -> String {
        let Some(group) = &self.group else { return describe_links(&self.target, name) };
        let names: Vec<_> = group.iter().map(|node| name(*node)).collect();
        format!("{} <-> others", names.join(","))
    }

    fn describe_call(&self) -> String {
        let TreeCall { after, name, own, .. } = self.call.clone().unwrap_or_default();
        let object = match own {
            None if name == "fence" => "a peer",
            None => "a region",
            Some(true) => "the local node",
            Some(false) => "a peer",
        };
        format!("{} {name} of {object}", if after { "after" } else { "before" })
    }

    /// Like the `Display` form, but `name` gives the name of each node.
    #[doc(hidden)]
    pub fn describe(&self, name: &dyn Fn(u8) -> String) -> String {
        let node = endpoint(self.target.node, name);
        let region = self.region.as_deref().unwrap_or_default();

        let text = match &self.kind {
            FaultKind::Kill => format!("{node} killed"),
            FaultKind::Stop => format!("{node} shut down"),
            FaultKind::Pause => format!("{node} paused"),
            FaultKind::KillStack => format!("stack on {node} killed"),
            FaultKind::TermStack => format!("stack on {node} sent SIGTERM"),
            FaultKind::FenceFails if self.target.node.is_some() => {
                format!("request by {node} to fence {} failed", endpoint(self.target.other, name))
            }
            FaultKind::FenceFails => "fence device fails".into(),
            FaultKind::FenceSlow => format!("fence device takes {} ms", self.ms.unwrap_or_default()),
            FaultKind::FenceMisreports => "fence device works but reports failure".into(),
            FaultKind::UnfinishedJoin => format!("`join {region}` on {node} unfinished"),
            FaultKind::UnfinishedLeave => format!("`leave {region}` on {node} unfinished"),
            FaultKind::HangStack => format!("stack on {node} hung"),
            FaultKind::Slow => format!("file system on {node} slow"),
            FaultKind::Clock => format!("clock on {node} skewed by {} s", self.seconds.unwrap_or_default()),
            FaultKind::Mount => format!("{node} mounts {region}"),
            FaultKind::SlowCall => {
                let subject = if self.target.node.is_some() {
                    format!("{node} waits")
                } else {
                    "all nodes wait".into()
                };
                format!("{subject} {} ms {}", self.ms.unwrap_or_default(), self.describe_call())
            }
            FaultKind::CrashAtCall => format!("{node} crashes {}", self.describe_call()),
            FaultKind::KillStackAtCall => format!("stack on {node} killed {}", self.describe_call()),
            FaultKind::StallAtCall => {
                format!(
                    "stack on {node} stalls for {} ms {}",
                    self.ms.unwrap_or_default(),
                    self.describe_call()
                )
            }
            FaultKind::Renumber => "nodes numbered in reverse, from 0".into(),
            FaultKind::Recover => "cluster recovers".into(),
            _ => format!("{} {}", self.command(), self.describe_ends(name)),
        };

        match self.by {
            Some(by) => format!("{text} by {}", name(by)),
            None => text,
        }
    }
}

/// Formats the fault for people, for example as `n2 killed by n1` or `partition n2 <-> all`.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(&host_name))
    }
}

/// Formats the links as, for example, `n2 <-> all`.
impl fmt::Display for FaultTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&describe_links(self, &host_name))
    }
}

fn describe_links(links: &FaultTarget, name: &dyn Fn(u8) -> String) -> String {
    let arrow = if links.one_way { "->" } else { "<->" };
    format!("{} {arrow} {}", endpoint(links.node, name), endpoint(links.other, name))
}

fn endpoint(node: Option<u8>, name: &dyn Fn(u8) -> String) -> String {
    node.map_or_else(|| "all".into(), name)
}

/// The name of a lab's node or of its [`SERVICE`].
pub fn host_name(node: u8) -> String {
    if node == SERVICE { "service".into() } else { format!("n{node}") }
}
