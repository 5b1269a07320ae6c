//! Edits XML text in place, preserving the formatting of the unchanged parts.

use std::ops::Range;

use roxmltree::Node;
use uo2cb_sys::escape::escape_xml;

use super::cib_query::{Cib, Setting, children, has_rule, id};

/// Pending replacements in an XML text. Each replacement refers to a byte range of the original text.
pub(crate) struct Edits<'a> {
    text: &'a str,
    changes: Vec<(Range<usize>, String)>,
}

impl<'a> Edits<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        Self { text, changes: Vec::new() }
    }

    /// Removes an element but keeps its newlines, so that line numbers in Pacemaker's messages match the
    /// user's file.
    pub(crate) fn remove(&mut self, element: Node<'_, '_>) {
        self.replace(element, "");
    }

    /// Replaces an element with `xml`, and keeps its newlines.
    pub(crate) fn replace(&mut self, element: Node<'_, '_>, xml: &str) {
        self.changes.push((element.range(), xml.to_owned() + &newlines_only(&self.text[element.range()])));
    }

    pub(crate) fn set(&mut self, element: Node<'_, '_>, name: &str, value: Option<&str>) {
        let new = value.map_or_else(String::new, |value| format!("{name}=\"{}\"", escape_xml(value)));
        match element.attributes().find(|attribute| attribute.name() == name) {
            Some(attribute) => self.changes.push((attribute.range(), new)),
            None if new.is_empty() => {}
            None => {
                let offset = element.range().start + 1 + element.tag_name().name().len();
                self.changes.push((offset..offset, format!(" {new}")));
            }
        }
    }

    /// Inserts `inner` before the first child of `element`. Call this at most once per element.
    pub(crate) fn prepend_children(&mut self, element: Node<'_, '_>, inner: &str) {
        let range = element.range();
        let tag = element.tag_name().name();
        let source = &self.text[range.clone()];
        self.changes.push(match element.first_child() {
            Some(child) => (child.range().start..child.range().start, inner.to_owned()),
            None if source.ends_with("/>") => (range.end - 2..range.end, format!(">{inner}</{tag}>")),
            None => {
                let at = range.start + source.rfind("</").unwrap_or(source.len());
                (at..at, inner.to_owned())
            }
        });
    }

    pub(crate) fn apply(mut self) -> String {
        self.changes.sort_by_key(|(range, _)| (range.start, range.end));
        let mut text = String::new();
        let mut offset = 0;
        for (range, new) in self.changes {
            // Skip changes inside an element that has been removed.
            if range.start >= offset {
                text += &self.text[offset..range.start];
                text += &new;
                offset = range.end;
            }
        }
        text + &self.text[offset..]
    }
}

/// Returns only the newlines of `text`. Replacing the text with them preserves line numbers.
pub(crate) fn newlines_only(text: &str) -> String {
    text.matches('\n').collect()
}

/// Builds an `instance_attributes` set that takes precedence over the resource's other sets. The set's ID
/// includes `purpose`, so that several sets of one resource get different IDs.
pub(crate) fn instance_attributes_xml(resource: &str, purpose: &str, params: &[(&str, String)]) -> String {
    let id = escape_xml(&format!("lab-{purpose}-{resource}"));
    let pairs: String = params.iter().map(|(name, value)| nvpair_xml(&id, name, value)).collect();
    format!("<instance_attributes id=\"{id}\" score=\"INFINITY\">{pairs}</instance_attributes>")
}

pub(crate) fn nvpair_xml(id: &str, name: &str, value: &str) -> String {
    format!("<nvpair id=\"{id}-{name}\" name=\"{name}\" value=\"{}\"/>", escape_xml(value))
}

impl Edits<'_> {
    pub(crate) fn change(&mut self, setting: Setting<'_>, value: &str) {
        self.set(setting.node, setting.attribute, Some(value));
    }

    /// Sets cluster properties in every set that has them. A missing property is added with the ID that
    /// [`added_property_id`] returns. Call this at most once.
    pub(crate) fn set_properties(&mut self, cib: &Cib<'_>, properties: &[(&str, &str)]) {
        let mut added = String::new();
        for (name, value) in properties {
            let settings = cib.properties(name);
            for setting in &settings {
                self.change(*setting, value);
            }
            if settings.is_empty() {
                added += &nvpair_xml("lab", name, value);
            }
        }
        if added.is_empty() {
            return;
        }

        let Some(config) = cib.section("crm_config") else { return };
        let is_plain = |set: &Node<'_, '_>| !set.has_attribute("id-ref") && !has_rule(*set);
        match children(config, "cluster_property_set").find(is_plain) {
            Some(set) => self.prepend_children(set, &added),
            None => self.prepend_children(
                config,
                &format!("<cluster_property_set id=\"lab\">{added}</cluster_property_set>"),
            ),
        }
    }

    /// Sets an instance attribute on the primitive itself, overriding any value from its template.
    pub(crate) fn set_parameter(&mut self, primitive: Node<'_, '_>, name: &str, value: &str) {
        let own = children(primitive, "instance_attributes").flat_map(|block| children(block, "nvpair"));
        let own: Vec<_> =
            own.filter(|pair| pair.attribute("name") == Some(name) && pair.has_attribute("value")).collect();
        for pair in &own {
            self.set(*pair, "value", Some(value));
        }
        if own.is_empty() {
            let set = instance_attributes_xml(id(primitive), name, &[(name, value.to_owned())]);
            self.prepend_children(primitive, &set);
        }
    }
}

/// The ID of the nvpair that [`Edits::set_properties`] adds for a missing property.
pub(crate) fn added_property_id(name: &str) -> String {
    format!("lab-{name}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edited(text: &str, change: impl FnOnce(&Cib<'_>, &mut Edits<'_>)) -> String {
        let mut edits = Edits::new(text);
        change(&Cib::parse(text).unwrap(), &mut edits);
        edits.apply()
    }

    #[test]
    fn edits_preserve_the_surrounding_text() {
        let text = "<cib a='1'><!-- mine --><configuration><crm_config/><x>\n<primitive id='p'/></x></configuration></cib>";
        let option =
            |text: &str, value| edited(text, |cib, edits| edits.set_properties(cib, &[("o", value)]));
        let set = option(&option(text, "1"), "a\"<b");
        assert!(set.starts_with("<cib a='1'><!-- mine --><configuration><crm_config><cluster_property_set"));
        assert_eq!(Cib::parse(&set).unwrap().properties("o")[0].value, "a\"<b");
        assert_eq!(set.matches("<nvpair").count(), 1);

        let delay = |text: &str, value| {
            edited(text, |cib, edits| edits.set_parameter(cib.by_id("p").unwrap(), "delay", value))
        };
        let delayed = delay(&delay(text, "1s"), "2s");
        assert!(delayed.contains("value=\"2s\""), "{delayed}");
        assert!(!delayed.contains("value=\"1s\""), "{delayed}");

        let changed = edited(text, |cib, edits| {
            edits.set(cib.root(), "a", None);
            edits.set(cib.root(), "b", Some("2"));
            edits.remove(cib.section("x").unwrap());
        });
        assert_eq!(
            changed,
            "<cib b=\"2\" ><!-- mine --><configuration><crm_config/>\n</configuration></cib>"
        );
    }
}
