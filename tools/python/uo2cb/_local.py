"""Nodes whose tree the test's own process can use."""

from __future__ import annotations

import contextlib
import json
import os
import shlex
import socket
import threading
import weakref
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ._agent import _Agent, _agent_command
from ._errors import (
    NodeExitedError,
)
from ._log import _Log
from ._node import Node
from ._program import (
    Words,
    _run_program,
    find_program,
)
from ._waiting import DEFAULT_TIMEOUT, wait_until

# A test may replace `socket.socket`.
_Socket = socket.socket


class _ControlSocket:
    """The control socket of the node in a runtime directory. Sending opens no file, because a test may mock that."""

    def __init__(self, runtime_dir: Path) -> None:
        # Of several nodes, the one that the sandbox started is the oldest.
        name = min(runtime_dir.glob("*.sock"), key=lambda path: path.stat().st_mtime_ns).name
        # The socket's own path may be too long for an address.
        directory = os.open(runtime_dir, os.O_PATH)
        self.close = weakref.finalize(self, os.close, directory)
        self._address = f"/proc/self/fd/{directory}/{name}"

    def send(self, request: object) -> Any:
        """Return the response, or None if the node has exited."""
        with contextlib.suppress(ConnectionError, FileNotFoundError), _Socket(socket.AF_UNIX) as daemon:
            daemon.settimeout(DEFAULT_TIMEOUT)
            daemon.connect(self._address)
            daemon.sendall(json.dumps(request).encode() + b"\n")
            with daemon.makefile("rb") as lines:
                return json.loads(lines.readline() or "null")
        return None


class _LocalNode(Node):
    """A node that the test reaches without an agent. Only commands need one, so the first command starts it."""

    tree: Path  # type: ignore[assignment]

    def __init__(self, options: Words, folder: Path) -> None:
        __tracebackhide__ = True
        self._agent: _Agent | None = None
        self._agent_lock = threading.Lock()
        self._is_closed = False
        super().__init__(options, folder)

    def _find_node(self, runtime_dir: Path, tree: Path) -> dict[str, Any]:
        """Find the node's control socket, and return its status."""
        self.tree = tree
        self._variables = {"UO2CB_RUNTIME_DIR": str(runtime_dir), "UO2CB_MOUNT": str(tree)}
        self._socket = _ControlSocket(runtime_dir)

        status = self.status()
        self.pid = self._daemon_pid = status["pid"]
        self._sysfs: str = status["mounts"]["sysfs"]
        return status

    def _look_up(self, name: str) -> None:
        if not self._is_closed:
            with contextlib.suppress(OSError):
                os.stat(f"{self._sysfs}/{name}")

    def _environment(self) -> Mapping[str, str]:
        path = os.environ.get("PATH", os.defpath) + os.pathsep + str(find_program().parent)
        return {**os.environ, **self._variables, "PATH": path}

    def _connect(self) -> _Agent:
        with self._agent_lock:
            if self._is_closed:
                raise self._exit_error()
            if self._agent is None:
                self._agent = _Agent("agent", [*_agent_command(), "local"], os.environ, self.folder / "agent.stderr")
            return self._agent

    def _control(self, **request: object) -> Any:
        __tracebackhide__ = True
        if self._is_closed:
            raise self._exit_error()
        response = self._socket.send(request)
        if response is None:
            raise self._exit_error()
        return response

    def _exit_error(self) -> NodeExitedError:
        return NodeExitedError("the node has been stopped", 0)

    def _stop_commands(self) -> None:
        # A command that waits behind a blocked call may be unable to exit.
        with contextlib.suppress(NodeExitedError):
            self.clear_call_faults()
        self._close_processes()
        if self._agent is not None:
            self._agent.close()


class MountedNode(_LocalNode):
    """A node with these options of `uo2cb mount`. `tree` is its mount point in the new directory `folder`."""

    def _start_node(self, options: list[str]) -> None:
        __tracebackhide__ = True
        tree, sysfs, runtime_dir = (self.folder / name for name in ("config", "sysfs", "runtime"))
        for directory in tree, sysfs, runtime_dir:
            directory.mkdir(mode=0o700)
        self._log_path = self.folder / "node.log"

        args: list[str | Path] = ["mount", tree, "--sysfs", sysfs, "--owner", str(os.getpid())]
        args += ["--log", self._log_path, "--log-format", "json", "--trace"]
        args += [word for word in options if word != "--trace"]
        _run_program(shlex.join(["mount", *options]), args, {"UO2CB_RUNTIME_DIR": str(runtime_dir)})

        self._find_node(runtime_dir, tree)
        self._log = _Log(self._log_path, self._look_up, self._has_exited)

    def close(self) -> None:
        """Stop the node and all its commands, and unmount the tree. The log can still be read."""
        try:
            self._stop_commands()
        finally:
            with contextlib.suppress(NodeExitedError):
                self._control(request="stop")
            wait_until(self._has_exited, what="the node to stop")
            self._is_closed = True
            self._socket.close()

    def _has_exited(self) -> bool:
        # The daemon is no child of this process, and may stay a zombie.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            stat = Path(f"/proc/{self._daemon_pid}/stat").read_bytes()
            return self._is_closed or stat.rpartition(b") ")[2].startswith(b"Z")
        return True

    def _exit_error(self) -> NodeExitedError:
        wait_until(self._has_exited, what="the node to stop")
        if b'"what":"fenced"' in self._log_path.read_bytes():
            return NodeExitedError("the node has fenced itself", 86)
        return super()._exit_error()
