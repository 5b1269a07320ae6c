//! Runs a node inside this process, without a mount. Two nodes join a region and one leaves. A consumer receives each
//! event before the call that caused it returns. Needs neither privileges nor /dev/fuse.
//!
//! `cargo run --example in_process`

use std::sync::{Arc, Mutex, PoisonError};

use uo2cb::{Error, Node};

fn main() -> Result<(), Error> {
    let node = Node::builder().user_heartbeat().start()?;

    node.mkdir("cluster/c")?;
    for (name, num) in [("n1", "1"), ("n2", "2")] {
        let dir = format!("cluster/c/node/{name}");
        node.mkdir(&dir)?;
        node.write(format!("{dir}/ipv4_address"), format!("127.0.0.{num}"))?;
        node.write(format!("{dir}/ipv4_port"), "7777")?;
        node.write(format!("{dir}/num"), num)?;
    }
    node.mkdir("cluster/c/heartbeat/R")?;

    let events = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&events);
    let watch = node.watch(move |event| {
        recorded.lock().unwrap_or_else(PoisonError::into_inner).push(event.text.clone());
    })?;

    node.symlink("cluster/c/node/n1", "cluster/c/heartbeat/R/n1")?;
    node.symlink("cluster/c/node/n2", "cluster/c/heartbeat/R/n2")?;
    for up in &node.state().regions[0].up {
        println!("up: {} ({})", up.name, up.num);
    }
    node.unlink("cluster/c/heartbeat/R/n1")?;

    // An operation that the kernel rejects is also rejected here, with the same errno and an explanation.
    if let Err(refusal) = node.rmdir("cluster/c/heartbeat/R") {
        println!("rmdir of R: {refusal}");
    }

    drop(watch);
    for event in events.lock().unwrap_or_else(PoisonError::into_inner).iter() {
        println!("event: {event}");
    }
    Ok(())
}
