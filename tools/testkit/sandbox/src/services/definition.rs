//! The subset of systemd's unit files that the sandbox supports.
//!
//! A whole unit is validated before any of its commands runs. Every section, key and value outside the subset
//! is an error, whether systemd would reject it, ignore it or implement it.

use std::path::Path;
use std::time::Duration;

use super::o2cb_state::SERVICES;
use super::unit::{Setting, Unit, split_words};

/// Units that count as started, because the sandbox emulates a booted host.
const STARTED_AT_BOOT: &str = "basic.target sysinit.target multi-user.target sockets.target network.target \
    network-pre.target network-online.target nss-lookup.target time-sync.target local-fs.target \
    local-fs-pre.target remote-fs.target remote-fs-pre.target network.service networking.service \
    sys-kernel-config.mount sys-kernel-debug.mount systemd-modules-load.service systemd-sysctl.service \
    systemd-tmpfiles-setup.service systemd-udevd.service systemd-journald.service systemd-journald.socket";
/// The keys that make a unit start and stop with another unit.
pub(super) const REQUIREMENTS: [&str; 2] = ["Requires", "BindsTo"];

/// One command of a setting such as `ExecStart`.
pub(super) struct CommandLine {
    pub(super) program: String,
    pub(super) arguments: Vec<String>,
    /// Set by the prefix `-`.
    pub(super) ignore_failure: bool,
}

/// How to start, stop and reload a service.
#[derive(Default)]
pub(super) struct Definition {
    pub(super) start: Vec<CommandLine>,
    pub(super) stop: Vec<CommandLine>,
    pub(super) after_stop: Vec<CommandLine>,
    pub(super) reload: Vec<CommandLine>,
    pub(super) environment: Vec<String>,
    pub(super) remains_active: bool,
    pub(super) start_timeout: Option<Duration>,
    pub(super) stop_timeout: Option<Duration>,
}

/// The init script that implements `unit`. A oneshot unit file takes precedence over the script.
pub(super) fn init_script(unit: &Unit) -> Option<&Path> {
    if unit.file.is_some() && is_oneshot(unit) { None } else { unit.script.as_deref() }
}

fn is_oneshot(unit: &Unit) -> bool {
    unit.value("Type") == Some("oneshot")
}

impl Definition {
    /// Validates `unit`. `script_arguments` follow the action on the command line of an init script.
    pub(super) fn of(unit: &Unit, script_arguments: &[String]) -> Result<Self, String> {
        let script = init_script(unit);
        let script_command = |action: &str| {
            let program = script?.to_string_lossy().into_owned();
            let arguments = [&[action.to_owned()], script_arguments].concat();
            Some(CommandLine { program, arguments, ignore_failure: false })
        };
        // A package's init script does the same job as the package's unit file.
        if script.is_some() && unit.file.is_some() && !unit.is_customized() {
            return Ok(Self {
                start: script_command("start").into_iter().collect(),
                stop: script_command("stop").into_iter().collect(),
                reload: script_command("reload").into_iter().collect(),
                remains_active: true,
                ..Self::default()
            });
        }

        if unit.name.contains("@.") {
            return Err("it is a template, and the sandbox supports no templates".into());
        }
        if !unit.name.ends_with(".service") || unit.file.is_some() && !is_oneshot(unit) {
            return Err("systemd does not run in the sandbox, which supports only init scripts and \
                        Type=oneshot services; run the program directly"
                .into());
        }
        for setting in &unit.settings {
            check_setting(setting)?;
        }

        let commands = |key: &str| -> Result<Vec<_>, String> {
            unit.values(key).into_iter().map(command_line).collect()
        };
        let commands_or_script = |key: &str, action: &str| -> Result<Vec<_>, String> {
            let lines = commands(key)?;
            Ok(if lines.is_empty() { script_command(action).into_iter().collect() } else { lines })
        };
        let main = commands_or_script("ExecStart", "start")?;
        let stop = commands_or_script("ExecStop", "stop")?;
        let remains_active =
            script.is_some() || unit.value("RemainAfterExit").and_then(boolean) == Some(true);
        if main.is_empty() && (stop.is_empty() || !remains_active) {
            return Err("it has no ExecStart=".into());
        }

        let mut start = commands("ExecStartPre")?;
        start.extend(main);
        start.extend(commands("ExecStartPost")?);
        let environment = unit.values("Environment").into_iter().map(words).collect::<Result<Vec<_>, _>>()?;
        Ok(Self {
            start,
            stop,
            after_stop: commands("ExecStopPost")?,
            reload: commands_or_script("ExecReload", "reload")?,
            environment: environment.concat(),
            remains_active,
            start_timeout: timeout(unit, "TimeoutStartSec"),
            stop_timeout: timeout(unit, "TimeoutStopSec"),
        })
    }
}

fn check_setting(Setting { section, key, value }: &Setting) -> Result<(), String> {
    let is_one_of = |choices: &str, word: &str| choices.split_whitespace().any(|choice| choice == word);
    let can_start = |other: &str| SERVICES.contains(&other) || is_one_of(STARTED_AT_BOOT, other);
    // systemd ignores a wanted unit that does not exist.
    let is_missing = |other: &str| Unit::load(other).is_ok_and(|unit| !unit.exists());

    let supported = match (section.as_str(), key.as_str()) {
        ("Install", "WantedBy" | "RequiredBy" | "Alias" | "Also") => true,

        ("Unit", "Description" | "Documentation" | "After" | "Before") => true,
        ("Unit", "DefaultDependencies") | ("Service", "RemainAfterExit") => boolean(value).is_some(),
        ("Unit", "Conflicts") => {
            value.split_whitespace().all(|other| is_one_of("shutdown.target umount.target", other))
        }
        ("Unit", key) if REQUIREMENTS.contains(&key) => value.split_whitespace().all(can_start),
        ("Unit", "Wants") => value.split_whitespace().all(|other| can_start(other) || is_missing(other)),

        ("Service", "Type") => value == "oneshot",
        ("Service", "Environment" | "ExecStartPre" | "ExecStart" | "ExecStartPost") => true,
        ("Service", "ExecStop" | "ExecStopPost" | "ExecReload") => true,
        ("Service", "TimeoutSec" | "TimeoutStartSec" | "TimeoutStopSec") => time_span(value).is_some(),
        // These have no effect, because the sandbox supervises no processes and has no journal. systemd also
        // ignores `ExecRestart`, which some releases of ocfs2-tools use.
        ("Service", "ExecRestart" | "RestartSec" | "SyslogIdentifier") => true,
        ("Service", "Restart") => is_one_of("no on-failure on-abnormal on-abort on-watchdog", value),
        ("Service", "KillMode") => is_one_of("control-group mixed process none", value),
        ("Service", "StandardOutput" | "StandardError") => {
            is_one_of("inherit null journal journal+console syslog syslog+console", value)
        }

        ("Unit" | "Service" | "Install", _) => {
            return Err(format!("{key}= is not supported in [{section}] in the sandbox"));
        }
        ("", _) => return Err(format!("`{key}` is outside of any section")),
        _ => return Err(format!("the section [{section}] is unknown; use [Unit], [Service] or [Install]")),
    };
    if supported { Ok(()) } else { Err(format!("{key}={value} is not supported in the sandbox")) }
}

fn words(line: &str) -> Result<Vec<String>, String> {
    match split_words(line) {
        Some(words) if !line.contains(char::REPLACEMENT_CHARACTER) => Ok(words),
        _ => Err(format!("the syntax of `{line}` is not supported in the sandbox")),
    }
}

fn command_line(line: &str) -> Result<CommandLine, String> {
    let mut arguments = words(line)?;
    let first = if arguments.is_empty() { String::new() } else { arguments.remove(0) };
    // The prefixes `+` and `!` keep root privileges, which the command has anyway.
    let program = first.trim_start_matches(['-', '+', '!']);
    let prefix = &first[..first.len() - program.len()];

    let is_name = !program.is_empty() && !program.contains(['/', '@', ':']);
    let is_path = program.starts_with('/') && !program.ends_with('/');
    if !(is_name || is_path) || !["", "-", "+", "!", "-+", "+-", "-!", "!-"].contains(&prefix) {
        return Err(format!("`{line}` must start with an absolute path or the name of a program"));
    }
    Ok(CommandLine { program: program.to_owned(), arguments, ignore_failure: prefix.contains('-') })
}

fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "yes" | "y" | "true" | "t" | "on" => Some(true),
        "0" | "no" | "n" | "false" | "f" | "off" => Some(false),
        _ => None,
    }
}

/// Parses the simple forms of systemd.time(7): a whole number with at most one unit. As in a timeout setting,
/// zero and `infinity` are equivalent.
fn time_span(text: &str) -> Option<Duration> {
    if text == "infinity" {
        return Some(Duration::ZERO);
    }
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let milliseconds = match unit.trim_start() {
        "ms" => 1,
        "" | "s" | "sec" => 1000,
        "m" | "min" => 60_000,
        "h" => 3_600_000,
        _ => return None,
    };
    Some(Duration::from_millis(u64::from(number.parse::<u32>().ok()?) * milliseconds))
}

/// The last value of `key` or `TimeoutSec`.
fn timeout(unit: &Unit, key: &str) -> Option<Duration> {
    let setting = unit.settings.iter().rfind(|setting| setting.key == key || setting.key == "TimeoutSec")?;
    time_span(&setting.value).filter(|timeout| !timeout.is_zero())
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str = "[Service]\nType=oneshot\nExecStart=/bin/true\n";

    fn validate(text: &str) -> Result<Definition, String> {
        Definition::of(&Unit::from_text(text), &[])
    }

    #[track_caller]
    fn assert_rejected(text: &str, expected: &str) {
        let Err(error) = validate(text) else { panic!("the unit was accepted:\n{text}") };
        assert!(error.contains(expected), "{error:?} lacks {expected:?} for the unit:\n{text}");
    }

    #[test]
    fn units_outside_the_subset_are_rejected() {
        for (text, error) in [
            ("[service]\nType=oneshot\nExecStart=/bin/true", "the section [service] is unknown"),
            ("Type=oneshot\n[Service]\nExecStart=/bin/true", "`Type` is outside of any section"),
            ("[Unit]\n[Service\nType=oneshot\nExecStart=/bin/true", "[Service= is not supported"),
            ("[Service]\nType=oneshot", "it has no ExecStart="),
            ("[Service]\nType=oneshot\nExecStop=/bin/true", "it has no ExecStart="),
        ] {
            assert_rejected(text, error);
        }

        for (addition, error) in [
            ("ExecStart=", "it has no ExecStart="),
            ("Restart=always", "Restart=always is not supported"),
            ("Restart=on-success", "Restart=on-success is not supported"),
            ("ExecStart=bin/true", "must start with an absolute path"),
            ("ExecStop=-./stop", "must start with an absolute path"),
            ("ExecStart=@/bin/true true", "must start with an absolute path"),
            ("ExecStart=+!/bin/true", "must start with an absolute path"),
            ("ExecReload=/bin/kill $MAINPID", "the syntax of"),
            ("RemainAfterExit=always", "RemainAfterExit=always is not supported"),
            ("TimeoutSec=1min 5s", "TimeoutSec=1min 5s is not supported"),
            ("StandardOutput=file:/run/log", "StandardOutput=file:/run/log is not supported"),
            ("[Unit]\nRemainAfterExit=yes", "RemainAfterExit= is not supported in [Unit]"),
            ("[Unit]\nRequisite=o2cb.service", "Requisite= is not supported"),
            ("[Unit]\nPartOf=o2cb.service", "PartOf= is not supported"),
            ("[Unit]\nRequires=o2cb", "Requires=o2cb is not supported"),
            ("[Unit]\nBindsTo=dev-sdb.device", "BindsTo=dev-sdb.device is not supported"),
            ("[Unit]\nConflicts=o2cb.service", "Conflicts=o2cb.service is not supported"),
            ("[Unit]\nConditionPathExists=/x", "ConditionPathExists= is not supported"),
            ("[Install]\nExecStart=/bin/false", "ExecStart= is not supported in [Install]"),
        ] {
            assert_rejected(&format!("{VALID}{addition}"), error);
        }
    }

    #[test]
    fn units_within_the_subset_are_read_as_systemd_reads_them() {
        let text = "\u{feff}[Unit]\r\nRequires=o2cb.service network-online.target\r\nWants=no-such.service\r\n\
                    [Service]\r\nType=oneshot\r\nRemainAfterExit=True\r\nExecStop=-rm /run/x\r\n\
                    TimeoutStopSec=1\r\nTimeoutSec=2min\r\nTimeoutStartSec=infinity\r\n\
                    [X-Notes]\r\nExecStart=/bin/false\r\n";

        let definition = validate(text).unwrap();

        assert!(definition.remains_active);
        assert!(definition.start.is_empty(), "ExecStart= was read from [X-Notes]");
        assert!(definition.stop[0].ignore_failure);
        assert_eq!(definition.stop[0].program, "rm");
        assert_eq!(definition.start_timeout, None);
        assert_eq!(definition.stop_timeout, Some(Duration::from_secs(120)));
    }
}
