//! Asks Pacemaker what a CIB means: where resources run, and which parameters and options are in effect.
//!
//! Most answers come from the transition graph that `crm_simulate` computes for a cluster in which nothing runs
//! yet. The graph lists each start and promotion, with the attributes that the agent would receive.

use std::collections::{BTreeMap, BTreeSet};

use roxmltree::{Document, Node};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_xml;

use super::cib_query::{Cib, children, id, parse_score};
use super::input::ClusterFiles;
use super::lab_corosync::LabCorosyncConf;
use super::normalized_cib::NormalizedCib;
use super::resource_agents::AgentAttribute;
use super::tools::{CIB_FILE, Tools, Workspace};
use super::xml_edit::Edits;

/// The maximum number of times that the simulation is repeated. A started resource may set a node attribute,
/// and that attribute may change the placement of another resource.
const MAX_ATTRIBUTE_ROUNDS: usize = 5;

pub(crate) type Parameters = BTreeMap<String, String>;

/// An operation in a transition graph.
struct Action {
    resource: String,
    operation: String,
    node: usize,
    /// The resource's parameters, and meta attributes with the prefix `CRM_meta_`.
    parameters: Parameters,
}

/// What Pacemaker decides for a cluster in which nothing runs yet.
#[derive(Default)]
pub(crate) struct Placement {
    actions: Vec<Action>,
    /// The nodes on which the constraints allow each resource to run.
    pub(crate) allowed: BTreeMap<String, BTreeSet<usize>>,
}

impl Placement {
    /// Returns a `(resource, node)` pair for each start action. If `promoted` is true, returns the pairs for
    /// the promote actions instead.
    pub(crate) fn instances(&self, promoted: bool) -> impl Iterator<Item = (&str, usize)> {
        let operation = if promoted { "promote" } else { "start" };
        let actions = self.actions.iter().filter(move |one| one.operation == operation);
        actions.map(|one| (&*one.resource, one.node))
    }

    /// The resources with an instance whose failure would not make Pacemaker stop and recover it.
    pub(crate) fn unmonitored(&self) -> BTreeSet<&str> {
        let mut instances: BTreeSet<_> = self.instances(false).collect();
        for monitor in self.actions.iter().filter(|one| one.operation == "monitor") {
            let meta = |name: &str| monitor.parameters.get(name).map(String::as_str);
            let is_recurring = meta("CRM_meta_interval").is_some_and(|interval| interval != "0");
            if is_recurring
                && matches!(meta("CRM_meta_on_fail"), None | Some("restart" | "fence" | "standby"))
            {
                instances.remove(&(&*monitor.resource, monitor.node));
            }
        }
        instances.into_iter().map(|(resource, _)| resource).collect()
    }
}

/// The effective values of some cluster properties.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterOptions {
    pub(crate) fencing_enabled: bool,
    pub(crate) ignores_quorum: bool,
}

/// Runs Pacemaker's scheduler on variants of one cluster's CIB.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scheduler {
    pub(crate) tools: Tools,
    pub(crate) network: LabCorosyncConf,
    /// The transient attributes that each node has from the start.
    pub(crate) attributes: Vec<Parameters>,
    pub(crate) tickets: Vec<String>,
    /// The attributes that agents maintain, by resource and node.
    pub(crate) agent_attributes: BTreeMap<(String, usize), AgentAttribute>,
}

/// Parses the XML that a tool has printed, ignoring any warnings before it.
fn parse_output<'a>(program: &str, text: &'a str) -> Result<Document<'a>, CommandError> {
    Document::parse(&text[text.find('<').unwrap_or(0)..])
        .map_err(|error| CommandError::new(format!("cannot parse the output of {program}: {error}")))
}

/// Removes the instance number from an ID such as `web:1`.
fn without_instance(id: &str) -> &str {
    id.rsplit_once(':').filter(|(_, number)| number.parse::<u32>().is_ok()).map_or(id, |(name, _)| name)
}

/// Parses a line such as `pcmk__primitive_assign: web allocation score on elm: 100` into the resource, the node and
/// the score. The XML output cannot be used instead, because it has no scores in Pacemaker 3.0.0.
fn parse_score_line(line: &str) -> Option<(&str, &str, i64)> {
    let [.., resource, "allocation" | "assignment", "score", "on", node, score] =
        line.split_whitespace().collect::<Vec<_>>()[..]
    else {
        return None;
    };
    Some((without_instance(resource), node.strip_suffix(':')?, parse_score(score)))
}

impl Scheduler {
    /// Returns where Pacemaker places the resources that `files` configures. The nodes in `down` are offline,
    /// and all others are online.
    pub(crate) fn place(
        &self,
        files: &ClusterFiles,
        down: &BTreeSet<usize>,
    ) -> Result<Placement, CommandError> {
        let text = NormalizedCib::new(files, &files.parse()?, &self.network, &self.tools).text;
        let attributes_for = |placement: &Placement| {
            let mut all = self.attributes.clone();
            let started: BTreeSet<_> = placement.instances(false).collect();
            for ((resource, node), attribute) in &self.agent_attributes {
                if started.contains(&(resource, *node)) {
                    all[*node].insert(attribute.name.clone(), attribute.active.clone());
                } else if let Some(value) = &attribute.inactive {
                    all[*node].entry(attribute.name.clone()).or_insert_with(|| value.clone());
                }
            }
            all
        };

        let mut attributes = attributes_for(&Placement::default());
        let mut placement = self.simulate(&text, &attributes, down, &[])?;
        for _ in 0..MAX_ATTRIBUTE_ROUNDS {
            let before = std::mem::replace(&mut attributes, attributes_for(&placement));
            if attributes == before {
                break;
            }
            placement = self.simulate(&text, &attributes, down, &[])?;
        }
        Ok(placement)
    }

    /// Returns the effective parameters of each resource on each node. `text` is a normalized CIB, and `cib`
    /// is its parsed form.
    pub(crate) fn parameters(
        &self,
        text: &str,
        cib: &Cib<'_>,
    ) -> Result<BTreeMap<String, Vec<Parameters>>, CommandError> {
        // Without constraints, Pacemaker probes every resource on every node.
        let mut edits = Edits::new(text);
        if let Some(constraints) = cib.section("constraints") {
            edits.replace(constraints, "<constraints/>");
        }
        edits.set_properties(cib, &[("enable-startup-probes", "true"), ("symmetric-cluster", "true")]);

        let mut all = BTreeMap::new();
        for action in self.simulate(&edits.apply(), &self.attributes, &BTreeSet::new(), &[])?.actions {
            let on_each_node = all
                .entry(action.resource)
                .or_insert_with(|| vec![action.parameters.clone(); self.attributes.len()]);
            on_each_node[action.node] = action.parameters;
        }
        Ok(all)
    }

    /// Returns the effective `on-fail` of the stop operation for each of the `resources` that has one.
    pub(crate) fn stop_on_fail(
        &self,
        text: &str,
        cib: &Cib<'_>,
        resources: &[&str],
    ) -> Result<Parameters, CommandError> {
        // The stop actions in a transition graph carry the effective `on-fail`. To get such actions, pretend
        // that the resources are running, and make Pacemaker stop them.
        let mut edits = Edits::new(text);
        edits.set_properties(cib, &[("stop-all-resources", "true")]);
        let node = &self.network.nodes[0];
        let started: Vec<_> =
            resources.iter().map(|resource| format!("--op-inject={resource}_start_0@{node}=0")).collect();
        let actions = self.simulate(&edits.apply(), &self.attributes, &BTreeSet::new(), &started)?.actions;
        let stops = actions.into_iter().filter(|action| action.operation == "stop");
        Ok(stops
            .filter_map(|mut stop| Some((stop.resource, stop.parameters.remove("CRM_meta_on_fail")?)))
            .collect())
    }

    /// Returns the effective value of a resource's meta attribute, if it has one.
    pub(crate) fn meta_attribute(
        &self,
        text: &str,
        resource: &str,
        name: &str,
    ) -> Result<Option<String>, CommandError> {
        let args = [format!("--resource={resource}"), "--meta".into(), format!("--get-parameter={name}")];
        let output = self.workspace(text, &self.attributes)?.run("crm_resource", &args)?;
        let value = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        Ok(Some(value).filter(|value| output.status.success() && !value.is_empty()))
    }

    pub(crate) fn options(&self, text: &str) -> Result<ClusterOptions, CommandError> {
        let workspace = self.workspace(text, &self.attributes)?;
        let output = workspace.stdout("crm_mon", &["--one-shot", "--output-as=xml"])?;
        let document = parse_output("crm_mon", &output)?;
        let options = document.descendants().find(|one| one.has_tag_name("cluster_options"));
        let value = |name| options.and_then(|options| options.attribute(name));
        let Some(fencing) = value("stonith-enabled").or(value("fencing-enabled")) else {
            return Err(CommandError::new("crm_mon did not report whether fencing is enabled"));
        };
        let ignores_quorum = value("no-quorum-policy") == Some("ignore");
        Ok(ClusterOptions { fencing_enabled: fencing == "true", ignores_quorum })
    }

    /// Creates a workspace with the CIB `text`, plus a status section with the nodes' `attributes`.
    fn workspace(&self, text: &str, attributes: &[Parameters]) -> Result<Workspace<'_>, CommandError> {
        let mut status = String::new();
        for (index, (name, id)) in self.network.nodes.iter().zip(&self.network.ids).enumerate() {
            let pair = |(number, (name, value)): (usize, (&String, &String))| {
                let name = escape_xml(name);
                let value = escape_xml(value);
                format!("<nvpair id=\"status-{index}-{number}\" name=\"{name}\" value=\"{value}\"/>")
            };
            let id = escape_xml(id);
            let pairs: String = attributes[index].iter().enumerate().map(pair).collect();
            status += &format!(
                "<node_state id=\"{id}\" uname=\"{name}\"><transient_attributes id=\"{id}\">\
                 <instance_attributes id=\"status-{id}\">{pairs}</instance_attributes></transient_attributes></node_state>"
            );
        }

        let (start, end) = text.split_at(text.rfind("</cib>").unwrap_or(text.len()));
        self.tools.workspace(&format!("{start}<status>{status}</status>{end}"))
    }

    fn simulate(
        &self,
        text: &str,
        attributes: &[Parameters],
        down: &BTreeSet<usize>,
        more: &[String],
    ) -> Result<Placement, CommandError> {
        let workspace = self.workspace(text, attributes)?;
        let nodes = &self.network.nodes;

        let mut args = ["--run", "--show-scores", "--quorum=true"].map(String::from).to_vec();
        args.push(format!("--xml-file={}", workspace.path(CIB_FILE)));
        args.push(format!("--save-graph={}", workspace.path("graph.xml")));
        args.extend(self.tickets.iter().map(|ticket| format!("--ticket-grant={ticket}")));
        let state =
            |(index, node)| format!("--node-{}={node}", if down.contains(&index) { "down" } else { "up" });
        args.extend(nodes.iter().enumerate().map(state).chain(more.iter().cloned()));

        let scores = workspace.stdout("crm_simulate", &args)?;
        let graph = workspace.read("graph.xml")?;

        let node_index = |name: &str| nodes.iter().position(|node| node.eq_ignore_ascii_case(name));
        let mut placement = Placement::default();
        for (resource, node, score) in scores.lines().filter_map(parse_score_line) {
            let allowed = placement.allowed.entry(resource.to_owned()).or_default();
            if score >= 0 {
                allowed.extend(node_index(node));
            }
        }

        let action = |op: Node<'_, '_>| {
            let attributes = children(op, "attributes").next()?.attributes();
            Some(Action {
                resource: without_instance(id(children(op, "primitive").next()?)).to_owned(),
                operation: op.attribute("operation")?.to_owned(),
                node: node_index(op.attribute("on_node")?)?,
                parameters: attributes.map(|one| (one.name().to_owned(), one.value().to_owned())).collect(),
            })
        };
        let graph = parse_output("crm_simulate", &graph)?;
        placement.actions =
            graph.descendants().filter(|one| one.has_tag_name("rsc_op")).filter_map(action).collect();

        // Without the scores, every fence device would appear to be unusable.
        if placement.allowed.is_empty() && placement.instances(false).next().is_some() {
            let why = "crm_simulate printed no allocation scores; this Pacemaker version is not supported";
            return Err(CommandError::new(why));
        }
        Ok(placement)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_of_pacemaker_2_and_3_are_parsed() {
        for bullet in ["", "  * "] {
            let line = format!("{bullet}pcmk__primitive_assign: web:1 allocation score on elm: -INFINITY");
            assert_eq!(parse_score_line(&line), Some(("web", "elm", -1_000_000)));
        }
        assert_eq!(parse_score_line("web:0 promotion score on elm: 10"), None);
    }
}
