"""Tests the installed pytest plugin. mod.rs runs this file with `-p pytester`."""

import errno
import importlib.metadata
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import uo2cb

CLUSTER = "--heartbeat-mode user --nodes n1=10.0.0.1,n2=10.0.0.2 --local n1 --region R"

LAB_TESTS = """
import pytest, subprocess

LINK = "cd /sys/kernel/config/cluster/c; ln -s $PWD/node/n1 $PWD/node/n2 heartbeat/R/"

@pytest.mark.lab("--nodes 2 --mode user")
@pytest.mark.parametrize("evicts", [False, True])
def test_lab(lab, evicts):
    for node in 1, 2:
        subprocess.run(lab.command(node, "sh", "-ec", LINK), check=True)
    lab.wait_agreed()
    if evicts:
        lab.call("run 1 -- rm /sys/kernel/config/cluster/c/heartbeat/R/n2")

def test_node(node):
    assert node.run("true").returncode == 0
"""


def test_wheel_has_types_and_licenses():
    names = {file.name for file in importlib.metadata.files("uo2cb")}
    assert {"py.typed", "LICENSE-MIT", "LICENSE-APACHE"} <= names
    assert uo2cb.find_program() == Path(sys.prefix) / "bin/uo2cb"


def test_commands_share_one_sandbox(node, tmp_path):
    done = node.run("sh", "-c", "cat >/run/x; echo $A $PWD; echo e >&2; exit 3", input="i", env={"A": "a"}, cwd="/run")
    assert (done.returncode, done.stdout, done.stderr) == (3, "a /run\n", "e\n")
    node.run("cp", "/run/x", tmp_path, check=True)
    assert (tmp_path / "x").read_text() == "i"
    assert node.run("stat", "-f", "-c", "%T", node.tree).stdout == "configfs\n"
    # A daemon that keeps the output open does not block the test.
    node.run("sh", "-c", "sleep 1000 & uo2cb status", check=True)


def test_command_errors(node):
    with pytest.raises(FileNotFoundError):
        node.run("no-such-program")
    with pytest.raises(subprocess.CalledProcessError):
        node.run("false", check=True)
    with pytest.raises(uo2cb.WaitTimeoutError, match="sleep 1000: still running"):
        node.run("sleep", "1000", timeout=0)
    with pytest.raises(uo2cb.UsageError, match="--no-such-option"):
        node.call("status --no-such-option")
    with pytest.raises(uo2cb.UsageError, match="unknown effect"):
        node.add_call_fault("mkdir:c=EWHAT")
    with pytest.raises(uo2cb.CommandError, match="hold R"), node.hold("R"):
        pass

    process = node.start("sleep", "1000")
    assert process.poll() is None
    process.kill()
    assert process.wait() == -signal.SIGKILL


@pytest.mark.node(CLUSTER)
def test_tree_events_and_trace(node):
    cluster = node.tree / "cluster/c"
    link = cluster / "heartbeat/R/n2"
    with pytest.raises(uo2cb.WaitTimeoutError, match="n2"):
        node.wait("up n2", timeout=0)
    link.symlink_to(cluster / "node/n2")
    node.wait("up n2")
    assert link.readlink().name == "n2"
    assert link.parent.iterdir() == [link]
    link.unlink()
    assert node.events() == [("up", "n2", "R"), ("down", "n2", "R")]

    for _ in range(2):
        with pytest.raises(OSError) as raised:
            (cluster / "idle_timeout_ms").write_text("x")
        assert raised.value.errno == errno.EINVAL
    assert node.trace("write") == [("write", "cluster/c/idle_timeout_ms", "x", "EINVAL", None)] * 2
    assert node.status()["cluster"]["name"] == "c"

    with pytest.raises(TypeError):
        os.fspath(link)
    node.close()
    assert len(node.events()) == 2
    with pytest.raises(uo2cb.NodeExitedError):
        link.exists()


def test_clearing_rules_releases_a_call(node):
    node.add_call_fault("mkdir:c=hang")
    process = node.start("mkdir", node.tree / "cluster/c")
    node.wait_injected()
    assert node.call_faults() == [("mkdir:c=hang", 1, 1)]
    assert node.trace("mkdir")[0].injected == "mkdir:c=hang"
    node.clear_call_faults()
    assert process.wait() == 0


def test_node_stops_with_blocked_calls_and_a_hold(start_node):
    node = start_node(f"{CLUSTER} --call-fault mkdir:n3=hang")
    node.start("mkdir", node.tree / "cluster/c/node/n3")
    node.wait_injected()
    with node.hold("R"):
        node.close()


def test_invalid_options(start_node):
    with pytest.raises(uo2cb.UsageError, match="--no-such-option"):
        start_node("--no-such-option")


def test_fenced_node(start_node, tmp_path):
    disk = tmp_path / "disk"
    disk.write_bytes(bytes(1 << 20))
    node = start_node(f"--fast-clock --nodes n1=10.0.0.1 --local n1 --region R={disk} --disk-fault eio@20s..")
    with pytest.raises(uo2cb.NodeExitedError, match="fenced") as raised:
        node.run("sh", "-c", "uo2cb wait down n1; sleep 1000")
    assert raised.value.status == 86
    assert "write timeout" in node.log()


def test_lab_errors(lab):
    with pytest.raises(uo2cb.WaitTimeoutError):
        lab.wait_up(1, timeout=0)
    with pytest.raises(uo2cb.CommandError, match="n9"):
        lab.kill(9)
    lab.add_call_fault(1, "mkdir:node/*=ENOMEM")
    with pytest.raises(uo2cb.CommandError, match="Cannot allocate memory"):
        lab.call("run 1 -- mkdir /sys/kernel/config/cluster/c/node/x")
    subprocess.run(lab.command(1, "echo", "a line of output", log=True), check=True)
    uo2cb.wait_until(lambda: "| a line of output" in lab.log())


def test_reports_of_failed_tests(pytester):
    pytester.makepyfile(
        """
        import pytest

        def test_fails(node):
            assert node.run("sh", "-c", "mkdir /sys/kernel/config/cluster/c; echo made; exit 4").returncode == 0

        @pytest.mark.node("--call-fault mkdir:x=EIO")
        def test_unused_rules(node):
            node.clear_call_faults()
            node.add_call_fault("rmdir:y=EIO")
        """
    )
    result = pytester.runpytest_subprocess("--numprocesses", "1")
    result.assert_outcomes(failed=2)
    result.stdout.fnmatch_lines(
        ["*uo2cb log of node1*", "* $ sh -c *", "* mkdir cluster/c, from pid *", "* | made", "* exit status 4"]
    )
    result.stdout.fnmatch_lines(["*mkdir:x=EIO was never injected*", "*rmdir:y=EIO was never injected*"])


@pytest.mark.parametrize("conftest", ["none", "current"])
def test_copied_conftest_works_beside_the_plugin(pytester, monkeypatch, conftest):
    monkeypatch.setenv("PATH", f"{uo2cb.find_program().parent}:{os.environ['PATH']}")
    if conftest == "current":
        pytester.makeconftest(subprocess.check_output(["uo2cb", "examples", "ci/conftest.py"], text=True))
    pytester.makepyfile(LAB_TESTS)

    result = pytester.runpytest_subprocess("--strict-markers")
    result.assert_outcomes(passed=2, failed=1, warnings=0)
    result.stdout.fnmatch_lines(["FAIL  live node evicted *: n1 removed n2 from region R*"])
    assert result.stdout.str().count("uo2cb log of lab") == 1


def test_node_stops_when_pytest_is_killed(pytester):
    pytester.makepyfile(
        """
        import os, pathlib

        def test_killed(node):
            node.start("sleep", "1000")
            pathlib.Path("log").symlink_to(node.folder / "node.log")
            os.kill(os.getpid(), 9)
        """
    )
    assert pytester.runpytest_subprocess().ret == -signal.SIGKILL
    uo2cb.wait_until(lambda: '"what":"stopped"' in (pytester.path / "log").read_text())


@pytest.mark.parametrize(
    "script",
    [
        "cat; exit 7",
        "echo a >/dev/stderr; echo b >/dev/stderr; echo c | tee /dev/stdout",
        "exec > >(sleep 0.2; cat); echo late",
        "seq 200000; seq 200000 >&2",
        "kill -USR1 $$",
        "echo $PWD",
    ],
)
def test_run_gives_the_result_of_subprocess(node, script):
    direct = subprocess.run(["bash", "-c", script], input="text", capture_output=True, text=True)
    done = node.run("bash", "-c", script, input="text")
    assert (done.returncode, done.stdout, done.stderr) == (direct.returncode, direct.stdout, direct.stderr)


@pytest.mark.parametrize(("log", "status"), [(False, 7), (True, 0)])  # A logged command is a stack and must not fail.
def test_lab_command_gets_its_input(lab, log, status):
    script = f"echo ran; exit {status}"
    done = subprocess.run(lab.command(1, "sh", log=log), input=script, capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (status, "ran\n")


def test_threads_get_their_own_input_and_output(node):
    words = [f"word{number}" for number in range(40)]
    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(lambda word: node.run("cat", input=word).stdout, words)) == words
    assert all(f"| {word}\n" in node.log() for word in words[::10])


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGUSR1])
def test_a_signal_reaches_the_command_once(node, number):
    script = f"trap 'echo got' {number:d}; trap 'exit 7' USR2; echo ready; while :; do sleep 0.1; done"
    command = node.start("sh", "-c", script)
    uo2cb.wait_until(lambda: "ready" in command.stdout)
    command.send_signal(number)
    uo2cb.wait_until(lambda: "got" in command.stdout)
    command.send_signal(signal.SIGUSR2)
    command.wait()
    assert (command.returncode, command.stdout) == (7, "ready\ngot\n")


def write_two_tests(pytester, fixture, body="pass"):
    pytester.makepyfile(
        f"""
        import pytest

        pytestmark = pytest.mark.lab("--nodes 1 --mode user")

        @pytest.mark.parametrize("repeat", [1, 2])
        def test_it({fixture}, repeat):
            {body}
        """
    )


def fallback_notices(pytester, *options, wrapper=()):
    """Run the two tests, which must pass. Return the lines of pytest's output that mention the fallback."""
    result = pytester.run(*wrapper, sys.executable, "-m", "pytest", "--basetemp=tmp", "-q", "-W", "error", *options)
    result.assert_outcomes(passed=2, warnings=0)
    return [line for line in result.outlines if "ptrace fallback" in line]


FALLBACK = "using the ptrace fallback, which does not isolate the host (uo2cb help platforms)"
FORCED_NOTICE = f"uo2cb: UO2CB_FALLBACK is set to force; {FALLBACK}"
SURROUNDING_NOTICE = f"uo2cb: the surrounding node is {FALLBACK}"


@pytest.mark.parametrize(
    ("policy", "fixture", "body", "expected"),
    [
        ("force", "node", "pass", [FORCED_NOTICE]),
        ("force", "start_node", "start_node()", [FORCED_NOTICE]),
        ("force", "lab", "pass", [FORCED_NOTICE]),
        ("force", "uo2cb_module_node", "pass", [FORCED_NOTICE]),
        ("force", "uo2cb_module_lab", "pass", [FORCED_NOTICE]),
        ("force", "uo2cb_mount, start_node", "pass", []),
        ("allow", "node, lab", "pass", []),
    ],
)
def test_summary_names_the_fallback_only_if_used(pytester, monkeypatch, policy, fixture, body, expected):
    monkeypatch.setenv("UO2CB_FALLBACK", policy)
    write_two_tests(pytester, fixture, body)

    assert fallback_notices(pytester) == expected


def test_summary_names_the_fallback_once_for_all_workers(pytester, monkeypatch):
    monkeypatch.setenv("UO2CB_FALLBACK", "force")
    write_two_tests(pytester, "node")

    assert fallback_notices(pytester, "--numprocesses", "2") == [FORCED_NOTICE]


@pytest.mark.parametrize("options", [[], ["-p", "no:uo2cb"]])
def test_summary_names_the_fallback_once_with_a_copied_plugin(pytester, monkeypatch, options):
    monkeypatch.setenv("UO2CB_FALLBACK", "force")
    monkeypatch.setenv("PATH", f"{uo2cb.find_program().parent}:{os.environ['PATH']}")
    pytester.makeconftest(subprocess.check_output(["uo2cb", "examples", "ci/conftest.py"], text=True))
    write_two_tests(pytester, "node")

    assert fallback_notices(pytester, *options) == [FORCED_NOTICE]


@pytest.mark.parametrize(("policy", "expected"), [("force", [SURROUNDING_NOTICE]), ("allow", [])])
def test_summary_names_the_fallback_of_the_surrounding_node(pytester, monkeypatch, policy, expected):
    monkeypatch.setenv("UO2CB_FALLBACK", policy)
    write_two_tests(pytester, "node")

    assert fallback_notices(pytester, wrapper=[uo2cb.find_program(), "run", "--"]) == expected
