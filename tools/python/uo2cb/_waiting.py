"""Polling with a timeout."""

from __future__ import annotations

import math
import time
from collections.abc import Callable

from ._errors import (
    WaitTimeoutError,
)

# The default limit for a command or a wait on a `Node`, in seconds.
DEFAULT_TIMEOUT = 60.0
POLL_INTERVAL = 0.005


def _deadline(timeout: float | None) -> float:
    return math.inf if timeout is None else time.monotonic() + timeout


def wait_until(
    condition: Callable[[], object], timeout: float | None = DEFAULT_TIMEOUT, what: str = "the condition"
) -> None:
    """Poll `condition` until it returns a true value. `what` describes it in the error."""
    __tracebackhide__ = True
    deadline = _deadline(timeout)
    while not condition():
        if time.monotonic() >= deadline:
            raise WaitTimeoutError(f"timed out after {timeout:g} s waiting for {what}")
        time.sleep(POLL_INTERVAL)
