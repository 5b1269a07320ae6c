//! What `uo2cb run` prints after its command has exited, in a sandbox and in the fallback.

use uo2cb_sys::escape::shell_quote;

use super::fixture::require_sandbox;
use crate::common::terminal::Terminal;
use crate::common::{TestEnv, User, program, require_file};

const FALLBACK_MODES: [&str; 2] = ["never", "force"];

#[needs(Fuse, Namespaces, "/usr/bin/script")]
#[test]
fn only_a_failure_on_a_terminal_shows_the_last_rejected_call() {
    require_sandbox(User::Current);
    require_file("/usr/bin/script");
    let env = TestEnv::new();
    env.write(
        "job",
        "cd /sys/kernel/config/cluster; mkdir c second c/node/n; echo 1 > c/node/n/num; exit $1",
    );

    for mode in FALLBACK_MODES {
        let run = format!("UO2CB_FALLBACK={mode} {} run --", shell_quote([program()]));
        let script =
            format!("{run} sh job 0; {run} false; {run} sh job 3 2>&1 | cat; {run} sh job 3; echo status $?");
        let mut terminal = Terminal::new(&env, &script);
        terminal.wait("status 3");

        let output = terminal.output();
        assert_eq!(output.matches("last rejected call").count(), 1, "{mode}: {output}");
        let line = output.lines().nth_back(1).unwrap();
        assert!(
            line.starts_with("uo2cb: last rejected call: store cluster/c/node/n/num"),
            "{mode}: {output}"
        );
    }
}
