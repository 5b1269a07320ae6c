//! `uo2cb top`: a live view of the nodes on this host.
//!
//! The threads in [`poll`] query the nodes, and [`model`] stores the results. [`cell_text`] formats them, and
//! [`draw`] lays them out on the [`terminal`].

mod cell_text;
mod draw;
mod model;
mod poll;
mod styled_text;
mod terminal;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use clap_complete::ArgValueCompleter;
use crossterm::event::{KeyCode, KeyModifiers};
use parking_lot::Mutex;
use uo2cb_control::{Found, LAB, choose, running_labs, sockets, sockets_in};
use uo2cb_sys::error::CommandError;

use self::model::Daemons;
use self::terminal::Screen;
use crate::cli::common_args;

/// How often the screen is redrawn if no key is pressed.
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);

/// Show a live view of heartbeats, connections and events
///
/// Shows the cluster as seen by each of your nodes on this host, including those of labs: the members of each
/// region, the age and timeout of each heartbeat, connections, quorum holds, and recent events and rejected
/// operations. Nodes that start later are added automatically. Nodes that stop or do not respond are marked.
///
/// Tab and Shift-Tab select the next and previous node. The arrow keys, Page Up and Page Down scroll through
/// rows and regions. To quit, press q, Esc or Ctrl-C.
///
/// Set NO_COLOR to disable colors. In scripts, use `uo2cb status --json` and `uo2cb watch --json` instead.
#[derive(Args)]
#[command(after_help = "\
Examples:
  uo2cb top
  # Show only two of the running nodes
  uo2cb top --mount /tmp/n1 /tmp/n2")]
pub(crate) struct Top {
    /// Show only the nodes mounted on these directories. Any path inside one of a node's trees also selects
    /// the node
    #[arg(long, value_name = "DIR", num_args = 1.., add = ArgValueCompleter::new(common_args::mounts), env = "UO2CB_MOUNT", value_parser = common_args::maybe_empty())]
    mount: Vec<PathBuf>,
}

impl Top {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        self.show(|| {
            let lab_sockets = running_labs().into_iter().flat_map(|lab| sockets_in(&lab.join(LAB)));
            sockets().into_iter().chain(lab_sockets).collect()
        })
    }

    /// Shows the nodes of a lab, whose control sockets are in `socket_dir`.
    pub(crate) fn run_in(mut self, socket_dir: PathBuf) -> Result<(), CommandError> {
        // Ignore `UO2CB_MOUNT`, which would select only one node of the lab.
        let variable = std::env::var_os("UO2CB_MOUNT").map(PathBuf::from);
        self.mount.retain(|dir| Some(dir) != variable.as_ref());
        self.show(move || sockets_in(&socket_dir))
    }

    fn show(self, list_sockets: impl Fn() -> Vec<PathBuf> + Send + 'static) -> Result<(), CommandError> {
        terminal::check()?;

        let mut selected_mounts = Vec::new();
        let mut selected_sockets = Vec::new();
        for dir in self.mount.iter().filter(|dir| !dir.as_os_str().is_empty()) {
            let found = choose(Some(dir))?;
            selected_mounts.extend(found.current_mounts());
            selected_sockets.push(found.socket);
        }

        // Add the sockets of the nodes given with `--mount`. The scan misses a node that belongs to a lab
        // with its own socket directory.
        let list_sockets = move || {
            let mut all = list_sockets();
            all.extend_from_slice(&selected_sockets);
            remove_duplicate_sockets(&mut all);
            all
        };
        let wanted = move |found: &Found| {
            selected_mounts.is_empty()
                || found.current_mounts().iter().any(|mount| selected_mounts.contains(mount))
        };
        let nodes = poll::start(list_sockets, wanted)?;

        run_event_loop(&nodes)
    }
}

/// Deduplicates by inode. On a lab node, the runtime directory is a bind mount of the lab's socket directory, so a
/// socket can have two paths.
fn remove_duplicate_sockets(sockets: &mut Vec<PathBuf>) {
    let mut inodes = HashSet::new();
    sockets.retain(|socket| socket.metadata().is_ok_and(|found| inodes.insert((found.dev(), found.ino()))));
}

/// Redraws the screen and handles keys until the user quits.
fn run_event_loop(nodes: &Mutex<Daemons>) -> Result<(), CommandError> {
    let mut screen = Screen::open()?;
    while !screen.is_stopped() {
        screen.draw(|size| draw::draw(size, &mut nodes.lock(), Instant::now()))?;

        let Some(key) = screen.read_key(REFRESH_INTERVAL)? else { continue };
        let mut nodes = nodes.lock();
        match key.code {
            KeyCode::Char('q') | KeyCode::Esc => break,
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => break,
            KeyCode::Tab => nodes.move_selection(1),
            KeyCode::BackTab => nodes.move_selection(-1),
            KeyCode::Down => nodes.row += 1,
            KeyCode::Up => nodes.row = nodes.row.saturating_sub(1),
            KeyCode::PageDown => nodes.row += 10,
            KeyCode::PageUp => nodes.row = nodes.row.saturating_sub(10),
            KeyCode::Right => nodes.region += 1,
            KeyCode::Left => nodes.region = nodes.region.saturating_sub(1),
            _ => {}
        }
    }
    Ok(())
}
