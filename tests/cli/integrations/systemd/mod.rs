//! Tests the unit files under a real systemd: the start and stop order, and which events restart the
//! services.

use std::fs::{self, create_dir_all};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use crate::common::{TestEnv, program, require_file};

/// The host's units that would have effects outside the namespaces, or would only slow down the boot.
const MASKED: [&str; 8] = [
    "systemd-udevd.service",
    "systemd-udev-trigger.service",
    "systemd-networkd.service",
    "systemd-timesyncd.service",
    "systemd-logind.service",
    "networking.service",
    "systemd-modules-load.service",
    "getty@tty1.service",
];

/// A drop-in that replaces the bridge by a mock. Like the real bridge, it exits when Corosync or the node
/// stops.
const MOCK_BRIDGE: &str = "[Service]\nType=simple\nRestart=no\nExecStart=\nExecStart=/bin/sh -c \"while systemctl is-active -q corosync && \
                      systemctl is-active -q uo2cb@a; do sleep 0.1; done; exit 1\"\n";

/// Has the dependencies of the real unit. When it stops, it records how often Pacemaker has stopped.
const MOCK_QUORUM_DEVICE: &str = "[Unit]\nRequires=corosync.service\nAfter=corosync.service\n[Service]\nExecStart=/bin/sleep 1000\n\
                                  ExecStop=/bin/sh -c 'grep -c \"Pacemaker has stopped\" /var/log/seen >/var/log/qdevice'\n";

const TEST_FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/cli/integrations/systemd");
const UNITS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/systemd");

fn write(path: &Path, text: &str) {
    create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

/// Installs uo2cb below `files`, with its units and the configuration of the instance `a`.
fn install_uo2cb(files: &Path) {
    let lib = files.join("usr/lib/systemd/system");
    create_dir_all(&lib).unwrap();
    create_dir_all(files.join("usr/bin")).unwrap();
    create_dir_all(files.join("srv/volume")).unwrap();
    create_dir_all(files.join("var/log")).unwrap();

    uo2cb_test_support::create_executable::copy(&program(), &files.join("usr/bin/uo2cb"));
    for unit in ["uo2cb@.service", "uo2cb-bridge@.service"] {
        fs::copy(Path::new(UNITS).join(unit), lib.join(unit)).unwrap();
    }
    write(
        &files.join("etc/uo2cb/a.conf"),
        "TREE=/srv/o2cb\nOPTIONS=--heartbeat-mode user --nodes n1=127.0.0.1 --local n1 --region R --log /var/log/uo2cb/a.log\n",
    );
}

/// Installs the boot target, the mock services, and the session that records their states.
fn install_test_units(files: &Path) {
    let tests = Path::new(TEST_FILES);
    let etc = files.join("etc/systemd/system");

    // Any `_netdev` file system can represent OCFS2 here.
    write(&files.join("etc/fstab"), "none /srv/volume tmpfs _netdev 0 0\n");
    write(
        &etc.join("test.target"),
        "[Unit]\nRequires=basic.target\nWants=remote-fs.target\nAfter=basic.target\n",
    );

    fs::copy(tests.join("pacemaker.service"), etc.join("pacemaker.service")).unwrap();
    write(&etc.join("corosync.service"), "[Service]\nExecStart=/bin/sleep 1000\n");
    write(&etc.join("corosync-qdevice.service"), MOCK_QUORUM_DEVICE);
    fs::copy(tests.join("session"), files.join("session")).unwrap();
    write(
        &etc.join("session.service"),
        "[Unit]\nAfter=pacemaker.service\n[Service]\nExecStart=/bin/sh /session\n",
    );

    write(&etc.join("uo2cb-bridge@a.service.d/test.conf"), MOCK_BRIDGE);
    let count = "[Service]\nExecStop=/bin/sh -c 'echo \"the node ends, volumes: $$(grep -c \" /srv/volume \" /proc/mounts)\" \
                 >>/var/log/seen'\n";
    write(&etc.join("uo2cb@a.service.d/test.conf"), count);

    for unit in MASKED {
        symlink("/dev/null", etc.join(unit)).unwrap();
    }
    for unit in ["corosync", "pacemaker", "session"] {
        create_dir_all(etc.join("test.target.wants")).unwrap();
        let name = format!("{unit}.service");
        symlink(format!("/etc/systemd/system/{name}"), etc.join("test.target.wants").join(name)).unwrap();
    }
}

/// Emulates `systemctl enable`, with this test's target in place of multi-user.target.
fn enable(files: &Path, name: &str) {
    let etc = files.join("etc/systemd/system");
    let unit = fs::read_to_string(Path::new(UNITS).join(format!("{name}@.service"))).unwrap();
    let wanted = unit.lines().find_map(|line| line.strip_prefix("WantedBy=")).unwrap();

    for by in wanted.split(' ').map(|by| by.replace("%i", "a").replace("multi-user", "test")) {
        create_dir_all(etc.join(format!("{by}.wants"))).unwrap();
        let link = etc.join(format!("{by}.wants/{name}@a.service"));
        symlink(format!("/usr/lib/systemd/system/{name}@.service"), link).unwrap();
    }
}

#[test]
#[ignore = "host tier: needs root and systemd"]
fn services_start_and_stop_in_order() {
    let env = TestEnv::for_root();
    require_file("/lib/systemd/systemd");

    let files = env.path("files");
    install_uo2cb(&files);
    install_test_units(&files);
    enable(&files, "uo2cb");
    enable(&files, "uo2cb-bridge");

    let status = Command::new(Path::new(TEST_FILES).join("machine")).arg(env.dir.path()).status().unwrap();
    assert_ne!(status.code(), Some(77), "this test needs control groups of its own");

    let expected = "\
Pacemaker starts, trees: /srv/o2cb/cluster/c
volumes: 1
boot: active active active 
Pacemaker has stopped, trees: /srv/o2cb/cluster/c
stop pacemaker corosync: inactive active inactive 
start uo2cb-bridge@a: inactive active inactive 
start corosync: active active active 
restart corosync: active active active 
kill --signal=KILL corosync: failed active failed 
start corosync: active active active 
the node ends, volumes: 1
stop uo2cb@a: active inactive inactive 
restart corosync: active inactive inactive 
start uo2cb@a: active active active 
reload uo2cb@*.service: active active active 
a.log
a.old
Pacemaker starts, trees: /srv/o2cb/cluster/c
Pacemaker has stopped, trees: /srv/o2cb/cluster/c
the node ends, volumes: 0
";
    assert_eq!(fs::read_to_string(files.join("var/log/seen")).unwrap(), expected);

    let pacemaker_stops = fs::read_to_string(files.join("var/log/qdevice")).unwrap();
    assert_eq!(pacemaker_stops, "2\n", "the quorum device has stopped before Pacemaker");
}
