//! Preconditions and command builders for the tests of `uo2cb run`.

use std::fs;
use std::process::{Command, Output};

use crate::common::labs::require_namespaces;
use crate::common::table::check_table;
use crate::common::{TestEnv, User, expect_error, require_root};

/// `user` must be able to mount and to create namespaces.
pub(super) fn require_sandbox(user: User) {
    user.require_fuse();
    require_namespaces(user);
}

/// Like [`require_sandbox`], but for tests whose setup needs root.
pub(super) fn require_root_sandbox() {
    require_root();
    require_sandbox(User::Current);
}

/// Creates the image file `disk`, which `user` can write.
pub(super) fn create_disk(env: &TestEnv, user: User, bytes: u64) {
    let path = env.path("disk");
    fs::File::create(&path).unwrap().set_len(bytes).unwrap();
    if user == User::Nobody {
        std::os::unix::fs::chown(path, Some(65534), None).unwrap();
    }
}

impl User {
    pub(super) fn command(self, arguments: &[&str]) -> (TestEnv, Command) {
        let env = if self == Self::Current { TestEnv::new() } else { TestEnv::owned_by_nobody() };
        let mut command = env.command("run");
        command.args(arguments);
        // Omit root's directories, which the user `nobody` cannot enter.
        command.env("PATH", "/usr/local/bin:/usr/bin:/bin");
        (env, command)
    }

    pub(super) fn run(self, arguments: &[&str]) -> Output {
        let (_env, mut command) = self.command(arguments);
        command.output().unwrap()
    }

    #[track_caller]
    pub(super) fn expect_error(self, arguments: &[&str], status: i32, with: &str) {
        let (_env, mut command) = self.command(arguments);
        expect_error(&mut command, status, with);
    }
}

/// Like [`check_table`], but each row can call the shell functions that `functions` defines.
#[track_caller]
pub(super) fn check_table_with_functions(mut command: Command, functions: &str, table: &str) {
    command.env("FUNCTIONS", functions);
    let rows = table.lines().filter(|row| !row.trim().is_empty());
    let table: String = rows.map(|row| format!("eval \"$FUNCTIONS\"; {row}\n")).collect();
    check_table(command, &table);
}

/// Wraps `command` in a shell script, which receives it as `"$@"`.
pub(super) fn wrap_in_shell(script: &str, command: &Command) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", script, "sh"]).arg(command.get_program()).args(command.get_args());
    shell.envs(command.get_envs().filter_map(|(key, value)| Some((key, value?))));
    shell.current_dir(command.get_current_dir().unwrap());
    shell
}
