//! Isolation of block devices. A sandbox has only the disks that an option names, and its own loop devices.

use super::check_on_host;
use crate::common::TestEnv;
use crate::sandbox::run::fixture::require_root_sandbox;

/// Prepares a host with two loop devices: `$used` is mounted, and `$spare` is attached but unused.
const SETUP: &str = include_str!("disks_host.sh");

const STEPS: &str = r#"
run 'find /dev -type b; ls /sys/block /sys/class/block | grep loop; grep -h loop /proc/partitions /proc/diskstats; echo none' => none
run 'for image in used spare; do (: >>$image) 2>/dev/null || echo refused; done' => refused refused
uo run --share $used -- sh -c ': >>$used && test ! -e $spare && ls /sys/block | wc -l' => 1

uo run --share $spare -- sh -c 'printf data | dd of=$spare conv=fsync status=none'; head -c 4 spare => data
uo run --device $spare=sdx -- sh -c 'chmod 642 /dev/sdx; chown 7 /dev/sdx; stat -c %a:%u /dev/sdx'; stat -c %a:%u $spare | grep -c 642 => 642:7 0
uo run --device $spare=sdx -- sh -c 'grep -c " sdx$" /proc/partitions; ls /sys/block; cat /sys/block/sdx/size' => 1 sdx 8192
uo run --share $spare -- sh -c 'losetup -d $spare 2>/dev/null || echo refused' => refused
losetup -j spare | wc -l => 1
run 'fsfreeze -f data 2>/dev/null && fsfreeze -u data || mount -o remount,ro data 2>/dev/null || echo refused'; touch data/x => refused

run 'mount -o loop inner m && mount -o remount,ro m && fsfreeze -f m && fsfreeze -u m && ls m && umount -d m' => lost+found
detached => detached
run 'loop=$(losetup -f --show inner); blockdev --getsize64 $loop; losetup -d $loop && losetup -f inner && echo again' => 4194304 again
detached => detached

run 'losetup -d $(losetup -f --show inner); find /dev -type b | wc -l; mount -o loop inner m && umount m; find /dev -type b | wc -l' => 0 0
run 'mount -o loop inner m; exec 3<m; umount m 2>/dev/null || find /dev -type b | wc -l; exec 3<&-; umount m; find /dev -type b | wc -l' => 1 0
run 'loop=$(losetup -f --show inner); mount $loop m && umount m && blockdev --getsize64 $loop; losetup -l -n | wc -l' => 4194304 1
detached => detached

loop=$(join losetup -f --show inner); join blockdev --getsize64 $loop; join losetup -d $loop => 4194304
detached => detached
join losetup -f inner; losetup -j inner | wc -l => 1
uo lab kill 1; detached => detached
"#;

#[test]
#[ignore = "host tier: needs root, loop devices and e2fsprogs"]
fn only_named_disks_are_visible() {
    require_root_sandbox();

    check_on_host(SETUP, &TestEnv::new().command(""), STEPS);
}
