//! Tests self-fencing and the fence actions of `mount --fence`.
//!
//! Nothing may delay a self-fence, not even a blocked log, a blocked stderr or a hung directory. The `tests`
//! crate uses a VM to test the actions that reboot the host. This module only checks when they are rejected.

use std::fs::{self, File, Permissions};
use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::net::sockopt::socket_acceptconn;
use rustix::process::{
    Pid, PidfdFlags, PidfdGetfdFlags, Resource, Rlimit, getrlimit, pidfd_getfd, pidfd_open, setrlimit,
};
use uo2cb_node::mountpoint;
use uo2cb_test_support::create_executable;
use uo2cb_test_support::port::reserve;

use crate::common::labs::require_namespaces;
use crate::common::{
    Daemon, Need, TestEnv, User, assert_contains_all, configfs_setup, expect_error, kill, ok, processes,
    require_fuse, stderr_of, text, until,
};

/// A self-fence that takes longer than this counts as blocked. A working one is far faster on any host.
const FENCE_TIMEOUT: Duration = Duration::from_secs(10);

fn start_with_failpoint(failpoint: &str, options: &str, configure: impl FnOnce(&mut Command)) -> Daemon {
    let mut daemon = Daemon::spawn(TestEnv::new(), &format!("--panic-at {failpoint} {options}"), configure);
    if !["log", "control", "client"].contains(&failpoint) {
        daemon.wait_until_ready();
    }
    daemon
}

impl Daemon {
    #[track_caller]
    fn assert_self_fenced(&mut self, what: &str) {
        let begin = Instant::now();
        let mut status = None;
        until(what, || {
            status = self.child.try_wait().unwrap();
            status.is_some() || begin.elapsed() > FENCE_TIMEOUT
        });
        let code = status.and_then(|status| status.code());
        assert_eq!(code, Some(uo2cb::SELF_FENCE_STATUS), "{what}: {}", self.stderr());
        assert_unmounted(&self.env.mount, what);
    }
}

/// A daemon that runs as root unmounts before it exits. An ordinary user's daemon starts fusermount3, which
/// may finish after the daemon has exited.
#[track_caller]
pub(crate) fn assert_unmounted(dir: &Path, what: &str) {
    if mountpoint::has_mount_right() {
        assert!(!mountpoint::ours(dir), "{what}: still mounted");
    } else {
        until(&format!("{what}: fusermount3 has unmounted"), || !mountpoint::ours(dir));
    }
}

/// Creates a FIFO and fills it. As long as the returned file is open, every write to the FIFO blocks.
fn full_fifo(path: &Path) -> File {
    assert!(Command::new("mkfifo").arg(path).status().unwrap().success());
    let fifo = File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(path).unwrap();
    for size in [4096, 1] {
        while (&fifo).write(&vec![b'x'; size]).is_ok() {}
    }
    rustix::fs::fcntl_setfl(&fifo, rustix::fs::OFlags::empty()).unwrap();
    fifo
}

/// The call that reaches the failpoint must fail instead of hanging.
fn trigger_fuse_panic(daemon: &Daemon) {
    let failed = fs::create_dir(daemon.env.at("cluster/c")).unwrap_err();
    let errno = failed.raw_os_error();
    assert!(matches!(errno, Some(libc::ENOTCONN | libc::ECONNABORTED)), "{failed}");
}

/// The log or stderr is a full FIFO, so writes to it block. The hardest case is logging to the blocked
/// stderr. The log thread then blocks while it holds the standard library's stderr lock.
#[needs(Fuse)]
#[test]
fn full_log_or_stderr_does_not_delay_a_fence() {
    require_fuse();
    let dir = tempfile::tempdir().unwrap();
    let fifo = dir.path().join("fifo");
    let full = full_fifo(&fifo);

    for (what, log, stderr_is_full) in [
        ("standard error", Some("log"), true),
        ("a log", fifo.to_str(), false),
        ("a log on standard error", None, true),
    ] {
        let options = log.map_or(String::new(), |log| format!("--log {log}"));
        let mut daemon = start_with_failpoint("fuse", &options, |command| {
            if stderr_is_full {
                command.stderr(full.try_clone().unwrap());
            }
        });

        trigger_fuse_panic(&daemon);
        daemon.assert_self_fenced(what);
        if log == Some("log") {
            let line = "WARN  internal error: thread fuser-0 panicked: on purpose, at ";
            assert_contains_all(&daemon.log(), &[line]);
        }
        if !stderr_is_full {
            assert_contains_all(&daemon.stderr(), &["panicked: on purpose"]);
        }
    }
}

/// A self-fence must unmount even if the daemon's log thread is blocked in a write to stderr. Any other write
/// to stderr then blocks too, because that thread holds the kernel's lock on the file position.
#[test]
#[ignore = "host tier: needs root"]
fn a_fence_unmounts_when_the_stderr_file_hangs() {
    // The test needs root, because an ordinary user's daemon unmounts through fusermount3. That program would
    // inherit the hung stderr, which is a file on a FUSE mount, and block when closing it.
    let server = TestEnv::for_root();
    let stopped = server.mount();
    let file = File::options().write(true).open(server.at("cluster/heartbeat_mode")).unwrap();
    let mut daemon = start_with_failpoint("fuse", "", |command| _ = command.stderr(file));

    kill(stopped, libc::SIGSTOP);
    // The daemon logs this failed rmdir, which makes its log thread block on stderr.
    fs::remove_dir(daemon.env.at("cluster")).unwrap_err();
    let mut mkdir =
        daemon.env.external("mkdir").arg("config/cluster/c").stderr(Stdio::null()).spawn().unwrap();
    let begin = Instant::now();
    until("unmount or timeout", || !mountpoint::ours(&daemon.env.mount) || begin.elapsed() > FENCE_TIMEOUT);
    let still_mounted = mountpoint::ours(&daemon.env.mount);
    kill(stopped, libc::SIGCONT);

    assert!(!mkdir.wait().unwrap().success());
    assert_eq!(daemon.wait_for_exit().code(), Some(uo2cb::SELF_FENCE_STATUS));
    assert!(!still_mounted, "the fence did not unmount");
}

/// A directory in `PATH` may hang, so a self-fence must not search there for the fence program or for
/// fusermount3. If the directory already hangs at startup, the daemon reports an error after a few seconds.
#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn hung_directory_in_path_does_not_delay_a_fence() {
    let env = TestEnv::for_nobody();
    let hung = TestEnv::owned_by_nobody();
    let third = TestEnv::owned_by_nobody();
    hung.ok("mount config");
    let stopped = hung.pid();

    write_fence_program(&env.path("fenced"), &env.path("result"), "");
    let dirs = [&hung.mount, env.dir.path()].map(|dir| dir.display().to_string());
    let path = format!("{}:{}", dirs.join(":"), std::env::var("PATH").unwrap());
    let options = "--log log --fence exec fenced --panic-at main";
    let mut daemon = Daemon::spawn(env, options, |command| _ = command.env("PATH", &path));
    daemon.wait_until_ready();

    kill(stopped, libc::SIGSTOP);
    // Put /usr/bin first, so that fusermount3 is found before the hung directory.
    let path = format!("/usr/bin:{}", hung.mount.display());
    let refused = third.command("mount config --fence exec fenced").env("PATH", path).output();

    kill(daemon.pid(), libc::SIGTERM);
    let begin = Instant::now();
    until("daemon exit or timeout", || {
        daemon.child.try_wait().unwrap().is_some() || begin.elapsed() > FENCE_TIMEOUT
    });
    until("fence program or timeout", || daemon.result_file().exists() || begin.elapsed() > FENCE_TIMEOUT);
    kill(stopped, libc::SIGCONT);
    hung.ok("umount config");

    let status = daemon.child.try_wait().unwrap().expect("the daemon has exited");
    assert_eq!(status.code(), Some(uo2cb::SELF_FENCE_STATUS), "{status}");
    assert!(daemon.result_file().exists(), "the fence program did not run");
    let line = "uo2cb: fenced: cannot run the fence program: a file system in its path is not responding\n";
    assert_eq!(text(&refused.unwrap().stderr), line);
    // fusermount3 may finish unmounting after the daemon has exited.
    until("unmounted", || !mountpoint::ours(&daemon.env.mount));
}

/// Renaming a parent directory moves the mount, so it must be unmounted at its new path.
#[needs(Fuse)]
#[test]
fn a_fence_unmounts_a_mount_that_has_moved() {
    let env = TestEnv::mountable();
    let deep = env.path("deep");
    let renamed = env.path("renamed");
    fs::create_dir_all(deep.join("config")).unwrap();
    let mut command = env.command("mount deep/config --foreground --log log --panic-at main");
    processes::start_in_new_session(&mut command);
    let mut child = command.stderr(Stdio::null()).spawn().unwrap();
    let before = deep.join("config");
    let after = renamed.join("config");
    until("mounted", || mountpoint::ours(&before) && env.socket().is_some());

    fs::rename(&deep, &renamed).unwrap();
    assert!(mountpoint::ours(&after));

    kill(child.id() as i32, libc::SIGTERM);
    assert_eq!(child.wait().unwrap().code(), Some(uo2cb::SELF_FENCE_STATUS));
    // For an ordinary user, fusermount3 may finish unmounting after the daemon has exited.
    until("unmounted", || !mountpoint::ours(&after));
}

#[needs(Fuse)]
#[test]
fn panic_in_any_thread_fences_the_node() {
    require_fuse();
    for (failpoint, thread) in [
        ("fuse", "fuser-0"),
        ("timer", "timer"),
        ("control", "control"),
        ("client", "control"),
        ("sockets", "sockets"),
        ("log", "log"),
        ("open", "open"),
        ("beats", "beats"),
        ("signals", "signals"),
        ("main", "main"),
    ] {
        let mut daemon = start_with_failpoint(failpoint, "--log log", |_| {});
        trigger_failpoint(&daemon, failpoint);

        daemon.assert_self_fenced(failpoint);
        let stderr = daemon.stderr();
        let line = format!("uo2cb: internal error: thread {thread} panicked: on purpose, at ");
        assert!(stderr.starts_with(&line), "{failpoint}: {stderr}");
        assert_eq!(stderr.lines().count(), 1, "{failpoint}: {stderr}");
    }
}

/// This variable is set only in a test's child process. It names the directory on which the child mounts a
/// node.
const CHILD_MOUNT: &str = "UO2CB_TEST_CHILD_MOUNT";

/// Runs the test named `test` again in a child process, and calls `body` there. `body` must cause a
/// self-fence that removes the mount and prints `reason`.
#[track_caller]
fn fence_in_child(test: &str, body: fn(&Path), reason: &str) {
    if let Some(dir) = std::env::var_os(CHILD_MOUNT) {
        return body(Path::new(&dir));
    }
    let env = TestEnv::mountable();

    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", &format!("node::self_fencing::{test}"), "--include-ignored", "--nocapture"]);
    // All threads share one heap, as in the daemon.
    command.env(CHILD_MOUNT, &env.mount).env("MALLOC_ARENA_MAX", "1");
    // This assertion also catches a misspelled test name, because the child then exits with 0.
    let stderr = expect_error(&mut command, uo2cb::SELF_FENCE_STATUS, reason);
    assert_unmounted(&env.mount, &stderr);
}

#[needs(Fuse)]
#[test]
fn a_fence_unmounts_when_memory_is_exhausted() {
    let body = |dir: &Path| {
        uo2cb_node::dedicate_process();
        let _node = uo2cb::Node::builder().mount(dir).start().unwrap();
        let statm = fs::read_to_string("/proc/self/statm").unwrap();
        let pages: u64 = statm.split(' ').next().unwrap().parse().unwrap();
        let current = Some(pages * rustix::param::page_size() as u64);
        setrlimit(Resource::As, Rlimit { current, ..getrlimit(Resource::As) }).unwrap();
        loop {
            std::hint::black_box(Box::leak(Box::new(0_u64)));
        }
    };
    fence_in_child("a_fence_unmounts_when_memory_is_exhausted", body, "received SIGABRT");
}

/// Reading /proc/self/mountinfo can be slow on an overloaded host. The test mounts a FIFO over the daemon's
/// mountinfo, so that reading it blocks forever.
#[needs(Fuse, Namespaces)]
#[test]
fn a_fence_unmounts_when_the_mount_table_hangs() {
    let env = TestEnv::mountable();
    require_namespaces(User::Current);

    let script = r#"
        mkfifo fifo
        setsid "$0" mount config --foreground --log log --panic-at main &
        trap 'kill -KILL $! 2>/dev/null || true' EXIT
        until "$0" status --mount config >/dev/null 2>&1; do kill -0 $!; sleep 0.1; done
        mount --bind fifo /proc/$!/mountinfo
        kill -TERM $!
        wait $! || echo "status $?"
        grep -F " $1 " /proc/self/mountinfo || echo unmounted"#;
    let mut command = env.external("unshare");
    command.args(["--user", "--map-root-user", "--mount", "sh", "-ec", script]);
    assert_eq!(ok(command.arg(env.program_for_user_namespace()).arg(&env.mount)), "status 86\nunmounted\n");
}

/// A failure of the FUSE server must not be mistaken for an external unmount.
#[needs(Fuse)]
#[test]
fn fuse_server_failure_fences_the_node() {
    let reason = "internal error: the FUSE server for ";
    fence_in_child("fuse_server_failure_fences_the_node", break_fuse_connection, reason);
}

/// Mounts a node and replaces its FUSE descriptor with /dev/null.
fn break_fuse_connection(dir: &Path) {
    let _node = uo2cb::Node::builder().mount(dir).start().unwrap();
    let null = File::open("/dev/null").unwrap();
    let is_fuse = |fd: &PathBuf| fs::read_link(fd).is_ok_and(|file| file == Path::new("/dev/fuse"));
    let open = fs::read_dir("/proc/self/fd").unwrap().map(|entry| entry.unwrap().path());
    let numbers =
        open.filter(is_fuse).map(|fd| fd.file_name().unwrap().to_str().unwrap().parse::<i32>().unwrap());

    // The server reads from a copy of the first descriptor.
    let fuse = numbers.max().unwrap();
    // SAFETY: both descriptors are open, and the node's threads tolerate any file in place of the FUSE
    // descriptor.
    assert_eq!(unsafe { libc::dup2(null.as_raw_fd(), fuse) }, fuse);

    // The reply to this request is lost, and the next request cannot be read.
    let _ = Command::new("stat").arg(dir.join("cluster")).output();
    std::thread::sleep(FENCE_TIMEOUT);
}

fn trigger_failpoint(daemon: &Daemon, failpoint: &str) {
    let env = &daemon.env;
    match failpoint {
        // The daemon reaches these failpoints by itself. At startup, it writes to its log and queries its own
        // control socket.
        "log" | "control" | "client" => {}
        "fuse" => trigger_fuse_panic(daemon),
        "main" => kill(daemon.pid(), libc::SIGTERM),
        _ => {
            let disk = tempfile::tempfile().unwrap();
            disk.set_len(16 * 512).unwrap();
            // This fails if the daemon exits during the call.
            let Ok(port) = env.create_disk_region() else { return };
            if failpoint == "sockets" {
                let _ = TcpStream::connect(("127.0.0.1", port));
                return;
            }
            let dev = env.at("cluster/c/heartbeat/R/dev");
            let _ = fs::write(dev, disk.as_raw_fd().to_string());
        }
    }
}

const PANIC_ON_SIGTERM: &str = "--panic-at main";

/// Writes a fence program to `path`. The program records its `UO2CB_FENCE_*` variables and open descriptors
/// in `result`. Its last line is the shell command `then`.
fn write_fence_program(path: &Path, result: &Path, then: &str) {
    // The result is renamed into place, so that it is never seen incomplete.
    let text = format!(
        "#!/bin/sh\n\
         PATH=/usr/bin:/bin\n\
         {{ env | grep ^UO2CB_FENCE_ | sort; ls /proc/self/fd; }} >{0}.part 2>&1\n\
         mv {0}.part {0}\n\
         {then}\n",
        result.display()
    );
    create_executable::script(path, &text);
}

/// What the program of [`write_fence_program`] has recorded.
struct FenceProgramOutput {
    cluster: String,
    method: String,
    node: String,
    node_num: String,
    reason: String,
    descriptors: Vec<u32>,
}

impl FenceProgramOutput {
    /// Panics if a variable is missing, or if the program received any other `UO2CB_FENCE_*` variable.
    fn parse(text: &str) -> Self {
        let mut lines = text.lines();
        let mut variable = |name: &str| {
            let prefix = format!("UO2CB_FENCE_{name}=");
            let value = lines.next().and_then(|line| line.strip_prefix(&prefix));
            value.unwrap_or_else(|| panic!("{prefix} is missing or out of place:\n{text}")).to_owned()
        };

        Self {
            cluster: variable("CLUSTER"),
            method: variable("METHOD"),
            node: variable("NODE"),
            node_num: variable("NODE_NUM"),
            reason: variable("REASON"),
            descriptors: lines.map(|line| line.parse().expect(line)).collect(),
        }
    }
}

fn start_with_fence_program(options: &str, then: &str) -> Daemon {
    let env = TestEnv::mountable();
    let program = env.path("fenced");
    write_fence_program(&program, &env.path("result"), then);
    let options = format!("--log log --fence exec {} {options}", program.display());
    let mut daemon = Daemon::spawn(env, &options, |command| {
        // Stale variables from an earlier fence must not reach the program.
        command.env("UO2CB_FENCE_REASON", "another").env("UO2CB_FENCE_OTHER", "1");
    });
    daemon.wait_until_ready();
    daemon
}

impl Daemon {
    fn result_file(&self) -> PathBuf {
        self.env.path("result")
    }

    /// The daemon must have been started with [`PANIC_ON_SIGTERM`].
    #[track_caller]
    fn trigger_fence(&mut self) {
        kill(self.pid(), libc::SIGTERM);
        self.assert_self_fenced("a panic");
    }

    #[track_caller]
    fn fence_program_output(&self) -> FenceProgramOutput {
        until("the program has run", || self.result_file().exists());
        FenceProgramOutput::parse(&self.env.read("result"))
    }
}

#[needs(Fuse)]
#[test]
fn fence_program_receives_the_node_and_the_reason() {
    let mut daemon = start_with_fence_program("--heartbeat-mode user --panic-at main", "");
    daemon.env.create_cluster();
    fs::write(daemon.env.at("cluster/c/fence_method"), "panic\n").unwrap();

    daemon.trigger_fence();

    let recorded = daemon.fence_program_output();
    assert_eq!(recorded.cluster, "c", "UO2CB_FENCE_CLUSTER");
    assert_eq!(recorded.method, "panic", "UO2CB_FENCE_METHOD");
    assert_eq!(recorded.node, "n1", "UO2CB_FENCE_NODE");
    assert_eq!(recorded.node_num, "1", "UO2CB_FENCE_NODE_NUM");
    let why = recorded.reason;
    assert!(why.starts_with("internal error: thread main panicked: on purpose, at "), "{why}");
    assert_contains_all(&daemon.log(), &[&why]);

    // The program must inherit no descriptor from the daemon. It has only its standard streams, its own
    // script and the directory that `ls` reads.
    let descriptors = recorded.descriptors;
    assert!(descriptors.len() <= 6, "too many descriptors: {descriptors:?}");
    assert!(descriptors.iter().all(|number| *number < 12), "an inherited descriptor: {descriptors:?}");
}

#[needs(Fuse)]
#[test]
fn write_timeout_runs_the_fence_program_and_is_reported_later() {
    let mut daemon = start_with_fence_program("--disk-fault eio=write@9..", "");
    let env = &daemon.env;
    env.ok("format disk");
    fs::create_dir(env.at("cluster/c")).unwrap();
    fs::write(env.at("cluster/c/heartbeat/dead_threshold"), "3").unwrap();
    configfs_setup::node(&env.at("cluster/c/node/n0"), 0, "127.0.0.1", reserve(), true).unwrap();
    let mut watch = env.subscribe("watch --json");

    env.ok("region start R disk");
    assert_eq!(daemon.wait_for_exit().code(), Some(uo2cb::SELF_FENCE_STATUS));

    assert_eq!(watch.wait_for_exit(), Some(1));
    let lines = watch.messages();
    let [.., note, last] = &lines[..] else { panic!("{lines:?}") };
    assert!(note.note.as_ref().is_some_and(|note| note.about == "fence"), "{lines:?}");
    let why = "the node was fenced: heartbeat write timeout on region R ";
    assert!(last.ended.as_ref().is_some_and(|ended| ended.starts_with(why)), "{lines:?}");

    let reason = daemon.fence_program_output().reason;
    assert!(reason.starts_with("heartbeat write timeout on region R ("), "{reason}");
    assert_contains_all(&reason, &[" milliseconds"]);

    assert_status_reports_the_fence(&daemon);
}

/// `uo2cb status` must report the fence in two situations: in its error message while no daemon runs on the
/// mount point, and in its normal output after a new daemon has started there.
fn assert_status_reports_the_fence(daemon: &Daemon) {
    let env = &daemon.env;
    fs::create_dir(env.path("other")).unwrap();
    for (dir, args, is_reported) in [
        (".", "status --mount config", true),
        ("config", "status", true),
        (".", "status --mount other", false),
        ("other", "status", true),
        (".", "status", true),
        (".", "status --mount nowhere", false),
    ] {
        let stderr = stderr_of(env.command(args).current_dir(env.path(dir)));
        assert_eq!(stderr.contains("was fenced at"), is_reported, "{args} in {dir}: {stderr}");
    }

    for _ in 0..2 {
        env.ok("mount config");
        let fence = env.status().last_fence.unwrap();
        assert_eq!(fence.pid, u64::from(daemon.child.id()));
        assert!(daemon.stderr().contains(&fence.why), "{fence:?}");
        assert_contains_all(&env.ok("status"), &[&format!("pid {}: {}\n", fence.pid, fence.why)]);
        env.ok("umount config");
    }

    env.ok("mount other");
    assert_eq!(env.status().last_fence, None);
    env.ok("umount other");
}

#[needs(Fuse)]
#[test]
fn errors_mention_a_fence_until_the_node_is_started_again() {
    let env = TestEnv::mountable();
    // A bare `status` also describes the stale mounts of other tests.
    let own_fence = format!("{} was fenced at", env.mount.display());
    let mentions_fence = |args| stderr_of(&mut env.command(args)).contains(&own_fence);

    env.ok("format disk");

    // The second fence overwrites the record of the first.
    for _ in 0..2 {
        env.ok("mount config --panic-at fuse");
        fs::create_dir(env.at("cluster/c")).unwrap_err();
        until("the tree is unmounted", || !env.has_mounts());
        until("status mentions the fence", || mentions_fence("status"));

        let cluster = format!("--nodes n1=127.0.0.1:{} --local n1 --region R=disk", reserve());
        env.expect_error(&format!("mount config --fast-clock --disk-fault eio {cluster}"), 1, "region R");
        assert!(mentions_fence("status --mount config"), "a failed start has hidden the fence");

        env.ok("mount config");
        env.ok("umount config");
        assert!(!mentions_fence("status"));
        assert!(!mentions_fence("status --mount config"));
    }
}

#[needs(Fuse)]
#[test]
fn a_fence_record_is_the_same_json_after_a_restart() {
    let env = TestEnv::mountable();
    env.ok("mount config --panic-at fuse");
    fs::create_dir(env.at("cluster/c")).unwrap_err();
    until("the tree is unmounted", || !env.has_mounts());

    let mut files = fs::read_dir(env.run_dir()).unwrap().map(|entry| entry.unwrap().path());
    let path = files.find(|path| path.extension() == Some("fence".as_ref())).unwrap();
    let record = || serde_json::from_slice::<serde_json::Value>(&fs::read(&path).unwrap()).ok();
    until("the fence is recorded", || record().is_some());
    let mut expected = record().unwrap();
    assert_eq!(expected["restarted"], false);

    env.ok("mount config");
    env.ok("umount config");

    expected["restarted"] = true.into();
    assert_eq!(record(), Some(expected));
}

#[needs(Fuse)]
#[test]
fn errors_mention_an_old_fence_only_for_its_mount_point() {
    let env = TestEnv::mounted("");
    let mut files = fs::read_dir(env.run_dir()).unwrap().map(|entry| entry.unwrap().path());
    let path = files.find(|path| path.extension() == Some("fence".as_ref())).unwrap();
    env.ok("umount config");

    let place = fs::canonicalize(env.path("config")).unwrap();
    let time = "2020-01-02T03:04:05.000Z";
    let mut record =
        serde_json::json!({"place": place, "time": time, "pid": 7, "why": "W", "restarted": false});
    fs::write(&path, record.to_string()).unwrap();

    env.fails("status --mount config", 1, "was fenced at 2020-01-02T03:04:05.000Z: W");
    let error = stderr_of(&mut env.command("status"));
    assert!(!error.contains(&format!("was fenced at {time}")), "{error}");

    // Release 0.9.0 marks a restart with a space at the end of the line.
    record.as_object_mut().unwrap().remove("restarted");
    let now = uo2cb::protocol::utc(std::time::UNIX_EPOCH.elapsed().unwrap());
    for (time, marker, is_mentioned) in
        [(time, "", true), (&now, "", true), (time, " ", false), (&now, " ", false)]
    {
        record["time"] = time.into();
        fs::write(&path, format!("{record}{marker}\nof a longer record \n")).unwrap();

        let error = stderr_of(&mut env.command("status --mount config"));
        assert_eq!(error.contains("was fenced"), is_mentioned, "{error}");
    }
}

#[needs(Fuse)]
#[test]
fn daemon_does_not_wait_for_the_fence_program() {
    let script = "echo $$ >pid.new; mv pid.new pid; exec sleep 1000";
    let mut daemon = start_with_fence_program(PANIC_ON_SIGTERM, script);
    daemon.trigger_fence();
    until("the fence program runs", || daemon.env.path("pid").exists());
    // The program outlives the daemon, in a session of its own.
    let program = daemon.env.read("pid").trim().parse().unwrap();
    assert_eq!(processes::session(program), Some(program));
    kill(program, libc::SIGKILL);
}

/// Takes a write lease on a file. A process that opens or executes the file then blocks, as on a hung disk,
/// until the lease is released or the kernel breaks it after 45 s.
fn lease(path: &Path) -> File {
    Need::Leases.require();
    const F_SETSIG: libc::c_int = 10;
    // Open the file read-only, because execve(2) fails with `ETXTBSY` while a file is open for writing.
    let file = File::open(path).unwrap();
    // By default, the kernel announces a lease break with SIGIO, which would kill this process. Switch to
    // SIGURG, which is ignored.
    // SAFETY: these fcntl(2) commands take no pointers.
    let leased = unsafe {
        libc::fcntl(file.as_raw_fd(), F_SETSIG, libc::SIGURG) == 0
            && libc::fcntl(file.as_raw_fd(), libc::F_SETLEASE, libc::F_WRLCK) == 0
    };
    assert!(leased);
    file
}

#[needs(Fuse, Leases)]
#[test]
fn hung_fence_program_blocks_nothing_and_inherits_no_descriptors() {
    let mut daemon = start_with_fence_program(PANIC_ON_SIGTERM, "");
    let program = daemon.env.path("fenced");
    let leased = lease(&program);
    let own = daemon.pid();
    // Matches the forked child that is about to execute the fence program.
    let is_child = |pid: &i32| *pid != own && processes::cmdline(*pid).contains(program.to_str().unwrap());

    daemon.trigger_fence();
    // The forked child inherits the daemon's FUSE descriptors and sockets. It must close them, or they would
    // stay open after the daemon has exited.
    until("the child has closed the daemon's descriptors", || {
        let open =
            processes::all().find(is_child).and_then(|pid| fs::read_dir(format!("/proc/{pid}/fd")).ok());
        let open = open.into_iter().flatten().flatten();
        let mut open: Vec<_> = open.map(|entry| entry.file_name().into_string().unwrap()).collect();
        open.sort();
        open == ["0", "1", "2", "3"]
    });
    assert!(!daemon.result_file().exists());
    assert_contains_all(&daemon.log(), &["the fence program has not started in time"]);

    drop(leased);
    daemon.fence_program_output();
}

#[needs(Fuse)]
#[test]
fn fence_runs_the_program_that_was_opened_at_startup() {
    for removed in [false, true] {
        let mut daemon = start_with_fence_program(PANIC_ON_SIGTERM, "");
        let program = daemon.env.path("fenced");
        if removed {
            fs::remove_file(&program).unwrap();
        } else {
            let replacement = program.with_extension("new");
            write_fence_program(&replacement, &daemon.env.path("wrong"), "");
            fs::rename(replacement, &program).unwrap();
        }

        daemon.trigger_fence();

        // No cluster is configured, so the variables that describe it are empty.
        let recorded = daemon.fence_program_output();
        assert_eq!(recorded.cluster, "", "UO2CB_FENCE_CLUSTER");
        assert_eq!(recorded.method, "reset", "UO2CB_FENCE_METHOD");
        assert_eq!(recorded.node, "", "UO2CB_FENCE_NODE");
        assert_eq!(recorded.node_num, "", "UO2CB_FENCE_NODE_NUM");
        assert!(!daemon.env.path("wrong").exists());
    }
}

#[needs(Fuse)]
#[test]
fn a_fence_script_runs_under_its_path_unless_it_was_replaced() {
    const SHELL: &str = "#!/bin/sh\necho \"$0\" >part; mv part result\n";
    const PERL: &str =
        "#!/usr/bin/env perl\nopen F, '>part'; print F $0; close F; rename 'part', 'result';\n";

    for (script, program, change) in [
        (SHELL, "fenced", None),
        (SHELL, "link", None),
        (PERL, "fenced", None),
        (PERL, "fenced", Some("rm fenced")),
        (PERL, "fenced", Some("mv other fenced")),
        (SHELL, "link", Some("rm link; ln -s other link")),
    ] {
        let env = TestEnv::mountable();
        create_executable::script(&env.path("fenced"), script);
        create_executable::script(&env.path("other"), "#!/bin/sh\necho other >result\n");
        std::os::unix::fs::symlink("fenced", env.path("link")).unwrap();
        let mut expected = fs::canonicalize(env.dir.path()).unwrap().join(program);
        let mut daemon = Daemon::spawn(env, &format!("--fence exec ./{program} {PANIC_ON_SIGTERM}"), |_| {});
        daemon.wait_until_ready();
        if let Some(change) = change {
            ok(&mut daemon.env.shell(change));
            expected = "/dev/fd/3".into();
        }

        daemon.trigger_fence();

        until("the program has run", || daemon.result_file().exists());
        assert_eq!(Path::new(daemon.env.read("result").trim_end()), expected, "{script}");
    }
}

/// The daemon waits a moment for its fence script. A command in that script must not find a running node.
#[needs(Fuse, PidfdGetfd)]
#[test]
fn a_fenced_daemon_refuses_clients_before_it_exits() {
    Need::PidfdGetfd.require();
    let mut daemon = start_with_fence_program(PANIC_ON_SIGTERM, "exec sleep 5");
    let socket = daemon.env.socket().unwrap();
    // This copy keeps the socket open, as the daemon does until it exits.
    let pidfd = pidfd_open(Pid::from_raw(daemon.pid()).unwrap(), PidfdFlags::empty()).unwrap();
    let copies: Vec<_> = (3..100).flat_map(|fd| pidfd_getfd(&pidfd, fd, PidfdGetfdFlags::empty())).collect();
    let listeners: Vec<_> = copies.into_iter().filter(|fd| socket_acceptconn(fd) == Ok(true)).collect();
    assert!(!listeners.is_empty());

    daemon.trigger_fence();

    assert_eq!(UnixStream::connect(socket).unwrap_err().kind(), ErrorKind::ConnectionRefused);
}

#[needs(Fuse)]
#[test]
fn clean_stop_and_sigkill_do_not_run_the_fence_program() {
    for signal in [libc::SIGTERM, libc::SIGKILL] {
        let mut daemon = start_with_fence_program("", "");
        kill(daemon.pid(), signal);
        let status = daemon.wait_for_exit();
        assert_eq!(status.success(), signal == libc::SIGTERM, "{status}");
        daemon.env.run("umount config");
        assert!(!daemon.result_file().exists());
        assert!(!daemon.result_file().with_extension("part").exists());
    }
}

#[needs(Fuse)]
#[test]
fn unusable_fence_actions_are_rejected_at_startup() {
    let env = TestEnv::mountable();
    for (name, content, mode) in [
        ("plain", "#!/bin/sh\n", 0o644),
        ("text", "echo no interpreter\n", 0o755),
        ("empty", "", 0o755),
        ("lost", "#!/no/such/interpreter -x\n", 0o755),
    ] {
        env.write(name, content);
        fs::set_permissions(env.path(name), Permissions::from_mode(mode)).unwrap();
    }

    let unknown = "not an ELF executable or a script that starts with #!";
    for (action, what, why) in [
        ("exec", "./missing", "No such file or directory"),
        ("exec", "missing-in-path", "not found in PATH"),
        ("exec", "./plain", "Permission denied"),
        ("exec", "./config", "not a regular file"),
        ("exec", "/dev/null", "not a regular file"),
        ("exec", "./text", unknown),
        ("exec", "./empty", unknown),
        ("exec", "./lost", "bad interpreter /no/such/interpreter: No such file or directory"),
        ("watchdog", "/dev/null", "not a watchdog device"),
        ("watchdog", "config", "not a watchdog device"),
        ("watchdog", "/dev/watchdog4711", "No such file or directory"),
    ] {
        let why =
            if action == "exec" { format!("cannot run the fence program: {why}") } else { why.to_owned() };
        for foreground in ["", "--foreground"] {
            let args = format!("mount config --fence {action} {what} {foreground}");
            env.fails(&args, 1, &format!("{what}: {why}"));
            assert!(!mountpoint::ours(&env.mount));
        }
    }

    for action in ["restart", "exec=", "watchdog=", "machine=1"] {
        env.expect_error(&format!("mount config --fence {action}"), 2, "--fence");
    }
}

/// This must never run as root, because it could reboot the host that runs the tests.
#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn fence_machine_requires_root() {
    let env = TestEnv::for_nobody();
    let why = "uo2cb: --fence reboot requires root because it reboots the host\n";
    env.fails("mount config --fence reboot", 2, why);
    assert!(!mountpoint::ours(&env.mount));
}
