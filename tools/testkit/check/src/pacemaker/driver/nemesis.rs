//! Injects a scenario's fault, and heals it.

use std::cmp::Reverse;
use std::fs;
use std::io::ErrorKind;
use std::time::Duration;

use uo2cb_lab::rpc::{LabRequest, LinkChange, NodeAction, ScheduledFault};
use uo2cb_pacemaker::{Event, Scenario, status_parser};
use uo2cb_protocol::{FaultKind, FaultTarget, make};
use uo2cb_sys::error::CommandError;

use super::{Driver, lab_number};
use crate::output_dir::owned_files::fault_markers;

impl Driver<'_> {
    /// Chooses the random fencing delays in advance, and writes them to files for the mock fence agent. Also
    /// sets `expects_race`.
    fn choose_fence_delays(&mut self) -> Result<(), CommandError> {
        let model = self.params.model;
        let Some(race) = model.race else { return Ok(()) };

        // Ask the scheduler which `priority-fencing-delay` applies if a given node fails. Before the first
        // boot the delay is 0, because no resource is running.
        let priority_delay = |node: usize| {
            if !self.is_up {
                return Some(0.0);
            }
            let graph = self.transition_graph(&self.all_nodes(), &["--node-fail", &model.nodes()[node]])?;
            Some(status_parser::priority_fencing_delay(&graph))
        };
        let [Some(first), Some(second)] = [0, 1].map(priority_delay) else {
            return Err(CommandError::new("cannot query the fencing delays in the lab: crm_simulate failed"));
        };

        let sample = race.sample_delays([first, second]);
        let random = sample.map_or([0.0; 2], |sample| sample.seconds);
        // A quorum device prevents the race, because it delays the two sides of a partition by different
        // amounts.
        self.expects_race =
            race.is_certain([first + random[0], second + random[1]]) && !model.network().quorum_device;

        let Some(sample) = sample else { return Ok(()) };
        self.outcome.race_percent = Some(sample.percent);
        for (time, node) in sample.seconds.iter().zip(1..) {
            self.write_marker(&format!("random.n{node}"), &format!("{time:.1}"))?;
        }
        Ok(())
    }

    fn request_on_target(&self, action: NodeAction) -> Result<(), CommandError> {
        self.send(LabRequest::Node { action, node: lab_number(self.outcome.target), after_ms: None })
    }

    pub(super) fn inject(&mut self) -> Result<(), CommandError> {
        let scenario = self.params.scenario;
        let target = self.outcome.target;
        let number = lab_number(target);
        let fault = format!("fault {}", scenario.name());
        let links = make!(FaultTarget { node: Some(number) });

        self.keeps_nodes_off = self.params.common.reboot_delay.is_none();
        self.earlier_stalls = self.count_stalls();

        match scenario {
            Scenario::NodeCrash => {
                self.write_marker(&format!("fail/power.n{number}"), "")?;
                self.record(&fault)?;
                self.record("off")?;
                self.request_on_target(NodeAction::Kill)
            }
            Scenario::NodeHang => {
                self.record(&fault)?;
                self.request_on_target(NodeAction::Pause)?;
                self.record("paused")?;

                let sbd = self.params.model.sbd.as_ref();
                let Some(sbd) = sbd.filter(|sbd| sbd.nodes.contains(&target)) else { return Ok(()) };

                // Simulate sbd's hardware watchdog, which resets a hung node, by scheduling a kill after the
                // watchdog timeout.
                let fault =
                    make!(uo2cb_protocol::Fault { kind: FaultKind::Kill, by: Some(number), target: links });
                let reset = ScheduledFault { number: 0, fault, at: sbd.timeout, duration: Duration::ZERO };
                self.send(LabRequest::Schedule { faults: vec![reset], min_holds_ms: Vec::new() })
            }
            Scenario::Partition | Scenario::PartitionedStart => {
                self.choose_fence_delays()?;
                self.write_marker(&format!("fail/cut.n{number}"), "")?;
                self.record(&fault)?;
                self.send(LabRequest::ChangeLinks { change: LinkChange::Cut, targets: vec![links] })
            }
            Scenario::CorosyncCrash => {
                self.record(&fault)?;
                let killed = self.run_on_node(target, &["sh", "-c", "kill -9 $(cat /run/corosync.pid)"]);
                if killed.is_none() {
                    return Err(CommandError::new("cannot kill Corosync in the lab"));
                }
                Ok(())
            }
            Scenario::StopFailure => self.inject_stop_failure(&fault),
        }
    }

    /// Makes a resource on the target node fail both its monitor and its stop action. Chooses the resource that is
    /// most likely to cause a violation.
    fn inject_stop_failure(&mut self, fault: &str) -> Result<(), CommandError> {
        let model = self.params.model;
        let target = self.outcome.target;
        let running = self.replay.roles().into_iter().filter(|(_, nodes)| nodes.contains(&target));
        let sort_key = |index: &usize| (Reverse(model.resources[*index].stop_failure_risk()), *index);
        let Some(index) = running.map(|(role, _)| role.resource).min_by_key(sort_key) else {
            return self.record(fault);
        };

        let name = &model.resources[index].name;
        let started = self.history.history.entries().iter().rev().find_map(|entry| match entry.event {
            Event::Started(instance) if entry.node == target && instance.service == index => {
                Some(instance.number)
            }
            _ => None,
        });

        // The instances of a globally unique clone have their number as a suffix.
        let instance = format!("{name}:{}", started.unwrap_or(0));
        let script = "[ -e \"/run/resource.$2\" ] || set -- \"$1\" \"$1\" \"$3\"; \
            : >\"/run/broken.$1\" && crm_resource --fail -r \"$2\" -N \"$3\"";
        self.record(&format!("{fault} {name}"))?;
        // Ignore the result. The command fails if the monitor action detected the failure first and the node
        // has already been fenced. The verdict checks separately that the fault took effect.
        self.run_on_node(target, &["sh", "-c", script, "fail", name, &instance, &model.nodes()[target]]);
        Ok(())
    }

    pub(super) fn heal(&mut self) -> Result<(), CommandError> {
        self.record("healed")?;
        self.write_marker("healed", "")?;

        let powered_off =
            self.all_nodes().into_iter().map(|node| self.dir.join(format!("off.n{}", lab_number(node))));
        for marker in fault_markers(self.dir).into_iter().chain(powered_off) {
            match fs::remove_file(&marker) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(CommandError::at(&marker, error));
                }
                _ => {}
            }
        }

        let is_hang = self.params.scenario == Scenario::NodeHang;
        if is_hang && self.is_running(self.outcome.target) && self.replay.is_paused() {
            self.record("resumed")?;
            // The request fails if the node has just been fenced, which is harmless.
            let _ = self.request_on_target(NodeAction::Resume);
        }
        self.send(LabRequest::ChangeLinks { change: LinkChange::Heal, targets: vec![FaultTarget::default()] })
    }

    pub(super) fn write_marker(&self, name: &str, text: &str) -> Result<(), CommandError> {
        fs::write(self.dir.join(name), text).map_err(|error| CommandError::at(&self.dir.join(name), error))
    }
}
