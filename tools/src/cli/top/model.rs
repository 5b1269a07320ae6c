//! The state of `uo2cb top`: the last known state of each daemon, and the current selection.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use uo2cb::protocol::{self, Line, Status, Time};

use crate::cli::status_text::{name_and_number, repeat_suffix};
use crate::cli::watch;

const MAX_EVENTS: usize = 100;
const MAX_EXITED_DAEMONS: usize = 16;
/// A daemon that does not respond to a request within this time is shown as unresponsive.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// A report from the thread that polls a daemon.
#[derive(Debug)]
pub(super) enum Update {
    /// The daemon's mount point and PID.
    Found(Option<String>, Option<u32>),
    Status(Box<Status>),
    /// The delay until the next status request. No response is expected before then.
    NextPollIn(Duration),
    /// A line of the daemon's `watch` stream.
    Line(Box<Line>),
    /// The daemon cannot be queried at the moment, for this reason.
    Unresponsive(String),
    /// How the daemon exited: `Stopped` or `Dead`.
    Exited(Health),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Health {
    /// The daemon has not responded yet.
    New,
    Responsive,
    /// The daemon has not responded for this duration.
    Unresponsive(Duration),
    /// The daemon shut down cleanly.
    Stopped,
    /// The daemon exited without notice, because it was killed, crashed or self-fenced.
    Dead,
}

/// A running or exited daemon on this host.
#[derive(Debug)]
pub(super) struct Daemon {
    pub(super) mount: Option<String>,
    pub(super) pid: Option<u32>,
    pub(super) status: Status,
    answered: bool,
    /// Why the daemon does not respond, if known.
    pub(super) error: Option<String>,
    /// When the daemon last responded, or else when it was discovered.
    last_response: Instant,
    /// When the next request is due.
    next_poll: Instant,
    exit: Option<Health>,
    events: Vec<(Time, String)>,
}

impl Daemon {
    pub(super) fn health(&self, now: Instant) -> Health {
        let is_overdue = now.saturating_duration_since(self.next_poll) > RESPONSE_TIMEOUT;
        match self.exit {
            Some(exit) => exit,
            None if is_overdue || self.error.is_some() => Health::Unresponsive(self.status_age(now)),
            None if !self.answered => Health::New,
            None => Health::Responsive,
        }
    }

    pub(super) fn status_age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.last_response)
    }

    pub(super) fn local(&self) -> Option<&protocol::Node> {
        self.status.cluster.as_ref()?.nodes.iter().find(|node| node.local)
    }

    pub(super) fn name(&self) -> String {
        let fallback = || match &self.mount {
            Some(mount) => mount.rsplit('/').next().unwrap_or(mount).to_owned(),
            None => format!("pid {}", self.pid.unwrap_or_default()),
        };
        self.local().map_or_else(fallback, |node| node.name.clone())
    }

    /// The recent events, oldest first. They include events from before `uo2cb top` started.
    pub(super) fn events(&self) -> Vec<(Time, String)> {
        let mut events = self.events.clone();
        for refused in &self.status.refusals {
            events
                .push((refused.time, format!("rejected: {}{}", refused.line, repeat_suffix(refused.times))));
        }
        if let Some(fence) = &self.status.last_fence {
            events.push((fence.time, format!("previous daemon exited: {}", fence.why)));
        }

        events.sort_by_key(|(time, _)| *time);
        events
    }

    fn record_line(&mut self, line: &Line) {
        // For nodes that are already up, synthesize an up event at the time they came up.
        for up in line.watching.iter().flat_map(|watching| &watching.up) {
            let name = name_and_number(&up.node.name, Some(up.node.num));
            self.push_event(up.since, format!("{}{name} up", watch::region_prefix(up)));
        }
        if let Some(note) = &line.note {
            self.push_event(note.time, note.text.clone());
        }
        if let Some(event) = &line.event {
            self.push_event(event.time, watch::describe_event(event, true));
        }
    }

    fn push_event(&mut self, time: Time, text: String) {
        // Skip duplicates. They occur because each new subscription reports again which nodes are up.
        if !self.events.contains(&(time, text.clone())) {
            self.events.push((time, text));
        }
        let excess = self.events.len().saturating_sub(MAX_EVENTS);
        self.events.drain(..excess);
    }
}

/// All daemons, with the selection and the scroll position.
#[derive(Debug, Default)]
pub(super) struct Daemons {
    nodes: BTreeMap<usize, Daemon>,
    selected: Option<usize>,
    /// The first visible row and the first visible region.
    pub(super) row: usize,
    pub(super) region: usize,
}

impl Daemons {
    /// Applies an update to the daemon `number`. Daemons are numbered in the order of their discovery.
    pub(super) fn apply(&mut self, number: usize, update: Update, now: Instant) {
        if let Update::Found(mount, pid) = update {
            self.insert(number, mount, pid, now);
            return;
        }

        let Some(node) = self.nodes.get_mut(&number) else { return };
        match update {
            Update::Found(..) => {}
            Update::Status(status) => {
                // A parent of the mount point may have been renamed.
                if let Some(mount) = status.mounts.get(&protocol::View::Config) {
                    node.mount = Some(mount.clone());
                }
                node.status = *status;
                node.answered = true;
                node.error = None;
                node.last_response = now;
                node.next_poll = now;
            }
            Update::NextPollIn(time) => node.next_poll = now + time,
            Update::Line(line) => node.record_line(&line),
            Update::Unresponsive(why) => node.error = Some(why),
            Update::Exited(exit) => node.exit = Some(exit),
        }

        self.forget_oldest_exited();
    }

    fn insert(&mut self, number: usize, mount: Option<String>, pid: Option<u32>, now: Instant) {
        // A new daemon replaces an exited one on the same mount point.
        let selected = self.selected();
        self.nodes.retain(|_, old| old.exit.is_none() || old.mount.is_none() || old.mount != mount);
        if selected.is_some_and(|selected| !self.nodes.contains_key(&selected)) {
            self.selected = Some(number);
        }

        let daemon = Daemon {
            mount,
            pid,
            status: Status::default(),
            answered: false,
            error: None,
            last_response: now,
            next_poll: now,
            exit: None,
            events: Vec::new(),
        };
        self.nodes.insert(number, daemon);
    }

    fn forget_oldest_exited(&mut self) {
        let exited: Vec<_> =
            self.nodes.iter().filter(|(_, node)| node.exit.is_some()).map(|(id, _)| *id).collect();
        for old in exited.iter().rev().skip(MAX_EXITED_DAEMONS) {
            self.nodes.remove(old);
        }
    }

    pub(super) fn sorted(&self) -> Vec<(usize, &Daemon)> {
        let mut nodes: Vec<_> = self.nodes.iter().map(|(id, node)| (*id, node)).collect();
        nodes.sort_by_key(|(_, node)| {
            let cluster = node.status.cluster.as_ref().map(|cluster| cluster.name.clone());
            let num = node.local().and_then(|local| local.num);
            (num.is_none(), cluster, num, node.mount.clone())
        });
        nodes
    }

    /// Defaults to the first daemon.
    pub(super) fn selected(&self) -> Option<usize> {
        let chosen = self.selected.filter(|chosen| self.nodes.contains_key(chosen));
        chosen.or_else(|| self.sorted().first().map(|(id, _)| *id))
    }

    /// Wraps around at either end.
    pub(super) fn move_selection(&mut self, step: isize) {
        let ids: Vec<_> = self.sorted().into_iter().map(|(id, _)| id).collect();
        let at = ids.iter().position(|id| Some(*id) == self.selected()).unwrap_or(0);
        let next = at.checked_add_signed(step).unwrap_or(ids.len().saturating_sub(1));
        self.selected = ids.get(next).or(ids.first()).copied();
    }
}
