//! Asks runtimes to report crashes where a parent process cannot hide them: in files, and in the wait status.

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

/// Creates the hooks, and disables core files for the children of this process.
pub(super) fn install() -> io::Result<()> {
    let dir = Path::new(DIR);
    for (path, mode) in [(dir.to_owned(), 0o755), (dir.join(REPORTS), 0o1777)] {
        fs::create_dir(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(mode))?;
    }
    for (name, text, mode) in FILES {
        fs::write(dir.join(name), text)?;
        fs::set_permissions(dir.join(name), Permissions::from_mode(mode))?;
    }

    setrlimit(Resource::Core, Rlimit { current: Some(0), ..getrlimit(Resource::Core) })?;
    Ok(())
}

/// Adds the hooks to the environment of `command`. The user's own settings take precedence.
pub(super) fn enable(command: &mut Command) {
    prepend(command, "PYTHONPATH", DIR, ":");
    prepend(command, "NODE_OPTIONS", &format!("--require={DIR}/monitor.cjs"), " ");
    prepend(command, "VALGRIND_OPTS", &format!("--log-file={DIR}/{REPORTS}/valgrind.%p.%n"), " ");
    if env::var_os("GOTRACEBACK").is_none_or(|value| value.is_empty()) {
        command.env("GOTRACEBACK", "crash");
    }

    // A program reads several of these variables, so an option in one could override the user's in another.
    let user_options = SANITIZER_VARIABLES.map(|name| env::var(name).unwrap_or_default()).join(":");
    let mut options = Vec::new();
    if !user_options.contains("log_path=") {
        options.push(format!("log_path={DIR}/{REPORTS}/sanitizer"));
    }
    if !user_options.contains("exitcode=") {
        options.push("abort_on_error=1".into());
    }
    for name in SANITIZER_VARIABLES {
        prepend(command, name, &options.join(":"), ":");
    }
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
