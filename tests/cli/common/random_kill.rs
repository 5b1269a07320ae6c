//! Kills processes at random moments and checks that no process, namespace, mount or file is left behind.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::process::{Child, Command, Stdio};

use uo2cb_test_support::poll::{until, until_some};
use uo2cb_test_support::rng::Rng;

use super::{TestEnv, processes};

/// The environment variable that marks all processes of one test.
pub const MARKER_VAR: &str = "UO2CB_TEST_KILLED";

/// `UO2CB_TEST_KILLS` overrides `kills`, and `UO2CB_TEST_KILL_SEED` sets the seed.
pub fn kill_count_and_rng(kills: usize) -> (usize, Rng) {
    let number = |name| std::env::var(name).ok().map(|value| value.parse::<u64>().expect(name));
    let seed = number("UO2CB_TEST_KILL_SEED").unwrap_or(1);
    eprintln!("UO2CB_TEST_KILL_SEED={seed}");
    (number("UO2CB_TEST_KILLS").map_or(kills, |kills| kills as usize), Rng::new(seed))
}

/// The job of a process in a sandbox or a lab.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Role {
    /// The process that the test has spawned.
    Parent,
    /// The sandbox's init, or the fallback's tracer.
    Supervisor,
    FileServer,
    Daemon,
    /// `sleep 1000`, or a shell script that ends with it.
    Command,
    Keeper,
    Qemu,
}

impl Role {
    /// Recognizes the roles that have a command line of their own.
    fn of(pid: i32) -> Option<Self> {
        let line = processes::cmdline(pid);
        match line.split(' ').next()? {
            "file-server" => Some(Self::FileServer),
            "sh" | "sleep" if line.ends_with("sleep 1000 ") => Some(Self::Command),
            program if program.contains("qemu-system") => Some(Self::Qemu),
            _ if line.contains(" mount --report ") => Some(Self::Daemon),
            _ if line.contains(" lab --report keeper ") => Some(Self::Keeper),
            _ => None,
        }
    }
}

/// The processes that a test has started, identified by a marker in their environment.
pub struct MarkedProcesses<'a> {
    env: &'a TestEnv,
    /// The marker, as `NAME=value`.
    marker: String,
    files: BTreeSet<OsString>,
    /// A description of the killed process, for failure messages.
    pub killed: String,
    namespaces: Namespaces,
}

impl<'a> MarkedProcesses<'a> {
    pub fn new(env: &'a TestEnv) -> Self {
        let marker = format!("{MARKER_VAR}={}", env.dir.path().display());
        Self { env, marker, files: files(env), killed: String::new(), namespaces: Namespaces::default() }
    }

    pub fn spawn(&self, command: &mut Command) -> Child {
        command.env(MARKER_VAR, self.env.dir.path()).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().unwrap()
    }

    pub fn all(&self) -> Vec<i32> {
        processes::marked(&self.marker)
    }

    /// Waits until a process has `role`, and returns the oldest such process.
    pub fn wait_for(&self, role: Role, parent: &Child) -> i32 {
        let parent = parent.id() as i32;
        until_some(&format!("a process with the role {role:?}"), || match role {
            Role::Parent => Some(parent),
            // The probes for namespaces are forks of the parent too, but their children have no role.
            Role::Supervisor => {
                let with_role = self.all().into_iter().filter(|pid| Role::of(*pid).is_some());
                with_role.filter_map(parent_of).find(|pid| parent_of(*pid) == Some(parent))
            }
            _ => self.all().into_iter().find(|pid| Role::of(*pid) == Some(role)),
        })
    }

    pub fn kill(&mut self, role: Role, parent: &Child) {
        let target = self.wait_for(role, parent);
        self.killed = format!("{role:?} killed");
        eprintln!("{}: {}", self.killed, processes::cmdline(target));
        self.namespaces = Namespaces::of(&self.all());
        processes::kill_if_running(target);
    }

    pub fn assert_cleaned_up(&self) {
        let what = &self.killed;
        until(&format!("{what}: no process is left"), || self.all().is_empty());
        until(&format!("{what}: no namespace is left"), || self.namespaces.are_unused());
        assert!(!self.env.has_mounts(), "{what}: mounts");
        assert_eq!(files(self.env), self.files, "{what}: files");
    }
}

/// The namespaces of some processes, except the test's own namespaces.
#[derive(Default)]
struct Namespaces {
    /// The open namespace files, by inode number. Keeping a file open reserves its number. Otherwise the
    /// kernel would immediately reuse the number of a destroyed namespace, often for another test.
    held: BTreeMap<u64, File>,
    /// The PID and mount namespace inode of every process that was in one of the tracked mount namespaces.
    /// Mount namespaces are not kept open, because that would keep their mounts alive.
    mount_users: Vec<(i32, u64)>,
}

impl Namespaces {
    const HELD_KINDS: [&str; 5] = ["pid", "ipc", "uts", "net", "user"];

    fn of(pids: &[i32]) -> Self {
        let is_new = |kind, inode| namespace(std::process::id() as i32, kind) != Some(inode);
        let open = |pid, kind| {
            let file = File::open(format!("/proc/{pid}/ns/{kind}")).ok()?;
            let inode = file.metadata().unwrap().ino();
            is_new(kind, inode).then_some((inode, file))
        };
        let held =
            pids.iter().flat_map(|pid| Self::HELD_KINDS.map(|kind| open(pid, kind))).flatten().collect();
        let mounts: BTreeSet<_> = pids
            .iter()
            .filter_map(|pid| namespace(*pid, "mnt"))
            .filter(|inode| is_new("mnt", *inode))
            .collect();
        let mount_users = processes::all().filter_map(|pid| Some((pid, namespace(pid, "mnt")?)));
        Self { held, mount_users: mount_users.filter(|(_, inode)| mounts.contains(inode)).collect() }
    }

    fn are_unused(&self) -> bool {
        let is_held = |pid, kind| namespace(pid, kind).is_some_and(|inode| self.held.contains_key(&inode));
        self.mount_users.iter().all(|(pid, inode)| namespace(*pid, "mnt") != Some(*inode))
            && !processes::all().any(|pid| Self::HELD_KINDS.iter().any(|kind| is_held(pid, kind)))
    }
}

fn parent_of(pid: i32) -> Option<i32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()
}

fn namespace(pid: i32, kind: &str) -> Option<u64> {
    fs::metadata(format!("/proc/{pid}/ns/{kind}")).ok().map(|metadata| metadata.ino())
}

fn files(env: &TestEnv) -> BTreeSet<OsString> {
    fs::read_dir(env.dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect()
}
