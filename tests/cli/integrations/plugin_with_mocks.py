"""The plugin must not notice a test's mocks. Only the tests with `broken` in their names must fail."""

import subprocess
import time

import conftest
import pytest


def forbidden(*args, **options):
    pytest.fail("the plugin has called a mock")


@pytest.fixture
def mocks(monkeypatch):
    monkeypatch.setattr(subprocess.Popen, "__init__", forbidden)
    monkeypatch.setattr(subprocess, "Popen", forbidden)
    monkeypatch.setattr(subprocess, "run", forbidden)
    monkeypatch.setattr(time, "sleep", forbidden)
    monkeypatch.setattr(time, "monotonic", lambda: 1000.0)


def test_broken_hook(monkeypatch):
    monkeypatch.setattr(conftest, "_fallback_notice_of", forbidden)


def test_broken_log(node, monkeypatch):
    monkeypatch.setattr(node, "log", forbidden)
    pytest.fail("the test's own failure")


def test_node(mocks, node):
    node.add_call_fault("mkdir:cluster/*=EIO")
    with pytest.raises(conftest.WaitTimeoutError):
        node.wait_injected(0.1)
    assert node.run("mkdir", node.tree / "cluster/c").returncode == 1


def test_tree(mocks, uo2cb_tree):
    assert (uo2cb_tree / "cluster").is_dir()


def test_lab(mocks, lab):
    assert lab.run(1, "echo", "hello").stdout == "hello\n"
