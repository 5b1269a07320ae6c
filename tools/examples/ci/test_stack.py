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


class Watch:
    """A control socket connection that receives the node's events."""

    def __init__(self, folder: pathlib.Path) -> None:
        (path,) = folder.glob("*.sock")
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.settimeout(10)
        # A socket path is limited to 107 bytes. The directory's path may be longer, so connect through /proc.
        opened = os.open(folder, os.O_PATH)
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
        folder = pathlib.Path(temporary.name)
        os.environ["UO2CB_RUNTIME_DIR"] = str(folder / "run")
        mount = folder / "o2cb"
        mount.mkdir()
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        nodes = f"n1=127.0.0.1:{port},n2=127.0.0.2:{port}"
        options = ["--heartbeat-mode", "user", "--nodes", nodes, "--local", "n1", "--region", "R"]
        subprocess.run(["uo2cb", "mount", mount, "--die-with-parent", *options], check=True)
        self.addCleanup(subprocess.check_call, ["uo2cb", "umount", str(mount)])
        self.cluster = mount / "cluster" / "c"
        self.watch = Watch(folder / "run")
        self.addCleanup(self.watch.close)

    def test_a_node_comes_and_goes(self) -> None:
        link = self.cluster / "heartbeat" / "R" / "n2"
        self.assertEqual(self.watch.up, [])
        # Here `ln` and `rm` act as the stack under test, which must be a separate process.
        with subprocess.Popen(["ln", "-s", self.cluster / "node" / "n2", link]) as stack:
            self.assertEqual(self.watch.event(), ("up", "n2", "R"))
        self.assertEqual(stack.returncode, 0)
        self.watch.send(request="status")
        (region,) = self.watch.next("status")["regions"]
        self.assertEqual([node["name"] for node in region["up"]], ["n2"])
        with subprocess.Popen(["rm", link]):
            self.assertEqual(self.watch.event(), ("down", "n2", "R"))


if __name__ == "__main__":
    unittest.main()
