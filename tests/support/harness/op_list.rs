//! Loads and expands the operation lists (`*.ops`) of the conformance tests.
//!
//! Each line is an operation, or a comment that starts with `#`. `MACROS` defines abbreviations for common
//! setup sequences.
//!
//! A line is a template if indented values follow it. The template is expanded once for each value, and may
//! contain several operations separated by ` ; `. In a template, `<>` is the value, `<#>` is the value's
//! index, and `<4#+1>` is four times the index plus one. The value `5..8` expands to 5, 6 and 7.

use std::path::Path;
use std::{fs, io};

use crate::probe::is_operation;

/// Macros that expand to several operations. `$1` is the first argument, `$2` the second, and so on.
const MACROS: [(&str, &str); 2] = [
    // Usage: `node NAME PORT ADDRESS NUMBER`.
    (
        "node",
        "mkdir cluster/c1/node/$1 ; put cluster/c1/node/$1/ipv4_port $2 ; put cluster/c1/node/$1/ipv4_address $3 ; \
         put cluster/c1/node/$1/num $4",
    ),
    // Usage: `region NAME FIRST-BLOCK BLOCKS`.
    (
        "region",
        "mkdir cluster/c1/heartbeat/$1 ; put cluster/c1/heartbeat/$1/block_bytes 512 ; \
         put cluster/c1/heartbeat/$1/start_block $2 ; put cluster/c1/heartbeat/$1/blocks $3",
    ),
];

/// Operations to run in order, from a clean tree.
#[derive(Clone, Debug)]
pub struct OpList {
    pub name: String,
    /// The operations, one per line.
    pub text: String,
}

impl OpList {
    /// Loads a list from a file, and names it after the file stem.
    pub fn load(path: &Path) -> io::Result<Self> {
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self { name, text: expand(&fs::read_to_string(path)?) })
    }

    /// Loads every `*.ops` file in a directory, sorted by name.
    pub(crate) fn load_all(dir: &Path) -> io::Result<Vec<Self>> {
        let paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        let lists = paths.iter().filter(|path| path.extension().is_some_and(|extension| extension == "ops"));
        let mut lists = lists.map(|path| Self::load(path)).collect::<io::Result<Vec<_>>>()?;
        lists.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(lists)
    }

    /// The operations with their numbers, counted from 1.
    pub fn operations(&self) -> impl Iterator<Item = (usize, &str)> {
        self.text.lines().enumerate().map(|(at, line)| (at + 1, line))
    }

    /// The number of disks that the list needs. `+0` refers to the first disk.
    pub(crate) fn disks(&self) -> usize {
        let disk = |operation: &str| {
            // Look for `+N` only after a verb in `DISK_VERBS`. In other operations, `+1` is a value to write
            // and not a disk.
            let mut args = operation.split(' ').skip_while(|word| !DISK_VERBS.contains(word));
            args.find_map(|word| word.strip_prefix('+')?.parse::<usize>().ok())
        };
        self.text.lines().filter_map(disk).max().map_or(0, |last| last + 1)
    }

    pub(crate) fn switches_user(&self) -> bool {
        self.text.lines().any(|operation| operation.starts_with("as "))
    }

    /// Returns a copy without the operations that are impossible for root in a user namespace. If any are
    /// removed, the copy gets a new name. It needs its own recording of kernel results, because omitting an
    /// operation can change later results.
    #[must_use]
    pub(crate) fn rootless(&self) -> Self {
        let kept = self.text.lines().filter(|operation| !is_privileged(operation));
        let text: String = kept.flat_map(|operation| [operation, "\n"]).collect();
        let suffix = if text == self.text { "" } else { "+rootless" };
        Self { name: format!("{}{suffix}", self.name), text }
    }
}

const DISK_VERBS: [&str; 5] = ["dev", "open", "slot", "zero-slot", "beats"];

/// Whether an operation needs a second user ID, or a capability in the initial user namespace.
fn is_privileged(operation: &str) -> bool {
    match operation.split(' ').collect::<Vec<_>>()[..] {
        ["as", ..] => true,
        ["chown" | "lchown", _, uid, gid] => [uid, gid].iter().any(|id| !["0", "-1"].contains(id)),
        ["getxattr" | "setxattr" | "removexattr", _, name, ..] => name.starts_with("trusted."),
        _ => false,
    }
}

/// Expands the templates and macros of a list, and drops its comments.
pub(crate) fn expand(text: &str) -> String {
    let mut all = String::new();
    let mut lines = text.lines().filter(|line| is_operation(line)).peekable();
    while let Some(line) = lines.next() {
        let mut values = Vec::new();
        while let Some(more) = lines.next_if(|next| next.starts_with(' ')) {
            values.extend(more.split_whitespace().flat_map(range));
        }
        if values.is_empty() {
            add(line, &mut all);
        }
        for (at, value) in values.iter().enumerate() {
            for operation in line.split(" ; ") {
                add(&fill(operation, value, at), &mut all);
            }
        }
    }
    all
}

/// Appends an operation, expanding it if it is a macro.
fn add(operation: &str, all: &mut String) {
    let mut args = operation.split(' ');
    let first = args.next();
    let Some((_, body)) = MACROS.iter().find(|(name, _)| first == Some(name)) else {
        all.extend([operation, "\n"]);
        return;
    };

    let mut expanded = (*body).to_owned();
    for (argument, position) in args.zip(1..) {
        expanded = expanded.replace(&format!("${position}"), argument);
    }
    for operation in expanded.split(" ; ") {
        all.extend([operation, "\n"]);
    }
}

/// Expands a range such as `5..8` to its numbers. Returns any other value unchanged.
fn range(value: &str) -> Vec<String> {
    let range =
        value.split_once("..").and_then(|(from, to)| Some(from.parse::<u32>().ok()?..to.parse().ok()?));
    range.map_or_else(|| vec![value.to_owned()], |range| range.map(|number| number.to_string()).collect())
}

/// Fills in the `<...>` placeholders of a template. `index` is the position of `value` among the template's
/// values.
fn fill(operation: &str, value: &str, index: usize) -> String {
    let mut parts = operation.split(['<', '>']);
    let mut filled = parts.next().unwrap_or_default().to_owned();
    while let (Some(placeholder), Some(rest)) = (parts.next(), parts.next()) {
        match placeholder.split_once('#') {
            Some((factor, offset)) => {
                filled += &(factor.parse().unwrap_or(1) * index + offset.parse().unwrap_or(0)).to_string();
            }
            None => filled += value,
        }
        filled += rest;
    }
    filled
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rootless_list_loses_only_privileged_operations() {
        let list = |text: &str| OpList { name: "l".into(), text: text.into() };
        let rootless =
            list("as 1 cat a\nchown a 0 -1\nchown a 0 5\ngetxattr a trusted.x\ncat a\n").rootless();
        assert_eq!((&*rootless.name, &*rootless.text), ("l+rootless", "chown a 0 -1\ncat a\n"));
        assert_eq!(list("cat a\n").rootless().name, "l");
        assert_eq!(list("put a +7\nbg b dev a +2 rw\nslot +0 1 512\n").disks(), 3);
    }

    #[test]
    fn templates_and_macros_are_expanded() {
        let list = "# a comment\nmkdir a\nput a/<> <2#+7> ; cat a/<>\n    x 3..5\n\nnode n 1 2 3\n";
        let node = "mkdir cluster/c1/node/n\nput cluster/c1/node/n/ipv4_port 1\nput cluster/c1/node/n/ipv4_address 2\n\
                    put cluster/c1/node/n/num 3\n";
        let all = "mkdir a\nput a/x 7\ncat a/x\nput a/3 9\ncat a/3\nput a/4 11\ncat a/4\n";
        assert_eq!(expand(list), format!("{all}{node}"));
    }
}
