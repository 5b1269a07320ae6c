//! The code that runs inside the guest: the init process, the agent and the shared directories.

mod agent;
pub(crate) mod init;
mod shared_dirs;
