//! Tests a mixed cluster, in which a daemon on the host and a real kernel in a guest heartbeat on one raw
//! image.
//!
//! The scenarios are in `kernel_interop.scenario`. They run in parallel, each with its own image, guest and
//! network. They need root and tun devices.
//!
//! `UO2CB_SCENARIOS` selects the scenarios whose names contain all of the variable's values. The special
//! value `long` adds a scenario with two kernels. With `long`, the scenarios that mount a volume also run all
//! of their steps and stay idle for ten minutes.

use uo2cb_tests::guest::{Builder, Error, Guest, MAX_GUESTS, Program, TREE};
use uo2cb_tests::{host_programs, parallel};

use crate::harness::nodes::cluster::{Cluster, DEAD_THRESHOLD};
use crate::harness::nodes::{self, DaemonNode, KernelNode, Node as _};
use crate::harness::ocfs2_volume;
use crate::harness::scenario::{self, Target};

const SCRIPT: &str = include_str!("kernel_interop.scenario");

#[test]
#[ignore = "vm tier: needs QEMU"]
fn scenarios() {
    parallel::run_group("kernel_interop", nodes::can_run(), |uo2cb| {
        let (long, filters): (Vec<_>, Vec<_>) =
            parallel::selectors().into_iter().partition(|value| value == "long");
        let length = if long.is_empty() { "usual" } else { "long" };
        let writer = &Program::read(&host_programs::test_binary("writer")?, "writer")?;

        let run = |name: &'static str| {
            let mounts = name.contains("mounted");
            if mounts {
                ocfs2_volume::can_make()?;
            }

            let nodes = if name.contains("two") { 0..3 } else { 0..2 };
            let cluster = if mounts {
                Cluster::with_image(uo2cb, nodes, |image| ocfs2_volume::make(image, &[]))?
            } else {
                Cluster::new(uo2cb, nodes)?
            };
            let guest = || if mounts { with_volume(&cluster, writer) } else { Guest::builder() };
            let boot = |name: &str, options: &str| boot(&cluster, name, options, guest());
            scenario::run_script(name, SCRIPT, &format!("length = {length}\nplay {name}"), &cluster, &boot)
        };

        let names = scenario::names(SCRIPT).filter(|name| length == "long" || !name.contains("two"));
        let jobs = names.map(|name| (name, move || run(name)));
        Ok(parallel::run_at_most(MAX_GUESTS, "kernel_interop", &filters, jobs))
    });
}

/// Starts the node `name`. `options` is the text after `boots:` in the scenario. It lists the nodes that run
/// as daemons, and may include a dead threshold. A node that is not listed runs as a kernel in a guest.
fn boot(cluster: &Cluster, name: &str, options: &str, guest: Builder) -> Result<Box<dyn Target>, Error> {
    let node = scenario::number(name)?;
    let threshold = options.split(' ').find_map(|option| option.parse().ok()).unwrap_or(DEAD_THRESHOLD);
    if options.split(' ').any(|option| option == name) {
        let mut daemon = DaemonNode::start(cluster, node, threshold, &[])?;
        daemon.enable_log_mask("HEARTBEAT")?;
        return Ok(Box::new(daemon));
    }

    let mut kernel = KernelNode::boot(cluster, node, threshold, guest)?;
    kernel.enable_log_mask("HEARTBEAT")?;
    kernel.enable_log_mask("QUORUM")?;
    Ok(Box::new(kernel))
}

/// Builds a guest that can mount the volume. On unmount, the kernel runs `ocfs2_hb_ctl -K -u UUID` to remove
/// the region. The guest gets a shell script as a substitute for that program.
fn with_volume(cluster: &Cluster, writer: &Program) -> Builder {
    let uuid = &cluster.region.name;
    let path = cluster.region.path();
    let leave = format!("#!/bin/busybox sh\n[ \"$1 $2 $3\" = '-K -u {uuid}' ] && rmdir {TREE}/{path}\n");
    let modules = ["ocfs2_dlm", "ocfs2", "ocfs2_stack_o2cb"];
    let guest = modules.into_iter().fold(Guest::builder(), Builder::module).setup("mkdir /mnt");
    guest.program(writer).file("sbin/ocfs2_hb_ctl", 0o755, leave.into_bytes())
}
