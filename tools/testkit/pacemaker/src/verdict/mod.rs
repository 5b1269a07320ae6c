//! Decides the result of a run from its history.
//!
//! A run fails if it has a violation. Without one, it passes only if the history proves that the services ran
//! before the fault, that the fault took effect, and that the cluster stabilized both during and after the fault.
//! Otherwise the run is inconclusive.

mod pass_conditions;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use uo2cb_core::Instant;
use uo2cb_sys::error::CommandError;

use super::message_lists::{MAX_LISTED, join_with_and};
use super::model::{ClusterModel, Role};
use super::replay::{DoubleMount, FenceMethod, Fencing, Injection, Replay, node_index};
use super::resource_agents::{Locking, is_address, writes_data};
use super::scenario::Scenario;
use super::stopped_resources::Exemption;
use crate::checker::{self, Checker, Fence};

/// A resource that starts this many times on each node after the fault was healed is flapping.
const FLAPPING_STARTS: usize = 3;

/// The kinds of violation, from the worst to the least severe.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Rule {
    /// A resource was active or promoted on too many nodes.
    SplitBrain,
    /// The cluster used a fence device that might switch off the wrong node.
    WrongNode,
    /// A node that used DLM, for example for a cluster file system, was lost and not fenced.
    UnfencedFileSystem,
    /// An isolated node fenced the majority.
    Minority,
    /// The nodes fenced each other.
    FencingRace,
    /// A fenced node rebooted and fenced another node.
    FencingLoop,
    /// A service was lost.
    NoFailover,
    /// A resource or a fence device did not start.
    NoStart,
    /// Resources kept restarting after the fault.
    Unstable,
}

impl Rule {
    /// The rule's name in JSON and JUnit output.
    pub fn name(self) -> &'static str {
        match self {
            Self::SplitBrain => "twice",
            Self::WrongNode => "wrong-node",
            Self::UnfencedFileSystem => "unfenced",
            Self::Minority => "minority",
            Self::FencingRace => "all-dead",
            Self::FencingLoop => "loop",
            Self::NoFailover => "nobody",
            Self::NoStart => "start",
            Self::Unstable => "rest",
        }
    }
}

/// A violation of a rule.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The rule.
    pub rule: Rule,
    /// The description for the user.
    pub text: String,
    /// The Unix time at which the violation became certain.
    pub time: Duration,
    /// How long a split brain lasted.
    pub duration: Option<Duration>,
    /// The roles involved.
    pub roles: Vec<Role>,
    /// The indices of the nodes involved.
    pub nodes: Vec<usize>,
    pub(crate) device: Option<usize>,
    /// The device of a file system that was mounted twice.
    pub(crate) disk: Option<String>,
}

/// The result of a run.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// The fault, unless the run ended before it.
    pub injection: Option<Injection>,
    /// All violations, the worst first.
    pub violations: Vec<Violation>,
    /// The reasons why the run is inconclusive. A run with any of these cannot pass, even without a
    /// violation.
    pub inconclusive_reasons: Vec<String>,
    /// What happened: the fence actions, and where the services went.
    pub event_summary: String,
    /// The longest time for which a service was unavailable before it failed over.
    pub downtime: Duration,
    /// The number of times that a node was fenced or reset itself.
    pub fences: usize,
    /// The nodes that were unavailable during the fault.
    pub(crate) down: BTreeSet<usize>,
}

impl Verdict {
    /// Whether the run has passed.
    pub fn passed(&self) -> bool {
        self.violations.is_empty() && self.inconclusive_reasons.is_empty()
    }
}

/// The function that finds exemptions for roles that did not fail over; see [`ClusterModel::exempt_lost`].
pub(crate) type ExemptLost<'a> =
    &'a dyn Fn(&BTreeSet<Role>, &BTreeSet<usize>, bool) -> Result<BTreeMap<Role, Exemption>, CommandError>;

impl ClusterModel {
    /// The roles that must run in the healthy cluster.
    fn required_roles(&self) -> impl Iterator<Item = Role> {
        self.all_roles().filter(|role| !self.exemptions.contains_key(role))
    }

    /// Returns the reasons why no run of this cluster can pass.
    pub(crate) fn untestable_reasons(&self) -> Vec<String> {
        let mut reasons = self.describe_exemptions(&self.exemptions, false, "did not run");
        let dependents = self.required_roles().filter_map(|role| {
            let part = self.resources[role.resource].missing_dependency.as_ref()?;
            Some((role, Exemption::Untestable(format!("it depends on {part}, which was left out"))))
        });
        reasons.extend(self.describe_exemptions(&dependents.collect(), false, "could not be tested"));
        reasons.extend(self.sbd.as_ref().and_then(|sbd| sbd.contradiction.clone()));
        reasons
    }

    /// Fails if no resource is expected to run in the lab, because a scenario would then test nothing.
    pub fn check_testable(&self) -> Result<(), CommandError> {
        if self.required_roles().any(|role| !role.promoted) {
            return Ok(());
        }
        let describe = |intended| self.describe_exemptions(&self.exemptions, intended, "would not run");
        let reasons = [false, true].map(describe).concat();
        Err(CommandError::new(format!("nothing can be tested: {}", reasons.join("; "))))
    }
}

impl Replay<'_> {
    /// Judges the run. This may run Pacemaker's scheduler, to find out whether a lost service was meant to stop.
    pub fn verdict(self) -> Verdict {
        let model = self.model;
        self.verdict_with(&|lost, down, others_survived| model.exempt_lost(lost, down, others_survived))
    }

    pub(crate) fn verdict_with(mut self, exempt_lost: ExemptLost<'_>) -> Verdict {
        let mut verdict = Verdict {
            injection: self.injection,
            downtime: self.downtime.unwrap_or_default(),
            fences: self.effective_fencings().count(),
            down: self.down_nodes(),
            ..Verdict::default()
        };

        verdict.violations.extend(self.missing_roles().into_iter().chain(self.device_violations()));
        verdict.violations.extend(self.unfenced_file_system().into_iter().chain(self.flapping()));
        self.judge_double_mounts(&mut verdict);
        let mut events = self.describe_fencings();
        events.extend(self.describe_moves());

        let model = self.model;
        let others_survived = self.has_surviving_service(&verdict.down);
        let checker = std::mem::replace(&mut self.checker, Checker::new(Vec::new(), 0));
        // A role is certain to be lost only if the cluster has noticed the fault and finished reacting to it.
        let is_certain = self.noticed && self.stabilized.during_fault == Some(true);
        let ended_stable = self.stabilized.after_fault == Some(true);
        for violation in checker.end(Instant::at(self.end), ended_stable) {
            let checker::Violation::Nobody { services, promoted, back } = violation else {
                verdict.violations.extend(self.convert(violation));
                continue;
            };
            let mut lost: BTreeSet<_> =
                services.into_iter().map(|resource| Role { resource, promoted }).collect();
            if !is_certain || lost.is_empty() {
                continue;
            }
            match exempt_lost(&lost, &verdict.down, others_survived) {
                Ok(mut exemptions) => {
                    // A resource that may stop must run again once all nodes are back.
                    if !back && self.absent.is_empty() && ended_stable {
                        exemptions.retain(|_, one| !matches!(one, Exemption::Intended(_)));
                    }
                    events.extend(model.describe_exemptions(&exemptions, true, "stopped"));
                    let untestable = model.describe_exemptions(&exemptions, false, "did not fail over");
                    verdict.inconclusive_reasons.extend(untestable);
                    lost.retain(|role| !exemptions.contains_key(role));
                }
                Err(error) => events.push(format!("the loss may be intended ({})", error.message)),
            }
            if !lost.is_empty() {
                verdict.violations.push(self.no_failover(lost.into_iter().collect(), back));
            }
        }

        verdict.violations.sort_by_key(|violation| violation.rule);
        verdict.inconclusive_reasons.extend(self.missing_evidence());
        verdict.inconclusive_reasons.extend(self.fencing_uncertainties());
        verdict.inconclusive_reasons.extend(self.parts_outside_the_lab());
        verdict.inconclusive_reasons.extend(model.untestable_reasons());
        verdict.event_summary = events.join("; ");
        verdict
    }

    fn violation(&self, rule: Rule, text: String) -> Violation {
        let time = self.at_heal.as_ref().map_or(self.end, |(_, time)| *time);
        Violation {
            rule,
            text,
            time,
            duration: None,
            roles: Vec::new(),
            nodes: Vec::new(),
            device: None,
            disk: None,
        }
    }

    /// The actions that powered off a node, reset it, or cut it off from the shared disks. One fencing can
    /// yield several actions, for example if the node has two power supplies.
    fn effective_fencings(&self) -> impl Iterator<Item = &Fencing> {
        self.fencings.iter().filter(|fencing| fencing.is_effective())
    }

    /// The nodes that count as down. These are the fenced nodes and the target of the injected fault. A
    /// target that has carried out a fencing counts only if it was fenced too.
    fn down_nodes(&self) -> BTreeSet<usize> {
        let fenced = self.effective_fencings().map(|fencing| fencing.target);
        let has_won = |target: &usize| self.effective_fencings().any(|fencing| fencing.by == *target);
        fenced.chain(self.injection.map(|fault| fault.target).filter(|target| !has_won(target))).collect()
    }

    /// Whether a failover service ran on a node that is not in `down`. It does not matter whether the service
    /// ran there before the fault or moved there later. Clone instances count only if they are promoted.
    fn has_surviving_service(&self, down: &BTreeSet<usize>) -> bool {
        let before =
            self.before_fault.iter().flat_map(|(role, nodes)| nodes.iter().map(move |node| (role, node)));
        let started =
            self.takeovers.iter().flat_map(|(role, nodes)| nodes.iter().map(move |node| (role, node)));
        before.chain(started).any(|(role, node)| self.model.is_exclusive(*role) && !down.contains(node))
    }

    /// Finds the roles that should run in the healthy cluster, but did not.
    fn missing_roles(&self) -> Option<Violation> {
        let (running, when, time) = match self.injection {
            Some(Injection { scenario: Scenario::PartitionedStart, .. })
                if self.stabilized.after_fault == Some(true) =>
            {
                (self.roles(), "after the partition was healed", self.end)
            }
            Some(fault) if self.stabilized.before_fault == Some(true) => {
                (self.before_fault.clone(), "in the healthy cluster", fault.time)
            }
            None if self.stabilized.before_fault == Some(true) => {
                (self.roles(), "in the healthy cluster", self.end)
            }
            _ => return None,
        };

        let roles: Vec<_> = self.model.required_roles().filter(|role| !running.contains_key(role)).collect();
        let what = self.model.describe_roles(&roles, ["did not start", "had no promoted instance"]);
        let violation = self.violation(Rule::NoStart, format!("{what} {when}"));
        (!roles.is_empty()).then_some(Violation { roles, time, ..violation })
    }

    fn device_violations(&self) -> Vec<Violation> {
        let model = self.model;
        let rejected = self.rejected_devices.iter().map(|index| {
            let device = &model.devices[*index].name;
            let text = format!("the agent of {device} rejected its parameters, so the device cannot fence");
            Violation { device: Some(*index), ..self.violation(Rule::NoStart, text) }
        });

        let confused = self.effective_fencings().find_map(|fencing| {
            let FenceMethod::Device(index, _) = fencing.method else { return None };
            let others = &model.devices[index].targets.get(&fencing.target)?.confused_with;
            let action = model.describe_fencing(fencing);
            let names = model.node_list(others, " or ");
            let text = format!("{action}, which may switch off {names} instead");
            let violation = Violation {
                time: fencing.time,
                nodes: vec![fencing.target],
                device: Some(index),
                ..self.violation(Rule::WrongNode, text)
            };
            (!others.is_empty()).then_some(violation)
        });
        rejected.chain(confused).collect()
    }

    /// Detects a lost node that used DLM and was not fenced. DLM blocks until the node has been fenced.
    fn unfenced_file_system(&self) -> Option<Violation> {
        if !self.noticed {
            return None;
        }
        let Injection { scenario, target, .. } = self.injection?;
        let mounted = match scenario {
            Scenario::StopFailure => return None,
            Scenario::PartitionedStart => &self.at_heal.as_ref()?.0,
            _ => &self.before_fault,
        };

        // A device may report success without switching anything off. Recovery then begins while the node is
        // still writing.
        let is_faked = scenario != Scenario::NodeCrash && !self.has_fenced();
        let is_unfenced = !self.model.options.fencing_enabled
            || self.stabilized.during_fault == Some(true) && (self.unclean.contains(&target) || is_faked);
        if !is_unfenced {
            return None;
        }

        let model = self.model;
        let needs_fencing = |role: &Role| match model.resources[role.resource].locking {
            Some(Locking::DlmUser) => true,
            // In a cluster without fencing, an otherwise unused DLM does no harm.
            Some(Locking::DlmDaemon) => model.options.fencing_enabled,
            Some(Locking::Ocfs2) => {
                model.has_locking(Locking::DlmDaemon) && !model.has_locking(Locking::O2cb)
            }
            Some(Locking::O2cb) | None => false,
        };
        let is_shared = |(role, nodes): &(&Role, &BTreeSet<usize>)| {
            needs_fencing(role) && nodes.contains(&target) && nodes.len() > 1
        };
        let roles: Vec<_> = mounted.iter().filter(is_shared).map(|(role, _)| *role).collect();
        if roles.is_empty() {
            return None;
        }

        let text = format!(
            "{} ran {} and was not fenced, so DLM hangs or the shared data is corrupted",
            self.model.nodes()[target],
            self.model.role_list(&roles)
        );
        let violation = self.violation(Rule::UnfencedFileSystem, text);
        Some(Violation { roles, nodes: vec![target], ..violation })
    }

    /// A double mount is a violation if the device's name means the same disk on both nodes. That is certain
    /// if the name contains a unique ID, or if a resource that mounts it can move between nodes.
    fn judge_double_mounts(&self, verdict: &mut Verdict) {
        let model = self.model;
        for DoubleMount { time, disk, mounts } in &self.double_mounts {
            let nodes = mounts.map(|(_, node)| node);
            let text = format!("{disk} was mounted on {}", model.node_list(&nodes.into(), " and "));
            let is_unique = disk.starts_with("/dev/disk/by-uuid/") || disk.starts_with("/dev/disk/by-id/");
            if !is_unique && !mounts.iter().any(|(resource, _)| model.resources[*resource].can_move) {
                verdict
                    .inconclusive_reasons
                    .push(format!("{text}, which corrupts it unless each has its own disk"));
                continue;
            }

            verdict.violations.push(Violation {
                time: *time,
                roles: mounts.map(|(resource, _)| Role { resource, promoted: false }).into(),
                nodes: nodes.into(),
                disk: Some((*disk).to_owned()),
                ..self.violation(Rule::SplitBrain, format!("{text} (risk of data corruption)"))
            });
        }
    }

    /// Detects resources that keep restarting after the fault was healed. A slow cluster can also fail to
    /// stabilize within the time limit, so the number of starts is checked too.
    fn flapping(&self) -> Option<Violation> {
        if self.stabilized.after_fault != Some(false) {
            return None;
        }

        let limit = FLAPPING_STARTS * self.model.nodes().len();
        let flapping = self.restarts.iter().filter(|(_, starts)| **starts >= limit);
        let roles: Vec<_> =
            flapping.map(|(resource, _)| Role { resource: *resource, promoted: false }).collect();
        let text = format!("{} kept restarting after the fault was healed", self.model.role_list(&roles));
        let violation = self.violation(Rule::Unstable, text);
        (!roles.is_empty()).then_some(Violation { roles, time: self.end, ..violation })
    }

    fn no_failover(&self, roles: Vec<Role>, recovered: bool) -> Violation {
        let what = self.model.describe_roles(&roles, ["did not run on any node", "had no promoted instance"]);
        let text = match self.injection.and_then(|fault| fault.resource) {
            Some(failed) if roles.iter().any(|role| role.resource == failed) && self.takeovers.is_empty() => {
                format!("{} failed and was not recovered on any node", self.model.role_list(&roles))
            }
            _ if recovered => {
                format!("{what} until {} returned", self.model.node_list(&self.down_nodes(), " and "))
            }
            _ => format!("{what}, even after the fault was healed"),
        };
        let nodes = self.injection.iter().map(|fault| fault.target).collect();
        Violation { roles, nodes, ..self.violation(Rule::NoFailover, text) }
    }

    fn convert(&self, violation: checker::Violation) -> Option<Violation> {
        let model = self.model;
        let time = violation.at().map_or(self.end, Instant::since_start);
        let name = |node| &model.nodes()[node_index(node)];
        let fence = |one: &Fence| {
            if one.by == one.of {
                format!("{} reset itself", name(one.of))
            } else {
                format!("{} fenced {}", name(one.by), name(one.of))
            }
        };
        let list = |fences: &[Fence]| join_with_and(fences.iter().take(MAX_LISTED + 1).map(fence));
        let with_fences = |rule, text, fences: &[Fence]| Violation {
            time,
            nodes: fences.iter().map(|fence| node_index(fence.of)).collect(),
            ..self.violation(rule, text)
        };

        Some(match violation {
            checker::Violation::Twice { services, promoted, on, time: duration, .. } => {
                let roles: Vec<_> =
                    services.into_iter().map(|resource| Role { resource, promoted }).collect();
                let names = model.role_list(&roles);
                let nodes: BTreeSet<_> = on.iter().map(node_index).collect();
                let text = format!(
                    "{names} {} {} on {} for {:.1} s{}",
                    if model.role_names(&roles).len() > 1 { "were" } else { "was" },
                    if promoted { "promoted" } else { "active" },
                    model.node_list(&nodes, " and "),
                    duration.as_secs_f64(),
                    consequence(&roles, model)
                );
                Violation {
                    time,
                    duration: Some(duration),
                    roles,
                    nodes: nodes.into_iter().collect(),
                    ..self.violation(Rule::SplitBrain, text)
                }
            }
            checker::Violation::AllDead(fences) if fences.iter().all(|fence| fence.by == fence.of) => {
                let roles: Vec<_> = self.before_fault.keys().copied().filter(|role| !role.promoted).collect();
                let text =
                    format!("{}, so {} did not run on any node", list(&fences), model.role_list(&roles));
                Violation { roles, ..with_fences(Rule::NoFailover, text, &fences) }
            }
            checker::Violation::AllDead(fences) => {
                with_fences(Rule::FencingRace, format!("{}, leaving all nodes down", list(&fences)), &fences)
            }
            checker::Violation::Loop(fences) => {
                let (last, earlier) = fences.split_last()?;
                let text = format!("{}; after its reboot, {}", list(earlier), fence(last));
                with_fences(Rule::FencingLoop, text, &fences)
            }
            checker::Violation::Minority { by, of } => {
                let targets = model.node_list(&of.iter().map(node_index).collect(), " and ");
                let text = format!("{} fenced {targets} while it was isolated", name(by));
                let first = self.fencings.iter().find(|fencing| fencing.by == node_index(by));
                let time = first.map_or(time, |fencing| fencing.time);
                Violation { time, nodes: vec![node_index(by)], ..self.violation(Rule::Minority, text) }
            }
            // `missing_roles`, `no_failover` and `flapping` report these.
            checker::Violation::Start(_) | checker::Violation::Nobody { .. } | checker::Violation::Rest => {
                return None;
            }
        })
    }
}

/// Describes the consequence of these roles running on too many nodes.
fn consequence(roles: &[Role], model: &ClusterModel) -> &'static str {
    let mut agents = roles.iter().map(|role| &*model.resources[role.resource].agent);
    let is_promoted = roles.iter().any(|role| role.promoted);
    if is_promoted && agents.clone().any(|agent| agent.contains("drbd")) {
        " (the replicas diverge unless DRBD's own fencing prevents it)"
    } else if is_promoted {
        " (the replicas diverge)"
    } else if agents.clone().any(writes_data) {
        " (risk of data corruption)"
    } else if agents.all(is_address) {
        " (duplicate IP address)"
    } else {
        ""
    }
}

#[cfg(test)]
mod tests;
