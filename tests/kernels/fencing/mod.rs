//! Tests the fence actions that reboot the host, by running the daemon in a guest. QEMU exits when the guest
//! reboots, which is how the test detects a reboot.
//!
//! The scenarios are in `fencing.scenario`. Each has its own guest and disk, and several run in parallel. If
//! `UO2CB_SCENARIOS` is set, a scenario runs only if its name contains every word in that variable.

use std::path::Path;

use parking_lot::Mutex;
use uo2cb_tests::guest::{self, Builder, Guest, MAX_GUESTS, Program};
use uo2cb_tests::parallel;
use uo2cb_tests::starvation_monitor::{Monitor, repeat_if_starved};

use crate::harness::daemon_guest::DaemonGuest;
use crate::harness::nodes::cluster::Cluster;
use crate::harness::scenario::{self, MISSING_LAST_MESSAGE};
use crate::harness::slot_monitor::fake_peer;

const SCRIPT: &str = include_str!("fencing.scenario");
const SHELL_VARIABLES: &str =
    "c=/o2cb/cluster/c; r=$c/heartbeat/R1 disk=/dev/vda watchdog=/sys/class/watchdog/watchdog0";
/// The fake peer's node number.
const PEER_NODE: u8 = 1;
/// The disk block that holds the fake peer's slot.
const PEER_BLOCK: u64 = 2;

#[test]
#[ignore = "vm tier: needs QEMU"]
fn scenarios() {
    parallel::run_group("fencing", guest::can_boot(), |uo2cb| {
        let program = &Program::read(uo2cb, "uo2cb")?;

        let jobs = scenario::names(SCRIPT).map(|name| (name, move || run_scenario(name, uo2cb, program)));
        Ok(parallel::run_at_most(MAX_GUESTS, "fencing", &parallel::selectors(), jobs))
    });
}

/// Runs a scenario. Repeats it only if softdog's last message is missing and the guest was starved of CPU.
///
/// Starvation can cause the loss of that message. softdog logs it from a timer interrupt and then resets the
/// guest immediately. A starved daemon may still be printing its exit messages at that moment. Its printk()
/// holds the console lock, so softdog's message never appears.
fn run_scenario(name: &str, uo2cb: &Path, program: &Program) -> Result<(), guest::Error> {
    repeat_if_starved(name, |monitor| Ok(run_once(name, uo2cb, program, monitor)), lost_softdog_message)?
}

/// Returns the error of `result` if it reports that softdog's last message is missing.
fn lost_softdog_message(result: &Result<(), guest::Error>) -> Vec<String> {
    let marker = format!("{MISSING_LAST_MESSAGE} \"softdog:");
    match result {
        Err(error) if error.to_string().contains(&marker) => vec![error.to_string()],
        _ => Vec::new(),
    }
}

/// Runs one scenario on a new disk. `program` is the copy of `uo2cb` for the guest.
fn run_once(name: &str, uo2cb: &Path, program: &Program, monitor: &Monitor) -> Result<(), guest::Error> {
    let cluster = Cluster::new(uo2cb, [0])?;
    let fake_peers = Mutex::new(Vec::new());

    // `options` is the text after `boots:` in the scenario. It lists kernel modules and then QEMU
    // arguments. In place of a module, `n1=THRESHOLD` starts a fake peer on the disk. `THRESHOLD` is
    // the peer's dead threshold.
    let boot = |_: &str, options: &str| {
        let mut guest = Guest::builder().disk(cluster.image());
        let state = cluster.dir().join("state");
        if state.exists() {
            guest = guest.disk(state);
        }

        let (modules, arguments) = options.split_at(options.find('-').unwrap_or(options.len()));
        for module in modules.split_whitespace() {
            match module.strip_prefix("n1=") {
                Some(threshold) => {
                    let peer = fake_peer(&cluster.image(), PEER_BLOCK, PEER_NODE, threshold.parse()?)?;
                    fake_peers.lock().push(peer);
                }
                None => guest = guest.module(module),
            }
        }

        if !arguments.is_empty() {
            // The QEMU arguments add watchdog devices, which the kernel detects only at boot.
            guest = guest.cold_boot();
        }
        let guest = arguments.split_whitespace().fold(guest, Builder::argument);
        DaemonGuest::boot_and_report_pid(program, guest, SHELL_VARIABLES, |pid| monitor.watch(pid))
    };

    scenario::run_script(name, SCRIPT, &format!("play {name}"), &cluster, &boot)
}
