"""A node in its own sandbox."""

from __future__ import annotations

import contextlib
import os
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from ._agent import _Agent, _agent_command
from ._errors import (
    Error,
    NodeExitedError,
    UnusedFaultError,
    UsageError,
    WaitTimeoutError,
)
from ._host import _Host
from ._log import CALL_NAMES, _Log
from ._program import (
    ERROR_RECORD_ENV,
    NODE_COMMAND_ENV,
    Words,
    _command_error,
    _duration,
    _find_fallback_notice,
    _split,
    find_program,
)
from ._records import Call, CallFault, Event
from ._tree import TreePath
from ._waiting import DEFAULT_TIMEOUT, wait_until

CONFIG_PATH = "/sys/kernel/config"
# `uo2cb wait` always has a timeout.
_NO_TIMEOUT = "8760h"


class Node(_Host):
    """A node in a sandbox, started with these options of `uo2cb run` (see `uo2cb help unmodified-tools`).

    `tree` is its /sys/kernel/config. `folder` is a new directory for its log and the output of its commands. Another
    node joins its network with the option `--net PID`, where PID is `pid`.
    """

    def __init__(self, options: Words, folder: Path) -> None:
        __tracebackhide__ = True
        super().__init__(folder)
        self._fallback_notice: str | None = None
        self._removed_faults: list[CallFault] = []
        # The rules at the last query, and those that have disappeared since without `clear_call_faults`.
        self._known_faults: list[CallFault] = []
        self._lost_faults: list[CallFault] = []

        words = _split(options)
        self._start_node(words)
        if any(word.startswith("--call-fault") for word in words):
            self._refresh_call_faults()

    def _start_node(self, options: list[str]) -> None:
        __tracebackhide__ = True
        self.tree = TreePath(self, CONFIG_PATH)
        log = self.folder / "node.log"

        program = find_program()
        command: list[str | Path] = [program, "run", "--log", log, "--log-format", "json"]
        command += [word for word in options if word != "--trace"]
        command += ["--trace", "--", *_agent_command()]
        path = os.environ.get("PATH", os.defpath) + os.pathsep + str(program.parent)
        env = {**os.environ, **ERROR_RECORD_ENV, "PATH": path}
        self._sandbox = _Agent("run", command, env, self.folder / "run.stderr")
        self.pid: int = self._sandbox.process.pid

        try:
            daemon = self._control(request="node")["node"]
        except BaseException as error:
            self.close()
            if isinstance(error, NodeExitedError):
                stderr = self._sandbox.stderr.read_text()
                raise _command_error(f"run {shlex.join(options)}", error.status, stderr) from None
            raise

        self._fallback_notice = _find_fallback_notice(self._sandbox.stderr.read_text(errors="replace"))
        self._daemon_pid: int = daemon["pid"]
        self._log = _Log(
            log,
            look_up=lambda name: self._request("exists", f"{daemon['mounts']['sysfs']}/{name}"),
            has_stopped=lambda: self._sandbox.process.poll() is not None,
        )

    def call(self, words: Words, timeout: float | None = DEFAULT_TIMEOUT) -> str:
        """Run uo2cb in the sandbox with these arguments, such as "region start R /dev/sdx". Return its output."""
        __tracebackhide__ = True
        if self._known_faults:
            self._refresh_call_faults()
        done = self.run(find_program(), _split(words), env=NODE_COMMAND_ENV, timeout=timeout)
        if done.returncode != 0:
            raise _command_error(shlex.join(_split(words)), done.returncode, done.stderr)
        return done.stdout

    def wait(self, condition: str, timeout: float | None = DEFAULT_TIMEOUT) -> None:
        """Wait for a condition of `uo2cb wait`, such as "up n1". The timeout is in seconds on the node's clock."""
        __tracebackhide__ = True
        limit = _NO_TIMEOUT if timeout is None else _duration(timeout)
        self.call(f"wait {condition} --timeout {limit}", None if timeout is None else timeout + DEFAULT_TIMEOUT)

    @contextlib.contextmanager
    def hold(self, region: str) -> Iterator[None]:
        """Keep a region in use, as a mounted volume does. Removing it or the local node then fails with EBUSY."""
        holder = self.start(find_program(), "hold", "--", region, env=NODE_COMMAND_ENV)
        try:
            wait_until(lambda: holder.stdout or holder.poll() is not None, what=f"the hold on {region}")
            if holder.returncode is not None:
                raise _command_error(f"hold {region}", holder.returncode, holder.stderr)
            yield
        finally:
            with contextlib.suppress(NodeExitedError):
                holder.terminate()
                holder.wait()

    def status(self) -> dict[str, Any]:
        """Return the output of `uo2cb status --json`. `uo2cb help json-output` lists the keys."""
        status: dict[str, Any] = self._control(request="status")["status"]
        return status

    def add_call_fault(self, *rules: str) -> None:
        """Make calls on the trees fail, wait or hang, as in "mkdir:node/*=ENOMEM@2"."""
        __tracebackhide__ = True
        self._change_call_faults(add=rules)

    def clear_call_faults(self) -> None:
        """Remove all rules, which releases the calls that they block."""
        self._removed_faults += self._change_call_faults(clear=True)

    def call_faults(self) -> list[CallFault]:
        """Return the current rules."""
        return self._change_call_faults()

    def wait_injected(self, timeout: float | None = DEFAULT_TIMEOUT) -> None:
        """Wait until each current rule has affected a call. With `hang`, that call is then blocked."""
        __tracebackhide__ = True
        faults = self.call_faults()
        if not faults:
            raise Error("there is no call fault to wait for; add one with add_call_fault")
        rules = ", ".join(fault.rule for fault in faults)
        wait_until(lambda: all(fault.injected for fault in self.call_faults()), timeout, f"the injection of {rules}")

    def check(self) -> None:
        """Raise an error if a rule has affected no call. The fixture calls this after the test."""
        self._refresh_call_faults()
        # The node can no longer report the counters of a lost rule.
        unconfirmed = [one for one in self._lost_faults if not one.injected and not self._log.has_injected(one.rule)]
        faults = self._removed_faults + unconfirmed + self._known_faults

        unused = [
            f"the call fault {fault.rule} was never injected (matching calls: {fault.matched})"
            for fault in faults
            if fault.injected == 0
        ]
        if unused:
            raise UnusedFaultError("\n".join(unused))

    def events(self) -> list[Event]:
        """Return all up and down events so far."""
        __tracebackhide__ = True
        return self._log.events()

    def trace(self, *names: str) -> list[Call]:
        """Return the calls on the trees so far: all of them, or those with names such as "mkdir" and "write"."""
        __tracebackhide__ = True
        for name in names:
            if name not in CALL_NAMES:
                raise UsageError(f"trace: unknown call {name!r}; expected one of: {', '.join(CALL_NAMES)}", 2)
        return [call for call in self._log.calls(self._daemon_pid) if not names or call.call in names]

    def log(self) -> str:
        """Return the node's log without lookups, merged with the commands and their output."""
        running = self._poll_processes()
        return "".join(f"{line}\n" for line in self._log.merged() + running)

    def close(self) -> None:
        """Stop the node and all its commands. The log, the trace and the events can still be read."""
        self._close_processes()
        self._sandbox.close()

    def _connect(self) -> _Agent:
        return self._sandbox

    def _mark_log(self, text: str) -> None:
        self._log.mark(text)

    def _control(self, **request: object) -> Any:
        """Send a request to the node's control socket, and return the response."""
        __tracebackhide__ = True
        try:
            return self._request("control", request)
        except (Error, OSError):
            # A node that fences itself closes its socket shortly before its sandbox ends.
            with contextlib.suppress(WaitTimeoutError):
                wait_until(lambda: self._sandbox.process.poll() is not None, 1)
            if self._sandbox.process.returncode is not None:
                raise self._sandbox.exit_error() from None
            raise

    def _change_call_faults(self, add: Sequence[str] = (), clear: bool = False) -> list[CallFault]:
        __tracebackhide__ = True
        response = self._control(request="callfaults", add=add, clear=clear)
        if "error" in response:
            raise UsageError(f"call-fault {shlex.join(add)}: {response['error']['message']}", 2)

        faults = [CallFault(one["rule"], one["matched"], one["injected"]) for one in response["call_faults"]]
        rules = {fault.rule for fault in faults}
        self._lost_faults += [fault for fault in self._known_faults if fault.rule not in rules]
        self._known_faults = [] if clear else faults
        return faults

    def _refresh_call_faults(self) -> None:
        try:
            self.call_faults()
        except NodeExitedError:
            self._lost_faults += self._known_faults
            self._known_faults = []
