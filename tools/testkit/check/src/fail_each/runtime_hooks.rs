//! Asks runtimes to report crashes where a parent process cannot hide them: in files, and in the wait status.
//!
//! A variable that uo2cb sets disables a wrapper's default, as in `${PYTHONPATH:-lib}`, so a control run must show that
//! the hooks are harmless. No control run would show a lost default of valgrind or a sanitizer. So valgrind has no
//! hook, and a sanitizer's variable is extended only if the caller has set it.
//!
//! The control run does not detect a wrapper that the hooks break only in its output or on an error path.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::{env, io};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::execution::{Execution, read_bounded};

/// Holds the hooks and their output. It is private to the sandbox, and needs no quoting in any variable.
pub(super) const DIR: &str = "/run/uo2cb-crashes";
const REPORTS: &str = "reports";
const PYTHON_FILES: &str = "python-files";
/// The modes let a command change its user.
const FILES: [(&str, &str, u32); 5] = [
    ("sitecustomize.py", include_str!("hooks/sitecustomize.py"), 0o644),
    ("monitor.cjs", include_str!("hooks/monitor.cjs"), 0o644),
    (PYTHON_FILES, "", 0o666),
    ("reports/python", "", 0o666),
    ("reports/node", "", 0o666),
];
const SANITIZER_VARIABLES: [&str; 5] =
    ["ASAN_OPTIONS", "LSAN_OPTIONS", "MSAN_OPTIONS", "TSAN_OPTIONS", "UBSAN_OPTIONS"];
/// What a check without the hooks can miss.
pub(super) const LIMIT: &str = "crashes of Python, Node.js and Go whose standard error is hidden, because the command \
    behaves differently if PYTHONPATH, NODE_OPTIONS and GOTRACEBACK are set";
/// What a check with the hooks can miss if they may have changed the command's output.
pub(super) const LOST_DEFAULTS: &str = "a wrapper's defaults for the variables that the check sets (uo2cb help \
    error-paths); the control run with these variables had other output";

/// Creates the hooks, and disables core files for the children of this process.
pub(super) fn install() -> io::Result<()> {
    let dir = Path::new(DIR);
    for path in [dir, &dir.join(REPORTS)] {
        fs::create_dir(path)?;
        fs::set_permissions(path, Permissions::from_mode(0o755))?;
    }
    for (name, text, mode) in FILES {
        fs::write(dir.join(name), text)?;
        fs::set_permissions(dir.join(name), Permissions::from_mode(mode))?;
    }

    setrlimit(Resource::Core, Rlimit { current: Some(0), ..getrlimit(Resource::Core) })?;
    Ok(())
}

/// Adds the hooks to the environment of `command`. The caller's own values are kept.
pub(super) fn enable(command: &mut Command) {
    prepend(command, "PYTHONPATH", DIR, ":");
    prepend(command, "NODE_OPTIONS", &format!("--require={DIR}/monitor.cjs"), " ");
    if !is_set("GOTRACEBACK") {
        command.env("GOTRACEBACK", "crash");
    }

    // A program reads several of these variables, so an option in one could override the caller's in another.
    if sanitizer_option("exitcode").is_none() {
        for name in SANITIZER_VARIABLES.into_iter().filter(|name| is_set(name)) {
            // This status counts as a crash. Unlike `abort_on_error`, it yields to an `exitcode` that a wrapper appends.
            prepend(command, name, "exitcode=134", ":");
        }
    }
}

fn is_set(variable: &str) -> bool {
    env::var_os(variable).is_some_and(|value| !value.is_empty())
}

/// The value that the caller has given to an option of any sanitizer.
fn sanitizer_option(name: &str) -> Option<String> {
    SANITIZER_VARIABLES.into_iter().filter_map(env::var_os).find_map(|options| {
        let options = options.to_string_lossy();
        let mut options = options.rsplit([':', ',', ' ', '\t', '\n']);
        options.find_map(|option| option.strip_prefix(name)?.strip_prefix('=')).map(str::to_owned)
    })
}

/// Whether the caller has told a sanitizer to write its reports to a file.
pub(super) fn has_sanitizer_log() -> bool {
    sanitizer_option("log_path").is_some_and(|path| path != "stderr" && path != "stdout")
}

fn prepend(command: &mut Command, name: &str, ours: &str, separator: &str) {
    let mut value = OsString::from(ours);
    if let Some(users) = env::var_os(name).filter(|users| !users.is_empty()) {
        value.push(separator);
        value.push(users);
    }
    command.env(name, value);
}

/// Appends the runtimes' reports to the standard error of `execution`, where they would otherwise be.
pub(super) fn collect_reports(execution: &mut Execution) -> io::Result<()> {
    let mut paths = BTreeSet::new();
    for entry in fs::read_dir(Path::new(DIR).join(REPORTS))? {
        paths.insert(entry?.path());
    }

    for path in paths {
        let report = read_bounded(File::open(path)?);
        if !report.is_empty() && !execution.stderr.is_empty() && !execution.stderr.ends_with('\n') {
            execution.stderr.push('\n');
        }
        execution.stderr += &report;
    }
    Ok(())
}

/// The Python files that were run by an interpreter with the hook.
pub(super) fn hooked_python_files() -> io::Result<BTreeSet<String>> {
    let names = fs::read(Path::new(DIR).join(PYTHON_FILES))?;
    Ok(String::from_utf8_lossy(&names).lines().map(str::to_owned).collect())
}
