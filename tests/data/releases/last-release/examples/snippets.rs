//! The snippets of docs/tools/rust-library.md, except for those from lease.rs. They use only the public library.

use std::time::Duration;

use uo2cb::core::heartbeat::{Cause, Context, Method, NodeName};
use uo2cb::core::{Instant, ItemId, Name, Refusal};

/// Checks once per second, and reports every configured node as up in every region.
#[derive(Debug, Default)]
struct Optimist {
    regions: Vec<ItemId>,
    next_check: Option<Instant>,
}

impl Method for Optimist {
    fn name(&self) -> &'static str {
        "optimist"
    }

    fn make_region(&mut self, cx: Context<'_>, region: ItemId, _: &Name) -> Result<(), Refusal> {
        // Nodes can come up in the region only after this call has returned.
        self.regions.push(region);
        self.next_check = Some(cx.call.now.mono);
        Ok(())
    }

    fn drop_region(&mut self, _: Context<'_>, region: ItemId) {
        self.regions.retain(|other| *other != region);
    }

    fn next_timeout(&self) -> Option<Instant> {
        self.next_check
    }

    fn handle_timeout(&mut self, mut cx: Context<'_>) {
        let numbers = cx.nodes.cluster().map(|cluster| *cluster.numbers()).unwrap_or_default();
        for region in &self.regions {
            for num in numbers.iter() {
                cx.node_up(*region, NodeName { num, name: cx.nodes.name_of(num) }, Cause::Beats);
            }
            for num in cx.layer.fill_node_map(Some(*region)).iter() {
                if !numbers.contains(num) {
                    cx.node_down(*region, num, Cause::Stopped);
                }
            }
        }
        self.next_check = Some(cx.call.now.mono.after(Duration::from_secs(1)));
    }
}

pub(crate) fn optimist() -> Box<dyn Method> {
    Box::new(Optimist::default())
}

pub(crate) fn run_a_node() -> Result<(), uo2cb::Error> {
    let node = uo2cb::Node::builder().user_heartbeat().start()?;
    node.mkdir("cluster/c")?;
    node.mkdir("cluster/c/node/n1")?;
    node.write("cluster/c/node/n1/ipv4_address", "127.0.0.1")?;
    node.write("cluster/c/node/n1/ipv4_port", "7777")?;
    node.write("cluster/c/node/n1/num", "1")?;
    node.mkdir("cluster/c/heartbeat/R")?;

    let _watch = node.watch(|event| println!("{event}"))?;
    node.symlink("cluster/c/node/n1", "cluster/c/heartbeat/R/n1")?; // prints the up event
    assert_eq!(node.state().regions[0].up.len(), 1);
    Ok(())
}

pub(crate) fn hold_a_region(node: &uo2cb::Node) -> Result<(), uo2cb::Error> {
    let hold = node.hold("R", 0, |event| println!("{event}"))?;
    assert!(node.rmdir("cluster/c/heartbeat/R").is_err()); // EBUSY
    drop(hold);
    node.rmdir("cluster/c/heartbeat/R")?;
    Ok(())
}

#[expect(dead_code, reason = "examples/ci/fencing.rs is the complete test")]
fn test_fencing() -> Result<(), Box<dyn std::error::Error>> {
    use uo2cb::{FastClock, Node};

    let clock = FastClock::new()?;
    let node = Node::builder().clock(&clock).stop_on_fence(true).changeable_faults(true).start()?;
    // Start the region, and the other nodes on the same clock. Then:
    node.set_faults("hang".parse()?)?;
    assert!(clock.wait_until(Duration::from_secs(120), || node.fenced().is_some()));
    Ok(())
}

#[expect(dead_code, reason = "examples/ci/lab.rs is the complete test")]
fn test_a_stack() -> Result<(), Box<dyn std::error::Error>> {
    let lab = uo2cb::lab::Lab::builder().up("--nodes 3 --net namespaces -- ./my-stack")?;
    lab.wait_agreed("R")?;
    lab.partition(3)?;
    lab.wait_down(3)?;
    lab.check_rules()?;
    Ok(())
}
