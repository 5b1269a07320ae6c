//! Tests killing the daemon while processes use its mount.

use std::time::Duration;

use crate::node::callers::event_checker::Watcher;
use crate::node::callers::running_node::RunningNode;
use crate::node::callers::stress_workers::Workers;

#[needs(Fuse)]
#[test]
fn killing_the_daemon_unblocks_callers_and_a_new_daemon_starts_empty() {
    let mut env = RunningNode::mountable();
    for seed in 0..3 {
        let watcher = Watcher::start(env.client());
        let mut workers = Workers::start(env.mount.clone(), 8, seed);
        workers.work(Duration::from_secs(1), &watcher);

        env.kill();
        workers.wait(None);
        assert!(workers.all_finished_with("gone"));

        env.restart();
        let names: Vec<_> =
            std::fs::read_dir(env.at("cluster")).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(names, ["heartbeat_available_modes", "heartbeat_mode"]);
        env.create_shared_region();
    }
}
