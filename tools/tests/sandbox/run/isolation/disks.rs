//! Isolation of block devices. A sandbox may write to unused disks, which count as the user's data. It may
//! not change disks that are in use, or detach the host's loop devices.

use super::check_on_host;
use crate::common::TestEnv;
use crate::sandbox::run::fixture::root_can_run;

/// Prepares a host with two loop devices: `$used` is mounted, and `$spare` is attached but unused.
const SETUP: &str = include_str!("disks_host.sh");

const STEPS: &str = r#"
run 'test -b $used && ! (: >>$used) 2>/dev/null && ! mount $used m 2>/dev/null && echo refused' => refused
uo run --share $used -- sh -c ': >>$used && echo shared' => shared

run 'printf data | dd of=$spare conv=fsync status=none'; head -c 4 spare => data
before=$(stat -c %a:%u $spare); run 'chmod 642 $spare; chown 7 $spare; stat -c %a:%u $spare'; test $(stat -c %a:%u $spare) = $before && echo same => 642:7 same
run 'losetup -d $spare 2>/dev/null || echo refused' => refused
losetup -j spare | wc -l => 1
run 'fsfreeze -f data 2>/dev/null && fsfreeze -u data || mount -o remount,ro data 2>/dev/null || echo refused'; touch data/x => refused

run 'mount -o loop inner m && mount -o remount,ro m && fsfreeze -f m && fsfreeze -u m && ls m && umount -d m' => lost+found
detached => detached
run 'loop=$(losetup -f --show inner); blockdev --getsize64 $loop; losetup -d $loop && losetup -f inner && echo again' => 4194304 again
detached => detached

loop=$(join losetup -f --show inner); join blockdev --getsize64 $loop; join losetup -d $loop => 4194304
detached => detached
join losetup -f inner; losetup -j inner | wc -l => 1
uo lab kill 1; detached => detached
"#;

#[test]
#[ignore = "host tier: needs root, loop devices and e2fsprogs"]
fn only_spare_disks_are_writable() {
    if root_can_run() {
        check_on_host(SETUP, &TestEnv::new().command(""), STEPS);
    }
}
