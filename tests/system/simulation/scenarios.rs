//! Simulates the partition scenarios that were observed on real kernels, and checks that the engine behaves
//! the same. Each test has the number of its scenario in `tests/kernels/harness/partition`. Nodes are numbered from 0
//! here, but from 1 there. The dead threshold is 7, the idle timeout is 5 s, and the keepalive and reconnect
//! delays are 1 s. Fencing reboots the host.
//!
//! The expected times are those of the kernel, minus the slack of its timers. A connection becomes idle 4 to
//! 5 s after the partition, because keepalives are sent once per second. The quorum decision follows 18 s
//! later (18.2 to 20 s on kernels).
//!
//! Each scenario runs with several seeds, which shift the phases of heartbeats and keepalives. Scenarios 2b,
//! 2c, 3 and 4 have no test here, because `sim::partition_invariants` covers them with random partitions.

use uo2cb_sim::event_loop::Simulation;
use uo2cb_sim::run_config::{ALL, DiskFault, Fault, Filter, Kind, SimConfig};
use uo2cb_sim::{MS, SEC, Us};

const FAULT_START: Us = 60 * SEC;
const SEEDS: u64 = 6;

/// The log lines (time, node, text) and the self-fences (time, node) of a run. Times are in seconds since the
/// start of the fault.
struct Run {
    log: Vec<(f64, usize, String)>,
    fences: Vec<(f64, usize)>,
}

impl Run {
    fn times(&self, node: usize, text: &str) -> Vec<f64> {
        let lines = self.log.iter().filter(|(at, n, line)| *at > 0.0 && *n == node && line.contains(text));
        lines.map(|(at, ..)| *at).collect()
    }

    fn fenced(&self) -> Vec<usize> {
        let mut nodes: Vec<_> = self.fences.iter().map(|(_, n)| *n).collect();
        nodes.sort_unstable();
        nodes
    }

    /// Checks that exactly these nodes self-fence, once each, within this time range.
    #[track_caller]
    fn assert_fenced(&self, nodes: &[usize], times: std::ops::Range<f64>) {
        assert_eq!(self.fenced(), nodes, "{:?}", self.fences);
        assert!(self.fences.iter().all(|(at, _)| times.contains(at)), "{:?}", self.fences);
    }

    /// Checks that a node logs no line with `text` after the start of the fault.
    #[track_caller]
    fn assert_never(&self, node: usize, text: &str) {
        let found = self.times(node, text);
        assert!(found.is_empty(), "node {node} logs {text:?} at {found:?}");
    }

    /// Checks that a node logs `text` exactly once, within this time range. Returns the time.
    #[track_caller]
    fn assert_once(&self, node: usize, text: &str, times: std::ops::Range<f64>) -> f64 {
        let found = self.times(node, text);
        assert_eq!(found.len(), 1, "node {node} logs {text:?} at {found:?}");
        assert!(times.contains(&found[0]), "node {node} logs {text:?} at {found:?}, not in {times:?}");
        found[0]
    }
}

fn simulate(nodes: u8, seconds: Us, faults: &[Fault], check: impl Fn(&Run)) {
    for seed in 0..SEEDS {
        let length = FAULT_START + seconds * SEC;
        let faults = faults.to_vec();
        let config = SimConfig { start_spread: MS, timeouts: [5000, 1000, 1000], ..SimConfig::default() };
        let config = SimConfig { seed, nodes, length, faults, ..config };

        let (sim, result) = Simulation::try_run(&config, true, Simulation::run_to_end);
        assert!(result.is_ok(), "seed {seed}: {result:?}\n{}", sim.tail(40));

        let since = |at: Us| (at as f64 - FAULT_START as f64) / SEC as f64;
        let log = sim.log.iter().map(|(at, n, line)| (since(*at), *n, line.clone())).collect();
        check(&Run { log, fences: sim.fences.iter().map(|(at, n)| (since(*at), *n)).collect() });
    }
}

fn fault(node: u8, seconds: Us, kind: Kind) -> Fault {
    Fault { node, at: FAULT_START, end: FAULT_START + seconds * SEC, kind }
}

fn break_link(a: u8, b: u8, seconds: Us) -> [Fault; 2] {
    [fault(a, seconds, Kind::Blackhole(b)), fault(b, seconds, Kind::Blackhole(a))]
}

fn partition(group: u32) -> Fault {
    fault(ALL, 300, Kind::Partition(group))
}

fn hang(node: u8, seconds: Us) -> Fault {
    fault(node, seconds, Kind::Disk(0, DiskFault::Hang))
}

/// Seconds from the partition to the quorum decision.
const DECISION: std::ops::Range<f64> = 21.9..23.3;

#[test]
fn scenario_2a_all_three_nodes_survive_one_broken_link() {
    simulate(3, 50, &break_link(0, 1, 300), |run| {
        run.assert_fenced(&[], DECISION);
        for node in [0, 1] {
            run.assert_once(node, "not fencing this node, heartbeating: 3, connected: 2", DECISION);
            let idle = run.times(node, "has been idle for 5.0 secs.");
            let regular = idle.windows(2).all(|two| (two[1] - two[0] - 5.0).abs() < 0.01);
            assert!(idle.len() >= 9, "too few idle lines: {idle:?}");
            assert!(regular, "the idle lines are not 5 s apart: {idle:?}");
            // The quorum delay expires a second time, but that causes no second decision.
            assert_eq!(run.times(node, "o2quo_hb_still_up").len(), 2);
        }
        assert_eq!(run.log.iter().filter(|(at, n, _)| *at > 0.0 && *n == 2).count(), 0);
    });
}

#[test]
fn scenario_2d_a_connection_survives_a_partition_of_40_s() {
    simulate(3, 80, &break_link(0, 1, 40), |run| {
        run.assert_fenced(&[], DECISION);
        for node in [0, 1] {
            run.assert_once(node, "o2quo_conn_up", 40.0..56.0);
            run.assert_never(node, "onnected to");
        }
    });
}

#[test]
fn scenario_8a_8b_a_flapping_link_fences_no_node() {
    for (flaps, length) in [(20, 4), (5, 9)] {
        let flap = |number: Us| {
            let at = FAULT_START + number * (length + 6) * SEC;
            Fault { at, end: at + length * SEC, ..partition(1) }
        };
        let faults: Vec<_> = (0..flaps).map(flap).collect();

        simulate(2, flaps * (length + 6) + 20, &faults, |run| {
            run.assert_fenced(&[], DECISION);
            for node in 0..2 {
                let idle = run.times(node, "has been idle").len() as Us;
                assert!(idle <= 2 * flaps, "{idle} idle lines for {flaps} flaps");
                run.assert_never(node, "onnected to");
                run.assert_never(node, "still_up");

                let back = run.times(node, "o2quo_conn_up");
                let count = back.len() as Us;
                assert!(count <= flaps, "more recoveries than the {flaps} flaps: {back:?}");

                // Every outage that reaches the idle timeout must be noticed.
                if length >= 5 {
                    assert!(idle >= flaps, "only {idle} idle lines for {flaps} flaps");
                    assert_eq!(count, flaps, "recoveries at {back:?}");
                }
            }
        });
    }
}

#[test]
fn scenario_9_a_filtered_port_is_retried_at_the_kernels_rate() {
    // Each failed connection attempt logs one line. `lines` is the expected number of these lines between 65
    // and 115 s. Once the port is open, the nodes must connect within `interval` seconds.
    for (filter, lines, interval) in
        [(Filter::Drop, 10, 5.0), (Filter::Refuse, 50, 1.0), (Filter::NoRoute, 50, 1.0)]
    {
        let filtered = Fault { at: 0, ..fault(0, 120, Kind::Filtered(filter)) };
        simulate(2, 130, &[filtered], |run| {
            run.assert_fenced(&[], DECISION);

            let message = match filter {
                Filter::Drop => "No connection established with node 0 after 5.0 seconds",
                Filter::Refuse => "Connection to node n0 (num 0) at 10.0.0.0:7777 shutdown, state 7",
                Filter::NoRoute => {
                    "Connect attempt to node n0 (num 0) at 10.0.0.0:7777 failed with errno -101"
                }
            };
            let times = run.times(1, message).into_iter().filter(|at| (65.0..115.0).contains(at)).count();
            assert!((lines - 2..=lines + 2).contains(&times), "{filter:?}: {times} lines");

            let reached = run.assert_once(1, "Connected to node n0 (num 0)", 120.0..120.0 + interval + 0.1);
            run.assert_once(0, "Accepted connection from node n1 (num 1)", reached - 0.1..reached + 0.1);
            run.assert_never(0, "fencing");
            run.assert_never(1, "fencing");
        });
    }
}

#[test]
fn scenario_10_a_clean_leave_of_the_lower_node_saves_the_higher_one_only_before_its_decision() {
    for (leaves, fenced) in [(8, vec![]), (30, vec![1])] {
        let stop = Fault { at: FAULT_START + leaves * SEC, ..fault(0, 300, Kind::Shutdown) };
        simulate(2, 43, &[partition(1), stop], |run| {
            assert_eq!(run.fenced(), fenced);
            if fenced.is_empty() {
                run.assert_once(1, "o2quo_hb_down node 0, 1 total", 8.0..10.2);
                run.assert_never(1, "fencing this node");
            }
        });
    }
}

#[test]
fn scenario_1a_1d_no_node_fences_when_all_writes_hang() {
    for (nodes, approvals) in [(2, 7..=8), (3, 6..=8)] {
        let faults: Vec<_> = (0..nodes).map(|node| hang(node, 50)).collect();
        simulate(nodes, 60, &faults, |run| {
            run.assert_fenced(&[], DECISION);

            let extensions = run.times(0, "all nodes hb write hung, maybe region R0 (sd0) is down.");
            assert!(approvals.contains(&extensions.len()), "{extensions:?}");

            // The 6 s in this message are measured from the last good heartbeat, which was up to 2 s before
            // the fault began.
            let first = run.times(0, "node 0 hb write hung for 6s on region R0 (sd0).")[0];
            assert!((3.9..6.2).contains(&first), "{first}");
            let regular = extensions.windows(2).all(|two| (5.9..7.3).contains(&(two[1] - two[0])));
            assert!(regular, "{extensions:?}");

            for node in 1..usize::from(nodes) {
                let asked = run
                    .times(node, "hb write hung for 6s on region R0 (sd0), negotiate timeout with node 0.");
                let approved =
                    run.times(node, "negotiate timeout approved by master node on region R0 (sd0).");
                assert_eq!(approved.len(), extensions.len());
                assert!(asked.len() - approved.len() <= 1, "{asked:?} {approved:?}");
            }

            let last = run.log.iter().map(|(at, ..)| *at).fold(0.0, f64::max);
            assert!(last < 50.1, "recovery prints nothing, but something at {last}");
        });
    }
}

#[test]
fn scenario_1b_1c_1d2_hung_nodes_fence_if_another_node_is_healthy() {
    for (nodes, hangs) in [(2, vec![0]), (2, vec![1]), (3, vec![0, 2])] {
        let faults: Vec<_> = hangs.iter().map(|node| hang(*node, 300)).collect();
        simulate(nodes, 30, &faults, |run| {
            let fenced: Vec<_> = hangs.iter().map(|node| usize::from(*node)).collect();
            run.assert_fenced(&fenced, 9.9..12.2);
            for node in 0..usize::from(nodes) {
                run.assert_never(node, "all nodes hb write hung");
                run.assert_never(node, "approved");
                let asks = usize::from(fenced.contains(&node));
                assert_eq!(run.times(node, "hb write hung for 6s").len(), asks);
            }
        });
    }
}

#[test]
fn scenario_1e_hung_writes_and_a_partition_fence_both_nodes() {
    simulate(2, 30, &[hang(0, 300), hang(1, 300), partition(1)], |run| run.assert_fenced(&[0, 1], 9.9..12.2));
}

#[test]
fn scenario_1f_1h_the_node_whose_disk_stays_hung_fences() {
    for (back, stays) in [(0, 1), (1, 0)] {
        simulate(2, 40, &[hang(back, 17), hang(stays, 300)], |run| {
            let extensions = run.times(0, "all nodes hb write hung");
            let last = *extensions.last().expect("an extension");
            run.assert_fenced(&[stays.into()], last + 11.9..last + 12.2);
            assert!(last < 17.1, "{extensions:?}");
        });
    }
}

#[test]
fn scenario_1g_extensions_stop_when_the_master_is_killed() {
    let killed = Fault { at: FAULT_START + 10 * SEC, ..fault(0, 300, Kind::Crash) };
    simulate(3, 40, &[hang(0, 300), hang(1, 300), hang(2, 300), killed], |run| {
        let last_extension = run.times(1, "approved").into_iter().fold(0.0, f64::max);
        run.assert_fenced(&[1, 2], last_extension + 11.9..last_extension + 12.3);
    });
}
