//! Runs the everyday programs of `programs.txt` on the host and under uo2cb.

use std::process::{Command, Output};

use super::differences::Differences;
use super::fixture::{Mode, describe, for_each_mode, rows};
use crate::common::TestEnv;

const FILES: [(&str, &str); 2] = [
    ("main.c", "int main(void) { return 0; }\n"),
    ("Makefile", "all: a b c\na b c:\n\t@$(MAKE) -s leaf NAME=$@\nleaf:\n\t@echo $(NAME)\n"),
];

/// The shell's exit status for a program that is not installed.
const NOT_FOUND: i32 = 127;

for_each_mode!(compare, ignore = "host tier: needs root, and the programs that it runs");

fn compare(mode: Mode) {
    let env = mode.create_env();
    let mut differences = Differences::new("programs", mode);

    for (index, [name, needs, script]) in rows(include_str!("programs.txt")).enumerate() {
        let dir = create_work_dir(mode, &env, format!("host{index}"));
        let expected = run(mode.on_host(&env, &dir), script);
        if !expected.status.success() {
            let observed = describe(&expected);
            if needs == "-" || expected.status.code() == Some(NOT_FOUND) {
                differences.record_error(name, &format!("on the host: {observed}"));
            } else {
                differences.skip(name, &format!("it needs {needs}, and fails on the host: {observed}"));
            }
            continue;
        }

        let dir = create_work_dir(mode, &env, format!("uo2cb{index}"));
        let found = run(mode.under_uo2cb(&env, &dir), script);

        if found.status.success() && found.stdout == expected.stdout {
            differences.record_equal();
        } else {
            differences
                .record_difference(name, format!("{}; host: {}", describe(&found), describe(&expected)));
        }
    }

    differences.assert_as_listed();
}

fn create_work_dir(mode: Mode, env: &TestEnv, dir: String) -> String {
    mode.create_dir(env, &dir);
    for (name, content) in FILES {
        let path = format!("{dir}/{name}");
        env.write(&path, content);
        mode.give_to_user(env, &path);
    }
    dir
}

fn run(mut launcher: Command, script: &str) -> Output {
    launcher.args(["bash", "-o", "pipefail", "-c", script]).output().unwrap()
}
