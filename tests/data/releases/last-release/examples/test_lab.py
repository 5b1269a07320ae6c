"""Tests a cluster stack in a lab. Run it with: python3 -m pytest test_lab.py

Needs the uo2cb wheel or conftest.py. Get the stack under test with:
uo2cb examples stack.py > stack.py; chmod +x stack.py"""

import pathlib
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from uo2cb import Lab

# The stack under test: a program that the lab runs on each node, at every boot.
STACK = pathlib.Path(__file__).parent / "stack.py"


@pytest.mark.lab(["--", STACK])
def test_a_node_dies_and_returns(lab: "Lab") -> None:
    lab.wait_agreed()
    lab.kill(3)
    lab.wait_down(3)
    lab.start(3)
    lab.wait_agreed()
