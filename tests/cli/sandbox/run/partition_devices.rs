//! Partitions of a `--device`.

use std::fs::File;
use std::os::unix::fs::FileExt;

use super::fixture::{create_disk, require_root_sandbox, require_sandbox};
use crate::common::table::check_table;
use crate::common::{TestEnv, User, ok, require_file, stderr_of};

/// Writes an MBR with one partition of 1 MiB.
fn write_partition_table(env: &TestEnv) {
    let disk = File::options().write(true).open(env.path("disk")).unwrap();
    let entry = [[0; 4], [0x83, 0, 0, 0], 2048_u32.to_le_bytes(), 2048_u32.to_le_bytes()].concat();
    disk.write_all_at(&entry, 446).unwrap();
    disk.write_all_at(&[0x55, 0xaa], 510).unwrap();
}

const ROWS: &str = r#"
echo /dev/sdb* => /dev/sdb /dev/sdb1
blockdev --getsz /dev/sdb1 => 2048
echo data >/dev/sdb1; sync /dev/sdb1; dd if=disk bs=1M skip=1 count=1 status=none | head -c 4 => data

parted -s /dev/sdb mklabel gpt mkpart a 1MiB 3MiB mkpart b 3MiB 6MiB 2>/dev/null; blockdev --getsz /dev/sdb1 => 4096
blockdev --getsz /dev/sdb2 => 6144
grep -o 'sdb.*' /proc/partitions => sdb sdb1 sdb2
lsblk -nro NAME,TYPE /dev/sdb => sdb disk sdb1 part sdb2 part
cat /sys/block/sdb/sdb2/start => 6144
cd /sys/class/block; ls -d sdb* => sdb sdb1 sdb2
grep DEVNAME /sys/class/block/sdb2/uevent => DEVNAME=sdb2
readlink -f /sys/dev/block/$(cat /sys/class/block/sdb2/dev) => /sys/devices/virtual/block/sdb/sdb2

parted -s /dev/sdb rm 2 2>/dev/null; ls -d /dev/sdb2 /sys/class/block/sdb2 /sys/block/sdb/sdb2 2>/dev/null | wc -l => 0
grep -o 'sdb.*' /proc/partitions => sdb sdb1

delpart /dev/sdb 1; echo /dev/sdb* => /dev/sdb
partprobe /dev/sdb 2>/dev/null; echo /dev/sdb* => /dev/sdb /dev/sdb1
delpart /dev/sdb 1; blockdev --rereadpt /dev/sdb; echo /dev/sdb* => /dev/sdb /dev/sdb1

exec 3</dev/sdb1; LC_ALL=C delpart /dev/sdb 1 2>&1 | grep -o busy => busy
echo /dev/sdb* => /dev/sdb /dev/sdb1
wipefs -qaf /dev/sdb; blockdev --rereadpt /dev/sdb; echo /dev/sdb* => /dev/sdb
"#;

#[test]
#[ignore = "host tier: needs root, loop devices and parted"]
fn partitions_appear_and_disappear() {
    require_root_sandbox();
    require_file("/sbin/parted");

    let (env, command) = User::Current.command(&["--device", "disk=sdb"]);
    create_disk(&env, User::Current, 8 << 20);
    write_partition_table(&env);
    check_table(command, ROWS);
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn without_root_a_partition_table_causes_a_warning() {
    require_sandbox(User::Nobody);

    // The script runs twice. The first sandbox writes the partition table, and the second sandbox finds it at
    // startup.
    let script = "dd if=table of=/dev/sdb conv=notrunc status=none; echo done >&2";
    let (env, mut command) = User::Nobody.command(&["--device", "disk=sdb", "--", "sh", "-c", script]);
    create_disk(&env, User::Nobody, 4 << 20);
    write_partition_table(&env);
    std::fs::rename(env.path("disk"), env.path("table")).unwrap();
    create_disk(&env, User::Nobody, 4 << 20);

    let warning = "uo2cb: warning: /dev/sdb has a partition table, but partitions such as /dev/sdb1 need a loop \
                   device; run uo2cb as root\n";
    assert_eq!(stderr_of(&mut command), format!("done\n{warning}"));
    assert_eq!(stderr_of(&mut command), format!("{warning}done\n"));
}

#[test]
#[ignore = "host tier: needs root and loop devices"]
fn writes_reach_the_image_although_the_host_has_the_devices_open() {
    require_root_sandbox();
    let env = TestEnv::new();
    create_disk(&env, User::Current, 8 << 20);
    write_partition_table(&env);

    let script = r#"mkfifo go
        uo2cb run --device disk=sdb -- sh -c 'cat go; printf a 1<>/dev/sdb; printf b 1<>/dev/sdb1' &
        exec 4>go
        root=/proc/$(pgrep -P $!)/root
        exec 5<$root/dev/sdb 6<$root/dev/sdb1 4>&-
        wait $!
        head -c 1 disk; dd if=disk bs=1M skip=1 count=1 status=none | head -c 1"#;
    assert_eq!(ok(env.external("sh").args(["-ec", script]).env("PATH", env.search_path())), "ab");
}
