#!/usr/bin/python3
"""A cluster stack for one region, whose nodes hold leases on the Redis server (6.2 or later) at service:6379.

A node that has held its own lease for a while fences each peer whose lease has expired. An expired lease does not show
that the peer is dead, so the peer's symlink goes only after a fence or a reboot. Without Redis, a node changes nothing.

    lease:NODE  The number of renewals since the lease last expired.
    booted      NODE -> its latest incarnation.
    fenced      NODE -> its latest incarnation that was fenced.
    linked      NODE>PEER -> the latest incarnation of PEER that NODE has linked.

A request that has timed out can still reach Redis later. So the last three keys are sorted sets whose scores only grow.
Redis must not lose them, or a dead node may never be removed.
"""

from __future__ import annotations

import json
import logging
import os
import socket
import subprocess
import threading
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO

CLUSTER = Path("/sys/kernel/config/cluster/c")
SERVICE = ("service", 6379)
INTERVAL = 0.25  # seconds between two renewals, and between two reconciliations
LEASE_TIME = 3.0
REQUEST_TIMEOUT = 1.0
FENCE_TIMEOUT = 30.0
# After an outage of Redis, all leases have expired. The first node to return gives its peers this long to follow.
RENEWALS_BEFORE_FENCING = LEASE_TIME / INTERVAL

log = logging.getLogger()


class Stack:
    """Decides which nodes are linked on the local node."""

    def __init__(self, name: str, nodes: list[str], region: str) -> None:
        self.name = name
        self.nodes = nodes
        self.peers = [node for node in nodes if node != name]
        self.incarnation = load_incarnation()
        self.region = Region(region)
        self.redis = Redis()

    def renew_forever(self) -> None:
        """Renew the lease, or replace an expired one. This has its own thread, because a symlink or fence can block."""
        redis = Redis()
        lease = f"lease:{self.name}"
        announce = ["ZADD", "booted", "GT", self.incarnation, self.name]
        while True:
            try:
                redis.transaction(announce, ["INCR", lease], ["PEXPIRE", lease, int(LEASE_TIME * 1000)])
            except RedisError as error:
                log.info("cannot renew the lease: %s", error)
            time.sleep(INTERVAL)

    def reconcile(self) -> None:
        view = View.read(self.redis, self.nodes)
        if view.booted.get(self.name) != self.incarnation:
            return  # a peer could still join without waiting for this node

        for peer in self.peers:
            if view.is_fenced(peer):
                self.region.unlink(peer)
            elif view.renewals[peer]:
                self.link_peer(peer, view)

        if all(view.is_fenced(peer) or self.is_linked_both_ways(peer, view) for peer in self.peers):
            self.region.link(self.name, self.incarnation)

        expired = [peer for peer in self.peers if view.has_expired(peer)]
        if expired and view.renewals[self.name] >= RENEWALS_BEFORE_FENCING:
            self.remove(expired, view)

    def link_peer(self, peer: str, view: View) -> None:
        incarnation = view.booted[peer]
        self.region.link(peer, incarnation)
        if view.linked.get(f"{self.name}>{peer}") != incarnation:
            self.redis.transaction(["ZADD", "linked", "GT", incarnation, f"{self.name}>{peer}"])

    def is_linked_both_ways(self, peer: str, view: View) -> bool:
        has_linked_us = view.linked.get(f"{peer}>{self.name}") == self.incarnation
        return has_linked_us and self.region.is_linked(peer, view.booted[peer])

    def remove(self, peers: list[str], view: View) -> None:
        for peer in peers:
            log.info("fencing %s, whose lease has expired", peer)
            if fence(peer):
                self.region.unlink(peer)
                # Record the incarnation from before the fence. A later one may be alive.
                self.redis.transaction(["ZADD", "fenced", "GT", view.booted[peer], peer])
                return  # a fence takes time, so read the other leases again
            log.info("the fence of %s has failed", peer)


@dataclass
class View:
    """The contents of Redis at one moment."""

    renewals: dict[str, int]
    booted: dict[str, int]
    fenced: dict[str, int]
    linked: dict[str, int]

    @staticmethod
    def read(redis: Redis, nodes: list[str]) -> View:
        leases, *sets = redis.transaction(
            ["MGET", *(f"lease:{node}" for node in nodes)],
            *(["ZRANGE", key, 0, -1, "WITHSCORES"] for key in ("booted", "fenced", "linked")),
        )
        renewals = {node: int(lease or 0) for node, lease in zip(nodes, leases)}
        return View(renewals, *(dict(zip(items[::2], map(int, items[1::2]))) for items in sets))

    def is_fenced(self, node: str) -> bool:
        return node in self.booted and self.fenced.get(node) == self.booted[node]

    def has_expired(self, node: str) -> bool:
        return node in self.booted and not self.renewals[node] and not self.is_fenced(node)


class Region:
    """The symlinks in one region. A file in /run has the incarnation of each, for a restart of the stack."""

    def __init__(self, name: str) -> None:
        self.directory = CLUSTER / "heartbeat" / name
        self.directory.mkdir(exist_ok=True)
        self.file = Path("/run/stack.links")
        self.incarnations: dict[str, int] = json.loads(self.file.read_text()) if self.file.exists() else {}

    def is_linked(self, node: str, incarnation: int) -> bool:
        return self.incarnations.get(node) == incarnation and (self.directory / node).is_symlink()

    def link(self, node: str, incarnation: int) -> None:
        if self.is_linked(node, incarnation):
            return

        self.unlink(node)  # the symlink from before a reboot
        self.incarnations[node] = incarnation
        save(self.file, json.dumps(self.incarnations))
        log.info("linking %s, incarnation %d", node, incarnation)
        (self.directory / node).symlink_to(CLUSTER / "node" / node)

    def unlink(self, node: str) -> None:
        if (self.directory / node).is_symlink():
            log.info("unlinking %s", node)
            (self.directory / node).unlink()


class RedisError(Exception):
    """A request has no usable reply. Redis may have executed it, or may still do so."""


class Redis:
    """One thread's connection to Redis."""

    def __init__(self) -> None:
        self.connection: socket.socket | None = None

    def transaction(self, *commands: list[Any]) -> Any:
        """Execute the commands atomically, and return their replies. No argument may contain a space."""
        lines = ["MULTI", *(" ".join(map(str, command)) for command in commands), "EXEC"]
        try:
            self.connection = self.connection or socket.create_connection(SERVICE, REQUEST_TIMEOUT)
            self.connection.sendall("".join(f"{line}\r\n" for line in lines).encode())
            with self.connection.makefile("rb") as stream:
                return [read_reply(stream) for _ in lines][-1]
        except OSError as error:
            # On the same connection, a late reply would pass for the reply to the next request.
            if self.connection:
                self.connection.close()
            self.connection = None
            raise RedisError(error) from error


def read_reply(stream: BinaryIO) -> Any:
    """Read one RESP value. This stack stores no string with a line break."""
    line = stream.readline().decode()
    if not line.endswith("\r\n") or line.startswith("-"):
        raise ConnectionError(line.strip() or "the connection was closed")

    kind, value = line[0], line[1:-2]
    if kind == "*":
        return [read_reply(stream) for _ in range(int(value))]
    if kind == "$":
        return None if value == "-1" else stream.readline().decode().strip()
    return value


def load_incarnation() -> int:
    """Return a number that grows at every boot, but not at a restart of the stack."""
    current = Path("/run/stack.incarnation")
    last = Path(os.environ["UO2CB_DATA"], "stack.incarnation")
    if not current.exists():
        save(last, str(int(last.read_text()) + 1 if last.exists() else 1))
        save(current, last.read_text())
    return int(current.read_text())


def save(path: Path, text: str) -> None:
    new = path.with_suffix(".new")
    with new.open("w") as file:
        print(text, end="", file=file, flush=True)
        os.fsync(file)
    new.replace(path)


def fence(node: str) -> bool:
    """Power off a node. Return True only if it is certainly dead."""
    try:
        return subprocess.run(["uo2cb", "lab", "kill", node], timeout=FENCE_TIMEOUT).returncode == 0
    except subprocess.TimeoutExpired:
        return False


def main() -> None:
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    stack = Stack(os.environ["UO2CB_NODE"], os.environ["UO2CB_NODES"].split(), os.environ["UO2CB_REGION"])
    threading.Thread(target=stack.renew_forever, daemon=True).start()

    # An error of the tree ends the process. The lease then expires, and the peers fence this node.
    while True:
        time.sleep(INTERVAL)
        try:
            stack.reconcile()
        except RedisError as error:
            log.info("cannot reconcile: %s", error)


if __name__ == "__main__":
    main()
