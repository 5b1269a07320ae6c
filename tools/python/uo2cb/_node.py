"""A node in its own sandbox."""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import shlex
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from ._agent import _agent_source, _Channel
from ._errors import (
    Error,
    NodeExitedError,
    UnusedFaultError,
    UsageError,
    WaitTimeoutError,
)
from ._process import Process
from ._program import ERROR_RECORD_ENV, NODE_COMMAND_ENV, _command_error, _duration, find_program
from ._records import Call, CallFault, Event
from ._tree import TreePath
from ._waiting import DEFAULT_TIMEOUT, wait_until


class Node:
    """A node in a sandbox, started with these options of `uo2cb run` (see `uo2cb help unmodified-tools`).

    `tree` is its /sys/kernel/config. `folder` is a new directory for its log and the output of its commands.
    """

    # The start of the names that `_mark_log` looks up.
    _MARK_PREFIX = ".pytest-mark-"

    def __init__(self, options: str, folder: Path) -> None:
        __tracebackhide__ = True
        self.folder = folder.absolute()
        self.tree = TreePath(self, "/sys/kernel/config")
        self._processes: list[Process] = []
        self._removed_faults: list[CallFault] = []
        self._process_numbers = itertools.count(1)
        self._marks: list[str] = []
        self._marks_lock = threading.Lock()
        self._log = self.folder / "node.log"
        self._stderr = self.folder / "run.stderr"
        self.folder.mkdir(parents=True)

        program = find_program()
        command: list[str | Path] = [program, "run", "--log", self._log, "--log-format", "json"]
        command += [word for word in shlex.split(options) if word != "--trace"]
        command += ["--trace", "--", sys.executable, "-I", "-S", "-c", _agent_source()]
        path = os.environ.get("PATH", os.defpath) + os.pathsep + str(program.parent)
        env = {**os.environ, **ERROR_RECORD_ENV, "PATH": path}

        # If this process is killed, the socket closes and the sandbox ends. The new session keeps Ctrl-C from ending
        # it before the test's cleanup has run.
        self._requests, theirs = socket.socketpair()
        with theirs, self._stderr.open("wb") as stderr:
            self._sandbox = subprocess.Popen(
                command, stdin=theirs.fileno(), stdout=stderr, stderr=stderr, env=env, start_new_session=True
            )
        try:
            daemon = self._control(request="node")["node"]
        except BaseException as error:
            self.close()
            if isinstance(error, NodeExitedError):
                raise _command_error(f"run {options}", error.status, self._stderr.read_text()) from None
            raise
        self._daemon_pid: int = daemon["pid"]
        self._sysfs: str = daemon["mounts"]["sysfs"]

    def start(
        self,
        *command: str | Path | TreePath,
        input: str = "",
        cwd: str | Path | TreePath | None = None,
        env: Mapping[str, str] | None = None,
    ) -> Process:
        """Start a command in the sandbox. `env` adds variables to the environment in which the node was started."""
        __tracebackhide__ = True
        args = [str(word) for word in command]
        process = Process(self, args, input, str(cwd or os.getcwd()), env or {})
        self._processes.append(process)
        return process

    def run(
        self,
        *command: str | Path | TreePath,
        input: str = "",
        cwd: str | Path | TreePath | None = None,
        env: Mapping[str, str] | None = None,
        check: bool = False,
        timeout: float = DEFAULT_TIMEOUT,
    ) -> subprocess.CompletedProcess[str]:
        """Run a command in the sandbox and capture its output, like `subprocess.run`. A timeout kills the command."""
        __tracebackhide__ = True
        process = self.start(*command, input=input, cwd=cwd, env=env)
        try:
            status = process.wait(timeout)
        except WaitTimeoutError:
            process.kill()
            raise

        done = subprocess.CompletedProcess(process.args, status, process.stdout, process.stderr)
        if check:
            done.check_returncode()
        return done

    def call(self, words: str, timeout: float = DEFAULT_TIMEOUT) -> str:
        """Run uo2cb in the sandbox with these arguments, such as "region start R /dev/sdx". Return its output."""
        __tracebackhide__ = True
        done = self.run(find_program(), *shlex.split(words), env=NODE_COMMAND_ENV, timeout=timeout)
        if done.returncode != 0:
            raise _command_error(words, done.returncode, done.stderr)
        return done.stdout

    def wait(self, condition: str, timeout: float = DEFAULT_TIMEOUT) -> None:
        """Wait for a condition of `uo2cb wait`, such as "up n1". The timeout is in seconds on the node's clock."""
        __tracebackhide__ = True
        self.call(f"wait {condition} --timeout {_duration(timeout)}", timeout + DEFAULT_TIMEOUT)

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
        """Return the output of `uo2cb status --json`. `uo2cb help control-socket-and-json` lists the keys."""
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

    def wait_injected(self, timeout: float = DEFAULT_TIMEOUT) -> None:
        """Wait until each current rule has affected a call. With `hang`, that call is then blocked."""
        __tracebackhide__ = True
        faults = self.call_faults()
        if not faults:
            raise Error("there is no call fault to wait for; add one with add_call_fault")
        rules = ", ".join(fault.rule for fault in faults)
        wait_until(lambda: all(fault.injected for fault in self.call_faults()), timeout, f"the injection of {rules}")

    def check(self) -> None:
        """Raise an error if a rule has affected no call. The fixture calls this after the test."""
        faults = list(self._removed_faults)
        # A node that has exited can no longer report its rules.
        with contextlib.suppress(NodeExitedError):
            faults += self.call_faults()

        unused = [
            f"the call fault {fault.rule} was never injected (matching calls: {fault.matched})"
            for fault in faults
            if fault.injected == 0
        ]
        if unused:
            raise UnusedFaultError("\n".join(unused))

    def events(self) -> list[Event]:
        """Return all up and down events so far."""
        return [Event(line["edge"], line["peer"], line.get("region")) for line in self._read_log() if "edge" in line]

    def trace(self, *names: str) -> list[Call]:
        """Return the calls on the trees so far: all of them, or those with names such as "mkdir" and "write"."""
        calls = []
        for line in self._read_log():
            if "call" not in line or line.get("pid") == self._daemon_pid or self._mark_of(line) is not None:
                continue
            # The log calls a write `store`, as configfs does.
            name = "write" if line["call"] == "store" else line["call"]
            if not names or name in names:
                calls.append(Call(name, line["path"], line.get("value"), line.get("errno"), line.get("injected")))
        return calls

    def log(self) -> str:
        """Return the node's log without lookups, merged with the commands and their output."""
        for process in self._processes:
            with contextlib.suppress(NodeExitedError):
                process.poll()

        merged = []
        shown = set()
        for line in self._read_log():
            mark = self._mark_of(line)
            if mark is not None:
                shown.add(mark)
                text = self._marks[mark]
            else:
                text = "" if line.get("call") in ("lookup", "stat") else line["message"]
            time_of_day = line["time"].partition("T")[2].rstrip("Z")
            merged += [f"{time_of_day} {part}" for part in text.splitlines()]

        merged += [text for mark, text in enumerate(self._marks) if text and mark not in shown]
        merged += [process._describe("has not exited") for process in self._processes if process.returncode is None]
        return "".join(f"{line}\n" for line in merged)

    def close(self) -> None:
        """Stop the node and all its commands. The log, the trace and the events can still be read."""
        # Closing alone would not be enough if a forked child of the test has a copy of the socket.
        with contextlib.suppress(OSError):
            self._requests.shutdown(socket.SHUT_RDWR)
        self._requests.close()
        for process in self._processes:
            process._channel.close()

        try:
            wait_until(lambda: self._sandbox.poll() is not None, what="the sandbox to stop")
        finally:
            self._sandbox.kill()
            self._sandbox.wait()

    def _request(self, *request: object) -> Any:
        __tracebackhide__ = True
        with contextlib.closing(_Channel(self, request)) as channel:
            return channel.receive()

    def _control(self, **request: object) -> Any:
        """Send a request to the node's control socket, and return the response."""
        __tracebackhide__ = True
        try:
            return self._request("control", request)
        except (Error, OSError):
            # A node that fences itself closes its socket shortly before its sandbox ends.
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._sandbox.wait(1)
                raise self._exit_error() from None
            raise

    def _change_call_faults(self, add: Sequence[str] = (), clear: bool = False) -> list[CallFault]:
        __tracebackhide__ = True
        response = self._control(request="callfaults", add=add, clear=clear)
        if "error" in response:
            raise UsageError(f"call-fault {shlex.join(add)}: {response['error']['message']}", 2)
        return [CallFault(one["rule"], one["matched"], one["injected"]) for one in response["call_faults"]]

    def _exit_error(self) -> NodeExitedError:
        self.close()
        status = self._sandbox.returncode
        if status == 0:
            return NodeExitedError("the node has been stopped", status)
        return NodeExitedError(str(_command_error("run", status, self._stderr.read_text())), status)

    def _mark_log(self, text: str) -> str:
        """Look up a unique name, which the node traces in order with all other calls. Return that name.

        `log` shows `text` in its place. Timestamps could not give this order, because the node's clock may be fast.
        """
        with self._marks_lock:
            name = f"{self._MARK_PREFIX}{len(self._marks)}"
            self._marks.append(text)
        with contextlib.suppress(NodeExitedError):
            self._request("exists", f"{self._sysfs}/{name}")
        return name

    def _mark_of(self, line: Mapping[str, Any]) -> int | None:
        _, found, number = line.get("path", "").partition(self._MARK_PREFIX)
        return int(number) if found and number.isdigit() else None

    def _read_log(self) -> list[dict[str, Any]]:
        # The node writes its log in the background. Once a new mark has arrived, all earlier lines have too.
        mark = f'{self._mark_log("")}"'.encode()
        wait_until(lambda: self._sandbox.poll() is not None or mark in self._log.read_bytes(), what="the node's log")

        lines: list[dict[str, Any]] = []
        # The text after the last newline is incomplete.
        for text in self._log.read_bytes().split(b"\n")[:-1]:
            line = json.loads(text)
            if "repeated" in line:
                lines += lines[-1:] * line["repeated"]
            else:
                lines.append(line)
        return lines
