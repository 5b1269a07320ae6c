//! Tests the OCF resource agent with mocks of the bridge and of Pacemaker's tools.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use uo2cb_test_support::create_executable;

use crate::common::{TestEnv, assert_contains_all, ok, require_file, require_root, text};

const AGENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/ocf/group");
const MOCK_TOOLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/cli/integrations/ocf");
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
}

impl Node {
    fn new() -> Self {
        let env = TestEnv::mountable();
        require_file(OCF_SHELLFUNCS);

        let port = uo2cb_test_support::port::reserve();
        let nodes = format!("n1=127.0.0.1:{port},n2=127.0.0.2:{port},n3=127.0.0.3:{port}");
        env.ok(&format!("mount config --heartbeat-mode user --nodes {nodes} --local n1"));

        fs::create_dir(env.path("tools")).unwrap();
        for name in ["crm_mon", "crm_attribute"] {
            create_executable::copy(&Path::new(MOCK_TOOLS).join(name), &env.path("tools").join(name));
        }

        let script = MOCK_BRIDGE
            .replace("FOLDER", env.dir.path().to_str().unwrap())
            .replace("CLUSTER", env.at("cluster/c").to_str().unwrap());
        create_executable::script(&env.path("tools/uo2cb"), &script);
        env.write("pid", "7");
        env.write("fencing", r#""fencing":[],"#);
        Self { env }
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
        command.env("OCF_RESKEY_CRM_meta_on_node", "n1");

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

    fn links(&self) -> String {
        let entries = fs::read_dir(self.env.at("cluster/c/heartbeat/R")).into_iter().flatten();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names.join(" ")
    }
}

const FENCING_IS_OFF: &str = "fencing is disabled (fencing-enabled=false, or stonith-enabled=false before Pacemaker 3.0.2); an unfenced node";
const REQUIRE: &str = "OCF_RESKEY_require_stonith";

#[test]
#[ignore = "host tier: needs resource-agents"]
fn the_agent_only_tells_the_bridge_to_join_and_leave() {
    let node = Node::new();
    assert_eq!(node.exit_status("monitor", &[]), OCF_NOT_RUNNING);

    node.ok("start", &[]);
    node.ok("start", &[("OCF_RESKEY_mode", "cpg"), ("OCF_RESKEY_CRM_meta_notify", "true")]);
    node.ok("monitor", &[("OCF_RESKEY_CRM_meta_interval", "10000")]);
    let n2_has_stopped = [
        ("OCF_RESKEY_CRM_meta_notify_type", "post"),
        ("OCF_RESKEY_CRM_meta_notify_operation", "stop"),
        ("OCF_RESKEY_CRM_meta_notify_stop_uname", "n2"),
    ];
    node.ok("notify", &n2_has_stopped);
    assert_eq!(node.take_bridge_requests(), ["join R", "join R"]);
    assert_eq!(node.links(), "n1 n2");

    node.ok("stop", &[]);
    assert_eq!(node.take_bridge_requests(), ["leave R"]);
    assert!(!node.env.at("cluster/c/heartbeat/R").exists());
    node.ok("stop", &[]);
    assert_eq!(node.exit_status("monitor", &[]), OCF_NOT_RUNNING);
}

#[test]
#[ignore = "host tier: needs resource-agents"]
fn a_stop_fails_unless_the_node_has_left() {
    let node = Node::new();
    node.ok("start", &[]);

    node.env.write("leave-status", "1");
    node.fails("stop", &[], OCF_ERR_GENERIC, "the leave has failed");

    // The leave has not been delivered yet.
    node.ok("start", &[]);
    node.env.write("leave-status", "3");
    let (status, log) = node.call("stop", &[]);
    assert_eq!(status, OCF_SUCCESS, "{log}");
    assert_contains_all(&log, &["the leave has failed"]);
    assert_eq!(node.exit_status("monitor", &[]), OCF_NOT_RUNNING);
}

#[test]
#[ignore = "host tier: needs resource-agents"]
fn region_name_is_normalized_as_by_ocfs2_tools() {
    let node = Node::new();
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
    let node = Node::new();
    let other = node.env.at("cluster/c/heartbeat/other");
    fs::create_dir(&other).unwrap();

    for (variable, value, status, why) in [
        (
            "OCF_RESKEY_mode",
            "notify",
            OCF_ERR_ARGS,
            "run the Corosync bridge with --fence-peer, and remove the parameter",
        ),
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

    node.ok("start", &[]);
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
    assert_eq!(node.links(), "n1 n2");
    drop(hold);

    node.env.ok("umount config");
    assert_eq!(node.exit_status("monitor", &[]), OCF_ERR_GENERIC);
    let gone = "disappeared while this node was a member; the node must be fenced";
    node.fails("stop", &[], OCF_ERR_GENERIC, gone);
}

/// Pacemaker versions whose tools have different output formats. The mocks in `ocf/` emulate them.
const VERSIONS: [&str; 4] = ["2.0.5", "2.1.5", "3.0.0", "3.0.2"];

#[test]
#[ignore = "host tier: needs resource-agents"]
fn output_of_all_pacemaker_versions_is_parsed() {
    let node = Node::new();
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

        node.ok("start", &[version]);
        node.ok("stop", &[version]);
    }
}

/// Uses the real crm_mon. It needs no running cluster, because it reads the cluster properties from a CIB
/// file.
#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn fencing_property_is_evaluated_as_by_pacemaker() {
    require_file("/usr/sbin/crm_mon");
    let node = Node::new();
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
    let node = Node::new();
    let unique = "OCF_RESKEY_CRM_meta_globally_unique";
    let unfenced = ("STONITH", "false");

    for (yes, no) in [("true", "false"), ("Yes", "No"), ("y", "n"), ("ON", "Off"), ("1", "0")] {
        node.ok("validate-all", &[(REQUIRE, yes), (unique, no)]);
        node.ok("validate-all", &[(REQUIRE, no), unfenced]);
        node.fails("validate-all", &[(unique, yes)], OCF_ERR_ARGS, "only one instance");
        node.fails("validate-all", &[(REQUIRE, yes), unfenced], OCF_ERR_ARGS, FENCING_IS_OFF);
    }

    // An invalid value does not disable the check.
    node.fails("validate-all", &[(REQUIRE, "nope"), unfenced], OCF_ERR_ARGS, FENCING_IS_OFF);
}

#[test]
#[ignore = "host tier: needs resource-agents"]
fn regions_of_disk_heartbeat_are_left_alone() {
    let node = Node::new();
    node.env.ok("umount config");
    node.env.ok("mount config");
    node.env.create_disk_region().unwrap();

    node.fails("start", &[], OCF_ERR_INSTALLED, "(heartbeat_mode: disk)");
    node.ok("stop", &[]);
    assert!(node.env.at("cluster/c/heartbeat/R/blocks").exists());
}

/// A mock of uo2cb. It records the requests to the bridge.
const MOCK_BRIDGE: &str = include_str!("mock_bridge.sh");

#[test]
#[ignore = "host tier: needs resource-agents"]
fn a_start_needs_a_bridge_that_fences() {
    let node = Node::new();
    node.env.write("why", "no bridge is running");
    node.fails("start", &[], OCF_ERR_INSTALLED, "no bridge is running");
    node.ok("stop", &[]);
    assert_eq!(node.exit_status("monitor", &[]), OCF_NOT_RUNNING);

    fs::remove_file(node.env.path("why")).unwrap();
    node.env.write("fencing", "");
    node.fails("start", &[], OCF_ERR_INSTALLED, "the Corosync bridge must run with --fence-peer");
    assert_eq!(node.take_bridge_requests(), [""; 0]);
}

#[test]
#[ignore = "host tier: needs resource-agents"]
fn a_node_has_not_joined_if_its_state_file_cannot_be_written() {
    let node = Node::new();
    node.env.create_dirs(&["state"]);
    symlink("/dev/full", node.env.path("state/uo2cb-group")).unwrap();

    let (status, message) = node.call("start", &[]);

    assert_eq!(status, OCF_ERR_GENERIC, "{message}");
    assert_contains_all(&message, &["cannot write"]);
    assert_eq!(node.exit_status("monitor", &[]), OCF_NOT_RUNNING);
}

#[test]
#[ignore = "host tier: needs resource-agents"]
fn a_lost_bridge_fails_the_monitor_and_the_stop() {
    let node = Node::new();
    node.ok("start", &[]);

    node.env.write("why", "no bridge is running");
    node.fails("monitor", &[], OCF_ERR_GENERIC, "no bridge is running");

    fs::remove_file(node.env.path("why")).unwrap();
    node.env.unlink("n1");
    node.env.write("pid", "8");
    node.fails("monitor", &[], OCF_ERR_GENERIC, "the bridge gave up region R");
    node.fails("stop", &[], OCF_ERR_GENERIC, "the bridge that joined the region has exited");
}

/// Returns a node whose bridge has joined R and has been replaced by another. The region is empty.
fn node_with_a_new_bridge() -> Node {
    let node = Node::new();
    node.ok("start", &[]);

    node.env.unlink("n1");
    node.env.unlink("n2");
    node.env.write("pid", "8");
    node
}

#[test]
#[ignore = "host tier: needs resource-agents"]
fn stop_succeeds_after_a_clean_leave_of_an_earlier_bridge() {
    for is_bridge_running in [true, false] {
        let node = node_with_a_new_bridge();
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
        let node = node_with_a_new_bridge();
        leave_evidence(&node);

        // Pacemaker can repeat a stop, and the first one has removed an empty region.
        for _ in 0..2 {
            node.fails("stop", &[], OCF_ERR_GENERIC, "the bridge that joined the region has exited");
        }
    }
}

/// The bridge joined the region without the agent, and the start fails. The stop action must still make the
/// bridge leave the region before the symlinks are removed.
#[test]
#[ignore = "host tier: needs resource-agents"]
fn a_stop_ends_a_manual_join() {
    let node = Node::new();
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
    require_file(tester);
    require_file("/usr/bin/xmllint");
    require_root();
    let node = Node::new();

    // ocf-tester also runs the agent as the user `nobody`, so it must be world-readable.
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    let agent = dir.path().join("group");
    create_executable::copy(Path::new(AGENT), &agent);

    let tree = format!("tree={}", node.env.mount.display());
    let command = format!("command={}", node.env.path("tools/uo2cb").display());
    ok(Command::new(tester).args(["-n", "group", "-o", "region=R", "-o", &tree, "-o", &command]).arg(agent));
}
