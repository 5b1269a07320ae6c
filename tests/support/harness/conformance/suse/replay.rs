//! Executes the operations of SUSE's recording on a mounted tree, and describes their outcomes in its notation.

use std::env;
use std::net::SocketAddrV4;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use uo2cb::protocol::{PeerPhase, Refused, Request};
use uo2cb_control::{Client, Failure, sockets_in};

use super::Outcome;
use super::listeners::{Callback, Listeners, Members, NodeNumbers, members};
use super::peers::Peers;
use crate::fuse_server::Mount;
use crate::guest::Error;
use crate::op_escaping::escape;
use crate::probe::{Probe, remove_objects};
use crate::starvation_monitor::Monitor;
use crate::{host_programs, poll};

pub(super) struct Replay {
    probe: Probe,
    client: Client,
    listeners: Listeners,
    peers: Peers,
    /// The members after the previous operation.
    members: Members,
    /// The escaped path for which `!` stands.
    sysfs: String,
    mount: Mount,
    _scratch: TempDir,
}

impl Replay {
    pub(super) fn start(monitor: &Monitor) -> Result<Self, Error> {
        let scratch = tempfile::tempdir()?;
        let runtime = scratch.path().join("run");
        let mut daemon = Command::new(host_programs::uo2cb()?);
        daemon.arg("mount").env("UO2CB_RUNTIME_DIR", &runtime).env("UO2CB_CONSUMER_TIMEOUT", "60s");
        let log = format!("--log={}", scratch.path().join("log").display());
        let mount = Mount::start_with(daemon, &["--sysfs"], &["--foreground", &log])?;
        monitor.watch(mount.pid());

        let socket = poll::until_some("the node has a control socket", || sockets_in(&runtime).pop());
        let sysfs = mount.extra_mount("--sysfs").ok_or("sysfs is not mounted")?;
        env::set_current_dir(mount.root())?;
        Ok(Self {
            probe: Probe::new(mount.root(), scratch.path()),
            client: Client::connect(&socket)?,
            listeners: Listeners::new(&socket),
            peers: Peers::default(),
            members: Members::new(),
            sysfs: escape(sysfs.as_os_str().as_bytes()),
            mount,
            _scratch: scratch,
        })
    }

    pub(super) fn run(&mut self, operation: &str) -> Result<Outcome, Error> {
        let result = self.execute(operation)?;
        // An event that arrives after its call has returned counts for a later operation, and so is a difference.
        let callbacks = self.listeners.take_callbacks();
        let after = members(&self.client.state()?);

        let events = callbacks.iter().map(|callback| describe_callback(callback, &self.members, &after));
        let outcome = Outcome { result, events: join(events, " "), members: describe_members(&after) };
        self.members = after;
        Ok(outcome)
    }

    fn execute(&mut self, operation: &str) -> Result<String, Error> {
        let operation = operation.replace(" !", &format!(" {}", self.sysfs));
        let ok = |data: &str| format!("ok {data}");

        let result = match operation.split(' ').collect::<Vec<_>>()[..] {
            ["mode", path] => match self.probe.run_line(&format!("lstat {path}")) {
                line if line.starts_with("ok ") => line.split(' ').take(2).collect::<Vec<_>>().join(" "),
                errno => errno,
            },
            // The recording marks a regular file with another letter.
            ["readdir", _] => self.probe.run_line(&operation).replace(" r:", " f:"),
            ["watch", id] => {
                self.listeners.register(id, &Request::Watch)?;
                "ok".into()
            }
            ["hold", id, region, priority] => {
                let request = Request::Hold { region: region.into(), priority: priority.parse()? };
                match self.listeners.register(id, &request) {
                    Err(Failure::Refused(Refused { errno: Some(errno), .. })) => errno,
                    up => ok(&describe_numbers(&up?)),
                }
            }
            ["release", id] if !self.listeners.contains(id) => "EBADF".into(),
            ["release", id] => {
                self.listeners.release(id)?;
                "ok".into()
            }
            ["up"] => {
                let up = self.listeners.register("up", &Request::Watch)?;
                self.listeners.release("up")?;
                ok(&describe_numbers(&up))
            }
            ["reset"] => {
                self.listeners.release_all()?;
                self.peers = Peers::default();
                env::set_current_dir(self.mount.root())?;
                remove_objects(self.mount.root());
                "ok".into()
            }
            ["listen", peer, host, port] => {
                self.peers.listen(peer, address(host, port)?)?;
                "ok".into()
            }
            ["dial", peer, from, to, port] => {
                let result = self.peers.dial(peer, address(from, "0")?, address(to, port)?)?;
                self.wait_for_connections();
                ok(result)
            }
            ["accept", peer, ms] => {
                let result = self.peers.accept(peer, Duration::from_millis(ms.parse()?))?;
                self.wait_for_connections();
                ok(result)
            }
            ["alive", peer, ms] => ok(self.peers.alive(peer, Duration::from_millis(ms.parse()?))?),
            ["hangup", peer] => {
                self.peers.hang_up(peer);
                self.wait_for_connections();
                "ok".into()
            }
            _ => self.probe.run_line(&operation),
        };
        Ok(result)
    }

    /// Waits until the node has noticed each handshake and each hangup of the peers.
    fn wait_for_connections(&mut self) {
        poll::until("the node has as many connections as its peers", || {
            let peers = self.client.state().expect("the node is running").net.peers;
            let connected = peers.iter().filter(|peer| peer.phase == PeerPhase::Connected);
            connected.count() == self.peers.connection_count()
        });
    }
}

impl Drop for Replay {
    fn drop(&mut self) {
        // Otherwise the next replay would start its daemon in an unmounted tree.
        let _ = env::set_current_dir("/");
    }
}

fn address(host: &str, port: &str) -> Result<SocketAddrV4, Error> {
    Ok(SocketAddrV4::new(host.parse()?, port.parse()?))
}

fn describe_callback(callback: &Callback, before: &Members, after: &Members) -> String {
    let Callback { listener, event, members } = callback;
    let mut text = format!("{listener}:{}:{}:{}", event.edge, escape_name(&event.node.name), event.node.num);
    if members != after {
        text += &format!("@{}", describe_members(members));
    }

    // The recording does not name an event's region, but it must be one whose members have changed.
    if event.region.as_ref().is_none_or(|region| before.get(region) == after.get(region)) {
        text += "@wrong-region";
    }
    text
}

fn describe_members(members: &Members) -> String {
    join(members.iter().map(|(region, up)| format!("{}={}", escape_name(region), describe_numbers(up))), ";")
}

fn describe_numbers(numbers: &NodeNumbers) -> String {
    join(numbers.iter().map(u8::to_string), ",")
}

/// Also escapes the separators of the recording.
fn escape_name(name: &str) -> String {
    let mut text = escape(name.as_bytes());
    for separator in ['|', ';', '=', ':'] {
        text = text.replace(separator, &format!("%{:02X}", u32::from(separator)));
    }
    text
}

fn join(items: impl Iterator<Item = String>, separator: &str) -> String {
    let items: Vec<_> = items.collect();
    if items.is_empty() { "-".into() } else { items.join(separator) }
}
