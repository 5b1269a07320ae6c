//! Tests a cluster stack in a lab from Rust. Copy this file to `tests/lab.rs` in your project, and add uo2cb to its
//! dev-dependencies. Get the stack under test with `uo2cb examples stack.py > stack.py; chmod +x stack.py`.

use std::error::Error;
use std::fs;
use std::os::unix::fs::PermissionsExt;

use uo2cb::lab::Lab;

/// The stack under test: a program that runs on each node. The path is relative to your project's Cargo.toml.
const STACK: &str = "./stack.py";

#[test]
pub fn a_node_dies_and_returns() -> Result<(), Box<dyn Error>> {
    let found = fs::metadata(STACK).map_err(|error| format!("{STACK}: {error}"))?;
    assert!(found.permissions().mode() & 0o100 != 0, "the stack is not executable; run chmod +x {STACK}");
    let lab = Lab::builder().up("--nodes 3 --mode user")?;
    for node in 1..=3 {
        lab.command(node, STACK).spawn()?;
    }
    lab.wait_agreed("R")?;
    lab.kill(3)?;
    lab.wait_down(3)?;
    lab.start(3)?;
    lab.command(3, STACK).spawn()?;
    lab.wait_agreed("R")?;
    lab.check_rules()?;
    Ok(())
}
