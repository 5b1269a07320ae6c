//! The table of fence agents: what each kind of device does, and how each agent treats its `delay` parameter.
//!
//! Sources:
//!
//! - Agents named `fence_*`: their metadata in `tests/data/metadata` of fence-agents 4.17.
//!   `lib/fencing.py.py` rejects a `delay` that is not an integer. The metadata decides the kind:
//!   - `Ports` if the agent has a `list` action and requires the `plug` parameter.
//!   - `Bmc` if the agent has the `port_as_ip` parameter.
//!   - Storage fencing if the agent has an automatic `on` action and no `reboot` action.
//! - `fence_xvm` and `fence_virt`: `agents/virt/client/options.c` of fence-agents, which reads `delay` with atoi(3).
//! - All others: the plugins of cluster-glue 1.0.12, and `agent/sbd.in` of sbd 1.5. Their `getconfignames`
//!   output has no `delay`.

/// What a fence device does to its target.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum FenceKind {
    /// A management controller that controls the power of a single machine. If the machine loses power, so
    /// does the controller.
    Bmc,
    /// A PDU, blade chassis, hypervisor or cloud API that controls the power of several machines. The port in
    /// the request selects the machine.
    Ports,
    /// A message on a shared disk makes the target's sbd daemon reset the target.
    SbdDisk,
    /// A SAN switch disables the target's port. The target keeps running, and can still fence other nodes
    /// through the switch.
    Fabric,
    /// The target's SCSI registration is removed. The target keeps running. Without its registration, it
    /// cannot fence other nodes by removing theirs.
    Reservation,
    /// Succeeds only if the target is writing a crash dump.
    Kdump,
    /// Switches nothing, and succeeds if the requesting node reaches its ping targets.
    Ping,
    /// Waits for an operator's confirmation.
    Manual,
    /// Reports success without switching anything.
    Dummy,
    /// Pacemaker's own `fence_watchdog`, which lists the nodes that have a watchdog.
    Watchdog,
    /// The effect cannot be derived from the cluster's configuration. The lab switches the target off, and
    /// the result of the scenario is inconclusive.
    #[default]
    Unknown,
}

/// How an agent treats its `delay` parameter.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum DelayParameter {
    /// The value must be an integer. Otherwise every action fails.
    Integer,
    /// Any text after the leading digits is ignored.
    LeadingDigits,
    #[default]
    Ignored,
}

use DelayParameter::{Ignored, Integer, LeadingDigits};
use FenceKind::{Bmc, Dummy, Fabric, Kdump, Manual, Ping, Ports, Reservation, SbdDisk, Watchdog};

/// The known agents. Each row has a kind, a treatment of `delay`, a common name prefix, and a list of agent
/// names without that prefix.
const AGENTS: [(FenceKind, DelayParameter, &str, &str); 18] = [
    (
        Bmc,
        Integer,
        "fence_",
        "alom amt amt_ws drac drac5 idrac ilo ilo2 ilo3 ilo3_ssh ilo4 ilo4_ssh ilo5 ilo5_ssh ilo_mp ilo_ssh imm \
         ipmilan ipmilanplus redfish rsa rsb",
    ),
    (Bmc, Ignored, "external/", "drac5 dracmc-telnet ibmrsa ibmrsa-telnet ipmi riloe"),
    (Bmc, Ignored, "", "drac3 ipmilan"),
    (
        Ports,
        Integer,
        "fence_",
        "aliyun apc apc_snmp aws azure_arm bladecenter cdu cisco_ucs cyberpower_ssh docker eaton_snmp eaton_ssh \
         ecloud emerson eps epsr2 gce hds_cb hetzner_cloud hpblade ibm_powervs ibm_vpc ibmblade ibmz ilo_moonshot \
         intelmodular ipdu ironic kubevirt ldom lindypdu lpar netio nutanix_ahv openstack ovh ovm powerman pve \
         raritan raritan_px3 rhevm shelly_gen2 skalar tripplite_snmp vbox virsh vmware vmware_rest vmware_soap \
         vmware_vcloud wti xenapi zvmip",
    ),
    (Ports, LeadingDigits, "fence_", "virt xvm"),
    (Ports, Ignored, "external/", "ec2 hetzner hmchttp ippower9258 libvirt nut rackpdu vcenter vmware xen0"),
    (
        Ports,
        Ignored,
        "",
        "apcmaster apcmastersnmp apcsmart baytech bladehpi cyclades ibmhmc nw_rpc100s rps10 wti_mpc wti_nps",
    ),
    (SbdDisk, Integer, "fence_", "sbd"),
    (SbdDisk, Ignored, "external/", "sbd"),
    (Fabric, Integer, "fence_", "brocade cisco_mds ifmib sanbox2"),
    (Reservation, Integer, "fence_", "mpath scsi"),
    (Kdump, Ignored, "fence_", "kdump"),
    (Kdump, Ignored, "external/", "kdumpcheck"),
    (Ping, Integer, "fence_", "heuristics_ping"),
    (Manual, Ignored, "", "meatware"),
    (Dummy, Integer, "fence_", "dummy"),
    (Dummy, Ignored, "", "null"),
    (Watchdog, Ignored, "fence_", "watchdog"),
];

#[derive(Clone, Debug, Default)]
pub(crate) struct FenceAgent {
    pub(crate) name: String,
    pub(crate) kind: FenceKind,
    pub(crate) delay: DelayParameter,
}

impl FenceAgent {
    pub(crate) fn new(name: &str) -> Self {
        let row = AGENTS.into_iter().find(|(_, _, prefix, names)| {
            name.strip_prefix(prefix).is_some_and(|rest| names.split(' ').any(|known| known == rest))
        });
        let (kind, delay) =
            row.map_or((FenceKind::Unknown, LeadingDigits), |(kind, delay, ..)| (kind, delay));
        Self { name: name.to_owned(), kind, delay }
    }

    /// Whether the agent is a cluster-glue plugin. Such a plugin reads its targets from its own parameters.
    pub(crate) fn is_plugin(&self) -> bool {
        !self.name.starts_with("fence_")
    }

    /// The actions in the agent's metadata, other than `monitor` and `metadata`. The actions decide how
    /// Pacemaker finds the device's targets, and whether it unfences nodes. An action's flags are appended
    /// with colons, as in `on:automatic`.
    pub(crate) fn actions(&self) -> &'static str {
        match self.kind {
            _ if self.is_plugin() => "on off reboot list status",
            Bmc => "on off reboot status",
            Fabric => "on:automatic off list status",
            Reservation => "on:automatic:on_target off status",
            Kdump => "off",
            Ping => "on off reboot",
            _ => "on off reboot list status",
        }
    }

    /// Parses the agent's `delay` parameter into seconds. Returns `None` if the agent would reject `value`.
    pub(crate) fn parse_delay(&self, value: &str) -> Option<u32> {
        let value = value.trim();
        match self.delay {
            Integer if !value.is_empty() => Some(value.parse::<i64>().ok()?.clamp(0, u32::MAX.into()) as u32),
            LeadingDigits => {
                Some(value.split(|char: char| !char.is_ascii_digit()).next()?.parse().unwrap_or(0))
            }
            Integer | Ignored => Some(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agents_honor_reject_or_ignore_a_delay() {
        for (agent, kind, delays) in [
            ("fence_ipmilan", Bmc, [Some(15), None, Some(0)]),
            ("fence_xvm", Ports, [Some(15), Some(15), Some(0)]),
            ("external/ipmi", Bmc, [Some(0); 3]),
            ("external/sbd", SbdDisk, [Some(0); 3]),
            ("external/ssh", FenceKind::Unknown, [Some(15), Some(15), Some(0)]),
        ] {
            let agent = FenceAgent::new(agent);
            assert_eq!(agent.kind, kind, "{}", agent.name);
            assert_eq!(["15", "15s", ""].map(|delay| agent.parse_delay(delay)), delays, "{}", agent.name);
        }
    }
}
