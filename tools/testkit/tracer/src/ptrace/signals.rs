//! Hides two effects that tracing has on signals.
//!
//! The kernel discards an ignored signal when it is sent, unless the process is traced. The signal then wakes a
//! thread, and some calls fail with EINTR or return a short count. The tracer therefore blocks the ignored signals
//! during each [`Wait`]. The other calls are too frequent for that. They are restarted after the first interruption,
//! and only then are the ignored signals blocked, so that a timeout starts again at most once.
//!
//! Some effects remain. writev(2), sendmsg(2), recvmsg(2), sendfile(2) and splice(2) can return a short count. SIGCONT
//! to a running process can double a timeout, and a second one during a socket's timeout causes EINTR. On AArch64
//! before Linux 5.3, the tracer cannot restart a call.
//!
//! The kernel also prefers the main thread for a signal to the process, but not while that thread is stopped for the
//! tracer. The tracer moves such a signal to the main thread, where it can end a blocked call.

use std::time::{Duration, Instant};

use libc::{c_int, siginfo_t};

use super::cpu::{ERESTARTNOHAND, ERESTARTSYS, KEEPS_CALL_NUMBER, NO_CALL, Registers};
use super::syscall_table::{Syscall, Timeout, Wait, describe};
use super::tracee::Tracee;

const EINTR: i64 = -libc::EINTR as i64;

/// The tracer's changes to the signals of one thread.
#[derive(Default)]
pub(super) struct SignalState {
    restart: Restart,
    /// Whether the result in the registers must stay as it is, until the thread enters its next call. Only a CPU
    /// without [`KEEPS_CALL_NUMBER`] needs this. The others show it with the number [`NO_CALL`].
    is_result_final: bool,
    /// The thread's own mask, while the ignored signals are blocked.
    saved_mask: Option<u64>,
    /// When the current [`Wait`] began, before any restart.
    wait_start: Option<Instant>,
    /// The signals that have been moved to this thread, and that it has yet to receive.
    moved: Vec<siginfo_t>,
}

/// The registers are those of the interrupted call, with its result.
#[derive(Default)]
enum Restart {
    #[default]
    None,
    /// The thread will enter the call again, unless another signal arrives first.
    Pending(Registers),
    Running(Registers),
    /// A restarted call on a socket has just failed with EINTR.
    InterruptedAgain,
}

fn wait_of(registers: &Registers) -> Option<Wait> {
    match describe(registers.number())? {
        Syscall::Wait(wait) => Some(wait),
        _ => None,
    }
}

/// Whether a signal may have ended the thread's last call early, and the kernel would not correct that.
fn is_interrupted(tracee: Tracee, registers: &Registers) -> bool {
    let [fd, _, count, flags, address, _] = registers.args();
    let result = registers.result();
    let is_short = result > 0 && result.unsigned_abs() < count;
    match registers.number() {
        // close(2) has released the descriptor in any case.
        ..0 | libc::SYS_close => false,
        _ if result == EINTR => true,
        // The kernel's own restart would reset the timeout of a terminal each time.
        libc::SYS_read => result == ERESTARTSYS,
        libc::SYS_write => is_short,
        libc::SYS_sendto => is_short && address == 0,
        libc::SYS_recvfrom if flags as c_int & (libc::MSG_WAITALL | libc::MSG_PEEK) == libc::MSG_WAITALL => {
            is_short && is_stream_socket(&tracee.link(fd as i32))
        }
        _ => false,
    }
}

fn is_stream_socket(link: &[u8]) -> bool {
    let mut protocol = [0; 32];
    rustix::fs::getxattr(link, "system.sockprotoname", &mut protocol[..]).is_ok()
        && (protocol.starts_with(b"TCP") || protocol.starts_with(b"UNIX-STREAM"))
}

/// Whether the kernel would have given this signal to the thread `main` instead of `receiver`, had it been able to.
pub(super) fn is_for_main_thread(info: &siginfo_t, receiver: Tracee, main: Tracee) -> bool {
    use libc::{SIGALRM, SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGTSTP, SIGWINCH};
    match info.si_code {
        // The kernel sends these two to the thread that has caused them.
        libc::SI_USER => ![libc::SIGPIPE, libc::SIGXFSZ].contains(&info.si_signo),
        // SAFETY: the field is set for this code. A process may have sent the signal to one of its own threads.
        libc::SI_QUEUE => (unsafe { info.si_pid() }) != main.0,
        libc::SI_KERNEL => {
            [SIGALRM, SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGTSTP, SIGWINCH].contains(&info.si_signo)
        }
        libc::SI_TIMER => {
            let timers = uo2cb_sys::procfs::read_text(format!("/proc/{}/timers", main.0)).unwrap_or_default();
            !timers.contains(&format!("/tid.{}\n", receiver.0))
        }
        // SIGCHLD goes to the thread that has created the child.
        1.. => info.si_signo == libc::SIGCHLD && receiver.proc_text("children").is_empty(),
        _ => false,
    }
}

impl SignalState {
    pub(super) fn needs_syscall_stop(&self) -> bool {
        let is_restarting = matches!(self.restart, Restart::Pending(_) | Restart::Running(_));
        is_restarting || self.saved_mask.is_some() || self.is_result_final
    }

    pub(super) fn mark_result_final(&mut self) {
        self.is_result_final = !KEEPS_CALL_NUMBER;
    }

    /// Ends the call that the thread is entering or leaving with the result in `registers`, without any restart.
    pub(super) fn finish_call(&mut self, tracee: Tracee, registers: Registers) {
        if is_interrupted(tracee, &registers) {
            self.mark_result_final();
        }
        registers.with_number(NO_CALL).set(tracee);
    }

    /// Blocks the ignored signals until the end of the call that the thread is entering.
    pub(super) fn block_ignored(&mut self, tracee: Tracee) {
        let signals = tracee.status().signals;
        self.saved_mask.get_or_insert(signals.blocked);
        tracee.set_signal_mask(signals.blocked | signals.ignored);
    }

    pub(super) fn start_wait(&mut self) {
        if !matches!(self.restart, Restart::Running(_)) {
            self.restart = Restart::None;
            self.wait_start = Some(Instant::now());
        }
    }

    /// At a signal stop, returns the call that the thread is leaving, if it is [interrupted](is_interrupted).
    pub(super) fn interrupted_call(&self, tracee: Tracee) -> Option<Registers> {
        if self.is_result_final || matches!(self.restart, Restart::Pending(_)) {
            return None;
        }
        Registers::get_at_signal_stop(tracee).filter(|registers| is_interrupted(tracee, registers))
    }

    /// Makes the thread repeat an interrupted call, unless its timeout has expired.
    pub(super) fn restart(&mut self, tracee: Tracee, registers: Registers) {
        if let Some(wait) = wait_of(&registers).filter(|wait| self.has_expired(*wait, tracee, &registers)) {
            return registers.with_result(wait.timeout_result).set_at_signal_stop(tracee);
        }
        self.restart = Restart::Pending(registers);
        registers.with_result(ERESTARTNOHAND).set_at_signal_stop(tracee);
    }

    fn has_expired(&self, wait: Wait, tracee: Tracee, registers: &Registers) -> bool {
        let args = registers.args();
        let timeout = match wait.timeout {
            Timeout::Milliseconds(index) => u64::try_from(args[index] as i32).ok().map(Duration::from_millis),
            Timeout::Timespec(index) => {
                let words = tracee.read_words(args[index], 2).ok();
                words
                    .map(|words| Duration::from_secs(words[0]).saturating_add(Duration::from_nanos(words[1])))
            }
        };
        self.wait_start.zip(timeout).is_some_and(|(start, timeout)| start.elapsed() >= timeout)
    }

    /// Blocking does not keep SIGCONT from waking a thread, and the tracer does not know a socket's timeout. If each
    /// SIGCONT restarted such a call, the timeout might never expire.
    pub(super) fn is_socket_call_interrupted_again(&self) -> bool {
        matches!(self.restart, Restart::InterruptedAgain)
    }

    /// Makes the result of an interrupted call final, because a signal has arrived that is not ignored.
    pub(super) fn keep_interruption(&mut self, tracee: Tracee) {
        let registers = match std::mem::take(&mut self.restart) {
            Restart::Pending(registers) => Some(registers),
            _ => self.interrupted_call(tracee),
        };
        match registers {
            Some(registers) if registers.result() == ERESTARTSYS => registers.set_at_signal_stop(tracee),
            Some(registers) => registers.with_number(NO_CALL).set_at_signal_stop(tracee),
            None => {}
        }
        self.mark_result_final();
    }

    /// Handles the entry to a call or the exit from it.
    pub(super) fn handle_syscall_stop(&mut self, tracee: Tracee) {
        if let Some(mask) = self.saved_mask.take() {
            tracee.set_signal_mask(mask);
        }
        if self.is_result_final && Registers::get(tracee).is_some_and(|registers| registers.is_entry()) {
            self.is_result_final = false;
        }
        match std::mem::take(&mut self.restart) {
            Restart::Pending(first) => self.enter_again(tracee, first),
            Restart::Running(first) => self.exit_again(tracee, first),
            Restart::None | Restart::InterruptedAgain => {}
        }
    }

    fn enter_again(&mut self, tracee: Tracee, first: Registers) {
        self.restart = Restart::Running(first);
        if wait_of(&first).is_none() {
            self.block_ignored(tracee);
        }
        if let (Ok(transferred @ 1..), Some(registers)) =
            (u64::try_from(first.result()), Registers::get(tracee))
        {
            let mut args = first.args();
            args[1] += transferred;
            args[2] -= transferred;
            registers.with_args(args).set(tracee);
        }
    }

    fn exit_again(&mut self, tracee: Tracee, first: Registers) {
        let Some(mut registers) = Registers::get(tracee) else { return };
        let result = registers.result();
        if result == EINTR && wait_of(&first).is_none() && first.number() != libc::SYS_semop {
            self.restart = Restart::InterruptedAgain;
        }

        if first.result() > 0 {
            registers = first.with_result(first.result() + result.max(0));
            if result <= 0 && result != EINTR && result != ERESTARTSYS {
                return self.finish_call(tracee, registers);
            }
        } else if first.number() == libc::SYS_connect && result == -i64::from(libc::EALREADY) {
            // The timeout has expired, and the first call would have reported it in this way.
            registers = registers.with_result(-i64::from(libc::EINPROGRESS));
        }
        registers.set(tracee);
    }

    /// Moves a signal to this thread.
    pub(super) fn send(&mut self, tracee: Tracee, info: siginfo_t) {
        let is_pending = self.moved.iter().any(|moved| moved.si_signo == info.si_signo);
        // The kernel queues only real-time signals.
        if !is_pending || info.si_signo >= libc::SIGRTMIN() {
            self.moved.push(info);
        }
        tracee.send(info.si_signo);
    }

    /// If the signal that the thread is about to receive has been moved, gives it back its sender and its cause.
    pub(super) fn restore_info(&mut self, tracee: Tracee, signal: c_int) {
        if let Some(index) = self.moved.iter().position(|moved| moved.si_signo == signal) {
            tracee.set_signal_info(&self.moved.remove(index));
        }
    }
}
