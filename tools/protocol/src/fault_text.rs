//! Formats lab faults as text.

use std::fmt;

use crate::{Cables, Fault, FaultKind};

/// One percent, in parts per million.
const PERCENT: f64 = 10_000.0;

impl Fault {
    /// Formats a network fault as the `uo2cb lab` subcommand that injects it, such as `lose 5%`.
    pub fn order(&self) -> String {
        let delay_ms = self.ms.unwrap_or_default();
        match (&self.kind, self.jitter_ms) {
            (FaultKind::Lose, _) => format!("lose {}%", f64::from(self.ppm.unwrap_or_default()) / PERCENT),
            (FaultKind::Delay, None) => format!("delay {delay_ms}ms"),
            (FaultKind::Delay, Some(jitter)) => format!("delay {delay_ms}ms --jitter {jitter}ms"),
            (kind, _) => kind.to_string(),
        }
    }

    /// Returns whether the fault affects the network between the nodes.
    pub fn is_of_network(&self) -> bool {
        matches!(self.kind, FaultKind::Cut | FaultKind::Delay | FaultKind::Lose)
    }

    /// Returns whether the fault explicitly names this node.
    pub fn concerns(&self, node: u8) -> bool {
        [self.cables.node, self.cables.other].contains(&Some(node))
    }
}

/// Formats the fault as, for example, `n2 killed by n1` or `cut n2 <-> all`.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = name(self.cables.node);
        match &self.kind {
            FaultKind::Kill => write!(f, "{node} killed")?,
            FaultKind::Stop => write!(f, "{node} shut down")?,
            FaultKind::Pause => write!(f, "{node} paused")?,
            FaultKind::KillStack => write!(f, "stack on {node} killed")?,
            FaultKind::HangStack => write!(f, "stack on {node} hung")?,
            FaultKind::Slow => write!(f, "file system on {node} slow")?,
            FaultKind::Clock => {
                write!(f, "clock on {node} skewed by {} s", self.seconds.unwrap_or_default())?;
            }
            _ => write!(f, "{} {}", self.order(), self.cables)?,
        }
        self.by.map_or(Ok(()), |by| write!(f, " by n{by}"))
    }
}

/// Formats the links as, for example, `n2 <-> all`.
impl fmt::Display for Cables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let arrow = if self.one_way { "->" } else { "<->" };
        write!(f, "{} {arrow} {}", name(self.node), name(self.other))
    }
}

fn name(node: Option<u8>) -> String {
    node.map_or_else(|| "all".into(), |node| format!("n{node}"))
}
