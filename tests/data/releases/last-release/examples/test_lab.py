"""Tests a cluster stack in a lab. Run it with: python3 -m pytest test_lab.py

Needs the uo2cb wheel or conftest.py. Get the stack under test with:
uo2cb examples stack.py > stack.py; chmod +x stack.py"""

import os
import pathlib
import subprocess
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from uo2cb import Lab

# The stack under test: a program that runs on each node.
STACK = pathlib.Path(__file__).parent / "stack.py"


def test_a_node_dies_and_returns(lab: "Lab") -> None:
    assert os.access(STACK, os.X_OK), "the stack is missing or not executable (chmod +x)"
    for node in 1, 2, 3:
        subprocess.Popen(lab.command(node, STACK, log=True))
    lab.wait_agreed()
    lab.kill(3)
    lab.wait_down(3)
    lab.start(3)
    subprocess.Popen(lab.command(3, STACK, log=True))
    lab.wait_agreed()
