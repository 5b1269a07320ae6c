//! Tests of the log message for each error.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use crate::driver_interface::Input;
use crate::heartbeat::disk::{DiskInfo, DiskResult};
use crate::net::NetEvent;
use crate::nodeman::Address;
use crate::testing::{Harness, Registration};
use crate::tree::{Forbidden, Object, Op, SetAttr, TargetError};
use crate::{ConnectionId, Errno, Note, Refusal, View};

/// Asserts that `line` is the only log message about a failed or ignored call, then clears the log.
#[track_caller]
fn assert_logged(harness: &mut Harness, line: &str) {
    let is_relevant = |note: &&&Note| matches!(note, Note::Refused { .. } | Note::Ignored { .. });
    let lines: Vec<_> = harness.log_records().iter().filter(is_relevant).map(ToString::to_string).collect();
    assert_eq!(lines, [format!("{line}, from pid 7 uid 8")]);
    harness.log.clear();
}

/// Each of `lines` is an expected log message that begins with a call, such as `mkdir PATH`. Performs each
/// call, and asserts that its message is logged.
#[track_caller]
fn assert_calls_log(harness: &mut Harness, lines: &[&str]) {
    harness.log.clear();
    for line in lines {
        let (call, rest) = line.split_once(' ').unwrap();
        let (path, rest) = rest.split_once([' ', ':']).unwrap();
        let value = rest.split('"').nth(1).unwrap_or_default().replace("\\n", "\n");
        let _ = match call {
            "mkdir" => harness.mkdir(path),
            "rmdir" => harness.rmdir(path),
            "unlink" => harness.unlink(path),
            "symlink" => harness.link(&value, path),
            "store" => harness.write(path, &value).map(|_| ()),
            "create" => Err(harness.forbidden(path, Forbidden::NewFile)),
            "mknod" => Err(harness.forbidden(path, Forbidden::SpecialFile)),
            "link" => Err(harness.forbidden(path, Forbidden::HardLink)),
            _ => panic!("{line}"),
        };
        assert_logged(harness, line);
    }
}

/// Sets up the disk heartbeat with node n and region R, and sets none of their attributes.
fn unconfigured() -> Harness {
    let mut harness = Harness::disk();
    harness.mkdir("cluster/c/node/n").unwrap();
    harness.mkdir(R).unwrap();
    harness
}

#[test]
fn message_states_range_and_syntax() {
    let mut harness = unconfigured();
    for line in [
        "node/n/ipv4_port \"0\": ipv4_port must be between 1 and 65534 (EINVAL)",
        "node/n/ipv4_port \"65535\": ipv4_port must be between 1 and 65534 (ERANGE)",
        "node/n/ipv4_address \"1.2.3\": expected an IPv4 address in dotted-decimal notation (EINVAL)",
        "node/n/ipv4_address \"1.2.3.256\": each octet of the address must be between 0 and 255 (ERANGE)",
        "node/n/num \"255\": num must be between 0 and 254 (ERANGE)",
        "node/n/num \"1x\": expected a decimal, octal (0...) or hexadecimal (0x...) number (EINVAL)",
        "idle_timeout_ms \"0\": a timeout must be between 1 and 4294967294 milliseconds (EINVAL)",
        "keepalive_delay_ms \"4294967295\": a timeout must be between 1 and 4294967294 milliseconds (ERANGE)",
        "idle_timeout_ms \"2000\": idle_timeout_ms must be greater than keepalive_delay_ms: \
         currently 30000 and 2000 (EINVAL)",
        "fence_method \"res\\n\": fence_method must be reset or panic, followed by a newline (EINVAL)",
        "heartbeat/mode \"x\": mode must be local or global (EINVAL)",
        "heartbeat/R/block_bytes \"256\": block_bytes must be between 512 and 4096 (ERANGE)",
        "heartbeat/R/block_bytes \"768\": block_bytes must be a power of two (512, 1024, 2048 or 4096) (EINVAL)",
        "heartbeat/R/blocks \"256\": blocks must be between 1 and 255 (ERANGE)",
        "heartbeat/dead_threshold \"0x10\": expected a decimal number (EINVAL)",
        "heartbeat/R/start_block \"18446744073709551616\": \
         expected a decimal, octal (0...) or hexadecimal (0x...) number below 2^64 (EINVAL)",
    ] {
        assert_calls_log(&mut harness, &[&format!("store cluster/c/{line}")]);
    }
}

#[test]
fn message_names_the_conflicting_item() {
    let long = "x".repeat(65);
    assert_calls_log(
        &mut Harness::user(),
        &[
            "store cluster/c/node/n1/num \"2\": the node number is already in use: assigned to n2 (EEXIST)",
            "store cluster/c/node/n1/num \"9\": num is already set: 1 (EBUSY)",
            "store cluster/c/node/n1/ipv4_address \"10.0.0.3\": \
             the address is already in use: assigned to n3 (EEXIST)",
            "store cluster/c/node/n1/ipv4_address \"10.0.0.9\": \
             ipv4_address is already set: 10.0.0.1 (EBUSY)",
            "store cluster/c/node/n1/ipv4_port \"9\": ipv4_port is already set: 7777 (EBUSY)",
            "store cluster/c/node/n1/local \"1\": another node is already the local node: n0 (EBUSY)",
            "mkdir cluster/d: there can be only one cluster: found cluster c (ENOSPC)",
            "store cluster/heartbeat_mode \"disk\": \
             the heartbeat mode cannot be changed while a cluster exists: found cluster c (EBUSY)",
            "mkdir cluster/c/node/n1: the name already exists: it is a directory (EEXIST)",
            "mkdir cluster/c/fence_method: the name already exists: it is an attribute (EEXIST)",
            "mkdir cluster/c/node/n1/x: cannot create subdirectories in this directory: it is a node (EPERM)",
            &format!(
                "mkdir cluster/c/node/{long}: \
                 the node name is longer than 64 bytes: got 65 bytes (ENAMETOOLONG)"
            ),
            "unlink cluster/c/fence_method: an attribute can only be removed with its directory (EPERM)",
            "symlink cluster/c/heartbeat/R/x \"cluster/c\": \
             the target is not a node of this cluster: it is a cluster (EPERM)",
            "create cluster/new: cannot create files; attributes are created with their directory (EACCES)",
            // Every call that creates an entry fails with EEXIST if the name is taken.
            "create cluster/c/node: the name already exists: it is a directory (EEXIST)",
            "mknod cluster/c/node: the name already exists: it is a directory (EEXIST)",
            "link cluster/c/node: the name already exists: it is a directory (EEXIST)",
        ],
    );
}

/// A symlink fails if the user forgot to select the `user` heartbeat method. The log message must name the
/// option, because the user gets no other hint.
#[test]
fn symlink_in_disk_region_suggests_user_mode() {
    let mut harness = unconfigured();
    let line = "symlink cluster/c/heartbeat/R/n \"cluster/c/node/n\": cannot create symlinks in this directory: \
                it is a region in disk heartbeat mode; symlinks require --heartbeat-mode user (EPERM)";
    assert_calls_log(&mut harness, &[line]);
    let line = "symlink cluster/c/node/n/n \"cluster/c/node/n\": \
                cannot create symlinks in this directory: it is a node (EPERM)";
    assert_calls_log(&mut harness, &[line]);
}

#[test]
fn message_names_what_blocks_rmdir() {
    let mut harness = Harness::user();
    assert_calls_log(
        &mut harness,
        &[
            "rmdir cluster/c/node: a default group can only be removed with its parent (EPERM)",
            "rmdir cluster/c: the directory is not empty: it contains node/n3 and 4 more (ENOTEMPTY)",
        ],
    );

    harness.link("cluster/c/node/n2", "cluster/c/heartbeat/R/a").unwrap();
    assert_calls_log(
        &mut harness,
        &[
            "rmdir cluster/c/heartbeat/R: the directory is not empty: it contains a (ENOTEMPTY)",
            "rmdir cluster/c/node/n2: the item is the target of a symlink: cluster/c/heartbeat/R/a (EBUSY)",
            "symlink cluster/c/heartbeat/R/b \"cluster/c/node/n2\": \
             the node is already linked in this region: the existing symlink is a (EEXIST)",
        ],
    );

    harness.link("cluster/c/node/n1", "cluster/c/heartbeat/R/n1").unwrap();
    let connection = ConnectionId::Accepted(1);
    harness.input(Input::Net(NetEvent::Accepted { connection, from: Address([10, 0, 0, 1]), port: 9 }));
    let line = "rmdir cluster/c/node/n1: the item is in use: o2net has a connection to this node (EBUSY)";
    assert_calls_log(&mut harness, &[line]);

    harness.unlink("cluster/c/heartbeat/R/n1").unwrap();
    harness.subscribe(Registration::of(1, "R")).unwrap();
    harness.subscribe(Registration::of(2, "R")).unwrap();
    let line = "rmdir cluster/c/heartbeat/R: the item is in use: held by 2 consumers (EBUSY)";
    assert_calls_log(&mut harness, &[line]);

    harness.unsubscribe(1);
    let line = "rmdir cluster/c/node/n0: the item is in use: held by 1 consumer (EBUSY)";
    assert_calls_log(&mut harness, &[line]);

    harness.write_in(View::Sysfs, "fs/ocfs2/cluster_stack", "pcmk").unwrap_err();
    assert_eq!(
        harness.log_records()[0].to_string(),
        "store fs/ocfs2/cluster_stack \"pcmk\": cluster_stack cannot be changed while a region is in use: \
         held by 1 consumer (EBUSY), from pid 7 uid 8, in sysfs"
    );
}

#[test]
fn message_names_missing_node_attributes() {
    let mut harness = Harness::user();
    harness.mkdir("cluster/c/node/n").unwrap();
    let num = "store cluster/c/node/n/num \"9\": ipv4_address and ipv4_port must be set before num: \
               missing ipv4_address and ipv4_port (EINVAL)";
    assert_calls_log(&mut harness, &[num]);
    harness.write("cluster/c/node/n/ipv4_port", "9").unwrap();
    let local = "store cluster/c/node/n/local \"1\": ipv4_address, ipv4_port and num must be set before local: \
                 missing ipv4_address and num (EINVAL)";
    assert_calls_log(&mut harness, &[local]);
}

#[test]
fn bind_failure_names_address_and_port() {
    for (errno, message) in [
        (Errno::EADDRNOTAVAIL, "10.0.0.1 is not an address of this host (EADDRNOTAVAIL)"),
        (Errno::EADDRINUSE, "port 7777 on 10.0.0.1 is in use by another process (EADDRINUSE)"),
        (Errno::EACCES, "binding port 7777 on 10.0.0.1 requires privileges (EACCES)"),
        (Errno::ENOMEM, "cannot bind port 7777 on 10.0.0.1 (ENOMEM)"),
    ] {
        let mut harness = Harness::disk();
        harness.node(1);
        let request = harness.submit_local("n1", "1\n");
        harness.listening(request, Err(errno));
        assert_logged(&mut harness, &format!("store cluster/c/node/n1/local \"1\\n\": {message}"));
    }
}

#[test]
fn message_names_the_removed_item() {
    let mut harness = Harness::user();
    let (node, num) = harness.attribute(View::Config, "cluster/c/node/n3/num");
    let group = harness.dir("cluster/c/heartbeat");
    harness.rmdir("cluster/c/node/n3").unwrap();

    let open = Op::Open { item: node, attribute: num, read: true, write: true };
    let mut refused = |op: &Op<'_>, line: &str| {
        harness.tree(View::Config, op.clone()).unwrap_err();
        assert_logged(&mut harness, &format!("{line}: the item has been removed (ENOENT)"));
    };
    refused(&open, "open cluster/c/node/n3/num");
    refused(&Op::Store { item: node, attribute: num, data: b"7" }, "store cluster/c/node/n3/num \"7\"");
    refused(&Op::Mkdir { dir: node, name: b"x" }, "mkdir cluster/c/node/n3/x");
    let change = Op::SetAttr(Object::Dir(node), SetAttr::default());
    refused(&change, "change of attributes cluster/c/node/n3");

    // After many more removals, the name of the removed item is forgotten.
    for _ in 0..65 {
        harness.mkdir("cluster/c/heartbeat/S").unwrap();
        harness.rmdir("cluster/c/heartbeat/S").unwrap();
    }
    harness.log.clear();
    harness.tree(View::Config, open).unwrap_err();
    assert_logged(&mut harness, "open (removed)/(attribute): the item has been removed (ENOENT)");

    // A default group is removed together with its parent. The log message must still show the group's path.
    for item in [R, "cluster/c/node/n0", "cluster/c/node/n1", "cluster/c/node/n2", "cluster/c"] {
        harness.rmdir(item).unwrap();
    }
    harness.tree(View::Config, Op::Mkdir { dir: group, name: b"x" }).unwrap_err();
    assert_logged(&mut harness, "mkdir cluster/c/heartbeat/x: the item has been removed (ENOENT)");
}

#[test]
fn ignored_writes_are_logged() {
    let mut harness = Harness::disk();
    let line = |file: &str, value: &str, rule: &str| {
        format!("store cluster/c/heartbeat/{file} \"{value}\": ignored as in the kernel ({rule})")
    };
    assert_calls_log(&mut harness, &[&line("dead_threshold", "2\\n", "dead_threshold must be at least 3")]);
    assert_eq!(harness.write("cluster/c/heartbeat/dead_threshold", "7"), Ok(1));
    assert_eq!(harness.write("cluster/c/heartbeat/mode", "global"), Ok(6));
    harness.mkdir("cluster/c/heartbeat/R").unwrap();
    for (file, value) in [("dead_threshold", "9"), ("mode", "local")] {
        let rule = format!("{file} cannot be changed while a region exists");
        assert_calls_log(&mut harness, &[&line(file, value, &rule)]);
    }
}

const R: &str = "cluster/c/heartbeat/R";

/// Sets up the disk heartbeat with local node n5 and region R. `numbers` has the values for `block_bytes`,
/// `start_block` and `blocks`; `None` leaves an attribute unset.
fn disk(numbers: [Option<&str>; 3]) -> Harness {
    let mut harness = Harness::disk();
    harness.node(5);
    harness.local("n5");
    harness.mkdir(R).unwrap();
    for (file, number) in ["block_bytes", "start_block", "blocks"].into_iter().zip(numbers) {
        if let Some(number) = number {
            harness.write(&format!("{R}/{file}"), number).unwrap();
        }
    }
    harness.log.clear();
    harness
}

/// Writes to the region's attribute `dev`, and answers the engine's request to open the device with `result`.
fn opened(harness: &mut Harness, result: Result<DiskInfo, Refusal>) {
    harness.submit_write(&format!("{R}/dev"), "3");
    let disk = harness.dir(R);
    harness.input(Input::Disk(disk, DiskResult::Opened(result)));
}

fn info(sector_bytes: u32) -> DiskInfo {
    DiskInfo { name: "vda".to_string(), sector_bytes, regular_file: false, generation: 1, pid: 77 }
}

#[test]
fn message_names_missing_region_attributes() {
    let rule = "block_bytes, start_block and blocks must be set to nonzero values before dev";
    for (numbers, missing) in [
        ([None, None, None], "block_bytes, start_block and blocks"),
        ([Some("512"), None, None], "start_block and blocks"),
        ([None, Some("1"), None], "block_bytes and blocks"),
        ([Some("512"), Some("0"), Some("8")], "start_block"),
    ] {
        let line = format!("store {R}/dev \"3\": {rule}: missing {missing} (EINVAL)");
        assert_calls_log(&mut disk(numbers), &[&line]);
    }
}

#[test]
fn message_explains_unusable_device() {
    let bad_descriptor = format!("{} (EINVAL)", Refusal::BadDescriptor.message());
    for (blocks, result, rest) in [
        ("8", Err(Refusal::System(Errno::EACCES)), "cannot open the device (EACCES)"),
        ("8", Err(Refusal::BadDescriptor), &*bad_descriptor),
        (
            "8",
            Ok(info(4096)),
            "block_bytes does not match the sector size of the device: \
             the sector size is 4096, block_bytes is 512 (EINVAL)",
        ),
        (
            "5",
            Ok(info(512)),
            "the region has no slot for the local node: its number is 5, but the slots are 0 to 4 (EINVAL)",
        ),
    ] {
        let mut harness = disk([Some("512"), Some("1"), Some(blocks)]);
        opened(&mut harness, result);
        assert_logged(&mut harness, &format!("store {R}/dev \"3\": {rest}"));
    }
}

#[test]
fn second_write_to_dev_reports_region_phase() {
    let mut harness = disk([Some("512"), Some("1"), Some("8")]);
    let again =
        |how: &str| format!("store {R}/dev \"4\": the region has already been started: {how} (EINVAL)");
    let dev = harness.submit_write(&format!("{R}/dev"), "3");
    assert_calls_log(&mut harness, &[&again("its device is being opened")]);
    let region = harness.dir(R);
    harness.input(Input::Disk(region, DiskResult::Opened(Ok(info(512)))));
    assert_calls_log(&mut harness, &[&again("running on vda")]);
    // Clearing the local node stops the region.
    harness.write("cluster/c/node/n5/local", "0").unwrap();
    assert_eq!(harness.done(dev).unwrap().unwrap_err().errno(), Errno::EIO);
    let line = format!("store {R}/dev \"3\": heartbeat stopped before the region became steady (EIO)");
    assert_logged(&mut harness, &line);
}

#[test]
fn system_error_uses_the_drivers_detail() {
    let mut harness = Harness::user();
    let dir = harness.dir(R);
    for (detail, message) in [
        (Some("target \"/x\": too slow"), "target \"/x\": too slow (EIO)"),
        (None, "system call failed (EIO)"),
    ] {
        let target = Err(TargetError { refusal: Refusal::System(Errno::EIO), detail });
        harness.tree(View::Config, Op::Symlink { dir, name: b"x", target }).unwrap_err();
        assert_logged(&mut harness, &format!("symlink {R}/x: {message}"));
    }
}

#[test]
fn pending_removal_is_not_reported_as_removed() {
    let mut harness = disk([Some("512"), Some("1"), Some("8")]);
    let dev = harness.submit_write(&format!("{R}/dev"), "3");
    let rmdir = harness.submit_rmdir(R);
    assert_eq!((harness.done(dev), harness.done(rmdir)), (None, None));
    let rule = "the item is being removed once a pending write completes (ENOENT)";
    assert_calls_log(
        &mut harness,
        &[&format!("rmdir {R}: {rule}"), &format!("store {R}/blocks \"9\": {rule}")],
    );
}

/// The key is a CRC of the name, seeded with the region number. Region 0 named A and region 2 named C have the
/// same key.
#[test]
fn region_with_the_message_key_of_another_region_is_rejected() {
    let mut harness = Harness::disk();
    harness.write("cluster/c/heartbeat/mode", "global").unwrap();
    harness.mkdir("cluster/c/heartbeat/A").unwrap();
    harness.mkdir("cluster/c/heartbeat/B").unwrap();

    assert_eq!(harness.mkdir("cluster/c/heartbeat/C"), Err(Refusal::KeyTaken));

    let rule = Refusal::KeyTaken.message();
    assert_logged(&mut harness, &format!("mkdir cluster/c/heartbeat/C: {rule}: A (EEXIST)"));
}

/// Shells and tools look up missing names all the time.
#[test]
fn failed_lookup_is_not_logged() {
    let mut harness = Harness::user();
    let dir = harness.dir("cluster");

    let result = harness.tree(View::Config, Op::Lookup { dir, name: b"missing" });

    assert_eq!(result, Err(Refusal::NoSuchEntry));
    assert!(harness.log_records().is_empty(), "{:?}", harness.log_lines());
}
