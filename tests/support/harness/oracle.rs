//! Runs operation lists in a guest, so that the real kernel serves as the test oracle.

use std::time::Duration;

use crate::guest::{self, Builder, Error, Guest, Program};
use crate::heartbeat_disks::Images;
use crate::host_programs;
use crate::op_list::OpList;
use crate::starvation_monitor::Monitor;

/// The tree that a list runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tree {
    /// The tree of the node manager and the heartbeat.
    O2cb,
    /// The configfs tree of nvmet, which supports symlinks.
    Nvmet,
    /// The same tree as `O2cb`, plus test disks so that regions can start.
    Regions,
    /// The node manager's files in /sys/fs/o2cb. Lists reach the stack glue's files in /sys/fs/ocfs2 by a
    /// relative path, `@/../ocfs2`.
    Sysfs,
}

impl Tree {
    pub fn name(self) -> &'static str {
        match self {
            Self::O2cb => "o2cb",
            Self::Nvmet => "nvmet",
            Self::Regions => "regions",
            Self::Sysfs => "sysfs",
        }
    }
}

const BOOT_TIMEOUT: Duration = Duration::from_secs(300);
/// Time limit for one list; a list without running regions takes a few seconds.
const LIST_TIMEOUT: Duration = Duration::from_secs(300);
/// A marker that the guest prints after the probe's results. If the marker is not on a line of its own, the
/// probe died while printing a result.
const END_MARKER: &str = "@@end";

/// Runs `lists` in order in one guest with a kernel of `series`, and returns their results. `monitor` watches
/// QEMU for CPU starvation.
pub fn run_lists(
    series: &str,
    tree: Tree,
    lists: &[OpList],
    monitor: &Monitor,
) -> Result<Vec<Vec<String>>, Error> {
    let modules: &[&str] = match tree {
        Tree::O2cb | Tree::Regions => &["ocfs2_nodemanager"],
        Tree::Nvmet => &["nvmet"],
        // Load `ocfs2` as well. It registers the locking protocol version that the stack glue shows in
        // `max_locking_protocol`.
        Tree::Sysfs => &["ocfs2_stack_o2cb", "ocfs2"],
    };
    let mut builder = modules.iter().copied().fold(Guest::builder().kernel(series), Builder::module);
    builder = builder.program(&Program::read(&host_programs::test_binary("probe")?, "probe")?);
    for (at, list) in lists.iter().enumerate() {
        builder = builder.file(&format!("ops/{at}"), 0o644, list.text.clone().into_bytes());
    }

    let images = Images::new()?;
    let (root, more) = match tree {
        Tree::Sysfs => ("/sys/fs/o2cb", ""),
        Tree::Regions => (guest::TREE, " /sys/kernel/debug /dev/vda /dev/vdb /dev/vdc /dev/vdd"),
        Tree::O2cb | Tree::Nvmet => (guest::TREE, ""),
    };
    if tree == Tree::Regions {
        builder = images.add_to(builder);
    }

    let mut guest = builder.boot(BOOT_TIMEOUT)?;
    monitor.watch(guest.pid());

    let mut results = Vec::new();
    for (at, list) in lists.iter().enumerate() {
        let out = "/tmp/out";
        guest.run(&format!("probe --clean {root}"), LIST_TIMEOUT)?;
        // Write the results to a file first. Sending each one over the slow serial line would change the
        // timing of the list.
        let command = format!("probe {root}{more} < /ops/{at} > {out}; cat {out}; echo {END_MARKER}");
        if tree == Tree::Regions {
            guest.run(&watchdog(out), LIST_TIMEOUT)?;
        }
        let mut lines =
            guest.run(&command, LIST_TIMEOUT).map_err(|error| format!("{}: {error}", list.name))?;

        let wanted = list.operations().count();
        if lines.pop().as_deref() != Some(END_MARKER) || lines.len() != wanted {
            let have = lines.len();
            let lines = lines.join("\n");
            return Err(format!("{}: {have} answers to {wanted} operations\n{lines}", list.name).into());
        }
        results.push(lines);
    }
    Ok(results)
}

/// Returns a shell command that helps to diagnose a hung operation list. Shortly before `LIST_TIMEOUT`, the
/// command prints the probe's kernel stacks and its progress to the console.
fn watchdog(results: &str) -> String {
    let seconds = LIST_TIMEOUT.as_secs() - 30;
    let stacks = "for pid in $(pidof probe exe); do echo $pid; head -8 /proc/$pid/stack; done";
    format!(
        "(sleep {seconds}; {stacks}; echo after $(wc -l <{results}) answers: $(tail -3 {results})) >/dev/console 2>&1 &"
    )
}
