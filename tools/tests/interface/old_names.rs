//! Runs each released name that docs/reference/renamed.md lists or refers to.

use std::collections::BTreeSet;

use crate::common::labs::Labs;
use crate::common::{User, assert_contains_all, expect_exit, text};

const PAGE: &str = include_str!("../../docs/reference/renamed.md");
const JSON_REFERENCE: &str = include_str!("../../docs/reference/json-output.md");

/// Command lines that run in this order, each with its exit status and a part of its output. The status 2
/// would also result from an unknown name, so those lines check the message.
const SESSION: &[(&str, i32, &str)] = &[
    ("format disk", 0, ""),
    ("dump disk --once --blocks 2", 0, ""),
    ("mount config --fence machine --fast", 2, "a fence that reboots the host"),
    ("mount config --patience 0s", 2, "must be greater than 0"),
    (
        "mount config --like 7.3 --strict --fault eio --patience 60s --nodes n1=127.0.0.1:PORT --local n1",
        0,
        "",
    ),
    ("start R disk --blocks 8", 1, "--block-devices-only"),
    ("wait quorum free --json", 0, r#""condition":"quorum free""#),
    ("wait quorum held --timeout 0", 1, "no peer has a quorum hold"),
    ("bridge corosync --fence sometimes", 2, "invalid value 'sometimes' for '--fence-policy"),
    ("umount config", 0, ""),
    ("run --net own --fast --like 7.3 --strict --fault eio -- hostname", 0, ""),
    #[cfg(target_arch = "x86_64")]
    ("run --vm --kernel-from no-kernel -- true", 125, "no-kernel"),
    ("lab up --vm --mount --kernel-from no-kernel", 1, ""),
    ("demo --mount --kernel-from no-kernel", 1, "demo-mount.sh"),
    ("demo --cut --disk", 2, "'--partition' cannot be used with '--disk'"),
    ("lab up --fast --like 7.3 --net namespaces --set dead_threshold=31", 0, ""),
    ("lab run 1 --join -- touch /run/mark", 0, ""),
    ("lab run 1 --shared-namespaces -- ls /run/mark", 0, "/run/mark"),
    ("lab run 2 --plain -- printenv UO2CB_MOUNT", 0, "/lab/n2"),
    ("lab cut 1 2 --one-way", 0, ""),
    ("lab lose 1% 2 3 --one-way", 0, ""),
    ("lab status", 0, "partition  n1 -> n2\nloss       n2 -> n3 1 %"),
    ("lab heal", 0, ""),
    ("lab disk 3 hang", 0, ""),
    ("lab wait fenced n3", 0, ""),
    ("lab down", 0, ""),
    ("lab check --pacemaker none.xml --faults power,cut,daemon --no-shrink", 3, ""),
    ("lab check --pacemaker none.xml --faults stop,cold --within 5s --boot 1s", 3, ""),
    ("lab check --notice 2s --within 5s --boot 1s --at-most 1 --no-shrink -- ./none", 3, "./none"),
    ("lab check --seed 1 --only 1 --faults cut,cut-out,cut-in --without alive -- ./none", 3, "./none"),
    ("lab check --faults cut-pair -- ./none", 3, "./none"),
];

/// The old and new names in one section of a page, with the first column.
fn table(page: &'static str, section: &str) -> Vec<[&'static str; 3]> {
    let section = page.split("\n## ").find(|text| text.starts_with(section)).unwrap();
    let rows = section.lines().filter(|line| line.starts_with("| ")).skip(1);
    let cells = |row: &'static str| row.split('|').skip(1).take(3).map(|cell| cell.trim_matches([' ', '`']));
    rows.map(|row| cells(row).collect::<Vec<_>>().try_into().unwrap()).collect()
}

#[test]
fn old_commands_and_options_work() {
    let Some(labs) = Labs::with_namespaces(User::Current) else { return };
    std::fs::create_dir_all(labs.path("config")).unwrap();
    let port = uo2cb_test_support::port::reserve().to_string();

    for (line, status, part) in SESSION {
        let (stdout, stderr) = labs.expect_exit(&line.replace("PORT", &port), *status);
        assert!(stdout.contains(part) || stderr.contains(part), "{line}: {stdout}{stderr}");
    }
}

#[test]
fn old_variables_work() {
    let Some(labs) = Labs::of(User::Current) else { return };
    let mut mount = labs.command("mount config");
    mount.env_remove("UO2CB_CONSUMER_TIMEOUT").env("UO2CB_PATIENCE", "0s");
    let (_, stderr) = expect_exit(&mut mount, 2);
    assert_contains_all(&stderr, &["UO2CB_PATIENCE: must be greater than 0"]);
}

#[test]
#[cfg(target_arch = "x86_64")]
fn old_variable_for_the_kernel_works() {
    let env = crate::common::TestEnv::new();
    let mut run = env.command("run --vm -- true");
    run.env_remove("UO2CB_KERNEL_IMAGE").env("UO2CB_KERNEL_FROM", "no-kernel");
    let (_, stderr) = expect_exit(&mut run, 125);
    assert_contains_all(&stderr, &["no-kernel"]);
}

#[test]
fn old_and_new_rule_names_are_accepted() {
    let Some(labs) = Labs::of(User::Current) else { return };
    let rules = table(JSON_REFERENCE, "Rule names");
    for rule in uo2cb_protocol::violation_names::STACK {
        assert!(rules.iter().any(|[_, old, _]| *old == rule.key), "{} is not documented", rule.key);
    }

    for [check, old, new] in rules {
        let describe = match check {
            "Pacemaker" => uo2cb_protocol::violation_names::pacemaker_violation,
            _ => uo2cb_protocol::violation_names::stack_violation,
        };
        assert!(describe(old).ends_with(&format!(" [{new}]")), "{old}");

        if check != "Pacemaker" {
            let mut command = labs.command("lab check");
            command.args(["--without", old, "--ignore-rule", new, "--", "./none"]);
            let (_, stderr) = expect_exit(&mut command, 3);
            assert_contains_all(&stderr, &["./none"]);
        }
    }
}

#[test]
fn the_session_uses_every_listed_name() {
    let names = table(PAGE, "Commands");
    assert!(names.len() > 30);

    for [command, old, _] in names {
        let is_used = |(line, ..): &(&str, i32, &str)| format!(" {line} ").contains(&format!(" {old} "));
        assert!(command == "Environment" || SESSION.iter().any(is_used), "{old}");
    }
}

#[test]
fn the_help_shows_no_old_option() {
    let Some(labs) = Labs::of(User::Current) else { return };
    for [commands, old, new] in table(PAGE, "Commands") {
        if !old.starts_with("--") || old.contains(' ') {
            continue;
        }

        for command in commands.split("`, `") {
            let help = text(&labs.run(&format!("{command} --help")).stdout);
            let words: BTreeSet<_> = help.split(|c: char| !c.is_alphanumeric() && c != '-').collect();
            assert!(words.contains(new), "the help of {command} lacks {new}");
            assert!(!words.contains(old), "the help of {command} shows {old}");
        }
    }
}
