//! Helper processes that outlive the command for which they were started.

use std::ffi::CStr;
use std::fs::{DirEntry, File};
use std::io;
use std::os::fd::RawFd;

use rustix::process::{WaitOptions, setsid, waitpid};
use uo2cb_process::set_title;
use uo2cb_sys::error::name_task_limit;
use uo2cb_sys::process_tree;

/// Forks a process in a new session, which the sandbox's init adopts. Returns true in that process, which must end with
/// [`process_tree::exit_forked`].
pub(crate) fn fork_to_background(title: &CStr) -> io::Result<bool> {
    if let Some(child) = process_tree::fork().map_err(name_task_limit)? {
        return match waitpid(Some(child), WaitOptions::empty())?.and_then(|(_, status)| status.exit_status())
        {
            Some(0) => Ok(false),
            errno => Err(name_task_limit(io::Error::from_raw_os_error(errno.unwrap_or(libc::EINTR)))),
        };
    }

    let _ = setsid();
    set_title(title);
    match process_tree::fork() {
        Ok(None) => Ok(true),
        Ok(Some(_)) => process_tree::exit_forked(0),
        Err(error) => process_tree::exit_forked(error.raw_os_error().unwrap_or(libc::EAGAIN)),
    }
}

/// Releases the descriptors and the working directory that were inherited from the caller. If this process
/// kept an inherited pipe open, for example, the caller would have to wait for it to exit.
pub(crate) fn detach_from_caller() {
    if let Ok(null) = File::options().read(true).write(true).open("/dev/null") {
        let _ = rustix::stdio::dup2_stdin(&null);
        let _ = rustix::stdio::dup2_stdout(&null);
        let _ = rustix::stdio::dup2_stderr(&null);
    }

    let number = |entry: io::Result<DirEntry>| entry.ok()?.file_name().to_str()?.parse().ok();
    let open: Vec<RawFd> =
        std::fs::read_dir("/proc/self/fd").into_iter().flatten().filter_map(number).collect();
    for fd in open.into_iter().filter(|fd| *fd > 2) {
        // This process sets `FD_CLOEXEC` on all descriptors that it opens, so a descriptor without that flag
        // is inherited.
        // SAFETY: the calls take no pointers, and nothing in this process uses the inherited descriptors.
        unsafe {
            if libc::fcntl(fd, libc::F_GETFD) == 0 {
                libc::close(fd);
            }
        }
    }

    let _ = std::env::set_current_dir("/");
}
