//! Makes reboot(2) reset a lab node. The kernel would only end the PID namespace, and the node's peers would see its
//! programs close their connections.

use std::path::Path;
use std::thread;

use rustix::io::Errno;
use rustix::thread::CapabilitySet;
use uo2cb_sys::reset;

use super::calling_thread::CallingThread;
use crate::paths::RESET_PIPE;
use crate::support::seccomp_notify::{Call, Outcome};

/// Never returns if the node is reset.
pub(super) fn examine(thread: &CallingThread<'_>, call: &Call) -> Result<Outcome, Errno> {
    // A container on the node reboots only itself.
    let is_reset = reset::is_reset_call(&call.arguments)
        && thread.has_capability(CapabilitySet::SYS_BOOT)?
        && thread.other_namespaces(&["pid"])?.is_empty();
    if is_reset && reset::request(Path::new(RESET_PIPE)).is_ok() {
        loop {
            thread::park();
        }
    }
    Ok(Outcome::Continue)
}
