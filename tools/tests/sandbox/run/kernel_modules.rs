//! The emulated kernel modules look the same to every tool, and can be loaded and removed.

use super::{can_run, check_table};
use crate::common::labs::Labs;
use crate::common::{User, for_each_user, has_file};

const ROWS: &str = r#"
modprobe -a ocfs2-stack-o2cb fs-ocfs2 && lsmod | grep -E '^(ocfs2|configfs)' | cut -d' ' -f1 => ocfs2 ocfs2_dlmfs ocfs2_stack_o2cb ocfs2_dlm ocfs2_disk_heartbeat ocfs2_nodemanager ocfs2_stackglue configfs
lsmod | grep '^ocfs2_nodemanager '; cd /sys/module/ocfs2_nodemanager; cat coresize refcnt initstate; ls holders => ocfs2_nodemanager 0 3 ocfs2,ocfs2_stack_o2cb,ocfs2_dlm 0 3 live ocfs2 ocfs2_dlm ocfs2_stack_o2cb
test ! -e /proc/modules || grep -q '^ocfs2_dlm 0 1 ocfs2_stack_o2cb, Live ' /proc/modules; echo $? => 0
modinfo -F depends ocfs2_dlm; modinfo ocfs2 | grep ^name; modinfo ocfs2_stack_user 2>/dev/null; echo $? => ocfs2_nodemanager name: ocfs2 1
modprobe -r ocfs2_dlm; echo $?; lsmod | grep -c '^ocfs2_dlm ' => uo2cb: modprobe: module ocfs2_dlm is in use by ocfs2_stack_o2cb 1 1
modprobe -nr ocfs2; ls -d /sys/module/ocfs2; modprobe -rs ocfs2; test -e /sys/module/ocfs2; echo $? => /sys/module/ocfs2 1
{ lsmod; cat /proc/filesystems /proc/modules; ls /sys/module /sys/module/ocfs2_*/holders; } 2>/dev/null | grep -cw ocfs2 => 0
rmmod ocfs2; echo $?; modprobe -r ocfs2; echo $? => uo2cb: rmmod: module ocfs2 is not currently loaded 1 0
modprobe ocfs2; cat /sys/module/ocfs2/initstate; grep -cw ocfs2 /proc/filesystems; rmmod ocfs2; lsmod | grep -cw ocfs2 => live 1 0
for words in '-a ocfs2 no_such_module' 'no_such_module ocfs2' '--first-time configfs'; do modprobe $words 2>/dev/null; echo $?; done => 1 1 1
"#;

fn module_tools_agree_with_proc_and_sys(user: User) {
    if can_run(user) {
        let (_env, command) = user.command(&[]);
        check_table(command, ROWS);
    }
}
for_each_user!(module_tools_agree_with_proc_and_sys);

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
    if !can_run(user) {
        return;
    }
    let (_env, mut command) = user.command(options);
    command.env("FUNCTIONS", FUNCTIONS);
    check_table(command, &table.replace('\n', "\neval \"$FUNCTIONS\"; "));
}

const LOADING: &str = r#"
loaded; paths; ls /sys/module | grep -E 'ocfs2|configfs'; grep -E 'ocfs2|configfs' /proc/filesystems; grep configfs /proc/mounts; echo none => none
mount -t configfs none /sys/kernel/config 2>/dev/null; echo $?; modprobe -n ocfs2; loaded => 32
modprobe configfs; loaded; paths; grep configfs /proc/filesystems => configfs=0 /sys/kernel/config nodev configfs
mount -t configfs none /sys/kernel/config; loaded; ls /sys/kernel/config; stat -f -c %t /sys/kernel/config /sys/kernel/debug => configfs=1 62656570 64626720
awk '$2 ~ "^/sys/kernel/(config|debug)$" { print $3 }' /proc/mounts | sort; mkdir /sys/kernel/config/cluster 2>/dev/null; echo $? => configfs debugfs 1
modprobe ocfs2_stackglue; paths; cd /sys/fs/ocfs2; cat cluster_stack loaded_cluster_plugins => /sys/kernel/config /sys/fs/ocfs2 /proc/sys/fs/ocfs2 o2cb
modprobe ocfs2_stack_o2cb; loaded; cat /sys/fs/ocfs2/loaded_cluster_plugins => ocfs2_stack_o2cb=0 ocfs2_dlm=1 ocfs2_disk_heartbeat=0 ocfs2_nodemanager=2 ocfs2_stackglue=1 configfs=2 o2cb
paths; stat -f -c %t /sys/kernel/config => /sys/kernel/config /sys/kernel/config/cluster /sys/kernel/debug/o2hb /sys/fs/o2cb /sys/o2cb /sys/fs/ocfs2 /proc/sys/fs/ocfs2 62656570
mount -t ocfs2_dlmfs none /dlm; cat /sys/module/ocfs2_dlmfs/refcnt; rmmod ocfs2_dlmfs; umount /dlm; rmmod ocfs2_dlmfs => 1 uo2cb: rmmod: module ocfs2_dlmfs is in use by a mount
mkdir /sys/kernel/config/cluster/c; modprobe -r ocfs2_stack_o2cb; loaded; uo2cb status --json | grep -c heartbeat_mode => ocfs2_disk_heartbeat=1 ocfs2_nodemanager=1 configfs=2 1
rmmod -f ocfs2_nodemanager; modprobe -nr ocfs2_nodemanager 2>/dev/null; echo $? => uo2cb: rmmod: module ocfs2_nodemanager is in use by a cluster 1
umount /sys/kernel/config; loaded; mount -t configfs none /sys/kernel/config; rmdir /sys/kernel/config/cluster/c => ocfs2_disk_heartbeat=1 ocfs2_nodemanager=1 configfs=2
modprobe -r ocfs2_nodemanager; loaded; paths; rmmod configfs => configfs=1 /sys/kernel/config uo2cb: rmmod: module configfs is in use by a mount
umount /sys/kernel/config; rmmod configfs; loaded; paths; echo none => none
mkdir /config; mount -t configfs none /config; loaded; modprobe ocfs2_nodemanager; ls /config /sys/kernel/config => configfs=1 /config: cluster /sys/kernel/config:
"#;

fn modules_can_be_loaded_and_removed_step_by_step(user: User) {
    check(user, &["--modules-unloaded"], LOADING);
}
for_each_user!(modules_can_be_loaded_and_removed_step_by_step);

const UNLOADING: &str = r#"
umount /sys/kernel/config; ls /sys/kernel/config; mount -t configfs none /sys/kernel/config; ls /sys/kernel/config => cluster
rmmod --wait ocfs2 2>&1 | grep -o 'not supported'; rmmod ocfs2_dlm ocfs2 2>/dev/null; echo $?; ls /sys/module/ocfs2_nodemanager/holders => not supported 1 ocfs2_dlm ocfs2_stack_o2cb
rmmod ocfs2_dlmfs ocfs2_stack_o2cb ocfs2_dlm; loaded => ocfs2_nodemanager=0 ocfs2_stackglue=0 configfs=2
unshare --mount rmmod ocfs2_nodemanager 2>&1 | grep -o 'mount namespace'; loaded => mount namespace ocfs2_nodemanager=0 ocfs2_stackglue=0 configfs=2
mount -t tmpfs none /sys/kernel/debug; rmmod ocfs2_nodemanager 2>/dev/null; echo $?; umount /sys/kernel/debug; ls /sys/kernel/config => 1 cluster
rmmod ocfs2_nodemanager ocfs2_stackglue; paths => /sys/kernel/config
for i in 1 2 3; do modprobe ocfs2 & done; wait; paths; grep -c ' /sys/kernel/config ' /proc/mounts => /sys/kernel/config /sys/kernel/config/cluster /sys/kernel/debug/o2hb /sys/fs/o2cb /sys/fs/ocfs2 /proc/sys/fs/ocfs2 1
"#;

fn modules_can_be_removed_from_a_loaded_sandbox(user: User) {
    check(user, &["--mainline"], UNLOADING);
}
for_each_user!(modules_can_be_removed_from_a_loaded_sandbox);

const HEARTBEAT_MODULES: &str = r#"
rmmod ocfs2_disk_heartbeat; modprobe ocfs2_user_heartbeat; cat /sys/o2cb/heartbeat_mode; loaded | grep heartbeat => user ocfs2_user_heartbeat=0
modprobe ocfs2_disk_heartbeat; cat /sys/o2cb/heartbeat_mode; ls -d /sys/module/*heartbeat => user /sys/module/ocfs2_disk_heartbeat /sys/module/ocfs2_user_heartbeat
mkdir /sys/kernel/config/cluster/c; rmmod ocfs2_user_heartbeat; rmmod ocfs2_disk_heartbeat; loaded | grep heartbeat => uo2cb: rmmod: module ocfs2_user_heartbeat is in use by a cluster ocfs2_user_heartbeat=1
echo panic >/sys/o2cb/fence_method; uo2cb reset; cat /sys/o2cb/heartbeat_mode /sys/o2cb/fence_method; loaded | grep heartbeat => disk restart ocfs2_disk_heartbeat=0
modprobe -r ocfs2 ocfs2_stack_o2cb; loaded | grep -c 'heartbeat\|nodemanager' => 0
modprobe ocfs2_user_heartbeat; cat /sys/o2cb/heartbeat_mode; loaded | grep heartbeat => user ocfs2_user_heartbeat=0
modprobe -r ocfs2_user_heartbeat; modprobe ocfs2_disk_heartbeat; cat /sys/o2cb/heartbeat_mode => disk
"#;

#[test]
fn the_first_heartbeat_module_selects_the_mode() {
    check(User::Current, &[], HEARTBEAT_MODULES);
    check(User::Current, &["--heartbeat-mode=user"], "\nloaded | grep heartbeat => ocfs2_user_heartbeat=0");
    let row =
        "\nloaded | grep -c heartbeat; modprobe ocfs2_user_heartbeat 2>&1 | grep -o mainline => 0 mainline";
    check(User::Current, &["--mainline"], row);
}

#[test]
fn a_reloaded_tree_resolves_symlink_targets() {
    let rows = r#"
modprobe ocfs2; mount -t configfs none /sys/kernel/config; cd /sys/kernel/config/cluster; mkdir -p c/node/n c/heartbeat/R; cd c/node/n; echo 7777 >ipv4_port; echo 127.0.0.1 >ipv4_address; echo 1 >num; ln -s $PWD ../../heartbeat/R/n; echo $? => 0"#;
    check(User::Current, &["--modules-unloaded", "--heartbeat-mode=user"], rows);
}

#[test]
fn a_cluster_cannot_be_defined_without_the_modules() {
    let arguments = ["--modules-unloaded", "--nodes=n1=127.0.0.1", "--local=n1", "--", "true"];
    User::Current.expect_error(&arguments, 2, "cannot be used with");
}

/// The first row applies the manual's advice for a kernel without /proc/modules.
const INIT_SCRIPT: &str = r#"
test -e /proc/modules || sed -i s,/proc/modules,/run/world/proc-modules, /etc/init.d/o2cb; /etc/init.d/o2cb status | grep -c 'Not loaded' => 2
o2cb add-cluster c; o2cb add-node c n1 --ip 127.0.0.1; /etc/init.d/o2cb load | grep -c ': OK$'; loaded => 5 ocfs2_dlmfs=1 ocfs2_stack_o2cb=0 ocfs2_dlm=1 ocfs2_disk_heartbeat=0 ocfs2_nodemanager=2 ocfs2_stackglue=2 configfs=2
/etc/init.d/o2cb online c >/dev/null; o2cb cluster-status c => Cluster 'c' is online
/etc/init.d/o2cb unload c | grep Unloading; loaded; paths => Unloading module "ocfs2_dlmfs": OK Unloading module "ocfs2_stack_o2cb": OK Unloading module "configfs": OK
printf 'O2CB_ENABLED=true\nO2CB_BOOTCLUSTER=c\n' >/etc/default/o2cb; systemctl start o2cb; systemctl restart o2cb; systemctl is-active o2cb; systemctl stop o2cb; loaded => active
"#;

fn init_script_loads_and_unloads_the_modules(user: User) {
    if has_file("/etc/init.d/o2cb", "the init script without modules") {
        check(user, &["--modules-unloaded", "--hostname=n1"], INIT_SCRIPT);
    }
}
for_each_user!(init_script_loads_and_unloads_the_modules, ignore = "host tier: needs ocfs2-tools");

#[test]
#[ignore = "host tier: needs ocfs2-tools"]
fn a_lab_node_keeps_its_modules() {
    let Some(labs) = Labs::requiring("/etc/init.d/o2cb", "modules on a lab node") else { return };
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
for_each_user!(commands_find_the_node_while_configfs_is_unmounted);
