//! The hidden `uo2cb lab hold` command, which runs the holder process of `lab run --shared-namespaces`. See
//! [`uo2cb_lab::node_namespaces`].

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use uo2cb::control::listen;
use uo2cb_process::print_text;
use uo2cb_sys::error::CommandError;

const RUNTIME_DIR_VAR: &str = "UO2CB_RUNTIME_DIR";

/// Keep the sandbox alive that a node's --shared-namespaces commands share
#[derive(Args)]
pub(crate) struct Holder {
    /// Name of the socket in the runtime directory
    name: OsString,
}

impl Holder {
    pub(super) fn run(&self) -> Result<(), CommandError> {
        let runtime_dir = PathBuf::from(env::var_os(RUNTIME_DIR_VAR).unwrap_or_default());
        let socket =
            listen(&runtime_dir.join(&self.name)).map_err(|error| CommandError::new(error.to_string()))?;
        print_text("ready\n");
        // Clients connect only to learn this process's PID.
        socket.incoming().for_each(drop);
        Ok(())
    }
}
