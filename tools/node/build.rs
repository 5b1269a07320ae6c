//! Build script that determines the git commit shown by `--version`, the status and the log. Without git, or
//! outside a checkout, the program reports only its version.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// `git archive` replaces this placeholder with the commit hash (`export-subst` in .gitattributes).
const ARCHIVE_COMMIT: &str = "$Format:%H$";

fn main() {
    println!("cargo::rerun-if-env-changed=UO2CB_COMMIT");
    let from_env = std::env::var("UO2CB_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = from_env.or_else(commit_from_archive).or_else(commit_from_package).or_else(commit_from_git);
    let commit = commit.unwrap_or_default();
    // Abbreviate to the same 12 digits as `git describe` below.
    let abbreviated = if commit.contains('-') { &commit } else { commit.get(..12).unwrap_or(&commit) };
    println!("cargo::rustc-env=UO2CB_COMMIT={abbreviated}");
    let mut watched = vec![PathBuf::from("build.rs"), "Cargo.toml".into(), "src".into()];
    // A release build watches all crates, so that a change in any crate adds `-dirty` to the commit. A debug
    // build watches only this crate, so that editing the CLI does not rebuild this crate and its dependents.
    if is_release() && Path::new("../../tools/node").exists() {
        let siblings = ["..", "../testkit"].into_iter().flat_map(fs::read_dir).flatten().flatten();
        watched.extend(siblings.map(|entry| entry.path().join("src")));
        let others =
            ["../src", "../../core/src", "../../blockio/src", "../../fusefs/src", "../../Cargo.lock"];
        watched.extend(others.map(PathBuf::from));
    }
    for path in watched.iter().filter(|path| path.exists()) {
        println!("cargo::rerun-if-changed={}", path.display());
    }
}

fn is_release() -> bool {
    std::env::var("PROFILE").is_ok_and(|profile| profile == "release")
}

fn commit_from_archive() -> Option<String> {
    (!ARCHIVE_COMMIT.starts_with('$')).then(|| ARCHIVE_COMMIT.to_owned())
}

/// The commit recorded by `cargo package`.
fn commit_from_package() -> Option<String> {
    let info = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    let (_, rest) = info.split_once("\"sha1\"")?;
    rest.split('"').nth(1).map(str::to_owned)
}

/// The commit of the git checkout, with a `-dirty` suffix if there are uncommitted changes.
fn commit_from_git() -> Option<String> {
    let git = |arguments: &[&str]| {
        // Keep git from locking the index, because other git commands may be running in the checkout.
        let output = Command::new("git").args(arguments).env("GIT_OPTIONAL_LOCKS", "0").output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        output.status.success().then(|| text.trim().to_owned())
    };
    // Ignore the repository of another project that merely vendors this one.
    if git(&["rev-parse", "--show-prefix"])? != "tools/node/" {
        return None;
    }
    // In a release build, rerun this script after each new commit.
    if is_release() {
        let log = git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|log| Path::new(log).exists());
        log.iter().for_each(|log| println!("cargo::rerun-if-changed={log}"));
    }
    git(&["describe", "--always", "--dirty", "--abbrev=12", "--exclude=*"])
}
