#!/usr/bin/python3
"""Usage: python_api.py check|record DIRECTORY LISTING

DIRECTORY contains the Python package uo2cb. `check` prints each line of LISTING that the package no longer satisfies,
and exits with 1 if there is one. `record` does the same, and then replaces LISTING with the package's API.

The package is inspected through its exported names and through pytest, so it does not matter which module defines what.
"""

from __future__ import annotations

import ast
import contextlib
import importlib
import inspect
import io
import os
import sys
import tempfile
import textwrap
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

HEADER = """\
# The released API of the Python package uo2cb and its pytest plugin. `tests/compat/record` writes this file, and
# python_api.py checks it. `def start_node` is the function that the fixture of that name returns.
"""
PLUGIN = "uo2cb.plugin"


def describe_function(name: str, function: Callable[..., object]) -> str:
    parameters = inspect.signature(function).parameters.values()
    signature = inspect.Signature([parameter.replace(annotation=parameter.empty) for parameter in parameters])
    return f"{'async ' if inspect.iscoroutinefunction(function) else ''}def {name}{signature}"


def instance_attributes(cls: type) -> set[str]:
    """The names that the class annotates, or that its methods assign to `self`."""
    names = set(vars(cls).get("__annotations__", {}))
    for node in ast.walk(ast.parse(textwrap.dedent(inspect.getsource(cls)))):
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store) and ast.unparse(node.value) == "self":
            names.add(node.attr)
    return names


def describe_class(name: str, cls: type, exported: dict[str, object]) -> Iterator[str]:
    yield f"class {name}"
    for base in cls.__mro__[1:]:
        if base.__module__ == "builtins" and base not in (object, BaseException):
            yield f"subclass {name} of {base.__name__}"
        yield from (f"subclass {name} of {other}" for other, value in exported.items() if value is base)

    # Programs unpack a named tuple, so even an added field is a break.
    fields = getattr(cls, "_fields", ())
    if fields:
        yield describe_function(name, cls).replace("def", "namedtuple", 1)

    members: set[str] = set()
    for base in cls.__mro__:
        if base.__module__.split(".")[0] == "uo2cb":
            members |= set(vars(base)) | instance_attributes(base)

    for member in sorted(members - set(fields)):
        value = getattr(cls, member, None)
        is_operator = member.endswith("__") and inspect.isfunction(value) and member != "__repr__" and not fields
        if member.startswith("_") and (not is_operator or member.startswith("__annotate")):
            continue
        if callable(value):
            yield describe_function(f"{name}.{member}", value)
        else:
            yield f"{'property' if isinstance(value, property) else 'attribute'} {name}.{member}"


class Inspector:
    """A pytest plugin that lists everything that a session offers. pytest has no public API for most of this."""

    def __init__(self) -> None:
        self.lines: set[str] = set()

    def pytest_collection_finish(self, session: Any) -> None:
        for name, definitions in session._fixturemanager._arg2fixturedefs.items():
            if not name.startswith("_"):
                self.lines.add(f"fixture {name} (scope {definitions[-1].scope})")
        self.lines.update(f"marker {line.split(':')[0]}" for line in session.config.getini("markers"))

        parser = session.config._parser
        self.lines.update(f"ini {name}" for name in parser._inidict)
        for group in [parser._anonymous, *parser._groups]:
            self.lines.update(f"option {name}" for option in group.options for name in option.names())

    def pytest_runtest_call(self, item: Any) -> None:
        self.lines.add(describe_function("start_node", item.funcargs["start_node"]))


def describe_session(*options: str) -> set[str]:
    inspector = Inspector()
    with tempfile.TemporaryDirectory() as directory, contextlib.redirect_stdout(io.StringIO()) as output:
        Path(directory, "pytest.ini").touch()
        Path(directory, "test_api.py").write_text("def test(start_node): pass\n")
        common = ["--import-mode=importlib", f"--basetemp={directory}/tmp", directory]
        status = pytest.main([*options, *common], plugins=[inspector])
    # The test fails if the fixture is missing. The comparison with the listing reports that.
    if status not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        sys.exit(f"pytest exited with {status}:\n{output.getvalue()}")
    return inspector.lines


def describe_package() -> Iterator[str]:
    """Yields the lines of a listing."""
    # pytest has to import the plugin first, to rewrite its assertions.
    plugin_lines = describe_session("-p", PLUGIN) - describe_session("--collect-only")

    package = importlib.import_module("uo2cb")
    exported = {name: getattr(package, name) for name in sorted(package.__all__)}
    for name, value in exported.items():
        yield ""
        if inspect.isclass(value):
            yield from describe_class(name, value, exported)
        else:
            yield describe_function(name, value) if callable(value) else f"constant {name}"

    yield ""
    yield from sorted(plugin_lines)


class Parameters(NamedTuple):
    positional: list[str]
    # The parameters that a caller can pass by name.
    keywords: set[str]
    required: set[str]
    defaults: dict[str, str]
    has_args: bool
    has_kwargs: bool

    @staticmethod
    def parse(line: str) -> Parameters:
        function = ast.parse(f"def f{line[line.index('(') :]}: pass").body[0]
        assert isinstance(function, ast.FunctionDef)
        args = function.args

        positional = [one.arg for one in args.posonlyargs + args.args]
        keywords = {one.arg for one in args.args + args.kwonlyargs}
        defaults = {name: ast.unparse(value) for name, value in zip(reversed(positional), reversed(args.defaults))}
        defaults.update({one.arg: ast.unparse(value) for one, value in zip(args.kwonlyargs, args.kw_defaults) if value})
        required = (set(positional) | keywords) - set(defaults)
        return Parameters(positional, keywords, required, defaults, bool(args.vararg), bool(args.kwarg))

    def accepts_calls_of(self, old: Parameters) -> bool:
        """Whether every call that `old` accepted still has the same meaning."""
        # A new positional parameter would take an argument away from *args.
        if old.has_args and (not self.has_args or self.positional != old.positional):
            return False
        return (
            self.positional[: len(old.positional)] == old.positional
            and self.keywords >= old.keywords
            and self.required <= old.required
            and self.defaults.items() >= old.defaults.items()
            and self.has_kwargs >= old.has_kwargs
        )


def find_break(line: str, current: list[str]) -> str | None:
    """Says why the current API does not satisfy a recorded line."""
    if line in current:
        return None
    kind, _, name = line.partition(" ")
    if kind in ("attribute", "property") and {f"attribute {name}", f"property {name}"} & set(current):
        return None

    for other in current:
        if "(" in line and other.startswith(line[: line.index("(") + 1]):
            try:
                if kind in ("def", "async") and Parameters.parse(other).accepts_calls_of(Parameters.parse(line)):
                    return None
            except SyntaxError as error:
                return f"cannot be compared with `{other}`: {error.msg}"
            return f"is now `{other}`"
    return "is missing"


def main() -> None:
    if len(sys.argv) != 4 or sys.argv[1] not in ("check", "record"):
        sys.exit(__doc__)
    command, directory, listing = sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3])
    if not (directory / "uo2cb").is_dir():
        sys.exit(f"{directory} has no package uo2cb")

    # Inspect only this copy of the package, even if the wheel is installed, and leave no files in it.
    sys.path.insert(0, str(directory.absolute()))
    sys.dont_write_bytecode = True
    os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    for name in ("PYTEST_ADDOPTS", "PYTEST_PLUGINS"):
        os.environ.pop(name, None)
    current = list(describe_package())

    breaks = []
    for number, line in enumerate(map(str.strip, listing.read_text(encoding="utf-8-sig").splitlines()), 1):
        if line and not line.startswith("#") and (reason := find_break(line, current)):
            breaks.append(f"{listing}:{number}: `{line}` {reason}")
    if breaks:
        sys.exit("\n".join(breaks))

    if command == "record":
        listing.write_text(HEADER + "\n".join(current) + "\n")


if __name__ == "__main__":
    main()
