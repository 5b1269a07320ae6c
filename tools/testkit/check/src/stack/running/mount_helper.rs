//! Runs the stack's mount helper on one node.
//!
//! A shell on the node starts the helper for each request. That is much faster than a `lab run` for each, so
//! requests to several nodes really coincide.

use std::ffi::OsString;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::process::{ChildStdin, ChildStdout};

use uo2cb_lab::stack_process::{StackLauncher, StackProcess};

/// Reads requests such as `join V1`, and answers each twice: with the region when the helper starts, and with the
/// region and the exit status when it exits.
const DISPATCHER: &str = r#"while read -r action region; do
    {
        echo "check: $action $region: started" >&2
        echo "$region started"
        "$@" "$action" "$region" </dev/null >&2
        status=$?
        echo "check: $action $region: exit status $status" >&2
        echo "$region $status"
    } &
done"#;

pub(crate) enum Reply {
    Started,
    Exited(i32),
}

/// Dropping this kills the shell and the helpers that are running.
pub(crate) struct MountHelper {
    process: StackProcess,
    requests: ChildStdin,
    replies: ChildStdout,
    partial_reply: String,
}

impl MountHelper {
    pub(crate) fn start(
        launcher: &StackLauncher,
        node: u8,
        node_pid: u32,
        helper: &[OsString],
        dir: &std::path::Path,
    ) -> io::Result<Self> {
        let mut shell = ["sh", "-c", DISPATCHER, "mount-helper"].map(OsString::from).to_vec();
        shell.extend_from_slice(helper);
        let (process, requests, replies) = launcher.spawn_piped(node, node_pid, &shell, dir)?;
        rustix::io::ioctl_fionbio(&replies, true)?;
        Ok(Self { process, requests, replies, partial_reply: String::new() })
    }

    /// Asks for `action`, which is `join` or `leave`. There must be no other open request for the region.
    pub(crate) fn request(&mut self, action: &str, region: &str) {
        // If the shell has exited, `replies` reports that.
        let _ = self.requests.write_all(format!("{action} {region}\n").as_bytes());
    }

    /// Returns the new replies, each with its region, or `None` if the shell has exited.
    pub(crate) fn replies(&mut self) -> Option<Vec<(String, Reply)>> {
        let mut buffer = [0; 512];
        match self.replies.read(&mut buffer) {
            Ok(count @ 1..) => self.partial_reply += &String::from_utf8_lossy(&buffer[..count]),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            Ok(0) | Err(_) => return None,
        }

        let end = self.partial_reply.rfind('\n').map_or(0, |at| at + 1);
        let lines: String = self.partial_reply.drain(..end).collect();
        let parse = |line: &str| {
            let (region, status) = line.split_once(' ')?;
            let reply =
                if status == "started" { Reply::Started } else { Reply::Exited(status.parse().ok()?) };
            Some((region.to_owned(), reply))
        };
        Some(lines.lines().filter_map(parse).collect())
    }
}

impl AsFd for MountHelper {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.replies.as_fd()
    }
}

impl Drop for MountHelper {
    fn drop(&mut self) {
        self.process.kill();
    }
}
