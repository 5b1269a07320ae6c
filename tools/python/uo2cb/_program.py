"""Finding the uo2cb program, and reading its errors."""

from __future__ import annotations

import contextlib
import functools
import importlib.metadata
import json
import os
import shutil
from pathlib import Path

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

    message = f"{command}: " + ("\n".join(lines).strip() or f"exit status {status}")
    if record.get("timed_out"):
        return WaitTimeoutError(message)
    if record.get("unsupported"):
        return UnsupportedError(message, status)
    if status == 2:
        return UsageError(message, status)
    return CommandError(message, status)
