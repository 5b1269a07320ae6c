//! Probe operations that take a path.

use rustix::fs::{
    AtFlags, CWD, FileType, Mode, OFlags, Timespec, Timestamps, UTIME_NOW, UTIME_OMIT, XattrFlags,
};
use rustix::process::{Gid, Uid};
use rustix::{fs, io, process};

use super::args::Args;
use super::{Failure, OpResult, Probe, flags};
use crate::op_escaping::escape;

impl Probe {
    /// Passes unknown verbs on to `status_verb`.
    pub(super) fn path_verb(&mut self, verb: &str, args: &mut Args<'_>) -> OpResult {
        match verb {
            "mkdir" => no_data(fs::mkdirat(CWD, args.path()?, args.mode(0o777)?)),
            "rmdir" => no_data(fs::unlinkat(CWD, args.path()?, AtFlags::REMOVEDIR)),
            "unlink" => no_data(fs::unlinkat(CWD, args.path()?, AtFlags::empty())),
            "create" => {
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
                no_data(fs::openat(CWD, args.path()?, flags, args.mode(0o644)?).map(drop))
            }
            "mknod" => {
                let path = args.path()?;
                let kind = flags::file_type(args.token()?)?;
                let is_device = matches!(kind, FileType::CharacterDevice | FileType::BlockDevice);
                // The major and minor numbers of /dev/null. Any device would work.
                let device = if is_device { fs::makedev(1, 3) } else { 0 };
                no_data(fs::mknodat(CWD, path, kind, args.mode(0o644)?, device))
            }
            "symlink" => no_data(fs::symlinkat(args.path()?, CWD, args.path()?)),
            "link" => no_data(fs::linkat(CWD, args.path()?, CWD, args.path()?, AtFlags::empty())),
            "rename" => {
                let old = args.path()?;
                let new = args.path()?;
                no_data(fs::renameat_with(CWD, old, CWD, new, flags::rename(args.optional())?))
            }
            "readlink" => Ok(escape(fs::readlinkat(CWD, args.path()?, Vec::new())?.to_bytes())),
            "cat" => Ok(escape(&contents(args)?)),
            // Equivalent to `echo DATA > FILE` in a shell.
            "put" => {
                let flags = OFlags::WRONLY | OFlags::TRUNC | OFlags::CLOEXEC;
                let path = args.path()?;
                let data = args.bytes()?;
                Ok(io::write(fs::openat(CWD, path, flags, Mode::empty())?, &data)?.to_string())
            }
            "chmod" => no_data(fs::chmodat(CWD, args.path()?, args.mode(0)?, AtFlags::empty())),
            "chown" => chown(args, AtFlags::empty()),
            "lchown" => chown(args, AtFlags::SYMLINK_NOFOLLOW),
            "utimens" => utimens(args, AtFlags::empty()),
            "lutimens" => utimens(args, AtFlags::SYMLINK_NOFOLLOW),
            "truncate" => no_data(truncate(&args.path()?, args.number()?)),
            "access" => no_data(fs::access(args.path()?, flags::access(args.token()?)?)),
            "getxattr" => {
                let mut value = [0; 256];
                let count = fs::getxattr(args.path()?, args.token()?, &mut value[..])?;
                Ok(escape(&value[..count]))
            }
            "setxattr" => {
                no_data(fs::setxattr(args.path()?, args.token()?, &args.bytes()?, XattrFlags::empty()))
            }
            "listxattr" => {
                let mut names = [0; 1024];
                let count = fs::listxattr(args.path()?, &mut names[..])?;
                Ok(escape(&names[..count]))
            }
            "removexattr" => no_data(fs::removexattr(args.path()?, args.token()?)),
            "chdir" => no_data(process::chdir(args.path()?)),
            "umask" => {
                process::umask(args.mode(0o022)?);
                Ok(String::new())
            }
            _ => self.status_verb(verb, args),
        }
    }
}

fn chown(args: &mut Args<'_>, how: AtFlags) -> OpResult {
    let path = args.path()?;
    let uid = args.number::<i64>()?;
    let gid = args.number::<i64>()?;
    // -1 leaves the ID unchanged.
    let uid = u32::try_from(uid).ok().map(Uid::from_raw);
    let gid = u32::try_from(gid).ok().map(Gid::from_raw);
    no_data(fs::chownat(CWD, path, uid, gid, how))
}

fn utimens(args: &mut Args<'_>, how: AtFlags) -> OpResult {
    let path = args.path()?;
    let times = Timestamps { last_access: time(args.token()?)?, last_modification: time(args.token()?)? };
    no_data(fs::utimensat(CWD, path, &times, how))
}

/// Reads the whole file named by the next argument.
pub(super) fn contents(args: &mut Args<'_>) -> Result<Vec<u8>, Failure> {
    let file = fs::openat(CWD, args.path()?, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
    let mut text = Vec::new();
    let mut page = [0; 4096];
    loop {
        match io::read(&file, &mut page)? {
            0 => return Ok(text),
            count => text.extend_from_slice(&page[..count]),
        }
    }
}

pub(super) fn no_data(result: io::Result<()>) -> OpResult {
    result?;
    Ok(String::new())
}

fn time(token: &str) -> Result<Timespec, Failure> {
    let special = |tv_nsec| Timespec { tv_sec: 0, tv_nsec };
    match token {
        "now" => Ok(special(UTIME_NOW)),
        "omit" => Ok(special(UTIME_OMIT)),
        _ => Ok(Timespec { tv_sec: token.parse().map_err(|_| Failure::Invalid)?, tv_nsec: 0 }),
    }
}

/// Calls truncate(2) directly, because ftruncate(2) may give different results.
fn truncate(path: &std::ffi::OsStr, length: i64) -> io::Result<()> {
    use rustix::path::Arg as _;
    path.into_with_c_str(|path| {
        // SAFETY: `path` is NUL-terminated and outlives the call, which does not keep the pointer.
        match unsafe { libc::truncate(path.as_ptr(), length) } {
            0 => Ok(()),
            _ => Err(io::Errno::from_io_error(&std::io::Error::last_os_error()).unwrap_or(io::Errno::IO)),
        }
    })
}
