//! The compatibility tests guard two things: the stored data of every release, and the documented interface of the
//! last release.
//!
//! `tests/scripts/record-release COMMIT` records a release. Its stored data goes into a directory that is named after
//! the version, and its interface replaces the contents of `last-release`.
//!
//! | Stored data | Recording | Checked by |
//! |---|---|---|
//! | Heartbeat disks and files from `uo2cb format` | `disk.txt`, `disk-4096.txt` | `file_formats.rs` |
//! | JSON logs and fence records | `log.json`, `fence.json` | `file_formats.rs` |
//! | The record of a killed node | `node.json` | `file_formats.rs` |
//! | The stack check's saved reproducers | `reproducers` | `file_formats.rs` |
//! | Options in /etc/uo2cb | In the test | `file_formats.rs` |
//! | A volume's markers, and the kernel mirror's saved state | `mirror.txt` | `stored_formats.rs` in the mirror |
//!
//! The samples of lab journals, schedules, results of checks and clock files are in the tests of their readers.
//!
//! | Interface | Recording | Checked by |
//! |---|---|---|
//! | Commands, options and the README's examples | `options.txt`, `readme.txt` | `command_options.rs` |
//! | Exit statuses, output streams and JSON keys of commands | `answers.txt` | `command_output.rs` |
//! | Control socket requests, and the keys and types of all JSON | `keys.txt`, `documented.txt` | `json_keys.rs` |
//! | Rust examples, and the manual's Rust snippets | `examples/*.rs` | `rust_examples.rs` |
//! | pytest examples | `examples/*.py` | `tests/cli/integrations/wheel` |
//!
//! If a break is intended, edit the recording in `last-release`, and add the upgrade step to the changelog.

mod command_options;
mod command_output;
mod file_formats;
mod json_keys;
mod rust_examples;

use std::collections::BTreeSet;
use std::fs;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use crate::common::TestEnv;

const LAST_RELEASE: &str = "last-release";

fn recorded(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data/releases").join(release).join(name)
}

/// The lines of a recording of the last release's interface.
fn released(name: &str) -> BTreeSet<String> {
    fs::read_to_string(recorded(LAST_RELEASE, name)).unwrap().lines().map(str::to_owned).collect()
}

/// Returns the JSON keys and types that the last release printed. This build must print them too. The exception is a
/// build made without git, in which `commit` is null instead of a string.
fn expected_keys(name: &str) -> BTreeSet<String> {
    let has_commit = uo2cb::version() != env!("CARGO_PKG_VERSION");
    let adjust = |line: String| if has_commit { line } else { line.replace("commit string", "commit null") };
    released(name).into_iter().map(adjust).collect()
}

/// Starts region `R` on the disk `shared`, with the layout that `uo2cb format` creates.
fn start_region(env: &TestEnv) {
    let region = env.at("cluster/c/heartbeat/R");
    for (file, value) in [("block_bytes", "512"), ("start_block", "1"), ("blocks", "255")] {
        fs::write(region.join(file), value).unwrap();
    }

    let disk = fs::File::options().read(true).write(true).open(env.path("shared")).unwrap();
    fs::write(region.join("dev"), disk.as_raw_fd().to_string()).unwrap();
}

/// Records the output of the binary named by `UO2CB`.
#[test]
#[ignore = "manual: tests/scripts/record-release runs it"]
fn record() {
    let release = std::env::var("UO2CB_RECORD").expect("see tests/scripts/record-release");
    let write = |name: &str, lines: BTreeSet<String>| {
        let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
        fs::write(recorded(LAST_RELEASE, name), text).unwrap();
    };

    let (keys, log, disk) = json_keys::run_session();
    write("options.txt", command_options::options());
    write("answers.txt", command_output::run_all());
    write("keys.txt", keys);

    let fence = file_formats::without_padding(&file_formats::fence());
    fs::write(recorded(&release, "disk.txt"), file_formats::rows(&disk)).unwrap();
    fs::write(recorded(&release, "log.json"), log).unwrap();
    fs::write(recorded(&release, "fence.json"), fence).unwrap();
    fs::write(recorded(&release, "node.json"), file_formats::killed_node()).unwrap();
    file_formats::save_reproducers(&recorded(&release, "reproducers"));
}
