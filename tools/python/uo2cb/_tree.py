"""Paths in a sandbox."""

from __future__ import annotations

from pathlib import PurePosixPath
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._node import Node


class TreePath:
    """A path in a node's sandbox, with the common methods of `pathlib.Path`. They raise the same `OSError`.

    `str()` gives the path as commands in the sandbox see it. This class is deliberately not `os.PathLike`: outside the
    sandbox, the same path would lead to the host's configfs.
    """

    def __init__(self, node: Node, path: str | PurePosixPath) -> None:
        self._node = node
        self._path = PurePosixPath(path)

    def __str__(self) -> str:
        return str(self._path)

    def __repr__(self) -> str:
        return f"TreePath({str(self)!r})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, TreePath) and (self._node, self._path) == (other._node, other._path)

    def __hash__(self) -> int:
        return hash(self._path)

    def __truediv__(self, other: str) -> TreePath:
        return TreePath(self._node, self._path / other)

    @property
    def name(self) -> str:
        return self._path.name

    @property
    def parent(self) -> TreePath:
        return TreePath(self._node, self._path.parent)

    def exists(self) -> bool:
        return bool(self._node._request("exists", str(self)))

    def is_dir(self) -> bool:
        return bool(self._node._request("is_dir", str(self)))

    def iterdir(self) -> list[TreePath]:
        """Return the directory's entries, sorted by name."""
        return [self / name for name in sorted(self._node._request("listdir", str(self)))]

    def read_text(self) -> str:
        return str(self._node._request("read_text", str(self)))

    def write_text(self, text: str) -> None:
        self._node._request("write_text", str(self), text)

    def mkdir(self) -> None:
        self._node._request("mkdir", str(self))

    def rmdir(self) -> None:
        self._node._request("rmdir", str(self))

    def symlink_to(self, target: TreePath | str) -> None:
        self._node._request("symlink", str(target), str(self))

    def readlink(self) -> PurePosixPath:
        return PurePosixPath(self._node._request("readlink", str(self)))

    def unlink(self) -> None:
        self._node._request("unlink", str(self))
