//! Limits `-h` to the everyday options and the first examples of a command that has many. `--help` shows all.

use clap::Command;

/// The path of each such command, and its everyday options.
const EVERYDAY_OPTIONS: [(&[&str], &[&str]); 5] = [
    (
        &["mount"],
        &["foreground", "heartbeat-mode", "trace", "log", "nodes", "cluster-conf", "local", "region"],
    ),
    (
        &["run"],
        &["device", "heartbeat-mode", "call-fault", "trace", "nodes", "cluster-conf", "local", "region"],
    ),
    (
        &["fail-each"],
        &["errno", "calls", "setup-command", "check-command", "only", "junit", "heartbeat-mode"],
    ),
    (&["lab", "up"], &["nodes", "mode", "net", "fast-clock", "set", "vm"]),
    (
        &["lab", "check"],
        &["nodes", "runs", "seed", "replay", "repeat", "regions", "faults", "junit", "output"],
    ),
];
const SHORT_EXAMPLES: usize = 2;

/// Shortens the help of the commands that `root` has.
pub(super) fn apply(mut root: Command) -> Command {
    for (path, options) in EVERYDAY_OPTIONS {
        root = shorten(root, path, options);
    }
    root
}

fn shorten(command: Command, path: &[&str], options: &[&str]) -> Command {
    if let Some((name, rest)) = path.split_first() {
        if command.find_subcommand(name).is_none() {
            return command;
        }
        return command.mut_subcommand(name, |subcommand| shorten(subcommand, rest, options));
    }

    let full_text = command.get_after_long_help().or(command.get_after_help());
    let full_text = full_text.map(ToString::to_string).unwrap_or_default();
    let short_text = first_examples(&full_text) + "\n--help shows all options and more examples.";
    command.after_help(short_text).after_long_help(full_text).mut_args(|arg| {
        let is_rare = arg.get_long().is_some_and(|name| !options.contains(&name));
        arg.hide_short_help(is_rare)
    })
}

/// The start of the section `Examples:`. A comment introduces each example.
fn first_examples(text: &str) -> String {
    let mut examples = String::new();
    let mut comments = 0;
    for line in text.lines().skip_while(|line| *line != "Examples:") {
        comments += usize::from(line.starts_with("  #"));
        if comments > SHORT_EXAMPLES || line.is_empty() {
            break;
        }
        examples += line;
        examples.push('\n');
    }
    examples
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    fn help(path: &[&str], option: &str) -> String {
        let args = [&["uo2cb"], path, &[option]].concat();
        apply(Cli::command()).try_get_matches_from(args).unwrap_err().to_string()
    }

    #[test]
    fn the_short_help_has_the_everyday_options_and_the_long_help_has_all() {
        for (path, options) in EVERYDAY_OPTIONS {
            let (short, long) = (help(path, "-h"), help(path, "--help"));

            for option in options {
                assert!(
                    short.contains(&format!("      --{option} "))
                        || short.contains(&format!(", --{option} ")),
                    "{short}"
                );
            }
            assert!(short.contains("Examples:\n  "), "{short}");
            assert!(short.lines().count() <= 45, "{short}");
            assert!(!short.contains("      --kernel-"), "{short}");
            assert!(long.contains("      --kernel-"), "{long}");
        }
    }

    #[test]
    fn fail_each_only_names_the_options_of_run() {
        let description = "Expose a file as the disk";
        assert!(help(&["run"], "--help").contains(description));

        let long = help(&["fail-each"], "--help");

        assert!(long.contains("\n      --device <PATH[=NAME]>\n      --"), "{long}");
        assert!(!long.contains(description), "{long}");
    }
}
