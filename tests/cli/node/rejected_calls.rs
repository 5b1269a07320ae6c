//! Unusual calls on a mounted tree get the right answer and the right explanation.

use std::fs::{self, File};
use std::os::fd::AsRawFd;

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, utimensat};

use crate::common::processes::exhaust_descriptors;
use crate::common::{TestEnv, assert_contains_all, until};

/// Editors call fsync(2) when they save.
#[needs(Fuse)]
#[test]
fn status_explains_a_rejected_fsync() {
    let env = TestEnv::mounted("");

    for path in ["cluster/c/idle_timeout_ms", "cluster/c"] {
        let error = File::open(env.at(path)).unwrap().sync_all().unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::EINVAL));

        let line = env.status().refusals.pop().unwrap().line;
        assert_contains_all(&line, &[&format!("fsync {path}"), "not with an editor"]);
    }
}

#[needs(Fuse)]
#[test]
fn extreme_timestamps_are_stored() {
    let env = TestEnv::mounted("");
    let path = env.at("cluster/c/idle_timeout_ms");

    for tv_sec in [i64::MIN, i64::MIN + 1, i64::MAX] {
        let time = Timespec { tv_sec, tv_nsec: 0 };
        utimensat(CWD, &path, &Timestamps { last_access: time, last_modification: time }, AtFlags::empty())
            .unwrap();

        assert_eq!(rustix::fs::stat(&path).unwrap().st_mtime, tv_sec);
    }
}

#[needs(Fuse)]
#[test]
fn a_daemon_without_descriptors_says_so() {
    let env = TestEnv::mountable();
    env.ok("mount config --log log");
    env.ok("format disk");
    env.create_disk_region().unwrap();
    let disk = File::options().read(true).write(true).open(env.path("disk")).unwrap();
    let mut client = env.client();
    exhaust_descriptors(client.state().unwrap().pid as i32);

    let error = fs::write(env.at("cluster/c/heartbeat/R/dev"), disk.as_raw_fd().to_string()).unwrap_err();

    assert_eq!(error.raw_os_error(), Some(libc::EMFILE));
    until("the log has the cause", || env.read("log").contains("run out of file descriptors"));
    client.stop().unwrap();
}
