//! The ways in which the comparisons run a command, and the format of their tables.

use std::fs::File;
use std::os::unix::fs::chown;
use std::process::{Command, Output};

use crate::common::labs::require_namespaces;
use crate::common::{TestEnv, User, require_root, text};

/// The file that [`Mode::under_uo2cb`] presents as [`DEVICE`].
pub(super) const IMAGE: &str = "image";
pub(super) const DEVICE: &str = "/dev/sdx";
pub(super) const IMAGE_BYTES: u64 = 8 << 20;

/// Selects Debian's programs, whatever else the caller has installed.
pub(super) const PATH: &str = "/usr/bin:/bin:/usr/sbin:/sbin";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Root's sandbox.
    Root,
    /// The sandbox of an ordinary user.
    Nobody,
    /// The ptrace fallback, for an ordinary user.
    Fallback,
}

impl Mode {
    /// The mode's name in `differences.txt`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Root => "root",
            Self::Nobody => "nobody",
            Self::Fallback => "fallback",
        }
    }

    fn user(self) -> User {
        if self == Self::Root { User::Current } else { User::Nobody }
    }

    /// Creates a directory with a blank [`IMAGE`].
    pub(super) fn create_env(self) -> TestEnv {
        let user = self.user();
        require_root();
        if self != Self::Fallback {
            user.require_fuse();
            require_namespaces(user);
        }

        let env = if self == Self::Root { TestEnv::new() } else { TestEnv::owned_by_nobody() };
        File::create(env.path(IMAGE)).unwrap().set_len(IMAGE_BYTES).unwrap();
        self.give_to_user(&env, IMAGE);
        env
    }

    /// Creates the directory `name` for the mode's user.
    pub(super) fn create_dir(self, env: &TestEnv, name: &str) {
        env.create_dirs(&[name]);
        self.give_to_user(env, name);
    }

    pub(super) fn give_to_user(self, env: &TestEnv, name: &str) {
        if self.user() == User::Nobody {
            chown(env.path(name), Some(65534), Some(65534)).unwrap();
        }
    }

    /// A command that runs its arguments in the directory `dir`, without uo2cb.
    pub(super) fn on_host(self, env: &TestEnv, dir: &str) -> Command {
        let dir = env.path(dir);
        let mut command = env.external("env");
        command.args(self.user().prefix()).current_dir(&dir);
        command.env_clear().env("PATH", PATH).env("LC_ALL", "C.UTF-8").env("HOME", &dir).env("TMPDIR", &dir);
        command
    }

    /// A command that runs its arguments in the directory `dir`, under `uo2cb run --device`.
    pub(super) fn under_uo2cb(self, env: &TestEnv, dir: &str) -> Command {
        let mut command = self.on_host(env, dir);
        command.env("UO2CB_RUNTIME_DIR", env.run_dir());
        command.env("UO2CB_FALLBACK", if self == Self::Fallback { "force" } else { "never" });

        let device = format!("{}={}", env.path(IMAGE).display(), DEVICE.trim_start_matches("/dev/"));
        command.arg(env.program()).args(["run", "--device", &device, "--"]);
        command
    }
}

/// Defines a test of the `host` tier for each [`Mode`], which calls `fn compare(mode: Mode)`.
macro_rules! for_each_mode {
    ($compare:ident, ignore = $reason:literal) => {
        #[test]
        #[ignore = $reason]
        fn as_root() {
            $compare(Mode::Root);
        }

        #[test]
        #[ignore = $reason]
        fn as_nobody() {
            $compare(Mode::Nobody);
        }

        #[test]
        #[ignore = $reason]
        fn in_the_fallback() {
            $compare(Mode::Fallback);
        }
    };
}
pub(super) use for_each_mode;

/// Splits each line of `table` at ` | `. The last column may contain that separator.
pub(super) fn rows<const COLUMNS: usize>(table: &str) -> impl Iterator<Item = [&str; COLUMNS]> {
    table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
        let columns: Vec<_> = line.splitn(COLUMNS, " | ").collect();
        columns.try_into().unwrap_or_else(|_| panic!("expected {COLUMNS} columns: {line}"))
    })
}

pub(super) fn describe(output: &Output) -> String {
    format!("{}, stdout {:?}, stderr {:?}", output.status, text(&output.stdout), text(&output.stderr))
}
