//! Locates external programs in `PATH` and the sbin directories.

use std::env;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::Command;

use rustix::fs::{Access, access};

/// The directories of administration tools such as mkfs. On Debian they are not in an unprivileged user's
/// `PATH`.
const SBIN_DIRS: &str = "/usr/local/sbin:/usr/sbin:/sbin";

/// Returns the `PATH` of this process with the sbin directories appended.
pub fn path() -> OsString {
    let mut path =
        env::var_os("PATH").filter(|path| !path.is_empty()).unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(":");
    path.push(SBIN_DIRS);
    path
}

/// Returns the first executable called `name` in [`path`]. Relative directories are skipped, because the
/// program may be started from another working directory.
pub fn find(name: impl AsRef<OsStr>) -> Option<PathBuf> {
    find_all(name).next()
}

/// Like [`find`], but returns every match.
pub fn find_all(name: impl AsRef<OsStr>) -> impl Iterator<Item = PathBuf> {
    let dirs: Vec<_> = env::split_paths(&path()).filter(|dir| dir.is_absolute()).collect();
    let programs = dirs.into_iter().map(move |dir| dir.join(name.as_ref()));
    // A searchable directory would also pass the `EXEC_OK` check.
    programs.filter(|program| program.is_file() && access(program, Access::EXEC_OK).is_ok())
}

/// Creates a command that is looked up in [`path`] and inherits it as its `PATH`.
pub fn command(name: &str) -> Command {
    let mut command = Command::new(name);
    command.env("PATH", path());
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_path_includes_sbin_directories() {
        assert!(path().to_string_lossy().ends_with(":/usr/sbin:/sbin"));
        assert_eq!(find("sh").map(|sh| sh.is_file()), Some(true));
        assert_eq!(find("no such program"), None);

        let output = command("sh").args(["-c", "echo $PATH"]).output().unwrap();
        assert!(output.stdout.ends_with(b"/usr/sbin:/sbin\n"), "{output:?}");
    }
}
