//! Parses, edits and writes corosync.conf, which consists of nested sections in braces and `name: value`
//! lines.

use std::fmt::Write;
use std::mem;

/// The deepest nesting of sections that the parser accepts. Corosync's own sections need only four levels.
const MAX_DEPTH: usize = 8;

/// The named entries of a section, in file order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Section(pub(crate) Vec<(String, Entry)>);

#[derive(Clone, Debug)]
pub(crate) enum Entry {
    /// A value and its line number.
    Value(String, usize),
    Section(Section),
}

impl Section {
    /// Parses a whole file. Only the syntax is checked; Corosync validates the values.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        // `inner` is the section being parsed. Each opening brace pushes an entry on the stack `outer`. The
        // entry holds the enclosing section, the new section's name, and the brace's line number.
        let mut outer = Vec::<(Self, &str, usize)>::new();
        let mut inner = Self::default();
        for (line, number) in text.lines().map(str::trim).zip(1..) {
            let syntax_error = |why| Err(format!("line {number}: {why}; Corosync would not start"));
            if line.is_empty() || line.starts_with('#') {
                continue;
            } else if let Some((name, rest)) = line.split_once('{') {
                if !rest.is_empty() {
                    return syntax_error("unexpected text after {");
                } else if outer.len() == MAX_DEPTH {
                    return syntax_error("too many nested sections");
                }
                outer.push((mem::take(&mut inner), name.trim_end_matches([':', ' ', '\t']), number));
            } else if let Some((name, value)) = line.split_once(':') {
                inner.0.push((name.trim().to_owned(), Entry::Value(value.trim().to_owned(), number)));
            } else if line != "}" {
                return syntax_error("expected `name: value`, `name {` or `}`");
            } else if let Some((parent, name, _)) = outer.pop() {
                let closed = mem::replace(&mut inner, parent);
                inner.0.push((name.to_owned(), Entry::Section(closed)));
            } else {
                return syntax_error("unmatched }");
            }
        }

        match outer.last() {
            Some((_, name, number)) => {
                Err(format!("line {number}: section {name} has no closing }}; Corosync would not start"))
            }
            None => Ok(inner),
        }
    }

    pub(crate) fn sections<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Self> {
        self.0.iter().filter(move |(found, _)| found == name).filter_map(|(_, entry)| match entry {
            Entry::Section(section) => Some(section),
            Entry::Value(..) => None,
        })
    }

    pub(crate) fn sections_mut<'a>(&'a mut self, name: &str) -> impl Iterator<Item = &'a mut Self> {
        self.0.iter_mut().filter(move |(found, _)| found == name).filter_map(|(_, entry)| match entry {
            Entry::Section(section) => Some(section),
            Entry::Value(..) => None,
        })
    }

    pub(crate) fn members(&self) -> Vec<&Self> {
        self.sections("nodelist").flat_map(|list| list.sections("node")).collect()
    }

    /// Returns the value and line number of a setting. `path` lists the sections and the key, as in `quorum
    /// two_node`. If the setting occurs several times, the last one wins.
    pub(crate) fn find(&self, path: &str) -> Option<(&str, usize)> {
        let (first, rest) = path.split_once(' ').unwrap_or((path, ""));
        self.0.iter().rev().filter(|(name, _)| name == first).find_map(|(_, entry)| match entry {
            Entry::Value(value, line) => rest.is_empty().then_some((value.as_str(), *line)),
            Entry::Section(section) => section.find(rest),
        })
    }

    pub(crate) fn remove_matching(&mut self, predicate: &impl Fn(&str) -> bool) {
        self.0.retain(|(name, _)| !predicate(name));
        for (_, entry) in &mut self.0 {
            if let Entry::Section(section) = entry {
                section.remove_matching(predicate);
            }
        }
    }

    pub(crate) fn value(&self, path: &str) -> Option<&str> {
        self.find(path).map(|(value, _)| value)
    }

    /// Returns the first section at `path`, creating any missing sections.
    pub(crate) fn section_or_insert(&mut self, path: &[&str]) -> &mut Self {
        let Some((name, rest)) = path.split_first() else { return self };
        let is_match = |(found, entry): &(String, Entry)| found == name && matches!(entry, Entry::Section(_));
        let index = self.0.iter().position(is_match).unwrap_or_else(|| {
            self.0.push(((*name).to_owned(), Entry::Section(Self::default())));
            self.0.len() - 1
        });
        let Entry::Section(section) = &mut self.0[index].1 else {
            unreachable!("only a section was looked for")
        };
        section.section_or_insert(rest)
    }

    pub(crate) fn set(&mut self, name: &str, value: Option<&str>) {
        self.0.retain(|(found, entry)| found != name || matches!(entry, Entry::Section(_)));
        self.0.extend(value.map(|value| (name.to_owned(), Entry::Value(value.to_owned(), 0))));
    }

    pub(crate) fn text(&self) -> String {
        self.indented("")
    }

    fn indented(&self, indent: &str) -> String {
        let mut text = String::new();
        for (name, entry) in &self.0 {
            // Writing to a String cannot fail.
            let _ = match entry {
                Entry::Value(value, _) => writeln!(text, "{indent}{name}: {value}"),
                Entry::Section(section) => {
                    let inner = section.indented(&format!("{indent}    "));
                    writeln!(text, "{indent}{name} {{\n{inner}{indent}}}")
                }
            };
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_edits_and_writes_sections() {
        let text = "# x\ntotem {\n    token: 5000\n}\nnodelist {\n    node {\n        name: a\n    }\n    node {\n        name: b\n    }\n}\n";
        let mut conf = Section::parse(&text.replace('\n', "\r\n").replace("    ", "\t")).unwrap();

        assert_eq!(conf.find("totem token"), Some(("5000", 3)));
        assert_eq!(conf.text(), text.replace("# x\n", ""));
        let names: Vec<_> = conf.members().iter().map(|node| node.value("name")).collect();
        assert_eq!(names, [Some("a"), Some("b")]);

        conf.section_or_insert(&["quorum"]).set("two_node", Some("1"));
        conf.section_or_insert(&["totem"]).set("token", None);
        assert_eq!(conf.value("quorum two_node"), Some("1"));
        assert_eq!(conf.value("totem token"), None);
    }

    #[test]
    fn syntax_errors_report_the_line_number() {
        for (text, why) in [
            ("totem {\n}\nquorum {\n two_node: 1\n", "line 3: section quorum has no closing }"),
            ("quorum {\n two_node = 1\n}", "line 2: expected `name: value`"),
            ("quorum { two_node: 1 }", "line 1: unexpected text after {"),
            ("a {\n}\n}", "line 3: unmatched }"),
            (&"a {\n".repeat(100_000), "line 9: too many"),
        ] {
            let message = Section::parse(text).unwrap_err();
            assert!(message.starts_with(why), "{message}");
        }
    }
}
