//! Helpers for running the command in tests. [`TestEnv`] gives each test its own directory, mount point and
//! control sockets.
//!
//! Helpers that check a precondition fail the test if it is not met. A test of the default tier must therefore name its
//! preconditions in `#[needs]`.
#![allow(unreachable_pub)]

mod daemon;
pub mod json_keys;
pub mod labs;
pub mod processes;
pub mod random_kill;
pub mod small_pipe;
pub mod table;
pub mod terminal;
mod user;

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

pub use daemon::Daemon;
pub use processes::{KillOnDrop, has_terminated, kill, kill_and_wait, wait_for_exit, wait_for_termination};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tempfile::TempDir;
use uo2cb::protocol::{Event, Line, Status};
use uo2cb_control::{Client, Failure};
use uo2cb_core::heartbeat::disk::Block;
use uo2cb_sys::escape::shell_quote;
pub use uo2cb_test_support::poll::until;
use uo2cb_test_support::port::reserve;
pub use uo2cb_test_support::{Need, configfs_setup};
pub use user::User;
pub(crate) use user::for_each_user;

pub const AS_NOBODY: [&str; 4] = ["/usr/bin/setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"];

#[track_caller]
pub fn require_fuse() {
    Need::Fuse.require();
}

/// The test must be able to switch to the user `nobody`, and to mount as that user.
#[track_caller]
pub fn require_fuse_for_nobody() {
    require_root();
    let mode = fs::metadata("/dev/fuse").map_or(0, |fuse| fuse.permissions().mode());
    assert_eq!(mode & 0o006, 0o006, "this test needs a /dev/fuse that is open to everybody");
    assert!(succeeds(&["fusermount3", "-V"]), "this test needs fusermount3");
}

#[track_caller]
pub fn require_root() {
    assert!(rustix::process::geteuid().is_root(), "this test needs root");
}

#[track_caller]
pub fn require_file(file: &str) {
    assert!(Path::new(file).exists(), "this test needs {file}");
}

pub const PYTHON: &str = "/usr/bin/python3";

pub fn program() -> PathBuf {
    std::env::var_os("UO2CB").unwrap_or_else(|| env!("CARGO_BIN_EXE_uo2cb").into()).into()
}

/// The guest kernel that the `kernels` tests have downloaded.
pub fn kernel() -> PathBuf {
    let target = Path::new(env!("CARGO_BIN_EXE_uo2cb"));
    let target = target.ancestors().find(|dir| dir.join(".rustc_info.json").is_file());
    let kernel = target.map(|target| target.join("guest-kernel")).filter(|kernel| kernel.is_dir());

    require_root();
    assert!(succeeds(&["qemu-system-x86_64", "-version"]), "this test needs qemu-system-x86_64");
    kernel.expect("run `tests/run vm`, or `cargo test --test kernels -- --ignored fetch_kernels` first")
}

/// Whether the command can be started and succeeds.
pub fn succeeds(command: &[&str]) -> bool {
    Command::new(command[0]).args(&command[1..]).output().is_ok_and(|output| output.status.success())
}

/// Asserts that the command exits with `status`. Returns its stdout and stderr.
#[track_caller]
pub fn expect_exit(command: &mut Command, status: i32) -> (String, String) {
    let output = command.output().unwrap();
    let out = text(&output.stdout);
    let err = text(&output.stderr);

    assert_eq!(output.status.code(), Some(status), "status of {command:?}: {}: {out}{err}", output.status);
    (out, err)
}

#[track_caller]
pub fn ok(command: &mut Command) -> String {
    expect_exit(command, 0).0
}

/// Asserts that the command exits with `status` and that its stderr contains `with`. Returns the stderr.
#[track_caller]
pub fn expect_error(command: &mut Command, status: i32, with: &str) -> String {
    let (_, err) = expect_exit(command, status);
    assert!(err.contains(with), "no {with:?} in the stderr of {command:?}: {err}");
    err
}

/// Like [`expect_error`], but the error must be a single line.
#[track_caller]
pub fn fails(command: &mut Command, status: i32, with: &str) {
    let err = expect_error(command, status, with);
    assert_eq!(err.lines().count(), 1, "number of error lines of {command:?}: {err}");
}

/// Runs the command and ignores its exit status.
pub fn stdout_of(command: &mut Command) -> String {
    text(&command.output().unwrap().stdout)
}

/// Runs the command and ignores its exit status.
pub fn stderr_of(command: &mut Command) -> String {
    text(&command.output().unwrap().stderr)
}

/// Takes the child's piped stdout.
pub fn stdout_lines(child: &mut Child) -> impl Iterator<Item = String> + use<> {
    BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap)
}

pub struct TestEnv {
    pub dir: TempDir,
    pub mount: PathBuf,
    /// The command prefix that switches to the environment's user. Empty for the current user.
    user_prefix: &'static [&'static str],
}

impl TestEnv {
    pub fn mountable() -> Self {
        require_fuse();
        Self::new()
    }

    /// Mounts a node in user heartbeat mode and creates a [cluster](Self::create_cluster) in its tree.
    pub fn mounted(options: &str) -> Self {
        let env = Self::mountable();
        env.ok(&format!("mount config --heartbeat-mode user {options}"));
        env.create_cluster();
        env
    }

    pub fn for_root() -> Self {
        require_root();
        Self::mountable()
    }

    pub fn for_nobody() -> Self {
        require_fuse_for_nobody();
        Self::owned_by_nobody()
    }

    pub fn for_user(user: User) -> Self {
        if user == User::Current { Self::mountable() } else { Self::for_nobody() }
    }

    pub fn new() -> Self {
        processes::restore_signals_in_children();
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), Permissions::from_mode(0o700)).unwrap();
        let mount = fs::canonicalize(dir.path()).unwrap().join("config");
        fs::create_dir(&mount).unwrap();
        Self { dir, mount, user_prefix: &[] }
    }

    /// The user `nobody` owns the directory and runs a copy of the binary.
    pub fn owned_by_nobody() -> Self {
        let mut env = Self::new();
        env.user_prefix = &AS_NOBODY;
        uo2cb_test_support::create_executable::copy(&program(), &env.path("uo2cb"));
        for path in [env.dir.path(), &env.mount] {
            chown(path, Some(65534), Some(65534)).unwrap();
        }
        env
    }

    pub fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.dir.path().join(name)
    }

    #[track_caller]
    pub fn read(&self, name: &str) -> String {
        text(&fs::read(self.path(name)).unwrap())
    }

    /// Returns an empty string if the file does not exist yet.
    pub fn read_or_empty(&self, name: &str) -> String {
        text(&fs::read(self.path(name)).unwrap_or_default())
    }

    #[track_caller]
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).unwrap();
    }

    #[track_caller]
    pub fn create_dirs(&self, names: &[&str]) {
        for name in names {
            fs::create_dir(self.path(name)).unwrap();
        }
    }

    /// Creates the 64 MiB image `name` and runs the command line `mkfs` on it. Panics if the command fails.
    #[track_caller]
    pub fn create_file_system(&self, name: &str, mkfs: &str) {
        fs::File::create(self.path(name)).unwrap().set_len(64 << 20).unwrap();

        let mut words = mkfs.split_whitespace();
        let program = words.next().unwrap();
        let mut mkfs = self.external(program);
        ok(mkfs.env("PATH", "/usr/sbin:/sbin:/usr/bin:/bin").args(words).arg(name));
    }

    pub fn run_dir(&self) -> PathBuf {
        self.path("run")
    }

    /// The path of a `uo2cb` binary that the environment's user can execute.
    pub fn program(&self) -> PathBuf {
        if self.user_prefix.is_empty() { program() } else { self.path("uo2cb") }
    }

    /// Like [`program`](Self::program), for a test that enters a user namespace itself. There, root cannot access the
    /// checkout of another user, as under `sudo cargo test`, so it gets a copy.
    pub fn program_for_user_namespace(&self) -> PathBuf {
        if !rustix::process::geteuid().is_root() {
            return self.program();
        }
        let copy = self.path("uo2cb");
        if !copy.exists() {
            uo2cb_test_support::create_executable::copy(&program(), &copy);
        }
        copy
    }

    /// [`program`](Self::program) as one word of a shell command.
    pub fn quoted_program(&self) -> String {
        shell_quote([self.program()])
    }

    /// A value for `PATH` in which the environment's user finds `uo2cb`.
    pub fn search_path(&self) -> String {
        format!("{}:/usr/bin:/bin", self.program().parent().unwrap().display())
    }

    /// Builds a `uo2cb` command. `args` is split at whitespace.
    pub fn command(&self, args: &str) -> Command {
        let mut command = match self.user_prefix.split_first() {
            None => self.external(program()),
            Some((first, rest)) => {
                let mut command = self.external(first);
                command.args(rest).arg(self.program());
                command
            }
        };
        command.args(args.split_whitespace());
        command
    }

    /// Builds a command for any program, with the test's working directory and environment variables.
    pub fn external(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.env("UO2CB_RUNTIME_DIR", self.run_dir()).env_remove("UO2CB_MOUNT").env_remove("UO2CB_LAB");
        // Give clients more time to acknowledge an event. On a busy host, a client can be starved of CPU for
        // longer than the default timeout.
        command.env("UO2CB_CONSUMER_TIMEOUT", "60s");
        command.env("LC_ALL", "C").current_dir(self.dir.path()).stdin(Stdio::null());
        command
    }

    /// In `script`, `$0` is the `uo2cb` binary.
    pub fn shell(&self, script: &str) -> Command {
        let mut shell = self.external("sh");
        shell.args(["-c", script]).arg(program());
        shell
    }

    pub fn run(&self, args: &str) -> Output {
        self.command(args).output().unwrap()
    }

    #[track_caller]
    pub fn ok(&self, args: &str) -> String {
        ok(&mut self.command(args))
    }

    #[track_caller]
    pub fn expect_exit(&self, args: &str, status: i32) -> (String, String) {
        expect_exit(&mut self.command(args), status)
    }

    #[track_caller]
    pub fn expect_error(&self, args: &str, status: i32, with: &str) -> String {
        expect_error(&mut self.command(args), status, with)
    }

    #[track_caller]
    pub fn fails(&self, args: &str, status: i32, with: &str) {
        fails(&mut self.command(args), status, with);
    }

    /// Returns the daemon's PID.
    #[track_caller]
    pub fn mount(&self) -> i32 {
        self.ok("mount config --heartbeat-mode user");
        self.pid()
    }

    /// Returns the daemons' PIDs.
    #[track_caller]
    pub fn mount_at<const COUNT: usize>(&self, names: [&str; COUNT]) -> [i32; COUNT] {
        names.map(|name| {
            fs::create_dir(self.path(name)).unwrap();
            self.ok(&format!("mount {name}"));
            self.pid_at(name)
        })
    }

    pub fn create_cluster(&self) {
        fs::create_dir(self.at("cluster/c")).unwrap();
        configfs_setup::node(&self.at("cluster/c/node/n1"), 1, "127.0.0.1", reserve(), true).unwrap();
        configfs_setup::node(&self.at("cluster/c/node/n2"), 2, "127.0.0.2", 7777, false).unwrap();
        fs::create_dir(self.at("cluster/c/heartbeat/R")).unwrap();
    }

    /// Creates a cluster with only the local node, and a region without a device. Returns the node's port. An
    /// error does not cause a panic, because some tests make the daemon exit during this call.
    pub fn create_disk_region(&self) -> io::Result<u16> {
        let port = reserve();
        fs::create_dir(self.at("cluster/c"))?;
        configfs_setup::node(&self.at("cluster/c/node/n0"), 0, "127.0.0.1", port, true)?;
        configfs_setup::region(&self.at("cluster/c/heartbeat/R"), 8)?;
        Ok(port)
    }

    pub fn link(&self, node: &str) {
        let target = self.at(&format!("cluster/c/node/{node}"));
        std::os::unix::fs::symlink(target, self.at(&format!("cluster/c/heartbeat/R/{node}"))).unwrap();
    }

    pub fn unlink(&self, node: &str) {
        fs::remove_file(self.at(&format!("cluster/c/heartbeat/R/{node}"))).unwrap();
    }

    pub fn at(&self, path: &str) -> PathBuf {
        self.mount.join(path)
    }

    #[track_caller]
    pub fn json<T: DeserializeOwned>(&self, args: &str) -> T {
        serde_json::from_str(&self.ok(args)).unwrap()
    }

    #[track_caller]
    pub fn status(&self) -> Status {
        self.json("status --json")
    }

    #[track_caller]
    pub fn pid(&self) -> i32 {
        self.status().pid.try_into().unwrap()
    }

    #[track_caller]
    pub fn status_at(&self, mount: &str) -> Status {
        self.json(&format!("status --json --mount {mount}"))
    }

    #[track_caller]
    pub fn pid_at(&self, mount: &str) -> i32 {
        self.status_at(mount).pid.try_into().unwrap()
    }

    /// The control socket of this environment's only daemon, if it exists yet.
    pub fn socket(&self) -> Option<PathBuf> {
        let entries = fs::read_dir(self.run_dir()).into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).find(|path| path.extension().is_some_and(|end| end == "sock"))
    }

    #[track_caller]
    pub fn client(&self) -> Client {
        Client::connect(&self.socket().unwrap()).unwrap()
    }

    pub fn log(&self, pid: i32) -> String {
        fs::read_to_string(self.run_dir().join(format!("{pid}.log"))).unwrap()
    }

    /// The uo2cb trees that are mounted below the test directory.
    pub fn mounts(&self) -> Vec<PathBuf> {
        mounts_below(self.dir.path())
    }

    /// Whether any file system is mounted below the test directory.
    pub fn has_mounts(&self) -> bool {
        let all = text(&fs::read("/proc/self/mountinfo").unwrap());
        all.contains(self.dir.path().to_str().unwrap())
    }

    /// Starts `uo2cb watch` or `uo2cb hold` with its output in a file. Returns once it has subscribed.
    pub fn subscribe(&self, args: &str) -> Subscriber {
        let (out, path) = tempfile::NamedTempFile::new_in(self.dir.path()).unwrap().keep().unwrap();
        let child = KillOnDrop(self.command(args).stdout(out).stderr(Stdio::null()).spawn().unwrap());
        let subscriber = Subscriber { child, path };
        until("the client has subscribed", || !subscriber.lines().is_empty());
        subscriber
    }
}

impl Drop for TestEnv {
    fn drop(&mut self) {
        if self.socket().is_some() {
            self.run("umount config");
        }
        // A failed test may leave mounts whose daemons do not respond. Detach them, so that removing the
        // directory does not hang.
        for point in self.mounts() {
            let _ = uo2cb_node::mountpoint::detach(&point);
        }
    }
}

pub struct Subscriber {
    child: KillOnDrop,
    path: PathBuf,
}

impl Subscriber {
    pub fn lines(&self) -> Vec<String> {
        fs::read_to_string(&self.path).unwrap().lines().map(str::to_owned).collect()
    }

    pub fn messages(&self) -> Vec<Line> {
        self.lines().iter().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    pub fn events(&self) -> Vec<Event> {
        self.messages().into_iter().filter_map(|line| line.event).collect()
    }

    pub fn pid(&self) -> i32 {
        self.child.0.id() as i32
    }

    pub fn signal(&self, signal: i32) {
        kill(self.pid(), signal);
    }

    #[track_caller]
    pub fn wait_for_exit(&mut self) -> Option<i32> {
        wait_for_exit(&mut self.child.0).code()
    }
}

pub fn mounts_below(dir: &Path) -> Vec<PathBuf> {
    let dir = fs::canonicalize(dir).unwrap();
    let mounts = uo2cb_control::MountedTree::all();
    mounts.into_iter().map(|(point, _)| point).filter(|point| point.starts_with(&dir)).collect()
}

/// A refused request is returned as `{"error": message}`.
pub fn receive_response(client: &mut Client) -> Value {
    match client.receive() {
        Ok(answer) => answer,
        Err(Failure::Refused(refused)) => json!({"error": refused.message}),
        Err(other) => panic!("{other}"),
    }
}

pub fn send_request(client: &mut Client, request: Value) -> Value {
    client.send(&request).unwrap();
    receive_response(client)
}

#[track_caller]
pub fn assert_contains_all(text: &str, parts: &[&str]) {
    let missing: Vec<_> = parts.iter().filter(|part| !text.contains(**part)).collect();
    assert!(missing.is_empty(), "no {missing:?} in:\n{text}");
}

/// The 512-byte slot that holds `block`.
pub fn encode_slot(block: Block) -> [u8; 512] {
    let mut slot = [0; 512];
    block.encode(&mut slot);
    slot
}

pub fn collapse_whitespace(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
