"""A command on a node, and its output."""

from __future__ import annotations

import contextlib
import io
import os
import shlex
import signal
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from ._agent import _Channel
from ._errors import (
    NodeExitedError,
    WaitTimeoutError,
)
from ._tree import _translate_newlines
from ._waiting import DEFAULT_TIMEOUT, POLL_INTERVAL, _deadline, _now, _sleep, _wait_readable

if TYPE_CHECKING:
    from ._host import _Host


# How long a command's other processes may keep its output open after it has exited, before `Process.wait` returns.
OUTPUT_GRACE_PERIOD = 5.0


class _Output:
    """A pipe for a command's output, which a thread copies to a file.

    The command must not get the file itself, because writing to /dev/stderr would truncate it.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._file = path.open("wb", buffering=0)
        self._lock = threading.Lock()
        reader, writer = os.pipe()
        # Unlike `os.read`, a raw file never waits, even if a library has patched `os`.
        self._reader = io.FileIO(reader)
        self.writer = open(writer, "wb")
        os.set_blocking(reader, False)
        threading.Thread(target=self._copy_until_closed, daemon=True).start()

    def _copy_until_closed(self) -> None:
        while self._copy():
            _wait_readable(self._reader.fileno(), None)
        self._reader.close()

    def _copy(self) -> bool:
        """Copy what the pipe holds. Return False once all writers have closed it."""
        with self._lock:
            data = None if self._file.closed else self._reader.read(1 << 20)
            if data is not None and not self._file.write(data):
                self._file.close()
        return not self._file.closed

    def is_closed(self) -> bool:
        return not self._copy()

    def data(self) -> bytes:
        self._copy()
        return self._path.read_bytes()

    def text(self) -> str:
        return _translate_newlines(self.data().decode(errors="replace"))


class Process:
    """A command that `Node.start` has started. It is killed when the node stops."""

    def __init__(self, node: _Host, args: list[str], input: str | bytes, cwd: str, env: Mapping[str, str]) -> None:
        __tracebackhide__ = True
        self.args = args
        self.returncode: int | None = None
        self._is_exit_logged = False
        self._node = node
        self._agent = node._connect()
        self._number = next(node._process_numbers)
        stdin_path = node.folder / f"{self._number}.stdin"
        stdin_path.write_bytes(input.encode(errors="surrogateescape") if isinstance(input, str) else input)

        node._mark_log(f"[{self._number}] $ {shlex.join(args)}")
        self._stdout, self._stderr = (_Output(node.folder / f"{self._number}.{name}") for name in ("stdout", "stderr"))
        with stdin_path.open("rb") as stdin, self._stdout.writer as stdout, self._stderr.writer as stderr:
            self._channel = _Channel(self._agent, ["spawn", args, cwd, dict(env)], [stdin, stdout, stderr])
        try:
            self.pid: int = self._channel.receive()
        except BaseException:
            self._channel.close()
            raise

    @property
    def stdout(self) -> str:
        """The standard output so far."""
        return self._stdout.text()

    @property
    def stderr(self) -> str:
        """The standard error so far."""
        return self._stderr.text()

    @property
    def stdout_bytes(self) -> bytes:
        return self._stdout.data()

    @property
    def stderr_bytes(self) -> bytes:
        return self._stderr.data()

    def poll(self) -> int | None:
        """Return the exit status, or None if the command still runs. Death by signal N is reported as -N."""
        with contextlib.suppress(WaitTimeoutError):
            self.wait(0)
        return self.returncode

    def wait(self, timeout: float | None = DEFAULT_TIMEOUT) -> int:
        """Wait for the command to exit, and return its status. After a timeout, the command keeps running."""
        __tracebackhide__ = True
        deadline = _deadline(timeout)
        if self.returncode is None:
            if self._agent.is_closed():
                raise self._agent.exit_error()
            if not self._channel.has_reply(timeout):
                raise WaitTimeoutError(f"{shlex.join(self.args)}: still running after {timeout:g} s")
            self.returncode = int(self._channel.receive())
            self._channel.close()
            self._wait_for_output(min(deadline, _now() + OUTPUT_GRACE_PERIOD))
            self._node._mark_log(self._describe(f"exit status {self.returncode}"))
            self._is_exit_logged = True
        return self.returncode

    def _close(self) -> None:
        """Record the final status. The node is being closed, which kills a command that still runs."""
        if self.returncode is None:
            self.returncode = -signal.SIGKILL.value
            with contextlib.suppress(NodeExitedError):
                if self._channel.has_reply(0):
                    self.returncode = int(self._channel.receive())
        self._channel.close()

    def _wait_for_output(self, deadline: float) -> None:
        """Wait for a process such as the `tee` of `exec > >(tee log)`, but not for a daemon, which leaves the group."""
        with contextlib.suppress(ProcessLookupError, NodeExitedError):
            while _now() < deadline and not (self._stdout.is_closed() and self._stderr.is_closed()):
                self._agent.request("signal_group", self.pid, 0)
                _sleep(POLL_INTERVAL)

    def send_signal(self, number: int) -> None:
        """Send a signal to the command's process group, as a terminal would."""
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                self._agent.request("signal_group", self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def _describe(self, state: str) -> str:
        lines = [f"| {line}" for line in self.stdout.splitlines() + self.stderr.splitlines()]
        return "\n".join(f"[{self._number}] {line}" for line in [*lines, state])
