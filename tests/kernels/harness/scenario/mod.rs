//! The interpreter for scenario scripts (`*.scenario`), which run commands on nodes and check the results.
//!
//! `== NAME` starts a section. Every other line is a step. Indented lines continue the previous step.
//!
//! | Step | Effect |
//! |---|---|
//! | `# ...` or `* ...` | A comment. Text after `*` is printed |
//! | `name = text` | Defines `{name}`. `{it}` is the output of the last command |
//! | `play SECTION name=text ...` | Sets variables and runs another section |
//! | `n1: COMMAND` | Runs a shell command, which must succeed |
//! | `n1: COMMAND => OUTPUT` | Runs a command and checks its output instead of its status. `*` is a wildcard, and any whitespace counts as one space |
//! | `n1 & n2: ...` or <code>n1 \| n2: ...</code> | Runs on both nodes in parallel. The output must match on both, or on at least one |
//! | `n1 boots: OPTIONS` | Boots or reboots a node |
//! | `n1 is killed` | Powers the node off |
//! | `n1 dies: COMMAND => TEXT` | Runs the optional command and waits until the node self-fences. Its log must contain the text |
//! | `n1 sees n2: EVENTS` | Waits for the next heartbeat events that n1 logs about n2, which are `up` or `down` |
//! | `n1 says: EVENTS` | Waits for the next connection events (see `log_events.rs`). `*`, `+`, `?` and <code>\|</code> work as in regular expressions |
//! | `n1 hears: MESSAGES` | Checks the o2net messages to and from the node since the last action, except keepalives |
//! | `n1 hears keepalives` | Checks that there were only keepalives since the last action, and that they were frequent enough |
//! | `n1 keeps writing` | Checks that since the last `mark` in the kernel log, `writer` has logged more than three writes, with no pause of 10 s |
//! | `n1 is silent` | Checks the time from the node's last heartbeat until now, or until it exited. Waits for the lower limit if necessary |
//! | `n1 & n2 part` or `n1 & n2 meet` | Partitions these nodes from each other, or heals all partitions |
//!
//! A step may have time limits before the colon. `in 3..4 beats` counts heartbeat periods of 2 s from the
//! last action. `then ..5 s` counts from the last observed event. Upper limits are extended by 4 s and by the
//! measured disk delay.
//!
//! The node name `host` refers to the host. Its commands run in a directory that contains the disk `image`
//! and the log of each node, in a file named after the node.

mod log_events;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use log_events::{Topic, match_prefix};
use uo2cb_tests::guest::Error;
use uo2cb_tests::host_programs;
use uo2cb_tests::log_lines::{self, Line};
use uo2cb_tests::parallel;
use uo2cb_tests::result_diff::matches;

use crate::harness::disk_latency_monitor::DiskLatency;
use crate::harness::nodes::cluster::{Cluster, address, port};
use crate::harness::nodes::{Node, wait_for};
use crate::harness::o2net_wire::{Capture, Header, KEEP_REQUEST, KEEP_RESPONSE};
use crate::harness::partition::NodeExit;
use crate::harness::slot_monitor::SlotMonitor;

/// How long to wait for a command to finish or for a node to exit.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(180);
/// The start of the error message for a `dies` step in which the node went down but did not log the expected
/// text.
pub(crate) const MISSING_LAST_MESSAGE: &str = "the node went down without logging";
/// How long to wait for a log event, which may take several heartbeat periods.
const EVENT_TIMEOUT: Duration = Duration::from_secs(40);
const PERIOD_SECS: f64 = 2.0;
/// How many seconds after a step's latest time an event may still occur, for a loaded host. The measured disk
/// delay is added to this, and so is `LATE_PER_PERIOD` for each heartbeat period. The tolerance for early events
/// is much smaller, because declaring a node dead too early is unsafe.
const LATE_TOLERANCE: f64 = 4.0;
const LATE_PER_PERIOD: f64 = 0.2;
/// How many seconds early an event may be if its limits are given in heartbeat periods. The measured times
/// are inexact: a node evaluates slots only when it reads them, and the guest's clock is not known exactly.
const EARLY_TOLERANCE: f64 = 0.5;
/// Disk delays count against a step's lower limit if they occurred within this time before the step's start.
/// See `check_limits` for the reason.
const DELAY_LOOKBACK: Duration = Duration::from_secs(10);
/// The o2net idle timeout.
const IDLE_SECS: f64 = 5.0;
/// The maximum average interval between keepalive requests.
const MAX_KEEPALIVE_SECS: f64 = 1.5;
/// The longest pause, in seconds, that the `keeps writing` step allows between two writes. Delays of the
/// host's disk during the pause extend this limit.
const MAX_WRITE_PAUSE: f64 = 10.0;

/// A node, guest or host on which a script can run commands.
pub(crate) trait Target: Send {
    /// Runs a shell command, which must succeed, and returns its output.
    fn run(&mut self, command: &str) -> Result<String, Error>;
    fn log(&self) -> Vec<Line>;
    /// Whether the target has self-fenced.
    fn is_fenced(&mut self) -> Result<bool, Error>;
    /// Kills the target, as in a power loss.
    fn kill(&mut self) -> Result<(), Error>;
    /// Returns text to print when a scenario fails. The default is the tail of the log.
    fn diagnostics(&mut self) -> String {
        let log = self.log();
        log_lines::join(&log[log.len().saturating_sub(80)..])
    }
}

/// A callback that boots a node, given its name and the text after `boots:`.
pub(crate) type Boot<'a> = &'a (dyn Fn(&str, &str) -> Result<Box<dyn Target>, Error> + Sync);

/// Returns the names of the sections that are complete scenarios. By convention, these are the names that
/// contain a space.
pub(crate) fn names(text: &str) -> impl Iterator<Item = &str> {
    sections(text).into_keys().filter(|name| name.contains(' '))
}

/// Runs `steps`, which may call the sections of the script `text`. The script's lines before its first
/// section run first.
pub(crate) fn run_script(
    name: &str,
    text: &str,
    steps: &str,
    cluster: &Cluster,
    boot: Boot<'_>,
) -> Result<(), Error> {
    let dir = cluster.dir();
    let host: Box<dyn Target> = Box::new(Host(dir.to_owned()));
    let mut runner = Runner {
        name,
        sections: sections(text),
        boot,
        cluster,
        variables: BTreeMap::new(),
        nodes: BTreeMap::from([("host".to_owned(), host)]),
        exits: BTreeMap::new(),
        consumed: BTreeMap::new(),
        timings: BTreeMap::new(),
        latency: DiskLatency::measure(dir)?,
        blocks: text.contains(" is silent").then(|| SlotMonitor::watch(&cluster.image())).transpose()?,
        start: Instant::now(),
        last_action: Instant::now(),
        last_event: Instant::now(),
    };

    let first = runner.sections.get("").cloned().unwrap_or_default();
    let mut steps = first.iter().map(String::as_str).chain(steps.lines());
    let result = steps.try_for_each(|line| runner.step(line));

    if result.is_err() {
        for (node, target) in &mut runner.nodes {
            println!("== {name}: {node}\n{}", target.diagnostics());
        }
    }
    print_timings(name, runner.timings);
    result
}

/// Prints the range and the median of the durations of each step that ran at least three times.
fn print_timings(name: &str, timings: BTreeMap<String, Vec<f64>>) {
    for (step, mut times) in timings {
        times.sort_by(f64::total_cmp);
        if let [least, _, .., most] = times[..] {
            println!("{name}: {step}: {least:.1} to {most:.1} s, median {:.1} s", times[times.len() / 2]);
        }
    }
}

/// Splits a script into sections of steps. The preamble has the empty name.
fn sections(text: &str) -> BTreeMap<&str, Vec<String>> {
    let mut by_name = BTreeMap::<_, Vec<String>>::new();
    let mut name = "";
    for line in text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')) {
        match (line.strip_prefix("== "), by_name.entry(name).or_default().last_mut()) {
            (Some(next), _) => name = next,
            (_, Some(last)) if line.starts_with(' ') => *last += &format!("\n{line}"),
            _ => by_name.entry(name).or_default().push(line.to_owned()),
        }
    }
    by_name
}

struct Runner<'a> {
    name: &'a str,
    sections: BTreeMap<&'a str, Vec<String>>,
    boot: Boot<'a>,
    cluster: &'a Cluster,
    variables: BTreeMap<String, String>,
    nodes: BTreeMap<String, Box<dyn Target>>,
    exits: BTreeMap<String, Instant>,
    /// How many log events have been consumed, for each node and topic.
    consumed: BTreeMap<(String, Topic), usize>,
    /// The measured durations of each step.
    timings: BTreeMap<String, Vec<f64>>,
    latency: DiskLatency,
    blocks: Option<SlotMonitor>,
    start: Instant,
    last_action: Instant,
    last_event: Instant,
}

/// A parsed step of the form `TARGETS VERB LIMITS: BODY => EXPECTED`.
struct Step<'a> {
    /// The line as written, before variable expansion.
    raw: &'a str,
    short: String,
    targets: Vec<&'a str>,
    /// Whether a match on one target is enough.
    any: bool,
    verb: Vec<&'a str>,
    limits: Option<Limits<'a>>,
    body: &'a str,
    expected: Option<&'a str>,
}

/// The time limits of a step, such as `in 3..4 beats`.
///
/// `since` holds the first word. With `"in"`, time counts from the last action. With `"then"` or `"for"`,
/// time counts from the last event. The unit is heartbeat periods if `beats` is set, and seconds otherwise.
struct Limits<'a> {
    since: &'a str,
    min: f64,
    max: f64,
    beats: bool,
}

impl<'a> Step<'a> {
    fn parse(raw: &'a str, line: &'a str) -> Option<Self> {
        let short = line.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(90).collect();
        let (line, expected) =
            line.rsplit_once(" =>").map_or((line, None), |(line, expected)| (line, Some(expected.trim())));
        let (head, body) = line.split_once(':').unwrap_or((line, ""));

        let mut tokens = head.split_whitespace().peekable();
        let mut targets = vec![tokens.next()?];
        let mut any = false;
        while let Some(and) = tokens.next_if(|token| ["&", "|"].contains(token)) {
            any |= and == "|";
            targets.push(tokens.next()?);
        }

        let mut verb: Vec<_> = tokens.collect();
        let at = verb.iter().position(|token| ["in", "then", "for"].contains(token));
        let limits = match at.map(|at| verb.split_off(at)).as_deref() {
            None => None,
            Some([since, range, unit @ ("beats" | "s")]) => {
                let (min, max) = range.split_once("..")?;
                let number = |text: &str, or: f64| if text.is_empty() { Some(or) } else { text.parse().ok() };
                let min = number(min, f64::MIN)?;
                let max = number(max, f64::MAX)?;
                Some(Limits { since, min, max, beats: *unit == "beats" })
            }
            Some(_) => return None,
        };

        Some(Self { raw, short, targets, any, verb, limits, body: body.trim(), expected })
    }
}

impl Runner<'_> {
    fn step(&mut self, line: &str) -> Result<(), Error> {
        let replace =
            |text: String, (name, value): (&String, &String)| text.replace(&format!("{{{name}}}"), value);
        let name = line.split_once(" =").filter(|(name, _)| name.chars().all(char::is_alphanumeric));
        if let Some((name, value)) = name {
            // In the assigned value, expand only `{it}` and the variable that is being assigned. Other
            // variables are expanded when the value is used.
            let old = self.variables.iter().filter(|(old, _)| [name, "it"].contains(&old.as_str()));
            let value = old.fold(value.trim().to_owned(), replace);
            self.variables.insert(name.to_owned(), value);
            return Ok(());
        }

        let mut full = line.to_owned();
        let mut last = String::new();
        while full != last {
            last = full;
            full = self.variables.iter().fold(last.clone(), replace);
        }

        if let Some(what) = full.strip_prefix("* ") {
            println!("{}, {:.0} s: {what}", self.name, self.start.elapsed().as_secs_f64());
        } else if let Some(part) = full.strip_prefix("play ") {
            let (assignments, part): (Vec<_>, Vec<_>) = part.split(' ').partition(|word| word.contains('='));
            let assignments = assignments.into_iter().filter_map(|word| word.split_once('='));
            self.variables.extend(assignments.map(|(name, value)| (name.to_owned(), value.to_owned())));
            let part = part.join(" ");
            let steps = self.sections.get(part.as_str()).ok_or_else(|| format!("no section {part}"))?.clone();
            return steps.iter().try_for_each(|step| self.step(step));
        } else if !full.trim().is_empty() {
            let step = Step::parse(line, &full).ok_or_else(|| format!("{line}: no such step"))?;
            self.execute(&step).map_err(|error| format!("{}: {error}", step.short))?;
        }
        Ok(())
    }

    fn execute(&mut self, step: &Step<'_>) -> Result<(), Error> {
        let target = step.targets[0];
        let now = Instant::now();
        match step.verb[..] {
            [] => {
                self.last_action = now;
                self.run(step)?;
                self.check_limits(step, Instant::now())
            }
            ["boots" | "boot"] => self.boot_targets(step),
            ["is", "killed"] => {
                self.last_action = now;
                self.node(target)?.kill()
            }
            ["dies"] => self.expect_self_fence(step, target, now),
            ["sees", other] => self.expect_events(step, Topic::Node(number(other)?)),
            ["says"] => self.expect_events(step, Topic::Connections),
            ["hears"] => self.check_messages(step, target),
            ["hears", "keepalives"] => self.check_keepalives(target),
            ["keeps", "writing"] => {
                let log = self.node(target)?.log();
                check_writes(&log, |from, to| self.latency.delay_between(from, to))
            }
            ["is", "silent"] => self.check_silence(step, target),
            ["part"] => {
                self.last_action = now;
                self.partition_targets(step)
            }
            ["meet"] => {
                self.cluster.switch.heal_all();
                Ok(())
            }
            _ => Err("no such step".into()),
        }
    }

    fn boot_targets(&mut self, step: &Step<'_>) -> Result<(), Error> {
        for name in &step.targets {
            self.nodes.remove(*name);
            self.exits.remove(*name);
            self.consumed.retain(|(reader, _), _| reader != name);
        }

        let boot = self.boot;
        let booted = parallel::all(step.targets.iter().map(|name| move || boot(name, step.body)));
        for (name, target) in step.targets.iter().zip(booted) {
            self.nodes.insert((*name).to_owned(), target?);
        }
        Ok(())
    }

    fn expect_self_fence(&mut self, step: &Step<'_>, target: &str, now: Instant) -> Result<(), Error> {
        if !step.body.is_empty() {
            self.last_action = now;
            // The node may go down before its shell responds.
            let _ = self.node(target)?.run(step.body);
        }

        let node = self.node(target)?;
        wait_for("the node self-fences", COMMAND_TIMEOUT, || Ok(node.is_fenced()?.then_some(())))?;
        let end = Instant::now();
        let log = node.log();
        self.exits.insert(target.to_owned(), end);

        let expected = step.expected.unwrap_or_default();
        if !expected.is_empty() && !log.iter().any(|line| line.text.contains(expected)) {
            return Err(format!("{MISSING_LAST_MESSAGE} {expected:?}").into());
        }
        self.check_limits(step, end)
    }

    fn check_messages(&self, step: &Step<'_>, target: &str) -> Result<(), Error> {
        let describe = |of: Header| {
            format!("{:x}:{}:{:x}+{}:{}:{}", of.magic, of.kind, of.key, of.length, of.sys, of.status)
        };
        let capture = self.captured(target)?;
        let messages: Vec<_> =
            capture.requests_and_statuses().filter_map(|message| message.header.map(describe)).collect();

        let messages = messages.join(" ");
        if messages == step.body { Ok(()) } else { Err(mismatch(&messages, step.body)) }
    }

    fn check_silence(&mut self, step: &Step<'_>, target: &str) -> Result<(), Error> {
        let min = step.limits.as_ref().map_or(0.0, |limits| limits.min);
        loop {
            let last = self.blocks.as_ref().and_then(|blocks| blocks.last(number(target).ok()?));
            let last = last.ok_or("it has written no block")?.before;
            let end = self.exits.get(target).copied();
            if end.is_some() || seconds(last, Instant::now()) >= min {
                self.last_event = last;
                return self.check_limits(step, end.unwrap_or_else(Instant::now));
            }
            sleep(Duration::from_millis(10));
        }
    }

    fn partition_targets(&self, step: &Step<'_>) -> Result<(), Error> {
        let ports = step.targets.iter().map(|name| number(name).map(port));
        let ports = ports.collect::<Result<Vec<_>, _>>()?;
        let pairs = ports.iter().flat_map(|from| ports.iter().map(|to| (*from, *to)));
        self.cluster.switch.drop_traffic(pairs.filter(|(from, to)| from != to));
        Ok(())
    }

    fn node(&mut self, name: &str) -> Result<&mut Box<dyn Target>, Error> {
        self.nodes.get_mut(name).ok_or_else(|| format!("{name} has not booted").into())
    }

    fn run(&mut self, step: &Step<'_>) -> Result<(), Error> {
        if step.targets.contains(&"host") {
            for (name, target) in &self.nodes {
                std::fs::write(self.cluster.dir().join(name), log_lines::join(&target.log()))?;
            }
        }

        // If the output is checked, ignore the exit status.
        let command = if step.expected.is_some() { &format!("{}\ntrue", step.body) } else { step.body };
        let chosen = self.nodes.iter_mut().filter(|(name, _)| step.targets.contains(&name.as_str()));
        let outputs = parallel::all(chosen.map(|(_, target)| || target.run(command)));
        let outputs = outputs.into_iter().collect::<Result<Vec<_>, _>>()?;
        let outputs: Vec<_> =
            outputs.iter().map(|output| output.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        if outputs.len() != step.targets.len() {
            return Err("not all of them have booted".into());
        }

        self.variables.insert("it".into(), outputs[0].clone());
        let Some(expected) = step.expected else { return Ok(()) };
        let matching = outputs.iter().filter(|output| matches(expected, output)).count();
        if matching == outputs.len() || step.any && matching > 0 {
            Ok(())
        } else {
            Err(mismatch(&outputs.join(" | "), expected))
        }
    }

    /// Waits until the next events in a node's log match a pattern.
    fn expect_events(&mut self, step: &Step<'_>, topic: Topic) -> Result<(), Error> {
        let key = (step.targets[0].to_owned(), topic);
        let until = Instant::now() + EVENT_TIMEOUT;
        let items: Vec<_> = step.body.split_whitespace().collect();
        loop {
            let log = self.node(step.targets[0])?.log();
            let read = self.consumed.entry(key.clone()).or_default();
            let new: Vec<_> = topic.events(log, &self.cluster.nodes).into_iter().skip(*read).collect();
            let names: Vec<_> = new.iter().map(|(_, name)| name.as_str()).collect();
            match match_prefix(&names, &items).filter(|count| *count > 0 || names.is_empty()) {
                Some(count) => {
                    *read += count;
                    let at = new[..count].last().map_or_else(Instant::now, |(at, _)| *at);
                    self.check_limits(step, at)?;
                    self.last_event = self.last_event.max(at);
                    return Ok(());
                }
                None if items.is_empty() || Instant::now() > until => {
                    return Err(mismatch(&names.join(" "), step.body));
                }
                None => sleep(Duration::from_millis(250)),
            }
        }
    }

    /// The traffic to and from a node since the last action.
    fn captured(&self, name: &str) -> Result<Capture, Error> {
        let now = SystemTime::UNIX_EPOCH.elapsed()?;
        let capture = Capture::read(&self.cluster.switch.capture(false))?;
        Ok(capture.only(address(number(name)?), &(now - self.last_action.elapsed()..=now)))
    }

    fn check_keepalives(&self, name: &str) -> Result<(), Error> {
        let capture = self.captured(name)?;
        let now = SystemTime::UNIX_EPOCH.elapsed()?;
        let own = address(number(name)?);

        // Returns a pair for each message with this magic number: whether the node `name` sent it, and its
        // time in seconds.
        let times = |magic| {
            let messages = capture.messages.iter();
            let fits = messages.filter(|message| message.header.is_some_and(|header| header.magic == magic));
            fits.map(|message| (message.from.0 == own, message.at.as_secs_f64())).collect::<Vec<_>>()
        };
        let requests = times(KEEP_REQUEST);
        let responses = times(KEEP_RESPONSE);
        let end = now.as_secs_f64();
        let time = self.last_action.elapsed().as_secs_f64();

        // Measure the gaps between keepalive requests from any node, because one node may send none. A node
        // sends a request only if it has received nothing for the keepalive delay. Each request from its peer
        // restarts that delay.
        let asked = requests.iter().map(|(_, at)| *at);
        let asked: Vec<_> = [end - time].into_iter().chain(asked).chain([end]).collect();
        let longest = asked.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max);

        // The capture may start or end between a request and its response. Their counts may therefore differ
        // by one per connection and direction.
        let count = |message: &[(bool, f64)], own| message.iter().filter(|(by, _)| *by == own).count();
        let open = [true, false].map(|own| count(&requests, own).abs_diff(count(&responses, !own)));

        let requests = requests.len();
        let responses = responses.len();
        let edges = capture.control_segments.len();
        let others = capture.requests_and_statuses().count();
        let message = format!(
            "in {time:.0} s {requests} keepalive requests, at most {longest:.2} s apart, \
             {responses} answers, {others} other messages, {edges} SYN, FIN or RST segments"
        );
        println!("{}: {message}", self.name);

        let answered = open.iter().all(|open| *open < self.cluster.nodes.len());
        let ok = edges + others == 0 && answered && longest < IDLE_SECS;
        if ok && requests as f64 >= (time / MAX_KEEPALIVE_SECS).floor() {
            Ok(())
        } else {
            Err(message.into())
        }
    }

    fn check_limits(&mut self, step: &Step<'_>, at: Instant) -> Result<(), Error> {
        let Some(Limits { since, mut min, mut max, beats }) = step.limits else { return Ok(()) };
        let from = if since == "in" { self.last_action } else { self.last_event };
        if beats {
            // Reduce the lower limit by any disk delay just before `from`. Such a delay holds up a node's
            // heartbeat. The node then falls silent before `from`, and is declared dead that much earlier.
            let before =
                from.checked_sub(DELAY_LOOKBACK).map(|begin| self.latency.delay_between(begin, from));
            min = min * PERIOD_SECS - EARLY_TOLERANCE - before.unwrap_or_default().as_secs_f64();
            max *= PERIOD_SECS + LATE_PER_PERIOD;
        }
        max += LATE_TOLERANCE + self.latency.delay_between(from, at).as_secs_f64();

        let time = seconds(from, at);
        let message =
            format!("{time:.2} s, not {min:.1} to {max:.1} s").replace(&format!("{:.1}", f64::MAX), "any");
        println!("{}: {}: {time:.2} s", self.name, step.short);
        self.timings.entry(step.raw.to_owned()).or_default().push(time);
        if (min..=max).contains(&time) { Ok(()) } else { Err(message.into()) }
    }
}

/// Checks that the `writer` program has kept writing. The program logs one number per write in the kernel's
/// `log`. Only the lines after the last `mark` line count. `disk_delay` returns the delay of the host's disk
/// between two instants.
fn check_writes(log: &[Line], disk_delay: impl Fn(Instant, Instant) -> Duration) -> Result<(), Error> {
    // Parses a line of `writer` into (the guest's timestamp, the time at which the line reached the host).
    let write = |line: &Line| {
        let (timestamp, text) = line.text.strip_prefix('[')?.split_once("] ")?;
        text.parse::<u64>().ok()?;
        Some((timestamp.trim().parse::<f64>().ok()?, line.at))
    };
    let since_mark = log.rsplit(|line| line.text.ends_with("] mark")).next().unwrap_or_default();
    let writes: Vec<_> = since_mark.iter().filter_map(write).collect();

    if writes.len() <= 3 {
        return Err(format!("only {} writes", writes.len()).into());
    }
    for ((before, from), (after, to)) in writes.iter().zip(&writes[1..]) {
        let pause = after - before;
        let delay = disk_delay(*from, *to).as_secs_f64();
        if pause >= MAX_WRITE_PAUSE + delay {
            return Err(format!("a pause of {pause:.1} s, in which the disk was {delay:.1} s late").into());
        }
    }
    Ok(())
}

fn mismatch(actual: &str, expected: &str) -> Error {
    format!("{actual:?}, not {expected:?}").into()
}

/// Seconds from `from` to `to`. The result is negative if `to` is earlier.
pub(crate) fn seconds(from: Instant, to: Instant) -> f64 {
    to.saturating_duration_since(from).as_secs_f64() - from.saturating_duration_since(to).as_secs_f64()
}

/// Parses the node number from a name such as `n1`.
pub(crate) fn number(name: &str) -> Result<u8, Error> {
    name.trim_start_matches('n').parse().map_err(|_| format!("{name} is not a node name").into())
}

/// The host as a target, with the working directory for its commands.
struct Host(PathBuf);

impl Target for Host {
    fn run(&mut self, command: &str) -> Result<String, Error> {
        host_programs::output(host_programs::shell(command)?.current_dir(&self.0))
    }

    fn log(&self) -> Vec<Line> {
        Vec::new()
    }

    fn is_fenced(&mut self) -> Result<bool, Error> {
        Ok(false)
    }

    fn kill(&mut self) -> Result<(), Error> {
        Err("the host cannot be killed".into())
    }
}

impl<N: Node> Target for N {
    fn run(&mut self, command: &str) -> Result<String, Error> {
        Node::run(self, command)
    }

    fn log(&self) -> Vec<Line> {
        Node::log(self)
    }

    fn is_fenced(&mut self) -> Result<bool, Error> {
        match Node::try_wait(self)? {
            None => Ok(false),
            Some(NodeExit::Fenced) => Ok(true),
            Some(end) => Err(format!("{end:?}, not fenced").into()),
        }
    }

    fn kill(&mut self) -> Result<(), Error> {
        Node::kill(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_disk_delay_during_a_pause_excuses_it() {
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        let line = |seconds, text| Line { at: at(seconds), text: format!("[   {seconds}.0] {text}") };
        let mut log = [1, 2, 3, 15].map(|seconds| line(seconds, "7")).to_vec();
        let late_at = |seconds| {
            move |from, to| Duration::from_secs(if (from..to).contains(&at(seconds)) { 3 } else { 0 })
        };

        assert!(check_writes(&log, late_at(5)).is_ok());
        assert!(check_writes(&log, late_at(1)).is_err());

        log.extend([line(16, "mark"), line(17, "8"), line(18, "9"), line(19, "10")]);
        assert!(check_writes(&log, late_at(5)).is_err());

        log.push(line(20, "11"));
        assert!(check_writes(&log, late_at(1)).is_ok());
    }

    #[test]
    fn scripts_are_parsed_into_sections_and_steps() {
        let text = "* first\n== a\n# no step\nn1: one &&\n    two\nn2 boots\n";
        let parsed = sections(text);
        assert_eq!(parsed[""], ["* first"]);
        assert_eq!(parsed["a"], ["n1: one &&\n    two", "n2 boots"]);

        let step = Step::parse("", "n1 | n2 sees n3 in 1..2.5 beats: a: b => c *").unwrap();
        assert_eq!((step.targets, step.any, step.verb), (vec!["n1", "n2"], true, vec!["sees", "n3"]));
        assert_eq!((step.body, step.expected), ("a: b", Some("c *")));
        let limits = step.limits.unwrap();
        assert_eq!((limits.since, limits.min, limits.max, limits.beats), ("in", 1.0, 2.5, true));
        assert!(Step::parse("", "n1 in 3 beats: x").is_none());
    }
}
