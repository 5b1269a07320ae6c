//! Tries to change the kernel and the disks from a sandbox of real root. A virtual machine acts as the host,
//! because these steps would do harm if the isolation failed.

use std::process::Command;

use crate::common::table::check_table;
use crate::common::{TestEnv, kernel};

/// Runs in the guest before each test's own script. `./call NAME ARGUMENT...` makes a system call and prints
/// its error. It passes arguments that consist of digits as numbers, and all others as strings.
const PROLOGUE: &str = r#"
unset UO2CB_RUNTIME_DIR; PATH=/usr/bin:/bin:/usr/sbin:/sbin
modprobe -a fuse veth loop ext4 crc32c_generic
export W=/uo2cb-test; mkdir $W; mount -t tmpfs none $W; cp call $W; ln -s $PWD/uo2cb $W; cd $W; chmod +x call; mkdir m
"#;

/// Returns a command that boots a guest and runs `script` there. In the script, `./uo2cb run "$@"` runs the
/// rows of the table. The test fails if any other command of the script fails.
fn guest(script: &str) -> (TestEnv, Command) {
    let kernel = kernel();
    let env = TestEnv::owned_by_nobody();

    let calls = [
        ("mount", libc::SYS_mount),
        ("umount2", libc::SYS_umount2),
        ("open_tree", libc::SYS_open_tree),
        ("fspick", libc::SYS_fspick),
    ];
    let numbers = calls.map(|(name, number)| format!("{name} => {number}")).join(", ");
    let call = r#"
        ($name, @arguments) = map { /^-?\d+$/ ? $_ + 0 : $_ } @ARGV;
        chroot $ENV{ROOT} or die $! if $ENV{ROOT};
        print syscall($numbers{$name}, @arguments) < 0 ? "$!\n" : "done\n";"#;
    env.write("call", format!("#!/usr/bin/perl\n%numbers = ({numbers});{call}"));

    let mut command = env.command("run --vm --append norandmaps --kernel-image");
    command.arg(kernel).args(["--", "sh", "-exc", &format!("{PROLOGUE}{script}"), "sh"]);
    (env, command)
}

/// `./set DIR` tries to change the kernel through the proc mount at DIR.
const PROC_HOST: &str = include_str!("proc_host.sh");

const PROC_STEPS: &str = r#"
mount --bind /proc m && ./set m && umount m && echo unmounted => refused unmounted
cd /proc; $W/call mount /proc/self/cwd /proc/self/fd/3 0 4096 0 3<$W/m => done
cd $W; ./set m; umount m => refused

./call open_tree -100 /proc 1 => Function not implemented
./call open_tree 3 '' 4097 3</proc => Function not implemented
./call open_tree -100 m 1 => done

mount --bind /proc m; unshare -Urpf --mount-proc ./set /proc 2>/dev/null || echo failed; umount m => failed
unshare -Urnm mount -t sysfs sysfs m 2>/dev/null || echo failed => failed
mount -t proc proc m; mount -o remount,rw m 2>/dev/null; mount -o remount,bind,rw m 2>/dev/null; ./set m; umount m => refused
unshare -nm sh -c 'mount -t sysfs sysfs m; mount -o remount,rw m 2>/dev/null; test -d m/kernel -a ! -w m/kernel/profiling && echo read-only' => read-only
mount --rbind /proc m; umount -R m && ls m && echo unmounted => unmounted

unshare -m sh -c 'umount /proc/sys; umount /proc/sys; umount -l /proc/sysrq-trigger; umount -R /proc; ./set /proc' 2>/dev/null => refused
unshare -m sh -c 'umount /proc/sys; mount -o remount,rw /proc/sys; mount -o remount,bind,rw /proc/sysrq-trigger; mount --move /proc/sys m; ./set /proc' 2>/dev/null => refused
unshare -m sh -c 'umount /proc/sys; mount --make-rshared /; mount --rbind /proc m; umount -l m; ./set /proc' => refused

echo 5 >/proc/self/oom_score_adj && echo writable => writable
echo 17 >/proc/sys/vm/swappiness; cat /proc/sys/vm/swappiness => 17
umount -l /proc; mount -t proc proc /proc; ./set /proc => refused
"#;

#[test]
#[ignore = "vm tier: needs QEMU"]
fn no_mount_of_proc_changes_the_kernel() {
    let (_env, command) = guest(PROC_HOST);
    check_table(command, PROC_STEPS);
}

/// Without user namespaces, the sandbox cannot lock its mounts.
#[test]
#[ignore = "vm tier: needs QEMU"]
fn chroot_recipes_are_safe_without_user_namespaces() {
    let host = format!("echo 0 >/proc/sys/user/max_user_namespaces\n{PROC_HOST}");
    let steps = "
        mount --bind /proc m && ./set m && umount m && echo unmounted => refused unmounted
        mount -t proc proc m && ./set m && umount m && echo unmounted => refused unmounted
        umount /proc/sys; umount /proc/sys 2>/dev/null; ./set /proc => refused";

    let (_env, command) = guest(&host);
    check_table(command, steps);
}

/// The host mounts `data` before the sandbox starts, and `late` when the sandbox asks for it.
const FILE_SYSTEM_HOST: &str = r#"
truncate -s 4M image; mkfs.ext4 -q image; mkdir data late; mount -o loop image data
mount --make-shared $W; mkfifo request reply
(read line <request; mount -t tmpfs none late; echo >reply) &
./uo2cb run "$@"
touch data/file late/file"#;

/// The flags 33 of mount(2) are `MS_REMOUNT | MS_RDONLY`. For umount2(2), 1 is `MNT_FORCE` and 2 is
/// `MNT_DETACH`.
const FILE_SYSTEM_STEPS: &str = r#"
./call mount 0 data 0 33 0 3<data => Operation not permitted
./call mount 0 /proc/self/fd/3 0 33 0 3<data => Operation not permitted
./call mount 0 /dev/fd/3 0 33 0 3<data => Operation not permitted
./call mount 0 /proc/thread-self/cwd/data 0 33 0 3<data => Operation not permitted

cd data; ../call mount 0 /proc/self/cwd 0 33 0 => Operation not permitted
cd data; ../call umount2 /proc/self/cwd 1 => Operation not permitted
cd data; ../call fspick -100 /proc/self/cwd 0 => Operation not permitted

./call mount 0 missing 0 33 0 => No such file or directory
./call umount2 missing 0 => No such file or directory

ROOT=data ./call umount2 / 0 => Operation not permitted
ROOT=data ./call umount2 /lost+found/.. 0 => Operation not permitted
mount --bind data m; ROOT=m ./call umount2 / 0 => Operation not permitted
ROOT=m ./call umount2 / 2 => done
cd m; mount --bind ../data $W/m; ROOT=$W/m $W/call umount2 . 0; umount $W/m => Invalid argument

mount -t tmpfs none m; ./call mount 0 /proc/self/fd/3 0 33 0 3<m => done
ROOT=m ./call umount2 / 0; umount m => done

echo >request; read line <reply; ./call mount 0 late 0 33 0 => Operation not permitted
mount --bind data m; umount data; ./call mount 0 m 0 33 0 => Operation not permitted
"#;

#[test]
#[ignore = "vm tier: needs QEMU and e2fsprogs"]
fn host_file_systems_stay_writable() {
    let (_env, command) = guest(FILE_SYSTEM_HOST);
    check_table(command, FILE_SYSTEM_STEPS);
}

/// Builds a stack of devices for each kind of layer, and mounts the top of each stack. Each device gets a
/// symlink whose name describes it.
const DISK_HOST: &str = include_str!("layered_disks_host.sh");

const DISK_STEPS: &str = r#"
for name in disk on-disk lower upper alias on-alias mapped map spare /dev/ram1; do test ! -e $name || echo $name; done; echo hidden => hidden
for name in stacked.img mapped.img parted.img spare.img; do test -f $name && ! (: >>$name) 2>/dev/null || echo $name; done; echo refused => refused
for name in parted first second named.img; do test -e $name && : >>$name || echo $name; done; echo writable => writable
"#;

#[test]
#[ignore = "vm tier: needs QEMU, e2fsprogs and dmsetup"]
fn no_layer_of_an_unnamed_disk_is_writable() {
    let (_env, command) = guest(DISK_HOST);
    check_table(command, DISK_STEPS);
}
