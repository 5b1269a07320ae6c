//! `uo2cb metrics`: prints the state of a node in the Prometheus text format.

use std::path::PathBuf;

use clap::{Args, ValueHint};
use uo2cb::protocol::{Disk, Peer, PeerPhase, Region, Status};
use uo2cb_core::escape_control_chars;
use uo2cb_process::print_text;
use uo2cb_sys::atomic_file::write_atomically;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;

use super::status_text::quorum_holds;
use crate::cli::common_args::NodeSelector;

/// A new output file is world-readable, because the exporter runs as another user.
const OUTPUT_MODE: u32 = 0o644;

/// Print a node's metrics in Prometheus text format
///
/// uo2cb_up is 1 if the node responds. If the node is dead, hung or was never started, uo2cb_up is 0; the
/// command then prints the reason on standard error and still exits with status 0.
///
/// With --mount, every metric has a `mount` label with that directory, which distinguishes the metrics of
/// several nodes.
#[derive(Args)]
#[command(after_help = "\
Examples:
  uo2cb metrics
  # Write a file for the textfile collector of the Prometheus node exporter
  uo2cb metrics --mount /srv/o2cb \\
    --output /var/lib/prometheus/node-exporter/uo2cb.prom")]
pub(crate) struct Metrics {
    /// Write the metrics to FILE. An existing file is replaced atomically and keeps its permissions
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    output: Option<PathBuf>,
    #[command(flatten)]
    selector: NodeSelector,
}

impl Metrics {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let mount =
            self.selector.mount_point().map(|dir| std::path::absolute(dir).unwrap_or_else(|_| dir.into()));
        let common = mount.map(|dir| label("mount", &escape_path(&dir)));
        let status = self.selector.connect().and_then(|mut client| Ok(client.state()?));
        if let Err(error) = &status {
            error.report();
        }

        let text = format_metrics(status.ok().as_ref(), common.as_deref());
        match &self.output {
            Some(path) => write_atomically(path, &text, Some(OUTPUT_MODE))
                .map_err(|error| CommandError::at(path, error))?,
            None => _ = print_text(&text),
        }
        Ok(())
    }
}

/// One sample of a metric: its labels as comma-separated text, and its value.
type Sample = (String, f64);

/// Collects metrics in the Prometheus text format.
struct MetricsWriter<'a> {
    text: String,
    /// A label that is added to every sample.
    common_label: Option<&'a str>,
}

impl MetricsWriter<'_> {
    /// Adds a metric, unless it has no samples.
    fn add(&mut self, name: &str, help: &str, samples: Vec<Sample>) {
        if samples.is_empty() {
            return;
        }

        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        self.text += &format!("# HELP uo2cb_{name} {help}\n# TYPE uo2cb_{name} {kind}\n");
        for (labels, value) in samples {
            let labels = match (labels.as_str(), self.common_label) {
                ("", None) => String::new(),
                ("", Some(only)) | (only, None) => format!("{{{only}}}"),
                (own, Some(common)) => format!("{{{own},{common}}}"),
            };
            self.text += &format!("uo2cb_{name}{labels} {value}\n");
        }
    }

    /// Adds a metric with one sample that has no labels of its own.
    fn add_value(&mut self, name: &str, help: &str, value: f64) {
        self.add(name, help, vec![(String::new(), value)]);
    }
}

/// Formats a status in the Prometheus text format. `status` is `None` if the node did not respond.
fn format_metrics(status: Option<&Status>, common_label: Option<&str>) -> String {
    let mut out = MetricsWriter { text: String::new(), common_label };
    out.add_value("up", "Whether the node responds.", f64::from(status.is_some()));
    if let Some(status) = status {
        add_node_metrics(&mut out, status);
        add_region_metrics(&mut out, status);
        add_peer_metrics(&mut out, status);
    }
    out.text
}

fn add_node_metrics(out: &mut MetricsWriter<'_>, status: &Status) {
    let cluster = status.cluster.iter();
    let local = cluster.clone().flat_map(|cluster| &cluster.nodes).find(|node| node.local);
    let name = local.map_or("", |node| &node.name);
    let mode = status.heartbeat_mode.as_deref().unwrap_or_default();
    let info = [label("version", &status.version), label("node", name), label("heartbeat_mode", mode)];
    out.add(
        "info",
        "Version, local node and heartbeat mode, as labels. Always 1.",
        vec![(info.join(","), 1.0)],
    );

    out.add_value("events_total", "Up/down events since the node started.", status.events as f64);
    out.add_value("refusals_total", "Rejected operations since the node started.", status.refused as f64);
    out.add_value("consumers", "Connected consumers (watch and hold clients).", status.consumers as f64);

    let nodes = cluster.flat_map(|cluster| &cluster.nodes);
    let nodes = nodes.map(|node| (label("node", &node.name), f64::from(node.up)));
    out.add("node_up", "Whether the node is up in at least one region.", nodes.collect());
}

fn add_region_metrics(out: &mut MetricsWriter<'_>, status: &Status) {
    let mut region = |name, help, value: fn(&Region) -> f64| {
        let all = status.regions.iter();
        out.add(name, help, all.map(|region| (label("region", &region.name), value(region))).collect());
    };
    region("region_nodes", "Nodes that are up in the region.", |region| region.up.len() as f64);
    region("region_holds", "Consumers that keep the region in use.", |region| region.holds.into());

    let mut counter = |name, help, value: fn(&Region) -> Option<f64>| {
        let all = status.regions.iter();
        let samples = all.filter_map(|region| Some((label("region", &region.name), value(region)?)));
        out.add(name, help, samples.collect());
    };
    counter("beats_total", "Successful heartbeats in the region.", |region| {
        let of_disk = region.disk.as_ref().map(|disk| disk.good_beats);
        Some(of_disk.or(region.good_beats)? as f64)
    });
    counter("beat_failures_total", "Heartbeats that failed with an I/O error.", |region| {
        let of_disk = region.disk.as_ref().map(|disk| disk.failed_beats);
        Some(of_disk.or(region.failed_beats)? as f64)
    });
    let help = "Total time by which successful heartbeats exceeded their interval (2 s on a disk).";
    counter("beats_late_seconds_total", help, |region| {
        let of_disk = region.disk.as_ref().map(|disk| disk.late_ms);
        of_disk.or(region.late_ms).map(seconds)
    });

    let mut disk = |name, help, value: fn(&Disk) -> Option<f64>| {
        let all = status.regions.iter().filter_map(|region| Some((region, region.disk.as_ref()?)));
        let samples = all.filter_map(|(region, disk)| Some((label("region", &region.name), value(disk)?)));
        out.add(name, help, samples.collect());
    };
    disk("beat_age_seconds", "Time since the last successful heartbeat.", |disk| {
        disk.elapsed_time_in_ms.map(seconds)
    });
    let help = "Time without a successful heartbeat after which the node self-fences.";
    disk("write_timeout_seconds", help, |disk| Some(seconds(disk.write_timeout_in_ms)));
}

fn add_peer_metrics(out: &mut MetricsWriter<'_>, status: &Status) {
    let mut peer = |name, help, value: fn(&Peer) -> Option<f64>| {
        let all = status.net.peers.iter();
        let samples = all.filter_map(|peer| Some((node_label(peer.name.as_ref(), peer.num), value(peer)?)));
        out.add(name, help, samples.collect());
    };
    let help = "Whether the peer is connected. A dead peer has no sample; see uo2cb_node_up.";
    peer("peer_connected", help, |peer| Some(f64::from(peer.phase == PeerPhase::Connected)));
    let help = "Time since data was last received from the peer.";
    peer("peer_silent_seconds", help, |peer| peer.heard_ms_ago.map(seconds));
    peer("peer_sent_messages_total", "Messages sent to the peer.", |peer| Some(peer.sent as f64));
    peer("peer_received_messages_total", "Messages received from the peer.", |peer| {
        Some(peer.received as f64)
    });

    let holds = quorum_holds(status).into_iter();
    let holds = holds.map(|hold| (node_label(hold.name.as_ref(), hold.num), seconds(hold.for_ms)));
    out.add("quorum_hold_seconds", "Age of the quorum hold on the node.", holds.collect());
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

/// Returns the `node` label. Its value is the node's name, or its number if the node is no longer configured.
fn node_label(name: Option<&String>, num: u8) -> String {
    name.map_or_else(|| label("node", &num.to_string()), |name| label("node", name))
}

fn label(name: &str, value: &str) -> String {
    let value = escape_control_chars(value).replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    format!("{name}=\"{value}\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example_status() -> Status {
        let status = serde_json::json!({
            "version": "1", "heartbeat_mode": "disk", "events": 7, "refused": 3,
            "cluster": {"nodes": [{"name": "n1", "local": true, "up": true}, {"name": "n2", "up": false}]},
            "regions": [{"name": r#"a"\\"#, "method": "disk", "holds": 1, "up": [{"name": "n1", "num": 1}], "disk":
                {"good_beats": 5, "late_ms": 1250, "elapsed_time_in_ms": 300, "write_timeout_in_ms": 60_000}}],
            "net": {"peers": [{"num": 2, "phase": "connected", "sent": 4}]},
            "quorum": {"holds": [{"name": "n2", "num": 2, "for_ms": 1500}]},
        });
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn a_node_that_does_not_respond_has_only_the_up_metric() {
        assert_eq!(
            format_metrics(None, Some("mount=\"/a\"")),
            "# HELP uo2cb_up Whether the node responds.\n# TYPE uo2cb_up gauge\nuo2cb_up{mount=\"/a\"} 0\n"
        );
    }

    #[test]
    fn every_sample_has_the_common_label() {
        let text = format_metrics(Some(&example_status()), Some("mount=\"/a\""));

        let samples: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert!(samples.len() > 10, "too few samples: {samples:#?}");
        for sample in samples {
            assert!(sample.contains("mount=\"/a\"} "), "no mount label in: {sample}");
        }
    }

    #[test]
    fn every_value_has_its_type_and_escaped_labels() {
        let text = format_metrics(Some(&example_status()), None);

        for lines in [
            "# TYPE uo2cb_up gauge\nuo2cb_up 1\n",
            "# TYPE uo2cb_info gauge\nuo2cb_info{version=\"1\",node=\"n1\",heartbeat_mode=\"disk\"} 1\n",
            "# TYPE uo2cb_events_total counter\nuo2cb_events_total 7\n",
            "# TYPE uo2cb_node_up gauge\nuo2cb_node_up{node=\"n1\"} 1\nuo2cb_node_up{node=\"n2\"} 0\n",
            "uo2cb_beats_late_seconds_total{region=\"a\\\"\\\\\\\\\"} 1.25\n",
            "uo2cb_peer_connected{node=\"2\"} 1\n",
            "uo2cb_quorum_hold_seconds{node=\"n2\"} 1.5\n",
        ] {
            assert!(text.contains(lines), "missing:\n{lines}in:\n{text}");
        }
    }
}
