"""The pytest fixtures of uo2cb. See `uo2cb help testing-a-tool`.

`node` is an empty node in a sandbox, for testing a tool. `lab` is a cluster of three nodes, for testing a cluster
stack. A marker of the same name passes options to `uo2cb run` or `uo2cb lab up`:

    @pytest.mark.lab("--nodes 5 --mode user --net namespaces")

If you have installed the uo2cb wheel, pytest loads this plugin by itself. Otherwise, put uo2cb in PATH, and save the
output of `uo2cb examples ci/conftest.py` as conftest.py next to your tests. That is the whole plugin in one file.
"""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Callable, Generator, Iterator
from pathlib import Path
from typing import Any

import pytest

from ._errors import (
    CommandError,
    Error,
    InconclusiveError,
    NodeExitedError,
    UnsupportedError,
    UnusedFaultError,
    UsageError,
    ViolationError,
    WaitTimeoutError,
)
from ._lab import NAMES, Lab
from ._node import Node
from ._process import OUTPUT_GRACE_PERIOD, Process
from ._program import ERROR_RECORD_ENV, NODE_COMMAND_ENV, find_program
from ._records import Call, CallFault, Event
from ._tree import TreePath
from ._waiting import DEFAULT_TIMEOUT, POLL_INTERVAL, wait_until

__all__ = [
    "Call",
    "CallFault",
    "CommandError",
    "DEFAULT_TIMEOUT",
    "ERROR_RECORD_ENV",
    "Error",
    "Event",
    "InconclusiveError",
    "Lab",
    "MAX_REPORTED_LINES",
    "NAMES",
    "NODE_COMMAND_ENV",
    "Node",
    "NodeExitedError",
    "OUTPUT_GRACE_PERIOD",
    "POLL_INTERVAL",
    "Process",
    "TreePath",
    "UnsupportedError",
    "UnusedFaultError",
    "UsageError",
    "ViolationError",
    "WaitTimeoutError",
    "find_program",
    "lab",
    "node",
    "pytest_configure",
    "pytest_runtest_call",
    "pytest_runtest_makereport",
    "start_node",
    "wait_until",
]

# How many lines of a log the report of a failed test shows.
MAX_REPORTED_LINES = 200


# The nodes and labs of a test. The key belongs to this module, so a conftest.py with another version of these fixtures
# never sees them, and the hooks below never see that file's labs.
_STARTED = pytest.StashKey["list[Node | Lab]"]()


def _marker_options(request: pytest.FixtureRequest, name: str, default: str) -> str:
    marker = request.node.get_closest_marker(name)
    if marker is None:
        return default
    if marker.kwargs or len(marker.args) != 1 or not isinstance(marker.args[0], str):
        raise UsageError(f'the marker takes one string of options, as in @pytest.mark.{name}("--trace")', 2)
    return marker.args[0]


@pytest.fixture
def start_node(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Callable[[str], Node]]:
    """A function that starts a node with options of `uo2cb run`. Use it for options that the test has to compute."""
    folders: list[Path] = []
    with contextlib.ExitStack() as cleanup:

        def start(options: str = "") -> Node:
            __tracebackhide__ = True
            folders.append(tmp_path / f"node{len(folders) + 1}")
            try:
                node = Node(f"{options} --share {shlex.quote(str(tmp_path))}", folders[-1])
            except UnsupportedError as error:
                pytest.skip(str(error))
            cleanup.callback(node.close)
            request.node.stash.setdefault(_STARTED, []).append(node)
            return node

        yield start


@pytest.fixture
def node(request: pytest.FixtureRequest, start_node: Callable[[str], Node]) -> Node:
    """An empty node in a sandbox. The test fails if one of its call faults was never injected."""
    return start_node(_marker_options(request, "node", ""))


@pytest.fixture
def lab(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Lab]:
    """Three nodes with user heartbeat. The test fails if the stack violates a rule of `uo2cb help writing-a-stack`."""
    options = _marker_options(request, "lab", "--nodes 3 --mode user")
    with contextlib.closing(Lab(options, tmp_path / "lab")) as lab:
        request.node.stash.setdefault(_STARTED, []).append(lab)
        yield lab


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "lab(options): options for `uo2cb lab up`")
    config.addinivalue_line("markers", "node(options): options for `uo2cb run`")


@pytest.hookimpl(trylast=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Check the nodes and labs of a test that has passed so far. In a fixture, a failure would count as an error."""
    for started in item.stash.get(_STARTED, []):
        try:
            started.check()
        except Error as error:
            raise pytest.fail.Exception(str(error), pytrace=False) from None


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Add the merged logs to the report of a failed test."""
    outcome = yield
    report: pytest.TestReport = outcome.get_result()
    if report.failed:
        for started in item.stash.get(_STARTED, []):
            report.sections.append((f"uo2cb log of {started.folder.name}", _log_section(started)))
    if report.when == "teardown":
        # Another plugin may run the test again.
        item.stash[_STARTED] = []


def _log_section(started: Node | Lab) -> str:
    # An exception would abort the whole test session.
    try:
        lines = started.log().splitlines()
    except (Error, OSError, ValueError) as error:
        lines = [f"cannot read the log: {error}"]

    omitted = len(lines) - MAX_REPORTED_LINES
    if omitted > 0:
        lines[:omitted] = [f"({omitted} earlier lines)"]
    return "\n".join([*lines, f"logs: {started.folder}"])
