//! Rewrites corosync.conf for a lab. Timeouts and votes are kept, addresses are replaced with lab addresses,
//! and settings that refer to anything outside the lab are removed.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use uo2cb_sys::error::CommandError;

use super::cib_query::{Cib, id};
use super::corosync_conf::{Entry, Section};
use super::input::{ClusterFiles, display_name};
use super::message_lists::join_with_and;

const MAX_NODES: usize = 16;
const MAX_RINGS: usize = 8;
const MAX_NAME_LEN: usize = 64;
const DEFAULT_TOKEN_MS: u64 = 3_000;
const DEFAULT_TOKEN_COEFFICIENT_MS: u64 = 650;
/// The sections that define membership and timing. All other sections are dropped because they refer to the
/// host's files, devices and watchdogs.
const KEPT_SECTIONS: [&str; 3] = ["totem", "nodelist", "quorum"];
/// Settings that are removed from the kept sections: encryption keys, commands, and settings specific to the
/// real cluster's network.
const REMOVED_KEYS: [&str; 9] = [
    "key",
    "keyfile",
    "heuristics",
    "bindnetaddr",
    "mcastaddr",
    "ip_version",
    "force_ip_version",
    "knet_mtu",
    "netmtu",
];
/// The key prefixes that are removed when a Corosync 2 configuration is converted to `udpu`. Corosync 3 does
/// not support these settings with UDP. Removing them does not affect membership, as long as all rings of a
/// node fail together.
const COROSYNC_2_KEYS: [&str; 7] =
    ["crypto_", "secauth", "rrp_", "interface", "ring1_addr", "transport", "vsftype"];
const DEFAULT_SYNC_TIMEOUT_MS: u32 = 30_000;

/// The Corosync configuration of a lab, and the addresses that it uses.
#[derive(Clone, Debug, Default)]
pub struct LabCorosyncConf {
    /// The node names. `ids` holds their Corosync node IDs in the same order.
    pub(crate) nodes: Vec<String>,
    pub(crate) ids: Vec<String>,
    /// The text of the lab's corosync.conf.
    pub corosync: String,
    /// The nodes' addresses on additional rings, as lines such as `n1 10.9.11.1/24`.
    pub addresses: String,
    /// Maps each host name to its lab address.
    hosts: BTreeMap<String, String>,
    /// Whether the cluster uses a quorum device, which runs on an additional lab node.
    pub quorum_device: bool,
    /// The longest time for which the quorum device can delay a membership change. Zero without a device.
    pub sync_timeout: Duration,
    /// The time that Corosync needs to detect a node failure.
    pub detection_time: Duration,
}

impl LabCorosyncConf {
    /// Rewrites the user's corosync.conf for a lab. Appends to `notes` each feature that the lab does not
    /// reproduce.
    pub(crate) fn new(
        files: &ClusterFiles,
        cib: &Cib<'_>,
        notes: &mut Vec<String>,
    ) -> Result<Self, CommandError> {
        let mut conf = files.conf.clone();
        let mut changes = Vec::new();
        if conf.members().is_empty() {
            add_nodelist(&mut conf, cib);
            changes.push("a nodelist made from the CIB");
        }
        let nodes = node_names(files, &conf, cib)?;
        let mut network =
            Self { detection_time: failure_detection_time(&conf, nodes.len()), nodes, ..Self::default() };

        let is_udp = uses_udp(&files.conf);
        if is_udp {
            changes.extend(convert_to_udpu(&mut conf));
        }
        if !changes.is_empty() {
            let changes = join_with_and(changes);
            notes.push(format!("the Corosync transport as configured (the lab used {changes})"));
        }

        conf.0.retain(|(name, _)| KEPT_SECTIONS.contains(&name.as_str()));
        conf.remove_matching(&|name| name.split('.').any(|word| REMOVED_KEYS.contains(&word)));
        if conf.value("totem cluster_name").is_none() {
            conf.section_or_insert(&["totem"]).set("cluster_name", Some("lab"));
        }

        network.assign_ids_and_addresses(&mut conf, is_udp);
        network.redirect_quorum_device(&mut conf, files, notes);

        let logging = conf.section_or_insert(&["logging"]);
        logging.set("to_stderr", Some("yes"));
        logging.set("to_syslog", Some("no"));
        // Without root, Corosync cannot get socket buffers as large as it wants. `allow_knet_handle_fallback`
        // lets Corosync run anyway.
        conf.section_or_insert(&["system"]).set("allow_knet_handle_fallback", Some("yes"));

        network.corosync = conf.text();
        Ok(network)
    }

    /// Records each node's ID, and gives the node its lab addresses.
    fn assign_ids_and_addresses(&mut self, conf: &mut Section, is_udp: bool) {
        let members = conf.sections_mut("nodelist").flat_map(|list| list.sections_mut("node"));
        for (member, number) in members.zip(1..) {
            let id = member.value("nodeid").map_or_else(|| number.to_string(), str::to_owned);
            // Set the node ID explicitly. A UDP transport would derive a missing ID from the node's address,
            // which is different in the lab.
            if is_udp {
                member.set("nodeid", Some(&id));
            }
            self.ids.push(id);
            for ring in 0..MAX_RINGS {
                self.assign_address(member, &format!("ring{ring}_addr"), number, ring);
            }
        }

        for (name, number) in self.nodes.iter().zip(1..) {
            self.hosts.entry(name.clone()).or_insert_with(|| address(number, 0));
        }
    }

    /// Points the quorum device, if any, to the lab's additional node.
    fn redirect_quorum_device(&mut self, conf: &mut Section, files: &ClusterFiles, notes: &mut Vec<String>) {
        for device in conf.sections_mut("quorum").flat_map(|quorum| quorum.sections_mut("device")) {
            for net in device.sections_mut("net") {
                self.quorum_device = true;
                let configured =
                    files.conf.value("quorum device sync_timeout").and_then(|ms| ms.parse().ok());
                self.sync_timeout =
                    Duration::from_millis(configured.unwrap_or(DEFAULT_SYNC_TIMEOUT_MS).into());
                if net.value("tls").is_some_and(|tls| tls != "off") {
                    notes.push("TLS on the connection to the quorum device".into());
                }
                net.set("host", Some(&address(self.nodes.len() + 1, 0)));
                net.set("port", None);
                net.set("tls", Some("off"));
            }
        }

        let heuristics = files.conf.find("quorum device heuristics mode");
        if let Some((_, line)) = heuristics.filter(|(mode, _)| *mode != "off") {
            let location = files.conf_location(line);
            notes.push(format!("quorum device heuristics ({location}), which were disabled"));
        }
    }

    /// Assigns a node its lab address on one ring. A configured host name is kept, because Pacemaker may use
    /// it as the node name. The lab's /etc/hosts then maps that name to the lab address.
    fn assign_address(&mut self, member: &mut Section, key: &str, number: usize, ring: usize) {
        let Some(configured) = member.value(key) else { return };
        let lab_address = address(number, ring);
        if ring > 0 {
            self.addresses += &format!("n{number} {lab_address}/24\n");
        }
        if is_address(configured) {
            member.set(key, Some(&lab_address));
        } else {
            self.hosts.entry(configured.to_owned()).or_insert(lab_address);
        }
    }

    /// Returns the complete /etc/hosts for the lab. The host's own file is not used because it may map the
    /// same names to the real cluster's addresses.
    pub fn hosts(&self) -> String {
        let lines: String = self.hosts.iter().map(|(name, address)| format!("{address} {name}\n")).collect();
        format!("127.0.0.1 localhost\n{lines}")
    }
}

/// Whether the cluster uses UDP instead of knet. Corosync 2 has no knet, and defaults to UDP multicast.
fn uses_udp(conf: &Section) -> bool {
    let is_corosync_2 = || {
        // knet needs a nodelist in which each node has a 16-bit ID. With several rings, each node also needs
        // a name.
        let suits_knet = |member: &&Section| {
            member.value("nodeid").is_some_and(|id| id.parse::<u16>().is_ok())
                && (member.value("name").is_some() || member.value("ring1_addr").is_none())
        };
        let members = conf.members();
        conf.value("totem rrp_mode").is_some() || members.is_empty() || !members.iter().all(suits_knet)
    };
    conf.value("totem transport").map_or_else(is_corosync_2, |transport| transport != "knet")
}

/// Converts a configuration to UDP unicast, and removes the settings that Corosync 3 does not support with
/// UDP. Returns descriptions of the changes.
fn convert_to_udpu(conf: &mut Section) -> Vec<&'static str> {
    let is_set = |key: &str| {
        conf.value(&format!("totem {key}")).is_some_and(|value| !["none", "off"].contains(&value))
    };
    let changes = [
        (conf.value("totem transport") != Some("udpu"), "udpu instead of multicast"),
        (["crypto_cipher", "crypto_hash", "secauth"].into_iter().any(is_set), "no encryption"),
        (is_set("rrp_mode") || conf.value("nodelist node ring1_addr").is_some(), "a single ring"),
    ];
    conf.remove_matching(&|name| COROSYNC_2_KEYS.iter().any(|key| name.starts_with(key)));
    conf.section_or_insert(&["totem"]).set("transport", Some("udpu"));
    changes.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
}

/// Adds a nodelist with the cluster nodes of the CIB. The user's file may lack one, because Corosync 2 needs
/// none with multicast.
fn add_nodelist(conf: &mut Section, cib: &Cib<'_>) {
    for node in cib.cluster_nodes() {
        let mut member = Section::default();
        member.set("ring0_addr", node.attribute("uname"));
        member.set("nodeid", Some(id(node)).filter(|id| id.parse::<u32>().is_ok()));
        conf.section_or_insert(&["nodelist"]).0.push(("node".into(), Entry::Section(member)));
    }
}

/// Returns a node's lab address on a ring. Each ring has its own /24 subnet. No ring uses 10.9.1.0/24, which
/// is reserved for the lab's gateway.
fn address(number: usize, ring: usize) -> String {
    format!("10.9.{}.{number}", if ring == 0 { 0 } else { 10 + ring })
}

fn is_address(text: &str) -> bool {
    text.split('%').next().is_some_and(|address| address.parse::<IpAddr>().is_ok())
}

/// Returns the validated node names. Each is taken from the node's `name`, its `ring0_addr` host name or the
/// CIB, in that order of preference.
fn node_names(files: &ClusterFiles, conf: &Section, cib: &Cib<'_>) -> Result<Vec<String>, CommandError> {
    let reject = |why: String| Err(CommandError::at(&files.conf_path, why));
    let members = conf.members();
    let known: Vec<_> = cib.cluster_nodes().collect();
    match members.len() {
        0 => {
            let why = "has no nodelist, and the CIB lists no nodes; add a nodelist with all cluster nodes";
            return reject(why.into());
        }
        1 => {
            let hint = "pass your cluster's corosync.conf with --corosync";
            return reject(format!("has only one node, so failover is impossible; {hint}"));
        }
        2..=MAX_NODES => {}
        count => return reject(format!("has {count} nodes, but at most {MAX_NODES} are supported")),
    }

    let mut names = Vec::<String>::new();
    for (index, member) in members.iter().enumerate() {
        let host = member.value("ring0_addr").filter(|host| !is_address(host));
        let id = member.value("nodeid");
        let by_id =
            known.iter().find(|node| id.is_some() && node.attribute("id") == id).or_else(|| known.get(index));
        let configured = member.value("name").or(host).or_else(|| by_id?.attribute("uname"));
        let name = configured.map_or_else(|| format!("node{}", index + 1), str::to_owned);

        if !is_valid_node_name(&name) {
            return reject(format!(
                "invalid node name \"{name}\"; use at most {MAX_NAME_LEN} letters, digits, dots, dashes and underscores, starting with a letter or digit"
            ));
        } else if names.iter().any(|other| other.eq_ignore_ascii_case(&name)) {
            return reject(format!("duplicate node name {name}"));
        }
        names.push(name);
    }

    let known: Vec<_> = known.iter().filter_map(|node| node.attribute("uname")).take(MAX_NODES).collect();
    if !known.is_empty() && !known.iter().any(|one| names.iter().any(|name| name.eq_ignore_ascii_case(one))) {
        let conf_names = names.join(", ");
        let other = display_name(&files.cib_path);
        let known = known.join(", ");
        return reject(format!(
            "lists the nodes {conf_names}, but {other} lists {known}; both files must come from the same cluster"
        ));
    }
    Ok(names)
}

fn is_valid_node_name(name: &str) -> bool {
    name.len() <= MAX_NAME_LEN
        && name.starts_with(|char: char| char.is_ascii_alphanumeric())
        && name.chars().all(|char| char.is_ascii_alphanumeric() || ".-_".contains(char))
}

/// Returns Corosync's failure detection time, which is the token timeout plus the consensus timeout. See
/// corosync.conf(5).
fn failure_detection_time(conf: &Section, nodes: usize) -> Duration {
    let number = |path, default| {
        conf.value(path).and_then(|value| value.parse::<u32>().ok()).map_or(default, u64::from)
    };
    let token = number("totem token", DEFAULT_TOKEN_MS)
        + (nodes as u64).saturating_sub(2) * number("totem token_coefficient", DEFAULT_TOKEN_COEFFICIENT_MS);
    Duration::from_millis(token + number("totem consensus", token * 6 / 5))
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{CIB, CONF, files};
    use super::*;

    fn network(conf: &str, cib: &str) -> Result<(LabCorosyncConf, Vec<String>), String> {
        let files = files(conf, cib);
        let mut notes = Vec::new();
        let network = LabCorosyncConf::new(&files, &files.parse().unwrap(), &mut notes)
            .map_err(|error| error.message)?;
        Ok((network, notes))
    }

    #[test]
    fn rewritten_conf_refers_to_nothing_outside_the_lab() {
        let conf = "resources.watchdog_device: /dev/watchdog
            resources {\n watchdog_device: /dev/watchdog\n}
            system {\n state_dir: /etc\n}
            totem {\n key: secret\n token: 5000\n ip_version: ipv6\n interface {\n bindnetaddr: 192.0.2.0\n}\n}
            nodelist {
                node {\n nodeid: 1\n name: a\n ring0_addr: 2001:db8::1\n ring1_addr: a-back\n}
                node {\n nodeid: 2\n name: b.example.org\n ring0_addr: b.example.org\n ring1_addr: 192.0.2.2\n}
            }
            quorum {\n device.heuristics.exec_a: /bin/ping\n device {\n model: net
                heuristics {\n mode: on\n exec_b: /bin/ping\n}\n net {\n host: 192.0.2.9\n port: 1\n}\n}\n}";

        let (network, notes) = network(conf, CIB).unwrap();

        for word in ["watchdog", "/etc", "secret", "ipv6", "192.0.2", "2001", "ping", "port"] {
            assert!(!network.corosync.contains(word), "{word}: {}", network.corosync);
        }

        let lab = Section::parse(&network.corosync).unwrap();
        let members = lab.members();
        let rings = members.iter().flat_map(|node| ["ring0_addr", "ring1_addr"].map(|key| node.value(key)));
        assert_eq!(rings.flatten().collect::<Vec<_>>(), ["10.9.0.1", "a-back", "b.example.org", "10.9.11.2"]);
        assert_eq!(
            network.hosts(),
            "127.0.0.1 localhost\n10.9.0.1 a\n10.9.11.1 a-back\n10.9.0.2 b.example.org\n"
        );
        assert_eq!(network.addresses, "n1 10.9.11.1/24\nn2 10.9.11.2/24\n");
        assert_eq!(lab.value("quorum device net host"), Some("10.9.0.3"));
        assert_eq!(network.detection_time.as_secs(), 11);
        assert_eq!(notes, ["quorum device heuristics (corosync.conf:35), which were disabled"]);
    }

    #[test]
    fn corosync_2_files_are_converted() {
        let cib = CIB
            .replace("<nodes/>", "<nodes><node id='1084783216' uname='a'/><node id='7' uname='b'/></nodes>");
        let conf = "totem {\n secauth: on\n crypto_hash: sha1\n rrp_mode: passive\n netmtu: 9000
            interface {\n ringnumber: 0\n mcastaddr: 239.1.1.1\n}\n}\nquorum {\n expected_votes: 2\n}";

        let (network, notes) = network(conf, &cib).unwrap();

        assert_eq!(
            network.corosync.split_whitespace().take(7).collect::<Vec<_>>().join(" "),
            "totem { transport: udpu cluster_name: lab }"
        );
        assert_eq!(network.nodes, ["a", "b"]);
        assert_eq!(network.ids, ["1084783216", "7"]);
        let changes =
            "a nodelist made from the CIB, udpu instead of multicast, no encryption and a single ring";
        assert_eq!(notes, [format!("the Corosync transport as configured (the lab used {changes})")]);
    }

    #[test]
    fn unsupported_nodelists_are_rejected() {
        let nodes = |count| format!("nodelist {{\n{}}}", "node {\n}\n".repeat(count));
        let others = CIB.replace("<nodes/>", "<nodes><node id='1' uname='ost'/></nodes>");
        for (conf, cib, why) in [
            (nodes(0), CIB, "has no nodelist"),
            (nodes(1), CIB, "has only one node"),
            (nodes(17), CIB, "has 17 nodes, but at most 16 are supported"),
            (CONF.replace("sued", "a/e id"), CIB, "invalid node name \"a/e id\""),
            (CONF.replace("sued", "NORD"), CIB, "duplicate node name NORD"),
            (CONF.into(), &others, "lists the nodes nord, sued, but cib.xml lists ost"),
        ] {
            let message = network(&conf, cib).unwrap_err();
            assert!(message.contains(why), "{message}");
        }
    }
}
