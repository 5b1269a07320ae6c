"""Test cluster tools and cluster stacks against uo2cb. See `uo2cb help pytest`.

pytest loads the fixtures, such as `uo2cb_node` and `uo2cb_lab`, by itself. Import the types and errors from here.
"""

from .plugin import (
    Call,
    CallFault,
    CommandError,
    Error,
    Event,
    InconclusiveError,
    Lab,
    LabNode,
    MountedNode,
    Node,
    NodeExitedError,
    Process,
    SurroundingNode,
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
    "LabNode",
    "MountedNode",
    "Node",
    "NodeExitedError",
    "Process",
    "SurroundingNode",
    "TreePath",
    "UnsupportedError",
    "UnusedFaultError",
    "UsageError",
    "ViolationError",
    "WaitTimeoutError",
    "find_program",
    "wait_until",
]
