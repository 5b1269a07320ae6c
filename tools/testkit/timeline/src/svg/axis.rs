//! The time axis: maps instants to positions in the chart and formats them for the chart and the table.

use std::time::Duration;

use uo2cb_protocol::journal::TimeZero;

use super::{LEFT, LINE_HEIGHT, RIGHT, Shape, WIDTH, width};
use crate::time::{format_duration, seconds_since, time_of_day};

/// The maximum number of ticks that leaves room for UTC labels.
const MAX_UTC_TICKS: u64 = 9;
/// Higher than `MAX_UTC_TICKS`, because a check's labels in seconds are shorter than UTC labels.
const MAX_CHECK_TICKS: u64 = 13;
const SECS_PER_DAY: u64 = 86_400;
/// The possible distances between ticks, in seconds.
const STEPS: [u64; 17] =
    [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 21_600, 43_200, SECS_PER_DAY];

/// A shorter idle period is never compressed.
const MIN_IDLE_TIME: Duration = Duration::from_secs(8);
/// An idle period must also take this part of the axis.
const MIN_IDLE_SHARE: f64 = 1.0 / 3.0;
/// The wait for a deadline, which is the last period, need only be wider than [`IDLE_WIDTH`].
const MIN_WAIT_SHARE: f64 = 1.0 / 8.0;
/// The time that is drawn at full scale before and after an idle period.
const IDLE_MARGIN: Duration = Duration::from_secs(1);
/// The width of a compressed period.
const IDLE_WIDTH: f64 = 90.0;

/// The period that the chart covers. All instants are durations since 1970.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Axis {
    pub(crate) from: Duration,
    pub(crate) to: Duration,
    /// The instant from which a check counts seconds, and the event at that instant. If `None`, times are
    /// shown in UTC.
    pub(crate) zero: Option<(Duration, TimeZero)>,
    /// The start and end of the period that is compressed.
    idle: Option<(Duration, Duration)>,
}

#[derive(Debug)]
pub(super) struct Tick {
    pub(super) x: f64,
    /// The labels of this tick, one for each line of text on the axis.
    labels: Vec<String>,
}

impl Axis {
    /// An axis in UTC, which starts on a whole second.
    pub(crate) fn new(first: Duration, last: Duration) -> Self {
        let from = Duration::from_secs(first.as_secs());
        Self { from, to: last.max(from + Duration::from_secs(1)), zero: None, idle: None }
    }

    /// An axis that counts seconds from `zero`, like the console output of a check.
    pub(crate) fn of_check(first: Duration, last: Duration, zero: (Duration, TimeZero)) -> Self {
        Self { from: first, to: last.max(first + Duration::from_secs(1)), zero: Some(zero), idle: None }
    }

    /// Compresses the longest period before or between `changes`, such as the wait for a deadline.
    pub(crate) fn compress_idle_time(self, mut changes: Vec<Duration>) -> Self {
        changes.retain(|at| (self.from..=self.to).contains(at));
        changes.push(self.from);
        changes.sort();

        let gaps = changes.windows(2).map(|pair| (pair[0], pair[1]));
        let is_long = |(from, to): &(Duration, Duration)| {
            let share = if Some(to) == changes.last() { MIN_WAIT_SHARE } else { MIN_IDLE_SHARE };
            *to - *from >= MIN_IDLE_TIME.max((self.to - self.from).mul_f64(share))
        };
        let idle = gaps.filter(is_long).max_by_key(|(from, to)| *to - *from);
        Self { idle: idle.map(|(from, to)| (from + IDLE_MARGIN, to - IDLE_MARGIN)), ..self }
    }

    /// The time that is drawn at full scale.
    fn uncompressed_time(&self) -> Duration {
        self.to - self.from - self.idle.map_or(Duration::ZERO, |(from, to)| to - from)
    }

    /// The position of an instant. Instants outside the axis are placed at its edge.
    pub(super) fn x(&self, at: Duration) -> f64 {
        let at = at.clamp(self.from, self.to);
        let Some((from, to)) = self.idle else {
            return LEFT + (at - self.from).div_duration_f64(self.to - self.from) * (RIGHT - LEFT);
        };

        let idle_time = at.clamp(from, to) - from;
        let part = (at - self.from - idle_time).div_duration_f64(self.uncompressed_time());
        LEFT + part * (RIGHT - LEFT - IDLE_WIDTH) + idle_time.div_duration_f64(to - from) * IDLE_WIDTH
    }

    /// Shades and labels the compressed period between the y coordinates `top` and `bottom`.
    pub(super) fn idle_band(&self, top: f64, bottom: f64) -> Vec<Shape> {
        let Some((from, to)) = self.idle else { return Vec::new() };
        let label = format!("{} s idle", (to - from).as_secs());
        let x = self.x(from);
        vec![
            Shape::bar(x, top, IDLE_WIDTH, bottom - top, "idle"),
            Shape::text(x + (IDLE_WIDTH - width(&label)) / 2.0, top - 4.0, "since", label),
        ]
    }

    pub(crate) fn crosses_midnight(&self) -> bool {
        self.from.as_secs() / SECS_PER_DAY != self.to.as_secs() / SECS_PER_DAY
    }

    pub(crate) fn heading(&self) -> &'static str {
        match self.zero {
            Some((_, TimeZero::Run)) => "time since start of run",
            Some((_, TimeZero::Fault)) => "time since fault",
            None => "since start",
        }
    }

    pub(crate) fn elapsed(&self, at: Duration) -> String {
        match self.zero {
            Some((zero, _)) => seconds_since(zero, at),
            None => format!("+{}", format_duration(at.saturating_sub(self.from))),
        }
    }

    /// Formats an instant. A check's axis uses seconds, like the check's output. Other axes use UTC, like
    /// `lab status`.
    pub(crate) fn instant(&self, at: Duration) -> String {
        self.zero.map_or_else(|| uo2cb_protocol::utc(at), |(zero, _)| seconds_since(zero, at))
    }

    /// A period and its length, for tooltips.
    pub(super) fn period(&self, from: Duration, to: Option<Duration>) -> String {
        let start = self.instant(from);
        match to {
            Some(to) if to == from => format!("at {start}"),
            Some(to) => {
                format!("{start} to {} ({})", self.instant(to), format_duration(to.saturating_sub(from)))
            }
            None => format!("from {start}"),
        }
    }

    pub(super) fn ticks(&self) -> Vec<Tick> {
        match self.zero {
            Some((zero, _)) => self.check_ticks(zero),
            None => self.utc_ticks(),
        }
    }

    /// The smallest distance between ticks, in seconds, that yields at most `limit` ticks.
    fn step(&self, limit: u64) -> u64 {
        let seconds = self.uncompressed_time().as_secs();
        let step = STEPS.into_iter().find(|step| seconds / step < limit);
        step.unwrap_or_else(|| (seconds / limit / SECS_PER_DAY + 1) * SECS_PER_DAY)
    }

    /// The ticks of a check's axis. They are evenly spaced before and after `zero`.
    fn check_ticks(&self, zero: Duration) -> Vec<Tick> {
        let ms = |time: Duration| time.as_millis() as i64;
        let step = self.step(MAX_CHECK_TICKS) as i64 * 1000;
        let first = -(ms(zero) - ms(self.from)).div_euclid(step);
        let last = (ms(self.to) - ms(zero)).div_euclid(step);
        let tick = |offset: i64| Tick {
            x: self.x(Duration::from_millis((ms(zero) + offset) as u64)),
            labels: vec![format!("{} s", offset / 1000)],
        };
        let overlaps_idle_band = |tick: &Tick| {
            let right = tick.x + width(&tick.labels[0]);
            self.idle.is_some_and(|(from, to)| right > self.x(from) && tick.x < self.x(to))
        };
        (first..=last).map(|number| tick(number * step)).filter(|tick| !overlaps_idle_band(tick)).collect()
    }

    fn utc_ticks(&self) -> Vec<Tick> {
        let seconds = (self.to - self.from).as_secs();
        let step = self.step(MAX_UTC_TICKS);
        let tick = |since: u64| {
            let at = self.from + Duration::from_secs(since);
            let clock = match (seconds < SECS_PER_DAY, self.crosses_midnight()) {
                (true, false) => time_of_day(at),
                // Show month, day, hour and minute. If the axis is shorter than a day, also show the second.
                (short, _) => {
                    let end = if short { 19 } else { 16 };
                    uo2cb_protocol::utc(at).get(5..end).unwrap_or_default().replace('T', " ")
                }
            };
            Tick { x: self.x(at), labels: vec![clock, self.elapsed(at)] }
        };
        (0..=seconds / step).map(|number| tick(number * step)).collect()
    }

    /// Draws the tick labels. Returns the y coordinate of the next free line.
    pub(super) fn draw(&self, top: f64, shapes: &mut Vec<Shape>) -> f64 {
        let headings = if self.zero.is_some() { &[self.heading()][..] } else { &["UTC", self.heading()] };
        let baseline = |line: usize| top + LINE_HEIGHT * (line + 1) as f64 - 4.0;
        for Tick { x, labels } in self.ticks() {
            if labels.iter().all(|label| x + width(label) <= WIDTH) {
                for (line, (label, class)) in labels.into_iter().zip(["time", "since"]).enumerate() {
                    shapes.push(Shape::text(x, baseline(line), class, label));
                }
            }
        }
        for (line, heading) in headings.iter().enumerate() {
            shapes.push(Shape::text(0.0, baseline(line), "since", *heading));
        }
        top + LINE_HEIGHT * headings.len() as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Duration = Duration::from_millis(1_795_334_131_700);

    #[test]
    fn tick_labels_fit_for_any_time_range() {
        for seconds in [
            0,
            1,
            9,
            10,
            75,
            599,
            3600,
            SECS_PER_DAY - 1,
            SECS_PER_DAY,
            9 * SECS_PER_DAY,
            400 * SECS_PER_DAY,
            40_000 * SECS_PER_DAY,
        ] {
            let axis = Axis::new(FIRST, FIRST + Duration::from_secs(seconds));
            let ticks = axis.ticks();
            assert!((1..=10).contains(&ticks.len()), "{seconds}: {}", ticks.len());
            for pair in ticks.windows(2) {
                let room = pair[1].x - pair[0].x;
                assert!(pair[0].labels.iter().all(|label| width(label) < room), "{seconds}: {pair:?}");
            }
        }

        assert!((Axis::new(FIRST, FIRST).x(FIRST + Duration::from_secs(99)) - RIGHT).abs() < 0.01);
    }

    #[test]
    fn only_a_long_idle_period_is_compressed() {
        let at = |seconds| FIRST + Duration::from_secs(seconds);
        let axis = Axis::of_check(FIRST, at(80), (FIRST, TimeZero::Run));
        assert!(axis.compress_idle_time([20, 40, 60, 69].map(at).into()).idle_band(0.0, 1.0).is_empty());

        let axis = axis.compress_idle_time([3, 14, 79].map(at).into());
        assert!((axis.x(at(78)) - axis.x(at(15)) - IDLE_WIDTH).abs() < 0.01);
        assert!((axis.x(at(80)) - RIGHT).abs() < 0.01, "the end is at {}", axis.x(at(80)));
        assert!(axis.x(at(14)) > LEFT + (RIGHT - LEFT) * 0.7, "14 s is at {}", axis.x(at(14)));
        assert!((0..80).map(|second| axis.x(at(second))).is_sorted_by(|left, right| left < right));
        let labels: Vec<_> = axis.ticks().iter().map(|tick| tick.labels.concat()).collect();
        assert_eq!(labels, [0, 2, 4, 6, 8, 10, 12, 14, 78, 80].map(|second| format!("{second} s")));
    }

    #[test]
    fn ticks_of_a_check_are_aligned_with_time_zero() {
        let zero = FIRST + Duration::from_millis(2_345);
        let axis = Axis::of_check(FIRST, zero + Duration::from_millis(2_900), (zero, TimeZero::Fault));
        let ticks = axis.ticks();
        let labels: Vec<_> = ticks.iter().map(|tick| tick.labels.concat()).collect();
        assert_eq!(labels, ["-2 s", "-1 s", "0 s", "1 s", "2 s"]);
        assert!((ticks[2].x - axis.x(zero)).abs() < 0.01);
        assert_eq!(axis.elapsed(FIRST), "-2.3 s");
    }
}
