"""Tests the commands on a lab's nodes, and the lab's verdict."""

import subprocess

import pytest
import uo2cb

ONE_NODE = "--nodes 1 --mode user"


@pytest.mark.uo2cb_lab(f"{ONE_NODE} --net namespaces --service 'exec sleep infinity'")
def test_a_lab_can_have_a_service(uo2cb_lab):
    assert uo2cb_lab.run(1, "getent", "hosts", "service").stdout.startswith("10.9.0.254")
    uo2cb_lab.partition(1, "service")
    assert uo2cb_lab.status()["cut"] == [[1, 255], [255, 1]]


@pytest.mark.lab("--nodes 1 --service 'echo boot >>$UO2CB_DATA/boots; exec sleep infinity'")
def test_the_service_is_a_host_like_the_nodes(lab):
    def boots():
        return lab.run("service", "sh", "-c", "cat $UO2CB_DATA/boots").stdout

    uo2cb.wait_until(lambda: boots() == "boot\n")
    lab.pause("service")
    lab.resume("service")
    lab.kill("service")
    lab.start("service")
    uo2cb.wait_until(lambda: boots() == "boot\n" * 2)


@pytest.mark.lab("--nodes 1 -- false")
class TestCommand:
    @pytest.mark.lab(["--trace", "--", "sh", "-c", 'echo "$@"; exec sleep infinity', "sh", "--nodes=2", "--mode", "--"])
    @pytest.mark.parametrize("lab", ["--nodes 2"], indirect=True)
    def test_the_closest_command_runs_unchanged_at_every_boot(self, lab):
        def starts():
            return lab.log().count("n2   | --nodes=2 --mode --\n")

        uo2cb.wait_until(lambda: starts() == 1)
        lab.fault("kill n2 for 100ms")
        uo2cb.wait_until(lambda: starts() == 2)


@pytest.mark.parametrize("uo2cb_lab", ["--nodes 2 --mode user"], indirect=True)
def test_run_and_tree_survive_a_restart(uo2cb_lab):
    lab = uo2cb_lab
    assert lab.nodes == "n1 n2"
    assert lab.run("n1", ["sh", "-c", "cat; uname -n"], input="host ").stdout == "host n1\n"
    local = lab.tree(2) / "cluster/c/node/n2/local"
    assert local.read_text() == "1\n"

    process = lab.node(2).start("sleep", "1000")
    lab.kill(2)
    with pytest.raises(uo2cb.NodeExitedError, match="n2"):
        local.read_text()
    lab.start(2)
    assert local.read_text() == "1\n"
    with pytest.raises(uo2cb.NodeExitedError):
        process.wait()

    with pytest.raises(uo2cb.UsageError, match="no node 3"):
        lab.run(3, "true")
    assert "n1 [1] | host n1\n" in lab.log()


@pytest.mark.lab(ONE_NODE)
def test_check_reads_the_verdict(lab, monkeypatch):
    with pytest.raises(uo2cb.InconclusiveError):
        lab.check()
    assert lab.broken() == []

    cluster = lab.tree(1) / "cluster/c"
    (cluster / "heartbeat/R/n1").symlink_to(cluster / "node/n1")
    lab.check()

    lab.add_call_fault(1, "mkdir:x=EIO")
    with pytest.raises(uo2cb.UnusedFaultError, match="never injected"):
        lab.check()
    with pytest.raises(OSError):
        (cluster / "node/x").mkdir()
    lab.check()


@pytest.mark.parametrize(
    ("lab", "mode", "nodes"),
    [
        ("--net namespaces", "user", "n1 n2 n3"),
        ("", "user", "n1 n2 n3"),
        ("--nodes=1 --heartbeat-mode=disk --fast-clock", "disk", "n1"),
    ],
    indirect=["lab"],
)
def test_options_add_to_the_defaults(lab, mode, nodes):
    assert lab.status()["heartbeat_mode"] == mode
    assert lab.nodes == nodes


def test_a_disk_lab_must_name_its_mode(pytester):
    pytester.makepyfile(
        """
        import pytest

        @pytest.mark.parametrize("lab", ["--fast-clock", "--disk=image"], indirect=True)
        def test_disk(lab): pass
        """
    )
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(errors=2)
    result.stdout.fnmatch_lines(["*--fast-clock needs *; add --mode disk", "*--disk needs *; add --mode disk"])


def test_unused_fault_and_missing_network_fail_in_the_fallback(pytester, monkeypatch):
    monkeypatch.setenv("UO2CB_FALLBACK", "force")
    pytester.makepyfile(
        f"""
        import pytest

        pytestmark = pytest.mark.lab("{ONE_NODE}")

        def test_run(lab):
            assert lab.run(1, "ls", lab.tree(1) / "cluster/c/node").stdout == "n1\\n"

        def test_unused(lab):
            lab.add_call_fault(1, "mkdir:misspelled=EIO")

        @pytest.mark.lab("--net namespaces")
        def test_network(lab): pass
        """
    )
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(passed=1, failed=1, errors=1)
    result.stdout.fnmatch_lines(["*UnsupportedError*no network namespaces*", "*mkdir:misspelled=EIO*never injected*"])


def test_a_crash_before_the_join_is_reported(pytester):
    pytester.makepyfile(
        """
        import pytest, uo2cb

        pytestmark = pytest.mark.lab(["--nodes", "1", "--", "sh", "-c", "mkdir /run/once && exit 1; exec sleep 1000"])

        def test_never_joins(lab):
            uo2cb.wait_until(lambda: "File exists" in lab.log())

        def test_joins(lab):
            test_never_joins(lab)
            cluster = lab.tree(1) / "cluster/c"
            (cluster / "heartbeat/R/n1").symlink_to(cluster / "node/n1")
        """
    )
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(passed=1, failed=1, warnings=1)
    result.stdout.fnmatch_lines(["INCONCLUSIVE  the stack on n1 exited with status 1*", "*Warning: the stack on n1*"])


def test_a_timeout_names_the_crash_of_a_stack(tmp_path):
    lab = uo2cb.Lab(ONE_NODE, tmp_path / "lab")
    try:
        subprocess.run(lab.command(1, "false", log=True), check=False)
        with pytest.raises(uo2cb.WaitTimeoutError, match="the stack on n1 exited with status 1") as timeout:
            lab.wait_agreed(0.1)
        assert str(timeout.value).count("the stack on n1") == 1
    finally:
        lab.close()


def test_a_crash_before_the_join_is_a_warning(pytester):
    pytester.makepyfile(
        """
        import pytest

        STACK = "mkdir /run/tried && exit 3; cd /sys/kernel/config/cluster/c; ln -s $PWD/node/n1 heartbeat/R/; sleep 1h"

        @pytest.mark.lab(["--nodes", "1", "--", "sh", "-c", STACK])
        def test_join(lab):
            lab.wait_up(1)
        """
    )
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(passed=1)
    result.stdout.fnmatch_lines(["*UserWarning: the stack on n1 exited with status 3 before it had joined*"])
