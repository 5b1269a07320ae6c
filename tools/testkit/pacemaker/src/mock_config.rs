//! Writes the table that tells the mock agents and the mock sbd daemon how to behave.
//!
//! Each line starts with a keyword. Nodes are called `n1`, `n2` and so on.
//!
//! | Line | Meaning |
//! |---|---|
//! | `ocf PROVIDER/TYPE` | A resource agent to install |
//! | `stonith TYPE ACTION...` | A fence agent to install, and the actions in its metadata |
//! | `device ID NODE EFFECT DELAY NAME...` | How a device behaves on a node, and the names that it lists |
//! | `refuse ID NODE` | The resource does not start on the node |
//! | `disk ID NODE` | The resource does not start while the node is cut off from the shared disks |
//! | `start ID NODE NAME VALUE`, `stop ...` | A node attribute that the resource sets when it starts or stops |
//! | `attribute - NODE NAME VALUE` | A node attribute that the node has from the start |
//! | `sbd NODE MODE SECONDS` | The node runs sbd, with this watchdog timeout |

use std::collections::BTreeSet;

use super::fence_agents::FenceKind;
use super::model::ClusterModel;
use super::sbd::SbdMode;

impl ClusterModel {
    /// Returns the configuration of the mock agents, in the format that this module's documentation
    /// describes.
    pub fn mock_config(&self) -> String {
        let mut lines = BTreeSet::new();
        self.add_resource_lines(&mut lines);
        self.add_device_lines(&mut lines);
        self.add_attribute_lines(&mut lines);
        self.add_sbd_lines(&mut lines);

        // A line break in a value from the CIB must not start a new line of the table.
        lines.into_iter().map(|line| line.replace(char::is_control, " ") + "\n").collect()
    }

    fn add_resource_lines(&self, lines: &mut BTreeSet<String>) {
        for resource in &self.resources {
            lines.insert(format!("ocf {}/{}", resource.provider, resource.agent));
            lines.extend(
                resource.refusals.keys().map(|node| format!("refuse {} n{}", resource.name, node + 1)),
            );
        }

        let mut kinds = self.devices.iter().map(|device| device.kind());
        let cuts_storage = kinds.any(|kind| matches!(kind, FenceKind::Fabric | FenceKind::Reservation));
        for resource in self.resources.iter().filter(|resource| cuts_storage && resource.needs_shared_disk) {
            lines.extend((1..=self.nodes().len()).map(|node| format!("disk {} n{node}", resource.name)));
        }
    }

    fn add_device_lines(&self, lines: &mut BTreeSet<String>) {
        for device in self.devices.iter().filter(|device| device.kind() != FenceKind::Watchdog) {
            lines.insert(format!("stonith {} {}", device.agent.name, device.agent.actions()));
            for node in 0..self.nodes().len() {
                let delay = device.agent.parse_delay(device.parameter(node, "delay"));
                let effect = match device.kind() {
                    _ if delay.is_none() => "invalid",
                    FenceKind::Fabric => "fabric",
                    FenceKind::Reservation => "reservation",
                    FenceKind::Kdump | FenceKind::Manual => "fail",
                    FenceKind::Ping => "ping",
                    FenceKind::Dummy => "none",
                    _ => "power",
                };
                let delay = delay.unwrap_or(0);
                let names = device.listed_names(node, self.nodes()).join(" ");
                lines.insert(format!("device {} n{} {effect} {delay} {names}", device.name, node + 1));
            }
        }
    }

    fn add_attribute_lines(&self, lines: &mut BTreeSet<String>) {
        for ((resource, node), attribute) in &self.scheduler.agent_attributes {
            let line =
                |action, value| format!("{action} {resource} n{} {} {value}", node + 1, attribute.name);
            lines.insert(line("start", &attribute.active));
            lines.extend(attribute.inactive.iter().map(|value| line("stop", value)));
        }

        for (attributes, node) in self.scheduler.attributes.iter().zip(1..) {
            lines
                .extend(attributes.iter().map(|(name, value)| format!("attribute - n{node} {name} {value}")));
        }
    }

    fn add_sbd_lines(&self, lines: &mut BTreeSet<String>) {
        if let Some(sbd) = &self.sbd {
            let mode = match sbd.mode {
                SbdMode::Diskless => "diskless",
                SbdMode::DisklessTwoNode => "two-node",
                SbdMode::Passive | SbdMode::DistrustsQuorum => "passive",
            };
            let timeout = sbd.timeout.as_secs();
            lines.extend(sbd.nodes.iter().map(|node| format!("sbd n{} {mode} {timeout}", node + 1)));
        }
    }
}
