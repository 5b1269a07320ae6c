//! Tests `uo2cb mount --kernel` with real OCFS2. Two guests with unmodified kernels and tools mount one
//! volume, and the symlinks in the uo2cb tree alone determine which nodes are alive.
//!
//! The scenarios are in `kernel_mirror.scenario`.

mod random_steps;

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use uo2cb_tests::guest::{self, Builder, Error, Guest, Program};
use uo2cb_tests::{host_programs, parallel};

use crate::harness::daemon_guest::DaemonGuest;
use crate::harness::nodes::cluster::Cluster;
use crate::harness::scenario::Target;
use crate::harness::{ocfs2_volume, scenario};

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
fn user_heartbeat() {
    run_scenario("user", "play user");
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn disk_heartbeat() {
    run_scenario("disk", "play disk");
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn host_with_several_devices() {
    run_scenario("host", "play host");
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn guard_of_closed_volumes() {
    run_scenario("guard", "play guard");
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn mistakes_with_volumes() {
    run_scenario("mistakes", "play mistakes");
}

#[test]
#[ignore = "manual: the disk heartbeat's scenario with one region for all volumes"]
fn global_heartbeat() {
    run_scenario("global", "play global");
}

#[test]
#[ignore = "manual: each node leaves cleanly 20 times, or N times with UO2CB_SCENARIOS=leaves=N"]
fn repeated_leaves() {
    let selectors = parallel::selectors();
    let rounds = selectors.iter().find_map(|selector| selector.strip_prefix("leaves="));
    let rounds = rounds.unwrap_or("20").parse().expect("a number after leaves=");

    let leaves = "play leaves one=n1 other=n2\nplay leaves one=n2 other=n1\n".repeat(rounds);
    run_scenario("leaves", &format!("play begin\nplay join\n{leaves}play end"));
}

fn run_scenario(name: &str, steps: &str) {
    let precondition = ocfs2_volume::can_make().and_then(|()| guest::can_boot());
    parallel::run_group("kernel_mirror", precondition, |uo2cb| {
        let uo2cb_inside = &Program::read(uo2cb, "uo2cb")?;
        let programs = guest_programs()?;

        let options = if name == "global" { &GLOBAL[..] } else { &[] };
        let cluster = Cluster::with_image(uo2cb, [1, 2], |image| ocfs2_volume::make(image, options))?;
        let mut disks = vec![cluster.image()];
        if ["host", "guard", "mistakes"].contains(&name) {
            disks.push(make_spare_volumes(cluster.dir())?);
        }

        let boot = |node: &str, _: &str| boot(&cluster, node, &disks, uo2cb_inside, &programs);
        scenario::run_script(name, SCRIPT, steps, &cluster, &boot).map(|()| true)
    });
}
