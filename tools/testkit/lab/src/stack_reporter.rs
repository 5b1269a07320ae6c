//! Tells the supervisor how the stacks end that `lab run --shared-namespaces --log` has started.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use uo2cb_protocol::{Lab, LabNodeState};

use crate::LabDir;
use crate::client::send_request;
use crate::rpc::LabRequest;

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

/// The requests fail only if the lab has stopped, or checks no rules.
pub struct StackReporter {
    lab_dir: LabDir,
    /// The PID of each node that was up at the start.
    processes: BTreeMap<u8, u32>,
}

impl StackReporter {
    /// `lab` is the status from before the stacks start.
    pub fn new(lab_dir: LabDir, lab: &Lab) -> Self {
        let up = lab.nodes.iter().filter(|node| node.state == LabNodeState::Up);
        Self { lab_dir, processes: up.filter_map(|node| Some((node.num, node.pid?))).collect() }
    }

    pub(crate) fn report_start(&self, node: u8) {
        if self.processes.contains_key(&node) {
            let _ = send_request(&self.lab_dir, LabRequest::StackStarted);
        }
    }

    pub(crate) fn report_exit(&self, node: u8, status: ExitStatus) {
        let Some(&process) = self.processes.get(&node) else { return };
        let crash = describe_crash(status);
        if crash.is_some() || status.success() {
            let _ = send_request(&self.lab_dir, LabRequest::StackEnded { node, process, crash });
        }
    }
}

fn describe_crash(status: ExitStatus) -> Option<String> {
    // A shell reports the signal of its child as a status above 128.
    let of_shell = status.code().map(|code| code - 128).filter(|signal| (1..=libc::SIGSYS).contains(signal));
    match status.signal().or(of_shell) {
        Some(signal) => CRASH_SIGNALS.contains(&signal).then(|| format!("died of signal {signal}")),
        None => status.code().filter(|code| *code != 0).map(|code| format!("exited with status {code}")),
    }
}

#[test]
fn only_an_error_or_a_programs_own_signal_is_a_crash() {
    let exit = |code: i32| describe_crash(ExitStatus::from_raw(code << 8));
    let signal = |number| describe_crash(ExitStatus::from_raw(number));

    assert_eq!([exit(0), exit(143), signal(libc::SIGTERM), signal(libc::SIGKILL)], [const { None }; 4]);
    assert_eq!(exit(255).unwrap(), "exited with status 255");
    assert_eq!(exit(139).unwrap(), "died of signal 11");
    assert_eq!(signal(libc::SIGABRT).unwrap(), "died of signal 6");
}
