"""Polling with a timeout."""

from __future__ import annotations

import functools
import math
import select
import selectors
import time
from collections.abc import Callable

from ._errors import (
    WaitTimeoutError,
)

# The default limit for a command or a wait on a `Node`, in seconds.
DEFAULT_TIMEOUT = 60.0
POLL_INTERVAL = 0.005
# A test may replace the functions of `time`. freezegun even replaces saved references to `time.monotonic`.
_real_sleep = time.sleep
_now = functools.partial(time.clock_gettime, time.CLOCK_MONOTONIC)


def _sleep(seconds: float) -> None:
    # If gevent or eventlet has patched `select`, the test's other threads run only while this one waits there.
    if str(getattr(select.select, "__module__", "")).startswith(("gevent", "eventlet")):
        select.select([], [], [], seconds)
    else:
        _real_sleep(seconds)


def _wait_readable(descriptor: int, timeout: float | None) -> bool:
    # gevent may have patched `select` but not `selectors`, whose poll(2) would then block all other threads.
    if hasattr(select, "poll"):
        poll = select.poll()
        poll.register(descriptor, select.POLLIN)
        return bool(poll.poll(None if timeout is None else max(timeout, 0) * 1000))

    # eventlet removes `poll`.
    with selectors.DefaultSelector() as selector:
        selector.register(descriptor, selectors.EVENT_READ)
        return bool(selector.select(timeout))


def _deadline(timeout: float | None) -> float:
    return math.inf if timeout is None else _now() + timeout


def wait_until(
    condition: Callable[[], object], timeout: float | None = DEFAULT_TIMEOUT, what: str = "the condition"
) -> None:
    """Poll `condition` until it returns a true value. `what` describes it in the error."""
    __tracebackhide__ = True
    deadline = _deadline(timeout)
    while not condition():
        if _now() >= deadline:
            raise WaitTimeoutError(f"timed out after {timeout:g} s waiting for {what}")
        _sleep(POLL_INTERVAL)
