//! Tests of `uo2cb run --vm`.

use std::fs;
use std::path::Path;
use std::process::{Child, Stdio};

use super::fixture::{copy_library_under_another_name, panic_command, with_kernel, without_boot_notices};
use crate::common::{
    TestEnv, assert_contains_all, has_terminated, kernel, kill, ok, require_file, stdout_lines, text, until,
};

fn start(env: &TestEnv, kernel: &Path, script: &str) -> Child {
    let mut command = with_kernel(env, "run --vm", kernel);
    command.args(["--", "sh", "-c"]);
    command.arg(script);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn uo2cb_runs_in_the_shared_directory_of_a_guest() {
    let kernel = kernel();
    let env = TestEnv::owned_by_nobody();
    let script = "set -e; unset UO2CB_RUNTIME_DIR; ./uo2cb run -- ls /sys/kernel/config
                  ./uo2cb lab up --nodes 1 --mode user >&2; ls lab/n1; ./uo2cb lab down";
    let mut vm = start(&env, &kernel, script);
    drop(vm.stdin.take());
    let output = vm.wait_with_output().unwrap();

    assert!(output.status.success(), "{output:?}");
    assert_eq!(text(&output.stdout), "cluster\ncluster\n");
    assert!(!env.path("lab").exists());
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn command_sees_host_files_on_the_guest_kernel() {
    let kernel = kernel();
    let env = TestEnv::owned_by_nobody();
    let script = "uname -r >&2; echo made there > made; mkdir tree; mount -t configfs none tree && ls -d tree >&2; \
                  /lib64/ld-linux-x86-64.so.2 --help | grep -o 'x86-64-v2 (supported' >&2; cat; exit 7";
    let mut vm = start(&env, &kernel, script);

    let sent: Vec<u8> = (0..1_000_000_u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let mut input = vm.stdin.take().unwrap();
    let output = std::thread::scope(|scope| {
        scope.spawn(|| std::io::Write::write_all(&mut input, &sent).map(|()| drop(input)));
        vm.wait_with_output().unwrap()
    });

    let release = uo2cb_vm::Kernel::below(&kernel).unwrap().release().to_owned();
    let stderr = without_boot_notices(&text(&output.stderr));
    assert_eq!(stderr, format!("{release}\ntree\nx86-64-v2 (supported\n"));
    assert!(output.stdout == sent, "{} bytes came back", output.stdout.len());
    assert_eq!(output.status.code(), Some(7));
    assert_eq!(env.read("made"), "made there\n");
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn vm_options_take_effect() {
    let kernel = kernel();
    let env = TestEnv::owned_by_nobody();
    env.write("online.sh", include_str!("../../sandbox/run/dlm/online.sh"));
    env.write("probe.pl", include_str!("../../sandbox/run/dlm/probe.pl"));
    fs::write(env.path("disk"), vec![0; 1 << 20]).unwrap();
    std::os::unix::fs::chown(env.path("disk"), Some(65534), Some(65534)).unwrap();

    let options = "--cpus 2 --memory 300M --append one=1 --append two --disk disk --cache";
    let mut command = with_kernel(&env, &format!("run --vm {options}"), &kernel);
    command.args(["--qemu", "-name n%n", "--", "sh", "-c"]).arg(
        r#"echo "CPUs: $(nproc)"
        echo "command line: $(grep -o 'one=1 two' /proc/cmdline)"
        echo "less than 300 MiB: $(free -m | awk '/Mem/ { print ($2 < 300) }')"
        echo "disk size: $(blockdev --getsize64 /dev/vda)"
        echo kept > kept
        sh online.sh && perl probe.pl > dlmfs.txt"#,
    );
    copy_library_under_another_name(&env);
    command.env("LD_LIBRARY_PATH", env.path("lib"));

    assert_eq!(
        ok(&mut command),
        "CPUs: 2\ncommand line: one=1 two\nless than 300 MiB: 1\ndisk size: 1048576\n"
    );
    assert_eq!(env.read("kept"), "kept\n");
    // Check that the recorded output of the kernel's dlmfs is still current. Other tests compare the emulated
    // dlmfs with that recording.
    assert_eq!(env.read("dlmfs.txt"), include_str!("../../sandbox/run/dlm/kernel.txt"));

    require_file("/sbin/modprobe");

    assert_updated_module_is_preferred(&env, &kernel);
}

fn assert_updated_module_is_preferred(env: &TestEnv, kernel: &Path) {
    // Create a variant of the kernel that has a second copy of the module nbd in updates/.
    let rebuilt = r#"set -e; cd "$1"/lib/modules/*; stock=$PWD; new=$2/lib/modules/${stock##*/}
        mkdir -p "$new/updates"; ln -s "$1/boot" "$2"; ln -s "$stock"/* "$new"
        cp kernel/drivers/block/nbd.ko* "$new/updates""#;
    ok(env.shell(rebuilt).arg(kernel).arg(env.path("rebuilt")));

    let script = "modprobe nbd && lsmod | grep -o ^nbd && modinfo -n nbd | grep -o updates/";
    let output = start(env, &env.path("rebuilt"), script).wait_with_output().unwrap();

    assert!(output.status.success(), "{output:?}");
    assert_eq!(text(&output.stdout), "nbd\nupdates/\n", "{output:?}");
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn signals_reach_the_command_and_nothing_outlives_its_caller() {
    let kernel = kernel();
    let env = TestEnv::owned_by_nobody();
    let script = "trap 'echo got it' USR1; echo up; while :; do sleep 0.1; done";
    let mut vm = start(&env, &kernel, script);
    let mut lines = stdout_lines(&mut vm);
    assert_eq!(lines.next().unwrap(), "up");

    let pid = i32::try_from(vm.id()).unwrap();
    kill(pid, libc::SIGUSR1);
    assert_eq!(lines.next().unwrap(), "got it");

    let children = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    let children = children.map(|task| fs::read_to_string(task.path().join("children")).unwrap());
    let qemu: i32 = children.collect::<String>().trim().parse().unwrap();
    kill(pid, libc::SIGKILL);
    vm.wait().unwrap();
    until("QEMU has exited", || has_terminated(qemu));
}

#[test]
fn a_missing_kernel_is_reported_in_one_line() {
    let env = TestEnv::new();
    let why = "no kernel found in .; download one with `uo2cb vm kernel`";
    env.fails("run --vm --kernel-image . -- true", 125, why);
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn a_kernel_without_modules_boots_until_it_lacks_a_driver() {
    let mut files = fs::read_dir(kernel().join("boot")).unwrap().map(Result::unwrap);
    let image = files.find(|file| file.file_name().to_string_lossy().starts_with("vmlinuz")).unwrap();
    let env = TestEnv::new();
    fs::copy(image.path(), env.path("bzImage")).unwrap();

    let mut command = env.command("run --vm --kernel-image bzImage -- true");
    let output = command.output().unwrap();

    assert_eq!(output.status.code(), Some(125));
    assert_contains_all(&text(&output.stderr), &["build the kernel with CONFIG_VIRTIO_PCI"]);
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn a_kernel_panic_is_reported_in_one_line() {
    let kernel = kernel();
    let env = TestEnv::owned_by_nobody();

    let output = start(&env, &kernel, &format!("{}; sleep 60", panic_command())).wait_with_output().unwrap();

    let panicked = "Kernel panic - not syncing: sysrq triggered crash";
    let expected =
        format!("uo2cb: run --vm: the VM exited: {panicked}; the console output is in vm.console\n");
    assert_eq!(output.status.code(), Some(125));
    assert_eq!(without_boot_notices(&text(&output.stderr)), expected);
    assert_contains_all(&env.read("vm.console"), &[panicked]);
}
