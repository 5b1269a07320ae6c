"""Starting child processes, whatever the test has mocked or patched."""

from __future__ import annotations

import contextlib
import importlib
import importlib.util
import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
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


def _start_child(command: Sequence[str | Path], **options: Any) -> subprocess.Popen[Any]:
    """Like `subprocess.Popen`. Its `wait` supports no timeout."""
    # gevent reaps all children, and changes `os` so that only its own `Popen` works.
    monkey = sys.modules.get("gevent.monkey")
    has_gevent = monkey is not None and any(map(monkey.is_module_patched, ("os", "subprocess")))
    popen = importlib.import_module("gevent.subprocess").Popen if has_gevent else _Child

    child: subprocess.Popen[Any] = popen(command, **options)
    return child


@contextlib.contextmanager
def _keeping_exit_statuses() -> Iterator[None]:
    """Stop ignoring SIGCHLD, because the kernel then discards exit statuses. Only the main thread can do that."""
    with contextlib.ExitStack() as cleanup:
        if signal.getsignal(signal.SIGCHLD) == signal.SIG_IGN:
            with contextlib.suppress(ValueError):
                signal.signal(signal.SIGCHLD, signal.SIG_DFL)
                cleanup.callback(signal.signal, signal.SIGCHLD, signal.SIG_IGN)
        yield
