//! The user's cluster as Pacemaker sees it, and its configuration prepared for a lab.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use roxmltree::Node;
use uo2cb_sys::error::CommandError;

use super::cib_query::{
    Cib, Setting, children, collective_parents, has_rule, id, is_true, parse_seconds, parse_version,
    referable_ids,
};
use super::fence_agents::{FenceAgent, FenceKind};
use super::fence_devices::{self, FenceDevice};
use super::fencing_race::FencingRace;
use super::input::ClusterFiles;
use super::lab_cib::{self, Formation, lab_provider};
use super::lab_corosync::LabCorosyncConf;
use super::normalized_cib::NormalizedCib;
use super::resource_agents::{Locking, Refusal, ResourceAgent};
use super::sbd::{Sbd, SbdMode};
use super::scenario::Scenario;
use super::scheduler::{ClusterOptions, Parameters, Placement, Scheduler};
use super::secrets::References;
use super::stopped_resources::Exemption;
use super::tools::Tools;
use crate::checker::Service;

/// The promotion score of a node for which the status section records none.
pub(crate) const PROMOTION_SCORE: &str = "10";
/// The settings whose values are durations that delay the cluster's actions.
const DELAY_SETTINGS: [&str; 7] = [
    "transition-delay",
    "crmd-transition-delay",
    "priority-fencing-delay",
    "stonith-watchdog-timeout",
    "pcmk_delay_base",
    "delay",
    "start-delay",
];
const MAX_TOTAL_DELAY_SECS: f64 = 3_600.0;

/// A resource in the started or the promoted role.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Role {
    /// The index in [`ClusterModel::resources`].
    pub resource: usize,
    /// Whether this is the promoted role.
    pub promoted: bool,
}

/// The nodes on which each role runs.
pub(crate) type Roles = BTreeMap<Role, BTreeSet<usize>>;

/// A primitive resource that is not a fence device.
#[derive(Clone, Debug, Default)]
pub struct Resource {
    /// The ID of the primitive.
    pub name: String,
    /// The OCF provider and the type of the resource's agent in the lab.
    pub(crate) provider: String,
    pub(crate) agent: String,
    pub(crate) group: Option<String>,
    /// The number of nodes on which one instance may be active.
    pub(crate) max_active: usize,
    pub(crate) max_promoted: usize,
    pub(crate) is_promotable: bool,
    pub(crate) locking: Option<Locking>,
    /// Whether some instance lacks a recurring monitor whose failure leads to a recovery.
    pub(crate) is_unmonitored: bool,
    pub(crate) needs_shared_disk: bool,
    /// The device that the resource mounts on each node, if only one node may mount it.
    pub(crate) exclusive_disks: BTreeMap<usize, String>,
    /// Whether the resource has one instance, which may run on several nodes.
    pub(crate) can_move: bool,
    /// The nodes on which the real agent would refuse to start the resource.
    pub(crate) refusals: BTreeMap<usize, Refusal>,
    /// The effective `requires`, if it lets the resource start without waiting for fencing.
    pub(crate) weak_requires: Option<String>,
    /// The effective `on-fail` of the stop operation, if it is not `fence`.
    pub(crate) stop_on_fail: Option<String>,
    /// Whether the user has stated that the resource may stop during a fault.
    pub(crate) may_stop: bool,
    /// The bundle or remote node that the resource depends on, if any.
    pub(crate) missing_dependency: Option<String>,
}

impl Resource {
    /// Ranks the resource by the harm that a failed stop can do. The rank is higher if Pacemaker would ignore
    /// the failure, block the resource, or recover it without fencing. It is lower for a clone, which still
    /// runs on other nodes.
    pub fn stop_failure_risk(&self) -> impl Ord {
        let is_ignored = self.stop_on_fail.as_ref().is_some_and(|value| value.eq_ignore_ascii_case("ignore"));
        let has_on_fail = self.stop_on_fail.is_some();
        let is_exclusive = self.max_active == 1;
        let skips_fencing = has_on_fail || self.weak_requires.is_some();
        (skips_fencing && (is_exclusive || self.is_promotable), is_ignored, has_on_fail, is_exclusive)
    }

    pub(crate) fn limits(&self) -> Service {
        // With `expected: false`, the checker does not report a service that never ran. The verdict finds
        // missing roles itself, including promoted ones.
        Service { most: self.max_active, promoted: self.max_promoted, expected: false }
    }
}

/// The user's cluster as Pacemaker sees it, with its configuration prepared for a lab.
#[derive(Clone, Debug, Default)]
pub struct ClusterModel {
    pub(crate) files: ClusterFiles,
    pub(crate) scheduler: Scheduler,
    pub(crate) options: ClusterOptions,
    /// The lab's CIB, without the values that may be secret.
    pub cib: String,
    /// The lab's CIB for the time until all nodes have joined.
    pub formation: Formation,
    /// All primitives except fence devices. A resource is identified by its index here.
    pub resources: Vec<Resource>,
    /// The fence devices. A device is identified by its index here.
    pub(crate) devices: Vec<FenceDevice>,
    /// The nodes on which Pacemaker runs each role while the cluster is healthy.
    pub(crate) placement: Roles,
    /// The roles that need not run in the healthy cluster. All others must run.
    pub(crate) exemptions: BTreeMap<Role, Exemption>,
    pub(crate) has_remote_nodes: bool,
    /// The possible fencing race, if the cluster has two nodes that would fence each other.
    pub race: Option<FencingRace>,
    /// The sbd daemons, if the nodes run them.
    pub sbd: Option<Sbd>,
    /// Descriptions of the features that the lab omits or only simulates.
    pub(crate) notes: Vec<String>,
    /// Descriptions of settings that have no effect in the real cluster.
    pub(crate) ignored_settings: Vec<String>,
    /// The longest time that a healthy cluster may wait because of its configured delays.
    pub configured_delay: Duration,
    /// The total of the `transition-delay` settings. Pacemaker may be idle for this long although it has work
    /// to do.
    pub transition_delay: Duration,
}

impl ClusterModel {
    /// Builds the model by querying `tools`, the Pacemaker installation that the lab will run. Fails if that
    /// Pacemaker rejects the CIB.
    pub fn new(files: &ClusterFiles, tools: &Tools) -> Result<Self, CommandError> {
        let original = files.parse()?;
        let mut notes = Vec::new();
        let network = LabCorosyncConf::new(files, &original, &mut notes)?;
        let normalized = NormalizedCib::new(files, &original, &network, tools);
        let invalid = |error| CommandError::at(&files.cib_path, format!("invalid XML: {error}"));
        let cib = Cib::parse(&normalized.text).map_err(invalid)?;

        check_agents(files, &cib)?;
        tools.check_installed(network.quorum_device)?;
        // Validate a copy without secrets first, because Pacemaker's error messages may quote the CIB.
        tools.upgrade(&lab_cib::rewrite(&normalized.text, &cib, &[]), &files.cib_path)?;
        notes.extend(normalized.notes.iter().cloned().chain(version_note(&original, tools)?));

        let attributes = status_attributes(&original, &network);
        let tickets = granted_tickets(&original);
        let scheduler =
            Scheduler { tools: tools.clone(), network, attributes, tickets, ..Scheduler::default() };
        let mut model = Self {
            files: files.clone(),
            options: scheduler.options(&normalized.text)?,
            scheduler,
            has_remote_nodes: normalized.has_remote_nodes,
            notes,
            ignored_settings: normalized.warnings.clone(),
            configured_delay: total_delay(&cib, &DELAY_SETTINGS),
            transition_delay: total_delay(&cib, &DELAY_SETTINGS[..2]),
            ..Self::default()
        };

        model.add_primitives(&normalized, &cib)?;
        model.add_promotion_scores(&original);
        model.add_fencing_exceptions(&normalized.text, &cib)?;
        model.add_placement(&original)?;
        model.sbd = Sbd::new(files, &original, model.network(), &model.devices);
        if model.can_race() {
            model.race = FencingRace::new(&model.devices);
        }

        let text = lab_cib::rewrite(&normalized.text, &cib, &model.devices);
        model.cib = tools.upgrade(&text, &files.cib_path)?;
        model.formation = Formation::new(&model.cib, &Cib::parse(&model.cib).map_err(invalid)?);
        Ok(model)
    }

    fn add_primitives(&mut self, normalized: &NormalizedCib, cib: &Cib<'_>) -> Result<(), CommandError> {
        let mut all = self.scheduler.parameters(&normalized.text, cib)?;
        for primitive in cib.elements("primitive") {
            let name = id(primitive).to_owned();
            let agent = cib.agent(primitive, "type");
            // A clone with `clone-max=0` has no entry, because Pacemaker schedules no action for it.
            let parameters = all.remove(&name).unwrap_or_else(|| vec![Parameters::new(); self.nodes().len()]);
            if cib.is_fence_device(primitive) {
                let agent = FenceAgent::new(agent);
                self.devices.push(FenceDevice { name, agent, parameters, ..FenceDevice::default() });
                continue;
            }

            let on_node =
                |node: usize| ResourceAgent { resource: &name, name: agent, parameters: &parameters[node] };
            for node in 0..self.scheduler.attributes.len() {
                self.add_agent_attribute(on_node(node), node);
            }

            let meta = |key: &str| parameters[0].get(&format!("CRM_meta_{key}"));
            let number = |key| meta(key).and_then(|value| value.parse::<usize>().ok());
            let max_promoted = number("promoted_max").or(number("master_max"));
            let tags = cib.elements("tag").filter(|tag| {
                children(*tag, "obj_ref").any(|member| referable_ids(primitive).any(|own| own == id(member)))
            });
            let refusal = |node| Some((node, on_node(node).refusal(self.options.fencing_enabled)?));
            let group = collective_parents(primitive).find(|one| one.has_tag_name("group"));
            let is_unique = meta("globally_unique").is_some_and(|unique| is_true(unique));
            let mut ids = referable_ids(primitive).chain(tags.map(id));

            self.resources.push(Resource {
                provider: lab_provider(cib.agent(primitive, "class"), cib.agent(primitive, "provider")),
                agent: agent.to_owned(),
                group: group.map(|group| id(group).into()),
                // Each instance of a globally unique clone counts as a separate resource.
                max_active: if is_unique { 1 } else { number("clone_max").unwrap_or(1) },
                max_promoted: max_promoted.unwrap_or(0),
                is_promotable: max_promoted.is_some(),
                locking: on_node(0).locking(cib.agent(primitive, "class")),
                needs_shared_disk: on_node(0).needs_shared_disk(),
                exclusive_disks: (0..parameters.len())
                    .filter_map(|node| Some((node, on_node(node).exclusive_disk()?)))
                    .collect(),
                refusals: (0..parameters.len()).filter_map(refusal).collect(),
                missing_dependency: ids.find_map(|id| normalized.dependents.get(id)).cloned(),
                name,
                ..Resource::default()
            });
        }
        Ok(())
    }

    /// Tells the scheduler about the attribute that `agent` maintains on `node`, if any.
    fn add_agent_attribute(&mut self, agent: ResourceAgent<'_>, node: usize) {
        let Some(mut attribute) = agent.attribute() else { return };

        // Agents that monitor the network are the ones without an `inactive` value. Assume that such an agent
        // reports the same value in the lab as the real cluster has recorded.
        let recorded = self.scheduler.attributes[node].remove(&attribute.name);
        if attribute.inactive.is_none() {
            attribute.active = recorded.unwrap_or(attribute.active);
        }
        self.scheduler.agent_attributes.insert((agent.resource.to_owned(), node), attribute);
    }

    /// Gives each node the promotion scores that the real agents would set. A score recorded in the CIB is
    /// used unchanged. An online node may lack a score although other nodes have one. The agent is then
    /// assumed to forbid promotion on that node.
    fn add_promotion_scores(&mut self, cib: &Cib<'_>) {
        let nodes = &self.scheduler.network.nodes;
        let attributes = &mut self.scheduler.attributes;
        for resource in self.resources.iter().filter(|one| one.is_promotable) {
            let name = format!("master-{}", resource.name);
            let recorded = |(node, transient): (&String, &Parameters)| {
                let own = cib.nodes().filter(|element| has_uname(*element, node));
                let permanent =
                    own.flat_map(|element| cib.nvpairs(element, "instance_attributes", &name)).next();
                transient.get(&name).cloned().or(permanent.map(|setting| setting.value.to_owned()))
            };
            let scores: Vec<_> = nodes.iter().zip(attributes.iter()).map(recorded).collect();

            for (index, node) in nodes.iter().enumerate() {
                let was_online =
                    node_states(cib, node).any(|state| state.attribute("join") == Some("member"));
                let is_forbidden = was_online && scores.iter().any(Option::is_some);
                let default = if is_forbidden { "-INFINITY" } else { PROMOTION_SCORE };
                attributes[index]
                    .insert(name.clone(), scores[index].clone().unwrap_or_else(|| default.into()));
            }
        }
    }

    /// Finds the resources for which Pacemaker does not wait for fencing.
    fn add_fencing_exceptions(&mut self, text: &str, cib: &Cib<'_>) -> Result<(), CommandError> {
        let requires =
            self.group_by_settings(cib, |primitive| cib.candidates(primitive, "meta_attributes", "requires"));
        for members in requires {
            let value = self.scheduler.meta_attribute(text, &self.resources[members[0]].name, "requires")?;
            let weak = value
                .filter(|value| ["nothing", "quorum"].iter().any(|weak| value.eq_ignore_ascii_case(weak)));
            for index in members {
                self.resources[index].weak_requires.clone_from(&weak);
            }
        }

        let on_fail = self.group_by_settings(cib, |primitive| cib.stop_on_fail(primitive));
        let names: Vec<_> = on_fail.iter().map(|members| &*self.resources[members[0]].name).collect();
        let values = if names.is_empty() {
            Parameters::new()
        } else {
            self.scheduler.stop_on_fail(text, cib, &names)?
        };
        for members in on_fail {
            let value = values.get(&self.resources[members[0]].name);
            let value = value.filter(|value| !value.eq_ignore_ascii_case("fence"));
            for index in members {
                self.resources[index].stop_on_fail = value.cloned();
            }
        }
        Ok(())
    }

    /// Groups resources that are certain to have the same effective value for a setting. Pacemaker then needs
    /// to be asked only once per group. For each resource, `candidates` returns the places in the CIB that
    /// could define the value. Resources without any such place are omitted.
    fn group_by_settings<'a>(
        &self,
        cib: &'a Cib<'a>,
        candidates: impl Fn(Node<'a, 'a>) -> Vec<Setting<'a>>,
    ) -> Vec<Vec<usize>> {
        let mut groups = HashMap::<_, Vec<usize>>::new();
        for (index, resource) in self.resources.iter().enumerate() {
            let settings = cib.by_id(&resource.name).map(&candidates).unwrap_or_default();
            // Resources with the same key form a group. For a single setting without a rule, the key is just
            // the value. In all other cases, the key also includes the XML elements of the settings.
            let is_simple = settings.len() == 1 && !settings[0].node.parent().is_some_and(has_rule);
            let key: Vec<_> =
                settings.iter().map(|one| (one.value, (!is_simple).then(|| one.node.id()))).collect();
            if !key.is_empty() {
                groups.entry((key, &resource.provider, &resource.agent)).or_default().push(index);
            }
        }
        groups.into_values().collect()
    }

    /// Asks Pacemaker which roles run in the healthy cluster, and why the remaining roles are stopped.
    fn add_placement(&mut self, cib: &Cib<'_>) -> Result<(), CommandError> {
        let placement = self.scheduler.place(&self.files, &BTreeSet::new())?;
        for device in &mut self.devices {
            device.allowed_on = placement.allowed.get(&device.name).cloned().unwrap_or_default();
        }
        fence_devices::assign_targets(&mut self.devices, cib, &self.scheduler.network.nodes);

        let unmonitored = placement.unmonitored();
        for resource in &mut self.resources {
            resource.is_unmonitored = unmonitored.contains(&*resource.name);
            let nodes = placement.allowed.get(&resource.name).map_or(0, BTreeSet::len);
            resource.can_move = resource.max_active == 1 && nodes > 1;
        }

        self.placement = self.roles(&placement);
        self.exemptions = self
            .exempt_stopped(self.all_roles().filter(|role| !self.placement.contains_key(role)).collect())?;
        Ok(())
    }

    /// Whether the cluster has two nodes, and each would carry on alone after a partition and try to fence
    /// the other.
    fn can_race(&self) -> bool {
        let is_one = |key| self.files.conf.value(key) == Some("1");
        let one_vote_is_quorum = (is_one("quorum two_node") && !is_one("quorum auto_tie_breaker")
            || is_one("quorum expected_votes"))
            && !self.network().quorum_device;
        self.nodes().len() == 2 && (self.options.ignores_quorum || one_vote_is_quorum)
    }

    pub(crate) fn all_roles(&self) -> impl Iterator<Item = Role> {
        let roles = (0..self.resources.len())
            .flat_map(|resource| [false, true].map(|promoted| Role { resource, promoted }));
        roles.filter(|role| !role.promoted || self.resources[role.resource].is_promotable)
    }

    pub(crate) fn roles(&self, placement: &Placement) -> Roles {
        let indices: HashMap<_, _> =
            self.resources.iter().enumerate().map(|(index, one)| (&*one.name, index)).collect();
        let mut roles = Roles::new();
        for promoted in [false, true] {
            for (name, node) in placement.instances(promoted) {
                let Some(&resource) = indices.get(name) else { continue };
                roles.entry(Role { resource, promoted }).or_default().insert(node);
            }
        }
        roles
    }

    /// Returns the nodes that run one of `roles`. The node with the most single-instance or promoted roles is first.
    pub(crate) fn busy_nodes(&self, roles: &Roles) -> Vec<usize> {
        let on =
            |node: usize| roles.iter().filter(move |(_, nodes)| nodes.contains(&node)).map(|(role, _)| *role);
        let mut nodes: Vec<_> = (0..self.nodes().len()).filter(|node| on(*node).next().is_some()).collect();
        nodes.sort_by_cached_key(|node| Reverse(on(*node).filter(|role| self.is_exclusive(*role)).count()));
        nodes
    }

    /// Whether the role fails over from node to node. True for a promoted role and for a resource with one
    /// instance.
    pub(crate) fn is_exclusive(&self, role: Role) -> bool {
        role.promoted || self.resources[role.resource].max_active == 1
    }

    /// The nodes on which to inject the fault of `scenario`, the busiest first. Idle nodes are included,
    /// because quorum and fencing depend on them too. A stop failure needs a node that runs a resource.
    pub fn targets(&self, scenario: Scenario) -> Vec<usize> {
        let mut nodes = match scenario {
            Scenario::PartitionedStart => Vec::new(),
            _ => self.busy_nodes(&self.placement),
        };
        if scenario != Scenario::StopFailure || nodes.is_empty() {
            let idle: Vec<_> = (0..self.nodes().len()).filter(|node| !nodes.contains(node)).collect();
            nodes.extend(idle);
        }
        nodes
    }

    pub(crate) fn has_locking(&self, locking: Locking) -> bool {
        self.resources.iter().any(|resource| resource.locking == Some(locking))
    }

    /// Whether the cluster relies on watchdogs to fence a node that no device can fence.
    pub(crate) fn has_watchdog_fencing(&self) -> bool {
        self.sbd.as_ref().is_some_and(|sbd| sbd.mode != SbdMode::Passive)
    }

    /// Whether fencing is enabled, and only fence devices can perform it.
    pub(crate) fn relies_on_devices(&self) -> bool {
        self.options.fencing_enabled && !self.has_watchdog_fencing()
    }

    pub(crate) fn devices_for(&self, node: usize) -> Vec<&FenceDevice> {
        fence_devices::devices_for(&self.devices, node)
    }

    pub(crate) fn has_only_bmc(&self, node: usize) -> bool {
        let devices = self.devices_for(node);
        !devices.is_empty() && devices.iter().all(|device| device.kind() == FenceKind::Bmc)
    }

    /// The nodes and their Corosync configuration.
    pub fn network(&self) -> &LabCorosyncConf {
        &self.scheduler.network
    }

    /// The tickets that the lab must grant, because the real cluster has them.
    pub fn tickets(&self) -> &[String] {
        &self.scheduler.tickets
    }

    /// The names of the nodes.
    pub fn nodes(&self) -> &[String] {
        &self.network().nodes
    }
}

/// Fails if there is no resource, or if an agent's name is not usable as the path of its mock.
fn check_agents(files: &ClusterFiles, cib: &Cib<'_>) -> Result<(), CommandError> {
    let is_file_name = |name: &str| {
        !name.is_empty()
            && !name.starts_with(['.', '-'])
            && !name.contains(|char: char| char == '/' || char.is_whitespace())
    };
    for primitive in cib.elements("primitive") {
        let [class, provider, agent] = ["class", "provider", "type"].map(|key| cib.agent(primitive, key));
        // Skip missing attributes, because Pacemaker reports them itself.
        let mut parts = agent.split('/').chain([class, provider]).filter(|part| !part.is_empty());
        if !parts.all(is_file_name) {
            let location = files.location(primitive);
            let why = format!("resource {} has an invalid agent name ({location})", id(primitive));
            return Err(CommandError::at(&files.cib_path, why));
        }
    }

    if cib.elements("primitive").all(|primitive| cib.is_fence_device(primitive)) {
        let why = "defines no resources outside of bundles, so there is nothing to check";
        return Err(CommandError::at(&files.cib_path, why));
    }
    Ok(())
}

/// Returns a note if the user's cluster and the lab run different release series of Pacemaker.
fn version_note(cib: &Cib<'_>, tools: &Tools) -> Result<Option<String>, CommandError> {
    let Some([major, minor, _]) = cib.dc_version() else { return Ok(None) };
    let installed = tools.version()?;
    let differs = parse_version(&installed).is_some_and(|version| version[..2] != [major, minor]);
    Ok(differs.then(|| {
        format!("Pacemaker {major}.{minor}, which the cluster runs (the lab used {installed}; see --root)")
    }))
}

fn has_uname(element: Node<'_, '_>, node: &str) -> bool {
    element.attribute("uname").is_some_and(|name| name.eq_ignore_ascii_case(node))
}

/// Returns the entries of a node in the status section.
fn node_states<'a>(cib: &'a Cib<'_>, node: &str) -> impl Iterator<Item = Node<'a, 'a>> {
    let states = children(cib.root(), "status").flat_map(|status| children(status, "node_state"));
    states.filter(move |state| has_uname(*state, node))
}

/// Returns, for each node, the attributes in the status section that can affect the placement. Fail counts
/// and other records of past events are omitted.
fn status_attributes(cib: &Cib<'_>, network: &LabCorosyncConf) -> Vec<Parameters> {
    let references = References::new(cib);
    let is_needed = |name: &str| {
        references.needs_node_attribute(name)
            && name != "terminate"
            && (!name.starts_with('#') || name.starts_with("#health"))
    };
    let of_node = |node: &String| {
        let sets = node_states(cib, node).flat_map(|state| children(state, "transient_attributes"));
        let pairs = sets.flat_map(|all| all.descendants());
        let pairs = pairs.filter_map(|pair| pair.attribute("name").zip(pair.attribute("value")));
        pairs.filter(|(name, _)| is_needed(name)).map(|(name, value)| (name.into(), value.into())).collect()
    };
    network.nodes.iter().map(of_node).collect()
}

fn granted_tickets(cib: &Cib<'_>) -> Vec<String> {
    let states = children(cib.root(), "status")
        .flat_map(|status| status.descendants())
        .filter(|one| one.has_tag_name("ticket_state"));
    let is = |state: &Node<'_, '_>, key| state.attribute(key).is_some_and(is_true);
    states.filter(|state| is(state, "granted") && !is(state, "standby")).map(id).map(String::from).collect()
}

/// Returns an upper bound for the total delay from the settings in `names`. The bound is the sum of each
/// setting's largest value, as if the delays occurred one after another.
fn total_delay(cib: &Cib<'_>, names: &[&str]) -> Duration {
    let longest = |name: &&str| {
        let values = cib.config_nodes().filter_map(|node| match node.attribute("name") {
            Some(found) if found == *name => node.attribute("value"),
            _ => node.attribute(*name),
        });
        // A value may be a map with one delay per node, as in `pcmk_delay_base`.
        values.flat_map(|value| value.split([';', ':', ' '])).map(parse_seconds).fold(0.0, f64::max)
    };
    Duration::from_secs_f64(names.iter().map(longest).sum::<f64>().min(MAX_TOTAL_DELAY_SECS))
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{CONF, build_model, cib_with, files, nvpairs, primitive};
    use super::*;

    #[test]
    #[ignore = "cluster tier: needs Pacemaker"]
    fn instance_limits_and_targets_come_from_pacemaker() {
        for (tag, meta, limits, targets) in [
            ("clone", "", (2, 0), 2),
            ("clone", "clone-max=1", (1, 0), 2),
            ("clone", "globally-unique=true clone-max=4 clone-node-max=2", (1, 0), 2),
            ("clone", "promotable=true promoted-max=2", (2, 2), 2),
            ("master", "", (2, 1), 2),
            ("group", "promotable=true clone-max=2 target-role=Stopped", (1, 0), 1),
        ] {
            let inner = nvpairs("meta_attributes", meta) + &primitive("p", "Dummy", "");
            let clone = format!("<{tag} id='c'>{inner}</{tag}>");
            let preferences = "<rsc_location id='a' rsc='shop' node='nord' score='9'/><rsc_location id='b' rsc='c' node='sued' score='9'/>";
            let model = build_model(CONF, &cib_with(&[("resources", &clone), ("constraints", preferences)]));

            let resource = &model.resources[2];
            assert_eq!((resource.max_active, resource.max_promoted), limits, "{tag} {meta}");
            assert_eq!(model.targets(Scenario::StopFailure).len(), targets, "{tag} {meta}");
            assert_eq!(model.targets(Scenario::NodeCrash).len(), 2, "{tag} {meta}");
        }
    }

    #[test]
    #[ignore = "cluster tier: needs Pacemaker"]
    fn recorded_promotion_scores_take_precedence() {
        let inner = nvpairs("meta_attributes", "promotable=true") + &primitive("db", "pgsql", "");
        let clone = format!("<clone id='c'>{inner}</clone>");
        let permanent =
            format!("<node id='2' uname='sued'>{}</node>", nvpairs("instance_attributes", "master-db=-1000"));
        let score = nvpairs("transient_attributes instance_attributes", "master-db=150");
        let status = |join| {
            format!(
                "<status><node_state uname='nord'>{score}</node_state><node_state uname='sued' join='{join}'/></status>"
            )
        };

        for (parent, xml, expected) in [
            ("nodes", String::new(), ["10", "10"]),
            ("nodes", permanent, ["10", "-1000"]),
            ("cib", status("member"), ["150", "-INFINITY"]),
            ("cib", status("down"), ["150", "10"]),
        ] {
            let model = build_model(CONF, &cib_with(&[("resources", &clone), (parent, &xml)]));
            assert_eq!([0, 1].map(|node| &*model.scheduler.attributes[node]["master-db"]), expected);

            let exemptions =
                model.exempt_lost(&[Role { resource: 2, promoted: true }].into(), &[0].into(), true).unwrap();
            let is_untestable = matches!(exemptions.values().next(), Some(Exemption::Untestable(_)));
            assert_eq!(is_untestable, expected[1].starts_with('-'));
        }
    }

    #[test]
    #[ignore = "cluster tier: needs Pacemaker"]
    fn only_a_recurring_monitor_that_leads_to_recovery_counts() {
        for (meta, operation, is_unmonitored) in [
            ("", "interval='10s'", false),
            ("", "interval='10s' on-fail='fence'", false),
            ("", "interval='0'", true),
            ("", "interval='10s' enabled='false'", true),
            ("", "interval='10s' on-fail='ignore'", true),
            ("", "interval='10s' role='Stopped'", true),
            ("promotable=true", "interval='10s'", true),
        ] {
            let monitor = format!("<operations><op id='m' name='monitor' {operation}/></operations>");
            let clone = format!(
                "<clone id='c'>{}{}</clone>",
                nvpairs("meta_attributes", meta),
                primitive("p", "Dummy", &monitor)
            );
            let model = build_model(CONF, &cib_with(&[("resources", &clone)]));
            assert_eq!(model.resources[2].is_unmonitored, is_unmonitored, "{meta} {operation}");
        }
    }

    #[test]
    #[ignore = "cluster tier: needs Pacemaker"]
    fn invalid_boolean_selects_the_default() {
        for (value, is_enabled) in [("enabled", true), ("off", false)] {
            let cib = cib_with(&[])
                .replace("\"stonith-enabled\" value=\"true\"", &format!("'stonith-enabled' value='{value}'"));
            assert_eq!(build_model(CONF, &cib).options.fencing_enabled, is_enabled);
        }
    }

    #[test]
    fn agent_names_cannot_leave_the_agent_directory() {
        for agent in ["../../bin/sh", "a b", "-x"] {
            let files = files(CONF, &cib_with(&[("resources", &primitive("p", agent, ""))]));
            let error = check_agents(&files, &files.parse().unwrap()).unwrap_err();
            assert_eq!(error.message, "cib.xml: resource p has an invalid agent name (cib.xml:31)");
        }
    }

    #[test]
    fn configured_delays_are_summed() {
        let cib = cib_with(&[
            ("options", &nvpairs("", "priority-fencing-delay=2min")),
            ("power-nord-attributes", &nvpairs("", "pcmk_delay_base=nord:200s;sued:0s")),
            ("power-sued-attributes", &nvpairs("", "pcmk_delay_base=5")),
        ]);
        assert_eq!(total_delay(&Cib::parse(&cib).unwrap(), &DELAY_SETTINGS).as_secs(), 320);
    }
}
