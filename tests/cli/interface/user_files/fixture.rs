//! The user's files of one round, and the shell commands that make uo2cb's paths lead to them.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Permissions};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use uo2cb_sys::escape::shell_quote;
use uo2cb_test_support::rng::Rng;

use crate::common::labs::require_namespaces;
use crate::common::{TestEnv, User, require_fuse, text};

/// Names that uo2cb uses too, and awkward ones.
const NAMES: [&str; 8] =
    ["n1.log", "lab.json", ".uo2cb-temporary", ".uo2cb-check", "run", "-rf", "a b", "x\ny"];

/// Uses up the free mount IDs that are lower than the ID of $1 and unmounts $1, so that the next mount reuses it.
const FREE_MOUNT_ID: &str = r#"
free_mount_id() {
    id_of() { awk -v point="$1" '$5 == point { id = $1 } END { print id + 0 }' /proc/self/mountinfo; }
    old=$(id_of "$1")
    test "$old" != 0 || return 0
    while pad=$(mktemp -d -p /run); mount -t tmpfs none "$pad"; test "$(id_of "$pad")" -lt "$old"; do :; done
    umount "$1"
}"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Sandbox,
    /// The fallback in a mount namespace, in which its private files are on the same mount as the user's.
    Fallback,
    /// The fallback without any mount, which also works in a container.
    FallbackWithoutMounts,
}

/// Shell commands that make a path lead to the project.
pub(super) struct Trap {
    pub(super) set: String,
    /// Runs before the user's files are compared.
    pub(super) undo: String,
}

/// The mode and the content or target of each file.
type Snapshot = BTreeMap<PathBuf, (u32, Vec<u8>)>;

pub(super) struct Fixture {
    env: TestEnv,
    mode: Mode,
    seed: u64,
    rng: Rng,
    /// The files and trees that must not change.
    planted: Vec<PathBuf>,
    trap_count: u64,
}

impl Fixture {
    pub(super) fn new(mode: Mode, seed: u64) -> Self {
        if mode != Mode::FallbackWithoutMounts {
            require_fuse();
            require_namespaces(User::Current);
        }
        let env = TestEnv::new();
        let mut fixture = Self { env, mode, seed, rng: Rng::new(seed), planted: Vec::new(), trap_count: 0 };
        create_private_dirs(&fixture.path("tmp"));
        fixture.plant_dirs(&["project"]);
        fixture.plant_files(&["project/o2cb", "project/cluster.conf", "project/hosts", "project/notes"]);
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        let uid =
            if self.mode == Mode::FallbackWithoutMounts { rustix::process::geteuid().as_raw() } else { 0 };
        self.env.path("work").join(name.replace("$UID", &uid.to_string()))
    }

    /// Creates old directories with random content.
    pub(super) fn plant_dirs(&mut self, names: &[&str]) {
        for name in names {
            let dir = self.path(name);
            create_private_dirs(&dir);
            self.fill(&dir, 2);
            File::open(&dir).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
            self.planted.push(dir);
        }
    }

    pub(super) fn plant_files(&mut self, names: &[&str]) {
        for name in names {
            let file = self.path(name);
            create_private_dirs(file.parent().unwrap());
            self.create_file(&file);
            self.planted.push(file);
        }
    }

    fn create_file(&mut self, path: &Path) {
        fs::write(path, format!("mine {}\n", self.rng.number())).unwrap();
        let mode = [0o600, 0o640, 0o644, 0o755][self.rng.below(4) as usize];
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    fn fill(&mut self, dir: &Path, depth: u32) {
        self.create_file(&dir.join("data"));
        for name in NAMES {
            let path = dir.join(name);
            match self.rng.below(6) {
                0 if depth > 0 => {
                    create_private_dirs(&path);
                    self.fill(&path, depth - 1);
                }
                1 => symlink(self.rng.pick(&["..", "data", "missing"]), path).unwrap(),
                2 => self.create_file(&path),
                _ => {}
            }
        }
    }

    /// Returns a trap for the directory `dir` inside a run, or for `files` in it. Consecutive seeds and calls
    /// take turns through the kinds, so that a few rounds use all of them.
    pub(super) fn trap(&mut self, dir: &str, files: &[&str]) -> Trap {
        let mut undo = String::new();
        // The fallback does not redirect mount(2).
        let is_redirected = self.mode == Mode::Fallback && dir.starts_with('/');
        let real = if is_redirected { format!("$private{dir}") } else { dir.into() };

        let set = match self.next_kind(6) {
            4 | 5 if self.mode == Mode::Sandbox => {
                format!(r#"mkdir -p "{dir}"; free_mount_id "{dir}"; mount --bind project "{dir}""#)
            }
            4 | 5 if is_redirected => {
                undo = format!(r#"mv "{dir}" project"#);
                format!(r#"mkdir -p "{dir}"; rm -r "{dir}"; mv project "{dir}""#)
            }
            kind => self.commands(kind % 4, dir, &real, files),
        };
        Trap { set, undo }
    }

    /// Returns a trap for a directory outside of any run.
    pub(super) fn link_or_mount(&mut self, dir: &str, files: &[&str]) -> String {
        let kind = self.next_kind(4);
        self.commands(kind, dir, dir, files)
    }

    fn next_kind(&mut self, kinds: u64) -> u64 {
        self.trap_count += 1;
        let kind = (2 * self.seed + self.seed / 3 + self.trap_count) % kinds;
        if self.mode == Mode::FallbackWithoutMounts { 2 * (kind % 2) } else { kind }
    }

    fn commands(&self, kind: u64, dir: &str, real: &str, files: &[&str]) -> String {
        let for_files = |command: &str| format!("for file in {}; do {command}; done", files.join(" "));
        // In the sandbox, a directory may be a mount point, and a hard link may cross file systems.
        let command = match kind {
            0 => format!(
                r#"umount "{dir}" 2>/dev/null || :; rm -rf "{dir}" && ln -s "$PWD/project" "{dir}" || test -d "{dir}""#
            ),
            1 => format!(r#"mount -c --bind "$PWD/project" "{real}""#),
            2 => for_files(&format!(
                r#"ln -f project/$file "{dir}" 2>/dev/null || ln -sf "$PWD/project/$file" "{dir}""#
            )),
            _ => for_files(&format!(
                r#"touch "{dir}/$file"; mount -c --bind "$PWD/project/$file" "{real}/$file""#
            )),
        };
        format!(r#"mkdir -p "{dir}"; {command}"#)
    }

    /// Returns the line of a script that gives `steps` to the uo2cb command `arguments`.
    pub(super) fn run_with_steps(&self, arguments: &str, steps: &str) -> String {
        // In the fallback, PATH ends with a subdirectory of the private files.
        let steps = format!("{FREE_MOUNT_ID}\nprivate=${{PATH##*:}}; private=${{private%/bin}}\n{steps}");
        format!("\"$UO\" {arguments} -- sh -ec {}\n", shell_quote([steps]))
    }

    /// Runs `script`, which must succeed and change none of the user's files.
    pub(super) fn verify(&self, script: &str) {
        let before = self.snapshot();

        let (shell, enter) = match self.mode {
            Mode::FallbackWithoutMounts => ("sh -ec", "cd work"),
            _ => ("unshare --map-root-user --mount sh -ec", "mount --bind . /dev/shm; cd /dev/shm/work"),
        };
        let mut command = self.env.external("env");
        command.args(shell.split(' '));
        command.arg(format!("{enter}\nexport TMPDIR=\"$PWD/tmp\" UO2CB_RUNTIME_DIR=\"$PWD/run\"\n{script}"));
        command.env("UO", self.env.program_for_user_namespace());
        command.env("UO2CB_FALLBACK", if self.mode == Mode::Sandbox { "never" } else { "force" });
        let output = command.output().unwrap();

        let after = self.snapshot();
        let changed: Vec<_> =
            before.keys().chain(after.keys()).filter(|path| before.get(*path) != after.get(*path)).collect();
        let context = format!("{:?}, seed {}:\n{script}\n{}", self.mode, self.seed, text(&output.stderr));
        assert!(changed.is_empty(), "changed: {changed:?}\n{context}");
        assert!(output.status.success(), "the script failed\n{context}{}", text(&output.stdout));
    }

    fn snapshot(&self) -> Snapshot {
        let mut snapshot = Snapshot::new();
        let mut remaining = self.planted.clone();
        while let Some(path) = remaining.pop() {
            let Ok(found) = path.symlink_metadata() else { continue };
            let mut content = Vec::new();
            if found.is_dir() {
                remaining.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            } else if found.is_symlink() {
                content = fs::read_link(&path).unwrap().into_os_string().into_encoded_bytes();
            } else {
                content = fs::read(&path).unwrap();
            }
            snapshot.insert(path, (found.mode(), content));
        }
        snapshot
    }
}

fn create_private_dirs(path: &Path) {
    DirBuilder::new().recursive(true).mode(0o700).create(path).unwrap();
}
