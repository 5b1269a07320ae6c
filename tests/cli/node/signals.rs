//! Tests signal handling in long-running processes. No catchable signal may terminate them without cleanup.

use std::fs;
use std::os::unix::fs::symlink;

use crate::common::terminal::Terminal;
use crate::common::{TestEnv, assert_contains_all, kill, until};

/// The signals that request termination, and the signals that report a program fault.
const FATAL_SIGNALS: [i32; 15] = [
    libc::SIGINT,
    libc::SIGTERM,
    libc::SIGQUIT,
    libc::SIGPWR,
    libc::SIGALRM,
    libc::SIGVTALRM,
    libc::SIGPROF,
    libc::SIGXCPU,
    libc::SIGABRT,
    libc::SIGBUS,
    libc::SIGFPE,
    libc::SIGILL,
    libc::SIGSEGV,
    libc::SIGSYS,
    libc::SIGTRAP,
];

/// Sends a signal and waits until it is delivered, so that signal handlers do not nest. The C library runs
/// one of its own handlers on a small stack, which many nested handlers would overflow.
fn send(pid: i32, signal: i32) {
    kill(pid, signal);
    let is_delivered =
        || fs::read_to_string(format!("/proc/{pid}/status")).unwrap().contains("ShdPnd:\t0000000000000000");
    until(&format!("signal {signal} is delivered"), is_delivered);
}

fn nonfatal_signals() -> impl Iterator<Item = i32> {
    (1..=64)
        .filter(|signal| !FATAL_SIGNALS.contains(signal) && ![libc::SIGKILL, libc::SIGSTOP].contains(signal))
}

#[needs(Fuse)]
#[test]
fn node_survives_a_signal_or_unmounts() {
    let env = TestEnv::mountable();
    let pid = env.mount();
    for signal in nonfatal_signals() {
        kill(pid, signal);
        assert_eq!(env.pid(), pid, "signal {signal}");
        fs::read_dir(env.at("cluster")).unwrap();
    }
    env.ok("umount config");

    for signal in FATAL_SIGNALS {
        let pid = env.mount();
        kill(pid, signal);
        until(&format!("signal {signal}: nothing is left mounted"), || !env.has_mounts());
    }
}

/// Simulates logrotate on two kinds of log: one with a symlink in its path, and the default log next to the
/// control socket.
#[needs(Fuse)]
#[test]
fn sighup_reopens_the_log() {
    let env = TestEnv::mountable();
    fs::create_dir(env.path("logs")).unwrap();
    symlink(env.path("logs"), env.path("link")).unwrap();

    for option in ["--log link/log", "--log link/log --log-format json", ""] {
        env.ok(&format!("mount config --heartbeat-mode user {option}"));
        let pid = env.pid();
        let log = match option {
            "" => env.run_dir().join(format!("{pid}.log")),
            _ => env.path("logs/log"),
        };

        let old = log.with_extension("old");
        fs::rename(&log, &old).unwrap();
        kill(pid, libc::SIGHUP);
        until("there is a new log", || log.exists());

        let before = fs::read_to_string(&old).unwrap();
        fs::create_dir(env.at("nothing")).unwrap_err();
        until("the new log has the error", || fs::read_to_string(&log).unwrap().contains("nothing"));
        assert_eq!(fs::read_to_string(&old).unwrap(), before);
        assert_eq!(env.status().log.as_deref(), log.to_str());

        // No descriptor may keep the old log open, or its disk space would not be freed.
        let open = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
        let open: Vec<_> = open.filter_map(|fd| fs::read_link(fd.path()).ok()).collect();
        assert!(open.contains(&log), "{open:?}");
        assert!(!open.contains(&old), "{open:?}");

        env.ok("umount config");
        fs::remove_file(log).unwrap();
    }
}

#[needs(Fuse)]
#[test]
fn old_log_is_kept_if_reopening_fails() {
    let env = TestEnv::mountable();
    fs::create_dir(env.path("logs")).unwrap();
    env.ok("mount config --heartbeat-mode user --log logs/log");
    let pid = env.pid();

    fs::rename(env.path("logs"), env.path("away")).unwrap();
    kill(pid, libc::SIGHUP);
    until("the effect of SIGHUP is visible", || {
        env.read("away/log").contains("logs/log: No such file or directory; continuing with the old file")
    });

    fs::create_dir(env.at("nothing")).unwrap_err();
    until("the log continues in the moved file", || env.read("away/log").contains("nothing"));
    assert_eq!(env.status().log.as_deref(), env.path("away/log").to_str());
    env.ok("umount config");
}

/// A path such as /dev/fd/7 must not be reopened, because it may now refer to any file, even a shared disk.
#[needs(Fuse)]
#[test]
fn log_on_a_descriptor_is_not_reopened() {
    let env = TestEnv::mountable();
    let script =
        "exec \"$0\" mount config --foreground --heartbeat-mode user --log /dev/fd/7 7>>first 8>second 2>err";
    let mut node = env.shell(script).spawn().unwrap();
    until("mounted", || env.socket().is_some() && env.run("status").status.success());
    let pid = node.id() as i32;

    kill(pid, libc::SIGHUP);
    fs::create_dir(env.at("nothing")).unwrap_err();
    until("the log continues", || env.read("first").contains("nothing"));
    assert_eq!(env.read("second"), "");
    assert_eq!(env.read("err"), "");

    env.ok("umount config");
    assert!(node.wait().unwrap().success());
}

#[needs(Fuse)]
#[test]
fn node_exits_on_terminal_hangup_but_not_on_log_rotation() {
    let env = TestEnv::mountable();
    let line = format!("{} mount config --foreground --log log", env.quoted_program());
    let mut terminal = Terminal::new(&env, &line);
    until("mounted", || env.socket().is_some() && env.run("status").status.success());
    let pid = env.pid();

    fs::rename(env.path("log"), env.path("old")).unwrap();
    kill(pid, libc::SIGHUP);
    until("there is a new log", || env.path("log").exists());

    // Ctrl-Z must be ignored, because peers would declare a stopped node dead.
    terminal.press("\x1a");
    std::thread::sleep(std::time::Duration::from_millis(300));
    assert_eq!(env.pid(), pid);

    drop(terminal);
    until("the process has exited with its terminal", || !env.has_mounts());
}

#[needs(Fuse)]
#[test]
fn hold_and_supervisor_survive_nonfatal_signals() {
    let env = TestEnv::mounted("");
    let mut hold = env.subscribe("hold R");
    env.ok("lab up --nodes 1 --mode user");
    let lab: uo2cb::protocol::Lab<serde_json::Value> = env.json("lab status --json");
    let supervisor = lab.pid as i32;

    for signal in
        nonfatal_signals().filter(|signal| ![libc::SIGTSTP, libc::SIGTTIN, libc::SIGTTOU].contains(signal))
    {
        send(hold.pid(), signal);
        send(supervisor, signal);
    }

    env.link("n1");
    until("events are still delivered", || hold.lines().len() == 2);
    assert_contains_all(&env.ok("lab status"), &["n1"]);

    env.ok("lab down");
    hold.signal(libc::SIGTERM);
    assert_eq!(hold.wait_for_exit(), Some(0));
}
