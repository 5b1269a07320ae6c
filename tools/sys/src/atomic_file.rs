//! Writes the output file of a command. A regular file is replaced atomically where possible, so that readers see
//! either the old contents or the new ones.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Write};
use std::os::fd::{FromRawFd, RawFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{
    Access, FallocateFlags, OFlags, PROC_SUPER_MAGIC, XattrFlags, access, fallocate, fcntl_getfl,
    fremovexattr, fsetxattr, getxattr, statfs,
};
use rustix::io::Errno;
use tempfile::NamedTempFile;

use crate::error::CommandError;
use crate::escape::escape_path;

/// The kernel's limit on the symlinks in one path.
const MAX_SYMLINKS: usize = 40;
const ACL_XATTR: &str = "system.posix_acl_access";
/// The kernel's limit on the value of an extended attribute.
const MAX_XATTR_BYTES: usize = 65_536;

/// What an output path refers to, after symlinks have been followed.
pub enum Destination {
    /// A descriptor of this process, named by a path such as /dev/stdout or /dev/fd/3.
    Descriptor(RawFd),
    /// A FIFO, a device, or a descriptor of another process.
    Stream(PathBuf),
    /// A regular file, which need not exist yet.
    File(PathBuf),
}

impl Destination {
    /// Follows the symlinks at the end of `path`. The last link may be dangling.
    pub fn of(path: &Path) -> io::Result<Self> {
        let mut path = path.to_owned();
        for _ in 0..=MAX_SYMLINKS {
            let dir = parent_dir(&path);
            if let Ok(target) = fs::read_link(&path) {
                // A link in /proc refers to an open file. The file may no longer have the name that the link shows.
                if statfs(dir)?.f_type == PROC_SUPER_MAGIC {
                    return Ok(own_descriptor(&path).map_or(Self::Stream(path), Self::Descriptor));
                }
                path = dir.join(target);
                continue;
            }

            let name = path.as_os_str().as_encoded_bytes().rsplit(|byte| *byte == b'/').next();
            let can_be_created = !matches!(name, Some(b"" | b"."));
            return match fs::metadata(&path) {
                Ok(found) if found.is_file() => Ok(Self::File(path)),
                Ok(found) if found.is_dir() => Err(Errno::ISDIR.into()),
                Ok(found) if found.file_type().is_socket() => Err(Errno::NXIO.into()),
                Ok(_) => Ok(Self::Stream(path)),
                Err(error) if error.kind() == io::ErrorKind::NotFound && can_be_created => {
                    Ok(Self::File(path))
                }
                Err(error) => Err(error),
            };
        }
        Err(Errno::LOOP.into())
    }
}

/// Writes `text` to `path`. Symlinks are followed and kept. A descriptor, FIFO or device is written to, and loses
/// no earlier output.
///
/// An existing regular file keeps its permissions, owner and hard links. It is replaced atomically if that
/// preserves them, and is otherwise overwritten in place. `mode`, if set, gives the permissions of a new file
/// regardless of the umask.
pub fn write_atomically(path: &Path, text: &str, mode: Option<u32>) -> io::Result<()> {
    match Destination::of(path)? {
        Destination::Descriptor(fd) => duplicate_for_writing(fd)?.write_all(text.as_bytes()),
        Destination::Stream(path) => {
            let mut stream = File::options().append(true).custom_flags(libc::O_NOCTTY).open(path)?;
            stream.write_all(text.as_bytes())
        }
        Destination::File(path) => match fs::metadata(&path) {
            Ok(old) => rewrite(&path, &old, text),
            Err(_) => create(&path, text, mode),
        },
    }
}

/// Fails if [`write_atomically`] cannot write to `path`. Changes nothing, so a command can call this before
/// slow or irreversible work.
pub fn check_output(path: &Path) -> io::Result<()> {
    match Destination::of(path)? {
        Destination::Descriptor(fd) => duplicate_for_writing(fd).map(drop),
        Destination::Stream(path) => Ok(access(path, Access::WRITE_OK)?),
        Destination::File(path) => match create_temporary(&path, 0o600) {
            // One byte is enough to detect a full file system.
            Ok(mut new) => new.as_file_mut().write_all(b"\n"),
            Err(error) if is_denied(&error) && is_writable(&path) => Ok(()),
            Err(error) => Err(error),
        },
    }
}

/// Fails if `output`, the value of `option`, is one of the files or disks that the same command reads.
pub fn check_not_input(
    option: &str,
    output: Option<&Path>,
    inputs: impl IntoIterator<Item = impl AsRef<Path>>,
) -> Result<(), CommandError> {
    let Some(Ok(output)) = output.map(fs::metadata) else { return Ok(()) };
    let is_output = |input: Metadata| {
        if input.file_type().is_block_device() {
            return output.file_type().is_block_device() && input.rdev() == output.rdev();
        }
        input.is_file() && (input.dev(), input.ino()) == (output.dev(), output.ino())
    };

    for input in inputs {
        if fs::metadata(&input).is_ok_and(is_output) {
            let input = escape_path(input.as_ref());
            return Err(CommandError::usage(format!(
                "{option} would write to the input {input}; name another file"
            )));
        }
    }
    Ok(())
}

/// Fails if `output` has the contents of an input, as happens if the user swaps or omits an argument. `kind` names
/// that input in the message. `is_input` is called only for a nonempty regular file, and never for a stream.
pub fn check_contents_not_input(
    output: Option<&Path>,
    kind: &str,
    is_input: impl FnOnce(&Path) -> bool,
) -> Result<(), CommandError> {
    let Some(Ok(Destination::File(path))) = output.map(Destination::of) else { return Ok(()) };
    if fs::metadata(&path).is_ok_and(|file| file.len() > 0) && is_input(&path) {
        let path = escape_path(&path);
        return Err(CommandError::usage(format!("the output file {path} is {kind}; name another file")));
    }
    Ok(())
}

fn create(path: &Path, text: &str, mode: Option<u32>) -> io::Result<()> {
    let temp_file = create_temporary(path, 0o666)?;
    if let Some(mode) = mode {
        temp_file.as_file().set_permissions(Permissions::from_mode(mode))?;
    }
    commit(temp_file, path, text)
}

fn rewrite(path: &Path, old: &Metadata, text: &str) -> io::Result<()> {
    if old.nlink() > 1 && is_writable(path) {
        return overwrite(path, text);
    }
    match replace(path, old, text) {
        Err(error) if is_denied(&error) && is_writable(path) => overwrite(path, text),
        result => result,
    }
}

/// Replaces `path` with a new file that has the owner and permissions of `old`.
fn replace(path: &Path, old: &Metadata, text: &str) -> io::Result<()> {
    let temp_file = create_temporary(path, 0o600)?;

    let file = temp_file.as_file();
    if fchown(file, Some(old.uid()), Some(old.gid())).is_err() {
        if is_writable(path) {
            return overwrite(path, text);
        }
        // The file cannot be written without changing its owner. The group can still be kept if it is ours.
        let _ = fchown(file, None, Some(old.gid()));
    }

    let mut acl = vec![0; MAX_XATTR_BYTES];
    if let Ok(length) = getxattr(path, ACL_XATTR, &mut acl[..]) {
        fsetxattr(file, ACL_XATTR, &acl[..length], XattrFlags::empty())?;
    } else {
        // The new file may have inherited the default ACL of its directory.
        let _ = fremovexattr(file, ACL_XATTR);
    }

    // Some file systems, such as FAT, give all files the same mode and refuse to change it.
    if file.metadata()?.mode() != old.mode() {
        file.set_permissions(Permissions::from_mode(old.mode() & 0o777))?;
    }
    commit(temp_file, path, text)
}

fn commit(mut new: NamedTempFile, path: &Path, text: &str) -> io::Result<()> {
    new.as_file_mut().write_all(text.as_bytes())?;
    // Network file systems report a full disk only when the data is flushed.
    new.as_file().sync_data()?;
    new.persist(path).map(drop).map_err(|error| error.error)
}

fn overwrite(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().write(true).open(path)?;
    let length = text.len() as u64;

    // Reserve the space first, so that a full disk leaves the old contents intact.
    if let Err(errno @ (Errno::NOSPC | Errno::DQUOT)) = fallocate(&file, FallocateFlags::KEEP_SIZE, 0, length)
    {
        return Err(errno.into());
    }

    file.write_all(text.as_bytes())?;
    file.set_len(length)?;
    file.sync_data()
}

/// Creates a temporary file in the directory of `path`.
fn create_temporary(path: &Path, mode: u32) -> io::Result<NamedTempFile> {
    let dir = parent_dir(path);
    // Check the directory first. An error from tempfile would contain the temporary name, which means nothing
    // to the user.
    access(dir, Access::WRITE_OK)?;
    tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(dir)
}

/// Whether a replacement failed because the directory is not writable or the file is a mount point.
fn is_denied(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::ACCESS | Errno::PERM | Errno::ROFS | Errno::BUSY))
}

fn is_writable(path: &Path) -> bool {
    access(path, Access::WRITE_OK).is_ok()
}

fn parent_dir(path: &Path) -> &Path {
    path.parent().filter(|dir| *dir != Path::new("")).unwrap_or(Path::new("."))
}

/// Returns N if `link` is /proc/self/fd/N under any name of that directory.
fn own_descriptor(link: &Path) -> Option<RawFd> {
    let dir = fs::canonicalize(parent_dir(link)).ok()?;
    let is_same = |own| fs::canonicalize(own).is_ok_and(|own| own == dir);
    if !is_same("/proc/self/fd") && !is_same("/proc/thread-self/fd") {
        return None;
    }
    link.file_name()?.to_str()?.parse().ok()
}

/// A duplicate shares its file offset with the other writers. Reopening the path would overwrite their output.
fn duplicate_for_writing(fd: RawFd) -> io::Result<File> {
    // SAFETY: fcntl(2) takes no pointers here, and nothing else owns the descriptor that it returns.
    let file = match unsafe { libc::fcntl(fd, libc::F_DUPFD_CLOEXEC, 0) } {
        -1 => return Err(io::Error::last_os_error()),
        // SAFETY: see above.
        duplicate => unsafe { File::from_raw_fd(duplicate) },
    };
    if !fcntl_getfl(&file)?.intersects(OFlags::WRONLY | OFlags::RDWR) {
        return Err(Errno::BADF.into());
    }
    Ok(file)
}
