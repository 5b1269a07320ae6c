//! `uo2cb umount`: stops nodes and removes stale mounts.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use clap_complete::ArgValueCompleter;
use uo2cb_control::MountedTree;
use uo2cb_control::{
    Client, Failure, FenceRecord, Found, UnreachableTrees, choose, fence_at, lab_command, own_stale_mounts,
    running_labs, sockets, take_stale_mounts,
};
use uo2cb_node::mountpoint;
use uo2cb_process::print_text;
use uo2cb_sys::error::{CommandError, warn};
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::escape::quote_path;
use uo2cb_sys::hang_detection::parallel_map;

use crate::cli::common_args;

/// How long a node may take to exit after closing its control socket. It still writes its final heartbeats
/// and log lines.
const EXIT_TIMEOUT: Duration = Duration::from_secs(8);

/// Stop nodes and unmount their trees
///
/// The node answers all pending operations, notifies its consumers and unmounts all of its trees. The command
/// returns when the mounts are gone. It also removes stale mounts left by a killed daemon. If a daemon does
/// not respond within a few seconds, the command prints its pid and suggests what to do. If the node on DIR has
/// self-fenced, the command prints the reason and fails.
#[derive(Args)]
#[command(after_help = "\
Examples:
  uo2cb umount /tmp/o2cb
  # Stop all of your nodes
  uo2cb umount --all")]
pub(crate) struct Umount {
    /// Mount point of a node (any of its trees)
    #[arg(add = ArgValueCompleter::new(common_args::mounts), required_unless_present = "all", conflicts_with = "all")]
    dirs: Vec<PathBuf>,
    /// Stop all nodes of the runtime directory, and remove the stale mounts that they and its labs have left
    #[arg(long)]
    all: bool,
}

impl Umount {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let failed = if self.all { stop_all() } else { stop_each(&self.dirs) };
        let Some(first) = failed.first() else { return Ok(()) };

        let messages: Vec<_> = failed.iter().map(|error| error.message.as_str()).collect();
        Err(CommandError::with_status(first.code, messages.join("\nuo2cb: ")))
    }
}

/// Stops the node of each directory in turn. Stopping a node unmounts all its trees, so a directory is
/// skipped if its tree has disappeared in the meantime.
fn stop_each(dirs: &[PathBuf]) -> Vec<CommandError> {
    let mounted: Vec<_> = dirs.iter().filter(|dir| is_tree(dir)).collect();

    let mut failed = Vec::new();
    for dir in dirs {
        if mounted.contains(&dir) && !is_tree(dir) {
            continue;
        }
        if let Err(error) = stop_one(dir) {
            failed.push(error);
        }
    }
    failed
}

/// Whether the path leads to or into a uo2cb tree.
fn is_tree(dir: &Path) -> bool {
    MountedTree::at(dir).is_ok_and(|tree| tree.is_some())
}

/// Removes the mount that a killed or self-fenced daemon has left on `dir`.
fn remove_stale_mount(dir: &Path) -> Result<(), CommandError> {
    if mountpoint::recover(dir)? {
        let daemon = if fence_at(dir).is_some() { "self-fenced" } else { "killed" };
        print_text(&format!("{}: removed a stale mount left by a {daemon} daemon\n", escape_path(dir)));
    }
    Ok(())
}

/// Removes all mounts of the killed node that had a tree on `dir`. Returns whether there was such a node.
///
/// A script may unmount each tree separately, so this also succeeds once for each tree that an earlier call has
/// removed. A concurrent call may remove any of the trees at any time.
fn remove_mounts_of_killed_node(dir: &Path) -> Result<bool, CommandError> {
    // `choose` reports a path that cannot be reached, and the fence that may have removed it.
    let Ok(tree) = MountedTree::at(dir) else { return Ok(false) };
    if tree.is_some_and(|tree| !tree.is_dead(dir)) && is_tree(dir) {
        return Ok(false);
    }

    let siblings = take_stale_mounts(dir, tree);
    let mut points = vec![dir];
    points.extend(siblings.iter().flatten().map(PathBuf::as_path));
    for point in points {
        if let Err(error) = remove_stale_mount(point) {
            if is_tree(point) {
                return Err(error);
            }
        }
    }
    Ok(tree.is_some() || siblings.is_some())
}

fn stop_one(dir: &Path) -> Result<(), CommandError> {
    if remove_mounts_of_killed_node(dir)? {
        return fail_if_fenced(fence_at(dir));
    }

    let tree = MountedTree::at(dir).ok().flatten();
    let mut may_be_exiting = true;
    let mut fence = None;
    let stopped = match choose(Some(dir)) {
        Ok(node) => {
            let mut client = node.client();
            let result = client.stop();
            fence = client.fenced();
            if let Err(failure) = &result {
                may_be_exiting = !keeps_running_after(failure);
            }
            result.map_err(|failure| CommandError::at(dir, failure))
        }
        Err(failure) => {
            may_be_exiting = !keeps_running_after(&failure);
            Err(CommandError::from(failure))
        }
    };
    if stopped.is_err() && (tree.is_none() || !may_be_exiting) {
        return stopped;
    }

    // Wait until the mount disappears, and remove it if it becomes stale. Wait even if the stop request has
    // failed, because another process may already have told the node to exit.
    let deadline = Instant::now() + EXIT_TIMEOUT;
    while tree.is_some() && MountedTree::at(dir).ok().flatten() == tree && !mountpoint::recover(dir)? {
        if Instant::now() > deadline {
            return stopped;
        }
        thread::sleep(Duration::from_millis(10));
    }

    // Without a connection, only the mount point identifies the node.
    if stopped.is_err() && fence.is_none() {
        fence = fence_at(dir);
    }
    fail_if_fenced(fence)
}

fn fail_if_fenced(fence: Option<FenceRecord>) -> Result<(), CommandError> {
    match fence {
        Some(fence) => Err(CommandError::new(fence.describe())),
        None => Ok(()),
    }
}

/// Whether the node did not respond or rejected the request. Such a node is not going to exit.
fn keeps_running_after(failure: &Failure) -> bool {
    matches!(failure, Failure::Timeout { .. } | Failure::Refused(..))
}

/// Stops all nodes in parallel, so that an unresponsive node does not delay the others.
fn stop_all() -> Vec<CommandError> {
    let results = parallel_map(sockets(), |socket| stop_at_socket(&socket));
    let mut failed: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    let stale = own_stale_mounts();
    failed.extend(remove_stale_mounts(&stale));

    let fences = stale.iter().filter_map(|point| fence_at(point));
    for fence in fences.map(|fence| fence.describe()).collect::<BTreeSet<_>>() {
        warn(&fence);
    }

    let dead = MountedTree::all_dead();
    for point in dead.iter().filter(|point| !stale.contains(point)) {
        let name = escape_path(point);
        let quoted = quote_path(point);
        warn(&format!(
            "{name} is a stale mount of another runtime directory; remove it with `uo2cb umount {quoted}`"
        ));
    }

    let mut unreachable = UnreachableTrees::find(&dead);
    for (pid, point) in unreachable.take_lost() {
        let why =
            format!("the node still runs, but its control socket was removed; stop it with `kill {pid}`");
        failed.push(CommandError::at(&point, why));
    }
    // Only warn, because parallel jobs may keep their nodes apart on purpose.
    if let Some(others) = unreachable.describe() {
        warn(&others);
    }
    for lab in running_labs() {
        let dir = escape_path(&lab);
        let command = lab_command(&lab);
        warn(&format!("the lab in {dir} is still running; stop it with `{command} down`"));
    }
    failed
}

/// Stops the node that has this control socket. Succeeds if the node is already gone.
fn stop_at_socket(socket: &Path) -> Result<(), CommandError> {
    let deadline = Instant::now() + EXIT_TIMEOUT;
    loop {
        let (name, result) = match Found::at(socket.to_owned()) {
            Some(found) => {
                let name = found.name();
                let mut client = found.client();
                // Send the stop request only if the node responds. A paused node would read the request when it
                // resumes, and would stop unexpectedly.
                (name, client.node().and_then(|_| client.stop()))
            }
            None => (escape_path(socket), Client::connect(socket).and(Err(Failure::Closed))),
        };
        let Err(failure) = result else { return Ok(()) };

        let kind = if let Failure::Connection(error) = &failure { Some(error.kind()) } else { None };
        if matches!(kind, Some(ErrorKind::NotFound | ErrorKind::ConnectionRefused)) {
            return Ok(());
        }

        // A dying node closes its connections just before it stops listening.
        let is_closed = matches!(failure, Failure::Closed)
            || matches!(kind, Some(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe));
        if !is_closed || Instant::now() > deadline {
            return Err(CommandError::new(format!("{name}: {failure}")));
        }
        thread::sleep(Duration::from_millis(10));
    }
}

fn remove_stale_mounts(points: &[PathBuf]) -> Vec<CommandError> {
    let mut failed = Vec::new();
    for point in points {
        if let Err(error) = remove_stale_mount(point) {
            failed.push((point, error));
        }
    }

    // Ignore an error if another process has removed the mount in the meantime. Search only once more, because each
    // search waits for the unresponsive nodes.
    if !failed.is_empty() {
        let remaining = MountedTree::all_dead();
        failed.retain(|(point, _)| remaining.contains(point));
    }
    failed.into_iter().map(|(_, error)| error).collect()
}
