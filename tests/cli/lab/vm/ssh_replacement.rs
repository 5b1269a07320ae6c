//! The guest's ssh and scp, with a mock `uo2cb lab run` that runs the command on the host.

use std::io::Write as _;
use std::process::{Command, Stdio};

use uo2cb_test_support::create_executable::script;

use crate::common::{TestEnv, expect_error, ok, text};

/// Arguments: `lab run NODE -- COMMAND...`. Each node is a directory.
const LAB_RUN: &str = r#"#!/bin/sh
cd "$UO2CB_LAB/$3" 2>/dev/null || { echo "unknown node $3" >&2; exit 125; }
export UO2CB_NODE="$3"
shift 4
exec "$@"
"#;

fn mock_lab() -> TestEnv {
    let env = TestEnv::new();
    env.create_dirs(&["bin", "n1", "n2"]);
    script(&env.path("bin/lab-run"), LAB_RUN);
    let ssh = include_str!("../../../../tools/testkit/lab/src/ssh.sh").replace("@UO2CB@", "lab-run");
    script(&env.path("bin/ssh"), &ssh.replace("@LAB@", &format!("'{}'", env.path("").display())));
    // 192.0.2.2 is the address of n2, and `alias` is another name for it.
    let getent = "#!/bin/sh\ncase $2 in alias | 192.0.2.2) echo '192.0.2.2  n2 alias' ;; esac\n";
    script(&env.path("bin/getent"), getent);
    env
}

fn shell(env: &TestEnv, script: &str) -> Command {
    env.shell(&format!(r#"PATH=$PWD/bin:$PATH; umask 022; scp() {{ "$0" vm scp -- "$@"; }}; {script}"#))
}

/// A remote command that prints its node, two arguments that look like options of ssh, and its input.
const ECHO: &str = "echo '$UO2CB_NODE' -n -- '$(cat)'";

struct SshOutput {
    status: i32,
    stdout: String,
    stderr: String,
    /// What ssh left on stdin for the next command.
    unread_input: String,
}

/// Runs ssh with the line `input` on stdin.
fn run_ssh(env: &TestEnv, arguments: &str) -> SshOutput {
    let mut command = shell(env, &format!("ssh {arguments}; echo \"[$?]\"; cat"));
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"input\n").unwrap();

    let output = child.wait_with_output().unwrap();
    let printed = text(&output.stdout);

    let (stdout, rest) = printed.split_once('[').unwrap();
    let (status, unread_input) = rest.split_once("]\n").unwrap();
    SshOutput {
        status: status.parse().unwrap(),
        stdout: stdout.to_owned(),
        stderr: text(&output.stderr),
        unread_input: unread_input.to_owned(),
    }
}

#[test]
fn ssh_parses_its_arguments_like_openssh() {
    let env = mock_lab();

    for arguments in [
        "n2",
        "root@n2",
        "n2 -l root",
        "-- n2",
        "n2 --",
        "-q n2 -lroot --",
        "-xTl root -p22 -i -n -oBatchMode=yes -o 'StdinNull no' me@example.org@n2 -4Co User=root",
        "-l -- n2 -tt",
        "ssh://root@n2:22",
        "alias",
        "root@192.0.2.2",
        "-o HostName=n2 other",
    ] {
        let ssh = run_ssh(&env, &format!("{arguments} {ECHO}"));

        assert_eq!(ssh.status, 0, "{arguments}");
        assert_eq!(ssh.stdout, "n2 -n -- input\n", "{arguments}");
        assert_eq!(ssh.unread_input, "", "{arguments}");
        assert_eq!(ssh.stderr, "", "{arguments}");
    }
}

#[test]
fn ssh_with_null_stdin_leaves_the_input_unread() {
    let env = mock_lab();

    for arguments in ["-n n2", "n2 -n", "-qnl root n2", "n2 -l root -xn", "-o stdinnull=Yes n2"] {
        let ssh = run_ssh(&env, &format!("{arguments} {ECHO}"));

        assert_eq!(ssh.status, 0, "{arguments}");
        assert_eq!(ssh.stdout, "n2 -n --\n", "{arguments}");
        assert_eq!(ssh.unread_input, "input\n", "{arguments}");
    }
}

#[test]
fn ssh_returns_the_remote_exit_status() {
    let env = mock_lab();

    let ssh = run_ssh(&env, "-n n2 exit 7");

    assert_eq!(ssh.status, 7);
    assert_eq!(ssh.stdout, "");
    assert_eq!(ssh.unread_input, "input\n");
}

#[test]
fn ssh_treats_an_option_after_a_double_dash_as_the_command() {
    let env = mock_lab();

    let ssh = run_ssh(&env, "-- n2 -n");

    assert_eq!(ssh.status, 2);
    assert_eq!(ssh.stdout, "");
    assert_eq!(ssh.unread_input, "input\n");
}

#[test]
fn ssh_exits_with_255_after_its_own_errors() {
    let env = mock_lab();

    for (arguments, error) in [
        ("", "no host given"),
        ("-Z n2 true", "unknown option -Z"),
        ("n2 -l", "option -l requires a value"),
        ("-O check n2", "option -O is not supported"),
        ("-f n2", "option -f requires a command"),
        ("-f n3 true", "unknown node n3"),
        ("elsewhere true", "could not resolve hostname elsewhere"),
    ] {
        let ssh = run_ssh(&env, arguments);

        assert_eq!(ssh.status, 255, "{arguments}");
        assert_eq!(ssh.stdout, "", "{arguments}");
        assert_eq!(ssh.unread_input, "input\n", "{arguments}");
        assert!(ssh.stderr.contains(error), "{arguments}: {}", ssh.stderr);
    }
}

#[test]
fn ssh_can_run_a_command_in_the_background() {
    let env = mock_lab();

    // The remote command cannot finish until ssh has returned.
    let background = "mkfifo n2/fifo; echo input | ssh -f n2 cat - fifo; echo returned >n2/fifo";
    assert_eq!(ok(&mut shell(&env, background)), "returned\n");
}

#[test]
fn scp_copies_files_and_directories_in_all_directions() {
    let env = mock_lab();
    let create_files = r#"set -e
        mkdir -p tree/empty 'tree/a b' back
        seq 50000 >tree/large; echo odd >"tree/a b/it's \$x"; ln -s large tree/link; seq 9 >n2/longer
        chmod 776 tree/large; chmod 750 'tree/a b'; touch -d @1000000000 tree/large 'tree/a b'"#;
    ok(&mut shell(&env, create_files));

    // Prints the mode of a file, and whether it has the modification time that was set above.
    let attributes =
        r#"attributes() { stat -c '%a %Y' "$@" | sed 's/ 1000000000$/ old/; s/ [0-9]*$/ new/'; }"#;

    // The steps run in order: later ones inspect or copy the results of earlier ones.
    for (script, expected) in [
        // To a node. Without -p, the umask applies and the time is not kept.
        ("scp tree/large root@n2:; cmp tree/large n2/large", ""),
        ("attributes n2/large", "754 new\n"),
        ("scp -qrp -P 22 -oBatchMode=yes tree n2:copy; diff -r tree n2/copy", ""),
        ("attributes n2/copy/link", "776 old\n"),
        ("attributes 'n2/copy/a b'", "750 old\n"),
        // From a node.
        ("scp -r n2:copy back; diff -r tree back/copy", ""),
        ("attributes back/copy/large", "754 new\n"),
        ("scp -p -- 'n2:copy/a b/it*' 'n2:copy/l[a]rge' back", ""),
        ("attributes back/large", "776 old\n"),
        ("cat back/it*", "odd\n"),
        // Between nodes. The second copy must truncate its target.
        (r#"scp "n2:copy/a b/it's \$x" 'scp://n1:22/new name'; cat 'n1/new name'"#, "odd\n"),
        ("scp 'n1:new name' n2:longer; cat n2/longer", "odd\n"),
        // The contents of a directory.
        ("scp -r tree/. n1:; cmp tree/large n1/large", ""),
        // A file onto itself.
        ("scp n2/large n2:large; cmp tree/large n2/large", ""),
    ] {
        let output = ok(&mut shell(&env, &format!("set -e; {attributes}; {script}")));
        assert_eq!(output, expected, "{script}");
    }

    for (arguments, error) in [
        ("missing tree/link n2:", "missing: No such file"),
        ("n2:missing .", "missing: No such file"),
        ("tree n2:", "pass -r"),
        ("tree/large n2:/dev/full", "No space left"),
        ("tree/large n2:missing/", "missing/: "),
        ("'n2:copy/l*' file", "must be an existing directory"),
        ("tree/large n3:", "unknown node n3"),
        ("-Z a n2:", "unknown option -Z"),
    ] {
        expect_error(&mut shell(&env, &format!("scp {arguments}")), 1, error);
    }
    assert!(env.path("n2/link").is_file(), "an error must not stop the copy of other sources");
}
