//! Detects healed partitions whose outcome the fast clock cannot predict.
//!
//! A connection resumes at its first retransmission over a working link. The time of that retransmission depends on
//! round-trip times and on random ARP timeouts, for which the fast clock uses typical values. Only a bound is
//! certain: the timeout at most doubles, so a connection that has been silent for some time retransmits before it
//! has been silent for twice as long.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use uo2cb_node::setup::Settings;
use uo2cb_sandbox::o2cb_defaults::{DEFAULT_DEAD_THRESHOLD, DEFAULT_IDLE_TIMEOUT_MS};

const HEARTBEAT_PERIOD: Duration = Duration::from_secs(2);

/// Two nodes, with the lower number first.
pub(super) type Pair = (u8, u8);

/// The outages of all pairs of nodes.
#[derive(Default)]
pub(super) struct Outages(BTreeMap<Pair, Outage>);

/// A series of partitions between which a connection may not have retransmitted.
pub(super) struct Outage {
    start: Instant,
    last_partition: Instant,
    /// `None` while the nodes are partitioned.
    healed: Option<Instant>,
}

impl Outage {
    pub(super) fn has_flapped(&self) -> bool {
        self.last_partition != self.start
    }
}

/// How long a connection can be silent before a node decides on its quorum.
pub(super) fn silence_limit(settings: &Settings) -> Duration {
    let idle_timeout =
        Duration::from_millis(settings.idle_timeout_ms.unwrap_or(DEFAULT_IDLE_TIMEOUT_MS).into());
    idle_timeout
        + HEARTBEAT_PERIOD * settings.dead_threshold.unwrap_or(DEFAULT_DEAD_THRESHOLD).saturating_add(2)
}

impl Outages {
    /// Records which pairs are partitioned now. Returns the pairs that have just been healed and may or may not
    /// resume within their `limit`. A pair without a limit is left out.
    pub(super) fn update(
        &mut self,
        now: Instant,
        partitioned: &BTreeSet<Pair>,
        limit: impl Fn(Pair, &Outage) -> Option<Duration>,
    ) -> Vec<Pair> {
        self.0.retain(|_, outage| outage.healed.is_none_or(|healed| now - healed < healed - outage.start));
        for pair in partitioned {
            let outage =
                self.0.entry(*pair).or_insert(Outage { start: now, last_partition: now, healed: None });
            if outage.healed.take().is_some() {
                outage.last_partition = now;
            }
        }

        let mut uncertain = Vec::new();
        for (pair, outage) in &mut self.0 {
            if outage.healed.is_some() || partitioned.contains(pair) {
                continue;
            }
            outage.healed = Some(now);
            let Some(limit) = limit(*pair, outage) else { continue };
            if 2 * (now - outage.start) >= limit && now - outage.last_partition < limit {
                uncertain.push(*pair);
            }
        }
        uncertain
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Partitions and heals a pair in turn at these times. Returns the times of the heals that are uncertain.
    fn uncertain_heals(seconds: &[u64]) -> Vec<u64> {
        let mut outages = Outages::default();
        let start = Instant::now();
        let limit = silence_limit(&Settings::default());

        let mut found = Vec::new();
        for (index, time) in seconds.iter().enumerate() {
            let partitioned = if index % 2 == 0 { BTreeSet::from([(1, 2)]) } else { BTreeSet::new() };
            let now = start + Duration::from_secs(*time);
            if !outages.update(now, &partitioned, |_, _| Some(limit)).is_empty() {
                found.push(*time);
            }
        }
        found
    }

    #[test]
    fn only_an_outage_that_can_end_either_way_is_uncertain() {
        assert_eq!(uncertain_heals(&[0, 45]), [0; 0]);
        assert_eq!(uncertain_heals(&[0, 60]), [60]);
        assert_eq!(uncertain_heals(&[0, 100]), [0; 0]);
        assert_eq!(uncertain_heals(&[0, 35, 45, 80, 90, 125]), [80, 125]);
        assert_eq!(uncertain_heals(&[0, 35, 75, 110]), [0; 0], "the connection resumes in between");
    }
}
