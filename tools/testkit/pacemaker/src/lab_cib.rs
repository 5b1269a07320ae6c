//! Prepares a normalized CIB for the lab's nodes.
//!
//! The lab installs mock agents under the names of the real agents. That works only for OCF and fence agents.
//! A resource of another class becomes an OCF resource: for example, `systemd:nginx` becomes
//! `ocf:lab-systemd:nginx`. Rules that select resources by class are adjusted to match.

use std::collections::BTreeSet;

use roxmltree::Node;
use uo2cb_sys::escape::escape_xml;

use super::cib_query::{Cib, id};
use super::fence_agents::FenceKind;
use super::fence_devices::FenceDevice;
use super::secrets;
use super::xml_edit::{Edits, added_property_id, instance_attributes_xml};

const LAB_PROPERTIES: [(&str, &str); 2] = [
    // Pacemaker throttles itself under high load, but the host's load says nothing about the real cluster.
    ("load-threshold", "100000%"),
    // Pacemaker need not wait long for its peers. On a lab node, Corosync has already found all reachable
    // peers when Pacemaker starts.
    ("dc-deadtime", "2s"),
];
/// Cluster properties that apply until all nodes have joined. On a busy host, a node may join late. Without
/// these properties, that node could be fenced or lose its resources to other nodes.
const FORMATION_PROPERTIES: [(&str, &str); 2] =
    [("startup-fencing", "false"), ("stop-all-resources", "true")];

fn is_mocked_by_name(class: &str) -> bool {
    ["ocf", "stonith"].contains(&class)
}

pub(crate) fn lab_provider(class: &str, provider: &str) -> String {
    if class == "ocf" { provider.to_owned() } else { format!("lab-{class}") }
}

/// Returns the lab's CIB, which hides secrets and uses the mock agents. `text` is a normalized CIB, and `cib`
/// is its parsed form.
pub(crate) fn rewrite(text: &str, cib: &Cib<'_>, devices: &[FenceDevice]) -> String {
    let mut edits = Edits::new(text);
    secrets::hide(cib, &mut edits);
    edits.set_properties(cib, &LAB_PROPERTIES);
    convert_classes(cib, &mut edits);
    for device in devices.iter().filter(|device| device.agent.kind != FenceKind::Watchdog) {
        // The mock agent needs the device's ID, which the fencer does not provide. Add the ID as a parameter.
        let mut params = vec![("lab_device", device.name.clone())];
        // The mock agent applies a precomputed delay instead of the random one, so that runs are reproducible.
        if device.has_random_delay() {
            params.push(("pcmk_delay_max", "0".to_owned()));
        }
        if let Some(primitive) = cib.by_id(&device.name) {
            edits.prepend_children(primitive, &instance_attributes_xml(&device.name, "agent", &params));
        }
    }
    edits.apply()
}

/// Changes an element's class to `ocf`, unless its agent can be mocked by name. Returns whether it was changed.
fn convert_class(element: Node<'_, '_>, edits: &mut Edits<'_>) -> bool {
    let Some(class) = element.attribute("class").filter(|class| !is_mocked_by_name(class)) else {
        return false;
    };
    edits.set(element, "class", Some("ocf"));
    edits.set(element, "provider", Some(&lab_provider(class, "")));
    true
}

fn convert_classes(cib: &Cib<'_>, edits: &mut Edits<'_>) {
    let agents = || cib.elements("template").chain(cib.elements("primitive"));
    let mut has_converted = false;
    for agent in agents() {
        has_converted |= convert_class(agent, edits);
    }

    let by_class =
        || cib.elements("rsc_expression").filter(|expression| !expression.has_attribute("provider"));
    for expression in by_class() {
        convert_class(expression, edits);
    }
    if !has_converted {
        return;
    }

    // The converted resources now have `class="ocf"`, but must not match expressions that select that class.
    // Replace each such expression with a rule that matches only the providers of the real OCF resources.
    let real = agents().filter(|one| one.attribute("class") == Some("ocf"));
    let providers: BTreeSet<_> =
        real.filter_map(|one| one.attribute("provider")).chain(["lab-none"]).collect();
    for expression in by_class().filter(|one| one.attribute("class") == Some("ocf")) {
        edits.replace(expression, &rule_for_providers(expression, &providers));
    }
}

/// Builds a rule that matches like the `rsc_expression`, but only for these OCF providers.
fn rule_for_providers(expression: Node<'_, '_>, providers: &BTreeSet<&str>) -> String {
    let id = escape_xml(id(expression));
    let agent = expression.attribute("type").map(escape_xml);
    let agent = agent.map(|agent| format!(" type=\"{agent}\"")).unwrap_or_default();
    let alternative = |(index, provider): (usize, &&str)| {
        let provider = escape_xml(provider);
        format!("<rsc_expression id=\"{id}-lab-{index}\" class=\"ocf\" provider=\"{provider}\"{agent}/>")
    };
    let alternatives: String = providers.iter().enumerate().map(alternative).collect();

    // Only some schemas require a score in a rule. Give the new rule one if the enclosing rule has one.
    let has_score = expression.parent().is_some_and(|rule| rule.has_attribute("score"));
    let score = if has_score { " score=\"0\"" } else { "" };
    format!("<rule id=\"{id}\" boolean-op=\"or\"{score}>{alternatives}</rule>")
}

/// The lab's CIB for the time until all nodes have joined.
#[derive(Clone, Debug, Default)]
pub struct Formation {
    /// A CIB with which Pacemaker starts no resource and fences no missing node.
    pub cib: String,
    /// The arguments of the `cibadmin` commands that restore the user's properties.
    pub restore: Vec<[String; 3]>,
}

impl Formation {
    /// Applies `FORMATION_PROPERTIES` to the lab's CIB, and builds the commands that undo them. `text` is the
    /// lab's CIB, and `cib` is its parsed form.
    pub(crate) fn new(text: &str, cib: &Cib<'_>) -> Self {
        let mut edits = Edits::new(text);
        let mut restore = Vec::new();
        edits.set_properties(cib, &FORMATION_PROPERTIES);

        let mut add = |command: &str, xml| restore.push([command.to_owned(), "--xml-text".to_owned(), xml]);
        for (name, _) in FORMATION_PROPERTIES {
            let settings = cib.properties(name);
            if settings.is_empty() {
                add("--delete", format!("<nvpair id=\"{}\"/>", added_property_id(name)));
            }
            for setting in settings {
                let [id, value] = [id(setting.node), setting.value].map(escape_xml);
                add("--modify", format!("<nvpair id=\"{id}\" value=\"{value}\"/>"));
            }
        }
        Self { cib: edits.apply(), restore }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{cib_with, device, normalized, nvpairs};
    use super::*;

    fn rewritten(more: &[(&str, &str)], devices: &[FenceDevice]) -> String {
        let text = normalized(&cib_with(more)).text;
        rewrite(&text, &Cib::parse(&text).unwrap(), devices)
    }

    #[test]
    fn agents_keep_their_names_and_nothing_can_run_a_real_program() {
        let alerts = "<alerts><alert path='/bin/mail'><recipient value='secret'/></alert></alerts>";
        let devices = [device("power-sued", "fence_apc", "pcmk_delay_max=15")];
        let text = rewritten(&[("configuration", alerts)], &devices);

        assert!(!text.contains("secret"), "{text}");
        assert!(!text.contains("/bin/mail"), "{text}");

        let cib = Cib::parse(&text).unwrap();
        let agent =
            |id| ["class", "provider", "type"].map(|key| cib.agent(cib.by_id(id).unwrap(), key)).join(":");
        assert_eq!(agent("shop-fs"), "ocf:heartbeat:Filesystem");
        assert_eq!(agent("shop-web"), "ocf:lab-systemd:nginx");
        assert_eq!(agent("power-sued"), "stonith::external/ipmi");
        assert!(cib.parameter("power-sued", "lab_device", "power-sued").is_some());
        assert!(cib.parameter("power-sued", "pcmk_delay_max", "0").is_some());
        assert_eq!(cib.properties("load-threshold")[0].value, "100000%");
    }

    #[test]
    fn rules_on_the_class_still_select_the_same_resources() {
        let defaults = "<rsc_defaults><rule score='0'><rsc_expression id='a' class='systemd'/>
            <rsc_expression id='b' class='ocf' type='Filesystem'/><rsc_expression id='c' type='nginx'/></rule></rsc_defaults>";
        let text = rewritten(&[("configuration", defaults)], &[]);

        let cib = Cib::parse(&text).unwrap();
        let agent = |one: Node<'_, '_>| {
            ["class", "provider", "type"].map(|key| one.attribute(key).unwrap_or("*")).join(":")
        };
        assert_eq!(
            cib.elements("rsc_expression").map(agent).collect::<Vec<_>>(),
            ["ocf:lab-systemd:*", "ocf:heartbeat:Filesystem", "ocf:lab-none:Filesystem", "*:*:nginx"]
        );
    }

    #[test]
    fn formation_properties_are_restored_by_id() {
        let text = cib_with(&[("options", &nvpairs("", "startup-fencing=yes"))]);
        let formation = Formation::new(&text, &Cib::parse(&text).unwrap());

        let [first, second] = &formation.restore[..] else { panic!("{:?}", formation.restore) };
        let [command, _, xml] = first;
        assert_eq!(command, "--modify");
        assert!(xml.ends_with("value=\"yes\"/>"), "{xml}");
        assert_eq!(second.join(" "), "--delete --xml-text <nvpair id=\"lab-stop-all-resources\"/>");
        assert_eq!(Cib::parse(&formation.cib).unwrap().properties("startup-fencing")[0].value, "false");
    }
}
