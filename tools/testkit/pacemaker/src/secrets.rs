//! Hides possible passwords in a CIB.
//!
//! Any value may be a password, whatever its name. A value is therefore kept only if the lab needs it. The
//! lab needs the values that Pacemaker itself reads or that a rule refers to.

use std::collections::HashSet;

use super::cib_query::{Cib, Setting, children};
use super::xml_edit::Edits;

const PLACEHOLDER: &str = "hidden";
/// The cluster properties of Pacemaker 1.1 to 3.0, under their old names.
const PROPERTIES: &str = "batch-limit cluster-delay cluster-infrastructure cluster-ipc-limit cluster-name \
    cluster-recheck-interval concurrent-fencing crmd-finalization-timeout crmd-integration-timeout \
    crmd-transition-delay dc-deadtime dc-version default-action-timeout default-migration-threshold \
    default-resource-stickiness election-timeout enable-acl enable-startup-probes fence-reaction \
    fence-remote-without-quorum have-watchdog is-managed-default join-finalization-timeout \
    join-integration-timeout last-lrm-refresh load-threshold maintenance-mode migration-limit no-quorum-policy \
    node-action-limit node-health-base node-health-green node-health-red node-health-strategy node-health-yellow \
    node-pending-timeout pe-error-series-max pe-input-series-max pe-warn-series-max placement-strategy \
    priority-fencing-delay remove-after-stop shutdown-escalation shutdown-lock shutdown-lock-limit \
    start-failure-is-fatal startup-fencing stonith-action stonith-enabled stonith-max-attempts stonith-timeout \
    stonith-watchdog-timeout stop-all-resources stop-orphan-actions stop-orphan-resources stop-removed-actions \
    stop-removed-resources symmetric-cluster transition-delay";
/// The meta attributes of resources and operations.
const META_ATTRIBUTES: &str = "allow-migrate allow-unhealthy-nodes clone-max clone-min clone-node-max collocated \
    container critical enabled failure-timeout globally-unique interleave interval interval-origin is-managed \
    maintenance master-max master-node-max migration-threshold multiple-active notify on-fail ordered priority \
    promotable promoted-max promoted-node-max provides record-pending requires resource-stickiness restart-type \
    role start-delay target-role timeout";
/// The node attributes that Pacemaker reads. It also reads those that start with `#` or `master-`, which are
/// not listed here.
const NODE_ATTRIBUTES: &str = "maintenance resource-discovery-enabled site-name standby terminate";

fn is_listed(list: &str, name: &str) -> bool {
    // Pacemaker 1.1 also accepted underscores.
    list.split(' ').any(|known| known == name.replace('_', "-"))
}

/// The names of the attributes that rules, constraints and fencing levels refer to.
pub(crate) struct References<'a> {
    node_attributes: HashSet<&'a str>,
    /// The parameters and meta attributes that rules compare with node attributes.
    resource_attributes: HashSet<&'a str>,
}

impl<'a> References<'a> {
    pub(crate) fn new(cib: &'a Cib<'_>) -> Self {
        let keys = ["attribute", "score-attribute", "node-attribute", "target-attribute"];
        let compared = cib
            .elements("expression")
            .filter(|one| one.attribute("value-source").is_some_and(|source| source != "literal"));
        let named = cib.config_nodes().flat_map(|one| keys.map(|key| one.attribute(key)));
        Self {
            node_attributes: named.flatten().collect(),
            resource_attributes: compared.filter_map(|one| one.attribute("value")).collect(),
        }
    }

    /// Whether the node attribute with this name can affect Pacemaker's decisions.
    pub(crate) fn needs_node_attribute(&self, name: &str) -> bool {
        // An attribute name in a constraint with `rsc-pattern` may contain `%0` to `%9`, which stand for
        // parts of the resource's ID. Compare only the text before and after these placeholders.
        let matches_pattern = |pattern: &&str| {
            let (Some((start, _)), Some((_, end))) = (pattern.split_once('%'), pattern.rsplit_once('%'))
            else {
                return false;
            };
            name.starts_with(start) && name.ends_with(end.get(1..).unwrap_or_default())
        };
        is_listed(NODE_ATTRIBUTES, name)
            || ["#", "master-"].iter().any(|prefix| name.starts_with(prefix))
            || self.node_attributes.contains(name)
            || self.node_attributes.iter().any(matches_pattern)
    }

    /// Whether the lab needs the value of the nvpair `name`. `set` is the tag name of the nvpair's attribute
    /// set. `owner` is the tag name of that set's parent.
    fn needs(&self, owner: &str, set: &str, name: &str) -> bool {
        match (owner, set) {
            (_, "utilization") => true,
            (_, "cluster_property_set") => is_listed(PROPERTIES, name),
            ("node", _) => self.needs_node_attribute(name),
            _ if self.resource_attributes.contains(name) => true,
            (_, "meta_attributes") | ("op", _) => is_listed(META_ATTRIBUTES, name),
            // Keep the parameters that the fencer reads. Up to Pacemaker 2.1, the scheduler also reads some
            // meta attributes from instance attributes.
            _ => {
                name.starts_with("pcmk_")
                    || ["action", "stonith-timeout"].contains(&name)
                    || is_listed(META_ATTRIBUTES, name)
            }
        }
    }
}

/// Hides the values that the lab does not need, and removes comments and descriptions.
pub(crate) fn hide(cib: &Cib<'_>, edits: &mut Edits<'_>) {
    for node in cib.root().document().descendants() {
        if node.is_comment() {
            edits.remove(node);
        } else if node.has_attribute("description") {
            edits.set(node, "description", None);
        }
    }

    // An nvpair or a set may be shared through `id-ref`. A value is kept if any of its uses needs it.
    let references = References::new(cib);
    let mut needed = HashSet::new();
    for set in cib.config_nodes().filter(|node| node.is_element()) {
        let owner = set.parent().map_or("", |owner| owner.tag_name().name());
        let settings = children(cib.resolve_ref(set), "nvpair").filter_map(|pair| cib.setting(pair));
        let is_needed = |setting: &Setting<'_>| references.needs(owner, set.tag_name().name(), setting.name);
        needed.extend(settings.filter(is_needed).map(|setting| setting.node.id()));
    }

    for pair in
        cib.elements("nvpair").filter(|pair| pair.has_attribute("value") && !needed.contains(&pair.id()))
    {
        edits.set(pair, "value", Some(PLACEHOLDER));
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{cib_with, nvpairs};
    use super::*;

    #[test]
    fn only_values_that_pacemaker_needs_are_kept() {
        let template = "<template id='ipmi' class='stonith' type='fence_idrac' description='secret'>
            <instance_attributes id='shared'><nvpair id='word' name='passwd' value='secret'/>
            <nvpair id='wait' name='pause' value='kept'/></instance_attributes></template>
            <primitive id='more' template='ipmi'><instance_attributes id-ref='shared'/>
            <instance_attributes><nvpair id-ref='word'/><nvpair id-ref='wait' name='pcmk_delay_max'/></instance_attributes></primitive>";
        let attributes = "bmc_auth=secret keycloak=kept passive=kept rack=kept shop-weight=kept standby=kept";
        let node = format!("<node uname='nord'>{}</node>", nvpairs("instance_attributes", attributes));
        let constraints = "<rsc_location><rule score-attribute='%1-weight'><expression attribute='keycloak'/>
            <expression attribute='passive' value='site' value-source='param'/></rule></rsc_location>
            <rsc_colocation node-attribute='rack'/>";
        let text = cib_with(&[
            ("resources", template),
            ("shop", &nvpairs("instance_attributes", "login=secret site=kept")),
            ("shop", &nvpairs("meta_attributes", "pw=secret resource_stickiness=kept")),
            ("options", &nvpairs("", "db_pw=secret no-quorum-policy=kept")),
            ("nodes", &node),
            ("constraints", constraints),
            ("configuration", "<!-- secret -->"),
        ]);

        let mut edits = Edits::new(&text);
        hide(&Cib::parse(&text).unwrap(), &mut edits);
        let hidden = edits.apply();

        assert!(!hidden.contains("secret"), "{hidden}");
        assert!(!hidden.contains("/dev/shop"), "{hidden}");
        for word in ["kept", "<nvpair", "\n"] {
            assert_eq!(hidden.matches(word).count(), text.matches(word).count(), "{word}: {hidden}");
        }
    }
}
