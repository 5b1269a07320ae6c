"""A node's log, in order with the test's commands."""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import re
import threading
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from ._errors import (
    NodeExitedError,
)
from ._records import Call, Event, _unescape
from ._waiting import wait_until

# The names that `Node.trace` accepts.
CALL_NAMES = (
    "change of attributes",
    "create",
    "link",
    "list",
    "lookup",
    "mkdir",
    "mknod",
    "open",
    "read",
    "readlink",
    "rename",
    "rmdir",
    "stat",
    "symlink",
    "unlink",
    "write",
)

_LOG_NUMBERS = itertools.count()


def _parse_log(data: bytes) -> list[dict[str, Any]]:
    """Parse the complete lines. A line that is not JSON becomes a record with only a message."""
    records: list[dict[str, Any]] = []
    for text in data.split(b"\n")[:-1]:
        record = json.loads(text) if text.startswith(b'{"') else {"message": text.decode(errors="replace")}
        if "repeated" in record:
            records += records[-1:] * record["repeated"]
        else:
            records.append(record)
    return records


class _Log:
    """The JSON log of a node that traces its calls.

    A mark is a lookup of a unique name, which the node traces in order with all other calls. Timestamps could not give
    this order, because the node's clock may be fast. `look_up` makes that call.
    """

    def __init__(self, path: Path, look_up: Callable[[str], object], has_stopped: Callable[[], bool]) -> None:
        self._path = path
        self._look_up = look_up
        self._has_stopped = has_stopped
        # The kernel caches failed lookups, so no name may be used again on the same node.
        self._mark_prefix = f".pytest-mark-{os.getpid()}-{next(_LOG_NUMBERS)}-"
        self._marks: list[str] = []
        self._marks_lock = threading.Lock()

    def mark(self, text: str) -> str:
        """Add a mark, in whose place `merged` shows `text`. Return its name."""
        with self._marks_lock:
            name = f"{self._mark_prefix}{len(self._marks)}"
            self._marks.append(text)
        with contextlib.suppress(NodeExitedError):
            self._look_up(name)
        return name

    def events(self) -> list[Event]:
        return [
            Event(record["edge"], _unescape(record["peer"]), record.get("region") and _unescape(record["region"]))
            for record in self._read()
            if "edge" in record
        ]

    def calls(self, daemon_pid: int) -> list[Call]:
        calls = []
        for record in self._read():
            if "call" not in record or record.get("pid") == daemon_pid or self._mark_of(record) is not None:
                continue
            # The log calls a write `store`, as configfs does.
            name = "write" if record["call"] == "store" else record["call"]
            value = record.get("value") and _unescape(record["value"])
            calls.append(Call(name, _unescape(record["path"]), value, record.get("errno"), record.get("injected")))
        return calls

    def has_injected(self, rule: str) -> bool:
        return any(
            record.get("injected") == rule or f"injected fault {rule} " in record.get("message", "")
            for record in self._read()
        )

    def merged(self) -> list[str]:
        """Return the lines without lookups, and with the text of each mark."""
        lines = []
        shown = set()
        for record in self._read():
            mark = self._mark_of(record)
            if mark is not None:
                shown.add(mark)
                text = self._marks[mark]
            else:
                text = "" if record.get("call") in ("lookup", "stat") else record.get("message", "")
            time_of_day = record.get("time", "").partition("T")[2].rstrip("Z")
            lines += [f"{time_of_day} {part}".lstrip() for part in text.splitlines()]

        return lines + [text for mark, text in enumerate(self._marks) if text and mark not in shown]

    def _mark_of(self, record: Mapping[str, Any]) -> int | None:
        _, _, rest = record.get("message", "").partition(self._mark_prefix)
        number = re.match(r"\d+", rest)
        return int(number[0]) if number else None

    def _data(self) -> bytes:
        return self._path.read_bytes()

    def _wait_for_writer(self) -> None:
        # The node writes its log in the background. Once a new mark has arrived, all earlier lines have too.
        mark = f"{self.mark('')}:".encode()
        wait_until(lambda: self._has_stopped() or mark in self._data(), what="the node's log")

    def _read(self) -> list[dict[str, Any]]:
        self._wait_for_writer()
        return _parse_log(self._data())
