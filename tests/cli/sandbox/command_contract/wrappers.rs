//! Compares a command with a direct run under the usual wrappers: timeout(1), make and a shell's background job.

use std::fs;
use std::process::Stdio;

use uo2cb_sys::procfs;

use super::cases::{PERL, SIGNAL_COUNTER};
use super::differences::assert_same_environment;
use super::fixture::lab;
use super::launcher::Launcher;
use crate::common::labs::Labs;
use crate::common::terminal::Terminal;
use crate::common::{
    KillOnDrop, TestEnv, User, kill, ok, require_file, require_root, stdout_lines, until, wait_for_exit,
};

/// In each script, `"$@"` is the command.
const SHELL_WRAPPERS: [&str; 2] = [r#"timeout 600 "$@""#, r#""$@" & wait $!"#];
const MAKE: &str = r#"printf 'all:\n\t@' >Makefile; printf "'%s' " "$@" >>Makefile; make"#;
/// Appends what the caller cannot see to files, because `fail-each` runs it several times.
const PROBE: &str = r#"
env -0 >>environment
{ umask; pwd; cat; } >>state
trap 'echo cleanup >>state' EXIT
echo output
echo error >&2
exit "$1""#;

fn take(env: &TestEnv, name: &str) -> String {
    let text = env.read(name);
    fs::remove_file(env.path(name)).unwrap();
    text
}

fn compare_runs(labs: &Labs, wrapper: &str) {
    labs.write("probe", PROBE);
    let observe = |launcher: Launcher<'_>| {
        let output = launcher.command(&["sh", "-c", wrapper, "sh"], &["sh", "probe", "7"]).output().unwrap();
        ((output, take(labs, "state")), take(labs, "environment"))
    };

    let (expected, direct_environment) = observe(Launcher::direct(labs));
    for arguments in ["run", "lab run 1", "lab run 1 --shared-namespaces --log"] {
        let (found, environment) = observe(Launcher::new(labs, arguments));
        assert_eq!(found, expected, "{arguments} in {wrapper}");
        assert_same_environment(&[], &direct_environment, &environment);
    }
}

/// `fail-each` captures the streams, so the wrapper and the redirections are part of its command.
fn compare_control_runs(labs: &Labs, wrapper: &str) {
    let script = format!("{{ {wrapper}; echo $?; }} >>state 2>&1");
    let observe = |launcher: Launcher<'_>| {
        launcher.command(&[], &["sh", "-c", &script, "sh", "sh", "probe", "7"]).output().unwrap();
        (take(labs, "state"), take(labs, "environment"))
    };

    let (expected, direct_environment) = observe(Launcher::direct(labs));
    // The command makes no call on the tree, so the check ends after its control runs.
    let (found, environment) = observe(Launcher::new(labs, "fail-each --timeout 2m"));
    assert_same_environment(&["fail-each"], &direct_environment, &environment);
    assert_eq!(found, expected.repeat(3), "{wrapper}");
}

#[needs(Fuse, Namespaces)]
#[test]
fn timeout_and_a_shell_job() {
    let labs = lab();
    for wrapper in SHELL_WRAPPERS {
        compare_runs(&labs, wrapper);
        compare_control_runs(&labs, wrapper);
    }
}

#[test]
#[ignore = "host tier: needs make"]
fn make() {
    let labs = lab();
    compare_runs(&labs, MAKE);
    compare_control_runs(&labs, MAKE);
}

/// Runs a command that reads a line, lets the timeout expire, and returns how many signals the command has received.
fn signals_from_timeout(env: &TestEnv, session: &str, options: &str, signal: i32, run: &str) -> usize {
    env.write("counter.pl", SIGNAL_COUNTER);
    env.write("job", format!("read line; echo \"read: $line\"; exec {PERL} counter.pl {signal} linger"));
    env.write("start", format!("echo $$ >pid; exec timeout -s {signal} {options} 600 {run} sh job -f"));

    // With job control, timeout(1) leads the foreground group, as in an interactive shell.
    let mut terminal = Terminal::new(env, &format!("exec sh -mc '{session} sh start; echo status $?'"));
    terminal.press("one\n");
    terminal.wait("read: one");
    terminal.wait("ready");

    kill(take(env, "pid").trim().parse().unwrap(), libc::SIGALRM);
    terminal.wait("status 124");
    terminal.output().matches("got").count()
}

/// A second signal would cut the command's cleanup short.
#[needs(Fuse, Namespaces, "/usr/bin/perl", "/usr/bin/script")]
#[test]
fn an_expired_timeout_signals_once() {
    let labs = lab();
    require_file("/usr/bin/script");
    require_file(PERL);

    for (session, options, signal) in [
        ("", "--kill-after 600", libc::SIGTERM),
        ("", "--foreground", libc::SIGTERM),
        ("setsid --wait", "", libc::SIGINT),
    ] {
        // Without `--foreground`, a direct run depends on whether the kernel merges the two signals of timeout(1).
        let expected = signals_from_timeout(&labs, session, "--foreground", signal, "");
        for arguments in ["run", "lab run 1 --log"] {
            let run = format!("{} {arguments} --", labs.quoted_program());
            let found = signals_from_timeout(&labs, session, options, signal, &run);
            assert_eq!(found, expected, "{session} timeout {options} uo2cb {arguments}");
        }
    }
}

/// The sender of such a signal is 0, which it can also be for the group signal of timeout(1).
#[test]
#[ignore = "host tier: needs root"]
fn a_signal_from_outside_a_container_is_not_attributed_to_timeout() {
    require_root();
    require_file(PERL);
    let labs = Labs::with_namespaces(User::Current);

    let container = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"];
    let wrapper = [&container[..], &["timeout", "600", "sh", "-c", r#""$@"; exit"#, "sh"]].concat();
    let observe = |launcher: Launcher<'_>| {
        let counter = [PERL, "-e", SIGNAL_COUNTER, &libc::SIGUSR1.to_string(), "child"];
        let mut job =
            KillOnDrop(launcher.command(&wrapper, &counter).stdout(Stdio::piped()).spawn().unwrap());
        let mut lines = stdout_lines(&mut job.0);
        assert_eq!(lines.next().unwrap(), "ready");

        let child_of = |pid: u32| procfs::children(pid).unwrap()[0];
        let timeout = child_of(job.0.id());
        let command = child_of(child_of(timeout)) as i32;
        kill(command, libc::SIGUSR1);
        let mut output = vec![lines.next().unwrap()];

        kill(command, libc::SIGUSR2);
        output.extend(lines);
        output
    };
    assert_eq!(observe(Launcher::new(&labs, "run")), observe(Launcher::direct(&labs)));
}

#[needs(Fuse, Namespaces, "/usr/bin/perl")]
#[test]
fn a_script_that_dies_of_a_signal_to_its_group_adds_no_signal() {
    let labs = Labs::with_namespaces(User::Current);
    require_file(PERL);

    // cat(1) ends when the command has exited.
    let wrapper = r#"setsid sh -c 'echo $$ >pid; "$@"; exit' sh "$@" | cat >output"#;
    let observe = |launcher: Launcher<'_>| {
        let counter = [PERL, "-e", SIGNAL_COUNTER, &libc::SIGTERM.to_string(), "linger"];
        let mut command = launcher.command(&["sh", "-c", wrapper, "sh"], &counter);
        std::thread::scope(|scope| {
            scope.spawn(|| ok(&mut command));
            until("the command is ready", || labs.read_or_empty("output").contains("ready"));
            kill(-take(&labs, "pid").trim().parse::<i32>().unwrap(), libc::SIGTERM);
        });
        take(&labs, "output")
    };
    assert_eq!(observe(Launcher::new(&labs, "run")), observe(Launcher::direct(&labs)));
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_signal_from_timeout_reaches_the_children_of_the_command() {
    let labs = lab();
    // The shell runs its trap only after its child has exited.
    let job = "trap 'echo cleanup; exit' HUP; sh -c 'echo ready; exec sleep 600'";

    for arguments in ["run", "lab run all", "lab run 1 --log", "lab run all --no-sandbox"] {
        let launcher = Launcher::new(&labs, arguments);
        let mut command = launcher.command(&["setsid", "timeout", "-s", "HUP", "600"], &["sh", "-c", job]);
        let mut timeout = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let mut lines = stdout_lines(&mut timeout);
        lines.nth(launcher.nodes - 1).unwrap();

        kill(timeout.id() as i32, libc::SIGALRM);

        wait_for_exit(&mut timeout);
        assert_eq!(lines.filter(|line| line.ends_with("cleanup")).count(), launcher.nodes, "{arguments}");
    }
}
