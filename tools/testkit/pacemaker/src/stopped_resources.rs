//! Finds out why Pacemaker leaves a resource stopped, and whether that is intended.
//!
//! The method is an experiment. All settings of one [`ObstacleKind`] are undone, and Pacemaker's scheduler is
//! asked again. If the resource now runs, that kind of setting had stopped it. This module therefore does not
//! need to follow dependencies between resources or evaluate rules. The scheduler does both.

use std::collections::{BTreeMap, BTreeSet};

use roxmltree::Node;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_xml;

use super::cib_query::{
    Cib, INFINITY, Setting, children, constrained_ids, has_rule, id, parse_score, referable_ids,
};
use super::input::ClusterFiles;
use super::model::{ClusterModel, PROMOTION_SCORE, Role};
use super::scheduler::Parameters;
use super::xml_edit::Edits;

/// The reason why it is not a violation if a role runs nowhere.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Exemption {
    /// The configuration disables the role, or the user has stated that it may stop.
    Intended(String),
    /// A setting stops the role, and only the user knows whether that is intended. A run with such a role is
    /// inconclusive at best.
    Unconfirmed(String),
    /// The role might run in the real cluster, but the lab cannot tell. A run with such a role is
    /// inconclusive at best.
    Untestable(String),
}

/// A kind of setting that can keep a resource from running. To *relax* a kind is to undo all its settings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ObstacleKind {
    /// `target-role` and clone limits of zero.
    Disabled,
    /// Maintenance mode and `is-managed=false`.
    Unmanaged,
    /// Settings that prevent a failover and are usually a mistake. These are constraints left by `pcs
    /// resource move`, nodes in standby, and rules on node attributes that the lab can reproduce.
    LikelyMistake,
    /// Settings that make a resource give way to another one. These are utilization limits, and colocations
    /// that keep a resource away from another resource or tie it to an unpromoted instance.
    GivesWay,
    /// Conditions that the lab cannot reproduce: tickets, dates, and attributes that only real agents set.
    External,
    /// Location constraints that name nodes, and `symmetric-cluster=false`.
    Pinned,
}

/// A setting or constraint that may keep a resource from running.
pub(crate) struct Obstacle<'a> {
    /// The setting with its location, for messages.
    pub(crate) text: String,
    pub(crate) node: Node<'a, 'a>,
    /// The value that undoes a setting. `None` for a constraint.
    pub(crate) value: Option<&'static str>,
}

impl Obstacle<'_> {
    pub(crate) fn undo(&self, cib: &Cib<'_>, edits: &mut Edits<'_>) {
        let rules: Vec<_> = children(self.node, "rule").map(|rule| cib.resolve_ref(rule)).collect();
        match self.value {
            Some(value) => edits.set(self.node, "value", Some(value)),
            None if rules.is_empty() => edits.remove(self.node),
            // Do not remove the rules, because other constraints may refer to them. Instead, make each rule
            // match all nodes with a score of 1. An opt-in cluster needs such a score to run the resource at
            // all.
            None => {
                for rule in rules {
                    edits.set(rule, "score", Some("1"));
                    edits.set(rule, "score-attribute", None);
                    edits.set(rule, "boolean-op", Some("or"));
                    let id = escape_xml(id(rule));
                    let always =
                        format!("<expression id=\"lab-{id}\" attribute=\"#uname\" operation=\"defined\"/>");
                    edits.prepend_children(rule, &always);
                }
            }
        }
    }

    /// Whether this obstacle applies to the primitive, its group or its clone. A setting applies to the
    /// element that contains it, and a constraint to the elements that it names.
    fn concerns(&self, primitive: Node<'_, '_>) -> bool {
        let owner = if self.value.is_some() { self.node.ancestors().nth(2).map(id) } else { None };
        constrained_ids(self.node).chain(owner).any(|name| referable_ids(primitive).any(|own| own == name))
    }
}

pub(crate) struct ObstacleFinder<'a> {
    pub(crate) model: &'a ClusterModel,
    pub(crate) files: &'a ClusterFiles,
    pub(crate) cib: &'a Cib<'a>,
}

impl<'a> ObstacleFinder<'a> {
    pub(crate) fn find(&self, kind: ObstacleKind) -> Vec<Obstacle<'a>> {
        let is_on_node = |setting: Setting<'_>| setting.node.ancestors().any(|one| one.has_tag_name("node"));
        let settings = |name, value, applies: &dyn Fn(Setting<'_>) -> bool| -> Vec<_> {
            let obstacle = |setting: Setting<'a>| Obstacle {
                text: self.files.quote(setting),
                node: setting.node,
                value: Some(value),
            };
            self.cib.all_nvpairs(name).filter(|setting| applies(*setting)).map(obstacle).collect()
        };

        let settings = match kind {
            ObstacleKind::Disabled => {
                let limits = ["clone-max", "promoted-max", "master-max"]
                    .map(|name| settings(name, "1", &|max| max.is("0")));
                let is_disabled =
                    |role: Setting<'_>| ["stopped", "slave", "unpromoted"].iter().any(|one| role.is(one));
                [settings("target-role", "Started", &is_disabled)].into_iter().chain(limits).collect()
            }
            ObstacleKind::Unmanaged => vec![
                settings("maintenance-mode", "false", &|mode| mode.is_true()),
                settings("stop-all-resources", "false", &|stop| stop.is_true()),
                settings("maintenance", "false", &|mode| mode.is_true()),
                settings("is-managed", "true", &|managed| managed.is_false()),
                settings("is-managed-default", "true", &|managed| managed.is_false()),
            ],
            ObstacleKind::LikelyMistake => ["standby", "maintenance"]
                .map(|name| settings(name, "off", &|mode| mode.is_true() && is_on_node(mode)))
                .into(),
            ObstacleKind::Pinned => {
                vec![settings("symmetric-cluster", "true", &|symmetric| symmetric.is_false())]
            }
            ObstacleKind::GivesWay => {
                vec![settings("placement-strategy", "default", &|strategy| !strategy.is("default"))]
            }
            ObstacleKind::External => Vec::new(),
        };

        let constraint = |node| {
            let (_, condition) = self.classify(node).filter(|(found, _)| *found == kind)?;
            let text = format!("constraint {} ({}){condition}", id(node), self.files.location(node));
            Some(Obstacle { text, node, value: None })
        };
        self.cib.constraints().filter_map(constraint).chain(settings.into_iter().flatten()).collect()
    }

    /// Classifies a constraint, or returns `None` if it cannot keep a resource from running. For
    /// `ObstacleKind::External`, the string says what the constraint depends on. Otherwise it is empty.
    fn classify(&self, constraint: Node<'a, 'a>) -> Option<(ObstacleKind, String)> {
        let score = constraint.attribute("score").map_or(0, parse_score);
        let external = |condition: &str| Some((ObstacleKind::External, format!(" depends on {condition}")));
        let kind = match constraint.tag_name().name() {
            "rsc_ticket" => return external(&format!("the ticket {}", constraint.attribute("ticket")?)),
            "rsc_colocation" => {
                let follows_replica =
                    matches!(constraint.attribute("with-rsc-role"), Some("Slave" | "Unpromoted"));
                (score == -INFINITY || follows_replica).then_some(ObstacleKind::GivesWay)?
            }
            "rsc_location" => {
                let rules = constraint.descendants().flat_map(|one| self.cib.resolve_ref(one).descendants());
                let parts: Vec<_> = rules.filter(|one| one.is_element()).collect();
                let names = parts
                    .iter()
                    .filter_map(|one| one.attribute("attribute").or(one.attribute("score-attribute")));
                let mut attributes = names.filter(|name| !name.starts_with('#'));
                let is_from_move = id(constraint).starts_with("cli-");

                if parts.iter().any(|one| one.has_tag_name("date_expression")) && !is_from_move {
                    return external("the date or time");
                } else if let Some(name) = attributes.clone().find(|name| !self.is_reproduced(name)) {
                    return external(&format!("the node attribute {name}, which only a real agent sets"));
                } else if score >= 0 && !has_rule(constraint) {
                    return None;
                } else if is_from_move || attributes.next().is_some() {
                    ObstacleKind::LikelyMistake
                } else {
                    ObstacleKind::Pinned
                }
            }
            _ => return None,
        };
        Some((kind, String::new()))
    }

    /// Whether a node attribute has the same values in the lab as in the real cluster, even after a failover.
    fn is_reproduced(&self, name: &str) -> bool {
        let mut permanent =
            self.cib.nodes().flat_map(|node| node.descendants()).filter_map(|pair| pair.attribute("name"));
        self.model.scheduler.agent_attributes.values().any(|attribute| attribute.name == name)
            || permanent.any(|known| known == name) && !self.is_replication_state(name)
    }

    /// Whether a replication agent stores its state in this permanent attribute, as in `pgsql-data-status`.
    fn is_replication_state(&self, name: &str) -> bool {
        let mut promotable = self.model.resources.iter().filter(|resource| resource.is_promotable);
        promotable.any(|resource| {
            name.starts_with(&format!("{}-", resource.name))
                || name.starts_with("hana_") && resource.agent.starts_with("SAPHana")
        })
    }
}

/// For each stopped role, the kind of setting that stopped it and a description of that setting.
type Findings = BTreeMap<Role, (ObstacleKind, String)>;

impl ClusterModel {
    /// Finds out which kind of setting stops each `stopped` role while the nodes in `down` are offline. The
    /// `kinds` are undone one by one, and each stays undone. When a role begins to run, the kind that was
    /// undone last is its cause.
    fn relax(
        &self,
        mut stopped: BTreeSet<Role>,
        down: &BTreeSet<usize>,
        kinds: &[ObstacleKind],
    ) -> Result<Findings, CommandError> {
        let mut files = self.files.clone();
        let mut scheduler = self.scheduler.clone();
        let mut findings = Findings::new();
        for &kind in kinds {
            let cib = files.parse()?;
            let obstacles = ObstacleFinder { model: self, files: &files, cib: &cib }.find(kind);
            let mut reasons: Vec<_> = obstacles.iter().map(|obstacle| obstacle.text.clone()).collect();
            if kind == ObstacleKind::External {
                reasons.extend(reset_recorded_attributes(&mut scheduler.attributes));
            }
            if stopped.is_empty() || reasons.is_empty() {
                continue;
            }

            let mut edits = Edits::new(&files.cib);
            for obstacle in &obstacles {
                obstacle.undo(&cib, &mut edits);
            }
            let relaxed = files.with_cib(edits.apply());
            let running = self.roles(&scheduler.place(&relaxed, down)?);

            for role in stopped.iter().filter(|role| running.contains_key(role)) {
                let primitive = cib.by_id(&self.resources[role.resource].name);
                let own =
                    primitive.and_then(|primitive| obstacles.iter().find(|one| one.concerns(primitive)));
                let reason = match own {
                    Some(obstacle) => obstacle.text.clone(),
                    None => reasons[..reasons.len().min(2)].join(" or "),
                };
                findings.insert(*role, (kind, reason));
            }
            stopped.retain(|role| !running.contains_key(role));
            files = relaxed;
        }
        Ok(findings)
    }

    /// Finds exemptions for the `stopped` roles, which Pacemaker does not run in the healthy cluster. The
    /// result contains only the roles that are exempt.
    pub(crate) fn exempt_stopped(
        &self,
        stopped: BTreeSet<Role>,
    ) -> Result<BTreeMap<Role, Exemption>, CommandError> {
        use ObstacleKind::{Disabled, External, GivesWay, Unmanaged};
        let findings =
            self.relax(stopped.clone(), &BTreeSet::new(), &[Disabled, Unmanaged, External, GivesWay])?;
        let exemption = |role: &Role| match findings.get(role) {
            Some((Disabled, setting)) => Some(Exemption::Intended(format!("{setting} is set"))),
            Some((Unmanaged, setting)) => Some(Exemption::Untestable(format!("{setting} is set"))),
            Some((GivesWay, setting)) => Some(Exemption::Unconfirmed(format!("of {setting}"))),
            Some((_, condition)) => Some(Exemption::Untestable(condition.clone())),
            None => self.remote_node_exemption(),
        };
        Ok(stopped.iter().filter_map(|role| Some((*role, exemption(role)?))).collect())
    }

    fn remote_node_exemption(&self) -> Option<Exemption> {
        self.has_remote_nodes
            .then(|| Exemption::Untestable("a remote node, which was left out, may be needed".into()))
    }

    /// Finds exemptions for the `lost` roles, which ran nowhere while the nodes in `down` were offline.
    /// `others_survived` is true if any other service failed over or kept running.
    pub(crate) fn exempt_lost(
        &self,
        lost: &BTreeSet<Role>,
        down: &BTreeSet<usize>,
        others_survived: bool,
    ) -> Result<BTreeMap<Role, Exemption>, CommandError> {
        use ObstacleKind::{External, GivesWay, LikelyMistake, Pinned};
        let (allowed, mut stopped): (BTreeSet<Role>, BTreeSet<Role>) =
            lost.iter().partition(|role| self.resources[role.resource].may_stop);
        let mut exemptions: BTreeMap<_, _> =
            allowed.into_iter().map(|role| (role, allowed_to_stop())).collect();

        // Consider only the roles that the scheduler cannot place. If the scheduler can place a lost role,
        // the cause is not the configuration but something like failed fencing.
        let placed = self.roles(&self.scheduler.place(&self.files, down)?);
        stopped.retain(|role| !placed.contains_key(role));
        let findings = self.relax(stopped.clone(), down, &[LikelyMistake, GivesWay, External, Pinned])?;
        for role in stopped {
            let exemption = match findings.get(&role) {
                Some((External, condition)) => Some(Exemption::Untestable(condition.clone())),
                // If no service survives, the cluster has not failed over at all, which is a violation.
                Some((kind, setting)) if *kind == GivesWay || *kind == Pinned && others_survived => {
                    Some(Exemption::Unconfirmed(format!("of {setting}")))
                }
                Some(_) => None,
                None => self.remote_node_exemption(),
            };
            exemptions.extend(exemption.map(|exemption| (role, exemption)));
        }
        Ok(exemptions)
    }

    /// Records the user's statement that these primitives, groups or clones may stop during a fault.
    pub fn allow_stop(&mut self, ids: &[String]) -> Result<(), CommandError> {
        let cib = self.files.parse()?;
        for name in ids {
            let mut is_known = false;
            for resource in &mut self.resources {
                if cib.by_id(&resource.name).is_some_and(|own| referable_ids(own).any(|id| id == name)) {
                    resource.may_stop = true;
                    is_known = true;
                }
            }
            if !is_known {
                return Err(CommandError::usage(format!(
                    "--may-stop: the CIB has no resource {name:?}; use the ID of a primitive, group or clone"
                )));
            }
        }

        for (role, exemption) in &mut self.exemptions {
            if self.resources[role.resource].may_stop && matches!(exemption, Exemption::Unconfirmed(_)) {
                *exemption = allowed_to_stop();
            }
        }
        Ok(())
    }
}

/// Resets the promotion scores and health attributes that the CIB records to values that let resources run, and
/// describes each one. They count as external conditions, because the real agents would change them.
fn reset_recorded_attributes(attributes: &mut [Parameters]) -> Vec<String> {
    let mut reasons = Vec::new();
    for (name, value) in attributes.iter_mut().flatten() {
        let is_score = name.starts_with("master-");
        if is_score && parse_score(value) <= 0 || name.starts_with("#health") || name == "standby" {
            reasons.push(format!("the CIB records the node attribute {name}={value}"));
            *value = if is_score { PROMOTION_SCORE } else { "0" }.to_owned();
        }
    }
    reasons
}

fn allowed_to_stop() -> Exemption {
    Exemption::Intended("--may-stop allows it".into())
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{CONF, build_model, cib_with, nvpairs, primitive};
    use super::*;

    fn exemption(model: &ClusterModel, exemptions: &BTreeMap<Role, Exemption>, name: &str) -> String {
        let resource = model.resources.iter().position(|resource| resource.name == name).unwrap();
        match exemptions.get(&Role { resource, promoted: false }) {
            Some(Exemption::Intended(reason)) => format!("intended: {reason}"),
            Some(Exemption::Untestable(reason)) => format!("untestable: {reason}"),
            Some(Exemption::Unconfirmed(reason)) => format!("unconfirmed: {reason}"),
            None => String::new(),
        }
    }

    fn needs_attribute(name: &str) -> String {
        format!(
            "<rsc_location id='l' rsc='shop-web'><rule id='r' score='-INFINITY'><expression id='e' attribute='{name}' operation='not_defined'/></rule></rsc_location>"
        )
    }

    #[test]
    #[ignore = "cluster tier: needs Pacemaker"]
    fn pacemaker_decides_which_resources_may_stay_stopped() {
        let disabled = primitive("db", "Dummy", &nvpairs("meta_attributes", "target-role=Stopped"));
        let rule = "<rule id='r' score='0'><rsc_expression id='e' class='systemd'/></rule><nvpair";
        let by_class =
            nvpairs("rsc_defaults meta_attributes", "target-role=Stopped").replacen("<nvpair", rule, 1);
        let ticket = "<rsc_ticket id='t' rsc='shop' ticket='site'/>";
        let status = |xml: &str| ("cib", format!("<status>{xml}</status>"));
        let constraint = |xml: &str| ("constraints", xml.to_owned());
        let colocation = "<rsc_colocation id='c' rsc='shop' with-rsc='db' score='INFINITY'/>";
        let order = "<rsc_order id='o' first='shop' then='db'/>";
        let granted = "<tickets><ticket_state id='site' granted='true'/></tickets>";
        let ready = nvpairs("transient_attributes instance_attributes", "ready=1");

        for (more, expected) in [
            (
                vec![("shop-fs", nvpairs("meta_attributes", "target-role=Stopped"))],
                ["intended: target-role=Stopped (cib.xml:12) is set"; 2],
            ),
            (vec![("configuration", by_class)], ["", "intended: target-role=Stopped (cib.xml:33) is set"]),
            (
                vec![("options", nvpairs("", "maintenance-mode=true"))],
                ["untestable: maintenance-mode=true (cib.xml:5) is set"; 2],
            ),
            (
                vec![("configuration", nvpairs("rsc_defaults meta_attributes", "is-managed=no"))],
                ["untestable: is-managed=no (cib.xml:33) is set"; 2],
            ),
            (vec![("resources", disabled.clone()), constraint(order)], [""; 2]),
            (
                vec![("resources", disabled), constraint(colocation)],
                ["intended: target-role=Stopped (cib.xml:31) is set"; 2],
            ),
            (
                vec![constraint(ticket)],
                ["untestable: constraint t (cib.xml:32) depends on the ticket site"; 2],
            ),
            (vec![constraint(ticket), status(granted)], [""; 2]),
            (
                vec![("constraints", needs_attribute("ready"))],
                [
                    "",
                    "untestable: constraint l (cib.xml:32) depends on the node attribute ready, which only a real agent sets",
                ],
            ),
            (
                vec![
                    ("constraints", needs_attribute("ready")),
                    status(&format!("<node_state id='1' uname='nord'>{ready}</node_state>")),
                ],
                [""; 2],
            ),
            (
                vec![
                    ("constraints", needs_attribute("pingd")),
                    ("resources", format!("<clone id='c'>{}</clone>", primitive("p", "ping", ""))),
                ],
                [""; 2],
            ),
        ] {
            let more: Vec<_> = more.iter().map(|(parent, xml)| (*parent, &**xml)).collect();
            let model = build_model(CONF, &cib_with(&more));

            let names = ["shop-fs", "shop-web"];
            assert_eq!(names.map(|name| exemption(&model, &model.exemptions, name)), expected, "{more:?}");
            let runs =
                [0, 1].map(|resource| model.placement.contains_key(&Role { resource, promoted: false }));
            assert_eq!(runs, expected.map(str::is_empty), "{more:?}");
        }
    }

    #[test]
    #[ignore = "cluster tier: needs Pacemaker"]
    fn only_the_user_can_excuse_a_lost_resource() {
        let ban = |id: &str, name: &str, node: &str, more: &str| {
            format!("<rsc_location id='{id}' rsc='{name}' node='{node}' score='-INFINITY' {more}/>")
        };
        let never = "resource-discovery='never'";
        let unconfirmed = "unconfirmed: of constraint b (cib.xml:32)";
        let apart = "<rsc_colocation id='b' rsc='log1' with-rsc='shop' score='-INFINITY'/>";

        for (name, constraints, others_survived, expected) in [
            ("log1", String::new(), true, ""),
            ("log1", ban("b", "log1", "sued", ""), true, unconfirmed),
            ("log1", ban("b", "log1", "sued", never), true, unconfirmed),
            ("log-nord", ban("b", "log-nord", "sued", ""), true, unconfirmed),
            ("log1", ban("b", "log1", "sued", "") + &ban("c", "log2", "nord", ""), true, unconfirmed),
            ("log1", apart.into(), true, unconfirmed),
            ("log1", ban("b", "log1", "sued", ""), false, ""),
            ("log-nord", ban("cli-ban", "log-nord", "sued", never), true, ""),
        ] {
            let resources = ["log1", "log2", "log-nord"].map(|name| primitive(name, "Dummy", "")).concat();
            let mut model =
                build_model(CONF, &cib_with(&[("resources", &resources), ("constraints", &constraints)]));
            let lose_nord = |model: &ClusterModel| {
                model.exempt_lost(&model.all_roles().collect(), &[0].into(), others_survived).unwrap()
            };
            assert_eq!(exemption(&model, &lose_nord(&model), name), expected, "{constraints}");

            model.allow_stop(&[name.into()]).unwrap();
            let exemptions = lose_nord(&model);
            assert_eq!(exemption(&model, &exemptions, name), "intended: --may-stop allows it");
            assert_eq!(exemption(&model, &exemptions, "shop-fs"), "");
        }
    }

    #[test]
    #[ignore = "cluster tier: needs Pacemaker"]
    fn resource_that_gives_way_by_utilization_needs_confirmation() {
        let memory = |amount| nvpairs("utilization", &format!("memory={amount}"));
        let nodes = [(1, "nord"), (2, "sued")]
            .map(|(id, name)| format!("<node id='{id}' uname='{name}'>{}</node>", memory(4)));
        let resources = [("a", 9), ("b", 5), ("c", 0)].map(|(name, priority)| {
            primitive(
                name,
                "Dummy",
                &(nvpairs("meta_attributes", &format!("priority={priority}")) + &memory(3)),
            )
        });
        let strategy = nvpairs("", "placement-strategy=utilization");
        let cib = cib_with(&[
            ("nodes", &nodes.concat()),
            ("resources", &resources.concat()),
            ("options", &strategy),
        ]);
        let mut model = build_model(CONF, &cib);

        let unconfirmed = "unconfirmed: of placement-strategy=utilization (cib.xml:5)";
        let lost = model.exempt_lost(&model.all_roles().collect(), &[0].into(), true).unwrap();
        assert_eq!(["a", "b"].map(|name| exemption(&model, &lost, name)), ["", unconfirmed]);
        assert_eq!(exemption(&model, &model.exemptions, "c"), unconfirmed);

        model.allow_stop(&["c".into(), "shop".into()]).unwrap();
        assert_eq!(exemption(&model, &model.exemptions, "c"), "intended: --may-stop allows it");
        assert_eq!(model.resources.iter().filter(|resource| resource.may_stop).count(), 3);
        assert_eq!(model.allow_stop(&["power-nord".into()]).unwrap_err().code, 2);
    }
}
