//! Sends a node's log to the program's own slog logger. This logger prints JSON on standard output and adds a key of
//! its own to each line. Other slog drains write to the journal, to syslog or to a color terminal.
//!
//! `cargo run --example logger`

use std::io;
use std::sync::Mutex;

use slog::{Drain, Logger, o};
use uo2cb::{Error, Node};

pub(crate) fn main() -> Result<(), Error> {
    let drain = slog_json::Json::new(io::stdout()).add_default_keys().build();
    let logger = Logger::root(Mutex::new(drain).fuse(), o!("service" => "my-stack"));
    let node = Node::builder().user_heartbeat().logger(logger).start()?;

    node.mkdir("cluster/c")?;
    node.mkdir("cluster/c/node/n1")?;
    node.write("cluster/c/node/n1/ipv4_address", "127.0.0.1")?;
    node.write("cluster/c/node/n1/ipv4_port", "7777")?;
    node.write("cluster/c/node/n1/num", "1")?;
    node.mkdir("cluster/c/heartbeat/R")?;

    // The log records up and down events, and rejected operations such as the last write below.
    node.symlink("cluster/c/node/n1", "cluster/c/heartbeat/R/n1")?;
    node.unlink("cluster/c/heartbeat/R/n1")?;
    let _ = node.write("cluster/c/node/n1/num", "300");
    Ok(())
}
