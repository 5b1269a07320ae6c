//! Tests the OCF resource agent with mock Pacemaker tools: how it handles notifications, and which
//! configurations it rejects.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use crate::common::{TestEnv, assert_contains_all, has_file, is_root, ok, text};
use uo2cb_test_support::create_executable;

const AGENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/ocf/group");
const MOCK_TOOLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integrations/ocf");
const OCF_SHELLFUNCS: &str = "/usr/lib/ocf/lib/heartbeat/ocf-shellfuncs";
const OCF_SUCCESS: i32 = 0;
const OCF_ERR_GENERIC: i32 = 1;
const OCF_ERR_ARGS: i32 = 2;
const OCF_ERR_UNIMPLEMENTED: i32 = 3;
const OCF_ERR_INSTALLED: i32 = 5;
const OCF_NOT_RUNNING: i32 = 7;

/// The node n1 of a three-node cluster. The tests call the agent on this node as Pacemaker would.
struct Node {
    env: TestEnv,
    /// The variables that each call of the agent gets, in addition to the default ones.
    parameters: Vec<(&'static str, String)>,
}

impl Node {
    fn new() -> Option<Self> {
        let env = TestEnv::mountable()?;
        if !has_file(OCF_SHELLFUNCS, "the resource agent") {
            return None;
        }

        let port = uo2cb_test_support::port::reserve();
        let nodes = format!("n1=127.0.0.1:{port},n2=127.0.0.2:{port},n3=127.0.0.3:{port}");
        env.ok(&format!("mount config --heartbeat-mode user --nodes {nodes} --local n1"));

        // These mocks of Pacemaker's tools report whether fencing is enabled, and on which nodes the
        // resource runs.
        fs::create_dir(env.path("tools")).unwrap();
        for name in ["crm_mon", "crmadmin", "crm_attribute", "cibadmin", "stonith_admin"] {
            create_executable::copy(&Path::new(MOCK_TOOLS).join(name), &env.path("tools").join(name));
        }

        // `attrd_updater` reports which incarnation of n3 runs the resource; see `life` in the agent.
        for (name, reply) in [
            ("crm_resource", "$RUNS"),
            // `crm_node` reports quorum only if a test sets `QUORUM`. Without quorum, the agent's monitor
            // action does not ask Pacemaker where the resource runs.
            ("crm_node", "${QUORUM:-0}"),
            ("attrd_updater", "name=\\\"x\\\" host=\\\"n3\\\" value=\\\"$LIFE\\\""),
        ] {
            let text = format!("#!/bin/sh\necho \"$@\" >>$0.asked\necho \"{reply}\"\n");
            create_executable::script(&env.path("tools").join(name), &text);
        }
        Some(Self { env, parameters: Vec::new() })
    }

    /// Switches the agent to the mode `cpg`, with [`MOCK_BRIDGE`] in place of uo2cb.
    fn use_mock_bridge(&mut self) {
        let bridge = self.env.path("bridge");
        let script = MOCK_BRIDGE
            .replace("FOLDER", self.env.dir.path().to_str().unwrap())
            .replace("CLUSTER", self.env.at("cluster/c").to_str().unwrap());
        create_executable::script(&bridge, &script);
        self.env.write("pid", "7");

        self.parameters.push(("OCF_RESKEY_mode", "cpg".into()));
        self.parameters.push(("OCF_RESKEY_command", bridge.to_str().unwrap().into()));
    }

    /// Returns the requests that the mock bridge has received since the last call.
    fn take_bridge_requests(&self) -> Vec<String> {
        let requests = self.env.read_or_empty("told");
        self.env.write("told", "");
        requests.lines().map(str::to_owned).collect()
    }

    /// Calls the agent and returns only its exit status.
    fn exit_status(&self, action: &str, vars: &[(&str, &str)]) -> i32 {
        let (status, _log) = self.call(action, vars);
        status
    }

    /// Returns the agent's exit status and log output. `vars` are added to its environment.
    fn call(&self, action: &str, vars: &[(&str, &str)]) -> (i32, String) {
        let tools = self.env.path("tools");
        let mut command = Command::new(AGENT);
        command.arg(action).env_clear().env("PATH", format!("{}:/usr/sbin:/usr/bin:/bin", tools.display()));
        command.env("HA_RSCTMP", self.env.path("state"));
        command.env("OCF_RESOURCE_INSTANCE", "group").env("OCF_RESKEY_tree", &self.env.mount);
        command.env("OCF_RESKEY_region", "R").env("OCF_RESKEY_crm_feature_set", "3.16.1");
        command.env("OCF_RESKEY_CRM_meta_notify", "true").env("OCF_RESKEY_CRM_meta_on_node", "n1");
        command.envs(self.parameters.iter().cloned());

        let output = command.envs(vars.iter().copied()).output().unwrap();
        (output.status.code().unwrap(), text(&output.stderr))
    }

    #[track_caller]
    fn ok(&self, action: &str, vars: &[(&str, &str)]) {
        assert_eq!(self.call(action, vars), (OCF_SUCCESS, String::new()), "{action} {vars:?}");
    }

    #[track_caller]
    fn fails(&self, action: &str, vars: &[(&str, &str)], status: i32, why: &str) {
        let (code, log) = self.call(action, vars);
        assert_eq!(code, status, "{action}: {log}");
        assert_eq!(log.lines().count(), 1, "{action}: {log}");
        assert!(log.contains(why), "{action}: no {why:?} in: {log}");
    }

    fn start(&self, active: &str, start: &str) {
        let [active, start] = [active, start].map(|list| if list.is_empty() { " " } else { list });
        self.ok("start", &[(ACTIVE, active), (START, start), (STOP, " ")]);
    }

    fn notify(&self, kind: &str, operation: &str, nodes: &str) {
        assert_eq!(self.notify_while("n1 n2", kind, operation, nodes), (OCF_SUCCESS, String::new()));
    }

    /// Sends a notification while Pacemaker reports that the resource runs on `active`.
    fn notify_while(&self, active: &str, kind: &str, operation: &str, nodes: &str) -> (i32, String) {
        let (start, stop) = if operation == "start" { (nodes, " ") } else { (" ", nodes) };
        let lists = [("RUNS", active), (ACTIVE, "n1 n2 n3"), (START, start), (STOP, stop)];
        self.call("notify", &[&[(TYPE, kind), (OPERATION, operation)][..], &lists].concat())
    }

    fn links(&self) -> String {
        let entries = fs::read_dir(self.env.at("cluster/c/heartbeat/R")).into_iter().flatten();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names.join(" ")
    }
}

const FENCING_IS_OFF: &str = "fencing is disabled (fencing-enabled=false, or stonith-enabled=false before Pacemaker 3.0.2); an unfenced node";
const ACTIVE: &str = "OCF_RESKEY_CRM_meta_notify_active_uname";
const START: &str = "OCF_RESKEY_CRM_meta_notify_start_uname";
const STOP: &str = "OCF_RESKEY_CRM_meta_notify_stop_uname";
const TYPE: &str = "OCF_RESKEY_CRM_meta_notify_type";
/// Makes a monitor action recurring. Without an interval, the action is a probe, which only reports whether
/// the resource runs.
const RECURRING: (&str, &str) = ("OCF_RESKEY_CRM_meta_interval", "10000");
const NOTIFY: &str = "OCF_RESKEY_CRM_meta_notify";
const REQUIRE: &str = "OCF_RESKEY_require_stonith";
const OPERATION: &str = "OCF_RESKEY_CRM_meta_notify_operation";

#[test]
#[ignore = "host tier: needs resource-agents"]
fn notifications_become_links() {
    let Some(node) = Node::new() else { return };
    assert_eq!(node.exit_status("monitor", &[]), OCF_NOT_RUNNING);
    node.notify("post", "start", "n2");
    assert_eq!(node.links(), "", "the resource has not started on n1");

    node.ok("start", &[(ACTIVE, "n2 n3"), (START, "n1"), (STOP, "n3")]);
    assert_eq!(node.links(), "n1 n2", "n3 stopped before n1 started");
    node.ok("monitor", &[]);

    // Notifications may be duplicated, and either the pre or the post notification may be lost.
    for kind in ["pre", "pre", "post", "post"] {
        let (status, _) = node.notify_while("n1 n2", kind, "start", "n3");
        assert_eq!(status, OCF_SUCCESS);
        assert_eq!(node.links(), "n1 n2 n3");
    }

    node.notify("pre", "stop", "n3");
    assert_eq!(node.links(), "n1 n2 n3", "a node that is yet to be fenced may still write");
    for (active, why) in [
        ("n1 n2 n3", "the stop failed, fencing is pending, or the resource restarted"),
        ("", "Pacemaker does not answer"),
        ("n2 n3", "Pacemaker's answer lacks the local node"),
    ] {
        let (status, log) = node.notify_while(active, "post", "stop", "n1 n2 n3");
        assert_eq!(status, OCF_SUCCESS, "{log}");
        assert!(log.contains("or are not fenced yet: n2 n3"), "{log}");
        assert_eq!(node.links(), "n1 n2 n3", "{why}");
    }

    node.notify("post", "stop", " ");
    node.notify("post", "start", " ");
    assert_eq!(node.links(), "n1 n2 n3");

    for _ in 0..2 {
        node.notify("post", "stop", "n3 n9");
        assert_eq!(node.links(), "n1 n2");
    }

    node.ok("notify", &[]);
    node.start("", "n1");
    assert_eq!(node.links(), "n1 n2", "a repeated start changes nothing");

    node.ok("stop", &[]);
    assert!(!node.env.at("cluster/c/heartbeat/R").exists());
    node.ok("stop", &[]);
    node.notify("post", "stop", "n3");
    assert_eq!(node.exit_status("monitor", &[]), OCF_NOT_RUNNING);
}

/// n3 dies and restarts before its failure is detected or reported.
#[test]
#[ignore = "host tier: needs resource-agents"]
fn new_incarnation_of_a_node_is_detected() {
    let Some(node) = Node::new() else { return };
    node.start("n2 n3", "n1");
    let detects_restart = |incarnation: &str| {
        let lists = [(START, "n3"), (STOP, " "), (TYPE, "post"), (OPERATION, "start"), ("LIFE", incarnation)];
        let (status, log) = node.call("notify", &lists);
        assert_eq!(status, OCF_SUCCESS);
        assert_eq!(node.links(), "n1 n2 n3");
        log.contains("n3 died and restarted")
    };

    assert!(!detects_restart("one"), "the first incarnation");
    assert!(!detects_restart("one"), "the same incarnation");
    assert!(!detects_restart(""), "an unknown incarnation");
    assert!(detects_restart("two"), "a new incarnation");
    assert!(!detects_restart("two"), "the restart is reported only once");

    // Once Pacemaker has reported the stop of n3, a new incarnation ID is expected. The agent must not log
    // that n3 died and restarted.
    node.notify("post", "stop", "n3");
    assert!(!detects_restart("three"));

    node.ok("stop", &[]);
    // The stop action must delete the node attribute with this node's incarnation ID. Otherwise the peers
    // would see the ID change at the next start, and conclude that this node had died.
    let calls = node.env.read("tools/attrd_updater.asked");
    assert_eq!(calls.lines().last(), Some("--name uo2cb-R --delete"));
}

/// During a transition, n3 is linked but does not run the resource. It may be about to start.
#[test]
#[ignore = "host tier: needs resource-agents"]
fn only_a_successful_fence_after_the_link_removes_it_during_a_transition() {
    let Some(node) = Node::new() else { return };
    let known_fence = "reboot success 2100-01-01 00:00:00Z";
    let new_fence = "off success 2100-01-01 01:00:01 +01:00";
    node.ok("start", &[(ACTIVE, "n2 n3"), (START, "n1"), ("FENCE", known_fence)]);
    let monitor = |fence: &str, active: &str| {
        let vars = [
            RECURRING,
            ("QUORUM", "1"),
            ("STATE", "S_TRANSITION_ENGINE"),
            ("RUNS", active),
            ("FENCE", fence),
        ];
        assert_eq!(node.exit_status("monitor", &vars), OCF_SUCCESS);
        node.links()
    };

    for (fence, why) in [
        ("", "no fence"),
        ("reboot success 2020-01-01 00:00:00Z", "a fence before the link"),
        (known_fence, "a fence before the link, dated by a wrong clock"),
        ("reboot failed 2101-01-01 00:00:00Z", "a failed fence"),
        ("on success 2101-01-01 00:00:00Z", "unfencing"),
    ] {
        assert_eq!(monitor(fence, "n1 n2"), "n1 n2 n3", "{why}");
    }
    assert_eq!(monitor(new_fence, "n1 n2 n3"), "n1 n2 n3", "n3 runs the resource again");

    assert_eq!(monitor(new_fence, "n1 n2"), "n1 n2");

    // These are the actions that ocf/fence-peer accepts.
    for action in ["off", "poweroff", "reboot"] {
        node.env.link("n3");
        assert_eq!(monitor(&format!("{action} success 2102-01-01 00:00:00Z"), "n1 n2"), "n1 n2", "{action}");
    }
}

/// n2 and n3 have died without a notification. The agent must remove their old symlinks before n3 rejoins.
#[test]
#[ignore = "host tier: needs resource-agents"]
fn stale_links_are_removed_before_a_node_starts() {
    let Some(node) = Node::new() else { return };
    node.start("n2 n3", "n1");
    let hold = node.env.subscribe("hold R --json");
    let starts = [(START, "n3"), (STOP, " "), (ACTIVE, "n1"), (OPERATION, "start")];
    let n3_starts = |vars: &[(&'static str, &'static str)]| [&starts[..], vars].concat();

    // Pacemaker may announce a start on n3 although the resource still runs there. That happens after a
    // restart of Pacemaker on n3, until it has probed the resource. The agent must not remove any symlink in
    // this case.
    let short_timeout = ("OCF_RESKEY_CRM_meta_timeout", "1250");
    node.ok("notify", &n3_starts(&[(TYPE, "pre"), ("RUNS", "n1 n2 n3")]));
    node.ok("notify", &n3_starts(&[(TYPE, "pre"), ("RUNS", "n1 n2"), ("UNSEEN", "n3"), short_timeout]));
    assert!(hold.events().is_empty(), "{:?}", hold.events());

    assert_eq!(node.exit_status("notify", &n3_starts(&[(TYPE, "pre"), ("RUNS", "n1")])), OCF_SUCCESS);
    // The symlink to n3 now stands for the restarted n3, so the post notification must not remove it.
    node.ok("notify", &n3_starts(&[(TYPE, "post"), ("RUNS", "n1 n3")]));

    let events = hold.events().into_iter().map(|event| format!("{} {}", event.node.name, event.edge));
    assert_eq!(events.collect::<Vec<_>>(), ["n2 down", "n3 down", "n3 up"]);
}

#[test]
#[ignore = "host tier: needs resource-agents"]
fn region_name_is_normalized_as_by_ocfs2_tools() {
    let Some(node) = Node::new() else { return };
    let region = node.env.at("cluster/c/heartbeat/8F3C0D9A4B7E4C21A6D55E0B9C1F7A32");
    for uuid in ["8f3c0d9a-4b7e-4c21-a6d5-5e0b9c1f7a32", "8f3c0d9a4b7e4c21a6d55e0b9c1f7a32"] {
        let named = [("OCF_RESKEY_region", uuid), ("OCF_RESOURCE_INSTANCE", "other")];
        node.ok("start", &named);
        assert!(region.join("n1").is_symlink(), "{uuid}");
        node.ok("stop", &named);
        assert!(!region.exists(), "{uuid}");
    }
}

#[test]
#[ignore = "host tier: needs resource-agents"]
fn errors_are_reported_in_one_line() {
    let Some(node) = Node::new() else { return };
    let other = node.env.at("cluster/c/heartbeat/other");
    fs::create_dir(&other).unwrap();

    for (variable, value, status, why) in [
        (NOTIFY, "false", OCF_ERR_ARGS, "this resource must be a clone with notify=true"),
        ("OCF_RESKEY_region", "", OCF_ERR_ARGS, "parameter region must be a file system UUID, not ''"),
        (
            "OCF_RESKEY_region",
            "../node",
            OCF_ERR_ARGS,
            "parameter region must be a file system UUID, not '../node'",
        ),
        (
            "OCF_RESKEY_tree",
            "/nowhere",
            OCF_ERR_INSTALLED,
            "no configfs tree with user heartbeat at /nowhere",
        ),
        (
            "OCF_RESKEY_CRM_meta_on_node",
            "host1",
            OCF_ERR_INSTALLED,
            "this node is named host1 in Pacemaker, but n1 in",
        ),
        ("STONITH", "false", OCF_ERR_ARGS, FENCING_IS_OFF),
    ] {
        for action in ["validate-all", "start"] {
            node.fails(action, &[(variable, value)], status, why);
        }
        // Pacemaker also calls stop after a failed start.
        node.ok("stop", &[(variable, value)]);
        assert_eq!(node.links(), "", "{variable}={value}");
        assert!(other.exists());
        assert!(node.env.at("cluster/c/node/n3").exists());
    }

    node.ok("validate-all", &[("STONITH", "false"), (REQUIRE, "false")]);
    node.fails("start", &[("OCF_RESKEY_region", &"R".repeat(33))], OCF_ERR_GENERIC, "File name too long");

    // n9 runs the resource but is not configured on this node. The start must fail, because n9 could mount
    // the file system without this node knowing.
    let unknown = "n9 runs this resource but is not configured in";
    node.fails("start", &[(ACTIVE, "n2 n9"), (START, "n1")], OCF_ERR_GENERIC, unknown);
    assert_eq!(node.links(), "n2");
    node.ok("stop", &[]);

    node.start("n2", "n1");
    node.fails("notify", &[(TYPE, "pre"), (OPERATION, "start"), (START, "n9 n3")], OCF_ERR_GENERIC, unknown);
    assert_eq!(node.links(), "n1 n2 n3", "the configured nodes are linked");

    check_failed_stops(&node);
    assert_eq!(node.exit_status("nonsense", &[]), OCF_ERR_UNIMPLEMENTED);
}

/// Stops a running resource while its region is in use, and after its tree has disappeared.
fn check_failed_stops(node: &Node) {
    // A path that contains the word `busy` must not be mistaken for an `EBUSY` message.
    let busy = node.env.path("busy");
    symlink(&node.env.mount, &busy).unwrap();
    let elsewhere = [
        ("OCF_RESKEY_tree", busy.to_str().unwrap()),
        ("OCF_RESKEY_region", "R2"),
        ("OCF_RESOURCE_INSTANCE", "other"),
    ];
    node.ok("stop", &elsewhere);

    let hold = node.env.subscribe("hold R");
    node.fails("stop", &[], OCF_ERR_GENERIC, "is in use; the file system must stop before this resource");
    assert_eq!(node.links(), "n1 n2 n3");
    drop(hold);

    node.env.ok("umount config");
    assert_eq!(node.exit_status("monitor", &[]), OCF_NOT_RUNNING, "the resource stops with the tree");
    let gone = "disappeared while this node was a member; the node must be fenced";
    node.fails("stop", &[], OCF_ERR_GENERIC, gone);

    // The stop still fails after the tree is mounted again.
    node.env.ok("mount config --heartbeat-mode user");
    node.fails("stop", &[], OCF_ERR_GENERIC, gone);
}

/// Pacemaker versions whose tools have different output formats. The mocks in `ocf/` emulate them.
const VERSIONS: [&str; 5] = ["2.0.1", "2.0.5", "2.1.5", "3.0.0", "3.0.2"];

#[test]
#[ignore = "host tier: needs resource-agents"]
fn output_of_all_pacemaker_versions_is_parsed() {
    let Some(node) = Node::new() else { return };
    for version in VERSIONS {
        let version = ("VERSION", version);
        node.fails("start", &[version, ("STONITH", "false")], OCF_ERR_ARGS, FENCING_IS_OFF);
        let silent = "cannot determine whether fencing is enabled";
        node.fails("start", &[version, ("STONITH", "")], OCF_ERR_GENERIC, silent);

        // If crm_mon gives no answer, the agent uses the value of the cluster property that enables fencing.
        for (property, on) in [("stonith-enabled=Yes", true), ("fencing-enabled=no", false)] {
            let (status, log) =
                node.call("validate-all", &[version, ("STONITH", ""), ("PROPERTY", property)]);
            assert_eq!(status == OCF_SUCCESS, on, "{property}: {log}");
            assert_eq!(log.contains(FENCING_IS_OFF), !on, "{property}: {log}");
        }

        node.ok("start", &[version, (ACTIVE, "n2 n3"), (START, "n1"), (STOP, " ")]);
        // n3 has stopped without a notification. The monitor action must remove the symlink to n3. It may do
        // so only if it knows that Pacemaker is idle and that fencing is enabled.
        let asks = [version, RECURRING, ("QUORUM", "1"), ("RUNS", "n1 n2")];
        let monitor = |vars: &[(&str, &str)]| node.call("monitor", &[&asks[..], vars].concat());
        for unclear in [("STATE", "S_TRANSITION_ENGINE"), ("STONITH", "false"), ("STONITH", ""), ("DC", "")] {
            assert_eq!(monitor(&[unclear]).0, OCF_SUCCESS, "{unclear:?}");
            assert_eq!(node.links(), "n1 n2 n3", "{unclear:?}");
        }

        let (status, log) = monitor(&[]);
        assert_eq!(status, OCF_SUCCESS, "{version:?}: {log}");
        assert_contains_all(&log, &["n3 no longer runs this resource"]);
        assert_eq!(node.links(), "n1 n2");
        node.ok("stop", &[version]);
    }
}

/// Uses the real crm_mon. It needs no running cluster, because it reads the cluster properties from a CIB
/// file.
#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn fencing_property_is_evaluated_as_by_pacemaker() {
    if !has_file("/usr/sbin/crm_mon", "Pacemaker's evaluation of its properties") {
        return;
    }
    let Some(node) = Node::new() else { return };
    let cib = node.env.path("cib.xml");
    let file = ("CIB_file", cib.to_str().unwrap());

    let set = |id: &str, score: u8, value: &str| {
        format!(
            r#"<cluster_property_set id="{id}" score="{score}">
            <nvpair id="{id}-enabled" name="stonith-enabled" value="{value}"/></cluster_property_set>"#
        )
    };
    let one = |value: &str| set("a", 0, value);
    let on = ["true", "TRUE", "True", "yes", "Yes", "y", "Y", "on", "On", "1", "maybe", ""].map(one);
    let off = ["false", "False", "no", "N", "off", "OFF", "0"].map(one);
    let others = [
        (String::new(), true),
        (set("a", 1, "true") + &set("b", 2, "off"), false),
        (set("a", 1, "off") + &set("b", 2, "true"), true),
        // `fencing-enabled` must be honored even if the installed Pacemaker does not know it, because the DC
        // may run a newer version.
        (one("true").replace("stonith-enabled", "fencing-enabled"), true),
        (one("No").replace("stonith-enabled", "fencing-enabled"), false),
    ];
    let cases = on.map(|set| (set, true)).into_iter().chain(off.map(|set| (set, false))).chain(others);

    for (sets, fences) in cases {
        let text = format!(
            r#"<cib crm_feature_set="3.16.1" validate-with="pacemaker-3.9" admin_epoch="1" epoch="1" num_updates="0">
            <configuration><crm_config>{sets}</crm_config><nodes/><resources/><constraints/></configuration><status/></cib>"#
        );
        fs::write(&cib, text).unwrap();

        let (status, log) = node.call("validate-all", &[file]);
        let expected = if fences { OCF_SUCCESS } else { OCF_ERR_ARGS };
        assert_eq!(status, expected, "{sets}");
        assert_eq!(log.contains(FENCING_IS_OFF), !fences, "{sets}");
    }

    fs::remove_file(&cib).unwrap();
    node.fails("validate-all", &[file], OCF_ERR_GENERIC, "cannot determine whether fencing is enabled");
}

/// Pacemaker accepts many spellings of true and false, and passes them to the agent unchanged.
#[test]
#[ignore = "host tier: needs resource-agents"]
fn booleans_are_parsed_as_by_pacemaker() {
    let Some(node) = Node::new() else { return };
    let unique = "OCF_RESKEY_CRM_meta_globally_unique";
    let no_notify = "this resource must be a clone with notify=true";
    let unfenced = ("STONITH", "false");

    for (yes, no) in [("true", "false"), ("Yes", "No"), ("y", "n"), ("ON", "Off"), ("1", "0")] {
        node.ok("validate-all", &[(NOTIFY, yes), (REQUIRE, yes), (unique, no)]);
        node.ok("validate-all", &[(REQUIRE, no), unfenced]);
        node.fails("validate-all", &[(NOTIFY, no)], OCF_ERR_ARGS, no_notify);
        node.fails("validate-all", &[(unique, yes)], OCF_ERR_ARGS, "only one instance");
        node.fails("validate-all", &[(REQUIRE, yes), unfenced], OCF_ERR_ARGS, FENCING_IS_OFF);
    }

    // An invalid value does not disable the check.
    node.fails("validate-all", &[(REQUIRE, "nope"), unfenced], OCF_ERR_ARGS, FENCING_IS_OFF);
    node.fails("validate-all", &[(NOTIFY, "sure")], OCF_ERR_ARGS, no_notify);
}

#[test]
#[ignore = "host tier: needs resource-agents"]
fn regions_of_disk_heartbeat_are_left_alone() {
    let Some(node) = Node::new() else { return };
    node.env.ok("umount config");
    node.env.ok("mount config");
    node.env.create_disk_region().unwrap();

    node.fails("start", &[], OCF_ERR_INSTALLED, "(heartbeat_mode: disk)");
    node.ok("stop", &[]);
    assert!(node.env.at("cluster/c/heartbeat/R/blocks").exists());
}

/// A mock of the Corosync bridge. It records its calls and reports that n2 is waiting to be fenced. `$2` is
/// the subcommand and `$3` its argument.
const MOCK_BRIDGE: &str = include_str!("mock_bridge.sh");

#[test]
#[ignore = "host tier: needs resource-agents"]
fn agent_forwards_notifications_to_the_bridge() {
    let Some(mut node) = Node::new() else { return };
    node.use_mock_bridge();

    check_unusable_bridges(&node);
    check_start_with_a_bridge(&node);
    check_fence_confirmations(&node);
    check_lost_bridge(&node);
    check_stop_after_a_manual_join(&node);
}

fn check_unusable_bridges(node: &Node) {
    node.env.write("why", "no bridge is running");
    node.fails("start", &[], OCF_ERR_INSTALLED, "no bridge is running");
    node.ok("stop", &[]);
    assert_eq!(node.exit_status("monitor", &[]), OCF_NOT_RUNNING);

    fs::remove_file(node.env.path("why")).unwrap();
    node.env.write("fence", "wait=30000ms");
    node.fails("start", &[], OCF_ERR_INSTALLED, "the Corosync bridge must run with --fence-policy confirm");
    node.env.write("fence", "confirm");
}

fn check_start_with_a_bridge(node: &Node) {
    // n3 runs the resource, but the bridge has created no symlink for n3. The start on n1 must fail, because
    // n3 may still be using the region until it is fenced.
    let start = [(ACTIVE, "n2 n3"), (START, "n1"), (STOP, " "), ("OCF_RESKEY_CRM_meta_timeout", "1250")];
    let with_n3 = [&start[..], &[("RUNS", "n2 n3")]].concat();
    node.fails("start", &with_n3, OCF_ERR_GENERIC, "n3 runs this resource, but");

    // If the state file cannot be written, the node must not count as joined.
    let joined = fs::read_dir(node.env.path("state")).unwrap().next().unwrap().unwrap().path();
    fs::remove_file(&joined).unwrap();
    symlink("/dev/full", &joined).unwrap();
    let (status, message) = node.call("start", &start);
    assert_eq!(status, OCF_ERR_GENERIC, "{status}: {message}");
    assert!(message.contains("cannot write"), "{status}: {message}");
    assert_eq!(node.exit_status("monitor", &[]), OCF_NOT_RUNNING);

    node.ok("start", &[&start[..], &[("RUNS", "n2")]].concat());
    node.ok("monitor", &[]);
    assert_eq!(node.take_bridge_requests(), ["join R", "join R"]);
}

fn check_fence_confirmations(node: &Node) {
    node.ok("notify", &[(TYPE, "pre"), (OPERATION, "start"), (START, "n3")]);
    // The bridge on n2 died right after the resource started there. n2 must stay linked until it is fenced.
    node.ok("notify", &[(TYPE, "post"), (OPERATION, "start"), (START, "n2")]);
    assert!(node.env.at("cluster/c/heartbeat/R/n2").is_symlink());

    let stopped = [(TYPE, "post"), (OPERATION, "stop"), (STOP, "n2 n3"), ("RUNS", "n1")];
    node.ok("notify", &stopped);
    node.ok("notify", &stopped);
    assert_eq!(node.take_bridge_requests(), ["fenced n2"]);

    // Corosync has not yet detected the loss of n3, so the bridge does not list it as unfenced.
    node.env.link("n3");
    node.ok("notify", &stopped);
    assert_eq!(node.take_bridge_requests(), ["fenced n3"]);

    // n3 is alive and has joined the region manually, without Pacemaker. The monitor action must not tell the
    // bridge that n3 is fenced. Otherwise the bridge would not wait for fencing when n3 dies later.
    node.env.link("n3");
    node.ok("monitor", &[RECURRING, ("RUNS", "n1"), ("QUORUM", "1")]);
    node.env.unlink("n3");

    // n2 died in maintenance mode, in which Pacemaker does not fence, and has come back.
    node.env.link("n2");
    let (status, message) =
        node.call("notify", &[(TYPE, "pre"), (OPERATION, "start"), (START, "n2"), ("RUNS", "n1")]);
    assert_eq!(status, OCF_SUCCESS, "{message}");
    assert_contains_all(&message, &["n2 no longer runs this resource"]);
    assert_eq!(node.take_bridge_requests(), ["fenced n2"]);
}

fn check_lost_bridge(node: &Node) {
    // The notification fails if a node cannot be reported as down.
    node.env.write("why", "no bridge is running");
    let (status, message) =
        node.call("notify", &[(TYPE, "post"), (OPERATION, "stop"), (STOP, "n3"), ("RUNS", "n1")]);
    assert_eq!(status, OCF_ERR_GENERIC, "{status}: {message}");
    assert!(message.contains("no bridge is running"), "{status}: {message}");
    node.fails("monitor", &[], OCF_ERR_GENERIC, "no bridge is running");

    fs::remove_file(node.env.path("why")).unwrap();
    node.env.write("pid", "8");
    node.fails("stop", &[], OCF_ERR_GENERIC, "the bridge that joined the region has exited");

    node.env.write("pid", "7");
    node.ok("stop", &[]);
    assert_eq!(node.take_bridge_requests(), ["leave R"]);
    assert!(!node.env.at("cluster/c/heartbeat/R").exists());
}

/// Returns a node whose bridge has joined R and has been replaced by another. The region is empty.
fn node_with_a_new_bridge() -> Option<Node> {
    let mut node = Node::new()?;
    node.use_mock_bridge();
    node.env.write("fence", "confirm");
    node.start("n2", "n1");

    node.env.unlink("n1");
    node.env.unlink("n2");
    node.env.write("pid", "8");
    Some(node)
}

#[test]
#[ignore = "host tier: needs resource-agents"]
fn stop_succeeds_after_a_clean_leave_of_an_earlier_bridge() {
    for is_bridge_running in [true, false] {
        let Some(node) = node_with_a_new_bridge() else { return };
        node.env.write("1.regions", r#"{"regions":["R2"]}"#);
        if !is_bridge_running {
            node.env.write("why", "no bridge is running");
        }

        node.ok("stop", &[]);

        assert_eq!(node.exit_status("monitor", &[]), OCF_NOT_RUNNING);
    }
}

#[test]
#[ignore = "host tier: needs resource-agents"]
fn stop_fails_without_evidence_of_a_clean_leave() {
    let link_of_a_peer = |node: &Node| node.env.link("n2");
    let record_of_the_only_member = |node: &Node| node.env.write("1.regions", r#"{"regions":["R"]}"#);
    let new_tree = |node: &Node| {
        node.env.ok("umount config");
        node.env.ok("mount config --heartbeat-mode user");
        node.env.create_cluster();
    };
    let failing_status = |node: &Node| node.env.write("no-status", "");
    let unreadable_record = |node: &Node| node.env.create_dirs(&["1.regions"]);
    let empty_record = |node: &Node| node.env.write("1.regions", "");

    for leave_evidence in
        [link_of_a_peer, record_of_the_only_member, new_tree, failing_status, unreadable_record, empty_record]
    {
        let Some(node) = node_with_a_new_bridge() else { return };
        leave_evidence(&node);

        // Pacemaker can repeat a stop, and the first one has removed an empty region.
        for _ in 0..2 {
            node.fails("stop", &[], OCF_ERR_GENERIC, "the bridge that joined the region has exited");
        }
    }
}

/// The bridge joined the region without the agent, and the start fails. The stop action must still make the
/// bridge leave the region before the symlinks are removed.
fn check_stop_after_a_manual_join(node: &Node) {
    fs::create_dir(node.env.at("cluster/c/heartbeat/R")).unwrap();
    node.env.link("n1");

    node.fails("start", &[("STONITH", "false")], OCF_ERR_ARGS, FENCING_IS_OFF);
    node.ok("stop", &[]);
    assert_eq!(node.take_bridge_requests(), ["leave R"]);
}

/// ocf-tester is the conformance test for OCF resource agents.
#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn agent_passes_ocf_tester() {
    let tester = "/usr/sbin/ocf-tester";
    let what = "ocf-tester";
    if !has_file(tester, what) || !has_file("/usr/bin/xmllint", what) || !is_root(what) {
        return;
    }
    let Some(node) = Node::new() else { return };

    // ocf-tester also runs the agent as the user `nobody`, so it must be world-readable.
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    let agent = dir.path().join("group");
    create_executable::copy(Path::new(AGENT), &agent);

    let tree = format!("tree={}", node.env.mount.display());
    ok(Command::new(tester).args(["-n", "group", "-o", "region=R", "-o", &tree]).arg(agent));
}
