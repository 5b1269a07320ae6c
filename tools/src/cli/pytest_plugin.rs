//! Joins the modules of the Python package into one file, which works as a conftest.py without the wheel.
//!
//! The modules then share one namespace. They must therefore have distinct top-level names, and import from
//! each other only with `from .MODULE import NAME`.

use std::collections::{BTreeMap, BTreeSet};

macro_rules! modules {
    ($($name:literal,)+) => {
        &[$(include_str!(concat!("../../python/uo2cb/", $name, ".py"))),+]
    };
}

/// Each module comes after those that it imports. The docstring of the last one describes the whole plugin.
const MODULES: &[&str] = modules! {
    "_errors",
    "_records",
    "_waiting",
    "_children",
    "_program",
    "_options",
    "_agent",
    "_tree",
    "_process",
    "_host",
    "_log",
    "_node",
    "_local",
    "_surrounding",
    "_lab",
    "_fixtures",
    "plugin",
};

const QUOTES: &str = "\"\"\"";

/// The imports from outside the package.
#[derive(Default)]
struct Imports {
    modules: BTreeSet<&'static str>,
    names: BTreeMap<&'static str, BTreeSet<&'static str>>,
}

impl Imports {
    /// Collects the imports at the start of `code`, and returns the rest.
    fn take_from(&mut self, mut code: &'static str) -> &'static str {
        loop {
            code = code.trim_start();
            let (line, mut rest) = code.split_once('\n').unwrap_or((code, ""));

            if let Some(module) = line.strip_prefix("import ") {
                self.modules.insert(module);
            } else if let Some((module, mut names)) =
                line.strip_prefix("from ").and_then(|line| line.split_once(" import "))
            {
                if names == "(" {
                    (names, rest) = rest.split_once(')').unwrap_or((rest, ""));
                }
                if !module.starts_with('.') && module != "__future__" {
                    let names = names.split(',').map(str::trim);
                    let needed = names.filter(|name| !["", "TYPE_CHECKING"].contains(name));
                    self.names.entry(module).or_default().extend(needed);
                }
            } else if line != "if TYPE_CHECKING:" {
                return code;
            }
            code = rest;
        }
    }

    fn to_python(&self) -> String {
        let mut text = "from __future__ import annotations\n\n".to_owned();
        for module in &self.modules {
            text += &format!("import {module}\n");
        }
        for (module, names) in &self.names {
            text += &format!("from {module} import {}\n", Vec::from_iter(names.iter().copied()).join(", "));
        }
        text
    }
}

pub(super) fn as_one_file() -> String {
    let mut imports = Imports::default();
    let mut definitions = String::new();
    let mut docstring = "";
    for module in MODULES {
        let code;
        (docstring, code) = module.trim_start_matches(QUOTES).split_once(QUOTES).unwrap_or(("", module));
        let summary = docstring.lines().next().unwrap_or_default();
        definitions += &format!("\n\n# --- {summary}\n\n\n{}", imports.take_from(code));
    }
    format!("{QUOTES}{docstring}{QUOTES}\n\n{}{definitions}", imports.to_python())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn every_module_is_included() {
        for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/python/uo2cb")).unwrap() {
            let path = entry.unwrap().path();
            if path.extension().is_some_and(|end| end == "py") && !path.ends_with("__init__.py") {
                assert!(MODULES.contains(&fs::read_to_string(&path).unwrap().as_str()), "{path:?}");
            }
        }
    }

    #[test]
    fn no_module_hides_a_name_of_another() {
        let text = as_one_file();
        assert!(!text.contains("from ."), "a relative import remains");

        let mut names = BTreeSet::new();
        for line in text.lines() {
            let definition = line.strip_prefix("def ").or(line.strip_prefix("class "));
            let name = match definition {
                Some(rest) => rest.split(['(', ':']).next(),
                None => line.split_once(" = ").map(|(name, _)| name).filter(|name| !name.contains(' ')),
            };
            if let Some(name) = name {
                assert!(names.insert(name), "{name} is defined twice");
            }
        }

        for name in ["Node", "DEFAULT_TIMEOUT"] {
            assert!(names.contains(name), "{name} is not among the definitions: {names:?}");
        }
    }
}
