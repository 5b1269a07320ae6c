//! The `--device` option.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;

/// A `--device` option: a host file, and its name in the sandbox's /dev.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Device {
    /// The file on the host.
    pub path: PathBuf,
    /// The last component of `NAME`, which is the disk's name in /dev and /sys.
    pub(crate) name: String,
    /// /dev/`NAME`, if `NAME` includes directories. It is a symlink to the disk, as udev would create.
    pub(crate) link: Option<PathBuf>,
    /// Whether the user may not write to the file on the host. In a user namespace, the owner of a file always may.
    pub(crate) is_read_only: bool,
}

impl Device {
    /// Formats the device as a `PATH=NAME` argument for another command line.
    pub fn to_arg(&self) -> OsString {
        let mut text = OsString::from(&self.path);
        text.push("=");
        match self.link.as_ref().and_then(|link| link.strip_prefix("/dev").ok()) {
            Some(link) => text.push(link),
            None => text.push(&self.name),
        }
        text
    }

    /// Replaces the file with a private copy, which is writable even if the file is not.
    pub fn use_copy(&mut self, copy: PathBuf) {
        self.path = copy;
        self.is_read_only = false;
    }

    /// The disk's paths in the sandbox.
    pub fn visible_paths(&self) -> impl Iterator<Item = PathBuf> {
        [Path::new("/dev").join(&self.name)].into_iter().chain(self.link.clone())
    }

    /// Parses `PATH` or `PATH=NAME`. Call this before entering a user namespace.
    pub fn parse(text: &OsStr) -> Result<Self, String> {
        let bytes = text.as_bytes();
        let (path, name) = match bytes.iter().rposition(|byte| *byte == b'=') {
            Some(at) => (&bytes[..at], &bytes[at + 1..]),
            None => (bytes, Path::new(text).file_name().unwrap_or_default().as_bytes()),
        };
        let path = Path::new(OsStr::from_bytes(path));
        let name = String::from_utf8_lossy(name);
        if path.as_os_str().is_empty() || name.split('/').any(|part| part.is_empty() || part.starts_with('.'))
        {
            return Err(
                "expected PATH or PATH=NAME, where NAME is relative to /dev, such as sdx or mapper/x".into(),
            );
        }

        let (name, link) = match name.rsplit_once('/') {
            Some((_, last)) => (last.to_owned(), Some(Path::new("/dev").join(&*name))),
            None => (name.into_owned(), None),
        };
        let is_read_only =
            matches!(access(path, Access::WRITE_OK), Err(Errno::ACCESS | Errno::PERM | Errno::ROFS));
        Ok(Self { path: path.to_owned(), name, link, is_read_only })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_arguments_are_parsed() {
        let device = |path: &str, name: &str| {
            Ok(Device { path: path.into(), name: name.into(), link: None, is_read_only: false })
        };
        let parse = |text: &str| Device::parse(OsStr::new(text));
        assert_eq!(parse("/a/disk.img"), device("/a/disk.img", "disk.img"));
        assert_eq!(parse("a=b=sdx"), device("a=b", "sdx"));
        assert_eq!(parse("a=disk/by-id/x").unwrap().to_arg(), "a=disk/by-id/x");
        for invalid in ["", "=x", "a=", "a=/dev/c", "a=b/", "a=b/../c", "a=..", "/"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
