//! Tests `uo2cb top` on a real terminal, with real nodes.

use crate::common::labs::Labs;
use crate::common::terminal::Terminal;
use crate::common::{TestEnv, assert_contains_all, kill, require_file, require_fuse, text, until};

/// Starts `uo2cb top`, and records the terminal settings before and after it runs.
pub(super) fn top(env: &TestEnv, arguments: &str) -> Terminal {
    let top = format!("sh -c 'echo $$ >pid; exec \"$0\" top {arguments}' {}", env.quoted_program());
    let line = format!("stty rows 24 cols 80; stty -a >before; {top}; echo $? >code; stty -a >after");
    Terminal::new(env, &line)
}

#[track_caller]
pub(super) fn wait_for_text(terminal: &Terminal, expected: &str) {
    until(expected, || screen(&terminal.output()).iter().any(|line| line.contains(expected)));
}

pub(super) fn assert_clean_exit(env: &TestEnv, mut terminal: Terminal) {
    terminal.wait_for_exit();
    assert_eq!(env.read("code"), "0\n", "{:#?}", screen(&terminal.output()));
    assert_eq!(env.read("before"), env.read("after"));
    // The alternate screen must be switched off, and the cursor must be visible again.
    until("the terminal is restored", || {
        let output = terminal.output();
        let last = |sequence: &str| output.rfind(sequence);
        last("\x1b[?1049l") > last("\x1b[?1049h") && last("\x1b[?25h") > last("\x1b[?25l")
    });
}

/// Emulates a terminal, because `top` sends only the changed lines and their positions.
fn screen(sent: &str) -> Vec<String> {
    let mut screen = vec![vec![' '; 80]; 24];
    let mut row = 0;
    let mut column = 0;
    for (index, part) in sent.split("\x1b[").enumerate() {
        let end =
            if index == 0 { 0 } else { part.find(char::is_alphabetic).map_or(part.len(), |end| end + 1) };
        let (sequence, written) = part.split_at(end);
        if sequence.ends_with('J') {
            screen = vec![vec![' '; 80]; 24];
        } else if let Some(position) = sequence.strip_suffix('H') {
            let mut position = position.split(';').map(|number| number.parse().unwrap_or(1) - 1);
            (row, column) = (position.next().unwrap(), position.next().unwrap_or(0));
        }

        for char in written.chars().filter(|char| !char.is_control()) {
            if let Some(cell) = screen.get_mut(row).and_then(|line: &mut Vec<char>| line.get_mut(column)) {
                *cell = char;
            }
            column += 1;
        }
    }
    screen.into_iter().map(String::from_iter).collect()
}

#[needs(Fuse, "/usr/bin/script")]
#[test]
fn top_shows_nodes_and_restores_the_terminal() {
    require_fuse();
    require_file("/usr/bin/script");
    let one = TestEnv::new();
    let other = TestEnv::new();
    one.mount();
    one.create_cluster();
    one.link("n2");
    let mount = other.mount.to_str().unwrap();
    one.ok(&format!("mount {mount} --heartbeat-mode user"));

    let mut terminal = top(&one, "");
    for expected in ["n1 (1) in cluster c", "REGION R", "n2 (2)", "user heartbeat"] {
        wait_for_text(&terminal, expected);
    }

    // New events appear on the screen, and so does a node that stops.
    one.link("n1");
    wait_for_text(&terminal, "linked by pid");
    one.ok(&format!("umount {mount}"));
    wait_for_text(&terminal, "stopped");

    terminal.press("q");
    assert_clean_exit(&one, terminal);

    // `top` exits on Ctrl-C, which it reads as a key, and on a signal.
    for by_key in [true, false] {
        let mut terminal = top(&one, "--mount config");
        wait_for_text(&terminal, "n1 (1) in cluster c");
        if by_key {
            terminal.press("\x03");
        } else {
            kill(one.read("pid").trim().parse().unwrap(), libc::SIGTERM);
        }
        assert_clean_exit(&one, terminal);
    }
}

#[needs(Fuse, Namespaces, "/usr/bin/script")]
#[test]
fn commands_for_single_nodes_find_a_lab() {
    let labs = Labs::requiring("/usr/bin/script");
    labs.ok("lab --dir other up --mode user --nodes 1");

    for arguments in ["", "--mount other/n1"] {
        let mut terminal = top(&labs, arguments);
        wait_for_text(&terminal, "n1 (1) in cluster c");
        terminal.press("q");
        assert_clean_exit(&labs, terminal);
    }

    let command = format!("`uo2cb lab --dir {} ", labs.path("other").canonicalize().unwrap().display());
    for args in
        ["status", "watch", "hold R", "wait up n1 --timeout 0", "status --mount other", "umount other"]
    {
        labs.fails(args, &format!("{command}status`"));
    }
    assert_contains_all(&text(&labs.run("metrics").stderr), &[&command]);

    // A job with another runtime directory does not see this lab.
    TestEnv::new().fails("status", 1, "no uo2cb node is running");
}

#[test]
fn without_a_terminal_top_suggests_status() {
    let env = TestEnv::new();
    env.fails("top", 2, "standard output is not a terminal; use `uo2cb status`");
}
