//! Tests the program `ocf/fence-peer` with mock Pacemaker tools.

use std::os::unix::fs::symlink;
use std::process::Command;
use std::{fs, thread};

use crate::common::{program, text};

const FENCE_PEER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/ocf/fence-peer");
const MOCK_TOOLS: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/cli/integrations/fence_peer/mock-tools");
const REBOOT: &str = "--reboot n3 --timeout 60";

fn event(action: &str, status: &str, year: u32) -> String {
    format!(
        r#"<fence_event action="{action}" target="n3" status="{status}" completed="{year}-01-01 00:00:00Z"/>"#
    )
}

/// Returns whether the program succeeds for a node that has failed in 2020, and its requests to the fencer.
fn run(files: &[(&str, String)]) -> (bool, String) {
    let dir = tempfile::tempdir().unwrap();
    for tool in ["stonith_admin", "crm_attribute", "cibadmin", "crm_simulate"] {
        symlink(MOCK_TOOLS, dir.path().join(tool)).unwrap();
    }
    for (name, text) in files {
        fs::write(dir.path().join(name), text).unwrap();
    }

    let mut command = Command::new(FENCE_PEER);
    command.arg("n3").current_dir(&dir).env("UO2CB_FAILED_AFTER", "1590000000");
    let output = command.env("PATH", format!("{}:/usr/bin:/bin", dir.path().display())).output().unwrap();

    let requests = fs::read_to_string(dir.path().join("requests")).unwrap_or_default();
    (output.status.success(), requests.trim().into())
}

#[test]
#[ignore = "host tier: slow"]
fn the_fencer_is_asked_unless_pacemaker_has_fenced_since_the_failure() {
    let history = |action, status, year| ("history", event(action, status, year));
    let file = |name, text: &str| (name, text.to_owned());
    let empty = || file("history", "");
    let is_down = || file("fenced-node-state", r#"<node_state id="3" uname="n3" expected="down"/>"#);
    let priority = || file("priority-fencing-delay", "15s");
    let fence = r#"<attributes CRM_meta_on_node="n3" CRM_meta_stonith_action="reboot""#;
    let delayed_fence = format!(r#"{fence} CRM_meta_priority_fencing_delay="15""#);
    let delayed = "--reboot n3 --delay 15 --timeout 75";

    let cases = [
        (vec![history("reboot", "success", 2021), is_down()], true, ""),
        // The clock was wrong, and the node has returned since this fence.
        (vec![history("reboot", "success", 2021)], true, REBOOT),
        (vec![history("reboot", "success", 2021), file("broken-device", "")], false, REBOOT),
        // An old fence has arrived from another fencer.
        (vec![empty(), ("next-history", event("off", "success", 2020))], true, REBOOT),
        (vec![history("off", "pending", 2021), ("next-history", event("off", "success", 2021))], true, ""),
        (vec![history("reboot", "pending", 2021)], true, REBOOT),
        (vec![history("reboot", "success", 2020), is_down()], true, REBOOT),
        (vec![history("reboot", "success", 2999)], true, REBOOT),
        (vec![history("reboot", "failed", 2021), is_down()], true, REBOOT),
        (vec![history("on", "success", 2021), is_down()], true, REBOOT),
        (vec![], false, ""),
        (vec![empty(), file("broken-device", "")], false, REBOOT),
        (
            vec![empty(), file("stonith-action", "off"), file("stonith-timeout", "2min")],
            true,
            "--fence n3 --timeout 120",
        ),
        (vec![empty(), priority(), file("graph", fence)], true, REBOOT),
        (vec![empty(), priority(), file("graph", &delayed_fence)], true, delayed),
        (vec![empty(), priority(), file("graph", "")], true, delayed),
        (vec![history("poweroff", "success", 2021), is_down()], true, ""),
        // Only the scheduler knows which of several values applies, and parses every duration.
        (vec![empty(), file("stonith-action", "off\nreboot"), file("graph", fence)], true, REBOOT),
        (
            vec![
                empty(),
                file("stonith-action", "reboot\noff"),
                file("graph", &fence.replace("reboot", "off")),
            ],
            true,
            "--fence n3 --timeout 60",
        ),
        (
            vec![empty(), file("priority-fencing-delay", "0\n15"), file("graph", &delayed_fence)],
            true,
            delayed,
        ),
        (
            vec![empty(), file("priority-fencing-delay", "PT0M15S"), file("graph", &delayed_fence)],
            true,
            delayed,
        ),
        (vec![empty(), file("priority-fencing-delay", "0s")], true, REBOOT),
        (vec![empty(), file("stonith-timeout", "PT1M40S")], true, "--reboot n3 --timeout 100"),
        (vec![empty(), file("stonith-timeout", "PT1H")], true, "--reboot n3 --timeout 3600"),
        (
            vec![
                empty(),
                file("stonith-timeout", "30\n90s"),
                file("graph", r#"<transition_graph cluster-delay="60s" stonith-timeout="90s">"#),
            ],
            true,
            "--reboot n3 --timeout 90",
        ),
    ];

    thread::scope(|scope| {
        for (files, succeeds, requests) in cases {
            scope.spawn(move || assert_eq!(run(&files), (succeeds, requests.into()), "{files:?}"));
        }
    });
}

/// The seconds are the results of crm_parse_interval_spec() in Pacemaker 2.1.5.
#[test]
#[ignore = "host tier: needs GNU date"]
fn a_timeout_can_have_any_spelling_of_its_unit() {
    let cases = [
        ("90seconds", 90),
        ("2mins", 120),
        ("2 Hours", 7200),
        ("90000msecs", 90),
        ("90000000us", 90),
        (" 90 ", 90),
        ("2.5min", 120),
        ("P0DT2M", 120),
        ("P0Y0M0DT0H2M0S", 120),
        ("2m30s", 120),
        ("1.2.3s", 1),
        ("+90s", 90),
        // These are outside the range that the fencer can use.
        ("500ms", 60),
        ("99999999999h", 86_400),
        // Only the scheduler knows that these are valid.
        ("P1D", 86_400),
        ("P1M", 86_400),
    ];

    thread::scope(|scope| {
        for (text, seconds) in cases {
            let graph = format!(r#"<transition_graph stonith-timeout="{text}">"#);
            let files = [("history", String::new()), ("stonith-timeout", text.into()), ("graph", graph)];
            let expected = (true, format!("--reboot n3 --timeout {seconds}"));
            scope.spawn(move || assert_eq!(run(&files), expected, "{text}"));
        }
    });
}

#[test]
#[ignore = "host tier: needs GNU date"]
fn no_fence_is_requested_if_its_action_or_delay_is_unknown() {
    let delay = ("priority-fencing-delay", "15s");
    let cases = [
        vec![("fail-fencing-action", ""), ("stonith-action", "off")],
        vec![("fail-stonith-action", "")],
        vec![("fail-priority-fencing-delay", "")],
        vec![("fail-stonith-timeout", "")],
        vec![("stonith-timeout", "soon")],
        // crm_simulate fails without the file `graph`.
        vec![delay],
        vec![delay, ("graph", ""), ("fail-cibadmin", "")],
        vec![("priority-fencing-delay", "soon"), ("graph", "")],
        vec![("stonith-action", "off\nreboot")],
        vec![("stonith-action", "off\nreboot"), ("graph", "")],
    ];

    for case in cases {
        let mut files = vec![("history", String::new())];
        files.extend(case.iter().map(|(name, text)| (*name, (*text).to_owned())));

        assert_eq!(run(&files), (false, String::new()), "{case:?}");
    }
}

#[test]
fn a_missing_program_or_another_policy_fails_the_start() {
    for (options, status, message) in [
        ("--fence-peer /no/such", 1, "--fence-peer: /no/such"),
        ("--fence-policy wait=30s --fence-peer /bin/true", 2, "needs --fence-policy confirm"),
    ] {
        let output =
            Command::new(program()).args(["bridge", "corosync"]).args(options.split(' ')).output().unwrap();

        assert_eq!(output.status.code(), Some(status));
        assert!(text(&output.stderr).contains(message), "{}", text(&output.stderr));
    }
}
