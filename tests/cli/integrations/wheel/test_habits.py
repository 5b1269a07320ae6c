"""Tests that a node follows the habits of subprocess and pathlib."""

import os
import signal
import socket
from pathlib import Path

import pytest
import uo2cb

pytestmark = pytest.mark.uo2cb_node("--heartbeat-mode user --nodes n1=10.0.0.1,n2=10.0.0.2 --local n1 --region R")


@pytest.fixture
def shared(uo2cb_module_node):
    return uo2cb_module_node


def test_lists_paths_and_no_timeout(shared):
    done = shared.run(["sh", "-c", 'echo "$1" $A', "sh", Path("a b")], env={"A": Path("/p")}, timeout=None)
    assert (done.args[-1], done.stdout) == ("a b", "a b /p\n")
    assert shared.run(["echo"], b"a", capture_output=True, text=True).stdout == "a\n"
    assert shared.start(["true"]).wait(None) == 0
    assert "n1" in shared.call(["status"], timeout=None)
    shared.wait("down n2", timeout=None)


def test_bytes(shared):
    data = bytes(range(256)) + b"\r\n"
    assert shared.run("cat", input=data).stdout == data
    assert shared.run("printf", r"\377", text=False).stdout == b"\xff"
    assert shared.run("cat", input=b"a", text=True).stdout == "a"

    file = shared.tree / "/run/file"
    file.write_bytes(data)
    assert file.read_bytes() == data


@pytest.mark.parametrize("options", [{"shell": True}, {"capture_output": False}, {"env": {"A": None}}])
def test_unsupported_arguments_are_errors(shared, options):
    with pytest.raises(TypeError):
        shared.run("true", **options)


def test_pathlib_methods(shared):
    cluster = shared.tree / "cluster/c"
    first, second = cluster / "node/n1", cluster / "node/n2"
    assert cluster.glob("node/*/num") == cluster.rglob("num") == [first / "num", second / "num"]
    assert sorted([second, first]) == [first, second]

    link = cluster / "heartbeat/R/n1"
    link.symlink_to(first)
    assert (link.is_symlink(), first.is_symlink(), first.is_file(), (first / "num").is_file()) == (1, 0, 0, 1)
    link.unlink()
    link.unlink(missing_ok=True)
    with pytest.raises(FileNotFoundError):
        link.unlink()

    (shared.tree / "/run/a/b").mkdir(parents=True)
    first.mkdir(exist_ok=True)
    with pytest.raises(FileExistsError):
        first.mkdir()


def test_trace_is_unescaped(shared):
    value = b"a\\n\n\t\x01\xff\xc3\xa9"
    with pytest.raises(OSError):
        (shared.tree / "cluster/c/fence_method").write_bytes(value)
    assert os.fsencode(shared.trace("write")[-1].value) == value

    (shared.tree / "cluster/c/node/a\\b").mkdir()
    (shared.tree / "cluster/c/node/a\\b").rmdir()
    assert shared.trace("rmdir")[-1].path == "cluster/c/node/a\\b"


def test_unknown_trace_name_is_an_error(shared):
    with pytest.raises(uo2cb.UsageError, match="unknown call 'store'.*write"):
        shared.trace("mkdir", "store")


def test_second_node_joins_the_network(shared, uo2cb_start_node):
    other = uo2cb_start_node(f"--net {shared.pid} --local n2")
    command = ["readlink", "/proc/self/ns/net"]
    assert other.run(command, check=True).stdout == shared.run(command).stdout


def test_processes_of_a_closed_node_have_finished(uo2cb_start_node):
    node = uo2cb_start_node("")
    exited = node.start("false")
    exited.wait()
    running = node.start("sleep", "1000")

    node.close()

    for process, status in (exited, 1), (running, -signal.SIGKILL):
        process.terminate()
        process.kill()
        assert process.wait() == process.poll() == status
    assert "has not exited" in node.log()


@pytest.mark.parametrize("timeout", [0, 30])
def test_default_socket_timeout_has_no_effect(uo2cb_start_node, request, timeout):
    request.addfinalizer(lambda: socket.setdefaulttimeout(None))
    socket.setdefaulttimeout(timeout)
    file = uo2cb_start_node("").tree / "/run/file"
    text = "x" * (1 << 20)

    file.write_text(text)

    assert file.read_text() == text
