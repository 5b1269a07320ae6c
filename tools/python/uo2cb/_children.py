"""Starting child processes, whatever the test has mocked or patched."""

from __future__ import annotations

import importlib
import importlib.util
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from types import ModuleType
from typing import Any

# The `returncode` of a child that something else has reaped. `subprocess` would report 0.
STATUS_LOST = 256


def _load_private_subprocess() -> Any:
    """Load a second copy of `subprocess`. It is not in `sys.modules`, so a test's mocks cannot reach it."""
    spec = subprocess.__spec__
    if spec is None or spec.loader is None:
        return subprocess
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


_subprocess = _load_private_subprocess()
_waitpid = os.waitpid


class _Child(_subprocess.Popen):  # type: ignore[misc,name-defined]
    """A `Popen` that tells a lost exit status from a success."""

    returncode: int | None

    def _reap(self, options: int) -> None:
        if self.returncode is not None:
            return
        try:
            pid, status = _waitpid(self.pid, options)
        except ChildProcessError:
            # Another thread may have stored the status meanwhile.
            if self.returncode is None:
                self.returncode = STATUS_LOST
            return
        if pid != 0:
            self.returncode = os.waitstatus_to_exitcode(status)

    def poll(self) -> int | None:
        self._reap(os.WNOHANG)
        return self.returncode

    def wait(self, timeout: None = None) -> int | None:
        self._reap(0)
        return self.returncode


class _Gevent:
    """Private references into gevent, which are taken once it has patched this process."""

    popen: Any = None
    get_hub: Any = None

    @classmethod
    def is_in_control(cls) -> bool:
        """Whether gevent reaps this thread's children. It has then changed `os`, and only its own `Popen` works."""
        monkey = sys.modules.get("gevent.monkey")
        # A test may have replaced the package or its `Popen` with a mock.
        if cls.popen is None and isinstance(monkey, ModuleType):
            if any(monkey.is_module_patched(name) is True for name in ("os", "subprocess")):
                popen = importlib.import_module("gevent.subprocess").Popen
                if isinstance(popen, type):
                    cls.popen = popen
                    cls.get_hub = importlib.import_module("gevent.hub").get_hub

        # Only the default loop can watch children. Each further thread of the operating system has another loop.
        return cls.popen is not None and bool(cls.get_hub().loop.default)


def _start_child(command: Sequence[str | Path], **options: Any) -> subprocess.Popen[Any]:
    """Like `subprocess.Popen`. Its `wait` supports no timeout."""
    popen = _Gevent.popen if _Gevent.is_in_control() else _Child

    child: subprocess.Popen[Any] = popen(command, **options)
    return child
