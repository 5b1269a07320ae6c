//! Adds the form that works to the errors for common wrong guesses at the command line.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};

use super::embedded_docs;

/// Adds a tip to the `error` that parsing `args` has caused. `root` must have all subcommands.
pub(super) fn add(mut error: Error, root: &Command, args: &[OsString]) -> Error {
    let rejected = error.get(ContextKind::InvalidSubcommand).or(error.get(ContextKind::InvalidArg));
    let Some(ContextValue::String(rejected)) = rejected.cloned() else { return error };

    let mut command = root;
    let mut path = Vec::new();
    for arg in args.iter().skip(1).take_while(|arg| **arg != *rejected) {
        if let Some(subcommand) = command.find_subcommand(arg) {
            command = subcommand;
            path.push(command.get_name());
        }
    }

    // clap also suggests hidden subcommands.
    if let Some(ContextValue::Strings(mut names)) = error.remove(ContextKind::SuggestedSubcommand) {
        names.retain(|name| !command.find_subcommand(name).is_some_and(Command::is_hide_set));
        if !names.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names));
        }
    }

    let mut tips = Vec::new();
    match error.kind() {
        ErrorKind::InvalidSubcommand => {
            if let Some(tip) = for_subcommand(root, &path, &rejected) {
                // A name that is only spelled similarly would mislead.
                error.remove(ContextKind::SuggestedSubcommand);
                tips.push(tip);
            }
            if path.is_empty() && args.get(1).is_some_and(|first| first == "help") {
                tips.push(for_help_topic(&rejected));
            }
        }
        ErrorKind::UnknownArgument => {
            if let Some(tip) = for_argument(command, &path, &rejected) {
                if path == ["mount"] {
                    // The usage line would repeat the option that is only spelled similarly.
                    error.remove(ContextKind::SuggestedArg);
                    error.remove(ContextKind::Usage);
                }
                tips.push(tip.into());
            }
        }
        ErrorKind::ValueValidation => tips.extend(for_value(&path, &rejected).map(String::from)),
        _ => {}
    }
    if !tips.is_empty() {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips.iter().map(Into::into).collect()));
    }
    error
}

/// The tip for a subcommand that has another name, or exists only for labs or only outside them.
fn for_subcommand(root: &Command, path: &[&str], name: &str) -> Option<String> {
    let suggested_path = match (path, name) {
        ([], "events") => return Some("`uo2cb watch` prints the events".into()),
        ([], "stop" | "down") => {
            return Some(format!(
                "`uo2cb umount DIR` stops a node; only labs have this command: uo2cb lab {name}"
            ));
        }
        (["lab"], "crash") => return Some("`uo2cb lab kill NODE` crashes a node".into()),
        (["lab"], "watch" | "hold" | "metrics" | "region") => {
            return Some(format!("run it on a node: uo2cb lab run 1 -- uo2cb {name}"));
        }
        (["lab", rest @ ..], _) => [rest, &[name]].concat(),
        _ => [&["lab"], path, &[name]].concat(),
    };

    let suggested = suggested_path.iter().try_fold(root, |command, name| command.find_subcommand(name))?;
    let scope =
        if suggested_path[0] == "lab" { "only labs have this command" } else { "this is not a lab command" };
    (!suggested.is_hide_set()).then(|| format!("{scope}: uo2cb {}", suggested_path.join(" ")))
}

fn for_help_topic(word: &str) -> String {
    let pages = embedded_docs::search(word);
    if pages.is_empty() {
        return "`uo2cb help` lists the commands and the pages of the manual".into();
    }
    format!("try `uo2cb help PAGE` with one of these pages: {}", pages.join(", "))
}

/// The tip for an unexpected option or positional argument.
fn for_argument(command: &Command, path: &[&str], argument: &str) -> Option<&'static str> {
    let is_positional = !argument.starts_with('-');
    let takes_only_options = command.get_positionals().next().is_none();
    let has_mount = command.get_arguments().any(|option| option.get_long() == Some("mount"));

    Some(match (path, argument) {
        (["watch"], _) if is_positional || argument == "--region" => {
            "`uo2cb hold REGION` prints the events of one region, and --mount DIR selects a node"
        }
        (["mount"], "--disk" | "--disks" | "--device" | "--dev") => {
            "--region R=FILE starts the region R on a disk"
        }
        (["umount"], "--mount") => "pass the directory alone: uo2cb umount DIR",
        (["lab", "up"], "--region" | "--regions") => "--disks K creates K regions, also with --mode user",
        (
            ["wait", "up" | "down" | "connected"] | ["lab", "wait", "up" | "down" | "connected" | "fenced"],
            _,
        ) if is_positional => "separate several nodes with commas, as in n1,n2",
        (["lab", "logs"], _) if is_positional => {
            "select a lab with --dir DIR, and the lines of one host with grep"
        }
        (["lab", "status" | "top" | "down"], _) if is_positional => "select a lab with --dir DIR",
        _ if is_positional && takes_only_options && has_mount => "select a node with --mount DIR",
        _ => return None,
    })
}

/// The tip for an invalid value. `argument` is written as in the usage line.
fn for_value(path: &[&str], argument: &str) -> Option<&'static str> {
    Some(match (path, argument) {
        (["lab", _], "--nodes <N>") => "pass the number of nodes; --nodes 2 creates n1 and n2",
        (["lab", "loss"], "<PERCENT>") => "the nodes come last, as in: uo2cb lab loss 20% 2",
        (["lab", "delay"], "<TIME>" | "<NODES>") => "the nodes come last, as in: uo2cb lab delay 100ms 2",
        (["lab", "disk-fault"], "<NODES>") => "the nodes come first, as in: uo2cb lab disk-fault 2 hang",
        (["lab", "call-fault" | "run"], "<NODES>") => "the nodes come first",
        _ => return None,
    })
}
