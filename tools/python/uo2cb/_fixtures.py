"""The fixtures."""

from __future__ import annotations

import itertools
import shlex
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Any, TypeVar, Union, cast

import pytest

from ._errors import (
    Error,
    UsageError,
)
from ._lab import Lab
from ._local import MountedNode
from ._node import Node
from ._options import _checked_options, _merge_options, _requested_options, _with_default_mode
from ._program import (
    Words,
)
from ._surrounding import SurroundingNode, _changes_to_reset, _surrounding_runtime_dir

_T = TypeVar("_T", bound=Union[Node, Lab])

# The nodes and labs of a test or a module. The key belongs to this plugin, so a conftest.py with another version of
# these fixtures never sees them, and the hooks never see that file's labs.
_STARTED = pytest.StashKey["list[Node | Lab]"]()
# A test's node or lab with its options, so that both names of a fixture give the same object.
_SHARED: pytest.StashKey[dict[str, tuple[list[str] | None, Node | Lab]]] = pytest.StashKey()
# Unset if the project has an unrelated fixture with the name `start_node`.
_USES_START_NODE = pytest.StashKey[bool]()
# The surrounding node after its reset, or the reason why there was no reset. None once a fixture has taken the node.
_RESET_NODE: pytest.StashKey[SurroundingNode | BaseException | None] = pytest.StashKey()
_RESETTER: pytest.StashKey[_Resetter] = pytest.StashKey()
# The key in an xdist worker's input that tells whether the controller runs in `uo2cb run`.
_CONTROLLER_HAS_NODE = "uo2cb_controller_has_node"
_ERASED_HINT = "give that fixture function scope, or module scope and uo2cb_module_node"


def _check(started: Node | Lab) -> None:
    """Fail the test or the module's teardown if a node or lab does not pass."""
    try:
        if isinstance(started, Lab):
            # A test may use a lab without a stack, and rely on its own assertions.
            started._check(tolerated=["nothing-checked"])
        else:
            started.check()
    except Error as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None


def _manage(request: pytest.FixtureRequest, start: Callable[[], _T]) -> _T:
    """Start a node or lab that lasts as long as the fixture."""
    __tracebackhide__ = True
    started = start()
    request.node.stash.setdefault(_STARTED, []).append(started)
    request.addfinalizer(started.close)
    if request.scope != "function":
        request.addfinalizer(lambda: _check(started))
    return started


def _no_directory_if_surrounded(fixture: Callable[..., Any]) -> Callable[..., Any]:
    """Keep the surrounding node from moving `tmp_path` forward. pytest ignores a parameter that has a default."""
    if _surrounding_runtime_dir() is not None:
        fixture.__kwdefaults__ = {"tmp_path": None, "tmp_path_factory": None}
    return fixture


def _new_node(request: pytest.FixtureRequest, directory: Path | None, options: list[str]) -> Node:
    __tracebackhide__ = True
    if directory is not None:
        folder = next(path for number in itertools.count(1) if not (path := directory / f"node{number}").exists())
        return _manage(request, lambda: Node([*options, "--share", directory], folder))

    reset_node: SurroundingNode | BaseException | None = request.node.stash.get(_RESET_NODE, None)
    if isinstance(reset_node, BaseException):
        raise reset_node
    if reset_node is None:
        return _manage(request, lambda: _reset_node(request.config, options))

    reset_node._apply_options(options)
    request.node.stash[_RESET_NODE] = None
    if request.scope != "function":
        request.addfinalizer(reset_node.close)
        request.addfinalizer(lambda: _check(reset_node))
    return reset_node


def _reset_node(config: Any, options: list[str]) -> SurroundingNode:
    __tracebackhide__ = True
    worker = getattr(config, "workerinput", {})
    if worker.get(_CONTROLLER_HAS_NODE) and worker["workercount"] > 1:
        raise UsageError(
            "the xdist workers would share the only node of this `uo2cb run`; omit -n, or give each worker a node "
            "with `pytest -d --tx '4*popen//python=uo2cb run -- python3'`",
            2,
        )
    # The only public way to this factory is a fixture, and requesting one would change the order of fixtures.
    reset_node = SurroundingNode(options, config._tmp_path_factory.mktemp("uo2cb") / "node1")
    if _RESETTER in config.stash:
        config.stash[_RESETTER].record_reset()
    return reset_node


def _new_lab(request: pytest.FixtureRequest, directory: Path, options: list[str] | None) -> Lab:
    __tracebackhide__ = True
    return _manage(request, lambda: Lab(_with_default_mode(options or []), directory / "lab"))


def _shared(request: pytest.FixtureRequest, kind: str, start: Callable[[list[str] | None], _T]) -> _T:
    """Return the test's node or lab, which the fixture's other name may already have started."""
    __tracebackhide__ = True
    options = _requested_options(request, kind)
    shared = request.node.stash.setdefault(_SHARED, {})
    if kind not in shared:
        shared[kind] = (options, start(options))
    elif shared[kind][0] != options and hasattr(request, "param"):
        raise UsageError(f"{request.fixturename} has a parameter, but the {kind} already runs under another name", 2)
    return cast(_T, shared[kind][1])


def _test_node(request: pytest.FixtureRequest, directory: Path | None) -> Node:
    __tracebackhide__ = True
    return _shared(request, "node", lambda options: _new_node(request, directory, options or []))


def _test_lab(request: pytest.FixtureRequest, directory: Path) -> Lab:
    __tracebackhide__ = True
    return _shared(request, "lab", lambda options: _new_lab(request, directory, options))


def _test_mount(request: pytest.FixtureRequest, directory: Path) -> MountedNode:
    __tracebackhide__ = True
    folder = directory / "mount"
    return _shared(request, "mount", lambda options: _manage(request, lambda: MountedNode(options or [], folder)))


def _node_starter(request: pytest.FixtureRequest, directory: Path | None) -> Callable[..., Node]:
    __tracebackhide__ = True
    if isinstance(error := request.node.stash.get(_RESET_NODE, None), BaseException):
        raise error

    def start(options: Words = "") -> Node:
        __tracebackhide__ = True
        # If the test also has the fixture `node`, the markers describe that node.
        node_names = {"uo2cb_node", str(request.fixturename).replace("start_", "")}
        if node_names & set(request.fixturenames) or "node" in request.node.stash.get(_SHARED, {}):
            common = _checked_options(getattr(request, "param", ""), "start_node")
        else:
            common = _requested_options(request, "node") or []
        return _new_node(request, directory, _merge_options(common, _checked_options(options, "start_node")))

    return start


def _fixture_definitions(item: pytest.Item | None) -> list[Any]:
    """Return the definitions of the fixtures that a test uses. pytest has no public interface for this."""
    used = []
    info = getattr(item, "_fixtureinfo", None)
    for name, definitions in info.name2fixturedefs.items() if info else ():
        # A fixture overrides earlier ones of the same name, unless it requests that name itself.
        for definition in reversed(definitions):
            used.append(definition)
            if name not in definition.argnames:
                break
    return used


class _Resetter:
    """Resets the surrounding node before the first fixture that pytest sets up for a test.

    This is a separate plugin, because a conftest.py below the root directory gets no hook calls for session fixtures.

    It also notices which fixtures with class, module or session scope change the node. A test that needs such a fixture
    fails instead of erasing the fixture's work, or if the reset for another test has erased it.
    """

    def __init__(self) -> None:
        self.item: pytest.Item | None = None
        # The active wider fixtures that have changed the node, each with the test whose reset has undone that.
        self._changed: dict[Any, str | None] = {}

    def record_reset(self) -> None:
        for fixture, eraser in self._changed.items():
            self._changed[fixture] = eraser or (self.item.name if self.item else "another test")

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_call(self, item: pytest.Item) -> None:
        """Fail a test that uses a fixture whose work is gone. pytest has no public list of the fixtures in use."""
        for fixture in getattr(getattr(item, "_request", None), "_fixture_defs", {}).values():
            if eraser := self._changed.get(fixture):
                pytest.fail(
                    f"the reset for {eraser} has erased what the fixture {fixture.argname} has set up; {_ERASED_HINT}",
                    pytrace=False,
                )

    def pytest_runtest_teardown(self) -> None:
        self.item = None

    @pytest.hookimpl(hookwrapper=True)
    def pytest_fixture_setup(self, fixturedef: Any, request: pytest.FixtureRequest) -> Generator[None, Any, None]:
        used = _fixture_definitions(self.item)
        own = {one.argname for one in used if getattr(one.func, "__module__", None) == __name__}
        if self.item and "uo2cb_module_node" in own:
            self._reset_once(self.item.getparent(pytest.Module), [])
        elif self.item and own & {"uo2cb_node", "uo2cb_start_node", "node", "start_node"}:
            # Before pytest 9, `used` lacks the fixtures that only an overridden fixture requests.
            unlisted = set(request.fixturenames) - {one.argname for one in used}
            needed = [one.argname for one in self._changed if one in used or one.argname in unlisted]
            # pytest may still tear down a needed fixture, to give it its next parameter.
            if not needed or request.scope == "function":
                self._reset_once(self.item, needed)

        is_observed = request.scope != "function" and fixturedef.argname not in own
        before = self._changes() if is_observed else None
        outcome = yield
        if before is not None and not outcome.excinfo and (self._changes() or set()) - before:
            self._changed[fixturedef] = None
            request.addfinalizer(lambda: self._changed.pop(fixturedef, None))

    @staticmethod
    def _changes() -> set[str] | None:
        """Return None while a fixture's mocks hide the node."""
        try:
            return _changes_to_reset()
        except Exception:
            return None

    def _reset_once(self, holder: Any, needed: list[str]) -> None:
        """Reset the node for a test or module. The node's fixture raises any error, because a hook must not."""
        __tracebackhide__ = True
        if _RESET_NODE in holder.stash:
            return

        holder.addfinalizer(lambda: holder.stash.__delitem__(_RESET_NODE))
        holder.stash[_RESET_NODE] = None
        try:
            if needed:
                raise UsageError(
                    f"the reset before this test would erase what the fixture {needed[0]} has set up; {_ERASED_HINT}", 2
                )
            holder.stash[_RESET_NODE] = reset_node = _reset_node(holder.config, [])
            holder.stash.setdefault(_STARTED, []).append(reset_node)
            holder.addfinalizer(reset_node.close)
        except (Exception, pytest.fail.Exception) as error:
            holder.stash[_RESET_NODE] = error


@pytest.fixture
@_no_directory_if_surrounded
def uo2cb_node(request: pytest.FixtureRequest, *, tmp_path: Path | None) -> Node:
    """An empty node. The test fails if one of its call faults was never injected.

    The node has its own sandbox. Under `uo2cb run -- pytest`, it is instead the surrounding node, after a reset.
    """
    __tracebackhide__ = True
    return _test_node(request, tmp_path)


@pytest.fixture
@_no_directory_if_surrounded
def uo2cb_start_node(request: pytest.FixtureRequest, *, tmp_path: Path | None) -> Callable[..., Node]:
    """A function that starts a node with options of `uo2cb run`. Use it for options that the test has to compute."""
    __tracebackhide__ = True
    return _node_starter(request, tmp_path)


@pytest.fixture
def uo2cb_lab(request: pytest.FixtureRequest, tmp_path: Path) -> Lab:
    """Three nodes with user heartbeat. The test fails if the stack violates a rule of `uo2cb help writing-a-stack`."""
    __tracebackhide__ = True
    return _test_lab(request, tmp_path)


@pytest.fixture
def uo2cb_mount(request: pytest.FixtureRequest, tmp_path: Path) -> MountedNode:
    """An empty node whose tree is mounted in `tmp_path`. Needs FUSE."""
    __tracebackhide__ = True
    return _test_mount(request, tmp_path)


@pytest.fixture
def uo2cb_tree(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """The tree of `uo2cb_mount`, for code that takes a root directory in place of /sys/kernel/config."""
    __tracebackhide__ = True
    return _test_mount(request, tmp_path).tree


@pytest.fixture(scope="module")
@_no_directory_if_surrounded
def uo2cb_module_node(request: pytest.FixtureRequest, *, tmp_path_factory: pytest.TempPathFactory | None) -> Node:
    """A node for all tests of a module. Its call faults are checked after the last one."""
    __tracebackhide__ = True
    directory = tmp_path_factory.mktemp("uo2cb") if tmp_path_factory else None
    return _new_node(request, directory, _requested_options(request, "node") or [])


@pytest.fixture(scope="module")
def uo2cb_module_lab(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """A lab for all tests of a module. Its verdict is checked after the last one."""
    __tracebackhide__ = True
    return _new_lab(request, tmp_path_factory.mktemp("uo2cb"), _requested_options(request, "lab"))


@pytest.fixture
@_no_directory_if_surrounded
def node(request: pytest.FixtureRequest, *, tmp_path: Path | None, start_node: Callable[[str], Node]) -> Node:
    """The same as `uo2cb_node`, but a project can change its options by wrapping the fixture `start_node`."""
    __tracebackhide__ = True
    if not request.node.stash.get(_USES_START_NODE, False):
        return _test_node(request, tmp_path)
    return _shared(request, "node", lambda options: start_node(shlex.join(options or [])))


@pytest.fixture
@_no_directory_if_surrounded
def start_node(request: pytest.FixtureRequest, *, tmp_path: Path | None) -> Callable[..., Node]:
    """The same as `uo2cb_start_node`."""
    __tracebackhide__ = True
    request.node.stash[_USES_START_NODE] = True
    return _node_starter(request, tmp_path)


@pytest.fixture
def lab(request: pytest.FixtureRequest, tmp_path: Path) -> Lab:
    """The same as `uo2cb_lab`."""
    __tracebackhide__ = True
    return _test_lab(request, tmp_path)
