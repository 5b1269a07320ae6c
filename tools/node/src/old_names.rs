//! The released names of items that have been renamed. Each module of this crate re-exports its group.

use std::time::Duration;

use uo2cb_core::Release;

use crate::{Builder, Node, ShutdownHandle};

pub(crate) mod control {
    pub use crate::control::escape_path as shown;
}

pub(crate) mod mountpoint {
    pub use crate::mountpoint::{PathHandle as Place, parallel_map as side_by_side};
}

pub(crate) mod setup {
    pub use crate::setup::{ConfigProblem as Mistake, ConfigProblems as Mistakes};
}

#[doc(hidden)]
impl Builder {
    pub fn like(self, kernel: Release) -> Self {
        self.kernel_version(kernel)
    }

    pub fn strict(self, strict: bool) -> Self {
        self.block_devices_only(strict)
    }

    pub fn seen(self, identities: Vec<String>) -> Self {
        self.mount_identities(identities)
    }

    pub fn others(self, names: Vec<String>) -> Self {
        self.other_subsystems(names)
    }

    pub fn patience(self, timeout: Duration) -> Self {
        self.client_timeout(timeout)
    }

    pub fn stopper(&self) -> ShutdownHandle {
        self.shutdown_handle()
    }
}

#[doc(hidden)]
impl Node {
    pub fn stopper(&self) -> ShutdownHandle {
        self.shutdown_handle()
    }
}

#[doc(hidden)]
impl ShutdownHandle {
    pub fn is_asked(&self) -> bool {
        self.is_requested()
    }

    pub fn is_put_off(&self) -> bool {
        self.is_deferred()
    }
}
