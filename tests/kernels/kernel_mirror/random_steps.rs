//! Guests with two volumes take random legal steps, while their writers append to shared files.
//!
//! Every acknowledged record must survive, fsck.ocfs2 must find no error, and no kernel may evict a live node.
//!
//! `UO2CB_SCENARIOS` can set `seed=N`, `steps=N` and `guests=N`. Six steps include each [`Step`].
//! With `n2=PATH`, that node runs another build.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use uo2cb_test_support::rng::Rng;
use uo2cb_tests::guest::{self, Error, Program};
use uo2cb_tests::log_lines::Line;
use uo2cb_tests::parallel;

use crate::harness::nodes::cluster::Cluster;
use crate::harness::ocfs2_volume;
use crate::harness::scenario::Target;

const FUNCTIONS: &str = include_str!("random_steps.sh");
const VOLUMES: [char; 2] = ['A', 'B'];
/// A mount can wait for 90 s before it fails and is repeated.
const WRITE_TIMEOUT: Duration = Duration::from_secs(300);

fn setting(name: &str) -> Option<String> {
    parallel::selectors().iter().find_map(|one| Some(one.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
}

fn number(name: &str, default: u64) -> Result<u64, Error> {
    Ok(setting(name).map_or(Ok(default), |value| value.parse())?)
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Crash,
    CrashAfterMount,
    PowerFailure,
    StallDisk,
    KillDaemon,
    JoinOrLeave,
}

/// One part of a node's return after a crash.
#[derive(Clone, Copy)]
enum Action {
    /// A survivor removes its link in a volume, and immediately creates the new one if the flag is set.
    Unlink(u8, char, bool),
    Link(u8, char),
    /// The rebooted node links itself, and tries to mount.
    Return(char),
    KillDaemon(u8),
}

struct Run {
    cluster: Cluster,
    disks: [PathBuf; 2],
    uuids: [String; 2],
    programs: Vec<Program>,
    rng: Rng,
    began: Instant,
    guests: BTreeMap<u8, Box<dyn Target>>,
    /// The name of the writer of each node in each volume that it has joined.
    members: BTreeMap<(u8, char), String>,
    /// The volumes on which each node has left a marker in a crash.
    old_markers: BTreeSet<(u8, char)>,
    names: u32,
    /// The paths of all files with records, as the guests see them.
    files: Vec<String>,
    /// The consoles of the guests that have been killed.
    old_logs: Vec<Vec<Line>>,
    crashes: Vec<(u8, Instant)>,
}

impl Run {
    fn on(&mut self, node: u8, command: &str) -> Result<String, Error> {
        println!("{:6.1} s  n{node}: {command}", self.began.elapsed().as_secs_f64());
        self.guests.get_mut(&node).ok_or("the guest is off")?.run(command)
    }

    fn new_name(&mut self, node: u8, volume: char) -> String {
        self.names += 1;
        format!("{volume}.n{node}.{}", self.names)
    }

    fn peers(&self, node: u8, volume: char) -> Vec<u8> {
        self.members.keys().filter(|key| key.0 != node && key.1 == volume).map(|key| key.0).collect()
    }

    fn boot(&mut self, node: u8) -> Result<(), Error> {
        let name = format!("n{node}");
        let uo2cb =
            Program::read(&setting(&name).map_or(self.cluster.uo2cb.clone(), PathBuf::from), "uo2cb")?;
        let mut guest = super::boot(&self.cluster, &name, &self.disks, &uo2cb, &self.programs)?;

        let [a, b] = &self.uuids;
        let nodes: Vec<_> = self.cluster.nodes.iter().map(|node| format!("n{node}=10.9.0.{node}")).collect();
        let options =
            format!("--kernel --fence reboot --mode user --nodes {} --local {name}", nodes.join(","));
        guest.run(&format!("{FUNCTIONS}A={a} B={b} options='{options} --region {a} --region {b}'"))?;
        self.guests.insert(node, guest);
        self.on(node, "map_disks; daemon $options; await_file $(region B)").map(drop)
    }

    fn kill_daemon(&mut self, node: u8) -> Result<(), Error> {
        self.on(node, "kill_daemon; daemon $options").map(drop)
    }

    /// Returns when the node has linked itself. The mount follows in the background.
    fn start_using(&mut self, node: u8, volume: char) -> Result<(), Error> {
        for peer in self.peers(node, volume) {
            self.on(node, &format!("up {volume} n{peer}"))?;
        }
        let writer = self.new_name(node, volume);
        let device = format!("/dev/mapper/{volume}");
        self.on(node, &format!("start_using {volume} {device} {writer}; await_file /run/{volume}.linked"))?;
        self.old_markers.remove(&(node, volume));
        self.members.insert((node, volume), writer);
        Ok(())
    }

    /// Waits until `writer` has acknowledged a record after the time `since`.
    fn await_record(&self, node: u8, writer: &str, since: Instant) -> Result<(), Error> {
        let record = format!("durable {writer}-");
        let deadline = Instant::now() + WRITE_TIMEOUT;
        while !self.guests[&node].log().iter().any(|line| line.at > since && line.text.contains(&record)) {
            if Instant::now() > deadline {
                return Err(format!("the writer {writer} is blocked").into());
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    }

    fn join(&mut self, node: u8, volume: char) -> Result<(), Error> {
        for peer in self.peers(node, volume) {
            self.on(peer, &format!("up {volume} n{node}"))?;
        }
        self.start_using(node, volume)?;
        self.await_record(node, &self.members[&(node, volume)], self.began)
    }

    fn leave(&mut self, node: u8, volume: char) -> Result<(), Error> {
        self.on(node, &format!("unmount {volume}"))?;
        self.unlink(node, volume)
    }

    fn unlink(&mut self, node: u8, volume: char) -> Result<(), Error> {
        self.on(node, &format!("down {volume} n{node}"))?;
        self.members.remove(&(node, volume));
        for peer in self.peers(node, volume) {
            self.on(peer, &format!("down {volume} n{node}"))?;
            self.on(node, &format!("down {volume} n{peer}"))?;
        }
        Ok(())
    }

    /// Creates a file whose lock only `node` knows, and whose last records are only in that node's journal. A
    /// survivor that gets this lock too early overwrites them.
    fn create_unshared_file(&mut self, node: u8, volume: char) -> Result<String, Error> {
        let writer = self.new_name(node, volume);
        let dir = format!("/{volume}/{writer}");
        self.on(node, &format!("mkdir {dir} && touch {dir}/file && sync"))?;
        for peer in self.peers(node, volume) {
            self.on(peer, &format!("[ ! -e {dir}/other ]"))?;
        }
        self.on(node, &format!("writer append {dir}/file {writer} 2 >/dev/kmsg"))?;
        Ok(format!("{dir}/file"))
    }

    fn plan_return(&mut self, node: u8, volumes: &[char]) -> Vec<Action> {
        let mut actions = Vec::new();
        for &volume in volumes {
            actions.push(Action::Return(volume));
            for peer in self.peers(node, volume) {
                actions.push(Action::Unlink(peer, volume, self.rng.chance(75)));
                if self.rng.chance(25) {
                    actions.push(Action::KillDaemon(peer));
                }
            }
        }
        actions.sort_by_cached_key(|_| self.rng.number());

        for action in actions.clone() {
            if let Action::Unlink(peer, volume, false) = action {
                actions.push(Action::Link(peer, volume));
            }
        }
        actions
    }

    fn crash_and_return(&mut self, node: u8) -> Result<(), Error> {
        let (volumes, others): (Vec<_>, Vec<_>) =
            VOLUMES.into_iter().partition(|volume| self.members.contains_key(&(node, *volume)));
        let mut files = BTreeMap::new();
        for &volume in &volumes {
            files.insert(volume, self.create_unshared_file(node, volume)?);
        }
        self.files.extend(files.values().cloned());

        self.crash(node)?;
        self.boot(node)?;

        // The recovery then has to wait until the node has left this volume again. With an old marker on the volume,
        // the join would wait for the recovery instead.
        let detour = others.into_iter().find(|volume| !self.old_markers.contains(&(node, *volume)));
        if let Some(volume) = detour {
            self.join(node, volume)?;
        }

        let mut appends = Vec::new();
        for action in self.plan_return(node, &volumes) {
            match action {
                Action::Unlink(peer, volume, relinks) => {
                    self.on(peer, &format!("down {volume} n{node}"))?;
                    if relinks {
                        self.on(peer, &format!("up {volume} n{node}"))?;
                    }
                }
                Action::Link(peer, volume) => _ = self.on(peer, &format!("up {volume} n{node}"))?,
                Action::KillDaemon(peer) => self.kill_daemon(peer)?,
                Action::Return(volume) => {
                    self.start_using(node, volume)?;
                    for peer in self.peers(node, volume) {
                        let writer = self.new_name(peer, volume);
                        self.on(
                            peer,
                            &format!("(writer append {} {writer} 1 >/dev/kmsg 2>&1 &)", files[&volume]),
                        )?;
                        appends.push((peer, writer));
                    }
                }
            }
        }

        if let Some(volume) = detour {
            self.leave(node, volume)?;
        }
        appends.iter().try_for_each(|(peer, writer)| self.await_record(*peer, writer, self.began))
    }

    fn power_off(&mut self, node: u8) -> Result<(), Error> {
        let mut guest = self.guests.remove(&node).ok_or("the guest is off")?;
        guest.kill()?;
        self.old_logs.push(guest.log());
        Ok(())
    }

    fn crash(&mut self, node: u8) -> Result<(), Error> {
        println!("n{node} crashes");
        self.crashes.push((node, Instant::now()));
        self.old_markers.extend(self.members.keys().filter(|key| key.0 == node));
        self.members.retain(|key, _| key.0 != node);
        self.power_off(node)
    }

    fn set_member(&mut self, node: u8, volume: char, is_member: bool) -> Result<(), Error> {
        match (self.members.contains_key(&(node, volume)), is_member) {
            (false, true) => self.join(node, volume),
            (true, false) => self.leave(node, volume),
            _ => Ok(()),
        }
    }

    /// Afterwards, the nodes take the volumes in turn, so each finds the old marker of a host that runs again.
    fn fail_power(&mut self) -> Result<(), Error> {
        for node in self.cluster.nodes.clone() {
            self.crash(node)?;
        }
        for (node, volume) in self.cluster.nodes.clone().into_iter().zip(VOLUMES.into_iter().cycle()) {
            self.boot(node)?;
            self.join(node, volume)?;
        }
        Ok(())
    }

    /// While a volume's disk stalls on `node`, `peer` leaves that volume, joins it again, and leaves the other one.
    fn stall_disk(&mut self, node: u8, peer: u8, [volume, other]: [char; 2]) -> Result<(), Error> {
        self.set_member(node, volume, true)?;
        self.set_member(peer, volume, true)?;
        // An unmount needs locks, which `node` cannot give up without its disk.
        self.on(peer, &format!("unmount {volume}"))?;

        self.on(node, &format!("dm suspend --nolockfs {volume}"))?;
        self.unlink(peer, volume)?;
        for member in self.peers(peer, volume) {
            self.on(member, &format!("up {volume} n{peer}"))?;
        }
        self.start_using(peer, volume)?;
        self.set_member(peer, other, false)?;

        self.on(node, &format!("dm resume {volume}")).map(drop)
    }

    fn step(&mut self, step: Step) -> Result<(), Error> {
        println!("== {step:?}");
        let node = 1 + self.rng.below(self.guests.len() as u64) as u8;
        let peer = 1 + node % self.guests.len() as u8;
        let mut volumes = VOLUMES;
        volumes.rotate_left(self.rng.below(2) as usize);
        let volume = volumes[0];

        match step {
            Step::Crash => self.crash_and_return(node)?,
            Step::CrashAfterMount => {
                self.set_member(node, volume, true)?;
                self.set_member(peer, volume, false)?;
                self.join(peer, volume)?;
                self.crash_and_return(node)?;
            }
            Step::PowerFailure => self.fail_power()?,
            Step::StallDisk => self.stall_disk(node, peer, volumes)?,
            Step::KillDaemon => self.kill_daemon(node)?,
            Step::JoinOrLeave => {
                self.set_member(node, volume, !self.members.contains_key(&(node, volume)))?
            }
        }

        let now = Instant::now();
        self.members.iter().try_for_each(|((node, _), writer)| self.await_record(*node, writer, now))
    }

    fn run(&mut self) -> Result<(), Error> {
        for node in self.cluster.nodes.clone() {
            self.boot(node)?;
            for volume in VOLUMES {
                self.join(node, volume)?;
            }
        }

        let mut steps = [
            Step::Crash,
            Step::CrashAfterMount,
            Step::PowerFailure,
            Step::StallDisk,
            Step::KillDaemon,
            Step::JoinOrLeave,
        ];
        // Even a run of two steps takes one of the three complex steps.
        steps[1..4].sort_by_cached_key(|_| self.rng.number());
        steps[2..].sort_by_cached_key(|_| self.rng.number());
        for step in steps.into_iter().cycle().take(number("steps", 2)? as usize) {
            self.step(step)?;
        }

        for (node, volume) in self.members.clone().into_keys() {
            self.leave(node, volume)?;
        }
        for node in self.cluster.nodes.clone() {
            self.power_off(node)?;
        }
        self.check_evictions()?;
        VOLUMES.into_iter().zip(&self.disks).try_for_each(|(volume, disk)| self.check_volume(volume, disk))
    }

    /// A kernel may evict a node only if that node has crashed since both were last seen to join the domain.
    fn check_evictions(&self) -> Result<(), Error> {
        let mut evictions = 0;
        for log in &self.old_logs {
            for (index, line) in log.iter().enumerate() {
                let Some((_, rest)) = line.text.split_once("has evicted node ") else { continue };
                let (node, domain) =
                    rest.trim().split_once(" from domain ").ok_or("unknown eviction message")?;
                let joins =
                    [format!("Node {node} joins domain {domain}"), format!("Joining domain {domain}")];
                let join =
                    log[..index].iter().rfind(|line| joins.iter().any(|join| line.text.contains(join)));
                let period = join.ok_or("an eviction without a join")?.at..line.at;

                if !self
                    .crashes
                    .iter()
                    .any(|(crashed, at)| crashed.to_string() == node && period.contains(at))
                {
                    return Err(format!("a live node was evicted: {}", line.text).into());
                }
                evictions += 1;
            }
        }

        println!("{} crashes, {evictions} evictions", self.crashes.len());
        if evictions == 0 { Err("the kernels have logged no eviction".into()) } else { Ok(()) }
    }

    fn check_volume(&self, volume: char, disk: &Path) -> Result<(), Error> {
        let mut contents = Vec::new();
        for path in self.files.iter().filter_map(|path| path.strip_prefix(&format!("/{volume}"))) {
            // debugfs.ocfs2 splits the path of a disk at spaces.
            let mut debugfs = Command::new("debugfs.ocfs2");
            debugfs.args(["-R", &format!("cat {path}"), "/dev/stdin"]).stdin(File::open(disk)?);
            let output = debugfs.output()?;
            print!("{}", String::from_utf8_lossy(&output.stderr));
            contents.extend(output.stdout);
        }
        let contents = String::from_utf8_lossy(&contents);
        let stored: BTreeSet<_> = contents.lines().collect();

        let records = self.old_logs.iter().flatten().filter_map(|line| line.text.split_once("durable "));
        // A crash can cut the last line of a console short.
        let is_whole =
            |record: &&str| record.split_once('-').is_some_and(|(_, number)| number.parse::<u64>().is_ok());
        let records = records.map(|(_, record)| record.trim()).filter(is_whole);
        let acknowledged: BTreeSet<_> = records.filter(|record| record.starts_with(volume)).collect();
        let lost: Vec<_> = acknowledged.difference(&stored).collect();
        if !lost.is_empty() {
            return Err(format!("volume {volume} has lost these records: {lost:?}").into());
        }

        let fsck = Command::new("fsck.ocfs2").arg("-fn").arg(disk).output()?;
        let report = String::from_utf8_lossy(&fsck.stdout);
        if !fsck.status.success() || report.lines().any(|line| line.starts_with('[')) {
            return Err(format!("volume {volume} is damaged: {report}").into());
        }
        println!("volume {volume} is clean and has all {} acknowledged records", acknowledged.len());
        Ok(())
    }
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn two_volumes_lose_no_data() {
    let precondition = ocfs2_volume::can_make().and_then(|()| guest::can_boot());
    parallel::run_group("two_volumes", precondition, |uo2cb| {
        let nodes = 1..=number("guests", 2)? as u8;
        let cluster = Cluster::with_image(uo2cb, nodes, |image| ocfs2_volume::make(image, &[]))?;
        let disks = [cluster.image(), cluster.dir().join("second")];
        let mut run = Run {
            uuids: [cluster.region.name.clone(), ocfs2_volume::make(&disks[1], &[])?.name],
            cluster,
            disks,
            programs: super::guest_programs()?,
            rng: Rng::new(number("seed", 1)?),
            began: Instant::now(),
            guests: BTreeMap::new(),
            members: BTreeMap::new(),
            old_markers: BTreeSet::new(),
            names: 0,
            files: VOLUMES.map(|volume| format!("/{volume}/shared")).into(),
            old_logs: Vec::new(),
            crashes: Vec::new(),
        };

        let result = run.run();
        for (node, guest) in &mut run.guests {
            println!("== n{node}\n{}", guest.diagnostics());
            for line in guest.log().iter().filter(|line| !line.text.contains("durable ")) {
                println!("{}", line.text);
            }
        }
        result.map(|()| true)
    });
}
