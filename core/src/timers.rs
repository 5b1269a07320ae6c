//! A fixed-size timer table for a state machine. Each timer has its own entry, so it cannot be lost or armed
//! twice. A spurious wakeup is harmless, because a timer expires only if it is armed and due.

use crate::time::Instant;

/// The timers of a state machine, numbered by an enum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Timers<const N: usize>([Option<Instant>; N]);

impl<const N: usize> Default for Timers<N> {
    fn default() -> Self {
        Self([None; N])
    }
}

impl<const N: usize> Timers<N> {
    pub(crate) fn set(&mut self, timer: impl Into<usize>, due: Option<Instant>) {
        if let Some(entry) = self.0.get_mut(timer.into()) {
            *entry = due;
        }
    }

    pub(crate) fn get(&self, timer: impl Into<usize>) -> Option<Instant> {
        self.0.get(timer.into()).copied().flatten()
    }

    /// Arms a timer, unless it is already armed for an earlier time.
    pub(crate) fn bring_forward(&mut self, timer: impl Into<usize> + Copy, due: Instant) {
        if self.get(timer).is_none_or(|set| due < set) {
            self.set(timer, Some(due));
        }
    }

    pub(crate) fn expired(&self, timer: impl Into<usize>, now: Instant) -> bool {
        self.get(timer).is_some_and(|due| due <= now)
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.0.iter().flatten().min().copied()
    }

    pub(crate) fn stop(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at_secs;

    #[test]
    fn next_returns_the_earliest_timer() {
        let mut timers = Timers::<3>::default();
        assert_eq!(timers.next(), None);
        timers.set(0usize, Some(at_secs(9)));
        timers.set(2usize, Some(at_secs(5)));
        assert_eq!(timers.next(), Some(at_secs(5)));
        assert!(timers.expired(2usize, at_secs(5)));
        assert!(!timers.expired(2usize, at_secs(4)));
        assert!(!timers.expired(1usize, at_secs(9)));
        timers.set(2usize, None);
        assert_eq!(timers.next(), Some(at_secs(9)));
        timers.bring_forward(0usize, at_secs(10));
        assert_eq!(timers.get(0usize), Some(at_secs(9)));
        timers.bring_forward(0usize, at_secs(8));
        assert_eq!(timers.get(0usize), Some(at_secs(8)));
        timers.stop();
        assert_eq!(timers.next(), None);
        // There is no fourth timer.
        timers.set(3usize, Some(at_secs(1)));
        assert_eq!((timers.get(3usize), timers.next()), (None, None));
    }
}
