//! The `uo2cb vm` command, and the code that `run --vm` and `lab up --vm` share.

mod boot_notices;
mod kernel;
mod options;
mod run_command;
mod scp_replacement;

pub(crate) use boot_notices::BootNotices;
pub(crate) use kernel::Vm;
pub(crate) use options::VmOptions;
pub(crate) use run_command::{SignalForwarder, exit_like_command, run, working_dir};
pub(crate) use uo2cb_vm::kernel_cache::MODULES;
