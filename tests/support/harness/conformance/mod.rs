//! Loads the operation lists of the conformance tests, and compares uo2cb mounts with a kernel's recorded
//! results.

mod fallback;
mod recording;
mod suse;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

pub use fallback::compare_fallback;
pub use recording::{RENEW_COMMAND, Recording};
pub use suse::compare_with_suse;
use uo2cb_core::Release;

use crate::fuse_server::Mount;
use crate::guest::{self, Error};
use crate::heartbeat_disks::LoopDevices;
use crate::op_list::OpList;
use crate::oracle::Tree;
use crate::result_diff::{Report, Table};
use crate::starvation_monitor::{Monitor, repeat_if_starved};
use crate::{host_op_runner, host_programs, op_generator, parallel};

/// Number of randomly generated lists.
const SEEDS: u64 = 25;
/// Name suffix of the sessions that run as root in a user namespace.
const ROOTLESS_SUFFIX: &str = "+rootless";

/// Operation lists that run in order on one tree. A list can depend on the earlier lists of its session: in
/// sysfs, it sees the values that they wrote. Sessions are independent of each other.
#[derive(Clone, Debug)]
pub struct Session {
    /// The name of the tree, with a suffix if the tree has several sessions.
    pub name: String,
    pub tree: Tree,
    /// The lists. Their names begin with the name of the tree.
    pub lists: Vec<OpList>,
}

impl Session {
    /// Whether one of the lists needs block devices.
    pub fn needs_disks(&self) -> bool {
        self.lists.iter().any(|list| list.disks() > 0)
    }
}

fn ops_directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data/conformance")
}

/// Loads the table of known differences between uo2cb and this kernel release.
pub fn table(release: Release) -> Result<Table, Error> {
    load_table(&["differences.txt"], release)
}

fn load_table(files: &[&str], release: Release) -> Result<Table, Error> {
    let texts = files.iter().map(|file| std::fs::read_to_string(ops_directory().join(file)));
    Ok(Table::parse(&texts.collect::<Result<String, _>>()?)?.for_kernel(release)?)
}

/// Returns all sessions for a kernel series, including the privileged operations. The newest series gets no
/// random lists.
pub fn full_sessions(series: &str) -> Result<Vec<Session>, Error> {
    sessions(series != guest::NEWEST)
}

/// Returns the sessions that root in a user namespace can run. They omit the random lists, the lists that
/// need block devices, and the privileged operations (see `OpList::rootless`).
pub fn rootless_sessions() -> Result<Vec<Session>, Error> {
    let mut sessions = sessions(false)?;
    sessions.retain(|session| !session.needs_disks());
    for session in &mut sessions {
        session.name += ROOTLESS_SUFFIX;
        session.lists = session.lists.iter().map(OpList::rootless).collect();
    }
    Ok(sessions)
}

fn sessions(with_seeds: bool) -> Result<Vec<Session>, Error> {
    let mut sessions = Vec::new();
    for tree in [Tree::O2cb, Tree::Nvmet, Tree::Sysfs, Tree::Regions] {
        let directory = if tree == Tree::O2cb { ops_directory() } else { ops_directory().join(tree.name()) };
        let mut lists = OpList::load_all(&directory)?;
        lists.extend(op_generator::every_call(tree));
        if tree == Tree::O2cb && with_seeds {
            lists.extend((1..=SEEDS).map(|seed| op_generator::list(seed, op_generator::LENGTH)));
        }
        for list in &mut lists {
            list.name = format!("{}/{}", tree.name(), list.name);
        }
        if tree == Tree::Regions {
            // Region lists mostly wait for heartbeats. Give each list its own session, so that they run in
            // parallel.
            let session = |list: OpList| Session { name: list.name.clone(), tree, lists: vec![list] };
            sessions.extend(lists.into_iter().map(session));
        } else {
            sessions.push(Session { name: tree.name().to_owned(), tree, lists });
        }
    }
    Ok(sessions)
}

/// Keeps the sessions whose names begin with a prefix listed in `UO2CB_SCENARIOS`. Keeps all sessions if that
/// variable is not set.
pub fn select(mut sessions: Vec<Session>) -> Result<Vec<Session>, Error> {
    let prefixes = parallel::selectors();
    sessions.retain(|session| {
        prefixes.is_empty() || prefixes.iter().any(|prefix| session.name.starts_with(prefix))
    });
    if sessions.is_empty() { Err("UO2CB_SCENARIOS matches no list".into()) } else { Ok(sessions) }
}

/// Runs the sessions in parallel on uo2cb mounts, and prints how the results differ from the recording.
/// Returns whether all differences are known. If `is_complete` is set, every known difference must also have
/// occurred.
///
/// Each session gets its own network namespace, so this needs root, at least in a user namespace.
pub fn compare_mounts(sessions: &[Session], recording: &Recording, is_complete: bool) -> Result<bool, Error> {
    let mut files = vec!["differences.txt"];
    // The rootless lists also run as real root, under `sudo cargo test`.
    if !uo2cb_sys::procfs::in_initial_user_namespace() {
        files.push("differences-rootless.txt");
    }
    let table = &load_table(&files, recording.release())?;

    // Before running anything, fail if a list was added or edited after the recording was made.
    for list in sessions.iter().flat_map(|session| &session.lists) {
        recording.results(list)?;
    }

    let reports = parallel::all(sessions.iter().map(|session| {
        move || {
            uo2cb_lan::netns::enter_new()?;
            let compare = |monitor: &Monitor| compare_session(session, recording, table, monitor);
            if session.tree == Tree::Regions {
                repeat_if_starved(&session.name, compare, Report::unexplained)
            } else {
                // Only the results for `Tree::Regions` depend on timing. CPU starvation cannot affect this
                // session, so run it only once.
                compare(&Monitor::default())
            }
        }
    }));

    let mut total = Report::default();
    let mut all_ran = true;
    for (session, report) in sessions.iter().zip(reports) {
        match report {
            Ok(report) => total.merge(report),
            Err(error) => {
                println!("failed: {}: {error}", session.name);
                all_ran = false;
            }
        }
    }
    Ok(total.conclude(table, is_complete && all_ran) && all_ran)
}

fn compare_session(
    session: &Session,
    recording: &Recording,
    table: &Table,
    monitor: &Monitor,
) -> Result<Report, Error> {
    let tree = session.tree;
    let release = recording.release();
    // Declare the loop devices before the mount, so that the mount is dropped first.
    let disks = session.lists.iter().map(OpList::disks).max().unwrap_or(0);
    let loops = LoopDevices::new(disks)?;

    let mut report = Report::default();
    let mut compare = |label, mount: Mount, lists: &[OpList]| {
        monitor.watch(mount.pid());
        let paths = probe_paths(&mount, &loops);
        for (list, ours) in lists.iter().zip(host_op_runner::run_lists(&paths, lists, monitor)?) {
            report.add(label, table, list, recording.results(list)?, &ours);
        }
        Ok::<_, Error>(())
    };

    compare(tree.name(), mount(tree, release)?, &session.lists)?;
    if tree == Tree::O2cb {
        // Run the lists again on a mount without `--allow-other`, where the kernel checks no permissions.
        // Omit the lists that switch users, because other users cannot enter that mount.
        let lists: Vec<_> = session.lists.iter().filter(|list| !list.switches_user()).cloned().collect();
        compare("o2cb without --allow-other", Mount::mainline(release, &[], false)?, &lists)?;
    }
    Ok(report)
}

fn probe_paths(mount: &Mount, loops: &LoopDevices) -> Vec<OsString> {
    let sysfs = mount.extra_mount("--sysfs").map(|sysfs| sysfs.join("fs/o2cb"));
    let mut paths = vec![sysfs.unwrap_or_else(|| mount.root().to_owned()).into()];
    paths.extend(mount.extra_mount("--debugfs").map(Into::into));
    paths.extend(loops.paths());
    paths
}

fn mount(tree: Tree, release: Release) -> Result<Mount, Error> {
    match tree {
        Tree::O2cb => Mount::mainline(release, &[], true),
        Tree::Regions => Mount::mainline(release, &["--debugfs"], true),
        Tree::Sysfs => Mount::mainline(release, &["--sysfs"], true),
        Tree::Nvmet => Mount::start(
            Command::new(host_programs::test_binary("nvmet_tree_server")?),
            &[&release.to_string()],
        ),
    }
}
