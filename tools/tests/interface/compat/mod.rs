//! Compares the command with the records of earlier releases in `tests/compat`. `tests/compat/mod.rs` lists
//! what is checked, and the intentional changes.

mod command_options;
mod command_output;
mod file_formats;
mod json_keys;
mod upgrade;

use std::collections::BTreeSet;
use std::fs;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use crate::common::TestEnv;

/// The commits that count as releases, oldest first.
const RELEASED: [&str; 15] = [
    "541cf0a", "5d85687", "6a0bab8", "9f5bc3a", "40476f5", "b2185e8", "6bc3b2f", "71314a9", "7afdd6c",
    "74e7f2b", "e9ecbf8", "24b0fdf", "e245bd5", "2ced9f1", "b023d58",
];

/// The file with a release's recording. A recording that equals the previous release's is not stored again.
fn recorded(release: &str, name: &str) -> PathBuf {
    let mut candidates =
        RELEASED.iter().rev().skip_while(|other| **other != release).map(|other| stored(other, name));
    candidates.find(|path| path.exists()).unwrap_or_else(|| panic!("{release} has no recording {name}"))
}

fn stored(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/compat").join(release).join(name)
}

fn lines(path: &Path) -> BTreeSet<String> {
    fs::read_to_string(path).unwrap().lines().map(str::to_owned).collect()
}

/// Returns the JSON keys and types that a release printed. This build must print them too. The exception is a
/// build made without git, in which `commit` is null instead of a string.
fn expected_keys(release: &str, name: &str) -> BTreeSet<String> {
    let has_commit = uo2cb::version() != env!("CARGO_PKG_VERSION");
    let adjust = |line: String| if has_commit { line } else { line.replace("commit string", "commit null") };
    lines(&recorded(release, name)).into_iter().map(adjust).collect()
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
#[ignore = "manual: tests/compat/record runs it"]
fn record() {
    let release = std::env::var("UO2CB_RECORD").expect("see tests/compat/record");
    let write = |name: &str, lines: BTreeSet<String>| {
        let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
        fs::write(stored(&release, name), text).unwrap();
    };

    write("options.txt", command_options::options());
    let (keys, log, disk) = json_keys::run_session();
    write("keys.txt", keys);
    fs::write(stored(&release, "disk.txt"), file_formats::rows(&disk)).unwrap();

    // The first release logged no events and wrote no fence records.
    if release != RELEASED[0] {
        write("answers.txt", command_output::run_all());
        fs::write(stored(&release, "log.json"), log).unwrap();
        fs::write(stored(&release, "fence.json"), file_formats::without_padding(&file_formats::fence()))
            .unwrap();
    }

    let earlier: Vec<_> = RELEASED.iter().take_while(|other| **other != release).collect();
    for entry in fs::read_dir(stored(&release, "")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let previous = earlier.iter().rev().find_map(|other| fs::read(stored(other, &name)).ok());
        if previous == Some(fs::read(stored(&release, &name)).unwrap()) {
            fs::remove_file(stored(&release, &name)).unwrap();
        }
    }
}
