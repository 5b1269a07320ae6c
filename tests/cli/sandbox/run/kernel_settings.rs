//! Changes to sysctl and sysfs settings are visible inside the sandbox, and do not reach the host.

use std::fs;
use std::path::PathBuf;

use super::fixture::{create_disk, require_sandbox};
use crate::common::labs::Labs;
use crate::common::table::{assert_outputs, parse_table, run_scripts};
use crate::common::{PYTHON, User, for_each_user, ok, require_file, text};

/// The settings that the test changes. If a change leaks to the host, the test restores the host's value.
const FILES: [&str; 4] = [
    "/proc/sys/kernel/panic",
    "/proc/sys/vm/swappiness",
    "/proc/sys/fs/dir-notify-enable",
    "/sys/kernel/mm/transparent_hugepage/khugepaged/scan_sleep_millisecs",
];

struct HostSettings(Vec<(PathBuf, String)>);

impl HostSettings {
    fn read() -> Self {
        let disks = fs::read_dir("/sys/block").into_iter().flatten().flatten();
        let read_ahead = disks.map(|disk| disk.path().join("queue/read_ahead_kb")).find(|file| file.exists());
        let files = FILES.map(PathBuf::from).into_iter().chain(read_ahead);
        Self(files.filter_map(|file| fs::read_to_string(&file).ok().map(|value| (file, value))).collect())
    }

    #[track_caller]
    fn assert_unchanged(&self) {
        let now = Self::read();
        for (file, before) in self.0.iter().filter(|setting| !now.0.contains(setting)) {
            let _ = fs::write(file, before);
        }
        assert_eq!(now.0, self.0);
    }
}

/// Typical steps from setup guides, as `SCRIPT => OUTPUT` rows.
const STEPS: &str = r#"
sysctl kernel.panic=30 kernel.panic_on_oops=1 || echo failed => kernel.panic = 30 kernel.panic_on_oops = 1
sysctl -n kernel.panic => 30
cat /proc/sys/kernel/panic => 30
sysctl -q -w vm.swappiness=17 && cat /proc/sys/vm/swappiness => 17
echo 0x11 >/proc/sys/kernel/panic && cat /proc/sys/kernel/panic => 17
echo text 2>/dev/null >/proc/sys/kernel/panic || cat /proc/sys/kernel/panic => 17

printf 'kernel.panic = 31\nfs.dir-notify-enable = 0\n' >/etc/sysctl.d/x.conf; echo $? => 0
sysctl -q -p /etc/sysctl.d/x.conf; sysctl -n kernel.panic => 31
sysctl -n fs.dir-notify-enable => 0
sysctl -q kernel.panic=1; sysctl --system >/dev/null 2>&1; sysctl -n kernel.panic => 31

echo never >/sys/kernel/mm/transparent_hugepage/enabled; cat /sys/kernel/mm/transparent_hugepage/enabled => always madvise [never]
echo 10001 >/sys/kernel/mm/transparent_hugepage/khugepaged/scan_sleep_millisecs; cat /sys/kernel/mm/transparent_hugepage/khugepaged/scan_sleep_millisecs => 10001
ls /sys/block | wc -l => 1

hostname other; cat /proc/sys/kernel/hostname => other
echo third >/proc/sys/kernel/hostname; cat /proc/sys/kernel/hostname => third
sysctl -n -w net.ipv4.ip_forward=1 => 1
unshare --net cat /proc/sys/net/ipv4/ip_forward | wc -l => 1
ls /sys/class/net => eth0 lo uo2cb-peer

touch /proc/sys/kernel/new /sys/kernel/mm/new 2>/dev/null || mkdir /sys/block/new 2>/dev/null || ls /sys/kernel/mm | grep -c new => 0
a=$(cat /proc/sys/kernel/random/uuid); test $a != $(cat /proc/sys/kernel/random/uuid) && echo live => live
stat -f -c %t /proc/sys/kernel => 9fa0
stat -f -c %t /sys/devices => 62656572
awk '$2 ~ "^/(sys|proc)$" { print $2, $3 }' /proc/mounts => /proc proc /sys sysfs
grep -c apart /proc/mounts => 0
"#;

/// Only root's disk is a block device with settings.
const DISK_STEP: &str = "cd /sys/block/*/queue; echo 77 >read_ahead_kb; cat read_ahead_kb => 77";

fn kernel_settings_are_private_to_the_sandbox(user: User) {
    require_sandbox(user);

    let mut rows = parse_table(STEPS);
    if user == User::Current {
        rows.extend(parse_table(DISK_STEP));
    }
    let host = HostSettings::read();
    let (env, mut command) = user.command(&["--device", "disk=sdx"]);
    command.env("PATH", "/usr/bin:/bin:/usr/sbin:/sbin");
    create_disk(&env, user, 1 << 20);

    let results = run_scripts(command, rows.iter().map(|(script, _)| *script));

    host.assert_unchanged();
    assert_outputs(&rows, results.iter().map(|(output, _)| output));
}
for_each_user!(kernel_settings_are_private_to_the_sandbox, ignore = "host tier: needs procps");

/// The steps only inspect the interfaces, so a failure does not harm the host.
fn interfaces_without_a_namespace_are_denied(user: User) {
    require_sandbox(user);

    let steps = [
        // The bounding set must lack `CAP_SYS_TIME` (bit 25) and `CAP_SYS_MODULE` (bit 16).
        ("echo $((0x$(sed -n 's/^CapBnd:\\t//p' /proc/self/status) & 0x2010000))", "0"),
        ("ls /dev/watchdog* /dev/initctl 2>/dev/null | wc -l", "0"),
        ("find /proc/irq /proc/fs -maxdepth 1 -writable | wc -l", "0"),
        ("test -e /proc/sysrq-trigger && test -w /proc/sysrq-trigger || echo refused", "refused"),
        ("find /sys/fs/cgroup -maxdepth 1 -writable | wc -l", "0"),
    ];

    let (_env, command) = user.command(&[]);
    let results = run_scripts(command, steps.iter().map(|(step, _)| *step));
    for ((step, expected), (output, _)) in steps.iter().zip(results) {
        assert_eq!(output.trim_end(), *expected, "{user:?} {step}");
    }
}
for_each_user!(interfaces_without_a_namespace_are_denied, needs(Fuse, Namespaces));

/// No namespace isolates the clock or swap, so the sandbox must reject these calls. They are harmless if they
/// get through: the test sets the clock to the current time, and calls swapoff(2) on a missing file.
fn system_calls_that_change_the_host_are_refused(user: User) {
    require_sandbox(user);
    require_file(PYTHON);

    let now = "import time; time.clock_settime(time.CLOCK_REALTIME, time.time())";
    let swap = "import ctypes, os; c = ctypes.CDLL(None, use_errno=True); c.swapoff(b'/none'); print(os.strerror(ctypes.get_errno()))";
    let steps = [
        (format!("python3 -c '{now}' 2>&1 | tail -1"), "PermissionError: [Errno 1] Operation not permitted"),
        (format!("python3 -c \"{swap}\""), "Operation not permitted"),
    ];

    let (_env, command) = user.command(&[]);
    let outputs = run_scripts(command, steps.iter().map(|(step, _)| step.as_str()));
    for ((step, expected), (output, _)) in steps.iter().zip(outputs) {
        assert_eq!(output.trim_end(), *expected, "{step}");
    }
}
for_each_user!(system_calls_that_change_the_host_are_refused, ignore = "host tier: needs python3");

/// On a lab node, kernel settings apply to all commands and last until the node stops.
fn lab_node_has_its_own_kernel_settings(user: User) {
    let labs = Labs::with_namespaces(user);
    let host = HostSettings::read();
    labs.ok("lab up --nodes 2 --mode user");
    let run = |line: &str| text(&labs.run(line).stdout);

    assert_eq!(run("lab run 1 -- sysctl kernel.panic=30"), "kernel.panic = 30\n");
    assert_eq!(run("lab run 1 -- sysctl -n kernel.panic"), "30\n");
    assert_eq!(run("lab run 1 --shared-namespaces -- sysctl -n -w kernel.panic=31"), "31\n");

    let same_node = run("lab run 1 -- sysctl -n kernel.panic");
    let other_node = run("lab run 2 -- sysctl -n kernel.panic");
    labs.ok("lab kill 1");
    labs.ok("lab start 1");
    let after_restart = run("lab run 1 -- sysctl -n kernel.panic");

    host.assert_unchanged();
    let on_host = fs::read_to_string("/proc/sys/kernel/panic").unwrap();
    assert_eq!(same_node, "31\n", "on the same node");
    assert_eq!(other_node, on_host, "on another node");
    assert_eq!(after_restart, on_host, "after a restart");
}
for_each_user!(lab_node_has_its_own_kernel_settings, ignore = "host tier: needs procps");

/// How a command on a lab node sees its host.
struct Identity {
    boot_id: String,
    boot_time: String,
    machine_id: String,
    hostname: String,
    /// The mount points of the trees in /proc/mounts.
    trees: Vec<String>,
    /// The number of uo2cb mounts that findmnt(8) lists.
    mount_count: String,
    uptime_seconds: u64,
}

impl Identity {
    /// Reads the identity that a command sees on a lab node.
    ///
    /// `node` is a node's number, optionally followed by options of `lab run`.
    fn of(labs: &Labs, node: &str) -> Self {
        let probe = "cat /proc/sys/kernel/random/boot_id
            sed -n 's/btime //p' /proc/stat
            cat /etc/machine-id /etc/hostname
            findmnt -n -o TARGET -t fuse.uo2cb | wc -l
            cut -d. -f1 /proc/uptime
            awk '$3 ~ /^(configfs|debugfs|fuse.uo2cb)$/ { print $2 }' /proc/mounts";
        let out = ok(labs.command(&format!("lab run {node} -- sh -c")).arg(probe));

        let mut lines = out.lines().map(str::to_owned);
        Self {
            boot_id: lines.next().unwrap(),
            boot_time: lines.next().unwrap(),
            machine_id: lines.next().unwrap(),
            hostname: lines.next().unwrap(),
            mount_count: lines.next().unwrap(),
            uptime_seconds: lines.next().unwrap().parse().unwrap(),
            trees: lines.collect(),
        }
    }

    #[track_caller]
    fn assert_same_boot(&self, other: &Self) {
        assert_eq!(self.boot_id, other.boot_id, "boot ID");
        assert_eq!(self.boot_time, other.boot_time, "boot time");
        assert_eq!(self.machine_id, other.machine_id, "machine ID");
        assert_eq!(self.hostname, other.hostname, "host name");
    }
}

/// Programs identify a host by its machine ID, and a boot by its boot ID and boot time.
fn node_has_its_own_machine_id_and_boot_id(user: User) {
    let labs = Labs::with_namespaces(user);
    // Start an unrelated lab first, so that its trees are already mounted on the host.
    let others = Labs::of(User::Current);
    others.ok("lab up --nodes 1 --mode user");
    labs.ok("lab up --nodes 2 --mode user");

    let first = Identity::of(&labs, "1");
    assert_eq!(first.hostname, "n1");
    assert_eq!(first.trees[..2], ["/sys/kernel/config", "/sys/kernel/debug"]);
    assert!(first.uptime_seconds < 300, "uptime: {}", first.uptime_seconds);

    let again = Identity::of(&labs, "1");
    again.assert_same_boot(&first);
    assert_eq!(again.trees, first.trees);
    // Without root, the count includes the mounts of other labs, which may disappear at any time.
    if user.is_root() {
        assert_eq!(again.mount_count, first.mount_count, "number of mounts");
    }

    let other_node = Identity::of(&labs, "2");
    assert_ne!(other_node.boot_id, first.boot_id, "boot ID of another node");
    assert_ne!(other_node.machine_id, first.machine_id, "machine ID of another node");

    Identity::of(&labs, "1 --shared-namespaces").assert_same_boot(&first);

    labs.ok("lab kill 1");
    labs.ok("lab start 1");
    let restarted = Identity::of(&labs, "1");
    assert_ne!(restarted.boot_id, first.boot_id, "boot ID after a restart");
    assert!(
        restarted.boot_time >= first.boot_time,
        "boot times: {}, {}",
        first.boot_time,
        restarted.boot_time
    );
    assert_eq!(restarted.machine_id, first.machine_id, "machine ID after a restart");
}
for_each_user!(node_has_its_own_machine_id_and_boot_id, needs(Fuse, Namespaces));
