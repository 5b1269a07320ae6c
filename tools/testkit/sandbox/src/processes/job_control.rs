//! Makes job control work for a command that is not in the process group of the
//! [parent process](super::parent).
//!
//! The caller's shell knows only the parent's group. If the command's group is stopped for using the terminal, the
//! parent stops its own group too. After `fg`, it passes the terminal on to the command.

use nix::sys::signal::{SigSet, SigmaskHow, Signal, kill, killpg};
use nix::unistd::{Pid, getpgrp, tcgetpgrp, tcsetpgrp};
use uo2cb_process::signals::controlling_terminal;

/// The target of kill(2) that means the caller's process group.
const OWN_GROUP: Pid = Pid::from_raw(0);

/// The foreground process group of the controlling terminal. It is 0 if it belongs to another PID namespace.
fn foreground_group() -> Option<Pid> {
    tcgetpgrp(controlling_terminal()?).ok()
}

/// Whether this process is in the foreground of a terminal.
pub(super) fn is_in_foreground() -> bool {
    foreground_group() == Some(getpgrp())
}

fn set_foreground_group(group: Pid) {
    let Some(terminal) = controlling_terminal() else { return };
    // tcsetpgrp(3) would otherwise stop this process if it is in the background.
    let Ok(mask) = SigSet::from(Signal::SIGTTOU).thread_swap_mask(SigmaskHow::SIG_BLOCK) else { return };
    let _ = tcsetpgrp(terminal, group);
    let _ = mask.thread_set_mask();
}

/// Sends a stop signal to `target`, which includes this process. Returns when this process continues, or immediately
/// if the kernel discards the signal because the group is orphaned.
pub(super) fn stop(target: Pid, signal: Signal) {
    let _ = kill(target, signal);
    if let Ok(mask) = SigSet::from(signal).thread_swap_mask(SigmaskHow::SIG_UNBLOCK) {
        let _ = mask.thread_set_mask();
    }
}

/// Reacts to a stop signal that the command's `group` has received. Returns whether the group now has the terminal,
/// and must be continued.
pub(super) fn handle_stop(group: Pid, signal: Signal) -> bool {
    let Some(foreground) = foreground_group() else { return false };
    if signal == Signal::SIGTSTP {
        // Ctrl-Z reaches the group only if it has the terminal. Otherwise this process has forwarded the signal.
        if foreground == group {
            stop(OWN_GROUP, signal);
        }
        return false;
    }

    if foreground == getpgrp() {
        set_foreground_group(group);
    } else if foreground != group {
        stop(OWN_GROUP, signal);
        return false;
    }
    true
}

/// Takes the terminal back from the command's `group`, or from a group that no longer exists. If a shell has moved
/// this process to the background, the terminal must stay with the shell.
pub(super) fn take_terminal_back(group: Pid) {
    let Some(foreground) = foreground_group() else { return };
    let is_gone = foreground.as_raw() == 0 || killpg(foreground, None) == Err(nix::Error::ESRCH);
    if (foreground == group || is_gone) && getpgrp().as_raw() > 0 {
        set_foreground_group(getpgrp());
    }
}
