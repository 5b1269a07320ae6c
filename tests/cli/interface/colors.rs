//! The colors of PASS, FAIL and INCONCLUSIVE.

use crate::common::terminal::Terminal;
use crate::common::{TestEnv, assert_contains_all, ok};

const MKDIR: &str = "mkdir /sys/kernel/config/cluster/c";

fn fail_each_on_terminal(variables: &str, script: &str) -> String {
    let env = TestEnv::mountable();
    let clean = "env -u NO_COLOR -u CLICOLOR -u CLICOLOR_FORCE";
    let line =
        format!("{clean} {variables} {} fail-each -- sh -c '{script}'; echo done", env.quoted_program());
    let mut terminal = Terminal::new(&env, &line);
    terminal.wait("done\r\n");
    terminal.output()
}

#[needs(Fuse, Namespaces)]
#[test]
fn results_have_a_color_on_a_terminal() {
    assert_contains_all(&fail_each_on_terminal("", MKDIR), &["\x1b[32mPASS\x1b[0m  no violations"]);
    assert_contains_all(&fail_each_on_terminal("", "true"), &["\x1b[33mINCONCLUSIVE\x1b[0m: "]);

    let failed = fail_each_on_terminal("", &format!("{MKDIR}; true"));
    assert_contains_all(&failed, &["\x1b[31mFAIL\x1b[0m  call 1", "\x1b[31mFAIL\x1b[0m: violations"]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn no_color_disables_the_colors() {
    let failed = fail_each_on_terminal("NO_COLOR=1", &format!("{MKDIR}; true"));

    assert_contains_all(&failed, &["FAIL  call 1", "uo2cb: FAIL: violations"]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_pipe_gets_no_colors() {
    let env = TestEnv::mountable();

    let output = ok(env.command(&format!("fail-each -- {MKDIR}")).env("CLICOLOR_FORCE", "1"));

    assert!(output.lines().any(|line| line.starts_with("PASS  ")), "{output:?}");
}
