//! The `exec` fence action, which starts a program. Everything is prepared at node startup: the program is
//! looked up and opened, its environment is collected, and a thread waits for the fence reason.
//!
//! The program cannot extend the fence's deadline. Starting it copies no memory and takes no locks, and it inherits
//! none of the daemon's descriptors.
//!
//! The program is executed through its descriptor, so that replacing the file has no effect. An interpreter would then
//! know a script only as /dev/fd/3, so a script is executed by its path if that still leads to the same file.
//! Otherwise its `$0` is /dev/fd/3. A hung mount on that path blocks the child, so the script does not run. Writing to
//! the opened file does change what runs.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::fs::File;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{env, io, ptr};

use rustix::fs::{Access, CWD, FileType, Mode, OFlags, access, fstat, openat, stat};
use rustix::process::{Pid, WaitOptions, waitpid};
use uo2cb_control::fence_record::reason;
use uo2cb_sys::escape::strip_errno;
use uo2cb_sys::exec_error::check_interpreter;
use uo2cb_sys::hang_detection::try_run_with_timeout;
use uo2cb_sys::procfs::fd_path;
use uo2cb_sys::which;

use crate::daemon::fence::exit::worker::Worker;
use crate::daemon::fence::exit::{FenceHook, register, remaining_time};
use crate::daemon::fence::identity::NodeIdentity;
use crate::daemon::log::Log;
use crate::daemon::threads;
use crate::error::Error;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// A fence stops waiting for the program's start this long before its deadline, so that the log can still be written.
const LOG_RESERVE: Duration = Duration::from_millis(120);
/// How long a fence waits for a script to exit. The interpreter opens the script by its path, so a caller that removes
/// the script as soon as the daemon has exited would otherwise keep it from running.
const SCRIPT_GRACE_PERIOD: Duration = Duration::from_millis(150);
const SCRIPT_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The descriptor number of the program's file in the child. The interpreter of a replaced script reads
/// the script through it.
const PROGRAM_FD: c_int = 3;
const PROGRAM_FD_PATH: &CStr = c"/proc/self/fd/3";
/// The descriptors for the child are kept at or above this number, so that the child's dup2(2) calls onto
/// lower numbers do not overwrite them.
const MIN_SOURCE_FD: c_int = 10;
const STACK_BYTES: usize = 64 * 1024;
const VARIABLE_PREFIX: &[u8] = b"UO2CB_FENCE_";

#[derive(Debug)]
pub(crate) struct Exec {
    worker: Worker,
    log: Log,
}

impl Exec {
    pub(crate) fn prepare(
        program: &Path,
        identity: &Arc<NodeIdentity>,
        log: &Log,
    ) -> Result<Arc<Self>, Error> {
        let failed = |error| Error::FenceProgram(program.to_owned(), error);
        let name = program.to_owned();
        let opened = try_run_with_timeout(LOOKUP_TIMEOUT, move || find(&name))
            .map_err(failed)?
            .unwrap_or_else(|| Err(io::Error::other("a file system in its path is not responding")));
        let mut launcher = Launcher::new(program, opened.map_err(failed)?).map_err(failed)?;

        let identity = Arc::clone(identity);
        let worker_log = log.clone();
        let start = move |why: String| {
            if let Err(error) = launcher.start(&identity, &why) {
                worker_log.warn(&format!("cannot start the fence program: {}", strip_errno(&error)));
            }
            // Report success even if the program did not start, because the fence has nothing more to wait
            // for.
            true
        };

        let worker = Worker::start("fence-exec", threads::spawn_urgent, start).map_err(Error::System)?;
        let exec = Arc::new(Self { worker, log: log.clone() });
        register(&exec);
        Ok(exec)
    }
}

impl FenceHook for Exec {
    fn report_reason(&self, why: &str) {
        let _ = self.worker.submit(why.to_owned());
    }

    fn finish(&self) {
        if !self.worker.wait(remaining_time().saturating_sub(LOG_RESERVE)) {
            self.log.warn(
                "the fence program has not started in time and might not run; check that it has done its work",
            );
        }
    }
}

struct Program {
    file: OwnedFd,
    /// The absolute path, if the program is a script. As in a direct run, symlinks are not resolved.
    script_path: Option<CString>,
}

/// Opens the program. A name without a slash is looked up in `PATH` and then in the system directories.
fn find(program: &Path) -> io::Result<Program> {
    if program.as_os_str().as_bytes().contains(&b'/') {
        return open(program);
    }
    open(&which::find(program).ok_or_else(|| io::Error::other("not found in PATH"))?)
}

fn open(program: &Path) -> io::Result<Program> {
    // Use `O_PATH`, because the user may have execute permission without read permission.
    let file = openat(CWD, program, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    if FileType::from_raw_mode(fstat(&file)?.st_mode) != FileType::RegularFile {
        return Err(io::Error::other("not a regular file"));
    }
    let fd_path = fd_path(&file);
    access(&fd_path, Access::EXEC_OK)?;

    let mut script_path = None;
    if let Ok(readable) = File::open(&fd_path) {
        let mut magic = [0; 4];
        let length = readable.read_at(&mut magic, 0)?;
        if magic[..length].starts_with(b"#!") {
            let path = std::path::absolute(program).unwrap_or_else(|_| program.to_owned());
            script_path = Some(CString::new(path.into_os_string().into_vec())?);
        } else if magic != *b"\x7fELF" {
            return Err(io::Error::other("not an ELF executable or a script that starts with #!"));
        }
        check_interpreter(&readable, &env::var_os("PATH").unwrap_or_default()).map_err(io::Error::other)?;
    }
    Ok(Program { file: rustix::io::fcntl_dupfd_cloexec(&file, MIN_SOURCE_FD)?, script_path })
}

struct Launcher {
    program: Program,
    null: OwnedFd,
    name: CString,
    /// The environment that this process had when the node started.
    environment: Vec<CString>,
    stack: Vec<u8>,
}

impl Launcher {
    fn new(name: &Path, program: Program) -> io::Result<Self> {
        let null = openat(CWD, "/dev/null", OFlags::RDWR | OFlags::CLOEXEC, Mode::empty())?;
        let environment = env::vars_os().filter_map(|(name, value)| {
            let name = name.into_vec();
            let value = value.into_vec();
            let ours = name.starts_with(VARIABLE_PREFIX);
            if ours {
                return None;
            }
            CString::new([&name, &b"="[..], &value].concat()).ok()
        });
        Ok(Self {
            program,
            null: rustix::io::fcntl_dupfd_cloexec(&null, MIN_SOURCE_FD)?,
            name: CString::new(name.as_os_str().as_bytes())?,
            environment: environment.collect(),
            stack: vec![0; STACK_BYTES],
        })
    }

    /// Starts the program. Returns once the child has called exec, and a script has had its grace period.
    fn start(&mut self, identity: &NodeIdentity, why: &str) -> io::Result<()> {
        let names = identity.names();
        let num = names.num.map(|num| num.to_string()).unwrap_or_default();
        let variables: [(&str, &[u8]); 5] = [
            ("CLUSTER", &names.cluster),
            ("NODE", &names.node),
            ("NODE_NUM", num.as_bytes()),
            ("METHOD", identity.method().as_str().as_bytes()),
            ("REASON", reason(why).as_bytes()),
        ];
        let fence_variables = variables.map(|(name, value)| {
            let value: Vec<u8> = value.iter().copied().filter(|byte| *byte != 0).collect();
            CString::new([VARIABLE_PREFIX, name.as_bytes(), b"=", &value].concat()).unwrap_or_default()
        });

        let pointers = self.environment.iter().chain(&fence_variables).map(|variable| variable.as_ptr());
        let environment: Vec<_> = pointers.chain([ptr::null()]).collect();
        let arguments = [self.name.as_ptr(), ptr::null()];

        let mut context = ChildContext {
            program: self.program.file.as_raw_fd(),
            script_path: self.program.script_path.as_deref(),
            null: self.null.as_raw_fd(),
            arguments: arguments.as_ptr(),
            environment: environment.as_ptr(),
            exec_errno: 0,
        };
        let child = context.run(&mut self.stack)?;
        if let (Some(child), Some(_)) = (Pid::from_raw(child), &self.program.script_path) {
            wait_for_script(child);
        }
        Ok(())
    }
}

fn wait_for_script(child: Pid) {
    let end = remaining_time().saturating_sub(SCRIPT_GRACE_PERIOD).max(2 * LOG_RESERVE);
    while remaining_time() > end && matches!(waitpid(Some(child), WaitOptions::NOHANG), Ok(None)) {
        std::thread::sleep(SCRIPT_POLL_INTERVAL);
    }
}

/// The arguments for the child process, which shares this process's memory until it calls execveat(2).
struct ChildContext<'a> {
    program: c_int,
    script_path: Option<&'a CStr>,
    null: c_int,
    arguments: *const *const c_char,
    environment: *const *const c_char,
    /// The errno if the program could not be started, else 0.
    exec_errno: c_int,
}

impl ChildContext<'_> {
    /// Starts the child in the same way as posix_spawn(3). posix_spawn itself is not used, because it cannot
    /// execute a file by descriptor.
    fn run(&mut self, stack: &mut [u8]) -> io::Result<libc::pid_t> {
        let top = stack.as_mut_ptr_range().end;
        let top = top.wrapping_sub(top.addr() % 16).cast::<c_void>();
        let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD;
        let context = ptr::from_mut(self).cast::<c_void>();

        // SAFETY: the signal sets are initialized by `sigfillset` and the first `pthread_sigmask`.
        // `CLONE_VFORK` suspends this thread until the child has called exec or exited, so the child has
        // exclusive access to `self` and to the stack, which is large enough. All signals are blocked, so
        // none of this process's handlers runs in the child.
        let (child, error) = unsafe {
            let mut all = std::mem::zeroed();
            let mut before = std::mem::zeroed();
            libc::sigfillset(&mut all);
            libc::pthread_sigmask(libc::SIG_SETMASK, &all, &mut before);
            let child = libc::clone(child_main, top, flags, context);
            let error = io::Error::last_os_error();
            libc::pthread_sigmask(libc::SIG_SETMASK, &before, ptr::null_mut());
            (child, error)
        };

        // Read the field as volatile, because the child writes it without the compiler knowing.
        // SAFETY: `self.exec_errno` is valid for reads.
        match unsafe { ptr::read_volatile(&self.exec_errno) } {
            _ if child < 0 => Err(error),
            0 => Ok(child),
            errno => Err(io::Error::from_raw_os_error(errno)),
        }
    }
}

/// Runs in the child until execveat(2) replaces it with the program. Makes only system calls.
extern "C" fn child_main(context: *mut c_void) -> c_int {
    // SAFETY: `context` is valid and no other thread uses it meanwhile; see `run`. The calls take only
    // integers and pointers into `context` or this stack.
    unsafe {
        let context = &mut *context.cast::<ChildContext<'_>>();
        libc::setsid();
        for stream in 0..=2 {
            libc::dup2(context.null, stream);
        }
        libc::dup2(context.program, PROGRAM_FD);
        // Close the inherited descriptors before execveat(2), which may hang on the program's disk. A hung
        // child must not keep the node's mounts and sockets open.
        uo2cb_sys::close_range::close_from(PROGRAM_FD + 1);

        let mut default: libc::sigaction = std::mem::zeroed();
        default.sa_sigaction = libc::SIG_DFL;
        for signal in 1..=64 {
            libc::sigaction(signal, &default, ptr::null_mut());
        }
        let mut none = std::mem::zeroed();
        libc::sigemptyset(&mut none);
        libc::sigprocmask(libc::SIG_SETMASK, &none, ptr::null_mut());

        let arguments = context.arguments;
        let environment = context.environment;
        if let Some(path) = context.script_path {
            if leads_to_program(path) {
                libc::fcntl(PROGRAM_FD, libc::F_SETFD, libc::FD_CLOEXEC);
                libc::execve(path.as_ptr(), arguments, environment);
            }
            // Perl reads the descriptor itself instead of opening /dev/fd/3, which `O_PATH` does not allow.
            libc::dup2(libc::open(PROGRAM_FD_PATH.as_ptr(), libc::O_RDONLY | libc::O_CLOEXEC), PROGRAM_FD);
        }
        libc::syscall(
            libc::SYS_execveat,
            PROGRAM_FD,
            c"".as_ptr(),
            arguments,
            environment,
            libc::AT_EMPTY_PATH,
        );
        let errno = *libc::__errno_location();
        ptr::write_volatile(&mut context.exec_errno, errno);
        libc::_exit(127)
    }
}

/// Whether `path` leads to the file that was opened at startup. Only the child calls this, because it may hang.
fn leads_to_program(path: &CStr) -> bool {
    let (Ok(found), Ok(opened)) = (stat(path), stat(PROGRAM_FD_PATH)) else { return false };
    found.st_dev == opened.st_dev && found.st_ino == opened.st_ino
}
