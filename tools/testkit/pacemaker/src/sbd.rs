//! Decides how the mock sbd daemon behaves.
//!
//! The rules come from `src/sbd-inquisitor.c` and `src/sbd-cluster.c` in sbd 1.5. sbd's own configuration is
//! not among the user's files. Its watchdog timeout is therefore assumed to be at most half of
//! `stonith-watchdog-timeout`, as Pacemaker's documentation recommends.
//!
//! With a quorum device and no SBD disk, sbd resets a running node only if the watchdog timeout is at least the
//! device's `sync_timeout`. In such a cluster, the check infers sbd's behavior from `stonith-watchdog-timeout`:
//!
//! | `stonith-watchdog-timeout` | The check assumes |
//! |---|---|
//! | At least twice `sync_timeout` | The watchdog timeout is long enough, so sbd resets running nodes. |
//! | Negative (automatic) | sbd resets running nodes, but an outcome that depends on this is INCONCLUSIVE. |
//! | Shorter | sbd resets only hung nodes. Only the scenarios `kill` and `pause` can pass. |

use std::time::Duration;

use super::cib_query::{Cib, Setting, parse_seconds};
use super::fence_agents::FenceKind;
use super::fence_devices::FenceDevice;
use super::input::ClusterFiles;
use super::lab_corosync::LabCorosyncConf;

/// The default of `SBD_WATCHDOG_TIMEOUT`.
const DEFAULT_WATCHDOG_SECS: u64 = 5;

/// The conditions under which sbd resets its node. In every mode, the watchdog resets a node that hangs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SbdMode {
    /// A running node is never reset. This mode applies if sbd has a disk, or if the cluster does not rely on
    /// watchdog fencing.
    Passive,
    /// The node is reset if it loses quorum or is marked unclean.
    Diskless,
    /// The node is reset as in `Diskless`, and also if it loses its peer. This mode applies with `two_node`.
    DisklessTwoNode,
    /// A node that loses quorum is not reset. This mode applies if the quorum device's `sync_timeout` exceeds
    /// the watchdog timeout. sbd then ignores the reported quorum, so it never regards the cluster as formed.
    DistrustsQuorum,
}

/// The sbd daemons of a cluster.
#[derive(Clone, Debug)]
pub struct Sbd {
    pub(crate) mode: SbdMode,
    /// The time after which the watchdog resets a node.
    pub timeout: Duration,
    /// The nodes that run sbd.
    pub nodes: Vec<usize>,
    /// Set if the lab cannot show whether a running node resets itself in time. Holds the reason.
    pub(crate) uncertainty: Option<String>,
    /// Set if the cluster relies on sbd, but the CIB shows that sbd was not running. Holds the message.
    pub(crate) contradiction: Option<String>,
}

/// Locates a `stonith-watchdog-timeout` that enables watchdog fencing. A negative value selects twice sbd's timeout.
pub(crate) fn watchdog_setting<'a>(cib: &'a Cib<'_>) -> Option<Setting<'a>> {
    cib.property("stonith-watchdog-timeout", |time| parse_seconds(time.value.trim_start_matches('-')) > 0.0)
}

impl Sbd {
    /// Infers sbd's behavior from the configuration. Returns `None` if nothing indicates that the nodes run
    /// sbd.
    pub(crate) fn new(
        files: &ClusterFiles,
        cib: &Cib<'_>,
        network: &LabCorosyncConf,
        devices: &[FenceDevice],
    ) -> Option<Self> {
        let of_kind = |kind| devices.iter().find(|device| device.kind() == kind);
        let setting = watchdog_setting(cib);
        let has_disk = of_kind(FenceKind::SbdDisk).is_some();
        if setting.is_none() && !has_disk && cib.property("have-watchdog", |have| have.is_true()).is_none() {
            return None;
        }

        let all = &network.nodes;
        let has_watchdog = |node: &usize| {
            has_disk
                || of_kind(FenceKind::Watchdog).is_none_or(|list| list.is_eligible(*node, &all[*node], all))
        };
        let nodes = (0..all.len()).filter(has_watchdog).collect();
        let mut sbd = Self {
            mode: SbdMode::Passive,
            timeout: Duration::from_secs(DEFAULT_WATCHDOG_SECS),
            nodes,
            uncertainty: None,
            contradiction: None,
        };

        let Some(setting) = setting else { return Some(sbd) };
        let quoted = files.quote(setting);
        sbd.contradiction = cib.property("have-watchdog", |have| have.is_false()).map(|have| {
            format!("{quoted} needs sbd, but {} shows that sbd was not running", files.quote(have))
        });
        let half = parse_seconds(setting.value) as u64 / 2;
        let is_automatic = setting.value.starts_with('-');
        if !is_automatic {
            sbd.timeout = Duration::from_secs(half.clamp(1, DEFAULT_WATCHDOG_SECS));
        }

        if has_disk {
            return Some(sbd);
        }
        let is_two_node = files.has_two_node() && !network.quorum_device;
        sbd.mode = if is_two_node { SbdMode::DisklessTwoNode } else { SbdMode::Diskless };
        if network.quorum_device && is_automatic {
            sbd.timeout = sbd.timeout.max(network.sync_timeout);
            sbd.uncertainty = Some(format!(
                "{quoted} does not show whether sbd's timeout exceeds the quorum device's sync_timeout"
            ));
        } else if network.quorum_device && network.sync_timeout.as_secs() > half {
            sbd.mode = SbdMode::DistrustsQuorum;
            sbd.uncertainty = Some(format!(
                "diskless SBD distrusts a quorum device whose sync_timeout ({} s) exceeds the watchdog timeout, \
                 and {quoted} does not leave room for such a timeout",
                network.sync_timeout.as_secs()
            ));
        } else if cib.properties("stonith-watchdog-timeout").iter().any(|other| other.value != setting.value)
        {
            sbd.uncertainty = Some(format!("{quoted} is one of several different settings"));
        } else if network.quorum_device {
            sbd.timeout = sbd.timeout.max(network.sync_timeout);
        }
        Some(sbd)
    }

    /// Whether sbd may reset a node that is running.
    pub fn resets_running_nodes(&self) -> bool {
        matches!(self.mode, SbdMode::Diskless | SbdMode::DisklessTwoNode)
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{CONF, cib_with, device, files, nvpairs};
    use super::*;

    #[test]
    fn watchdog_fencing_without_a_running_sbd_is_a_contradiction() {
        let options = nvpairs("", "stonith-watchdog-timeout=10 have-watchdog=false");
        let files = files(CONF, &cib_with(&[("options", &options)]));
        let sbd = Sbd::new(&files, &files.parse().unwrap(), &LabCorosyncConf::default(), &[]).unwrap();
        let message = sbd.contradiction.unwrap();
        assert!(
            message.ends_with("have-watchdog=false (cib.xml:5) shows that sbd was not running"),
            "{message}"
        );
    }

    #[test]
    fn mode_depends_on_the_disk_and_the_quorum_settings() {
        let qdevice = "device {\n net {\n}\n}";
        for (options, quorum, agent, expected) in [
            ("stonith-watchdog-timeout=0s", "", "fence_apc", None),
            ("have-watchdog=true", "two_node: 1", "fence_apc", Some((SbdMode::Passive, 5))),
            ("stonith-watchdog-timeout=10", "two_node: 1", "external/sbd", Some((SbdMode::Passive, 5))),
            ("stonith-watchdog-timeout=10", "two_node: 1", "fence_apc", Some((SbdMode::DisklessTwoNode, 5))),
            ("stonith-watchdog-timeout=06s", "", "fence_apc", Some((SbdMode::Diskless, 3))),
            ("stonith-watchdog-timeout=-1", "", "fence_apc", Some((SbdMode::Diskless, 5))),
            ("stonith-watchdog-timeout=10", qdevice, "fence_apc", Some((SbdMode::DistrustsQuorum, 5))),
            ("stonith-watchdog-timeout=-1", qdevice, "fence_apc", Some((SbdMode::Diskless, 30))),
            ("stonith-watchdog-timeout=70", qdevice, "fence_apc", Some((SbdMode::Diskless, 30))),
        ] {
            let files =
                files(&CONF.replace("two_node: 1", quorum), &cib_with(&[("options", &nvpairs("", options))]));
            let cib = files.parse().unwrap();
            let network = LabCorosyncConf::new(&files, &cib, &mut Vec::new()).unwrap();
            let sbd = Sbd::new(&files, &cib, &network, &[device("d", agent, "")]);
            assert_eq!(sbd.map(|sbd| (sbd.mode, sbd.timeout.as_secs())), expected, "{options} {quorum}");
        }
    }
}
