//! Finds and parses the definition of a unit: its unit file, drop-in files and init script.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use uo2cb_sys::error::CommandError;

use crate::paths::dir_entries;

pub(super) const LOCAL_UNITS: &str = "/etc/systemd/system";
pub(super) const RUNTIME_UNITS: &str = "/run/systemd/system";
/// All unit directories, in order of precedence.
const UNIT_DIRECTORIES: [&str; 5] = [
    LOCAL_UNITS,
    RUNTIME_UNITS,
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];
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
    /// All assignments, in order.
    pub(super) settings: Vec<Setting>,
}

/// An assignment in a unit file. A line that is not an assignment becomes a key with an empty value.
pub(super) struct Setting {
    pub(super) section: String,
    pub(super) key: String,
    pub(super) value: String,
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
        settings.extend(linked_dependencies(&name));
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
        CommandError::with_status(code, format!("unit {} not found", self.name))
    }

    pub(super) fn base_name(&self) -> &str {
        self.name.strip_suffix(".service").unwrap_or(&self.name)
    }

    pub(super) fn keys(&self, section: &str) -> impl Iterator<Item = &str> {
        let settings = self.settings.iter().filter(move |setting| setting.section == section);
        settings.map(|setting| setting.key.as_str())
    }

    /// Whether an administrator has written or changed the unit, as opposed to a package.
    pub(super) fn is_customized(&self) -> bool {
        let mut files = self.file.iter().chain(&self.drop_ins);
        files.any(|file| file.starts_with(LOCAL_UNITS) || file.starts_with(RUNTIME_UNITS))
    }

    /// Returns the values assigned to `key`, in order. As in systemd, an empty assignment discards earlier
    /// values.
    pub(super) fn values(&self, key: &str) -> Vec<&str> {
        let all =
            self.settings.iter().filter(|setting| setting.key == key).map(|setting| setting.value.as_str());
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

    /// Returns the units in a dependency such as `Requires`. As in systemd, an empty assignment does not
    /// discard earlier dependencies.
    pub(super) fn dependencies(&self, key: &str) -> impl Iterator<Item = &str> {
        let settings = self.settings.iter().filter(move |setting| setting.key == key);
        settings.flat_map(|setting| setting.value.split_whitespace())
    }

    #[cfg(test)]
    pub(super) fn from_text(text: &str) -> Self {
        Self {
            name: "u.service".into(),
            file: Some(Path::new(LOCAL_UNITS).join("u.service")),
            drop_ins: Vec::new(),
            script: None,
            masked: false,
            settings: parse(text),
        }
    }
}

/// The dependencies that `systemctl enable` has added to the unit `name`, as symlinks in `NAME.wants` and
/// `NAME.requires`.
fn linked_dependencies(name: &str) -> Vec<Setting> {
    let mut settings = Vec::new();
    for (key, suffix) in [("Wants", "wants"), ("Requires", "requires")] {
        for directory in [LOCAL_UNITS, RUNTIME_UNITS] {
            for value in file_names(format!("{directory}/{name}.{suffix}")) {
                settings.push(Setting { section: "Unit".into(), key: key.into(), value });
            }
        }
    }
    settings
}

fn parse(text: &str) -> Vec<Setting> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let lines: Vec<_> = lines.filter(|line| !line.starts_with(['#', ';'])).collect();

    let mut section = "";
    let mut settings = Vec::new();
    for line in lines.join("\n").replace("\\\n", " ").lines().filter(|line| !line.is_empty()) {
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            section = name;
            continue;
        }
        let (key, value) = line.split_once('=').unwrap_or((line, ""));
        // systemd reserves the prefix `X-` for other programs.
        if !section.starts_with("X-") && !key.starts_with("X-") {
            settings.push(Setting {
                section: section.into(),
                key: key.trim().into(),
                value: value.trim().into(),
            });
        }
    }
    settings
}

/// Splits a command line or an `Environment=` value into words. Returns `None` for unbalanced quotes, and for
/// syntax that the sandbox does not implement: variables, specifiers, escapes and command separators.
pub(super) fn split_words(line: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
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
        let unit = Unit::from_text(text);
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
