//! Tests of the engine as a whole: logging, kernel version differences, sysfs and debugfs, change
//! notifications, shutdown and reset.

use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;

use crate::address::Address;
use crate::effect::Effect;
use crate::heartbeat::disk::DiskResult;
use crate::heartbeat::{Context, Method};
use crate::net::{NetEvent, NetRequest};
use crate::testing::{Harness, Registration, up};
use crate::tree::{Answer, Change, Object, Op, SetAttr};
use crate::{
    Action, Config, ConnectionId, Engine, Errno, FenceReason, Input, ItemId, Level, Name, Note, Now, Refusal,
    View,
};

impl Engine {
    /// Passes a disk result to its heartbeat method without running the due timers first. Returns the effects
    /// that the method requests, instead of executing them.
    pub(crate) fn effects_of_disk_result(
        &mut self,
        now: Now,
        region: ItemId,
        result: DiskResult<'_>,
    ) -> Vec<Effect> {
        let (disk, cx) = self.disk(now);
        disk.handle_disk_result(cx, region, result);
        self.effects.take()
    }
}

/// The oldest tools select the heartbeat method in /sys/o2cb.
#[test]
fn sysfs_has_a_directory_for_old_tools() {
    let mut harness = Harness::new();
    assert_eq!(harness.list(View::Sysfs, ""), ["o2cb", "fs"]);
    assert_eq!(harness.read_in(View::Sysfs, "o2cb/interface_revision"), "5\n");
    assert_eq!(harness.write_in(View::Sysfs, "o2cb/heartbeat_mode", "user\n"), Ok(5));
    assert_eq!(harness.read("cluster/heartbeat_mode"), "user\n");
    assert_eq!(harness.read_in(View::Sysfs, "o2cb/heartbeat_available_modes"), "disk\nuser\n");
    harness.mkdir("cluster/c").unwrap();
    assert_eq!(harness.write_in(View::Sysfs, "o2cb/heartbeat_mode", "disk"), Err(Refusal::ModeInUse));
}

#[test]
fn the_old_fence_method_file_applies_to_every_cluster() {
    let mut harness = Harness::new();
    let file = "o2cb/fence_method";
    assert_eq!(harness.read_in(View::Sysfs, file), "restart\n");
    assert_eq!(harness.write_in(View::Sysfs, file, "reset"), Err(Refusal::BadGlobalFenceMethod));

    harness.write_in(View::Sysfs, file, "panic").unwrap();
    harness.mkdir("cluster/c").unwrap();
    assert_eq!(harness.read("cluster/c/fence_method"), "panic\n");

    harness.write_in(View::Sysfs, file, "0\n").unwrap();
    assert_eq!(harness.read("cluster/c/fence_method"), "reset\n");
    harness.write("cluster/c/fence_method", "panic\n").unwrap();
    assert_eq!(harness.read_in(View::Sysfs, file), "panic\n");
}

#[test]
fn log_watched_logs_events_unless_denied() {
    for (log_watched, mask, expected) in
        [(false, "off", 0), (false, "allow", 1), (true, "off", 1), (true, "deny", 0)]
    {
        let mut harness = Harness::with(&Config { log_watched, ..Config::default() });
        harness.write("cluster/heartbeat_mode", "user").unwrap();
        harness.write_in(View::Sysfs, "fs/o2cb/logmask/HEARTBEAT", mask).unwrap();
        harness.mkdir("cluster/c").unwrap();
        harness.node(1);
        harness.mkdir("cluster/c/heartbeat/R").unwrap();
        up(&mut harness, "n1", "R");
        let events = harness.log_records().iter().filter(|note| matches!(note, Note::Event(_))).count();
        assert_eq!(events, expected, "{log_watched}, {mask}");
    }
}

#[test]
fn logmask_suppresses_log_records() {
    let mut harness = Harness::new();
    harness.write_in(View::Sysfs, "fs/o2cb/logmask/NOTICE", "off").unwrap();
    harness.mkdir("x").unwrap_err();
    assert!(harness.log_records().is_empty());
    harness.write_in(View::Sysfs, "fs/o2cb/logmask/NOTICE", "allow").unwrap();
    harness.mkdir("x").unwrap_err();
    assert_eq!(harness.log_records().len(), 1);
}

fn harness_for_release(release: &str) -> Harness {
    Harness::with(&Config { kernel_version: release.parse().unwrap(), ..Config::default() })
}

/// The expected results were observed on Debian's kernels. The operation lists in tests/data/conformance cover more
/// cases for the newest kernel.
#[test]
fn number_parsing_depends_on_kernel_version() {
    let releases = ["6.1", "6.13", "6.14", "7.1", "7.2"];
    let threshold = "heartbeat/dead_threshold";
    let blocks = "heartbeat/R/blocks";
    let idle = "idle_timeout_ms";
    let ok = None;
    let invalid = Some(Errno::EINVAL);
    let range = Some(Errno::ERANGE);

    for (path, value, answers) in [
        (threshold, "+9", [invalid, invalid, ok, ok, ok]),
        (threshold, "\n", [ok, ok, invalid, invalid, invalid]),
        (threshold, "9\n\n", [ok, ok, invalid, invalid, invalid]),
        (threshold, "18446744073709551625", [ok, ok, range, range, range]),
        (blocks, "+9", [invalid, invalid, ok, ok, ok]),
        (blocks, "\n", [range, range, invalid, invalid, invalid]),
        (blocks, "18446744073709551617", [ok, ok, range, range, range]),
        (idle, "+9000", [invalid; 5]),
        (idle, "18446744073709560616", [ok, ok, ok, ok, range]),
        (idle, "18446744073709551616", [invalid, invalid, invalid, invalid, range]),
    ] {
        for (release, wanted) in releases.into_iter().zip(answers) {
            let mut harness = harness_for_release(release);
            harness.mkdir("cluster/c").unwrap();
            if path == blocks {
                harness.mkdir("cluster/c/heartbeat/R").unwrap();
            }
            let answer = harness.write(&format!("cluster/c/{path}"), value).err().map(Refusal::errno);
            assert_eq!(answer, wanted, "{release}: {path} {value:?}");
        }
    }
}

#[test]
fn readdir_order_depends_on_kernel_version() {
    for (release, wanted) in
        [("6.12", "two one mode dead_threshold"), ("6.13", "mode dead_threshold one two")]
    {
        let mut harness = harness_for_release(release);
        for path in ["cluster/c", "cluster/c/heartbeat/one", "cluster/c/heartbeat/two"] {
            harness.mkdir(path).unwrap();
        }
        assert_eq!(harness.list(View::Config, "cluster/c/heartbeat").join(" "), wanted, "{release}");

        // Resuming a listing after an entry returns the remaining entries, even if that entry was removed.
        let dir = harness.dir("cluster/c/heartbeat");
        let gone = harness.dir("cluster/c/heartbeat/one");
        let entries = |harness: &Harness, after| -> Vec<Object> {
            harness.engine.tree(View::Config).entries(dir, after).unwrap().map(|(object, _)| object).collect()
        };
        let all = entries(&harness, None);
        let end = harness.engine.tree(View::Config).end_cursor(dir).unwrap();
        assert_eq!(all.last(), Some(&end), "{release}");
        for (at, object) in all.iter().enumerate() {
            assert_eq!(entries(&harness, Some(*object)), all[at + 1..], "{release}: {at}");
        }

        harness.rmdir("cluster/c/heartbeat/one").unwrap();
        let index = all.iter().position(|object| *object == Object::Dir(gone)).unwrap();
        assert_eq!(entries(&harness, Some(Object::Dir(gone))), all[index + 1..], "{release}");
    }
}

#[test]
fn setting_local_again_depends_on_kernel_version() {
    for (release, again) in [("6.1.190", false), ("6.1.191", true), ("7.1", false), ("7.2", true)] {
        let mut harness = harness_for_release(release);
        harness.mkdir("cluster/c").unwrap();
        (0..2).for_each(|num| harness.node(num));
        harness.local("n0");
        harness.write("cluster/c/node/n0/local", "0").unwrap();
        for node in ["n0", "n1"] {
            let request = harness.submit_local(node, "1");
            let refused = harness.answer(request).map(|answer| answer.unwrap_err());
            assert_eq!(refused, (!again).then_some(Refusal::LocalOnce), "{release}: {node}");
            if again {
                harness.listening(request, Ok(()));
                harness.write(&format!("cluster/c/node/{node}/local"), "0").unwrap();
            }
        }
        harness.rmdir("cluster/c/node/n0").unwrap();
        harness.rmdir("cluster/c/node/n1").unwrap();
        harness.rmdir("cluster/c").unwrap();
        harness.mkdir("cluster/c").unwrap();
        harness.node(0);
        harness.local("n0");
    }
}

#[test]
fn mainline_shows_no_choice_of_methods() {
    let mut harness = Harness::with(&Config { mainline: true, ..Config::default() });
    assert!(harness.list(View::Config, "cluster").is_empty());
    assert_eq!(harness.list(View::Sysfs, ""), ["fs"]);
    assert_eq!(harness.engine.status().methods, ["disk"]);
    harness.mkdir("cluster/c").unwrap();
}

/// A held region marks the cluster stack as in use, as a mounted file system does in the kernel
/// (`active_stack` in the stack glue).
#[test]
fn a_held_region_uses_the_cluster_stack() {
    let mut harness = Harness::user();
    let label = "fs/ocfs2/cluster_stack";
    let plugin = "fs/ocfs2/active_cluster_plugin";
    harness.subscribe(Registration::all(1)).unwrap();
    assert_eq!(harness.read_in(View::Sysfs, plugin), "");
    harness.subscribe(Registration::of(2, "R")).unwrap();
    assert_eq!(harness.read_in(View::Sysfs, plugin), "o2cb\n");
    assert_eq!(harness.write_in(View::Sysfs, label, "user\n"), Err(Refusal::StackInUse));
    assert_eq!(Refusal::StackInUse.errno(), Errno::EBUSY);
    assert_eq!(harness.write_in(View::Sysfs, label, "o2cb\n"), Ok(5));
    assert_eq!(harness.write_in(View::Sysfs, label, "o2c"), Err(Refusal::BadStackLabel));
    harness.unsubscribe(2);
    assert_eq!(harness.read_in(View::Sysfs, plugin), "");
    assert_eq!(harness.write_in(View::Sysfs, label, "user\n"), Ok(5));
    assert_eq!(harness.write_in(View::Sysfs, plugin, "x"), Err(Refusal::NoStore));
}

#[test]
fn debugfs_rejects_mkdir_rmdir_and_store() {
    let mut harness = Harness::user();
    let o2hb = match harness.find(View::Debugfs, "o2hb") {
        Some(Object::Dir(dir)) => dir,
        other => panic!("{other:?}"),
    };
    let mkdir = Op::Mkdir { dir: o2hb, name: b"x" };
    assert_eq!(harness.tree(View::Debugfs, mkdir), Err(Refusal::MkdirNotAllowed));
    let rmdir = Op::Rmdir { dir: o2hb, name: b"R" };
    assert_eq!(harness.tree(View::Debugfs, rmdir), Err(Refusal::DefaultGroup));
    let store = Op::Store { item: o2hb, attribute: 0, data: b"1" };
    assert_eq!(harness.tree(View::Debugfs, store), Err(Refusal::ReadOnly));
}

#[test]
fn change_names_its_request_and_precedes_the_reply() {
    let mut harness = Harness::user();
    harness.mkdir("cluster/c/heartbeat/S").unwrap();
    let [
        Action::Changed { view: View::Config, request: Some(by), change: Change::Added { parent, name } },
        debug,
        Action::Reply { request, .. },
    ] = &harness.log[..]
    else {
        panic!("{:?}", harness.log)
    };
    assert_eq!((by, *parent, name.as_bytes()), (request, harness.dir("cluster/c/heartbeat"), &b"S"[..]));
    // Changes to debugfs are never attributed to a request, because only the engine itself makes them.
    assert!(matches!(debug, Action::Changed { view: View::Debugfs, request: None, .. }));
    harness.log.clear();
    let port = harness.find(View::Config, "cluster/c/node/n1/ipv4_port").unwrap();
    harness
        .set_attr("cluster/c/node/n1/ipv4_port", SetAttr { mode: Some(0o400), ..SetAttr::default() })
        .unwrap();
    assert!(
        matches!(&harness.log[0], Action::Changed { change: Change::Touched(object), .. } if *object == port)
    );
}

#[test]
fn direct_show_matches_show_input() {
    let mut harness = Harness::user();
    let mut checked = 0;
    for view in [View::Config, View::Sysfs, View::Debugfs] {
        let mut dirs = Vec::from([ItemId::ROOT]);
        while let Some(dir) = dirs.pop() {
            let tree = harness.engine.tree(view);
            let entries: Vec<_> = tree.entries(dir, None).unwrap().map(|(object, _)| object).collect();
            for object in entries {
                match object {
                    Object::Dir(below) => dirs.push(below),
                    Object::Attribute(item, attribute) => {
                        let text = harness.engine.show(view, item, attribute);
                        let answer = harness.tree(view, Op::Show { item, attribute });
                        match text {
                            Some(text) => assert_eq!(answer, Ok(Answer::Text(text))),
                            // `show` may return `None` for a debugfs file, whose text depends on the time. It
                            // must return every other readable attribute.
                            None => assert!(view == View::Debugfs || answer.is_err(), "{answer:?}"),
                        }
                        checked += 1;
                    }
                    Object::Link(_) => {}
                }
            }
        }
    }
    assert!(checked > 20, "{checked}");

    let Some(Object::Attribute(item, attribute)) = harness.find(View::Config, "cluster/c/fence_method")
    else {
        panic!("no such file")
    };
    assert!(harness.engine.show(View::Config, item, attribute).is_some());
    harness.input(Input::Shutdown);
    assert_eq!(harness.engine.show(View::Config, item, attribute), None, "show fails after shutdown");
}

#[test]
fn reset_removes_the_cluster_and_keeps_the_built_in_directories() {
    let mut harness = Harness::user();
    let clusters = harness.dir("cluster");

    harness.reset();

    assert_eq!(harness.find(View::Config, "cluster/c"), None);
    assert_eq!(harness.find(View::Config, "cluster"), Some(Object::Dir(clusters)));
    assert_eq!(harness.read_in(View::Sysfs, "fs/o2cb/interface_revision"), "5\n");
    assert_eq!(harness.mkdir("cluster/c"), Ok(()));
}

#[test]
fn reset_reports_the_removal_and_never_reuses_an_item_id() {
    let mut harness = Harness::user();
    let old_cluster = harness.dir("cluster/c");

    harness.reset();

    let is_removal = |action: &Action| match action {
        Action::Changed { view: View::Config, change: Change::Removed { items, .. }, .. } => {
            items.contains(&old_cluster)
        }
        _ => false,
    };
    assert!(harness.log.iter().any(is_removal));

    harness.mkdir("cluster/c").unwrap();
    assert_ne!(harness.dir("cluster/c"), old_cluster);
}

/// Returns a harness with a connection from node 1, and the action that closes that connection.
fn with_connection() -> (Harness, Action) {
    let mut harness = Harness::user();
    let connection = ConnectionId::Accepted(1);
    up(&mut harness, "n1", "R");
    harness.input(Input::Net(NetEvent::Accepted { connection, from: Address([10, 0, 0, 1]), port: 40_000 }));

    harness.log.clear();
    (harness, Action::Net(NetRequest::Close(connection)))
}

#[test]
fn reset_closes_all_sockets() {
    let (mut harness, close) = with_connection();

    harness.reset();

    assert_eq!(harness.logged(&close), 1);
    assert_eq!(harness.logged(&Action::StopListening), 1);
}

#[test]
fn clearing_the_local_node_closes_all_sockets() {
    let (mut harness, close) = with_connection();

    harness.write("cluster/c/node/n0/local", "0").unwrap();

    assert_eq!(harness.logged(&close), 1);
    assert_eq!(harness.logged(&Action::StopListening), 1);
}

#[test]
fn idle_timeout_can_change_only_without_connections() {
    let (mut harness, _) = with_connection();
    let file = "cluster/c/idle_timeout_ms";
    assert_eq!(harness.write(file, "9000").map_err(Refusal::errno), Err(Errno::EINVAL));

    harness.unlink("cluster/c/heartbeat/R/n1").unwrap();

    assert_eq!(harness.write(file, "9000"), Ok(4));
}

#[test]
fn watchers_learn_of_a_missing_connection() {
    let mut harness = Harness::user();
    up(&mut harness, "n1", "R");

    harness.wait(30_000);

    assert!(harness.log.iter().any(|action| matches!(action, Action::Watched(_, Note::Net(_)))));
}

#[test]
fn shutdown_fails_a_write_that_waits_for_the_listening_socket() {
    let mut harness = Harness::disk();
    harness.node(0);
    let write = harness.submit_local("n0", "1");

    harness.input(Input::Shutdown);

    assert_eq!(harness.done(write), Some(Err(Refusal::ShuttingDown)));
}

#[derive(Debug)]
struct FencesWhenWoken;

impl Method for FencesWhenWoken {
    fn name(&self) -> &'static str {
        "woken"
    }

    fn make_region(&mut self, _: Context<'_>, _: ItemId, _: &Name) -> Result<(), Refusal> {
        Ok(())
    }

    fn drop_region(&mut self, _: Context<'_>, _: ItemId) {}

    fn handle_wake(&mut self, mut cx: Context<'_>) {
        cx.log(Note::Custom(Level::Info, "woken".into()));
        cx.self_fence(FenceReason::Custom("no lease".into()));
    }
}

#[test]
fn a_wakeup_reaches_a_method_until_the_node_is_fenced() {
    let mut harness = Harness::new();
    harness.engine = Engine::new(&Config::default(), alloc::vec![Box::new(FencesWhenWoken)], harness.now());

    harness.input(Input::Wake);
    harness.input(Input::Wake);

    let fence = "*** ocfs2 is very sorry to be fencing this system: no lease ***";
    assert_eq!(harness.log_lines(), ["o2hb: woken", fence]);
}
