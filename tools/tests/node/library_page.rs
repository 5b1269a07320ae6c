//! Runs the examples of docs/tools/rust-library.md that have no file of their own.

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

fn add_two_nodes(node: &uo2cb::Node) {
    let nodes = format!("n1=127.0.0.1:{},n2=127.0.0.2", uo2cb_test_support::port::reserve());
    nodes.parse::<uo2cb::setup::Cluster>().unwrap().apply(node, "n1").unwrap();
}

#[test]
fn a_hold_keeps_its_region() -> Result<(), uo2cb::Error> {
    let node = uo2cb::Node::builder().user_heartbeat().start()?;
    add_two_nodes(&node);
    node.mkdir("cluster/c/heartbeat/R")?;

    let hold = node.hold("R", 0, |event| println!("{event}"))?;
    assert!(node.rmdir("cluster/c/heartbeat/R").is_err()); // EBUSY
    drop(hold);
    node.rmdir("cluster/c/heartbeat/R")?;
    Ok(())
}

#[test]
fn a_custom_method_decides_which_nodes_are_up() -> Result<(), uo2cb::Error> {
    let method = Box::new(Optimist::default());
    let node = uo2cb::Node::builder().method(method).heartbeat_mode("optimist").start()?;
    add_two_nodes(&node);

    node.mkdir("cluster/c/heartbeat/R")?;

    uo2cb_test_support::poll::until("both nodes are up", || node.state().regions[0].up.len() == 2);
    node.rmdir("cluster/c/node/n2")?;
    uo2cb_test_support::poll::until("the removed node is down", || node.state().regions[0].up.len() == 1);
    node.rmdir("cluster/c/heartbeat/R")?;
    Ok(())
}

#[test]
fn the_page_shows_these_examples() {
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let source = words(concat!(include_str!("library_page.rs"), include_str!("../../examples/lease.rs")));
    let (_, page) =
        include_str!("../../../docs/tools/rust-library.md").split_once("### Holding a region").unwrap();
    let (page, _) = page.split_once("## Testing fencing").unwrap();

    for block in page.split("```rust\n").skip(1) {
        let (example, _) = block.split_once("```").unwrap();
        assert!(source.contains(&words(example)), "this file lacks:\n{example}");
    }
}
