//! Decides when to ping the watchdog and with which timeout. The logic is pure and needs no device.
//!
//! The host must start to reboot before the other nodes declare this node dead. The earliest time for that is
//! `FenceDeadlines::dead`, one heartbeat period after this node's write timeout. The policy must meet this deadline
//! whatever happens to this process between two polls:
//!
//! - If the process stalls (stopped, hung or starved of CPU), the device reboots the host one timeout after
//!   the last ping.
//! - If the process is killed, the kernel closes the device. The close counts as one more ping and restarts
//!   the timeout. The policy reserves [`MAX_PING_DELAY`] for this, which covers a kill just before the next
//!   poll.
//! - If the process stalls and is then killed, the timeout runs twice. The timeout is therefore set to half
//!   of the remaining time, if the device supports that.
//! - If the node self-fences, the device gets its shortest timeout, so that the host reboots as soon as
//!   possible.
//!
//! Right after a successful heartbeat, the [normal](RebootRange::normal_timeout) timeout is used. One second
//! later, the timeout starts to shrink, until the next heartbeat succeeds.
//!
//! If the device's shortest timeout exceeds one second, the node may have to self-fence before its write
//! timeout. It does so as soon as another ping would keep the host alive for too long.
//!
//! The user heartbeat has no deadline. While the local node is linked, the device gets a constant timeout.

use std::time::Duration;

use uo2cb_core::{HeartbeatState, Instant};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum time from a poll until the process has exited. The exit closes the device, which counts as one
/// last ping.
pub(crate) const MAX_PING_DELAY: Duration = Duration::from_secs(1);
/// Extra safety margin for a device whose shortest timeout exceeds [`MIN_USEFUL_TIMEOUT`]. The margin allows
/// for a busy host, which takes longer to terminate the process. Such a device already forces the node to
/// self-fence early, so the margin costs little.
const SLOW_DEVICE_MARGIN: Duration = Duration::from_secs(1);
/// The upper limit for the watchdog timeout. A node that has stalled for this long will not recover.
pub(crate) const MAX_TIMEOUT: Duration = Duration::from_secs(60);
/// The heartbeat write timeout that a node has at startup.
pub(crate) const INITIAL_WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// With a timeout shorter than this, every brief stall would reboot the host.
const MIN_USEFUL_TIMEOUT: Duration = Duration::from_secs(2);

/// The range of a device's timeouts, measured as the time from a ping to the reboot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RebootRange {
    pub(crate) shortest: Duration,
    pub(crate) longest: Duration,
}

impl RebootRange {
    pub(crate) fn unsuitable_reason(self, write_timeout: Duration) -> Option<String> {
        let seconds = |time: Duration| time.as_secs_f64();
        if self.longest < MIN_USEFUL_TIMEOUT {
            let longest = seconds(self.longest);
            let required = seconds(MIN_USEFUL_TIMEOUT);
            return Some(format!(
                "the watchdog's maximum timeout is {longest} s, but at least {required} s is required"
            ));
        }

        // The shortest timeout must fit twice into the write timeout. A stalled process may be killed just
        // before the watchdog fires, and the kill restarts the timeout.
        if self.shortest > write_timeout / 2 {
            let shortest = seconds(self.shortest);
            let half = seconds(write_timeout / 2);
            return Some(format!(
                "the watchdog needs up to {shortest} s to reboot the host, but peers allow only \
                 {half} s (half of the write timeout)"
            ));
        }
        None
    }

    /// The minimum time between a self-fence and the moment when the other nodes declare this node dead.
    fn required_margin(self) -> Duration {
        if self.shortest > MIN_USEFUL_TIMEOUT { self.shortest + SLOW_DEVICE_MARGIN } else { self.shortest }
    }

    /// The watchdog timeout while heartbeats succeed: half of the heartbeat write timeout.
    ///
    /// A longer timeout could reboot the host too late, because the kernel restarts the timeout when the
    /// process dies. A shorter timeout would let a brief stall reboot the host.
    pub(crate) fn normal_timeout(self, write_timeout: Duration) -> Duration {
        (write_timeout / 2).min(MAX_TIMEOUT).min(self.longest).max(self.shortest)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    /// No other node depends on this node. Disarm the device, or leave it disarmed.
    Disarm,
    /// Ping the device, and arm it if necessary, so that the host reboots within this time.
    Ping(Duration),
    /// Stop pinging the device, so that it reboots the host.
    StopPinging,
    /// Self-fence now, because after any further delay the device would reboot the host too late.
    FenceNow,
    /// Self-fence now, because the device is too slow for the node's write timeout. The field is that write
    /// timeout.
    Unsuitable(Duration),
}

/// The step while the local node is linked in a region with the user heartbeat.
pub(crate) fn step_while_linked(beats: HeartbeatState, now: Instant, range: RebootRange) -> Step {
    match step(beats, now, range) {
        Step::Disarm => Step::Ping(range.normal_timeout(INITIAL_WRITE_TIMEOUT)),
        other => other,
    }
}

pub(crate) fn step(beats: HeartbeatState, now: Instant, range: RebootRange) -> Step {
    let good = match beats {
        HeartbeatState::Unwatched => return Step::Disarm,
        HeartbeatState::Fenced => return Step::StopPinging,
        // The timer thread should have fenced the node by now, so it is late or hung.
        HeartbeatState::Good(good) if now >= good.self_fence_at => return Step::StopPinging,
        HeartbeatState::Good(good) => good,
    };
    if range.unsuitable_reason(good.timeout).is_some() {
        return Step::Unsuitable(good.timeout);
    }
    let remaining = good.declared_dead_at.since(now).saturating_sub(MAX_PING_DELAY);
    if remaining < range.required_margin() {
        return Step::FenceNow;
    }
    Step::Ping(range.normal_timeout(good.timeout).min((remaining / 2).max(range.shortest)))
}

#[cfg(test)]
mod tests {
    use uo2cb_core::FenceDeadlines;

    use super::*;

    const SOFT: RebootRange = range(1, 60);

    const fn range(shortest: u64, longest: u64) -> RebootRange {
        RebootRange { shortest: Duration::from_secs(shortest), longest: Duration::from_secs(longest) }
    }

    fn at(time: Duration) -> Instant {
        Instant::at(time)
    }

    /// For a node whose last successful heartbeat was at time 0, returns three values: the heartbeat state,
    /// the write timeout, and the time at which the other nodes declare the node dead.
    fn good(dead_threshold: u32) -> (HeartbeatState, Duration, Duration) {
        let beat = Duration::from_secs(2);
        let timeout = (dead_threshold - 1) * beat;
        let dead = dead_threshold * beat;
        (
            HeartbeatState::Good(FenceDeadlines {
                self_fence_at: at(timeout),
                declared_dead_at: at(dead),
                timeout,
            }),
            timeout,
            dead,
        )
    }

    #[test]
    fn unwatched_node_disarms_and_fenced_node_stops_pinging() {
        let now = at(Duration::from_millis(7));
        assert_eq!(step(HeartbeatState::Unwatched, now, SOFT), Step::Disarm);
        assert_eq!(step(HeartbeatState::Fenced, now, SOFT), Step::StopPinging);
        let (beats, timeout, _) = good(7);
        assert_eq!(step(beats, at(timeout), SOFT), Step::StopPinging);
    }

    #[test]
    fn linked_node_pings_until_it_is_fenced() {
        let now = at(Duration::from_secs(1000));
        let ping = Step::Ping(Duration::from_secs(30));

        assert_eq!(step_while_linked(HeartbeatState::Unwatched, now, SOFT), ping);
        assert_eq!(step_while_linked(HeartbeatState::Fenced, now, SOFT), Step::StopPinging);
    }

    #[test]
    fn normal_timeout_is_half_the_write_timeout_within_device_limits() {
        for (dead_threshold, range, normal) in
            [(31, SOFT, 30), (7, SOFT, 6), (1000, SOFT, 60), (31, range(1, 20), 20), (7, range(6, 614), 6)]
        {
            let now = at(Duration::from_millis(300));
            assert_eq!(step(good(dead_threshold).0, now, range), Step::Ping(Duration::from_secs(normal)));
        }
        assert_eq!(SOFT.normal_timeout(Duration::MAX), MAX_TIMEOUT);
    }

    /// Simulates a hung disk, once for each of several watchdog devices. The process may be killed after any
    /// poll. The host must start to reboot before the other nodes declare the node dead.
    #[test]
    fn host_reboots_before_peers_declare_the_node_dead() {
        for (dead_threshold, shortest) in
            [3, 4, 7, 31, 61, 1000].into_iter().flat_map(|dead| [1000, 1025, 2050, 6000].map(|ms| (dead, ms)))
        {
            let range = RebootRange { shortest: Duration::from_millis(shortest), ..SOFT };
            let case = format!("{dead_threshold} {range:?}");
            let (beats, timeout, dead) = good(dead_threshold);

            // The last heartbeat write takes some time, and then the disk hangs forever.
            let mut now = Duration::from_millis(300);
            if range.shortest > timeout / 2 {
                assert_eq!(step(beats, at(now), range), Step::Unsuitable(timeout), "{case}");
                continue;
            }

            let fence = loop {
                match step(beats, at(now), range) {
                    // The process may be killed at any time before the next poll.
                    Step::Ping(reboot) => {
                        assert!(now + MAX_PING_DELAY + reboot <= dead, "{case}: {now:?}, {reboot:?}")
                    }
                    Step::StopPinging | Step::FenceNow => break now.min(timeout),
                    step => panic!("{case}: {step:?}"),
                }
                now += POLL_INTERVAL;
            };

            // A fence sets the device to its shortest timeout. The exit of the process restarts that timeout.
            let exit = fence + Duration::from_millis(500);
            assert!(exit + range.shortest <= dead, "{case}: {fence:?}");
            // The node must not be fenced much earlier than without a watchdog.
            let early = range.required_margin().saturating_sub(Duration::from_secs(1)) + POLL_INTERVAL;
            assert!(fence + early >= timeout, "{case}: {fence:?}");
        }
    }

    /// When the process is killed, the kernel closes the device, and the close restarts the timeout. This
    /// test assumes the worst case: the kill comes just before the timeout expires.
    #[test]
    fn host_reboots_in_time_if_the_process_is_stopped_and_then_killed() {
        for dead_threshold in [3, 7, 31, 61] {
            let (beats, _, dead) = good(dead_threshold);
            // The first stop is just before the next regular heartbeat. The other two are while a heartbeat
            // is overdue.
            for stopped in [Duration::from_secs(2), dead / 2, dead - 2 * SOFT.shortest - MAX_PING_DELAY] {
                let Step::Ping(reboot) = step(beats, at(stopped), SOFT) else {
                    panic!("{dead_threshold}: {stopped:?}")
                };
                assert!(stopped + 2 * reboot <= dead, "{dead_threshold}: {stopped:?}, {reboot:?}");
            }
        }
    }

    #[test]
    fn devices_with_unsuitable_ranges_are_rejected() {
        let refused = |shortest, longest| range(shortest, longest).unsuitable_reason(Duration::from_secs(60));
        for (shortest, longest) in [(1, 65_535), (1, 2), (3, 614), (30, 64)] {
            assert_eq!(refused(shortest, longest), None);
        }
        let line = refused(1, 1).unwrap();
        assert_eq!(line, "the watchdog's maximum timeout is 1 s, but at least 2 s is required");
        let line = refused(31, 600).unwrap();
        assert!(line.starts_with("the watchdog needs up to 31 s to reboot the host"), "{line}");
    }
}
