//! Finds and parses the definition of a unit: its unit file, drop-in files and init script.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use uo2cb_sys::error::CommandError;

use crate::paths::dir_entries;

pub(super) const LOCAL_UNITS: &str = "/etc/systemd/system";
/// All unit directories, in order of precedence.
const UNIT_DIRECTORIES: [&str; 4] =
    [LOCAL_UNITS, "/usr/local/lib/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"];
const INIT_SCRIPTS: &str = "/etc/init.d";
const UNIT_TYPES: [&str; 11] = [
    "service",
    "socket",
    "target",
    "timer",
    "path",
    "mount",
    "automount",
    "swap",
    "slice",
    "scope",
    "device",
];

pub(super) struct Unit {
    /// The name with its type suffix, such as `o2cb.service`.
    pub(super) name: String,
    pub(super) file: Option<PathBuf>,
    pub(super) drop_ins: Vec<PathBuf>,
    pub(super) script: Option<PathBuf>,
    pub(super) masked: bool,
    /// The section, key and value of each assignment, in order.
    settings: Vec<[String; 3]>,
}

pub(super) fn file_names(directory: impl AsRef<Path>) -> impl Iterator<Item = String> {
    dir_entries(directory.as_ref()).filter_map(|entry| entry.file_name().into_string().ok())
}

fn has_type(name: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(_, suffix)| UNIT_TYPES.contains(&suffix))
}

impl Unit {
    /// Loads the unit `name`, which may omit `.service`. Succeeds even if the unit does not exist.
    pub(super) fn load(name: &str) -> Result<Self, CommandError> {
        let valid = |byte: u8| byte.is_ascii_alphanumeric() || b":-_.@\\".contains(&byte);
        if name.is_empty() || !name.bytes().all(valid) {
            return Err(CommandError::new(format!(
                "{name:?} is not a unit name; the sandbox supports no paths or patterns"
            )));
        }
        let name = if has_type(name) { name.to_owned() } else { format!("{name}.service") };
        let mut files = UNIT_DIRECTORIES.iter().map(|directory| Path::new(directory).join(&name));
        let file = files.find(|file| file.exists());
        let link_target = file.as_ref().and_then(|file| fs::read_link(file).ok());
        let masked = link_target.is_some_and(|target| target == Path::new("/dev/null"));
        let mut drop_ins = BTreeMap::new();
        for directory in UNIT_DIRECTORIES.map(|directory| Path::new(directory).join(format!("{name}.d"))) {
            for file in file_names(&directory).filter(|file| file.ends_with(".conf")) {
                let path = directory.join(&file);
                drop_ins.entry(file).or_insert(path);
            }
        }
        let script = name.strip_suffix(".service").map(|base| Path::new(INIT_SCRIPTS).join(base));
        let script = script.filter(|script| script.is_file());
        let drop_ins: Vec<_> = drop_ins.into_values().collect();
        let mut settings = Vec::new();
        for path in file.iter().chain(&drop_ins).filter(|path| path.is_file()) {
            let text = fs::read(path).map_err(|error| CommandError::at(path, error))?;
            settings.extend(parse(&String::from_utf8_lossy(&text)));
        }
        Ok(Self { name, file, drop_ins, script, masked, settings })
    }

    /// Loads all units that have a unit file or an init script, sorted by name. Unreadable units are omitted.
    pub(super) fn all() -> Vec<Self> {
        let files = UNIT_DIRECTORIES.iter().flat_map(file_names).filter(|name| has_type(name));
        let scripts = file_names(INIT_SCRIPTS).filter(|name| name != "README" && !name.starts_with('.'));
        let names: BTreeSet<_> = files.chain(scripts.map(|name| name + ".service")).collect();
        names.iter().filter_map(|name| Self::load(name).ok()).filter(Self::exists).collect()
    }

    pub(super) fn exists(&self) -> bool {
        self.file.is_some() || self.script.is_some()
    }

    pub(super) fn not_found(&self, code: u8) -> CommandError {
        CommandError { code, message: format!("unit {} not found", self.name) }
    }

    pub(super) fn base_name(&self) -> &str {
        self.name.strip_suffix(".service").unwrap_or(&self.name)
    }

    pub(super) fn keys(&self, section: &str) -> impl Iterator<Item = &str> {
        self.settings.iter().filter(move |[name, ..]| name == section).map(|[_, key, _]| key.as_str())
    }

    /// Returns the values assigned to `key`, in order. As in systemd, an empty assignment discards earlier
    /// values.
    pub(super) fn values(&self, key: &str) -> Vec<&str> {
        let all = self.settings.iter().filter(|[_, name, _]| name == key).map(|[.., value]| value.as_str());
        let mut values: Vec<_> = all.rev().take_while(|value| !value.is_empty()).collect();
        values.reverse();
        values
    }

    pub(super) fn value(&self, key: &str) -> Option<&str> {
        self.values(key).pop()
    }

    pub(super) fn words(&self, key: &str) -> Vec<&str> {
        self.values(key).into_iter().flat_map(str::split_whitespace).collect()
    }
}

fn parse(text: &str) -> Vec<[String; 3]> {
    let lines: Vec<_> = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])).collect();
    let (mut section, mut settings) = ("", Vec::new());
    for line in lines.join("\n").replace("\\\n", " ").lines() {
        if let Some(name) = line.strip_prefix('[') {
            section = name.trim_end_matches(']');
        } else if let Some((key, value)) = line.split_once('=') {
            settings.push([section, key.trim(), value.trim()].map(str::to_owned));
        }
    }
    settings
}

/// Splits a command line or an `Environment=` value into words. Returns `None` for unbalanced quotes, and for
/// syntax that the sandbox does not implement: variables, specifiers, escapes and command separators.
pub(super) fn split_words(line: &str) -> Option<Vec<String>> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    for character in line.chars() {
        match (character, quote) {
            ('$' | '%' | '\\', _) | (';', None) => return None,
            (_, Some(open)) if character == open => quote = None,
            ('"' | '\'', None) => {
                word.get_or_insert_default();
                quote = Some(character);
            }
            (' ' | '\t', None) => words.extend(word.take()),
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_assignments_extend_or_reset_a_list() {
        let text = "[Unit]\nRequires=a b\n; Requires=x\nRequires = c\n\n[Service]\nExecStart=/old\nExecStart=\n\
                    ExecStart=/new \\\n# comment\n  argument=1\n";
        let (file, script, drop_ins) = (None, None, Vec::new());
        let unit =
            Unit { name: "u.service".into(), file, drop_ins, script, masked: false, settings: parse(text) };
        assert_eq!(unit.words("Requires"), ["a", "b", "c"]);
        assert_eq!(unit.words("ExecStart"), ["/new", "argument=1"]);
        assert_eq!(unit.keys("Unit").count(), 2);
        assert_eq!(unit.value("Type"), None);
    }

    #[test]
    fn command_lines_are_split_or_rejected() {
        let words = split_words(r#"/bin/sh  -c 'a; b "c"' "" x=">""#).unwrap();
        assert_eq!(words, ["/bin/sh", "-c", "a; b \"c\"", "", "x=>"]);
        for line in ["a $B", "a %i", "a ; b", "a 'b", "a \\n"] {
            assert_eq!(split_words(line), None, "{line}");
        }
    }
}
