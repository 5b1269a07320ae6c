//! A network namespace for one node.

use std::fs::File;
use std::net::Ipv4Addr;
use std::process::Command;

use uo2cb_tests::dedicated_thread::DedicatedThread;
use uo2cb_tests::guest::Error;
use uo2cb_tests::host_programs;

/// A network namespace and the worker thread that runs in it.
#[derive(Debug)]
pub(crate) struct NetNamespace(DedicatedThread);

impl NetNamespace {
    /// Creates a namespace with its loopback interface up.
    pub(crate) fn new() -> Result<Self, Error> {
        let thread = DedicatedThread::new()?;
        thread.run(uo2cb_lan::netns::enter_new)??;
        Ok(Self(thread))
    }

    /// Runs `job` on the namespace's thread and waits for its result.
    ///
    /// A process that `job` spawns inherits the namespace. If that process has set a parent-death signal, it
    /// receives the signal when this `NetNamespace` is dropped.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        self.0.run(job)
    }

    /// Adds an IP address to the interface.
    pub(crate) fn add_address(&self, address: Ipv4Addr) -> Result<(), Error> {
        let mut ip = Command::new("ip");
        ip.args(["address", "add", &format!("{address}/24"), "dev", "eth0"]);
        self.run(move || host_programs::output(&mut ip))?.map(drop)
    }

    /// Creates the network interface of `node` and assigns the node's address. Returns the file through which
    /// the switch sends and receives the interface's frames.
    pub(super) fn create_interface(&self, node: u8) -> Result<File, Error> {
        Ok(self.run(move || uo2cb_lan::netns::cable(node))??)
    }
}

/// Checks that this process can create network namespaces.
pub(crate) fn can_run() -> Result<(), Error> {
    if !rustix::process::geteuid().is_root() {
        return Err("it needs root".into());
    }
    // In a restricted container, even root may not create a namespace.
    NetNamespace::new().map(drop)
}
