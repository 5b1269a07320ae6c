"""Paths in a sandbox."""

from __future__ import annotations

import functools
from pathlib import PurePosixPath
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._host import _Host


def _translate_newlines(text: str) -> str:
    """Give the text as a file in text mode would."""
    return text.replace("\r\n", "\n").replace("\r", "\n")


@functools.total_ordering
class TreePath:
    """A path in a node's sandbox, with the common methods of `pathlib.Path`. They raise the same `OSError`.

    `str()` gives the path as commands in the sandbox see it. This class is deliberately not `os.PathLike`: outside the
    sandbox, the same path would lead to the host's configfs.
    """

    def __init__(self, node: _Host, path: str | PurePosixPath) -> None:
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

    def __lt__(self, other: TreePath) -> bool:
        return self._path < other._path if isinstance(other, TreePath) else NotImplemented

    def __truediv__(self, other: str | PurePosixPath) -> TreePath:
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

    def is_file(self) -> bool:
        return bool(self._node._request("is_file", str(self)))

    def is_symlink(self) -> bool:
        return bool(self._node._request("is_symlink", str(self)))

    def glob(self, pattern: str) -> list[TreePath]:
        """Return the matching paths, sorted."""
        return [self / path for path in self._node._request("pathlib", str(self), "glob", pattern)]

    def rglob(self, pattern: str) -> list[TreePath]:
        return [self / path for path in self._node._request("pathlib", str(self), "rglob", pattern)]

    def iterdir(self) -> list[TreePath]:
        """Return the directory's entries, sorted by name."""
        return [self / name for name in sorted(self._node._request("listdir", str(self)))]

    def read_bytes(self) -> bytes:
        return str(self._node._request("read", str(self))).encode("latin-1")

    def read_text(self, encoding: str = "utf-8", errors: str = "surrogateescape") -> str:
        return _translate_newlines(self.read_bytes().decode(encoding, errors))

    def write_bytes(self, data: bytes) -> None:
        self._node._request("write", str(self), data.decode("latin-1"))

    def write_text(self, text: str, encoding: str = "utf-8", errors: str = "surrogateescape") -> None:
        self.write_bytes(text.encode(encoding, errors))

    def mkdir(self, mode: int = 0o777, parents: bool = False, exist_ok: bool = False) -> None:
        self._node._request("pathlib", str(self), "mkdir", mode, parents, exist_ok)

    def rmdir(self) -> None:
        self._node._request("rmdir", str(self))

    def symlink_to(self, target: TreePath | str) -> None:
        self._node._request("symlink", str(target), str(self))

    def readlink(self) -> PurePosixPath:
        return PurePosixPath(self._node._request("readlink", str(self)))

    def unlink(self, missing_ok: bool = False) -> None:
        self._node._request("pathlib", str(self), "unlink", missing_ok)
