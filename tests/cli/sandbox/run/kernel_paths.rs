//! What a command sees in /sys, /proc and the mount table.

use std::fs;

use super::fixture::{require_root_sandbox, require_sandbox, wrap_in_shell};
use crate::common::table::check_table;
use crate::common::{TestEnv, User, for_each_user, ok, require_file, require_fuse_for_nobody, text};

/// `SCRIPT => OUTPUT` rows that check the kernel paths in the sandbox.
const KERNEL_PATHS: &str = r#"
cat /sys/fs/o2cb/interface_revision => 5
cat /sys/o2cb/interface_revision => 5
cat /sys/fs/ocfs2/cluster_stack => o2cb
cat /sys/o2cb/heartbeat_mode => disk
stat -f -c %t /sys/kernel/config => 62656570
stat -f -c %t /sys/kernel/debug => 64626720
ls /sys/kernel/config /sys/kernel/debug/o2hb | head -2 => /sys/kernel/config: cluster

grep -c -E 'configfs|ocfs2_dlmfs' /proc/filesystems => 2
awk '$2 == "/sys/kernel/config" { print $1, $3 }' /proc/mounts => configfs configfs
mount | grep -c '^debugfs on /sys/kernel/debug ' => 1

modprobe -s ocfs2_dlmfs && mount -t configfs none /sys/kernel/config && ls /sys/kernel/config => cluster
modprobe no-such-module 2>/dev/null || echo refused => refused
modprobe ocfs2 && grep -c -w ocfs2 /proc/filesystems => 1
ls -d /sys/module/ocfs2 => /sys/module/ocfs2
modprobe ocfs2_stack_user 2>/dev/null || cat /sys/fs/ocfs2/loaded_cluster_plugins => o2cb
cat /sys/module/ocfs2_dlmfs/parameters/capabilities => stackglue
cat /proc/sys/fs/ocfs2/nm/hb_ctl_path => /sbin/ocfs2_hb_ctl
cd /proc/sys/fs/ocfs2/nm; echo /x >hb_ctl_path; cat hb_ctl_path => /x

mount -t ocfs2_dlmfs dlm /dlm && grep -c ' /dlm ocfs2_dlmfs ' /proc/mounts && umount /dlm => 1
grep -c dlm /proc/mounts; true => 0
mount -t ocfs2_dlmfs dlm /dlm; mkdir -p /dlm/d; stat -f -c %t /dlm => 76a9f425
stat -f -c %t /dlm/d => 76a9f425
stat -f -c %t /dlm/ => 76a9f425
umount /dlm; mount -t ocfs2_dlmfs dlm /dlm; ls /dlm | wc -l => 0
mkdir /tmp/x$$; mount -t tmpfs none /tmp/x$$; grep -c /tmp/x$$ /proc/mounts; umount /tmp/x$$; rmdir /tmp/x$$ => 1

echo 'O2CB_ENABLED=true' > /etc/default/o2cb && touch /etc/ocfs2/x /run/lock/x /var/lock/y && ls /etc/ocfs2/x => /etc/ocfs2/x
id -u => 0
cat /proc/net/dev | grep -c : => 3
uo2cb status --json | grep -c heartbeat_mode => 1
test -d /sys/class -a -d /sys/devices && echo there => there
hostname => n1
"#;

/// `SCRIPT => OUTPUT` rows for sysctl(8) and ps(1).
const PROCPS: &str = r#"
sysctl -n fs.ocfs2.nm.hb_ctl_path => /sbin/ocfs2_hb_ctl
echo /x >/proc/sys/fs/ocfs2/nm/hb_ctl_path; sysctl -n fs.ocfs2.nm.hb_ctl_path => /x
sysctl -n fs.file-max | grep -c [0-9] => 1
sysctl -a 2>/dev/null | grep -c ^fs.inotify.max_user_watches => 1
ps -e -o comm= | grep -v -E '^(ps|grep|sort|sh)$' | sort => file-server uo2cb uo2cb
"#;

fn procps_sees_the_sandbox(user: User) {
    require_sandbox(user);
    require_file("/bin/ps");

    let (_env, command) = user.command(&[]);
    check_table(command, PROCPS);
}
for_each_user!(procps_sees_the_sandbox, ignore = "host tier: needs procps");

fn kernel_paths_are_emulated(user: User) {
    require_sandbox(user);

    let (_env, command) = user.command(&["--hostname", "n1"]);
    check_table(command, KERNEL_PATHS);
    assert!(!fs::exists("/etc/ocfs2/x").unwrap(), "a file of the sandbox has reached the host");
}
for_each_user!(kernel_paths_are_emulated, needs(Fuse, Namespaces));

fn options_select_the_variant_of_the_tree(user: User) {
    require_sandbox(user);

    for (option, expected) in [("--mainline", ""), ("--heartbeat-mode=user", "user")] {
        let output =
            user.run(&[option, "--", "sh", "-c", "cat /sys/kernel/config/cluster/*_mode 2>/dev/null"]);
        assert_eq!(text(&output.stdout).trim_end(), expected, "{user:?} {option}");
    }

    let script = "cd /sys/kernel/config/cluster; mkdir c; ls -U | tail -n 1";
    for (option, last) in [("--kernel-version=6.12", "heartbeat_mode\n"), ("--kernel-version=7.3", "c\n")] {
        let output = user.run(&[option, "--", "sh", "-c", script]);
        assert_eq!(text(&output.stdout), last, "{user:?} {option}");
    }
}
for_each_user!(options_select_the_variant_of_the_tree, needs(Fuse, Namespaces));

/// The init script would take that tree for a second configfs, and fail to unload the modules.
fn the_tree_of_another_node_stays_hidden_after_a_rename(user: User) {
    require_sandbox(user);

    let script = "mv old new; grep -c ' configfs ' /proc/mounts; mv new old";
    let (env, mut command) = user.command(&["--", "sh", "-c", script]);
    ok(env.external("mkdir").args(["-p", "-m", "777", "old/tree"]));
    env.ok("mount old/tree");

    assert_eq!(ok(&mut command), "1\n", "{user:?}");
}
for_each_user!(the_tree_of_another_node_stays_hidden_after_a_rename, needs(Fuse, Namespaces));

#[test]
#[ignore = "host tier: needs root"]
fn a_tree_that_propagates_from_the_host_is_hidden() {
    require_fuse_for_nobody();
    require_sandbox(User::Current);

    let inside = "echo >started; read _ <mounted
        echo propagated: $(grep -c /late /proc/self/mounts)
        echo configfs mounts: $(grep -c ' configfs ' /proc/mounts)";
    let (env, run) = User::Current.command(&["--", "sh", "-c", inside]);
    let outside = r#"mkdir late; mkfifo started mounted; exec unshare --mount --propagation shared sh -c '
        "$@" & read _ <started; "$1" mount late >&2; echo >mounted; wait; "$1" umount late >&2' sh "$@""#;

    assert_eq!(ok(&mut wrap_in_shell(outside, &run)), "propagated: 1\nconfigfs mounts: 1\n");
    assert!(!env.has_mounts());
}

/// Other configfs subsystems of the host, such as the iSCSI target, stay visible next to o2cb. They are
/// writable only if named by `--share`.
fn other_subsystems_stay_visible(user: User) {
    require_root_sandbox();
    require_sandbox(user);

    // Any file system can simulate the host's configfs, because only its directories matter.
    let host = r#"unshare --mount sh -ec '
        mkdir -p made/config/target/iscsi made/config/nvmet made/config/cluster/of-the-kernel
        mount -t tmpfs none /sys/kernel; mkdir /sys/kernel/config; mount --bind made/config /sys/kernel/config
        chmod 777 made/config/target made/config/nvmet; "$@"' sh "$@""#;
    let list_on_host =
        |env: &TestEnv, subsystem: &str| ok(env.external("ls").arg(format!("made/config/{subsystem}")));

    let rows = "
        ls /sys/kernel/config => cluster nvmet target
        ls /sys/kernel/config/cluster | wc -l => 0
        mkdir /sys/kernel/config/target/new && echo created => created
        mkdir /sys/kernel/config/nvmet/new 2>/dev/null || echo refused => refused
        stat -f -c %t /sys/kernel/config => 62656570
        grep -c /sys/kernel/config /proc/mounts => 3
        rmdir /sys/kernel/config/nvmet 2>/dev/null || echo refused => refused
        mkdir /sys/kernel/config/more 2>/dev/null || echo refused => refused";
    let (env, command) = user.command(&["--mainline", "--share=/sys/kernel/config/target"]);
    check_table(wrap_in_shell(host, &command), rows);
    assert_eq!(list_on_host(&env, "target"), "iscsi\nnew\n");
    assert_eq!(list_on_host(&env, "nvmet"), "");

    // The subsystems are also there without the o2cb modules, and stay read-only.
    let rows = "
        modprobe configfs; mount -t configfs none /sys/kernel/config; ls /sys/kernel/config => nvmet target
        ls /sys/kernel/config/nvmet | wc -l => 0
        ls /sys/kernel/config/target => iscsi
        mkdir /sys/kernel/config/nvmet/new 2>/dev/null || echo refused => refused

        modprobe ocfs2; ls /sys/kernel/config/target => iscsi
        mkdir /sys/kernel/config/nvmet/new 2>/dev/null || echo refused => refused
        ls /sys/kernel/config => cluster nvmet target";
    let (env, command) = user.command(&["--modules-unloaded"]);
    check_table(wrap_in_shell(host, &command), rows);
    assert_eq!(list_on_host(&env, "target"), "iscsi\n");
    assert_eq!(list_on_host(&env, "nvmet"), "");
}
for_each_user!(
    other_subsystems_stay_visible,
    ignore = "host tier: needs root, to mount in a mount namespace"
);
