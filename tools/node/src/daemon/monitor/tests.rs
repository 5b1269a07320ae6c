use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Sender, unbounded};
use uo2cb_core::heartbeat::Event;
use uo2cb_core::tree::Object;
use uo2cb_test_support::poll::{TIMEOUT, until};
use uo2cb_test_support::port::reserve;

use super::*;

fn monitor() -> Arc<Monitor> {
    let log = Log::discard();
    let monitor =
        Monitor::new(&Config::default(), Vec::new(), &NodeConfig::default(), Handles::default(), log)
            .unwrap();
    let tree = tree(&monitor);
    tree.write("cluster/heartbeat_mode", "user").unwrap();
    tree.mkdir("cluster/c").unwrap();
    tree.mkdir("cluster/c/heartbeat/R").unwrap();
    monitor
}

fn tree(monitor: &Monitor) -> crate::Tree<'_> {
    crate::Tree::new(monitor, View::Config)
}

fn add_node(monitor: &Monitor, name: &str, address: &str, port: u16, num: u8) {
    let dir = format!("cluster/c/node/{name}");
    tree(monitor).mkdir(&dir).unwrap();
    let values =
        [("ipv4_address", address.into()), ("ipv4_port", port.to_string()), ("num", num.to_string())];
    for (file, value) in values {
        tree(monitor).write(format!("{dir}/{file}"), value).unwrap();
    }
}

fn link(monitor: &Monitor, name: &str) -> Result<(), Refusal> {
    tree(monitor)
        .symlink(format!("cluster/c/node/{name}"), format!("cluster/c/heartbeat/R/{name}"))
        .map_err(|error| error.refusal())
}

#[derive(PartialEq, Debug)]
enum Observed {
    Registered(usize),
    Delivered(u64),
    Closed(CloseReason),
}

struct Probe(Sender<Observed>);

impl Consumer for Probe {
    fn deliver(&self, event: Event) {
        self.0.send(Observed::Delivered(event.number)).unwrap();
    }

    fn close(self: Box<Self>, why: CloseReason) {
        self.0.send(Observed::Closed(why)).unwrap();
    }
}

#[test]
fn shutdown_answers_all_requests_and_closes_consumers() {
    let monitor = monitor();
    (0..3).for_each(|num| add_node(&monitor, &format!("n{num}"), &format!("127.0.0.{}", num + 1), 7777, num));
    link(&monitor, "n0").unwrap();
    let (sender, receiver) = unbounded();
    let next = || receiver.recv_timeout(TIMEOUT).unwrap();
    let probe = Box::new(Probe(sender.clone()));
    let registered: RegistrationCallback =
        Box::new(move |initial| sender.send(Observed::Registered(initial.unwrap().up.len())).unwrap());
    monitor.subscribe(SubscriptionOptions::default(), probe, registered);
    assert_eq!(next(), Observed::Registered(1));
    thread::scope(|scope| {
        let calls = ["n1", "n2"].map(|name| scope.spawn(|| link(&monitor, name)));
        assert_eq!(next(), Observed::Delivered(1));
        until("both calls are pending", || monitor.pending_count() == 2);
        monitor.shut_down();
        assert_eq!(calls.map(|call| call.join().unwrap()), [Ok(()), Ok(())]);
    });
    assert_eq!(next(), Observed::Closed(CloseReason::Stopping));
    assert_eq!(tree(&monitor).mkdir("cluster/d").unwrap_err().refusal(), Refusal::ShuttingDown);
    assert_eq!(monitor.pending_count(), 0);
}

#[test]
fn the_local_node_listens_and_stops() {
    let monitor = monitor();
    let port = reserve();
    add_node(&monitor, "own", "127.0.0.2", port, 9);
    let set = |value: &str| tree(&monitor).write("cluster/c/node/own/local", value);
    let peer = || TcpStream::connect(("127.0.0.2", port));
    for _ in 0..2 {
        set("1").unwrap();
        assert!(peer().is_ok());
        set("0").unwrap();
        assert!(peer().is_err());
    }
    let taken = TcpListener::bind(("127.0.0.2", port)).unwrap();
    assert_eq!(set("1").unwrap_err().errno(), Errno::EADDRINUSE);
    drop(taken);
    // Retry, because a child that another test has just forked may still hold a copy of the closed listening
    // socket.
    until("the port is free", || set("1").is_ok());
    monitor.shut_down();
    assert!(peer().is_err());
}

const CRASH: &str = "UO2CB_TEST_CRASH";

#[test]
#[ignore = "subprocess: run by internal_error_exits_the_process_with_one_message"]
fn crash_in_the_monitor() {
    let how = std::env::var_os(CRASH).expect("the parent test sets this variable");
    let monitor = monitor();
    let reentrant = Arc::clone(&monitor);
    let respond: Respond = match how.to_str() {
        Some("enter") => Box::new(move |_| reentrant.delivered(ConsumerId(0), 0)),
        _ => Box::new(|_| panic!("on purpose")),
    };
    monitor.request(View::Config, Caller::default(), Op::List(ItemId::ROOT), respond);
    std::process::exit(0);
}

#[test]
fn internal_error_exits_the_process_with_one_message() {
    for (how, line) in
        [("panic", "panicked: on purpose, at "), ("enter", "the monitor was entered recursively")]
    {
        let output = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "daemon::monitor::tests::crash_in_the_monitor", "--ignored", "--nocapture"])
            .env(CRASH, how)
            .output()
            .unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(crate::SELF_FENCE_STATUS), "{error}");
        let lines = error.lines().filter(|found| found.starts_with("uo2cb: ") && found.contains(line));
        assert_eq!(lines.count(), 1, "{error}");
    }
}

#[test]
fn timed_read_gives_up_on_a_stuck_monitor() {
    let monitor = monitor();
    let (held, holding) = unbounded::<()>();
    let (release, released) = unbounded::<()>();
    thread::scope(|scope| {
        scope.spawn(|| {
            monitor.read(|_| {
                held.send(()).unwrap();
                released.recv().unwrap();
            });
        });
        holding.recv().unwrap();
        assert_eq!(monitor.read_within(Duration::from_millis(1), Engine::heartbeat_state), None);
        release.send(()).unwrap();
    });
    assert_eq!(
        monitor.read_within(TIMEOUT, Engine::heartbeat_state),
        Some(uo2cb_core::HeartbeatState::Unwatched)
    );
}

#[test]
fn node_identity_is_kept_up_to_date() {
    let monitor = monitor();
    let own = Arc::<NodeIdentity>::default();
    monitor.track_identity(Arc::clone(&own));
    let assert_shown = |parts: &[&str]| {
        let shown = format!("{own:?}");
        assert!(parts.iter().all(|part| shown.contains(part)), "{shown}");
    };

    // The names are printed as bytes, and 99 is the cluster name "c".
    assert_shown(&["cluster: [99], node: [], num: None"]);
    add_node(&monitor, "x", "127.0.0.1", reserve(), 5);
    tree(&monitor).write("cluster/c/node/x/local", "1").unwrap();
    assert_shown(&["cluster: [99], node: [120], num: Some(5)", "up: false, panic: false"]);

    // The monitor must update the `NodeIdentity` before it answers a call, because the caller may trigger a
    // fence as soon as it has the answer.
    let (item, attribute) = monitor.read(|engine| {
        let items = engine.tree(View::Config).items();
        let found = ["cluster", "c", "fence_method"].iter().fold(Object::Dir(ItemId::ROOT), |at, name| {
            let Object::Dir(dir) = at else { panic!("{at:?}") };
            items.child(dir, name.as_bytes()).unwrap()
        });
        let Object::Attribute(item, attribute) = found else { panic!("{found:?}") };
        (item, attribute)
    });

    let (answer, answered) = unbounded();
    let at_reply = Arc::clone(&own);
    let respond = Box::new(move |_| answer.send(format!("{at_reply:?}")).unwrap());
    let op = Op::Store { item, attribute, data: b"panic\n" };
    monitor.request(View::Config, Caller::default(), op, respond);
    let snapshot = answered.recv_timeout(TIMEOUT).unwrap();
    assert!(snapshot.contains("panic: true"), "{snapshot}");

    link(&monitor, "x").unwrap();
    assert_shown(&["up: true, panic: true"]);

    tree(&monitor).unlink("cluster/c/heartbeat/R/x").unwrap();
    tree(&monitor).write("cluster/c/node/x/local", "0").unwrap();
    assert_shown(&["up: false, panic: true", "node: [], num: None"]);
}

#[test]
fn a_deferred_job_runs_once_and_without_the_lock() {
    let monitor = monitor();
    let (sender, was_locked) = unbounded();

    let observed = Arc::clone(&monitor);
    monitor.read(|_| threads::after_unlock(move || sender.send(observed.state.is_locked()).unwrap()));

    assert_eq!(was_locked.try_iter().collect::<Vec<_>>(), [false]);
}
