//! Replays a history through the [`Checker`], and collects the facts that a verdict needs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use uo2cb_core::{Instant, NodeNum};

use super::model::{ClusterModel, Resource, Role, Roles};
use super::run_history::{Entry, Event, FenceStep, History};
use super::scenario::Scenario;
use crate::checker::{self, Checker, Fault};

/// The fault of a run.
#[derive(Clone, Copy, Debug)]
pub struct Injection {
    /// The Unix time.
    pub time: Duration,
    /// The kind of fault.
    pub scenario: Scenario,
    /// The index of the node on which the fault was injected.
    pub target: usize,
    /// The index of the resource that was made to fail, if any.
    pub resource: Option<usize>,
}

/// A fence action or a reset after the fault was injected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Fencing {
    pub(crate) time: Duration,
    pub(crate) by: usize,
    pub(crate) target: usize,
    pub(crate) method: FenceMethod,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FenceMethod {
    /// A device, and the last step of its action.
    Device(usize, FenceStep),
    Watchdog,
    Panic,
}

/// A file system for one node that was mounted on two. Each mount is a resource and a node.
pub(crate) struct DoubleMount<'a> {
    pub(crate) time: Duration,
    pub(crate) disk: &'a str,
    pub(crate) mounts: [(usize, usize); 2],
}

/// Whether the cluster stabilized in each phase of a run. A field is `None` if the driver did not wait for a
/// stable state in that phase.
#[derive(Default)]
pub(crate) struct Stabilized {
    pub(crate) before_fault: Option<bool>,
    pub(crate) during_fault: Option<bool>,
    pub(crate) after_fault: Option<bool>,
}

/// The state of the cluster at the end of a history, and how it got there.
pub struct Replay<'a> {
    pub(crate) model: &'a ClusterModel,
    pub(crate) checker: Checker,
    /// The fault, once it has been injected.
    pub injection: Option<Injection>,
    pub(crate) before_fault: Roles,
    /// When the fault was healed, and the roles that were running at that time.
    pub(crate) at_heal: Option<(Roles, Duration)>,
    /// The longest outage that ended before any lost node returned.
    pub(crate) downtime: Option<Duration>,
    /// The nodes on which each role was started while the fault lasted, in order.
    pub(crate) takeovers: BTreeMap<Role, Vec<usize>>,
    /// How often each resource was started after the fault was healed.
    pub(crate) restarts: BTreeMap<usize, usize>,
    pub(crate) fencings: Vec<Fencing>,
    pub(crate) double_mounts: Vec<DoubleMount<'a>>,
    pub(crate) rejected_devices: BTreeSet<usize>,
    pub(crate) unclean: BTreeSet<usize>,
    pub(crate) stabilized: Stabilized,
    pub(crate) noticed: bool,
    pub(crate) has_unexpected_failure: bool,
    /// The nodes that have no access to the shared disks.
    storage_fenced: BTreeSet<usize>,
    /// The nodes that have power, but take no part in the cluster.
    pub absent: BTreeSet<usize>,
    /// The number of failed stops.
    pub failed_stops: usize,
    pub(crate) end: Duration,
}

fn node_num(index: usize) -> NodeNum {
    NodeNum::new(index as u64 + 1).expect("a cluster has at most 16 nodes")
}

pub(crate) fn node_index(node: NodeNum) -> usize {
    usize::from(node.get()) - 1
}

impl<'a> Replay<'a> {
    /// Replays a whole history.
    pub fn new(model: &'a ClusterModel, history: &History) -> Self {
        let mut replay = Self {
            model,
            checker: Checker::new(
                model.resources.iter().map(Resource::limits).collect(),
                model.nodes().len(),
            ),
            injection: None,
            before_fault: Roles::new(),
            at_heal: None,
            downtime: None,
            takeovers: BTreeMap::new(),
            restarts: BTreeMap::new(),
            fencings: Vec::new(),
            double_mounts: Vec::new(),
            rejected_devices: BTreeSet::new(),
            unclean: BTreeSet::new(),
            stabilized: Stabilized::default(),
            noticed: false,
            has_unexpected_failure: false,
            storage_fenced: BTreeSet::new(),
            absent: BTreeSet::new(),
            failed_stops: 0,
            end: Duration::ZERO,
        };

        for entry in history.entries() {
            replay.handle(*entry);
        }
        replay
    }

    /// The roles that are running.
    pub fn roles(&self) -> BTreeMap<Role, BTreeSet<usize>> {
        let mut roles = Roles::new();
        for (node, instance, promoted) in self.checker.active() {
            roles.entry(Role { resource: instance.service, promoted }).or_default().insert(node_index(node));
        }
        roles
    }

    /// Chooses the node on which to inject a stop failure, which is normally `planned`. The lab may have placed the
    /// resources differently than `crm_simulate` predicted. If that leaves `planned` without resources, a
    /// node that runs resources is chosen instead.
    pub fn choose_target(&self, planned: usize) -> usize {
        let all = self.model.targets(Scenario::StopFailure);
        let busy = self.model.busy_nodes(&self.roles());
        let rank = all.iter().filter(|node| !busy.contains(node)).position(|node| *node == planned);
        let unplanned = busy.iter().filter(|node| !all.contains(node));
        rank.and_then(|rank| unplanned.chain(&busy).nth(rank).or(busy.first())).copied().unwrap_or(planned)
    }

    /// Whether a fencing race or a fencing loop has occurred, so that the run need not continue.
    pub fn is_decided(&self) -> bool {
        self.checker.all_nodes_were_off() || self.checker.goes_on()
    }

    /// Whether any node has been powered off, reset or cut off from the shared disks.
    pub fn has_fenced(&self) -> bool {
        self.fencings.iter().any(Fencing::is_effective)
    }

    /// Whether a node has been cut off from the shared disks, and its own attempt to fence a peer has failed.
    pub fn has_lost_storage_race(&self, node: usize) -> bool {
        let has_failed = |fencing: &Fencing| {
            fencing.by == node && matches!(fencing.method, FenceMethod::Device(_, FenceStep::Failed))
        };
        self.storage_fenced.contains(&node) && self.fencings.iter().any(has_failed)
    }

    /// In the node hang scenario, whether the target is still paused. A reset or power-off ends the pause.
    pub fn is_paused(&self) -> bool {
        self.injection.is_some_and(|fault| self.absent.contains(&fault.target))
    }

    /// Whether the fault has been injected and not yet healed.
    pub fn is_fault_active(&self) -> bool {
        self.injection.is_some() && self.at_heal.is_none()
    }

    /// Whether the fault of this scenario has been injected.
    pub(crate) fn is_scenario(&self, scenario: Scenario) -> bool {
        self.injection.is_some_and(|fault| fault.scenario == scenario)
    }

    fn handle(&mut self, Entry { time, node, event }: Entry) {
        let now = Instant::at(time);
        let num = node_num(node);
        self.end = time;

        let forwarded = match event {
            Event::Boots => checker::Event::Boots(num),
            Event::Off(by) => {
                let was_absent = self.absent.remove(&node);
                // A hung node cannot log its own watchdog reset, so infer the reset from the power-off.
                if by == Some(node) && self.is_scenario(Scenario::NodeHang) && was_absent {
                    self.add_fencing(Fencing { time, by: node, target: node, method: FenceMethod::Watchdog });
                }
                checker::Event::Off(num, by.map(node_num))
            }
            Event::Started(instance) | Event::Promoted(instance) => {
                let role = Role { resource: instance.service, promoted: matches!(event, Event::Promoted(_)) };
                let needs_disk = self.model.resources[role.resource].needs_shared_disk;
                if self.storage_fenced.contains(&node) && needs_disk {
                    return;
                } else if self.is_fault_active() {
                    self.takeovers.entry(role).or_default().push(node);
                } else if self.at_heal.is_some() && !role.promoted {
                    *self.restarts.entry(role.resource).or_default() += 1;
                }
                if role.promoted {
                    checker::Event::Promoted(num, instance)
                } else {
                    self.find_double_mount(time, role.resource, node);
                    checker::Event::Active(num, instance)
                }
            }
            Event::Stopped(instance) => checker::Event::Inactive(num, instance),
            Event::Demoted(instance) => checker::Event::Demoted(num, instance),
            Event::Paused => {
                self.absent.insert(node);
                checker::Event::Pauses(num)
            }
            Event::Resumed => {
                self.absent.remove(&node);
                checker::Event::Resumes(num)
            }
            Event::Fault(scenario, resource) => {
                return self.inject(Injection { time, scenario, target: node, resource });
            }
            Event::Released => {
                self.downtime.get_or_insert(self.checker.away());
                checker::Event::Healed
            }
            Event::Healed => return self.heal(time),
            _ => return self.observe(time, node, event),
        };
        self.checker.handle(now, forwarded);
    }

    /// Handles the events that the checker has no equivalent for.
    fn observe(&mut self, time: Duration, node: usize, event: Event) {
        match event {
            Event::Resets { by_watchdog } => {
                let method = if by_watchdog { FenceMethod::Watchdog } else { FenceMethod::Panic };
                self.add_fencing(Fencing { time, by: node, target: node, method });
            }
            Event::Fence { target, step: FenceStep::Unfenced, .. } => {
                self.storage_fenced.remove(&target);
            }
            Event::Fence { target, device, step } => {
                let method = FenceMethod::Device(device, step);
                self.add_fencing(Fencing { time, by: node, target, method });
                if step == FenceStep::StorageFenced {
                    self.fence_storage(time, target);
                }
            }
            Event::DaemonExited { is_permanent: true } => {
                self.absent.insert(node);
            }
            Event::StopFailed(_) => {
                self.failed_stops += 1;
                self.noticed = true;
            }
            Event::DeviceRejected(device) => {
                self.rejected_devices.insert(device);
            }
            Event::Noticed => self.noticed = true,
            Event::UnexpectedFailure => self.has_unexpected_failure = true,
            Event::Unclean => {
                self.unclean.insert(node);
            }
            Event::Stable | Event::Timeout => {
                let is_stable = Some(event == Event::Stable);
                if self.injection.is_none() {
                    self.stabilized.before_fault = is_stable;
                } else if self.is_fault_active() {
                    self.stabilized.during_fault = is_stable;
                } else {
                    self.stabilized.after_fault = is_stable;
                }
            }
            _ => {}
        }
    }

    /// Call this when `resource` starts on `node`. The checker itself finds two active copies of a resource
    /// that has only one instance.
    fn find_double_mount(&mut self, time: Duration, resource: usize, node: usize) {
        let resources = &self.model.resources;
        let Some(disk) = resources[resource].exclusive_disks.get(&node) else { return };
        if self.double_mounts.iter().any(|known| known.disk == disk) {
            return;
        }

        let mut active = self.checker.active().map(|(on, instance, _)| (instance.service, node_index(on)));
        let earlier = active.find(|(other, on)| {
            let is_second_copy = *other == resource && resources[resource].max_active == 1;
            *on != node && !is_second_copy && resources[*other].exclusive_disks.get(on) == Some(disk)
        });
        if let Some(earlier) = earlier {
            self.double_mounts.push(DoubleMount { time, disk, mounts: [earlier, (resource, node)] });
        }
    }

    fn add_fencing(&mut self, fencing: Fencing) {
        if self.injection.is_some() {
            self.noticed = true;
            self.fencings.push(fencing);
        }
    }

    /// Records that `node` has lost the shared disks. If a resource on the node needs those disks, it now
    /// counts as stopped. The node's other resources keep running.
    fn fence_storage(&mut self, time: Duration, node: usize) {
        self.storage_fenced.insert(node);
        let mut stopped: Vec<_> = self.checker.active().filter(|(on, ..)| node_index(*on) == node).collect();
        stopped.retain(|(_, instance, _)| self.model.resources[instance.service].needs_shared_disk);
        for (on, instance, _) in stopped {
            self.checker.handle(Instant::at(time), checker::Event::Inactive(on, instance));
        }
    }

    fn inject(&mut self, injection @ Injection { time, scenario, target, resource }: Injection) {
        self.injection = Some(injection);
        self.before_fault = self.roles();
        let alone = scenario.is_partition().then(|| node_num(target));
        self.checker.handle(Instant::at(time), checker::Event::Fault(Fault { alone, returns: false }));
        if let Some(resource) = resource {
            self.checker.set_available(Instant::at(time), node_num(target), resource, false);
        }
        if scenario == Scenario::CorosyncCrash {
            self.absent.insert(target);
        }
    }

    fn heal(&mut self, time: Duration) {
        let Some(Injection { scenario, target, .. }) = self.injection else { return };
        let now = Instant::at(time);
        let num = node_num(target);

        // If the majority cannot fence an isolated node, the services that remain on it are lost to the cluster.
        let is_stranded =
            scenario.is_partition() && self.model.nodes().len() > 2 && self.unclean.contains(&target);
        let stranded = 0..if is_stranded { self.model.resources.len() } else { 0 };
        self.downtime.get_or_insert(self.checker.away());
        self.at_heal = Some((self.roles(), time));
        for resource in stranded.clone() {
            self.checker.set_available(now, num, resource, false);
        }
        self.checker.handle(now, checker::Event::Healed);
        for resource in stranded {
            self.checker.set_available(now, num, resource, true);
        }

        let has_lost_storage = self.fencings.iter().any(|one| one.fences_storage_of(target));
        if scenario == Scenario::CorosyncCrash && !has_lost_storage {
            self.absent.remove(&target);
        }
    }
}

impl Fencing {
    /// Whether this action has cut `node` off from the shared disks without powering it off.
    pub(crate) fn fences_storage_of(&self, node: usize) -> bool {
        self.target == node && matches!(self.method, FenceMethod::Device(_, FenceStep::StorageFenced))
    }

    /// Whether this action has powered the target off, reset it, or cut it off from the shared disks.
    pub(crate) fn is_effective(&self) -> bool {
        !matches!(self.method, FenceMethod::Device(_, FenceStep::Done | FenceStep::Failed))
    }
}
