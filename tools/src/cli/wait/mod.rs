//! `uo2cb wait`: blocks until a node's state or one of its events satisfies a condition.

mod clock;
mod condition;

use std::fmt;
use std::time::{Duration, Instant};

use clap::Args;
use uo2cb::protocol::{Event, Region, Status, WaitResult, make};
use uo2cb_control::running;
use uo2cb_fast_clock::Waiter;
use uo2cb_process::{Progress, json_line, print_text};
use uo2cb_sys::error::CommandError;

pub(super) use self::clock::open_clock_for_waiting;
pub(super) use self::condition::{ALL_NODES, Condition, kernel_obstacle, matches_node, split_nodes};
use crate::cli::common_args::{self, NodeSelector};
use crate::cli::node_subscription::{Observation, Watcher, stream_error};

/// The interval between connection attempts, and between status requests. The status must be polled because
/// not every change causes an event.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// Long enough for a partition to take effect with o2cb's default timeouts.
const FAST_DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);
/// Covers the heartbeat periods between the stages of a node's death, and a busy host.
const DEATH_MARGIN: Duration = Duration::from_secs(15);

/// Wait for a node, region, connection or event
///
/// Returns immediately if the condition is already true. If the node has not been mounted yet, the command
/// also waits for it to start. The wait continues while the node is paused, and after a reset unless it is
/// for `down` or an event. Run `uo2cb help wait CONDITION` for the arguments of a condition.
///
/// The exit status is 0 if the condition is true, 1 on a timeout or if the node exits, and 2 on a usage
/// error. On a timeout, the command prints the current state.
#[derive(Args, Clone)]
#[command(
    disable_help_subcommand = true,
    subcommand_value_name = "CONDITION",
    subcommand_help_heading = "Conditions",
    after_help = "\
Examples:
  # Wait until n1 is up in region R
  uo2cb wait up n1 R
  # Wait up to 90 seconds until n2 is down in every region
  uo2cb wait down n2 --timeout 90s
  # Wait in the background for the next removal of n2's symlink in R
  uo2cb wait event unlinked n2 R &
  # Test the condition once, without waiting
  uo2cb wait up n1 R --timeout 0"
)]
pub(crate) struct Wait {
    #[command(subcommand)]
    pub(super) condition: Condition,
    #[command(flatten)]
    pub(super) options: WaitOptions,
}

#[derive(Args, Clone)]
pub(super) struct WaitOptions {
    /// Maximum time to wait, with a unit (ms, s, m, h) [default: 60s; 180s in a VM lab with disk heartbeat; 300s of the
    /// node's time with --fast-clock]
    ///
    /// With the disk heartbeat, the default for a node's death is at least twice the dead time plus the idle
    /// timeout and 15s, which also covers a partition.
    #[arg(long, value_name = "TIME", value_parser = common_args::time, global = true)]
    timeout: Option<Duration>,
    #[arg(skip = DEFAULT_TIMEOUT)]
    default_timeout: Duration,
    /// Print the result as one line of JSON, on success and on failure
    #[arg(long, global = true)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) selector: NodeSelector,
}

pub(super) fn progress_message(current: &str, condition: impl fmt::Display, elapsed: Duration) -> String {
    format!("{current} (waiting for `{condition}`, {} s elapsed)", elapsed.as_secs())
}

impl WaitOptions {
    /// Applies the default timeout of a fast clock, which is also needed if this command cannot open the clock.
    pub(super) fn set_fast_default(&mut self) {
        self.extend_default(FAST_DEFAULT_TIMEOUT);
    }

    pub(super) fn extend_default(&mut self, timeout: Duration) {
        self.default_timeout = self.default_timeout.max(timeout);
    }

    /// Makes the default timeout outlast a node's death in the cluster that `status` describes.
    ///
    /// A partition takes longest. The connection times out, the quorum decision waits for one dead time, and the
    /// fenced node is declared dead after another.
    pub(super) fn extend_default_for_death(&mut self, status: &Status) {
        let disks = status.regions.iter().filter_map(|region| region.disk.as_ref());
        if let (Some(dead_ms), Some(cluster)) = (disks.map(|disk| disk.dead_ms).max(), &status.cluster) {
            let idle_timeout = Duration::from_millis(cluster.idle_timeout_ms);
            self.extend_default(idle_timeout + 2 * Duration::from_millis(dead_ms.into()) + DEATH_MARGIN);
        }
    }

    pub(super) fn has_timeout(&self) -> bool {
        self.timeout.is_some()
    }

    fn timeout_or_default(&self, waiter: &Waiter) -> Duration {
        let least = if waiter.clock().is_some() { FAST_DEFAULT_TIMEOUT } else { DEFAULT_TIMEOUT };
        self.timeout.unwrap_or(self.default_timeout.max(least))
    }

    fn remaining(&self, waiter: &Waiter) -> Duration {
        self.deadline(waiter).saturating_duration_since(waiter.now())
    }

    pub(super) fn deadline(&self, waiter: &Waiter) -> Instant {
        waiter.started() + self.timeout_or_default(waiter)
    }

    /// `current` describes the actual state.
    pub(super) fn timeout_error(
        &self,
        current: &str,
        condition: impl fmt::Display,
        waiter: &Waiter,
    ) -> CommandError {
        let timeout = self.timeout_or_default(waiter);
        if timeout.is_zero() {
            return CommandError::timeout(current);
        }
        CommandError::timeout(format!("{current} (timed out after {timeout:?} waiting for `{condition}`)"))
    }
}

/// The result of a successful wait. `event` is set only by `uo2cb wait event`.
pub(super) struct Satisfied {
    pub(super) text: String,
    pub(super) event: Option<Event>,
}

pub(super) fn json_result(
    waiter: &Waiter,
    condition: impl fmt::Display,
    result: &Result<Satisfied, CommandError>,
) -> WaitResult {
    let (text, event) = match result {
        Ok(satisfied) => (satisfied.text.clone(), satisfied.event.clone()),
        Err(error) => (error.message.clone(), None),
    };
    make!(WaitResult {
        after_ms: waiter.elapsed().as_millis() as u64,
        condition: condition.to_string(),
        event,
        holds: result.is_ok(),
        text,
    })
}

impl Wait {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let mut progress = Progress::on_terminal();
        let mut waiter = Waiter::new(None);
        let result = self.wait(&mut waiter, |_| false, &mut |current, elapsed| {
            if !self.options.json {
                progress.update(&progress_message(current, &self.condition, elapsed));
            }
        });
        drop(progress);

        if self.options.json {
            print_text(&json_line(&json_result(&waiter, &self.condition, &result)));
        }
        result.map(drop)
    }

    /// Waits for the condition, or until `gives_up` accepts a status in which the condition is false. Meanwhile, calls
    /// `on_progress` repeatedly with a description of the current state, and with the time waited on the waiter's clock.
    pub(super) fn wait(
        &self,
        waiter: &mut Waiter,
        mut gives_up: impl FnMut(&Status) -> bool,
        on_progress: &mut dyn FnMut(&str, Duration),
    ) -> Result<Satisfied, CommandError> {
        let mut watcher = self.connect(waiter, on_progress)?;
        let mut next_poll = Instant::now();
        let mut options = self.options.clone();
        let mut last_region: Option<Region> = None;
        let awaits_down = matches!(self.condition, Condition::Down(_));

        loop {
            watcher.client.set_deadline(Instant::now() + options.remaining(waiter));
            let line =
                match watcher.next(next_poll).map_err(|failure| stream_error(failure, &watcher.client))? {
                    Observation::Line(line) => line,
                    Observation::Silent(current) => {
                        next_poll = self.schedule_poll(&current, &options, waiter, on_progress)?;
                        continue;
                    }
                    Observation::Interrupted(why) | Observation::Reset(why)
                        if matches!(self.condition, Condition::Event { .. }) =>
                    {
                        return Err(CommandError::new(format!("events were missed ({why})")));
                    }
                    Observation::Reset(why) if awaits_down => {
                        return Err(CommandError::new(format!(
                            "{why}, so it no longer knows which nodes are up"
                        )));
                    }
                    Observation::Interrupted(_) | Observation::Reset(_) => continue,
                    Observation::Stopping(why) => {
                        return Err(CommandError::new(format!("the node exited during the wait: {why}")));
                    }
                };
            if let Some(event) = line.event {
                if self.condition.matches_event(&event) {
                    return Ok(Satisfied { text: event.text.clone(), event: Some(event) });
                }
                next_poll = Instant::now();
                continue;
            }
            let Some(mut status) = line.status else { continue };

            if status.clock.is_some() && waiter.clock().is_none() {
                options.set_fast_default();
                if let Some(clock) = open_clock_for_waiting(status.clock.as_ref()) {
                    // The state may have changed before this waiter joined the clock, so query it again.
                    waiter.switch_to(&clock);
                    continue;
                }
            }
            if self.condition.awaits_death() {
                options.extend_default_for_death(&status);
            }

            // A node that stops or is reset drops its consumers, including this command, and marks all peers as down.
            // It ends the stream only after its final heartbeat.
            if awaits_down && status.consumers == 0 {
                next_poll = self.schedule_poll("the node is stopping", &options, waiter, on_progress)?;
                continue;
            }

            // A region may have the name of a node, and may be created or removed during the wait.
            match (self.condition.region(&status), &last_region) {
                (Some(region), _) => last_region = Some(region.clone()),
                // A region of the user heartbeat can be removed only after its last node has gone down.
                (None, Some(last)) if awaits_down && last.phase.is_none() => {
                    status.regions.push(make!(Region { name: last.name.clone() }));
                }
                (None, _) => {}
            }

            let advice = if last_region.is_some() { None } else { self.condition.node_list_advice(&status) };
            let current = match (self.condition.evaluate(&status), advice) {
                (Ok(text), _) => return Ok(Satisfied { text, event: None }),
                (Err(_), Some(advice)) if awaits_down => return Err(CommandError::new(advice)),
                (Err(current), _) if gives_up(&status) => return Err(CommandError::new(current)),
                (Err(current), advice) => advice.unwrap_or(current),
            };
            next_poll = self.schedule_poll(&current, &options, waiter, on_progress)?;
        }
    }

    /// Reports the `current` state, and returns the time for the next status request. Fails after the timeout.
    fn schedule_poll(
        &self,
        current: &str,
        options: &WaitOptions,
        waiter: &mut Waiter,
        on_progress: &mut dyn FnMut(&str, Duration),
    ) -> Result<Instant, CommandError> {
        let deadline = options.deadline(waiter);
        if waiter.now() >= deadline {
            return Err(options.timeout_error(current, &self.condition, waiter));
        }
        on_progress(current, waiter.elapsed());

        // On a fast clock, pause so that time can be skipped. In real time, block on the
        // socket instead, so that events are acknowledged immediately.
        if waiter.clock().is_some() {
            waiter.pause(POLL_INTERVAL, deadline);
            return Ok(Instant::now());
        }
        Ok(deadline.min(Instant::now() + POLL_INTERVAL))
    }

    fn connect(
        &self,
        waiter: &Waiter,
        on_progress: &mut dyn FnMut(&str, Duration),
    ) -> Result<Watcher, CommandError> {
        let deadline = Some(Instant::now() + self.options.remaining(waiter));
        let selector = NodeSelector { deadline, ..self.options.selector.clone() };
        loop {
            let error = match selector.connect() {
                Ok(client) => return Ok(Watcher::new(client)),
                Err(error) => error,
            };

            if selector.socket.is_some() {
                return Err(error);
            }
            if selector.mount_point().is_none() && running().len() > 1 {
                return Err(CommandError::usage(error.message));
            }

            let remaining = self.options.remaining(waiter);
            if remaining.is_zero() {
                return Err(self.options.timeout_error(&error.message, &self.condition, waiter));
            }
            on_progress(&error.message, waiter.elapsed());
            std::thread::sleep(remaining.min(POLL_INTERVAL));
        }
    }
}
