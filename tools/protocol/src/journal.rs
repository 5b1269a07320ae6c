//! The format of a fault journal, which a lab writes and a timeline reads.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, from_value};

use crate::{Fault, Time, Violation};

/// A line of a fault journal. It records that a fault was injected, or that the fault of the same name was
/// healed. `uo2cb lab` writes these lines, and users can write them by hand.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FaultLine {
    /// The description of a fault that was injected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// The description of a fault that was healed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healed: Option<String>,
    /// The structured description of the fault, if a lab injected it.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "if_known")]
    pub details: Option<Fault>,
    /// The names of the nodes that `details` gives by number. Labs up to version 0.4.0 omit them.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "if_known")]
    pub names: Option<FaultNames>,
    /// Set if the line records a violation instead of a fault.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "if_known")]
    pub broken: Option<Violation>,
    /// The fault's number in the schedule of a run, as `lab check --only-faults` accepts it. The number
    /// distinguishes identical faults that are active at the same time.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "if_known")]
    pub fault_number: Option<usize>,
    /// Set if the line marks the instant from which a check counts time. Such a line does not record a fault.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "if_known")]
    pub time_zero: Option<TimeZero>,
    /// The name of the lab.
    pub lab: Option<String>,
    /// When the event happened.
    pub time: Time,
}

/// The names of the nodes of a [`Fault`]. A node's name need not follow from its number.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FaultNames {
    /// The node that the fault affects.
    pub node: String,
    /// The node that requested the fencing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
}

/// The event from which a check counts time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TimeZero {
    /// The start of the run (stack check).
    Run,
    /// The injection of the fault (Pacemaker check).
    Fault,
}

/// Deserializes an optional value. A value of an unexpected type becomes `None` instead of an error, because
/// other programs may use the same key for something else.
fn if_known<'a, T: DeserializeOwned, D: Deserializer<'a>>(value: D) -> Result<Option<T>, D::Error> {
    Ok(from_value(Value::deserialize(value)?).ok())
}
