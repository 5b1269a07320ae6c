//! Tests of the command's basic behavior: mount, umount, status, help, completions, event streams, invalid
//! input and daemon shutdown.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::{Command, Stdio};
use std::time::Duration;

use uo2cb::protocol::{Line, View};
use uo2cb_node::mountpoint;
use uo2cb_test_support::port::reserve;

use crate::common::processes::marked;
use crate::common::random_kill::MARKER_VAR;
use crate::common::terminal::Terminal;
use crate::common::{
    Daemon, Subscriber, TestEnv, assert_contains_all, configfs_setup, fails, kill, ok, program, require_fuse,
    stdout_lines, stdout_of, text, until, wait_for_exit, wait_for_termination,
};

#[needs(Fuse)]
#[test]
fn mount_returns_when_the_tree_is_usable_and_umount_when_it_is_gone() {
    let env = TestEnv::mountable();

    // `ok` reads stdout until EOF, so it would hang if the daemon kept the pipe open.
    let out = env.ok("mount config");
    assert!(env.at("cluster/heartbeat_mode").exists());

    let status = env.status();
    let pid: i32 = status.pid.try_into().unwrap();
    assert!(out.contains(&format!("mounted on {}, pid {pid}", env.mount.display())), "{out}");
    assert_eq!(status.mounts[&View::Config], env.mount.to_str().unwrap());
    assert_eq!(status.heartbeat_mode.as_deref(), Some("disk"));

    let socket = env.run_dir().join(format!("{pid}.sock"));
    assert_eq!(fs::metadata(&socket).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(fs::read_link(format!("/proc/{pid}/cwd")).unwrap().to_str(), Some("/"));

    env.fails("mount config", 1, &format!("already mounted there (pid {pid})"));

    assert_eq!(env.ok("umount config/"), "");
    assert!(!mountpoint::ours(&env.mount));
    assert!(!socket.exists());
    wait_for_termination(pid);
    let log = env.log(pid);
    assert!(log.lines().last().unwrap().ends_with("INFO  stopped"), "{log}");

    env.fails("umount config", 1, "no uo2cb node of this user is mounted there");
    env.fails("status", 1, "no uo2cb node is running");
}

#[test]
fn invalid_mount_points_are_rejected() {
    let env = TestEnv::new();

    env.fails("mount none", 1, "none: no such directory");
    env.fails("umount none", 1, "none: no such directory");
    assert_eq!(fs::read_dir(env.run_dir()).map_or(0, Iterator::count), 0);
}

#[needs(Fuse)]
#[test]
fn unusable_mount_points_are_refused() {
    let env = TestEnv::mountable();
    env.write("file", "");
    fs::create_dir(env.path("full")).unwrap();
    env.write("full/file", "");

    env.fails("mount file", 1, "file: not a directory");
    env.fails("mount config --sysfs config", 2, "given as the mount point of two trees");
    env.fails("mount full", 1, "full: the directory is not empty");
    env.fails("mount config --sysfs full", 1, "full: the directory is not empty");
    assert!(!mountpoint::ours(&env.mount));

    // A daemon that did not start leaves neither socket nor log.
    assert_eq!(fs::read_dir(env.run_dir()).map_or(0, Iterator::count), 0);
}

#[test]
fn usage_errors_exit_with_2() {
    let env = TestEnv::new();
    env.fails("mount config --log -", 2, "name a file, or add --foreground");
    env.fails("mount config --mainline --heartbeat-mode user", 2, "--mainline");

    for line in [
        "mount config --kernel-version 5.10",
        "run --kernel-version 7.3.4-1 -- true",
        "lab up --kernel-version 7.4",
    ] {
        let (_, err) = env.expect_exit(line, 2);
        let first = err.lines().next().unwrap();
        assert!(first.contains("expected a kernel version from 6.1 to 7.3"), "{line}");
    }

    for line in [
        "",
        "frobnicate",
        "help frobnicate",
        "mount",
        "mount config --nonsense",
        "umount",
        "umount --all config",
        "hold",
        "wait",
        "wait up",
        "wait event likned",
        "wait up n --timeout x",
        "completions tcsh",
    ] {
        env.expect_exit(line, 2);
    }
}

/// Checks with `SEEK_HOLE` that the file has no holes. A block that was only preallocated also counts as a
/// hole.
#[test]
fn format_writes_every_byte() {
    let env = TestEnv::new();
    env.ok("format disk --slots 100 --block-bytes 1024");

    let hole = |name: &str| {
        let file = fs::File::open(env.path(name)).unwrap();
        assert_eq!(file.metadata().unwrap().len(), 101 * 1024);
        file.sync_all().unwrap();
        rustix::fs::seek(&file, rustix::fs::SeekFrom::Hole(0)).unwrap()
    };

    // Some file systems store even written zeros as holes.
    fs::write(env.path("zeros"), vec![0; 101 * 1024]).unwrap();
    assert!(hole("disk") >= hole("zeros"));

    env.fails("format disk", 1, "File exists");
}

#[needs(Fuse)]
#[test]
fn unmounting_one_tree_stops_the_node() {
    let env = TestEnv::mountable();
    env.create_dirs(&["sys", "debug"]);
    env.ok("mount config --sysfs sys --debugfs debug");
    let pid = env.pid();

    let debug = env.mount.with_file_name("debug");
    assert_eq!(fs::read_to_string(debug.join("o2hb/livenodes")).unwrap(), "\n");
    env.fails("mount debug", 1, &format!("already mounted there (pid {pid})"));

    mountpoint::detach(&debug).unwrap();

    wait_for_termination(pid);
    assert!(!mountpoint::ours(&env.mount));
    assert!(env.log(pid).contains("debug was unmounted"));
    assert!(!env.run_dir().join(format!("{pid}.sock")).exists());
}

#[needs(Fuse)]
#[test]
fn shutdown_is_clean_under_load() {
    for signal in [None, Some(libc::SIGTERM), Some(libc::SIGINT), None, Some(libc::SIGTERM)] {
        let env = TestEnv::mountable();
        let pid = env.mount();
        env.create_cluster();
        let _watch = env.subscribe("watch");

        std::thread::scope(|scope| {
            for node in ["n1", "n2"] {
                let link = env.at("cluster/c/heartbeat/R").join(node);
                let target = env.at("cluster/c/node").join(node);
                scope.spawn(move || {
                    while symlink(&target, &link).is_ok() {
                        let _ = fs::remove_file(&link);
                    }
                });
            }
            until("a node is up", || !env.client().state().unwrap().regions[0].up.is_empty());
            match signal {
                None => drop(env.ok("umount config")),
                Some(signal) => kill(pid, signal),
            }
        });

        wait_for_termination(pid);
        assert!(!mountpoint::ours(&env.mount));
        let log = env.log(pid);
        assert!(!log.contains("left unanswered"), "requests were left unanswered: {log}");
        assert!(log.contains("INFO  stopped"), "the node did not stop cleanly: {log}");
        assert_eq!(log.contains("stopping: received a signal"), signal.is_some(), "{log}");
        assert_eq!(fs::read_dir(env.run_dir()).unwrap().count(), 1, "only the log remains");
    }
}

/// Covers the errors that need a real daemon: those from the operating system, and those of calls through a
/// mount.
#[needs(Fuse)]
#[test]
fn log_explains_errors_and_collapses_repeats() {
    let env = TestEnv::mountable();
    let pid = env.mount();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    fs::create_dir(env.at("cluster/c")).unwrap();

    // The first address is reserved for documentation (RFC 5737), so no host has it.
    for (number, address, errno) in
        [(1, "192.0.2.1", libc::EADDRNOTAVAIL), (2, "127.0.0.1", libc::EADDRINUSE)]
    {
        let node = env.at(&format!("cluster/c/node/n{number}"));
        configfs_setup::node(&node, number, address, port, false).unwrap();
        assert_eq!(fs::write(node.join("local"), "1").unwrap_err().raw_os_error(), Some(errno));
    }

    let open = fs::File::options().write(true).open(env.at("cluster/c/node/n2/num")).unwrap();
    fs::remove_dir(env.at("cluster/c/node/n2")).unwrap();
    (&open).write_all(b"7").unwrap_err();

    let file = env.at("cluster/c/node/n1/num");
    for _ in 0..5_000 {
        fs::write(&file, "300").unwrap_err();
    }
    env.ok("umount config");

    let log = env.log(pid);
    let in_use = format!("port {port} on 127.0.0.1 is in use by another process (EADDRINUSE), from pid");
    let lines = [
        "n1/local \"1\": 192.0.2.1 is not an address of this host (EADDRNOTAVAIL), from pid",
        &format!("n2/local \"1\": {in_use}"),
        "n2/num \"7\": the item has been removed (ENOENT), from pid",
        "n1/num \"300\": num must be between 0 and 254 (ERANGE), from pid",
    ];
    for line in lines {
        assert_contains_all(&log, &[&format!("store cluster/c/node/{line}")]);
    }

    // Repeated messages are collapsed into one count per second.
    let counts =
        log.lines().filter_map(|line| line.split_once(" last message repeated ")?.1.split(' ').next());
    let counted = counts.map(|count| count.parse::<usize>().unwrap()).sum::<usize>();
    assert_eq!(log.matches("num must be between 0 and 254 (ERANGE)").count() + counted, 5000, "{log}");
}

#[needs(Fuse)]
#[test]
fn foreground_node_can_log_to_stdout() {
    let env = TestEnv::mountable();
    let child =
        env.command("mount config --foreground --mainline --log -").stdout(Stdio::piped()).spawn().unwrap();
    until("mounted", || env.at("cluster").exists());
    assert_eq!(fs::read_dir(env.at("cluster")).unwrap().count(), 0);

    kill(child.id().try_into().unwrap(), libc::SIGTERM);
    let output = child.wait_with_output().unwrap();

    assert!(output.status.success());
    let log = text(&output.stdout);
    assert!(log.contains("INFO  config mounted on"), "the mount was not logged: {log}");
    assert!(log.contains("INFO  stopped"), "the node did not stop cleanly: {log}");
}

fn demo(env: &TestEnv, options: &str) -> Command {
    let mut command = env.command(&format!("demo {options}"));
    command.env("TMPDIR", env.dir.path()).env(MARKER_VAR, env.dir.path());
    command
}

#[track_caller]
fn assert_no_files(env: &TestEnv) {
    assert!(!env.has_mounts(), "still mounted: {:?}", env.mounts());
    let entries: Vec<_> = fs::read_dir(env.dir.path()).unwrap().collect();
    assert_eq!(entries.len(), 1, "only the fixture's mount point may remain: {entries:?}");
}

#[needs(Fuse)]
#[test]
fn demo_succeeds_and_cleans_up() {
    let env = TestEnv::mountable();
    let out = ok(&mut demo(&env, ""));
    assert_contains_all(
        &out,
        &["n3 (3) up, linked", " exists\n", "n2 (2) down", "n3 (3) down", "released", "Demo complete"],
    );
    let (_, disk_part) = out.split_once("# Part 2").unwrap();
    let story = [
        "R.disk, steady",
        "3     alive",
        "fenced: heartbeat write",
        "n3 (3) down, heartbeat timed out",
        "Next",
    ];
    assert!(story.map(|text| disk_part.find(text).expect(text)).is_sorted(), "{out}");
    assert!(out.lines().count() <= 110, "{out}");
    assert!(!out.contains("FAIL"), "the demo violates a rule: {out}");
    assert!(!out.contains("sleep"), "the demo shows a polling loop: {out}");
    assert_no_files(&env);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interruption {
    CtrlC,
    ClosedOutput,
    Kill,
}

/// Interrupts the demo once it has printed `after_line`, and checks that it cleans up.
fn interrupt_demo(after_line: &str, how: Interruption) {
    let env = TestEnv::new();
    // The disk demo waits for heartbeats, so it is still running when it is interrupted.
    let mut child = demo(&env, "--disk").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = stdout_lines(&mut child);
    assert!(lines.any(|line| line.starts_with(after_line)), "the demo did not print {after_line:?}");

    match how {
        Interruption::CtrlC => kill(child.id() as i32, libc::SIGINT),
        Interruption::ClosedOutput => drop(lines),
        Interruption::Kill => child.kill().unwrap(),
    }

    let output = child.wait_with_output().unwrap();
    let err = text(&output.stderr);
    assert!(output.status.code().is_none() || err.contains("demo: interrupted"), "{how:?}: {err}");
    until("the process has exited", || {
        marked(&format!("{MARKER_VAR}={}", env.dir.path().display())).is_empty()
    });
    until("nothing is mounted", || !env.has_mounts());
    if how != Interruption::Kill {
        assert_no_files(&env);
    }
}

#[needs(Fuse)]
#[test]
fn interrupted_demo_cleans_up() {
    require_fuse();

    // Each case waits about 10 s for its nodes, so they run in parallel.
    std::thread::scope(|scope| {
        for (after_line, how) in [
            ("$ uo2cb lab up", Interruption::CtrlC),
            ("3 nodes are up", Interruption::CtrlC),
            ("3 nodes are up", Interruption::ClosedOutput),
            ("3 nodes are up", Interruption::Kill),
        ] {
            scope.spawn(move || interrupt_demo(after_line, how));
        }
    });
}

const COMMANDS: [&str; 9] =
    ["mount", "umount", "status", "watch", "hold", "demo", "format", "dump", "completions"];

#[test]
fn help_fits_the_width_of_a_terminal() {
    let env = TestEnv::new();
    for command in COMMANDS {
        let by_option = env.ok(&format!("{command} --help"));
        assert_eq!(by_option, env.ok(&format!("help {command}")));
    }

    let command_help =
        COMMANDS.iter().flat_map(|command| [format!("{command} --help"), format!("{command} -h")]);
    for args in command_help.chain(["help".into(), "--help".into()]) {
        for width in ["80", "100"] {
            let help = ok(env.command(&args).env("COLUMNS", width));
            let long = help.lines().find(|line| line.chars().count() > width.parse().unwrap());
            assert_eq!(long, None, "{args}, {width} columns");
        }
    }
}

#[needs(Fuse)]
#[test]
fn watch_and_hold_exit_when_their_pipe_is_closed() {
    let env = TestEnv::mounted("");
    for args in ["watch", "hold R", "watch --json"] {
        let mut child = env.command(args).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let mut lines = stdout_lines(&mut child);
        let line = lines.next().unwrap();
        assert!(line.contains("up"), "{line}");

        drop(lines);
        // The command must exit even though no further event arrives.
        assert!(wait_for_exit(&mut child).success(), "{args}");
    }

    until("released", || env.status().regions[0].holds == 0);
    assert_eq!(env.status().consumers, 0);
}

#[needs(Fuse)]
#[test]
fn json_stream_ends_with_a_reason() {
    let env = TestEnv::mounted("");
    for args in ["watch --json", "hold R --json"] {
        let mut subscriber = env.subscribe(args);
        subscriber.signal(libc::SIGTERM);
        assert_eq!(subscriber.wait_for_exit(), Some(0));
        assert_eq!(subscriber.messages().pop().unwrap().ended.as_deref(), Some("released"));
    }

    let refused = |args: &str, why: &str| {
        let output = env.run(args);
        let line: Line = serde_json::from_slice(&output.stdout).unwrap();
        assert!(line.ended.is_some_and(|ended| ended.contains(why)), "{output:?}");
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert_eq!(text(&output.stderr).lines().count(), 1, "{output:?}");
    };
    refused("hold S --json", "no such region (ENOENT)");

    let last_message = |mut subscriber: Subscriber, why: &str| {
        assert_eq!(subscriber.wait_for_exit(), Some(1));
        let last = subscriber.messages().pop().unwrap();
        assert!(last.ended.as_ref().is_some_and(|ended| ended.contains(why)), "{last:?}");
        assert!(last.time.is_some(), "no time in {last:?}");
        last
    };

    let subscriber = env.subscribe("watch --json");
    env.ok("umount config");
    let last = last_message(subscriber, "the node is stopping");
    assert_eq!(last.what.as_deref(), Some("stopping"), "{last:?}");

    env.mount();
    let subscriber = env.subscribe("watch --json");
    kill(env.pid(), libc::SIGKILL);
    last_message(subscriber, "killed, crashed or fenced");

    env.ok("umount config");
    refused("watch --json", "no uo2cb node is running");
}

/// For each shell, a script that prints the completions for the command line `@LINE@`, one per line.
/// `@WANTED@` is replaced by the expected completion.
const SHELLS: [(&str, &str); 3] = [
    (
        "bash",
        "source ./script
            COMP_LINE='@LINE@'; COMP_POINT=${#COMP_LINE}
            IFS=' ' read -ra COMP_WORDS <<< \"$COMP_LINE\"
            [[ $COMP_LINE == *' ' ]] && COMP_WORDS+=('')
            COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
            _clap_complete_uo2cb uo2cb \"${COMP_WORDS[COMP_CWORD]}\" \"${COMP_WORDS[COMP_CWORD-1]}\"
            printf '%s\\n' \"${COMPREPLY[@]}\"",
    ),
    ("zsh", include_str!("cli_basics/complete.zsh")),
    ("fish", "source ./script; complete -C '@LINE@' | string replace -r '\\t.*' ''"),
];

/// Returns the shell's completions for `line`. The zsh script waits until `wanted` appears on the terminal.
fn shell_completions(env: &TestEnv, (shell, script): (&str, &str), line: &str, wanted: &str) -> String {
    let script = script.replace("@LINE@", line).replace("@WANTED@", wanted);
    let mut command = env.external(shell);
    command.args(["-c", &script]).env("PATH", env.search_path());
    stdout_of(command.env("HOME", env.dir.path()).env("TERM", "dumb"))
}

fn completes_options_regions_and_mounts(shell: &str) {
    let env = TestEnv::mounted("");

    env.write("script", env.ok(&format!("completions {shell}")));
    fs::create_dir(env.at("cluster/c/heartbeat/8F3C0D9A")).unwrap();
    let mount = env.mount.to_str().unwrap();
    let shell = SHELLS.into_iter().find(|(name, _)| *name == shell).unwrap();

    for (line, wanted) in [
        ("uo2cb ho", "hold"),
        ("uo2cb mount --heartb", "--heartbeat-mode"),
        ("uo2cb hold 8", "8F3C0D9A"),
        ("uo2cb umount ", mount),
        ("uo2cb status --mount ", mount),
        ("uo2cb help com", "completions"),
        ("uo2cb help pa", "pacemaker"),
        ("uo2cb mount --re", "--region"),
    ] {
        let out = shell_completions(&env, shell, line, wanted);
        assert!(out.contains(wanted), "{line}: {out}");
        assert!(!out.contains("--report"), "{line}: a hidden option is offered: {out}");
    }
}

#[needs(Fuse)]
#[test]
fn bash_completes_options_regions_and_mounts() {
    completes_options_regions_and_mounts("bash");
}

#[test]
#[ignore = "host tier: needs zsh"]
fn zsh_completes_options_regions_and_mounts() {
    completes_options_regions_and_mounts("zsh");
}

#[test]
#[ignore = "host tier: needs fish"]
fn fish_completes_options_regions_and_mounts() {
    completes_options_regions_and_mounts("fish");
}

#[test]
fn the_changelog_is_a_page_of_the_help() {
    let changelog = TestEnv::new().ok("help changelog");

    assert_contains_all(&changelog, &["Action required", &format!("## {} - ", env!("CARGO_PKG_VERSION"))]);
}

#[test]
fn help_pages_use_the_pager_on_a_terminal() {
    let env = TestEnv::new();
    for name in ["labs", "labs.md"] {
        let line = format!("PAGER=\"sed 's/^/paged: /'\" '{}' help {name}", program().display());
        let mut terminal = Terminal::new(&env, &line);
        terminal.wait("paged: # ");
        terminal.wait_for_exit();
    }
}

#[needs(Fuse)]
#[test]
fn status_accepts_the_tree_as_an_argument() {
    let env = TestEnv::mounted("");
    let status = |options: &str| {
        let mut command = env.command(&format!("status {options}"));
        command.arg(&env.mount).env("UO2CB_MOUNT", "elsewhere");
        command
    };

    assert_contains_all(&ok(&mut status("")), &[&format!("pid {},", env.pid())]);
    crate::common::expect_error(&mut status("--mount other"), 2, "either with DIR or with --mount");
}

#[needs(Fuse)]
#[test]
fn mount_recommends_status_only_on_a_terminal() {
    const HINT: &str = "`uo2cb status` says why";
    let env = TestEnv::mountable();
    let (program, dir) = (program(), env.mount.display());
    let line = format!("'{0}' mount '{dir}' && '{0}' umount '{dir}'", program.display());

    assert!(!ok(&mut env.shell(&line)).contains(HINT));

    let mut terminal = Terminal::new(&env, &format!("sh -c \"{line}\""));
    terminal.wait(HINT);
    terminal.wait_for_exit();
}

#[test]
fn demo_reports_a_full_output_device() {
    let env = TestEnv::new();
    let mut full = env.shell("\"$0\" demo >/dev/full");
    fails(&mut full, 1, "standard output: No space left on device");
}

#[needs(Fuse)]
#[test]
fn node_notifies_systemd_and_exports_metrics() {
    for is_file in [true, false] {
        let env = TestEnv::mountable();
        let path = env.path("notify").display().to_string();
        let (address, name) = if is_file {
            (SocketAddr::from_pathname(&path), path)
        } else {
            (SocketAddr::from_abstract_name(&path), format!("@{path}"))
        };
        let socket = UnixDatagram::bind_addr(&address.unwrap()).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();

        let nodes = format!("n1=127.0.0.1:{}", reserve());
        let options = format!("--heartbeat-mode user --nodes {nodes} --local n1 --region R");
        let daemon = Daemon::spawn(env, &options, |command| _ = command.env("NOTIFY_SOCKET", name));

        let mut message = [0; 100];
        let length = socket.recv(&mut message).unwrap();
        assert_eq!(&message[..length], b"READY=1");

        daemon.env.link("n1");
        fs::create_dir(daemon.env.at("cluster/d")).unwrap_err();
        let metrics = daemon.env.ok("metrics");
        assert_contains_all(&metrics, &["\nuo2cb_events_total 1\n", "\nuo2cb_refusals_total 1\n"]);
        assert_contains_all(&metrics, &["\nuo2cb_node_up{node=\"n1\"} 1\n"]);
        assert_contains_all(&metrics, &["\nuo2cb_region_nodes{region=\"R\"} 1\n"]);
    }
}

/// A stale metrics file would report a dead node as healthy.
#[needs(Fuse)]
#[test]
fn metrics_report_a_dead_or_unstarted_node_as_down() {
    let env = TestEnv::mountable();
    env.create_dirs(&["a", "b"]);
    let write = |name: &str| {
        let file = format!("{name}.prom");
        env.ok(&format!("metrics --mount {name} --output {file}"));
        // The exporter runs as another user, so the file must be world-readable.
        assert_eq!(fs::metadata(env.path(&file)).unwrap().permissions().mode() & 0o777, 0o644);
        env.read(&file)
    };
    let up = |name: &str, value: u8| format!("uo2cb_up{{mount=\"{}\"}} {value}\n", env.path(name).display());

    assert!(write("a").ends_with(&up("a", 0)));

    env.ok("mount a --heartbeat-mode user");
    env.ok("mount b --heartbeat-mode user");
    let metrics_a = write("a");
    let metrics_b = write("b");
    assert_contains_all(&metrics_a, &[&up("a", 1)]);
    let series = |text: &str| -> BTreeSet<String> {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        lines.map(|line| line.rsplit_once(' ').unwrap().0.to_owned()).collect()
    };
    assert!(series(&metrics_a).is_disjoint(&series(&metrics_b)), "{metrics_a}{metrics_b}");

    kill(env.pid_at("a"), libc::SIGKILL);
    until("a is dead", || write("a").ends_with(&up("a", 0)));
    assert!(write("b").contains(&up("b", 1)));
    assert!(env.ok("metrics --mount a").ends_with(&up("a", 0)));

    // `--output` must write to a pipe instead of replacing it.
    ok(env.external("mkfifo").arg("pipe"));
    let reader = env.external("cat").arg("pipe").stdout(Stdio::piped()).spawn().unwrap();
    env.ok("metrics --mount a --output pipe");
    assert!(text(&reader.wait_with_output().unwrap().stdout).ends_with(&up("a", 0)));
    env.ok("umount a b");
}
