//! Converts the user's CIB so that the installed Pacemaker can run it on the lab's nodes, without changing
//! its meaning.
//!
//! The result has no status section, bundles or remote nodes, and keeps the line numbers of the user's file.
//! It still contains the user's passwords.

use std::collections::{BTreeMap, HashSet};
use std::fs;

use roxmltree::Node;
use uo2cb_sys::escape::escape_xml;

use super::cib_query::{Cib, RENAMED_PROPERTIES, children, constrained_ids, id, parse_score};
use super::input::ClusterFiles;
use super::lab_corosync::LabCorosyncConf;
use super::tools::Tools;
use super::xml_edit::{Edits, nvpair_xml};

/// Attributes of the `cib` element that the cluster maintains itself. A different Pacemaker version might reject
/// them.
const RUNTIME_ATTRIBUTES: [&str; 9] = [
    "crm_feature_set",
    "dc-uuid",
    "have-quorum",
    "no-quorum-panic",
    "cib-last-written",
    "update-origin",
    "update-client",
    "update-user",
    "execution-date",
];

#[derive(Default)]
pub(crate) struct NormalizedCib {
    pub(crate) text: String,
    /// Descriptions of the parts that were left out.
    pub(crate) notes: Vec<String>,
    /// Descriptions of settings that the cluster's own Pacemaker ignores.
    pub(crate) warnings: Vec<String>,
    /// Maps the ID of a resource, template or tag to the removed bundle or remote node that it depends on.
    pub(crate) dependents: BTreeMap<String, String>,
    pub(crate) has_remote_nodes: bool,
}

struct Converter<'a> {
    files: &'a ClusterFiles,
    cib: &'a Cib<'a>,
    edits: Edits<'a>,
    result: NormalizedCib,
}

impl NormalizedCib {
    pub(crate) fn new(files: &ClusterFiles, cib: &Cib<'_>, network: &LabCorosyncConf, tools: &Tools) -> Self {
        let mut converter = Converter { files, cib, edits: Edits::new(&files.cib), result: Self::default() };
        converter.select_schema(tools);
        converter.translate_names();
        converter.sync_nodes(network);
        converter.remove_bundles_and_remote_nodes();

        // Remove alerts because they would make Pacemaker run programs. ACLs are not needed, because they do
        // not restrict the cluster itself.
        let unused = children(cib.root(), "status").chain(cib.section("alerts")).chain(cib.section("acls"));
        for section in unused {
            converter.edits.remove(section);
        }
        Self { text: converter.edits.apply(), ..converter.result }
    }
}

impl<'a> Converter<'a> {
    /// Selects the newest installed schema if the CIB's own schema is not installed.
    fn select_schema(&mut self, tools: &Tools) {
        let root = self.cib.root();
        for name in RUNTIME_ATTRIBUTES {
            self.edits.set(root, name, None);
        }

        let files = fs::read_dir(tools.path("/usr/share/pacemaker")).into_iter().flatten().flatten();
        let known: Vec<_> = files
            .filter_map(|entry| schema_version(entry.file_name().to_str()?.strip_suffix(".rng")?))
            .collect();
        let declared = root.attribute("validate-with").and_then(schema_version);
        let Some(newest) = known.iter().max() else { return };
        if declared.is_some_and(|version| known.contains(&version)) {
            return;
        }

        self.edits.set(root, "validate-with", Some(&format!("pacemaker-{}.{}", newest.0, newest.1)));
        if let Some((major, minor)) = declared.filter(|declared| declared > newest) {
            let note = format!(
                "features of the schema pacemaker-{major}.{minor}, which is newer than the installed Pacemaker"
            );
            self.result.notes.push(note);
        }

        // Schemas before 4.0 require a score in every rule, but a newer CIB has scores only in location
        // rules. Add the missing scores.
        let is_scored = |rule: &Node<'_, '_>| {
            ["score", "score-attribute", "id-ref"].iter().any(|key| rule.has_attribute(*key))
        };
        for rule in self.cib.elements("rule").filter(|rule| newest.0 < 4 && !is_scored(rule)) {
            self.edits.set(rule, "score", Some("0"));
        }
    }

    /// Rewrites the settings whose meaning depends on the Pacemaker version. Every version then interprets
    /// them as the user's cluster does.
    fn translate_names(&mut self) {
        let cib = self.cib;
        for (old, new) in RENAMED_PROPERTIES {
            let renamed = cib.named_properties(new);
            let is_known = cib.knows_new_names();
            if is_known && !renamed.is_empty() {
                for setting in &cib.named_properties(old) {
                    self.edits.remove(setting.node);
                }
            }
            for setting in renamed {
                self.edits.set(setting.node, "name", Some(if is_known { old } else { "ignored" }));
                if !is_known {
                    let warning =
                        format!("{} is ignored before Pacemaker 3.0.2; use {old}", self.files.quote(setting));
                    self.result.warnings.push(warning);
                }
            }
        }

        for policy in cib.properties("no-quorum-policy").into_iter().filter(|policy| policy.is("fence")) {
            self.edits.change(policy, "suicide");
        }

        if cib.dc_version().is_some_and(|[major, ..]| major >= 3) {
            self.mark_unique_clones();
        }
    }

    /// Pacemaker 3 makes a clone globally unique by default if it may run several instances on one node.
    fn mark_unique_clones(&mut self) {
        let cib = self.cib;
        for clone in cib.elements("clone") {
            let meta = |name| cib.candidates(clone, "meta_attributes", name);
            if meta("globally-unique").is_empty()
                && meta("clone-node-max").iter().any(|max| parse_score(max.value) > 1)
            {
                let set = escape_xml(&format!("lab-unique-{}", id(clone)));
                let pair = nvpair_xml(&set, "globally-unique", "true");
                let xml = format!("<meta_attributes id=\"{set}\">{pair}</meta_attributes>");
                self.edits.prepend_children(clone, &xml);
            }
        }
    }

    /// Makes the CIB's `nodes` section match Corosync's nodelist, as in a cluster that has run before. If the
    /// section is incomplete, a node can fail to find a fence device right after startup.
    fn sync_nodes(&mut self, network: &LabCorosyncConf) {
        let mut missing: Vec<_> = network.nodes.iter().zip(&network.ids).collect();
        for node in self.cib.nodes() {
            let name = node.attribute("uname").unwrap_or_default();
            if let Some(index) = missing.iter().position(|(one, _)| one.eq_ignore_ascii_case(name)) {
                self.edits.set(node, "id", Some(missing.remove(index).1));
                continue;
            }
            self.edits.remove(node);
            if node.attribute("type") != Some("remote") {
                let location = self.files.location(node);
                let note = format!("node {name} ({location}), which is not in the Corosync nodelist");
                self.result.notes.push(note);
            }
        }

        let node =
            |(name, id): &(&String, &String)| format!("<node id=\"{}\" uname=\"{name}\"/>", escape_xml(id));
        if let Some(nodes) = self.cib.section("nodes") {
            self.edits.prepend_children(nodes, &missing.iter().map(node).collect::<String>());
        }
    }

    /// Removes the bundles and remote nodes, and everything that refers to them.
    fn remove_bundles_and_remote_nodes(&mut self) {
        let cib = self.cib;
        // Maps each removed ID to a description of the part that was left out.
        let mut removed = BTreeMap::<&str, String>::new();
        let mut remote_nodes = BTreeMap::<&str, String>::new();
        let is_connection = |one: &Node<'_, '_>| {
            cib.agent(*one, "provider") == "pacemaker" && cib.agent(*one, "type") == "remote"
        };
        for element in cib.elements("bundle").chain(cib.elements("primitive").filter(is_connection)) {
            let kind = if element.has_tag_name("bundle") { "bundle" } else { "remote node" };
            let part = format!("{kind} {} ({})", id(element), self.files.location(element));
            if kind != "bundle" {
                remote_nodes.insert(id(element), part.clone());
            }

            // Remove the whole group if it would become empty.
            let is_emptied = |group: &Node<'_, '_>| {
                group.has_tag_name("group") && children(*group, "primitive").all(|one| is_connection(&one))
            };
            let element = element.parent().filter(is_emptied).unwrap_or(element);
            removed
                .extend(element.descendants().filter_map(|one| Some((one.attribute("id")?, part.clone()))));
            self.edits.remove(element);
            self.result.notes.push(format!("{part}, which was left out"));
        }

        // The virtual machine of a guest node stays as an ordinary resource.
        for guest in cib.all_nvpairs("remote-node") {
            let part = format!("guest node {} ({})", guest.value, self.files.location(guest.node));
            self.edits.remove(guest.node);
            self.result.notes.push(format!("{part}, which was left out"));
            remote_nodes.insert(guest.value, part);
        }

        self.prune_tags(&mut removed);
        self.prune_constraints(&removed, &remote_nodes);
        self.result.has_remote_nodes = !remote_nodes.is_empty();
    }

    /// Takes the `removed` IDs out of all tags. A tag that would become empty is removed, and added to the map.
    fn prune_tags(&mut self, removed: &mut BTreeMap<&'a str, String>) {
        for tag in self.cib.elements("tag") {
            let removed_members: Vec<_> =
                children(tag, "obj_ref").filter(|member| removed.contains_key(id(*member))).collect();
            if !removed_members.is_empty() && removed_members.len() == children(tag, "obj_ref").count() {
                removed.insert(id(tag), removed[id(removed_members[0])].clone());
                self.edits.remove(tag);
            } else {
                for member in removed_members {
                    self.edits.remove(member);
                }
            }
        }
    }

    /// Removes the constraints that refer to a `removed` ID or prefer one of the `remote_nodes`.
    fn prune_constraints(&mut self, removed: &BTreeMap<&str, String>, remote_nodes: &BTreeMap<&str, String>) {
        for constraint in self.cib.constraints() {
            let missing = constrained_ids(constraint).find_map(|id| removed.get(id));
            let is_preference = constraint.attribute("score").is_some_and(|score| parse_score(score) >= 0);
            let preferred_node = if is_preference { constraint.attribute("node") } else { None };
            let remote_node = preferred_node.and_then(|node| remote_nodes.get(node));
            let Some(part) = missing.or(remote_node) else { continue };

            // `part` is a removed bundle or remote node. Record that the constraint's resources depend on it.
            // Skip the resource in `first` or `with-rsc`, because that is the resource on which the others
            // depend.
            let independent: HashSet<_> =
                ["first", "with-rsc"].iter().filter_map(|key| constraint.attribute(*key)).collect();
            let dependents = constrained_ids(constraint).filter(|id| !independent.contains(id));
            self.result.dependents.extend(dependents.map(|id| (id.to_owned(), part.clone())));
            self.edits.remove(constraint);
        }
    }
}

/// Parses a schema name such as `pacemaker-3.8` into its major and minor version.
fn schema_version(schema: &str) -> Option<(u32, u32)> {
    let (major, minor) = schema.strip_prefix("pacemaker-")?.split_once('.')?;
    major.parse().ok().zip(minor.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{cib_with, normalized, nvpairs};
    use super::*;

    #[test]
    fn new_property_names_count_only_if_the_cluster_knows_them() {
        for (version, fencing, warnings) in
            [("", "false", 0), ("dc-version=3.0.2-1", "false", 0), ("dc-version=2.1.5-a3f", "true", 1)]
        {
            let more = nvpairs("", &format!("fencing-enabled=false no-quorum-policy=fence {version}"));
            let converted = normalized(&cib_with(&[("options", &more)]));

            let cib = Cib::parse(&converted.text).unwrap();
            let values = |name| cib.named_properties(name).iter().map(|one| one.value).collect::<String>();
            assert_eq!(values("stonith-enabled"), fencing, "{version}");
            assert_eq!(values("fencing-enabled"), "", "{version}");
            assert_eq!(values("no-quorum-policy"), "suicide", "{version}");
            assert_eq!(converted.warnings.len(), warnings, "{version}");
        }
    }

    #[test]
    fn clones_of_pacemaker_3_keep_their_default_uniqueness() {
        let meta = nvpairs("meta_attributes", "clone-node-max=2");
        let clone = format!("<clone id='c'>{meta}<primitive id='p'/></clone>");
        for (version, is_unique) in [("dc-version=2.1.5", false), ("dc-version=3.0.0", true)] {
            let converted =
                normalized(&cib_with(&[("options", &nvpairs("", version)), ("resources", &clone)]));
            assert_eq!(converted.text.contains("globally-unique"), is_unique);
        }
    }

    #[test]
    fn bundles_and_remote_nodes_are_left_out() {
        let resources =
            "<bundle id='cache'><primitive id='redis'/></bundle><primitive id='log'/><primitive id='vm'/>
            <primitive id='edge' class='ocf' provider='pacemaker' type='remote'/>";
        let constraints = "<rsc_order id='a' first='cache' then='shop'/><rsc_order id='b' first='log' then='redis'/>
            <rsc_location id='c' rsc='vm' node='edge' score='5'/><rsc_location id='d' rsc='log' node='edge' score='-5'/>";
        let cib = cib_with(&[("resources", resources), ("constraints", constraints)]);

        let converted = normalized(&cib);

        let result = Cib::parse(&converted.text).unwrap();
        let mut remaining = vec!["cache", "redis", "edge", "log", "a", "b", "c", "d"];
        remaining.retain(|id| result.by_id(id).is_some());
        assert_eq!(remaining, ["log", "d"]);

        let dependency = |id: &str| converted.dependents.get(id).map(String::as_str);
        assert_eq!(dependency("shop"), Some("bundle cache (cib.xml:31)"));
        assert_eq!(dependency("vm"), Some("remote node edge (cib.xml:32)"));
        assert_eq!(dependency("log"), None);
        assert_eq!(converted.text.lines().count(), cib.lines().count());
    }
}
