//! Programs written against the library of release 541cf0a. They must still compile and get the same results.
//!
//! A program that uses control sockets runs in its own process. It selects the runtime directory through the
//! environment, which all threads of a process share.
#![allow(deprecated)]

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use uo2cb::control::{self, Client, Failure, Found};
use uo2cb::core::nodeman::FenceMethod;
use uo2cb::core::ocfs2::{self, heartbeat_area};
use uo2cb::core::{Errno, Refusal, View};
use uo2cb::{
    Builder, CRASH_STATUS, Entry, Error, Faults, FaultsError, LogFormat, LogTarget, Node, Stopper,
    Subscription, Tree, mountpoint, utc,
};

fn cluster(node: &Node) -> Result<(), Error> {
    let port = uo2cb_tests::port::reserve().to_string();
    node.mkdir("cluster/c")?;
    for (name, num) in [("n1", "1"), ("n2", "2")] {
        let dir = format!("cluster/c/node/{name}");
        node.mkdir(&dir)?;
        node.write(format!("{dir}/ipv4_address"), format!("127.0.0.{num}"))?;
        node.write(format!("{dir}/ipv4_port"), &port)?;
        node.write(format!("{dir}/num"), num)?;
    }
    node.write("cluster/c/node/n1/local", "1")?;
    node.mkdir("cluster/c/heartbeat/R")?;
    Ok(())
}

#[test]
fn programs_work() {
    if let Err(why) = mountpoint::may_mount(false) {
        return uo2cb_tests::skip(&format!("compat: {why}"));
    }
    for name in ["a_node_with_all_it_can_have", "running_nodes"] {
        let dir = tempfile::tempdir().unwrap();
        let mut program = Command::new(std::env::current_exe().unwrap());
        program.args(["--ignored", "--exact", &format!("compat::library_541cf0a::{name}")]);
        program.env("UO2CB_RUNTIME_DIR", dir.path().join("run")).current_dir(dir.path());
        let output = program.output().unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && stdout.contains("1 passed"), "{name}: {stdout}");
    }
}

#[test]
#[ignore = "subprocess: run by programs_work"]
fn a_node_with_all_it_can_have() {
    let dir = std::env::current_dir().unwrap();
    for name in ["config", "sys", "debug"] {
        fs::create_dir(dir.join(name)).unwrap();
    }
    assert_eq!((CRASH_STATUS, utc(Duration::ZERO).as_str()), (86, "1970-01-01T00:00:00.000Z"));
    let faults: Faults = "delay=3s@10,eio=write@20..25,lost=30,torn=9@3,hang@4,stale@5".parse().unwrap();
    drop(faults);
    let wrong: Result<Faults, FaultsError> = "nonsense".parse();
    assert!(!wrong.unwrap_err().to_string().is_empty() && !Faults::HELP.is_empty());
    mountpoint::may_mount(false).unwrap();
    let config = mountpoint::canonical(&dir.join("config")).unwrap();
    assert!(!mountpoint::ours(&config) && !mountpoint::recover(&config).unwrap());
    let prepared: mountpoint::Prepared = mountpoint::prepare(&config).unwrap();
    assert!(!prepared.recovered);
    drop(prepared);
    let socket = control::new_socket().unwrap();
    let log = fs::File::create(dir.join("log")).unwrap();
    let builder: Builder = Node::builder()
        .user_heartbeat()
        .mount(&config)
        .mount_view(View::Sysfs, dir.join("sys"))
        .mount_view(View::Debugfs, dir.join("debug"))
        .allow_other(false)
        .strict(false)
        .faults("delay=1ms".parse().unwrap())
        .log(LogTarget::File(log), LogFormat::Json)
        .control(&socket);
    let node: Node = builder.start().unwrap();
    assert!(mountpoint::ours(&config));
    cluster(&node).unwrap();
    let tree: Tree<'_> = node.config();
    let entries: Vec<Entry> = tree.list("cluster/c/node").unwrap();
    let names: BTreeSet<_> =
        entries.iter().map(|entry| (entry.name.as_str(), entry.is_dir, entry.is_link)).collect();
    assert_eq!(names, BTreeSet::from([("n1", true, false), ("n2", true, false)]));
    assert!(tree.stat("cluster/c").unwrap().nlink > 2);
    assert!(!node.sysfs().list("").unwrap().is_empty());
    node.debugfs().read("o2hb/livenodes").unwrap();
    let events = Arc::new(Mutex::new(Vec::new()));
    let sink = Arc::clone(&events);
    let watch: Subscription = node
        .on_event(None, 0, move |event| {
            let region = event.region.as_ref().map(|region| region.name.to_string());
            let line = format!("{} {} {region:?} {}", event.number, event.edge, event.node.name);
            sink.lock().unwrap().push(line);
        })
        .unwrap();
    node.symlink("cluster/c/node/n1", "cluster/c/heartbeat/R/n1").unwrap();
    assert!(tree.readlink("cluster/c/heartbeat/R/n1").unwrap().ends_with("cluster/c/node/n1"));
    let hold = node.on_event(Some("R"), -1, |_| {}).unwrap();
    assert_eq!(hold.up().len(), 1);
    assert_eq!(node.rmdir("cluster/c/heartbeat/R").unwrap_err().errno(), Errno::EBUSY);
    node.unlink("cluster/c/heartbeat/R/n1").unwrap();
    drop(hold);
    assert_eq!(*events.lock().unwrap(), [r#"0 up Some("R") n1"#, r#"1 down Some("R") n1"#]);
    let status = node.status();
    assert_eq!((status.method, status.methods.len(), status.regions.len()), (Some("user"), 2, 1));
    assert_eq!((status.regions[0].holds, status.consumers), (0, 1));
    let shown = status.cluster.unwrap();
    assert_eq!(
        (shown.name.to_string().as_str(), shown.fence_method, shown.fence_method.word()),
        ("c", FenceMethod::Reset, "reset")
    );
    assert_eq!(node.waiting(), 0);
    assert!(node.requests() > 0);
    let found: Vec<Found> = control::running();
    assert_eq!((found.len(), found[0].pid(), found[0].mounts().count()), (1, Some(std::process::id()), 3));
    let chosen: Found = control::choose(Some(Path::new(&config))).unwrap();
    let mut client = Client::connect(&chosen.socket).unwrap();
    assert_eq!(client.status().unwrap()["cluster"]["name"], "c");
    client.send(&serde_json::json!({"request": "hold", "region": "none"})).unwrap();
    assert!(matches!(client.receive(), Err(Failure::Refused(_, Some(errno))) if errno == "ENOENT"));
    let second = client.sender().unwrap();
    drop((second, watch));
    let stopper: Stopper = node.stopper();
    let end = std::thread::spawn(move || client.stop().unwrap());
    assert!(!node.wait().is_empty());
    stopper.stop("again");
    drop(node);
    end.join().unwrap();
    mountpoint::detach(&config).unwrap_err();
}

#[test]
#[ignore = "subprocess: run by programs_work"]
fn running_nodes() {
    let dir = fs::canonicalize(".").unwrap();
    let [a, b] = ["a", "b"].map(|name| dir.join(name));
    fs::create_dir(&a).unwrap();
    fs::create_dir(&b).unwrap();
    let builder = Node::builder().mount(&a).mount(&b).control(control::new_socket().unwrap());
    let node = builder.start().unwrap();
    node.mkdir("cluster/c").unwrap();
    assert!(a.join("cluster/c").exists() && b.join("cluster/c").exists());
    let found = control::running().remove(0);
    assert_eq!(found.status["cluster"]["name"], "c");
    assert_eq!(found.status.get("pid").unwrap(), std::process::id());
    assert!(found.is_at(&b) && !found.is_at(&dir));
    assert_eq!((control::mounted_by(&b), control::mounted_by(&dir)), (Some(std::process::id()), None));
    // `patient` must be callable through a shared reference.
    let client: &Client = &Client::connect(&found.socket).unwrap();
    client.patient().unwrap();
}

#[test]
fn volumes_of_ocfs2() {
    let file = tempfile::tempfile().unwrap();
    file.set_len(1 << 20).unwrap();
    let area = heartbeat_area(|offset, into| file.read_at(into, offset));
    assert!(matches!(area, Err(ocfs2::Fault::NotOcfs2)));
    let area =
        ocfs2::Area { offset: 1 << 20, bytes: 1 << 20, block_size: 4096, cluster_size: 4096, uuid: [0; 16] };
    assert_eq!(area.slots(512), (2048, 255));
}

/// `?` converts a `Refusal` into an `Error` without changing it.
#[test]
fn refusals_become_errors() {
    let node = Node::builder().user_heartbeat().start().unwrap();
    cluster(&node).unwrap();
    assert!(matches!(cluster(&node), Err(Error::Refused(Refusal::NameExists))));
}
