//! File isolation: system files are private or read-only, and the user's files are shared.

use std::fs;
use std::os::unix::process::CommandExt;
use std::process::Command;

use super::on_host;
use crate::common::table::check_table;
use crate::common::{User, for_each_user, ok};
use crate::sandbox::run::fixture::{require_root_sandbox, require_sandbox};

/// A script that simulates a container with writable bind mounts in its system directories. The sources of
/// these mounts are below `./host`. After running the tested command, the script writes the names of the
/// modified files below `./host` to `./changed`.
const HOST: &str = include_str!("files_host.sh");

const STEPS: &str = r#"
echo 127.0.0.2 store2 >>/etc/hosts && getent hosts store2 => 127.0.0.2 store2
sed -i s/store2/store3/ /etc/hosts && getent hosts store3 => 127.0.0.2 store3
getent hosts a b | sort => 127.0.0.1 a 127.0.0.5 b
getent hosts $(hostname) | wc -l => 1
cp /etc/passwd /etc/new && echo 'x:x:77:77::/:/bin/sh' >>/etc/new && mv /etc/new /etc/passwd && id -u x => 77

file=/boot/kernel; cat $file; { echo x >>$file; rm $file; } 2>/dev/null => 127.0.0.1 localhost
file=/boot/efi/loader; cat $file; { echo x >>$file; rm $file; } 2>/dev/null => 127.0.0.1 localhost
file=/var/backups/other/file; cat $file; { echo x >>$file; rm $file; } 2>/dev/null => 127.0.0.1 localhost
for dir in /dev /usr /usr/lib /var /var/lib /opt /usr/games /var/backups /boot/efi; do touch $dir/$PROBE; done 2>/dev/null; echo done => done
touch /$PROBE && rm /$PROBE && mkdir /$PROBE && touch /$PROBE/file && echo private => private

touch /dev/shm/x /run/x && ls /dev/shm => x
stat -f -c %T /dev/shm => tmpfs
test -S /run/user/7/bus || test -S /run/user/7/daemon/private || test ! -S /run/user/7/named || echo hidden => hidden
touch new $PWD/absolute ~/new /var/backups/named/new /run/user/7/new $DATA/new && echo shared => shared
"#;

fn only_the_users_data_is_shared(user: User) {
    require_sandbox(user);

    let (env, mut command) = user.command(&["--nodes=a=127.0.0.1,b=127.0.0.5", "--local=a"]);
    command.args(["--share=/var/backups/named", "--share=/run/user/7/named", "--log=/var/backups/log"]);
    let probe = format!("uo2cb-test{}", env.dir.path().file_name().unwrap().to_str().unwrap());

    check_table(on_host(HOST, command.env("PROBE", &probe)), STEPS);

    let mut leaked = Vec::new();
    for dir in ["", "/dev", "/usr", "/usr/lib", "/var", "/var/lib", "/opt"] {
        let path = format!("{dir}/{probe}");
        if fs::remove_file(&path).is_ok() || fs::remove_dir_all(&path).is_ok() {
            leaked.push(path);
        }
    }
    assert!(leaked.is_empty(), "created on the host: {leaked:?}");

    let changed = env.read("changed").replace("host/", "");
    let shared = [
        "backups/home/new",
        "backups/log",
        "backups/named/new",
        "games/app/absolute",
        "games/app/new",
        "new",
        "run/user/7/new",
    ];
    assert_eq!(changed.lines().collect::<Vec<_>>(), shared);
}
for_each_user!(only_the_users_data_is_shared, needs(Fuse, Namespaces));

#[test]
fn share_rejects_paths_that_the_sandbox_needs() {
    for (path, reason) in [
        ("/", "the sandbox needs its own /etc"),
        ("/sbin", "the sandbox needs its own "),
        ("/proc/sys", "the sandbox emulates this path"),
        ("missing", "No such file"),
    ] {
        User::Current.expect_error(&["--share", path, "--", "true"], 2, reason);
    }
}

/// The kernel stacks overlayfs at most two levels deep. A container already uses one level, so the sandbox
/// may add only one more.
#[test]
#[ignore = "host tier: needs root, to mount in a mount namespace"]
fn system_directories_are_copy_on_write_in_an_overlay_container() {
    require_root_sandbox();

    let host = include_str!("overlay_host.sh");
    let steps = "
        echo x >/usr/lib/probe; cat /usr/lib/probe => x
        echo x >/usr/sbin/probe; cat /usr/sbin/probe => x
        echo x >/var/lib/probe; cat /var/lib/probe => x
        echo x >/var/a:b,c/probe; cat /var/a:b,c/probe => x
        stat -c %a /var/a:b,c => 1733
        cat /etc/resolv.conf => before
        echo after >/etc/resolv.conf; cat /etc/resolv.conf => after";

    let (_env, command) = User::Current.command(&[]);
    check_table(on_host(host, &command), steps);
}

#[test]
#[ignore = "host tier: needs root, to mount in a mount namespace"]
fn submounts_are_read_only_without_mount_setattr() {
    require_sandbox(User::Nobody);

    let host = r#"
        mount -n -t tmpfs -o mode=755 none /usr/games; mkdir /usr/games/hidden; mount -n -t tmpfs none /usr/games/hidden
        mount -n -t tmpfs -o mode=755 none /usr/games; mkdir -m 700 /usr/games/closed
        for dir in ab 'a b' closed/c; do mkdir "/usr/games/$dir"; mount -n -t tmpfs none "/usr/games/$dir"; done
        "$@""#;
    let (_env, command) = User::Nobody.command(&[]);
    let mut host = on_host(host, &command);
    deny_mount_setattr(&mut host);

    check_table(host, "for dir in /usr/games/a*; do test -w \"$dir\"; echo $?; done => 1 1");
}

/// Installs a seccomp filter that makes mount_setattr(2) fail with ENOSYS, as on Linux 5.11.
fn deny_mount_setattr(command: &mut Command) {
    let filter = [
        (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        (libc::BPF_JMP | libc::BPF_JEQ, 1, libc::SYS_mount_setattr as u32),
        (libc::BPF_RET, 0, libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32),
        (libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let mut filter = filter.map(|(code, jf, k)| libc::sock_filter { code: code as u16, jt: 0, jf, k });

    // SAFETY: between fork and exec, the closure only makes one system call, which reads the filter.
    unsafe {
        command.pre_exec(move || {
            let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
            let result = libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program);
            if result == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()) }
        })
    };
}

#[needs(Fuse, Namespaces)]
#[test]
fn disks_and_programs_below_run_stay_usable() {
    require_sandbox(User::Current);

    let setup = "
        mkdir -p store/bin disk; printf '#!/bin/sh\necho found\n' >store/bin/packaged; chmod +x store/bin/packaged
        mount -t tmpfs none /run; ln -s $PWD/store /run/current-system; PATH=/run/current-system/bin:$PATH
        mkdir -p /run/media/user/disk; mount --bind disk /run/media/user/disk";
    let steps = "
        uo -- packaged 2>/dev/null => found
        uo -- sh -c 'uo2cb reset >&2 && packaged' 2>/dev/null => found
        uo -- sh -c 'echo kept >/run/media/user/disk/file; uo2cb reset >&2' 2>/dev/null; cat disk/file => kept";

    for fallback in ["never", "force"] {
        let (_env, mut command) = User::Current.command(&[]);
        super::check_on_host(setup, command.env("UO2CB_FALLBACK", fallback), steps);
    }
}

#[test]
#[ignore = "host tier: needs root, to mount in a mount namespace"]
fn the_project_is_shared_except_under_fail_each() {
    require_root_sandbox();

    let host = r#"
        mount -n -t tmpfs -o mode=755 none /usr/src; mkdir -p /usr/src/app/build; cd /usr/src/app/build
        tool='test ! -e ../done && mkdir /sys/kernel/config/cluster/c && touch ../done'
        "$1" fail-each -- sh -c "$tool" >&2 && ls ..
        "$1" run -- sh -c "$tool" && ls .."#;
    let (_env, command) = User::Current.command(&[]);

    assert_eq!(ok(&mut on_host(host, &command)), "build\nbuild\ndone\n");
}
