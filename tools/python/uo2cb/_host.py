"""Running commands on a node of any kind."""

from __future__ import annotations

import contextlib
import itertools
import os
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, Union, overload

from ._agent import _Agent
from ._errors import (
    NodeExitedError,
    WaitTimeoutError,
)
from ._process import Process
from ._tree import TreePath
from ._waiting import DEFAULT_TIMEOUT

Argument = Union[str, bytes, "os.PathLike[str]", TreePath]
# One argument of a command, or a list of them.
Command = Union[Argument, Sequence[Argument]]


def _to_text(argument: object) -> str:
    if argument is None:
        raise TypeError("expected a string, bytes or a path, not None")
    return os.fsdecode(argument) if isinstance(argument, (bytes, os.PathLike)) else str(argument)


class _Host:
    """A node on which an agent runs commands. `folder` is a new directory for their input and output."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder.absolute()
        self.folder.mkdir(parents=True)
        self._processes: list[Process] = []
        self._process_numbers = itertools.count(1)

    def start(
        self,
        *command: Command,
        input: str | bytes | None = "",
        cwd: Argument | None = None,
        env: Mapping[str, Argument] | None = None,
    ) -> Process:
        """Start a command, given as a list or as separate arguments. `env` adds variables to the node's environment."""
        __tracebackhide__ = True
        args: list[str] = []
        for part in command:
            args += map(_to_text, part if isinstance(part, (list, tuple)) else [part])
        if not args:
            raise TypeError("the command is empty")

        variables = {name: _to_text(value) for name, value in (env or {}).items()}
        process = Process(self, args, input or "", _to_text(cwd or os.getcwd()), {**self._environment(), **variables})
        self._processes.append(process)
        return process

    @overload
    def run(
        self,
        *command: Command,
        input: str | None = "",
        cwd: Argument | None = None,
        env: Mapping[str, Argument] | None = None,
        check: bool = False,
        timeout: float | None = DEFAULT_TIMEOUT,
        text: Literal[True] | None = None,
        capture_output: Literal[True] = True,
    ) -> subprocess.CompletedProcess[str]: ...

    @overload
    def run(
        self,
        *command: Command,
        input: bytes,
        cwd: Argument | None = None,
        env: Mapping[str, Argument] | None = None,
        check: bool = False,
        timeout: float | None = DEFAULT_TIMEOUT,
        text: Literal[False] | None = None,
        capture_output: Literal[True] = True,
    ) -> subprocess.CompletedProcess[bytes]: ...

    @overload
    def run(
        self,
        *command: Command,
        input: str | bytes | None = "",
        cwd: Argument | None = None,
        env: Mapping[str, Argument] | None = None,
        check: bool = False,
        timeout: float | None = DEFAULT_TIMEOUT,
        text: bool,
        capture_output: Literal[True] = True,
    ) -> subprocess.CompletedProcess[Any]: ...

    def run(
        self,
        *command: Command,
        input: str | bytes | None = "",
        cwd: Argument | None = None,
        env: Mapping[str, Argument] | None = None,
        check: bool = False,
        timeout: float | None = DEFAULT_TIMEOUT,
        text: bool | None = None,
        capture_output: Literal[True] = True,
    ) -> subprocess.CompletedProcess[Any]:
        """Run a command and capture its output, like `subprocess.run`. A timeout kills the command.

        The output is bytes if `text` is False. By default, it has the type of `input`.
        """
        __tracebackhide__ = True
        if not capture_output:
            raise TypeError("the output is always captured; omit capture_output")
        process = self.start(*command, input=input, cwd=cwd, env=env)
        try:
            status = process.wait(timeout)
        except WaitTimeoutError:
            process.kill()
            raise

        if text is None:
            text = not isinstance(input, bytes)
        output = (process.stdout, process.stderr) if text else (process.stdout_bytes, process.stderr_bytes)
        done = subprocess.CompletedProcess(process.args, status, *output)
        if check:
            done.check_returncode()
        return done

    def _connect(self) -> _Agent:
        raise NotImplementedError

    def _mark_log(self, text: str) -> None:
        """Add text about a command to the log."""
        raise NotImplementedError

    def _environment(self) -> Mapping[str, str]:
        """Return the variables that the agent gets with each command."""
        return {}

    def _request(self, *request: object) -> Any:
        __tracebackhide__ = True
        return self._connect().request(*request)

    def _poll_processes(self) -> list[str]:
        """Log the commands that have exited, and describe the others."""
        for process in self._processes:
            with contextlib.suppress(NodeExitedError):
                process.poll()
        return [process._describe("has not exited") for process in self._processes if not process._is_exit_logged]

    def _close_processes(self) -> None:
        for process in self._processes:
            process._close()
