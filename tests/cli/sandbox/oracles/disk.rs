//! Runs the commands of `disk.txt` on a loop device and on a `--device` disk.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::process::Output;

use uo2cb_test_support::loop_device::LoopDevice;

use super::differences::Differences;
use super::fixture::{DEVICE, IMAGE, Mode, PATH, describe, for_each_mode, rows};
use crate::common::{TestEnv, ok, require_file};

struct Outcome {
    output: Output,
    /// The content of the disk after the command.
    bytes: Vec<u8>,
}

for_each_mode!(compare, ignore = "host tier: needs loop devices, and the programs that it runs");

/// Returns the directory of the commands, and the content of the disk before each of them.
fn create_inputs(mode: Mode) -> (TestEnv, Vec<u8>) {
    let env = mode.create_env();
    require_file("/dev/loop-control");
    ok(env.shell(include_str!("disk_inputs.sh")).env("PATH", PATH));
    let old = fs::read(env.path("old")).unwrap();
    (env, old)
}

fn compare(mode: Mode) {
    let (env, old) = create_inputs(mode);
    let mut differences = Differences::new("disk", mode);

    for [name, result, script] in rows(include_str!("disk.txt")) {
        let expected = run_on_loop_device(&env, &old, script);
        if !has_result(&expected.output, result) {
            differences.record_error(name, &format!("on a loop device: {}", describe(&expected.output)));
            continue;
        }

        let found = run_under_uo2cb(mode, &env, &old, &["sh", "-c", script]);

        let wrong_bytes = count_different_bytes(&expected.bytes, &found.bytes);
        let observed = format!("{wrong_bytes} bytes differ, {}", describe(&found.output));
        if found.bytes.len() != old.len() {
            differences.record_error(name, &format!("the image has changed its size: {observed}"));
        } else if found.output.status.success() && wrong_bytes > 0 {
            differences.record_error(name, &format!("false success: {observed}"));
        } else if has_result(&found.output, result)
            && found.output.stdout == expected.output.stdout
            && wrong_bytes == 0
        {
            differences.record_equal();
        } else {
            differences.record_difference(name, observed);
        }
    }

    differences.assert_as_listed();
}

/// A traced process sees a regular file. It may fail, but must not succeed with other bytes than on a disk.
#[test]
#[ignore = "host tier: needs loop devices, and the programs that it runs"]
fn under_strace() {
    const MUST_WORK: [&str; 7] =
        ["dd", "dd with seek", "dd with direct I/O", "cat", "cp", "wipefs", "Python mmap"];
    let (env, old) = create_inputs(Mode::Nobody);
    let mut differences = Differences::new("traced disk", Mode::Nobody);

    for [name, _, script] in rows(include_str!("disk.txt")) {
        let expected = run_on_loop_device(&env, &old, script);

        let command = ["strace", "-f", "-o", "/dev/null", "sh", "-c", script];
        let found = run_under_uo2cb(Mode::Nobody, &env, &old, &command);

        let wrong_bytes = count_different_bytes(&expected.bytes, &found.bytes);
        let observed = format!("{wrong_bytes} bytes differ, {}", describe(&found.output));
        if has_result(&found.output, "fails") && !MUST_WORK.contains(&name) {
            println!("fails: {name}: {observed}");
            differences.record_equal();
        } else if found.output.status.success() && wrong_bytes == 0 && found.bytes.len() == old.len() {
            differences.record_equal();
        } else {
            differences.record_difference(name, observed);
        }
    }

    differences.assert_as_listed();
}

fn has_result(output: &Output, result: &str) -> bool {
    match result {
        "ok" => output.status.success(),
        // Higher statuses mean that uo2cb has failed, or that the program is missing or was killed.
        "fails" => matches!(output.status.code(), Some(1..125)),
        _ => panic!("unknown result: {result}"),
    }
}

fn count_different_bytes(expected: &[u8], found: &[u8]) -> usize {
    // The comparison of slices is fast even in a debug build.
    let blocks = expected.chunks(4096).zip(found.chunks(4096)).filter(|(left, right)| left != right);
    blocks.map(|(left, right)| left.iter().zip(right).filter(|(left, right)| left != right).count()).sum()
}

fn run_on_loop_device(env: &TestEnv, old: &[u8], script: &str) -> Outcome {
    let image = tempfile::NamedTempFile::new_in(env.dir.path()).unwrap();
    fs::write(&image, old).unwrap();
    let device = LoopDevice::new(image.path(), 512, &[]).unwrap();
    // A command that replaces its destination must not remove the host's device file.
    let link = env.path("loop");
    symlink(device.path(), &link).unwrap();

    let output = Mode::Root.on_host(env, ".").env("D", &link).args(["sh", "-c", script]).output().unwrap();

    fs::remove_file(link).unwrap();
    File::open(device.path()).unwrap().sync_all().unwrap();
    Outcome { output, bytes: fs::read(&image).unwrap() }
}

fn run_under_uo2cb(mode: Mode, env: &TestEnv, old: &[u8], command: &[&str]) -> Outcome {
    // Use a new file, because the loop device of root's previous sandbox may still be attached to the old one.
    fs::remove_file(env.path(IMAGE)).unwrap();
    env.write(IMAGE, old);
    mode.give_to_user(env, IMAGE);

    let output = mode.under_uo2cb(env, ".").env("D", DEVICE).args(command).output().unwrap();

    Outcome { output, bytes: fs::read(env.path(IMAGE)).unwrap() }
}
