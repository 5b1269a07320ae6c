//! The node's clocks, and the real-time timer that wakes the engine at its deadlines.
//!
//! The engine uses `CLOCK_BOOTTIME`, because that clock keeps running while the host is suspended.
//! `CLOCK_MONOTONIC` stops, and so does every timeout based on it. After a long suspend, the other nodes have
//! declared this node dead. The node must detect this as soon as it resumes.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use uo2cb_core::{Instant, Now};
use uo2cb_fast_clock::{FastClock, since_boot, unix_now};

#[derive(Clone, Debug)]
pub(crate) struct Clock {
    /// When the node started, as time since boot.
    start: Duration,
    fast: Option<FastClock>,
}

impl Clock {
    /// The clock runs in real time if `fast` is `None`.
    pub(crate) fn start(fast: Option<FastClock>) -> Self {
        Self { start: since_boot(fast.as_ref()), fast }
    }

    /// Returns the current time. If the result goes to the engine, call this under the monitor's lock, so
    /// that the engine's time never goes backwards.
    pub(crate) fn now(&self) -> Now {
        Now { mono: self.mono(), unix: unix_now(self.fast.as_ref()) }
    }

    pub(crate) fn mono(&self) -> Instant {
        Instant::at(since_boot(self.fast.as_ref()).saturating_sub(self.start))
    }

    pub(crate) fn to_boot_time(&self, at: Instant) -> Duration {
        self.start.saturating_add(at.since_start())
    }
}

/// A timerfd that wakes the engine at its next deadline. Lock order: the monitor's lock first, then the
/// timer's lock.
#[derive(Debug)]
pub(crate) struct Timer {
    clock: Clock,
    state: Mutex<TimerState>,
    timer: OwnedFd,
}

#[derive(Debug, Default)]
struct TimerState {
    /// The deadline for which the timer is armed, or `None` once it has expired.
    deadline: Option<Instant>,
    stop: bool,
}

impl Timer {
    pub(crate) fn new(clock: Clock) -> io::Result<Self> {
        let timer = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC)?;
        Ok(Self { clock, state: Mutex::default(), timer })
    }

    /// Makes the timer expire no later than `at`. A timer that is armed for an earlier time is left alone,
    /// and so fires too early. One needless wakeup costs less than a timerfd_settime(2) for each postponed
    /// deadline.
    pub(crate) fn set(&self, at: Option<Instant>) {
        let Some(at) = at else { return };
        let mut state = self.state.lock();
        if state.deadline.is_none_or(|armed| at < armed) && !state.stop {
            state.deadline = Some(at);
            // A time in the past expires immediately, but zero would disarm the timer.
            self.arm(self.clock.to_boot_time(at).max(EARLIEST_EXPIRY));
        }
    }

    pub(crate) fn stop(&self) {
        self.state.lock().stop = true;
        self.arm(EARLIEST_EXPIRY);
    }

    fn arm(&self, since_boot: Duration) {
        let at = Timespec {
            tv_sec: since_boot.as_secs().try_into().unwrap_or(i64::MAX),
            tv_nsec: since_boot.subsec_nanos().into(),
        };
        let once = Itimerspec { it_interval: Timespec::default(), it_value: at };
        // This fails only for an invalid time, and `at` is valid.
        let set = timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &once);
        debug_assert!(set.is_ok(), "{set:?}");
    }

    /// Main function of the timer thread. Calls `wake` at each deadline until [`stop`](Self::stop) is called.
    pub(crate) fn run(&self, wake: impl Fn()) {
        let mut expired = [0; 8];
        loop {
            match rustix::io::read(&self.timer, &mut expired) {
                Ok(_) => {}
                Err(Errno::INTR | Errno::AGAIN) => continue,
                Err(errno) => panic!("the timer failed: {errno}"),
            }

            {
                let mut state = self.state.lock();
                if state.stop {
                    return;
                }
                // This may clear a newer deadline that was set in the meantime. That is harmless, because the
                // wakeup below makes the engine set its deadline again.
                state.deadline = None;
            }
            wake();
        }
    }
}

const EARLIEST_EXPIRY: Duration = Duration::from_nanos(1);

#[cfg(test)]
mod tests {
    use rustix::time::{ClockId, clock_gettime};
    use uo2cb_test_support::poll::TIMEOUT;

    use super::*;

    #[test]
    fn timer_fires_at_its_deadline_and_stops() {
        let clock = Clock::start(None);
        let timer = Timer::new(clock.clone()).unwrap();
        let (calls, called) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            scope.spawn(|| timer.run(|| calls.send(clock.now().mono).unwrap_or_default()));
            let due = clock.now().mono.after(Duration::from_millis(20));
            timer.set(Some(due.after(Duration::from_secs(3600))));
            timer.set(Some(due));
            assert!(called.recv_timeout(TIMEOUT).is_ok_and(|at| at >= due));
            // A deadline that has already fired can be set again, and then fires again.
            timer.set(Some(due));
            assert!(called.recv_timeout(TIMEOUT).is_ok());
            timer.set(Some(clock.now().mono.after(Duration::from_secs(3600))));
            timer.set(None);
            assert!(called.recv_timeout(Duration::from_millis(200)).is_err());
            timer.stop();
        });
        assert!(called.try_recv().is_err());
    }

    #[test]
    fn timer_is_rearmed_only_for_an_earlier_deadline() {
        let clock = Clock::start(None);
        let timer = Timer::new(clock.clone()).unwrap();
        let hours_left =
            || (rustix::time::timerfd_gettime(&timer.timer).unwrap().it_value.tv_sec + 1800) / 3600;
        for (hours, armed) in [(Some(2), 2), (Some(3), 2), (None, 2), (Some(1), 1)] {
            timer.set(hours.map(|hours| clock.mono().after(Duration::from_secs(hours * 3600))));
            assert_eq!(hours_left(), armed, "after setting {hours:?}");
        }
    }

    #[test]
    fn clock_and_timer_use_boottime() {
        let timer = Timer::new(Clock::start(None)).unwrap();
        let file = format!("/proc/self/fdinfo/{}", std::os::fd::AsRawFd::as_raw_fd(&timer.timer));
        let info = std::fs::read_to_string(file).unwrap();
        assert!(info.contains(&format!("clockid: {}\n", libc::CLOCK_BOOTTIME)), "{info}");
        let boottime = || Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap();
        let before = boottime();
        let sample = since_boot(None);
        let after = boottime();
        assert!((before..=after).contains(&sample), "{before:?}, {sample:?}, {after:?}");
    }
}
