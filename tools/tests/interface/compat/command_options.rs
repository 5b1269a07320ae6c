//! Checks that the commands and options of each release still exist, and that the commands in its README
//! still work.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::thread;

use uo2cb_test_support::skip;

use crate::common::{TestEnv, can_mount, program};
use crate::interface::compat::{RELEASED, lines, recorded};

// Releases are identified by their commits.
const FIRST_RELEASE: &str = "541cf0a";
const RELEASE_WITH_MKFS_EXAMPLE: &str = "5d85687";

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
    // Skip descriptions, which are indented further. A wrapped description line may begin with an
    // option name.
    if line.starts_with("       ") {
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

/// Whether a command or option that the help does not show still exists. `line` is a line of `options.txt`.
fn is_accepted(line: &str) -> bool {
    let mut command = Command::new(program());
    let output = command.args(line.replace(" VALUE", "=1").split(' ')).arg("--help").output().unwrap();
    // The value 1 does not suit every option.
    output.status.success() || output.stderr.starts_with(b"error: invalid value '1'")
}

#[test]
fn commands_and_options_still_exist() {
    for unknown in
        ["lab frob", "lab check --frob", "lab run --frob", "mount --strict VALUE", "run --frob VALUE"]
    {
        assert!(!is_accepted(unknown), "{unknown}");
    }

    let current = options();
    for release in RELEASED {
        let released = lines(&recorded(release, "options.txt"));
        assert!(released.len() > 40, "{release}");

        // Do not compare positional arguments, because they may be renamed or become repeatable.
        let is_positional = |line: &&String| line.contains(['<', '[']);
        let gone: Vec<_> =
            released.difference(&current).filter(|line| !is_positional(line) && !is_accepted(line)).collect();
        assert!(gone.is_empty(), "{release} had these, too: {gone:#?}");
    }
}

/// Builds one standalone script per heartbeat mode from the README of the first release. In that README, one
/// section starts a node and the later sections use it. Each script therefore begins with that section.
fn first_readme_scripts(readme: &str) -> Vec<String> {
    let section = |title: &str| {
        let section = readme.split("## ").find(|section| section.starts_with(title)).unwrap();
        // Omit the `echo user` line, which selects the heartbeat mode. It would fail here, because the
        // cluster already exists.
        let lines = section
            .lines()
            .skip(1)
            .filter(|line| !line.starts_with("cargo ") && !line.starts_with("echo user "));
        lines.map(|line| format!("{line}\n")).collect::<String>()
    };

    let node = section("You want to see");
    let end = "cd /\nuo2cb umount /tmp/o2cb\n";
    let user =
        format!("{FIRST_RELEASE}, user heartbeat\n{node}{}{end}", section("You write a cluster stack"));
    let node = node.replace(" --heartbeat-mode user", "");
    let disk =
        format!("{FIRST_RELEASE}, disk heartbeat\n{node}{}{end}", section("You want nodes that heartbeat"));
    vec![user, disk]
}

fn readme(release: &str) -> String {
    fs::read_to_string(recorded(release, "readme.txt")).unwrap()
}

/// Runs the README sections that mount their own tree.
#[test]
fn commands_of_the_readme_work() {
    let mounts_own_tree =
        |section: &&str| section.contains("uo2cb umount ") && !section.contains("uo2cb lab");
    let mut sections = first_readme_scripts(&readme(FIRST_RELEASE));
    for release in &RELEASED[1..] {
        sections.extend(readme(release).split("## ").filter(mounts_own_tree).map(str::to_owned));
    }
    assert!(sections.len() > 4);

    run_sections(&sections);
}

#[test]
#[ignore = "host tier: needs ocfs2-tools"]
fn sandbox_commands_of_the_readme_work() {
    if let Err(why) = Command::new("mkfs.ocfs2").arg("-V").output() {
        return skip(&format!("package ocfs2-tools: {why}"));
    }

    let readme = readme(RELEASE_WITH_MKFS_EXAMPLE);
    let section = readme.split("## ").find(|section| section.contains("mkfs.ocfs2")).unwrap();
    run_sections(&[section.to_owned()]);
}

/// Runs the commands of README sections in parallel, each in a directory of its own.
fn run_sections(sections: &[String]) {
    if !can_mount() {
        return;
    }

    thread::scope(|scope| {
        for section in sections {
            scope.spawn(move || run_section(section));
        }
    });
}

fn run_section(section: &str) {
    let program = program();
    let path = format!("{}:/usr/bin:/bin:/usr/sbin:/sbin", program.parent().unwrap().display());
    let (title, commands) = section.split_once('\n').unwrap();
    let port = uo2cb_test_support::port::reserve().to_string();
    let env = TestEnv::new();

    let mut shell = env.external("bash");
    // Redirect paths in /tmp to the test's directory. The README of the first release mounts at
    // /tmp/o2cb, and that directory may already exist on this host.
    let commands =
        commands.replace("7777", &port).replace("/tmp/", &format!("{}/", env.dir.path().display()));
    shell.args(["-euxc", &format!("umask 077; mkdir run work; cd work\n{commands}")]);
    let output = shell.env("PATH", &path).output().unwrap();

    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{title}: {stderr}");
    assert!(!env.has_mounts(), "{title}");
}
