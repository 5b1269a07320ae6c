//! Writes the supervisor's log, and the log of injected faults that `uo2cb timeline` displays.

use std::fs::File;
use std::io::{self, Write};

use uo2cb_fast_clock::{FastClock, unix_now};
use uo2cb_process::json_line;
use uo2cb_protocol::journal::{FaultLine, FaultNames};
use uo2cb_protocol::violation_names::stack_violation;
use uo2cb_protocol::{Fault, FaultKind, FaultTarget, Time, Violation, host_name, make};

use super::fault_schedule::{FaultSchedule, FaultSet};
use super::node::Incarnation;
use crate::rpc::{FIRST_MANUAL_FAULT, ScheduledFault};
use crate::state_dir::LabDir;

pub(super) struct Journal {
    pub(super) log: File,
    faults: File,
    /// The name of the lab directory, which the timeline uses as the lab's label.
    lab: String,
    /// The nodes' names, if they differ from n1, n2, ...
    names: Vec<String>,
    /// The active faults that do not come from a check's schedule. Each is paired with the incarnation of its
    /// target node at the time of injection.
    open: Vec<(Fault, Incarnation)>,
    /// The active faults of a check's schedule, each with its start time.
    scheduled: Vec<(ScheduledFault, Time)>,
    /// The requests that the current fault of the fence device has refused.
    failed_fences: Vec<Fault>,
    /// The first write error in any log of the lab, including the nodes' logs.
    error: Option<String>,
    /// The source of the timestamps, if it is not real time.
    pub(super) clock: Option<FastClock>,
}

impl Journal {
    pub(super) fn new(lab_dir: &LabDir, names: Vec<String>) -> io::Result<Self> {
        let open = |path| File::options().create(true).append(true).open(path);
        let lab = lab_dir.path().file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self {
            log: open(lab_dir.supervisor_log())?,
            faults: open(lab_dir.fault_log())?,
            lab,
            names,
            open: Vec::new(),
            scheduled: Vec::new(),
            failed_fences: Vec::new(),
            error: None,
            clock: None,
        })
    }

    fn now(&self) -> Time {
        unix_now(self.clock.as_ref()).into()
    }

    /// Returns an error message if a write to the logs has failed. Such a failure does not stop the lab,
    /// because fencing must work even on a full disk.
    pub(super) fn error(&self) -> Option<String> {
        self.error.clone()
    }

    fn record_result(&mut self, file: &str, result: io::Result<()>) {
        if let Err(error) = result {
            self.record_error(file, &error.to_string());
        }
    }

    /// Records that a write to the log named `file` has failed.
    pub(super) fn record_error(&mut self, file: &str, why: &str) {
        self.error.get_or_insert_with(|| format!("cannot write {file}: {why}"));
    }

    pub(super) fn log_line(&mut self, line: &str) {
        let result = writeln!(self.log, "{} {line}", self.now());
        self.record_result("lab.log", result);
    }

    /// Formats a fault for the logs, using the nodes' configured names.
    fn format_fault(&self, fault: &Fault) -> String {
        fault.describe(&|num| self.node_name(num))
    }

    fn node_name(&self, num: u8) -> String {
        let name = usize::from(num).checked_sub(1).and_then(|index| self.names.get(index));
        name.cloned().unwrap_or_else(|| host_name(num))
    }

    fn node_names(&self, fault: &Fault) -> Option<FaultNames> {
        let node = self.node_name(fault.target.node?);
        Some(FaultNames { node, by: fault.by.map(|by| self.node_name(by)) })
    }

    /// Records the scheduled faults that have started or ended since the last call. Each fault gets its own
    /// start entry and heal entry, even if it overlaps another fault on the same network link.
    pub(super) fn record_schedule(&mut self, schedule: &FaultSchedule) {
        // Both lists are usually the same, and in the same order.
        if schedule.scheduled().eq(self.scheduled.iter().map(|(recorded, _)| recorded)) {
            return;
        }

        let active = FaultSet::new(schedule.scheduled());
        let recorded = FaultSet::new(self.scheduled.iter().map(|(recorded, _)| recorded));
        let started: Vec<_> =
            schedule.scheduled().filter(|scheduled| !recorded.contains(scheduled)).collect();
        let (kept, ended) =
            std::mem::take(&mut self.scheduled).into_iter().partition(|(one, _)| active.contains(one));
        self.scheduled = kept;

        for (scheduled, started) in ended {
            if scheduled.fault.is_of_fence_device() {
                self.failed_fences.clear();
            }
            let time = if scheduled.duration.is_zero() { started } else { self.now() };
            self.record_end(&scheduled, time);
        }

        for scheduled in started {
            let time = self.now();
            self.record_start(scheduled, time);
            self.scheduled.push((scheduled.clone(), time));
        }
    }

    /// Records that a scheduled fault has taken effect.
    pub(super) fn record_start(&mut self, step: &ScheduledFault, time: Time) {
        let text = self.format_fault(&step.fault);
        self.log_line(&text);
        self.write_at(time, FaultLine { fault: Some(text), ..scheduled_entry(step) });
    }

    /// Records the end of a fault from [`record_start`](Self::record_start).
    pub(super) fn record_end(&mut self, step: &ScheduledFault, time: Time) {
        self.write_at(
            time,
            FaultLine { healed: Some(self.format_fault(&step.fault)), ..scheduled_entry(step) },
        );
    }

    /// Records a fault, unless [`record_schedule`](Self::record_schedule) has recorded an identical one.
    pub(super) fn record_fault(&mut self, fault: Fault, incarnation: Incarnation) {
        if !self.scheduled.iter().any(|(scheduled, _)| scheduled.fault == fault) {
            self.record_unscheduled_fault(fault, incarnation);
        }
    }

    /// Records a fault that does not come from the schedule. It is recorded even if an identical scheduled
    /// fault is active, because it may outlast the scheduled one.
    pub(super) fn record_unscheduled_fault(&mut self, fault: Fault, incarnation: Incarnation) {
        if !self.open.iter().any(|(open, _)| *open == fault) {
            let text = self.format_fault(&fault);
            self.log_line(&text);
            self.write(make!(FaultLine { fault: Some(text), details: Some(fault.clone()) }));
            self.open.push((fault, incarnation));
        }
    }

    /// Records that the device has refused a request of the node `by` to fence `target`. Retries are omitted. The entry
    /// does not use [`Fault::by`], because readers take that for a kill.
    pub(super) fn record_failed_fence(&mut self, by: u8, peer: u8) {
        let target = make!(FaultTarget { node: Some(by), other: Some(peer) });
        let fault = make!(Fault { kind: FaultKind::FenceFails, target });
        if self.failed_fences.contains(&fault) {
            return;
        }

        let text = self.format_fault(&fault);
        let time = self.now();
        self.log_line(&text);
        self.write_at(time, make!(FaultLine { fault: Some(text.clone()), details: Some(fault.clone()) }));
        self.write_at(time, make!(FaultLine { healed: Some(text), details: Some(fault.clone()) }));
        self.failed_fences.push(fault);
    }

    pub(super) fn record_violation(&mut self, violation: Violation) {
        let text = format!("{}: {}", violation.rule, violation.text);
        self.log_line(&format!("FAIL  {}: {}", stack_violation(&violation.rule), violation.text));
        // Write the violation as a fault entry followed by a heal entry. A program that does not know the
        // `broken` field then sees a fault that heals immediately.
        self.write(make!(FaultLine { fault: Some(text.clone()), broken: Some(violation.clone()) }));
        self.write(make!(FaultLine { healed: Some(text), broken: Some(violation) }));
    }

    /// The active network faults that do not come from a check's schedule.
    pub(super) fn open_network_faults(&self) -> Vec<Fault> {
        self.open.iter().map(|(fault, _)| fault.clone()).filter(Fault::is_of_network).collect()
    }

    pub(super) fn record_healed(&mut self, is_active: impl Fn(&Fault, Incarnation) -> bool) {
        let open = std::mem::take(&mut self.open);
        let (open, ended) = open.into_iter().partition(|(fault, incarnation)| is_active(fault, *incarnation));
        self.open = open;
        for (fault, _) in ended {
            self.write(make!(FaultLine { healed: Some(self.format_fault(&fault)), details: Some(fault) }));
        }
    }

    fn write(&mut self, entry: FaultLine) {
        let time = entry.broken.as_ref().map_or_else(|| self.now(), |broken| broken.time);
        self.write_at(time, entry);
    }

    pub(super) fn write_at(&mut self, time: Time, entry: FaultLine) {
        let names = entry.details.as_ref().and_then(|fault| self.node_names(fault));
        let entry = FaultLine { lab: Some(self.lab.clone()), names, time, ..entry };
        let result = self.faults.write_all(json_line(&entry).as_bytes());
        self.record_result("faults.log", result);
    }
}

fn scheduled_entry(scheduled: &ScheduledFault) -> FaultLine {
    let fault_number = Some(scheduled.number).filter(|number| *number < FIRST_MANUAL_FAULT);
    make!(FaultLine { details: Some(scheduled.fault.clone()), fault_number })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::{Duration, Instant};

    use tempfile::NamedTempFile;

    use super::*;

    fn journal(file: &NamedTempFile) -> Journal {
        Journal {
            clock: None,
            log: tempfile::tempfile().unwrap(),
            faults: file.reopen().unwrap(),
            lab: "lab".into(),
            names: Vec::new(),
            open: Vec::new(),
            scheduled: Vec::new(),
            failed_fences: Vec::new(),
            error: None,
        }
    }

    /// The fault number of each entry, and whether the entry is a heal.
    fn entries(file: &NamedTempFile) -> Vec<(Option<usize>, bool)> {
        let text = std::fs::read_to_string(file.path()).unwrap();
        let entries = text.lines().map(|line| serde_json::from_str::<FaultLine>(line).unwrap());
        entries.map(|entry| (entry.fault_number, entry.healed.is_some())).collect()
    }

    #[test]
    fn a_fault_is_recorded_with_the_names_of_its_nodes() {
        let file = NamedTempFile::new().unwrap();
        let mut journal = Journal { names: vec!["a".into(), "b".into()], ..journal(&file) };
        let target = make!(FaultTarget { node: Some(2) });
        journal.record_fault(make!(Fault { kind: FaultKind::Kill, by: Some(1), target }), (0, 0));

        let entry: FaultLine = serde_json::from_slice(&std::fs::read(file.path()).unwrap()).unwrap();
        assert_eq!(entry.fault.as_deref(), Some("b killed by a"));
        assert_eq!(entry.names, Some(FaultNames { node: "b".into(), by: Some("a".into()) }));
    }

    #[test]
    fn each_requester_of_a_failed_fence_is_recorded_once() {
        let file = NamedTempFile::new().unwrap();
        let mut journal = journal(&file);
        for by in [2, 2, 1, 2] {
            journal.record_failed_fence(by, 3);
        }

        let text = std::fs::read_to_string(file.path()).unwrap();
        let faults: Vec<_> =
            text.lines().filter_map(|line| serde_json::from_str::<FaultLine>(line).unwrap().fault).collect();
        assert_eq!(faults, ["request by n2 to fence n3 failed", "request by n1 to fence n3 failed"]);
    }

    #[test]
    fn a_manual_fault_is_recorded_beside_an_identical_scheduled_one() {
        let file = NamedTempFile::new().unwrap();
        let mut journal = journal(&file);
        let cut = make!(Fault { kind: FaultKind::Partition, target: make!(FaultTarget { node: Some(2) }) });
        let mut schedule = FaultSchedule::default();
        let start = Instant::now();
        let second = Duration::from_secs(1);
        schedule
            .add(start, vec![ScheduledFault { number: 1, fault: cut.clone(), at: second, duration: second }]);

        for elapsed in 1..=2 {
            assert!(schedule.next(start + second * elapsed, &BTreeSet::new()).is_some());
            journal.record_schedule(&schedule);
            if elapsed == 1 {
                journal.record_unscheduled_fault(cut.clone(), (0, 0));
            }
        }
        journal.record_healed(|_, _| false);

        assert_eq!(entries(&file), [(Some(1), false), (None, false), (Some(1), true), (None, true)]);
    }

    #[test]
    fn identical_scheduled_faults_are_recorded_separately() {
        let file = NamedTempFile::new().unwrap();
        let mut journal = journal(&file);
        let cut = make!(Fault { kind: FaultKind::Partition, target: make!(FaultTarget { node: Some(2) }) });
        let mut schedule = FaultSchedule::default();
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let scheduled = |number| ScheduledFault {
            number,
            fault: cut.clone(),
            at: second * number as u32,
            duration: second * 2,
        };
        schedule.add(start, vec![scheduled(1), scheduled(2)]);

        for elapsed in 1..=4 {
            assert!(schedule.next(start + second * elapsed, &BTreeSet::new()).is_some());
            journal.record_schedule(&schedule);
            // Imitate the supervisor, which also calls `record_fault` when it injects a scheduled fault.
            if elapsed <= 2 {
                journal.record_fault(cut.clone(), (0, 0));
            }
        }

        assert_eq!(entries(&file), [(Some(1), false), (Some(2), false), (Some(1), true), (Some(2), true)]);
    }
}
