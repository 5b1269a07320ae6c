//! The rule `crash` with real runtimes.

use std::fs;

use uo2cb::protocol::FailEachResult;

use crate::common::labs::Labs;
use crate::common::{User, expect_error, ok};

/// A program that crashes with the argument `crash`, and otherwise logs a handled error and exits with 1.
struct Runtime {
    name: &'static str,
    file: &'static str,
    source: &'static str,
    build: &'static str,
    run: &'static str,
    /// The crash is noticed if a wrapper hides this, or anything that precedes it in `Hidden`.
    noticed_despite: Hidden,
}

/// What a wrapper script hides of its child.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Hidden {
    Nothing,
    Status,
    Stderr,
    Both,
}

const WRAPPERS: [(Hidden, &str); 5] = [
    (Hidden::Nothing, "exec PROGRAM"),
    (Hidden::Status, "PROGRAM; exit 1"),
    (Hidden::Status, "env -i PATH=\"$PATH\" PROGRAM; exit 1"),
    (Hidden::Stderr, "{ PROGRAM; exit; } 2>/dev/null"),
    (Hidden::Both, "{ PROGRAM; exit 1; } 2>/dev/null"),
];

const C: &str = include_str!("crash.c");
const GO: &str = r#"
package main
import ("fmt"; "os"; "runtime/debug")
func main() {
    if os.Args[1] == "crash" { select {} }
    defer func() { fmt.Fprintf(os.Stderr, "panic: %v\n\n%s", recover(), debug.Stack()); os.Exit(1) }()
    panic("no cluster")
}"#;
const RUST: &str = r#"
fn main() -> Result<(), &'static str> {
    assert!(std::env::args().all(|argument| argument != "crash"));
    Err("the peer panicked at startup")
}"#;
const PYTHON: &str = include_str!("crash.py");
const NODE: &str = r#"
try { require('fs').mkdirSync('/'); } catch (error) { console.error(error); process.exitCode = 1; }
require('fs').mkdir('/', (error) => process.argv[2] === 'crash' && error.details.text);"#;
const PERL: &str = r#"undo() if $ARGV[0] eq "crash"; $! = 1; die "Can't use the cluster";"#;
const SHELL: &str = r#"
if [ "$1" = crash ]; then undo; exit; fi
echo "15:56:34 cluster c: not found, syntax error in line 3" >&2
exit 1"#;

const RUNTIMES: [Runtime; 14] = [
    Runtime {
        name: "C",
        file: "t.c",
        source: C,
        build: "gcc -o c '-DBUG=*(char *)0 = 0' t.c",
        run: "./c MODE",
        noticed_despite: Hidden::Stderr,
    },
    Runtime {
        name: "ASan",
        file: "t.c",
        source: C,
        build: "gcc -o asan -fsanitize=address '-DBUG=char *p = malloc(1); p[1] = 0' t.c",
        run: "./asan MODE",
        noticed_despite: Hidden::Status,
    },
    Runtime {
        name: "UBSan",
        file: "t.c",
        source: C,
        build: "gcc -o ubsan -fsanitize=undefined '-DBUG=argc += 0x7fffffff' t.c",
        run: "./ubsan MODE",
        noticed_despite: Hidden::Status,
    },
    Runtime {
        name: "valgrind",
        file: "t.c",
        source: C,
        build: "gcc -o overflow '-DBUG=char *p = malloc(1); p[1] = 0' t.c",
        run: "valgrind -q --read-inline-info=no ./overflow MODE",
        noticed_despite: Hidden::Status,
    },
    Runtime {
        name: "Go",
        file: "t.go",
        source: GO,
        build: "GOCACHE=$PWD/cache CGO_ENABLED=0 go build -o go t.go",
        run: "./go MODE",
        noticed_despite: Hidden::Stderr,
    },
    Runtime {
        name: "Rust",
        file: "t.rs",
        source: RUST,
        build: "rustc -o rust t.rs",
        run: "./rust MODE",
        noticed_despite: Hidden::Status,
    },
    Runtime {
        name: "Python",
        file: "t.py",
        source: PYTHON,
        build: "",
        run: "/usr/bin/python3 t.py MODE",
        noticed_despite: Hidden::Both,
    },
    Runtime {
        name: "Python thread",
        file: "t.py",
        source: PYTHON,
        build: "",
        run: "/usr/bin/python3 t.py MODE thread",
        noticed_despite: Hidden::Both,
    },
    Runtime {
        name: "Python -I",
        file: "t.py",
        source: PYTHON,
        build: "",
        run: "/usr/bin/python3 -I t.py MODE",
        noticed_despite: Hidden::Status,
    },
    Runtime {
        name: "Node.js",
        file: "t.js",
        source: NODE,
        build: "",
        run: "node t.js MODE",
        noticed_despite: Hidden::Both,
    },
    Runtime {
        name: "Perl",
        file: "t.pl",
        source: PERL,
        build: "",
        run: "perl t.pl MODE",
        noticed_despite: Hidden::Status,
    },
    Runtime {
        name: "Bash",
        file: "t.sh",
        source: SHELL,
        build: "",
        run: "bash t.sh MODE",
        noticed_despite: Hidden::Stderr,
    },
    Runtime {
        name: "dash",
        file: "t.sh",
        source: SHELL,
        build: "",
        run: "dash t.sh MODE",
        noticed_despite: Hidden::Stderr,
    },
    Runtime {
        name: "zsh",
        file: "t.sh",
        source: SHELL,
        build: "",
        run: "zsh -f t.sh MODE",
        noticed_despite: Hidden::Stderr,
    },
];

/// Runs each script as the error path of one call, and returns whether it has crashed. The control runs start none.
fn crashes(labs: &Labs, variables: &[(&str, &str)], scripts: &[String]) -> Vec<bool> {
    let mut tool = String::new();
    for (index, script) in scripts.iter().enumerate() {
        tool += &format!("mkdir /sys/kernel/config/cluster/c/node/n{index} || {{ {script}; }}\n");
    }
    labs.write("tool", tool);

    // Allow core files, so that a test can see that there are none.
    let mut command = labs.shell(
        "ulimit -c \"$(ulimit -Hc)\"
        exec \"$0\" fail-each --json --jobs 6 --timeout 5m \
            --setup-command 'mkdir /sys/kernel/config/cluster/c' -- sh tool",
    );
    let output = command.envs(variables.iter().copied()).output().unwrap();
    let mut result: FailEachResult =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    assert_eq!(result.error, None);
    assert_eq!(result.runs.len(), scripts.len());

    result.runs.sort_by_key(|run| run.number);
    let mut crashes = Vec::new();
    for (run, script) in result.runs.iter().zip(scripts) {
        println!("{script}: {:?}\n{}", run.findings, run.stderr);
        crashes.push(run.findings.iter().any(|finding| finding.rule == "crash"));
    }
    crashes
}

#[test]
#[ignore = "host tier: needs gcc, Go, Node.js, valgrind and zsh"]
fn a_crash_fails_and_a_handled_error_passes() {
    let labs = Labs::with_namespaces(User::Current);
    let mut scripts = Vec::new();
    let mut expected = Vec::new();
    for runtime in &RUNTIMES {
        labs.write(runtime.file, runtime.source);
        ok(&mut labs.shell(runtime.build));

        for (hidden, wrapper) in WRAPPERS {
            let script = wrapper.replace("PROGRAM", runtime.run);
            if hidden <= runtime.noticed_despite {
                scripts.push(script.replace("MODE", "crash"));
                expected.push((runtime.name, true));
            }
            if hidden <= Hidden::Status {
                scripts.push(script.replace("MODE", "handle"));
                expected.push((runtime.name, false));
            }
        }
    }

    let mut wrong = Vec::new();
    for ((crashed, script), (name, must_crash)) in
        crashes(&labs, &[], &scripts).iter().zip(&scripts).zip(expected)
    {
        if *crashed != must_crash {
            wrong.push(format!("{name}: {script}"));
        }
    }
    assert!(wrong.is_empty(), "wrong verdicts: {wrong:#?}");

    for entry in fs::read_dir(labs.path(".")).unwrap() {
        let name = entry.unwrap().file_name();
        assert!(!name.to_string_lossy().contains("core"), "{name:?}");
    }
}

#[test]
#[ignore = "host tier: needs gcc and Node.js"]
fn the_users_own_settings_and_handlers_work() {
    let labs = Labs::with_namespaces(User::Current);
    labs.create_dirs(&["site"]);
    labs.write("site/sitecustomize.py", "import builtins; builtins.mine = 1");
    labs.write("mine.js", "global.mine = 1");
    labs.write("t.c", C);
    ok(&mut labs.shell("gcc -o leak -fsanitize=address '-DBUG=while (argc++ < 99) malloc(8)' t.c"));

    let variables =
        [("PYTHONPATH", "site"), ("NODE_OPTIONS", "--require ./mine.js"), ("ASAN_OPTIONS", "detect_leaks=0")];
    let cases = [
        ("./leak crash", false),
        ("env -u ASAN_OPTIONS ./leak crash", true),
        ("node -e mine", false),
        ("node -e other 2>/dev/null", true),
        ("node -e 'process.on(\"uncaughtException\", console.error); other'", false),
        ("/usr/bin/python3 -c mine", false),
        ("/usr/bin/python3 -c other 2>/dev/null", true),
        ("/usr/bin/python3 -c 'import sys; sys.excepthook = print; other'", true),
        ("/usr/bin/python3 -c 'import logging\ntry: other\nexcept NameError: logging.exception(1)'", false),
    ];

    let scripts = cases.map(|(script, _)| format!("{script}; exit 1"));
    let verdicts = crashes(&labs, &variables, &scripts);

    for ((script, must_crash), crashed) in cases.into_iter().zip(verdicts) {
        assert_eq!(crashed, must_crash, "{script}");
    }
}

/// The oracle is the exit status of valgrind or the sanitizer without uo2cb.
#[test]
#[ignore = "host tier: needs gcc and valgrind"]
fn memory_checkers_decide_as_in_a_direct_run() {
    let labs = Labs::with_namespaces(User::Current);
    labs.write("t.c", C);
    ok(&mut labs.shell(
        "leak='-DBUG=while (argc++ < 99) malloc(8)'
        gcc -o leak \"$leak\" t.c && gcc -o asan -fsanitize=address \"$leak\" t.c &&
        gcc -o freed '-DBUG=char *p = calloc(1, 1); free(p); remove(p)' t.c",
    ));

    let valgrind = "valgrind --read-inline-info=no --error-exitcode=99";
    let scripts = [
        format!("{valgrind} ${{VALGRIND_OPTS:---leak-check=full}} ./leak crash"),
        format!("{valgrind} --leak-check=full --errors-for-leak-kinds=none ./leak crash"),
        format!("{valgrind} --time-stamp=yes ./freed crash"),
        "ASAN_OPTIONS=${ASAN_OPTIONS:-detect_leaks=0}:exitcode=99 ./asan crash".into(),
    ];
    let direct =
        scripts.each_ref().map(|script| labs.shell(script).output().unwrap().status.code() == Some(99));
    assert!(direct.contains(&true));
    assert!(direct.contains(&false));
    assert_eq!(crashes(&labs, &[], &scripts.map(|script| script + "; exit 1")), direct);

    let mut traced = labs.command("fail-each --timeout 2m -- ./asan handle");
    expect_error(traced.env("UO2CB_FALLBACK", "force"), 3, "LeakSanitizer");
}

#[test]
#[ignore = "host tier: slow"]
fn reports_count_as_unseen_only_if_errors_reach_neither_stream() {
    let labs = Labs::with_namespaces(User::Current);
    for (redirection, is_unseen) in
        [("2>&1", false), ("2>/dev/null", true), ("2>log || ! echo failed, see the log", true)]
    {
        let mut command = labs.command("fail-each --json --timeout 2m -- sh -c");
        let output =
            ok(command.arg(format!("echo starting; mkdir /sys/kernel/config/cluster/c {redirection}")));

        assert_eq!(output.contains("could not be seen"), is_unseen, "{output}");
    }
}

#[test]
#[ignore = "host tier: slow"]
fn a_wrappers_default_takes_effect() {
    let labs = Labs::with_namespaces(User::Current);
    for (wrapper, is_limited) in [
        (r#"[ "${PYTHONPATH:-lib}" = lib ] || exit 127; mkdir c"#, true),
        (r#"mkdir "$(basename -- "${NODE_OPTIONS:-c}")""#, true),
        ("mkdir c", false),
        ("env; mkdir c", false),
    ] {
        let mut command = labs.command("fail-each --json --timeout 2m -- sh -c");
        command.arg(format!("cd /sys/kernel/config/cluster; {wrapper}"));
        let output = ok(command.env_remove("PYTHONPATH").env_remove("NODE_OPTIONS"));

        let result: FailEachResult = serde_json::from_str(&output).unwrap();
        assert_eq!(result.runs[0].call, "mkdir cluster/c");
        assert_eq!(output.contains("whose standard error is hidden"), is_limited, "{output}");
        assert_eq!(output.contains("a wrapper's defaults"), wrapper.starts_with("env"), "{output}");
    }
}

#[test]
#[ignore = "host tier: needs gcc"]
fn a_sanitizer_exits_like_a_crash_unless_the_caller_has_chosen_a_status() {
    let labs = Labs::with_namespaces(User::Current);
    labs.write("t.c", C);
    ok(&mut labs.shell("gcc -o asan -fsanitize=address '-DBUG=char *p = malloc(1); p[1] = 0' t.c"));
    let scripts = ["exec ./asan crash".into(), "exec ./asan handle".into()];

    assert_eq!(crashes(&labs, &[("ASAN_OPTIONS", "log_path=asan")], &scripts), [true, false]);

    let variables = [("ASAN_OPTIONS", "log_path=asan:exitcode=99"), ("LSAN_OPTIONS", "max_leaks=1")];
    crashes(&labs, &variables, &["./asan crash; echo $? >status; exit 1".into()]);
    assert_eq!(labs.read("status"), "99\n");

    let wrapper = "ASAN_OPTIONS=$ASAN_OPTIONS:exitcode=98 ./asan crash; echo $? >status; exit 1";
    crashes(&labs, &[("ASAN_OPTIONS", "log_path=asan")], &[wrapper.into()]);
    assert_eq!(labs.read("status"), "98\n");
}

#[test]
#[ignore = "host tier: slow"]
fn a_pass_says_that_reports_may_be_hidden() {
    let labs = Labs::with_namespaces(User::Current);
    for (redirection, options, may_be_hidden) in
        [("", "", false), ("2>>tool.log", "", true), ("", "exitcode=99:log_path=asan", true)]
    {
        let mut command = labs.command("fail-each --timeout 2m -- sh -c");
        command.arg(format!("mkdir /sys/kernel/config/cluster/c {redirection}"));

        let output = ok(command.env("ASAN_OPTIONS", options));

        assert_eq!(output.contains("sanitizer"), may_be_hidden, "{redirection}{options}: {output}");
    }
}
