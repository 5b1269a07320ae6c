//! Tests of `uo2cb region start`, which starts a disk heartbeat region on a device.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;

use crate::common::{
    TestEnv, User, assert_contains_all, configfs_setup, expect_exit, for_each_user, kill, ok, text, until,
};
use uo2cb::protocol::{Dump, RegionPhase, StartResult, Status};
use uo2cb_test_support::port::reserve;

const MKFS: &str = "mkfs.ocfs2 -q -x -F -J size=4M -N 2";

/// Mounts a local node with the number `num`, and formats the file `shared` with the slots 0 to 8.
fn mount_node(num: u8) -> TestEnv {
    let env = TestEnv::mountable();
    env.ok("format shared --slots 9");
    let nodes = format!("n:{num}=127.0.0.1:{}", reserve());
    env.ok(&format!("mount config --nodes {nodes} --local n"));
    env
}

fn has_region_in(status: &Status, phase: RegionPhase) -> bool {
    status.regions.iter().any(|region| region.phase.as_ref() == Some(&phase))
}

#[needs(Fuse)]
#[test]
fn start_shows_progress_and_returns_when_steady() {
    let env = mount_node(8);
    let mut start = env.command("region start R shared");
    let start = start.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    until("the region is starting", || has_region_in(&env.status(), RegionPhase::Starting));
    env.fails("region start R shared", 1, "region R: already started on shared");

    let output = start.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(text(&output.stdout).starts_with("region R is steady after "), "{output:?}");
    assert!(text(&output.stderr).starts_with("region R: "), "{output:?}");
    assert_eq!(env.status().regions[0].disk.as_ref().unwrap().blocks, 9);

    // A second node with the same number must be rejected, because the two would overwrite each other's slot.
    let duplicate = mount_node(8);
    let shared = env.path("shared");
    let (output, _) = duplicate.expect_exit(&format!("region start S {} --json", shared.display()), 1);
    let why = serde_json::from_str::<StartResult>(&output).unwrap().text;
    assert_contains_all(&why, &["this node's slot is in use by another node", "(last heartbeat at "]);

    env.fails("region stop S", 1, "region S: no such region (regions: R)");
    env.ok("region stop R");
    assert_eq!(env.status().regions, []);
}

#[needs(Fuse)]
#[test]
fn a_rejected_name_is_not_mistaken_for_an_existing_region() {
    let env = mount_node(1);
    env.write("config/cluster/c/heartbeat/mode", "global");
    env.create_dirs(&["config/cluster/c/heartbeat/A", "config/cluster/c/heartbeat/B"]);

    env.fails("region start C shared", 1, "message key collides with another region");
    env.fails("region start mode shared", 1, "exists");
}

/// stat(2) shows an attribute as a regular file of 4096 bytes, which would be large enough for this region.
#[needs(Fuse)]
#[test]
fn an_attribute_is_not_a_disk() {
    let env = mount_node(1);
    let region = env.path("config/cluster/c/heartbeat/R");
    fs::create_dir(&region).unwrap();
    for (name, value) in [("block_bytes", "512"), ("start_block", "1"), ("blocks", "2")] {
        fs::write(region.join(name), value).unwrap();
    }

    for name in ["dev", "blocks"] {
        let attribute = File::options().read(true).write(true).open(region.join(name)).unwrap();
        let error = fs::write(region.join("dev"), attribute.as_raw_fd().to_string()).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::EINVAL), "{name}");
    }
}

/// Two regions of one node must not use the same slots. They would overwrite each other until the node
/// self-fences. The overlap must be detected even if the regions use different names for the file.
#[needs(Fuse)]
#[test]
fn overlapping_regions_are_rejected() {
    const S_OVERLAPS_R: &str = "uo2cb: region S: the slots overlap another region on this node: R";
    const REMEDY: &str = "use another file, or enlarge this one and use `uo2cb region start --start-block`";
    const DEVICE_OF_R: &str = " on disk\\n\u{fffd}";
    let env = TestEnv::mountable();
    let at = |name: &OsStr| env.path(name);
    let non_utf8_name = OsStr::from_bytes(b"disk\n\xff");
    env.ok("format shared --slots 9");
    fs::rename(at("shared".as_ref()), at(non_utf8_name)).unwrap();
    fs::hard_link(at(non_utf8_name), at("again".as_ref())).unwrap();

    let nodes = format!("n:8=127.0.0.1:{}", reserve());
    let region = |name: &[u8]| OsStr::from_bytes(&[name, b"=", non_utf8_name.as_bytes()].concat()).to_owned();
    let mount = |regions: &[&OsStr]| {
        let mut mount = env.command(&format!("mount config --nodes {nodes} --local n"));
        mount.args(regions.iter().flat_map(|region| ["--region".as_ref(), *region]));
        mount
    };

    let (_, message) = expect_exit(&mut mount(&[&region(b"R"), "S=again".as_ref()]), 1);
    // Each region opens its device in its own thread, so either region can claim the slots first. The error
    // names the region that won. It also names that region's device, but only if the device is already open.
    let r_overlaps_s = "uo2cb: region R: the slots overlap another region on this node: S";
    let expected =
        [(S_OVERLAPS_R, ""), (S_OVERLAPS_R, DEVICE_OF_R), (r_overlaps_s, ""), (r_overlaps_s, " on again")];
    assert!(
        expected.iter().any(|(cause, device)| message == format!("{cause}{device} (EBUSY); {REMEDY}\n")),
        "{message}"
    );

    ok(&mut mount(&[&region(b"R")]));
    // Enlarge the file, so that it would have room for a second region.
    File::options().write(true).open(at(non_utf8_name)).unwrap().set_len(64 << 10).unwrap();
    for path in [non_utf8_name, "again".as_ref()] {
        let (_, message) = expect_exit(env.command("region start S").arg(path), 1);
        assert_eq!(message, format!("{S_OVERLAPS_R}{DEVICE_OF_R} (EBUSY); {REMEDY}\n"));
        assert!(!env.at("cluster/c/heartbeat/S").exists());
    }
}

/// Device names differ between hosts, so a region can easily be started on the wrong volume.
#[test]
#[ignore = "host tier: needs ocfs2-tools"]
fn region_named_after_a_uuid_starts_only_on_that_volume() {
    let env = mount_node(1);
    let uuid = |name: &str| {
        env.create_file_system(name, MKFS);
        env.json::<Dump>(&format!("dump {name} --json")).ocfs2.unwrap().uuid
    };
    let [ours, theirs] = ["ours", "theirs"].map(uuid);
    let lower = ours.to_lowercase();
    let as_blkid = [&lower[..8], &lower[8..12], &lower[12..16], &lower[16..20], &lower[20..]].join("-");

    let why = "the region name does not match the UUID of the ocfs2 volume on the device";
    for name in [&ours, &as_blkid, &lower] {
        env.fails(&format!("region start {name} theirs"), 1, &format!("{why}: the UUID is {theirs}"));
        fs::create_dir_all(env.path("other")).unwrap();
        let node = format!("--nodes n:1=127.0.0.1:{} --local n", reserve());
        env.fails(
            &format!("mount other {node} --region {name}=theirs"),
            1,
            &format!("{why}: the UUID is {theirs}"),
        );
    }
    env.fails(
        &format!("region start {ours} theirs"),
        1,
        &format!("region {ours}: the region name does not match"),
    );

    env.ok(&format!("region start {as_blkid} ours"));
    assert_eq!(env.status().regions[0].name, *ours);
    assert!(env.at("cluster/c/heartbeat").join(&ours).is_dir());

    // A region name that is not a UUID is not checked.
    env.ok("region start R theirs");
}

#[needs(Fuse)]
#[test]
fn errors_are_explained() {
    let env = mount_node(9);
    let why = "its number is 9, but the slots are 0 to 8 (EINVAL); use a lower node number";
    env.fails("region start R shared", 1, why);
    env.fails(
        "region start R none",
        1,
        "uo2cb: region R: none: No such file or directory; `uo2cb format none` creates an image\n",
    );
    env.fails("region start a/b shared", 2, "must not be empty or contain a slash");
    env.fails(
        &format!("region start {} shared", "R".repeat(33)),
        1,
        "the region name is longer than 32 bytes",
    );

    fs::write(env.at("cluster/c/node/n/local"), "0").unwrap();
    env.fails("region start R shared", 1, "no local node is configured (EINVAL); write 1 to");

    env.ok("umount config");
    env.mount();
    env.fails("region start R shared", 1, "heartbeat mode user does not use a device");
}

/// Naming the wrong device must not destroy a file system. The ext4 superblock is where slot 1 would be.
#[test]
#[ignore = "host tier: needs e2fsprogs and ocfs2-tools"]
fn other_data_is_not_overwritten() {
    let env = mount_node(1);
    env.create_file_system("ext4", "mkfs.ext4 -q");
    let before = fs::read(env.path("ext4")).unwrap();
    let mount = format!("mount other --nodes n:1=127.0.0.1:{} --local n --region R=ext4", reserve());
    fs::create_dir(env.path("other")).unwrap();

    for args in ["region start R ext4", &mount, "dump ext4"] {
        env.fails(args, 1, "not an ocfs2 volume or a file created by `uo2cb format`");
    }

    // Simulate a region whose attributes still hold the geometry of an earlier device.
    configfs_setup::region(&env.at("cluster/c/heartbeat/R"), 9).unwrap();
    env.fails("region start R ext4", 1, "the slot area starting at block 1 contains other data");
    assert!(fs::read(env.path("ext4")).unwrap() == before, "the file system was modified");

    env.create_file_system("volume", MKFS);

    env.fails("region start R volume", 1, "the volume's heartbeat area starts at block ");
}

fn signal_aborts_the_start(user: User) {
    let env = TestEnv::for_user(user);
    env.ok("format shared");
    env.ok(&format!("mount config --nodes n=127.0.0.1:{} --local n", reserve()));
    let mut start =
        env.command("region start R shared").stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    until("the region is starting", || has_region_in(&env.status(), RegionPhase::Starting));

    kill(start.id() as i32, libc::SIGINT);
    assert_eq!(start.wait().unwrap().signal(), Some(libc::SIGINT));
    until("the region has no device", || has_region_in(&env.status(), RegionPhase::NoDevice));
    env.ok("umount config");
}
for_each_user!(signal_aborts_the_start, needs(Fuse));
