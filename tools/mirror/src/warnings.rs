//! Tells the user why the kernel does not follow the tree, and why a volume is closed.

use std::fs;

use uo2cb_core::{NodeNum, nodeman};

use super::Shared;
use super::region_name::RegionName;
use super::state::{Closure, MarkerFailure, Obstacle};

impl Shared {
    pub(super) fn current_warnings(&self) -> Vec<String> {
        let state = self.state.lock();
        let obstacles = state.machine.obstacles();
        let errors = state.node_errors.iter();
        let mut warnings: Vec<_> =
            errors.map(|why| format!("cannot update the kernel's nodes: {why}")).collect();
        let marker_failures = state.machine.marker_failures();
        drop(state);

        warnings.extend(self.first_region.warning());
        warnings
            .extend(marker_failures.iter().map(|(region, failure)| describe_marker_failure(region, failure)));
        if !obstacles.is_empty() {
            let cluster = self.cluster();
            warnings.extend(
                obstacles.iter().map(|(region, obstacle)| describe(region, obstacle, cluster.as_ref())),
            );
        }

        for region in self.tree_regions() {
            let name = region.name.to_string();
            if let RegionName::Misspelled(uuid) = RegionName::of(&name) {
                warnings.push(format!(
                    "region {name}: ocfs2-tools do not find a region with this name; remove it, and create {uuid} instead"
                ));
            }
        }
        warnings
    }

    pub(super) fn log_new_warnings(&self) {
        let mut logged = self.logged_warnings.lock();
        let warnings = self.current_warnings();
        for line in warnings.iter().filter(|line| !logged.contains(line)) {
            self.log().warn(line);
            // Also write to the kernel log, because mount.ocfs2 refers the user to dmesg when a mount fails.
            let _ = fs::write("/dev/kmsg", format!("<4>uo2cb: {line}\n"));
        }
        *logged = warnings;
    }
}

fn describe(region: &str, obstacle: &Obstacle, cluster: Option<&nodeman::Cluster>) -> String {
    let name = |num: NodeNum| {
        let node = cluster.and_then(|cluster| cluster.node_by_num(num));
        node.map_or_else(|| format!("node {num}"), |node| node.name.to_string())
    };

    let why = match obstacle {
        Obstacle::PendingDeath(node, regions) => {
            let node = name(*node);
            let links: Vec<_> = regions.iter().map(|other| format!("{other}/{node}")).collect();
            return format!(
                "region {region}: the kernel cannot recover {node}, because these links keep it alive: {}; remove \
                 each link once {node} is dead or has left that region",
                links.join(", ")
            );
        }
        Obstacle::Unacknowledged(nodes) => format!(
            "waiting until the kernel on {} has recovered this node's crash; `uo2cb status` there names the links \
             that prevent it; unlink a node here if it is fenced or is not in this region",
            nodes.iter().map(name).collect::<Vec<_>>().join(", ")
        ),
        Obstacle::UnlinkedUser(node) => {
            format!(
                "node {node} is using the volume but is not linked on this node; link it, or let it leave"
            )
        }
        Obstacle::UnlinkedKernel(node) => format!(
            "node {node} has not left the volume and its host is still up; link it, and unlink it again if it does not \
             have the volume mounted"
        ),
        Obstacle::DuplicateNumber(node) => format!("another host is using the volume as node {node}"),
        Obstacle::SilentDisk => {
            "waiting for a block device that does not respond; repair or detach it".into()
        }
        Obstacle::SilentDevices(devices) => format!(
            "waiting for a block device that does not respond and could have the volume: /dev/{}; repair or detach it",
            devices.join(", /dev/")
        ),
        Obstacle::WaitingTool => {
            return format!(
                "region {region}: a mount or a tool is still waiting, so the kernel keeps this region and cannot \
                 recover its nodes; that wait normally fails within 60 s"
            );
        }
        Obstacle::Failed(why) => why.clone(),
    };
    format!("cannot mirror region {region} into the kernel: {why}")
}

fn describe_marker_failure(region: &str, failure: &MarkerFailure) -> String {
    let why = match failure {
        MarkerFailure::Error(why) => why,
        MarkerFailure::SilentDisk => "the block device does not respond; repair it",
    };
    format!(
        "region {region}: cannot update this node's marker, so other nodes may take the volume for idle: {why}"
    )
}

pub(super) fn describe_closure(closure: &Closure) -> String {
    match closure {
        Closure::NotFound => "this node has not joined, and no readable block device has the volume".into(),
        Closure::Unreadable(device) => format!("this node has not joined, and cannot read /dev/{device}"),
        Closure::OtherUser(node) => {
            format!("this node has not joined, and node {node} may be using the volume")
        }
        Closure::Joining => "the join is not complete".into(),
        Closure::UnseenUser(node) => format!("node {node} is using the volume but is not linked"),
        Closure::Leaving => "the leave is not complete".into(),
    }
}
