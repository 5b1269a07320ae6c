"""The options that markers and indirect parameters give to a fixture."""

from __future__ import annotations

import functools
from collections.abc import Sequence

import pytest

from ._errors import (
    UsageError,
)
from ._program import (
    _split,
)

# Options whose values add up.
_REPEATABLE_OPTIONS = ("--call-fault", "--device", "--disk", "--region", "--share")


def _group_options(words: Sequence[str]) -> list[list[str]]:
    """Group each option with its values, as in [["--nodes", "3"], ["--trace"]]."""
    groups: list[list[str]] = []
    for word in words:
        if word.startswith("--") or not groups:
            # The value of --fast-clock is optional, so it needs the equals sign.
            groups.append([word] if word.startswith("--fast-clock") else word.split("=", 1))
        else:
            groups[-1].append(word)
    return groups


def _split_command(words: list[str]) -> tuple[list[str], list[str]]:
    """Separate the options from `-- COMMAND`."""
    end = words.index("--") if "--" in words else len(words)
    return words[:end], words[end:]


def _option_name(group: Sequence[str]) -> str:
    name = group[0].partition("=")[0]
    return "--mode" if name == "--heartbeat-mode" else name


def _merge_options(outer: list[str], inner: list[str]) -> list[str]:
    """Combine two lists of options. If both have an option that cannot be repeated, or a command, `inner` wins."""
    outer, outer_command = _split_command(outer)
    inner, inner_command = _split_command(inner)
    command = inner_command or outer_command
    if not outer or not inner:
        return outer + inner + command

    groups = _group_options(inner)
    names = {_option_name(group) for group in groups} - set(_REPEATABLE_OPTIONS)
    kept = [group for group in _group_options(outer) if group not in groups and _option_name(group) not in names]

    settings = [group for group in _group_options(outer) + groups if group[0] == "--set" and len(group) == 2]
    if len(settings) > 1:
        by_name = {one.partition("=")[0]: one for _, text in settings for one in text.split(",")}
        kept, groups = ([group for group in part if group not in settings] for part in (kept, groups))
        groups.append(["--set", ",".join(by_name.values())])

    words = []
    for name, *values in kept + groups:
        # Without the equals sign, a value such as `-s -S` would look like an option.
        words += [f"{name}={values[0]}", *values[1:]] if values and values[0].startswith("-") else [name, *values]
    return words + command


def _with_default_mode(words: list[str]) -> list[str]:
    """Give a lab the user heartbeat, unless it names a mode. With the disk heartbeat, a test passes without a stack."""
    __tracebackhide__ = True
    options, command = _split_command(words)
    names = {_option_name(group) for group in _group_options(options)}
    if "--mode" in names:
        return words

    for name in "--fast-clock", "--disk":
        if name in names and "--vm" not in names and not command:
            raise UsageError(f"{name} needs the disk heartbeat, but the fixture has --mode user; add --mode disk", 2)
    return ["--mode", "user", *words]


def _checked_options(value: object, source: str) -> list[str]:
    __tracebackhide__ = True
    if not isinstance(value, (str, list, tuple)):
        raise UsageError(f'{source} takes one string or list of options, such as "--trace", not {value!r}', 2)
    return _split(value)


def _is_marker_for(marker: pytest.Mark, kind: str) -> bool:
    """Whether a marker is meant for uo2cb. A project may use the names `node` and `lab` for its own purposes."""
    if marker.name != kind:
        return marker.name == f"uo2cb_{kind}"
    first = marker.args[0] if marker.args else None
    if isinstance(first, (list, tuple)) and first:
        first = first[0]
    return kind != "mount" and isinstance(first, str) and first.lstrip().startswith("-")


def _requested_options(request: pytest.FixtureRequest, kind: str) -> list[str] | None:
    """Merge the markers, from the outermost to the closest, and then the indirect parameter. None if there are none."""
    __tracebackhide__ = True
    # The fixtures without a prefix claim every marker of their name.
    claims_all = not str(request.fixturename).startswith("uo2cb_")

    layers = []
    for holder in request.node.listchain():
        # Of several decorators, the one closest to the function comes first.
        for marker in reversed(holder.own_markers):
            if _is_marker_for(marker, kind) or (claims_all and marker.name == kind):
                if marker.kwargs or len(marker.args) != 1:
                    example = f'@pytest.mark.{marker.name}("--trace")'
                    raise UsageError(f"the marker takes one string or list of options, as in {example}", 2)
                layers.append(_checked_options(marker.args[0], f"the marker {marker.name}"))
    if hasattr(request, "param"):
        layers.append(_checked_options(request.param, f"the fixture {request.fixturename}"))

    return functools.reduce(_merge_options, layers) if layers else None
