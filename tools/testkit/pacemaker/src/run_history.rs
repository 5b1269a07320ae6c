//! The history of one run: the events that the mock agents, the nodes and the driver append to one file.
//!
//! A line has the Unix time, a node and an event, as in `1767225600.5 n1 up web`. [`Event`] lists the forms.

use std::collections::HashMap;
use std::time::Duration;

use super::model::ClusterModel;
use super::scenario::Scenario;
use crate::checker::Instance;

/// An event on a node. Resources, devices and other nodes are given by their index in the model.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Event {
    /// `boots`
    Boots,
    /// `off [NODE]`: the node has lost power. `NODE` is the node that requested the power-off, if any.
    Off(Option<usize>),
    /// `resets watchdog` or `resets panic`: the node is about to reset itself.
    Resets {
        /// Whether the watchdog caused the reset.
        by_watchdog: bool,
    },
    /// `ended PROGRAM [STATUS]`: Corosync or Pacemaker has exited.
    DaemonExited {
        /// True if Pacemaker exited with status 100 and will not be restarted. Pacemaker uses that status
        /// when it learns that its node was fenced.
        is_permanent: bool,
    },
    /// `up RESOURCE`
    Started(Instance),
    /// `down RESOURCE`
    Stopped(Instance),
    /// `promoted RESOURCE`
    Promoted(Instance),
    /// `demoted RESOURCE`
    Demoted(Instance),
    /// `stuck RESOURCE`: a stop has failed.
    StopFailed(Instance),
    /// `fence NODE DEVICE STEP`: the node that logs this event uses `DEVICE` to fence `NODE`.
    Fence {
        /// The node to be fenced.
        target: usize,
        /// The device that is used.
        device: usize,
        /// The progress of the action.
        step: FenceStep,
    },
    /// `rejects DEVICE`: a fence agent has rejected its parameters.
    DeviceRejected(usize),
    /// `fault SCENARIO [RESOURCE]`: the driver injects the fault on the node.
    Fault(Scenario, Option<usize>),
    /// `paused`
    Paused,
    /// `resumed`
    Resumed,
    /// `noticed`: Pacemaker's status shows the fault.
    Noticed,
    /// `failure`: Pacemaker's status shows a failed action that the driver has not caused.
    UnexpectedFailure,
    /// `unclean`: the cluster is stable, but Pacemaker is still waiting for the node to be fenced.
    Unclean,
    /// `released`: the driver lets the fenced nodes boot. Services must have failed over by now.
    Released,
    /// `healed`
    Healed,
    /// `stable`: the cluster has finished reacting to the last change.
    Stable,
    /// `timeout`: the driver has given up waiting for the cluster to stabilize.
    Timeout,
}

/// The progress of a fence action.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FenceStep {
    /// `switching`: the device has accepted the request, and will power the target off.
    Switching,
    /// `done`: the agent reports success.
    Done,
    /// `isolated`: the target has lost access to the shared disks.
    StorageFenced,
    /// `unfenced`: the target has regained that access.
    Unfenced,
    /// `failed`
    Failed,
}

/// One line of the history.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// The Unix time.
    pub time: Duration,
    /// The index of the node.
    pub node: usize,
    /// The event.
    pub event: Event,
}

/// The parsed history, in chronological order.
pub struct History {
    entries: Vec<Entry>,
    nodes: usize,
    resources: HashMap<String, usize>,
    devices: HashMap<String, usize>,
}

impl History {
    /// Creates an empty history for a cluster.
    pub fn new(model: &ClusterModel) -> Self {
        Self {
            entries: Vec::new(),
            nodes: model.nodes().len(),
            resources: model.resources.iter().map(|resource| resource.name.clone()).zip(0..).collect(),
            devices: model.devices.iter().map(|device| device.name.clone()).zip(0..).collect(),
        }
    }

    /// The entries so far.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Adds complete lines. Returns the first line that is invalid as the error.
    pub fn append<'a>(&mut self, text: &'a str) -> Result<(), &'a str> {
        for line in text.lines().filter(|line| !line.is_empty()) {
            let entry = self.parse(line).ok_or(line)?;
            // The driver learns of a power-off after a delay, so lines are not always in order.
            let position = self.entries.partition_point(|earlier| earlier.time <= entry.time);
            self.entries.insert(position, entry);
        }
        Ok(())
    }

    fn parse(&self, line: &str) -> Option<Entry> {
        let fields: Vec<_> = line.split(' ').collect();
        let [time, on, event @ ..] = &fields[..] else { return None };
        let node = |name: &str| {
            name.strip_prefix('n')?.parse::<usize>().ok()?.checked_sub(1).filter(|node| *node < self.nodes)
        };
        let instance = |name: &str| {
            let (resource, number) = name.split_once(':').unwrap_or((name, "0"));
            Some(Instance { service: *self.resources.get(resource)?, number: number.parse().ok()? })
        };

        let event = match *event {
            ["boots"] => Event::Boots,
            ["off"] => Event::Off(None),
            ["off", by] => Event::Off(Some(node(by)?)),
            ["resets", why] => Event::Resets { by_watchdog: why == "watchdog" },
            ["ended", ref status @ ..] => {
                Event::DaemonExited { is_permanent: status == ["pacemaker", "100"] }
            }
            ["up", name] => Event::Started(instance(name)?),
            ["down", name] => Event::Stopped(instance(name)?),
            // The `promoted-max` limit applies to all instances together, so the instance number is ignored.
            ["promoted", name] => Event::Promoted(Instance { number: 0, ..instance(name)? }),
            ["demoted", name] => Event::Demoted(Instance { number: 0, ..instance(name)? }),
            ["stuck", name] => Event::StopFailed(instance(name)?),
            ["fence", target, device, step] => {
                let step = match step {
                    "switching" => FenceStep::Switching,
                    "done" => FenceStep::Done,
                    "isolated" => FenceStep::StorageFenced,
                    "unfenced" => FenceStep::Unfenced,
                    "failed" => FenceStep::Failed,
                    _ => return None,
                };
                Event::Fence { target: node(target)?, device: *self.devices.get(device)?, step }
            }
            ["rejects", device] => Event::DeviceRejected(*self.devices.get(device)?),
            ["fault", scenario] => Event::Fault(Scenario::from_name(scenario)?, None),
            ["fault", scenario, name] => {
                Event::Fault(Scenario::from_name(scenario)?, Some(instance(name)?.service))
            }
            ["paused"] => Event::Paused,
            ["resumed"] => Event::Resumed,
            ["noticed"] => Event::Noticed,
            ["failure"] => Event::UnexpectedFailure,
            ["unclean"] => Event::Unclean,
            ["released"] => Event::Released,
            ["healed"] => Event::Healed,
            ["stable"] => Event::Stable,
            ["timeout"] => Event::Timeout,
            _ => return None,
        };

        // The shell uses the locale's decimal separator, which may be a comma.
        let time = Duration::try_from_secs_f64(time.replace(',', ".").parse().ok()?).ok()?;
        Some(Entry { time, node: node(on)?, event })
    }
}
