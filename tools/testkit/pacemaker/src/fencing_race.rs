//! Computes the probability of a fencing race between two nodes whose fencing delays are random.

use super::fence_agents::FenceKind;
use super::fence_devices::{Delay, FenceDevice, devices_for};

/// Seconds from a fence request to power-off. If the target sends its own request within this window, both
/// nodes are fenced.
const POWER_OFF_SECS: f64 = 2.0;
/// A difference between two nodes' fencing delays, in seconds, that is large enough to avoid a fencing race.
pub(crate) const SAFE_DELAY_GAP_SECS: f64 = 10.0;

/// A possible fencing race: two nodes that both keep running after a partition, and can each fence the other.
#[derive(Clone, Copy, Debug)]
pub struct FencingRace {
    pub(crate) delays: [Delay; 2],
    /// Whether `delays` alone decides the race. False if a node has further devices with delays of their own,
    /// or if a ping or reservation device can make one node's fencing attempt fail.
    pub(crate) depends_only_on_delays: bool,
}

/// Precomputed values for the random fencing delays, which make a scenario reproducible.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct DelaySample {
    /// The random part of each node's delay, in seconds.
    pub seconds: [f64; 2],
    /// The probability, in percent, that both nodes are fenced.
    pub percent: f64,
}

impl FencingRace {
    /// Describes the race between the two nodes. Returns `None` if one of them cannot be fenced.
    pub(crate) fn new(devices: &[FenceDevice]) -> Option<Self> {
        let delays =
            |node| devices_for(devices, node).into_iter().map(move |device| device.targets[&node].delay);
        let has_arbiter =
            devices.iter().any(|device| matches!(device.kind(), FenceKind::Ping | FenceKind::Reservation));
        // The race is predictable only if no device after a node's first one has a delay. Depending on the
        // fencing levels, such a delay might be added to the first device's delay.
        let has_further_delay = |node| delays(node).skip(1).any(|delay| delay != Delay::default());
        let depends_only_on_delays = !has_arbiter && !has_further_delay(0) && !has_further_delay(1);
        Some(Self { delays: [delays(0).next()?, delays(1).next()?], depends_only_on_delays })
    }

    /// Whether both nodes are certain to be fenced. `added` holds each node's extra delay in seconds, on top
    /// of its fixed delay.
    pub fn is_certain(&self, added: [f64; 2]) -> bool {
        self.depends_only_on_delays
            && (self.delays[0].fixed + added[0] - self.delays[1].fixed - added[1]).abs() < POWER_OFF_SECS
    }

    pub(crate) fn is_random(&self) -> bool {
        self.delays.iter().any(|delay| delay.random > 0.0)
    }

    /// Chooses values for the random delays. They bring the two nodes' delays as close
    /// together as possible. Returns `None` if neither delay is random.
    ///
    /// `priority_delays` holds each node's extra delay from `priority-fencing-delay`, in seconds.
    pub fn sample_delays(&self, priority_delays: [f64; 2]) -> Option<DelaySample> {
        let [one, other] = self.delays;
        if !self.is_random() {
            return None;
        }

        // The outcome depends only on the difference between the two nodes' delays. `lead` is the fixed part
        // of that difference.
        let lead = one.fixed - other.fixed + priority_delays[0] - priority_delays[1];
        let min_lead = lead - other.random;
        let max_lead = lead + one.random;

        // The random delays are uniformly distributed. Divide each into 100 steps and evaluate all pairs.
        let steps = |delay: Delay| (0..100).map(move |step| delay.random * (f64::from(step) + 0.5) / 100.0);
        let leads = steps(one).flat_map(|own| steps(other).map(move |others| lead + own - others));
        let percent = leads.filter(|lead| lead.abs() < POWER_OFF_SECS).count() as f64 / 100.0;

        let is_possible = min_lead < POWER_OFF_SECS && max_lead > -POWER_OFF_SECS;
        let percent = if is_possible { percent.max(1.0) } else { 0.0 };
        let offset = 0_f64.clamp(min_lead, max_lead) - lead;
        Some(DelaySample { seconds: [offset.max(0.0), (-offset).max(0.0)], percent })
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::device;
    use super::*;

    #[test]
    fn sampled_delays_produce_a_race_if_one_is_possible() {
        for (a, b, priority_delay, expected) in [
            ("", "", 0.0, None),
            ("pcmk_delay_base=20 pcmk_delay_max=15", "", 0.0, None),
            // The expected percentages of the next three cases are 1 - (1 - 2/15)², 2/15, and 1 - (1 - 2/3)².
            ("pcmk_delay_max=15", "pcmk_delay_max=15s", 0.0, Some(([0, 0], 25))),
            ("", "pcmk_delay_max=15", 0.0, Some(([0, 0], 13))),
            ("pcmk_delay_max=600", "pcmk_delay_max=600", 0.0, Some(([0, 0], 1))),
            ("pcmk_delay_max=3", "pcmk_delay_max=3", 0.0, Some(([0, 0], 89))),
            ("delay=1", "pcmk_delay_max=3", 0.0, Some(([0, 1], 100))),
            ("pcmk_delay_max=15 delay=20", "pcmk_delay_max=15", 0.0, Some(([0, 15], 0))),
            ("pcmk_delay_max=15", "pcmk_delay_max=15", 30.0, Some(([15, 0], 0))),
        ] {
            let bmc = |node, more| device(node, "fence_ipmilan", &format!("pcmk_host_list={node} {more}"));
            let sample =
                FencingRace::new(&[bmc("a", a), bmc("b", b)]).unwrap().sample_delays([0.0, priority_delay]);
            let sample = sample.map(|one| (one.seconds.map(|time| time as u32), one.percent.round() as u32));
            assert_eq!(sample, expected, "{a} {b}");
        }
    }

    #[test]
    fn race_is_certain_only_without_a_head_start_or_an_arbiter() {
        let is_certain = |agent, parameters, added| {
            FencingRace::new(&[device("d", agent, parameters)]).unwrap().is_certain(added)
        };
        assert!(is_certain("fence_apc", "pcmk_delay_base=a:1", [0.0, 0.0]));
        assert!(!is_certain("fence_apc", "", [15.0, 0.0]));
        assert!(!is_certain("fence_apc", "pcmk_delay_base=a:5", [0.0; 2]));
        assert!(!is_certain("fence_scsi", "", [0.0; 2]));

        let two_supplies = [device("d", "fence_apc", ""), device("e", "fence_apc", "pcmk_delay_base=a:5")];
        assert!(!FencingRace::new(&two_supplies).unwrap().is_certain([0.0; 2]));
    }

    #[test]
    fn race_requires_that_both_nodes_can_fence() {
        let races = |agent, parameters| FencingRace::new(&[device("d", agent, parameters)]).is_some();
        assert!(races("fence_apc", "pcmk_host_map=A:1,2;b:3"));
        assert!(!races("fence_apc", "pcmk_host_map=a:1"));
        assert!(!races("fence_kdump", ""));
    }
}
