"""The events, calls and call faults that a node reports."""

from __future__ import annotations

import re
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


def _unescape(text: str) -> str:
    """Undo the escaping of names and values in uo2cb's JSON. Invalid UTF-8 becomes surrogates, as in `os.fsdecode`."""

    def decode(match: re.Match[str]) -> str:
        byte, character, letter = match.groups()
        if byte:
            return bytes.fromhex(byte).decode(errors="surrogateescape")
        if character:
            return chr(int(character, 16))
        return {"n": "\n", "r": "\r", "t": "\t", "\\": "\\"}[letter]

    return re.sub(r"\\(?:x([0-9a-f]{2})|u\{([0-9a-f]+)\}|([nrt\\]))", decode, text)
