//! Probes the timeouts that a watchdog device accepts, and the real time until the reboot for each.
//!
//! The limits that drivers report are unreliable. Some drivers reject their advertised minimum, some accept
//! only a few values and round all others up, and some do not count in real seconds. Every usable timeout is
//! therefore tried.
//!
//! Killing the daemon pings the watchdog once more. The timeout is therefore at most half of the write timeout,
//! and is shortened while a heartbeat is overdue.

use std::time::Duration;

use super::ping_policy::{MAX_TIMEOUT, RebootRange};

/// A timeout as it is set on the device, and the resulting maximum time from a ping to the reboot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Timeout {
    pub(crate) seconds: u32,
    pub(crate) reboot_after: Duration,
}

/// The real time until the reboot for each nominal second of a device's timeout.
fn real_second(identity: &str) -> Duration {
    Duration::from_millis(match identity {
        // The TCO timer of Intel chipsets must expire twice before it reboots the host. The first expiry only
        // notifies the firmware, which may ignore it. `wdat_wdt` drives the same timer through an ACPI table.
        "iTCO_wdt" | "wdat_wdt" => 2000,
        // softdog uses the kernel's clock.
        "Software Watchdog" => 1000,
        // Hardware ticks do not divide a second evenly. A nominal second lasts 1.017 s on `i6300esb` and
        // 1.024 s on `mlx_wdt`.
        _ => 1025,
    })
}

/// All usable timeouts that a device accepts, in ascending order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Timeouts(Vec<Timeout>);

impl Timeouts {
    /// Finds the timeouts that a device accepts by trying each one, longest first. The callback `set` applies
    /// a timeout and returns the value that the driver chose. Returns `None` if no usable timeout is
    /// accepted.
    pub(crate) fn probe<E>(identity: &str, mut set: impl FnMut(u32) -> Result<u32, E>) -> Option<Self> {
        let real = real_second(identity);
        let mut all = Vec::new();
        for seconds in (1..=u32::try_from(MAX_TIMEOUT.as_secs()).unwrap_or(u32::MAX)).rev() {
            if let Ok(chosen) = set(seconds) {
                // Use the larger of the requested and the reported timeout, because some drivers report a
                // stale value.
                let reboot_after = real.saturating_mul(chosen.max(seconds));
                // If several settings lead to the same time until the reboot, keep only the smallest setting.
                all.retain(|known: &Timeout| known.reboot_after != reboot_after);
                all.push(Timeout { seconds, reboot_after });
            }
        }
        all.sort_by_key(|timeout| timeout.reboot_after);
        (!all.is_empty()).then_some(Self(all))
    }

    pub(crate) fn shortest(&self) -> Timeout {
        self.0[0]
    }

    pub(crate) fn longest(&self) -> Timeout {
        self.0[self.0.len() - 1]
    }

    /// The longest timeout that reboots the host within `time`, or else the shortest timeout.
    pub(crate) fn within(&self, time: Duration) -> Timeout {
        let fitting = self.0.iter().rev().find(|timeout| timeout.reboot_after <= time);
        fitting.copied().unwrap_or(self.shortest())
    }

    pub(crate) fn range(&self) -> RebootRange {
        RebootRange { shortest: self.shortest().reboot_after, longest: self.longest().reboot_after }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(timeouts: &Timeouts) -> (f64, f64) {
        let RebootRange { shortest, longest } = timeouts.range();
        (shortest.as_secs_f64(), longest.as_secs_f64())
    }

    #[test]
    fn two_stage_timer_is_set_to_half_the_time() {
        // Like `iTCO_wdt`, which requires at least four ticks of 0.6 s.
        let set = |seconds| if seconds * 10 / 6 < 4 { Err(()) } else { Ok(seconds) };
        let timeouts = Timeouts::probe("iTCO_wdt", set).unwrap();
        assert_eq!(range(&timeouts), (6.0, 120.0));
        for (time, seconds) in [(30, 15), (7, 3), (6, 3), (1, 3)] {
            assert_eq!(timeouts.within(Duration::from_secs(time)).seconds, seconds);
        }
    }

    #[test]
    fn rounded_up_timeouts_count_with_their_real_duration() {
        let steps = [2, 16, 64, 128];
        let set = |seconds| Ok::<_, ()>(steps.into_iter().find(|step| seconds <= *step).unwrap());
        let timeouts = Timeouts::probe("max77620-watchdog", set).unwrap();
        assert_eq!(range(&timeouts), (2.05, 65.6));
        // The driver would round a timeout of 30 up to 64.
        let normal = timeouts.within(Duration::from_secs(30));
        assert_eq!((normal.seconds, normal.reboot_after), (3, Duration::from_millis(16_400)));
    }

    #[test]
    fn stale_timeout_reported_by_a_driver_is_ignored() {
        let timeouts = Timeouts::probe("Software Watchdog", |_| Ok::<_, ()>(10)).unwrap();
        assert_eq!(range(&timeouts), (10.0, 60.0));
        assert_eq!(timeouts.within(Duration::from_secs(30)).seconds, 30);
    }

    #[test]
    fn a_device_that_refuses_everything_has_no_timeout() {
        assert_eq!(Timeouts::probe("x", |_| Err(())), None);
    }
}
