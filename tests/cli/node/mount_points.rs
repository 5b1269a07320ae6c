//! Tests that a mount is identified by its FUSE connection and not by its path. The cases are swapped
//! directories, covered mounts and several nodes on one path. Also tests which directories are valid mount
//! points.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_remount, unmount};
use uo2cb::protocol::{Status, View};
use uo2cb_test_support::create_executable;
use uo2cb_test_support::poll::until;
use uo2cb_test_support::restriction::Restriction;

use crate::common::processes::KillOnDrop;
use crate::common::{
    AS_NOBODY, TestEnv, assert_contains_all, fails, has_terminated, kill, kill_and_wait, ok, text,
    wait_for_termination,
};

const ATTEMPTS: usize = 150;

/// Repeatedly exchanges the directory `dir` and the symlink `link`. Stops when `stop` is set or the directory
/// becomes a mount point.
///
/// Returns the longest period during which the path `dir` was the symlink. If `dir` ends up as the symlink,
/// the second value is the time of the last exchange.
fn swap_repeatedly(dir: &Path, link: &Path, stop: &AtomicBool) -> (Duration, Option<Instant>) {
    let mut longest = Duration::ZERO;
    let mut linked: Option<Instant> = None;
    while !stop.load(Ordering::Relaxed) {
        // The exchange happens at an unknown point within the call. Take the time before the call, so that
        // the measured duration is an upper bound.
        let begin = Instant::now();
        if renameat_with(CWD, dir, CWD, link, RenameFlags::EXCHANGE).is_err() {
            break;
        }
        match linked.take() {
            Some(since) => longest = longest.max(since.elapsed()),
            None => linked = Some(begin),
        }
    }
    (longest, linked)
}

/// The mount must never land on the symlink's target, and a rejected mount must leave nothing behind.
///
/// If this process is starved of CPU, the symlink may stay in place for [`uo2cb_control::path_handle::SETTLED`]. `mount` is
/// then allowed to follow the symlink, so the attempt is inconclusive and is repeated.
fn race_mount_against_swaps(env: &TestEnv) {
    let dir = &env.mount;
    let link = env.path("link");
    let elsewhere = env.path("elsewhere");
    fs::create_dir(&elsewhere).unwrap();
    let owner = fs::metadata(dir).unwrap().uid();
    let inode = fs::metadata(dir).unwrap().ino();
    lchown(&elsewhere, Some(owner), None).unwrap();

    let mut attempts = 0;
    let mut inconclusive = 0;
    while attempts < ATTEMPTS + inconclusive {
        attempts += 1;
        assert!(inconclusive < ATTEMPTS, "the threads of this test are starved of CPU");
        symlink(&elsewhere, &link).unwrap();
        lchown(&link, Some(owner), None).unwrap();

        let stop = AtomicBool::new(false);
        let (output, (longest, linked)) = thread::scope(|scope| {
            let swaps = scope.spawn(|| swap_repeatedly(dir, &link, &stop));
            let output = env.run("mount config");
            stop.store(true, Ordering::Relaxed);
            (output, swaps.join().unwrap())
        });

        let found = env.mounts();
        assert!(output.status.success() || found.is_empty(), "{found:?} is left behind: {output:?}");
        assert!(!text(&output.stderr).contains("panicked"), "{output:?}");
        if found.iter().any(|point| point.ends_with("elsewhere")) {
            let longest = longest.max(linked.map_or(Duration::ZERO, |since| since.elapsed()));
            assert!(
                longest >= uo2cb_control::path_handle::SETTLED,
                "followed a symlink that lasted only {longest:?}"
            );
            inconclusive += 1;
        }
        for point in found {
            env.ok(&format!("umount {}", point.display()));
        }

        // Restore the original names.
        if fs::symlink_metadata(dir).unwrap().is_symlink() {
            renameat_with(CWD, dir, CWD, &link, RenameFlags::EXCHANGE).unwrap();
        }
        fs::remove_file(&link).unwrap();
        assert_eq!(fs::metadata(dir).unwrap().ino(), inode);
    }
}

#[test]
#[ignore = "host tier: keeps a CPU busy"]
fn symlink_swap_cannot_redirect_a_mount() {
    let env = TestEnv::mountable();
    race_mount_against_swaps(&env);
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn symlink_swap_cannot_redirect_a_mount_through_fusermount() {
    let env = TestEnv::for_nobody();
    race_mount_against_swaps(&env);
}

/// The other user could change the symlink at any time.
#[test]
#[ignore = "host tier: needs root"]
fn a_link_of_another_user_is_not_followed() {
    let env = TestEnv::for_root();
    let link = env.path("link");
    symlink("config", &link).unwrap();
    env.ok("mount link");
    env.ok("umount link");

    lchown(&link, Some(65534), None).unwrap();
    env.fails("mount link", 1, "the symbolic link link belongs to uid 65534");
    env.fails("mount link/.", 1, "the symbolic link link belongs to uid 65534");
    assert!(env.mounts().is_empty(), "still mounted: {:?}", env.mounts());
}

/// mount(2) needs neither read nor write permission on the directory.
#[test]
#[ignore = "host tier: needs root"]
fn mounts_on_a_read_only_file_system() {
    let env = TestEnv::for_root();
    let system = env.path("system");
    fs::create_dir(&system).unwrap();
    mount("none", &system, "tmpfs", MountFlags::empty(), None).unwrap();
    fs::create_dir(system.join("dir")).unwrap();
    mount_remount(&system, MountFlags::RDONLY, "").unwrap();

    let mounted = env.run("mount system/dir");
    let gone = env.run("umount system/dir");
    let _ = unmount(&system, UnmountFlags::DETACH);

    assert!(mounted.status.success(), "{}", text(&mounted.stderr));
    assert!(gone.status.success(), "{}", text(&gone.stderr));
}

/// Once the user's inotify instances are used up, `mount` cannot watch the symlinks in the mount point's
/// path. It then detects a change by comparing the symlinks before and after it resolves the path.
#[needs(Fuse, Namespaces)]
#[test]
fn a_link_is_followed_without_inotify() {
    crate::common::Need::Namespaces.require();
    let env = TestEnv::mountable();
    symlink("config", env.path("link")).unwrap();

    let script = r#"echo 0 >/proc/sys/user/max_inotify_instances && "$0" mount link && "$0" umount link"#;
    let mut command = env.external("unshare");
    command
        .args(["--user", "--map-root-user", "--mount", "sh", "-ec", script])
        .arg(env.program_for_user_namespace());
    let output = command.output().unwrap();

    let stderr = text(&output.stderr);
    assert!(output.status.success(), "{stderr}");
}

/// Three mounts are stacked on one path: a node, a tmpfs and a second node. Commands must tell the nodes
/// apart by their FUSE connections.
#[test]
#[ignore = "host tier: needs root"]
fn two_nodes_at_one_path_are_distinguished() {
    let env = TestEnv::for_root();
    let under = env.mount();

    mount("none", &env.mount, "tmpfs", MountFlags::empty(), None).unwrap();
    env.fails("status --mount config", 1, "no uo2cb node of this user is mounted there");
    let named = format!("the daemon with pid {under} was mounted there, but its mount is now covered");
    for command in ["umount config", "status --mount config"] {
        env.fails(command, 1, "no uo2cb node of this user is mounted there");
        env.fails(command, 1, &named);
    }
    assert_contains_all(&env.ok("status"), &["another mount covers it"]);

    env.ok("mount config");
    let over = env.pid_at("config");
    assert_ne!(over, under);
    env.fails("status", 1, &format!("(pid {under})"));

    env.ok("umount config");
    wait_for_termination(over);
    assert!(!has_terminated(under));

    // The hidden mount cannot be unmounted, and nothing else may be unmounted in its place.
    kill_and_wait(under, libc::SIGTERM);
    assert_contains_all(&env.log(under), &["cannot unmount"]);
    const TMPFS: i64 = 0x0102_1994;
    assert_eq!(rustix::fs::statfs(&env.mount).unwrap().f_type, TMPFS, "the other mount stays");

    unmount(&env.mount, UnmountFlags::DETACH).unwrap();
    assert_contains_all(&env.ok("umount config"), &["removed a stale mount left by a killed daemon"]);
}

/// Starts a process in a private mount namespace. That namespace keeps a copy of the node's mount alive.
fn hold_mount_namespace(env: &TestEnv) -> Child {
    let mut command = env.external("unshare");
    command.args(["--mount", "--propagation", "private", "sh", "-c", "echo; exec sleep 1000"]);
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    std::io::Read::read_exact(&mut child.stdout.take().unwrap(), &mut [0]).unwrap();
    child
}

#[test]
#[ignore = "host tier: needs root"]
fn node_left_in_another_namespace_is_not_confused_with_its_successor() {
    let env = TestEnv::for_root();
    let first = env.mount();
    let mut holder = hold_mount_namespace(&env);

    // Detach lazily, because another test may be inspecting all mounts of the host, which makes them busy.
    unmount(&env.mount, UnmountFlags::DETACH).unwrap();
    env.fails("status --mount config", 1, "no uo2cb node of this user is mounted there");
    env.fails("umount config", 1, &format!("stop it with `kill {first}`"));
    assert_contains_all(&env.ok("status"), &["still in use elsewhere"]);

    env.ok("mount config");
    let second = env.pid_at("config");
    assert_ne!(first, second);

    // Stopping the first node must not unmount the second.
    kill_and_wait(first, libc::SIGTERM);
    assert_eq!(env.pid_at("config"), second);

    env.ok("umount config");
    wait_for_termination(second);
    holder.kill().unwrap();
    holder.wait().unwrap();
}

#[test]
#[ignore = "host tier: needs root"]
fn stopping_node_unmounts_only_its_own_mount() {
    let env = TestEnv::for_root();
    let deep = env.path("deep");
    let renamed = env.path("renamed");
    fs::create_dir_all(deep.join("config")).unwrap();
    env.ok("mount deep/config");
    let pid = env.pid_at("deep/config");

    fs::rename(&deep, &renamed).unwrap();
    fs::create_dir_all(deep.join("config")).unwrap();
    mount("none", deep.join("config"), "tmpfs", MountFlags::empty(), None).unwrap();
    fs::write(deep.join("config/precious"), "").unwrap();
    assert_eq!(env.pid_at("renamed/config/cluster"), pid);

    kill_and_wait(pid, libc::SIGTERM);
    assert!(env.mounts().is_empty(), "still mounted: {:?}", env.mounts());
    assert!(deep.join("config/precious").exists());
    unmount(deep.join("config"), UnmountFlags::DETACH).unwrap();
}

#[needs(Fuse)]
#[test]
fn paths_and_the_current_directory_choose_the_node() {
    let env = TestEnv::mounted("");
    let pid = env.pid();
    let [other] = env.mount_at(["other"]);

    env.fails("status", 1, "select one with --mount DIR or UO2CB_MOUNT");
    env.fails("watch --mount /", 1, "/: no uo2cb node of this user is mounted there");
    for (dir, pid) in [(env.at("cluster/c/heartbeat"), pid), (env.path("other/cluster"), other)] {
        assert_contains_all(&ok(env.command("status").current_dir(dir)), &[&format!("pid {pid},")]);
    }

    for path in ["config", "config/", "config/cluster/c", "config/cluster/c/..", "config/../config/cluster"] {
        assert_eq!(env.pid_at(path), pid, "{path}");
    }
    assert_eq!(env.pid_at("config/../other"), other);
    env.fails("status --mount config/..", 1, "no uo2cb node of this user is mounted there");

    // `--mount` and `UO2CB_MOUNT` take precedence over the current directory.
    let mut option = env.command("status --mount ../other");
    let mut variable = env.command("status");
    variable.env("UO2CB_MOUNT", "../other");
    for command in [&mut option, &mut variable] {
        assert_contains_all(&ok(command.current_dir(&env.mount)), &[&format!("pid {other},")]);
    }

    env.ok("umount other");
    assert_eq!(env.pid(), pid, "the only remaining node is selected");
}

/// A mount on a shell's current directory does not change `.`, which still refers to the directory
/// underneath. Commands must therefore turn `.` into a path and look that path up again.
#[needs(Fuse)]
#[test]
fn mounts_on_the_current_directory() {
    let env = TestEnv::mountable();
    for path in [".", "./", "/proc/self/cwd", "../config/."] {
        // Open the directory before it is covered. The descriptor's link in /proc keeps referring to the
        // covered directory.
        let below = fs::File::open(&env.mount).unwrap();
        let below = format!("/proc/{}/fd/{}", std::process::id(), below.as_raw_fd());
        let from_below = |args: &str| {
            let mut command = env.command(args);
            command.current_dir(&below);
            command
        };

        let stdout = ok(env.command(&format!("mount {path}")).current_dir(&env.mount));
        assert!(stdout.contains("run `cd .` to enter the tree"), "{path}: {stdout}");
        assert!(env.at("cluster").is_dir(), "{path}");
        ok(&mut from_below("status --mount ."));
        fails(&mut from_below("mount ."), 1, "already mounted there");
        ok(&mut from_below("umount ."));
        assert!(!env.at("cluster").exists(), "{path}");
    }

    // Run `mount .` inside the stale mount of a killed daemon. It must ask the user to change directory.
    let pid = env.mount();
    let mut shell = env.shell("read line; \"$0\" mount . 2>&1");
    let mut shell =
        shell.current_dir(&env.mount).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    kill_and_wait(pid, libc::SIGKILL);
    drop(shell.stdin.take());
    let stdout = text(&shell.wait_with_output().unwrap().stdout);
    assert!(stdout.contains("change directory, for example with"), "{stdout}");
}

/// Different names must stay distinct even if their lossy UTF-8 forms are equal.
#[needs(Fuse)]
#[test]
fn mount_points_may_have_any_name() {
    let env = TestEnv::mountable();
    let names: [&[u8]; 10] = [
        b"a\xff",
        b"a\xfe",
        b"a\\xff",
        b"a\xef\xbf\xbd",
        b"a b",
        b"tab\there",
        b"back\\040slash",
        b"new\nline",
        b"not utf-8 \xff",
        b"-",
    ];
    let run = |args: &str, name: &[u8]| ok(env.command(args).arg(OsStr::from_bytes(name)));

    let mounted = names.map(|name| {
        fs::create_dir(env.path(OsStr::from_bytes(name))).unwrap();
        run("mount --", name);
        let again = env.command("mount --").arg(OsStr::from_bytes(name)).output().unwrap();
        assert!(text(&again.stderr).contains("already mounted there"), "{again:?}");
        let mut status = env.command("status --json");
        status.env("UO2CB_MOUNT", OsStr::from_bytes(name));
        let status: Status = serde_json::from_str(&ok(&mut status)).unwrap();
        status
    });

    let path = |status: &Status| status.mounts[&View::Config].clone();
    for (index, one) in mounted.iter().enumerate() {
        for other in &mounted[..index] {
            assert_ne!(other.pid, one.pid);
            assert_ne!(path(other), path(one));
        }
    }
    let [raw_byte, _, backslash, ..] = mounted.each_ref().map(path);
    assert!(raw_byte.ends_with("/a\\xff"), "{raw_byte}");
    assert!(backslash.ends_with("/a\\\\xff"), "{backslash}");

    for name in names {
        run("umount --", name);
    }
    assert!(env.mounts().is_empty(), "still mounted: {:?}", env.mounts());
}

#[needs(Fuse)]
#[test]
fn umount_accepts_several_directories_and_all() {
    let env = TestEnv::mountable();
    let below = || env.mounts().len();
    let [.., killed] = env.mount_at(["a", "b", "c", "d"]);

    env.fails("umount a config b", 1, "config: no uo2cb node of this user is mounted there");
    assert_eq!(below(), 2);

    kill_and_wait(killed, libc::SIGKILL);
    let other_job = TestEnv::new();
    kill_and_wait(other_job.mount(), libc::SIGKILL);

    let (stdout, stderr) = env.expect_exit("umount --all", 0);
    assert_contains_all(&stdout, &["/d: removed a stale mount left by a killed daemon"]);
    assert_eq!(below(), 0);
    assert!(other_job.has_mounts());
    assert_contains_all(
        &stderr,
        &[&format!("{} is a stale mount of another", other_job.mounts()[0].display())],
    );
}

#[needs(Fuse)]
#[test]
fn umount_all_removes_the_mounts_of_a_node_that_has_just_been_killed() {
    let env = TestEnv::mountable();
    env.create_dirs(&["sys", "debug"]);
    let mount = "mount config --sysfs sys --debugfs debug --foreground";

    for trees in [1, 2, 3].repeat(5) {
        let mut node = KillOnDrop(env.command(mount).stderr(Stdio::null()).spawn().unwrap());
        // Do not sleep, so that the kill can hit the node between two mounts.
        while env.mounts().len() < trees {
            assert_eq!(node.0.try_wait().unwrap(), None);
        }
        node.0.kill().unwrap();

        env.ok("umount --all");
        assert_eq!(env.mounts(), [] as [PathBuf; 0], "killed with {trees} trees");
    }
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn umount_all_waits_for_the_fusermount_of_a_killed_node() {
    let env = TestEnv::for_nobody();
    // This wrapper mounts only when a process waits for the lock on the directory, or when `umount` has exited.
    let wrapper = r#"#!/bin/sh
        : >../started
        until grep -q -e "-> FLOCK .*:$(stat -c %i .) " /proc/locks || [ -e ../exited ]; do sleep 0.01; done
        trap ": >'${0%/*}/done'" EXIT
        fusermount3 "$@""#;
    create_executable::script(&env.path("wrapper"), wrapper);

    let mut mount = env.command("mount config --foreground");
    let node =
        KillOnDrop(mount.env("FUSERMOUNT_PATH", env.path("wrapper")).stderr(Stdio::null()).spawn().unwrap());
    until("the wrapper starts", || env.path("started").exists());
    drop(node);

    env.ok("umount --all");
    env.write("exited", "");
    until("the wrapper exits", || env.path("done").exists());
    assert_eq!(env.mounts(), [] as [PathBuf; 0]);
}

#[needs(Fuse)]
#[test]
fn umount_all_fails_if_a_node_has_lost_its_socket() {
    let env = TestEnv::mounted("");
    let pid = env.pid();
    fs::remove_dir_all(env.run_dir()).unwrap();

    env.expect_error(
        "umount --all",
        1,
        &format!("its control socket was removed; stop it with `kill {pid}`"),
    );

    kill_and_wait(pid, libc::SIGTERM);
}

#[needs(Fuse)]
#[test]
fn every_command_reports_a_stale_mount() {
    let env = TestEnv::mounted("");
    let pid = env.pid();
    kill_and_wait(pid, libc::SIGKILL);

    let stale = ": stale mount left by a killed daemon; remove it with `uo2cb umount ";
    env.fails("status", 1, stale);
    env.fails("status", 1, &format!("(searched {})", env.run_dir().display()));
    for args in ["status --mount config", "watch --mount config/", "hold R --mount config"] {
        env.fails(args, 1, stale);
    }

    // Another running node must not be selected in place of the dead one.
    env.mount_at(["other"]);
    env.fails("status --mount config", 1, stale);
    env.ok("umount other");

    // The next daemon on that directory removes the stale mount, and so does `umount`.
    let again = env.mount();
    assert_contains_all(&env.log(again), &["removed a stale mount left by a killed daemon"]);
    assert!(env.at("cluster").exists());
    kill_and_wait(again, libc::SIGKILL);
    assert_contains_all(&env.ok("umount config"), &["removed a stale mount left by a killed daemon"]);
    assert!(env.mounts().is_empty(), "still mounted: {:?}", env.mounts());
    assert_eq!(fs::read_dir(&env.mount).unwrap().count(), 0);
}

/// A second signal makes the daemon exit immediately, but the daemon must still unmount.
#[needs(Fuse)]
#[test]
fn second_signal_still_unmounts() {
    let env = TestEnv::mountable();
    for _ in 0..20 {
        let pid = env.mount();
        // Both signals are pending when the daemon resumes.
        for signal in [libc::SIGSTOP, libc::SIGTERM, libc::SIGINT, libc::SIGCONT] {
            kill(pid, signal);
        }
        wait_for_termination(pid);
        assert!(env.mounts().is_empty(), "still mounted: {:?}", env.mounts());
    }
}

/// fusermount3 reports what is wrong, but not how to fix it.
#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn mount_errors_of_ordinary_users_suggest_a_fix() {
    let env = TestEnv::for_nobody();
    for (name, mode) in [("closed", 0o755), ("shared", 0o1777)] {
        fs::create_dir(env.path(name)).unwrap();
        fs::set_permissions(env.path(name), Permissions::from_mode(mode)).unwrap();
    }

    env.fails("mount closed", 1, "choose a directory that uid 65534 can write to");
    env.fails("mount shared", 1, "create your own directory");
    if !fs::read_to_string("/etc/fuse.conf").unwrap_or_default().contains("\nuser_allow_other") {
        env.fails("mount config --allow-other", 1, "user_allow_other");
    }
    fails(env.command("mount config").env("PATH", "/nowhere"), 1, "install the fuse3 package");

    // This UID has no entry in /etc/passwd.
    let nameless = 3_999_999;
    for path in [env.dir.path(), &env.mount, &env.path("uo2cb")] {
        chown(path, Some(nameless), Some(nameless)).unwrap();
    }
    let mut command = env.external("setpriv");
    command.args([format!("--reuid={nameless}"), format!("--regid={nameless}"), "--clear-groups".into()]);
    command.arg(env.path("uo2cb")).args(["mount", "config"]).env("UO2CB_RUNTIME_DIR", env.path("other"));
    fails(&mut command, 1, "add an entry for uid 3999999 to /etc/passwd");
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn fusermount_decides_who_may_allow_other_users() {
    let env = TestEnv::for_nobody();
    let mount_with = |conf: &str| {
        env.write("fuse.conf", conf);
        let mut command = env.external("unshare");
        command.args(["--mount", "sh", "-ec", r#"mount --bind fuse.conf /etc/fuse.conf; exec "$@""#, "sh"]);
        command.args(AS_NOBODY).args([
            "sh",
            "-ec",
            "./uo2cb mount config --allow-other; ./uo2cb umount config",
        ]);
        command
    };

    for conf in ["user_allow_other\n", "user_allow_other # for CI\n", "\tuser_allow_other#\n"] {
        ok(&mut mount_with(conf));
    }
    for conf in ["", "#user_allow_other\n", "user_allow_other", "allow_other\n"] {
        fails(&mut mount_with(conf), 1, "only allowed if 'user_allow_other' is set in /etc/fuse.conf");
    }
}

/// Package managers such as conda install such a copy.
#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn fusermount_without_setuid_is_passed_over_or_named() {
    let env = TestEnv::for_nobody();
    let copy = env.path("fusermount3");
    ok(env.external("install").args(["--mode=755", "/usr/bin/fusermount3"]).arg(&copy));
    let only_copy = env.dir.path().display().to_string();

    fails(env.command("mount config").env("PATH", &only_copy), 1, "setuid");

    ok(env.command("mount config").env("PATH", format!("{only_copy}:/usr/bin")));
    env.ok("umount config");
}

/// A mock fails as fusermount3 does outside the directories that its AppArmor profile allows.
#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn mount_that_apparmor_denies_suggests_another_directory() {
    let env = TestEnv::for_nobody();
    let mock = env.path("mock");
    let script = "#!/bin/sh\necho 'fusermount3: mount failed: Permission denied' >&2; exit 1\n";
    create_executable::script(&mock, script);
    fails(env.command("mount config").env("FUSERMOUNT_PATH", &mock), 1, "AppArmor may restrict");

    // A lab works without fusermount3, so it must also work with one that fails.
    for args in ["lab up --nodes 1 --mode user --die-with-parent", "lab run 1 -- true", "lab down"] {
        ok(env.command(args).env("FUSERMOUNT_PATH", &mock));
    }
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn lab_works_in_a_directory_that_apparmor_denies() {
    let env = TestEnv::for_nobody();
    let mock = env.path("mock");
    let script = "#!/bin/sh\ncase $(pwd -P) in */denied/*) exit 1 ;; esac\nexec fusermount3 \"$@\"\n";
    create_executable::script(&mock, script);

    for has_user_namespaces in [true, false] {
        for dir in ["allowed", "denied"] {
            let lab = |args: &str| {
                let args = format!("lab --dir {dir} {args}");
                let mut command = env.command(&args);
                if !has_user_namespaces {
                    command = env.external(env.program());
                    Restriction::NoUserNamespaces.apply(command.args(args.split(' ')), (65534, 65534));
                }
                ok(command.env("FUSERMOUNT_PATH", &mock))
            };

            let message = lab("up --nodes 1 --mode user --die-with-parent");
            assert_eq!(message.contains("logs and trees are in"), dir == "allowed", "{message}");
            lab("run 1 -- test -d /sys/kernel/config/cluster/c");
            lab("down");
        }
    }
}

/// A wrapper makes `fusermount3 -u` fail as it does on a host without /etc/mtab.
#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn failed_unmount_is_reported() {
    let env = TestEnv::for_nobody();
    let helper = env.path("helper");
    let error = "fusermount3: failed to open /etc/mtab: No such file or directory";
    let script = format!(
        "#!/bin/sh\n[ \"$1\" != -u ] || {{ echo '{error}' >&2; exit 1; }}\nexec fusermount3 \"$@\"\n"
    );
    create_executable::script(&helper, &script);
    let run = |args: &str| env.command(args).env("FUSERMOUNT_PATH", &helper).output().unwrap();
    assert!(run("mount config").status.success());

    for _ in 0..2 {
        let stderr = text(&run("umount config").stderr);
        assert_contains_all(&stderr, &["cannot remove the stale mount", "ln -s /proc/self/mounts /etc/mtab"]);
        assert_eq!(stderr.lines().count(), 1, "{stderr}");
    }

    env.ok("umount config");
    assert!(env.mounts().is_empty(), "still mounted: {:?}", env.mounts());
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn mounts_on_an_unreadable_directory() {
    let env = TestEnv::for_nobody();
    fs::set_permissions(&env.mount, Permissions::from_mode(0o300)).unwrap();
    env.ok("mount config");
    env.ok("umount config");
    assert!(env.mounts().is_empty(), "still mounted: {:?}", env.mounts());
}

#[test]
#[ignore = "host tier: needs root"]
fn stopping_node_unmounts_after_an_abort_of_its_connection() {
    let env = TestEnv::for_root();
    let pid = env.mount();

    // MNT_FORCE aborts the connection, but leaves a mount that is in use.
    let _in_use = fs::File::open(&env.mount).unwrap();
    assert_eq!(unmount(&env.mount, UnmountFlags::FORCE), Err(rustix::io::Errno::BUSY));
    wait_for_termination(pid);

    assert!(!env.has_mounts());
}
