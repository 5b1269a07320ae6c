//! Tests the in-process `Node` API: tree access by path, callbacks, pins and shutdown.

use std::any::Any;
use std::fmt::Debug;
use std::os::unix::fs::MetadataExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};
use std::{fs, thread};

use crossbeam_channel::{Receiver, unbounded};
use parking_lot::Mutex;
use serde_json::json;
use uo2cb::protocol::{Edge, Event, Request};
use uo2cb::setup::Cluster;
use uo2cb::{Builder, Error, FastClock, Node, Subscription};
use uo2cb_control::Client;
use uo2cb_core::Errno;
use uo2cb_test_support::poll::TIMEOUT;

use crate::common::{KillOnDrop, TestEnv, require_fuse, until};

const FAST_CLOCK_TIMEOUT: Duration = Duration::from_secs(600);
const REGION: &str = "cluster/c/heartbeat/R";

fn start_node() -> Node {
    start_node_with(Node::builder())
}

/// Starts n1 of a two-node cluster with user heartbeat and the region R.
fn start_node_with(builder: Builder) -> Node {
    let node = builder.user_heartbeat().start().unwrap();
    let nodes = format!("n1=127.0.0.1:{},n2=127.0.0.2", uo2cb_test_support::port::reserve());
    nodes.parse::<Cluster>().unwrap().apply(&node, "n1").unwrap();
    node.mkdir("cluster/c/heartbeat/R").unwrap();
    node
}

/// The thread that creates a shadow counts as one of the node's, so a failed assertion in it would end the process.
fn start_shadow_node(env: &TestEnv) -> Node {
    let builder = Node::builder().shadow(&env.mount).control(env.path("socket"));
    thread::spawn(|| start_node_with(builder)).join().unwrap()
}

fn link(node: &Node, name: &str) {
    node.symlink(format!("cluster/c/node/{name}"), format!("cluster/c/heartbeat/R/{name}")).unwrap();
}

fn errno<T: Debug>(result: Result<T, uo2cb::CallError>) -> Errno {
    result.unwrap_err().errno()
}

#[test]
fn paths_resolve_as_on_a_mount() {
    let node = start_node();
    node.symlink("/cluster/c/node/n1", "cluster/c/heartbeat/R/one").unwrap();

    assert_eq!(node.read("/cluster/c/heartbeat/R/one/num").unwrap(), "1\n");
    assert_eq!(node.read("cluster//c/./node/../node/n2/num").unwrap(), "2\n");
    assert_eq!(node.config().readlink("cluster/c/heartbeat/R/one").unwrap(), "../../../../cluster/c/node/n1");
    let names = |path| node.list(path).unwrap().into_iter().map(|entry| entry.name).collect::<Vec<_>>();
    assert_eq!(names("cluster/c/node"), ["n2", "n1"]);
    assert_eq!(names("cluster/c/heartbeat/R"), ["one"]);
    assert_eq!(node.debugfs().read("o2hb/livenodes").unwrap(), "1 \n");
    assert!(!node.sysfs().list("").unwrap().is_empty());

    assert_eq!(errno(node.read("cluster/none")), Errno::ENOENT);
    assert_eq!(errno(node.read("cluster")), Errno::EISDIR);
    assert_eq!(errno(node.mkdir("cluster/c/node/n1/num/x")), Errno::ENOTDIR);
    assert_eq!(errno(node.mkdir("")), Errno::ENOENT);
    assert_eq!(errno(node.write("cluster/heartbeat_available_modes", "x")), Errno::EACCES);
    assert_eq!(errno(node.symlink("none", "cluster/c/heartbeat/R/two")), Errno::ENOENT);
    assert_eq!(errno(node.symlink("cluster/c/node/n1/num", "cluster/c/heartbeat/R/two")), Errno::ENOTDIR);
    assert_eq!(errno(node.symlink("cluster/c/node/n1", "cluster/c/heartbeat/R/two")), Errno::EEXIST);
    assert_eq!(errno(node.rmdir("cluster/c/heartbeat/R")), Errno::ENOTEMPTY);
    assert_eq!(node.waiting(), 0);
}

#[test]
fn a_callback_has_run_before_the_call_returns() {
    let node = start_node();
    let received = Arc::new(Mutex::new(Vec::new()));
    let first = Arc::clone(&received);
    let second = Arc::clone(&received);
    let _late = node.watch(move |event| second.lock().push(format!("late {event}"))).unwrap();
    let _early = node
        .hold("R", -1, move |event| {
            thread::sleep(Duration::from_millis(20));
            first.lock().push(format!("early {event}"));
        })
        .unwrap();

    link(&node, "n2");
    let lines = std::mem::take(&mut *received.lock());
    assert_eq!(lines.len(), 2);
    assert!(lines[0].starts_with("early node n2 (2) up in region R, linked by pid "), "{lines:?}");
    assert!(lines[1].starts_with("late node n2 (2) up in region R"), "{lines:?}");

    node.unlink("cluster/c/heartbeat/R/n2").unwrap();
    assert_eq!(received.lock().len(), 2);
}

#[test]
fn a_subscription_pins_its_region_and_the_local_node() {
    let node = start_node();
    let hold = node.hold("R", 0, |_| {}).unwrap();
    assert_eq!(errno(node.rmdir("cluster/c/heartbeat/R")), Errno::EBUSY);
    assert_eq!(errno(node.rmdir("cluster/c/node/n1")), Errno::EBUSY);
    assert_eq!(node.state().regions[0].holds, 1);

    drop(hold);
    node.rmdir("cluster/c/heartbeat/R").unwrap();
    let none = node.hold("R", 0, |_| {});
    assert!(matches!(none, Err(Error::Refused(why)) if why.errno() == Errno::ENOENT));

    let watch = node.watch(|_| {}).unwrap();
    drop(node);
    assert!(watch.present().is_empty(), "a subscription may outlive its node");
}

#[test]
fn library_and_control_socket_report_the_same() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("socket");
    let node = start_node_with(Node::builder().control(&socket));
    link(&node, "n1");
    errno(node.rmdir("cluster/c/heartbeat/R"));

    let (send, received) = unbounded();
    let watch = node.watch(move |event| send.send(event.clone()).unwrap()).unwrap();
    let mut client = Client::connect(&socket).unwrap();
    client.request(&Request::Watch).unwrap();
    let watching = client.receive_line().unwrap().watching.unwrap();
    assert_eq!(watch.present(), watching.up);

    let linked = thread::scope(|scope| {
        let linked = scope.spawn(|| link(&node, "n2"));
        let event = client.receive_line().unwrap().event.unwrap();
        client.send(&json!({"delivered": event.number})).unwrap();
        linked.join().unwrap();
        event
    });

    assert_eq!(received.recv().unwrap(), linked);
    assert_eq!(serde_json::to_value(node.state()).unwrap(), client.status().unwrap());
    assert_eq!(node.state(), client.state().unwrap());
}

#[test]
fn panicking_callback_is_unsubscribed_and_the_call_completes() {
    let node = start_node();
    let broken = node.watch(|_| panic!("on purpose")).unwrap();
    let (send, received) = unbounded();
    let _other = node.watch(move |event| send.send(event.number).unwrap()).unwrap();

    for _ in 0..2 {
        link(&node, "n1");
        node.unlink("cluster/c/heartbeat/R/n1").unwrap();
    }

    assert_eq!(received.try_iter().collect::<Vec<_>>(), [0, 1, 2, 3]);
    assert_eq!(node.state().consumers, 1);
    assert_eq!(catch_panic(|| drop(broken)).as_deref(), Some("on purpose"), "the panic reaches the program");
}

#[test]
fn callback_may_read_state_and_unsubscribe_itself() {
    let node = Arc::new(start_node());
    let own = Arc::new(Mutex::new(None));
    let theirs = Arc::clone(&own);
    let reader = Arc::downgrade(&node);
    let (send, received): (_, Receiver<usize>) = unbounded();
    let subscription = node
        .watch(move |_| {
            let up = reader.upgrade().map(|node| node.state().regions[0].up.len());
            send.send(up.unwrap_or(99)).unwrap();
            drop(theirs.lock().take());
        })
        .unwrap();
    *own.lock() = Some(subscription);

    link(&node, "n1");
    link(&node, "n2");
    assert_eq!(received.recv_timeout(TIMEOUT), Ok(1));
    assert_eq!(received.try_recv().ok(), None);
    assert_eq!(node.state().consumers, 0);
}

fn catch_panic(body: impl FnOnce()) -> Option<String> {
    catch_unwind(AssertUnwindSafe(body)).err().map(panic_message)
}

fn panic_message(payload: Box<dyn Any + Send>) -> String {
    payload.downcast().map_or_else(|text| (*text.downcast::<&str>().unwrap()).to_owned(), |text| *text)
}

const CALLBACK_FAILURE: &str = "n1 must not be up";

fn assert_down(event: &Event) {
    assert!(event.edge == Edge::Down, "{CALLBACK_FAILURE}");
}

#[test]
fn callback_panic_propagates_to_the_test() {
    let panic_of = |body: fn(Node, Subscription)| {
        let node = start_node();
        let watch = node.watch(assert_down).unwrap();
        catch_panic(|| body(node, watch))
    };

    let message = panic_of(|node, _watch| link(&node, "n1"));
    assert_eq!(message.as_deref(), Some(CALLBACK_FAILURE), "both are dropped on return");

    let message = panic_of(|node, _watch| {
        link(&node, "n1");
        drop(node);
    });
    assert_eq!(message.as_deref(), Some(CALLBACK_FAILURE), "the node is dropped first");

    let message = panic_of(|node, watch| {
        std::mem::forget(watch);
        link(&node, "n1");
    });
    assert_eq!(message.as_deref(), Some(CALLBACK_FAILURE), "the subscription is never dropped");

    assert_eq!(panic_of(|_, _| {}), None, "nothing happens");

    let message = panic_of(|node, _watch| {
        link(&node, "n1");
        panic!("its own reason");
    });
    assert_eq!(message.as_deref(), Some("its own reason"), "the test itself panics");
}

#[test]
fn wait_and_finish_propagate_a_callback_panic() {
    let node = Arc::new(start_node());
    let watch = node.watch(assert_down).unwrap();
    let theirs = Arc::clone(&node);
    let waiting = thread::spawn(move || theirs.wait());

    link(&node, "n1");
    assert_eq!(panic_message(waiting.join().unwrap_err()), CALLBACK_FAILURE);

    // The panic is propagated only once, and the node keeps running.
    assert_eq!(catch_panic(|| drop(watch)), None);
    node.shutdown_handle().stop("enough");
    assert_eq!(node.wait(), "enough");
    assert_eq!(catch_panic(|| drop(node)), None);

    let node = start_node();
    let watch = node.watch(assert_down).unwrap();
    link(&node, "n1");
    assert_eq!(catch_panic(|| node.finish()).as_deref(), Some(CALLBACK_FAILURE));
    assert_eq!(catch_panic(|| drop(watch)), None);
}

#[needs(Fuse)]
#[test]
fn the_mount_shows_a_change_when_the_method_returns() {
    let env = TestEnv::mountable();
    let node = start_node_with(Node::builder().mount(&env.mount));
    let dir = "cluster/c/node/n3";
    let link_count = || fs::metadata(env.at("cluster/c/node")).unwrap().nlink();
    let initial_count = link_count();

    for _ in 0..100 {
        node.mkdir(dir).unwrap();
        assert_eq!(link_count(), initial_count + 1);
        fs::read(env.at(dir).join("num")).unwrap();

        node.rmdir(dir).unwrap();
        assert!(!env.at(dir).exists());
        assert_eq!(link_count(), initial_count);

        link(&node, "n2");
        assert!(env.at(REGION).join("n2").is_dir());

        node.unlink(format!("{REGION}/n2")).unwrap();
        assert!(!env.at(REGION).join("n2").is_symlink());
    }
}

/// The hung call locks the directory, so the kernel cannot drop the symlink's name from its cache.
#[needs(Fuse)]
#[test]
fn a_removed_link_is_gone_although_a_call_hangs_in_its_directory() {
    let env = TestEnv::mountable();
    let node =
        start_node_with(Node::builder().mount(&env.mount).call_fault("symlink:*=hang".parse().unwrap()));
    let path = env.at(REGION).join("n2");
    link(&node, "n2");
    assert!(path.is_symlink());
    let mut ln = env.external("ln");
    let _hung =
        KillOnDrop(ln.arg("-s").arg(env.at("cluster/c/node/n1")).arg(env.at(REGION)).spawn().unwrap());
    until("ln hangs", || node.call_faults()[0].injected == 1);

    node.unlink(format!("{REGION}/n2")).unwrap();

    assert!(!path.is_symlink());
}

/// The test acts as a tracer that passes on a call after the caller's tied links have been removed.
#[test]
fn the_shadow_creates_no_link_for_a_dead_client() {
    let env = TestEnv::new();
    let node = start_shadow_node(&env);
    let path = format!("{REGION}/n2");
    let mut tracer = uo2cb_shadow_socket::Connection::connect(&env.mount).unwrap();
    let mut dead = env.external("true").spawn().unwrap();
    dead.wait().unwrap();
    link(&node, "n2");
    Client::connect(&env.path("socket")).unwrap().send(&json!({"request": "tie", "link": path})).unwrap();
    until("the tied link is removed", || node.list(REGION).unwrap().is_empty());

    for (thread, links) in [(dead.id(), 0), (std::process::id(), 1)] {
        let target =
            uo2cb_shadow_socket::Target::Path(uo2cb_shadow_socket::TreeKind::Config, path.clone().into());
        let call = uo2cb_shadow_socket::Call::Symlink(Ok("cluster/c/node/n2".into()));
        tracer
            .send(&uo2cb_shadow_socket::Request { id: 0, thread, sent: SystemTime::now(), target, call })
            .unwrap();
        until("the node replies", || tracer.receive::<uo2cb_shadow_socket::Reply>().unwrap().is_some());

        assert_eq!(node.list(REGION).unwrap().len(), links);
    }
}

/// The test writes the files itself, because the host decides where a real core dump goes.
#[test]
fn a_core_dump_in_the_shadow_prevents_no_change() {
    let env = TestEnv::new();
    let node = start_shadow_node(&env);
    let nodes = env.at(uo2cb_shadow_socket::TreeKind::Config.name()).join("cluster/c/node");
    until("the shadow has n2", || nodes.join("n2").exists());
    fs::write(nodes.join("core"), "").unwrap();
    fs::write(nodes.join("n2/core"), "").unwrap();

    node.mkdir("cluster/c/node/core").unwrap();
    node.rmdir("cluster/c/node/n2").unwrap();

    until("n2 is gone", || !nodes.join("n2").exists());
    assert!(nodes.join("core/num").exists());
}

#[needs(Fuse)]
#[test]
fn two_mounts_of_one_tree_stay_coherent() {
    require_fuse();
    let temp_dir = tempfile::tempdir().unwrap();
    let [a, b] = ["a", "b"].map(|name| temp_dir.path().join(name));
    for dir in [&a, &b] {
        fs::create_dir(dir).unwrap();
    }
    let node = Node::builder().user_heartbeat().mount(&a).mount(&b).start().unwrap();

    for (one, other) in [(&a, &b), (&b, &a)] {
        let cluster = |dir: &Path| dir.join("cluster/c");
        assert!(!cluster(other).exists());
        fs::create_dir(cluster(one)).unwrap();
        until("the other mount shows the cluster", || cluster(other).is_dir());

        let links = fs::metadata(other.join("cluster/c/node")).unwrap().nlink();
        fs::create_dir(cluster(one).join("node/n1")).unwrap();
        until("the other mount has the new link count", || {
            fs::metadata(other.join("cluster/c/node")).unwrap().nlink() == links + 1
        });

        node.write("cluster/c/idle_timeout_ms", "5000").unwrap();
        assert_eq!(fs::read_to_string(cluster(other).join("idle_timeout_ms")).unwrap(), "5000\n");

        fs::remove_dir(cluster(one).join("node/n1")).unwrap();
        until("the node is gone from the other mount", || !cluster(other).join("node/n1").exists());
        fs::remove_dir(cluster(one)).unwrap();
        until("the cluster is gone from the other mount", || !cluster(other).exists());
    }

    drop(node);
    assert!(!a.join("cluster").exists());
    assert!(!b.join("cluster").exists());
}

/// An error's `Debug` output must be readable, because Rust prints that form when `main` returns the error.
#[test]
fn errors_name_the_failed_call_and_the_reason() {
    fn call(node: &Node, path: &str) -> Result<(), Error> {
        Ok(node.mkdir(path)?)
    }

    let node = Node::builder().start().unwrap();
    let debug_text = |path| format!("{:?}", call(&node, path).unwrap_err());
    assert_eq!(debug_text("cluster/c/x/y"), "mkdir cluster/c/x/y: no such entry (ENOENT)");

    // An error keeps its path on another thread, and after a later error of the same kind.
    let foreign = thread::scope(|scope| scope.spawn(|| node.mkdir("cluster").unwrap_err()).join().unwrap());
    node.mkdir("cluster/heartbeat_mode").unwrap_err();
    assert_eq!(foreign.to_string(), "mkdir cluster: the name already exists (EEXIST)");
    assert_eq!(foreign.path(), Path::new("cluster"));

    #[track_caller]
    fn assert_error<T: Debug>(result: Result<T, impl Debug>, why: &str) {
        assert_eq!(format!("{:?}", result.unwrap_err()), why);
    }
    assert_error(
        node.rmdir("cluster"),
        "rmdir cluster: a default group can only be removed with its parent (EPERM)",
    );
    let misuse = "disk faults can be changed only on a node that was started with changeable_faults(true)";
    assert_error(node.set_faults("hang".parse().unwrap()), misuse);
    let device = node.start_region("cluster/c/heartbeat/R", "/nowhere/disk");
    assert_error(device, "cannot open the device: /nowhere/disk: No such file or directory");
    let socket = Node::builder().control("/nowhere/socket").start();
    assert_error(socket, "cannot create the control socket: /nowhere/socket: No such file or directory");
    let client = Client::connect(Path::new("/nowhere/socket"));
    assert_error(client, "cannot reach the daemon: /nowhere/socket: No such file or directory");
}

#[test]
fn mainline_has_no_user_heartbeat() {
    let node = Node::builder().mainline().start().unwrap();
    assert!(node.list("cluster").unwrap().is_empty(), "mainline has no files for user heartbeat");

    let result = Node::builder().mainline().user_heartbeat().start();
    assert!(matches!(result, Err(Error::Refused(_))), "{result:?}");
}

#[test]
fn the_kernel_version_decides_how_numbers_are_parsed() {
    for (kernel, value) in [("6.13", Err("expected a decimal number (EINVAL)".to_owned())), ("6.14", Ok(2))] {
        let node = Node::builder().kernel_version(kernel.parse().unwrap()).start().unwrap();
        node.mkdir("cluster/c").unwrap();
        let written = node.write("cluster/c/heartbeat/dead_threshold", "+9");
        assert_eq!(written.map_err(|error| error.refusal().to_string()), value, "{kernel}");
    }
}

/// If connect(2) on a control socket is refused, the client assumes that the node was killed and removes the
/// socket. The socket of a starting node must therefore never refuse a connection.
#[test]
fn connecting_to_a_starting_node_does_not_remove_its_socket() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("node.sock");
    let stop = AtomicBool::new(false);
    let connections = AtomicUsize::new(0);

    thread::scope(|scope| {
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                connections.fetch_add(Client::connect(&socket).is_ok().into(), Ordering::Relaxed);
            }
        });

        let start = || Node::builder().control(&socket).start();
        let started = (0..300).try_for_each(|_| start().map(drop));
        // Prove that the other thread does connect: start one more node, and keep it running until a
        // connection has succeeded.
        let last = start();
        let deadline = Instant::now() + Duration::from_secs(60);
        while last.is_ok() && connections.load(Ordering::Relaxed) == 0 && Instant::now() < deadline {
            thread::yield_now();
        }
        stop.store(true, Ordering::Relaxed);

        assert!(started.is_ok(), "{started:?}");
        assert!(last.is_ok(), "{last:?}");
    });

    assert_ne!(connections.into_inner(), 0);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn control_sockets_with_similar_names_do_not_collide() {
    let dir = tempfile::tempdir().unwrap();
    let unrelated_file = dir.path().join("node.new");
    fs::write(&unrelated_file, "not ours").unwrap();

    let sockets = ["node.a", "node.b", "node"].map(|name| dir.path().join(name));
    let nodes = sockets.each_ref().map(|socket| Node::builder().control(socket).start().unwrap());
    for socket in &sockets {
        let client = Client::connect(socket);
        assert!(client.is_ok(), "{socket:?}: {client:?}");
    }

    drop(nodes);
    assert_eq!(fs::read_to_string(unrelated_file).unwrap(), "not ours");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
}

/// Starts a node whose disk region lacks only its device, and creates a file for that region.
fn start_disk_node(clock: &FastClock) -> (Node, tempfile::NamedTempFile) {
    start_disk_node_with(Node::builder().clock(clock))
}

fn start_disk_node_with(builder: Builder) -> (Node, tempfile::NamedTempFile) {
    let node = builder.stop_on_fence(true).start().unwrap();
    let nodes = format!("n2:2=127.0.0.1:{}", uo2cb_test_support::port::reserve());
    nodes.parse::<Cluster>().unwrap().apply(&node, "n2").unwrap();
    node.mkdir(REGION).unwrap();
    for (attribute, value) in [("block_bytes", "512"), ("start_block", "1"), ("blocks", "8")] {
        node.write(format!("{REGION}/{attribute}"), value).unwrap();
    }

    let disk = tempfile::NamedTempFile::new().unwrap();
    disk.as_file().set_len(9 * 512).unwrap();
    (node, disk)
}

#[test]
fn a_dropped_node_releases_a_disk_that_a_fault_blocks() {
    for fault in ["hang", "delay=1000s"] {
        let clock = FastClock::new().unwrap();
        let (node, disk) = start_disk_node_with(Node::builder().clock(&clock).changeable_faults(true));
        node.start_region(REGION, disk.path()).unwrap();
        let region_thread =
            Path::new("/proc/self/task").join(node.read(format!("{REGION}/pid")).unwrap().trim());
        let _watch = node.watch(|_| {}).unwrap();
        node.set_faults(fault.parse().unwrap()).unwrap();
        clock.sleep(Duration::from_secs(4));
        let contents = fs::read(disk.path()).unwrap();

        drop(node);

        until("the region's thread has exited", || !region_thread.exists());
        let disk = disk.into_temp_path();
        until("the disk is closed", || {
            let mut descriptors = fs::read_dir("/proc/self/fd").unwrap().flatten();
            !descriptors
                .any(|fd| fs::read_link(fd.path()).is_ok_and(|file| file.file_name() == disk.file_name()))
        });
        assert!(fs::read(&disk).unwrap() == contents, "{fault}: a blocked write has reached the disk");
    }
}

#[test]
fn every_wait_for_a_starting_region_returns_the_same_result() {
    let (node, disk) = start_disk_node(&FastClock::new().unwrap());
    let not_a_disk = Err(uo2cb::Refusal::NotABlockDevice);

    for (device, result) in [(Path::new("/dev/null"), not_a_disk), (disk.path(), Ok(()))] {
        let starting = node.begin_region(REGION, device).unwrap();
        let wait = |timeout| Some(starting.wait(timeout)?.map_err(|error| error.refusal()));
        thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| assert_eq!(wait(FAST_CLOCK_TIMEOUT), Some(result)));
            }
        });
        assert_eq!(wait(Duration::ZERO), Some(result));
    }
}
