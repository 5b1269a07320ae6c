"""A failed command must not pass, whatever else reaps the test's children."""

import os
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import conftest
import pytest


def assert_failures_are_reported(node, lab):
    assert node.run("false").returncode == 1
    assert lab.run(1, "false").returncode == 1
    for _ in range(10):
        with pytest.raises(conftest.WaitTimeoutError):
            lab.wait_up(1, 0.01)


@pytest.fixture
def ignored_sigchld():
    previous = signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    yield
    signal.signal(signal.SIGCHLD, previous)


def test_ignored_sigchld(ignored_sigchld, node, lab):
    assert_failures_are_reported(node, lab)
    assert signal.getsignal(signal.SIGCHLD) == signal.SIG_IGN


def test_status_arrives_in_another_thread(ignored_sigchld, lab):
    with ThreadPoolExecutor() as pool:
        assert len(pool.submit(lab.status).result()["nodes"]) == 3


def test_gevent_reaps_children(node, lab):
    assert os.fork.__module__ == "gevent.os"
    subprocess.run(["true"], check=True)
    assert_failures_are_reported(node, lab)


def test_gevent_runs_other_threads_during_a_wait():
    event = threading.Event()
    threading.Timer(0.1, event.set).start()
    conftest.wait_until(event.is_set)
