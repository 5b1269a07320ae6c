"""A pytest fixture for testing a cluster stack in a lab. Copy this file next to your tests. Needs uo2cb in PATH.

A test that uses the `lab` fixture gets three nodes, which are stopped when the test finishes. The test fails if the
stack violates a rule (see `uo2cb help writing-a-stack`), even if its own assertions pass.

For a different lab, pass options of `uo2cb lab up`: @pytest.mark.lab("--nodes 5 --mode user --net namespaces")"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

# The descriptive names of the rules that a lab checks.
NAMES = {
    "alive": "live node evicted",
    "unknown": "premature join",
    "former life": "stale link",
    "kernel": "kernel crash",
}


class Lab:
    """A lab in a new directory, controlled through `uo2cb lab` (see `uo2cb help labs`)."""

    def __init__(self, options: str, folder: Path) -> None:
        self.folder = folder
        self.call(f"up --die-with-parent {options}")
        status = self.status()
        self.region: str = status["regions"][0]["name"]
        self.nodes = " ".join(node["name"] for node in status["nodes"])

    def call(self, words: str) -> str:
        """Run `uo2cb lab` with these arguments, such as "kill 3" or "wait agreed R". Return its output."""
        __tracebackhide__ = True
        command: list[str | Path] = ["uo2cb", "lab", "--dir", self.folder, *words.split()]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        if done.returncode != 0:
            pytest.fail(f"lab {words}: {done.stderr.strip()}")
        return done.stdout

    def kill(self, node: int) -> None:
        """Crash a node, as a power failure would."""
        self.call(f"kill {node}")

    def stop(self, node: int) -> None:
        """Shut a node down cleanly."""
        self.call(f"stop {node}")

    def start(self, node: int) -> None:
        """Restart a node that was stopped, killed or fenced."""
        self.call(f"start {node}")

    def pause(self, node: int) -> None:
        self.call(f"pause {node}")

    def resume(self, node: int) -> None:
        self.call(f"resume {node}")

    def partition(self, node: int, other: int | None = None) -> None:
        """Isolate a node from one other node, or from all. Needs --net namespaces."""
        self.call(f"cut {node} {other or ''}")

    def heal(self) -> None:
        """Remove all network faults."""
        self.call("heal")

    def set_disk_faults(self, node: int, faults: str) -> None:
        """Replace the faults of a node's disks, for example with "hang", "eio" or "none"."""
        self.call(f"disk {node} {faults}")

    def sleep(self, seconds: float) -> None:
        """Let time pass on the lab's clock."""
        self.call(f"sleep {round(seconds * 1000)}ms")

    def wait(self, condition: str, timeout: float | None = None) -> None:
        """Wait for a condition of `uo2cb lab wait`. The timeout is in seconds on the lab's clock."""
        self.call(f"wait {condition}" + ("" if timeout is None else f" --timeout {round(timeout * 1000)}ms"))

    def wait_up(self, node: int, timeout: float | None = None) -> None:
        self.wait(f"up {node}", timeout)

    def wait_down(self, node: int, timeout: float | None = None) -> None:
        self.wait(f"down {node}", timeout)

    def wait_fenced(self, node: int, timeout: float | None = None) -> None:
        self.wait(f"fenced {node}", timeout)

    def wait_agreed(self, timeout: float | None = None) -> None:
        """Wait until each running node sees exactly the running nodes as up in the first region."""
        self.wait(f"agreed {self.region}", timeout)

    def command(self, node: int | str, *command: str | Path) -> list[str | Path]:
        """Return subprocess arguments that run a command on a node, in the same environment as `uo2cb lab check`."""
        own = {"LAB": self.folder, "NODE": f"n{node}", "NODES": self.nodes, "REGION": self.region}
        variables = [f"UO2CB_{name}={value}" for name, value in own.items()]
        return ["env", *variables, "uo2cb", "lab", "run", str(node), "--join", "--", *command]

    def status(self) -> dict[str, Any]:
        """Return the output of `uo2cb lab status --json`. `uo2cb help control-socket-and-json` lists the keys."""
        status: dict[str, Any] = json.loads(self.call("status --json"))
        return status

    def broken(self) -> list[str]:
        """Describe each violation, and each period that went unchecked because the lab was starved of CPU."""
        status = self.status()
        failures = [
            f"FAIL  {NAMES.get(one['rule'], 'violation')} [{one['rule']}]: {one['text']} (at {one['time']})"
            for one in status["broken"]
        ]
        gaps = [
            f"INCONCLUSIVE  rules not checked from {one['from']} to {one.get('to') or 'now'}: "
            f"the lab could not observe {', '.join(one['nodes'])}"
            for one in status["blind"]
        ]
        return failures + gaps


@pytest.fixture
def lab(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Lab]:
    marker = request.node.get_closest_marker("lab")
    (options,) = marker.args if marker else ["--nodes 3 --mode user"]
    lab = request.node.uo2cb_lab = Lab(options, tmp_path / "lab")
    try:
        yield lab
        # pytest shows this output only if the test failed.
        print(*lab.broken(), f"logs: {lab.folder}", sep="\n")
    finally:
        lab.call("down --keep")


@pytest.hookimpl(trylast=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Fail a passing test if the stack violated a rule. Items without a lab, such as doctests, are ignored."""
    lab = getattr(item, "uo2cb_lab", None)
    broken = lab.broken() if lab else []
    if broken:
        pytest.fail("\n".join(broken), pytrace=False)


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "lab(options): options for `uo2cb lab up`")
