//! A QEMU guest that runs the uo2cb daemon, for use in scenario scripts.

use std::time::Duration;

use uo2cb_tests::guest::{Builder, Error, Guest, Program};
use uo2cb_tests::log_lines::Line;

use crate::harness::scenario::{COMMAND_TIMEOUT, Target};

const BOOT_TIMEOUT: Duration = Duration::from_secs(300);
/// Defines the shell function `daemon OPTIONS`, which starts the daemon and logs its exit status to the
/// console. The function polls `uo2cb status` only after the tree is mounted, because starting that command
/// is expensive under emulation.
const DAEMON_FUNCTION: &str = "mkdir -p /run /o2cb && export UO2CB_RUNTIME_DIR=/run/uo2cb UO2CB_MOUNT=/o2cb
daemon() {
    (uo2cb mount /o2cb --foreground --log /log \"$@\"; echo \"<1>ended with $?\" >/dev/kmsg) &
    until [ -d /o2cb/cluster ]; do usleep 500000; done
    until uo2cb status >/dev/null 2>&1; do usleep 50000; done
}";

/// A guest that contains the `uo2cb` binary.
pub(crate) struct DaemonGuest(Guest);

impl DaemonGuest {
    /// Adds FUSE and `uo2cb` to `guest`, boots it, and runs the shell command `setup`.
    pub(crate) fn boot(uo2cb: &Program, guest: Builder, setup: &str) -> Result<Box<dyn Target>, Error> {
        Self::boot_and_report_pid(uo2cb, guest, setup, drop)
    }

    /// Like [`boot`](Self::boot), and passes the process ID of QEMU to `report`.
    pub(crate) fn boot_and_report_pid(
        uo2cb: &Program,
        guest: Builder,
        setup: &str,
        report: impl FnOnce(u32),
    ) -> Result<Box<dyn Target>, Error> {
        let mut machine = Self(guest.module("fuse").program(uo2cb).boot(BOOT_TIMEOUT)?);
        report(machine.0.pid());
        machine.run(&format!("{DAEMON_FUNCTION}\n{setup}"))?;
        Ok(Box::new(machine))
    }
}

impl Target for DaemonGuest {
    fn run(&mut self, command: &str) -> Result<String, Error> {
        Ok(self.0.run(command, COMMAND_TIMEOUT)?.join("\n"))
    }

    fn log(&self) -> Vec<Line> {
        self.0.console()
    }

    fn is_fenced(&mut self) -> Result<bool, Error> {
        Ok(self.0.try_wait()?.is_some())
    }

    fn kill(&mut self) -> Result<(), Error> {
        self.0.kill();
        Ok(())
    }

    fn diagnostics(&mut self) -> String {
        self.run("cat /log; dmesg | tail -n 20").unwrap_or_else(|error| error.to_string())
    }
}
