//! Gives threads real-time priority with sched_setscheduler(2).

use std::io;

use crate::escape::strip_errno;

/// The lowest real-time priority, which is above all ordinary threads.
const REALTIME_PRIORITY: libc::c_int = 1;

/// Gives the calling thread real-time priority, so that it preempts all ordinary threads when it wakes.
pub fn make_current_thread_realtime() {
    let _ = raise(libc::SCHED_RESET_ON_FORK);
}

/// Gives another thread of this process real-time priority, because urgent work is waiting for it.
pub fn make_thread_realtime(thread: libc::pid_t) {
    let _ = set_realtime_priority(thread, libc::SCHED_RESET_ON_FORK);
}

/// Gives the calling thread real-time priority. Threads that it starts inherit the priority, unless `flags`
/// contains `SCHED_RESET_ON_FORK`.
pub fn raise(flags: libc::c_int) -> Result<(), String> {
    set_realtime_priority(0, flags)
}

/// Thread ID 0 means the calling thread.
fn set_realtime_priority(thread: libc::pid_t, flags: libc::c_int) -> Result<(), String> {
    let parameter = libc::sched_param { sched_priority: REALTIME_PRIORITY };
    // SAFETY: `parameter` is valid for the call.
    let done = unsafe { libc::sched_setscheduler(thread, libc::SCHED_RR | flags, &parameter) };
    if done == 0 { Ok(()) } else { Err(strip_errno(&io::Error::last_os_error())) }
}
