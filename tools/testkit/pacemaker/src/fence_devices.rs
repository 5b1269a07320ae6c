//! Models the cluster's fence devices: the nodes that each can fence, its delays, and the machines that it
//! cannot tell apart.

use std::collections::{BTreeMap, BTreeSet};

use super::cib_query::{Cib, is_true, parse_score, parse_seconds};
use super::fence_agents::{FenceAgent, FenceKind};
use super::scheduler::Parameters;

/// The parameters in which cluster-glue plugins list their targets.
const PLUGIN_HOST_LISTS: [&str; 4] = ["hostlist", "hostname", "HOSTLIST", "nodename"];

/// A fence device with its effective parameters.
#[derive(Clone, Debug, Default)]
pub(crate) struct FenceDevice {
    /// The ID of the primitive.
    pub(crate) name: String,
    pub(crate) agent: FenceAgent,
    /// The device's parameters on each node. Rules can make them differ.
    pub(crate) parameters: Vec<Parameters>,
    /// The nodes that may use the device.
    pub(crate) allowed_on: BTreeSet<usize>,
    /// The nodes for which Pacemaker may choose this device.
    pub(crate) targets: BTreeMap<usize, Target>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Target {
    /// The lowest fencing level that contains the device, if any.
    pub(crate) level: Option<i64>,
    /// True if it is unknown whether Pacemaker uses the device for this node. That is the case if fencing
    /// levels select nodes by pattern or attribute. This module does not evaluate such levels.
    is_uncertain: bool,
    pub(crate) delay: Delay,
    /// Identifiers of the outlets or machines that the device switches for this node.
    outlets: BTreeSet<String>,
    /// The other nodes that share one of these outlets.
    pub(crate) confused_with: BTreeSet<usize>,
    /// Whether `confused_with` might be incomplete.
    pub(crate) may_be_confused: bool,
    /// The port, if it is the name of another node. That node is also in `confused_with`.
    pub(crate) foreign_port: Option<String>,
}

/// The delay before a node is fenced, in seconds. `random` is the maximum of the random part.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Delay {
    pub(crate) fixed: f64,
    pub(crate) random: f64,
}

/// Splits a list such as `a b` or `a:1,2;b:3` into names and their values. The values are empty in a plain list.
fn entries(list: &str) -> Vec<(&str, Vec<&str>)> {
    let mut all = Vec::<(&str, Vec<&str>)>::new();
    for word in list.split([' ', '\t', '\n', ';']) {
        let mut has_value = false;
        for part in word.split(',').filter(|part| !part.is_empty()) {
            match (part.split_once([':', '=']), all.last_mut()) {
                (None, Some((_, values))) if has_value => values.push(part),
                (None, _) => all.push((part, Vec::new())),
                (Some((name, value)), _) => {
                    all.push((name, vec![value]));
                    has_value = true;
                }
            }
        }
    }
    all
}

pub(crate) fn list_entry<'a>(list: &'a str, node: &str) -> Option<Vec<&'a str>> {
    entries(list).into_iter().find(|(name, _)| name.eq_ignore_ascii_case(node)).map(|(_, values)| values)
}

impl FenceDevice {
    pub(crate) fn parameter(&self, node: usize, name: &str) -> &str {
        self.parameters.get(node).and_then(|all| all.get(name)).map_or("", String::as_str)
    }

    fn first_parameter(&self, node: usize, names: &[&str]) -> Option<&str> {
        names.iter().map(|name| self.parameter(node, name)).find(|value| !value.is_empty())
    }

    /// What the device does to its target. Unlike `agent.kind`, this takes the device's parameters into
    /// account.
    pub(crate) fn kind(&self) -> FenceKind {
        let cuts_network =
            self.first_parameter(0, &["network-fencing", "network_fencing"]).is_some_and(is_true);
        if cuts_network { FenceKind::Unknown } else { self.agent.kind }
    }

    /// Whether a successful action keeps the target away from the shared data.
    pub(crate) fn can_fence(&self) -> bool {
        use FenceKind::{Bmc, Fabric, Ports, Reservation, SbdDisk, Unknown};
        matches!(self.kind(), Bmc | Ports | SbdDisk | Fabric | Reservation | Unknown)
    }

    pub(crate) fn has_random_delay(&self) -> bool {
        self.targets.values().any(|target| target.delay.random > 0.0)
    }

    /// The names that the agent prints for its `list` action. `on` is the node that runs the agent. A device
    /// with ports is assumed to know each node by its name or by its entry in `pcmk_host_map`.
    pub(crate) fn listed_names<'a>(&'a self, on: usize, nodes: &'a [String]) -> Vec<&'a str> {
        match self.plugin_hosts(on) {
            Some(hosts) => hosts.into_iter().map(|(name, _)| name).collect(),
            None if self.agent.actions().contains("list") => {
                nodes.iter().flat_map(|node| self.ports(on, node)).collect()
            }
            None => Vec::new(),
        }
    }

    /// The names in a plugin's host list, each with its machine. An entry is `NAME`, `NAME:MACHINE` or `NAME=MACHINE`.
    fn plugin_hosts(&self, on: usize) -> Option<Vec<(&str, &str)>> {
        if !self.agent.is_plugin() {
            return None;
        }

        let list = self.first_parameter(on, &PLUGIN_HOST_LISTS)?;
        // In vCenter's list, the name of a machine can contain spaces.
        let is_vcenter_map = self.parameter(on, "HOSTLIST").contains('=');
        let separators: &[char] = if is_vcenter_map { &[';'] } else { &[' ', '\t', '\n', ';', ','] };
        let hosts = list.split(separators).map(str::trim).filter(|host| !host.is_empty());
        Some(hosts.map(|host| host.split_once([':', '=']).unwrap_or((host, host))).collect())
    }

    /// The machine that a plugin's host list assigns to `port`, or else `port`.
    fn machine<'a>(&'a self, on: usize, port: &'a str) -> &'a str {
        let mut hosts = self.plugin_hosts(on).into_iter().flatten();
        let host = hosts.find(|(name, machine)| name.eq_ignore_ascii_case(port) && !machine.is_empty());
        host.map_or(port, |(_, machine)| machine)
    }

    /// The names under which Pacemaker passes `node` to the agent.
    fn ports<'a>(&'a self, on: usize, node: &'a str) -> Vec<&'a str> {
        let mapped = list_entry(self.parameter(on, "pcmk_host_map"), node);
        mapped.filter(|ports| !ports.is_empty()).unwrap_or_else(|| vec![node])
    }

    /// Whether the fencer considers the device able to fence `node`. `on` is the node where the fencer runs.
    /// See `pcmk_host_check` in pacemaker-fenced(7).
    pub(crate) fn is_eligible(&self, on: usize, node: &str, nodes: &[String]) -> bool {
        let lists = ["pcmk_host_list", "pcmk_host_map"];
        let check = match self.parameter(on, "pcmk_host_check") {
            "" if self.first_parameter(on, &lists).is_some() => "static-list",
            "" if self.agent.actions().contains("list") => "dynamic-list",
            check => check,
        };
        match check {
            "static-list" => lists.iter().any(|list| list_entry(self.parameter(on, list), node).is_some()),
            "dynamic-list" => {
                let listed = self.listed_names(on, nodes);
                let is_listed = |port: &&str| listed.iter().any(|name| name.eq_ignore_ascii_case(port));
                self.ports(on, node).iter().all(is_listed)
            }
            _ => true,
        }
    }

    fn delay(&self, on: usize, node: &str) -> Delay {
        let base = self.parameter(on, "pcmk_delay_base");
        let own = || list_entry(base, node).and_then(|values| values.first().copied()).unwrap_or_default();
        let base = parse_seconds(if base.contains(':') { own() } else { base });
        // `pcmk_delay_max` also caps `pcmk_delay_base`.
        let max = parse_seconds(self.parameter(on, "pcmk_delay_max"));
        let max = if max > 0.0 { max } else { base };
        let agent = self.agent.parse_delay(self.parameter(on, "delay")).unwrap_or(0);
        Delay { fixed: base.min(max) + f64::from(agent), random: (max - base).max(0.0) }
    }

    fn address(&self, on: usize) -> Option<&str> {
        self.first_parameter(on, &["ip", "ipaddr", "hypervisor_uri", "VI_SERVER"])
    }

    /// The ports that the device switches to fence `node`. `on` is the node that runs the agent.
    fn switched_ports<'a>(&'a self, on: usize, node: &'a str) -> Vec<&'a str> {
        let address = self.address(on);
        let fixed = self
            .first_parameter(on, &["plug", "port"])
            .filter(|port| *port != "dynamic" && !self.agent.is_plugin());
        let is_mapped = list_entry(self.parameter(on, "pcmk_host_map"), node).is_some();
        match (self.kind(), fixed) {
            _ if !self.can_fence() => Vec::new(),
            (_, Some(fixed)) => fixed.split(',').collect(),
            // A BMC has no ports. The exception is an agent without an address parameter: it takes the BMC's
            // address from the port in `pcmk_host_map`. The next arm handles that case.
            (FenceKind::Bmc, None) if address.is_some() || !is_mapped => vec![""],
            (_, None) => self.ports(on, node).into_iter().map(|port| self.machine(on, port)).collect(),
        }
    }

    /// Identifies the outlets or machines that the device switches to fence `node`. Two devices with the same
    /// address are the same hardware.
    fn outlets(&self, on: usize, node: &str) -> Vec<String> {
        let details =
            ["ipport", "target", "systems_uri", "switch"].map(|name| self.parameter(on, name)).join(" ");
        let hardware = self
            .address(on)
            .map_or_else(|| format!("device {}", self.name), |ip| format!("address {ip} {details}"));
        self.switched_ports(on, node).into_iter().map(|port| format!("{hardware} {port}")).collect()
    }

    /// Records in `target` whether a port or a BMC's address for `node` is named after another node.
    fn check_names(&self, on: usize, node: &str, nodes: &[String], target: &mut Target) {
        let ports = self.switched_ports(on, node);
        let bmc = if self.kind() == FenceKind::Bmc { self.address(on) } else { None };
        for (index, other) in nodes.iter().enumerate().filter(|(_, other)| *other != node) {
            if let Some(port) =
                ports.iter().find(|port| is_same_host(port, other) && !is_same_host(port, node))
            {
                target.confused_with.insert(index);
                target.foreign_port = Some((*port).to_owned());
            } else if ports.iter().chain(&bmc).any(|name| mentions(name, other) && !may_denote(name, node)) {
                target.may_be_confused = true;
            }
        }
    }
}

fn short_name(host: &str) -> &str {
    host.split('.').next().unwrap_or_default()
}

fn is_same_host(port: &str, node: &str) -> bool {
    short_name(port).eq_ignore_ascii_case(short_name(node))
}

/// Whether `name` contains the short name of `node` as a word, as in `vm-elm` or `elm-ipmi.example.org`.
fn mentions(name: &str, node: &str) -> bool {
    let words =
        |text: &str| format!("-{}-", text.to_lowercase().replace(|c: char| !c.is_alphanumeric(), "-"));
    words(name).contains(&words(short_name(node)))
}

/// Like [`mentions`], but also accepts a separator before the node's number, as in `db-2` for `db2`.
fn may_denote(name: &str, node: &str) -> bool {
    let node = short_name(node);
    let (stem, number) = node.split_at(node.trim_end_matches(|c: char| c.is_ascii_digit()).len());
    mentions(name, node) || mentions(name, &format!("{stem}-{number}"))
}

pub(crate) fn assign_targets(devices: &mut [FenceDevice], cib: &Cib<'_>, nodes: &[String]) {
    for (index, node) in nodes.iter().enumerate() {
        let mut levels: Vec<_> = cib.elements("fencing-level").collect();
        levels.retain(|level| level.attribute("target").is_none_or(|one| one.eq_ignore_ascii_case(node)));
        for device in devices.iter_mut() {
            let own = || {
                levels.iter().filter(|level| {
                    list_entry(level.attribute("devices").unwrap_or_default(), &device.name).is_some()
                })
            };
            let level = own().filter_map(|level| level.attribute("index")).map(parse_score).min();
            if level.is_none() && levels.iter().any(|level| level.has_attribute("target")) {
                continue;
            }

            let peers = device.allowed_on.iter().copied().filter(|on| *on != index);
            let users: Vec<_> = peers.filter(|on| device.is_eligible(*on, node, nodes)).collect();
            let Some(first) = users.first() else { continue };
            let mut target = Target {
                level,
                is_uncertain: !levels.is_empty() && !own().any(|level| level.has_attribute("target")),
                delay: device.delay(*first, node),
                outlets: users.iter().flat_map(|on| device.outlets(*on, node)).collect(),
                ..Target::default()
            };
            for on in &users {
                device.check_names(*on, node, nodes, &mut target);
            }
            device.targets.insert(index, target);
        }
    }

    mark_shared_outlets(devices);
}

/// Marks each target whose outlet is also switched for another node.
fn mark_shared_outlets(devices: &mut [FenceDevice]) {
    let all: Vec<_> = devices.iter().flat_map(|device| device.targets.clone()).collect();
    for (node, target) in devices.iter_mut().flat_map(|device| &mut device.targets) {
        for (other, rival) in all.iter().filter(|(other, _)| other != node) {
            if target.outlets.is_disjoint(&rival.outlets) {
                continue;
            }
            if target.is_uncertain || rival.is_uncertain {
                target.may_be_confused = true;
            } else {
                target.confused_with.insert(*other);
            }
        }
    }
}

/// Returns the devices with which other nodes can fence `node`, ordered by fencing level.
pub(crate) fn devices_for(devices: &[FenceDevice], node: usize) -> Vec<&FenceDevice> {
    let mut all: Vec<_> =
        devices.iter().filter(|device| device.can_fence() && device.targets.contains_key(&node)).collect();
    all.sort_by_key(|device| device.targets[&node].level.unwrap_or(i64::MAX));
    all
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::device;
    use super::*;

    /// For each device, lists its targets. A target that the device confuses with another node is followed by `!`,
    /// or by `?` if that is uncertain.
    fn targets(mut devices: Vec<FenceDevice>, levels: &str) -> Vec<String> {
        let nodes = ["a", "b", "c"].map(String::from);
        let cib = format!("<cib><configuration>{levels}</configuration></cib>");
        devices.iter_mut().for_each(|device| device.targets.clear());
        assign_targets(&mut devices, &Cib::parse(&cib).unwrap(), &nodes);

        let describe = |(node, target): (&usize, &Target)| {
            let uncertain = if target.may_be_confused { "?" } else { "" };
            let mark = if target.confused_with.is_empty() { uncertain } else { "!" };
            format!("{}{mark}", nodes[*node])
        };
        devices.iter().map(|device| device.targets.iter().map(describe).collect()).collect()
    }

    #[test]
    fn a_device_must_switch_a_different_outlet_for_each_target() {
        for (agent, parameters, expected) in [
            ("fence_ipmilan", "ip=x pcmk_host_list=a", "a"),
            ("fence_ipmilan", "ip=x", "a!b!c!"),
            ("fence_ipmilan", "ip=x pcmk_host_list=a,b", "a!b!"),
            ("fence_ipmilan", "ip=x pcmk_host_map=a:1;b:2", "a!b!"),
            ("fence_ipmilan", "pcmk_host_map=a:bmc-a;b:bmc-b", "ab"),
            ("fence_ipmilan", "ip=x pcmk_host_check=dynamic-list", ""),
            ("external/ipmi", "hostname=B ipaddr=x", "b"),
            ("external/vcenter", "HOSTLIST=a=vm1;c=vm3", "ac"),
            ("external/vcenter", "HOSTLIST=a=b;b=a;c", "a!b!c"),
            ("external/libvirt", "hostlist=a:vm1,b:vm1,c:vm3", "a!b!c"),
            ("external/libvirt", "hostlist=a:vm1,b,c", "abc"),
            ("external/libvirt", "hostlist=a=vm1,b=vm2", "ab"),
            ("external/libvirt", "hostlist=a:vm-b,b:vm-a", "a?b?"),
            ("external/libvirt", "hostlist=x:vm1,y:vm1 pcmk_host_map=a:x;b:y", "a!b!"),
            ("fence_apc", "pcmk_host_map=a:1,4;b:2,4;c:3", "a!b!c"),
            ("fence_apc", "plug=3 pcmk_host_list=a,b", "a!b!"),
            ("fence_virsh", "pcmk_host_list=vm-a,c pcmk_host_map=a:vm-a", "ac"),
            ("fence_virsh", "pcmk_host_check=dynamic-list pcmk_host_map=a:vm-a", "abc"),
            ("fence_virsh", "plug=B pcmk_host_list=a", "a!"),
            ("fence_virsh", "pcmk_host_map=a:b.example.org;b:a;c:c", "a!b!c"),
            ("fence_virsh", "pcmk_host_map=a:vm-b;b:vm_a;c:vm-c", "a?b?c"),
            ("fence_ipmilan", "ip=b-ipmi.example.org pcmk_host_list=a", "a?"),
            ("fence_scsi", "", "abc"),
            ("fence_kdump", "", "abc"),
        ] {
            assert_eq!(targets(vec![device("d", agent, parameters)], ""), [expected], "{agent} {parameters}");
        }
    }

    #[test]
    fn a_machine_may_have_a_separator_before_the_number_of_its_node() {
        let nodes = ["db".to_owned(), "db2".to_owned()];
        for (machine, is_suspicious) in [("db-2", false), ("vm_db_2", false), ("db-1", true), ("db-22", true)]
        {
            let device = device("d", "external/libvirt", &format!("hostlist=db2:{machine}"));
            let mut target = Target::default();
            device.check_names(0, "db2", &nodes, &mut target);
            assert_eq!(target.may_be_confused, is_suspicious, "{machine}");
        }
    }

    #[test]
    fn devices_with_the_same_address_are_the_same_bmc() {
        let pair = |second| {
            vec![device("d", "fence_ipmilan", "ip=x pcmk_host_list=a"), device("e", "fence_ipmilan", second)]
        };
        assert_eq!(targets(pair("ip=x pcmk_host_list=b"), ""), ["a!", "b!"]);
        assert_eq!(targets(pair("ip=x ipport=624 pcmk_host_list=b"), ""), ["a", "b"]);
    }

    #[test]
    fn fencing_levels_and_bans_can_replace_a_host_list() {
        let bmcs = || ["d", "e", "f"].map(|name| device(name, "fence_ipmilan", "")).to_vec();
        let levels = |key: &str| {
            let level =
                |(node, device)| format!("<fencing-level index='1' {key}='{node}' devices='{device}'/>");
            [("a", "d"), ("b", "e"), ("c", "f")].map(level).concat()
        };
        assert_eq!(targets(bmcs(), &levels("target")), ["a", "b", "c"]);
        assert_eq!(targets(bmcs(), &levels("target-pattern")), ["a?b?c?"; 3]);
        let only_on_b =
            FenceDevice { allowed_on: [1].into(), ..device("d", "fence_ipmilan", "pcmk_host_list=a,b") };
        assert_eq!(targets(vec![only_on_b], ""), ["a"]);
    }

    #[test]
    fn plugins_with_the_same_hypervisor_share_its_machines() {
        for (uri, expected) in [("x", ["a!", "b!"]), ("y", ["a", "b"])] {
            let first = device("d", "external/libvirt", "hypervisor_uri=x hostlist=a:vm1");
            let second = device("e", "external/libvirt", &format!("hypervisor_uri={uri} hostlist=b:vm1"));
            assert_eq!(targets(vec![first, second], ""), expected);
        }
    }
}
