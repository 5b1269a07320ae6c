//! Job control and terminal signals, from an interactive shell.
//!
//! The terminal echoes input, so each expected word is typed with quotes in the middle. Commands start with spaces,
//! because bash may lose the first character after its prompt.

use super::cases::{PERL, SIGNAL_COUNTER};
use super::fixture::lab;
use crate::common::labs::require_namespaces;
use crate::common::terminal::Terminal;
use crate::common::{TestEnv, User, processes, require_file, until};

const PROMPT: &str = "outer> ";

fn interact(terminal: &mut Terminal, steps: &[(&str, &str)]) {
    for (keys, expected) in steps {
        terminal.press(keys);
        terminal.wait(expected);
    }
}

/// Checks that one Ctrl-C delivers exactly one SIGINT. `run` is the prefix that launches the command.
fn ctrl_c_arrives_once(terminal: &mut Terminal, run: &str) {
    // The second counter leaves the foreground group, as timeout(1) does.
    for mode in ["linger", "leave-group linger"] {
        let line = format!("  {run} {PERL} counter.pl {} '{mode}' </dev/null\n", libc::SIGINT);
        interact(
            terminal,
            &[(&line, "ready"), ("\x03", PROMPT), ("  echo \"status: $?.\"\n", "status: 41.")],
        );
    }
}

fn a_pipeline_keeps_the_terminal(terminal: &mut Terminal, run: &str) {
    let pager = r#"{ read a; echo "pa""ging"; read b </dev/tty; echo "key: $b"; : >go; }"#;
    let line = format!("  {run} sh -c 'echo; until [ -e go ]; do sleep 0.05; done' | {pager}\n");
    interact(terminal, &[(&line, "paging"), ("q\n", "key: q"), ("", PROMPT)]);
}

fn a_background_job_waits_for_fg(terminal: &mut Terminal, run: &str) {
    interact(
        terminal,
        &[
            (&format!("  where=outer; PS1=in''ner {run} bash --norc -i &\n"), "Stopped"),
            ("  echo \"in: $where.\"\n", "in: outer."),
            ("  fg\n", "inner"),
            ("  exit 7\n", PROMPT),
            ("  echo \"status: $?.\"\n", "status: 7."),
            (&format!("  {run} sh -c 'while read line; do echo \"read: $line\"; done' &\n"), "Stopped"),
            ("  fg\n", "while read"),
            ("one\n", "read: one"),
            ("\x1a", "Stopped"),
            ("  fg\n", "while read"),
            ("two\n", "read: two"),
            ("\x03", PROMPT),
            ("  echo \"status: $?.\"\n", "status: 130."),
        ],
    );
}

/// The kernel signals only the leader of the session, which is uo2cb here.
fn a_hangup_reaches_the_command(env: &TestEnv, run: &str) {
    let script = r#"trap ": >hangup; exit" HUP; echo ready; for i in $(seq 1000); do sleep 0.1; done"#;
    let mut terminal = Terminal::new(env, &format!("exec env {run} sh -c '{script}'"));
    terminal.wait("ready");
    drop(terminal);
    until("the command has handled SIGHUP", || env.path("hangup").exists());
}

fn check(env: &TestEnv, variables: &str, arguments: &str) {
    require_file("/usr/bin/script");
    require_file(PERL);
    processes::restore_signals_in_children();
    env.write("counter.pl", SIGNAL_COUNTER);
    let run = format!("{variables} {} {arguments} --", env.quoted_program());

    // With `-b`, the shell reports a stopped job immediately.
    let mut terminal = Terminal::new(env, &format!("PS1='{PROMPT}' HISTFILE= exec bash --norc -b -i"));
    terminal.wait(PROMPT);
    ctrl_c_arrives_once(&mut terminal, &run);
    a_pipeline_keeps_the_terminal(&mut terminal, &run);
    a_background_job_waits_for_fg(&mut terminal, &run);
    terminal.press("  exit\n");
    terminal.wait_for_exit();

    a_hangup_reaches_the_command(env, &run);
}

#[needs(Fuse, Namespaces, "/usr/bin/perl", "/usr/bin/script")]
#[test]
fn run() {
    let env = TestEnv::mountable();
    require_namespaces(User::Current);

    check(&env, "", "run");
}

#[needs("/usr/bin/perl", "/usr/bin/script")]
#[test]
fn run_in_the_shadow_fallback() {
    check(&TestEnv::new(), "UO2CB_FALLBACK=force", "run");
}

#[needs(Fuse, Namespaces, "/usr/bin/perl", "/usr/bin/script")]
#[test]
fn lab_run_with_shared_namespaces_and_log() {
    let labs = lab();
    check(&labs, "", "lab run 1 --shared-namespaces --log");
}
