//! Asks runtimes to report crashes where a parent process cannot hide them: in files, and in the wait status.
//!
//! A variable that uo2cb sets disables a wrapper's default, as in `${PYTHONPATH:-lib}`, so a control run must show that
//! the hooks are harmless. No control run would show a lost default of valgrind or a sanitizer, so they have no hook.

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
/// What a check without the hooks can miss.
pub(super) const LIMIT: &str = "crashes of Python, Node.js and Go whose standard error is hidden, because the command \
    behaves differently if PYTHONPATH, NODE_OPTIONS and GOTRACEBACK are set";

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
    if env::var_os("GOTRACEBACK").is_none_or(|value| value.is_empty()) {
        command.env("GOTRACEBACK", "crash");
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
