//! `uo2cb run` on a terminal.

use super::fixture::require_sandbox;
use crate::common::labs::Labs;
use crate::common::terminal::Terminal;
use crate::common::{User, for_each_user, processes, require_file, until};

fn job_control_keys_reach_the_command(user: User) {
    require_sandbox(user);
    require_file("/usr/bin/script");

    let (env, run) = user.command(&["--"]);
    let run = uo2cb_sys::escape::shell_quote([run.get_program()].into_iter().chain(run.get_args()));
    let mut terminal = Terminal::new(&env, "PS1='prompt ' exec bash --norc -i");

    // The terminal echoes input. Each expected word is therefore typed with quotes in the middle, so that
    // only the command's output matches it. Commands start with spaces because bash may lose the first
    // character typed right after its prompt.
    let mut interact = |steps: &[(&str, &str)]| {
        for (keys, expected) in steps {
            terminal.press(keys);
            terminal.wait(expected);
        }
    };

    let interrupted =
        "trap \"echo inter\"\"rupted; exit 5\" INT; echo rea\"\"dy; while :; do sleep 0.05; done";
    interact(&[
        ("", "prompt "),
        (&format!("  {run} sh -c '{interrupted}'\n"), "ready"),
        ("\x03", "interrupted"),
        ("", "prompt "),
        ("  echo \"status: $?\"\n", "status: 5"),
        (&format!("  {run} sh -c 'echo rea\"\"dy; read line; echo \"read: $line\"'\n"), "ready"),
        ("\x1a", "Stopped"),
        ("", "prompt "),
        // Wait until `fg` has printed the command line of the resumed job. Input that is typed earlier might
        // go to the shell instead of the job.
        ("  fg\n", "read line"),
        ("text\n", "read: text"),
        ("", "prompt "),
    ]);

    // When a sandbox exits in the background, the shell must keep the terminal.
    //
    // The test later finds the job by searching all command lines for `condition`. The absolute path keeps
    // the processes of other tests from matching.
    let condition = format!("[ -e {} ]", env.path("go").display());
    let background_job =
        format!("echo rea\"\"dy; for i in $(seq 2000); do {condition} && break; sleep 0.05; done");
    interact(&[
        (&format!("  {run} sh -c '{background_job}'\n"), "ready"),
        ("\x1a", "Stopped"),
        ("", "prompt "),
        ("  bg\n", "prompt "),
    ]);

    env.write("go", "");
    until("the process has exited", || {
        !processes::all().any(|pid| processes::cmdline(pid).contains(&condition))
    });

    interact(&[
        ("  echo on\"\"wards\n", "onwards"),
        ("", "prompt "),
        (&format!("  {run} bash --norc -i\n"), "prompt "),
        ("  exit 7\n", "prompt "),
        ("  echo \"status: $?\"\n", "status: 7"),
        ("  exit\n", ""),
    ]);
    terminal.wait_for_exit();
}
for_each_user!(job_control_keys_reach_the_command, needs(Fuse, Namespaces, "/usr/bin/script"));

/// Opens a pseudo-terminal, and then writes to the caller's terminal through its name.
const USE_TERMINALS: &str =
    r#"script -qec "test -c \$(tty) && echo ow\"\"n" /dev/null </dev/null; echo call""er >$(tty)"#;

fn terminals_can_be_opened_and_have_names(user: User) {
    require_sandbox(user);
    require_file("/usr/bin/script");
    let (env, run) =
        user.command(&["--", "sh", "-ec", &format!("{USE_TERMINALS}; test $(tty) = $0; echo same")]);
    let run = uo2cb_sys::escape::shell_quote([run.get_program()].into_iter().chain(run.get_args()));

    let mut terminal = Terminal::new(&env, &format!("chmod 666 $(tty); {run} $(tty)"));

    for expected in ["own", "caller", "same"] {
        terminal.wait(expected);
    }
    terminal.wait_for_exit();
}
for_each_user!(terminals_can_be_opened_and_have_names, needs(Fuse, Namespaces, "/usr/bin/script"));

fn a_command_that_joins_a_sandbox_has_terminals_too(user: User) {
    let labs = Labs::with_namespaces(user);
    require_file("/usr/bin/script");
    labs.ok("lab up --nodes 1 --mode user");
    let mut run = labs.command("lab run 1 --shared-namespaces -- sh -ec");
    run.arg(USE_TERMINALS);
    let run = uo2cb_sys::escape::shell_quote([run.get_program()].into_iter().chain(run.get_args()));

    let mut terminal = Terminal::new(&labs, &format!("chmod 666 $(tty); {run}"));

    for expected in ["own", "caller"] {
        terminal.wait(expected);
    }
    terminal.wait_for_exit();
}
for_each_user!(a_command_that_joins_a_sandbox_has_terminals_too, needs(Fuse, Namespaces, "/usr/bin/script"));
