//! Tests a cluster stack in a lab from Rust. Copy this file to `tests/lab.rs` in your project, and add uo2cb to its
//! dev-dependencies. Get the stack under test with `uo2cb examples stack.py > stack.py; chmod +x stack.py`.

use std::error::Error;

use uo2cb::lab::Lab;

#[test]
pub fn a_node_dies_and_returns() -> Result<(), Box<dyn Error>> {
    // The lab runs the stack on each node, at every boot. The path is relative to your project's Cargo.toml.
    let lab = Lab::builder().up("--nodes 3 -- ./stack.py")?;
    lab.wait_agreed("R")?;
    lab.kill(3)?;
    lab.wait_down(3)?;
    lab.start(3)?;
    lab.wait_agreed("R")?;
    lab.check_rules()?;
    Ok(())
}
