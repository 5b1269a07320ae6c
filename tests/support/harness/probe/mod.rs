//! The probe reads operations, one per line, executes them as system calls, and prints their results.
//!
//! A line consists of a verb and its arguments, separated by single spaces and escaped as in
//! [`crate::op_escaping`]. The result is `ok`, `ok DATA`, the name of an errno, or `?` for an invalid line.
//! Empty lines and lines that start with `#` produce no result.
//!
//! The probe starts in the root of the tree. Paths are passed unchanged unless they have one of these
//! prefixes:
//!
//! - `@` is the absolute path of the tree's root.
//! - `^` is a scratch directory outside the tree.
//! - `~` is the debugfs root.
//! - `+0` is the first disk, `+1` the second, and so on.

mod args;
mod background_ops;
mod base_paths;
mod descriptor_ops;
mod errno;
mod flags;
mod path_ops;
mod readdir;
mod region_ops;
mod stat;
mod tree_reset;

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::Permissions;
use std::io::{BufRead as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::ExitCode;

use rustix::io::Errno;
use rustix::process::{Gid, Signal, Uid, set_parent_process_death_signal};
use rustix::thread;

use args::Args;
use base_paths::BasePaths;
pub(crate) use tree_reset::remove_objects;

/// Any result of an operation other than `ok`.
enum Failure {
    Errno(Errno),
    Invalid,
    /// A result that is printed as it is, without the prefix `ok`. It need not be an error: the verbs `end`
    /// and `periods` always return their output this way.
    Text(String),
}

impl From<Errno> for Failure {
    fn from(errno: Errno) -> Self {
        Self::Errno(errno)
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Errno::from_io_error(&error).map_or(Self::Invalid, Self::Errno)
    }
}

/// The outcome of an operation. On success it holds the data to print, which may be empty.
type OpResult = Result<String, Failure>;

/// Runs operations against one tree; holds the descriptors that they open.
#[derive(Default)]
pub(crate) struct Probe {
    paths: BasePaths,
    descriptors: HashMap<String, OwnedFd>,
    streams: HashMap<String, readdir::Stream>,
    marks: HashMap<String, stat::Times>,
    background: HashMap<String, background_ops::Child>,
}

impl Probe {
    /// Creates a probe in this process, whose working directory must be `root`.
    pub(crate) fn new(root: &Path, scratch: &Path) -> Self {
        let paths = BasePaths { root: root.into(), scratch: scratch.into(), ..BasePaths::default() };
        Self { paths, ..Self::default() }
    }

    /// Executes one line and formats its result.
    pub(crate) fn run_line(&mut self, line: &str) -> String {
        match self.execute(line) {
            Ok(data) if data.is_empty() => "ok".to_owned(),
            Ok(data) => format!("ok {data}"),
            Err(Failure::Errno(errno)) => errno::name(errno),
            Err(Failure::Invalid) => "?".to_owned(),
            Err(Failure::Text(text)) => text,
        }
    }

    fn execute(&mut self, line: &str) -> OpResult {
        match line.split_once(' ') {
            Some(("as", rest)) => {
                let (id, operation) = rest.split_once(' ').ok_or(Failure::Invalid)?;
                self.execute_as(id.parse().map_err(|_| Failure::Invalid)?, operation)
            }
            Some(("bg", rest)) => self.start(rest),
            Some(("until", rest)) => self.until(rest),
            Some(("periods", rest)) => self.periods(rest),
            _ => {
                let mut tokens = line.split(' ');
                let verb = tokens.next().unwrap_or_default();
                let paths = self.paths.clone();
                self.path_verb(verb, &mut Args::new(tokens, &paths))
            }
        }
    }

    /// Executes an operation as another user, in a temporary thread. Linux credentials are per thread, so the
    /// rest of the probe keeps its IDs. The thread shares the probe's descriptors and working directory.
    fn execute_as(&mut self, id: u32, operation: &str) -> OpResult {
        let work = || {
            let (uid, gid) = (Uid::from_raw(id), Gid::from_raw(id));
            thread::set_thread_groups(&[])?;
            thread::set_thread_res_gid(gid, gid, gid)?;
            thread::set_thread_res_uid(uid, uid, uid)?;
            self.execute(operation)
        };
        std::thread::scope(|scope| scope.spawn(work).join()).unwrap_or(Err(Failure::Invalid))
    }
}

/// `args` must not include the program name.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    let args: Vec<OsString> = args.collect();
    let outcome = match args.as_slice() {
        [flag, root] if flag == "--clean" => tree_reset::clean(root.as_ref()),
        [flag, rest @ ..] if flag == "--one" => BasePaths::parse(rest).and_then(|paths| {
            set_parent_process_death_signal(Some(Signal::KILL))?;
            background_ops::reset_signals()?;
            background_ops::catch_signal()?;
            run(paths)
        }),
        _ => BasePaths::parse(&args).and_then(run_in_scratch),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("probe: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the probe with a new scratch directory, which contains a directory `d` and a file `f`.
fn run_in_scratch(mut paths: BasePaths) -> std::io::Result<()> {
    // Operations that run as other users need access too.
    let mode = Permissions::from_mode(0o755);
    let scratch = tempfile::Builder::new().permissions(mode).tempdir()?;
    std::fs::create_dir(scratch.path().join("d"))?;
    std::fs::write(scratch.path().join("f"), "0123456789")?;
    paths.scratch = scratch.path().into();
    run(paths)
}

fn run(paths: BasePaths) -> std::io::Result<()> {
    std::env::set_current_dir(&paths.root)?;
    let mut probe = Probe { paths, ..Probe::default() };
    let mut out = std::io::stdout().lock();
    for line in std::io::stdin().lock().lines() {
        let line = line?;
        if is_operation(&line) {
            writeln!(out, "{}", probe.run_line(&line))?;
        }
    }
    Ok(())
}

/// Whether a line is an operation, as opposed to an empty line or a comment.
pub(crate) fn is_operation(line: &str) -> bool {
    !line.is_empty() && !line.starts_with('#')
}
