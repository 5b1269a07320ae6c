//! Collects JSON keys, both from the tables in docs/reference/json-output.md and from actual output.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;

pub type Keys = BTreeSet<String>;

pub fn section(title: &str) -> String {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/json-output.md");
    let text = fs::read_to_string(page).unwrap();
    let mut sections = text.split("\n## ");
    sections.find(|section| section.lines().next().unwrap().contains(title)).unwrap().to_owned()
}

pub fn documented_keys(title: &str) -> Keys {
    let section = section(title);
    let rows = section.lines().filter_map(|line| line.strip_prefix("| `")?.split(" | ").next());
    let keys = rows.flat_map(|row| row.split('`').step_by(2)).map(str::to_owned).collect::<Keys>();
    assert!(!keys.is_empty(), "{title}");
    keys
}

/// Adds the paths of all scalar values in `value`, such as `nodes[].name`, to `keys`.
pub fn collect_keys(keys: &mut Keys, prefix: &str, value: &Value) {
    match value {
        // A verdict has a table of its own.
        Value::Object(members) if !prefix.ends_with("verdict") => {
            for (name, value) in members {
                let trees = ["mounts", "devices", "hidden"].contains(&prefix);
                let name = if trees { "TREE" } else { name };
                let path = if prefix.is_empty() { name.to_owned() } else { format!("{prefix}.{name}") };
                collect_keys(keys, &path, value);
            }
        }
        Value::Array(elements) => {
            elements.iter().for_each(|value| collect_keys(keys, &format!("{prefix}[]"), value))
        }
        _ => drop(keys.insert(prefix.to_owned())),
    }
}
