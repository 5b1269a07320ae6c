//! Finds durations without a unit on a command line. They mean seconds, which is rarely what the user of
//! `lab delay 100` expects.

use std::collections::BTreeSet;

use clap::{ArgMatches, Command};

/// Returns a warning for each such duration in the arguments of `command` and its subcommands.
pub(super) fn warnings(command: &Command, matches: &ArgMatches) -> BTreeSet<String> {
    let mut messages = BTreeSet::new();

    // A daemon is started with the arguments of the user's command, which has already printed the warnings.
    if matches.try_get_raw("report").is_ok_and(|values| values.is_some()) {
        return messages;
    }

    for argument in command.get_arguments() {
        let prefix = match argument.get_value_names() {
            Some([name]) if name == "TIME" => "",
            Some([name]) if name == "WHEN" => "wait=",
            _ => continue,
        };
        let Ok(Some(values)) = matches.try_get_raw(argument.get_id().as_str()) else { continue };
        for text in values.filter_map(|value| value.to_str()?.strip_prefix(prefix)) {
            if text.parse::<f64>().is_ok_and(|number| number != 0.0) {
                messages.insert(format!(
                    "the duration {text} has no unit and means seconds; write {text}s or {text}ms"
                ));
            }
        }
    }

    if let Some((name, matches)) = matches.subcommand() {
        if let Some(subcommand) = command.find_subcommand(name) {
            messages.extend(warnings(subcommand, matches));
        }
    }
    messages
}
