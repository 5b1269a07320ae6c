//! The text form of a [`Schedule`], which users edit and replay. docs/reference/schedule-files.md describes it.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::ops::RangeInclusive;
use std::path::Path;
use std::str::{FromStr, SplitWhitespace};
use std::time::Duration;

use uo2cb_core::escape_control_chars;
use uo2cb_lab::actions::Action;
use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_protocol::violation_names::STACK;
use uo2cb_protocol::{
    Fault, FaultKind, FaultTarget, MountProbe, SERVICE, StackRule, TreeCall, Word, host_name, make,
};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::{escape_path, strip_errno};

use super::config::{DEFAULT_SEED, MAX_NODES, MAX_REGIONS};
use super::fault_type::EFFECTS;
use super::fault_type::FaultType;
use super::generating::mount_generator::region_name;
use super::generating::seed;
use super::schedule::{PERMANENT, Schedule};
use crate::lab::artifact_paths::SCHEDULE_MAGIC;

const VERSION: u32 = 1;
const SETTINGS: [&str; 8] =
    ["nodes", "regions", "seed", "detection-time", "final-kill", "timeout", "reboot-delay", "ignore-rule"];
/// The steps are checked against these settings.
const EARLY_SETTINGS: [&str; 2] = ["nodes", "regions"];
/// These steps need the check's simulated mounts, its phases, or a new lab.
const ONLY_IN_A_CHECK: [&str; 4] = ["mount", "slow", "recover", "renumber"];
const DEFAULT_NODES: u8 = 3;
const MAX_FILE_BYTES: u64 = 1 << 20;
const MAX_STEPS: usize = 1000;
const MAX_TIME: Duration = Duration::from_secs(24 * 3600);
const MAX_DELAY: Duration = Duration::from_secs(60);
const MAX_CLOCK_OFFSET_SECS: i64 = 24 * 3600;
const MAX_QUOTED_CHARS: usize = 40;
const PPM_PER_PERCENT: f64 = 10_000.0;

/// The duration of a step that cannot have one of its own.
fn fixed_duration(kind: &FaultKind) -> Option<Duration> {
    match kind {
        FaultKind::KillStack | FaultKind::TermStack | FaultKind::Recover => Some(Duration::ZERO),
        FaultKind::SlowCall
        | FaultKind::CrashAtCall
        | FaultKind::KillStackAtCall
        | FaultKind::StallAtCall
        | FaultKind::Renumber => Some(PERMANENT),
        _ => None,
    }
}

fn seconds(time: Duration) -> String {
    format!("{}s", time.as_millis() as f64 / 1000.0)
}

/// Formats a step as a line of the file.
pub(super) fn format_step(ScheduledFault { fault, at, duration, .. }: &ScheduledFault) -> String {
    let mut words =
        vec![seconds(*at), FaultType::of(fault).map_or(fault.kind.word(), |kind| kind.name()).into()];
    let name = |node: &u8| host_name(*node);

    words.extend([fault.target.node, fault.target.other].iter().flatten().map(name));
    words.extend(fault.group.iter().map(|group| group.iter().map(name).collect::<Vec<_>>().join(",")));

    let once = fault.call.as_ref().filter(|call| call.once == Some(true));
    let is_any = fault.target.node.is_none() && once.and_then(Action::of) == Some(Action::Fence);
    if let Some(call) = &fault.call {
        if fault.target.node.is_none() {
            words.push(if is_any { "any" } else { "all" }.into());
        }
        words.push(if call.after { "after" } else { "before" }.into());
        words.extend(Action::of(call).map(|action| action.name().into()));
    }

    words.extend(fault.ms.or(fault.jitter_ms).map(|ms| seconds(Duration::from_millis(ms))));
    if once.is_some() && !is_any {
        words.push("once".into());
    }
    words.extend(fault.ppm.map(|ppm| format!("{}%", f64::from(ppm) / PPM_PER_PERCENT)));
    words.extend(fault.seconds.map(|seconds| seconds.to_string()));
    words.extend(fault.region.clone());
    words.extend(fault.probe.as_ref().map(MountProbe::to_string));

    if fixed_duration(&fault.kind).is_none() && *duration != PERMANENT {
        words.extend(["for".into(), seconds(*duration)]);
    }
    words.join(" ")
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { nodes, regions, seed, detection_time, final_kill, steps, .. } = self;
        writeln!(f, "{SCHEDULE_MAGIC} {VERSION}")?;
        writeln!(f, "# `uo2cb help schedule-files` describes this file.")?;
        writeln!(f, "nodes {nodes}\nregions {regions}\nseed {seed}")?;
        if let Some(time) = detection_time {
            writeln!(f, "detection-time {}", seconds(*time))?;
        }
        writeln!(f, "final-kill n{final_kill}")?;

        for (setting, time) in [("timeout", self.timeout), ("reboot-delay", self.reboot_delay)] {
            if let Some(time) = time {
                writeln!(f, "{setting} {}", seconds(time.min(MAX_TIME)))?;
            }
        }

        let ignored = STACK.iter().filter(|rule| self.ignored_rules.contains(&rule.key.into()));
        let ignored: Vec<_> = ignored.map(|rule| rule.name).collect();
        if !ignored.is_empty() {
            writeln!(f, "ignore-rule {}", ignored.join(","))?;
        }

        writeln!(f)?;
        for step in steps {
            writeln!(f, "{}", format_step(step))?;
        }
        Ok(())
    }
}

/// The unread words of a line. Each method consumes one value, or says what it expected.
struct Words<'a>(std::iter::Peekable<SplitWhitespace<'a>>);

impl<'a> Words<'a> {
    fn parse<T>(&mut self, expected: &str, parse: impl FnOnce(&'a str) -> Option<T>) -> Result<T, String> {
        let Some(word) = self.0.next() else {
            return Err(format!("expected {expected} at the end of the line"));
        };
        parse(word).ok_or_else(|| {
            let word: String = word.chars().take(MAX_QUOTED_CHARS).collect();
            format!("expected {expected}, found `{}`", escape_control_chars(&word))
        })
    }

    fn number<T: FromStr + PartialOrd + fmt::Display>(
        &mut self,
        range: RangeInclusive<T>,
    ) -> Result<T, String> {
        let expected = format!("a number from {} to {}", range.start(), range.end());
        self.parse(&expected, |word| word.parse().ok().filter(|number| range.contains(number)))
    }

    fn time(&mut self, max: Duration) -> Result<Duration, String> {
        let expected = format!("a time such as 1.5s or 300ms, of at most {}", seconds(max));
        self.parse(&expected, |word| uo2cb_blockio::duration(word).ok().filter(|time| *time <= max))
    }

    fn delay_ms(&mut self) -> Result<u64, String> {
        Ok(self.time(MAX_DELAY)?.as_millis() as u64)
    }

    fn node(&mut self, nodes: u8) -> Result<u8, String> {
        self.parse(&format!("a node from n1 to n{nodes}"), |word| parse_node(word, nodes))
    }

    fn call(&mut self) -> Result<TreeCall, String> {
        let after = self.parse("`before` or `after`", |word| {
            ["before", "after"].contains(&word).then_some(word == "after")
        })?;
        let names: Vec<_> = Action::all().map(Action::name).collect();
        let expected = format!("one of {}", names.join(", "));
        let action = self.parse(&expected, |word| Action::all().find(|action| action.name() == word))?;
        Ok(action.to_call(after))
    }

    fn rules(&mut self) -> Result<Vec<StackRule>, String> {
        let rule = |name| STACK.iter().find(|rule| rule.name == name).map(|rule| rule.key.into());
        self.parse("names of rules, such as survivors-stopped", |word| word.split(',').map(rule).collect())
    }

    /// Consumes the next word if it is `word`, and returns whether it was.
    fn skip(&mut self, word: &str) -> bool {
        self.0.next_if_eq(&word).is_some()
    }

    fn end(&mut self) -> Result<(), String> {
        if self.0.peek().is_none() { Ok(()) } else { self.parse("the end of the line", |_| None) }
    }
}

fn parse_node(word: &str, nodes: u8) -> Option<u8> {
    word.strip_prefix('n')?.parse().ok().filter(|node| (1..=nodes).contains(node))
}

impl Schedule {
    /// Reads a schedule file. `supported` are the types of fault that the check can inject. A bad file is a usage
    /// error.
    pub fn read(path: &Path, supported: &[FaultType]) -> Result<Self, CommandError> {
        let invalid = |why: String| CommandError::usage(format!("{}: {why}", escape_path(path)));
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
        read.map_err(|error| invalid(strip_errno(&error)))?;

        if bytes.len() as u64 > MAX_FILE_BYTES {
            return Err(invalid(format!("a schedule can have at most {MAX_FILE_BYTES} bytes")));
        }
        let text = uo2cb_sys::text::decode(&bytes);
        if text.contains('\0') {
            return Err(invalid("the file has a NUL byte; save it as UTF-8".into()));
        }
        Self::parse(&text, supported).map_err(invalid)
    }

    pub(super) fn parse(text: &str, supported: &[FaultType]) -> Result<Self, String> {
        let text = text.replace("\r\n", "\n");
        let lines = text.split(['\n', '\r']).map(|line| line.split('#').next().unwrap_or_default()).zip(1..);
        let mut schedule = Self { nodes: DEFAULT_NODES, seed: DEFAULT_SEED, ..Self::default() };
        let mut seen = Vec::new();

        for (line, number) in lines.filter(|(line, _)| !line.trim().is_empty()) {
            let mut words = Words(line.split_whitespace().peekable());
            let parsed = schedule.parse_line(&mut words, &mut seen, supported).and_then(|()| words.end());
            let Err(why) = parsed else { continue };

            let mut nodes = line.split([' ', '\t', ',']).filter_map(|word| parse_node(word, MAX_NODES));
            let needs_more_nodes = !seen.contains(&"nodes") && nodes.any(|node| node > DEFAULT_NODES);
            let hint = if needs_more_nodes { "; add a line `nodes N` before the steps" } else { "" };
            return Err(format!("line {number}: {why}{hint}"));
        }

        if seen.is_empty() {
            return Err(format!("a line `{SCHEDULE_MAGIC} ...` must precede the steps"));
        }
        if !seen.contains(&"final-kill") {
            schedule.final_kill = seed::final_kill(schedule.seed, schedule.nodes);
        }
        if schedule.final_kill > schedule.nodes {
            return Err(format!("final-kill must be a node from n1 to n{}", schedule.nodes));
        }
        schedule.steps.sort_by_key(|step| step.at);
        Ok(schedule)
    }

    /// Parses one fault for a lab with this many `nodes`. Its start time is optional.
    pub fn parse_single_fault(
        text: &str,
        nodes: u8,
        supported: &[FaultType],
    ) -> Result<ScheduledFault, String> {
        let line = text.split('#').next().unwrap_or_default().trim();
        let line = if line.starts_with(char::is_alphabetic) { format!("0s {line}") } else { line.into() };
        let name = line.split_whitespace().nth(1).unwrap_or_default();
        if ONLY_IN_A_CHECK.contains(&name) {
            return Err(format!(
                "`{name}` makes sense only in a check; put it in a schedule for `lab check --replay`"
            ));
        }

        let mut schedule = Self { nodes, ..Self::default() };
        let mut words = Words(line.split_whitespace().peekable());
        schedule.parse_step(&mut words, &[], supported)?;
        words.end()?;
        Ok(schedule.steps.remove(0))
    }

    /// Parses the header, a setting or a step. `seen` has the first word of each earlier line that is not a step.
    fn parse_line(
        &mut self,
        words: &mut Words<'_>,
        seen: &mut Vec<&'static str>,
        supported: &[FaultType],
    ) -> Result<(), String> {
        if seen.is_empty() {
            words.parse(&format!("`{SCHEDULE_MAGIC}`, with which a schedule begins"), |word| {
                (word == SCHEDULE_MAGIC).then_some(())
            })?;
            let expected = format!("version {VERSION} (another version needs a newer uo2cb)");
            words.parse(&expected, |word| (word.parse() == Ok(VERSION)).then_some(()))?;
            seen.push(SCHEDULE_MAGIC);
            return Ok(());
        }

        if words.0.peek().is_some_and(|word| !word.starts_with(char::is_alphabetic)) {
            return self.parse_step(words, seen, supported);
        }

        let expected = format!("the start time of a step, or one of {}", SETTINGS.join(", "));
        let setting = words.parse(&expected, |word| SETTINGS.into_iter().find(|setting| *setting == word))?;
        if seen.contains(&setting) {
            return Err(format!("{setting} is set twice"));
        }
        if EARLY_SETTINGS.contains(&setting) && !self.steps.is_empty() {
            return Err(format!("{setting} must precede the steps"));
        }
        seen.push(setting);

        match setting {
            "nodes" => self.nodes = words.number(2..=MAX_NODES)?,
            "regions" => self.regions = words.number(0..=MAX_REGIONS)?,
            "seed" => self.seed = words.number(0..=u64::MAX)?,
            "detection-time" => self.detection_time = Some(words.time(MAX_TIME)?),
            "timeout" => self.timeout = Some(words.time(MAX_TIME)?),
            "reboot-delay" => self.reboot_delay = Some(words.time(MAX_TIME)?),
            "ignore-rule" => self.ignored_rules = words.rules()?,
            _ => self.final_kill = words.node(MAX_NODES)?,
        }
        Ok(())
    }

    fn parse_step(
        &mut self,
        words: &mut Words<'_>,
        seen: &[&str],
        supported: &[FaultType],
    ) -> Result<(), String> {
        if self.steps.len() == MAX_STEPS {
            return Err(format!("a schedule can have at most {MAX_STEPS} steps"));
        }
        let at = words.time(MAX_TIME)?;

        let fault = if words.skip("mount") {
            self.parse_mount(words, seen.contains(&"regions"))?
        } else if words.skip("recover") {
            make!(Fault { kind: FaultKind::Recover })
        } else {
            let names: Vec<_> = supported.iter().map(|kind| kind.name()).collect();
            let expected = format!("one of mount, {}, recover", names.join(", "));
            let kind = words.parse(&expected, |word| {
                FaultType::from_name(word).filter(|kind| supported.contains(kind))
            })?;
            if EFFECTS.contains(&kind) {
                self.parse_fault_at_action(kind, words)?
            } else {
                self.parse_fault(kind, words)?
            }
        };

        let duration = match fixed_duration(&fault.kind) {
            Some(duration) => duration,
            None if fault.kind == FaultKind::Mount && words.0.peek().is_none() => PERMANENT,
            None => {
                words.parse("`for` and a duration", |word| (word == "for").then_some(()))?;
                let duration = words.time(MAX_TIME)?;
                if duration.is_zero() {
                    return Err("the duration must not be 0".into());
                }
                duration
            }
        };

        let overlaps = |other: &&ScheduledFault| {
            let is_same = fault.region.is_some()
                && (&other.fault.region, &other.fault.target) == (&fault.region, &fault.target);
            is_same && other.at < at + duration && at < other.at + other.duration
        };
        if let Some(other) = self.steps.iter().find(overlaps) {
            return Err(format!("this mount overlaps `{}`", format_step(other)));
        }

        self.steps.push(ScheduledFault { number: self.steps.len() + 1, fault, at, duration });
        Ok(())
    }

    /// Without the setting `regions`, the schedule has as many regions as its mounts need.
    fn parse_mount(&mut self, words: &mut Words<'_>, has_setting: bool) -> Result<Fault, String> {
        let target = make!(FaultTarget { node: Some(words.node(self.nodes)?) });

        let limit = if has_setting { self.regions } else { MAX_REGIONS };
        let expected = format!("one of the regions V1, V2, ... (at most {limit}; R always stays mounted)");
        let number =
            words.parse(&expected, |word| (1..=limit).find(|number| region_name(*number) == word))?;
        self.regions = self.regions.max(number);

        let region = region_name(number);
        let probe = [MountProbe::BusyLeave, MountProbe::RepeatedJoin]
            .into_iter()
            .find(|probe| words.skip(&probe.to_string()));
        Ok(make!(Fault { kind: FaultKind::Mount, target, region: Some(region), probe }))
    }

    fn parse_fault_at_action(&self, kind: FaultType, words: &mut Words<'_>) -> Result<Fault, String> {
        let is_any = words.skip("any");
        let node = if is_any || words.skip("all") { None } else { Some(words.node(self.nodes)?) };
        let mut fault = kind.without_node();
        fault.target.node = node;

        let mut call = words.call()?;
        if is_any && Action::of(&call) != Some(Action::Fence) {
            return Err("only a fence can be on `any` node; name a node, or use `all`".into());
        }
        if matches!(kind, FaultType::SlowCall | FaultType::StallAtCall) {
            fault.ms = Some(words.time(MAX_TIME)?.as_millis() as u64);
        }
        let is_once = kind == FaultType::SlowCall && words.skip("once");
        if is_once || is_any {
            call.once = Some(true);
        }

        fault.call = Some(call);
        Ok(fault)
    }

    fn parse_fault(&self, kind: FaultType, words: &mut Words<'_>) -> Result<Fault, String> {
        let nodes = self.nodes;
        let needs_node = !matches!(kind, FaultType::PartitionGroups | FaultType::Renumber)
            && !FaultType::OF_FENCE_DEVICE.contains(&kind);
        let accepts_service =
            kind.is_network_fault() || matches!(kind, FaultType::Kill | FaultType::Stop | FaultType::Pause);
        let node = match needs_node {
            true if accepts_service && words.skip(&host_name(SERVICE)) => Some(SERVICE),
            true => Some(words.node(nodes)?),
            false => None,
        };
        let mut fault = match node {
            Some(node) => kind.on(node),
            None => kind.without_node(),
        };

        match kind {
            // `partition n1 service` is the spelling of the lab's command.
            FaultType::Partition | FaultType::PartitionPair
                if node != Some(SERVICE) && words.skip(&host_name(SERVICE)) =>
            {
                fault.target.other = Some(SERVICE);
            }
            FaultType::PartitionPair => {
                let expected = format!("another node from n1 to n{nodes}");
                let parse = |word| parse_node(word, nodes).filter(|other| Some(*other) != node);
                fault.target.other = Some(words.parse(&expected, parse)?);
            }
            FaultType::PartitionGroups => {
                let parse = |word: &str| {
                    word.split(',').map(|name| parse_node(name, nodes)).collect::<Option<Vec<_>>>()
                };
                let omits_a_node = |group: &Vec<u8>| (1..=nodes).any(|node| !group.contains(&node));
                fault.group =
                    Some(words.parse("some of the nodes, such as n1,n2", |word| {
                        parse(word).filter(omits_a_node)
                    })?);
            }
            FaultType::Delay | FaultType::FenceSlow => fault.ms = Some(words.delay_ms()?),
            FaultType::Jitter => fault.jitter_ms = Some(words.delay_ms()?),
            FaultType::Loss => {
                let parse = |word: &str| {
                    word.strip_suffix('%')?.parse().ok().filter(|rate| *rate > 0.0 && *rate <= 100.0)
                };
                let percent: f64 = words.parse("a loss rate such as 5%", parse)?;
                fault.ppm = Some((percent * PPM_PER_PERCENT).round() as u32);
            }
            FaultType::Clock => {
                fault.seconds = Some(words.number(-MAX_CLOCK_OFFSET_SECS..=MAX_CLOCK_OFFSET_SECS)?)
            }
            _ => {}
        }
        Ok(fault)
    }
}

#[cfg(test)]
mod tests {
    use super::super::config::StackConfig;
    use super::*;
    use crate::stack::generating::{generator, variants};
    use uo2cb_lab::actions::is_repeated_delay;

    const HEADER: &str = "uo2cb-schedule 1\nnodes 3\nregions 1\nseed 7\ndetection-time 2s\nfinal-kill n2\n";

    fn parse(text: &str) -> Result<Schedule, String> {
        Schedule::parse(&uo2cb_sys::text::decode(text.as_bytes()), &FaultType::ALL)
    }

    #[test]
    fn generated_schedules_survive_the_file() {
        let detection_time = Duration::from_millis(1_700);
        let service = Some("true".into());
        let config = StackConfig {
            nodes: 5,
            regions: 3,
            service,
            faults: FaultType::ALL.into(),
            ..StackConfig::default()
        };
        let mut types = std::collections::BTreeSet::new();

        for seed in 0..200 {
            let mut steps = generator::plan(seed, &config, detection_time);
            let delays: Vec<_> =
                steps.iter().filter(|step| is_repeated_delay(&step.fault)).cloned().collect();
            steps.splice(..0, variants::all(&delays, 5, detection_time));
            let schedule = Schedule {
                nodes: 5,
                regions: 3,
                seed,
                detection_time: Some(detection_time),
                final_kill: 4,
                steps,
                timeout: (seed % 2 == 0).then_some(Duration::from_secs(90)),
                reboot_delay: (seed % 3 == 0).then_some(Duration::from_millis(500)),
                ignored_rules: vec![StackRule::Survivors; seed as usize % 2],
            };

            let read = parse(&schedule.to_string()).unwrap();
            let essence =
                |step: &ScheduledFault| (step.fault.clone(), step.at.as_millis(), step.duration.as_millis());
            assert!(read.steps.iter().map(essence).eq(schedule.steps.iter().map(essence)), "{schedule}");
            types.extend(read.steps.iter().filter_map(|step| FaultType::of(&step.fault)));
            assert_eq!(Schedule { steps: Vec::new(), ..read }, Schedule { steps: Vec::new(), ..schedule });
        }
        assert_eq!(types.len(), FaultType::ALL.len());
    }

    #[test]
    fn missing_settings_have_the_defaults_of_the_check() {
        let final_kill = |seed, nodes| format!("final-kill n{}", seed::final_kill(seed, nodes));
        for (typed, complete) in [
            ("1s kill n3 for 1s", format!("nodes 3\nregions 0\nseed 1\n{}", final_kill(1, 3))),
            ("1s mount n1 V2\n2s mount n1 V1", format!("nodes 3\nregions 2\nseed 1\n{}", final_kill(1, 3))),
            ("nodes 9\n1s kill n9 for 1s\nseed 5", format!("regions 0\n{}", final_kill(5, 9))),
        ] {
            let schedule = parse(&format!("uo2cb-schedule 1\n{typed}")).unwrap();

            assert_eq!(schedule, parse(&format!("uo2cb-schedule 1\n{complete}\n{typed}")).unwrap());
            assert_eq!(schedule.detection_time, None);
        }
    }

    #[test]
    fn files_as_editors_save_them_are_read() {
        let clean = format!("{HEADER}0.3s mount n1 V1 busy-leave for 2s\n1s pause n3 for 500ms\n");
        for text in [
            format!("\u{feff}{}", clean.replace('\n', "\r\n")),
            clean.replace('\n', "\r"),
            clean.replace(' ', " \t\u{a0}").trim_end().to_owned(),
            format!("# bug 17\n\n{}", clean.replace('\n', " # why\n")),
        ] {
            assert_eq!(parse(&text).unwrap(), parse(&clean).unwrap(), "{text:?}");
        }
    }

    #[test]
    fn errors_name_the_line_and_the_cause() {
        for (text, message) in [
            ("", "a line `uo2cb-schedule ...` must precede"),
            ("#!/bin/sh\nexport A=1", "line 2: expected `uo2cb-schedule`"),
            (
                "uo2cb-schedule 2",
                "line 1: expected version 1 (another version needs a newer uo2cb), found `2`",
            ),
            ("uo2cb-schedule 1\nnodes 1", "line 2: expected a number from 2 to 16"),
            ("uo2cb-schedule 1\n1s kill n3 for 1s\nnodes 2", "line 3: nodes must precede the steps"),
            (
                "uo2cb-schedule 1\n1s kill n4 for 1s",
                "line 2: expected a node from n1 to n3, found `n4`; add a line",
            ),
            (&HEADER.replace("n2", "n4"), "final-kill must be a node from n1 to n3"),
        ] {
            assert!(parse(text).unwrap_err().starts_with(message), "{text}: {:?}", parse(text));
        }

        for (step, message) in [
            ("nodes 4", "nodes is set twice"),
            ("kill n1 for 1s", "expected the start time of a step"),
            ("-1s kill n1 for 1s", "expected a time"),
            ("99h kill n1 for 1s", "of at most 86400s"),
            ("1s kil n1 for 1s", "expected one of mount, kill, "),
            ("1s kill n4 for 1s", "expected a node from n1 to n3, found `n4`"),
            ("1s kill n1", "expected `for` and a duration at the end of the line"),
            ("1s kill n1 for 0s", "the duration must not be 0"),
            ("1s kill-stack n1 for 1s", "expected the end of the line, found `for`"),
            ("1s partition-pair n1 n1 for 1s", "expected another node"),
            ("1s partition-groups n1,n2,n3 for 1s", "expected some of the nodes"),
            ("1s loss n1 NaN% for 1s", "expected a loss rate"),
            ("0s slow-call all before open 1s", "expected one of fence, "),
            ("0s crash-at-call any before mkdir", "only a fence can be on `any` node"),
            ("ignore-rule nothing", "expected names of rules"),
            ("1s mount n1 V2", "expected one of the regions"),
            ("1s mount n1 V1\n2s mount n1 V1 for 1s", "line 8: this mount overlaps `1s mount n1 V1`"),
            (&"1s kill-stack n1\n".repeat(MAX_STEPS + 1), "at most 1000 steps"),
        ] {
            let error = parse(&format!("{HEADER}{step}")).unwrap_err();
            assert!(error.starts_with("line "), "no line number in: {error}");
            assert!(error.contains(message), "no {message:?} in: {error}");
        }
    }

    #[test]
    fn once_may_follow_any_choice_of_nodes() {
        for (step, saved) in [
            ("n1 after fence 1s once", "n1 after fence 1s once"),
            ("any after fence 1s once", "any after fence 1s"),
            ("all after fence 1s once", "any after fence 1s"),
            ("all after mkdir 1s once", "all after mkdir 1s once"),
        ] {
            let schedule = parse(&format!("{HEADER}0s slow-call {step}")).unwrap();
            assert_eq!(format_step(&schedule.steps[0]), format!("0s slow-call {saved}"));
        }
    }
}
