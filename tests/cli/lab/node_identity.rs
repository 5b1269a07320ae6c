//! A lab identifies nodes by name, whatever their numbers in the trees and the names of their symlinks.

use crate::common::labs::Labs;
use crate::common::{User, assert_contains_all};

/// Replaces the nodes in the tree of `node`, as a stack does. `nodes` has words such as `n1:11`.
fn register(labs: &Labs, node: u8, local: &str, nodes: &str) {
    let script = format!(
        "echo 0 >node/n{node}/local; rmdir node/*; host=0
        for node in {nodes}; do
            dir=node/${{node%:*}}; host=$((host + 1)); mkdir $dir
            echo 7777 >$dir/ipv4_port; echo 10.9.0.$host >$dir/ipv4_address; echo ${{node#*:}} >$dir/num
        done
        echo 1 >node/{local}/local"
    );
    labs.sh(node, &script);
}

/// Creates symlinks from words such as `n1:first`, which give the target and the symlink's name.
fn link(labs: &Labs, node: u8, links: &str) {
    labs.sh(
        node,
        &format!("for link in {links}; do ln -s $PWD/node/${{link%:*}} heartbeat/R/${{link#*:}}; done"),
    );
}

#[needs(Fuse, Namespaces)]
#[test]
fn rules_and_waits_ignore_numbers_and_symlink_names() {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("lab up --mode user --net namespaces");
    register(&labs, 1, "n1", "n1:0 n2:1 n3:2 spare:3");
    register(&labs, 2, "n2", "n1:3 n2:2 n3:1");
    register(&labs, 3, "n3", "n1:11 n2:12 n3:13");

    link(&labs, 1, "n3:n2 n2:n1 n1:n3");
    link(&labs, 2, "n3:a n1:b n2:c");
    link(&labs, 3, "n1:n1 n2:n2 n3:n3");
    for condition in ["agreed R", "up 1,2,3", "down spare --on 1"] {
        labs.ok(&format!("lab wait {condition} --timeout 0"));
    }
    labs.sh(1, "ln -s $PWD/node/spare heartbeat/R/; rm heartbeat/R/spare");
    labs.ok("lab status --check");

    labs.sh(1, "rm heartbeat/R/n2");
    labs.expect_error(
        "lab status --check",
        1,
        "n1 removed n3 from region R while n3 was still a live member",
    );
    labs.fails("lab wait down 2 --on 1 --timeout 0", "n2 is up");
    let result = labs.ok("lab wait down 3 --on 1 --timeout 0 --json");
    assert_contains_all(&result, &[r#""condition":"down 3""#, "n3 is not up"]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_node_under_another_name_is_inconclusive() {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("lab up --nodes 2 --mode user --net namespaces");
    register(&labs, 2, "beta", "n1:1 beta:2");
    link(&labs, 1, "n1:n1");
    labs.ok("lab status --check");

    link(&labs, 2, "beta:n2");
    labs.expect_error("lab status --check", 3, "rules not checked on n2: its local node is called beta");
}
