//! The emulated kernel modules look the same to every tool, and can be loaded and removed.

use super::fixture::{check_table_with_functions, require_sandbox};
use crate::common::labs::Labs;
use crate::common::table::check_table;
use crate::common::{User, for_each_user, require_file};

const ROWS: &str = r#"
modprobe -a ocfs2-stack-o2cb fs-ocfs2 && lsmod | grep -E '^(ocfs2|configfs)' | cut -d' ' -f1 => ocfs2 ocfs2_dlmfs ocfs2_stack_o2cb ocfs2_dlm ocfs2_disk_heartbeat ocfs2_nodemanager ocfs2_stackglue configfs
lsmod | grep '^ocfs2_nodemanager ' => ocfs2_nodemanager 0 3 ocfs2,ocfs2_stack_o2cb,ocfs2_dlm
cat /sys/module/ocfs2_nodemanager/coresize => 0
cat /sys/module/ocfs2_nodemanager/refcnt => 3
cat /sys/module/ocfs2_nodemanager/initstate => live
ls /sys/module/ocfs2_nodemanager/holders => ocfs2 ocfs2_dlm ocfs2_stack_o2cb
test ! -e /proc/modules || grep -q '^ocfs2_dlm 0 1 ocfs2_stack_o2cb, Live ' /proc/modules; echo $? => 0

modinfo -F depends ocfs2_dlm => ocfs2_nodemanager
modinfo ocfs2 | grep ^name => name: ocfs2
modinfo ocfs2_stack_user 2>/dev/null; echo $? => 1

modprobe -r ocfs2_dlm; echo $? => uo2cb: modprobe: module ocfs2_dlm is in use by ocfs2_stack_o2cb 1
lsmod | grep -c '^ocfs2_dlm ' => 1
modprobe -nr ocfs2; ls -d /sys/module/ocfs2 => /sys/module/ocfs2
modprobe -rs ocfs2; test -e /sys/module/ocfs2; echo $? => 1
{ lsmod; cat /proc/filesystems /proc/modules; ls /sys/module /sys/module/ocfs2_*/holders; } 2>/dev/null | grep -cw ocfs2 => 0
rmmod ocfs2; echo $? => uo2cb: rmmod: module ocfs2 is not currently loaded 1
modprobe -r ocfs2; echo $? => 0

modprobe ocfs2; cat /sys/module/ocfs2/initstate => live
grep -cw ocfs2 /proc/filesystems => 1
rmmod ocfs2; lsmod | grep -cw ocfs2 => 0

modprobe -a ocfs2 no_such_module 2>/dev/null; echo $? => 1
modprobe no_such_module ocfs2 2>/dev/null; echo $? => 1
modprobe --first-time configfs 2>/dev/null; echo $? => 1
"#;

fn module_tools_agree_with_proc_and_sys(user: User) {
    require_sandbox(user);

    let (_env, command) = user.command(&[]);
    check_table(command, ROWS);
}
for_each_user!(module_tools_agree_with_proc_and_sys, needs(Fuse, Namespaces));

/// Defines `loaded`, which prints each emulated module with its use count, and `paths`, which prints the
/// modules' directories that exist.
const FUNCTIONS: &str = r#"
loaded() { lsmod | awk '/^(ocfs2|configfs)/ { print $1 "=" $3 }'; }
paths() {
    for path in /sys/kernel/config /sys/kernel/config/cluster /sys/kernel/debug/o2hb /sys/fs/o2cb /sys/o2cb \
        /sys/fs/ocfs2 /proc/sys/fs/ocfs2; do
        test ! -e $path || echo $path
    done
}
"#;

/// Checks the rows of `table` in one sandbox. The rows can call the [`FUNCTIONS`].
#[track_caller]
fn check(user: User, options: &[&str], table: &str) {
    require_sandbox(user);

    let (_env, command) = user.command(options);
    check_table_with_functions(command, FUNCTIONS, table);
}

const LOADING: &str = r#"
loaded; echo none => none
paths; echo none => none
ls /sys/module | grep -cE 'ocfs2|configfs' => 0
grep -cE 'ocfs2|configfs' /proc/filesystems => 0
grep -c configfs /proc/mounts => 0
mount -t configfs none /sys/kernel/config 2>/dev/null; echo $? => 32
modprobe -n ocfs2; loaded; echo none => none

modprobe configfs; loaded => configfs=0
paths => /sys/kernel/config
grep configfs /proc/filesystems => nodev configfs

mount -t configfs none /sys/kernel/config; loaded => configfs=1
ls /sys/kernel/config | wc -l => 0
stat -f -c %t /sys/kernel/config => 62656570
stat -f -c %t /sys/kernel/debug => 64626720
awk '$2 ~ "^/sys/kernel/(config|debug)$" { print $3 }' /proc/mounts | sort => configfs debugfs
mkdir /sys/kernel/config/cluster 2>/dev/null; echo $? => 1

modprobe ocfs2_stackglue; paths => /sys/kernel/config /sys/fs/ocfs2 /proc/sys/fs/ocfs2
cd /sys/fs/ocfs2; cat cluster_stack loaded_cluster_plugins => o2cb
modprobe ocfs2_stack_o2cb; loaded => ocfs2_stack_o2cb=0 ocfs2_dlm=1 ocfs2_disk_heartbeat=0 ocfs2_nodemanager=2 ocfs2_stackglue=1 configfs=2
cat /sys/fs/ocfs2/loaded_cluster_plugins => o2cb
paths => /sys/kernel/config /sys/kernel/config/cluster /sys/kernel/debug/o2hb /sys/fs/o2cb /sys/o2cb /sys/fs/ocfs2 /proc/sys/fs/ocfs2
stat -f -c %t /sys/kernel/config => 62656570

mount -t ocfs2_dlmfs none /dlm; cat /sys/module/ocfs2_dlmfs/refcnt => 1
rmmod ocfs2_dlmfs; umount /dlm; rmmod ocfs2_dlmfs => uo2cb: rmmod: module ocfs2_dlmfs is in use by a mount

mkdir /sys/kernel/config/cluster/c; modprobe -r ocfs2_stack_o2cb; loaded => ocfs2_disk_heartbeat=1 ocfs2_nodemanager=1 configfs=2
uo2cb status --json | grep -c heartbeat_mode => 1
rmmod -f ocfs2_nodemanager => uo2cb: rmmod: module ocfs2_nodemanager is in use by a cluster
modprobe -nr ocfs2_nodemanager 2>/dev/null; echo $? => 1
umount /sys/kernel/config; loaded; mount -t configfs none /sys/kernel/config; rmdir /sys/kernel/config/cluster/c => ocfs2_disk_heartbeat=1 ocfs2_nodemanager=1 configfs=2

modprobe -r ocfs2_nodemanager; loaded => configfs=1
paths => /sys/kernel/config
rmmod configfs => uo2cb: rmmod: module configfs is in use by a mount
umount /sys/kernel/config; rmmod configfs; loaded; paths; echo none => none

mkdir /config; mount -t configfs none /config; loaded => configfs=1
modprobe ocfs2_nodemanager; ls /config /sys/kernel/config => /config: cluster /sys/kernel/config:
"#;

fn modules_can_be_loaded_and_removed_step_by_step(user: User) {
    check(user, &["--modules-unloaded"], LOADING);
}
for_each_user!(modules_can_be_loaded_and_removed_step_by_step, needs(Fuse, Namespaces));

const UNLOADING: &str = r#"
umount /sys/kernel/config; ls /sys/kernel/config | wc -l => 0
mount -t configfs none /sys/kernel/config; ls /sys/kernel/config => cluster

rmmod --wait ocfs2 2>&1 | grep -o 'not supported' => not supported
rmmod ocfs2_dlm ocfs2 2>/dev/null; echo $? => 1
ls /sys/module/ocfs2_nodemanager/holders => ocfs2_dlm ocfs2_stack_o2cb
rmmod ocfs2_dlmfs ocfs2_stack_o2cb ocfs2_dlm; loaded => ocfs2_nodemanager=0 ocfs2_stackglue=0 configfs=2

unshare --mount rmmod ocfs2_nodemanager 2>&1 | grep -o 'mount namespace' => mount namespace
loaded => ocfs2_nodemanager=0 ocfs2_stackglue=0 configfs=2
mount -t tmpfs none /sys/kernel/debug; rmmod ocfs2_nodemanager 2>/dev/null; echo $? => 1
umount /sys/kernel/debug; ls /sys/kernel/config => cluster

rmmod ocfs2_nodemanager ocfs2_stackglue; paths => /sys/kernel/config
for i in 1 2 3; do modprobe ocfs2 & done; wait; paths => /sys/kernel/config /sys/kernel/config/cluster /sys/kernel/debug/o2hb /sys/fs/o2cb /sys/fs/ocfs2 /proc/sys/fs/ocfs2
grep -c ' /sys/kernel/config ' /proc/mounts => 1
"#;

fn modules_can_be_removed_from_a_loaded_sandbox(user: User) {
    check(user, &["--mainline"], UNLOADING);
}
for_each_user!(modules_can_be_removed_from_a_loaded_sandbox, needs(Fuse, Namespaces));

const HEARTBEAT_MODULES: &str = r#"
rmmod ocfs2_disk_heartbeat; modprobe ocfs2_user_heartbeat; cat /sys/o2cb/heartbeat_mode => user
loaded | grep heartbeat => ocfs2_user_heartbeat=0
modprobe ocfs2_disk_heartbeat; cat /sys/o2cb/heartbeat_mode => user
ls -d /sys/module/*heartbeat => /sys/module/ocfs2_disk_heartbeat /sys/module/ocfs2_user_heartbeat

mkdir /sys/kernel/config/cluster/c; rmmod ocfs2_user_heartbeat => uo2cb: rmmod: module ocfs2_user_heartbeat is in use by a cluster
rmmod ocfs2_disk_heartbeat; loaded | grep heartbeat => ocfs2_user_heartbeat=1

echo panic >/sys/o2cb/fence_method; uo2cb reset; cat /sys/o2cb/heartbeat_mode => disk
cat /sys/o2cb/fence_method => restart
loaded | grep heartbeat => ocfs2_disk_heartbeat=0

modprobe -r ocfs2 ocfs2_stack_o2cb; loaded | grep -c 'heartbeat\|nodemanager' => 0
modprobe ocfs2_user_heartbeat; cat /sys/o2cb/heartbeat_mode => user
loaded | grep heartbeat => ocfs2_user_heartbeat=0
modprobe -r ocfs2_user_heartbeat; modprobe ocfs2_disk_heartbeat; cat /sys/o2cb/heartbeat_mode => disk
"#;

#[needs(Fuse, Namespaces)]
#[test]
fn the_first_heartbeat_module_selects_the_mode() {
    check(User::Current, &[], HEARTBEAT_MODULES);
    check(User::Current, &["--heartbeat-mode=user"], "loaded | grep heartbeat => ocfs2_user_heartbeat=0");

    let rows = "
        loaded | grep -c heartbeat => 0
        modprobe ocfs2_user_heartbeat 2>&1 | grep -o mainline => mainline";
    check(User::Current, &["--mainline"], rows);
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_reloaded_tree_resolves_symlink_targets() {
    let rows = "
        modprobe ocfs2; mount -t configfs none /sys/kernel/config; echo $? => 0
        cd /sys/kernel/config/cluster; mkdir -p c/node/n c/heartbeat/R; echo $? => 0
        cd /sys/kernel/config/cluster/c/node/n; echo 7777 >ipv4_port; echo 127.0.0.1 >ipv4_address; echo $? => 0
        cd /sys/kernel/config/cluster/c/node/n; echo 1 >num; ln -s $PWD ../../heartbeat/R/n; echo $? => 0";
    check(User::Current, &["--modules-unloaded", "--heartbeat-mode=user"], rows);
}

#[test]
fn a_cluster_cannot_be_defined_without_the_modules() {
    let arguments = ["--modules-unloaded", "--nodes=n1=127.0.0.1", "--local=n1", "--", "true"];
    User::Current.expect_error(&arguments, 2, "cannot be used with");
}

const INIT_SCRIPT: &str = r#"
/etc/init.d/o2cb status | grep -c 'Not loaded' => 2
o2cb add-cluster c; o2cb add-node c n1 --ip 127.0.0.1; /etc/init.d/o2cb load | grep -c ': OK$' => 5
loaded => ocfs2_dlmfs=1 ocfs2_stack_o2cb=0 ocfs2_dlm=1 ocfs2_disk_heartbeat=0 ocfs2_nodemanager=2 ocfs2_stackglue=2 configfs=2
/etc/init.d/o2cb online c >/dev/null; o2cb cluster-status c => Cluster 'c' is online
/etc/init.d/o2cb unload c | grep Unloading => Unloading module "ocfs2_dlmfs": OK Unloading module "ocfs2_stack_o2cb": OK Unloading module "configfs": OK
loaded; paths; echo none => none

printf 'O2CB_ENABLED=true\nO2CB_BOOTCLUSTER=c\n' >/etc/default/o2cb; systemctl start o2cb; echo $? => 0
systemctl restart o2cb; systemctl is-active o2cb => active
systemctl stop o2cb; loaded; echo none => none
"#;

fn init_script_loads_and_unloads_the_modules(user: User) {
    require_file("/etc/init.d/o2cb");

    check(user, &["--modules-unloaded", "--hostname=n1"], INIT_SCRIPT);
}
for_each_user!(init_script_loads_and_unloads_the_modules, ignore = "host tier: needs ocfs2-tools");

#[test]
#[ignore = "host tier: needs ocfs2-tools"]
fn a_lab_node_keeps_its_modules() {
    let labs = Labs::requiring("/etc/init.d/o2cb");
    labs.ok("lab up --nodes 1 --mode user");

    let output = labs.sh(1, "modprobe -r ocfs2; rmmod ocfs2_stack_o2cb 2>&1 || ls /sys/kernel/config");
    assert_eq!(output, "uo2cb: rmmod: module ocfs2_stack_o2cb is in use by the lab node\ncluster\n");
}

const UNMOUNTED: &str = r#"
uo2cb call-fault mkdir:c=EIO; uo2cb call-fault => mkdir:c=EIO: 0 matched, 0 injected
uo2cb call-fault none 2>/dev/null; uo2cb status --json | grep -o '"cluster":null' => "cluster":null
"#;

fn commands_find_the_node_while_configfs_is_unmounted(user: User) {
    check(user, &["--modules-unloaded"], UNMOUNTED);
}
for_each_user!(commands_find_the_node_while_configfs_is_unmounted, needs(Fuse, Namespaces));
