//! Each setting of a node has its effect, through each way to start a node that offers it.

use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use uo2cb::core::View;
use uo2cb::setup::Cluster;
use uo2cb::{Builder, FastClock, FenceAction, LogFormat, LogTarget, Node};

use super::unused_address;
use crate::common::labs::Labs;
use crate::common::{TestEnv, User, fails, kernel, ok, stdout_of};

const TIMEOUT_VARIABLE: &str = "UO2CB_CONSUMER_TIMEOUT";

struct Setting {
    /// Options of `uo2cb mount`. Another command offers the setting if its help has all of them.
    options: &'static str,
    /// The value of [`TIMEOUT_VARIABLE`].
    timeout_variable: &'static str,
    /// The same setting in the library. The path is the test's directory.
    builder: Option<fn(Builder, &Path) -> Builder>,
    /// A function in `probe.sh`.
    probe: &'static str,
    expected: &'static str,
}

const DEFAULT: Setting =
    Setting { options: "", timeout_variable: "", builder: None, probe: "", expected: "" };

const SETTINGS: &[Setting] = &[
    Setting {
        options: "--heartbeat-mode user",
        builder: Some(|node, _| node.heartbeat_mode("user")),
        probe: "heartbeat_mode",
        expected: "user",
        ..DEFAULT
    },
    Setting {
        options: "--mainline",
        builder: Some(|node, _| node.mainline()),
        probe: "heartbeat_mode",
        expected: "no such file",
        ..DEFAULT
    },
    Setting {
        options: "--kernel-version 7.3",
        builder: Some(|node, _| node.kernel_version("7.3".parse().unwrap())),
        probe: "overflow",
        expected: "rejected",
        ..DEFAULT
    },
    Setting {
        options: "--fast-clock",
        builder: Some(|node, _| on_fast_clock(node)),
        probe: "clock",
        expected: "fast",
        ..DEFAULT
    },
    Setting {
        options: "--block-devices-only --fast-clock",
        builder: Some(|node, _| on_fast_clock(node).block_devices_only(true)),
        probe: "start_region",
        expected: "failed",
        ..DEFAULT
    },
    Setting {
        options: "--disk-fault eio --fast-clock",
        builder: Some(|node, _| on_fast_clock(node).faults("eio".parse().unwrap())),
        probe: "start_region",
        expected: "failed",
        ..DEFAULT
    },
    Setting {
        options: "--call-fault mkdir:node/new=ENOMEM",
        builder: Some(|node, _| node.call_fault("mkdir:node/new=ENOMEM".parse().unwrap())),
        probe: "add_node",
        expected: "failed",
        ..DEFAULT
    },
    Setting {
        options: "--changeable-faults",
        builder: Some(|node, _| node.changeable_faults(true)),
        probe: "change_faults",
        expected: r#"{"faults":"none"}"#,
        ..DEFAULT
    },
    Setting {
        options: "--heartbeat-mode user",
        timeout_variable: "123ms",
        builder: None,
        probe: "consumer_timeout",
        expected: "123ms",
    },
    Setting {
        options: "--consumer-timeout 45ms --heartbeat-mode user",
        timeout_variable: "123ms",
        builder: Some(|node, _| node.user_heartbeat().client_timeout(Duration::from_millis(45))),
        probe: "consumer_timeout",
        expected: "45ms",
    },
    Setting {
        options: "--trace",
        builder: Some(|node, _| node.trace(true)),
        probe: "traced_read",
        expected: "logged",
        ..DEFAULT
    },
    Setting {
        options: "--log named.log",
        builder: Some(|node, dir| node.log(log_file(&dir.join("named.log")), LogFormat::Text)),
        probe: "log_name",
        expected: "named.log",
        ..DEFAULT
    },
    Setting {
        options: "--log-format json",
        builder: Some(|node, dir| node.log(log_file(&dir.join("log")), LogFormat::Json)),
        probe: "log_format",
        expected: "json",
        ..DEFAULT
    },
    // A lab's default is JSON.
    Setting { options: "--log-format text", probe: "log_format", expected: "text", ..DEFAULT },
    Setting {
        options: "--fence exec=/bin/true",
        builder: Some(|node, _| node.fence("exec=/bin/true".parse::<FenceAction>().unwrap())),
        probe: "fence_action",
        expected: "has a fence action",
        ..DEFAULT
    },
    Setting {
        options: "--sysfs sysfs",
        builder: Some(|node, dir| node.mount_view(View::Sysfs, dir.join("sysfs"))),
        probe: "sysfs_files",
        expected: "sysfs/fs/o2cb",
        ..DEFAULT
    },
    Setting {
        options: "--debugfs debugfs",
        builder: Some(|node, dir| node.mount_view(View::Debugfs, dir.join("debugfs"))),
        probe: "debugfs_files",
        expected: "debugfs/o2hb",
        ..DEFAULT
    },
    Setting { options: "--set idle_timeout_ms=12345", probe: "idle_timeout", expected: "12345", ..DEFAULT },
    Setting { options: "--region X", probe: "regions", expected: "X", ..DEFAULT },
];

/// The options of `uo2cb mount` that have their own tests, because they need root, concern the daemon's process, or
/// choose the cluster that the probes use.
const OPTIONS_WITHOUT_ROW: [&str; 10] = [
    "--allow-other",
    "--cluster",
    "--cluster-conf",
    "--die-with-parent",
    "--foreground",
    "--help",
    "--kernel",
    "--local",
    "--nodes",
    "--owner",
];

fn on_fast_clock(node: Builder) -> Builder {
    node.clock(&FastClock::new().unwrap())
}

fn log_file(path: &Path) -> LogTarget {
    LogTarget::File(File::create(path).unwrap())
}

fn option_names(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-');
    words.filter(|word| word.starts_with("--"))
}

/// The options that the help of `command` lists.
fn options_of(command: &str) -> Vec<String> {
    let help = TestEnv::new().ok(&format!("{command} --help"));
    let is_heading = |line: &&str| line.starts_with("      --") || line.starts_with("  -");
    let mut options: Vec<_> =
        help.lines().filter(is_heading).flat_map(option_names).map(String::from).collect();
    // `lab up` accepts both names.
    if options.iter().any(|option| option == "--mode") {
        options.push("--heartbeat-mode".into());
    }
    options
}

fn offered_by(command: &str) -> impl Iterator<Item = &'static Setting> {
    let known = options_of(command);
    let is_known = move |option: &str| known.iter().any(|known| known == option);
    SETTINGS.iter().filter(move |setting| option_names(setting.options).all(&is_known))
}

/// A new directory with the files that the rows refer to.
fn prepare() -> Labs {
    let env = TestEnv::new();
    env.create_dirs(&["sysfs", "debugfs"]);
    env.write("probe.sh", include_str!("probe.sh"));
    Labs { env }
}

impl Setting {
    /// A command that starts a node with this setting.
    fn command(&self, env: &TestEnv, arguments: &str) -> Command {
        let mut command = env.command(&format!("{arguments} {}", self.options));
        command.env(TIMEOUT_VARIABLE, self.timeout_variable).env("PATH", env.search_path());
        command
    }

    /// Like [`command`](Self::command), for a command that also needs a cluster and a log.
    fn command_with_cluster(&self, env: &TestEnv, arguments: &str) -> Command {
        let log = if self.options.contains("--log ") { "" } else { "--log log" };
        self.command(env, &format!("{arguments} --nodes n1={} --local n1 {log}", unused_address()))
    }

    fn probe_mount(&self, env: &TestEnv) -> String {
        let mut probe = env.external("sh");
        probe.args(["probe.sh", self.probe]).env("UO2CB_MOUNT", &env.mount).env("PATH", env.search_path());
        stdout_of(&mut probe)
    }

    #[track_caller]
    fn check(&self, output: &str) {
        let Self { options, timeout_variable, expected, .. } = self;
        assert_eq!(output.trim(), *expected, "with `{options}` and {TIMEOUT_VARIABLE}={timeout_variable}");
    }
}

#[test]
fn each_option_of_mount_has_a_row() {
    let rows = SETTINGS.iter().flat_map(|setting| option_names(setting.options));
    let mut listed: Vec<_> = rows.chain(OPTIONS_WITHOUT_ROW).collect();
    listed.sort_unstable();
    listed.dedup();

    let mut options = options_of("mount");
    options.sort_unstable();

    assert_eq!(options, listed);
}

/// Shows that a probe does not print the expected text of a row by itself.
#[needs(Fuse)]
#[test]
fn defaults_have_other_effects() {
    for (options, probe, expected) in [
        ("", "heartbeat_mode", "disk"),
        ("", "overflow", "wraps"),
        ("", "clock", "real"),
        ("--fast-clock", "start_region", "started"),
        ("", "add_node", "added"),
        ("--heartbeat-mode user", "consumer_timeout", "2s"),
        ("", "traced_read", "not logged"),
    ] {
        check_mount(&Setting { options, probe, expected, ..DEFAULT });
    }
}

fn check_mount(setting: &Setting) {
    let env = prepare();
    ok(&mut setting.command_with_cluster(&env, "mount config"));
    setting.check(&setting.probe_mount(&env));
}

#[needs(Fuse)]
#[test]
fn settings_reach_mount() {
    SETTINGS.iter().for_each(check_mount);
}

#[needs(Fuse)]
#[test]
fn settings_reach_the_library() {
    for setting in SETTINGS {
        let Some(configure) = setting.builder else { continue };
        let env = prepare();
        let runtime_dir = env.run_dir();
        DirBuilder::new().mode(0o700).create(&runtime_dir).unwrap();
        let socket = runtime_dir.join(format!("{}.sock", std::process::id()));
        let log = log_file(&env.path("log"));

        let builder = Node::builder().mount(&env.mount).control(socket).log(log, LogFormat::Text);
        let node = configure(builder, env.dir.path()).start().unwrap();
        let cluster: Cluster = format!("n1={}", unused_address()).parse().unwrap();
        cluster.apply(&node, "n1").unwrap();

        setting.check(&setting.probe_mount(&env));
    }
}

fn check_run(fallback: &str) {
    for setting in offered_by("run") {
        let env = prepare();
        let mut run = setting.command_with_cluster(&env, "run");
        run.args(["--", "sh", "probe.sh", setting.probe]).env("UO2CB_FALLBACK", fallback);
        setting.check(&ok(&mut run));
    }
}

#[needs(Fuse, Namespaces)]
#[test]
fn settings_reach_run() {
    check_run("never");
}

#[test]
fn settings_reach_run_in_the_fallback() {
    check_run("force");
}

#[needs(Fuse, Namespaces)]
#[test]
fn settings_reach_fail_each() {
    for setting in offered_by("fail-each") {
        let env = prepare();
        let mut fail_each = setting.command_with_cluster(&env, "fail-each --calls rmdir:none");
        fail_each.args(["--", "sh", "-c", &format!("sh probe.sh {} >output", setting.probe)]);

        // The verdict does not matter. No call is selected, so the command only runs without a fault.
        fail_each.output().unwrap();

        setting.check(&env.read("output"));
    }
}

/// `configure` selects the kind of lab.
fn check_labs(settings: impl Iterator<Item = &'static Setting>, configure: impl Fn(&mut Command)) {
    for setting in settings {
        let labs = prepare();
        let mut up = setting.command(&labs, "lab up --nodes 1");
        // In real time, a lab with the disk heartbeat takes 8 s to start.
        if !setting.options.contains("--fast-clock") && !setting.options.contains("--heartbeat-mode") {
            up.args(["--mode", "user"]);
        }
        configure(&mut up);
        ok(&mut up);

        let mut run = labs.command("lab run 1 -- sh probe.sh");
        setting.check(&ok(run.arg(setting.probe).env("PATH", labs.search_path())));
    }
}

#[needs(Fuse, Namespaces)]
#[test]
fn settings_reach_a_lab() {
    check_labs(offered_by("lab up"), |up| {
        up.env("UO2CB_FALLBACK", "never");
    });
}

#[test]
fn settings_reach_a_lab_in_the_fallback() {
    check_labs(offered_by("lab up"), |up| {
        up.env("UO2CB_FALLBACK", "force");
    });
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn settings_reach_a_guest() {
    let kernel = kernel();
    let in_real_time = offered_by("lab up").filter(|setting| !setting.options.contains("--fast-clock"));

    check_labs(in_real_time, |up| {
        up.args(["--vm", "--append", "norandmaps", "--kernel-image"]).arg(&kernel);
    });
}

#[needs(Fuse, Namespaces)]
#[test]
fn an_invalid_consumer_timeout_is_reported() {
    let labs = Labs::of(User::Current);

    for (arguments, status) in [("mount config", 2), ("run -- true", 125), ("lab up --mode user", 1)] {
        let mut command = labs.command(arguments);
        fails(
            command.env(TIMEOUT_VARIABLE, "soon"),
            status,
            "UO2CB_CONSUMER_TIMEOUT=soon: expected a duration",
        );
    }
}
