//! Waits until the nodes can reach the lab's service, so that its start does not count against the stack's deadline.

use std::fs;
use std::time::Duration;

use uo2cb_sys::error::CommandError;

use super::deadlines::has_expired;
use super::{Abort, Runner};

/// Enough for a database to create its files.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The state of a TCP socket that listens, and of a UDP socket without a peer, as /proc/net shows them.
const OPEN_STATES: [(&str, &str); 4] = [("tcp", "0A"), ("tcp6", "0A"), ("udp", "07"), ("udp6", "07")];

impl Runner<'_> {
    /// The stacks run meanwhile. If they form the cluster, the service needs no port.
    pub(super) fn await_service(&mut self) -> Result<(), Abort> {
        if self.check.config.service.is_none() {
            return Ok(());
        }

        let timeout = self.check.config.timeout.unwrap_or_default().max(START_TIMEOUT);
        self.start_deadline("the service to open a port", timeout);
        let is_ready = |runner: &Self| {
            runner.snapshot.service_pid.is_some_and(has_open_port)
                || runner.snapshot.members.len() == runner.nodes.len()
        };
        let (started, earlier_stalls) = (self.start_time.elapsed(), uo2cb_sys::psi::cpu_stall_time());
        self.run_until(|runner| {
            let stalled = uo2cb_sys::psi::cpu_stall_time().saturating_sub(earlier_stalls);
            is_ready(runner) || has_expired(timeout, runner.start_time.elapsed() - started, stalled)
        })?;

        if is_ready(self) {
            return Ok(());
        }
        Err(Abort::Error(CommandError::new(format!(
            "the service has opened no port within {} s that the nodes can reach; make it listen on all addresses",
            timeout.as_secs()
        ))))
    }
}

/// Whether other hosts can connect to a socket in the network namespace of the process `pid`.
fn has_open_port(pid: u32) -> bool {
    OPEN_STATES.iter().any(|(protocol, open_state)| {
        let sockets = fs::read_to_string(format!("/proc/{pid}/net/{protocol}")).unwrap_or_default();
        sockets.lines().any(|line| match line.split_whitespace().take(4).collect::<Vec<_>>()[..] {
            [_, local, _, state] => state == *open_state && !is_loopback(local),
            _ => false,
        })
    })
}

/// `endpoint` is `ADDRESS:PORT` in hexadecimal. The address consists of 32-bit words in the host's byte order.
fn is_loopback(endpoint: &str) -> bool {
    let words = endpoint.split(':').next().unwrap_or_default().as_bytes().chunks(8);
    let word = |digits| u32::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok();
    let bytes: Vec<_> = words.filter_map(word).flat_map(u32::to_ne_bytes).collect();
    match <[u8; 16]>::try_from(&bytes[..]) {
        Ok(address) => std::net::IpAddr::from(address).to_canonical().is_loopback(),
        Err(_) => bytes.first() == Some(&127),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_endian = "little")]
    fn loopback_addresses_are_recognized_in_both_families() {
        for (endpoint, expected) in [
            ("0100007F:18EB", true),
            ("00000000:18EB", false),
            ("FE00090A:18EB", false),
            ("00000000000000000000000001000000:18EB", true),
            ("0000000000000000FFFF00000100007F:18EB", true),
            ("00000000000000000000000000000000:18EB", false),
        ] {
            assert_eq!(is_loopback(endpoint), expected, "{endpoint}");
        }
    }
}
