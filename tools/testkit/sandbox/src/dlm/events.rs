//! Receives a node's up and down events.

use serde_json::json;
use uo2cb_control::{Client, Failure};
use uo2cb_protocol::{Event, Request, Watching};

/// Starts a watch, and returns the nodes that are up. This waits for as long as the node is paused.
pub fn watch(client: &mut Client) -> Result<Watching, Failure> {
    client.disable_timeout()?;
    client.request(&Request::Watch)?;
    Ok(client.receive_line()?.watching.unwrap_or_default())
}

/// Acknowledges each event after `handle` has seen it, until the hold is released or the connection ends. So the `ln` or
/// `rm` of a symlink returns only after that.
pub fn acknowledge(client: &mut Client, mut handle: impl FnMut(Event)) {
    while let Some(line) = client.receive_line().ok().filter(|line| line.released.is_none()) {
        let Some(event) = line.event else { continue };
        let number = event.number;
        handle(event);
        if client.send(&json!({"delivered": number})).is_err() {
            return;
        }
    }
}
