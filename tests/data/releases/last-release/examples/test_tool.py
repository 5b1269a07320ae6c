"""Tests the normal path and the error paths of tool.py. Run it with: python3 -m pytest test_tool.py

Needs the uo2cb wheel or conftest.py. Get the tool under test with: uo2cb examples ci/tool.py > tool.py"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from uo2cb import Node

TOOL = [sys.executable, str(Path(__file__).parent / "tool.py")]
UP = [*TOOL, "up", "c", "n1=10.0.0.1", "n2=10.0.0.2"]
DOWN = [*TOOL, "down", "c"]


def test_up_and_down(node: Node) -> None:
    node.run(*UP, check=True)
    assert (node.tree / "cluster/c/node/n2/ipv4_address").read_text() == "10.0.0.2\n"
    assert [call.path for call in node.trace("mkdir")] == ["cluster/c", "cluster/c/node/n1", "cluster/c/node/n2"]

    node.run(*DOWN, check=True)
    assert not (node.tree / "cluster/c").exists()


@pytest.mark.node("--heartbeat-mode user --nodes n1=10.0.0.1 --local n1 --region R")
def test_down_fails_while_a_volume_is_mounted(node: Node) -> None:
    with node.hold("R"):
        assert "Device or resource busy" in node.run(*DOWN).stderr
    node.run(*DOWN, check=True)


def test_up_rolls_back_after_a_failed_write(node: Node) -> None:
    node.add_call_fault("write:n2/num=EIO")
    assert "Input/output error" in node.run(*UP).stderr
    assert not (node.tree / "cluster/c").exists()


def test_up_rolls_back_without_memory(node: Node) -> None:
    node.add_call_fault("mkdir:node/*=ENOMEM@2")
    assert "Cannot allocate memory" in node.run(*UP).stderr
    assert not (node.tree / "cluster/c").exists()


def test_up_can_be_terminated_while_mkdir_hangs(node: Node) -> None:
    node.add_call_fault("mkdir:node/n2=hang")
    tool = node.start(*UP)
    node.wait_injected()

    tool.terminate()
    assert tool.wait() == 1
    assert not (node.tree / "cluster/c").exists()


# This needs a sandbox. In a default container, deselect it with: -k "not loads_the_modules"
@pytest.mark.node("--modules-unloaded")
def test_up_loads_the_modules(node: Node) -> None:
    assert not (node.tree / "cluster").exists()
    node.run(*UP, check=True)
    assert (node.tree / "cluster/c/node/n1/local").read_text() == "1\n"
