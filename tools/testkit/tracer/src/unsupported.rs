//! Takes the place of the tracer on architectures that it has no code for.

use rustix::process::{Pid, WaitStatus};

use crate::{Config, Error};

/// No tracer can exist on this architecture.
#[derive(Debug)]
pub enum Tracer {}

/// Always fails.
pub fn check_support() -> Result<(), Error> {
    Err(Error::Architecture)
}

#[allow(missing_docs)]
impl Tracer {
    pub fn spawn(_: Config, _: impl FnOnce() -> u8) -> Result<(Self, Pid), Error> {
        Err(Error::Architecture)
    }

    pub fn next_exit(&mut self) -> Result<Option<(Pid, WaitStatus)>, Error> {
        match *self {}
    }

    pub fn kill_all(self) {}
}
