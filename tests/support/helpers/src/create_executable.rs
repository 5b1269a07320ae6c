//! Creates executable files for tests.
//!
//! Each file is written by a child process, so that this process never has it open for writing. Otherwise a
//! child that another test has just forked could inherit the descriptor, and execve(2) of the file would fail
//! with `ETXTBSY`.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

/// Writes a script that all users can execute. Panics on failure.
pub fn script(path: &Path, text: &str) {
    let mut writer = Command::new("sh");
    writer.args(["-c", "cat >\"$0\" && chmod 755 \"$0\""]).arg(path).stdin(Stdio::piped());
    let mut writer = writer.spawn().expect("sh");
    // The pipe is closed at the end of this statement, which ends `cat`.
    writer.stdin.take().expect("a pipe").write_all(text.as_bytes()).expect("text");
    assert!(writer.wait().expect("sh").success(), "{} cannot be written", path.display());
}

/// Copies a program to `to` and makes it executable for all users. Panics on failure.
pub fn copy(program: &Path, to: &Path) {
    let mut copier = Command::new("install");
    let copied = copier.args(["-m", "755"]).arg(program).arg(to).status();
    assert!(copied.expect("install").success(), "{} cannot be copied", program.display());
}
