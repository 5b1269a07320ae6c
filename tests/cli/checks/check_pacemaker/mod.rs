//! Tests of `uo2cb lab check-pacemaker`, which runs a user's Pacemaker configuration through faults.

use std::os::unix::fs::PermissionsExt;
use std::{fs, thread};

use uo2cb::protocol::{CheckResult, CheckViolation, CheckedScenario};
use uo2cb_test_support::{create_executable, poll};

use crate::common::labs::Labs;
use crate::common::{User, assert_contains_all, expect_exit, fails, ok, require_file, stderr_of, text};

/// The example cluster: two nodes with one service, and a fence device for each node.
const CIB: &str = include_str!("../../../../tools/examples/cib.xml");
const CONF: &str = include_str!("../../../../tools/examples/corosync.conf");
const MANUAL: &str = include_str!("../../../../docs/integrations/checking-pacemaker.md");

#[derive(Debug)]
struct CheckOutput {
    status: Option<i32>,
    output: String,
    errors: String,
}

/// Runs the check. The output directory deliberately has a space in its name.
fn check(labs: &Labs, [conf, cib]: [&str; 2], options: &str) -> CheckOutput {
    labs.write("corosync.conf", conf);
    labs.write("cib.xml", cib);

    let args = format!("lab check-pacemaker cib.xml --corosync corosync.conf {options}");
    // Cluster administrators may have these variables set. They must not affect the check.
    let variables = [("HOSTNAME", "desk"), ("CIB_file", "/nowhere"), ("CIB_shadow", "draft")];
    let output = labs.command(&args).args(["--output", "my check"]).envs(variables).output().unwrap();
    CheckOutput { status: output.status.code(), output: text(&output.stdout), errors: text(&output.stderr) }
}

fn cib_without_fencing() -> String {
    let cib = CIB.replace(r#""stonith-enabled" value="true""#, r#""stonith-enabled" value="false""#);
    assert_ne!(cib, CIB);
    cib
}

fn pacemaker_labs(user: User) -> Labs {
    let labs = Labs::with_namespaces(user);
    require_file("/usr/sbin/pacemakerd");
    require_file("/usr/sbin/corosync");
    labs
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn detects_a_fencing_race_without_a_fencing_delay() {
    let labs = pacemaker_labs(User::Current);

    let CheckOutput { status, output, errors } =
        check(&labs, [CONF, CIB], "--scenarios partition,kill --junit tests.xml --json");

    assert_eq!(status, Some(1), "{output}{errors}");
    let checked: CheckResult = serde_json::from_str(&output).unwrap();
    assert_eq!(rules(&checked), ["cut all-dead"; 2], "{output}");

    // The JSON does not say why a re-run with the suggested fix has failed.
    let reruns = ["cut", "cut-2"].map(|run| labs.read_or_empty(&format!("my check/{run}-again-1/events")));
    let proved = checked.broken.iter().filter(|broken| broken.proved == Some(true));
    assert_eq!(proved.count(), 1, "{reruns:?}\n{output}");
    assert_eq!(checked.broken[0].why.as_deref(), Some(&["no fence device has a delay".to_owned()][..]));
    assert_timeline_shows_the_race(&labs);
    assert_manual_shows(&checked);

    assert_contains_all(
        &labs.read("tests.xml"),
        &["tests=\"4\" failures=\"2\"", "node crash on nord", "cause: no fence device has a delay"],
    );
}

/// The manual's example is the same check without `--json`. Timing decides which node fences first, and which
/// partition is re-run with a delay.
fn assert_manual_shows(checked: &CheckResult) {
    let mut lines = Vec::new();
    for run in checked.scenarios.iter().flatten() {
        if run.fault == "power" {
            lines.push(format!("{}  node crash on {}: {}", run.result.to_uppercase(), run.node, run.text));
        }
    }

    for violation in &checked.broken {
        let text = violation
            .text
            .replace("nord fenced sued and sued fenced nord", "sued fenced nord and nord fenced sued");
        lines.push(format!("FAIL  fencing race [fencing-race]: {text}\n"));
        for cause in violation.why.iter().flatten() {
            lines.push(format!("cause: {cause}\n"));
        }
        for fix in violation.remedies.iter().flatten() {
            lines.push(format!("re-run {}: PASS\n", fix.replace("power-nord", "power-sued")));
        }
    }

    // The last lines have a fixed order.
    let mut end = String::new();
    for hint in &checked.hints {
        end += &format!("warning: {}\n", hint.text);
    }
    for subject in checked.untested.iter().flatten() {
        end += &format!("not tested: {subject}\n");
    }
    end += &format!("uo2cb: FAIL: violations in {} of {} scenarios", checked.broken.len(), checked.runs);
    lines.push(end);

    for line in lines {
        assert!(MANUAL.contains(&line), "checking-pacemaker.md does not show:\n{line}");
    }
}

fn assert_timeline_shows_the_race(labs: &Labs) {
    let page = labs.read("my check/cut/timeline.html");
    assert_contains_all(
        &page,
        &["nord fenced sued", "<p>network partition (nord isolated): 20", ">node nord<", ">shop-web<"],
    );
    assert_contains_all(&page, &["FAIL: fencing race [fencing-race]", "time since fault"]);
    assert_contains_all(&page, &["<td>nord</td><td>shop-web started</td>", "<td>sued fenced by nord</td>"]);

    for word in ["region", "linked", "heartbeat", "o2hb", "the daemon", "mounted on", "Blind faith"] {
        let page = page.replace(&*labs.path("").to_string_lossy(), "");
        let line = page.lines().find(|line| line.contains(word));
        assert_eq!(line, None, "the page mentions `{word}`, which is internal to the lab");
    }
    assert!(!page.contains("clock jumped back"), "a late verdict must not look like a clock jump");
}

/// The configuration in `grown.xml` and `grown.conf` is full of features that need special handling. A
/// mistake in any of them can cause a false violation or run something on the host.
#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn complex_cluster_passes_and_does_not_affect_the_host() {
    let labs = pacemaker_labs(User::Current);
    let alert = labs.path("alert");
    let ran = tempfile::NamedTempFile::new_in("/var/tmp").unwrap();
    fs::write(&alert, format!("#!/bin/sh\necho ran >>{}\n", ran.path().display())).unwrap();
    for (path, mode) in [(&*alert, 0o755), (ran.path(), 0o666), (&labs.path(""), 0o755)] {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }
    let cib = include_str!("grown.xml").replace("/usr/local/bin/alert", alert.to_str().unwrap());

    let CheckOutput { status, output, errors } =
        check(&labs, [include_str!("grown.conf"), &cib], "--scenarios partition --keep");

    assert_eq!(status, Some(0), "{output}{errors}");
    assert_contains_all(
        &output,
        &[
            "n2, n1.example.org: shop (3 resources), 3 fence devices\nPASS  network partition (",
            "not tested: kdump fencing (dump was simulated as failing)\n",
            "not tested: shop-cache and shop-web, which never started because target-role=Stopped (cib.xml:14) is set\n",
        ],
    );

    assert_eq!(fs::read_to_string(ran.path()).unwrap(), "", "no real agent runs");
    let (secrets, _) = expect_exit(labs.external("grep").args(["-r", "top-secret", "my check"]), 1);
    assert_eq!(secrets, "", "passwords are not copied to the output directory");
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn run_is_repeated_if_the_lab_itself_fails() {
    let labs = pacemaker_labs(User::Current);
    let read = |name: &str| labs.read_or_empty(&format!("my check/power/{name}"));
    let marker = labs.path("my check/power/notes");

    let CheckOutput { status, output, errors } = thread::scope(|scope| {
        let checked = scope.spawn(|| check(&labs, [CONF, CIB], "--scenarios kill --no-verify-fixes --keep"));
        // Partition the network, to simulate a switch that is starved of CPU. The partition must come well
        // before the check's own fault, so do not wait for Pacemaker to start the resources.
        poll::until("Corosync has formed a ring", || {
            checked.is_finished() || read("n1.out").contains("Members[2]: 1 2")
        });
        assert!(!checked.is_finished(), "{:?}", checked.join());

        fs::write(&marker, "").unwrap();
        ok(labs.command("lab partition 1").args(["--dir", "my check/power/lab"]));
        checked.join().unwrap()
    });

    assert_eq!(status, Some(0), "{output}{errors}");
    assert_contains_all(&output, &["\nPASS  node crash on ", "\nPASS  no violations in 2 scenarios ("]);

    assert!(marker.exists(), "the user's file was removed with the first run");
    let modified = |path| fs::metadata(path).and_then(|found| found.modified()).unwrap();
    assert!(
        modified(labs.path("my check/power/node.sh")) > modified(marker),
        "the first run was not discarded"
    );

    // The directory must hold the second run. That run had the node crash, but not the partition that this
    // test injected.
    let journal = read("lab/faults.log");
    assert!(journal.contains("killed"), "{journal}");
    assert!(!journal.contains("partition"), "{journal}");
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn detects_split_brain_without_fencing_as_an_ordinary_user() {
    let labs = pacemaker_labs(User::Nobody);
    let cib = cib_without_fencing();

    let CheckOutput { status, output, errors } =
        check(&labs, [CONF, &cib], "--scenarios partition --no-verify-fixes");

    assert_eq!(status, Some(1), "{output}{errors}");
    assert!(output.starts_with("nord, sued: shop (2 resources), 2 fence devices\n"), "{output}");
    assert_contains_all(
        &output,
        &[
            "\nFAIL  split brain [split-brain]: shop was active on nord and sued for ",
            " s (risk of data corruption)\n      scenario: network partition (",
            " isolated): no node was fenced; shop moved to sued\n      cause: fencing is disabled: stonith-enabled=false (cib.xml:6)\n",
        ],
    );

    let end = "not tested: even splits, and any other partition than one isolated node\n\
               not tested: dependencies between resources, such as a missing order or colocation constraint\n\
               not tested: the real fence devices, resource agents and disks\n";
    assert!(output.ends_with(end), "{output}");
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn quorum_without_fencing_does_not_prevent_split_brain() {
    let labs = pacemaker_labs(User::Current);
    let cib = cib_without_fencing();
    // The node that runs the service loses quorum, and is still stopping the service when the other node
    // starts it.
    let conf = CONF.replace("two_node: 1", "auto_tie_breaker: 1\nauto_tie_breaker_node: highest");
    assert_ne!(conf, CONF);
    let options = "--scenarios partition --jobs 1 --no-verify-fixes --json --junit tests.xml";

    let CheckOutput { status, output, errors } = thread::scope(|scope| {
        let checked = scope.spawn(|| check(&labs, [&conf, &cib], options));
        // Create a file that prevents the second scenario from starting. The resulting error must not hide
        // the result of the first scenario.
        poll::until("the first scenario has started", || {
            checked.is_finished() || labs.path("my check/cut").exists()
        });
        labs.write("my check/cut-2", "mine");
        checked.join().unwrap()
    });

    assert_eq!(status, Some(1), "{output}{errors}");
    let checked: CheckResult = serde_json::from_str(&output).unwrap();
    // The mock agent must delay its stop on the isolated node, so the split brain must last at least 4 s.
    // Without that delay, the two resources would stop in a second each.
    assert_eq!(checked.broken[0].rule, "twice", "{output}");
    assert!(checked.broken[0].seconds >= Some(4), "{output}");
    assert_eq!(checked.runs, 1, "{output}");
    assert!(checked.error.is_some_and(|why| why.starts_with("my check/cut-2: ")), "{output}");

    assert_contains_all(
        &labs.read("tests.xml"),
        &["tests=\"2\" failures=\"1\" errors=\"1\"", "<failure type=\"twice\""],
    );
}

/// Runs the check with `--json`. Returns the exit status, the result, and one line for each run.
fn check_json(labs: &Labs, files: [&str; 2], options: &str) -> (Option<i32>, CheckResult, Vec<String>) {
    let CheckOutput { status, output, errors } =
        check(labs, files, &format!("--no-verify-fixes --json {options}"));
    let checked: CheckResult = serde_json::from_str(&output).unwrap_or_else(|_| panic!("{output}{errors}"));
    let line = |run: &CheckedScenario| format!("{} {} {}: {}", run.result, run.fault, run.node, run.text);
    let lines = checked.scenarios.iter().flatten().map(line).collect();
    (status, checked, lines)
}

fn rules(checked: &CheckResult) -> Vec<String> {
    let rule = |broken: &CheckViolation| format!("{} {}", broken.fault.as_deref().unwrap(), broken.rule);
    checked.broken.iter().map(rule).collect()
}

/// Inserts `xml` before the end tag of `parent`.
fn cib_with(cib: &str, parent: &str, xml: &str) -> String {
    let end = format!("</{parent}>");
    let cib = cib.replace(&format!("<{parent}/>"), &format!("<{parent}>{end}"));
    assert!(cib.contains(&end), "no {end} in {cib}");
    cib.replacen(&end, &format!("{xml}{end}"), 1)
}

/// Uses the example cluster with resource stickiness and a corosync.conf for Corosync 2.
#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn safe_cluster_passes_hang_corosync_crash_stop_failure_and_cold_start() {
    let labs = pacemaker_labs(User::Current);
    let sticky = "<rsc_defaults><meta_attributes id='d'><nvpair id='s' name='resource-stickiness' value='1'/></meta_attributes></rsc_defaults>";
    let files = [&*CONF.replace("knet", "udpu"), &cib_with(CIB, "configuration", sticky)];

    let (status, checked, runs) =
        check_json(&labs, files, "--scenarios pause,kill-corosync,stop-failure,partitioned-start --jobs 3");

    let failover = "nord: sued fenced nord with power-nord; shop moved to sued";
    let idle = "sued: nord fenced sued with power-sued; shop kept running";
    let cold = "no node was fenced; nothing started until the partition was healed";
    let expected = [
        format!("pass pause {failover}"),
        format!("pass pause {idle}"),
        format!("pass daemon {failover}"),
        format!("pass daemon {idle}"),
        format!("pass stop {failover}"),
        format!("pass cold nord: {cold}"),
        format!("pass cold sued: {cold}"),
    ];
    assert_eq!(runs, expected, "{checked:?}");
    assert_eq!(status, Some(0), "{checked:?}");

    let transport = "the Corosync transport as configured (the lab used no encryption)";
    assert!(checked.untested.as_ref().unwrap().contains(&transport.into()), "{checked:?}");
    assert!(checked.hints[0].text.starts_with("if nord or sued loses power, so does its BMC"), "{checked:?}");
}

/// The configuration is in crmsh syntax.
#[test]
#[ignore = "cluster tier: needs Pacemaker and crmsh"]
fn cluster_without_fencing_fails_corosync_crash_stop_failure_and_cold_start() {
    let labs = pacemaker_labs(User::Current);
    require_file("/usr/sbin/crm");

    let cib = "node 1: nord\nnode 2: sued\nprimitive ip IPaddr2 \\\n\tparams ip=192.0.2.9\nprimitive old Dummy\n\
               location a old -inf: nord\nlocation b old -inf: sued\n\
               property cib-bootstrap-options: \\\n\tstonith-enabled=false \\\n\tno-quorum-policy=ignore\n";

    let (status, checked, _) = check_json(
        &labs,
        [CONF, cib],
        "--scenarios kill-corosync,stop-failure,partitioned-start --jobs 3 --junit tests.xml",
    );

    let expected = [
        "daemon twice",
        "cold twice",
        "cold twice",
        "stop nobody",
        "daemon start",
        "daemon start",
        "stop start",
        "cold start",
        "cold start",
    ];
    assert_eq!(status, Some(1), "{checked:?}");
    assert_eq!(rules(&checked), expected, "{checked:?}");
    assert_eq!(
        checked.broken[0].why,
        Some(vec!["fencing is disabled: stonith-enabled=false (cib.xml:9)".into()])
    );
    assert_eq!(checked.broken[3].text, "ip failed and was not recovered on any node");

    assert_contains_all(
        &labs.read("tests.xml"),
        &["failures=\"5\"", "<failure type=\"twice\"", "[start-failure]: old did not start"],
    );
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn faults_target_every_node_that_runs_a_resource() {
    let labs = pacemaker_labs(User::Current);
    let resources = ["scratch", "ledger"]
        .map(|id| format!("<primitive id='{id}' class='ocf' provider='heartbeat' type='Dummy'/>"));
    let constraints = "<rsc_location id='a' rsc='shop' node='nord' score='50'/>
        <rsc_location id='b' rsc='scratch' node='sued' score='-INFINITY' resource-discovery='never'/>
        <rsc_location id='cli-ban-ledger' rsc='ledger' node='nord' score='-INFINITY'/>";
    let cib = cib_with(&cib_with(CIB, "resources", &resources.concat()), "constraints", constraints);

    let (status, checked, runs) = check_json(&labs, [CONF, &cib], "--scenarios kill --may-stop scratch");

    assert_eq!(status, Some(1), "{checked:?}");
    assert_eq!(rules(&checked), ["power nobody"], "{checked:?}");
    assert_eq!(
        runs[0],
        "pass power nord: sued fenced nord with power-nord; shop moved to sued; scratch stopped because --may-stop allows it"
    );
    assert!(runs[1].starts_with("fail power sued: nord fenced sued with power-sued"), "{runs:?}");
    assert!(
        checked.broken[0].why.as_ref().unwrap()[0].ends_with("constraint cli-ban-ledger (cib.xml:34)"),
        "{checked:?}"
    );
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn idle_node_is_crashed_and_must_be_fenced() {
    let labs = pacemaker_labs(User::Current);
    let cib = CIB.replace(r#"name="hostname" value="sued""#, r#"name="hostname" value="other""#);

    let (status, checked, runs) = check_json(&labs, [CONF, &cib], "--scenarios kill");

    assert_eq!(status, Some(3), "{checked:?}");
    assert!(runs[0].starts_with("pass power nord: "), "{runs:?}");
    assert_eq!(runs[1], "inconclusive power sued: sued stayed unclean; shop kept running");
}

/// The example cluster with watchdog fencing instead of its fence devices.
fn diskless_sbd_cib() -> String {
    let start = CIB.find("<primitive id=\"power-nord\"").unwrap();
    let end = CIB.find("</resources>").unwrap();
    let timeout = "<nvpair id='watchdog' name='stonith-watchdog-timeout' value='10s'/>";
    cib_with(&[&CIB[..start], &CIB[end..]].concat(), "cluster_property_set", timeout)
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn diskless_sbd_needs_more_than_two_nodes() {
    let labs = pacemaker_labs(User::Current);
    let (status, checked, _) = check_json(&labs, [CONF, &diskless_sbd_cib()], "--scenarios kill");
    assert_eq!(status, Some(1), "{checked:?}");
    assert_eq!(rules(&checked), ["power nobody"; 2], "{checked:?}");
    assert_eq!(checked.broken[0].text, "sued reset itself, so shop did not run on any node");

    let third = "nodelist {\nnode {\nname: west\nnodeid: 3\nring0_addr: 10.61.0.3\n}";
    let conf = CONF.replace("two_node: 1", "").replace("nodelist {", third);
    // Beside other tests, three parallel labs of three nodes starve Corosync of CPU.
    let (status, checked, runs) =
        check_json(&labs, [&conf, &diskless_sbd_cib()], "--scenarios pause --jobs 1");
    assert_eq!(status, Some(0), "{checked:?}");
    assert_eq!(runs.len(), 3, "the idle nodes are paused too: {runs:?}");
    let failover = "pass pause nord: nord was reset by its watchdog; shop moved to sued";
    assert!(runs.iter().any(|run| run.starts_with(failover)), "{runs:?}");
}

/// Gives the mock sbd the answers of an overloaded host. As soon as Corosync has quorum, one query times out, and
/// Pacemaker then seems to start slowly. After the fault, every query times out.
const SLOW_CRM_MON: &str = include_str!("slow_crm_mon.sh");

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn slow_queries_neither_cause_nor_prevent_a_watchdog_reset() {
    let labs = pacemaker_labs(User::Current);
    labs.write("corosync.conf", CONF);
    labs.write("cib.xml", diskless_sbd_cib());
    create_executable::script(&labs.path("crm_mon"), SLOW_CRM_MON);

    let mut check = labs.command("lab check-pacemaker cib.xml --corosync corosync.conf --scenarios kill");
    check.env("PATH", format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", labs.path("").display()));
    let (output, _) = expect_exit(&mut check, 1);
    assert_contains_all(&output, &["sued reset itself, so shop", "nord reset itself, so shop"]);

    let events = labs.read("check/power/events");
    let (before_fault, _) = events.split_once(" fault ").unwrap();
    assert!(!before_fault.contains("resets"), "{events}");
    assert_contains_all(&labs.read("check/power/n2.out"), &["crm_mon reported: nothing"]);
}

fn conf_with_quorum_device() -> String {
    CONF.replace(
        "two_node: 1",
        "device {\nmodel: net\nvotes: 1\nnet {\nhost: 192.0.2.9\nalgorithm: ffsplit\n}\n}",
    )
}

/// A node crashes, and the cluster survives thanks to the quorum device's vote. The result is still
/// inconclusive, because the check does not know the fence agent.
#[test]
#[ignore = "cluster tier: needs Pacemaker and a quorum device"]
fn unknown_fence_agent_makes_a_scenario_inconclusive() {
    let labs = pacemaker_labs(User::Current);
    require_file("/usr/bin/corosync-qnetd");

    let conf = conf_with_quorum_device();
    let cib = CIB.replace("fence_ipmilan", "fence_homemade");

    let (status, checked, runs) = check_json(&labs, [&conf, &cib], "--scenarios kill --junit tests.xml");

    let expected = "inconclusive power nord: sued fenced nord with power-nord; shop moved to sued";
    assert_eq!(status, Some(3), "{checked:?}");
    assert_eq!(runs[0], expected, "{checked:?}");

    let reason = "the check does not know what fence_homemade does";
    assert!(checked.broken.is_empty(), "{checked:?}");
    assert!(checked.error.as_ref().is_some_and(|error| error.ends_with(reason)), "{checked:?}");
    assert_contains_all(&labs.read("tests.xml"), &["failures=\"0\" errors=\"1\"", reason]);
}

#[test]
#[ignore = "cluster tier: needs Pacemaker and a quorum device"]
fn quorum_device_that_rejects_its_settings_ends_the_check() {
    let labs = pacemaker_labs(User::Current);
    require_file("/usr/bin/corosync-qnetd");

    for (setting, replacement, scenarios, why) in [
        ("votes: 1\n", "", "kill,partition", "quorum.device.votes"),
        ("votes: 1\n", "", "partitioned-start", "quorum.device.votes"),
        ("model: net", "model: disk", "kill", "model disk"),
    ] {
        let conf = conf_with_quorum_device().replace(setting, replacement);

        let CheckOutput { status, output, errors } =
            check(&labs, [&conf, CIB], &format!("--scenarios {scenarios} --jobs 1"));

        assert_eq!(status, Some(3), "{output}{errors}");
        assert_contains_all(&errors, &["the quorum device did not vote on ", why, "corosync.conf"]);
        assert_eq!(errors.lines().count(), 1, "{errors}");
        assert!(!labs.path("my check/cut").exists(), "the check went on to the next scenario");
    }
}

#[test]
#[ignore = "cluster tier: needs Pacemaker and a quorum device"]
fn quorum_device_without_a_server_ends_the_check() {
    let labs = pacemaker_labs(User::Current);
    require_file("/usr/bin/corosync-qnetd");
    // A short sync_timeout shortens the wait for the vote.
    labs.write(
        "corosync.conf",
        conf_with_quorum_device().replace("votes: 1", "votes: 1\nsync_timeout: 3000"),
    );
    labs.write("cib.xml", CIB);

    for (qnetd, expected) in [
        ("echo no socket; exit 5", ["the quorum device's server", "exited with status 5: no socket; "]),
        ("exec sleep infinity", ["the quorum device did not vote on ", "Can't connect to qnetd host"]),
    ] {
        create_executable::script(&labs.path("corosync-qnetd"), &format!("#!/bin/sh\n{qnetd}\n"));
        let mut check = labs.command(
            "lab check-pacemaker cib.xml --corosync corosync.conf --scenarios partitioned-start --timeout 60m --jobs 1",
        );
        check.env("PATH", format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", labs.path("").display()));

        let (_, errors) = expect_exit(&mut check, 3);

        assert_contains_all(&errors, &expected);
    }
}

#[test]
#[ignore = "cluster tier: needs Pacemaker and a quorum device"]
fn isolated_node_boots_without_the_vote_of_the_quorum_device() {
    let labs = pacemaker_labs(User::Current);
    require_file("/usr/bin/corosync-qnetd");

    let CheckOutput { status, output, errors } =
        check(&labs, [&conf_with_quorum_device(), CIB], "--scenarios partitioned-start");

    assert_eq!(status, Some(0), "{output}{errors}");
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn storage_fencing_leaves_the_node_running() {
    let labs = pacemaker_labs(User::Current);
    let cib = CIB
        .replace("fence_ipmilan", "fence_scsi")
        .replace("external/ipmi", "fence_scsi")
        .replace("\"hostname\"", "\"pcmk_host_list\"");

    let (status, checked, runs) = check_json(&labs, [CONF, &cib], "--scenarios pause");

    assert_eq!(status, Some(1), "{checked:?}");
    assert_eq!(checked.broken[0].rule, "twice", "{checked:?}");
    assert!(checked.broken[0].text.starts_with("shop-web was active on nord and sued"), "{checked:?}");
    assert!(
        runs[0].contains("sued cut nord off from storage with power-nord, and nord kept running"),
        "{runs:?}"
    );
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn unusable_configurations_are_rejected_early() {
    let labs = pacemaker_labs(User::Current);
    labs.write("corosync.conf", CONF);
    labs.write("cib.xml", "node 1: nord\nprimitive x Dummy\nlocation l x top-secret passwd=top-secret\n");

    for (args, why) in [
        (
            "check-pacemaker cib.xml --corosync corosync.conf",
            "cib.xml: line 3: crmsh cannot convert this text: ",
        ),
        ("check-pacemaker none.xml --corosync corosync.conf", "none.xml: No such file or directory"),
    ] {
        labs.fails(&format!("lab {args}"), why);
    }

    let errors = stderr_of(&mut labs.command("lab check-pacemaker cib.xml --corosync corosync.conf"));
    assert!(!errors.contains("top-secret"), "{errors}");

    labs.write("no-provider.conf", CONF.replace("provider: corosync_votequorum", ""));
    labs.write("valid.xml", CIB);
    labs.fails("lab check-pacemaker valid.xml --corosync no-provider.conf", "without a quorum provider");

    let token = CONF.replace("version: 2", "token: 5s");
    let maintenance = CIB.replace("stonith-enabled", "maintenance-mode");
    let invalid = CIB.replace("<group id", "<group colour=\"red\" id");
    for (files, why) in [
        (
            [&*token, CIB],
            "the cluster did not start in the lab: Value of key \"totem.token\" is expected to be integer",
        ),
        (
            [CONF, &maintenance],
            "nothing can be tested: shop would not run because maintenance-mode=true (cib.xml:6) is set",
        ),
        ([CONF, &invalid], "cib.xml: Pacemaker rejected the CIB: line 11: "),
    ] {
        let CheckOutput { status, errors, .. } = check(&labs, files, "--scenarios partitioned-start");
        assert_eq!(status, Some(3), "{status:?}: {errors}");
        assert!(errors.contains(why), "{status:?}: {errors}");
        assert_eq!(errors.lines().count(), 1, "{status:?}: {errors}");
    }
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn a_failed_boot_script_is_reported() {
    let labs = pacemaker_labs(User::Current);
    labs.write("corosync.conf", CONF);
    labs.write("cib.xml", CIB);

    // Make the boot script of each node fail.
    fs::create_dir(labs.path("bin")).unwrap();
    create_executable::script(&labs.path("bin/setpriv"), "#!/bin/sh\necho setpriv failed; exit 5\n");
    let path = format!("{}:{}", labs.path("bin").display(), std::env::var("PATH").unwrap());

    let mut broken = labs.command(
        "lab check-pacemaker cib.xml --corosync corosync.conf --scenarios partitioned-start --timeout 60m --jobs 1",
    );
    fails(broken.env("PATH", path), 3, " exited with status 5: setpriv failed; see check/cold/n");
}
