//! Tests labs with user-supplied disks: existing OCFS2 volumes, and disks that are already in use.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Command, Stdio};

use uo2cb_node::device::ocfs2::{Superblock, Users, superblock};
use uo2cb_test_support::port::reserve;

use crate::common::labs::{Labs, O2CB_TIMEOUTS};
use crate::common::{User, assert_contains_all, fails, kill_and_wait, ok, program, text};

fn create_volume(labs: &Labs, name: &str, options: &str) {
    labs.create_file_system(name, &format!("mkfs.ocfs2 -q -x -F -J size=4M {options}"));
}

fn read_superblock(path: &Path) -> Superblock {
    let file = File::open(path).unwrap();
    superblock(|at, into| file.read_at(into, at)).unwrap()
}

/// Creates a truncated copy of the volume `plain`, and three paths that are not volumes.
fn create_unusable_disks(labs: &Labs) {
    fs::copy(labs.path("plain"), labs.path("short")).unwrap();
    File::options().write(true).open(labs.path("short")).unwrap().set_len(30 << 20).unwrap();

    // A disk whose first partition begins at sector 2048.
    let mut disk = vec![0; 4 << 20];
    disk[446..462].copy_from_slice(&[0x80, 0, 0, 0, 0x83, 0, 0, 0, 0, 8, 0, 0, 0, 16, 0, 0]);
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    labs.write("parts", disk);

    labs.write("text", "no disk");
    fs::create_dir(labs.path("folder")).unwrap();
}

/// `lab up` must check the superblock before it starts any node.
#[test]
#[ignore = "host tier: needs ocfs2-tools"]
fn unsuitable_volumes_are_rejected_by_their_superblock() {
    let labs = Labs::of(User::Current);
    let at = |name: &str| labs.path(name);
    create_volume(&labs, "plain", "-N 2 -L shop");

    let plain = read_superblock(&at("plain"));
    assert_eq!(plain.label, "shop");
    assert_eq!(plain.node_slots, 2);
    assert_eq!(plain.bytes, 64 << 20);
    assert_eq!(plain.users, Users::AnyCluster);
    assert!(!plain.unfinished);

    let cluster =
        |stack: &str, name: &str, global| Users::Cluster { stack: stack.into(), name: name.into(), global };
    for (name, options, users) in [
        ("alone", "-M local", Users::OneMachine),
        ("beats", "-H", Users::Nobody),
        ("web", "--cluster-stack=o2cb --cluster-name=web", cluster("o2cb", "web", false)),
        (
            "global",
            "--cluster-stack=o2cb --cluster-name=web --global-heartbeat",
            cluster("o2cb", "web", true),
        ),
        ("other", "--cluster-stack=pcmk --cluster-name=hacluster", cluster("pcmk", "hacluster", false)),
    ] {
        create_volume(&labs, name, options);
        assert_eq!(read_superblock(&at(name)).users, users, "{name}");
    }
    create_unusable_disks(&labs);

    let partitions = "disk has a partition table; specify one of its partitions";
    for (options, why) in [
        ("--disk alone", "not clustered (mkfs.ocfs2 -M local), and several nodes would corrupt it"),
        ("--disk alone --volume --mode user", "use --nodes 1, or convert it with: uo2cb run "),
        ("--disk plain --volume --nodes 3", "the volume has too few node slots (2) for 3 nodes"),
        ("--disk plain --volume --set mode=global", "uses local heartbeat; omit mode=global"),
        (
            "--disk global --volume --mode user",
            "cluster web with global heartbeat, which requires --mode disk",
        ),
        ("--disk global --volume --set mode=local", "cluster web with global heartbeat; omit mode=local"),
        ("--disk other --volume", "cluster hacluster of the pcmk stack"),
        ("--disk beats --volume", "cannot mount a heartbeat-only volume"),
        ("--disk short --volume", "the volume is truncated"),
        ("--disk text --volume", "no OCFS2 volume found; omit --disk"),
        ("--disk text", "not an ocfs2 volume or a file created by `uo2cb format`"),
        ("--disk parts", partitions),
        ("--disk parts --volume", partitions),
        ("--disk folder", "is a directory, not a disk"),
        ("--disk /dev/null", "not a regular file or block device"),
    ] {
        // The disk must be checked before any VM starts. Otherwise the error would be about the invalid
        // kernel path.
        let nodes = if options.contains("--nodes") { "" } else { "--nodes 2" };
        labs.fails(&format!("lab up --vm --kernel-image /none {nodes} {options}"), why);
        assert!(!at("lab").exists(), "{options}");
    }
    labs.fails("lab up --disk parts", partitions);

    // These volumes are accepted, so the only error is the missing kernel.
    for options in
        ["--disk plain --volume", "--disk web --volume --mode user", "--disk global --volume", "--disk beats"]
    {
        let up = format!("lab up --vm --kernel-image /none --nodes 2 {options}");
        labs.fails(&up, "no kernel found in /none");
    }
}

/// The disk is mounted in a private mount namespace, which disappears with the command.
#[test]
#[ignore = "host tier: needs root, loop devices and e2fsprogs"]
fn a_mounted_disk_is_refused() {
    let labs = Labs::for_root();
    let mount = "mkdir m; mkfs.ext4 -q ext && mount -o loop ext m || exit 77; \"$0\" lab up --disk ext";
    File::create(labs.path("ext")).unwrap().set_len(8 << 20).unwrap();

    let mut unshare = labs.external("unshare");
    let output = unshare.args(["-m", "sh", "-c", mount]).arg(program()).output().unwrap();

    assert_contains_all(&text(&output.stderr), &["/m; run `umount /", "ext: loop"]);
}

/// On Debian, an ordinary user's `PATH` does not include the sbin directories.
#[test]
#[ignore = "host tier: needs ocfs2-tools"]
fn ocfs2_tools_are_found_outside_path() {
    let labs = Labs::of(User::Current);
    create_volume(&labs, "plain", "");

    let mut up = labs.command("lab up --vm --volume --kernel-image /none --nodes 1");
    fails(up.env("PATH", "/usr/local/bin:/usr/bin:/bin"), 1, "no kernel found in /none");
}

fn mount_command(labs: &Labs, dir: &str, nodes: &str, local: &str) -> Command {
    fs::create_dir_all(labs.path(dir)).unwrap();
    labs.command(&format!("mount {dir} --nodes {nodes} --local {local} --region R=disk"))
}

/// The `--nodes` arguments of two different clusters.
fn two_clusters() -> (String, String) {
    let nodes = format!("a=127.0.0.1:{},b=127.0.0.2:{},c=127.0.0.3:{}", reserve(), reserve(), reserve());
    let others = format!("x=127.0.0.4:{},y=127.0.0.5:{}", reserve(), reserve());
    (nodes, others)
}

/// A second cluster must not write to the slot of a healthy node, because the healthy node would self-fence.
#[needs(Fuse, Namespaces)]
#[test]
fn second_cluster_on_a_disk_is_rejected() {
    let labs = Labs::of(User::Current);
    labs.ok("format disk");
    let (nodes, others) = two_clusters();
    let up = |dir: &str, local: &str| {
        ok(&mut mount_command(&labs, dir, &nodes, local));
        labs.pid_at(dir)
    };

    // Start the nodes one after the other, as an administrator would.
    let first = up("first", "a");
    up("second", "b");

    let taken = "this node's slot is in use by another node 1 (last heartbeat at 20";
    fails(&mut mount_command(&labs, "other", &others, "x"), 1, taken);

    // Node `y` of the second cluster has a free slot on the disk. It must still be rejected, because it would
    // mistake the first cluster's node `a` for its own peer `x`.
    let mut third = mount_command(&labs, "other", &others.replace("y=", "y:3="), "y");
    fails(&mut third, 1, "is heartbeating on this device for another cluster (its node 1 is at 127.0.0.1:");
    labs.fails("lab up --disk disk --nodes 1", "disk: device is in use by heartbeating node ");

    // A killed node may reuse its own slot.
    kill_and_wait(first, libc::SIGKILL);
    labs.run("umount first");
    up("first", "a");

    for dir in ["first", "second"] {
        let log = labs.log(labs.pid_at(dir));
        assert!(!log.contains("mismatch"), "{log}");
        assert!(!log.contains("Another node"), "{log}");
        labs.ok(&format!("umount {dir}"));
    }
}

#[needs(Fuse, Namespaces)]
#[test]
fn one_of_two_nodes_that_start_in_the_same_slot_is_refused() {
    let labs = Labs::of(User::Current);
    let (nodes, others) = two_clusters();
    labs.ok("format new");
    let start = |dir: &str, nodes: &str, local: &str| {
        fs::create_dir_all(labs.path(dir)).unwrap();
        let mut mount = labs.command(&format!("mount {dir} --nodes {nodes} --local {local} --region R=new"));
        mount.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
    };

    let both = [start("third", &nodes, "c"), start("other", &others.replace("x=", "x:3="), "x")];
    let both = both.map(|mount| mount.wait_with_output().unwrap());

    let refused = both.iter().find(|output| !output.status.success()).expect("one is refused");
    let why = text(&refused.stderr);
    assert!(
        why.contains("another node 3 on this device") || why.contains("another node 3 (last heartbeat at 20"),
        "{why}"
    );
    assert!(both.iter().any(|output| output.status.success()), "{both:?}");

    labs.run("umount third");
    labs.run("umount other");
}

/// Simulates two CI jobs that use the same disk file.
#[needs(Fuse, Namespaces)]
#[test]
fn second_lab_on_a_disk_is_rejected() {
    let labs = Labs::of(User::Current);
    labs.ok("format disk");
    labs.ok(&format!("lab --dir one up --nodes 1 --disk disk {O2CB_TIMEOUTS}"));

    let dir = fs::canonicalize(labs.path("one")).unwrap();
    let why = format!("disk: disk is in use by the lab in {};", dir.display());
    labs.fails("lab --dir two up --nodes 1 --disk disk", &why);
    labs.fails("lab --dir two up --vm --nodes 1 --mode user --disk disk", &why);

    // The lab's own nodes can still use the disk, also after a restart.
    labs.ok("lab --dir one kill 1");
    labs.ok("lab --dir one start 1");

    labs.ok("lab --dir one down");
    labs.ok(&format!("lab --dir two up --nodes 1 --disk disk {O2CB_TIMEOUTS}"));
}

#[needs(Fuse, Namespaces)]
#[test]
fn the_timeline_does_not_overwrite_a_disk_of_the_lab() {
    let labs = Labs::of(User::Current);
    labs.ok("format disk");
    labs.ok(&format!("lab up --nodes 1 --disk disk {O2CB_TIMEOUTS}"));
    let refusal = "--timeline would write to the input ";

    fails(&mut labs.command("lab down --timeline disk"), 2, refusal);
    labs.write("saved", include_str!("timeline/alpha.json"));
    fails(&mut labs.command("lab down --timeline saved"), 2, "the output file saved is a log");
    labs.ok("lab down --keep");
    fs::create_dir(labs.path("elsewhere")).unwrap();
    let mut stopped = labs.command("lab --dir ../lab down --timeline ../disk");
    fails(stopped.current_dir(labs.path("elsewhere")), 2, refusal);

    labs.ok("dump disk");
}

/// A lab and QEMU use the same file lock.
#[test]
#[ignore = "vm tier: needs QEMU"]
fn lab_and_qemu_exclude_each_other_from_a_disk() {
    let labs = Labs::of(User::Current);
    labs.ok("format disk");
    let guest = || {
        let mut qemu = labs.external("qemu-system-x86_64");
        qemu.args("-S -display none -nodefaults -drive file=disk,format=raw,if=none,id=d".split(' '));
        qemu.args(["-device", "virtio-blk-pci,drive=d"]).stderr(Stdio::piped());
        qemu
    };

    let started = guest().args(["-qmp", "stdio"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut running = started.expect("this test needs qemu-system-x86_64");

    // Wait for a QMP reply, which QEMU sends only after it has taken all its locks on the disk. Waiting for
    // the first lock is not enough, because the lock for write access comes later.
    writeln!(running.stdin.as_mut().unwrap(), r#"{{"execute": "qmp_capabilities"}}"#).unwrap();
    let mut replies = BufReader::new(running.stdout.as_mut().unwrap()).lines();
    assert!(replies.any(|reply| reply.unwrap().contains(r#""return""#)), "QEMU has exited");

    // The kernel path is invalid, so no VM can start even if the lock check fails.
    let refused = text(&labs.run("lab up --vm --kernel-image /none --disk disk").stderr);
    assert_contains_all(&refused, &["disk is in use by pid ", "(qemu-system-x86);"]);
    running.kill().unwrap();
    running.wait().unwrap();

    labs.ok(&format!("lab up --nodes 1 --disk disk {O2CB_TIMEOUTS}"));
    fails(&mut guest(), 1, "Failed to lock byte");
    labs.ok("lab down");
}
