"""Finding the uo2cb program, and reading its errors."""

from __future__ import annotations

import contextlib
import functools
import importlib.metadata
import json
import os
import shlex
import shutil
import signal
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Union

from ._children import STATUS_LOST, _start_child, _subprocess
from ._errors import (
    CommandError,
    Error,
    UnsupportedError,
    UsageError,
    WaitTimeoutError,
)

# Makes a failing uo2cb command describe its error in a line of JSON.
ERROR_RECORD_ENV = {"UO2CB_ERROR_RECORD": "1"}
# Also makes a uo2cb command in a sandbox find the node while the tree is unmounted.
NODE_COMMAND_ENV = {**ERROR_RECORD_ENV, "UO2CB_MOUNT": ""}
# A part of the line that `Selection::announce` prints.
_USING_FALLBACK = "using the ptrace fallback"
# The test may reap any child or ignore SIGCHLD, so the exit status arrives at the end of standard error.
_REPORT_STATUS = r'"$@"; printf "\0%d" $? >&2'


# Arguments of uo2cb: a list, or a string that is split as in a shell.
Words = Union[str, Sequence[Union[str, Path]]]


@functools.cache
def find_program() -> Path:
    """Return the uo2cb program of the wheel, even if its virtual environment is not active, or else the one in PATH."""
    if __package__ == "uo2cb":
        with contextlib.suppress(importlib.metadata.PackageNotFoundError):
            for file in importlib.metadata.files("uo2cb") or []:
                if file.name == "uo2cb" and os.access(file.locate(), os.X_OK):
                    return Path(os.path.abspath(file.locate()))

    found = shutil.which("uo2cb")
    if found is None:
        raise Error("uo2cb is not in PATH; install it, or add its directory to PATH")
    return Path(os.path.abspath(found))


def _split(words: Words) -> list[str]:
    return shlex.split(words) if isinstance(words, str) else [str(word) for word in words]


def _duration(seconds: float) -> str:
    return f"{round(seconds * 1000)}ms"


def _command_error(command: str, status: int, stderr: str) -> Error:
    """Choose the type of the error of a uo2cb command that ran with ERROR_RECORD_ENV."""
    lines = []
    record = {}
    for line in stderr.splitlines():
        if line.startswith('{"uo2cb_error":'):
            record = json.loads(line)["uo2cb_error"]
        else:
            lines.append(line)

    if status == STATUS_LOST and not record:
        lines.append("its exit status was lost; do not ignore SIGCHLD, and wait only for your own child processes")

    message = f"{command}: " + ("\n".join(lines).strip() or f"exit status {status}")
    if record.get("timed_out"):
        return WaitTimeoutError(message)
    if record.get("unsupported"):
        return UnsupportedError(message, status)
    if status == 2:
        return UsageError(message, status)
    return CommandError(message, status)


def _find_fallback_notice(stderr: str) -> str | None:
    """Return the line in which `uo2cb run` or `uo2cb lab up` has announced the ptrace fallback, and its cause."""
    for line in stderr.splitlines():
        if _USING_FALLBACK in line:
            return line
    return None


def _run_program(name: str, args: Sequence[str | Path], env: Mapping[str, str]) -> tuple[str, str]:
    """Run uo2cb with these additional variables, and return its standard output and error.

    `name` describes the command in an error.
    """
    __tracebackhide__ = True
    with _start_child(
        ["/bin/sh", "-c", _REPORT_STATUS, "sh", find_program(), *args],
        stdin=_subprocess.DEVNULL,
        stdout=_subprocess.PIPE,
        stderr=_subprocess.PIPE,
        encoding="utf-8",
        errors="replace",
        env={**os.environ, **ERROR_RECORD_ENV, **env},
        start_new_session=True,
    ) as child:
        try:
            stdout, stderr = child.communicate()
        except BaseException:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)
            raise

    stderr, separator, status = stderr.rpartition("\0")
    if not separator:
        raise CommandError(f"{name}: the command was killed", STATUS_LOST)
    if status != "0":
        raise _command_error(name, int(status), stderr)
    return stdout, stderr
