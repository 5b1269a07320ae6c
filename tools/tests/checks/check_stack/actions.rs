//! The stack check's faults at actions, and its reports about a node that keeps going down.

use super::groups::labs_with_groups;
use super::replay::{labs_with_long_silence, replay};
use super::{NO_FALSE_TIMEOUTS, in_parallel, labs_with_example};
use crate::common::{User, assert_contains_all};

/// A fence that was pending when the stack died stays pending for ever.
const PENDING_FENCE: &str = r#"
-    return subprocess.run(["uo2cb", "lab", "kill", node]).returncode == 0
+    if os.path.exists("/run/pending." + node):
+        return False
+    open("/run/pending." + node, "w").close()
+    done = subprocess.run(["uo2cb", "lab", "kill", node]).returncode == 0
+    os.unlink("/run/pending." + node)
+    return done
"#;

/// A member announces a symlink before it exists. The symlinks are not named after their nodes.
const EARLY_ANNOUNCEMENT: &str = r#"
-    return f"{CLUSTER}/heartbeat/{REGION}/{node}"
+    return f"{CLUSTER}/heartbeat/{REGION}/up-{node}"

+        if ME in known:
+            known[node] = life
         os.symlink(f"{CLUSTER}/node/{node}", path(node))
"#;

/// Takes the digit of a node's name for its number.
const NUMBER_FROM_NAME: &str = r#"
-        os.symlink(f"{CLUSTER}/node/{node}", path(node))
+        by_number = {open(f"{CLUSTER}/node/{n}/num").read().strip(): n for n in [ME, *OTHERS]}
+        os.symlink(f"{CLUSTER}/node/{by_number.get(node[1:], node)}", path(node))
"#;

#[test]
#[ignore = "host tier: needs python3"]
fn each_effect_hits_a_fence_and_a_call() {
    let cases = [
        ("slow-call any before fence 1s", "waits 1000 ms before fence of a peer"),
        ("crash-at-call any after fence", "crashes after fence of a peer"),
        ("stall-at-call n1 before unlink-peer 1s", "stack on n1 stalls for 1000 ms before unlink of a peer"),
        ("kill-stack-at-call all after symlink-own", "stack on n3 killed after symlink of the local node"),
    ];
    in_parallel(2, &cases, |(step, text)| {
        let Some(labs) = labs_with_long_silence("") else { return };
        let steps = format!("0s recover\n0s {step}\n1s pause n3 for 15s");
        replay(&labs, &steps, "--keep --timeout 120s -- ./stack.py", 0);
        assert_contains_all(&labs.read("check/replay/merged.log"), &[text, "fence: n3 killed by n"]);
    });
}

/// The stack hangs during its node's shutdown, so its peers fence the node. The reboot is then already due.
#[test]
#[ignore = "host tier: needs python3"]
fn a_fence_completes_although_its_victim_reboots_immediately() {
    let patch = r#"
+import signal
 import os
+signal.signal(signal.SIGTERM, lambda *_: os.kill(os.getpid(), signal.SIGSTOP))
"#;
    let Some(labs) = labs_with_example(User::Current, patch) else { return };
    replay(&labs, "0s stop n3 for 0.1s", "--keep --timeout 60s -- ./stack.py", 0);
    for output in ["n1.out", "n2.out"].map(|name| labs.read(&format!("check/replay/{name}"))) {
        assert!(!output.contains("did not finish"), "{output}");
    }
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_seed_finds_a_stack_that_dies_while_it_fences() {
    let patch = format!("{NO_FALSE_TIMEOUTS}{PENDING_FENCE}");
    let Some(labs) = labs_with_example(User::Current, &patch) else { return };
    let options = "--seed 1 --faults kill-stack-at-call --detection-time 4s --timeout 10s --no-minimize";
    let (report, _) = labs.expect_exit(&format!("lab check {options} -- ./stack.py"), 1);
    assert_contains_all(&report, &["[dead-not-removed]", "killed before fence of a peer"]);
    assert_contains_all(
        &labs.read("check/1/schedule.txt"),
        &["\ntimeout 10s\n", "kill-stack-at-call all before fence"],
    );
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_symlink_is_recognized_by_its_target() {
    let patch = format!("{NO_FALSE_TIMEOUTS}{EARLY_ANNOUNCEMENT}");
    let Some(labs) = labs_with_example(User::Current, &patch) else { return };
    let report =
        replay(&labs, "0s slow-call n1 before symlink-peer 5s\n1s kill n3 for 0.1s", "-- ./stack.py", 1);
    assert_contains_all(&report, &["fault: n1 waits 5000 ms before symlink of a peer"]);
}

#[test]
#[ignore = "host tier: needs python3"]
fn other_node_numbers_expose_a_stack_that_derives_them_from_names() {
    let Some(labs) = labs_with_long_silence(NUMBER_FROM_NAME) else { return };
    replay(&labs, "0s kill-stack n1", "--timeout 120s -- ./stack.py", 0);

    labs.write("schedule", labs.read("schedule").replace("kill-stack n1", "renumber"));
    let output = labs.run("lab check --replay schedule --timeout 10s -- ./stack.py");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(!output.status.success() && text.contains("nodes numbered in reverse"), "{text}");
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_node_must_survive_a_request_to_leave_a_busy_region() {
    let patch = r#"
         if error.errno == errno.EBUSY:
+            threading.Timer(0.1, fence, [ME]).start()
             return "the region is in use"
"#;
    let Some(labs) = labs_with_groups(patch) else { return };
    // These are the steps of the seed's trial of a busy leave.
    let trial = "--regions 1 --seed 1 --only-faults 2002,2003 --detection-time 2s";
    let options = "--reboot-delay 500ms --ignore-rule needless-fence --timeout 120s";
    let (report, _) =
        labs.expect_exit(&format!("lab check {trial} {options} -- ./groups.py --timeout 30"), 1);
    assert_contains_all(&report, &["[busy-leave]: n", " fenced itself in each of 3 attempts"]);
}

/// Seed 2 holds the first fencer after its fence. The planned 3.6 s end before the victim's stack has started.
#[test]
#[ignore = "host tier: needs python3"]
fn a_wait_at_an_action_outlasts_a_slow_rejoin() {
    let patch = r#"
+time.sleep(8)
 os.makedirs(os.path.dirname(path(ME)), exist_ok=True)

+def fence_and_unlink(node):
+    fence(node)
+    if ME in knows[node]:
+        unlink(node)
+
+
 def beat() -> None:

-        if now - max(heard[node], alone) > SILENT and node not in dead and fence(node):
-            lives[node] += 1
-            dead.add(node)
-            unlink(node)
+        if now - heard[node] > 0.5 and node not in fenced and f"{node} paused" in open(JOURNAL).read():
+            fenced.add(node)
+            knows[node] = {}
+            threading.Thread(target=fence_and_unlink, args=[node]).start()

+JOURNAL, fenced = os.environ["UO2CB_LAB"] + "/faults.log", set()
 dead: set[str] = set()
"#;
    let Some(labs) = labs_with_example(User::Current, patch) else { return };
    let options = "--seed 2 --only-faults 2002,2003 --detection-time 3s --reboot-delay 100ms --timeout 120s";
    let (report, _) = labs.expect_exit(&format!("lab check {options} -- ./stack.py"), 1);
    assert_contains_all(&report, &["[live-eviction]"]);

    let schedule = labs.read("check/2/schedule.txt");
    let hold = schedule.split_once("slow-call any after fence ").unwrap().1;
    let seconds: f64 = hold.split_once('s').unwrap().0.parse().unwrap();
    assert!(seconds > 8.0, "{schedule}");
    assert_contains_all(&report, &[&format!("waits {:.0} ms after fence", seconds * 1000.0)]);
}
