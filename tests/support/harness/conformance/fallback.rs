//! Compares the ptrace fallback with a FUSE mount.

use std::ffi::OsString;
use std::process::Command;

use uo2cb_core::Release;

use super::{Session, load_table, mount, probe_paths};
use crate::guest::Error;
use crate::heartbeat_disks::LoopDevices;
use crate::op_list::OpList;
use crate::oracle::Tree;
use crate::result_diff::{Report, Table};
use crate::starvation_monitor::Monitor;
use crate::{host_op_runner, host_programs, parallel};

const PARALLEL_LISTS: usize = 6;

/// Runs each list on a new mount and on a new node with a shadow, and prints how the results differ. Returns whether
/// all differences are in `differences-fallback.txt`. The report calls the mount `kernel`.
///
/// Each list gets its own network namespace, so this needs root, at least in a user namespace.
pub fn compare_fallback(sessions: &[Session]) -> Result<bool, Error> {
    let table = &load_table(&["differences-fallback.txt"], Release::default())?;
    // The nvmet tree is served by a test program, and not by a node.
    let sessions = sessions.iter().filter(|session| session.tree != Tree::Nvmet);
    let lists = sessions.flat_map(|session| session.lists.iter().map(|list| (session.tree, list)));
    let jobs = lists.map(|(tree, list)| (list.name.clone(), move || compare_list(tree, list, table)));
    let reports = parallel::at_most(PARALLEL_LISTS, jobs);

    let mut total = Report::default();
    for report in reports {
        total.merge(report?);
    }
    Ok(total.conclude(table, false))
}

fn compare_list(tree: Tree, list: &OpList, table: &Table) -> Result<Report, Error> {
    uo2cb_lan::netns::enter_new()?;
    // The fallback supports no change of user.
    let list = list.rootless();
    let mounted = sort_listings(&list, run_mounted(tree, &list)?);
    let traced = sort_listings(&list, run_traced(tree, &list)?);

    let mut report = Report::default();
    report.add(tree.name(), table, &list, &mounted, &traced);
    Ok(report)
}

/// The order of a listing differs, but its entries must not.
fn sort_listings(list: &OpList, mut results: Vec<String>) -> Vec<String> {
    for ((_, operation), result) in list.operations().zip(&mut results) {
        if operation.starts_with("readdir") {
            let mut words: Vec<_> = result.split(' ').collect();
            words.sort_unstable();
            *result = words.join(" ");
        }
    }
    results
}

fn run_mounted(tree: Tree, list: &OpList) -> Result<Vec<String>, Error> {
    let loops = LoopDevices::new(list.disks())?;
    let mount = mount(tree, Release::default())?;
    let mut probe = Command::new(host_programs::test_binary("probe")?);
    host_op_runner::run_list(probe.args(probe_paths(&mount, &loops)), list, &Monitor::default())
}

fn run_traced(tree: Tree, list: &OpList) -> Result<Vec<String>, Error> {
    let loops = LoopDevices::new(list.disks())?;
    let paths: &[&str] = match tree {
        Tree::Sysfs => &["/sys/fs/o2cb"],
        Tree::Regions => &["/sys/kernel/config", "/sys/kernel/debug"],
        Tree::O2cb | Tree::Nvmet => &["/sys/kernel/config"],
    };

    let mut run = Command::new(host_programs::uo2cb()?);
    run.env("UO2CB_FALLBACK", "force").args([
        "run",
        "--mainline",
        "--block-devices-only",
        "--net",
        "host",
        "--",
    ]);
    run.arg(host_programs::test_binary("probe")?).args(paths.iter().map(OsString::from).chain(loops.paths()));
    host_op_runner::run_list(&mut run, list, &Monitor::default())
}
