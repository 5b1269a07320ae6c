//! Tests that a consumer keeps regions pinned, however the quorum regions, the local node and the mode change.

use uo2cb_test_support::rng::Rng;

use super::*;
use crate::engine::Config;

const MODE: &str = "cluster/c/heartbeat/mode";

/// Global mode, with these quorum regions and a consumer of the first one. The local node can be set again.
fn held(regions: &'static str) -> Sim {
    let mut sim = Sim::with_resettable_local_node();
    sim.harness.write(MODE, "global").unwrap();
    for region in regions.chars() {
        sim.add_region(region);
        sim.steady(region);
    }
    sim.wait(6000);
    sim.harness.subscribe(Registration::of(1, &regions[..1])).unwrap();
    sim
}

impl Sim {
    fn with_resettable_local_node() -> Self {
        let mut harness =
            Harness::with(&Config { kernel_version: "7.3".parse().unwrap(), ..Config::default() });
        harness.mkdir("cluster/c").unwrap();
        Self::with_harness(harness, "n0", &[0])
    }

    fn clear_local(&mut self) {
        self.harness.submit_local("n0", "0");
        self.serve();
    }

    fn hang(&mut self, regions: &str) {
        self.fault.extend(regions.chars().map(|region| (region, Fault::Hang)));
        self.wait(2000);
    }
}

#[test]
fn clearing_the_local_node_pins_the_regions() {
    let mut sim = held("ABEH");
    assert_eq!(sim.pinned("ABEH"), "0000");

    sim.clear_local();

    assert_eq!(sim.pinned("ABEH"), "1111");
    assert_eq!(sim.harness.rmdir(&Sim::path('A')), Err(Refusal::Pinned));
    sim.harness.unsubscribe(1);
    assert_eq!(sim.pinned("ABEH"), "0000");
}

#[test]
fn restarting_four_regions_unpins_them_again() {
    let mut sim = held("ABEH");
    sim.clear_local();
    sim.harness.local("n0");

    for (region, pinned) in [('A', "1111"), ('B', "1111"), ('E', "1111"), ('H', "0000")] {
        sim.steady(region);
        sim.wait(4000);
        assert_eq!(sim.pinned("ABEH"), pinned, "after {region}");
    }
}

#[test]
fn the_mode_cannot_change_under_a_consumer() {
    let mut sim = held("ABEH");
    sim.clear_local();
    for region in "ABEH".chars() {
        sim.begin_remove(region);
    }

    sim.harness.write(MODE, "local").unwrap();

    assert_eq!(sim.harness.read(MODE), "global\n");
}

/// The kernel runs one rmdir of a region at a time, so the second one finds its region pinned.
#[test]
fn a_pending_rmdir_pins_the_other_regions() {
    let mut sim = held("ABEH");
    sim.hang("ABEH");

    let first = sim.begin_remove('A');
    let second = sim.begin_remove('B');

    assert_eq!(sim.harness.done(first), None);
    assert_eq!(sim.harness.done(second), Some(Err(Refusal::Pinned)));
    sim.recover();
    assert_eq!(sim.harness.done(first), Some(Ok(())));
    assert_eq!(sim.pinned("BEH"), "111");
}

#[test]
fn a_canceled_rmdir_unpins_the_other_regions() {
    let mut sim = held("ABEH");
    sim.hang("A");
    let rmdir = sim.begin_remove('A');
    assert_eq!(sim.pinned("BEH"), "111");

    sim.harness.input(Input::Cancel(rmdir));

    assert_eq!(sim.pinned("ABEH"), "0000");
}

#[test]
fn a_reset_forgets_the_consumers() {
    let mut sim = held("A");
    sim.harness.reset();
    sim.harness.mkdir("cluster/c").unwrap();
    sim.harness.node(0);
    sim.harness.local("n0");
    sim.harness.write(MODE, "global").unwrap();
    sim.add_region('A');
    assert_eq!(sim.pinned("A"), "0");

    sim.harness.subscribe(Registration::of(2, "A")).unwrap();

    assert_eq!(sim.pinned("A"), "1");
}

/// `mode` keeps its value when the cluster is removed, but belongs only to the disk method.
#[test]
fn an_earlier_global_mode_does_not_apply_to_the_user_method() {
    let mut harness = Harness::disk();
    harness.write(MODE, "global").unwrap();
    harness.rmdir("cluster/c").unwrap();
    harness.write("cluster/heartbeat_mode", "user").unwrap();
    harness.mkdir("cluster/c").unwrap();
    harness.node(0);
    harness.local("n0");
    harness.mkdir(REGION).unwrap();

    harness.subscribe(Registration::of(1, "R")).unwrap();

    assert_eq!(harness.read_in(View::Debugfs, "o2hb/R/pinned"), "1\n");
    assert!(!harness.engine.has_global_heartbeat());
}

/// The reference model in `tests/system/model` starts no region, so it never has a quorum region.
#[test]
fn random_changes_never_leave_a_consumer_without_regions() {
    for seed in 0..60 {
        let mut run = RandomRun::new(seed);
        for step in 0..80 {
            run.step();
            run.check(&alloc::format!("seed {seed}, step {step}"));
        }
    }
}

/// The o2net keys of these names differ, whichever numbers the regions get.
const NAMES: [&str; 5] = ["A", "H", "P", "X", "a"];

struct RandomRun {
    sim: Sim,
    rng: Rng,
    /// Each consumer, and whether it has subscribed in global mode.
    holds: BTreeMap<u64, bool>,
    rmdirs: Vec<RequestId>,
}

impl RandomRun {
    fn new(seed: u64) -> Self {
        let mut sim = Sim::with_resettable_local_node();
        sim.harness.write(MODE, "global").unwrap();
        // No write timeout expires during a run.
        sim.harness.write("cluster/c/heartbeat/dead_threshold", "1000").unwrap();
        Self { sim, rng: Rng::new(seed), holds: BTreeMap::new(), rmdirs: Vec::new() }
    }

    /// Acts on one region or on all, so that runs often reach both no region and more than three quorum regions.
    fn step(&mut self) {
        let name = self.rng.pick(&NAMES);
        let regions = if self.rng.chance(50) { NAMES.concat() } else { name.into() };
        let consumer = self.rng.below(2);

        match self.rng.below(12) {
            0..=2 => self.start(&regions),
            3 | 4 => regions.chars().for_each(|region| self.remove(region)),
            5 | 6 => self.toggle_hold(consumer, name),
            7 if self.sim.harness.engine.local_node().node.is_some() => self.sim.clear_local(),
            7 => self.sim.harness.local("n0"),
            8 => self.sim.hang(&regions),
            9 => self.sim.recover(),
            10 => {
                if let Some(rmdir) = self.rmdirs.pop() {
                    self.sim.harness.input(Input::Cancel(rmdir));
                }
            }
            _ => {
                self.sim.harness.write(MODE, self.rng.pick(&["local", "global"])).unwrap();
            }
        }

        self.sim.serve();
        self.rmdirs.retain(|rmdir| self.sim.harness.done(*rmdir).is_none());
    }

    fn exists(&self, region: char) -> bool {
        self.sim.harness.find(View::Config, &Sim::path(region)).is_some()
    }

    fn start(&mut self, regions: &str) {
        for region in regions.chars() {
            if !self.exists(region) {
                self.sim.add_region(region);
            }
            self.sim.start_of(region);
        }
        self.sim.wait(14_000);
    }

    fn remove(&mut self, region: char) {
        if self.exists(region) {
            self.rmdirs.push(self.sim.begin_remove(region));
        }
    }

    fn toggle_hold(&mut self, consumer: u64, region: &'static str) {
        if self.holds.remove(&consumer).is_some() {
            self.sim.harness.unsubscribe(consumer);
        } else if self.sim.harness.subscribe(Registration::of(consumer, region)).is_ok() {
            self.holds.insert(consumer, self.sim.harness.engine.has_global_heartbeat());
        }
    }

    fn check(&mut self, at: &str) {
        let is_global = self.sim.harness.engine.has_global_heartbeat();
        assert!(self.holds.values().all(|was_global| *was_global == is_global), "{at}: the mode has changed");

        let regions = self.sim.harness.engine.status().regions;
        let quorum = self.sim.debugfs("quorum_regions");
        let mut lasting_quorum_regions = 0;
        let mut lasting_pins = 0;
        for region in &regions {
            let num = self.sim.debugfs(&alloc::format!("{}/num", region.name));
            if !self.sim.harness.engine.tree(View::Config).items().is_being_removed(region.id) {
                lasting_quorum_regions += quorum.split(' ').filter(|other| *other == num.trim()).count();
                lasting_pins += region.pins;
            }
        }

        if !is_global {
            assert!(regions.iter().all(|region| region.pins == region.holds), "{at}: {regions:?}");
        } else if self.holds.is_empty() || lasting_quorum_regions > 3 {
            assert!(regions.iter().all(|region| region.pins == 0), "{at}: a pin is left");
        } else {
            assert!(lasting_pins > 0, "{at}: all regions can be removed");
        }
    }
}
