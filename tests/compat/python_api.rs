//! Checks the Python package against `python-api.txt`. The comparison is in `python_api.py`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use uo2cb_tests::{host_programs, skip};

/// The interpreter for which the distribution installs pytest.
const PYTHON: &str = "/usr/bin/python3";

fn has_pytest() -> bool {
    let result = host_programs::output(Command::new(PYTHON).args(["-c", "import pytest"]));
    if let Err(why) = &result {
        skip(&format!("package python3-pytest: {why}"));
    }
    result.is_ok()
}

fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// Runs `python_api.py` for the package in `dir`.
fn run(command: &str, dir: &Path, listing: &Path) -> Output {
    Command::new(PYTHON)
        .arg(source("compat/python_api.py"))
        .arg(command)
        .args([dir, listing])
        .output()
        .unwrap()
}

#[test]
#[ignore = "host tier: needs pytest"]
fn python_api_is_unchanged() {
    if !has_pytest() {
        return;
    }
    let listing = source("compat/python-api.txt");
    assert!(fs::read_to_string(&listing).unwrap().lines().count() > 100);

    let output = run("check", &source("../tools/python"), &listing);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

const SAMPLE_PLUGIN: &str = r#"
import pytest
from typing import NamedTuple

class Error(OSError): pass

class Event(NamedTuple):
    edge: str

class Node:
    def __init__(self): self.tree = 1
    def run(self, *command, check=False): pass
    def wait(self, condition, timeout=60): pass

@pytest.fixture
def start_node(): return lambda options="": None

def pytest_addoption(parser): parser.addoption("--keep")
def pytest_configure(config): config.addinivalue_line("markers", "node(options): text")
"#;

#[test]
#[ignore = "host tier: needs pytest"]
fn only_incompatible_python_changes_are_reported() {
    if !has_pytest() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (package, listing) = (dir.path().join("uo2cb"), dir.path().join("listing"));
    fs::create_dir(&package).unwrap();
    let exports = "from .plugin import Error, Event, Node\n__all__ = ['Error', 'Event', 'Node']\n";
    fs::write(package.join("__init__.py"), exports).unwrap();
    fs::write(package.join("plugin.py"), SAMPLE_PLUGIN).unwrap();
    fs::write(&listing, "").unwrap();
    assert!(run("record", dir.path(), &listing).status.success());

    // Each check also moves the definitions to another module.
    fs::write(package.join("plugin.py"), "from .moved import *\n").unwrap();
    let check_with = |old: &str, new: &str| {
        assert!(SAMPLE_PLUGIN.contains(old), "{old}");
        fs::write(package.join("moved.py"), SAMPLE_PLUGIN.replace(old, new)).unwrap();
        let output = run("check", dir.path(), &listing);
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };

    for (old, new) in [
        ("condition, timeout=60", "condition=None, timeout=60, what='', *, poll=1"),
        ("def __init__(self): self.tree = 1", "def __init__(self): pass\n    tree = property(id)"),
    ] {
        assert_eq!(check_with(old, new), (Some(0), String::new()), "{new}");
    }

    for (old, new, reported) in [
        ("def wait", "def _wait", "def Node.wait("),
        ("condition, ", "state, ", "def Node.wait("),
        ("condition, ", "condition, *, ", "def Node.wait("),
        ("timeout=60", "timeout=30", "def Node.wait("),
        ("check=False", "check=False, cwd", "def Node.run("),
        ("*command", "cwd=None, *command", "def Node.run("),
        ("self.tree", "self._tree", "attribute Node.tree"),
        ("edge: str", "edge: str\n    node: str = ''", "namedtuple Event("),
        ("OSError", "Exception", "subclass Error of OSError"),
        ("def start_node", "def make_node", "fixture start_node"),
        ("options=\"\"", "options", "def start_node("),
        ("node(options)", "lab(options)", "marker node("),
        ("--keep", "--retain", "option --keep"),
    ] {
        let (status, stderr) = check_with(old, new);
        assert!(status == Some(1) && stderr.contains(&format!("`{reported}")), "{new}: {stderr}");
    }
}
