"""Tests the nodes whose tree a test opens itself: the surrounding node of `uo2cb run`, and a mounted one."""

import errno
import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
import uo2cb

CLUSTER = "--heartbeat-mode user --nodes n1=10.0.0.1,n2=10.0.0.2 --local n1 --region R"
# A mounted node listens on the host. No other process derives the same address from its PID.
OWN_ADDRESS = "127.{}.{}.{}".format(*(os.getpid() | 1 << 23).to_bytes(3, "big"))
JSON_LOG = "--log node.log --log-format json"

LIBRARY_TESTS = """
import os, pathlib, threading, pytest, uo2cb

CLUSTER = pathlib.Path("/sys/kernel/config/cluster/c")

@pytest.mark.parametrize("name", ["a", "b"])
def test_each_test_starts_anew(node, name):
    assert node.tree / "cluster/c" == CLUSTER
    assert sorted(os.listdir(CLUSTER / "node")) == ["n1", "n2"]
    (CLUSTER / "node" / name).mkdir()
    (CLUSTER / "heartbeat/R/n2").symlink_to(CLUSTER / "node/n2")
    node.wait("up n2")
    assert node.events() == [("up", "n2", "R")]
    assert [call.path for call in node.trace("mkdir")] == [f"cluster/c/node/{name}"]

@pytest.mark.node("--call-fault mkdir:x=EIO")
def test_faults_and_holds(node):
    with pytest.raises(OSError, match="Input/output"):
        (CLUSTER / "node/x").mkdir()
    with node.hold("R"), pytest.raises(OSError, match="busy"):
        (CLUSTER / "heartbeat/R").rmdir()

    node.add_call_fault("mkdir:y=hang")
    thread = threading.Thread(target=(CLUSTER / "node/y").mkdir)
    thread.start()
    node.wait_injected()
    node.clear_call_faults()
    thread.join()

def test_commands_leave_a_daemon(node, monkeypatch):
    monkeypatch.setenv("WORD", "set")
    assert node.run("sh", "-c", "echo $WORD").stdout == "set\\n"
    node.run("sh", "-c", "setsid sleep 1000 >/dev/null 2>&1 & echo $! >daemon.pid", check=True)

def test_daemon_is_gone(node):
    assert not os.path.exists("/proc/" + pathlib.Path("daemon.pid").read_text().strip())

def test_fails(node):
    (CLUSTER / "node/reported").mkdir()
    node.run("echo", "some output")
    node.add_call_fault("rmdir:unused=EIO")
"""


def run_inside(pytester, options, *args):
    return pytester.run(uo2cb.find_program(), *shlex.split(options), "--", sys.executable, "-m", "pytest", *args)


@pytest.mark.parametrize("fallback", ["never", "force"])
def test_library_uses_the_surrounding_node(pytester, monkeypatch, fallback):
    monkeypatch.setenv("UO2CB_FALLBACK", fallback)
    pytester.makepyfile(LIBRARY_TESTS)
    result = run_inside(pytester, f"run {CLUSTER} --trace {JSON_LOG}", "-W", "error")
    result.assert_outcomes(passed=5, failed=1)
    result.stdout.fnmatch_lines(
        ["*rmdir:unused=EIO was never injected*", "* mkdir cluster/c/node/reported, *", "* $ echo *", "* | some output"]
    )
    result.stdout.no_fnmatch_line("*mkdir cluster/c/node/y*")


def test_events_need_no_trace(pytester):
    pytester.makepyfile(
        """
        import pytest, uo2cb

        @pytest.mark.parametrize("name", ["n1", "n2"])
        def test_events(node, name):
            (node.tree / "cluster/c/heartbeat/R" / name).symlink_to(node.tree / "cluster/c/node" / name)
            assert node.events() == [("up", name, "R")]
            with pytest.raises(uo2cb.UsageError, match="--trace"):
                node.trace()
        """
    )
    run_inside(pytester, f"run {CLUSTER} {JSON_LOG}").assert_outcomes(passed=2)


def test_what_the_surrounding_node_cannot_do_is_an_error(pytester):
    pytester.makepyfile(
        """
        import pytest, uo2cb

        def test_no_json_log(node, start_node):
            with pytest.raises(uo2cb.UsageError, match="--log-format json"):
                node.events()
            with pytest.raises(uo2cb.UsageError, match="another fixture"):
                start_node()

        @pytest.mark.parametrize("node", ["--mainline", "--trace"], indirect=True)
        def test_options(node): pass

        def test_report_has_the_text_log(node):
            (node.tree / "cluster/c").mkdir()
            (node.tree / "cluster/second").mkdir()

        def test_two_scopes(uo2cb_module_node, node): pass
        """
    )
    result = run_inside(pytester, "run")
    result.assert_outcomes(passed=1, failed=1, errors=3)
    result.stdout.fnmatch_lines(
        ["*`--mainline` cannot be applied*", "*--trace cannot be*", "*another fixture*", "*WARN*mkdir cluster/second*"]
    )


def test_xdist_workers_never_share_a_node(pytester):
    pytester.makepyfile(
        """
        import pytest

        @pytest.mark.parametrize("name", "abcd")
        def test_cluster(node, name):
            (node.tree / "cluster" / name).mkdir()
        """
    )
    result = run_inside(pytester, "run", "-n", "2")
    result.assert_outcomes(errors=4)
    result.stdout.fnmatch_lines(["*workers would share*"])

    workers = f"2*popen//python={shlex.quote(str(uo2cb.find_program()))} run -- {shlex.quote(sys.executable)}"
    pytester.runpytest_subprocess("-d", "--tx", workers).assert_outcomes(passed=4)


def test_xdist_workers_never_read_a_shared_log(pytester):
    pytester.makepyfile(
        """
        import pathlib, pytest, uo2cb

        def test_trace(node, worker_id):
            (node.tree / "cluster" / worker_id).mkdir()
            pathlib.Path(__file__).with_name(f"{worker_id}.ready").touch()
            uo2cb.wait_until(lambda: len(list(pathlib.Path(__file__).parent.glob("*.ready"))) == 2)
            assert [call.path for call in node.trace("mkdir")] == [f"cluster/{worker_id}"]
        """
    )

    def run_workers(*logs):
        for marker in pytester.path.glob("*.ready"):
            marker.unlink()
        run = f"{shlex.quote(str(uo2cb.find_program()))} run --trace --log-format json --log"
        workers = [f"--tx=popen//python={run} {log} -- {shlex.quote(sys.executable)}" for log in logs]
        return pytester.runpytest_subprocess("--dist=each", *workers)

    run_workers("1.json", "2.json").assert_outcomes(passed=2)
    shared = run_workers("both.json", "both.json")
    shared.assert_outcomes(failed=2)
    shared.stdout.fnmatch_lines(["*another pytest process uses the log*both.json*"])
    shared.stdout.no_fnmatch_line("*AssertionError*")


CLUSTER_FIXTURE = """
import os, pytest

@pytest.fixture(scope="{scope}")
def cluster():
    os.mkdir("/sys/kernel/config/cluster/c")

def exists():
    return os.path.exists("/sys/kernel/config/cluster/c")
"""


def test_a_reset_never_erases_a_module_fixture(pytester):
    module = CLUSTER_FIXTURE.format(scope="module")
    module += "@pytest.mark.parametrize('repeat', [1, 2])\n"
    module += "def test_cluster(cluster, NODE, repeat): assert exists()\n"
    pytester.makepyfile(
        test_function_node=module.replace("NODE", "uo2cb_node"),
        test_module_node=module.replace("NODE", "uo2cb_module_node"),
    )
    result = run_inside(pytester, "run")
    result.assert_outcomes(passed=3, errors=1)
    result.stdout.fnmatch_lines(["*would erase what the fixture cluster has set up*"])


@pytest.mark.parametrize(
    ("change", "is_undone"),
    [
        ("threshold.write_text('40')", False),
        ("threshold.write_text('40'); threshold.write_text('31')", True),
        ("conf.write_text(conf.read_text())", True),
        ("request.addfinalizer(hold().kill)", False),
        ("sh('mkdir -p /dlm; mount -t ocfs2_dlmfs none /dlm')", True),
        ("sh('uo2cb call-fault mkdir:*=EIO@1')", False),
        ("sh('uo2cb call-fault mkdir:*=EIO@1; ! mkdir /sys/kernel/config/cluster/c/node/n2')", True),
    ],
)
def test_a_module_fixture_is_judged_by_what_it_leaves(pytester, change, is_undone):
    module = """
import pathlib, subprocess, pytest

threshold = pathlib.Path("/sys/kernel/config/cluster/c/heartbeat/dead_threshold")
conf = pathlib.Path("/etc/ocfs2/cluster.conf")

def sh(script): subprocess.run(script, shell=True, check=True)
def hold():
    process = subprocess.Popen(["uo2cb", "hold", "R"], stdout=subprocess.PIPE)
    process.stdout.readline()
    return process

@pytest.fixture(scope="module")
def prepared(request): CHANGE

@pytest.mark.parametrize("repeat", [1, 2])
def test_it(prepared, node, repeat): pass
"""
    pytester.makepyfile(module.replace("CHANGE", change))
    # Only the disk heartbeat has a threshold.
    heartbeat = "" if "threshold" in change else "--heartbeat-mode user --region R"
    result = run_inside(pytester, f"run --nodes n1=127.0.0.1 --local n1 {heartbeat}")
    # The first test also fails if it has not used a call fault.
    failed = int(change.endswith("@1')"))
    result.assert_outcomes(passed=2 if is_undone else 1 - failed, failed=failed, errors=0 if is_undone else 1)


def test_a_test_fails_if_its_fixture_was_erased(pytester):
    module = """
import pathlib, pytest

@pytest.fixture(scope="session")
def conf():
    path = pathlib.Path("/etc/ocfs2/cluster.conf")
    path.parent.mkdir(exist_ok=True)
    path.write_text("# prepared")

def test_before(conf): pass
def test_unrelated(node): pass
def test_after(conf): pass
def test_on_demand(request): request.getfixturevalue("conf")
"""
    pytester.makepyfile(module)
    result = run_inside(pytester, "run")
    result.assert_outcomes(passed=2, failed=2)
    result.stdout.fnmatch_lines(["*the reset for test_unrelated has erased what the fixture conf has set up*"])


def test_a_module_fixture_may_mock_anything(pytester):
    module = """
import pytest
from unittest import mock

@pytest.fixture(scope="module", params=["socket.socket", "os.open"])
def mocked(request):
    with mock.patch(request.param, side_effect=PermissionError):
        yield

def test_it(mocked): pass
"""
    pytester.makepyfile(module)
    run_inside(pytester, "run").assert_outcomes(passed=2)


def test_a_mock_of_open_does_not_affect_the_check(uo2cb_tree, monkeypatch):
    monkeypatch.setattr(os, "open", None)
    assert os.listdir(uo2cb_tree) == ["cluster"]


def test_a_copy_in_a_subdirectory_sees_session_fixtures(pytester):
    module = CLUSTER_FIXTURE.format(scope="session")
    module += "@pytest.fixture\n"
    module += "def member(cluster): os.mkdir('/sys/kernel/config/cluster/c/node/n')\n"
    module += "@pytest.mark.parametrize('repeat', [1, 2])\n"
    module += "def test_cluster(member, node, repeat): assert exists()\n"
    plugin = subprocess.check_output([uo2cb.find_program(), "examples", "ci/conftest.py"], text=True)
    pytester.makepyfile(**{"below/conftest": plugin, "below/test_session": module})

    result = run_inside(pytester, "run")
    result.assert_outcomes(passed=1, errors=1)
    result.stdout.fnmatch_lines(["*did not reset*", "*would erase what the fixture cluster has set up*"])


@pytest.mark.lab("--nodes 1 --mode user")
def test_a_lab_node_is_not_reset(pytester, lab):
    pytester.makepyfile("def test_node(node): pass")
    result = run_inside(pytester, f"lab --dir {lab.folder} run 1")
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines(["*a lab's node cannot be reset*"])


@pytest.mark.uo2cb_mount(CLUSTER.replace("10.0.0.1", OWN_ADDRESS))
def test_mounted_tree_is_a_real_path(uo2cb_tree, uo2cb_mount):
    assert isinstance(uo2cb_tree, Path) and uo2cb_tree == uo2cb_mount.tree
    cluster = uo2cb_tree / "cluster/c"
    uo2cb_mount.add_call_fault("mkdir:node/*=ENOMEM@1")
    with pytest.raises(OSError) as raised:
        os.mkdir(cluster / "node/n3")
    assert raised.value.errno == errno.ENOMEM
    assert uo2cb_mount.trace("mkdir")[-1].injected == "mkdir:node/*=ENOMEM@1"

    uo2cb_mount.run("ln", "-s", cluster / "node/n2", cluster / "heartbeat/R", check=True)
    uo2cb_mount.wait("up n2")
    with uo2cb_mount.hold("R"):
        assert uo2cb_mount.status()["regions"][0]["holds"] == 1

    uo2cb_mount.close()
    assert os.listdir(uo2cb_tree) == []
    assert uo2cb_mount.events()[0] == ("up", "n2", "R")
    with pytest.raises(uo2cb.NodeExitedError):
        uo2cb_mount.status()


def test_mounted_tree_is_an_error_without_fuse(pytester):
    pytester.makepyfile("def test_tree(uo2cb_tree): pass")
    # The root of a new user namespace that has dropped its capabilities cannot mount.
    no_mounts = ["unshare", "--map-root-user", "setpriv", "--bounding-set=-all", "--no-new-privs"]
    done = subprocess.run([*no_mounts, sys.executable, "-m", "pytest"], capture_output=True, text=True)
    assert "1 error" in done.stdout and "mount: uo2cb: " in done.stdout, done
