//! Tells a crash of a stack from its other exits.

use std::fmt;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

/// The signals that a program causes itself. Any other comes from the test, or from the end of the node.
const CRASH_SIGNALS: [i32; 8] = [
    libc::SIGILL,
    libc::SIGTRAP,
    libc::SIGABRT,
    libc::SIGBUS,
    libc::SIGFPE,
    libc::SIGSEGV,
    libc::SIGPIPE,
    libc::SIGSYS,
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Crash {
    Status(i32),
    Signal(i32),
}

impl Crash {
    pub(crate) fn of(status: ExitStatus) -> Option<Self> {
        // A shell reports the signal of its child as a status above 128.
        let of_shell =
            status.code().map(|code| code - 128).filter(|signal| (1..=libc::SIGSYS).contains(signal));
        match status.signal().or(of_shell) {
            Some(signal) => CRASH_SIGNALS.contains(&signal).then_some(Self::Signal(signal)),
            None => status.code().filter(|code| *code != 0).map(Self::Status),
        }
    }

    /// Whether a program may end like this on purpose, because a call has failed.
    pub(crate) fn may_be_deliberate(self) -> bool {
        matches!(self, Self::Status(_) | Self::Signal(libc::SIGABRT))
    }
}

impl fmt::Display for Crash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(code) => write!(f, "exited with status {code}"),
            Self::Signal(signal) => write!(f, "died of signal {signal}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exit(code: i32) -> Option<Crash> {
        Crash::of(ExitStatus::from_raw(code << 8))
    }

    fn signal(number: i32) -> Option<Crash> {
        Crash::of(ExitStatus::from_raw(number))
    }

    #[test]
    fn only_an_error_or_a_programs_own_signal_is_a_crash() {
        assert_eq!([exit(0), exit(143), signal(libc::SIGTERM), signal(libc::SIGKILL)], [None; 4]);
        assert_eq!(exit(255).unwrap().to_string(), "exited with status 255");
        assert_eq!(exit(139).unwrap().to_string(), "died of signal 11");
        assert_eq!(signal(libc::SIGABRT).unwrap().to_string(), "died of signal 6");
    }

    #[test]
    fn only_an_error_status_or_an_abort_may_be_deliberate() {
        for (crash, expected) in [
            (exit(1), true),
            (exit(134), true),
            (signal(libc::SIGABRT), true),
            (exit(139), false),
            (signal(libc::SIGBUS), false),
        ] {
            assert_eq!(crash.unwrap().may_be_deliberate(), expected, "{crash:?}");
        }
    }
}
