//! Tests `uo2cb mount --kernel` with real OCFS2. Two guests with unmodified kernels and tools mount one
//! volume, and the symlinks in the uo2cb tree alone determine which nodes are alive.
//!
//! The scenarios are in `kernel_mirror.scenario`. By default, the `user`, `disk`, `host` and `guard` scenarios run.
//! `UO2CB_SCENARIOS=leaves=20` instead makes each node leave cleanly 20 times. `UO2CB_SCENARIOS=global` runs
//! the disk heartbeat scenario with one region for all volumes. Both tests read that variable, so run only one of them.

mod random_steps;

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use uo2cb_tests::daemon_guest::DaemonGuest;
use uo2cb_tests::guest::{self, Builder, Error, Guest, Program};
use uo2cb_tests::nodes::cluster::Cluster;
use uo2cb_tests::scenario::Target;
use uo2cb_tests::{host_programs, ocfs2_volume, parallel, scenario};

const SCRIPT: &str = include_str!("kernel_mirror.scenario");
const TOOLS: [&str; 7] =
    ["mount.ocfs2", "ocfs2_hb_ctl", "tunefs.ocfs2", "fsck.ocfs2", "mkfs.ocfs2", "mounted.ocfs2", "dmsetup"];
const GLOBAL: [&str; 3] = ["--cluster-stack=o2cb", "--cluster-name=c", "--global-heartbeat"];

/// Creates a disk with volumes that a guest can attach as loop devices. Volume N starts at N times 64 MiB, and its UUID
/// consists of the digit N. Volumes 1 to 4 have global heartbeat. Volume 6 has the UUID of volume 5.
fn make_spare_volumes(dir: &Path) -> Result<PathBuf, Error> {
    let path = dir.join("spare");
    let disk = File::create(&path)?;
    for number in 1..=6_u64 {
        let uuid = number.min(5).to_string().repeat(32);
        let options = if number <= 4 { &GLOBAL[..] } else { &[] };
        ocfs2_volume::make(&dir.join("volume"), &[options, &["-U", &uuid]].concat())?;
        disk.write_all_at(&fs::read(dir.join("volume"))?, number << 26)?;
    }
    Ok(path)
}

fn guest_programs() -> Result<Vec<Program>, Error> {
    let mut programs = vec![Program::read(&host_programs::test_binary("writer")?, "writer")?];
    for tool in TOOLS {
        programs.push(Program::read(&Path::new("/sbin").join(tool), tool)?);
    }
    Ok(programs)
}

/// Boots a guest that is ready to mount OCFS2 volumes.
fn boot(
    cluster: &Cluster,
    node: &str,
    disks: &[PathBuf],
    uo2cb: &Program,
    programs: &[Program],
) -> Result<Box<dyn Target>, Error> {
    let modules = ["loop", "dm_mod", "ocfs2_dlmfs", "ocfs2", "ocfs2_stack_o2cb"];
    let guest = modules.into_iter().fold(Guest::builder(), Builder::module);
    let guest = disks.iter().fold(guest, Builder::disk);
    let guest = programs.iter().fold(guest, Builder::program);
    let guest = cluster.switch.guest(scenario::number(node)?, guest)?;
    let guest = guest
        .setup("mkdir -p /mnt /etc /sbin /dlm; mount -t ocfs2_dlmfs dlm /dlm; ln -s /proc/mounts /etc/mtab")
        .setup("ln -s /bin/ocfs2_hb_ctl /sbin/; echo o2cb > /sys/fs/ocfs2/cluster_stack; dmesg -n 7");
    let names =
        "c=/sys/kernel/config/cluster/c; r=$c/heartbeat/UUID live=/sys/kernel/debug/o2hb/UUID/livenodes";
    let names = format!("hostname {node}; {}", names.replace("UUID", &cluster.region.name));
    DaemonGuest::boot(uo2cb, guest, &names)
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn scenarios() {
    run_selected(&["user", "disk"]);
}

/// The daemon skips a device that it cannot read within 3 s, so these scenarios fail in a starved guest. As a
/// separate test, they get their own share of the CPU from `tests/run`.
#[test]
#[ignore = "vm tier: needs QEMU"]
fn device_scenarios() {
    run_selected(&["host", "guard"]);
}

/// Runs the scenarios in `UO2CB_SCENARIOS`, or `defaults` if that variable is not set.
fn run_selected(defaults: &[&str]) {
    let precondition = ocfs2_volume::can_make().and_then(|()| guest::can_boot());
    parallel::run_group("kernel_mirror", precondition, |uo2cb| {
        let mut selectors = parallel::selectors();
        if selectors.is_empty() {
            selectors.extend(defaults.iter().copied().map(String::from));
        }
        let is_selected = |name: &str| selectors.iter().any(|selector| selector == name);

        let leaves = selectors.iter().find_map(|selector| selector.strip_prefix("leaves="));
        let rounds = leaves.map_or(Ok(0), str::parse).map_err(|error| format!("leaves: {error}"))?;
        let leave = "play leaves one=n1 other=n2\nplay leaves one=n2 other=n1\n".repeat(rounds);
        let cases = [
            ("leaves", leaves.is_some(), format!("play begin\nplay join\n{leave}play end")),
            ("global", is_selected("global"), "play global".into()),
            ("user", is_selected("user"), "play user".into()),
            ("disk", is_selected("disk"), "play disk".into()),
            ("host", is_selected("host"), "play host".into()),
            ("guard", is_selected("guard"), "play guard".into()),
        ];

        let uo2cb_inside = &Program::read(uo2cb, "uo2cb")?;
        let programs = guest_programs()?;

        let run = |name: &str, steps: &str| {
            let options = if name == "global" { &GLOBAL[..] } else { &[] };
            let cluster = Cluster::with_image(uo2cb, [1, 2], |image| ocfs2_volume::make(image, options))?;
            let mut disks = vec![cluster.image()];
            if name == "host" || name == "guard" {
                disks.push(make_spare_volumes(cluster.dir())?);
            }

            let boot = |node: &str, _: &str| boot(&cluster, node, &disks, uo2cb_inside, &programs);
            scenario::run_script(name, SCRIPT, steps, &cluster, &boot)
        };

        let run = &run;
        let chosen = cases.into_iter().filter(|(_, chosen, _)| *chosen);
        let jobs = chosen.map(|(name, _, steps)| (name, move || run(name, &steps)));
        Ok(parallel::run_scenarios("kernel_mirror", &[], jobs))
    });
}
