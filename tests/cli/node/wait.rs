//! Tests of `uo2cb wait`, which saves scripts from polling.

use std::process::{Child, Stdio};

use uo2cb::protocol::WaitResult;

use crate::common::terminal::Terminal;
use crate::common::{TestEnv, program, text, until};

fn spawn_wait(env: &TestEnv, condition: &str) -> Child {
    env.command(&format!("wait {condition}")).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap()
}

#[track_caller]
fn expect_success(child: Child) -> String {
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
    text(&output.stdout)
}

#[needs(Fuse)]
#[test]
fn waits_for_nodes_to_go_up_and_down() {
    let env = TestEnv::mountable();
    let consumers = |count: usize| until("all wait", || env.status().consumers == count);

    // This wait begins before there is a daemon.
    let early = spawn_wait(&env, "up n2 R --json");
    env.fails("wait up n2 --timeout 10ms", 1, "no uo2cb node is running");
    env.mount();
    env.fails("wait down n2 --timeout 0", 1, "uo2cb: no cluster is configured\n");
    env.create_cluster();
    consumers(1);

    env.link("n2");
    let result: WaitResult = serde_json::from_str(&expect_success(early)).unwrap();
    assert!(result.holds, "{result:?}");
    assert_eq!(result.condition, "up n2 R");

    env.ok("wait up n2 R --timeout 0");
    env.ok("wait steady R");
    let why = "n2 is up in region R (timed out after 10ms waiting for `down n2 R`)";
    env.fails("wait down n2 R --timeout 10ms", 1, why);
    env.fails("wait up n3 --timeout 0", 1, "node n3 does not exist (nodes: n1, n2)");
    env.fails("wait event up n2 r --timeout 0", 1, "region r does not exist (regions: R)");
    env.fails("hold r", 1, "no such region (ENOENT); regions: R");

    env.fails("wait down n2 r --timeout 10ms", 1, "region r does not exist (regions: R)");
    env.ok("wait down n1 R");

    let waiting =
        ["down n2 R", "down n2", "event unlinked", "event down n2 R"].map(|one| spawn_wait(&env, one));
    let other = spawn_wait(&env, "event linked");
    consumers(5);
    env.unlink("n2");
    for child in waiting {
        expect_success(child);
    }
    consumers(1);

    env.ok("umount config");
    assert_eq!(other.wait_with_output().unwrap().status.code(), Some(1));
}

#[needs(Fuse)]
#[test]
fn a_second_node_is_not_taken_for_a_missing_region() {
    let env = TestEnv::mounted("");
    env.link("n2");
    env.fails("wait down n2 n1", 1, "with commas: n2,n1");
    env.fails("wait down n2, 1", 1, "with commas: n2,1");
    env.fails("wait up n2 n1 --timeout 0", 1, "with commas: n2,n1");
    env.fails("wait down n2 00000000000000000000000000000001 --timeout 0", 1, "does not exist (regions: R)");

    std::fs::create_dir(env.path("config/cluster/c/heartbeat/n1")).unwrap();
    env.ok("wait down n2 n1");
}

#[needs(Fuse)]
#[test]
fn a_node_is_down_in_a_user_region_that_is_removed_during_the_wait() {
    let env = TestEnv::mounted("");
    env.link("n2");
    let line =
        format!("'{}' wait down n2 R --mount '{}'; echo status $?", program().display(), env.mount.display());
    let mut terminal = Terminal::new(&env, &line);
    terminal.wait("n2 is up in region R");

    env.unlink("n2");
    std::fs::remove_dir(env.at("cluster/c/heartbeat/R")).unwrap();

    terminal.wait("status 0");
}

#[needs(Fuse)]
#[test]
fn long_wait_shows_progress() {
    let env = TestEnv::mounted("");
    let mut terminal = Terminal::new(&env, &format!("'{}' wait up n2 R", program().display()));
    terminal.wait("n2 is not up in region R (waiting for ");
    env.link("n2");
    terminal.wait("\r\u{1b}[K");
    terminal.wait_for_exit();
}

#[needs(Fuse)]
#[test]
fn without_a_kernel_a_region_is_mountable_once_the_local_node_is_up() {
    let env = TestEnv::mountable();
    env.mount();
    env.create_cluster();

    env.link("n2");
    env.fails("wait mountable R --timeout 0", 1, "the local node is not up in region R");

    env.link("n1");
    env.ok("wait mountable R --timeout 0");
}

#[needs(Fuse)]
#[test]
fn a_disk_region_is_mountable_only_once_it_is_steady() {
    let env = TestEnv::mountable();
    env.ok("format shared");
    env.ok(&format!("mount config --nodes n1={} --local n1 --region R", super::unused_address()));
    let mut start = env.command("region start R shared --json").stdout(Stdio::null()).spawn().unwrap();

    env.ok("wait mountable R --timeout 120s");

    let disk = env.status().regions.remove(0).disk.unwrap();
    assert!(disk.steady);
    let io = if disk.direct.unwrap() { "; direct I/O" } else { "; buffered I/O" };
    assert!(env.ok("status").contains(io));
    assert!(start.wait().unwrap().success());
}
