//! A check whose stack cannot start is inconclusive, and says why.

use std::fs;
use std::time::{Duration, Instant};

use super::fixture::{labs_with_example, labs_with_shell_stack, without_progress};
use crate::common::{AS_NOBODY, User, assert_contains_all, expect_exit, require_root};

#[needs(Fuse, Namespaces)]
#[test]
fn stack_that_does_not_start_is_inconclusive() {
    let labs = labs_with_shell_stack("echo no such cluster");
    for (command, why) in [
        ("./stack.sh", "n3 is not a member of region R); stack output: no such cluster; see check/1"),
        ("./nothing", "run: ./nothing: No such file or directory"),
    ] {
        let (_, printed) = labs.expect_exit(&format!("lab check --seed 1 --timeout 60m -- {command}"), 3);
        assert!(printed.trim_end().ends_with(why), "{printed}");
        assert!(without_progress(&printed).starts_with("uo2cb: INCONCLUSIVE: "), "{printed}");
    }
}

/// An inconclusive check must replace the files of an earlier check, which would otherwise look like its own
/// result.
#[needs(Fuse, Namespaces)]
#[test]
fn inconclusive_check_replaces_stale_results() {
    let labs = labs_with_shell_stack("touch started");
    labs.write("file", "");

    for (command, why) in [
        ("-- ./nothing", "run: ./nothing: No such file or directory"),
        ("-- no-such-command", "run: no-such-command: No such file or directory"),
        ("-- ./file", "run: ./file: Permission denied; make it executable with: chmod +x ./file"),
        ("--output file/check -- ./stack.sh", "file/check: Not a directory"),
        ("--faults clock -- ./stack.sh", "--faults clock requires --vm"),
    ] {
        labs.write("tests.xml", "<testsuite tests=\"1\" failures=\"0\"/>");
        fs::create_dir_all(labs.path("check/1")).unwrap();
        labs.write("check/1/timeline.html", "<title>uo2cb: lab check, seed 1");

        let status = if command.starts_with("--faults") { 2 } else { 3 };
        let (_, printed) =
            labs.expect_exit(&format!("lab check --seed 1 --junit tests.xml {command}"), status);

        assert!(printed.trim_end().ends_with(why), "{printed}");
        assert_eq!(printed.lines().count(), 1, "{printed}");
        assert!(!labs.path("check/1/lab").exists(), "no lab must be started");
        let tests = labs.read("tests.xml");
        assert!(tests.contains("errors=\"1\""), "{tests}");
        assert!(tests.contains(why), "{tests}");
        let still_exists = labs.path("check/1/timeline.html").exists();
        assert_eq!(still_exists, command.starts_with("--output"), "{command}");
    }

    labs.fails("lab check --junit none/tests.xml -- ./stack.sh", "none/tests.xml: No such file or directory");
    assert!(!labs.path("started").exists(), "the error is reported before the runs");
}

/// The stack fails only on n1, and the other nodes just wait for it. The message must quote n1's error.
#[needs(Fuse, Namespaces)]
#[test]
fn error_of_a_crashed_stack_is_quoted() {
    let stack = "[ $UO2CB_NODE = n1 ] || { echo waits; exec sleep 1000; }\necho it cannot read x.conf\necho ends\nexit 1";
    let labs = labs_with_shell_stack(stack);
    let why = "; stack output: it cannot read x.conf; see check/1";
    labs.expect_error("lab check --seed 1 --junit tests.xml -- ./stack.sh", 3, why);
    assert_contains_all(&labs.read("tests.xml"), &["it cannot read x.conf"]);
}

/// The check runs in a chroot, where user namespaces cannot be created. The nodes still start, because they
/// share the host's network. Without the fallback, the stack's commands do not. The error must blame the namespaces.
#[test]
#[ignore = "host tier: needs python3"]
fn missing_namespaces_are_not_blamed_on_the_stack() {
    let labs = labs_with_example(User::Nobody, &[]);
    require_root();

    fs::create_dir(labs.path("root")).unwrap();
    let dir = labs.env.dir.path().display().to_string();
    let nobody = AS_NOBODY.join(" ");
    let script = format!(
        "mount --make-rprivate /; mount --rbind / root; mount -t tmpfs none root/dev/net; exec chroot root {nobody} \
         sh -c 'cd {dir}; export UO2CB_FALLBACK=never; \
         exec ./uo2cb lab check --seed 1 --faults kill --timeout 600s --junit tests.xml -- ./stack.py'"
    );

    let started_at = Instant::now();
    let (_, printed) = expect_exit(labs.external("unshare").args(["--mount", "sh", "-ec", &script]), 3);

    assert!(printed.contains("cannot create namespaces"), "{printed}");
    assert!(!printed.contains("cluster did not form"), "{printed}");
    // If the check had started the stack, it would have waited for the whole `--timeout` time.
    let elapsed = started_at.elapsed();
    assert!(elapsed < Duration::from_secs(500), "the stack must not be started: {elapsed:?}");
}
