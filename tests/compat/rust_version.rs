//! Checks that the workspace builds with its minimum supported Rust version, the one in Debian 13. Clippy
//! already reports newer standard library functions. These tests look for dependencies and syntax that need a
//! newer compiler. If the minimum version is installed, `.ci/lint` also builds with it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn numbers(version: &str) -> Vec<u32> {
    let numbers = version.split('.').map(|number| number.parse().unwrap());
    numbers.chain([0, 0]).take(3).collect()
}

#[test]
#[ignore = "host tier: needs the crate registry, from which cargo metadata may download"]
fn no_dependency_needs_a_newer_rust() {
    let msrv = numbers(env!("CARGO_PKG_RUST_VERSION"));
    assert!(msrv <= numbers("1.85"), "Debian 13 has 1.85");
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // Dependencies for other platforms need not be available.
    let platform = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    cargo.args(["metadata", "--format-version=1", "--locked", "--filter-platform", &platform]);
    let output = cargo.current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    assert!(packages.len() > 50);
    let too_new = packages.iter().filter_map(|package| {
        let needs = package["rust_version"].as_str()?;
        (numbers(needs) > msrv).then(|| format!("{} {} needs {needs}", package["name"], package["version"]))
    });
    assert_eq!(too_new.collect::<Vec<_>>(), [""; 0]);
}

/// Finds lines with let chains (Rust 1.88), `if let` guards (Rust 1.95) or newer `cfg` syntax. The code must
/// be formatted by rustfmt.
fn newer_syntax(code: &str) -> Vec<&str> {
    let patterns = ["&& let ", "cfg(true)", "cfg(false)", "cfg_select!"];
    // If a multi-line condition begins with `let`, this holds the indentation of its first line.
    let mut begun = None;
    let mut found = Vec::new();
    for line in code.lines().filter(|line| !line.trim_start().starts_with("//")) {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        let chain = text.starts_with("&& ") && begun == Some(indent.wrapping_sub(4));
        let condition = ["if let ", "while let "].iter().find_map(|pattern| text.split_once(pattern));
        let guard = condition.is_some_and(|(_, after)| after.ends_with("=>"));
        if chain || guard || patterns.iter().any(|pattern| text.contains(pattern)) {
            found.push(line);
        }
        if condition.is_some() || text.starts_with('{') {
            begun = condition.filter(|_| !text.ends_with('{')).map(|_| indent);
        }
    }
    found
}

#[test]
fn no_syntax_needs_a_newer_rust() {
    for (code, count) in [
        ("if let Some(a) = b\n    @ c\n{", 1),
        ("} else if a @ let Some(b) = c {", 1),
        ("while let Some(a) = b()\n    @ a > 0\n    @ d\n{", 2),
        ("Some(b) if let Some(c) = b =>", 1),
        ("if let Some(a) = b(c @ d) {\n    @ c", 0),
        ("if let (a, b) =\n    c\n{\n    @ d", 0),
        ("Some(b) => if let c = b {", 0),
    ] {
        let code = code.replace('@', "&&");
        assert_eq!(newer_syntax(&code).len(), count, "{code}: {:?}", newer_syntax(&code));
    }
    let files = rust_files(root());
    assert!(files.len() > 300, "only {} Rust files were found", files.len());
    for file in files.iter().filter(|file| !file.ends_with("tests/compat/rust_version.rs")) {
        assert_eq!(newer_syntax(&fs::read_to_string(file).unwrap()), [""; 0], "{}", file.display());
    }
}

/// Skips hidden directories and cargo's target directories.
fn rust_files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if entry.file_type().unwrap().is_dir() {
            let is_target = name == "target" && directory.join("Cargo.toml").exists();
            if !name.starts_with('.') && !is_target && !path.join("CACHEDIR.TAG").exists() {
                files.extend(rust_files(&path));
            }
        } else if name.ends_with(".rs") {
            files.push(path);
        }
    }
    files
}
