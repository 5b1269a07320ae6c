//! Locates elements and settings in Pacemaker's CIB, so that they can be quoted or edited.
//!
//! This module does not decide which of several settings applies, and evaluates no rule. Effective values come
//! from Pacemaker; see [`crate::scheduler`].

use std::collections::HashMap;

use roxmltree::{Document, Node, NodeId};

/// The cluster properties that Pacemaker 3.0.2 renamed, as `(old name, new name)`. All versions accept the
/// old names.
pub(crate) const RENAMED_PROPERTIES: [(&str, &str); 6] = [
    ("stonith-enabled", "fencing-enabled"),
    ("stonith-action", "fencing-action"),
    ("stonith-timeout", "fencing-timeout"),
    ("stonith-watchdog-timeout", "fencing-watchdog-timeout"),
    ("stonith-max-attempts", "fencing-max-attempts"),
    ("fence-reaction", "fencing-reaction"),
];

pub(crate) struct Cib<'input> {
    document: Document<'input>,
    ids: HashMap<String, NodeId>,
}

/// A name and value as written in the CIB, with their location in the XML.
#[derive(Clone, Copy)]
pub(crate) struct Setting<'a> {
    pub(crate) name: &'a str,
    pub(crate) value: &'a str,
    /// The XML element whose attribute `attribute` holds the value.
    pub(crate) node: Node<'a, 'a>,
    pub(crate) attribute: &'a str,
}

impl Setting<'_> {
    pub(crate) fn is_true(self) -> bool {
        is_true(self.value)
    }

    pub(crate) fn is_false(self) -> bool {
        ["false", "no", "off", "0", "n"].iter().any(|word| self.is(word))
    }

    pub(crate) fn is(self, value: &str) -> bool {
        self.value.eq_ignore_ascii_case(value)
    }
}

pub(crate) fn is_true(value: &str) -> bool {
    ["true", "yes", "on", "1", "y"].iter().any(|word| value.eq_ignore_ascii_case(word))
}

impl<'input> Cib<'input> {
    pub(crate) fn parse(text: &'input str) -> Result<Self, roxmltree::Error> {
        let mut cib = Self { document: Document::parse(text)?, ids: HashMap::new() };
        // In these elements, `id` refers to another element instead of defining an ID.
        let defines_id = |node: &Node<'_, '_>| !["resource_ref", "obj_ref"].contains(&node.tag_name().name());
        let all = cib.config_nodes().filter(defines_id);
        cib.ids = all.filter_map(|node| Some((node.attribute("id")?.to_owned(), node.id()))).collect();
        Ok(cib)
    }

    pub(crate) fn root(&self) -> Node<'_, '_> {
        self.document.root_element()
    }

    pub(crate) fn config_nodes(&self) -> impl Iterator<Item = Node<'_, '_>> {
        children(self.root(), "configuration").flat_map(|all| all.descendants())
    }

    pub(crate) fn elements(&self, name: &'static str) -> impl Iterator<Item = Node<'_, '_>> {
        self.config_nodes().filter(move |node| node.has_tag_name(name))
    }

    pub(crate) fn section(&self, name: &'static str) -> Option<Node<'_, '_>> {
        children(self.root(), "configuration").find_map(|all| children(all, name).next())
    }

    pub(crate) fn by_id(&self, id: &str) -> Option<Node<'_, '_>> {
        self.document.get_node(*self.ids.get(id)?)
    }

    /// Returns the element that `node` refers to with `id-ref`, or `node` itself if it is not a reference.
    pub(crate) fn resolve_ref<'a>(&'a self, node: Node<'a, 'a>) -> Node<'a, 'a> {
        node.attribute("id-ref").and_then(|id| self.by_id(id)).unwrap_or(node)
    }

    /// Returns every nvpair called `name` in the attribute sets directly below `node`. `sets` is the tag name
    /// of the sets, such as `meta_attributes`.
    pub(crate) fn nvpairs<'a>(
        &'a self,
        node: Node<'a, 'a>,
        sets: &'static str,
        name: &str,
    ) -> Vec<Setting<'a>> {
        let pairs = children(node, sets).flat_map(|set| children(self.resolve_ref(set), "nvpair"));
        pairs.filter_map(|pair| self.setting(pair)).filter(|setting| setting.name == name).collect()
    }

    /// Reads an nvpair. If it has an `id-ref`, the value comes from the referenced nvpair. So does the name,
    /// unless `pair` has its own.
    pub(crate) fn setting<'a>(&'a self, pair: Node<'a, 'a>) -> Option<Setting<'a>> {
        let node = self.resolve_ref(pair);
        let name = pair.attribute("name").or(node.attribute("name"))?;
        Some(Setting { name, value: node.attribute("value")?, node, attribute: "value" })
    }

    pub(crate) fn all_nvpairs<'a>(&'a self, name: &'a str) -> impl Iterator<Item = Setting<'a>> {
        self.elements("nvpair").filter_map(|pair| self.setting(pair)).filter(move |pair| pair.name == name)
    }

    /// Looks up a cluster property by exactly this name, ignoring `RENAMED_PROPERTIES`.
    pub(crate) fn named_properties(&self, name: &str) -> Vec<Setting<'_>> {
        let config = self.section("crm_config");
        config.map(|config| self.nvpairs(config, "cluster_property_set", name)).unwrap_or_default()
    }

    /// Returns the settings of a cluster property. For a renamed property, `name` is the old name. Settings
    /// under the new name take precedence, provided that the cluster's Pacemaker knows the new name.
    pub(crate) fn properties(&self, name: &str) -> Vec<Setting<'_>> {
        let new = RENAMED_PROPERTIES.iter().find(|(old, _)| *old == name && self.knows_new_names());
        let renamed = new.map(|(_, new)| self.named_properties(new)).filter(|all| !all.is_empty());
        renamed.unwrap_or_else(|| self.named_properties(name))
    }

    pub(crate) fn property(
        &self,
        name: &str,
        predicate: impl Fn(Setting<'_>) -> bool,
    ) -> Option<Setting<'_>> {
        self.properties(name).into_iter().find(|setting| predicate(*setting))
    }

    pub(crate) fn dc_version(&self) -> Option<[u32; 3]> {
        parse_version(self.named_properties("dc-version").first()?.value)
    }

    pub(crate) fn knows_new_names(&self) -> bool {
        self.dc_version().is_none_or(|version| version >= [3, 0, 2])
    }

    fn with_template<'a>(&'a self, primitive: Node<'a, 'a>) -> impl Iterator<Item = Node<'a, 'a>> {
        [primitive].into_iter().chain(primitive.attribute("template").and_then(|id| self.by_id(id)))
    }

    /// Returns the `class`, `provider` or `type` of a resource's agent, as selected by `name`.
    pub(crate) fn agent<'a>(&'a self, primitive: Node<'a, 'a>, name: &str) -> &'a str {
        self.with_template(primitive).find_map(|one| one.attribute(name)).unwrap_or_default()
    }

    pub(crate) fn is_fence_device(&self, primitive: Node<'_, '_>) -> bool {
        self.agent(primitive, "class") == "stonith"
    }

    /// Returns all settings that could define the attribute `name` of a resource. They are on the primitive,
    /// its template, its group or its clone, or in the resource defaults.
    pub(crate) fn candidates<'a>(
        &'a self,
        primitive: Node<'a, 'a>,
        sets: &'static str,
        name: &str,
    ) -> Vec<Setting<'a>> {
        let owners = self.with_template(primitive).chain(collective_parents(primitive));
        owners.chain(self.section("rsc_defaults")).flat_map(|owner| self.nvpairs(owner, sets, name)).collect()
    }

    /// Locates the setting that defines a resource's parameter `name`, given the parameter's effective
    /// `value`.
    pub(crate) fn parameter<'a>(&'a self, resource: &str, name: &str, value: &str) -> Option<Setting<'a>> {
        let all = self.candidates(self.by_id(resource)?, "instance_attributes", name);
        all.into_iter().find(|setting| setting.value == value)
    }

    /// Returns all settings that could define `on-fail` for a resource's stop operation.
    pub(crate) fn stop_on_fail<'a>(&'a self, primitive: Node<'a, 'a>) -> Vec<Setting<'a>> {
        let name = "on-fail";
        let lists = self.with_template(primitive).flat_map(|one| children(one, "operations"));
        let all = lists.flat_map(|list| children(self.resolve_ref(list), "op"));
        let owners = all.filter(|op| op.attribute("name") == Some("stop")).chain(self.section("op_defaults"));
        let settings = |node: Node<'a, 'a>| {
            let direct = node.attribute(name).map(|value| Setting { name, value, node, attribute: name });
            direct.into_iter().chain(self.nvpairs(node, "meta_attributes", name))
        };
        owners.flat_map(settings).collect()
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = Node<'_, '_>> {
        self.section("nodes").into_iter().flat_map(|nodes| children(nodes, "node"))
    }

    /// Returns the nodes that are not remote nodes.
    pub(crate) fn cluster_nodes(&self) -> impl Iterator<Item = Node<'_, '_>> {
        self.nodes().filter(|node| node.attribute("type") != Some("remote"))
    }

    pub(crate) fn constraints(&self) -> impl Iterator<Item = Node<'_, '_>> {
        self.section("constraints").into_iter().flat_map(|all| all.children())
    }
}

/// Returns the group and the clone that contain a primitive, innermost first.
pub(crate) fn collective_parents<'a>(primitive: Node<'a, 'a>) -> impl Iterator<Item = Node<'a, 'a>> {
    primitive.ancestors().filter(|one| ["group", "clone", "master"].contains(&one.tag_name().name()))
}

/// Returns the IDs by which a constraint can refer to a primitive: its own ID and the IDs of its group, clone
/// and template.
pub(crate) fn referable_ids<'a>(primitive: Node<'a, 'a>) -> impl Iterator<Item = &'a str> {
    let parents = collective_parents(primitive).map(id);
    [id(primitive)].into_iter().chain(parents).chain(primitive.attribute("template"))
}

/// Returns the IDs of the resources, templates and tags that a constraint refers to.
pub(crate) fn constrained_ids<'a>(constraint: Node<'a, 'a>) -> impl Iterator<Item = &'a str> {
    let direct =
        ["rsc", "with-rsc", "first", "then"].into_iter().filter_map(move |key| constraint.attribute(key));
    direct.chain(constraint.descendants().filter(|one| one.has_tag_name("resource_ref")).map(id))
}

pub(crate) fn children<'a>(node: Node<'a, 'a>, name: &'static str) -> impl Iterator<Item = Node<'a, 'a>> {
    node.children().filter(move |child| child.has_tag_name(name))
}

pub(crate) fn has_rule(node: Node<'_, '_>) -> bool {
    children(node, "rule").next().is_some()
}

pub(crate) fn id<'a>(node: Node<'a, 'a>) -> &'a str {
    node.attribute("id").unwrap_or_default()
}

pub(crate) fn line(node: Node<'_, '_>) -> u32 {
    node.document().text_pos_at(node.range().start).row
}

pub(crate) const INFINITY: i64 = 1_000_000;

/// Parses a score such as `100` or `-INFINITY`. Invalid text yields 0.
pub(crate) fn parse_score(text: &str) -> i64 {
    let number = text.to_uppercase().replace("INFINITY", "1000000").parse().unwrap_or(0_i64);
    number.clamp(-INFINITY, INFINITY)
}

/// Parses the start of a version such as `2.1.5-a3f44794f94`.
pub(crate) fn parse_version(text: &str) -> Option<[u32; 3]> {
    let mut numbers = text.split(|char: char| !char.is_ascii_digit()).map(|number| number.parse().ok());
    Some([numbers.next()??, numbers.next()??, numbers.next()??])
}

/// Parses a duration such as `15`, `2.5`, `15s`, `1500ms`, `2min` or `PT1M30S` into seconds. Invalid text
/// yields 0.
pub(crate) fn parse_seconds(text: &str) -> f64 {
    let is_digit = |char: char| char.is_ascii_digit() || char == '.';
    let text = text.trim().to_lowercase();
    // Only an ISO 8601 duration can have several components.
    let (text, parts) = text.strip_prefix('p').map_or((&*text, 1), |rest| (rest.trim_start_matches('t'), 4));
    if !text.starts_with(is_digit) {
        return 0.0;
    }

    let numbers = text.split(|char| !is_digit(char)).filter(|number| !number.is_empty());
    let mut units = text.split(is_digit).filter(|unit| !unit.is_empty());
    let part = |number: &str| {
        number.parse().unwrap_or(0.0_f64).min(f64::from(u32::MAX))
            * match units.next().unwrap_or_default().trim() {
                "us" | "usec" => 0.000_001,
                "ms" | "msec" => 0.001,
                "m" | "min" => 60.0,
                "h" | "hr" => 3_600.0,
                "d" | "dt" => 86_400.0,
                _ => 1.0,
            }
    };
    numbers.take(parts).map(part).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidates_include_references_templates_parents_and_defaults() {
        let text = "<cib><configuration>
            <crm_config><cluster_property_set id='c'><nvpair name='fencing-enabled' value='No'/></cluster_property_set></crm_config>
            <resources>
              <template id='t' class='stonith'>
                <instance_attributes id='i'><nvpair id='p' name='delay' value='5'/></instance_attributes>
                <operations><op name='stop' on-fail='block'/></operations>
              </template>
              <primitive id='a' template='t'/>
              <group id='g'>
                <meta_attributes><nvpair name='requires' value='nothing'/></meta_attributes>
                <meta_attributes score='INFINITY'><nvpair name='requires' value='quorum'/></meta_attributes>
                <primitive id='b'><instance_attributes id-ref='i'/></primitive>
                <primitive id='d'><instance_attributes><nvpair id-ref='p' name='wait'/></instance_attributes></primitive>
              </group>
            </resources>
            <rsc_defaults><meta_attributes><nvpair name='requires' value='fencing'/></meta_attributes></rsc_defaults>
            <op_defaults><meta_attributes><nvpair name='on-fail' value='ignore'/></meta_attributes></op_defaults>
          </configuration><status><primitive id='gone'/></status></cib>";
        let cib = Cib::parse(text).unwrap();
        let [a, b, d] = ["a", "b", "d"].map(|id| cib.by_id(id).unwrap());

        assert!(cib.is_fence_device(a));
        assert!(!cib.is_fence_device(b));
        assert_eq!(cib.elements("primitive").count(), 3);

        for (settings, expected) in [
            (cib.properties("stonith-enabled"), "No:2"),
            (cib.candidates(a, "instance_attributes", "delay"), "5:5"),
            (cib.candidates(b, "instance_attributes", "delay"), "5:5"),
            (cib.candidates(d, "instance_attributes", "wait"), "5:5"),
            (cib.candidates(d, "instance_attributes", "delay"), ""),
            (cib.candidates(a, "meta_attributes", "requires"), "fencing:16"),
            (cib.candidates(b, "meta_attributes", "requires"), "nothing:10 quorum:11 fencing:16"),
            (cib.stop_on_fail(a), "block:6 ignore:17"),
            (cib.stop_on_fail(b), "ignore:17"),
        ] {
            let found: Vec<_> =
                settings.iter().map(|one| format!("{}:{}", one.value, line(one.node))).collect();
            assert_eq!(found.join(" "), expected);
        }
    }

    #[test]
    fn parses_durations_and_scores() {
        for (text, seconds) in [
            ("15", 15.),
            ("15s", 15.),
            ("1500ms", 1.5),
            ("2 min", 120.),
            ("PT15S", 15.),
            ("x", 0.),
            ("2.5", 2.5),
            ("PT1M30S", 90.),
            ("P0DT0H1M", 60.),
            ("-1", 0.),
            ("pg1", 0.),
            ("", 0.),
        ] {
            assert_eq!(parse_seconds(text), seconds, "{text:?}");
        }

        assert_eq!(parse_score("-INFINITY"), -INFINITY);
        assert_eq!(parse_score("+infinity"), INFINITY);
        assert_eq!(parse_score("-2000000"), -INFINITY);
        assert_eq!(parse_score("5"), 5);
    }
}
