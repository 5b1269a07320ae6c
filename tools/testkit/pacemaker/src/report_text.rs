//! Describes a cluster, its scenarios and their events, with the user's node and resource names.

use std::collections::{BTreeMap, BTreeSet};

use super::fence_agents::FenceKind;
use super::fence_devices::FenceDevice;
use super::message_lists::{abbreviate, join_with};
use super::model::{ClusterModel, Role};
use super::replay::{FenceMethod, Fencing, Replay};
use super::run_history::{Entry, Event, FenceStep};
use super::scenario::Scenario;
use super::stopped_resources::Exemption;

const MAX_FENCINGS: usize = 4;
/// The end of every report.
const NEVER_TESTED: [&str; 3] = [
    "even splits, and any other partition than one isolated node",
    "dependencies between resources, such as a missing order or colocation constraint",
    "the real fence devices, resource agents and disks",
];

impl ClusterModel {
    /// Describes the cluster in one line, such as `ost, west: store (4 resources), 2 fence devices`.
    pub fn header(&self) -> String {
        let count = |number, noun| format!("{number} {noun}{}", if number == 1 { "" } else { "s" });
        let devices = match self.devices.len() {
            0 if self.has_watchdog_fencing() => "watchdog fencing (diskless SBD)".to_owned(),
            0 => "no fence device".to_owned(),
            devices => count(devices, "fence device"),
        };
        let names = self.role_list(&self.all_roles().collect::<Vec<_>>());
        let resources = count(self.resources.len(), "resource");
        format!("{}: {names} ({resources}), {devices}", self.nodes().join(", "))
    }

    /// Returns the title of a scenario. `failed_resource` is the index of the resource that fails to stop.
    pub fn scenario_title(
        &self,
        scenario: Scenario,
        target: usize,
        failed_resource: Option<usize>,
    ) -> String {
        let node = &self.nodes()[target];
        match scenario {
            Scenario::NodeCrash => format!("node crash on {node}"),
            Scenario::Partition => format!("network partition ({node} isolated)"),
            Scenario::NodeHang => format!("node hang on {node}"),
            Scenario::CorosyncCrash => format!("Corosync crash on {node}"),
            Scenario::PartitionedStart => format!("start during a partition ({node} isolated)"),
            Scenario::StopFailure => {
                let resource = failed_resource.map_or("a resource", |index| &self.resources[index].name);
                format!("stop failure of {resource} on {node}")
            }
        }
    }

    /// Lists the risks that no scenario shows.
    pub fn warnings(&self) -> Vec<String> {
        let has_devices = self.relies_on_devices() && !self.devices.is_empty();
        let nodes = |applies: &dyn Fn(usize) -> bool| {
            let all: BTreeSet<_> =
                (0..self.nodes().len()).filter(|node| has_devices && applies(*node)).collect();
            (!all.is_empty()).then(|| self.node_list(&all, " or "))
        };
        let unfenceable = nodes(&|node| self.devices_for(node).is_empty()).map(|names| {
            format!("no fence device can fence {names}, so resources cannot fail over from there")
        });
        let bmc_only = nodes(&|node| self.has_only_bmc(node)).map(|names| {
            format!("if {names} loses power, so does its BMC, and without a second fencing level nothing fails over")
        });

        let is_confusable =
            |device: &&FenceDevice| device.targets.values().any(|target| !target.confused_with.is_empty());
        let confusable = self.devices.iter().filter(is_confusable);
        let confusable =
            confusable.map(|device| format!("{} may switch off another node than its target", device.name));

        let unmonitored: Vec<_> =
            self.all_roles().filter(|role| self.resources[role.resource].is_unmonitored).collect();
        let unmonitored = (!unmonitored.is_empty()).then(|| {
            format!(
                "no monitor would make the cluster recover {} after a failure",
                self.role_list(&unmonitored)
            )
        });

        let fencing = confusable.chain(unfenceable).chain(bmc_only);
        self.ignored_settings.iter().cloned().chain(fencing).chain(unmonitored).collect()
    }

    /// Lists the parts of the cluster that were simulated or not exercised.
    pub fn untested(&self) -> Vec<String> {
        let devices = self.devices.iter().filter_map(|device| {
            let name = &device.name;
            let has_names = ["pcmk_host_list", "pcmk_host_map", "plug", "port"]
                .iter()
                .any(|key| !device.parameter(0, key).is_empty());
            Some(match device.kind() {
                FenceKind::Kdump => format!("kdump fencing ({name} was simulated as failing)"),
                FenceKind::Manual => format!("manual fencing ({name} was simulated as failing)"),
                FenceKind::Ping => format!(
                    "the ping targets of {name} (only an isolated node was assumed not to reach them)"
                ),
                FenceKind::SbdDisk => {
                    format!("SBD disks and their timeouts ({name} reset its target after 2 s)")
                }
                FenceKind::Fabric | FenceKind::Reservation => {
                    format!("a reboot after storage fencing ({name} left its target running)")
                }
                FenceKind::Ports if !has_names && !device.agent.is_plugin() => {
                    format!("whether {name} knows the nodes by their cluster names (it has no pcmk_host_map)")
                }
                _ => return None,
            })
        });

        let sbd = self.sbd.iter().map(|sbd| {
            format!("sbd's own settings (the watchdog timeout was assumed to be {} s)", sbd.timeout.as_secs())
        });
        let stopped = self.exemption_sentences(&self.exemptions, true, "", ", which never started because");
        let always = NEVER_TESTED.map(String::from);
        self.notes.iter().cloned().chain(devices).chain(sbd).chain(stopped).chain(always).collect()
    }

    /// Lists the names of the nodes, with `conjunction` before the last one.
    pub(crate) fn node_list(&self, nodes: &BTreeSet<usize>, conjunction: &str) -> String {
        join_with(nodes.iter().map(|node| &self.nodes()[*node]), conjunction)
    }

    /// Lists the resources of these roles. A group's name replaces its members if all of them are in the list, and
    /// long lists are abbreviated.
    pub(crate) fn role_list(&self, roles: &[Role]) -> String {
        abbreviate(self.role_names(roles))
    }

    /// The items of [`role_list`](Self::role_list), before the list is abbreviated.
    pub(crate) fn role_names(&self, roles: &[Role]) -> Vec<String> {
        let listed: BTreeSet<_> = roles.iter().map(|role| role.resource).collect();
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (index, resource) in self.resources.iter().enumerate() {
            if let Some(group) = &resource.group {
                groups.entry(group).or_default().push(index);
            }
        }
        groups.retain(|_, members| members.len() > 1 && members.iter().all(|member| listed.contains(member)));

        let name = |index: &usize| {
            let resource = &self.resources[*index];
            let whole_group = resource.group.as_ref().filter(|group| groups.contains_key(group));
            whole_group.unwrap_or(&resource.name).clone()
        };
        let mut names: Vec<_> = listed.iter().map(name).collect();
        names.dedup();
        names
    }

    /// Builds a sentence such as `web may not run, and db may not be promoted`. The started roles get the
    /// text `predicates[0]`, and the promoted roles get `predicates[1]`. A resource with both roles is listed
    /// only as started.
    pub(crate) fn describe_roles(&self, roles: &[Role], predicates: [&str; 2]) -> String {
        let (started, mut promoted): (Vec<Role>, Vec<Role>) = roles.iter().partition(|role| !role.promoted);
        promoted.retain(|role| !started.contains(&Role { promoted: false, ..*role }));
        let parts = [started, promoted].into_iter().zip(predicates).filter(|(roles, _)| !roles.is_empty());
        let clauses = parts.map(|(roles, predicate)| format!("{} {predicate}", self.role_list(&roles)));
        clauses.collect::<Vec<_>>().join(", and ")
    }

    /// Explains why roles do not run, in one sentence per reason. If `intended` is true, covers the roles
    /// that are stopped on purpose. If it is false, covers the others.
    pub(crate) fn describe_exemptions(
        &self,
        exemptions: &BTreeMap<Role, Exemption>,
        intended: bool,
        predicate: &str,
    ) -> Vec<String> {
        self.exemption_sentences(exemptions, intended, predicate, " because")
    }

    /// Like [`describe_exemptions`](Self::describe_exemptions), but `because` introduces each reason.
    fn exemption_sentences(
        &self,
        exemptions: &BTreeMap<Role, Exemption>,
        intended: bool,
        predicate: &str,
        because: &str,
    ) -> Vec<String> {
        let mut by_exemption = BTreeMap::<_, Vec<_>>::new();
        for (role, exemption) in exemptions {
            if matches!(exemption, Exemption::Intended(_)) == intended {
                by_exemption.entry(exemption).or_default().push(*role);
            }
        }

        let promoted = format!("in the promoted role {predicate}");
        let sentence = |(exemption, roles): (&Exemption, Vec<Role>)| {
            let what = self.describe_roles(&roles, [predicate, &promoted]);
            let what = what.trim_end();
            match exemption {
                Exemption::Intended(reason) | Exemption::Untestable(reason) => {
                    format!("{what}{because} {reason}")
                }
                Exemption::Unconfirmed(reason) => {
                    format!("{what}{because} {reason}; {}", self.may_stop_hint(&roles))
                }
            }
        };
        by_exemption.into_iter().map(sentence).collect()
    }

    /// Names the option that allows these roles to stop.
    pub(crate) fn may_stop_hint(&self, roles: &[Role]) -> String {
        let mut ids: Vec<_> = roles.iter().map(|role| &*self.resources[role.resource].name).collect();
        ids.dedup();
        format!("if that is intended, pass --may-stop {}", ids.join(","))
    }

    pub(crate) fn describe_fencing(&self, fencing: &Fencing) -> String {
        let [by, target] = [fencing.by, fencing.target].map(|node| &self.nodes()[node]);
        let (device, step) = match fencing.method {
            FenceMethod::Watchdog => return format!("{target} was reset by its watchdog"),
            FenceMethod::Panic => return format!("Pacemaker reset {target}"),
            FenceMethod::Device(device, step) => (&self.devices[device].name, step),
        };
        match step {
            FenceStep::Switching => format!("{by} fenced {target} with {device}"),
            FenceStep::StorageFenced => format!("{by} cut {target} off from storage with {device}"),
            FenceStep::Failed => format!("{by} failed to fence {target} with {device}"),
            FenceStep::Done | FenceStep::Unfenced => {
                format!("{device} told {by} that it had fenced {target}, but switched nothing")
            }
        }
    }

    /// Describes an entry of the history for the progress display, if it is of interest.
    pub fn describe_entry(&self, entry: &Entry) -> Option<String> {
        let node = &self.nodes()[entry.node];
        let resource = |index: usize, what| format!("{} {what} on {node}", self.resources[index].name);
        Some(match entry.event {
            Event::Boots => format!("{node} boots"),
            Event::Off(None) => format!("{node} crashes"),
            Event::Off(Some(_)) => format!("{node} is fenced"),
            Event::Paused => format!("{node} is paused"),
            Event::Started(instance) => resource(instance.service, "is started"),
            Event::Stopped(instance) => resource(instance.service, "is stopped"),
            Event::Promoted(instance) => resource(instance.service, "is promoted"),
            Event::Demoted(instance) => resource(instance.service, "is demoted"),
            Event::Fault(..) => "fault injected".into(),
            Event::Healed => "fault healed, waiting for the cluster to stabilize".into(),
            _ => return None,
        })
    }
}

impl Replay<'_> {
    /// Describes which node fenced which, and with which device.
    pub(crate) fn describe_fencings(&self) -> Vec<String> {
        let model = self.model;
        let mut parts = Vec::new();
        let is_relevant = |fencing: &&Fencing| match fencing.method {
            FenceMethod::Device(device, FenceStep::Done) => {
                !model.devices[device].can_fence() && !self.has_fenced()
            }
            _ => true,
        };
        let has_crashed = |node| {
            self.injection.is_some_and(|fault| fault.scenario == Scenario::NodeCrash && fault.target == node)
        };

        for fencing in self.fencings.iter().filter(is_relevant) {
            let mut text = model.describe_fencing(fencing);
            if fencing.fences_storage_of(fencing.target) && !has_crashed(fencing.target) {
                text += &format!(", and {} kept running", model.nodes()[fencing.target]);
            }
            if !parts.contains(&text) && parts.len() < MAX_FENCINGS {
                parts.push(text);
            }
        }

        if !self.unclean.is_empty() {
            parts.push(format!("{} stayed unclean", model.node_list(&self.unclean, " and ")));
        } else if parts.is_empty() {
            let Some(fault) = self.injection else { return parts };
            let is_assumed = fault.scenario == Scenario::NodeCrash
                && model.options.fencing_enabled
                && model.has_watchdog_fencing();
            parts.push(if is_assumed {
                format!("the cluster waited for the watchdog of {}", model.nodes()[fault.target])
            } else {
                "no node was fenced".into()
            });
        }
        parts
    }

    /// Describes where the services went while the fault lasted.
    pub(crate) fn describe_moves(&self) -> Vec<String> {
        let Some((fault, (at_heal, _))) = self.injection.zip(self.at_heal.as_ref()) else {
            return Vec::new();
        };

        let model = self.model;
        let mut moves = BTreeMap::<String, Vec<Role>>::new();
        let roles: BTreeSet<_> = self.before_fault.keys().chain(self.takeovers.keys()).collect();
        for role in roles {
            let [before, after] =
                [&self.before_fault, at_heal].map(|roles| roles.get(role).cloned().unwrap_or_default());
            let taken: BTreeSet<_> = self.takeovers.get(role).into_iter().flatten().copied().collect();
            let list = |nodes: &BTreeSet<usize>| model.node_list(nodes, " and ");
            let text = match &taken - &before {
                new if before.is_empty() => format!("started on {}", list(&new)),
                new if !new.is_empty() && after.is_disjoint(&new) && !after.is_empty() => {
                    format!("moved to {} and back", list(&new))
                }
                new if !new.is_empty() => format!("moved to {}", list(&new)),
                _ if !model.is_exclusive(*role) && before.len() > 1 => continue,
                _ if !taken.is_empty() => format!("restarted on {}", list(&taken)),
                _ if after.contains(&fault.target)
                    && fault.resource.is_none()
                    && !self.absent.contains(&fault.target) =>
                {
                    format!("stayed on {}", list(&after))
                }
                _ => continue,
            };
            moves.entry(text).or_default().push(*role);
        }

        let sentence = |(text, roles): (String, Vec<Role>)| {
            model.describe_roles(&roles, [&text, &format!("in the promoted role {text}")])
        };
        let mut sentences: Vec<_> = moves.into_iter().map(sentence).collect();
        if sentences.is_empty() && fault.scenario == Scenario::PartitionedStart {
            sentences.push("nothing started until the partition was healed".into());
        } else if sentences.is_empty() {
            let elsewhere = |(role, nodes): (&Role, &BTreeSet<usize>)| {
                nodes.iter().any(|node| *node != fault.target).then_some(*role)
            };
            let kept: Vec<_> = at_heal.iter().filter_map(elsewhere).collect();
            if !kept.is_empty() {
                sentences.push(format!("{} kept running", model.role_list(&kept)));
            }
        }
        sentences
    }
}
