"""A cluster of several nodes."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
from pathlib import Path
from typing import Any

from ._errors import (
    InconclusiveError,
    ViolationError,
)
from ._program import ERROR_RECORD_ENV, _command_error, _duration, find_program

# The rules that a lab checks, by their values in JSON.
NAMES = {
    "alive": "live node evicted [live-eviction]",
    "unknown": "premature join [premature-join]",
    "former life": "stale link [stale-link]",
    "kernel": "kernel crash [kernel-crash]",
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
        command: list[str | Path] = [find_program(), "lab", "--dir", self.folder, *shlex.split(words)]
        env = {**os.environ, **ERROR_RECORD_ENV}
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", errors="replace", env=env
        )
        if done.returncode != 0:
            raise _command_error(f"lab {words}", done.returncode, done.stderr)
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
        self.call(f"partition {node} {other or ''}")

    def heal(self) -> None:
        """Remove all network faults."""
        self.call("heal")

    def set_disk_faults(self, node: int, faults: str) -> None:
        """Replace the faults of a node's disks, for example with "hang", "eio" or "none"."""
        self.call(f"disk-fault {node} {faults}")

    def add_call_fault(self, node: int, rule: str) -> None:
        """Make calls on a node's trees fail, wait or hang, as in "symlink:R/*=ENOMEM@2"."""
        self.call(f"call-fault {node} {shlex.quote(rule)}")

    def sleep(self, seconds: float) -> None:
        """Let time pass on the lab's clock."""
        self.call(f"sleep {_duration(seconds)}")

    def wait(self, condition: str, timeout: float | None = None) -> None:
        """Wait for a condition of `uo2cb lab wait`. The timeout is in seconds on the lab's clock."""
        self.call(f"wait {condition}" + ("" if timeout is None else f" --timeout {_duration(timeout)}"))

    def wait_up(self, node: int, timeout: float | None = None) -> None:
        self.wait(f"up {node}", timeout)

    def wait_down(self, node: int, timeout: float | None = None) -> None:
        self.wait(f"down {node}", timeout)

    def wait_fenced(self, node: int, timeout: float | None = None) -> None:
        self.wait(f"fenced {node}", timeout)

    def wait_agreed(self, timeout: float | None = None) -> None:
        """Wait until each running node sees exactly the running nodes as up in the first region."""
        self.wait(f"agreed {self.region}", timeout)

    def command(self, node: int | str, *command: str | Path, log: bool = False) -> list[str | Path]:
        """Return subprocess arguments that run a command on a node, in the same environment as `uo2cb lab check`.

        With `log`, the output also appears in the merged log, and the process lasts until its output is closed.
        """
        own = {"LAB": self.folder, "NODE": f"n{node}", "NODES": self.nodes, "REGION": self.region}
        variables = [f"UO2CB_{name}={value}" for name, value in own.items()]
        options = ["--shared-namespaces", "--log"] if log else ["--shared-namespaces"]
        return ["env", *variables, find_program(), "lab", "run", str(node), *options, "--", *command]

    def status(self) -> dict[str, Any]:
        """Return the output of `uo2cb lab status --json`. `uo2cb help control-socket-and-json` lists the keys."""
        status: dict[str, Any] = json.loads(self.call("status --json"))
        return status

    def broken(self) -> list[str]:
        """Describe each violation, and each period that went unchecked because the lab was starved of CPU."""
        status = self.status()
        failures = [
            f"FAIL  {NAMES.get(one['rule'], one['rule'])}: {one['text']} (at {one['time']})" for one in status["broken"]
        ]
        gaps = [
            f"INCONCLUSIVE  rules not checked from {one['from']} to {one.get('to') or 'now'}: "
            f"the lab could not observe {', '.join(one['nodes'])}"
            for one in status["blind"]
        ]
        return failures + gaps

    def check(self) -> None:
        """Raise an error if a rule was violated or went unchecked. The fixture calls this after the test."""
        problems = self.broken()
        if problems and problems[0].startswith("FAIL"):
            raise ViolationError("\n".join(problems))
        if problems:
            raise InconclusiveError("\n".join(problems))

    def log(self) -> str:
        """Return the faults, the violations and the logs of all nodes, merged by time."""
        return self.call("logs")

    def close(self) -> None:
        """Stop the lab, and keep its logs."""
        self.call("down --keep")
