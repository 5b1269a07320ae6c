//! Injects and heals scheduled and manual faults.

use std::collections::BTreeSet;

use uo2cb_lan::{GATEWAY, Impairment};
use uo2cb_protocol::{Fault, FaultKind, FaultTarget, LabNodeState, SERVICE, host_name, make};

use super::active_faults::Links;
use super::fault_schedule::Step;
use super::network::{is_between_nodes, is_impaired};
use super::node::Incarnation;
use super::outages::{Outage, silence_limit};
use super::{Supervisor, find_node};
use crate::rpc::{self, FIRST_MANUAL_FAULT, LabAnswer, LinkChange, ScheduledFault};

const TOTAL_LOSS_PPM: u32 = 1_000_000;
const UNCERTAIN_OUTCOME: &str = "whether this outage fences a node depends on TCP and ARP timers that vary in real \
    time; the fast clock uses typical values, so confirm the outcome without --fast-clock";

impl Supervisor {
    pub(super) fn run_schedule(&mut self) {
        while self.shutdown_started.is_none() {
            let Some(step) = self.schedule.next(self.now(), &self.nodes_down()) else {
                // A network fault may have taken effect because a node has started.
                return self.journal.record_schedule(&self.schedule);
            };
            self.journal.record_schedule(&self.schedule);
            match step {
                Step::Inject(fault, number) => self.inject_scheduled(fault, number),
                Step::Heal(fault, number) => self.heal_scheduled(&fault, number),
                Step::Boot(node) => {
                    if let Err(error) = self.start_node(node) {
                        self.journal.log_line(&error.message);
                    }
                }
            }
        }
    }

    fn inject_scheduled(&mut self, fault: Fault, number: usize) {
        let node = fault.target.node.and_then(|num| find_node(&mut self.nodes, num).ok());
        let incarnation = node.as_ref().map_or((0, 0), |node| node.incarnation());
        match (&fault.kind, node) {
            (FaultKind::Kill, Some(node)) if node.is_down() => return,
            (FaultKind::Kill, Some(_)) => return self.kill(incarnation, fault.by),
            (FaultKind::Pause, Some(node)) => node.pause(),
            // A check unmounts the node's volumes first, and then requests the stop.
            (FaultKind::Stop, Some(node)) if number >= FIRST_MANUAL_FAULT || node.is_service() => {
                self.stop_node(incarnation.0);
            }
            (FaultKind::KillStack | FaultKind::TermStack | FaultKind::HangStack, Some(_)) => {
                let has_hit = self.signal_stack(incarnation.0, &fault.kind);
                if has_hit {
                    self.schedule.record_effect(number);
                    self.journal.record_schedule(&self.schedule);
                }
            }
            (FaultKind::Clock, Some(_)) => self.set_clock(incarnation.0, fault.seconds.unwrap_or_default()),
            _ if fault.is_of_network() => self.update_switch(),
            _ => {}
        }

        // The journal records the faults with a number separately, once they have an effect.
        if number == 0 {
            self.journal.record_fault(fault, incarnation);
        }
    }

    /// Heals a scheduled fault whose duration is over. If another fault of the same kind is still active on
    /// the target, that fault stays in effect.
    fn heal_scheduled(&mut self, fault: &Fault, number: usize) {
        let is_same = |other: &Fault| (&other.kind, &other.target) == (&fault.kind, &fault.target);
        let node = fault.target.node.filter(|_| !self.schedule.active_faults().any(is_same));
        match (&fault.kind, node) {
            _ if fault.is_of_network() => self.update_switch(),
            _ if fault.call.is_some() => self.end_action_fault(number),
            (FaultKind::Pause, Some(num)) => self.resume_node(num),
            (FaultKind::Clock, Some(num)) => self.set_clock(num, 0),
            _ => {}
        }
    }

    /// Updates the switch after a scheduled network fault has started or ended.
    fn update_switch(&mut self) {
        let schedule = Vec::from_iter(self.schedule.active());
        let ports = self.ports();
        self.network_faults.sync_schedule(&schedule, ports);
        if let Err(why) = self.network.set_link_table(self.network_faults.link_table()) {
            self.journal.log_line(&why);
        }
    }

    fn ports(&self) -> Vec<u8> {
        [GATEWAY].into_iter().chain(self.nodes.iter().map(|node| node.num)).collect()
    }

    /// Logs the faults that are no longer in effect as healed.
    pub(super) fn log_healed_faults(&mut self) {
        let nodes = &self.nodes;
        let link_table = self.network.link_table();
        let ports = self.ports();
        let schedule = &self.schedule;

        self.journal.record_healed(|fault, incarnation| {
            let node = nodes.iter().find(|node| Some(node.num) == fault.target.node);
            let is_in_state = |state| node.is_some_and(|node| node.state == state);
            let is_affected = |pair| link_table.get(&pair).is_some_and(|wire| is_impaired(*wire, fault));
            match fault.kind {
                FaultKind::Kill => {
                    !is_in_state(LabNodeState::Up)
                        || node.is_some_and(|node| node.incarnation() == incarnation)
                }
                FaultKind::Pause => is_in_state(LabNodeState::Paused),
                _ if fault.is_of_network() => {
                    rpc::selected_links(&fault.target, ports.clone()).into_iter().any(is_affected)
                }
                _ => schedule.active_faults().any(|active| active == fault),
            }
        });
    }

    /// Simulates a power loss on a node. `by` is the node whose process requested the kill, if any.
    pub(super) fn kill(&mut self, incarnation: Incarnation, by: Option<u8>) {
        let num = incarnation.0;
        self.refresh_call_faults(num);
        // Unplug the node first. Its peers must not receive the packets that the kernel sends when it closes
        // the killed process's sockets.
        if let Some(switch) = self.network.switch() {
            switch.unplug(num);
        }
        if let Ok(node) = find_node(&mut self.nodes, num) {
            node.kill();
            node.fenced_by = node.fenced_by.or(by);
            if let Some(observer) = &self.observer {
                observer.record_kill(by, num, node.booted);
            }
        }

        let target = make!(FaultTarget { node: Some(num) });
        self.journal.record_fault(make!(Fault { kind: FaultKind::Kill, by, target }), incarnation);
    }

    /// Takes down a node that has reset itself, unless it is already going down.
    pub(super) fn reset(&mut self, incarnation: Incarnation, how: &str) {
        if self.nodes.iter().any(|node| node.incarnation() == incarnation && !node.is_signaled()) {
            let num = incarnation.0;
            self.journal.log_line(&format!("{} resets itself: {how}", host_name(num)));
            // The service neither fences nor is fenced.
            self.kill(incarnation, Some(num).filter(|num| *num != SERVICE));
        }
    }

    /// Starts a clean shutdown of a node.
    pub(super) fn stop_node(&mut self, num: u8) {
        self.refresh_call_faults(num);
        let mut stacks = self.stack_exits.reported_processes();
        stacks.extend(self.manager.process(num).iter().flat_map(|running| running.process.descendants()));

        let Ok(node) = find_node(&mut self.nodes, num) else { return };
        // A stack may exit with an error after SIGTERM.
        if let Some(observer) = &self.observer {
            observer.record_kill(None, num, node.booted);
        }
        node.start_shutdown(&stacks);
    }

    pub(super) fn change_links(
        &mut self,
        change: LinkChange,
        targets: Vec<FaultTarget>,
    ) -> Result<LabAnswer, String> {
        let heals_all = matches!(change, LinkChange::Heal) && targets == [FaultTarget::default()];
        let is_manual_at_action =
            |step: &ScheduledFault| step.number >= FIRST_MANUAL_FAULT && step.fault.call.is_some();
        if heals_all && self.schedule.active().any(is_manual_at_action) {
            self.schedule.end_faults(self.now(), is_manual_at_action);
            if self.network.switch().is_none() {
                return Ok(LabAnswer::Done("healed".into()));
            }
        }

        let mut links = Links::new();
        for target in &targets {
            links.extend(self.resolve_links(target)?);
        }

        let fault = match change {
            LinkChange::Heal => return self.heal(&targets, &links),
            LinkChange::Cut => make!(Fault { kind: FaultKind::Partition }),
            LinkChange::Lose { ppm } => make!(Fault { kind: FaultKind::Loss, ppm: Some(ppm) }),
            LinkChange::Delay { ms, jitter_ms } => {
                make!(Fault { kind: FaultKind::Delay, ms: Some(ms), jitter_ms })
            }
        };
        self.impair(fault, targets, links)
    }

    /// Injects a manual network fault in addition to the active ones.
    fn impair(
        &mut self,
        mut fault: Fault,
        targets: Vec<FaultTarget>,
        links: Links,
    ) -> Result<LabAnswer, String> {
        self.network_faults.inject(&fault, links);
        self.network.set_link_table(self.network_faults.link_table())?;

        for target in targets {
            fault.target = target;
            // A loss or delay of zero only heals an earlier fault, so it is not recorded as a new one.
            if is_impaired(Impairment::default(), &fault) {
                self.journal.log_line(&fault.to_string());
            } else {
                self.journal.record_unscheduled_fault(fault.clone(), (0, 0));
            }
        }
        Ok(LabAnswer::done("impaired", self.track_outages()))
    }

    fn heal(&mut self, targets: &[FaultTarget], links: &Links) -> Result<LabAnswer, String> {
        self.network_faults.heal(links);
        self.network.set_link_table(self.network_faults.link_table())?;

        for target in targets {
            self.journal.log_line(&format!("heal {target}"));
        }
        self.log_partial_heals(links);
        Ok(LabAnswer::done("healed", self.track_outages()))
    }

    /// Ends each manual fault that has lost some of its links in `healed`, and records what remains as new faults.
    fn log_partial_heals(&mut self, healed: &Links) {
        let link_table = self.network_faults.link_table();
        for fault in self.journal.open_network_faults() {
            let mut links = rpc::affected_links(&fault, self.ports());
            links.retain(is_between_nodes);
            if links.is_disjoint(healed) {
                continue;
            }
            links.retain(|link| link_table.get(link).is_some_and(|wire| is_impaired(*wire, &fault)));

            // `log_healed_faults` ends the faults of which nothing remains.
            if links.is_empty() {
                continue;
            }

            self.journal.record_healed(|open, _| *open != fault);
            for &(from, to) in &links {
                let one_way = !links.contains(&(to, from));
                if one_way || from < to {
                    let target = make!(FaultTarget { node: Some(from), other: Some(to), one_way });
                    let mut remainder = fault.clone();
                    remainder.target = target;
                    remainder.group = None;
                    self.journal.record_unscheduled_fault(remainder, (0, 0));
                }
            }
        }
    }

    /// Records a change of the network. Returns a warning if the fast clock cannot predict its outcome.
    fn track_outages(&mut self) -> Vec<String> {
        if self.clock.is_none() {
            return Vec::new();
        }

        let mut partitioned = BTreeSet::new();
        for ((from, to), wire) in self.network.link_table() {
            if is_between_nodes(&(from, to)) && (wire.cut || wire.loss >= TOTAL_LOSS_PPM) {
                partitioned.insert((from.min(to), from.max(to)));
            }
        }
        let node_limit = |num, outage: &Outage| {
            let node = self.nodes.iter().find(|node| node.num == num)?;
            // In real time, a fenced node might have resumed its connection between two partitions.
            let might_survive = !node.is_down() || node.state == LabNodeState::Fenced && outage.has_flapped();
            let cluster = node.boot.cluster.as_ref()?;
            might_survive.then(|| silence_limit(&cluster.settings))
        };
        let limit =
            |(one, other), outage: &Outage| Some(node_limit(one, outage)?.min(node_limit(other, outage)?));
        let now = self.now();
        if self.outages.update(now, &partitioned, limit).is_empty() {
            return Vec::new();
        }

        self.journal.log_line(UNCERTAIN_OUTCOME);
        vec![UNCERTAIN_OUTCOME.into()]
    }

    /// Fails if `target` names an unknown node.
    fn resolve_links(&mut self, target: &FaultTarget) -> Result<Links, String> {
        for num in [target.node, target.other].into_iter().flatten() {
            find_node(&mut self.nodes, num)?;
        }
        Ok(rpc::selected_links(target, self.ports()))
    }
}
