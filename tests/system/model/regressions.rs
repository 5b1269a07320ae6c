//! Shrunk operation sequences that once failed.

use crate::model::ops::Op::*;
use crate::model::run::run;

#[test]
fn writing_the_available_modes_does_not_change_the_mode() {
    // Write `user` to `heartbeat_available_modes`. The test calls the engine directly, so the file's
    // permission bits do not prevent the write.
    run(&[Store(1, 54)]);
}

#[test]
fn a_revoked_bind_does_not_make_the_node_local() {
    run(&[
        Cluster(0),
        Node(0),
        Configure(0, 1),
        Local(0, true),
        Local(0, false),
        Local(0, true),
        Listening(0, true),
        Listening(0, false),
    ]);
}

#[test]
fn a_node_is_removed_when_the_bind_it_waited_for_has_failed() {
    run(&[Cluster(0), Node(0), Configure(0, 1), Local(0, true), RemoveNode(0), Listening(0, false)]);
}

#[test]
fn a_canceled_removal_leaves_the_node_usable() {
    run(&[
        Cluster(0),
        Node(0),
        Configure(0, 1),
        Local(0, true),
        RemoveNode(0),
        Cancel(0),
        Listening(0, true),
        Local(0, false),
        RemoveNode(0),
    ]);
}

#[test]
fn a_local_node_being_removed_cannot_be_pinned() {
    // Make the node local twice, which starts two binds of the listening socket. Complete only the second
    // bind. The removal of the node then has to wait for the first bind.
    run(&[
        Mode(1),
        Cluster(0),
        Node(0),
        Configure(0, 1),
        Region(0),
        Local(0, true),
        Local(0, false),
        Local(0, true),
        Listening(1, true),
        RemoveNode(0),
        Subscribe(4, 0, 0, 1),
        Cancel(0),
        Subscribe(4, 0, 0, 1),
        RemoveNode(0),
        RemoveRegion(0),
        Listening(0, true),
    ]);
}
