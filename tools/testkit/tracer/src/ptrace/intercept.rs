//! Decides what happens to an intercepted system call.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;

use rustix::io::Errno;
use uo2cb_shadow_socket::TreeKind;
use uo2cb_sys::reset;

use super::action::{Action, Args, Correction, Failure, Rewrite};
use super::cpu::LEGACY_READS;
use super::disk_calls::DiskCall;
use super::lookup::{Entry, Found, Lookup, Place, is_in_process_dir};
use super::mount_table::MountTable;
use super::shadow_calls::{self, ShadowCall};
use super::syscall_table::{Follow, Operand, Operation, Syscall, Wait, describe};
use super::{disk_locks, listings};
use crate::{Config, HOSTNAME_FILE, semaphores};

/// The size of each of the six fields of `struct utsname`.
const UTSNAME_FIELD_BYTES: usize = 65;
/// The offset of `sun_path` in `struct sockaddr_un`.
const SUN_PATH_OFFSET: usize = 2;
/// The offset of `aio_fildes` in `struct iocb`.
const AIO_FILDES_OFFSET: u64 = 20;
/// The default of fs.aio-max-nr.
const MAX_AIO_REQUESTS: u64 = 65536;

/// A call at which a thread has stopped.
pub(super) struct Intercepted<'a> {
    pub(super) config: &'a Config,
    pub(super) mount_table: &'a MountTable,
    pub(super) lookup: Lookup<'a>,
    pub(super) args: Args,
}

impl Intercepted<'_> {
    pub(super) fn decide(&self, number: libc::c_long, call: Syscall) -> Result<Action, Failure> {
        match call {
            Syscall::File(operation, operand) => self.file_call(number, operation, operand),
            Syscall::Link(from, to) => {
                let source = self.find(from)?;
                let destination = self.find(to)?;
                match shadow_calls::link(&source, &destination)? {
                    Some(action) => Ok(action),
                    None => Ok(redirect(&[(from, source), (to, destination)]).into_action()),
                }
            }
            Syscall::Rename(from, to, flags) => {
                let source = self.find(from)?;
                let destination = self.find(to)?;
                if [&source, &destination].iter().any(|file| matches!(file.place, Place::Disk(_))) {
                    return Err(Errno::BUSY.into());
                }
                // A redirection would not follow its directory, so the command could then reach the host's file.
                let dir = source.real.strip_suffix(b"/").unwrap_or(&source.real);
                if !dir.is_empty() && !source.is_redirected && self.lookup.map.leads_to_pair(dir) {
                    return Err(Errno::BUSY.into());
                }

                let flags = flags.map_or(0, |index| self.args[index] as u32);
                match shadow_calls::rename(&source, &destination, flags)? {
                    Some(action) => Ok(action),
                    None => Ok(redirect(&[(from, source), (to, destination)]).into_action()),
                }
            }
            Syscall::SocketAddress(index) => self.socket_call(index),
            Syscall::Getcwd => self.getcwd(),
            Syscall::Uname => self.uname(),
            Syscall::SetHostname => self.set_hostname(),
            Syscall::Reboot => self.reboot(),
            Syscall::Mount(point) => self.mount(point),
            Syscall::Unmount(point) if self.find(point)?.is_redirected => Err(Errno::PERM.into()),
            Syscall::Unmount(_) => Ok(Action::Continue),
            Syscall::Wait(wait) => self.wait(wait),
            Syscall::Semget => self.semget(),
            // The tracer could not inspect a process that is not dumpable.
            Syscall::SetDumpable if self.args[..2] == [libc::PR_SET_DUMPABLE as u64, 0] => {
                Ok(Action::Return(0))
            }
            Syscall::SetDumpable | Syscall::SignalReturn => Ok(Action::Continue),
            Syscall::IoSubmit => self.io_submit(),
            Syscall::Lock => self.lock(),
            Syscall::ReadDirectory => Ok(listings::read_directory(self)),
            Syscall::Denied(errno) => Err(Errno::from_raw_os_error(errno).into()),
        }
    }

    /// Whether the call with this number is about a tree that is mounted.
    pub(super) fn is_on_mount(&self, number: libc::c_long) -> bool {
        use libc::{SYS_getdents64, SYS_pread64, SYS_preadv, SYS_preadv2, SYS_read, SYS_readv};
        let reads = [SYS_read, SYS_readv, SYS_pread64, SYS_preadv, SYS_preadv2, SYS_getdents64];

        let found = match describe(number) {
            Some(Syscall::File(_, file) | Syscall::Link(_, file) | Syscall::Rename(_, file, _)) => {
                self.find(file)
            }
            _ if reads.contains(&number) || LEGACY_READS.contains(&number) => {
                self.lookup.descriptor(self.args[0] as i32)
            }
            _ => return false,
        };
        matches!(found, Ok(Found { place: Place::Mounted(_), .. }))
    }

    fn find(&self, operand: Operand) -> Result<Found, Failure> {
        let fd = operand.fd.map_or(libc::AT_FDCWD, |index| self.args[index] as i32);
        let flags = operand.flags.map_or(0, |index| self.args[index] as i32);
        let address = operand.path.map_or(0, |index| self.args[index]);
        // Some calls take a null pointer for the descriptor's own file.
        if address == 0 && operand.fd.is_some() {
            return self.lookup.descriptor(fd);
        }

        let path = self.lookup.tracee.read_path(address)?;
        if path.is_empty() && flags & libc::AT_EMPTY_PATH != 0 {
            return self.lookup.descriptor(fd);
        }
        if path.is_empty() {
            return Ok(Found { real: path, is_redirected: false, place: Place::Outside });
        }

        let follow = match operand.follow {
            Follow::Always if flags & libc::AT_SYMLINK_NOFOLLOW != 0 => Follow::OnlyWithSlash,
            Follow::OnlyWithSlash if flags & libc::AT_SYMLINK_FOLLOW != 0 => Follow::Always,
            follow => follow,
        };
        self.lookup.path(fd, &path, follow)
    }

    fn file_call(
        &self,
        number: libc::c_long,
        operation: Operation,
        mut operand: Operand,
    ) -> Result<Action, Failure> {
        if let Operation::Open { flags } = operation {
            let flags = self.args[flags] as i32;
            if flags & libc::O_CREAT != 0 && flags & libc::O_EXCL != 0 {
                operand.follow = Follow::Never;
            } else if flags & libc::O_NOFOLLOW != 0 {
                operand.follow = Follow::OnlyWithSlash;
            }
        }
        let found = self.find(operand)?;

        let mut rewrite = Rewrite::default();
        match (operation, &found.place) {
            (_, &Place::Disk(disk)) => match self.disk_call(disk).decide(number, operation)? {
                Action::Rewrite(changed) => rewrite = changed,
                Action::Continue => {}
                other => return Ok(other),
            },
            (Operation::Statfs, Place::Mounted(tree) | Place::Shadow(Entry { tree, .. })) => {
                rewrite.on_success =
                    Some(Correction::FileSystemType { buffer: self.args[1], magic: magic(*tree) });
            }
            (_, Place::Shadow(entry)) => {
                let is_descriptor = operand.path.is_none_or(|index| self.args[index] == 0);
                let call = ShadowCall { call: self, real: &found.real, entry, is_descriptor };
                if let Some(action) = call.decide(operation)? {
                    return Ok(action);
                }
            }
            (Operation::Open { flags }, Place::Removed) if self.args[flags] as i32 & libc::O_PATH == 0 => {
                return Err(Errno::NOENT.into());
            }
            (Operation::Open { .. }, Place::Outside) if found.is_redirected => {
                self.mount_table.update(&self.lookup, &found.real).map_err(errno_of)?;
            }
            // configfs looks up a new link's target immediately, from the caller's working directory.
            (Operation::Symlink, Place::Mounted(_)) => match self.symlink_target() {
                Ok(target) if target.is_redirected => rewrite = rewrite.with_path(0, &target.real),
                Ok(_) | Err(Failure::Errno(_)) => {}
                Err(unreadable) => return Err(unreadable),
            },
            (Operation::Readlink { buffer }, Place::Outside) if is_in_process_dir(&found.real) => {
                let size = usize::try_from(self.args[buffer + 1] as i32).unwrap_or(0);
                match self.lookup.visible_target(&found.real) {
                    Some(mut text) if size > 0 => {
                        text.truncate(size);
                        return self.return_bytes(self.args[buffer], &text);
                    }
                    _ => {}
                }
            }
            _ => {}
        }

        rewrite.buffers.extend(redirect(&[(operand, found)]).buffers);
        Ok(rewrite.into_action())
    }

    pub(super) fn symlink_target(&self) -> Result<Found, Failure> {
        let target = self.lookup.tracee.read_path(self.args[0])?;
        if target.is_empty() {
            return Err(Errno::NOENT.into());
        }
        self.lookup.path(libc::AT_FDCWD, &target, Follow::Always)
    }

    fn return_bytes(&self, buffer: u64, bytes: &[u8]) -> Result<Action, Failure> {
        self.lookup.tracee.write(buffer, bytes)?;
        Ok(Action::Return(bytes.len() as u64))
    }

    fn socket_call(&self, index: usize) -> Result<Action, Failure> {
        let length = self.args[index + 1] as u32 as usize;
        if self.args[index] == 0 || !(SUN_PATH_OFFSET + 1..=size_of::<libc::sockaddr_un>()).contains(&length)
        {
            return Ok(Action::Continue);
        }
        let address = self.lookup.tracee.read(self.args[index], length)?;
        let (family, path) = address.split_at(SUN_PATH_OFFSET);
        let path = path.split(|byte| *byte == 0).next().unwrap_or_default();
        if family != (libc::AF_UNIX as u16).to_ne_bytes() || path.is_empty() {
            return Ok(Action::Continue);
        }

        let found = self.lookup.path(libc::AT_FDCWD, path, Follow::Always)?;
        if let Place::Shadow(_) = found.place {
            return Err(Errno::PERM.into());
        }
        if !found.is_redirected {
            return Ok(Action::Continue);
        }
        let address = [family, &found.real].concat();
        if address.len() > size_of::<libc::sockaddr_un>() {
            // A path through /proc/self/fd is how programs reach a socket with a long path. It still works.
            return if path.starts_with(b"/proc/") {
                Ok(Action::Continue)
            } else {
                Err(Errno::NAMETOOLONG.into())
            };
        }
        let values = vec![(index + 1, address.len() as u64)];
        Ok(Action::Rewrite(Rewrite { values, buffers: vec![(index, address)], ..Rewrite::default() }))
    }

    fn getcwd(&self) -> Result<Action, Failure> {
        let Some(mut path) = self.lookup.visible_target(&self.lookup.tracee.link(libc::AT_FDCWD)) else {
            return Ok(Action::Continue);
        };
        path.push(0);
        if path.len() as u64 > self.args[1] {
            return Err(Errno::RANGE.into());
        }
        self.return_bytes(self.args[0], &path)
    }

    /// A tree is always mounted at its usual place. A mount on another redirected path would be the host's.
    fn mount(&self, point: Operand) -> Result<Action, Failure> {
        let found = self.find(point)?;
        if !found.is_redirected {
            return Ok(Action::Continue);
        }

        let kind = self.lookup.tracee.read_path(self.args[2]).unwrap_or_default();
        match (self.lookup.map.tree_of(&found.real), &kind[..]) {
            (Some((TreeKind::Config, b"" | b"/")), b"configfs")
            | (Some((TreeKind::Debugfs, b"" | b"/")), b"debugfs") => Ok(Action::Return(0)),
            _ => Err(Errno::PERM.into()),
        }
    }

    fn wait(&self, wait: Wait) -> Result<Action, Failure> {
        let Some(index) = wait.mask.filter(|index| self.args[*index] != 0) else {
            return Ok(Action::BlockIgnoredSignals);
        };
        let tracee = self.lookup.tracee;
        let mask = tracee.read_words(self.args[index], 1)?[0] | tracee.status().signals.ignored;
        Ok(Action::Rewrite(Rewrite {
            buffers: vec![(index, mask.to_ne_bytes().into())],
            ..Rewrite::default()
        }))
    }

    fn hostname_file(&self) -> Option<OsString> {
        self.lookup.map.to_real(HOSTNAME_FILE.as_bytes()).map(OsString::from_vec)
    }

    fn set_hostname(&self) -> Result<Action, Failure> {
        let length = self.args[1] as u32 as usize;
        if length >= UTSNAME_FIELD_BYTES {
            return Err(Errno::INVAL.into());
        }
        let mut line = self.lookup.tracee.read(self.args[0], length)?;
        line.push(b'\n');
        fs::write(self.hostname_file().ok_or(Errno::PERM)?, line).map_err(errno_of)?;
        Ok(Action::Return(0))
    }

    fn reboot(&self) -> Result<Action, Failure> {
        let pipe = self.config.reset_pipe.as_ref().ok_or(Errno::PERM)?;
        if !reset::is_reset_call(&self.args) {
            return Err(Errno::INVAL.into());
        }
        reset::request(pipe).map_err(errno_of)?;

        // The thread sleeps until the node is killed.
        let values = (0..4).map(|index| (index, 0)).collect();
        Ok(Action::Rewrite(Rewrite { number: Some(libc::SYS_ppoll), values, ..Rewrite::default() }))
    }

    fn uname(&self) -> Result<Action, Failure> {
        let Some(Ok(line)) = self.hostname_file().map(fs::read) else { return Ok(Action::Continue) };
        let host = rustix::system::uname();
        let mut fields =
            [host.sysname(), c"", host.release(), host.version(), host.machine(), host.domainname()]
                .map(std::ffi::CStr::to_bytes);
        fields[1] = line.split(|byte| *byte == b'\n').next().unwrap_or_default();

        let mut result = Vec::new();
        for (count, field) in (1..).zip(fields) {
            result.extend(field.iter().take(UTSNAME_FIELD_BYTES - 1));
            result.resize(count * UTSNAME_FIELD_BYTES, 0);
        }
        self.lookup.tracee.write(self.args[0], &result)?;
        Ok(Action::Return(0))
    }

    fn semget(&self) -> Result<Action, Failure> {
        // libo2cb creates its sets with mode 0, which only root can use.
        let mut rewrite = Rewrite { values: vec![(2, self.args[2] | 0o600)], ..Rewrite::default() };
        let key = self.args[0] as i32;
        if key != libc::IPC_PRIVATE {
            let key = semaphores::private_key(&self.config.semaphores, key).map_err(|_| Errno::NOSPC)?;
            rewrite.values.push((0, key as u64));
        }
        Ok(Action::Rewrite(rewrite))
    }

    fn disk_call(&self, index: usize) -> DiskCall<'_> {
        DiskCall { call: self, disk: &self.config.disks[index] }
    }

    fn lock(&self) -> Result<Action, Failure> {
        // The command's own seccomp filter can cause a stop at any fcntl(2).
        let is_lock = disk_locks::COMMANDS.contains(&(self.args[1] as u32));
        match self.lookup.descriptor(self.args[0] as i32)?.place {
            Place::Disk(disk) if is_lock => self.disk_call(disk).lock(),
            _ => Ok(Action::Continue),
        }
    }

    fn io_submit(&self) -> Result<Action, Failure> {
        let tracee = self.lookup.tracee;
        for request in tracee.read_words(self.args[2], self.args[1].min(MAX_AIO_REQUESTS) as usize)? {
            let fd = tracee.read_words(request.wrapping_add(AIO_FILDES_OFFSET), 1)?[0] as i32;
            match self.lookup.descriptor(fd)?.place {
                Place::Shadow(_) => return Err(Errno::INVAL.into()),
                Place::Disk(disk) => self.disk_call(disk).submit(request)?,
                _ => {}
            }
        }
        Ok(Action::Continue)
    }
}

pub(super) fn errno_of(error: std::io::Error) -> Errno {
    Errno::from_io_error(&error).unwrap_or(Errno::IO)
}

/// Replaces the redirected paths with the real ones. The kernel ignores the descriptor of an absolute path.
fn redirect(files: &[(Operand, Found)]) -> Rewrite {
    let mut rewrite = Rewrite::default();
    for (operand, found) in files {
        if let (Some(index), true) = (operand.path, found.is_redirected) {
            rewrite = rewrite.with_path(index, &found.real);
        }
    }
    rewrite
}

/// The `f_type` of the kernel's file system.
fn magic(tree: TreeKind) -> i64 {
    match tree {
        TreeKind::Config => 0x6265_6570,
        TreeKind::Sysfs => libc::SYSFS_MAGIC,
        TreeKind::Debugfs => libc::DEBUGFS_MAGIC,
    }
}
