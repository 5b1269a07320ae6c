"""Tests the disk heartbeat with o2cb's default timeouts. The option --fast-clock skips the minute that this takes in
real time. Needs the uo2cb wheel or conftest.py. Run it with: python3 -m pytest test_fencing.py"""

from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from uo2cb import Lab


@pytest.mark.lab("--mode disk --fast-clock --set dead_threshold=31,idle_timeout_ms=30000,keepalive_delay_ms=2000")
def test_a_node_with_a_hung_disk_is_fenced_and_declared_dead(lab: "Lab") -> None:
    lab.set_disk_faults(3, "hang")
    lab.wait_fenced(3)
    lab.wait_down(3)
    assert [node["state"] for node in lab.status()["nodes"]] == ["up", "up", "fenced"]
