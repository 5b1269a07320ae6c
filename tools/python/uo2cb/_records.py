"""The events, calls and call faults that a node reports."""

from __future__ import annotations

from typing import NamedTuple


class Event(NamedTuple):
    """A node went "up" or "down". With the disk heartbeat, `region` is None."""

    edge: str
    node: str
    region: str | None


class Call(NamedTuple):
    """A call on a tree. `errno` is a name such as "EBUSY", and `injected` is the rule that affected the call."""

    call: str
    path: str
    value: str | None
    errno: str | None
    injected: str | None


class CallFault(NamedTuple):
    """A rule, with the number of calls that it has matched and the number that it has affected."""

    rule: str
    matched: int
    injected: int
