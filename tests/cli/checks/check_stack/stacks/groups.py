#!/usr/bin/python3 -S
"""A group manager for the ocfs2 user heartbeat: each node joins and leaves regions on request.

    groups.py [--timeout SECONDS]   runs the stack; a peer that is silent for SECONDS is fenced
    groups.py join REGION           returns once this node is a member
    groups.py leave REGION          returns once this node has left; fails while the region is in use

Check it with: chmod +x groups.py; uo2cb lab check --regions 3 -- ./groups.py

Every node repeats its whole state in UDP heartbeats, so a lost message does no harm. To join a region, a node announces
a new ticket for it. A peer acknowledges the ticket at once if it does not use the region, and otherwise after it has
linked the node. The node links itself when all live peers have acknowledged. To leave, it removes its own symlink
first, and only then withdraws the ticket."""

import _socket
import sys

SOCKET = "/run/groups.sock"

# Most of a check's CPU time goes into starting this program for each request. So a request skips the imports below,
# and the site packages: remove -S from the first line if you need them.
# ruff: noqa: E402
if sys.argv[-2:-1] in (["join"], ["leave"]):
    stack = _socket.socket(_socket.AF_UNIX)
    if stack.connect_ex(SOCKET) != 0:
        sys.exit("the stack is not running")
    stack.sendall(" ".join(sys.argv[-2:]).encode())
    answer = stack.recv(200).decode() or "the stack has exited"
    sys.exit(0 if answer == "ok" else answer)

import argparse
import contextlib
import errno
import json
import os
import select
import socket
import subprocess
import threading
import time
from typing import Any

parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
parser.add_argument("--timeout", type=float, default=1.5, metavar="SECONDS")
TIMEOUT: float = parser.parse_args().timeout
ME = os.environ["UO2CB_NODE"]
OTHERS = [node for node in os.environ["UO2CB_NODES"].split() if node != ME]
if len(OTHERS) == 1 and ME > OTHERS[0]:
    TIMEOUT *= 2.5  # in a two-node cluster, delay one node to avoid a fencing race
CLUSTER = "/sys/kernel/config/cluster/c"
PORT = 7000
STATE = "/run/groups.json"  # survives a restart of this program, but not a reboot


def path(region: str, node: str = "") -> str:
    return f"{CLUSTER}/heartbeat/{region}/{node}"


def is_linked(region: str, node: str) -> bool:
    return os.path.islink(path(region, node))


def save() -> None:
    with open(STATE + ".new", "w") as file:
        json.dump(state, file)
    os.rename(STATE + ".new", STATE)


def unlink(region: str, node: str) -> None:
    if is_linked(region, node):
        os.unlink(path(region, node))


def link(region: str, node: str, ticket: int) -> None:
    """Link a node. A symlink from an earlier join or boot is removed first, so that the node is recovered."""
    links = state["links"].setdefault(region, {})
    if links.get(node) != ticket or not is_linked(region, node):
        unlink(region, node)
        links[node] = ticket
        save()
        os.symlink(f"{CLUSTER}/node/{node}", path(region, node))


def fence(node: str) -> bool:
    """Power off a node. Return True only if it is certainly dead. On real hosts, call your fence device here."""
    return subprocess.run(["uo2cb", "lab", "kill", node]).returncode == 0


def announce() -> None:
    """Publish this node's tickets, and acknowledge those of its peers. The symlinks must be up to date."""
    global announcement
    acks = {node: peer["tickets"] for node, peer in state["peers"].items()}
    update = {"tickets": dict(state["tickets"]), "acks": acks}
    if update != announcement:
        announcement = update
        changed.set()


def send_heartbeats() -> None:
    """This needs its own thread: with a mounted file system, symlink(2) can block for seconds."""
    while True:
        changed.wait(TIMEOUT / 15)
        changed.clear()
        message = json.dumps([ME, state["boot"], time.monotonic_ns(), announcement]).encode()
        for node in OTHERS:
            with contextlib.suppress(OSError):
                wire.sendto(message, (node, PORT))


def receive_heartbeats() -> None:
    while select.select([wire], [], [], 0)[0]:
        node, boot, sequence, content = json.loads(wire.recv(65536))
        known = state["peers"].get(node)
        if known and [boot, sequence] <= known["version"]:
            continue  # a delayed message, or one from a node that has been fenced since
        heard[node] = time.monotonic()
        if content is not None:
            state["peers"][node] = {**content, "version": [boot, sequence], "dead": False}
            # A restarted stack must not act on messages that are older than the ones it has acted on.
            if not known or known["version"][0] != boot or any(known[key] != content[key] for key in content):
                save()


def fence_silent_nodes() -> None:
    global without_quorum
    now = time.monotonic()
    # Count only recent heartbeats. An isolated node loses its peers moments apart, and must not fence the first.
    majority = 2 * (1 + sum(now - heard[node] < TIMEOUT / 2 for node in OTHERS)) > 1 + len(OTHERS)
    # One of two nodes has no majority. It may continue if it has met its peer since it booted.
    if not majority and (len(OTHERS) > 1 or not state["peers"]):
        without_quorum = now
        return
    for node in OTHERS:
        peer = state["peers"].get(node, {"version": [0, 0], "dead": False})
        if not peer["dead"] and now - max(heard[node], without_quorum) > TIMEOUT and fence(node):
            state["peers"][node] = {"tickets": {}, "acks": {}, "version": [peer["version"][0] + 1, 0], "dead": True}
            save()


def has_acknowledged(node: str, region: str) -> bool:
    peer = state["peers"].get(node)
    return bool(peer and (peer["dead"] or peer["acks"].get(ME, {}).get(region) == state["tickets"][region]))


def update_region(region: str) -> None:
    """Link exactly the peers that have a ticket. Link the local node last."""
    if not os.path.isdir(path(region)):
        os.mkdir(path(region))
    for node, peer in state["peers"].items():
        if region in peer["tickets"]:
            link(region, node, peer["tickets"][region])
        else:
            unlink(region, node)
    if all(has_acknowledged(node, region) for node in OTHERS):
        link(region, ME, state["tickets"][region])


def leave(region: str) -> str:
    """Return the answer to the request."""
    try:
        os.rmdir(path(region))  # tests whether the region is in use
    except OSError as error:
        if error.errno == errno.EBUSY:
            return "the region is in use"
    if os.path.isdir(path(region)):
        for node in [ME, *OTHERS]:
            unlink(region, node)
        os.rmdir(path(region))
    state["tickets"].pop(region, None)
    state["links"].pop(region, None)
    save()
    return "ok"


def reply(client: socket.socket, answer: str) -> None:
    with client, contextlib.suppress(OSError):
        client.sendall(answer.encode())


def accept_requests() -> None:
    while select.select([listener], [], [], 0)[0]:
        clients.append(listener.accept()[0])
    for client in select.select(clients, [], [], 0)[0]:
        clients.remove(client)
        action, _, region = client.recv(200).decode().partition(" ")
        if action == "join":
            state["tickets"].setdefault(region, time.time_ns())
            save()
            joining.append((region, client))
        else:
            reply(client, leave(region) if action == "leave" else "unknown request")


def answer_joins() -> None:
    for region, client in list(joining):
        if is_linked(region, ME) or region not in state["tickets"]:
            joining.remove((region, client))
            reply(client, "ok" if region in state["tickets"] else "the node has left again")


state: dict[str, Any]
try:  # If only this program was restarted, keep the tickets and the symlinks.
    with open(STATE) as file:
        state = json.load(file)
except FileNotFoundError:
    state = {"boot": time.time_ns(), "tickets": {}, "links": {}, "peers": {}}
    save()

wire = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
wire.bind((ME, PORT))
with contextlib.suppress(FileNotFoundError):
    os.unlink(SOCKET)
listener = socket.socket(socket.AF_UNIX)
listener.bind(SOCKET)
listener.listen()

clients: list[socket.socket] = []  # connections whose request has not arrived yet
joining: list[tuple[str, socket.socket]] = []
heard = {node: time.monotonic() for node in OTHERS}
without_quorum = time.monotonic()  # the last time at which this node had no quorum
announcement: "dict[str, Any] | None" = None  # None until the symlinks have been updated for the first time
changed = threading.Event()
threading.Thread(target=send_heartbeats, daemon=True).start()

while True:
    select.select([wire, listener, *clients], [], [], TIMEOUT / 15)
    accept_requests()
    receive_heartbeats()
    fence_silent_nodes()
    for region in state["tickets"]:
        update_region(region)
    announce()
    answer_joins()
