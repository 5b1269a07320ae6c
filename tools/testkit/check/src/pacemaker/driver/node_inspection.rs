//! Inspects the nodes: runs the Pacemaker status commands on them, and reads their logs.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use uo2cb_lab::stack_process::StackProcess;
use uo2cb_pacemaker::status_parser::{self, StableState};
use uo2cb_pacemaker::{Entry, Event, Scenario, Violation, clear_cib_env};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;

use super::{Driver, Group, lab_number};
use crate::lab::artifact_paths::output_path;
use crate::lab::error_extraction::last_error_in;

impl Driver<'_> {
    /// Runs a command in Pacemaker's namespaces on a node. Returns its stdout, or `None` if it fails.
    pub(super) fn run_on_node(&self, node: usize, args: &[&str]) -> Option<String> {
        let enter = "read -r anchor </run/anchor; PATH=$PATH:/usr/sbin:/sbin CIB_shadow_dir=/run \
            exec timeout 60 nsenter -t \"$anchor\" -m -u -r \"$@\"";
        let argv: Vec<_> = ["sh", "-c", enter, "in"].iter().chain(args).map(Into::into).collect();

        let mut command = self.launcher.command(lab_number(node), &[], &argv).ok()?;
        let output = clear_cib_env(&mut command).stderr(Stdio::null()).output().ok()?;
        if !output.status.success() {
            return None;
        }
        Some(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Returns the node of a group on which to query Pacemaker. The target of the fault is the last choice, because
    /// its view is out of date when it resumes from a pause.
    fn observer(&self, group: &Group) -> Option<usize> {
        group.iter().copied().min_by_key(|node| *node == self.outcome.target)
    }

    /// Queries the group's state with `crm_mon`. Returns `None` if the query fails or the group is not yet
    /// stable.
    pub(super) fn stable_state(&self, group: &Group) -> Option<StableState> {
        let status = self.run_on_node(self.observer(group)?, &["crm_mon", "-1", "--output-as=xml"])?;
        status_parser::parse_stable_state(&status, self.params.model.nodes(), group)
    }

    /// Whether a controller in the group is running a transition or an election. This asks the controllers
    /// with `crmadmin`. Watching for activity is not enough, because a busy host may show none for a while.
    pub(super) fn is_in_transition(&self, group: &Group) -> bool {
        let ask = ["sh", "-c", "for node; do crmadmin -S \"$node\" || exit; done", "ask"];
        let args: Vec<_> =
            ask.into_iter().chain(group.iter().map(|node| &*self.params.model.nodes()[*node])).collect();
        let response = self.observer(group).and_then(|node| self.run_on_node(node, &args));
        response.is_none_or(|response| status_parser::is_in_transition(&response))
    }

    /// Returns the transition graph that the scheduler computes for the group's live CIB. `options` are passed to
    /// `crm_simulate`.
    pub(super) fn transition_graph(&self, group: &Group, options: &[&str]) -> Option<String> {
        let script = "crm_simulate --live-check --run --save-graph=/run/graph.xml \"$@\" >/dev/null \
            && cat /run/graph.xml";
        self.run_on_node(self.observer(group)?, &[&["sh", "-c", script, "simulate"], options].concat())
    }

    fn log(&self, node: usize) -> String {
        String::from_utf8_lossy(&fs::read(output_path(self.dir, lab_number(node))).unwrap_or_default())
            .into_owned()
    }

    pub(super) fn has_logged(&self, nodes: &Group, message: &str) -> bool {
        nodes.iter().any(|node| self.log(*node).contains(message))
    }

    /// Whether a rebooted node has lost a running peer, before the first of the `violations`. Even a correct
    /// configuration can have a split brain after such a second fault.
    pub(super) fn has_second_fault(&self, violations: &[Violation]) -> bool {
        self.all_nodes().into_iter().any(|node| {
            let losses = fs::read_to_string(self.dir.join(format!("losses.n{}", lab_number(node))))
                .unwrap_or_default();
            // The decimal separator depends on the locale.
            let parse = |line: &str| Duration::try_from_secs_f64(line.replace(',', ".").parse().ok()?).ok();

            losses.lines().filter_map(parse).any(|time| {
                let is_first = violations.iter().all(|violation| time < violation.time);
                is_first && is_unexplained_loss(self.history.history.entries(), node, time)
            })
        })
    }

    /// Counts Corosync's reports of CPU starvation in the nodes' logs. Skips the node that the scenario
    /// pauses on purpose.
    pub(super) fn count_stalls(&self) -> usize {
        let is_unpaused =
            |node: &usize| self.params.scenario != Scenario::NodeHang || *node != self.outcome.target;
        let nodes = self.all_nodes().into_iter().filter(is_unpaused);
        nodes.map(|node| self.log(node).matches(status_parser::CPU_STALL_MESSAGE).count()).sum()
    }

    /// Fails if a node's boot script, `node.sh`, has exited while the cluster is starting. The script
    /// normally runs until its node dies.
    pub(super) fn check_boot_scripts(&mut self) -> Result<(), CommandError> {
        if self.is_up || !self.snapshot.fences.is_empty() {
            return Ok(());
        }

        // Ignore exit statuses of 128 and above, which report a signal. The signal may be the SIGKILL of a
        // fence that the driver has not seen yet.
        let exit = |(node, stack): (&usize, &mut StackProcess)| {
            Some((lab_number(*node), stack.own_exit_status()?.code().filter(|code| *code < 128)?))
        };
        let Some((node, code)) = self.stacks.iter_mut().find_map(exit) else { return Ok(()) };

        let log = output_path(&self.params.common.output.join(self.params.name), node);
        let why = last_error_in(&log);
        let log = escape_path(&log);
        if usize::from(node) > self.all_nodes().len() {
            return Err(CommandError::new(format!(
                "the cluster did not start in the lab: the quorum device's server exited with status {code}: {why}; \
                 check the installation of corosync-qnetd, and see {log}"
            )));
        }
        Err(CommandError::new(format!(
            "the cluster did not start in the lab: the boot script of n{node} exited with status {code}: {why}; \
             see {log}"
        )))
    }

    /// Returns a node that is waiting for the quorum device's first vote, and how often corosync-qdevice has exited
    /// there during the wait. Of several such nodes, returns the one with the most exits.
    pub(super) fn node_awaiting_vote(&self) -> Option<(usize, usize)> {
        let count_exits = |node| {
            let marker = |name| self.dir.join(format!("{name}.n{}", lab_number(node)));
            let statuses = fs::read_to_string(marker("vote-wait")).ok()?;
            if marker("ready").exists() { None } else { Some((node, statuses.lines().count())) }
        };
        self.all_nodes().into_iter().rev().filter_map(count_exits).max_by_key(|(_, exits)| *exits)
    }

    pub(super) fn missing_vote_error(&self, node: usize) -> CommandError {
        let log =
            self.params.common.output.join(self.params.name).join(format!("qdevice.n{}", lab_number(node)));
        let why = last_device_error(&String::from_utf8_lossy(&fs::read(&log).unwrap_or_default()));
        let name = &self.params.model.nodes()[node];
        let log = escape_path(&log);
        CommandError::new(format!(
            "the cluster did not start in the lab: the quorum device did not vote on {name}: {why}; \
             check quorum.device in corosync.conf, and see {log}"
        ))
    }

    /// Builds the error for a cluster that did not start. It quotes the first logged error, because the usual
    /// cause is a setting that Corosync or Pacemaker has rejected.
    pub(super) fn startup_error(&self) -> CommandError {
        if let Some((node, _)) = self.node_awaiting_vote() {
            return self.missing_vote_error(node);
        }

        let logged_error = |node| status_parser::first_error(&self.log(node)).map(str::to_owned);
        let why = self.all_nodes().into_iter().find_map(logged_error);
        let why = why.unwrap_or_else(|| last_error_in(&output_path(self.dir, 1)));
        let why = why.trim_end_matches('.');
        let dir = escape_path(&self.params.common.output.join(self.params.name));
        CommandError::new(format!("the cluster did not start in the lab: {why}; see {dir}/n1.out"))
    }
}

/// Quotes the last two distinct messages of corosync-qdevice, which often logs a cause and then its consequence.
fn last_device_error(log: &str) -> String {
    let mut messages = Vec::new();
    for line in log.lines() {
        let words: Vec<_> = line.split_whitespace().collect();
        // Omit a prefix such as `Jan 09 15:14:29 error`.
        let message = match &words[..] {
            [_, _, time, _, message @ ..] if time.matches(':').count() == 2 => message.join(" "),
            _ => words.join(" "),
        };
        if !message.is_empty() && !messages.contains(&message) {
            messages.push(message);
        }
    }

    if messages.is_empty() {
        return "corosync-qdevice logged no error".into();
    }
    messages[messages.len().saturating_sub(2)..].join(" | ").trim_end_matches('.').into()
}

/// Whether `node` had rebooted at `time`, and no node or daemon had ended since.
fn is_unexplained_loss(history: &[Entry], node: usize, time: Duration) -> bool {
    let mut boots = 0;
    let mut is_explained = false;
    for entry in history.iter().filter(|entry| entry.time <= time) {
        match entry.event {
            Event::Boots if entry.node == node => {
                boots += 1;
                is_explained = false;
            }
            Event::Off(_) | Event::Resets { .. } | Event::DaemonExited { .. } | Event::Fault(..) => {
                is_explained = true
            }
            _ => {}
        }
    }
    boots > 1 && !is_explained
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_error_is_quoted_once_and_without_timestamps() {
        for (log, expected) in [
            ("", "corosync-qdevice logged no error"),
            ("corosync-qdevice: Can't initialize logging.\n", "corosync-qdevice: Can't initialize logging"),
            (
                "Jan 09 15:14:28 error   older\nJan 09 15:14:29 crit    cause\nJan 09 15:14:29 error   consequence\n\
                 Jan 09 15:14:30 crit    cause\n",
                "cause | consequence",
            ),
        ] {
            assert_eq!(last_device_error(log), expected);
        }
    }

    #[test]
    fn a_loss_is_unexplained_only_between_a_reboot_and_the_next_fence() {
        let history = [
            (0, 0, Event::Boots),
            (0, 1, Event::Boots),
            (10, 0, Event::Off(None)),
            (20, 0, Event::Boots),
            (30, 1, Event::Off(Some(0))),
        ]
        .map(|(time, node, event)| Entry { time: Duration::from_secs(time), node, event });

        for (node, time, expected) in
            [(0, 5, false), (1, 15, false), (1, 25, false), (0, 25, true), (0, 35, false)]
        {
            assert_eq!(
                is_unexplained_loss(&history, node, Duration::from_secs(time)),
                expected,
                "{node} {time}"
            );
        }
    }
}
