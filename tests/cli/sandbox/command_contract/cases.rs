//! Each case runs a command and describes what its caller observes.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::Instant;

use rustix::process::{Pid, getpid, set_child_subreaper};
use uo2cb_sys::{process_tree, procfs};
use uo2cb_test_support::rng::Rng;

use super::launcher::Launcher;
use crate::common::processes::start_in_new_session;
use crate::common::{kill, ok, processes, stdout_lines, text, until, wait_for_exit};

pub(super) const PERL: &str = "/usr/bin/perl";
pub(super) const SIGNAL_COUNTER: &str = include_str!("signal_counter.pl");
/// The number of signals at random moments. `UO2CB_TEST_SIGNALS` overrides it.
const RANDOM_SIGNALS: usize = 6;

type Case = fn(&Launcher<'_>) -> String;

pub(super) const ALL: [(&str, Case); 33] = [
    ("script on standard input", |on| shell(on, r#"echo 'echo ran; exit 7' | "$@" sh"#)),
    ("large input", |on| shell(on, r#"seq 100000 | "$@" cksum"#)),
    ("input from a file", |on| shell(on, r#"seq 3 >in; { read first; "$@" cat; echo rest; cat; } <in"#)),
    ("unread input", |on| shell(on, r#"seq 3 | while read line; do "$@" true; echo $line; done"#)),
    ("unread file", |on| shell(on, r#"seq 3 >in; { "$@" true; cat; } <in"#)),
    ("partly read input", |on| shell(on, r#"seq 3 | { "$@" sh -c 'read a; echo got $a'; cat; }"#)),
    ("input that never ends", |on| shell(on, r#"rm -f fifo; mkfifo fifo; "$@" echo done 0<>fifo"#)),
    ("separate output", |on| {
        shell(
            on,
            r#"{ "$@" sh -c 'echo a >/dev/stderr; echo b; echo c >/dev/stderr' 2>&1 >&3 | cat >&2; } 3>&1"#,
        )
    }),
    ("merged output", |on| {
        shell(on, r#""$@" sh -c 'for i in $(seq 200); do echo $i; echo $i >&2; done' 2>&1"#)
    }),
    ("closed output", |on| shell(on, r#"{ "$@" yes; echo $? >status; } | head -n 1 >/dev/null; cat status"#)),
    ("more descriptors", |on| shell(on, r#""$@" sh -c 'echo a >&3' 3>more 2>/dev/null; uniq more"#)),
    ("exit statuses", |on| shell(on, r#"for n in 0 1 86 125 255; do "$@" sh -c "exit $n"; echo $?; done"#)),
    ("unusable programs", |on| {
        shell(on, r#"for p in nowhere /etc/passwd; do "$@" $p 2>/dev/null; echo $?; done"#)
    }),
    ("death by a signal", |on| shell(on, r#"exec "$@" sh -c 'kill -USR1 $$'"#)),
    ("working directory", |on| {
        shell(on, r#"mkdir -p 'a b'; cd 'a b'; "$@" sh -c 'echo "${PWD##*/}"; : >x'; ls; rm x"#)
    }),
    ("arguments and environment", |on| {
        shell(on, r#"V="$(printf 'a\n \377')" "$@" sh -c 'echo "$V|$1|$2" | cksum' - '' '*'"#)
    }),
    ("signal to the process", |on| count_signals(on, &[], Target::Process, libc::SIGTERM, "")),
    ("signal to the group", |on| count_signals(on, &[], Target::Group, libc::SIGINT, "")),
    ("signal that children must get", |on| count_signals(on, &[], Target::Group, libc::SIGTERM, "child")),
    ("SIGTERM to a process with a child", |on| {
        count_signals(on, &[], Target::Process, libc::SIGTERM, "child")
    }),
    ("SIGTERM in answer to the output", answer_with_sigterm),
    ("reload signal", |on| count_signals(on, &[], Target::Process, libc::SIGUSR1, "child")),
    ("new session", |on| shell(on, r#""$@" perl -MPOSIX -e 'print setsid > 0 ? "ok\n" : "$!\n"'"#)),
    ("signal to a group leader", |on| count_signals(on, &[], Target::Group, libc::SIGTERM, "leave-group")),
    ("signal that the caller ignores", |on| count_signals(on, &["nohup"], Target::Process, libc::SIGHUP, "")),
    ("SIGABRT", |on| count_signals(on, &[], Target::Process, libc::SIGABRT, "")),
    ("real-time signal", |on| count_signals(on, &[], Target::Process, libc::SIGRTMIN() + 1, "")),
    ("SIGTERM to the children first", |on| terminate(on, children_then_root)),
    ("SIGTERM to all processes", |on| terminate(on, whole_tree)),
    ("SIGTERM to all processes, last to first", |on| {
        terminate(on, |root| whole_tree(root).into_iter().rev().collect())
    }),
    ("SIGKILL to the group", kill_group),
    ("signals at random moments", signals_at_random_moments),
    ("orphans", |on| orphans_of(on, "exit 3")),
];

fn describe(status: ExitStatus) -> String {
    match status.signal() {
        Some(signal) => format!("signal {signal}"),
        None => format!("status {}", status.code().unwrap()),
    }
}

/// In `script`, `"$@" COMMAND` runs a command through the launcher.
fn shell(launcher: &Launcher<'_>, script: &str) -> String {
    let output = launcher.command(&["sh", "-c", script, "sh"], &[]).output().unwrap();
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| launcher.normalize(bytes));
    format!("{}, stdout {out}, stderr {err}", describe(output.status))
}

#[derive(Clone, Copy, Debug)]
enum Target {
    Process,
    Group,
}

impl Target {
    fn send(self, child: &Child, signal: i32) {
        match self {
            Self::Process => kill(child.id() as i32, signal),
            Self::Group => kill(-(child.id() as i32), signal),
        }
    }
}

/// The command leads a session without a terminal, like a CI job.
fn job(launcher: &Launcher<'_>, outer: &[&str], inner: &[&str]) -> Command {
    let mut command = launcher.command(outer, inner);
    command.stdout(Stdio::piped()).stderr(Stdio::null());
    start_in_new_session(&mut command);
    command
}

/// Returns once the command has printed a line on each node.
fn start_job(launcher: &Launcher<'_>, inner: &[&str]) -> Child {
    let mut child = job(launcher, &[], inner).spawn().unwrap();
    let lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
    assert_eq!(lines.take(launcher.nodes).count(), launcher.nodes);
    child
}

fn children_then_root(root: Pid) -> Vec<Pid> {
    let children = procfs::children(root).unwrap().into_iter().filter_map(process_tree::to_pid);
    children.chain([root]).collect()
}

pub(super) fn whole_tree(root: Pid) -> Vec<Pid> {
    let mut all = vec![root];
    all.extend(process_tree::descendants(vec![root]));
    all[1..].sort_by_key(|pid| pid.as_raw_pid());
    all
}

/// Sends SIGTERM to some processes of a job. The command's cleanup is slow, needs the tree, and exits with 7.
pub(super) fn terminate(launcher: &Launcher<'_>, select: fn(Pid) -> Vec<Pid>) -> String {
    let script = r#"tree=${UO2CB_MOUNT:+$UO2CB_MOUNT/cluster}
        clean_up() { trap '' TERM; sleep 0.2; ls "$tree/" >/dev/null && exit 7; }
        trap clean_up TERM; steps=$(seq 600); echo ready; for i in $steps; do sleep 0.1; done"#;
    let mut child = start_job(launcher, &["sh", "-c", script]);

    for pid in select(Pid::from_child(&child)) {
        // The process may have exited.
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
    }
    describe(wait_for_exit(&mut child))
}

fn kill_group(launcher: &Launcher<'_>) -> String {
    let mark = launcher.env.path("killed").display().to_string();
    let mut child =
        start_job(launcher, &[PERL, "-e", r#"fork or syswrite STDOUT, "ready\n"; sleep 1000"#, &mark]);

    Target::Group.send(&child, libc::SIGKILL);

    let status = wait_for_exit(&mut child);
    until("the command's child has exited", || {
        !processes::all().any(|pid| processes::cmdline(pid).contains(&mark))
    });
    describe(status)
}

fn signal_counter(launcher: &Launcher<'_>, outer: &[&str], signal: i32, mode: &str) -> Command {
    job(launcher, outer, &[PERL, "-e", SIGNAL_COUNTER, &signal.to_string(), mode])
}

fn count_signals(launcher: &Launcher<'_>, outer: &[&str], target: Target, signal: i32, mode: &str) -> String {
    let mut child = signal_counter(launcher, outer, signal, mode).spawn().unwrap();
    let mut reader = BufReader::new(child.stdout.take().unwrap());
    let mut output = String::new();
    let mut wait_for = |word: &str| {
        let count = |output: &str| {
            output.lines().filter(|line| line.ends_with(word) && !line.contains("child")).count()
        };
        while count(&output) < launcher.nodes && reader.read_line(&mut output).unwrap() > 0 {}
    };

    wait_for("ready");
    target.send(&child, signal);
    wait_for("got");
    // This takes the same way as a forwarded duplicate, so it cannot overtake one.
    Target::Process.send(&child, libc::SIGUSR2);

    let status = wait_for_exit(&mut child);
    reader.read_to_string(&mut output).unwrap();
    let mut lines: Vec<_> = output.split_inclusive('\n').collect();
    lines.sort_unstable();
    format!("{}, {}", describe(status), launcher.normalize(lines.concat().as_bytes()))
}

/// Sends a second SIGTERM as soon as the command has reported the first.
fn answer_with_sigterm(launcher: &Launcher<'_>) -> String {
    let mut child = signal_counter(launcher, &[], libc::SIGTERM, "").spawn().unwrap();
    let mut lines = stdout_lines(&mut child);
    for signal in [libc::SIGTERM, libc::SIGTERM, libc::SIGUSR2] {
        lines.nth(launcher.nodes - 1);
        Target::Process.send(&child, signal);
    }
    describe(wait_for_exit(&mut child))
}

/// Depending on the moment, the command must die of the signal or handle it once.
fn signals_at_random_moments(launcher: &Launcher<'_>) -> String {
    let started = Instant::now();
    ok(&mut launcher.command(&[], &[PERL, "-MPOSIX", "-e1"]));
    let start_time = started.elapsed();

    let count = std::env::var("UO2CB_TEST_SIGNALS").map_or(RANDOM_SIGNALS, |count| count.parse().unwrap());
    let mut rng = Rng::new(1);
    let mut wrong = Vec::new();
    for round in 0..count {
        let target = [Target::Process, Target::Group][round % 2];
        let signal = [libc::SIGTERM, libc::SIGINT, libc::SIGHUP][round % 3];
        let mut child = signal_counter(launcher, &[], signal, "linger").spawn().unwrap();
        thread::sleep(start_time * rng.below(150) as u32 / 100);
        target.send(&child, signal);

        let status = wait_for_exit(&mut child);
        let output = text(&child.wait_with_output().unwrap().stdout);
        let is_right = status.signal() == Some(signal) || status.code() == Some(41);
        if !is_right || output.matches("got").count() > launcher.nodes {
            wrong.push(format!("signal {signal} to {target:?}: {}, {output}", describe(status)));
        }
    }
    format!("{count} signals, wrong: {wrong:?}")
}

/// Runs a script below a process that adopts orphans and never reaps them, like PID 1 of some
/// containers.
pub(super) fn orphans_of(launcher: &Launcher<'_>, script: &str) -> String {
    let parent = r#"system @ARGV; open my $list, "/proc/$$/task/$$/children" or die;
        printf "%s, %d orphans", $? & 127 ? "signal " . ($? & 127) : "status " . ($? >> 8),
            scalar(() = (<$list> // "") =~ /\d+/g)"#;
    let mut command = launcher.command(&[PERL, "-e", parent], &["sh", "-c", script]);
    // SAFETY: between fork and exec, the closure only makes system calls.
    unsafe { command.pre_exec(|| Ok(set_child_subreaper(Some(getpid()))?)) };
    ok(&mut command)
}
