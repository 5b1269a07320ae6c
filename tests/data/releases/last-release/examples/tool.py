"""A small cluster tool, which test_tool.py tests. Try it with: uo2cb run -- python3 tool.py up c n1=127.0.0.1

Usage: tool.py up CLUSTER NAME=ADDRESS...    register a cluster, whose first node is the local one
       tool.py down CLUSTER                  remove it
"""

import os
import signal
import subprocess
import sys
from pathlib import Path

CONFIGFS = Path("/sys/kernel/config")


def load_modules() -> None:
    if not (CONFIGFS / "cluster").exists():
        subprocess.run(["modprobe", "ocfs2_nodemanager"], check=True)
    if not os.path.ismount(CONFIGFS):
        subprocess.run(["mount", "-t", "configfs", "configfs", CONFIGFS], check=True)


def up(cluster: Path, members: list[str]) -> None:
    load_modules()
    cluster.mkdir()
    try:
        for number, member in enumerate(members):
            name, address = member.split("=")
            node = cluster / "node" / name
            node.mkdir()
            (node / "ipv4_address").write_text(address)
            (node / "ipv4_port").write_text("7777")
            (node / "num").write_text(str(number))
            if number == 0:
                (node / "local").write_text("1")
    except BaseException:
        # Leave no partial cluster behind, also after a signal.
        down(cluster)
        raise


def down(cluster: Path) -> None:
    for item in [*(cluster / "heartbeat").iterdir(), *(cluster / "node").iterdir()]:
        if item.is_dir():
            item.rmdir()
    cluster.rmdir()


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("tool.py: terminated"))
    action, name, *members = sys.argv[1:]
    try:
        if action == "up":
            up(CONFIGFS / "cluster" / name, members)
        else:
            down(CONFIGFS / "cluster" / name)
    except OSError as error:
        sys.exit(f"tool.py: {error}")
