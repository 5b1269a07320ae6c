"""The fixtures work in a suite that patches or mocks what they use."""

import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from unittest import mock


def test_mock_of_the_package(start_node):
    stub = mock.MagicMock()
    with mock.patch.dict(sys.modules, {"gevent": stub, "gevent.monkey": stub.monkey}):
        assert start_node().run("false").returncode == 1
    assert stub.mock_calls == []


def test_mock_of_the_signal_functions(lab):
    with mock.patch("signal.getsignal", return_value=signal.SIG_IGN) as getter, mock.patch("signal.signal") as setter:
        lab.kill(3)
    assert getter.mock_calls == setter.mock_calls == []


def test_call_from_a_thread(lab):
    with ThreadPoolExecutor() as pool:
        assert pool.submit(lab.run, 1, "false").result().returncode == 1


def test_output_of_a_command(node):
    assert node.run("echo", "text").stdout == "text\n"
