"""The errors of the plugin."""

from __future__ import annotations


class Error(Exception):
    """The base class of this module's errors."""


class CommandError(Error):
    """A uo2cb command has failed. `status` is its exit status."""

    def __init__(self, message: str, status: int = 1) -> None:
        super().__init__(message)
        self.status = status


class UsageError(CommandError):
    """An option, an argument or a rule is invalid. Nothing was changed."""


class UnsupportedError(CommandError):
    """This host lacks FUSE or namespaces, and the ptrace fallback cannot replace them."""


class NodeExitedError(CommandError):
    """The node's sandbox no longer exists. `status` is 86 if the node has fenced itself."""


class WaitTimeoutError(Error, TimeoutError):
    """A condition was still false, or a command was still running, at the deadline."""


class ViolationError(Error):
    """The stack has violated a rule of the lab."""


class InconclusiveError(Error):
    """The lab lacks the evidence for a pass, for example because it was starved of CPU."""


class UnusedFaultError(Error):
    """A call fault has affected no call, so the test has not tested what it meant to."""
