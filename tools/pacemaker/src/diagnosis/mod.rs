//! Diagnoses a violation by finding the setting that explains it, and builds a corrected configuration for a
//! verification run.

use roxmltree::Node;
use uo2cb_core::judge::service::Violation;

use super::cib::{Cib, INFINITY, Setting, id, parse_score, referable_ids};
use super::corosync_conf::Section;
use super::fencing::{self, SAFE_DELAY_GAP_SECS};
use super::input::{ClusterFiles, display_name};
use super::lab_cib::refuses_without_fencing;
use super::messages::join_with_and;
use super::model::ClusterModel;
use super::xml_edit::{Edits, instance_attributes_xml};

/// A setting that explains a violation, and the suggested fix.
pub struct Diagnosis {
    /// The setting and its effect, as text for the user.
    pub cause: String,
    /// A description of the suggested fix, such as `with a fence device for each node`.
    pub fix: String,
    /// The configuration with the suggested fix applied.
    pub files: ClusterFiles,
}

/// The facts about a failed scenario that are needed to diagnose it.
pub struct Failure<'a> {
    /// The configuration that the scenario ran with.
    pub files: &'a ClusterFiles,
    /// The model of `files`.
    pub model: &'a ClusterModel,
    /// The violation to explain.
    pub violation: &'a Violation,
    /// The index of the node that the fault targeted.
    pub target: usize,
    /// The index of the resource that failed to stop, if any.
    pub failed_resource: Option<usize>,
    /// Whether the cluster started during a partition, so that the isolated node never saw its peers.
    pub partitioned_start: bool,
}

impl Failure<'_> {
    /// Returns the most likely diagnosis, ignoring any whose fix is listed in `tried`.
    pub fn diagnose(&self, tried: &[String]) -> Option<Diagnosis> {
        let cib = self.files.parse().ok()?;
        let diagnoser = Diagnoser { failure: self, files: self.files, cib: &cib };
        let quorum_causes =
            || [diagnoser.wait_for_all_disabled(), diagnoser.ignores_quorum(), diagnoser.unusual_votes()];
        let candidates: Vec<_> = match self.violation {
            Violation::Twice { services, .. } => {
                diagnoser.multiple_active_causes(services).into_iter().chain(quorum_causes()).collect()
            }
            // Every node self-fenced, so this is not a fencing race.
            Violation::AllDead(fences) if fences.iter().all(|fence| fence.by == fence.of) => {
                diagnoser.no_failover_causes(&[])
            }
            Violation::AllDead(_) => [diagnoser.fencing_race()].into_iter().chain(quorum_causes()).collect(),
            Violation::Loop(_) | Violation::Minority { .. } => {
                quorum_causes().into_iter().chain([diagnoser.fencing_race()]).collect()
            }
            Violation::Start(services) => diagnoser.no_start_causes(services),
            Violation::Nobody { services, .. } => diagnoser.no_failover_causes(services),
            Violation::Rest => Vec::new(),
        };
        candidates.into_iter().flatten().find(|cause| !tried.contains(&cause.fix))
    }
}

/// Searches the configuration for causes. Each method that tests for one cause returns `None` if that cause
/// does not apply.
struct Diagnoser<'a> {
    failure: &'a Failure<'a>,
    files: &'a ClusterFiles,
    cib: &'a Cib<'a>,
}

impl<'a> Diagnoser<'a> {
    fn multiple_active_causes(&self, services: &[usize]) -> Vec<Option<Diagnosis>> {
        let ignored = self.on_failed_stop(&["ignore"], "is treated as successful");
        vec![
            self.fencing_disabled(""),
            ignored,
            self.starts_without_fencing(services),
            self.startup_fencing_disabled(),
            self.two_node_watchdog_fencing(),
        ]
    }

    fn no_start_causes(&self, services: &[usize]) -> Vec<Option<Diagnosis>> {
        let needs_fencing = self.primitives(services).find(|one| refuses_without_fencing(self.cib, *one));
        let refused = needs_fencing
            .and_then(|one| self.fencing_disabled(&format!("{} refuses to start because ", id(one))));
        vec![
            self.no_fence_device(),
            refused,
            self.unusual_votes(),
            self.banned(services, None),
            self.standby(None),
            self.opt_in_cluster(),
        ]
    }

    fn no_failover_causes(&self, services: &[usize]) -> Vec<Option<Diagnosis>> {
        let target = &self.nodes()[self.failure.target];
        let unrecoverable = self.failure.failed_resource.and_then(|_| {
            self.fencing_disabled("a resource that fails to stop cannot be recovered because ")
        });
        let blocked = self.on_failed_stop(&["block", "stop"], "blocks its recovery");
        let fences = [self.no_fence_device(), self.unfenceable(target)];
        let placement = [
            self.two_node_missing(),
            self.unusual_votes(),
            self.banned(services, Some(target)),
            self.standby(Some(target)),
        ];
        [unrecoverable, blocked]
            .into_iter()
            .chain(fences)
            .chain(placement)
            .chain([self.opt_in_cluster()])
            .collect()
    }

    fn nodes(&self) -> &'a [String] {
        self.failure.model.nodes()
    }

    fn primitives(&self, services: &[usize]) -> impl Iterator<Item = Node<'a, 'a>> {
        services.iter().filter_map(|index| self.cib.by_id(&self.failure.model.resources.get(*index)?.name))
    }

    /// Builds a diagnosis whose fix applies `change` to the CIB.
    fn fix_in_cib(
        &self,
        why: String,
        remedy: impl Into<String>,
        change: impl FnOnce(&mut Edits<'_>),
    ) -> Option<Diagnosis> {
        let mut edits = Edits::new(&self.files.cib);
        change(&mut edits);
        Some(Diagnosis {
            cause: why,
            fix: remedy.into(),
            files: ClusterFiles { cib: edits.apply(), ..self.files.clone() },
        })
    }

    /// Builds a diagnosis whose fix changes `setting` to `value`.
    fn fix_by_changing(&self, effect: &str, setting: Setting<'_>, value: &str) -> Option<Diagnosis> {
        let (why, remedy) =
            (format!("{effect}: {}", self.files.quote(setting)), format!("with {}={value}", setting.name));
        self.fix_in_cib(why, remedy, |edits| edits.change(setting, value))
    }

    /// Builds a diagnosis whose fix removes `key` from corosync.conf.
    fn fix_by_removing(&self, effect: &str, key: &str, (value, line): (&str, usize)) -> Option<Diagnosis> {
        let mut files = self.files.clone();
        files.conf.remove_matching(&|name| name == key);
        let why = format!("{effect}: `{key}: {value}` ({}:{line})", display_name(&files.conf_path));
        Some(Diagnosis { cause: why, fix: format!("without `{key}: {value}`"), files })
    }

    /// Builds a diagnosis whose fix enables fencing and adds a fence device for each node that has none. In a
    /// two-node cluster, a new device for the first node gets a delay to avoid a fencing race. `extra_edits`
    /// makes any further changes.
    fn fix_by_fencing(&self, why: String, extra_edits: impl FnOnce(&mut Edits<'_>)) -> Option<Diagnosis> {
        let device = |(index, node): (usize, &String)| {
            let mut params = vec![("pcmk_host_list", node.clone())];
            params.extend(
                (self.nodes().len() == 2 && index == 0)
                    .then(|| ("pcmk_delay_base", format!("{SAFE_DELAY_GAP_SECS}s"))),
            );
            let id = format!("new-fence-{node}");
            format!(
                "<primitive id=\"{id}\" class=\"stonith\" type=\"fence_lab\">{}</primitive>",
                instance_attributes_xml(&id, "new", &params)
            )
        };
        let missing = self
            .nodes()
            .iter()
            .enumerate()
            .filter(|(_, node)| fencing::devices_for(self.cib, node).is_empty());
        let (new, resources): (String, _) = (missing.map(device).collect(), self.cib.section("resources")?);
        let remedy =
            if new.is_empty() { "with fencing enabled" } else { "with a fence device for each node" };
        self.fix_in_cib(why, remedy, |edits| {
            edits.set_property(self.cib, "stonith-enabled", "true");
            edits.prepend_children(resources, &new);
            extra_edits(edits);
        })
    }

    fn fencing_disabled(&self, prefix: &str) -> Option<Diagnosis> {
        let setting = self.cib.property("stonith-enabled").filter(|fencing| !fencing.is_true())?;
        self.fix_by_fencing(format!("{prefix}fencing is disabled: {}", self.files.quote(setting)), |_| ())
    }

    fn no_fence_device(&self) -> Option<Diagnosis> {
        let is_missing = self.cib.fencing_enabled()
            && self.failure.model.fence_device_count == 0
            && !self.failure.model.sbd;
        self.fix_by_fencing(
            is_missing.then(|| "fencing is enabled, but no fence device is configured".into())?,
            |_| (),
        )
    }

    fn two_node_watchdog_fencing(&self) -> Option<Diagnosis> {
        let watchdog =
            self.cib.watchdog_timeout().filter(|_| self.files.conf.value("quorum two_node") == Some("1"))?;
        let why = format!(
            "both nodes keep quorum, and each assumes that the other's watchdog has fired: {}",
            self.files.quote(watchdog)
        );
        self.fix_by_fencing(why, |edits| edits.change(watchdog, "0"))
    }

    /// Detects that no other node can fence `node`, because its fence devices are missing, disabled or banned
    /// from all other nodes.
    fn unfenceable(&self, node: &str) -> Option<Diagnosis> {
        let cib = Some(self.cib).filter(|cib| cib.fencing_enabled() && cib.watchdog_timeout().is_none())?;
        let node_devices = fencing::devices_for(cib, node);
        if node_devices.is_empty() {
            // The usual cause is a host list that uses a different name for the node.
            let lists = cib
                .elements("primitive")
                .filter(|one| cib.is_fence_device(*one))
                .filter_map(|one| fencing::host_list(cib, one));
            let is_stray = |list: &Setting<'_>| {
                self.nodes().iter().all(|node| fencing::list_entry(list.value, node).is_none())
            };
            let stray = lists
                .into_iter()
                .find(is_stray)
                .map(|list| format!(": {} matches no cluster node", self.files.quote(list)));
            return self.fix_by_fencing(
                format!("no fence device can fence {node}{}", stray.unwrap_or_default()),
                |_| (),
            );
        }
        let list =
            join_with_and(&node_devices.iter().map(|device| id(*device).to_owned()).collect::<Vec<_>>());
        if let Some(stopped) =
            node_devices.iter().map(|device| cib.disabled_by(*device)).collect::<Option<Vec<_>>>()
        {
            return self.fix_by_changing(
                &format!("fencing of {node} depends on {list}, which is disabled"),
                stopped[0],
                "Started",
            );
        }
        let is_banned_from =
            |device: &Node<'a, 'a>, other: &str| self.bans(*device).any(|(_, from)| from == other);
        let mut others = self.nodes().iter().filter(|other| *other != node);
        if others.any(|other| node_devices.iter().any(|device| !is_banned_from(device, other))) {
            return None;
        }
        let (ban, _) = self.bans(node_devices[0]).find(|(_, from)| *from != node)?;
        let why = format!(
            "location constraints ban {list} from all nodes except its target {node} ({})",
            self.files.location(ban)
        );
        self.fix_in_cib(why, "without these constraints", |edits| {
            let all = cib.elements("primitive").filter(|one| cib.is_fence_device(*one));
            all.flat_map(|device| self.bans(device)).for_each(|(ban, _)| edits.remove(ban));
        })
    }

    /// Returns the location constraints that ban a resource from a node, each with the name of that node.
    fn bans(&self, primitive: Node<'a, 'a>) -> impl Iterator<Item = (Node<'a, 'a>, &'a str)> {
        let is_minus_infinity =
            |one: &Node<'_, '_>| one.attribute("score").map(parse_score) == Some(-INFINITY);
        let applies =
            move |one: &Node<'_, '_>| referable_ids(primitive).any(|name| one.attribute("rsc") == Some(name));
        let own = self.cib.section("constraints").into_iter().flat_map(|all| all.children()).filter(applies);
        let nodes = self.nodes();
        own.filter(|one| one.has_tag_name("rsc_location")).flat_map(move |one| {
            let by_rule = move |node: &str| {
                one.children().filter(is_minus_infinity).flat_map(|rule| rule.children()).any(|part| {
                    let [name, how, value] =
                        ["attribute", "operation", "value"].map(|key| part.attribute(key));
                    name == Some("#uname") && how == Some(if value == Some(node) { "eq" } else { "ne" })
                })
            };
            let is_from = move |node: &&String| {
                is_minus_infinity(&one) && one.attribute("node") == Some(node) || by_rule(node)
            };
            nodes.iter().filter(is_from).map(move |node| (one, node.as_str()))
        })
    }

    /// Detects a location constraint that bans one of the resources from a node other than the fault's
    /// `target`.
    fn banned(&self, services: &[usize], target: Option<&str>) -> Option<Diagnosis> {
        let mut all = self.primitives(services).flat_map(|primitive| self.bans(primitive));
        let (ban, node) = all.find(|(_, node)| Some(*node) != target)?;
        let why = format!(
            "{} is banned from {node} by constraint {} ({})",
            ban.attribute("rsc")?,
            id(ban),
            self.files.location(ban)
        );
        self.fix_in_cib(why, format!("without constraint {}", id(ban)), |edits| edits.remove(ban))
    }

    fn standby(&self, target: Option<&str>) -> Option<Diagnosis> {
        self.cib.nodes().filter(|node| node.attribute("uname") != target).find_map(|node| {
            let enabled =
                |name| self.cib.nvpair(node, "instance_attributes", name).filter(|one| one.is_true());
            let what = format!("{} is in standby or maintenance mode", node.attribute("uname")?);
            self.fix_by_changing(&what, enabled("standby").or_else(|| enabled("maintenance"))?, "off")
        })
    }

    fn opt_in_cluster(&self) -> Option<Diagnosis> {
        let setting = self.cib.property("symmetric-cluster").filter(|anywhere| !anywhere.is_true())?;
        self.fix_by_changing("resources run only where a location constraint allows it", setting, "true")
    }

    fn starts_without_fencing(&self, services: &[usize]) -> Option<Diagnosis> {
        let found = |primitive| Some((primitive, self.cib.starts_without_fencing(primitive)?));
        let all: Vec<_> = self.primitives(services).filter_map(found).collect();
        let (primitive, setting) = *all.first()?;
        // Name the element that owns the setting. This may be a group from which the resource inherits it. If
        // the setting comes from the resource defaults, name the resource instead.
        let owner =
            setting.node.ancestors().nth(2).and_then(|one| one.attribute("id")).unwrap_or(id(primitive));
        let why = format!("{owner} starts without waiting for fencing: {}", self.files.quote(setting));
        self.fix_in_cib(why, "with requires=fencing", |edits| {
            all.iter().for_each(|(_, one)| edits.change(*one, "fencing"))
        })
    }

    fn on_failed_stop(&self, values: &[&str], effect: &str) -> Option<Diagnosis> {
        let resource = self.primitives(self.failure.failed_resource.as_slice()).next()?;
        let setting = self.cib.on_fail(resource, "stop").filter(|what| values.contains(&what.value))?;
        self.fix_by_changing(&format!("a failed stop of {} {effect}", id(resource)), setting, "fence")
    }

    fn startup_fencing_disabled(&self) -> Option<Diagnosis> {
        let setting = self
            .cib
            .property("startup-fencing")
            .filter(|fencing| self.failure.partitioned_start && !fencing.is_true())?;
        self.fix_by_changing("nodes that are missing at startup are not fenced", setting, "true")
    }

    /// Explains why the fencing delays did not prevent a fencing race between two nodes.
    fn fencing_race(&self) -> Option<Diagnosis> {
        let (delays, target, nodes) = (self.failure.model.race?.delays, self.failure.target, self.nodes());
        let node_devices = [0, 1].map(|index| fencing::devices_for(self.cib, &nodes[index])[0]);
        let settings_named =
            |name| node_devices.into_iter().filter_map(move |device| self.cib.parameter(device, name));
        let mut settings: Vec<_> =
            ["pcmk_delay_base", "delay", "pcmk_delay_max"].into_iter().flat_map(settings_named).collect();
        settings.dedup_by_key(|setting| setting.node);
        let quoted =
            join_with_and(&settings.iter().map(|setting| self.files.quote(*setting)).collect::<Vec<_>>());
        let by_priority =
            self.cib.property("priority-fencing-delay").filter(|delay| !delay.value.starts_with('0'));
        let has_priority = self.failure.model.resources.iter().any(|resource| resource.priority != 0);
        let why = match by_priority.map(|delay| self.files.quote(delay)) {
            Some(delay) if !has_priority => {
                format!("{delay} has no effect because no resource has a priority")
            }
            Some(delay) if self.failure.partitioned_start => {
                format!("{delay} has no effect while no resource is running")
            }
            Some(delay) => format!("{delay} does not give either node a sufficient head start"),
            None if settings.is_empty() => "no fence device has a delay".to_owned(),
            None if delays.iter().any(|delay| delay.random > 0.0) => {
                format!("the random fencing delays are too short: {quoted}")
            }
            None if delays[0] == delays[1] => format!("both nodes have the same fencing delay: {quoted}"),
            None => format!("the fencing delays differ by less than the time to power off a node: {quoted}"),
        };
        let other = delays[1 - target];
        let safe_delay = (other.fixed + other.random + SAFE_DELAY_GAP_SECS).ceil();
        // A single device may fence both nodes, in which case it needs a delay per node.
        let value = match node_devices[0] == node_devices[1] {
            true => format!("{}:{safe_delay}s;{}:0s", nodes[target], nodes[1 - target]),
            false => format!("{safe_delay}s"),
        };
        let delay_max = self.cib.parameter(node_devices[target], "pcmk_delay_max");
        let instead = if delay_max.is_some() { " instead of pcmk_delay_max" } else { "" };
        self.fix_in_cib(
            why,
            format!("with pcmk_delay_base={value} on {}{instead}", id(node_devices[target])),
            |edits| {
                edits.set_parameter(node_devices[target], "pcmk_delay_base", &value);
                delay_max.into_iter().for_each(|delay_max| edits.change(delay_max, "0"));
            },
        )
    }

    fn wait_for_all_disabled(&self) -> Option<Diagnosis> {
        let found = self.files.conf.find("quorum wait_for_all").filter(|(value, _)| *value == "0");
        // The fix removes `wait_for_all: 0`. That helps only if `two_node` is set, because only then is
        // `wait_for_all` enabled by default.
        let found = found.filter(|_| self.files.conf.value("quorum two_node") == Some("1"))?;
        self.fix_by_removing("a node that boots alone has quorum", "wait_for_all", found)
    }

    fn ignores_quorum(&self) -> Option<Diagnosis> {
        let policy = self.cib.property("no-quorum-policy").filter(|policy| policy.is("ignore"))?;
        self.fix_by_changing("an isolated node ignores the loss of quorum", policy, "stop")
    }

    /// Detects vote settings under which quorum differs from a majority of the nodes.
    fn unusual_votes(&self) -> Option<Diagnosis> {
        let (conf, network) = (&self.files.conf, &self.failure.model.network);
        let odd = |member: &'a Section| member.find("quorum_votes").filter(|(votes, _)| *votes != "1");
        if let Some(votes) = conf.members().into_iter().find_map(odd) {
            return self.fix_by_removing("a node does not have exactly one vote", "quorum_votes", votes);
        }
        let count = network.nodes.len();
        let is_odd = |votes: usize| votes < count || votes > count && !network.quorum_device;
        let expected =
            conf.find("quorum expected_votes").filter(|(votes, _)| votes.parse().is_ok_and(is_odd))?;
        self.fix_by_removing(
            &format!("the expected votes do not match the {count} nodes"),
            "expected_votes",
            expected,
        )
    }

    fn two_node_missing(&self) -> Option<Diagnosis> {
        let keeps_quorum =
            self.files.conf.value("quorum two_node") == Some("1") || self.failure.model.network.quorum_device;
        if self.nodes().len() != 2 || keeps_quorum || self.ignores_quorum().is_some() {
            return None;
        }
        let mut files = self.files.clone();
        files.conf.remove_matching(&|name| ["two_node", "auto_tie_breaker"].contains(&name));
        files.conf.section_or_insert(&["quorum"]).set("two_node", Some("1"));
        let why = format!(
            "the surviving node loses quorum because {} lacks `two_node: 1`",
            display_name(&files.conf_path)
        );
        Some(Diagnosis { cause: why, fix: "with `two_node: 1`".into(), files })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use uo2cb_core::judge::service::Fence;
    use uo2cb_core::{Instant, NodeNum};

    use super::super::fixtures::{CONF, build_model, cib_with, files, nvpairs};
    use super::*;

    /// Returns the cause and the fix as text. Asserts that the corrected configuration is valid and no longer
    /// has that cause.
    fn explained(violation: &Violation, conf: &str, cib: &str) -> String {
        let cause = |files: &ClusterFiles| {
            let victim = cib.contains("on-fail").then_some(0);
            Failure {
                files,
                model: &build_model(files),
                violation,
                target: 0,
                failed_resource: victim,
                partitioned_start: cib.contains("startup"),
            }
            .diagnose(&[])
        };
        let Some(first) = cause(&files(conf, cib)) else { return String::new() };
        assert_ne!(cause(&first.files).map(|next| next.cause).as_ref(), Some(&first.cause));
        format!("{} / {}", first.cause, first.fix)
    }

    fn quorum(line: &str) -> String {
        CONF.replace("two_node: 1", line)
    }

    #[test]
    fn diagnoses_multiple_active_resources() {
        let (on, since, time) = (Default::default(), Instant::default(), Duration::ZERO);
        let twice = Violation::Twice { services: vec![0], promoted: false, on, since, time };
        for (parent, block, settings, expected) in [
            ("options", "", "", ""),
            (
                "options",
                "",
                "fencing-enabled=no",
                "fencing is disabled: fencing-enabled=no (cib.xml:5) / with fencing enabled",
            ),
            (
                "shop",
                "meta_attributes",
                "requires=nothing",
                "shop starts without waiting for fencing: requires=nothing (cib.xml:11) / with requires=fencing",
            ),
            (
                "configuration",
                "rsc_defaults meta_attributes",
                "requires=quorum",
                "shop-fs starts without waiting for fencing: requires=quorum (cib.xml:33) / with requires=fencing",
            ),
            (
                "configuration",
                "op_defaults meta_attributes",
                "on-fail=ignore",
                "a failed stop of shop-fs is treated as successful: on-fail=ignore (cib.xml:33) / with on-fail=fence",
            ),
            (
                "options",
                "",
                "startup-fencing=false",
                "nodes that are missing at startup are not fenced: startup-fencing=false (cib.xml:5) / with startup-fencing=true",
            ),
            (
                "options",
                "",
                "stonith-watchdog-timeout=10",
                "both nodes keep quorum, and each assumes that the other's watchdog has fired: stonith-watchdog-timeout=10 (cib.xml:5) / with fencing enabled",
            ),
        ] {
            assert_eq!(explained(&twice, CONF, &cib_with(&[(parent, &nvpairs(block, settings))])), expected);
        }
    }

    #[test]
    fn diagnoses_fencing_races_and_loops() {
        let [by, of] = [1, 2].map(|node| NodeNum::new(node).unwrap());
        let fences = vec![Fence { at: Instant::default(), by, of }];
        for (nord, sued, option, expected) in [
            ("", "", "", "no fence device has a delay / with pcmk_delay_base=10s on power-nord"),
            (
                "delay=5",
                "pcmk_delay_base=5s",
                "",
                "both nodes have the same fencing delay: pcmk_delay_base=5s (cib.xml:27) and delay=5 (cib.xml:21) / with pcmk_delay_base=15s on power-nord",
            ),
            (
                "pcmk_delay_base=1",
                "",
                "",
                "the fencing delays differ by less than the time to power off a node: pcmk_delay_base=1 (cib.xml:21) / with pcmk_delay_base=10s on power-nord",
            ),
            (
                "pcmk_delay_max=3",
                "",
                "",
                "the random fencing delays are too short: pcmk_delay_max=3 (cib.xml:21) / with pcmk_delay_base=10s on power-nord instead of pcmk_delay_max",
            ),
        ] {
            let [nord, sued, option] = [nord, sued, option].map(|settings| nvpairs("", settings));
            let cib = cib_with(&[
                ("power-nord-attributes", &nord),
                ("power-sued-attributes", &sued),
                ("options", &option),
            ]);
            assert_eq!(explained(&Violation::AllDead(fences.clone()), CONF, &cib), expected);
        }
        for (line, expected) in [
            (
                "two_node: 1\nwait_for_all: 0",
                "a node that boots alone has quorum: `wait_for_all: 0` (corosync.conf:23) / without `wait_for_all: 0`",
            ),
            (
                "expected_votes: 1",
                "the expected votes do not match the 2 nodes: `expected_votes: 1` (corosync.conf:22) / without `expected_votes: 1`",
            ),
        ] {
            assert_eq!(explained(&Violation::Loop(fences.clone()), &quorum(line), &cib_with(&[])), expected);
        }
    }

    #[test]
    fn diagnoses_missing_failover() {
        let no_failover = Violation::Nobody { services: vec![1], promoted: false, back: true };
        let ban =
            |what, from| format!("<rsc_location id='ban' rsc='{what}' node='{from}' score='-INFINITY'/>");
        let rule = "<rsc_location id='only' rsc='shop'><rule score='-INFINITY'><expression attribute='#uname' operation='ne' value='nord'/></rule></rsc_location>";
        let standby = format!("<node uname='sued'>{}</node>", nvpairs("instance_attributes", "standby=on"));
        for (parent, xml, expected) in [
            (
                "options",
                nvpairs("", "symmetric-cluster=no"),
                "resources run only where a location constraint allows it: symmetric-cluster=no (cib.xml:5) / with symmetric-cluster=true",
            ),
            ("constraints", ban("shop", "nord"), ""),
            ("constraints", ban("power-nord", "nord"), ""),
            (
                "constraints",
                ban("shop", "sued"),
                "shop is banned from sued by constraint ban (cib.xml:32) / without constraint ban",
            ),
            (
                "constraints",
                rule.into(),
                "shop is banned from sued by constraint only (cib.xml:32) / without constraint only",
            ),
            (
                "constraints",
                ban("power-nord", "sued"),
                "location constraints ban power-nord from all nodes except its target nord (cib.xml:32) / without these constraints",
            ),
            (
                "nodes",
                standby,
                "sued is in standby or maintenance mode: standby=on (cib.xml:9) / with standby=off",
            ),
            (
                "power-nord",
                nvpairs("meta_attributes", "target-role=Stopped"),
                "fencing of nord depends on power-nord, which is disabled: target-role=Stopped (cib.xml:20) / with target-role=Started",
            ),
            (
                "operations",
                "<op name='stop' on-fail='block'/>".into(),
                "a failed stop of shop-fs blocks its recovery: on-fail=block (cib.xml:16) / with on-fail=fence",
            ),
        ] {
            assert_eq!(explained(&no_failover, CONF, &cib_with(&[(parent, &xml)])), expected);
        }
        assert_eq!(
            explained(&no_failover, &CONF.replace("nord", "nord.example.org"), &cib_with(&[])),
            "no fence device can fence nord.example.org: pcmk_host_list=nord (cib.xml:22) matches no cluster node / with a fence device for each node"
        );
        assert_eq!(
            explained(&no_failover, &quorum(""), &cib_with(&[])),
            "the surviving node loses quorum because corosync.conf lacks `two_node: 1` / with `two_node: 1`"
        );
    }
}
