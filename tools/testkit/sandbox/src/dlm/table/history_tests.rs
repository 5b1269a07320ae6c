//! Drives the table with seeded histories, and checks the manual's rules.
//!
//! Nodes join and leave the domain, and open and close locks, at any time. They crash, reboot, pause and are cut off.
//! Their views change one event at a time, as under a correct stack or the disk heartbeat, or never. Some histories also
//! evict a running node. `UO2CB_DLM_RUNS` sets the number of histories.

use std::collections::BTreeMap;

use uo2cb_sys::random::Random;

use super::*;

const LOCKS: [&str; 2] = ["a", "b"];

#[derive(Clone, Copy, PartialEq, Debug)]
enum Heartbeat {
    User,
    Disk,
    /// The user heartbeat without any symlink.
    Unused,
}

#[derive(Clone, Copy, PartialEq, Debug)]
struct File {
    node: u8,
    number: u64,
    lock: &'static str,
    mode: Mode,
}

impl File {
    fn conflicts_with(&self, other: &Self) -> bool {
        self.node != other.node && self.lock == other.lock && self.mode.max(other.mode) == Mode::Exclusive
    }
}

#[derive(Default)]
struct Node {
    is_running: bool,
    is_in_domain: bool,
    /// Identifies the node's present membership in the region, from the start of its join.
    membership: Option<u64>,
    /// The membership for which each node is up here.
    view: BTreeMap<u8, u64>,
    was_evicted: bool,
}

struct World {
    table: Table,
    random: Random,
    heartbeat: Heartbeat,
    domain: &'static str,
    nodes: BTreeMap<u8, Node>,
    outages: Outages,
    last_number: u64,
    waiting: Vec<File>,
    open: Vec<File>,
    /// The files of lost nodes, which nobody has declared down.
    lost: Vec<File>,
    /// The last number before each lost file's crash, by the number of the file.
    lost_at: BTreeMap<u64, u64>,
    /// A number from each node's last boot.
    booted_at: BTreeMap<u8, u64>,
    history: Vec<String>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let mut world = Self {
            table: Table::default(),
            heartbeat: *random.pick(&[Heartbeat::User, Heartbeat::User, Heartbeat::Disk, Heartbeat::Unused]),
            domain: ["R", "app"][random.below(2) as usize],
            nodes: (1..=2 + random.below(3) as u8).map(|node| (node, Node::default())).collect(),
            random,
            outages: Outages::default(),
            last_number: 0,
            waiting: Vec::new(),
            open: Vec::new(),
            lost: Vec::new(),
            lost_at: BTreeMap::new(),
            booted_at: BTreeMap::new(),
            history: Vec::new(),
        };
        world.numbers().into_iter().for_each(|node| world.boot(node));
        world
    }

    fn numbers(&self) -> Vec<u8> {
        self.nodes.keys().copied().collect()
    }

    fn node(&mut self, node: u8) -> &mut Node {
        self.nodes.get_mut(&node).unwrap()
    }

    fn is_active(&self, node: u8) -> bool {
        self.nodes[&node].is_running && !self.outages.paused.contains(&node)
    }

    fn has_joined(&self, node: u8) -> bool {
        self.nodes[&node].view.contains_key(&node)
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn boot(&mut self, node: u8) {
        self.history.push(format!("boot {node}"));
        self.node(node).is_running = true;
        let now = self.next_number();
        self.booted_at.insert(node, now);
        self.table.boot(node);
    }

    fn crash(&mut self, node: u8) {
        self.history.push(format!("crash {node}"));
        let was_evicted = std::mem::take(self.node(node)).was_evicted;
        self.lost.extend(self.open.iter().filter(|file| file.node == node && !was_evicted));
        self.lost.iter().for_each(|file| _ = self.lost_at.entry(file.number).or_insert(self.last_number));
        self.open.retain(|file| file.node != node);
        self.waiting.retain(|file| file.node != node);
        self.table.lose(node);
        self.outages.paused.remove(&node);
        self.report_outages();
    }

    fn report_outages(&mut self) {
        self.history.push(format!("{:?}", self.outages));
        self.table.set_outages(self.outages.clone());
    }

    fn link(&self, node: u8) -> Link {
        ((self.heartbeat == Heartbeat::User).then(|| "R".into()), node)
    }

    fn observe(&mut self, observer: u8, change: Change) {
        self.history.push(format!("{observer}: {change:?}"));
        self.table.observe(observer, change);
    }

    fn see_up(&mut self, observer: u8, node: u8, membership: u64) {
        self.node(observer).view.insert(node, membership);
        self.observe(observer, Change::Up(self.link(node)));
    }

    fn see_down(&mut self, observer: u8, node: u8) {
        self.node(observer).view.remove(&node);
        self.lost.retain(|file| file.node != node);
        self.observe(observer, Change::Down(self.link(node)));
    }

    /// Whether `node` is up on `observer` for its present membership, or is not up and has none.
    fn is_current(&self, observer: u8, node: u8) -> bool {
        self.nodes[&observer].view.get(&node).copied() == self.nodes[&node].membership
    }

    /// Lets `observer` take one step toward the right view of `node`. Returns whether there was one.
    fn update_view(&mut self, observer: u8, node: u8) -> bool {
        let is_disk = self.heartbeat == Heartbeat::Disk;
        let is_up = self.nodes[&observer].view.contains_key(&node);
        let is_in_region = self.nodes[&observer].membership.is_some();
        if !self.is_active(observer)
            || is_in_region && self.is_current(observer, node)
            || !is_in_region && !is_up
        {
            return false;
        }

        if is_up {
            // The disk heartbeat then leaves the node down, as it does any hung one.
            if is_disk && self.has_joined(node) && !self.is_active(node) {
                self.node(node).was_evicted = true;
            }
            // The slot shows a new generation.
            if is_disk && self.nodes[&node].membership.is_some() {
                self.observe(observer, Change::StaleUp(self.link(node)));
            }
            self.see_down(observer, node);
            return true;
        }

        // With a stack, a node links itself last.
        let mut members =
            self.nodes.iter().filter(|(other, state)| **other != node && state.membership.is_some());
        let is_known = members.all(|(other, _)| self.is_current(*other, node));
        let knows_all = self.nodes.keys().all(|other| *other == node || self.is_current(node, *other));
        let is_reachable = is_disk || !self.outages.cut.contains(&(observer, node));
        let may_link = if observer == node { is_disk || is_known && knows_all } else { is_reachable };
        let membership = self.nodes[&node].membership.filter(|_| may_link && self.is_active(node));
        membership.inspect(|membership| self.see_up(observer, node, *membership)).is_some()
    }

    fn leave_region(&mut self, node: u8) {
        self.node(node).membership = None;
        if self.heartbeat == Heartbeat::Disk {
            for other in std::mem::take(&mut self.node(node).view).into_keys() {
                self.observe(node, Change::Forgotten(self.link(other)));
            }
        } else if self.has_joined(node) {
            self.see_down(node, node);
        }
    }

    fn request(&mut self, node: u8, request: Request) -> u64 {
        let number = self.next_number();
        self.history.push(format!("{node} #{number}: {request:?}"));
        self.table.request(node, number, request);
        number
    }

    fn call(&mut self, node: u8, lock: &str, call: Call) -> u64 {
        self.request(node, Request::Call(self.domain.into(), lock.into(), call))
    }

    fn join_domain(&mut self, node: u8) {
        if !std::mem::replace(&mut self.node(node).is_in_domain, true) {
            self.request(node, Request::Join(self.domain.into()));
        }
    }

    fn start_open(&mut self, node: u8, lock: &'static str, mode: Mode, call: fn(Mode) -> Call) {
        self.join_domain(node);
        let number = self.call(node, lock, call(mode));
        self.waiting.push(File { node, number, lock, mode });
    }

    fn close(&mut self, file: File) {
        self.open.retain(|other| *other != file);
        self.call(file.node, file.lock, Call::Close(file.mode));
    }

    fn step(&mut self, may_evict: bool) {
        let numbers = self.numbers();
        let (node, other) = (*self.random.pick(&numbers), *self.random.pick(&numbers));
        let lock = *self.random.pick(&LOCKS);
        let mode = *self.random.pick(&[Mode::Shared, Mode::Exclusive]);
        let own = |files: &[File]| files.iter().copied().find(|file| file.node == node);

        match self.random.below(100) {
            0..=24 if !self.nodes[&node].is_running => self.boot(node),
            _ if !self.nodes[&node].is_running => {}
            0..=2 => self.crash(node),
            3..=14 if !self.is_active(node) => {
                self.outages.paused.remove(&node);
                self.report_outages();
            }
            _ if !self.is_active(node) => {}
            3 => {
                self.outages.paused.insert(node);
                self.report_outages();
            }
            4 if node != other => {
                self.outages.cut.extend([(node, other), (other, node)]);
                self.report_outages();
            }
            5..=7 => {
                self.outages.cut.clear();
                self.report_outages();
            }
            8..=9 => self.leave_region(node),
            10 if may_evict
                && node != other
                && self.has_joined(node)
                && self.nodes[&node].view.contains_key(&other) =>
            {
                self.node(other).was_evicted |= self.nodes[&other].is_running;
                self.see_down(node, other);
            }
            11..=22 if self.heartbeat != Heartbeat::Unused && self.nodes[&node].membership.is_none() => {
                // A stack removes its old symlinks first.
                if self.nodes[&node].view.is_empty() {
                    self.node(node).membership = Some(self.next_number());
                }
            }
            23..=26 => self.join_domain(node),
            27..=28 if self.nodes[&node].is_in_domain && own(&self.open).or(own(&self.waiting)).is_none() => {
                LOCKS.iter().for_each(|lock| _ = self.call(node, lock, Call::Unlink));
                self.node(node).is_in_domain = false;
                self.request(node, Request::Leave(self.domain.into()));
            }
            29..=34 => self.start_open(node, lock, mode, Call::Open),
            35..=36 => self.start_open(node, lock, mode, Call::Try),
            37..=39 => own(&self.waiting).into_iter().for_each(|file| {
                self.call(node, file.lock, Call::Cancel(file.number));
            }),
            40..=47 => own(&self.open).into_iter().for_each(|file| self.close(file)),
            _ => _ = self.update_view(node, other),
        }
    }

    fn check(&mut self) -> Result<(), String> {
        // Nobody can declare a boot down that is up nowhere. As on the kernel, a domain ends if all its members reboot.
        let has_members = self.nodes.values().any(|node| node.is_in_domain && !node.was_evicted);
        let is_up = |file: &File| {
            let mut links = self.nodes.values().filter_map(|observer| observer.view.get(&file.node));
            links.any(|membership| *membership <= self.lost_at[&file.number])
        };
        self.lost.retain(|file| {
            is_up(file) && (has_members || self.booted_at[&file.node] <= self.lost_at[&file.number])
        });

        for (_, number, answer) in self.table.take_answers() {
            let Some(index) = self.waiting.iter().position(|file| file.number == number) else { continue };
            let file = self.waiting.remove(index);
            match answer {
                Ok(_) => self.open.push(file),
                Err(libc::ETXTBSY | libc::EINTR) => continue,
                Err(errno) => return Err(format!("{file:?} fails with {errno}")),
            }

            if let Some(lost) = self.lost.iter().find(|lost| lost.conflicts_with(&file)) {
                return Err(format!("{file:?} is granted before the node of {lost:?} is down"));
            }
            let counts = |file: &File| !self.nodes[&file.node].was_evicted;
            if let Some(other) = self.open.iter().find(|other| other.conflicts_with(&file) && counts(other)) {
                if counts(&file) {
                    return Err(format!("{file:?} is granted beside {other:?}"));
                }
            }
        }
        Ok(())
    }

    /// Ends all faults, and checks that each open is then granted in its turn.
    fn finish(&mut self) -> Result<(), String> {
        for node in self.numbers() {
            if self.nodes[&node].was_evicted {
                self.crash(node);
                self.check()?;
            }
        }
        self.outages = Outages::default();
        self.report_outages();
        self.check()?;

        let pairs = self
            .numbers()
            .into_iter()
            .flat_map(|one| self.numbers().into_iter().map(move |other| (one, other)));
        let pairs = Vec::from_iter(pairs);
        while pairs.iter().any(|&(observer, node)| self.update_view(observer, node)) {
            self.check()?;
        }

        for node in self.numbers() {
            if self.is_active(node) {
                self.start_open(node, LOCKS[0], Mode::Exclusive, Call::Open);
                self.check()?;
            }
        }
        while let Some(&file) = self.open.first() {
            self.close(file);
            self.check()?;
        }
        self.waiting.first().map_or(Ok(()), |file| Err(format!("{file:?} waits for a free lock")))
    }

    fn run(&mut self) -> Result<(), String> {
        let may_evict = self.random.below(4) == 0;
        for _ in 0..self.random.below(400) {
            self.step(may_evict);
            self.check()?;
        }
        self.finish()
    }
}

#[test]
fn locks_are_safe_and_live_in_any_order_of_joins_and_faults() {
    let runs = std::env::var("UO2CB_DLM_RUNS").map_or(2000, |runs| runs.parse().unwrap());
    let run = |seed| {
        let mut world = World::new(seed);
        let why = world.run().err()?;
        Some((world.history, format!("seed {seed}, {:?}: {why}", world.heartbeat)))
    };

    let failures: Vec<_> = (0..runs).filter_map(run).collect();
    if let Some((history, why)) = failures.iter().min_by_key(|(history, _)| history.len()) {
        panic!("{}\n{} of {runs} histories fail; the shortest is {why}", history.join("\n"), failures.len());
    }
}
