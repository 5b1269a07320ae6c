//! Waits until the nodes can reach the lab's service, so that its start does not count against the stack's deadline.

use std::cell::Cell;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use uo2cb_sys::error::CommandError;
use uo2cb_sys::psi::cpu_stall_time;

use super::deadlines::has_expired;
use super::{Abort, Runner};

/// Enough for a database to create its files.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// A service that binds several addresses one after the other has finished within this time.
const BIND_TIME: Duration = Duration::from_secs(1);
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
        let timer = Timer::start();
        let loopback_since = Cell::new(None);
        self.run_until(|runner| {
            if let Some(ports) = runner.loopback_ports() {
                let since = loopback_since.get().unwrap_or_else(Instant::now);
                loopback_since.set(Some(since));
                if since.elapsed() >= BIND_TIME {
                    runner.check.progress.note_once(&format!("{ports}; still waiting"));
                }
            }
            is_ready(runner) || timer.has_expired(timeout)
        })?;

        if is_ready(self) {
            return Ok(());
        }
        let advice = self.loopback_ports().unwrap_or_else(|| "make it listen on all addresses".into());
        Err(Abort::Error(CommandError::new(format!(
            "the service has opened no port within {} s that the nodes can reach; {advice}",
            timeout.as_secs()
        ))))
    }

    /// Describes the service's ports, if all of them are on loopback.
    fn loopback_ports(&self) -> Option<String> {
        let endpoints = open_endpoints(self.snapshot.service_pid?);
        let first = endpoints.first().filter(|_| endpoints.iter().all(is_loopback))?;
        Some(format!("the service listens only on loopback ({first}), but must listen on all addresses"))
    }
}

/// Measures a timeout that a shortage of CPU time extends.
struct Timer {
    started: Instant,
    earlier_stalls: Duration,
}

impl Timer {
    fn start() -> Self {
        Self { started: Instant::now(), earlier_stalls: cpu_stall_time() }
    }

    fn has_expired(&self, timeout: Duration) -> bool {
        has_expired(timeout, self.started.elapsed(), cpu_stall_time().saturating_sub(self.earlier_stalls))
    }
}

/// Whether other hosts can connect to a socket in the network namespace of the process `pid`.
fn has_open_port(pid: u32) -> bool {
    !open_endpoints(pid).iter().all(is_loopback)
}

fn is_loopback(endpoint: &SocketAddr) -> bool {
    endpoint.ip().to_canonical().is_loopback()
}

/// The local addresses of the open sockets in the network namespace of the process `pid`.
fn open_endpoints(pid: u32) -> Vec<SocketAddr> {
    let mut endpoints = Vec::new();
    for (protocol, open_state) in OPEN_STATES {
        let sockets = fs::read_to_string(format!("/proc/{pid}/net/{protocol}")).unwrap_or_default();
        for line in sockets.lines() {
            match line.split_whitespace().take(4).collect::<Vec<_>>()[..] {
                [_, local, _, state] if state == open_state => endpoints.extend(parse_endpoint(local)),
                _ => {}
            }
        }
    }
    endpoints
}

/// `text` is `ADDRESS:PORT` in hexadecimal. The address consists of 32-bit words in the host's byte order.
fn parse_endpoint(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    let word = |digits| u32::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok();
    let bytes: Vec<_> = address.as_bytes().chunks(8).filter_map(word).flat_map(u32::to_ne_bytes).collect();
    let address = match <[u8; 16]>::try_from(&bytes[..]) {
        Ok(address) => IpAddr::from(address),
        Err(_) => IpAddr::from(<[u8; 4]>::try_from(&bytes[..]).ok()?),
    };
    Some(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?))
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
            assert_eq!(is_loopback(&parse_endpoint(endpoint).unwrap()), expected, "{endpoint}");
        }
    }
}
