//! Decides whether the stack had a reason to fence a node.

use std::time::{Duration, Instant};
use std::{fs, thread};

use uo2cb_fast_clock::unix_now;
use uo2cb_lab::actions::is_interruption;
use uo2cb_lab::rpc::{FENCE_ACTION, Fence, ScheduledFault};
use uo2cb_protocol::{Fault, FaultKind, SERVICE, StackRule};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::psi::cpu_stall_time;

use super::Runner;
use super::service_start::has_open_port;
use crate::stack::config::REGION;
use crate::stack::fault_type::FaultType;
use crate::stack::generating::trial_timing::MARGIN;
use crate::stack::outcome::RunOutcome;
use crate::stack::running::isolation::Isolation;
use crate::stack::schedule::{is_disturbance, is_fault, may_affect, reboots_service};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// The host is starved if this many threads per CPU were runnable, on average.
const STARVING_THREADS_PER_CPU: usize = 4;
/// The host is also starved if the check, which wakes up several times a second, did not run for this long.
const STARVING_PAUSE: Duration = Duration::from_millis(800);

/// A boot may have been too slow if tasks waited for a CPU for this part of the time.
const SLOWING_STALL_PERCENT: u32 = 30;

struct Sample {
    at: Instant,
    /// The time since the previous sample.
    pause: Duration,
    runnable_threads: usize,
    /// The host's CPU stall time so far.
    stalled: Duration,
}

/// Samples the host's load. Watches the start of a run, until a fault or a node's exit gives the stack a reason to fence.
#[derive(Default)]
pub(super) struct FenceWatch {
    is_over: bool,
    samples: Vec<Sample>,
    /// The PID of the latest boot of the service that has served the cluster.
    ready_service: Option<u32>,
}

impl FenceWatch {
    pub(super) fn end(&mut self) {
        self.is_over = true;
    }

    fn sample(&mut self) {
        let pause = self.samples.last().map(|sample| sample.at.elapsed());
        if pause.is_some_and(|pause| pause < SAMPLE_INTERVAL) {
            return;
        }

        // The fourth field is RUNNABLE/TOTAL.
        let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
        let runnable = load.split([' ', '/']).nth(3).and_then(|count| count.parse().ok());
        let pause = pause.unwrap_or_default();
        self.samples.push(Sample {
            at: Instant::now(),
            pause,
            runnable_threads: runnable.unwrap_or(usize::from(u16::MAX)),
            stalled: cpu_stall_time(),
        });
    }

    /// Whether the start of the cluster or a starved host explains a fence that occurred `age` before `now`.
    fn explains(
        &self,
        fence: &Fence,
        outcome: &RunOutcome,
        detection_time: Duration,
        age: Duration,
        now: Instant,
    ) -> bool {
        !outcome.started
            || fence.time.unix() < outcome.schedule_start
            || self.was_starved_within(detection_time * 2 + age, now)
    }

    /// A weaker condition than starvation, because a stack needs the CPU for all of its start.
    pub(super) fn was_slowed_within(&self, period: Duration, now: Instant) -> bool {
        let period = period + SAMPLE_INTERVAL * 2;
        let first = self.samples.iter().find(|sample| now - sample.at <= period);
        let has_stalled = first.zip(self.samples.last()).is_some_and(|(first, last)| {
            last.stalled.saturating_sub(first.stalled) > (last.at - first.at) * SLOWING_STALL_PERCENT / 100
        });
        has_stalled || self.was_starved_within(period, now)
    }

    fn was_starved_within(&self, period: Duration, now: Instant) -> bool {
        let recent: Vec<_> = self.samples.iter().filter(|sample| now - sample.at <= period).collect();
        let cpus = thread::available_parallelism().map_or(1, usize::from);
        let runnable: usize = recent.iter().map(|sample| sample.runnable_threads).sum();
        runnable >= recent.len() * cpus * STARVING_THREADS_PER_CPU
            || recent.iter().any(|sample| sample.pause >= STARVING_PAUSE)
    }
}

impl Runner<'_> {
    /// Reports the first fence after the cluster has formed, if neither a fault nor the host can explain it.
    pub(super) fn check_first_fence(&mut self) -> Result<(), CommandError> {
        self.fence_watch.sample();
        self.record_absences();
        if self.fence_watch.is_over || self.outcome.killed_permanently {
            return Ok(());
        }

        let Some(fence) = self.snapshot.fences.first().cloned() else { return Ok(()) };
        self.fence_watch.end();
        let age = unix_now(None).saturating_sub(fence.time.unix());
        if self.fence_watch.explains(&fence, &self.outcome, self.check.detection_time(), age, Instant::now())
        {
            return Ok(());
        }

        let has_begun = |number| self.snapshot.injected.iter().any(|fault| fault.number == number);
        let steps = self.run.steps.iter().filter(|step| has_begun(step.number));
        match excuse(&fence, steps.map(|step| &step.fault)) {
            Excuse::Fault => Ok(()),
            Excuse::Doubtful => {
                self.outcome.has_suspicious_fence = true;
                Ok(())
            }
            Excuse::None => {
                let Fence { by, node, .. } = fence;
                let target = if by == node { "itself".into() } else { format!("n{node}") };
                let text = format!("n{by} fenced {target}, although no fault had been injected");
                self.report_violation(StackRule::NeedlessFence, by, REGION, text)
            }
        }
    }

    fn record_absences(&mut self) {
        if !self.outcome.started {
            return;
        }
        for node in 1..=self.check.config.nodes {
            self.outcome.record_presence(node, self.snapshot.members.contains(&node), unix_now(None));
        }

        let pid = self.snapshot.service_pid;
        self.fence_watch.ready_service = self.fence_watch.ready_service.or(pid);
        if self.fence_watch.ready_service != pid {
            let is_back = pid.is_some_and(has_open_port);
            self.outcome.record_presence(SERVICE, is_back, unix_now(None));
            if is_back {
                self.fence_watch.ready_service = pid;
            }
        }
    }

    /// Reports an isolated node that fences a peer.
    pub(super) fn check_isolations(&mut self) -> Result<(), CommandError> {
        if !self.outcome.violations.is_empty() || self.outcome.killed_permanently {
            return Ok(());
        }

        for isolation in Isolation::all(&self.outcome, self.check.config.nodes) {
            if let Some(text) = isolation.violation(&self.outcome) {
                return self.report_violation(StackRule::Minority, isolation.node, REGION, text);
            }
        }
        Ok(())
    }
}

#[derive(PartialEq, Debug)]
enum Excuse {
    None,
    /// The faults only delay calls, or concern other nodes.
    Doubtful,
    Fault,
}

/// Whether the steps that have begun explain a fence.
fn excuse<'a>(fence: &Fence, steps: impl Iterator<Item = &'a Fault>) -> Excuse {
    let mut excuse = Excuse::None;
    for fault in steps.filter(|fault| is_fault(fault) && fault.kind != FaultKind::Renumber) {
        if is_disturbance(fault) && (may_affect(fault, fence.node) || may_affect(fault, fence.by)) {
            return Excuse::Fault;
        }
        excuse = Excuse::Doubtful;
    }
    excuse
}

/// Returns the fences that targeted a healthy node, each with its time since the start of the run. A node is healthy if
/// it was a member when the fence was requested, and no fault or other fence had set it apart within `grace_period`.
///
/// A node cannot tell whether a fault has hit its peers too, so any fault lets it fence itself. It may also do so if
/// too few of the `nodes` are unaffected for a quorum.
pub(super) fn unprovoked_fences(
    outcome: &RunOutcome,
    fences: &[Fence],
    nodes: u8,
    grace_period: Duration,
) -> Vec<(Duration, Fence)> {
    let offset_of = |fence: &Fence| fence.time.unix().saturating_sub(outcome.start_time);
    let mut unprovoked = Vec::new();
    for fence in fences {
        let time = offset_of(request_for(outcome, fence));
        let begun = outcome.steps.iter().filter(|(begin, step)| is_fault(&step.fault) && *begin <= time);
        let (common, others): (Vec<_>, Vec<_>) = begun.partition(|(begin, step)| {
            // A tiebreaker may decide among isolated nodes.
            let is_isolated =
                Effect::of(&step.fault) == Some(Effect::Isolated) && time < *begin + step.duration;
            fence.by != fence.node && !is_isolated && has_hit_all_alike(outcome, step, fence.by, nodes)
        });

        // A stack may be unable to act during a common fault, and then finishes what it had begun before.
        let mut since = time;
        for (begin, step) in common {
            if end_of_effect(outcome, *begin, step).saturating_add(grace_period) > time {
                let formed = outcome.recoveries().filter(|recovery| recovery <= begin).max();
                since = since.min(formed.map_or(*begin, |formed| (formed + grace_period).max(*begin)));
            }
        }
        let is_recent = |end: Duration| end.saturating_add(grace_period) > since;

        let is_healthy = |node: &u8| {
            let follows_fault = others.iter().any(|(begin, step)| {
                may_affect(&step.fault, *node) && is_recent(end_of_effect(outcome, *begin, step))
            });
            let follows_fence = fences
                .iter()
                .any(|other| other.node == *node && other.time < fence.time && is_recent(offset_of(other)));
            // A node that has given up the region needs a fence, however long the stack must wait for one.
            let is_absent = outcome.absences_of(*node).iter().any(|absence| absence.contains(&time));
            !follows_fault && !follows_fence && !is_absent
        };
        let has_quorum = || (1..=nodes).filter(is_healthy).count() > usize::from(nodes / 2);
        if is_healthy(&fence.node) && (fence.by != fence.node || has_quorum()) {
            unprovoked.push((offset_of(fence), fence.clone()));
        }
    }
    unprovoked
}

/// The request that has led to `fence`. A slow device carries it out long after the stack has decided.
fn request_for<'a>(outcome: &'a RunOutcome, fence: &'a Fence) -> &'a Fence {
    let is_request = |request: &&Fence| {
        (request.by, request.node, request.booted) == (fence.by, fence.node, fence.booted)
            && request.time <= fence.time
    };
    outcome.fence_requests.iter().find(is_request).unwrap_or(fence)
}

/// What a fault does to each node that it concerns.
#[derive(Clone, Copy, PartialEq)]
enum Effect {
    Frozen,
    Isolated,
    WithoutService,
    SlowService,
}

impl Effect {
    /// Returns `None` for a fault that sets nodes apart even if all of them have it, as a random loss does.
    fn of(fault: &Fault) -> Option<Self> {
        let is_of_service = fault.names_service();
        match FaultType::of(fault)? {
            FaultType::Jitter | FaultType::PartitionGroups => None,
            FaultType::Loss if fault.ppm < Some(1_000_000) => None,
            FaultType::Delay if is_of_service => Some(Self::SlowService),
            _ if is_of_service => Some(Self::WithoutService),
            FaultType::Pause | FaultType::HangStack => Some(Self::Frozen),
            FaultType::Partition => Some(Self::Isolated),
            _ => None,
        }
    }
}

/// Whether all nodes have had the effect of `step` from its start to its end.
/// The planned times count, because the lab injects simultaneous faults one after the other.
fn has_hit_all_alike(outcome: &RunOutcome, step: &ScheduledFault, fencer: u8, nodes: u8) -> bool {
    let Some(effect) = Effect::of(&step.fault) else { return false };
    (1..=nodes).all(|node| {
        outcome.steps.iter().any(|(_, other)| {
            // A reboot may have ended the fencer's pause early.
            let duration = match effect {
                Effect::Frozen if node == fencer => outcome.actual_duration(other, nodes),
                _ => other.duration,
            };
            other.fault.concerns(node)
                && Effect::of(&other.fault) == Some(effect)
                && other.at <= step.at + MARGIN
                && other.at + duration + MARGIN >= step.at + step.duration
        })
    })
}

/// The time at which a fault that took effect at `begin` has ended. A fault at an action has no planned end.
fn end_of_effect(outcome: &RunOutcome, begin: Duration, step: &ScheduledFault) -> Duration {
    let fault = &step.fault;
    if reboots_service(fault) {
        let absence = outcome.absences_of(SERVICE).iter().find(|absence| absence.end > begin);
        return absence.map_or(begin + step.duration, |absence| absence.end);
    }
    let Some(call) = &fault.call else { return begin + step.duration };

    let hits_once = is_interruption(fault) && fault.target.node.is_some()
        || call.name == FENCE_ACTION && call.once == Some(true);
    if hits_once {
        return begin + Duration::from_millis(fault.ms.unwrap_or_default());
    }
    // The fault can hit again until the end of its stage.
    outcome.recoveries().filter(|time| *time > begin).min().unwrap_or(begin + step.duration)
}

#[cfg(test)]
mod tests {
    use uo2cb_protocol::{FaultTarget, make};

    use super::*;
    use crate::stack::test_history::{START, fence, history, ms, steps};

    #[test]
    fn only_a_fault_on_one_of_its_nodes_excuses_a_fence() {
        let fence = fence(1, 2, 0);
        let on = |kind, node| make!(Fault { kind, target: make!(FaultTarget { node: Some(node) }) });
        for (steps, expected) in [
            (vec![], Excuse::None),
            (vec![on(FaultKind::Mount, 2), on(FaultKind::Renumber, 2)], Excuse::None),
            (vec![on(FaultKind::SlowCall, 2), on(FaultKind::Pause, 3)], Excuse::Doubtful),
            (vec![on(FaultKind::Pause, 3), on(FaultKind::Pause, 2)], Excuse::Fault),
            (vec![on(FaultKind::Pause, 1)], Excuse::Fault),
        ] {
            assert_eq!(excuse(&fence, steps.iter()), expected, "{steps:?}");
        }
    }

    #[test]
    fn only_a_long_run_queue_or_a_pause_is_starvation() {
        let cpus = thread::available_parallelism().unwrap().get();
        let is_starved = |samples: &[(usize, u64)]| {
            let sample = |&(per_cpu, pause_ms): &(usize, u64)| Sample {
                at: Instant::now(),
                pause: Duration::from_millis(pause_ms),
                runnable_threads: per_cpu * cpus,
                stalled: ms(0),
            };
            FenceWatch { samples: samples.iter().map(sample).collect(), ..FenceWatch::default() }
                .was_starved_within(Duration::MAX, Instant::now())
        };

        assert!(!is_starved(&[(1, 300), (8, 300), (1, 300)]));
        assert!(is_starved(&[(8, 300), (8, 300), (1, 300)]));
        assert!(is_starved(&[(1, 300), (1, 800)]));
        assert!(!is_starved(&[(1, 799)]));
        assert!(is_starved(&[(4, 300); 3]));
        assert!(!is_starved(&[(4, 300), (4, 300), (3, 300)]));
        assert!(is_starved(&[]));
    }

    #[test]
    fn waits_for_a_cpu_slow_a_boot_down() {
        let start = Instant::now();
        for (stalled, is_slowed) in [(300, false), (301, true)] {
            let sample = |at, stalled| Sample {
                at: start + ms(at),
                pause: ms(200),
                runnable_threads: 0,
                stalled: ms(stalled),
            };
            let watch =
                FenceWatch { samples: vec![sample(0, 0), sample(1_000, stalled)], ..FenceWatch::default() };
            assert_eq!(watch.was_slowed_within(ms(1_000), start + ms(1_000)), is_slowed, "{stalled} ms");
        }
    }

    #[test]
    fn the_start_and_recent_starvation_explain_a_fence() {
        let start = Instant::now();
        let sample =
            |at, pause| Sample { at: start + ms(at), pause: ms(pause), runnable_threads: 0, stalled: ms(0) };
        let watch = FenceWatch { samples: vec![sample(0, 900), sample(6_000, 200)], ..FenceWatch::default() };

        for (started, at, now, expected) in [
            (true, 100, 6_501, false),
            (true, 100, 6_500, true),
            (true, 99, 6_501, true),
            (false, 100, 6_501, true),
        ] {
            let outcome = RunOutcome { started, schedule_start: START + ms(100), ..history(&[]) };
            let is_explained =
                watch.explains(&fence(1, 2, at), &outcome, ms(3_000), ms(500), start + ms(now));
            assert_eq!(is_explained, expected, "a fence at {at} ms, seen at {now} ms, started: {started}");
        }
    }

    #[test]
    fn a_fault_or_fence_of_the_victim_provokes_fences_for_the_grace_period() {
        let outcome = history(&steps("0s mount n2 V1\n0s pause n1 for 60s\n2s pause n2 for 3s"));
        let unprovoked = |fences: &[Fence]| {
            Vec::from_iter(
                unprovoked_fences(&outcome, fences, 3, ms(10_000)).iter().map(|(at, _)| at.as_millis()),
            )
        };

        for (at, count) in [(1_999, 1), (2_000, 0), (14_999, 0), (15_000, 1)] {
            assert_eq!(unprovoked(&[fence(1, 2, at)]).len(), count, "unprovoked fences at {at} ms");
        }

        let fences = [fence(1, 3, 20_000), fence(1, 2, 21_000), fence(1, 3, 29_999), fence(1, 2, 31_000)];
        assert_eq!(unprovoked(&fences), [20_000, 21_000, 31_000]);

        // n3 has a quorum again once n2 has recovered.
        assert_eq!(unprovoked(&[fence(3, 3, 14_999)]), [0; 0]);
        assert_eq!(unprovoked(&[fence(3, 3, 15_000)]), [15_000]);
    }

    const FREEZE: &str = "20s pause n1 for 8s\n20.1s hang-stack n2 for 8s\n20s pause n3 for 8s";

    fn is_unprovoked(outcome: &RunOutcome, fence: Fence) -> bool {
        !unprovoked_fences(outcome, &[fence], 3, ms(10_000)).is_empty()
    }

    #[test]
    fn a_fault_on_all_nodes_excuses_only_the_fence_of_the_own_node() {
        let on_each = |step: &str| ["n1", "n2", "n3"].map(|node| step.replace("NODE", node)).join("\n");
        for schedule in [
            FREEZE,
            "20s partition service for 8s",
            "20s partition service for 60s",
            "20s partition-in service for 8s",
            "20s kill service for 0.1s",
            "20s stop service for 8s",
            "20s pause service for 8s",
            "20s loss service 100% for 8s",
            "20s delay service 3s for 8s",
            "20s partition service for 8s\n21s partition-pair n2 service for 2s",
            "19s fence-fails for 8s\n20s partition service for 8s",
            "19s pause n3 for 1s\n20s partition service for 8s",
            &on_each("20s partition-pair NODE service for 8s"),
            &on_each("20s partition NODE for 8s"),
        ] {
            let outcome = history(&steps(schedule));

            assert!(is_unprovoked(&outcome, fence(1, 2, 28_050)), "a peer's fence after {schedule}");
            assert!(!is_unprovoked(&outcome, fence(2, 2, 28_050)), "a self-fence after {schedule}");
        }
    }

    #[test]
    fn a_freeze_is_common_even_if_a_busy_lab_has_paused_the_victim_late() {
        let mut outcome = RunOutcome { fences: vec![fence(1, 2, 28_050)], ..history(&steps(FREEZE)) };
        let is_on_victim = |(_, step): &&mut (Duration, ScheduledFault)| step.fault.concerns(2);
        outcome.steps.iter_mut().find(is_on_victim).unwrap().0 += ms(1_000);

        assert!(is_unprovoked(&outcome, fence(1, 2, 28_050)));
    }

    #[test]
    fn a_fault_that_sets_the_victim_apart_excuses_a_fence_beside_a_common_one() {
        for schedule in [
            "20s pause n1 for 8s\n20s pause n2 for 8s",
            "20s pause n1 for 5s\n20s pause n2 for 8s\n20s pause n3 for 8s",
            "17s pause n2 for 11s\n20s pause n1 for 8s\n20s pause n3 for 8s",
            "20s partition n1 for 9s\n20s partition n2 for 9s\n20s partition n3 for 9s",
            "20s partition-pair n1 service for 8s\n20s pause n2 for 8s\n20s pause n3 for 8s",
            "20s partition service for 5s\n21s partition-pair n2 service for 7s",
            "20s partition service for 8s\n21s kill-stack n2",
            "20s loss service 70% for 8s",
            // The stack could not act on the pause until the service was back.
            "1s pause n2 for 3s\n3s partition service for 25s",
            &format!("{FREEZE}\n21s kill n1 for 1s"),
        ] {
            assert!(!is_unprovoked(&history(&steps(schedule)), fence(1, 2, 28_050)), "{schedule}");
        }

        let recovered = history(&steps("1s pause n2 for 3s\n5s recover\n6s partition service for 22s"));
        assert!(is_unprovoked(&recovered, fence(1, 2, 28_050)));
    }

    #[test]
    fn a_node_is_not_healthy_until_it_has_rejoined() {
        let mut outcome = history(&steps("0s fence-fails for 40s\n1s kill-stack n2"));
        for (at, is_member) in [(0, true), (1_200, false), (30_000, false), (50_000, true), (55_000, true)] {
            outcome.record_presence(2, is_member, START + ms(at));
        }

        assert!(!is_unprovoked(&outcome, fence(1, 2, 49_999)));
        assert!(!is_unprovoked(&outcome, fence(2, 2, 49_999)));
        assert!(is_unprovoked(&outcome, fence(2, 1, 49_999)));
        assert!(is_unprovoked(&outcome, fence(1, 2, 50_000)));
    }

    #[test]
    fn a_crash_of_the_service_lasts_until_it_has_opened_a_port() {
        let mut outcome = history(&steps("1s kill service for 1s"));
        outcome.record_presence(SERVICE, false, START + ms(1_000));
        assert!(!is_unprovoked(&outcome, fence(2, 2, 99_000)));

        outcome.record_presence(SERVICE, true, START + ms(30_000));
        assert!(!is_unprovoked(&outcome, fence(2, 2, 39_999)));
        assert!(is_unprovoked(&outcome, fence(2, 2, 40_000)));
    }

    #[test]
    fn a_slow_fence_is_judged_at_its_request() {
        let schedule = steps("0s fence-slow 20s for 40s\n1s pause n2 for 3s\n30s pause n2 for 3s");
        for (requested, expected) in [(3_000, false), (15_000, true)] {
            let request = fence(1, 2, requested);
            let kill = Fence { booted: request.booted, ..fence(1, 2, requested + 20_000) };
            let outcome = RunOutcome { fence_requests: vec![request], ..history(&schedule) };

            assert_eq!(is_unprovoked(&outcome, kill), expected, "requested at {requested} ms");
        }
    }

    #[test]
    fn a_fault_at_an_action_ends_with_its_hold_or_its_stage() {
        for (fault, end) in [
            ("slow-call any after fence 2s", 3_000),
            ("stall-at-call n2 before symlink-peer 4s", 5_000),
            ("crash-at-call n2 after mkdir", 1_000),
            ("kill-stack-at-call all before unlink-peer", 8_000),
            ("slow-call n2 before unlink-peer 1s", 8_000),
        ] {
            let outcome = history(&steps(&format!("0s recover\n1s {fault}\n8s recover\n9s recover")));

            for (at, count) in [(end + 9_999, 0), (end + 10_000, 1)] {
                let unprovoked = unprovoked_fences(&outcome, &[fence(1, 2, at)], 3, ms(10_000));
                assert_eq!(unprovoked.len(), count, "unprovoked fences at {at} ms after {fault}");
            }
        }
    }
}
