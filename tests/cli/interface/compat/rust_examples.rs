//! The Rust examples and snippets of the last release must compile unchanged.

/// Inside a function, the examples' tests are compiled but not run.
#[allow(dead_code, unnameable_test_items, unreachable_pub)]
#[rustfmt::skip]
fn examples() {
    #[path = "../../../data/releases/last-release/examples/fencing.rs"]
    mod fencing;
    #[path = "../../../data/releases/last-release/examples/in_process.rs"]
    mod in_process;
    #[path = "../../../data/releases/last-release/examples/lab.rs"]
    mod lab;
    #[path = "../../../data/releases/last-release/examples/lease.rs"]
    mod lease;
    #[path = "../../../data/releases/last-release/examples/logger.rs"]
    mod logger;
    #[path = "../../../data/releases/last-release/examples/snippets.rs"]
    mod snippets;
    #[path = "../../../data/releases/last-release/examples/stack.rs"]
    mod stack;
}
