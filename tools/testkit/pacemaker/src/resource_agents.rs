//! What the check knows about real resource agents: when they refuse to start, which node attributes they set,
//! and what they put at risk.
//!
//! The sources are `heartbeat/Filesystem` and `heartbeat/ethmonitor` of resource-agents 4.12, and `controld`,
//! `ping` and `attribute` in `agents/ocf` of Pacemaker 2.1 and 3.0.

use super::cib_query::is_true;
use super::scheduler::Parameters;

/// An agent is assumed to write data if its lowercase name contains one of these strings.
const DATA_AGENTS: &str = "filesystem lvm drbd zfs raid iscsi nfsserver sql maria galera postgres oracle db2 \
    hana redis virtualdomain xen";
/// If an agent's lowercase name contains one of these strings, the agent is assumed to manage just an IP
/// address or a route.
const ADDRESS_AGENTS: &str = "ipaddr ipv6addr vip awseip -move- azure-lb";
/// The file systems that several nodes may mount concurrently. Other file systems may be shared only
/// read-only. Those in `JOURNALING_FS` are unsafe to share, because they write to the disk even when mounted
/// read-only.
const SHAREABLE_FS: &str =
    "nfs4 nfs efs aznfs smbfs cifs none gfs2 glusterfs ceph ocfs2 overlay overlayfs tmpfs cvfs lustre";
const JOURNALING_FS: &str = "ext4 ext4dev ext3 reiserfs reiser4 xfs jfs";

/// The agents and services that run dlm_controld.
const DLM_DAEMONS: &str = "controld dlm dlm.service";
/// The agents and services that use DLM locks if they run on several nodes.
const DLM_USERS: &str = "lvmlockd lvm2-lvmlockd lvmlocks clvm clvmd cmirrord Raid1 mdraid";

/// A resource's part in a cluster stack that does not run in the lab.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Locking {
    DlmDaemon,
    DlmUser,
    /// The service that starts classic o2cb, which has its own heartbeat, quorum and fencing.
    O2cb,
    /// An OCFS2 mount, which uses either DLM or classic o2cb.
    Ocfs2,
}

/// A resource agent with the effective parameters of one resource on one node.
#[derive(Clone, Copy)]
pub(crate) struct ResourceAgent<'a> {
    pub(crate) resource: &'a str,
    /// The agent's type, such as `Filesystem`.
    pub(crate) name: &'a str,
    pub(crate) parameters: &'a Parameters,
}

#[derive(Clone, Debug)]
pub(crate) struct AgentAttribute {
    pub(crate) name: String,
    /// The value while the resource is active on the node.
    pub(crate) active: String,
    /// The value while the resource is inactive. `None` if the agent then leaves the attribute unchanged.
    pub(crate) inactive: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Refusal {
    /// DLM needs fencing.
    NoFencing,
    /// A file system of this type must not be mounted on several nodes.
    NotClusterAware(String),
}

fn name_matches(agent: &str, keywords: &str) -> bool {
    let agent = agent.to_lowercase();
    keywords.split(' ').any(|word| agent.contains(word))
}

fn is_listed(list: &str, fs: &str) -> bool {
    list.split(' ').any(|one| one == fs)
}

pub(crate) fn writes_data(agent: &str) -> bool {
    name_matches(agent, DATA_AGENTS)
}

pub(crate) fn is_address(agent: &str) -> bool {
    name_matches(agent, ADDRESS_AGENTS)
}

impl<'a> ResourceAgent<'a> {
    fn parameter(self, name: &str) -> Option<&'a str> {
        self.parameters.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn is_enabled(self, name: &str) -> bool {
        self.parameter(name).is_some_and(is_true)
    }

    fn fs_type(self) -> Option<&'a str> {
        if self.name == "Filesystem" { self.parameter("fstype") } else { None }
    }

    fn is_clone(self) -> bool {
        self.parameter("CRM_meta_clone_max").is_some_and(|max| max != "0")
    }

    /// `class` is the agent's class. The OCF agent `o2cb` belongs to the stack that uses DLM.
    pub(crate) fn locking(self, class: &str) -> Option<Locking> {
        match (self.fs_type(), self.name) {
            (Some("gfs2" | "gfs"), _) => Some(Locking::DlmUser),
            (Some("ocfs2"), _) => Some(Locking::Ocfs2),
            (_, "o2cb" | "o2cb.service" | "ocfs2" | "ocfs2.service") if class != "ocf" => Some(Locking::O2cb),
            _ if is_listed(DLM_DAEMONS, self.name) => Some(Locking::DlmDaemon),
            _ if is_listed(DLM_USERS, self.name) && self.is_clone() => Some(Locking::DlmUser),
            _ => None,
        }
    }

    /// Whether the resource keeps its data on the shared disks. Such a resource can do no harm once its node
    /// is cut off from the disks. The instances of a promotable clone each have their own copy of the data.
    pub(crate) fn needs_shared_disk(self) -> bool {
        let is_network_fs =
            self.fs_type().is_some_and(|fs| is_listed(SHAREABLE_FS, fs) && !["gfs2", "ocfs2"].contains(&fs));
        let is_replicated = name_matches(self.name, "drbd")
            || self.parameter("CRM_meta_promoted_max").or(self.parameter("CRM_meta_master_max")).is_some();
        writes_data(self.name) && !is_replicated && !is_network_fs
    }

    fn is_read_only(self) -> bool {
        self.parameter("options").is_some_and(|all| all.split(',').any(|one| one == "ro"))
    }

    /// The device of a file system that only one node may mount, in a canonical spelling.
    pub(crate) fn exclusive_disk(self) -> Option<String> {
        if self.name != "Filesystem" {
            return None;
        }

        let device = self.parameter("device")?.trim_end_matches('/');
        let fs = self.fs_type().unwrap_or_default();
        let is_lustre_target = fs == "lustre" && device.starts_with("/dev/");
        if is_listed(SHAREABLE_FS, fs) && !is_lustre_target
            || self.is_read_only() && !is_listed(JOURNALING_FS, fs)
        {
            return None;
        }

        for (prefix, directory) in [("UUID=", "uuid"), ("-U", "uuid"), ("LABEL=", "label"), ("-L", "label")] {
            if let Some(name) = device.strip_prefix(prefix) {
                return Some(format!("/dev/disk/by-{directory}/{}", name.trim_matches([' ', '"'])));
            }
        }
        // /dev/GROUP/VOLUME is a symlink to the device-mapper device.
        match device.strip_prefix("/dev/").and_then(|rest| rest.split_once('/')) {
            Some((group, volume)) if !["mapper", "disk", "md", "drbd"].contains(&group) => {
                Some(format!("/dev/mapper/{}-{}", group.replace('-', "--"), volume.replace('-', "--")))
            }
            _ => Some(device.to_owned()),
        }
    }

    pub(crate) fn refusal(self, fencing_enabled: bool) -> Option<Refusal> {
        let is_allowed =
            self.is_enabled("allow_stonith_disabled") || self.is_enabled("allow_fencing_disabled");
        if self.name == "controld" && !fencing_enabled && !is_allowed {
            return Some(Refusal::NoFencing);
        }

        let fs = self.fs_type().filter(|fs| self.is_clone() && !is_listed(SHAREABLE_FS, fs))?;
        let is_allowed =
            if is_listed(JOURNALING_FS, fs) { self.is_enabled("force_clones") } else { self.is_read_only() };
        (!is_allowed).then(|| Refusal::NotClusterAware(fs.to_owned()))
    }

    /// Returns the attribute that the agent sets on a healthy node, if any.
    pub(crate) fn attribute(self) -> Option<AgentAttribute> {
        let value = |name, default: &str| self.parameter(name).unwrap_or(default).to_owned();
        let multiplier = self.parameter("multiplier").and_then(|number| number.parse().ok()).unwrap_or(1_u32);
        let (default_name, active, inactive) = match self.name {
            "ping" | "pingd" => {
                let hosts = value("host_list", "").split_whitespace().count().max(1);
                ("pingd".to_owned(), (hosts as u64 * u64::from(multiplier)).to_string(), None)
            }
            "ethmonitor" => (format!("ethmonitor-{}", value("interface", "")), multiplier.to_string(), None),
            "attribute" => (
                format!("opa-{}", self.resource),
                value("active_value", "1"),
                Some(value("inactive_value", "0")),
            ),
            _ => return None,
        };
        Some(AgentAttribute { name: value("name", &default_name), active, inactive })
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::parameters;
    use super::*;

    #[test]
    fn agents_refuse_unsafe_configurations() {
        for (name, settings, fencing, refuses) in [
            ("controld", "", true, false),
            ("controld", "", false, true),
            ("controld", "allow_stonith_disabled=yes", false, false),
            ("controld", "allow_fencing_disabled=true", false, false),
            ("Filesystem", "fstype=xfs", true, false),
            ("Filesystem", "fstype=xfs CRM_meta_clone_max=2 options=ro", true, true),
            ("Filesystem", "fstype=xfs CRM_meta_clone_max=2 force_clones=true", true, false),
            ("Filesystem", "fstype=btrfs CRM_meta_clone_max=2", true, true),
            ("Filesystem", "fstype=btrfs CRM_meta_clone_max=2 options=noatime,ro", true, false),
            ("Filesystem", "fstype=gfs2 CRM_meta_clone_max=2", true, false),
        ] {
            let agent = ResourceAgent { resource: "r", name, parameters: &parameters(settings) };
            assert_eq!(agent.refusal(fencing).is_some(), refuses, "{name} {settings}");
        }
    }

    #[test]
    fn spellings_of_one_disk_are_equal() {
        for (settings, expected) in [
            ("fstype=xfs device=/dev/my-vg/data", Some("/dev/mapper/my--vg-data")),
            ("fstype=xfs device=/dev/mapper/my--vg-data options=ro", Some("/dev/mapper/my--vg-data")),
            ("fstype=ext4 device=UUID=12ab", Some("/dev/disk/by-uuid/12ab")),
            ("fstype=lustre device=/dev/sdb", Some("/dev/sdb")),
            ("fstype=lustre device=mgs@tcp:/scratch", None),
            ("fstype=iso9660 device=/dev/sr0 options=ro", None),
            ("fstype=gfs2 device=/dev/sdb", None),
        ] {
            let agent =
                ResourceAgent { resource: "r", name: "Filesystem", parameters: &parameters(settings) };
            assert_eq!(agent.exclusive_disk().as_deref(), expected, "{settings}");
        }
    }

    #[test]
    fn agents_set_their_node_attributes() {
        for (name, settings, expected) in [
            ("ping", "multiplier=500 host_list=a\tb", "pingd=1000/None"),
            ("ethmonitor", "interface=eth0", "ethmonitor-eth0=1/None"),
            ("attribute", "", "opa-r=1/Some(\"0\")"),
            ("attribute", "name=ready active_value=yes inactive_value=no", "ready=yes/Some(\"no\")"),
        ] {
            let found =
                ResourceAgent { resource: "r", name, parameters: &parameters(settings) }.attribute().unwrap();
            assert_eq!(format!("{}={}/{:?}", found.name, found.active, found.inactive), expected);
        }
    }
}
