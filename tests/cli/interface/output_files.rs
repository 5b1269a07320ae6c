//! A command that writes an output file must destroy neither the file's attributes nor other data.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

use crate::common::{TestEnv, fails, ok, require_root};

/// Each command takes the output path as its last argument, and its output contains the given text.
const COMMANDS: [(&str, &str); 2] = [("metrics --output", "uo2cb_up 0"), ("timeline log -o", "</html>")];

fn with_log() -> TestEnv {
    let env = TestEnv::new();
    env.write("log", r#"{"time":"2026-11-22T07:55:31.123Z","level":"WARN","message":"m"}"#);
    // The tests use their own link, so that a failure cannot replace /dev/stdout.
    symlink("/proc/self/fd/1", env.path("stdout")).unwrap();
    env
}

#[test]
fn output_to_a_descriptor_keeps_the_other_output() {
    let env = with_log();
    for (command, output) in COMMANDS {
        for (path, redirection) in
            [("stdout", ">>job"), ("stdout", ">job"), ("/dev/fd/1", "| cat >job"), ("/dev/fd/7 7>&1", ">job")]
        {
            env.write("job", "");
            let script = format!("{{ echo before; \"$0\" {command} {path}; echo after; }} {redirection}");
            ok(&mut env.shell(&script));

            let job = env.read("job");
            assert!(job.starts_with("before\n"), "{script}: the earlier output is missing: {job}");
            assert!(job.contains(output), "{script}: the command's output is missing: {job}");
            assert!(job.ends_with("after\n"), "{script}: the later output is missing: {job}");
        }

        ok(&mut env.shell(&format!("exec >job; rm job; exec \"$0\" {command} stdout")));
        assert!(env.path("stdout").is_symlink());

        env.write("input", "kept");
        let read_only = env.shell(&format!("\"$0\" {command} /dev/fd/7 7<input")).output().unwrap();
        assert!(!read_only.status.success(), "{command}: {read_only:?}");
        assert_eq!(env.read("input"), "kept");
    }
}

#[test]
fn a_failed_timeline_keeps_the_link_to_standard_output() {
    let env = with_log();
    env.ok("timeline log -o page");
    fails(&mut env.shell("\"$0\" timeline missing -o stdout >>page"), 1, "missing: No such file");
    assert!(env.path("stdout").is_symlink());
    assert!(env.path("page").exists());
}

#[test]
fn a_background_node_rejects_a_descriptor_as_its_log() {
    let env = with_log();
    for log in ["stdout", "/dev/fd/7"] {
        fails(&mut env.shell(&format!("\"$0\" mount missing --log {log} 7>job")), 2, "--foreground");
    }
}

#[test]
fn a_rewritten_file_keeps_its_mode_and_links() {
    for (command, output) in COMMANDS {
        let env = with_log();
        let mode = || fs::metadata(env.path("file")).unwrap().mode() & 0o777;

        symlink("file", env.path("link")).unwrap();
        env.ok(&format!("{command} link"));
        assert!(env.path("link").is_symlink());
        assert!(env.read("file").contains(output));

        for wanted in [0o600, 0o444, 0o664] {
            fs::set_permissions(env.path("file"), Permissions::from_mode(wanted)).unwrap();
            env.ok(&format!("{command} link"));
            assert_eq!(mode(), wanted, "{command}");
        }

        env.write("file", "old ".repeat(100_000));
        fs::hard_link(env.path("file"), env.path("second")).unwrap();
        env.ok(&format!("{command} file"));
        let second = env.read("second");
        assert!(second.contains(output), "{command}: the hard link lacks the new output");
        assert!(!second.contains("old old"), "{command}: the hard link still has the old contents");
    }
}

#[test]
#[ignore = "host tier: needs root"]
fn a_rewritten_file_keeps_its_owner() {
    require_root();

    let env = with_log();
    for (command, output) in COMMANDS {
        env.write("file", "");
        chown(env.path("file"), Some(65534), Some(65533)).unwrap();
        env.ok(&format!("{command} file"));

        let file = fs::metadata(env.path("file")).unwrap();
        assert_eq!((file.uid(), file.gid()), (65534, 65533));
        assert!(env.read("file").contains(output));
    }
}

#[test]
fn an_output_that_names_an_input_of_the_command_is_refused() {
    let env = TestEnv::new();
    env.write("input", "kept");
    symlink("input", env.path("symlink")).unwrap();
    fs::hard_link(env.path("input"), env.path("link")).unwrap();

    for command in [
        "mount config --nodes n1=127.0.0.1 --local n1 --region R=input --log symlink",
        "mount config --cluster-conf input --log link",
        "lab check --junit link --replay input -- true",
        "lab check --junit input -- sh input",
        "lab check-pacemaker --junit symlink --corosync input",
    ] {
        env.fails(command, 2, "would write to the input input");
        assert_eq!(env.read("input"), "kept", "{command}");
    }
}

#[test]
fn an_output_with_the_contents_of_an_input_is_refused() {
    const SCHEDULE: &str = "uo2cb-schedule 1\nnodes 3\nregions 0\nseed 3\ndetection-time 1s\nfinal-kill n2\n";
    const CONF: &str = "cluster:\n\tname = c\n\tnode_count = 0\n";
    let env = with_log();
    symlink("input", env.path("link")).unwrap();
    env.ok("format disk");
    let disk = env.read("disk");

    for (command, contents) in [
        ("timeline -o link log", include_str!("../lab/timeline/alpha.json")),
        ("timeline -o input log", include_str!("../lab/timeline/faults.json")),
        ("lab check --junit input --replay missing -- true", SCHEDULE),
        ("lab check-pacemaker --junit input missing", include_str!("../../../tools/examples/cib.xml")),
        ("lab check-pacemaker --junit link missing", include_str!("../../../tools/examples/cib.xml")),
        ("lab check-pacemaker --junit input missing", include_str!("../../../tools/examples/corosync.conf")),
        ("lab check-pacemaker --junit input missing", "node 1: a\nprimitive ip IPaddr2\n"),
        ("fail-each --junit input --cluster-conf missing -- true", CONF),
        ("fail-each --junit input -- true", &disk),
        ("run --log input -- true", CONF),
        ("mount missing --log input", &disk),
    ] {
        env.write("input", contents);
        env.fails(command, 2, "input is a ");
        assert_eq!(env.read("input"), contents, "{command}");
    }
}

#[test]
fn an_output_with_other_contents_is_overwritten() {
    let env = with_log();
    for (command, output) in [
        ("timeline log -o file", "</html>"),
        ("lab check --junit file --replay missing -- true", "<testsuite"),
    ] {
        for old in ["", "# note\n", "node n1: failed\n", "{\"a\":1}", "<?xml version=\"1.0\"?>\n<other/>"] {
            env.write("file", old);
            env.run(command);
            assert!(env.read("file").contains(output), "{command}: {old}");
        }

        env.write("file", env.read("file") + "<!-- earlier output -->");
        env.run(command);
        assert!(!env.read("file").contains("earlier output"), "{command}");

        // Reading a FIFO to examine its contents would block.
        let script = format!("rm file; mkfifo file; \"$0\" {command} >/dev/null & cat file; wait; rm file");
        assert!(ok(&mut env.shell(&script)).contains(output), "{command}");
    }
}

#[test]
fn only_the_start_of_an_existing_output_is_inspected() {
    let env = with_log();
    env.write("page", "");
    env.write("other-log", env.read("log") + "\n");
    for name in ["page", "other-log"] {
        fs::File::options().write(true).open(env.path(name)).unwrap().set_len(1 << 40).unwrap();
    }
    let timeline = |output| env.shell(&format!("ulimit -t 60; exec \"$0\" timeline log -o {output}"));

    ok(&mut timeline("page"));
    fails(&mut timeline("other-log"), 2, "a log");
}
