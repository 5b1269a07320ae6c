#!/usr/bin/python3
"""A group manager for the ocfs2 user heartbeat: each node joins and leaves regions on request.

    groups.py [--timeout SECONDS]   runs the stack; a peer that is silent for SECONDS is fenced
    groups.py join REGION           returns once this node is a member
    groups.py leave REGION          returns once this node has left; fails while the region is in use

Check it with: chmod +x groups.py; uo2cb lab check --regions 3 -- ./groups.py

Every node repeats its whole state in UDP heartbeats, so a lost message does no harm. To join a region, a node announces
a new ticket for it. A peer acknowledges the ticket at once if it does not use the region, and otherwise after it has
linked the node. The node links itself when all live peers have acknowledged. To leave, it removes its own symlink
first, and only then withdraws the ticket.

Start reading at Stack.reconcile(). Comments quote the guidelines of `uo2cb help writing-a-stack`.
"""

from __future__ import annotations

import argparse
import contextlib
import errno
import json
import logging
import operator
import os
import re
import select
import socket
import subprocess
import sys
import threading
import time
from dataclasses import asdict, dataclass, field

CLUSTER = "/sys/kernel/config/cluster/c"
STATE_FILE = "/run/groups.json"  # survives a restart of this program, but not a reboot
REQUEST_SOCKET = "/run/groups.sock"
INCARNATION_FILE = os.environ.get("UO2CB_DATA", "/var/lib") + "/groups.incarnation"  # survives a reboot
PORT = 7000
HEARTBEATS_PER_TIMEOUT = 15
TWO_NODE_FACTOR = 2.5  # one of two nodes waits this much longer, to avoid a fencing race
FENCE_TIMEOUT = 30  # seconds after which a fence counts as failed

log = logging.getLogger()

Tickets = dict[str, int]  # for each region of a node, a number that identifies its join


class Stack:
    """Decides which nodes are linked in each region of the local node."""

    def __init__(self, name: str, nodes: list[str], timeout: float) -> None:
        self.name = name
        self.peer_names = [node for node in nodes if node != name]
        self.timeout = timeout
        if len(self.peer_names) == 1 and name > self.peer_names[0]:
            self.timeout *= TWO_NODE_FACTOR

        self.state = State.load()
        self.requests = Requests()
        self.heartbeats = Heartbeats(name, self.peer_names, self.state, self.timeout / HEARTBEATS_PER_TIMEOUT)
        self.joining: list[Request] = []
        self.last_without_quorum = time.monotonic()
        self.had_quorum = False

    def wait_for_input(self) -> None:
        select.select([self.heartbeats.socket, *self.requests.sockets()], [], [], self.heartbeats.interval)

    def reconcile(self) -> None:
        """Guideline: "Make operations idempotent, and reconcile periodically"."""
        for request in self.requests.receive():
            self.serve(request)
        self.heartbeats.receive()

        if self.has_quorum():
            self.fence_silent_peers()
        else:
            self.last_without_quorum = time.monotonic()

        for name in self.state.tickets:
            region = Region(name, self.state)
            region.create()
            self.update_links_of_peers(region)
            self.join(region)

        # Only now do the symlinks agree with the tickets that this node acknowledges.
        self.heartbeats.announce()
        self.answer_joins()

    def has_quorum(self) -> bool:
        """Guideline: "Remove other nodes only while you have quorum"."""
        # Count only recent heartbeats. An isolated node loses its peers moments apart, and must not fence the first.
        votes = 1 + sum(self.heartbeats.silence(name) < self.timeout / 2 for name in self.peer_names)
        node_count = 1 + len(self.peer_names)
        majority = 2 * votes > node_count

        # One of two nodes has no majority. It may continue if it has met its peer since it booted.
        has_quorum = majority or (node_count == 2 and len(self.state.peers) == 1)
        if has_quorum != self.had_quorum:
            log.info("%s quorum, with %d of %d votes", "gained" if has_quorum else "lost", votes, node_count)
        self.had_quorum = has_quorum
        return has_quorum

    def fence_silent_peers(self) -> None:
        # When quorum returns, each peer gets the whole timeout again.
        if time.monotonic() - self.last_without_quorum <= self.timeout:
            return

        # A fence takes time, and no heartbeat is read meanwhile. So choose the peers before the first fence.
        silent = [name for name in self.peer_names if self.heartbeats.silence(name) > self.timeout]
        # After a freeze of all nodes, some peers resume a moment later than this node.
        if self.heartbeats.time_awake() <= self.timeout:
            return

        for name in silent:
            peer = self.state.peers.get(name, Peer())
            if peer.dead:
                continue

            log.info("fencing %s, which has been silent for %.1f s", name, self.heartbeats.silence(name))
            if fence(name):
                self.state.peers[name] = peer.after_fence()
                self.state.save()
            else:
                log.info("the fence of %s has failed", name)

    def update_links_of_peers(self, region: Region) -> None:
        """Guideline: "Remove a node only after it has left or been fenced". Both end the peer's ticket."""
        for name, peer in self.state.peers.items():
            if region.name in peer.tickets:
                region.link(name, peer.tickets[region.name])
            else:
                region.unlink(name)

    def join(self, region: Region) -> None:
        """Guideline: "Link a node everywhere before it mounts"."""
        ticket = self.state.tickets[region.name]
        peers = [self.state.peers.get(name, Peer()) for name in self.peer_names]
        if all(peer.dead or peer.has_acknowledged(self.name, region.name, ticket) for peer in peers):
            region.link(self.name, ticket)

    def leave(self, region: Region) -> bool:
        """Guideline: "Check that a region is unused before removing its symlinks". Return whether the node has left."""
        if not region.remove_unless_in_use(link_order=[self.name, *self.peer_names]):
            return False

        self.state.tickets.pop(region.name, None)
        self.state.links.pop(region.name, None)
        self.state.save()
        return True

    def serve(self, request: Request) -> None:
        if not re.fullmatch(r"\w[\w.-]*", request.region):
            request.answer("invalid name of a region")
        elif request.action == "join":
            self.start_join(request)
        elif request.action == "leave":
            has_left = self.leave(Region(request.region, self.state))
            request.answer("ok" if has_left else "the region is in use")
        else:
            request.answer("unknown request")

    def start_join(self, request: Request) -> None:
        # Create the region first. A saved ticket for a name that the kernel rejects would stop every restart.
        try:
            Region(request.region, self.state).create()
        except OSError as error:
            request.answer(f"cannot create the region: {error.strerror}")
            return

        self.state.tickets.setdefault(request.region, time.time_ns())
        self.state.save()
        self.joining.append(request)

    def answer_joins(self) -> None:
        waiting = []
        for request in self.joining:
            if request.region not in self.state.tickets:
                request.answer("the node has left again")
            elif Region(request.region, self.state).is_linked(self.name):
                request.answer("ok")
            else:
                waiting.append(request)
        self.joining = waiting


class Region:
    """The symlinks in one region of the local tree."""

    def __init__(self, name: str, state: State) -> None:
        self.name = name
        self.directory = f"{CLUSTER}/heartbeat/{name}"
        self.state = state

    def create(self) -> None:
        if not os.path.isdir(self.directory):
            os.mkdir(self.directory)

    def is_linked(self, node: str) -> bool:
        return os.path.islink(f"{self.directory}/{node}")

    def link(self, node: str, ticket: int) -> None:
        """Guideline: "Mark a rebooted node as down, then as up". Each join has a new ticket."""
        linked_tickets = self.state.links.setdefault(self.name, {})
        if self.is_linked(node) and linked_tickets.get(node) == ticket:
            return

        self.unlink(node)
        # Save first, so that a restarted stack knows the ticket of every symlink.
        linked_tickets[node] = ticket
        self.state.save()
        log.info("%s: linking %s, ticket %d", self.name, node, ticket)
        os.symlink(f"{CLUSTER}/node/{node}", f"{self.directory}/{node}")

    def unlink(self, node: str) -> None:
        if self.is_linked(node):
            log.info("%s: unlinking %s", self.name, node)
            os.unlink(f"{self.directory}/{node}")

    def remove_unless_in_use(self, link_order: list[str]) -> bool:
        """Return whether the region is gone. The first rmdir(2) tests whether it is in use."""
        try:
            os.rmdir(self.directory)
        except OSError as error:
            if error.errno == errno.EBUSY:
                return False

        if os.path.isdir(self.directory):
            for node in link_order:
                self.unlink(node)
            os.rmdir(self.directory)
        return True


@dataclass
class Peer:
    """Another node, as its last heartbeat has described it."""

    tickets: Tickets = field(default_factory=dict)
    acks: dict[str, Tickets] = field(default_factory=dict)  # the tickets of each node that the peer has acknowledged
    version: list[int] = field(default_factory=lambda: [0, 0])  # the heartbeat's incarnation and sequence number
    dead: bool = False  # whether this node has fenced the peer

    def incarnation(self) -> int:
        return self.version[0]

    def has_acknowledged(self, node: str, region: str, ticket: int) -> bool:
        return self.acks.get(node, {}).get(region) == ticket

    def differs_from(self, old: Peer) -> bool:
        return self.incarnation() != old.incarnation() or self.tickets != old.tickets or self.acks != old.acks

    def after_fence(self) -> Peer:
        """A fenced peer has no tickets, and only a later boot can bring it back."""
        return Peer(version=[self.incarnation() + 1, 0], dead=True)


@dataclass
class State:
    """Everything that a restarted stack must remember."""

    boot: int  # the local node's incarnation
    tickets: Tickets = field(default_factory=dict)
    links: dict[str, dict[str, int]] = field(default_factory=dict)  # for each region, the ticket of each symlink
    peers: dict[str, Peer] = field(default_factory=dict)

    @staticmethod
    def load() -> State:
        """Guideline: "Keep existing symlinks when the stack restarts"."""
        if os.path.exists(STATE_FILE):
            with open(STATE_FILE) as file:
                saved = json.load(file)
            peers = {name: Peer(**peer) for name, peer in saved["peers"].items()}
            return State(saved["boot"], saved["tickets"], saved["links"], peers)

        state = State(boot=next_incarnation())
        state.save()
        return state

    def save(self) -> None:
        with open(STATE_FILE + ".new", "w") as file:
            json.dump(asdict(self), file)
        os.rename(STATE_FILE + ".new", STATE_FILE)


class Heartbeats:
    """Exchanges the UDP messages [name, incarnation, sequence number, announcement] with the peers."""

    def __init__(self, name: str, peer_names: list[str], state: State, interval: float) -> None:
        self.name = name
        self.peer_names = peer_names
        self.state = state
        self.interval = interval
        self.last_heard = {name: time.monotonic() for name in peer_names}
        self.announcement: dict[str, object] | None = None  # None until the symlinks have been updated once
        self.awake_since = self.last_sent = time.monotonic()
        self.has_changed = threading.Event()

        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((name, PORT))
        threading.Thread(target=self.send_forever, daemon=True).start()

    def silence(self, name: str) -> float:
        return time.monotonic() - self.last_heard[name]

    def announce(self) -> None:
        """Publish the local node's tickets, and acknowledge those of its peers."""
        acks = {name: peer.tickets for name, peer in self.state.peers.items()}
        announcement: dict[str, object] = {"tickets": dict(self.state.tickets), "acks": acks}
        if announcement != self.announcement:
            self.announcement = announcement
            self.has_changed.set()

    def time_awake(self) -> float:
        """Return the time since this process was last suspended, which shows as a gap between its heartbeats."""
        now = time.monotonic()
        return 0 if now - self.last_sent > self.interval * HEARTBEATS_PER_TIMEOUT / 2 else now - self.awake_since

    def send_forever(self) -> None:
        """Guideline: "Keep sending heartbeats while a call blocks". This runs in its own thread."""
        while True:
            self.has_changed.wait(self.interval)
            self.has_changed.clear()
            now = time.monotonic()
            if self.time_awake() == 0:
                self.awake_since = now
            self.last_sent = now

            message = json.dumps([self.name, self.state.boot, time.monotonic_ns(), self.announcement]).encode()
            for name in self.peer_names:
                with contextlib.suppress(OSError):
                    self.socket.sendto(message, (name, PORT))

    def receive(self) -> None:
        """Read all heartbeats that have arrived."""
        while is_readable(self.socket):
            try:
                name, version, peer = parse_heartbeat(self.socket.recv(65536))
            except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
                continue  # anyone can send a datagram

            old = self.state.peers.get(name, Peer())
            if name not in self.peer_names:
                continue
            if version <= old.version:
                continue  # a delayed heartbeat, or one from a node that has been fenced since

            self.last_heard[name] = time.monotonic()
            if peer is None:
                continue

            self.state.peers[name] = peer
            # A restarted stack must not act on heartbeats that are older than the ones it has acted on.
            if peer.differs_from(old):
                self.state.save()


def parse_heartbeat(message: bytes) -> tuple[str, list[int], Peer | None]:
    """Return the sender, the version and what it announces. The conversions reject a malformed message."""
    name, incarnation, sequence, announcement = json.loads(message)
    version = [operator.index(incarnation), operator.index(sequence)]
    if announcement is None:
        return str(name), version, None

    tickets = {region: operator.index(ticket) for region, ticket in announcement["tickets"].items()}
    acks = {node: dict(acknowledged) for node, acknowledged in announcement["acks"].items()}
    return str(name), version, Peer(tickets, acks, version)


@dataclass
class Request:
    """A request of `groups.py join` or `groups.py leave`."""

    action: str
    region: str
    client: socket.socket

    def answer(self, text: str) -> None:
        log.info("request to %r %r: %s", self.action, self.region, text)
        with self.client, contextlib.suppress(OSError):
            self.client.sendall(text.encode())


class Requests:
    """Accepts requests on a Unix socket, without ever blocking."""

    def __init__(self) -> None:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(REQUEST_SOCKET)
        self.listener = socket.socket(socket.AF_UNIX)
        self.listener.bind(REQUEST_SOCKET)
        self.listener.listen()
        self.clients: list[socket.socket] = []  # the connections whose request has not arrived yet

    def sockets(self) -> list[socket.socket]:
        return [self.listener, *self.clients]

    def receive(self) -> list[Request]:
        while is_readable(self.listener):
            client, _ = self.listener.accept()
            self.clients.append(client)

        requests = []
        for client in [client for client in self.clients if is_readable(client)]:
            self.clients.remove(client)
            with contextlib.suppress(ConnectionError):
                action, _, region = client.recv(200).decode(errors="replace").partition(" ")
                requests.append(Request(action, region, client))
        return requests


def is_readable(connection: socket.socket) -> bool:
    readable, _, _ = select.select([connection], [], [], 0)
    return bool(readable)


def next_incarnation() -> int:
    """Return a number above those of all earlier boots, even if the clock has stepped back."""
    last = 0
    with contextlib.suppress(FileNotFoundError), open(INCARNATION_FILE) as file:
        last = int(file.read())

    # The time helps if the file is lost.
    incarnation = max(last + 1, time.time_ns())
    with open(INCARNATION_FILE + ".new", "w") as file:
        print(incarnation, file=file, flush=True)
        os.fsync(file)
    os.rename(INCARNATION_FILE + ".new", INCARNATION_FILE)
    return incarnation


def fence(node: str) -> bool:
    """Power off a node. Return True only if it is certainly dead. On real hosts, call your fence device here."""
    try:
        return subprocess.run(["uo2cb", "lab", "kill", node], timeout=FENCE_TIMEOUT).returncode == 0
    except subprocess.TimeoutExpired:
        return False


def fence_self_if_tree_is_gone(name: str) -> None:
    """Guideline: "Fence the node if its tree disappears"."""
    try:
        os.listdir(CLUSTER)  # unlike stat(2), this is never answered from the kernel's cache
    except OSError as error:
        fence(name)
        # If that has failed, the end of the heartbeats makes the peers fence this node.
        sys.exit(f"the tree has disappeared: {error}")


def run_stack(timeout: float) -> None:
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    name = os.environ["UO2CB_NODE"]
    stack = Stack(name, os.environ["UO2CB_NODES"].split(), timeout)

    while True:
        stack.wait_for_input()
        try:
            stack.reconcile()
        finally:
            fence_self_if_tree_is_gone(name)


def send_request(action: str, region: str) -> None:
    """Exit with an error unless the stack has carried out the request."""
    with socket.socket(socket.AF_UNIX) as stack:
        if stack.connect_ex(REQUEST_SOCKET) != 0:
            sys.exit("the stack is not running")
        stack.sendall(f"{action} {region}".encode())
        answer = stack.recv(200).decode()

    if answer != "ok":
        sys.exit(answer or "the stack has exited")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--timeout", type=float, default=1.5, metavar="SECONDS")
    parser.add_argument("action", nargs="?", choices=["join", "leave"])
    parser.add_argument("region", nargs="?")
    arguments = parser.parse_args()

    if arguments.action is None:
        run_stack(arguments.timeout)
    elif arguments.region is None:
        parser.error(f"{arguments.action} needs a region")
    else:
        send_request(arguments.action, arguments.region)


if __name__ == "__main__":
    main()
