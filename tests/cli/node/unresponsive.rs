//! Commands must not block forever on unresponsive nodes, full sockets or failing helper programs.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, socket_with};
use serde_json::json;
use uo2cb::{Error, Node};
use uo2cb_control::Client;
use uo2cb_test_support::{create_executable, poll};

use crate::common::random_kill::{MARKER_VAR, MarkedProcesses};
use crate::common::{
    TestEnv, assert_contains_all, fails, kill, kill_and_wait, send_request, text, until, wait_for_exit,
};

/// Runs a command that must give up while its node stays unresponsive.
fn gives_up(env: &TestEnv, args: &str, with: &str) {
    let seconds = poll::TIMEOUT.as_secs();
    fails(&mut env.shell(&format!("exec timeout {seconds} \"$0\" {args}")), 1, with);
}

#[needs(Fuse)]
#[test]
fn stopped_node_times_out_and_does_not_delay_other_nodes() {
    let env = TestEnv::mountable();
    let stopped = env.mount_at(["a", "b", "c"]);
    env.ok("mount config");

    // Start a shell inside one of the trees before its node is stopped.
    let mut shell = env.shell("cd a && echo && read line && exec \"$0\" status");
    let mut inside =
        shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    inside.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    for pid in &stopped {
        kill(*pid, libc::SIGSTOP);
    }

    // Querying a healthy node must be faster than the timeout for a stopped one. One fast attempt suffices,
    // as the host may be busy.
    until("a healthy node responds quickly", || {
        let start = Instant::now();
        assert!(env.pid_at("config") > 0);
        start.elapsed() < Duration::from_secs(4)
    });

    let message = format!("(pid {}) did not respond", stopped[0]);
    let hint = format!("kill -CONT {}", stopped[0]);
    // Each command waits for some seconds, so they run in parallel.
    thread::scope(|scope| {
        for args in ["status --mount a", "umount a", "watch --mount a/cluster"] {
            for part in [&message, &hint] {
                let env = &env;
                scope.spawn(move || gives_up(env, args, part));
            }
        }
        scope.spawn(|| env.fails("mount a", 1, &format!("already mounted there (pid {})", stopped[0])));
        inside.stdin.take().unwrap().write_all(b"\n").unwrap();
        let there = inside.wait_with_output().unwrap();
        assert!(text(&there.stderr).contains(&message), "{}", text(&there.stderr));
    });

    // `umount --all` stops every responsive node and names each of the others.
    let all = text(&env.run("umount --all").stderr);
    assert!(stopped.iter().all(|pid| all.contains(&format!("(pid {pid}) did not respond"))), "{all}");
    assert_eq!(env.mounts().len(), 3);

    for pid in &stopped {
        kill(*pid, libc::SIGCONT);
    }
    env.ok("umount a b c");
}

#[needs(Fuse)]
#[test]
fn hung_node_with_a_full_backlog_is_still_found() {
    let env = TestEnv::mountable();
    let stopped = env.mount();
    kill(stopped, libc::SIGSTOP);

    let socket = env.socket().unwrap();
    let limit = Duration::from_millis(100);
    // A closed connection still occupies its slot in the backlog.
    let full = || {
        let client =
            socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None).unwrap();
        set_socket_timeout(&client, Timeout::Send, Some(limit)).unwrap();
        rustix::net::connect(&client, &SocketAddrUnix::new(&socket).unwrap()).is_err()
    };
    until("the socket is full", || (0..1000).any(|_| full()));

    let message = format!("(pid {stopped}) did not respond");
    // Each command waits for some seconds, so they run in parallel.
    thread::scope(|scope| {
        for args in ["status", "umount config", "hold R"] {
            let env = &env;
            let message = &message;
            scope.spawn(move || gives_up(env, args, message));
        }
        scope.spawn(|| assert_contains_all(&text(&env.run("umount --all").stderr), &[&message]));
        let metrics = env.run("metrics");
        assert!(text(&metrics.stderr).contains(&message), "{}", text(&metrics.stderr));
        assert!(text(&metrics.stdout).ends_with("\nuo2cb_up 0\n"), "{}", text(&metrics.stdout));
    });

    kill(stopped, libc::SIGCONT);
    env.ok("umount config");
}

fn count_threads(pid: u32, name: &str) -> usize {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads
        .filter(|thread| fs::read_to_string(thread.path().join("comm")).is_ok_and(|comm| comm.trim() == name))
        .count()
}

#[needs(Fuse)]
#[test]
fn unresponsive_mounts_are_probed_in_parallel() {
    let env = TestEnv::mountable();
    let stopped = env.mount_at(["a", "b", "c", "d", "e"]);
    for pid in &stopped {
        kill(*pid, libc::SIGSTOP);
        fs::remove_file(env.run_dir().join(format!("{pid}.sock"))).unwrap();
    }

    // A probe lasts only 3 s, so this thread may miss the probes of one command.
    let deadline = Instant::now() + poll::TIMEOUT;
    let mut most_probes = 0;
    let status = loop {
        let mut status = env.command("status").stderr(Stdio::piped()).spawn().unwrap();
        until("status has given up", || {
            most_probes = most_probes.max(count_threads(status.id(), "parallel-map"));
            status.try_wait().unwrap().is_some()
        });
        let output = status.wait_with_output().unwrap();
        if most_probes >= stopped.len() || Instant::now() > deadline {
            break output;
        }
    };

    // Terminate the daemons before an assertion can fail. The test's cleanup cannot find them without their
    // sockets.
    for pid in &stopped {
        kill(*pid, libc::SIGCONT);
        kill_and_wait(*pid, libc::SIGTERM);
    }
    assert!(text(&status.stderr).contains("no uo2cb node is running"), "{}", text(&status.stderr));
    assert!(most_probes >= stopped.len(), "only {most_probes} probes ran at the same time");
    assert!(env.mounts().is_empty(), "still mounted: {:?}", env.mounts());
}

#[test]
#[ignore = "host tier: keeps all CPUs busy"]
fn hung_directory_times_out_on_a_busy_host() {
    let env = TestEnv::mountable();
    let hung = TestEnv::new();
    hung.ok("mount config");
    let stopped = hung.pid();
    kill(stopped, libc::SIGSTOP);

    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().unwrap().get() {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }

        let begin = Instant::now();
        let output = env.run(&format!("mount {}/cluster/c", hung.mount.display()));
        let took = begin.elapsed();
        stop.store(true, Ordering::Relaxed);

        let stderr = text(&output.stderr);
        assert!(stderr.contains("a file system in this path is not responding"), "{took:?}: {stderr}");
        // The load must not earn the hung lookup the extension for a starved thread, which is up to 60 s.
        assert!(took < Duration::from_secs(30), "{took:?}");
    });

    kill(stopped, libc::SIGCONT);
    hung.ok("umount config");
}

/// Simulates a daemon that hangs after it has acknowledged a stop request.
#[test]
fn stop_times_out_if_the_daemon_never_exits() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("socket");
    let listener = UnixListener::bind(&path).unwrap();
    thread::scope(|scope| {
        let silent = scope.spawn(|| {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(b"{\"stopping\":true}\n").unwrap();
            // Keep writing until the client gives up. A trickle of bytes must not extend its timeout.
            poll::until_every(Duration::from_millis(200), "the client has given up", || {
                stream.write_all(b" ").is_err()
            });
        });

        let error = Client::connect(&path).unwrap().stop().unwrap_err();
        assert!(error.to_string().contains("did not respond"), "{error}");
        silent.join().unwrap();
    });
}

fn proc_value(pid: i32, file: &str, key: &str) -> u64 {
    let text = fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(key)).unwrap();
    line.trim_start_matches(':').split_whitespace().next().unwrap().parse().unwrap()
}

/// Also checks that an idle client costs no thread and almost no memory.
#[needs(Fuse)]
#[test]
fn a_full_socket_still_answers_status_and_stop() {
    let env = TestEnv::mountable();
    let pid = env.mount();
    env.status();
    let threads = proc_value(pid, "status", "Threads");
    let memory = proc_value(pid, "status", "VmData");

    // A `Client` has two file descriptors, and all tests share the limit of this process.
    let socket = env.socket().unwrap();
    let connect = |_| UnixStream::connect(&socket).unwrap();
    let idle: Vec<_> = (0..63).map(connect).collect();
    env.status();
    // The count may have decreased, because a startup thread may have exited in the meantime.
    assert!(proc_value(pid, "status", "Threads") <= threads);
    let grown = proc_value(pid, "status", "VmData").saturating_sub(memory);
    assert!(grown < 2048, "{grown} KiB for 63 clients");

    let watch = json!({"request": "watch"});
    let full = "too many clients";
    let mut watchers: Vec<_> = (0..64).map(|_| env.client()).collect();
    for watcher in &mut watchers {
        assert!(send_request(watcher, watch.clone())["watching"].is_object());
    }
    let mut one_more = env.client();
    assert!(send_request(&mut one_more, watch)["error"].as_str().unwrap().contains(full));
    assert!(one_more.status().unwrap().is_object());
    env.fails("watch", 1, "too many clients");

    // Idle clients are evicted, and receive an error that explains why.
    let mut oldest = env.client();
    let _others: Vec<_> = (1..200).map(connect).collect();
    assert_eq!(env.status().consumers, 64);
    let error = oldest.receive().unwrap_err().to_string();
    assert!(error.contains(full), "{error}");
    assert!(env.client().status().unwrap().is_object());
    assert_eq!(send_request(&mut watchers[0], json!({"request": "release"}))["released"], true);

    env.ok("umount config");
    drop(idle);
}

#[test]
fn pipelined_requests_are_all_answered() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("socket");
    let node = Node::builder().user_heartbeat().control(&socket).start().unwrap();
    let stream = UnixStream::connect(&socket).unwrap();
    let mut writer = stream.try_clone().unwrap();

    let requests = thread::spawn(move || {
        for _ in 0..3000 {
            writer.write_all(b"{\"request\":\"status\"}\n").unwrap();
        }
        writer
            .write_all(b"{\"request\":\"watch\"}\n{\"request\":\"release\"}\n{\"request\":\"node\"}")
            .unwrap();
        // The last request has no newline, and must still be answered.
        writer.shutdown(std::net::Shutdown::Write).unwrap();
    });
    let lines: Vec<String> = BufReader::new(stream).lines().map(Result::unwrap).collect();
    requests.join().unwrap();

    assert_eq!(lines.len(), 3003);
    let [statuses @ .., watch, release, identity] = &lines[..] else { unreachable!() };
    for status in statuses {
        assert!(status.starts_with("{\"status\":"), "{status}");
    }
    assert!(watch.starts_with("{\"watching\":"), "{watch}");
    assert_contains_all(release, &["released"]);
    assert_contains_all(identity, &[&format!("\"pid\":{}", std::process::id())]);
    assert_eq!(node.state().consumers, 0);
}

#[test]
fn other_files_are_not_removed_as_stale_sockets() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    fs::write(at("precious.txt"), "precious").unwrap();
    fs::create_dir(at("dir")).unwrap();
    symlink("precious.txt", at("link")).unwrap();
    // Create the stale socket with mknod(2). Binding and closing a listener is unreliable, because a child
    // process that another test forks at that moment would keep the listener open.
    mknodat(CWD, at("left"), FileType::Socket, Mode::RWXU, 0).unwrap();
    symlink("left", at("to-left")).unwrap();

    for name in ["precious.txt", "dir", "link", "to-left", "left"] {
        assert!(Client::connect(&at(name)).is_err(), "{name}");
        assert!(fs::symlink_metadata(at(name)).is_ok(), "{name} was removed");
    }

    for name in ["precious.txt", "dir", "link", "to-left"] {
        let error = Node::builder().control(at(name)).start().unwrap_err();
        assert!(matches!(&error, Error::Control(_)), "{error}");
        assert!(error.to_string().contains(name), "{error}");
        assert!(fs::symlink_metadata(at(name)).is_ok(), "{name} was removed");
    }

    // The socket of a killed node is replaced.
    drop(Node::builder().control(at("left")).start().unwrap());
    assert_eq!(fs::read_to_string(at("precious.txt")).unwrap(), "precious");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 4);
}

/// The runtime directory may also contain the user's own files.
#[needs(Fuse)]
#[test]
fn foreign_files_in_the_runtime_directory_are_kept() {
    let env = TestEnv::mountable();
    fs::create_dir(env.run_dir()).unwrap();
    fs::set_permissions(env.run_dir(), Permissions::from_mode(0o700)).unwrap();
    let at = |name: String| env.run_dir().join(name);
    for number in 0..12 {
        fs::write(at(format!("notes{number}.log")), "precious").unwrap();
    }
    fs::write(at("precious.sock".into()), "precious").unwrap();
    drop(UnixListener::bind(at("agent.sock".into())).unwrap());

    env.mount();
    env.ok("umount config");
    env.fails("status", 1, "no uo2cb node is running");
    assert_eq!(fs::read_dir(env.run_dir()).unwrap().count(), 12 + 2 + 1, "foreign files and the log");
}

#[needs(Fuse)]
#[test]
fn mount_does_not_wait_for_a_log_without_a_reader() {
    let env = TestEnv::mountable();
    let pipe = env.path("pipe");
    rustix::fs::mkfifoat(CWD, &pipe, Mode::RWXU).unwrap();
    let mut child = env.command("mount config --log pipe").stderr(Stdio::null()).spawn().unwrap();
    assert_eq!(wait_for_exit(&mut child).code(), Some(1));
    assert!(env.mounts().is_empty(), "still mounted: {:?}", env.mounts());
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn mount_does_not_wait_for_a_fusermount_that_dies_or_hangs() {
    let env = TestEnv::for_nobody();
    // This mock fusermount3 starts another daemon of the same user and sends it SIGSTOP, so that the other
    // daemon's mounts hang.
    let stopped = "cd ${0%/*}; mkdir other other.sys other.debug; unset FUSERMOUNT_PATH _FUSE_COMMFD
        ./uo2cb mount other --sysfs other.sys --debugfs other.debug | sed -n '1s/.*pid //p' > left
        kill -STOP $(cat left); echo no such luck >&2; exit 1";

    for (what, script, expected) in [
        ("killed", "kill -9 $$", "signal: 9"),
        ("hangs", "exec sleep 1000", "did not exit within"),
        ("fails", "echo no such luck >&2; exit 1", "no such luck"),
        ("does nothing", "exit 0", "did not return a FUSE file descriptor"),
        (
            "leaves a process",
            "sleep 1000 & echo $! > ${0%/*}/left; echo no such luck >&2; exit 1",
            "no such luck",
        ),
        ("leaves a hung daemon", stopped, "no such luck"),
    ] {
        let helper = env.path("helper");
        create_executable::script(&helper, &format!("#!/bin/sh\n[ \"$1\" != -u ] || exit 1\n{script}\n"));

        let start = Instant::now();
        let mut command = env.command("mount config");
        command.env("FUSERMOUNT_PATH", &helper).stderr(fs::File::create(env.path("told")).unwrap());
        let mut child = command.spawn().unwrap();
        until(what, || child.try_wait().unwrap().is_some() || start.elapsed() > poll::TIMEOUT / 2);
        let code = child.try_wait().unwrap().and_then(|status| status.code());
        let stderr = env.read("told");

        let leftover = fs::read_to_string(env.path("left"));
        if let Some(leftover) = leftover.ok().and_then(|pid| pid.trim().parse().ok()) {
            kill(leftover, libc::SIGKILL);
            fs::remove_file(env.path("left")).unwrap();
        }
        assert_eq!(code, Some(1), "{what}: {stderr}");
        assert!(stderr.contains(expected), "{what}: {stderr}");
    }
    env.ok("umount other other.sys other.debug");

    // Kill the daemon while `mount` is waiting for its readiness report.
    create_executable::script(&env.path("helper"), "#!/bin/sh\nexec sleep 5\n");
    let started = MarkedProcesses::new(&env);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut command = env.command("mount config");
            command.env("FUSERMOUNT_PATH", env.path("helper"));
            fails(command.env(MARKER_VAR, env.dir.path()), 1, "exited before it was ready");
        });
        until("the daemon runs", || started.all().len() > 1);
        kill(started.all()[1], libc::SIGKILL);
    });
}

/// An attribute of a stopped node serves as an image on a hung FUSE file system.
#[needs(Fuse)]
#[test]
fn a_hung_image_on_fuse_delays_no_other_disk() {
    use uo2cb_blockio::{BufferSizes, DirectFile, select_queue};

    let env = TestEnv::mountable();
    let server = env.mount();
    env.write("healthy", [1; 4096]);
    let paths = [env.at("cluster/heartbeat_mode"), env.path("healthy")];
    let devices = paths.map(|path| std::sync::Arc::new(DirectFile::open_to_read(&path).unwrap()));

    kill(server, libc::SIGSTOP);
    let (send, completions) = crossbeam_channel::unbounded();
    let reader = thread::spawn(move || {
        let mut queue = select_queue().unwrap().queue;
        for (tag, device) in (0..).zip(devices) {
            let disk = queue.add(device, BufferSizes { read: 4096, write: 4096 }).unwrap();
            queue.read(disk, tag, 0, 4096).unwrap();
        }

        let mut pending = 2;
        while pending > 0 {
            pending -= queue.complete(None, &mut |done| send.send((done.tag, done.result)).unwrap()).unwrap();
        }
    });
    let first = completions.recv_timeout(poll::TIMEOUT);

    kill(server, libc::SIGCONT);
    reader.join().unwrap();
    assert_eq!(first, Ok((1, Ok(4096))));
}
