"""Tests how the fixtures get their options, and their names and scopes."""

import pytest
import uo2cb
from uo2cb._options import _merge_options


@pytest.mark.parametrize(
    "outer, inner, merged",
    [
        ("--hostname a", "--mainline", "--hostname a --mainline"),
        ("--hostname=a --mainline", "--hostname b --mainline", "--hostname b --mainline"),
        ("--heartbeat-mode user --nodes 3", "--mode disk", "--nodes 3 --mode disk"),
        ("--call-fault a=EIO", "--call-fault=b=EIO", "--call-fault a=EIO --call-fault b=EIO"),
        ("--region R", "--region R", "--region R"),
        ("--set a=1,b=1", "--set b=2", "--set a=1,b=2"),
        ("--fast-clock=f --qemu=-s", "--trace", "--fast-clock=f --qemu=-s --trace"),
    ],
)
def test_options_are_merged(outer, inner, merged):
    assert _merge_options(outer.split(), inner.split()) == merged.split()


@pytest.mark.node("--hostname outer --heartbeat-mode user")
class TestLayers:
    @staticmethod
    def describe(node):
        return node.run("uname", "-n").stdout.strip(), node.status()["heartbeat_mode"]

    @pytest.mark.uo2cb_node(["--hostname", "inner"])
    def test_two_markers_and_both_names(self, node, uo2cb_node):
        assert node is uo2cb_node
        assert self.describe(node) == ("inner", "user")

    @pytest.mark.parametrize("uo2cb_node", ["--hostname parameter"], indirect=True)
    def test_indirect_parameter(self, uo2cb_node):
        assert self.describe(uo2cb_node) == ("parameter", "user")

    def test_start_node(self, start_node):
        assert self.describe(start_node("--hostname argument")) == ("argument", "user")


def test_invalid_requests_are_errors(pytester):
    pytester.makepyfile(
        """
        import pytest

        @pytest.mark.node(hostname="x")
        def test_keyword(node): pass

        @pytest.mark.parametrize("lab", [2], indirect=True)
        def test_number(lab): pass

        @pytest.mark.parametrize("uo2cb_mount", ["--mainline"], indirect=True)
        def test_too_late(uo2cb_tree, uo2cb_mount): pass

        @pytest.mark.node("--mainline")
        def test_wrong_marker(uo2cb_tree): pass

        @pytest.mark.uo2cb_mount("--mainline")
        def test_wrong_fixture(node): pass
        """
    )
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(errors=3, failed=2)
    result.stdout.fnmatch_lines(
        ["*the marker takes one string*", "*fixture lab takes*, not 2", "*already runs under*", "*applies to none*"]
    )


def test_a_project_keeps_its_own_names(pytester):
    pytester.makepyfile(
        """
        import pytest

        @pytest.fixture
        def start_node(): return "own"

        @pytest.fixture
        def lab(): return "own"

        def test_short_name(node, start_node, lab):
            assert (node.status()["cluster"], start_node, lab) == (None, "own", "own")

        class TestOwnNode:
            @pytest.fixture
            def node(self): return "own"

            @pytest.mark.node("web", role=1)
            def test_prefix(self, node, uo2cb_node):
                assert (node, uo2cb_node.status()["cluster"]) == ("own", None)
        """
    )
    pytester.runpytest_subprocess().assert_outcomes(passed=2)


def test_node_uses_a_wrapped_start_node(pytester):
    pytester.makepyfile(
        """
        import pytest

        @pytest.fixture
        def start_node(start_node): return lambda options="": start_node(f"{options} --hostname wrapped")

        def test_wrapped(node): assert node.run("hostname").stdout == "wrapped\\n"
        """
    )
    pytester.runpytest_subprocess().assert_outcomes(passed=1)


def test_markers_do_not_depend_on_the_order_of_fixtures(pytester):
    pytester.makepyfile(
        """
        import pytest

        pytestmark = pytest.mark.node("--hostname main")

        @pytest.fixture
        def peer(start_node): return start_node()

        def check(*nodes): assert [node.run("hostname").stdout == "main\\n" for node in nodes] == [True, False]

        def test_peer_first(peer, node): check(node, peer)
        def test_node_first(node, peer): check(node, peer)
        """
    )
    pytester.runpytest_subprocess().assert_outcomes(passed=2)


@pytest.mark.parametrize("end", ["call-fault none", "reset", "close"])
def test_a_rule_that_disappears_must_have_been_injected(request, tmp_path, end):
    node = uo2cb.Node("--call-fault mkdir:typo=EIO", tmp_path / "node")
    request.addfinalizer(node.close)
    node.add_call_fault("mkdir:c=EIO")
    assert node.run("mkdir", "/sys/kernel/config/cluster/c").returncode == 1
    if end == "close":
        node.close()
    else:
        node.call(end)

    with pytest.raises(uo2cb.UnusedFaultError, match=r"^the call fault mkdir:typo=EIO was never injected \(.*\)$"):
        node.check()


def test_module_scope(pytester):
    pytester.makepyfile(
        """
        import pytest

        pytestmark = [pytest.mark.uo2cb_node("--call-fault rmdir:x=EIO")]
        pytestmark += [pytest.mark.uo2cb_lab("--nodes 1 --mode user")]

        def test_first(uo2cb_module_node, uo2cb_module_lab):
            (uo2cb_module_node.tree / "cluster/kept").mkdir()
            uo2cb_module_lab.kill(1)

        @pytest.mark.uo2cb_node("--mainline")
        def test_marker_comes_too_late(uo2cb_module_node): pass

        def test_second(uo2cb_module_node, uo2cb_module_lab):
            assert (uo2cb_module_node.tree / "cluster/kept").is_dir()
            assert [node["state"] for node in uo2cb_module_lab.status()["nodes"]] == ["killed"]
        """
    )
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(passed=2, failed=1, errors=1)
    result.stdout.fnmatch_lines(["*rmdir:x=EIO was never injected*", "*applies to none*", "* mkdir cluster/kept, *"])
