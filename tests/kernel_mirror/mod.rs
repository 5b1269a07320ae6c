//! Tests `uo2cb mount --kernel` with real OCFS2. Two guests with unmodified kernels and tools mount one
//! volume, and the symlinks in the uo2cb tree alone determine which nodes are alive.
//!
//! The scenarios are in `kernel_mirror.scenario`. By default, the `user` and `disk` scenarios run.
//! `UO2CB_SCENARIOS=leaves=20` instead makes each node leave cleanly 20 times. `UO2CB_SCENARIOS=global` runs
//! the disk heartbeat scenario with one region for all volumes.

use std::path::Path;

use uo2cb_tests::daemon_guest::DaemonGuest;
use uo2cb_tests::guest::{self, Builder, Guest, Program};
use uo2cb_tests::nodes::cluster::Cluster;
use uo2cb_tests::{host_programs, ocfs2_volume, parallel, scenario};

const SCRIPT: &str = include_str!("kernel_mirror.scenario");
const TOOLS: [&str; 5] = ["mount.ocfs2", "ocfs2_hb_ctl", "tunefs.ocfs2", "fsck.ocfs2", "mounted.ocfs2"];

#[test]
#[ignore = "vm tier: needs QEMU"]
fn scenarios() {
    let precondition = ocfs2_volume::can_make().and_then(|()| guest::can_boot());
    parallel::run_group("kernel_mirror", precondition, |uo2cb| {
        let selectors = parallel::selectors();
        let leaves = selectors.iter().find_map(|selector| selector.strip_prefix("leaves="));
        let rounds = leaves.map_or(Ok(0), str::parse).map_err(|error| format!("leaves: {error}"))?;
        let leave = "play leaves one=n1 other=n2\nplay leaves one=n2 other=n1\n".repeat(rounds);
        let cases = [
            ("leaves", leaves.is_some(), format!("play begin\nplay join\n{leave}play end")),
            ("global", selectors.iter().any(|selector| selector == "global"), "play global".into()),
            ("user", selectors.is_empty(), "play user".into()),
            ("disk", selectors.is_empty(), "play disk".into()),
        ];

        let uo2cb_inside = &Program::read(uo2cb, "uo2cb")?;
        let mut programs = vec![Program::read(&host_programs::test_binary("writer")?, "writer")?];
        for tool in TOOLS {
            programs.push(Program::read(&Path::new("/sbin").join(tool), tool)?);
        }

        let run = |name: &str, steps: &str| {
            let global = ["--cluster-stack=o2cb", "--cluster-name=c", "--global-heartbeat"];
            let options = if name == "global" { &global[..] } else { &[] };
            let cluster = Cluster::with_image(uo2cb, [1, 2], |image| ocfs2_volume::make(image, options))?;

            let boot = |node: &str, _: &str| {
                let modules = ["loop", "ocfs2_dlmfs", "ocfs2", "ocfs2_stack_o2cb"];
                let guest = modules.into_iter().fold(Guest::builder().disk(cluster.image()), Builder::module);
                let guest = programs.iter().fold(guest, Builder::program);
                let guest = cluster.switch.guest(scenario::number(node)?, guest)?;
                let guest = guest
                    .setup("mkdir -p /mnt /etc /sbin /dlm; mount -t ocfs2_dlmfs dlm /dlm; ln -s /proc/mounts /etc/mtab")
                    .setup("ln -s /bin/ocfs2_hb_ctl /sbin/; echo o2cb > /sys/fs/ocfs2/cluster_stack; dmesg -n 7");
                let names = "c=/sys/kernel/config/cluster/c; r=$c/heartbeat/UUID live=/sys/kernel/debug/o2hb/UUID/livenodes";
                let names = format!("hostname {node}; {}", names.replace("UUID", &cluster.region.name));
                DaemonGuest::boot(uo2cb_inside, guest, &names)
            };
            scenario::run_script(name, SCRIPT, steps, &cluster, &boot)
        };

        let run = &run;
        let chosen = cases.into_iter().filter(|(_, chosen, _)| *chosen);
        let jobs = chosen.map(|(name, _, steps)| (name, move || run(name, &steps)));
        Ok(parallel::run_scenarios("kernel_mirror", &[], jobs))
    });
}
