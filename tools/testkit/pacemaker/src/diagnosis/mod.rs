//! Finds the setting that explains a violation, and builds a corrected configuration for a verification run.

use std::collections::BTreeSet;

use super::cib_query::{Cib, Setting, id, parse_seconds};
use super::corosync_conf::Section;
use super::fence_agents::{DelayParameter, FenceKind};
use super::fence_devices::FenceDevice;
use super::fencing_race::{FencingRace, SAFE_DELAY_GAP_SECS};
use super::input::{ClusterFiles, display_name};
use super::message_lists::join_with_and;
use super::model::{ClusterModel, Resource, Role};
use super::resource_agents::Refusal;
use super::sbd::{SbdMode, watchdog_setting};
use super::scenario::Scenario;
use super::scheduler::Placement;
use super::stopped_resources::{Obstacle, ObstacleFinder, ObstacleKind};
use super::verdict::{Rule, Verdict, Violation};
use super::xml_edit::{Edits, instance_attributes_xml};

/// A setting that explains a violation.
pub struct Diagnosis {
    /// The setting and its effect, as text for the user.
    pub cause: String,
    /// The suggested fix. `None` if the user may need the setting as it is, or if the right value cannot be
    /// derived from the configuration.
    pub fix: Option<Fix>,
}

/// A suggested change to the configuration.
pub struct Fix {
    /// A description such as `with a fence device for each node`.
    pub text: String,
    /// The configuration with the change applied.
    pub files: ClusterFiles,
}

/// A function that tests for one cause. It returns `None` if that cause does not apply.
type Detector<'a> = fn(&Diagnoser<'a>) -> Option<Diagnosis>;

impl ClusterModel {
    /// Returns the most likely diagnosis for a violation, ignoring any whose fix is listed in `tried`.
    pub fn diagnose(&self, verdict: &Verdict, violation: &Violation, tried: &[String]) -> Option<Diagnosis> {
        use Diagnoser as D;
        let cib = self.files.parse().ok()?;
        let diagnoser = Diagnoser { model: self, files: &self.files, cib: &cib, verdict, violation };

        let quorum: [Detector<'_>; 3] = [D::wait_for_all_disabled, D::ignores_quorum, D::unusual_votes];
        let detectors: Vec<Detector<'_>> = match violation.rule {
            Rule::SplitBrain if violation.disk.is_some() => vec![D::double_mount],
            Rule::SplitBrain => {
                let own: [Detector<'_>; 6] = [
                    D::fencing_disabled,
                    D::stop_on_fail,
                    D::starts_without_fencing,
                    D::startup_fencing_disabled,
                    D::leaves_node_running,
                    D::sbd_distrusts_quorum,
                ];
                own.into_iter().chain(quorum).collect()
            }
            Rule::WrongNode => vec![D::shared_outlet],
            Rule::UnfencedFileSystem => {
                vec![D::fencing_disabled, D::leaves_node_running, D::unfenceable, D::two_node_missing]
            }
            Rule::FencingRace => [D::fencing_race as Detector<'_>].into_iter().chain(quorum).collect(),
            Rule::FencingLoop | Rule::Minority => {
                quorum.into_iter().chain([D::fencing_race as Detector<'_>]).collect()
            }
            Rule::NoStart if violation.device.is_some() => vec![D::rejected_delay],
            Rule::NoStart => vec![D::no_fence_device, D::refusal, D::unusual_votes, D::placement],
            Rule::NoFailover => vec![
                D::two_node_sbd,
                D::unrecoverable_stop,
                D::stop_on_fail,
                D::no_fence_device,
                D::rejected_delay,
                D::unfenceable,
                D::two_node_missing,
                D::unusual_votes,
                D::mutual_storage_fencing,
                D::placement,
                D::missing_from_levels,
            ],
            Rule::Unstable => Vec::new(),
        };

        let is_new = |found: &Diagnosis| found.fix.as_ref().is_none_or(|fix| !tried.contains(&fix.text));
        detectors.into_iter().find_map(|detect| detect(&diagnoser).filter(is_new))
    }
}

struct Diagnoser<'a> {
    model: &'a ClusterModel,
    files: &'a ClusterFiles,
    cib: &'a Cib<'a>,
    verdict: &'a Verdict,
    violation: &'a Violation,
}

fn with_fix(cause: String, text: impl Into<String>, files: ClusterFiles) -> Option<Diagnosis> {
    Some(Diagnosis { cause, fix: Some(Fix { text: text.into(), files }) })
}

fn without_fix(cause: String) -> Option<Diagnosis> {
    Some(Diagnosis { cause, fix: None })
}

impl<'a> Diagnoser<'a> {
    fn nodes(&self) -> &'a [String] {
        self.model.nodes()
    }

    fn target(&self) -> usize {
        self.verdict.injection.map_or(0, |fault| fault.target)
    }

    fn is_cold_start(&self) -> bool {
        self.verdict.injection.is_some_and(|fault| fault.scenario == Scenario::PartitionedStart)
    }

    fn resources(&self) -> impl Iterator<Item = &'a Resource> {
        self.violation.roles.iter().map(|role| &self.model.resources[role.resource])
    }

    /// Locates the setting that defines the device's parameter `name` on the node `on`.
    fn device_setting(&self, device: &FenceDevice, on: usize, name: &str) -> Option<Setting<'a>> {
        self.cib.parameter(&device.name, name, device.parameter(on, name))
    }

    fn fix_in_cib(
        &self,
        cause: String,
        text: impl Into<String>,
        change: impl FnOnce(&mut Edits<'_>),
    ) -> Option<Diagnosis> {
        let mut edits = Edits::new(&self.files.cib);
        change(&mut edits);
        with_fix(cause, text, self.files.with_cib(edits.apply()))
    }

    fn fix_by_changing(&self, effect: &str, setting: Setting<'_>, value: &str) -> Option<Diagnosis> {
        let cause = format!("{effect}: {}", self.files.quote(setting));
        self.fix_in_cib(cause, format!("with {}={value}", setting.name), |edits| edits.change(setting, value))
    }

    /// Builds a diagnosis whose fix removes `key` from corosync.conf.
    fn fix_by_removing(&self, effect: &str, key: &str, (value, line): (&str, usize)) -> Option<Diagnosis> {
        let mut files = self.files.clone();
        files.conf.remove_matching(&|name| name == key);
        let cause = format!("{effect}: `{key}: {value}` ({})", files.conf_location(line));
        with_fix(cause, format!("without `{key}: {value}`"), files)
    }

    /// Builds a diagnosis that suggests fencing as the fix. The fix enables fencing, and adds a power switch
    /// for each node without a fence device. In a two-node cluster, the first node's new switch gets a delay
    /// to avoid a fencing race.
    fn fix_by_fencing(&self, cause: String) -> Option<Diagnosis> {
        let device = |(index, node): (usize, &String)| {
            let mut params = vec![("pcmk_host_list", node.clone())];
            if self.nodes().len() == 2 && index == 0 {
                params.push(("pcmk_delay_base", format!("{SAFE_DELAY_GAP_SECS}s")));
            }
            let id = format!("new-fence-{node}");
            let attributes = instance_attributes_xml(&id, "new", &params);
            format!("<primitive id=\"{id}\" class=\"stonith\" type=\"fence_apc\">{attributes}</primitive>")
        };

        let missing =
            self.nodes().iter().enumerate().filter(|(node, _)| self.model.devices_for(*node).is_empty());
        let new: String = missing.map(device).collect();
        let resources = self.cib.section("resources")?;
        let text = if new.is_empty() { "with fencing enabled" } else { "with a fence device for each node" };

        self.fix_in_cib(cause, text, |edits| {
            for setting in self.cib.properties("stonith-enabled") {
                edits.change(setting, "true");
            }
            edits.prepend_children(resources, &new);
        })
    }

    fn fencing_disabled(&self) -> Option<Diagnosis> {
        self.fencing_disabled_with_prefix("")
    }

    fn fencing_disabled_with_prefix(&self, prefix: &str) -> Option<Diagnosis> {
        let setting = self.cib.property("stonith-enabled", |fencing| {
            fencing.is_false() && !self.model.options.fencing_enabled
        })?;
        self.fix_by_fencing(format!("{prefix}fencing is disabled: {}", self.files.quote(setting)))
    }

    fn unrecoverable_stop(&self) -> Option<Diagnosis> {
        self.verdict.injection?.resource?;
        self.fencing_disabled_with_prefix("a resource that fails to stop cannot be recovered because ")
    }

    fn refusal(&self) -> Option<Diagnosis> {
        let (resource, refusal) =
            self.resources().find_map(|one| Some((&one.name, one.refusals.values().next()?)))?;
        let Refusal::NotClusterAware(fs) = refusal else {
            return self.fencing_disabled_with_prefix(&format!("{resource} refuses to start because "));
        };
        let setting = self.files.quote(self.cib.parameter(resource, "fstype", fs)?);
        without_fix(format!("the Filesystem agent refuses to run {resource} as a clone: {setting}"))
    }

    fn double_mount(&self) -> Option<Diagnosis> {
        let locations: BTreeSet<_> = self
            .resources()
            .filter_map(|resource| {
                Some(format!("{} ({})", resource.name, self.files.location(self.cib.by_id(&resource.name)?)))
            })
            .collect();
        without_fix(format!("nothing keeps the mounts of {} on one node", join_with_and(locations)))
    }

    fn no_fence_device(&self) -> Option<Diagnosis> {
        if !self.model.relies_on_devices() || !self.model.devices.is_empty() {
            return None;
        }
        self.fix_by_fencing("fencing is enabled, but no fence device is configured".into())
    }

    fn two_node_sbd(&self) -> Option<Diagnosis> {
        self.model.sbd.as_ref().filter(|sbd| sbd.mode == SbdMode::DisklessTwoNode)?;
        let watchdog = watchdog_setting(self.cib)?;
        let (_, line) = self.files.conf.find("quorum two_node")?;
        without_fix(format!(
            "with `two_node: 1` ({}) and no quorum device, diskless SBD resets a node that has lost its peer: {}",
            self.files.conf_location(line),
            self.files.quote(watchdog)
        ))
    }

    fn sbd_distrusts_quorum(&self) -> Option<Diagnosis> {
        without_fix(self.model.sbd.as_ref()?.uncertainty.clone()?)
    }

    /// Detects a device that reports success although its target keeps running.
    fn leaves_node_running(&self) -> Option<Diagnosis> {
        let is_used =
            |device: &&FenceDevice| self.verdict.down.iter().any(|node| device.targets.contains_key(node));
        self.model.devices.iter().filter(is_used).find_map(|device| {
            let effect = match device.kind() {
                FenceKind::Fabric | FenceKind::Reservation => {
                    "only cuts a node off from storage, and leaves its other resources running"
                }
                FenceKind::Dummy | FenceKind::Ping if self.verdict.fences == 0 => {
                    "reports success without switching anything"
                }
                _ => return None,
            };
            let location = self.files.location(self.cib.by_id(&device.name)?);
            without_fix(format!("{} ({}, {location}) {effect}", device.name, device.agent.name))
        })
    }

    fn rejected_delay(&self) -> Option<Diagnosis> {
        let is_involved = |(index, device): &(usize, &FenceDevice)| {
            self.violation.device.map_or(device.targets.contains_key(&self.target()), |one| one == *index)
        };
        let devices = self.model.devices.iter().enumerate().filter(is_involved);
        let mut all = devices.flat_map(|(_, device)| (0..self.nodes().len()).map(move |on| (device, on)));
        let (device, on) =
            all.find(|(device, on)| device.agent.parse_delay(device.parameter(*on, "delay")).is_none())?;
        let setting = self.device_setting(device, on, "delay")?;
        let effect = format!("{} accepts only a whole number of seconds as its delay", device.agent.name);
        self.fix_by_changing(&effect, setting, &parse_seconds(setting.value).ceil().to_string())
    }

    /// Explains why a device cannot tell its target from another node.
    fn shared_outlet(&self) -> Option<Diagnosis> {
        let device = &self.model.devices[self.violation.device?];
        let node = *self.violation.nodes.first()?;
        let others = &device.targets.get(&node)?.confused_with;
        let name = &device.name;
        let nodes = self.model.node_list(&(others | &[node].into()), " and ");
        let on = device.allowed_on.iter().copied().find(|on| *on != node)?;

        let quote = |names: &[&str]| {
            let setting = names.iter().find_map(|key| self.device_setting(device, on, key))?;
            Some(self.files.quote(setting))
        };
        let port_settings = ["plug", "port", "pcmk_host_map", "hostlist", "HOSTLIST"];
        if let Some(port) = &device.targets[&node].foreign_port {
            let setting = quote(&port_settings)?;
            return without_fix(format!(
                "to fence {}, {name} switches {port}: {setting}",
                self.nodes()[node]
            ));
        }

        let location = self.files.location(self.cib.by_id(name)?);
        without_fix(match (others.iter().any(|other| device.targets.contains_key(other)), device.kind()) {
            (false, _) => format!(
                "the fence devices of {nodes} have the same address and port; see {name} ({location})"
            ),
            (true, FenceKind::Bmc) => {
                let list = quote(&["pcmk_host_list", "pcmk_host_map"])
                    .unwrap_or_else(|| format!("it has no pcmk_host_list ({location})"));
                format!(
                    "{name} is a BMC that switches one machine, but Pacemaker may use it for {nodes}: {list}"
                )
            }
            (true, _) => format!("{name} switches the same port for {nodes}: {}", quote(&port_settings)?),
        })
    }

    /// Detects a target that no other node can fence. The target's fence devices are missing, disabled, or
    /// banned from all other nodes.
    fn unfenceable(&self) -> Option<Diagnosis> {
        let model = self.model;
        let target = self.target();
        if !model.relies_on_devices() || !model.devices_for(target).is_empty() {
            return None;
        }

        let node = &self.nodes()[target];
        let real = model.devices.iter().filter(|device| device.can_fence());
        let own: Vec<_> = real.filter(|device| device.is_eligible(target, node, self.nodes())).collect();
        let is_usable = |placement: &Placement| {
            own.iter().any(|device| {
                placement.allowed.get(&device.name).is_some_and(|on| on.iter().any(|on| *on != target))
            })
        };
        let is_blocked =
            own.iter().all(|device| device.allowed_on.iter().all(|on| *on == target)) && !own.is_empty();
        if is_blocked {
            let kinds = [ObstacleKind::Disabled, ObstacleKind::LikelyMistake, ObstacleKind::Pinned];
            if let Some(obstacle) = self.decisive_obstacle(&kinds, &BTreeSet::new(), is_usable) {
                let list = join_with_and(own.iter().map(|device| &device.name));
                let cause =
                    format!("no other node may use {list} to fence {node}, because of {}", obstacle.text);
                return self.fix_by_undoing(cause, &obstacle);
            }
        }

        // Usually a node has no device because a host list spells the node's name differently.
        let mut cause = format!("no fence device can fence {node}");
        if let Some(list) = self.unmatched_host_list() {
            cause += &format!(": {} matches no cluster node", self.files.quote(list));
        }

        // Suggest no new device if there are fencing levels. The device would be in no level, and so never be
        // used.
        if self.cib.elements("fencing-level").next().is_some() {
            without_fix(cause)
        } else {
            self.fix_by_fencing(cause)
        }
    }

    /// Finds the host list of a device that can fence no node of the cluster.
    fn unmatched_host_list(&self) -> Option<Setting<'a>> {
        let real = self.model.devices.iter().filter(|device| device.can_fence());
        let unmatched =
            real.filter(|device| self.nodes().iter().all(|node| !device.is_eligible(0, node, self.nodes())));
        let lists = ["pcmk_host_list", "pcmk_host_map", "hostlist", "hostname"];
        let settings = unmatched.flat_map(|device| lists.map(|list| self.device_setting(device, 0, list)));
        settings.flatten().next()
    }

    /// Detects a target that was not fenced because of the CIB's fencing levels. The target has fence
    /// devices, but no level for the target contains them.
    fn missing_from_levels(&self) -> Option<Diagnosis> {
        let level = self.cib.elements("fencing-level").next()?;
        let target = self.target();
        let device = *self.model.devices_for(target).first()?;
        if device.targets[&target].level.is_some() || self.verdict.fences > 0 {
            return None;
        }

        let node = &self.nodes()[target];
        let location = self.files.location(level);
        without_fix(format!("{} is in no fencing level for {node} ({location})", device.name))
    }

    /// Detects a fencing race in which both nodes lose the shared disks instead of their power.
    fn mutual_storage_fencing(&self) -> Option<Diagnosis> {
        if self.verdict.down.len() != self.nodes().len() {
            return None;
        }
        self.fencing_race()
    }

    fn fix_by_undoing(&self, cause: String, obstacle: &Obstacle<'_>) -> Option<Diagnosis> {
        let text = match obstacle.value {
            Some(value) => format!("with {}={value}", obstacle.node.attribute("name")?),
            None => format!("without constraint {}", id(obstacle.node)),
        };
        self.fix_in_cib(cause, text, |edits| obstacle.undo(self.cib, edits))
    }

    /// Finds the obstacle that prevents a good placement. `is_good` decides whether a placement is good.
    ///
    /// The obstacles are ordered by `kinds`. The result is the obstacle at which the placement turns good, if
    /// they are undone one by one. A binary search finds that obstacle.
    fn decisive_obstacle(
        &self,
        kinds: &[ObstacleKind],
        down: &BTreeSet<usize>,
        is_good: impl Fn(&Placement) -> bool,
    ) -> Option<Obstacle<'a>> {
        let finder = ObstacleFinder { model: self.model, files: self.files, cib: self.cib };
        let mut obstacles: Vec<_> = kinds.iter().flat_map(|kind| finder.find(*kind)).collect();

        let is_still_bad = |count: &usize| {
            let mut edits = Edits::new(&self.files.cib);
            for obstacle in &obstacles[..*count] {
                obstacle.undo(self.cib, &mut edits);
            }
            let placement = self.model.scheduler.place(&self.files.with_cib(edits.apply()), down);
            !placement.is_ok_and(|placement| is_good(&placement))
        };
        let needed = (0..=obstacles.len()).collect::<Vec<_>>().partition_point(is_still_bad);
        (1..=obstacles.len()).contains(&needed).then(|| obstacles.swap_remove(needed - 1))
    }

    /// Detects a constraint or a setting that leaves a resource without a node. A fix is suggested only for
    /// standby mode and for `cli-*` constraints, which `pcs resource move` leaves behind. Other settings get
    /// no fix, because the user may have chosen them on purpose.
    fn placement(&self) -> Option<Diagnosis> {
        let down = if self.violation.rule == Rule::NoStart { &BTreeSet::new() } else { &self.verdict.down };
        let role = *self.violation.roles.first()?;
        let runs = |placement: &Placement| self.model.roles(placement).contains_key(&role);
        let obstacle =
            self.decisive_obstacle(&[ObstacleKind::LikelyMistake, ObstacleKind::Pinned], down, runs)?;

        let group = |role: &Role| self.model.resources[role.resource].group.as_ref();
        let mut members = self.violation.roles.clone();
        members.retain(|other| *other == role || group(&role).is_some() && group(other) == group(&role));
        let subject = self.model.describe_roles(&members, ["may not run", "may not be promoted"]);
        let other = if down.is_empty() { "" } else { "other " };
        let cause = format!("{subject} on any {other}node, because of {}", obstacle.text);

        let is_standby = obstacle.node.ancestors().any(|one| one.has_tag_name("node"));
        if is_standby || id(obstacle.node).starts_with("cli-") {
            self.fix_by_undoing(cause, &obstacle)
        } else {
            without_fix(cause)
        }
    }

    fn starts_without_fencing(&self) -> Option<Diagnosis> {
        let locate = |resource: &Resource| {
            let primitive = self.cib.by_id(&resource.name)?;
            let value = resource.weak_requires.as_ref()?;
            let candidates = self.cib.candidates(primitive, "meta_attributes", "requires");
            Some((primitive, candidates.into_iter().find(|one| one.is(value))?))
        };
        let all: Vec<_> = self.resources().filter_map(locate).collect();
        let (primitive, setting) = *all.first()?;

        // If the resource inherits the setting from an enclosing element, such as a group, name that element
        // in the message. Otherwise name the resource.
        let owner =
            setting.node.ancestors().nth(2).filter(|owner| primitive.ancestors().any(|own| own == *owner));
        let owner = id(owner.unwrap_or(primitive));
        let cause = format!("{owner} starts without waiting for fencing: {}", self.files.quote(setting));
        self.fix_in_cib(cause, "with requires=fencing", |edits| {
            for (_, one) in &all {
                edits.change(*one, "fencing");
            }
        })
    }

    fn stop_on_fail(&self) -> Option<Diagnosis> {
        let resource = &self.model.resources[self.verdict.injection?.resource?];
        let value = resource.stop_on_fail.as_ref()?;
        let setting =
            self.cib.stop_on_fail(self.cib.by_id(&resource.name)?).into_iter().find(|one| one.is(value))?;

        let effect = match self.violation.rule {
            Rule::SplitBrain if setting.is("ignore") => "is treated as successful",
            Rule::NoFailover => "blocks its recovery",
            _ => return None,
        };
        self.fix_by_changing(&format!("a failed stop of {} {effect}", resource.name), setting, "fence")
    }

    fn startup_fencing_disabled(&self) -> Option<Diagnosis> {
        let setting =
            self.cib.property("startup-fencing", |fencing| self.is_cold_start() && fencing.is_false())?;
        self.fix_by_changing("nodes that are missing at startup are not fenced", setting, "true")
    }

    /// Explains why the fencing delays did not prevent a fencing race between two nodes.
    fn fencing_race(&self) -> Option<Diagnosis> {
        let race = self.model.race?;
        let target = self.target();
        let nodes = self.nodes();
        let devices = [0, 1].map(|node| self.model.devices_for(node)[0]);
        let cause = self.race_cause(race, devices);

        let other = race.delays[1 - target];
        let safe_delay = (other.fixed + other.random + SAFE_DELAY_GAP_SECS).ceil();
        // A single device may fence both nodes, in which case it needs a delay per node.
        let value = if devices[0].name == devices[1].name {
            format!("{}:{safe_delay}s;{}:0s", nodes[target], nodes[1 - target])
        } else {
            format!("{safe_delay}s")
        };

        let primitive = self.cib.by_id(&devices[target].name)?;
        let delay_max = self.device_setting(devices[target], 1 - target, "pcmk_delay_max");
        let instead = if delay_max.is_some() { " instead of pcmk_delay_max" } else { "" };
        let text = format!("with pcmk_delay_base={value} on {}{instead}", id(primitive));
        self.fix_in_cib(cause, text, |edits| {
            edits.set_parameter(primitive, "pcmk_delay_base", &value);
            if let Some(delay_max) = delay_max {
                edits.change(delay_max, "0");
            }
        })
    }

    /// Describes what is wrong with the delays of `devices`, which has the first fence device of each node.
    fn race_cause(&self, race: FencingRace, devices: [&FenceDevice; 2]) -> String {
        let setting = |node: usize, name| self.device_setting(devices[node], 1 - node, name);
        let has_equal_delays = race.delays[0] == race.delays[1];
        if has_equal_delays {
            for node in (0..2).filter(|node| devices[*node].agent.delay == DelayParameter::Ignored) {
                if let Some(delay) = setting(node, "delay") {
                    let delay = self.files.quote(delay);
                    return format!("{} ignores {delay}; use pcmk_delay_base", devices[node].agent.name);
                }
            }
        }

        let by_priority =
            self.cib.property("priority-fencing-delay", |delay| parse_seconds(delay.value) > 0.0);
        if let Some(delay) = by_priority {
            let delay = self.files.quote(delay);
            return if self.cib.all_nvpairs("priority").all(|priority| priority.is("0")) {
                format!("{delay} has no effect because no resource has a priority")
            } else if self.is_cold_start() {
                format!("{delay} has no effect while no resource is running")
            } else {
                format!("{delay} does not give either node a sufficient head start")
            };
        }

        let mut settings: Vec<_> = ["pcmk_delay_base", "delay", "pcmk_delay_max"]
            .into_iter()
            .flat_map(|name| [0, 1].map(|node| setting(node, name)))
            .flatten()
            .collect();
        settings.dedup_by_key(|setting| setting.node);
        let quoted = join_with_and(settings.iter().map(|setting| self.files.quote(*setting)));
        if settings.is_empty() {
            "no fence device has a delay".to_owned()
        } else if race.is_random() {
            format!(
                "the random fencing delays can be nearly equal, so one node needs a longer pcmk_delay_base: {quoted}"
            )
        } else if has_equal_delays {
            format!("both nodes have the same fencing delay: {quoted}")
        } else {
            format!("the fencing delays differ by less than the time to power off a node: {quoted}")
        }
    }

    fn wait_for_all_disabled(&self) -> Option<Diagnosis> {
        // The fix removes `wait_for_all: 0`. That helps only if `two_node` is set, because only then is
        // `wait_for_all` enabled by default.
        if !self.files.has_two_node() {
            return None;
        }

        let found = self.files.conf.find("quorum wait_for_all").filter(|(value, _)| *value == "0")?;
        self.fix_by_removing("a node that boots alone has quorum", "wait_for_all", found)
    }

    fn ignores_quorum(&self) -> Option<Diagnosis> {
        let policy = self.cib.property("no-quorum-policy", |policy| {
            policy.is("ignore") && self.model.options.ignores_quorum
        })?;
        self.fix_by_changing("an isolated node ignores the loss of quorum", policy, "stop")
    }

    /// Detects vote settings under which quorum differs from a majority of the nodes.
    fn unusual_votes(&self) -> Option<Diagnosis> {
        let conf = &self.files.conf;
        let network = self.model.network();
        let unusual_votes =
            |member: &'a Section| member.find("quorum_votes").filter(|(votes, _)| *votes != "1");
        if let Some(votes) = conf.members().into_iter().find_map(unusual_votes) {
            return self.fix_by_removing("a node does not have exactly one vote", "quorum_votes", votes);
        }

        let count = network.nodes.len();
        let is_unusual = |votes: usize| votes < count || votes > count && !network.quorum_device;
        let expected =
            conf.find("quorum expected_votes").filter(|(votes, _)| votes.parse().is_ok_and(is_unusual))?;
        let effect = format!("the expected votes do not match the {count} nodes");
        self.fix_by_removing(&effect, "expected_votes", expected)
    }

    fn two_node_missing(&self) -> Option<Diagnosis> {
        let keeps_quorum = self.files.has_two_node() || self.model.network().quorum_device;
        if self.nodes().len() != 2 || keeps_quorum || self.ignores_quorum().is_some() {
            return None;
        }

        let mut files = self.files.clone();
        files.conf.remove_matching(&|name| ["two_node", "auto_tie_breaker"].contains(&name));
        files.conf.section_or_insert(&["quorum"]).set("two_node", Some("1"));
        let file = display_name(&files.conf_path);
        let cause = format!("the surviving node loses quorum because {file} lacks `two_node: 1`");
        with_fix(cause, "with `two_node: 1`", files)
    }
}

#[cfg(test)]
mod tests;
