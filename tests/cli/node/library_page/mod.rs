//! Runs the snippets of docs/tools/rust-library.md, and compares them with the page.

mod snippets;

fn add_two_nodes(node: &uo2cb::Node) {
    let nodes = format!("n1=127.0.0.1:{},n2=127.0.0.2", uo2cb_test_support::port::reserve());
    nodes.parse::<uo2cb::setup::Cluster>().unwrap().apply(node, "n1").unwrap();
}

#[test]
fn a_symlink_brings_a_node_up() -> Result<(), uo2cb::Error> {
    snippets::run_a_node()
}

#[test]
fn a_hold_keeps_its_region() -> Result<(), uo2cb::Error> {
    let node = uo2cb::Node::builder().user_heartbeat().start()?;
    add_two_nodes(&node);
    node.mkdir("cluster/c/heartbeat/R")?;

    snippets::hold_a_region(&node)
}

#[test]
fn a_custom_method_decides_which_nodes_are_up() -> Result<(), uo2cb::Error> {
    let method = snippets::optimist();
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
    let source =
        words(concat!(include_str!("snippets.rs"), include_str!("../../../../tools/examples/lease.rs")));
    let page = include_str!("../../../../docs/tools/rust-library.md");

    for block in page.split("```rust\n").skip(1) {
        let (example, _) = block.split_once("```").unwrap();
        assert!(source.contains(&words(example)), "snippets.rs lacks:\n{example}");
    }
}
