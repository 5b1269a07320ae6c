//! Programs written against the library of release 5d85687. Their patterns are exhaustive, so adding or
//! removing a variant or field breaks their compilation.

use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::time::Duration;

use uo2cb::control::{self, Client, Failure, Fenced, Found};
use uo2cb::core::heartbeat::{Cause, Edge, Event, NodeName, RegionName};
use uo2cb::core::{ClusterStatus, DiskPhase, NodeStatus, RegionStatus, Status, StoppingStatus, View};
use uo2cb::lan::Verdict;
use uo2cb::mountpoint::{self, Place, Prepared};
use uo2cb::setup::{Cluster, Member, Mistake, Mistakes, Settings};
use uo2cb::{Entry, Error, FenceAction, LogFormat, LogTarget, Node, Refusal, Starting, UpIn};

fn advice(error: &Error) -> &'static str {
    match error {
        Error::Refused(_) | Error::Setup(_, _) | Error::Cluster(_) => "correct the cluster",
        Error::NoMountPoint(_) | Error::NotADirectory(_) | Error::NotEmpty(_) | Error::MountPoint(_, _) => {
            "another directory"
        }
        Error::Mounted(_, _, _) | Error::Hangs(_) | Error::Link(_, _, _) | Error::Replaced(_) => {
            "look at the directory"
        }
        Error::SameView(_) | Error::SameMountPoint(_) | Error::AllowOther | Error::FenceRoot => {
            "correct the program"
        }
        Error::NoFuse | Error::FuseDenied(_) | Error::NoFusermount | Error::NoMountRight => {
            "do without mounts"
        }
        Error::Stale(_, _) | Error::Mount(_, _) | Error::Control(_) | Error::Device(_) | Error::System(_) => {
            "ask the system"
        }
        Error::FenceMachine(_) | Error::FenceProgram(_, _) | Error::Watchdog(_, _) => "another fence",
    }
}

fn meaning(failure: &Failure) -> &'static str {
    match failure {
        Failure::Choice(_) => "no such node",
        Failure::Refused(_, _) => "refused",
        Failure::Silent { pid: _, waited: _ } => "hangs",
        Failure::Connection(_) | Failure::Closed => "gone",
    }
}

/// Destructures every type that has public fields.
fn fields(up: UpIn, entry: Entry, fenced: Fenced, cluster: Cluster, mistake: Mistake) -> usize {
    let UpIn { region, node, since } = up;
    let Entry { name, is_dir, is_link } = entry;
    let Fenced { place, time, pid, why } = fenced;
    let Cluster { name: title, members, settings, regions } = cluster;
    let Settings { idle_timeout_ms, keepalive_delay_ms, reconnect_delay_ms, dead_threshold, global } =
        settings;
    let Mistake { line, what } = mistake;
    let _ = (region, node.name, node.num, since, is_dir, is_link, pid, line, global);
    let _ = (idle_timeout_ms, keepalive_delay_ms, reconnect_delay_ms, dead_threshold);
    let addresses = members.into_iter().map(|Member { name, num, address }| (name, num, address));
    let _: Vec<(String, u8, SocketAddrV4)> = addresses.collect();
    [name, place, time, why, title, what].iter().map(String::len).sum::<usize>() + regions.len()
}

fn choices(format: LogFormat, target: &LogTarget, fence: &FenceAction, verdict: &Verdict) -> [u8; 4] {
    [
        match format {
            LogFormat::Text => 0,
            LogFormat::Json => 1,
        },
        match target {
            LogTarget::Discard => 0,
            LogTarget::Stderr => 1,
            LogTarget::Stdout => 2,
            LogTarget::File(_) => 3,
        },
        match fence {
            FenceAction::Exit => 0,
            FenceAction::Exec(_) => 1,
            FenceAction::Watchdog(_) => 2,
            FenceAction::Machine => 3,
        },
        match verdict {
            Verdict::Deliver => 0,
            Verdict::Drop => 1,
            Verdict::Answer(_) => 2,
        },
    ]
}

fn state(status: Status, event: Event, phase: DiskPhase, view: View) -> usize {
    let Status { method, methods, cluster, regions, stopping, consumers, listens, peers, quorum } = status;
    let Event { number, edge, node: NodeName { num, name }, region, cause, at } = event;
    if let Some(one) = cluster {
        let ClusterStatus { name, fence_method, idle_timeout, keepalive_delay, reconnect_delay, nodes, up } =
            one;
        let _ = (name, fence_method, idle_timeout, keepalive_delay, reconnect_delay, up);
        for NodeStatus { name, num, address, port, local } in nodes {
            let _ = (name, num, address, port, local);
        }
    }
    for one in regions {
        let RegionStatus { id, name, method, holds, pins, phase, disk, up, unconfigured } = one;
        let _ = (id, name, method, holds, pins, phase, disk, up, unconfigured);
    }
    for StoppingStatus { region, device } in stopping {
        let _ = (region, device);
    }
    let _ = (method, methods, listens, peers, quorum, number, num, name, at);
    let _ = region.map(|RegionName { id, name }| (id, name));
    let edge = match edge {
        Edge::Up => 0,
        Edge::Down => 1,
    };
    let cause = match cause {
        Cause::Linked(_) | Cause::Unlinked(_) => 0,
        Cause::Beats | Cause::Silent | Cause::Restarted | Cause::Stopped => 1,
    };
    let phase = match phase {
        DiskPhase::NoDevice { numbered: _ } | DiskPhase::Opening | DiskPhase::Reading => 0,
        DiskPhase::Starting | DiskPhase::Steady | DiskPhase::Stopping => 1,
    };
    let view = match view {
        View::Config => 0,
        View::Sysfs | View::Debugfs => 1,
    };
    consumers + edge + cause + phase + view
}

#[test]
fn function_signatures_are_unchanged() {
    let _: fn(&Path) -> Result<PathBuf, Error> = mountpoint::canonical;
    let _: fn(&Path) -> Result<String, Error> = mountpoint::identity;
    let _: fn(&Path) -> Result<Prepared, Error> = mountpoint::prepare;
    let _: fn(&Path) -> Result<bool, Error> = mountpoint::recover;
    let _: fn(&Path) -> std::io::Result<()> = mountpoint::detach;
    let _: fn(&Path) -> Result<Option<mountpoint::Tree>, Error> = mountpoint::Tree::at;
    let _: fn(&mountpoint::Tree) -> Option<PathBuf> = mountpoint::Tree::point;
    let _: fn(&mountpoint::Tree, &Path) -> bool = mountpoint::Tree::is_dead;
    let _: fn() -> Vec<PathBuf> = mountpoint::Tree::all_dead;
    let _: fn(&Place) -> String = Place::identity;
    let _: fn(bool) -> Result<(), Error> = mountpoint::may_mount;
    let _: fn() -> bool = mountpoint::has_mount_right;
    let _: fn(PathBuf) -> Option<Found> = Found::at;
    let _: fn(&Found) -> String = Found::name;
    let _: fn(Found) -> Client = Found::client;
    let _: fn(&Path) -> Vec<PathBuf> = control::sockets_in;
    let _: fn() -> Vec<PathBuf> = control::sockets;
    let _: fn() -> Vec<serde_json::Value> = control::statuses;
    let _: fn(&Path) -> String = control::shown;
    let _: fn(&Path) -> std::io::Result<std::os::unix::net::UnixListener> = control::listen;
    let _: fn(&std::os::unix::net::UnixStream) -> Option<u32> = control::peer_pid;
    let _: fn(&Client) -> Option<Fenced> = Client::fenced;
    let _: fn(&mut Client) -> Result<serde_json::Value, Failure> = Client::node;
    let _: fn(&mut Client, Duration) -> Result<Option<serde_json::Value>, Failure> = Client::receive_within;
    let _: fn(&Path) -> Vec<Fenced> = Fenced::all;
    let _: fn(&Starting, Duration) -> Option<Result<(), Refusal>> = Starting::wait;
    let _: fn(&str, Option<&str>) -> Result<Cluster, Mistakes> = Cluster::from_conf;
    let _: fn(&Cluster) -> String = Cluster::to_conf;
    let _: fn(&Cluster, &Node, &str) -> Result<(), Error> = Cluster::apply;
    let _: fn(&str) -> Result<Duration, uo2cb::FaultsError> = uo2cb::duration;
    let _: fn() = uo2cb::dedicate_process;
    assert_eq!((control::LAB, control::PROTOCOL), ("run", 1));
    let _ = (fields, state);
}

#[test]
fn a_cluster_is_set_up() {
    let port = uo2cb_tests::port::reserve();
    let node =
        Node::builder().heartbeat_mode("user").patience(Duration::from_secs(9)).fence(FenceAction::Exit);
    let node = node.changeable_faults(false).seen(Vec::new()).start().unwrap();
    let cluster = Cluster {
        name: "c".into(),
        members: vec![Member {
            name: "n1".into(),
            num: 1,
            address: format!("127.0.0.1:{port}").parse().unwrap(),
        }],
        settings: Settings::default(),
        regions: vec!["R".into()],
    };
    cluster.apply(&node, "n1").unwrap();
    assert_eq!(node.read("cluster/c/node/n1/local").unwrap(), "1\n");
    let again = cluster.apply(&node, "n1").unwrap_err();
    assert_eq!(advice(&again), "correct the cluster");
    let none = control::choose(Some(Path::new("/"))).unwrap_err();
    assert_eq!(meaning(&none), "no such node");
    let chosen = choices(LogFormat::Json, &LogTarget::Stdout, &FenceAction::Machine, &Verdict::Drop);
    assert_eq!(chosen, [1, 2, 3, 1]);
}
