//! Checks that the sandbox cannot change kernel state that has no namespace.

use super::on_host;
use crate::common::table::check_table;
use crate::common::{User, for_each_user};
use crate::sandbox::run::fixture::require_sandbox;

/// A script that simulates a host with a tmpfs at `data`, and runs the tested command. It then checks that
/// `data` is still writable and that the command created no message queue on the host.
const HOST: &str = r#"
chmod 755 .; mkdir data m queues; mount -t tmpfs none data; mount -t mqueue none queues
"$@"
touch data/file; test ! -e queues/queue"#;

/// The first row makes each system call in `$CALLS`, and expects the sandbox to fail it with `EPERM`. The
/// arguments are invalid. If a call by root reached the kernel, it would therefore fail with a different
/// errno.
const STEPS: &str = r#"
perl -e 'for (@ARGV) { syscall $_, -1, -1, -1, -1, -1; print $! + 0, "\n" }' $CALLS | uniq => 1
perl -e 'socket S, 16, 3, 9 or print $!' => Protocol not supported
echo $((0x$(sed -n 's/^CapBnd:\t//p' /proc/self/status) & ~0x140f1ecffff)) => 0

for type in $GLOBAL_TYPES; do mount -i -t $type none m 2>/dev/null && echo $type; done; echo refused => refused
mount -t proc proc m && test -d m/1 && test ! -w m/sys/kernel/panic && umount m && echo read-only => read-only
mount --bind /proc m && test -d m/1 && test ! -w m/sys/kernel/panic && umount m && echo read-only => read-only
mount --rbind /proc m && umount -R m && test ! -d m/1 && echo unmounted => unmounted
unshare --pid --fork --mount-proc sh -c 'test ! -w /proc/sys/kernel/panic && exec readlink /proc/self' => 1
unshare --net --mount sh -c 'mount -t sysfs sysfs m && test ! -w m/class/net/lo/mtu && ls m/class/net/eth0 m/class/net/lo/mtu' 2>/dev/null => m/class/net/lo/mtu

mount -o remount,ro none $PWD/data 2>/dev/null || umount -f $PWD/data 2>/dev/null || echo refused => refused
mount --no-canonicalize -o remount,ro none /proc/self/fd/3 3<data 2>&1 | grep -o 'permission denied' => permission denied
perl -e 'open D, "data"; ioctl D, 0xc0045877, 0 or print $! + 0' # FIFREEZE => 1
perl -e 'open D, "data"; ioctl D, 0x8004587d, 0 or print $! + 0' # EXT4_IOC_SHUTDOWN => 1
mount -t tmpfs none m && mount -o remount,ro none $PWD/m && test ! -w m && umount -f m && echo own => own
mount --bind data m && mount -o remount,bind,ro $PWD/m && test ! -w m && umount m && echo own => own
unshare --mount sh -c 'umount /proc/sys && test ! -w /proc/sys/kernel/panic && echo read-only' => read-only

find /dev/ -type c ! -path '/dev/pts/*' -exec stat -c %n {} + | grep -v -x -E '/dev/(full|fuse|kvm|loop-control|net/tun|null|ptmx|u?random|tty|vhost-.*|vsock|zero)' | wc -l => 0
echo message >/dev/kmsg && stat -L -c %t:%T /dev/kmsg => 1:3
touch /dev/mqueue/queue && stat -f -c %T /dev/mqueue => mqueue
ls /dev/hugepages | wc -l => 0
mknod m/disk b 511 0 2>/dev/null || echo refused => refused
test $(stat -c %d /dev/null) = $(stat -c %d /dev) || findmnt -n -o OPTIONS /dev/null | grep -q '^ro' && echo private => private
"#;

fn global_kernel_state_cannot_be_changed(user: User) {
    require_sandbox(user);

    let calls = [
        libc::SYS_swapon,
        libc::SYS_kexec_load,
        libc::SYS_acct,
        libc::SYS_quotactl,
        libc::SYS_quotactl_fd,
        libc::SYS_syslog,
        libc::SYS_add_key,
        libc::SYS_request_key,
        libc::SYS_keyctl,
        libc::SYS_bpf,
    ];

    let (_env, mut command) = user.command(&[]);
    command.env("CALLS", calls.map(|call| call.to_string()).join(" "));
    command.env("GLOBAL_TYPES", "binfmt_misc bpf cgroup2 debugfs devtmpfs fusectl pstore securityfs tracefs");

    check_table(on_host(HOST, &command), STEPS);
}
for_each_user!(global_kernel_state_cannot_be_changed, needs(Fuse, Namespaces));
