//! Starts the threads of a server process, and handles their panics.

use uo2cb_sys::error::{CommandError, name_task_limit};

/// Starts a detached thread.
pub fn spawn(name: &str, body: impl FnOnce() + Send + 'static) -> Result<(), CommandError> {
    let started = std::thread::Builder::new().name(name.into()).spawn(body);
    started
        .map(drop)
        .map_err(name_task_limit)
        .map_err(|error| CommandError::new(format!("cannot start a thread: {error}")))
}

/// Makes a panic in any thread terminate the process. A server that lost a thread would otherwise keep running and
/// appear healthy.
pub fn exit_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        std::process::exit(1);
    }));
}
