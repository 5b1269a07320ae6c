//! Link impairments between two ports: partition, packet loss and latency.

use std::time::Duration;

use uo2cb_sys::random::Random;

const MILLION: u32 = 1_000_000;

/// The impairment of frames sent from one port to another. By default, all frames are delivered immediately.
///
/// Partition, loss and latency are independent and can be combined.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Impairment {
    /// Whether all frames are dropped.
    pub cut: bool,
    /// The packet loss in parts per million.
    pub loss: u32,
    /// The fixed delay of each frame.
    pub delay: Duration,
    /// The maximum additional random delay of each frame. Jitter can reorder frames.
    pub jitter: Duration,
}

impl Impairment {
    pub(super) fn should_drop(&self, random: &mut Random) -> bool {
        self.cut || random.below(MILLION.into()) < self.loss.into()
    }

    pub(super) fn drops_everything(&self) -> bool {
        self.cut || self.loss >= MILLION
    }

    /// Returns whether frames are delayed.
    pub fn is_late(&self) -> bool {
        self.delay > Duration::ZERO || self.jitter > Duration::ZERO
    }

    pub(super) fn sample_delay(&self, random: &mut Random) -> Duration {
        let part = random.below(MILLION.into()) as f64 / f64::from(MILLION);
        self.delay.saturating_add(self.jitter.mul_f64(part))
    }
}
