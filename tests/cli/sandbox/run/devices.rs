//! Disks that `--device` adds to the sandbox.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};

use super::fixture::{create_disk, require_root_sandbox, require_sandbox, wrap_in_shell};
use crate::common::labs::Labs;
use crate::common::table::{check_rows, check_table};
use crate::common::{PYTHON, User, expect_exit, for_each_user, ok, text};

fn rejected_devices_are_not_modified(user: User) {
    require_sandbox(user);

    let (env, _) = user.command(&[]);
    let images = ["a", "b"].map(|dir| env.path(dir).join("disk.img"));
    for image in &images {
        fs::create_dir(image.parent().unwrap()).unwrap();
        fs::write(image, "something").unwrap();
    }

    let devices = images.each_ref().map(|image| format!("--device={}", image.display()));
    user.expect_error(&[&devices[0], &devices[1], "--", "true"], 2, "two disks are named disk.img");

    let output = user.run(&["--device", &format!("{}=fuse", images[0].display()), "--", "true"]);
    let err = text(&output.stderr);
    assert!(err.contains("/dev/fuse is already used for something other than a disk"), "{err}");

    for image in &images {
        assert_eq!(fs::read_to_string(image).unwrap(), "something", "{image:?}");
    }
}
for_each_user!(rejected_devices_are_not_modified, needs(Fuse, Namespaces));

/// Tools that list disks must show the `--device` name, not the name of the loop device.
fn disk_appears_under_its_given_name(user: User) {
    require_sandbox(user);

    let steps = [
        ("awk '{ print $4 }' /proc/partitions | grep -c '^sdx$'", "1"),
        ("lsblk -n -o NAME,SIZE /dev/sdx", "sdx 2M"),
        ("cat /sys/block/sdx/size", "4096"),
        ("cat /sys/class/block/sdx/size", "4096"),
        ("readlink -f /sys/dev/block/$(cat /sys/block/sdx/dev)", "/sys/devices/virtual/block/sdx"),
        ("grep DEVNAME /sys/block/sdx/uevent", "DEVNAME=sdx"),
        // The loop device behind sdx must not be listed.
        ("grep -h -s -x -F \"$PWD/disk\" /sys/block/loop*/loop/backing_file", ""),
        ("for disk in /sys/block/*; do test -e /dev/${disk##*/} || echo $disk; done", ""),
    ];

    let (env, command) = user.command(&["--device", "disk=sdx"]);
    create_disk(&env, user, 2 << 20);
    check_rows(command, &steps);
}
for_each_user!(disk_appears_under_its_given_name, needs(Fuse, Namespaces));

fn disk_name_may_include_directories(user: User) {
    require_sandbox(user);

    let (env, command) = user.command(&["--device", "disk=mapper/uo2cb/mpatha"]);
    create_disk(&env, user, 2 << 20);
    let rows = "
        readlink -f /dev/mapper/uo2cb/mpatha => /dev/mpatha
        cat /sys/block/mpatha/size => 4096
        printf text | dd of=/dev/mapper/uo2cb/mpatha conv=notrunc,fsync status=none; head -c 4 disk => text";
    check_table(command, rows);
    assert!(!fs::exists("/dev/mapper/uo2cb").unwrap());

    for (name, message) in [
        ("shm/x", "/dev/shm is already used"),
        ("fd/x", "/dev/fd is already used"),
        ("null/x", "/dev/null is already used"),
        ("mapper/null", "/dev/null is already used"),
        ("mapper/../../tmp/x", "NAME is relative to /dev"),
    ] {
        user.expect_error(&["--device", &format!("disk={name}"), "--", "true"], 2, message);
    }
}
for_each_user!(disk_name_may_include_directories, needs(Fuse, Namespaces));

/// Each row leaves the size at 64 KiB. The image starts as zeros.
const RESIZING_ROWS: &str = r#"
printf one | dd of=/dev/sdx conv=fsync status=none; head -c 3 /dev/sdx => one
printf two | dd of=/dev/sdx bs=3 seek=1 conv=fsync status=none; head -c 6 /dev/sdx => onetwo
printf ON >/dev/sdx; sh -c 'printf E >/dev/stdout' 1<>/dev/sdx; head -c 6 /dev/sdx => ENetwo
printf small >file; cp file /dev/sdx; head -c 6 /dev/sdx => smallo
truncate -s 0 /dev/sdx 2>/dev/null; truncate -s 1M /dev/sdx 2>/dev/null || head -c 6 /dev/sdx => smallo
perl -e 'truncate "/dev/sdx", 1'; fallocate -l 1M /dev/sdx 2>/dev/null || head -c 6 /dev/sdx => smallo
echo more 2>/dev/null >>/dev/sdx; stat -L -c %s disk => 65536
yes | dd of=/dev/sdx bs=5000 count=100 iflag=fullblock 2>&1 | grep -c 'No space left'; tail -c 2 /dev/sdx => 1 y
yes n | head -c 1M >file; cat file 2>/dev/null >/dev/sdx || tail -c 2 /dev/sdx => n
yes c | head -c 1M >file; cp file /dev/sdx 2>/dev/null || tail -c 2 /dev/sdx => c
truncate -s 4096 blank; echo old >/dev/sdx; cp blank /dev/sdx; cmp -n 4096 blank /dev/sdx && echo zeroed => zeroed
printf other >file; printf x >file; cat file => x
"#;

fn disk_keeps_its_size(user: User) {
    require_sandbox(user);

    for mode in ["never", "force"] {
        let (env, mut command) = user.command(&["--device", "disk=sdx"]);
        command.env("UO2CB_FALLBACK", mode);
        create_disk(&env, user, 64 << 10);

        check_table(command, RESIZING_ROWS);

        assert_eq!(fs::metadata(env.path("disk")).unwrap().len(), 64 << 10, "{mode}");
    }
}
for_each_user!(disk_keeps_its_size, needs(Fuse, Namespaces));

/// Runs the rows with a file disk of 64 KiB, in the sandbox and in the fallback. Root would get a loop device.
fn check_file_disk(user: User, rows: &str) {
    for mode in ["never", "force"] {
        if mode == "never" && user.is_root() {
            continue;
        }
        let (env, mut command) = user.command(&["--device", "disk=sdx"]);
        command.env("UO2CB_FALLBACK", mode);
        create_disk(&env, user, 64 << 10);

        check_table(command, rows);
    }
}

const TRUNCATING_ROWS: &str = r#"
printf olddata >/dev/sdx; truncate -s 0 /dev/sdx 2>/dev/null || cut -c 1-7 /dev/sdx => olddata
perl -e 'open D, "+</dev/sdx"; truncate "/dev/sdx", 0 or print "refused"' 2>/dev/null => refused
perl -e 'open R, "/dev/sdx"; open D, ">/dev/sdx"; sysseek D, 3, 0; syswrite D, "D" or die'; head -c 7 /dev/sdx => oldData
dd if=/dev/null of=/dev/sdx seek=1 status=none && head -c 7 /dev/sdx => oldData
truncate -s 32K sparse; echo end >>sparse; dd if=sparse of=/dev/sdx conv=sparse status=none && head -c 7 /dev/sdx => oldData
perl -e 'open S, "sparse"; open D, ">/dev/sdx"; sysseek D, 32768, 0; syswrite D, "end" or die'; head -c 7 /dev/sdx => oldData
cp --reflink=never sparse /dev/sdx && cmp -n 32772 sparse /dev/sdx && printf olddata >/dev/sdx && echo equal => equal
perl -e 'open D, "+</dev/sdx"; truncate D, 0; close D or die'; head -c 7 /dev/sdx => olddata
perl -e 'open D, "+</dev/sdx"; truncate D, $_ for 1, 5; close D or die'; head -c 7 /dev/sdx => olddata
perl -e 'open D, ">/dev/sdx"; truncate D, 65536; syswrite D, "O"; close D or die'; head -c 7 /dev/sdx => Olddata
perl -e 'open D, "+</dev/sdx"; truncate D, 0; sysseek D, 1, 0; syswrite D, "L"; truncate D, 5 and die'; head -c 7 /dev/sdx => OLddata
perl -e 'open D, "+</dev/sdx"; truncate D, $_ for 0, 5; syswrite D, "new"; close D or die'; head -c 7 /dev/sdx | tr '\0' . => newdata
printf x | dd of="$(readlink -f /dev/sdx)" status=none; stat -c %s disk => 65536
rm /dev/sdx 2>/dev/null || mv /dev/sdx /dev/shm/moved 2>/dev/null || blockdev --getsize64 /dev/sdx => 65536
umount /dev/sdx 2>/dev/null || grep -c /dev/sdx /proc/mounts => 0
"#;

fn a_truncation_keeps_the_data(user: User) {
    require_sandbox(user);

    check_file_disk(user, TRUNCATING_ROWS);
}
for_each_user!(a_truncation_keeps_the_data, needs(Fuse, Namespaces));

const OWN_PATH_ROWS: &str = r#"
printf old >/dev/sdx; truncate -s 0 disk; truncate -s 32K disk; tr -d '\0' </dev/sdx | wc -c => 0
blockdev --getsize64 /dev/sdx => 32768
stat -c %F disk - <disk => regular file regular file
printf small >disk; cat /dev/sdx => small
sh -c 'printf new >/dev/stdout' 1<>disk; cat /dev/sdx => new
"#;

fn the_image_remains_an_ordinary_file_at_its_own_path(user: User) {
    require_sandbox(user);

    check_file_disk(user, OWN_PATH_ROWS);
}
for_each_user!(the_image_remains_an_ordinary_file_at_its_own_path, needs(Fuse, Namespaces));

const BLOCK_DEVICE_ROWS: &str = r#"
stat -c '%F %s' /dev/sdx - </dev/sdx => block special file 0 block special file 0
test "$(stat -c %t:%T /dev/sdx)" = "$(printf %x:%x $(tr : ' ' </sys/block/sdx/dev))" && echo agrees => agrees
blockdev --getsize64 --getsz --getro /dev/sdx => 65536 128 0
ls /dev /sys/block /sys/class/block | grep -c -x sdx => 3
printf old >/dev/sdx; printf N >>/dev/sdx; head -c 3 /dev/sdx => Nld
blkdiscard --force --zeroout /dev/sdx 2>/dev/null; tr -d '\0' </dev/sdx | wc -c => 0
perl -MFcntl -e 'open D, "+</dev/sdx"; print fcntl D, F_SETLK, $all = pack "sx30", F_WRLCK' => 0 but true
awk '$1 == "disk"' /proc/self/mounts | wc -l => 0
"#;

fn a_file_disk_is_a_block_device(user: User) {
    require_sandbox(user);

    check_file_disk(user, BLOCK_DEVICE_ROWS);
}
for_each_user!(a_file_disk_is_a_block_device, needs(Fuse, Namespaces));

const READ_ONLY_ROWS: &str = r#"
blockdev --getro /dev/sdx; cat /sys/block/sdx/ro => 1 1
head -c 3 0<>/dev/sdx => old
printf new | dd of=/dev/sdx 2>&1 | grep -c 'not permitted' => 1
blkdiscard --force /dev/sdx 2>/dev/null || fallocate --punch-hole -l 512 /dev/sdx 2>/dev/null || echo refused => refused
uo2cb region start R /dev/sdx --start-block 1 --blocks 4 2>/dev/null || echo refused => refused
"#;

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn an_image_without_write_permission_is_a_read_only_disk() {
    require_sandbox(User::Nobody);

    for mode in ["never", "force"] {
        for (owner, permissions) in [(65534, 0o444), (0, 0o644)] {
            let (env, mut command) =
                User::Nobody.command(&["--device=disk=sdx", "--nodes=n1=127.0.0.1", "--local=n1"]);
            command.env("UO2CB_FALLBACK", mode);
            let content = format!("old{}", "\0".repeat(8189));
            env.write("disk", &content);
            chown(env.path("disk"), Some(owner), None).unwrap();
            fs::set_permissions(env.path("disk"), Permissions::from_mode(permissions)).unwrap();

            check_table(command, READ_ONLY_ROWS);

            assert!(env.read("disk") == content, "{mode}: the image of user {owner} has changed");
        }
    }
}

#[test]
#[ignore = "host tier: needs root and loop devices"]
fn writes_that_miss_the_image_are_reported() {
    require_root_sandbox();
    let full_file_system =
        r#"mkdir small; mount -t tmpfs -o size=1M none small; truncate -s 8M small/disk; "$@""#;
    let fill = "yes | head -c 4M | dd of=/dev/sdx status=none";

    for (script, status, is_reported) in [
        (fill.to_owned(), 125, true),
        (format!("{fill}; exit 3"), 3, true),
        (format!("! {fill} conv=fsync"), 0, false),
    ] {
        let (env, command) = User::Current.command(&["--device=small/disk=sdx", "--", "sh", "-c", &script]);
        let mut private = env.external("unshare");
        private.args(["--mount", "sh", "-ec", full_file_system, "sh"]);
        private.arg(command.get_program()).args(command.get_args());

        let (_, errors) = expect_exit(&mut private, status);

        assert_eq!(errors.contains("did not reach its image"), is_reported, "{script}: {errors}");
    }
}

#[test]
#[ignore = "host tier: needs root and python3"]
fn signals_and_deaths_do_not_disturb_a_stat() {
    require_sandbox(User::Nobody);

    for mode in ["never", "force"] {
        let program = include_str!("devices/disturbed_stats.py");
        let (env, mut command) = User::Nobody.command(&["--device=disk=sdx", "--", PYTHON, "-c", program]);
        command.env("UO2CB_FALLBACK", mode);
        create_disk(&env, User::Nobody, 64 << 10);

        assert_eq!(ok(&mut command), "passed\n", "{mode}");
    }
}

const IMAGE_NAME_ROWS: &str = r#"
printf old >/dev/sdx; mv disk moved && head -c 3 /dev/sdx => old
rm moved && printf new >/dev/sdx; head -c 3 /dev/sdx; wc -c </dev/sdx => new65536
"#;

fn the_disk_outlives_the_name_of_its_image(user: User) {
    require_sandbox(user);
    let (env, command) = user.command(&["--device", "disk=sdx"]);
    create_disk(&env, user, 64 << 10);

    check_table(command, IMAGE_NAME_ROWS);
}
for_each_user!(the_disk_outlives_the_name_of_its_image, needs(Fuse, Namespaces));

fn the_disk_stays_if_the_host_removes_its_image(user: User) {
    require_sandbox(user);
    let (env, command) = user.command(&["--device", "disk=sdx"]);
    create_disk(&env, user, 64 << 10);

    let host = r#"mkfifo -m 666 started removed; (: <started; rm disk; : >removed) & "$@""#;
    let rows = ": >started; : <removed; printf new >/dev/sdx; wc -c </dev/sdx => 65536";
    check_table(wrap_in_shell(host, &command), rows);
}
for_each_user!(the_disk_stays_if_the_host_removes_its_image, needs(Fuse, Namespaces));

/// Leaves a process behind that has changed a mapping of the disk. The arguments are the numbers of mmap(2) and read(2).
const MAPPING_WRITER: &str = r#"
    ($mmap, $read) = @ARGV;
    pipe DONE, WRITING;
    if (fork) { close WRITING; <DONE>; exit }
    open DISK, "+</dev/sdx" and open DATA, "data" or die;
    $address = syscall $mmap, 0, 4096, 3, 1, fileno DISK, 0;
    syscall $read, fileno DATA, $address, 3;
    close WRITING;
    sleep"#;

fn a_mapping_of_a_remaining_process_reaches_the_image(user: User) {
    require_sandbox(user);
    let (env, mut command) = user.command(&["--device", "disk=sdx", "--", "perl", "-e", MAPPING_WRITER]);
    create_disk(&env, user, 64 << 10);
    env.write("data", "new");

    ok(command.args([libc::SYS_mmap, libc::SYS_read].map(|number| number.to_string())));

    assert_eq!(&env.read("disk")[..3], "new");
}
for_each_user!(a_mapping_of_a_remaining_process_reaches_the_image, needs(Fuse, Namespaces));

/// The handler has no `SA_RESTART`, so it would interrupt any call that waits for the sandbox's init.
const SIGNALED_WRITER: &str = r#"
    $SIG{CHLD} = sub { 1 while waitpid(-1, 1) > 0 };
    for (1 .. 500) { fork or exit; open FILE, ">file" and syswrite FILE, "x" or $failed++ }
    print $failed + 0"#;

fn signals_do_not_interrupt_calls_on_other_files(user: User) {
    require_sandbox(user);
    let (env, mut command) = user.command(&["--device", "disk=sdx", "--", "perl", "-e", SIGNALED_WRITER]);
    create_disk(&env, user, 64 << 10);

    assert_eq!(ok(&mut command), "0");
}
for_each_user!(signals_do_not_interrupt_calls_on_other_files, needs(Fuse, Namespaces));

fn a_node_uses_the_disk_under_its_name_and_is_found_as_its_user(user: User) {
    require_sandbox(user);
    let options =
        ["--device=disk=sdx", "--nodes=n1=127.0.0.1", "--local=n1", "--region=R=/dev/sdx", "--fast-clock"];
    let (env, command) = user.command(&options);
    create_disk(&env, user, 1 << 20);

    let rows = r#"
        cat /sys/kernel/config/cluster/c/heartbeat/R/dev => sdx
        uo2cb status --json | grep -c '"path": *"/dev/sdx"' => 1
        mkdir m; uo2cb mount m --nodes n1=127.0.0.2 --local n1 --region R=/dev/sdx 2>&1 | grep -c 'clock\|in use' => 1
        uo2cb region stop R; uo2cb region start R /dev/sdx >/dev/null; cat /sys/kernel/config/cluster/c/heartbeat/R/dev => sdx"#;
    check_table(command, rows);
}
for_each_user!(a_node_uses_the_disk_under_its_name_and_is_found_as_its_user, needs(Fuse, Namespaces));

#[needs(Fuse, Namespaces)]
#[test]
fn the_slot_of_a_paused_node_on_the_host_is_refused() {
    let labs = Labs::with_namespaces(User::Current);
    labs.up_fast("--nodes 1");
    labs.ok("lab pause 1");

    for disk in ["--region R=lab/R.disk", "--device lab/R.disk=sdx --region R=/dev/sdx"] {
        let options = "--fast-clock=lab/run/clock --nodes n1=127.0.0.9 --local n1";
        labs.fails(&format!("run {options} {disk} -- true"), "paused or hung");
    }
}

/// A file in /dlm is on FUSE, and has no direct I/O.
#[needs(Fuse, Namespaces)]
#[test]
fn an_image_on_fuse_needs_direct_io() {
    require_sandbox(User::Current);
    let (_env, command) = User::Current.command(&["--nodes=n1=127.0.0.1", "--local=n1"]);
    let rows = "
        mkdir /dlm/d /sys/kernel/config/cluster/c/heartbeat/R; touch /dlm/d/image; echo created => created
        cd /sys/kernel/config/cluster/c/heartbeat/R; echo 512 >block_bytes; echo 1 >start_block; echo 2 >blocks; echo 3 2>/dev/null 3<>/dlm/d/image >dev || echo refused => refused
        uo2cb status --json | grep -c 'has no direct I/O' => 1";

    check_table(command, rows);
}
