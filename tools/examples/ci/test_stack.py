"""Tests a cluster stack through a node's control socket. `uo2cb help control-socket` describes the protocol.

Needs only uo2cb in PATH and the Python standard library. Run it with: python3 test_stack.py
"""

import json
import os
import pathlib
import socket
import subprocess
import tempfile
import unittest
from typing import Any

CLUSTER = "/sys/kernel/config/cluster/c"


class Watch:
    """A control socket connection that receives the node's events."""

    def __init__(self, path: pathlib.Path) -> None:
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.settimeout(60)
        # A socket path is limited to 107 bytes. The directory's path may be longer, so connect through /proc.
        opened = os.open(path.parent, os.O_PATH)
        self.socket.connect(f"/proc/self/fd/{opened}/{path.name}")
        os.close(opened)
        self.lines = self.socket.makefile(encoding="utf-8")
        self.send(request="watch")
        self.up = self.next("watching")["up"]

    def send(self, **line: object) -> None:
        self.socket.sendall(json.dumps(line).encode() + b"\n")

    def next(self, kind: str) -> Any:
        """Return the next message of this kind, skipping all others."""
        for line in map(json.loads, self.lines):
            if kind in line:
                return line[kind]
        raise EOFError("the node has exited")

    def event(self) -> tuple[str, str, str]:
        """Return the next event and acknowledge it. The call that caused the event blocks until then."""
        event = self.next("event")
        self.send(delivered=event["number"])
        return event["edge"], event["node"]["name"], event["region"]

    def close(self) -> None:
        self.lines.close()
        self.socket.close()


class Stack(unittest.TestCase):
    def setUp(self) -> None:
        temporary = tempfile.TemporaryDirectory()
        self.addCleanup(temporary.cleanup)
        # Root in an unprivileged container must allow the ptrace fallback.
        os.environ.setdefault("UO2CB_FALLBACK", "allow")

        folder = pathlib.Path(temporary.name) / "lab"
        lab = ["uo2cb", "lab", "--dir", str(folder)]
        subprocess.run([*lab, "up", "--nodes", "2", "--mode", "user", "--die-with-parent"], check=True)
        self.addCleanup(subprocess.check_call, [*lab, "down"])
        self.on_n1 = [*lab, "run", "n1", "--"]

        n1 = json.loads(subprocess.check_output([*lab, "status", "--json"]))["nodes"][0]
        self.watch = Watch(folder / "run" / f"{n1['pid']}.sock")
        self.addCleanup(self.watch.close)

    def test_a_node_comes_and_goes(self) -> None:
        link = f"{CLUSTER}/heartbeat/R/n2"
        self.assertEqual(self.watch.up, [])
        # Here `ln` and `rm` act as the stack under test, which must be a separate process.
        with subprocess.Popen([*self.on_n1, "ln", "-s", f"{CLUSTER}/node/n2", link]) as stack:
            self.assertEqual(self.watch.event(), ("up", "n2", "R"))
        self.assertEqual(stack.returncode, 0)
        self.watch.send(request="status")
        (region,) = self.watch.next("status")["regions"]
        self.assertEqual([node["name"] for node in region["up"]], ["n2"])
        with subprocess.Popen([*self.on_n1, "rm", link]):
            self.assertEqual(self.watch.event(), ("down", "n2", "R"))


if __name__ == "__main__":
    unittest.main()
