//! Waits until the nodes can reach the lab's service, so that its starts do not count against the stack's deadlines.

use std::cell::Cell;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use uo2cb_lab::LabDir;
use uo2cb_lab::client::{Subscription, send_request};
use uo2cb_lab::rpc::{LabRequest, LabSnapshot, ScheduledFault};
use uo2cb_protocol::SERVICE;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::psi::cpu_stall_time;

use super::deadlines::has_expired;
use super::{Abort, Runner};
use crate::stack::config::REGION;
use crate::stack::context::StackContext;
use crate::stack::fault_type::FaultType;
use crate::stack::generating::fault_numbers::SERVICE_TRIAL;
use crate::stack::generating::trial::{QUICK_REBOOT, step};
use crate::stack::generating::trial_timing::reaction_time;
use crate::stack::schedule::reboots_service;

/// Enough for a database to create its files.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// A service that binds several addresses one after the other has finished within this time.
const BIND_TIME: Duration = Duration::from_secs(1);
/// A script that starts a server, and then fails to create what already exists, exits within this time.
const SETUP_TIME: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The state of a TCP socket that listens, and of a UDP socket without a peer, as /proc/net shows them.
const OPEN_STATES: [(&str, &str); 4] = [("tcp", "0A"), ("tcp6", "0A"), ("udp", "07"), ("udp6", "07")];

impl Runner<'_> {
    /// The stacks run meanwhile. If they form the cluster, the service needs no port, unless the run will crash it.
    pub(super) fn await_service(&mut self) -> Result<(), Abort> {
        if self.check.config.service.is_none() {
            return Ok(());
        }

        let needs_port = self.run.steps.iter().any(|step| reboots_service(&step.fault));
        self.await_port(|runner| {
            runner.snapshot.service_pid.is_some_and(has_open_port)
                || !needs_port && runner.snapshot.members.len() == runner.nodes.len()
        })
    }

    /// If `steps` have rebooted the service, waits until it is back and the stacks have had the time to react.
    pub(super) fn await_service_reboot(&mut self, steps: &[ScheduledFault]) -> Result<(), Abort> {
        if !steps.iter().any(|step| reboots_service(&step.fault)) {
            return Ok(());
        }
        self.await_port(|runner| runner.snapshot.service_pid.is_some_and(has_open_port))?;

        // All symlinks may still be in place, and all leases may be lost, as after a freeze.
        self.freeze_watch.record_freeze();
        let time = reaction_time(self.check.detection_time());
        self.start_phase("the stacks to find the service again", time);
        let end = self.start_time.elapsed() + time;
        self.run_until(|runner| runner.start_time.elapsed() >= end)
    }

    fn await_port(&mut self, is_ready: impl Fn(&Self) -> bool) -> Result<(), Abort> {
        let timeout = start_timeout(self.check);
        self.start_deadline("the service to open a port", timeout);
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

fn start_timeout(check: &StackContext<'_>) -> Duration {
    check.config.timeout.unwrap_or_default().max(START_TIMEOUT)
}

/// Crashes the service of a finished run, and says why it does not come back. The stacks no longer matter.
pub(super) fn probe_restart(check: &StackContext<'_>, lab: &Path) -> Result<Option<String>, CommandError> {
    let lab_dir = LabDir::open(lab)?;
    let mut subscription = Subscription::open(&lab_dir, REGION, None)?;
    let mut snapshot = LabSnapshot::default();
    let mut await_state = |timeout, is_reached: &dyn Fn(&LabSnapshot) -> bool| {
        let timer = Timer::start();
        while !is_reached(&snapshot) && snapshot.service_exit.is_none() && !timer.has_expired(timeout) {
            check.cancel.check()?;
            if let Some(next) = subscription.next(POLL_INTERVAL)? {
                snapshot = next;
            }
        }
        Ok::<_, CommandError>(snapshot.clone())
    };
    let is_ready = |snapshot: &LabSnapshot| snapshot.service_pid.is_some_and(has_open_port);

    // The cluster may have formed without the service.
    let timeout = start_timeout(check);
    let mut last = await_state(timeout, &is_ready)?;
    if is_ready(&last) {
        let first_boot = last.service_pid;
        let crash = step(FaultType::Kill.on(SERVICE), Duration::ZERO, QUICK_REBOOT);
        send_request(
            &lab_dir,
            LabRequest::Schedule {
                faults: vec![ScheduledFault { number: SERVICE_TRIAL, ..crash }],
                min_holds_ms: Vec::new(),
            },
        )?;
        last = await_state(timeout, &|snapshot| snapshot.service_pid != first_boot && is_ready(snapshot))?;
    }
    if is_ready(&last) {
        return Ok(await_state(SETUP_TIME, &|_| false)?.service_exit);
    }
    Ok(last
        .service_exit
        .or_else(|| Some(format!("the service has opened no port within {} s", timeout.as_secs()))))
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
pub(super) fn has_open_port(pid: u32) -> bool {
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
