//! Tells the supervisor how the stacks end that `lab run --shared-namespaces --log` has started.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use uo2cb_protocol::{Lab, LabNodeState};

use crate::LabDir;
use crate::client::send_request;
use crate::rpc::LabRequest;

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
        let _ =
            send_request(&self.lab_dir, LabRequest::StackEnded { node, process, status: status.into_raw() });
    }
}
