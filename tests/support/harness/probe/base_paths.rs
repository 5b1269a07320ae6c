//! The paths that differ between hosts and guests. Operation lists refer to each by a one-character prefix.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

/// The base paths that an operation list can refer to.
#[derive(Clone, Debug, Default)]
pub(super) struct BasePaths {
    /// `@`: the root of the tree.
    pub(super) root: PathBuf,
    /// `^`: a scratch directory outside the tree.
    pub(super) scratch: PathBuf,
    /// `~`: the debugfs root.
    pub(super) debugfs: PathBuf,
    /// `+0` and so on: block devices.
    pub(super) disks: Vec<PathBuf>,
}

impl BasePaths {
    /// Parses `[--scratch DIR] ROOT [DEBUGFS [DISK]...]`. `--scratch` names an existing scratch directory.
    pub(super) fn parse(args: &[OsString]) -> io::Result<Self> {
        let (scratch, args) = match args {
            [flag, scratch, rest @ ..] if flag == "--scratch" => (scratch.into(), rest),
            _ => (PathBuf::new(), args),
        };
        let mut paths = args.iter().map(PathBuf::from);
        let usage = "usage: probe --clean ROOT | probe ROOT [DEBUGFS [DISK]...]";
        let root = paths.next().ok_or_else(|| io::Error::other(usage))?;
        Ok(Self { root, scratch, debugfs: paths.next().unwrap_or_default(), disks: paths.collect() })
    }

    /// Returns the command-line arguments that [`parse`](Self::parse) turns back into this value.
    pub(super) fn to_args(&self) -> Vec<OsString> {
        let first = ["--scratch".into(), self.scratch.clone(), self.root.clone(), self.debugfs.clone()];
        first.into_iter().chain(self.disks.clone()).map(PathBuf::into_os_string).collect()
    }

    /// Resolves `+N` to the path of that disk.
    pub(super) fn disk(&self, token: &str) -> Option<&Path> {
        let number: usize = token.strip_prefix('+')?.parse().ok()?;
        self.disks.get(number).map(PathBuf::as_path)
    }

    /// Converts a kernel device name, such as `vda`, to the notation `+N`.
    pub(super) fn disk_token(&self, name: &str) -> Option<String> {
        let at = self.disks.iter().position(|disk| disk.file_name().is_some_and(|file| file == name))?;
        Some(format!("+{at}"))
    }
}
