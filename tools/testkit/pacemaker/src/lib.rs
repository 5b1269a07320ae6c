//! Prepares a Pacemaker cluster's CIB and corosync.conf for a lab, and judges what happened there.
//!
//! This crate is internal to uo2cb and unstable: any release may change it. Programs use the `uo2cb` crate.
//!
//! This crate is the model behind `uo2cb lab check-pacemaker`. It runs Pacemaker's tools on copies of the CIB, but
//! starts no cluster. `uo2cb-check` runs the labs.
//!
//! 1. [`ClusterFiles`] reads the user's configuration.
//! 2. [`ClusterModel`] asks Pacemaker what the CIB means, and derives the lab's configuration and the behavior of
//!    the mock agents. The crate itself evaluates no rule and no attribute set.
//! 3. While a [`Scenario`] runs, all events are appended to one [`History`].
//! 4. A [`Replay`] of the history yields the [`Verdict`].
//! 5. [`ClusterModel::diagnose`] finds the setting that explains a [`Violation`], and may suggest a [`Fix`].
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod checker;
mod cib_query;
mod corosync_conf;
mod diagnosis;
mod fence_agents;
mod fence_devices;
mod fencing_race;
#[cfg(test)]
mod fixtures;
mod input;
mod lab_cib;
mod lab_corosync;
mod message_lists;
mod mock_config;
mod model;
mod normalized_cib;
mod replay;
mod report_text;
mod resource_agents;
mod run_history;
mod sbd;
mod scenario;
mod scheduler;
mod secrets;
pub mod status_parser;
mod stopped_resources;
mod tools;
mod verdict;
mod xml_edit;

pub use diagnosis::{Diagnosis, Fix};
pub use fencing_race::{DelaySample, FencingRace};
pub use input::{CIB_PATH, COROSYNC_CONF_PATH, ClusterFiles};
pub use lab_cib::Formation;
pub use lab_corosync::LabCorosyncConf;
pub use message_lists::join_with_and;
pub use model::{ClusterModel, Resource, Role};
pub use replay::{Injection, Replay};
pub use run_history::{Entry, Event, FenceStep, History};
pub use sbd::Sbd;
pub use scenario::Scenario;
pub use tools::{Tools, clear_cib_env};
pub use verdict::{Rule, Verdict, Violation};
