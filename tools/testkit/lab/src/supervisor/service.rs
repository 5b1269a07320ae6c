//! Runs the lab's service: the user's command on one more host of the switch, which is not a node of the cluster.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::Child;

use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::{Signal, set_parent_process_death_signal};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use uo2cb_core::escape_control_chars;
use uo2cb_process::spawn;
use uo2cb_protocol::SERVICE;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::shorten;
use uo2cb_sys::process_handle::ProcessHandle;

use super::network::Network;
use crate::client;
use crate::output_log::LoggedOutput;
use crate::state_dir::LabDir;

/// How much of the last output the description of an exit quotes.
const QUOTED_LINES: usize = 3;
const QUOTED_CHARS: usize = 200;

pub(super) struct Service {
    pub(super) pid: u32,
    process: ProcessHandle,
    /// Describes the service's exit, with its last output.
    pub(super) exit: Option<String>,
}

impl Service {
    /// Starts the shell command `script`. Another thread passes the description of its exit to `on_exit`.
    pub(super) fn start(
        lab_dir: &LabDir,
        network: &Network,
        script: &OsStr,
        is_traced: bool,
        on_exit: impl FnOnce(String) + Send + 'static,
    ) -> Result<Self, CommandError> {
        let failed = |error: io::Error| CommandError::new(format!("cannot start the service: {error}"));
        let netns = network.create_netns(SERVICE).map_err(failed)?;
        let netns = netns.ok_or_else(|| CommandError::usage("--service requires --net namespaces"))?;
        fs::create_dir(lab_dir.node_path(SERVICE, "data")).map_err(failed)?;
        File::create(lab_dir.node_path(SERVICE, "log")).map_err(failed)?;

        let (reader, writer) = pipe_with(PipeFlags::CLOEXEC).map_err(|errno| failed(errno.into()))?;
        let output = LoggedOutput::new(File::from(reader), lab_dir, SERVICE)?;

        let mut command = client::command(lab_dir.path()).map_err(failed)?;
        command.arg("serve").args(is_traced.then_some("--traced")).arg("--").arg(script);
        command.stdout(writer.try_clone().map_err(failed)?).stderr(writer);
        let setup_child = move || {
            move_into_link_name_space(netns.as_fd(), Some(LinkNameSpaceType::Network))?;
            Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
        };
        // SAFETY: between fork and exec this makes system calls only, and allocates nothing.
        unsafe { command.pre_exec(setup_child) };

        let child = command.spawn().map_err(failed)?;
        let service =
            Self { pid: child.id(), process: ProcessHandle::of_child(&child).map_err(failed)?, exit: None };
        spawn("service", move || on_exit(wait_for_exit(child, output)))?;
        Ok(service)
    }

    pub(super) fn kill(&self) {
        // Fails if the process has just exited. Its thread reports that exit.
        let _ = self.process.signal(Signal::KILL);
    }
}

/// Reads the output until all of the service's processes have closed it, and describes the exit.
fn wait_for_exit(mut child: Child, output: impl Read) -> String {
    let mut output = BufReader::new(output);
    let mut last_lines = VecDeque::new();
    let mut line = Vec::new();
    while output.by_ref().take(1 << 16).read_until(b'\n', &mut line).is_ok_and(|count| count > 0) {
        let text = String::from_utf8_lossy(line.trim_ascii());
        if !text.is_empty() {
            last_lines.truncate(QUOTED_LINES - 1);
            last_lines.push_front(escape_control_chars(&shorten(&text, QUOTED_CHARS)).to_string());
        }
        line.clear();
    }

    let how = match child.wait() {
        Ok(status) if status.success() => "exit status: 0; it must stay in the foreground".into(),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    if last_lines.is_empty() {
        return format!("the service has exited ({how}), and printed nothing");
    }
    let last_lines = Vec::from_iter(last_lines.into_iter().rev());
    format!("the service has exited ({how}); its last output: {}", last_lines.join(" | "))
}
