//! The emulated kernel modules look the same to every tool.

use super::{can_run, check_table};
use crate::common::{User, for_each_user};

const ROWS: &str = r#"
modprobe -a ocfs2-stack-o2cb fs-ocfs2 && lsmod | grep -E '^(ocfs2|configfs)' | cut -d' ' -f1 => ocfs2 ocfs2_dlmfs ocfs2_stack_o2cb ocfs2_dlm ocfs2_nodemanager ocfs2_stackglue configfs
lsmod | grep '^ocfs2_nodemanager '; cd /sys/module/ocfs2_nodemanager; cat coresize refcnt initstate; ls holders => ocfs2_nodemanager 0 4 ocfs2,ocfs2_stack_o2cb,ocfs2_dlm 0 4 live ocfs2 ocfs2_dlm ocfs2_stack_o2cb
test ! -e /proc/modules || grep -q '^ocfs2_dlm 0 2 ocfs2_stack_o2cb, Live ' /proc/modules; echo $? => 0
modinfo -F depends ocfs2_dlm; modinfo ocfs2 | grep ^name; modinfo ocfs2_stack_user 2>/dev/null; echo $? => ocfs2_nodemanager name: ocfs2 1
modprobe -r ocfs2_dlm; echo $?; lsmod | grep -c '^ocfs2_dlm ' => uo2cb: modprobe: module ocfs2_dlm is in use by uo2cb, and cannot be removed 1 1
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
