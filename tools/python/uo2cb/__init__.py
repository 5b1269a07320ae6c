"""Test cluster tools and cluster stacks against uo2cb. See `uo2cb help testing-a-tool`.

pytest loads the fixtures `node`, `start_node` and `lab` by itself. Import the types and errors from here.
"""

from .plugin import (
    Call,
    CallFault,
    CommandError,
    Error,
    Event,
    InconclusiveError,
    Lab,
    Node,
    NodeExitedError,
    Process,
    TreePath,
    UnsupportedError,
    UnusedFaultError,
    UsageError,
    ViolationError,
    WaitTimeoutError,
    find_program,
    wait_until,
)

__all__ = [
    "Call",
    "CallFault",
    "CommandError",
    "Error",
    "Event",
    "InconclusiveError",
    "Lab",
    "Node",
    "NodeExitedError",
    "Process",
    "TreePath",
    "UnsupportedError",
    "UnusedFaultError",
    "UsageError",
    "ViolationError",
    "WaitTimeoutError",
    "find_program",
    "wait_until",
]
