"""The node of the `uo2cb run` in which pytest itself runs."""

from __future__ import annotations

import contextlib
import fcntl
import functools
import os
import re
import shlex
import struct
from pathlib import Path

from ._errors import (
    UsageError,
    WaitTimeoutError,
)
from ._local import _LocalNode
from ._log import _Log, _parse_log
from ._node import CONFIG_PATH
from ._options import _group_options
from ._program import (
    _USING_FALLBACK,
    NODE_COMMAND_ENV,
    _run_program,
)
from ._records import Call, Event
from ._waiting import wait_until

# A test may change the environment.
_STARTUP_ENV = dict(os.environ)
_IS_IN_SANDBOX = os.path.isdir("/run/world/trees")
# How long a failure report waits for a line that the node may have suppressed, in seconds.
_SUPPRESSED_LINE_TIMEOUT = 1.0
_RESET_RECORD = re.compile(rb'^(\{"about":"reset"|\S+ INFO +reset \d+ done).*\n', re.MULTILINE)
# The layout of struct flock.
_FLOCK_FORMAT = "hhqqi4x"


@functools.cache
def _surrounding_runtime_dir() -> Path | None:
    """Return the runtime directory of the node in whose sandbox or ptrace fallback this process runs."""
    if _IS_IN_SANDBOX:
        return Path("/run/uo2cb")

    # The variables alone could also name a node that serves this host.
    if _STARTUP_ENV.get("UO2CB_MOUNT") == CONFIG_PATH and "UO2CB_RUNTIME_DIR" in _STARTUP_ENV:
        if b"\nTracerPid:\t0\n" not in Path("/proc/self/status").read_bytes():
            return Path(_STARTUP_ENV["UO2CB_RUNTIME_DIR"])
    return None


def _surrounding_fallback_notice() -> str | None:
    """Return a line for pytest's summary if this process itself runs in the ptrace fallback."""
    if _IS_IN_SANDBOX or _surrounding_runtime_dir() is None:
        return None
    return f"uo2cb: the surrounding node is {_USING_FALLBACK}, which does not isolate the host (uo2cb help platforms)"


def _changes_to_reset() -> set[str] | None:
    """Return a line for each thing that a reset of the surrounding node would restore, or None without that node."""
    runtime_dir = _surrounding_runtime_dir()
    if runtime_dir is None or not any(runtime_dir.glob("*.sock")):
        return None
    variables = {"UO2CB_RUNTIME_DIR": str(runtime_dir), "UO2CB_MOUNT": CONFIG_PATH, **NODE_COMMAND_ENV}
    stdout, _ = _run_program("reset", ["reset", "--list-changes"], variables)
    return set(stdout.splitlines())


def _whole_file_lock(kind: int) -> bytes:
    return struct.pack(_FLOCK_FORMAT, kind, os.SEEK_SET, 0, 0, 0)


@functools.cache
def _lock_log(path: Path) -> int:
    """Hold a read lock on the log until this process exits. Return the descriptor."""
    descriptor = os.open(path, os.O_RDONLY)
    fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, _whole_file_lock(fcntl.F_RDLCK))
    return descriptor


def _is_log_shared(path: Path) -> bool:
    """Whether another pytest process uses the same log. The records do not say which node wrote them."""
    conflict = fcntl.fcntl(_lock_log(path), fcntl.F_OFD_GETLK, _whole_file_lock(fcntl.F_WRLCK))
    kind: int = struct.unpack(_FLOCK_FORMAT, conflict)[0]
    return kind != fcntl.F_UNLCK


class _LogSinceReset(_Log):
    """One test's part of the surrounding node's log. That log may be text, lack the trace, or be out of reach."""

    def __init__(self, node: SurroundingNode, path: str | None) -> None:
        super().__init__(Path(path or os.devnull), node._look_up, lambda: node._is_closed)
        self._node = node
        self._is_readable = self._path.is_file() and os.access(self._path, os.R_OK)
        self._offset = self._path.stat().st_size if self._is_readable else 0
        self._was_shared = self._is_readable and _is_log_shared(self._path)
        self._earlier_events = 0
        self.is_json = self.has_trace = False
        self._first_mark = self.mark("")

    def skip_to_reset(self) -> None:
        """Find the record of the reset that has followed the constructor. The node writes it before it answers."""
        data = self._data()
        record = _RESET_RECORD.search(data)
        if record is None:
            self._is_readable = False
            return

        self.is_json = record[0].startswith(b"{")
        self.has_trace = self._first_mark.encode() in data[: record.start()]
        self._offset += record.end()
        if self.is_json and not self.has_trace:
            self._earlier_events = self._node.status()["events"]

    def events(self) -> list[Event]:
        __tracebackhide__ = True
        self._check_not_shared()
        if not self.is_json:
            raise UsageError("events() needs `uo2cb run --log FILE --log-format json -- pytest`", 2)
        return super().events()

    def calls(self, daemon_pid: int) -> list[Call]:
        __tracebackhide__ = True
        self._check_not_shared()
        if not (self.is_json and self.has_trace):
            raise UsageError("trace() needs `uo2cb run --trace --log FILE --log-format json -- pytest`", 2)
        return super().calls(daemon_pid)

    def has_injected(self, rule: str) -> bool:
        self._check_not_shared()
        return super().has_injected(rule)

    def merged(self) -> list[str]:
        self._check_not_shared()
        note = [] if self._is_readable else ["(to see the node's log here, give `uo2cb run` the option --log FILE)"]
        return note + super().merged()

    def _check_not_shared(self) -> None:
        __tracebackhide__ = True
        if self._was_shared or (self._is_readable and _is_log_shared(self._path)):
            raise UsageError(
                f"another pytest process uses the log {self._path}; give each `uo2cb run` its own --log FILE", 2
            )

    def _data(self) -> bytes:
        if not self._is_readable:
            return b""
        with self._path.open("rb") as file:
            file.seek(self._offset)
            data = file.read()

        next_reset = _RESET_RECORD.search(data) if self._has_stopped() else None
        return data[: next_reset.start()] if next_reset else data

    def _wait_for_writer(self) -> None:
        if self.has_trace:
            return super()._wait_for_writer()
        if self._has_stopped() or not self._is_readable:
            return

        # Without the trace, a mark leaves no line. But the status tells which lines must still arrive.
        status = self._node.status()
        if self.is_json:
            count = status["events"] - self._earlier_events
            wait_until(lambda: sum("edge" in one for one in _parse_log(self._data())) >= count, what="the node's log")
        if status["refusals"]:
            line = status["refusals"][-1]["line"]
            with contextlib.suppress(WaitTimeoutError):
                wait_until(
                    lambda: any(line in one.get("message", "") for one in _parse_log(self._data())),
                    _SUPPRESSED_LINE_TIMEOUT,
                )


class SurroundingNode(_LocalNode):
    """The node of the `uo2cb run` in which this process runs, after `uo2cb reset`.

    `tree` is the real /sys/kernel/config. The only options are --call-fault and --trace.
    """

    def _start_node(self, options: list[str]) -> None:
        __tracebackhide__ = True
        runtime_dir = _surrounding_runtime_dir()
        if runtime_dir is None:
            raise UsageError("there is no surrounding node; use `uo2cb run -- pytest`", 2)
        if "UO2CB_LAB" in _STARTUP_ENV and "UO2CB_NODE" in _STARTUP_ENV:
            raise UsageError("pytest runs in `lab run`, and a lab's node cannot be reset; use `uo2cb run`", 2)
        # Reject an invalid option before the reset changes anything.
        self._call_fault_rules(options)

        self._lock = (runtime_dir / "pytest.lock").open("wb")
        try:
            self._take_lock()
            log = _LogSinceReset(self, self._find_node(runtime_dir, Path(CONFIG_PATH))["log"])
            _run_program("reset", ["reset"], {**self._variables, **NODE_COMMAND_ENV})
            log.skip_to_reset()
            self._log = log
            self._has_trace = log.has_trace
            self._apply_options(options)
        except BaseException:
            self._lock.close()
            raise

    def _apply_options(self, options: list[str]) -> None:
        __tracebackhide__ = True
        rules = self._call_fault_rules(options)
        if "--trace" in options and not self._has_trace:
            raise UsageError("--trace cannot be applied to a running node; use `uo2cb run --trace --log FILE`", 2)
        if rules:
            self.add_call_fault(*rules)

    def close(self) -> None:
        """Kill the test's commands, and remove its call faults. The node keeps its state until the next reset."""
        if self._is_closed:
            return
        try:
            self._stop_commands()
        finally:
            self._is_closed = True
            self._socket.close()
            # Closing alone would not release the lock if a forked child of the test has a copy of the file.
            fcntl.flock(self._lock, fcntl.LOCK_UN)
            self._lock.close()

    def _take_lock(self) -> None:
        __tracebackhide__ = True
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise UsageError(
                "another fixture or process is using the only node of this `uo2cb run`; "
                "use one node fixture at a time, or run pytest outside `uo2cb run`",
                2,
            ) from None

    @staticmethod
    def _call_fault_rules(options: list[str]) -> list[str]:
        __tracebackhide__ = True
        rules = []
        for name, *values in _group_options(options):
            if name == "--call-fault" and len(values) == 1:
                rules += values
            elif name != "--trace" or values:
                raise UsageError(
                    f"`{shlex.join([name, *values])}` cannot be applied to the surrounding node; "
                    "give it to `uo2cb run`, or run this test outside `uo2cb run`",
                    2,
                )
        return rules
