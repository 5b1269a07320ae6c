//! Checks that the commands and options of the last release still exist, and that the commands in its README
//! still work.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use crate::common::{TestEnv, program, require_fuse};
use crate::interface::compat::{LAST_RELEASE, recorded, released};

/// Returns the output of `--help` for a command, or `None` if the command does not exist.
fn help(args: &[&str]) -> Option<String> {
    let output = Command::new(program()).args(args).arg("--help").env("COLUMNS", "100").output();
    let output = output.unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

fn first_token(text: &str) -> &str {
    text.split([' ', ',']).next().unwrap_or_default()
}

/// The subcommand that a line in the help's section "Commands" introduces, other than `help`.
fn parse_subcommand(line: &str) -> Option<&str> {
    let name = first_token(line.strip_prefix("  ")?);
    if name.is_empty() || name == "help" { None } else { Some(name) }
}

/// The option or argument that a line of the help introduces, such as `--log VALUE`.
fn parse_option(line: &str) -> Option<String> {
    // A wrapped line of text may begin with an option's name. The text of a command is not indented, and that of an
    // option is indented further.
    if !line.starts_with("  ") || line.starts_with("       ") {
        return None;
    }

    let line = line.trim_start();
    let is_annotation = ["[default", "[env", "[possible"].iter().any(|start| line.starts_with(start));
    let entry = if line.starts_with('-') {
        &line[line.find("--")?..]
    } else if line.starts_with(['<', '[']) && !is_annotation {
        line
    } else {
        return None;
    };

    let value = if entry.contains(" <") { " VALUE" } else { "" };
    Some(format!("{}{value}", first_token(entry)))
}

#[test]
fn text_is_not_taken_for_an_option() {
    assert_eq!(parse_option("  -o, --output <DIR>").as_deref(), Some("--output VALUE"));
    assert_eq!(parse_option("      --json").as_deref(), Some("--json"));
    assert_eq!(parse_option("--consumer-timeout`."), None);
    assert_eq!(parse_option("          --vm, the lab boots guests"), None);
}

/// Adds a line for each option and argument of a command and its subcommands.
fn collect_options(options: &mut BTreeSet<String>, args: &[&str]) {
    let Some(help) = help(args) else { return };
    let name = args.join(" ");

    let mut section = "";
    for line in help.lines() {
        if line.ends_with(':') && !line.starts_with(' ') {
            section = line;
        }
        if section == "Examples:" {
            continue;
        }

        if let ("Commands:", Some(subcommand)) = (section, parse_subcommand(line)) {
            collect_options(options, &[args, &[subcommand]].concat());
        } else if let Some(option) = parse_option(line) {
            options.insert(format!("{name} {option}"));
        }
    }

    options.insert(name);
}

/// Lists every command, option and argument that the help shows, in the format of `options.txt`.
pub(crate) fn options() -> BTreeSet<String> {
    let mut options = BTreeSet::new();
    collect_options(&mut options, &[]);
    options
}

#[test]
fn commands_and_options_still_exist() {
    let released = released("options.txt");
    assert!(released.len() > 300);

    // Do not compare positional arguments, because they may be renamed or become repeatable.
    let is_positional = |line: &str| line.contains(" <") || line.contains(" [");
    let current = options();
    let gone: Vec<_> = released.difference(&current).filter(|line| !is_positional(line)).collect();
    assert!(gone.is_empty(), "the last release had these, too: {gone:#?}");
}

/// Runs the README sections that mount their own tree.
#[needs(Fuse)]
#[test]
fn commands_of_the_readme_work() {
    require_fuse();

    let readme = fs::read_to_string(recorded(LAST_RELEASE, "readme.txt")).unwrap();
    let sections: Vec<_> = readme.split("## ").filter(|section| section.contains("uo2cb umount ")).collect();
    assert!(!sections.is_empty());

    for section in sections {
        run_section(section);
    }
}

fn run_section(section: &str) {
    let program = program();
    let path = format!("{}:/usr/bin:/bin:/usr/sbin:/sbin", program.parent().unwrap().display());
    let (title, commands) = section.split_once('\n').unwrap();
    let port = uo2cb_test_support::port::reserve().to_string();
    let env = TestEnv::new();

    let mut shell = env.external("bash");
    let commands = commands.replace("7777", &port);
    shell.args(["-euxc", &format!("umask 077; mkdir run work; cd work\n{commands}")]);
    let output = shell.env("PATH", &path).output().unwrap();

    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{title}: {stderr}");
    assert!(!env.has_mounts(), "{title}");
}
