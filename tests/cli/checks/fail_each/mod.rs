//! Tests of `uo2cb fail-each`.
//!
//! It first runs a command without a fault (the control runs). It then runs the command again for each call to the
//! tree, and makes that call fail. A finding is a violation of a rule in such a run. Most commands here are short shell
//! scripts, in which `c` is the cluster and the code after `||` is the error path under test.

mod runtimes;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::process::Command;
use std::time::SystemTime;

use uo2cb::protocol::FailEachResult;
use uo2cb_test_support::create_executable;

use crate::common::json_keys::{Keys, collect_keys, documented_keys};
use crate::common::labs::Labs;
use crate::common::{TestEnv, User, assert_contains_all, expect_exit, for_each_user};

/// Creates a cluster with one node, and removes it again after an error.
const TOOL: &str = r#"#!/bin/sh
cd /sys/kernel/config/cluster
undo() { rmdir c/node/n1 c; exit 1; }
mkdir c || exit 1
mkdir c/node/n1 || undo
echo 7777 >c/node/n1/ipv4_port || undo
echo 10.0.0.1 >c/node/n1/ipv4_address || undo
echo 1 >c/node/n1/num || undo
"#;

fn labs_with_tool(tool: &str) -> Labs {
    let labs = Labs::with_namespaces(User::Current);
    create_executable::script(&labs.path("tool"), tool);
    labs
}

#[test]
fn vm_options_are_refused_and_not_offered() {
    let env = TestEnv::new();
    let help = env.ok("fail-each --help");
    assert_contains_all(&help, &["--calls", "--device"]);
    for option in
        ["--vm", "--kernel-image", "--cpus", "--memory", "--cache", "--append", "--qemu", "--disk <"]
    {
        assert!(!help.contains(option), "{option}: {help}");
    }

    let (_, stderr) = env.expect_exit("fail-each --vm -- true", 2);
    assert_contains_all(&stderr, &["cannot be used with --vm"]);
}

/// Runs shell scripts under `fail-each --json`, in the directory of the clusters.
struct FailEach<'a> {
    labs: &'a Labs,
    options: &'a str,
    setup: &'a str,
}

impl<'a> FailEach<'a> {
    fn new(labs: &'a Labs) -> Self {
        Self { labs, options: "", setup: ":" }
    }

    fn options(self, options: &'a str) -> Self {
        Self { options, ..self }
    }

    /// Sets the script that prepares each run.
    fn setup(self, setup: &'a str) -> Self {
        Self { setup, ..self }
    }

    /// Tests `script`, and asserts that the exit status of `fail-each` agrees with its verdict.
    fn run(&self, script: &str) -> FailEachResult {
        let in_tree = |script: &str| format!("cd /sys/kernel/config/cluster; {script}");
        let mut command = self.labs.command(&format!("fail-each --json {} --setup-command", self.options));
        command.args([&in_tree(self.setup), "--", "sh", "-c", &in_tree(script)]);
        let output = command.output().unwrap();

        let result: FailEachResult =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        assert_eq!(output.status.code(), Some(verdict_status(&result)), "{result:#?}");
        result
    }
}

fn verdict_status(result: &FailEachResult) -> i32 {
    result.verdict.result().exit_status().into()
}

/// Asserts that the runs violated exactly `rules`, and that the verdict agrees.
#[track_caller]
fn assert_findings(result: &FailEachResult, rules: &[&str]) {
    let findings = result.runs.iter().flat_map(|run| &run.findings);
    let found: BTreeSet<_> = findings.map(|finding| finding.rule.as_str()).collect();
    assert_eq!(found, rules.iter().copied().collect(), "{result:#?}");
    assert_eq!(verdict_status(result), i32::from(!rules.is_empty()), "{result:#?}");
}

#[test]
#[ignore = "host tier: slow"]
fn a_line_with_a_duration_is_compared() {
    let labs = Labs::with_namespaces(User::Current);
    for (error_path, rules) in [("mode=none", &["wrong-output"][..]), ("mode=disk", &[])] {
        let script =
            format!("t=0; mode=$(cat heartbeat_mode) || {{ t=1; {error_path}; }}; echo $mode, took $t s");
        assert_findings(&FailEach::new(&labs).run(&script), rules);
    }
}

#[test]
#[ignore = "host tier: slow"]
fn an_added_line_is_inconclusive_until_it_is_accepted() {
    let labs = Labs::with_namespaces(User::Current);
    let script = "mkdir c || { echo retrying; mkdir c; }";

    let result = FailEach::new(&labs).run(script);
    assert_eq!(verdict_status(&result), 3, "{result:#?}");
    assert_contains_all(
        result.verdict.reasons()[0],
        &["\"retrying\"", "--ignore-rule 'mkdir:*=wrong-output'"],
    );

    let result = FailEach::new(&labs).options("--ignore-rule mkdir:*=wrong-output").run(script);
    assert_eq!(verdict_status(&result), 0, "{result:#?}");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_pass_quotes_each_line_that_it_took_for_an_error_message() {
    let labs = Labs::with_namespaces(User::Current);
    let script =
        "for n in n1 n1 n2; do cat heartbeat_mode >/dev/null 2>&1 || { echo $n failed; exit 1; }; done
        cat heartbeat_mode >/dev/null || { echo n3 failed; exit 1; }; echo online";

    let result = FailEach::new(&labs).run(script);

    assert_findings(&result, &[]);
    let quoted = result.verdict.untested().iter().filter(|line| line.contains("error message"));
    assert_eq!(
        Vec::from_iter(quoted),
        [
            "the line \"n1 failed\", which was taken for an error message",
            "the line \"n2 failed\", which was taken for an error message"
        ]
    );
}

#[needs(Fuse, Namespaces)]
#[test]
fn output_that_is_too_long_to_compare_is_not_listed_as_checked() {
    let labs = Labs::with_namespaces(User::Current);

    let result = FailEach::new(&labs).run("mkdir c && printf '%0200000d' 0");

    assert_findings(&result, &[]);
    assert!(!result.verdict.checked().contains(&"wrong-output".into()), "{:?}", result.verdict);
    assert_contains_all(
        &result.verdict.untested().join("\n"),
        &["wrong-output, because standard output is too long"],
    );
}

#[needs(Fuse, Namespaces)]
#[test]
fn an_errno_that_a_write_cannot_return_is_refused() {
    let labs = labs_with_tool(TOOL);
    labs.expect_error(
        "fail-each --errno EAGAIN -- ./tool",
        2,
        "a write to the tree cannot fail with this error",
    );

    assert_findings(&FailEach::new(&labs).options("--errno EAGAIN").run("mkdir c"), &[]);
}

/// Defines a test in which the first script violates only `rule`, and the second script passes.
macro_rules! broken_and_correct {
    ($($(#[$tier:meta])? $test:ident {
        rule: $rule:literal,
        $(options: $options:literal,)?
        $(setup: $setup:literal,)?
        broken: $broken:literal,
        correct: $correct:literal,
    })+) => {$(
        $(#[$tier])?
        #[test]
        fn $test() {
            let labs = Labs::with_namespaces(User::Current);
            let fail_each = FailEach::new(&labs)$(.options($options))?$(.setup($setup))?;

            assert_findings(&fail_each.run($broken), &[$rule]);
            assert_findings(&fail_each.run($correct), &[]);
        }
    )+};
}

// One pair for each rule and each kind of observation. The unit tests of the rules have the other cases.
broken_and_correct! {
    // `undo` is not defined. The correct script only prints a message that resembles the shell's.
    #[needs(Fuse, Namespaces)]
    a_shell_error_is_a_crash {
        rule: "crash",
        broken: "mkdir c || { undo; exit 1; }",
        correct: "mkdir c || { echo 'c: not found' >&2; exit 1; }",
    }

    #[needs(Fuse, Namespaces)]
    an_ignored_write_to_sysfs_is_found {
        rule: "wrong-state",
        broken: "echo pcmk >/sys/fs/ocfs2/cluster_stack; true",
        correct: "echo pcmk >/sys/fs/ocfs2/cluster_stack",
    }

    // A lasting fault makes the retry fail too, and the broken script then still reports success.
    #[ignore = "host tier: slow"]
    a_lasting_fault_exhausts_the_retries {
        rule: "wrong-state",
        setup: "mkdir c",
        broken: "r=c/heartbeat/$$; mkdir $r || mkdir $r; echo created $r",
        correct: "r=c/heartbeat/$$; mkdir $r || { echo retrying >&2; mkdir $r; } && echo created $r",
    }

    #[ignore = "host tier: slow"]
    a_wrong_answer_is_found {
        rule: "wrong-output",
        broken: "echo pid $$ mode $(cat heartbeat_mode)",
        correct: "mode=$(cat heartbeat_mode || cat heartbeat_mode) && echo pid $$ mode $mode",
    }

    // The symlink is named x but points to n1. If it cannot be removed, node x still can and must be.
    #[ignore = "host tier: slow"]
    a_symlink_keeps_its_target_whatever_its_name {
        rule: "leftovers",
        options: "--heartbeat-mode user --nodes n1=127.0.0.1 --local n1 --region R --calls unlink:*",
        broken: "cd c; mkdir node/x; ln -s $PWD/node/n1 heartbeat/R/x; rm heartbeat/R/x && rmdir node/x",
        correct: "cd c; mkdir node/x; ln -s $PWD/node/n1 heartbeat/R/x; rm heartbeat/R/x; s=$?; rmdir node/x; exit $s",
    }

    #[ignore = "host tier: slow"]
    a_rollback_must_keep_what_existed {
        rule: "destruction",
        options: "--calls mkdir:*",
        setup: "mkdir c c/node/old",
        broken: "rmdir c/node/old; mkdir c/node/old",
        correct: "rmdir c/node/old; mkdir c/node/old || { mkdir c/node/old; exit 1; }",
    }

    #[needs(Fuse, Namespaces)]
    a_lock_file_is_a_leftover {
        rule: "leftovers",
        broken: "touch /var/lock/tool; mkdir c && rm /var/lock/tool",
        correct: "flock /var/lock/tool mkdir c",
    }

    #[ignore = "host tier: slow, and depends on the user"]
    a_process_is_a_leftover {
        rule: "leftovers",
        broken: "sleep 1000 & mkdir c && kill $!",
        correct: "sleep 1000 & trap \"kill $!\" EXIT; mkdir c",
    }

    // Neither script restores 40. The broken one "rolls back" to the default, 31. The correct one imitates a buffered
    // file, which repeats a failed write when it is closed. `fail-each` excuses such an immediate repetition.
    #[ignore = "host tier: slow"]
    a_failed_write_may_be_repeated_but_not_replaced_by_a_default {
        rule: "partial-change",
        setup: "mkdir c; echo 40 >c/heartbeat/dead_threshold",
        broken: "cd c/heartbeat; echo 50 >dead_threshold || { echo 31 >dead_threshold; exit 1; }",
        correct: "cd c/heartbeat; echo 50 >dead_threshold || { echo 50 >dead_threshold; exit 1; }",
    }

    #[ignore = "host tier: slow, and depends on the user"]
    a_state_file_with_a_process_id_must_be_restored {
        rule: "partial-change",
        setup: "echo up $$ >/run/state",
        broken: "echo down $$ >/run/state; mkdir c",
        correct: "echo down $$ >/run/state; mkdir c || { echo up $$ >/run/state; exit 1; }",
    }

    #[ignore = "host tier: slow, and depends on the user"]
    cluster_conf_must_be_restored {
        rule: "partial-change",
        options: "--nodes n1=127.0.0.1 --local n1",
        broken: "echo '# n' >>/etc/ocfs2/cluster.conf; mkdir c/node/n",
        correct: "mkdir c/node/n && echo '# n' >>/etc/ocfs2/cluster.conf",
    }
}

#[test]
#[ignore = "host tier: slow"]
fn a_failed_check_command_is_a_finding() {
    // Accepts only status 0 without a fault, and status 2 after the failed `mkdir`.
    let check_command = "#!/bin/sh
        case $UO2CB_EXIT_STATUS/$UO2CB_FAILED_CALL in
            0/ | '2/mkdir cluster/c') ;;
            *) exit 1
        esac";
    let labs = labs_with_tool(check_command);
    let fail_each = FailEach::new(&labs).options("--check-command ./tool");

    assert_findings(&fail_each.run("mkdir c || exit 1"), &["check-command"]);
    assert_findings(&fail_each.run("mkdir c || exit 2"), &[]);
}

#[test]
#[ignore = "host tier: slow"]
fn a_report_in_the_control_runs_is_listed_as_untested() {
    let labs = Labs::with_namespaces(User::Current);
    let report = "t.c:3:5: runtime error: load of null pointer";

    let result = FailEach::new(&labs).run(&format!("echo '{report}' >&2; mkdir c"));

    assert_findings(&result, &[]);
    assert_contains_all(&result.verdict.untested().join("\n"), &["also appears without a fault"]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_tool_that_cleans_up_passes() {
    let labs = labs_with_tool(TOOL);
    let checked = "checked: crash; hang; wrong-state; wrong-output; destruction; leftovers; partial-change\n";
    assert_contains_all(
        &labs.ok("fail-each --jobs 2 -- ./tool"),
        &["PASS  no violations in 5 runs (5 calls, ENOMEM, ", checked],
    );
    assert_contains_all(&labs.ok("fail-each --calls write:num --errno EIO -- ./tool"), &["(1 call, EIO, "]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn each_bug_is_reported_in_text_and_junit() {
    let tool = TOOL
        .replace("mkdir c || exit 1", "mkdir c || kill -SEGV $$")
        .replace("mkdir c/node/n1 || undo", "mkdir c/node/n1 || exit 1")
        .replace("/num || undo", "/num || true");
    let labs = labs_with_tool(&tool);

    let (report, verdict) = labs.expect_exit("fail-each --junit report.xml -- ./tool", 1);

    assert_contains_all(
        &report,
        &[
            "FAIL  call 1, mkdir cluster/c: crash: the command was killed by signal 11\n",
            "mkdir cluster/c/node/n1: leftovers: the command exited with 1 and left items behind: cluster/c\n",
            "exited with 0, but the state differs: cluster/c/node/n1/num is \"0\" instead of \"1\"\n",
            " fail-each --only write:/cluster/c/node/n1/num=ENOMEM@1 -- ./tool\n",
        ],
    );
    assert_contains_all(&verdict, &["FAIL: violations in 3 of 5 runs"]);
    let junit = fs::read_to_string(labs.path("report.xml")).unwrap();
    assert_contains_all(&junit, &["tests=\"5\" failures=\"3\" errors=\"0\"", "<failure type=\"leftovers\""]);
}

#[test]
#[ignore = "host tier: slow"]
fn an_ignored_rule_is_reported_but_passes() {
    let labs = Labs::with_namespaces(User::Current);
    // The error path leaves the cluster behind and prints 9 MB.
    let script = "mkdir c; mkdir c/node/n || { yes | head -c 9000000; exit 4; }";
    let result = FailEach::new(&labs).options("--ignore-rule leftovers --calls mkdir:n").run(script);

    let run = &result.runs[0];
    assert_eq!(verdict_status(&result), 0);
    assert_eq!(run.status, Some(4));
    assert!(run.findings[0].ignored);
    assert!(!result.verdict.checked().contains(&"leftovers".into()), "{:?}", result.verdict);

    assert!(run.stdout.len() < 3000, "the output was not truncated: {run:?}");
    assert!(run.stderr.contains("mkdir"), "{run:?}");
    assert_keys_are_documented(&result);
}

fn assert_keys_are_documented(result: &FailEachResult) {
    let mut keys = Keys::new();
    collect_keys(&mut keys, "", &serde_json::to_value(result).unwrap());
    assert_eq!(keys, documented_keys("fail-each --json"));

    let mut keys = Keys::new();
    collect_keys(&mut keys, "", &serde_json::to_value(&result.verdict).unwrap());
    assert!(keys.is_subset(&documented_keys("Verdicts")), "{keys:?}");
}

#[test]
#[ignore = "host tier: slow"]
fn identical_findings_are_shown_once_and_can_be_ignored_by_call() {
    let labs = labs_with_tool(&TOOL.replace("rmdir c/node/n1 c;", ""));

    let (report, verdict) = labs.expect_exit("fail-each --junit report.xml -- ./tool", 1);
    assert_eq!(report.matches("left items behind").count(), 1, "{report}");
    assert_contains_all(&report, &["the same in 3 other runs: call 3, write cluster/c/node/n1/ipv4_port; "]);
    assert_contains_all(&verdict, &["violations in 4 of 5 runs"]);
    assert_contains_all(&labs.read("report.xml"), &["failures=\"4\""]);

    let (report, verdict) =
        labs.expect_exit("fail-each --ignore-rule write:n1/*=leftovers,hang -- ./tool", 1);
    assert_contains_all(&report, &["FAIL  call 2, mkdir cluster/c/node/n1: leftovers"]);
    assert_contains_all(&verdict, &["in 1 of 5 runs", "--ignore-rule write:n1/*=hang matched no finding"]);

    let report = labs.ok("fail-each --calls mkdir:* --ignore-rule rmdir,mkdir:node/*=leftovers -- ./tool");
    assert_contains_all(&report, &["; ignored: 1 finding of rmdir,mkdir:node/*=leftovers); checked: "]);
    assert_contains_all(&report, &["ignored: call ", ": leftovers: "]);
}

#[test]
#[ignore = "host tier: slow"]
fn a_logged_traceback_is_a_note() {
    // The error path prints the first line of a Python traceback. The `!` makes it exit with 1.
    let tool =
        "#!/bin/sh\nmkdir /sys/kernel/config/cluster/c || ! echo 'Traceback (most recent call last):' >&2\n";
    let labs = labs_with_tool(tool);
    let note = "note: call 1, mkdir cluster/c: the command printed \"Traceback";
    assert_contains_all(&labs.ok("fail-each -- ./tool"), &[note, "PASS"]);
}

#[test]
#[ignore = "host tier: slow"]
fn the_printed_command_repeats_the_run() {
    let labs = Labs::with_namespaces(User::Current);
    let options = "--call-fault mkdir:node/*=delay:1ms";
    // The printed command must quote the apostrophe and the newline. It must also skip the setup's identical
    // `mkdir`, so its faults start at the second call (`@2`).
    let setup = r#"mkdir c "c/node/it's"; rmdir c/node/*"#;
    let script = "mkdir \"c/node/it's\"\necho $?";
    let result = FailEach::new(&labs).options(options).setup(setup).run(script);
    assert_findings(&result, &["wrong-output", "wrong-state"]);

    let mut shell = Command::new("sh");
    shell.envs(labs.command("run").get_envs().filter_map(|(name, value)| Some((name, value?))));
    let (report, _) = expect_exit(shell.args(["-c", &result.runs[0].repeat]), 1);
    assert_contains_all(&report, &["cluster/c/node/it's is missing", "stdout: 1\n", r"it'\''s=ENOMEM@2'"]);
    assert_contains_all(&report, &["--call-fault 'mkdir:node/*=delay:1ms@2..'"]);
}

#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn each_run_has_its_own_copy_of_a_sparse_disk() {
    let labs = Labs::with_namespaces(User::Current);
    let image = labs.path("disk");
    File::create(&image).unwrap().set_len(100 << 30).unwrap();
    let label = |path: &str| format!("echo label | dd of={path} conv=notrunc status=none");
    let is_empty = "cmp -n 5 /dev/sdx /dev/zero";
    let fail_each = FailEach::new(&labs).options("--device disk=sdx");

    let broken = format!("{is_empty} && {} && mkdir c", label("/dev/sdx"));
    assert_findings(&fail_each.run(&broken), &["partial-change"]);
    let correct = format!("{is_empty} && mkdir c && {}", label(image.to_str().unwrap()));
    assert_findings(&fail_each.run(&correct), &[]);
    assert_eq!(image.metadata().unwrap().blocks(), 0);
}

fn the_copy_of_a_read_only_image_is_writable(user: User) {
    let labs = Labs::with_namespaces(user);
    labs.write("disk", [0; 4096]);
    fs::set_permissions(labs.path("disk"), fs::Permissions::from_mode(0o444)).unwrap();

    let result = FailEach::new(&labs).options("--device disk=sdx").run("mkdir c && echo label >/dev/sdx");

    assert_findings(&result, &[]);
    assert_eq!(fs::read(labs.path("disk")).unwrap(), [0; 4096]);
}
for_each_user!(the_copy_of_a_read_only_image_is_writable, needs(Fuse, Namespaces));

#[needs(Fuse, Namespaces)]
#[test]
fn a_region_can_be_on_a_device() {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("format disk");
    let image = fs::read(labs.path("disk")).unwrap();

    let options =
        "--fast-clock --device disk=mapper/x --nodes n1=127.0.0.1 --local n1 --region R=/dev/mapper/x";
    // The error path waits until the node's heartbeat has changed the disk. `fail-each` must not blame the command
    // for that change.
    let script = "mkdir c/node/n2 && exit
        slots() { head -c 4096 /dev/mapper/x | cksum; }; old=$(slots)
        while [ \"$(slots)\" = \"$old\" ]; do sleep 0.1; done; exit 1";
    assert_findings(&FailEach::new(&labs).options(options).run(script), &[]);
    assert!(fs::read(labs.path("disk")).unwrap() == image, "the original image has changed");
}

#[test]
fn a_report_never_overwrites_a_disk() {
    let env = TestEnv::new();
    env.write("disk", "data");
    symlink("disk", env.path("symlink")).unwrap();
    fs::hard_link(env.path("disk"), env.path("link")).unwrap();

    for output in ["fail-each --junit", "fail-each --log", "run --log"] {
        for disk in ["--device disk=sdx", "--nodes n1=127.0.0.1 --local n1 --region R=symlink"] {
            for name in ["./disk", "symlink", "link"] {
                env.fails(&format!("{output} {name} {disk} -- true"), 2, "would write to the input");
            }
        }
    }
    assert_eq!(env.read("disk"), "data");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_leftover_is_found_whatever_tmpdir_is() {
    let tool = "#!/bin/sh\nwork=$(mktemp)\nmkdir /sys/kernel/config/cluster/c && rm $work";
    let labs = labs_with_tool(tool);

    let (report, _) = expect_exit(labs.command("fail-each -- ./tool").env("TMPDIR", labs.path("")), 1);
    assert_contains_all(&report, &["left items behind: /run/tmp/"]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn an_excused_removal_is_named() {
    let tool = "#!/bin/sh -e\ncd /sys/kernel/config/cluster/c/node; rmdir n2; mkdir n3";
    let labs = labs_with_tool(tool);

    let report = labs.ok("fail-each --nodes n1=127.0.0.1,n2=127.0.0.2 --local n1 -- ./tool");
    assert_contains_all(
        &report,
        &["not tested: restoring cluster/c/node/n2, which a failed run had removed\n"],
    );
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_users_directory_with_a_similar_name_is_kept() {
    let labs = labs_with_tool(TOOL);
    labs.create_dirs(&["tmp", "tmp/uo2cb-fail-each-report"]);
    labs.write("tmp/uo2cb-fail-each-report/monday.xml", "mine");
    File::open(labs.path("tmp/uo2cb-fail-each-report"))
        .unwrap()
        .set_modified(SystemTime::UNIX_EPOCH)
        .unwrap();

    expect_exit(labs.command("fail-each --calls mkdir:c -- ./tool").env("TMPDIR", labs.path("tmp")), 0);
    assert_eq!(labs.read("tmp/uo2cb-fail-each-report/monday.xml"), "mine");
    assert_eq!(fs::read_dir(labs.path("tmp")).unwrap().count(), 1);
}

#[needs(Fuse, Namespaces)]
#[test]
fn modules_unloaded_and_trace_work() {
    let tool = "#!/bin/sh\nmodprobe ocfs2_nodemanager; mount -t configfs none /sys/kernel/config\n\
                mkdir /sys/kernel/config/cluster/c\n";
    let labs = labs_with_tool(tool);
    let (_, trace) = labs.expect_exit("fail-each --modules-unloaded --trace -- ./tool", 0);
    assert_contains_all(&trace, &["run with no fault\n", "mkdir cluster/c: injected fault"]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn the_fallback_finds_a_leftover_file() {
    let tool = "#!/bin/sh\ntouch /run/busy; mkdir /sys/kernel/config/cluster/c && rm /run/busy\n";
    let labs = labs_with_tool(tool);
    let (report, _) = expect_exit(labs.command("fail-each -- ./tool").env("UO2CB_FALLBACK", "force"), 1);
    assert_contains_all(&report, &["left items behind: /run/busy\n"]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn no_path_leads_to_the_original_image() {
    let tool = "#!/bin/sh
        write() { echo x | dd of=$1 conv=notrunc status=none; }
        write dir/disk; write symlink; grep -q x dir/disk || exit
        mv dir moved && write moved/disk && mv moved dir
        mkdir /sys/kernel/config/cluster/c 2>/dev/null";
    let labs = labs_with_tool(tool);
    fs::create_dir(labs.path("dir")).unwrap();
    fs::write(labs.path("dir/disk"), [0; 4096]).unwrap();
    symlink("dir/disk", labs.path("symlink")).unwrap();
    let fail_each = |mode| {
        let mut command =
            labs.command("fail-each --ignore-rule partial-change --device dir/disk=sdx -- ./tool");
        command.env("UO2CB_FALLBACK", mode);
        command
    };

    for mode in ["never", "force"] {
        expect_exit(&mut fail_each(mode), 0);
        assert_eq!(fs::read(labs.path("dir/disk")).unwrap(), [0; 4096], "{mode}");
    }

    fs::hard_link(labs.path("dir/disk"), labs.path("link")).unwrap();
    let (_, stderr) = expect_exit(&mut fail_each("never"), 3);
    assert_contains_all(&stderr, &["the image has another hard link"]);
}

#[test]
#[ignore = "host tier: slow"]
fn an_unused_fault_of_the_setup_command_does_not_pass() {
    let labs = Labs::with_namespaces(User::Current);
    let add_fault = |rule| format!("{} call-fault {rule}", env!("CARGO_BIN_EXE_uo2cb").replace(' ', "\\ "));

    let unused = FailEach::new(&labs).setup(&add_fault("rmdir:typo=EIO")).run("mkdir c");
    assert_eq!(verdict_status(&unused), 3);

    let used = FailEach::new(&labs).setup(&add_fault("mkdir:c=delay:1ms")).run("mkdir c");
    assert_findings(&used, &[]);
}

#[test]
#[ignore = "host tier: slow"]
fn estale_eintr_and_eexist_are_special_cases() {
    let labs = Labs::with_namespaces(User::Current);

    // The kernel retries after ESTALE, but the fault must still reach the command.
    let ignored = FailEach::new(&labs).options("--errno ESTALE").run("mkdir c; true");
    assert_findings(&ignored, &["wrong-state"]);

    // It is correct to retry without a limit after EINTR.
    let retried = FailEach::new(&labs).options("--errno EINTR").run("until mkdir c; do :; done");
    assert_findings(&retried, &[]);

    // After EEXIST, the command may assume that the directory exists.
    let believed = FailEach::new(&labs).options("--errno EEXIST").run("mkdir c; true");
    assert_findings(&believed, &[]);
    assert!(!believed.verdict.checked().contains(&"wrong-state".into()), "{:?}", believed.verdict);
}

#[test]
#[ignore = "host tier: slow"]
fn an_endless_retry_is_a_hang() {
    let tool = "#!/bin/sh\nuntil mkdir /sys/kernel/config/cluster/c; do sleep 1; done\n";
    let labs = labs_with_tool(tool);
    let (report, _) = labs.expect_exit("fail-each --timeout 20s -- ./tool", 1);
    assert_contains_all(&report, &["FAIL  call 1, mkdir cluster/c (lasting): hang: the command hung"]);
}

#[test]
#[ignore = "host tier: slow"]
fn an_ignored_hang_hides_no_other_rule() {
    let labs = Labs::with_namespaces(User::Current);
    create_executable::script(&labs.path("verify"), "#!/bin/sh\n[ $UO2CB_EXIT_STATUS = 0 ]\n");
    let options = "--timeout 20s --ignore-rule hang --check-command ./verify";
    let result = FailEach::new(&labs).options(options).run("mkdir c || exec sleep 1000");

    assert_findings(&result, &["check-command", "hang"]);
    assert!(!result.runs[0].verdict.checked().contains(&"leftovers".into()), "{result:#?}");
}

#[needs(Fuse, Namespaces)]
#[test]
fn an_untested_command_does_not_pass() {
    // Calls `mkdir` only in its first run.
    let tool = "#!/bin/sh\n[ -e ran ] || { touch ran; mkdir /sys/kernel/config/cluster/c; }\n";
    let labs = labs_with_tool(tool);

    for (arguments, error) in [
        ("-- true", "the command made no matching call"),
        ("-- false", "even without a fault, the command exited with 1"),
        ("-- ./missing", "./missing: No such file"),
        ("--setup-command false -- true", "the setup command exited with 1"),
        ("--check-command false -- true", "the check command exited with 1"),
        ("-- ./tool", "the command did not make this call again"),
        ("--call-fault rmdir:x=EIO -- mkdir /sys/kernel/config/cluster/c", "rmdir:x=EIO was never injected"),
    ] {
        let (_, stderr) = labs.expect_exit(&format!("fail-each {arguments}"), 3);
        assert_contains_all(&stderr, &[error]);
    }
}

#[needs(Fuse, Namespaces)]
#[test]
fn invalid_arguments_are_usage_errors() {
    let labs = Labs::with_namespaces(User::Current);

    for (arguments, error) in [
        ("--errno hang -- true", "expected a name such as EIO"),
        ("--calls open:* -- true", "unknown call `open`"),
        ("--ignore-rule leftover -- true", "unknown rule `leftover`"),
        ("--ignore-rule mkdir:c -- true", "expected RULES or CALLS:PATH=RULES"),
        ("--ignore-rule leftovers=mkdir -- true", "expected RULES or CALLS:PATH=RULES"),
        ("--ignore-rule open:c=hang -- true", "unknown call `open`"),
        ("true", "put the command after `--`"),
    ] {
        let (_, stderr) = labs.expect_exit(&format!("fail-each {arguments}"), 2);
        assert_contains_all(&stderr, &[error]);
    }
}

#[test]
#[ignore = "host tier: needs ocfs2-tools"]
fn o2cb_register_cluster_is_tested() {
    let labs = Labs::requiring("/usr/sbin/o2cb");
    let setup = "o2cb add-cluster c; o2cb add-node --ip 10.0.0.1 c n1";
    let mut command = labs.command("fail-each --hostname n1 --calls mkdir,write:* --setup-command");
    command.args([setup, "--", "o2cb", "register-cluster", "c"]);

    let (report, _) = expect_exit(&mut command, 1);
    assert_contains_all(
        &report,
        &["mkdir cluster/c/node/n1: leftovers: the command exited with ", "left items behind: cluster/c\n"],
    );
}

#[test]
#[ignore = "host tier: slow"]
fn a_rollback_that_needs_an_ignored_read_is_found() {
    let labs = Labs::with_namespaces(User::Current);
    // If the script ignores the failed read, it has no value to restore when `mkdir` fails too.
    let script = |on_error| {
        format!(
            "old=$(cat c/fence_method) || {on_error}; echo panic >c/fence_method || exit 1
            mkdir c/node/n || {{ echo $old >c/fence_method; exit 1; }}"
        )
    };
    let fail_each = FailEach::new(&labs).setup("mkdir c");

    assert_findings(&fail_each.run(&script("exit 1")), &[]);

    let result = fail_each.run(&script(":"));
    assert_findings(&result, &["partial-change"]);
    let failed = result.runs.iter().find(|run| !run.findings.is_empty()).unwrap();
    let (output, _) = expect_exit(labs.external("sh").args(["-c", &failed.repeat]), 1);
    assert_contains_all(&output, &["(after the failed read in call 1): partial-change"]);
}
