//! Changes to system configuration files are private to the sandbox, wherever a distribution keeps those
//! files.

use std::process::Command;

use super::fixture::{require_root_sandbox, require_sandbox, wrap_in_shell};
use crate::common::labs::Labs;
use crate::common::table::run_scripts;
use crate::common::{User, for_each_user, ok, require_file};

/// A script that simulates a host with the configuration files and service links of Debian, Red Hat, SUSE,
/// Alpine and Gentoo. Some files are stored outside /etc, behind a symlink or an optional bind mount.
///
/// The script works on copies of the real host's /etc, /var/lib/systemd and /var/cache/debconf. It exits with
/// 99 if the command has changed the copies.
const MOCK_HOST: &str = include_str!("system_config/mock_host.sh");

/// Runs `command` in the directory `dir` of the [`MOCK_HOST`], after the shell commands `mounts`.
fn on_mock_host(mounts: &str, dir: &str, command: &Command) -> Command {
    let mut host = wrap_in_shell(r#"unshare --mount sh -ec "$MOCK_HOST" sh "$@""#, command);
    host.env("MOCK_HOST", MOCK_HOST).env("EXTRA_MOUNTS", mounts).env("COMMAND_DIR", dir);
    host
}

/// Commands that change the files that ocfs2-tools and its package scripts write. For some of those files, an
/// equivalent file is changed instead.
const CHANGES: [&str; 16] = [
    "grep OUTSIDE /etc/default/o2cb /etc/sysconfig/o2cb /etc/conf.d/ocfs2 /etc/ocfs2/cluster.conf",
    "echo O2CB_ENABLED=true >/etc/default/o2cb && grep true /etc/default/o2cb",
    "echo O2CB_ENABLED=true >/etc/sysconfig/o2cb && grep true /etc/sysconfig/o2cb",
    "mv /etc/sysconfig/o2cb /etc/sysconfig/o2cb.orig && touch /etc/sysconfig/scripts/x",
    "echo OCFS2_CLUSTER=c >>/etc/conf.d/ocfs2 && grep OUTSIDE /etc/conf.d/ocfs2 && grep c$ /etc/conf.d/ocfs2",
    "echo new >/etc/conf.d/o2cb && grep new /etc/conf.d/o2cb",
    "echo >>/etc/ocfs2/cluster.conf && rm /etc/ocfs2/cluster.conf && touch /etc/ocfs2/more",
    "mv /etc/rc3.d/S01o2cb /etc/rc3.d/K01o2cb && test -L /etc/rc3.d/K01o2cb",
    "ln -s /etc/init.d/o2cb /etc/runlevels/default/o2cb",
    "mkdir -p /etc/systemd/system/multi-user.target.wants && ln -s /x /etc/systemd/system/multi-user.target.wants/o2cb.service",
    "rm -r /etc/systemd/system/multi-user.target.wants && mkdir /etc/systemd/system/multi-user.target.wants",
    "echo '/dev/sdx /mnt ocfs2 _netdev 0 0' >>/etc/fstab && grep ocfs2 /etc/fstab",
    "mkdir -p /var/lib/systemd/deb-systemd-helper-enabled && touch /var/lib/systemd/deb-systemd-helper-enabled/o2cb",
    "echo '@reboot root x' >/var/spool/cron/crontabs/root && ls /var/spool/cron/crontabs/root",
    // This step does nothing for an ordinary user, who cannot write to /boot.
    "test ! -w /boot || echo panic=30 >/boot/grub/grub.cfg && test ! -w /boot || grep panic /boot/grub/grub.cfg",
    "mkdir /etc/new && echo x >/etc/new/x && touch /var/cache/debconf/x",
];

fn host_configuration_is_not_modified(user: User) {
    require_root_sandbox();
    require_sandbox(user);

    // Containers bind-mount files into /etc.
    for mounts in
        ["", "mount --bind elsewhere/conf /etc/ocfs2/cluster.conf; mount --bind etc/hosts /etc/hosts"]
    {
        let (_env, command) = user.command(&[]);
        let results = run_scripts(on_mock_host(mounts, ".", &command), CHANGES.into_iter());
        for (change, (output, success)) in CHANGES.iter().zip(results) {
            assert!(success, "{user:?} {mounts:?} {change}: {output}");
        }

        // A relative path from inside /etc must reach the same private copy.
        let (_env, command) = user.command(&["--", "sh", "-c", "echo x >o2cb; cat /etc/default/o2cb"]);
        let out = ok(&mut on_mock_host(mounts, "/etc/default", &command));
        assert_eq!(out, "x\n", "{user:?} {mounts:?}");
    }
}
for_each_user!(host_configuration_is_not_modified, ignore = "host tier: needs root and systemd");

fn package_scripts_do_not_modify_the_host(user: User) {
    require_root_sandbox();
    require_sandbox(user);
    require_file("/var/lib/dpkg/info/ocfs2-tools.config");

    let scripts = [
        "PATH=$PATH:/usr/sbin; update-rc.d o2cb disable; ls /etc/rc3.d | grep K01o2cb",
        "PATH=$PATH:/usr/sbin; sed -i s/OUTSIDE=1/O2CB_BOOTCLUSTER=web/ /etc/default/o2cb; \
         dpkg-reconfigure -f noninteractive ocfs2-tools; grep O2CB_BOOTCLUSTER=web /etc/default/o2cb && wc -l </etc/default/o2cb",
    ];

    let (_env, command) = user.command(&[]);
    let results = run_scripts(on_mock_host("", ".", &command), scripts.into_iter());

    for (script, (output, success)) in scripts.iter().zip(results) {
        assert!(success, "{user:?} {script}: {output}");
    }
}
for_each_user!(
    package_scripts_do_not_modify_the_host,
    ignore = "host tier: needs root, systemd and ocfs2-tools"
);

/// A lab node's o2cb settings appear wherever the host's distribution keeps them, and changes there persist
/// across commands.
#[test]
#[ignore = "host tier: needs root and systemd"]
fn node_settings_persist_across_commands() {
    let labs = Labs::of(User::Current);
    require_root_sandbox();

    let script = r#"
        "$0" lab up --nodes 1 --mode user --die-with-parent >&2
        "$0" lab run 1 -- sh -c 'cat /etc/sysconfig/o2cb; echo O2CB_STACK=o2cb >>/etc/sysconfig/o2cb'
        echo; "$0" lab run 1 -- cat /etc/sysconfig/o2cb; "$0" lab down >&2"#;

    let output = ok(&mut on_mock_host("", ".", &labs.shell(script)));

    let (before, after) = output.split_once("\n\n").unwrap();
    assert!(before.starts_with("O2CB_ENABLED=true\nO2CB_BOOTCLUSTER=c\n"), "{output}");
    assert_eq!(after, format!("{before}\nO2CB_STACK=o2cb\n"));
}

/// The sandbox uses the host's disk and log files directly, even below /etc, where other files are private
/// copies. A node that used a copy of its disk would not see its peers' heartbeats.
fn disks_and_logs_are_shared_with_the_host(user: User) {
    require_root_sandbox();
    require_sandbox(user);

    let script = r#"unshare --mount sh -ec '
        cp -a /etc etc; mkdir -p etc/ocfs2; cp shared etc/ocfs2; chmod -R a+rwX etc/ocfs2; mount --bind etc /etc
        cd /etc/ocfs2; "$@"' sh "$@""#;
    let options = ["--nodes=n1=127.0.0.1", "--local=n1", "--region=R=shared", "--log=log"];
    let (env, command) = user.command(&[&options[..], &["--", "sh", "-c", "echo x >new"]].concat());
    env.ok("format shared");

    ok(&mut wrap_in_shell(script, &command));

    let slots = env.ok("dump --once --json etc/ocfs2/shared");
    assert!(slots.contains("\"left\""), "{user:?}: {slots}");
    let exists = |name: &str| env.path("etc/ocfs2").join(name).exists();
    assert!(exists("log"), "{user:?}: the log is not on the host");
    assert!(!exists("new"), "{user:?}: a private file is on the host");
}
for_each_user!(
    disks_and_logs_are_shared_with_the_host,
    ignore = "host tier: needs root, to mount in a mount namespace"
);
