//! A minimal request server for background processes such as the lab supervisor. Each connection carries one
//! line of JSON and its reply.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use uo2cb_protocol::ErrorCode;
use uo2cb_sys::error::CommandError;

use super::spawn;

/// How long a client may take to send its request or to read the reply.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// The size limit of a request. It must leave room for the largest one, the fault schedule of a lab run.
const MAX_REQUEST_BYTES: u64 = 1 << 20;

/// Starts a thread that accepts connections and passes each request to `handler`, together with the stream
/// for its reply.
pub fn serve<R: DeserializeOwned>(
    listener: UnixListener,
    handler: impl Fn(R, UnixStream) + Clone + Send + 'static,
) -> Result<(), CommandError> {
    spawn("requests", move || {
        for stream in listener.incoming() {
            let Ok(stream) = stream else {
                // accept(2) can fail temporarily, for example with EMFILE.
                std::thread::sleep(Duration::from_millis(20));
                continue;
            };
            let handler = handler.clone();
            // Each client gets a thread, so that an idle client does not delay the others. If the spawn
            // fails, the client gets no reply.
            let _ = spawn("request", move || handle_connection(stream, handler));
        }
    })
}

fn handle_connection<R: DeserializeOwned>(stream: UnixStream, handler: impl Fn(R, UnixStream)) {
    let limits =
        stream.set_read_timeout(Some(CLIENT_TIMEOUT)).and(stream.set_write_timeout(Some(CLIENT_TIMEOUT)));
    let mut line = String::new();
    if limits.is_err() || BufReader::new((&stream).take(MAX_REQUEST_BYTES)).read_line(&mut line).is_err() {
        return;
    }

    match serde_json::from_str(&line) {
        Ok(request) => handler(request, stream),
        Err(error) if error.is_data() => {
            reply(
                &stream,
                &json!({"error": {"code": ErrorCode::UnknownRequest, "message": "unknown request"}}),
            );
        }
        Err(_) => reply(&stream, &error("request is not valid JSON")),
    }
}

/// Sends one line of JSON to a client.
pub fn reply(mut stream: &UnixStream, answer: &Value) {
    // This fails if the client has already disconnected.
    let _ = stream.write_all(format!("{answer}\n").as_bytes());
}

/// Builds an error reply. Newlines are escaped, because names in the message may contain them.
pub fn error(message: &str) -> Value {
    let message = message.replace('\n', "\\n");
    json!({"error": {"message": message}})
}
