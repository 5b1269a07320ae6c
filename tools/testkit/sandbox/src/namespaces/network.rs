//! Sets up the private network of a sandbox.

use std::io;
use std::net::Ipv4Addr;

use uo2cb_lan::{netns, sandbox_network};

use crate::config::Sandbox;
use crate::support::errors::warn_verbatim;

/// The address of `eth0`: the local node's address if it is a unicast address outside 127.0.0.0/8, and
/// otherwise a default.
pub(crate) fn address(sandbox: &Sandbox) -> Ipv4Addr {
    let usable = |address: &Ipv4Addr| matches!(address.octets()[0], 1..=126 | 128..=223);
    sandbox.local_address.filter(usable).unwrap_or(sandbox_network::DEFAULT_ADDRESS)
}

/// Configures the new network namespace that this thread has entered.
pub(crate) fn configure(address: Ipv4Addr) -> io::Result<()> {
    netns::raise_loopback()?;
    // Loopback addresses work without eth0, so a kernel without veth is not an error.
    if let Err(error) = sandbox_network::create(address) {
        warn_verbatim(&format!(
            "cannot create eth0 in the sandbox ({error}), so only addresses in 127.0.0.0/8 work; \
             run `modprobe veth` on the host"
        ));
    }
    Ok(())
}
