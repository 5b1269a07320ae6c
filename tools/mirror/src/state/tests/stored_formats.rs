//! Reads the markers and the saved state that the kernel mirror of each release has written in its model test.
//!
//! Nodes 0 to 2 had mounted the volumes A and B. Node 2 has rebooted, and waits in A. Node 0 has acknowledged its death.
//! Node 1, whose state is saved, has replaced its link to node 2 only in A.

use std::time::Duration;

use uo2cb_core::heartbeat::Edge;
use uo2cb_core::{NodeNum, NodeSet};

use crate::state::{HeartbeatMode, KernelView, Marker, MarkerRead, MirrorState, NodeEvent, Obstacle};

const RECORDINGS: [&str; 2] = [
    include_str!("../../../../../tests/data/releases/0.9.1/mirror.txt"),
    include_str!("../../../../../tests/data/releases/0.9.2/mirror.txt"),
];
const NOW: Duration = Duration::from_secs(1300);
const IGNORED_FIELD: std::ops::Range<usize> = 48..56;

fn node(number: u64) -> NodeNum {
    NodeNum::new(number).unwrap()
}

fn recorded(recording: &str, name: &str) -> Vec<u8> {
    let hex = recording.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim();
    let mut bytes: Vec<_> =
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect();
    bytes.resize(512, 0);
    bytes
}

fn read_markers(state: &mut MirrorState, recording: &str, volume: &str) {
    let markers =
        (0..3).map(|slot| Marker::decode(&recorded(recording, &format!("marker-{volume}{slot}")))).collect();
    let _ = state.markers_read(volume, &MarkerRead { began: NOW, ended: NOW, unix: NOW, markers });
}

#[test]
fn a_waiting_node_reads_the_acknowledgments() {
    for recording in RECORDINGS {
        let mut state = MirrorState::new(4);
        for number in 0..3 {
            let event = NodeEvent { node: node(number), edge: Edge::Up, mode: HeartbeatMode::User };
            state.handle_event(Duration::ZERO, "A", Some(node(2)), event);
        }

        state.observe(KernelView { at: NOW, ..KernelView::default() });
        read_markers(&mut state, recording, "A");

        assert_eq!(
            state.obstacles(),
            [("A".into(), Obstacle::Unacknowledged([node(1)].into_iter().collect()))]
        );
    }
}

#[test]
fn a_restarted_daemon_keeps_a_pending_death() {
    for recording in RECORDINGS {
        let mut state = MirrorState::new(2);
        let peers: NodeSet = [node(0), node(2)].into_iter().collect();
        for volume in ["A", "B"] {
            state.restore(volume, node(1), &recorded(recording, &format!("saved-{volume}")), peers);
            read_markers(&mut state, recording, volume);
        }

        state.observe(KernelView {
            at: NOW,
            live: peers,
            used: vec!["A".into(), "B".into()],
            ..KernelView::default()
        });

        let pending = Obstacle::PendingDeath(node(2), vec!["B".into()]);
        assert_eq!(state.linked_peers("A"), peers);
        assert_eq!(state.obstacles(), [("A".into(), pending.clone()), ("B".into(), pending)]);
    }
}

#[test]
fn a_marker_keeps_all_its_fields() {
    for recording in RECORDINGS {
        for number in 0..3 {
            let mut slot = recorded(recording, &format!("marker-A{number}"));
            let mut encoded = vec![0; 512];

            Marker::decode(&slot).encode(node(number), &mut encoded);

            slot[IGNORED_FIELD].fill(0);
            // This renews the checksum.
            Marker::tag(&mut slot, 0);
            assert_eq!(encoded, slot);
        }
    }
}
