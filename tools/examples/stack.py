#!/usr/bin/python3
"""A small cluster stack for one region of the ocfs2 user heartbeat. Use it as a starting point.

Check it with: chmod +x stack.py; uo2cb lab check -- ./stack.py

uo2cb carries no messages for a stack, so this one sends its own UDP heartbeats. Each heartbeat contains the sender's
incarnation (called "life" in the code: a number that changes at every boot) and the nodes that the sender has linked.
A peer that stays silent is fenced first and unlinked afterward. `uo2cb help writing-a-stack` explains each rule."""

import contextlib
import json
import os
import select
import socket
import subprocess
import threading
import time
from typing import Any

ME, REGION = os.environ["UO2CB_NODE"], os.environ["UO2CB_REGION"]
OTHERS = [node for node in os.environ["UO2CB_NODES"].split() if node != ME]
CLUSTER = "/sys/kernel/config/cluster/c"
PORT = 7000
SILENT = 1.5  # seconds of silence after which a peer is fenced
if len(OTHERS) == 1 and ME > OTHERS[0]:
    SILENT += 2  # in a two-node cluster, delay one node to avoid a fencing race
STATE = "/run/stack.json"  # survives a restart of this program, but not a reboot
state: dict[str, Any]  # the contents of STATE: this node's incarnation ("life") and its "links"


def path(node: str) -> str:
    return f"{CLUSTER}/heartbeat/{REGION}/{node}"


def linked() -> dict[str, int]:
    """Return the nodes that are linked on this node, each with the incarnation that was linked."""
    return {node: life for node, life in state["links"].items() if os.path.islink(path(node))}


def save() -> None:
    with open(STATE + ".new", "w") as file:
        json.dump(state, file)
    os.rename(STATE + ".new", STATE)


def unlink(node: str) -> None:
    if os.path.islink(path(node)):
        os.unlink(path(node))


def link(node: str, life: int) -> None:
    """Link a node. If an earlier incarnation is still linked, unlink it first so that it is recovered."""
    if linked().get(node) != life:
        unlink(node)
        state["links"][node] = life
        save()
        os.symlink(f"{CLUSTER}/node/{node}", path(node))


def fence(node: str) -> bool:
    """Power off a node. Return True only if it is certainly dead. On real hosts, call your fence device here."""
    return subprocess.run(["uo2cb", "lab", "kill", node]).returncode == 0


def beat() -> None:
    """Send heartbeats. This needs its own thread: with a mounted file system, symlink(2) can block for seconds."""
    while True:
        time.sleep(0.1)
        for node in OTHERS:
            with contextlib.suppress(OSError):
                wire.sendto(json.dumps([ME, state["life"], known]).encode(), (node, PORT))


try:  # If only this program was restarted, keep the incarnation and the existing links.
    with open(STATE) as file:
        state = json.load(file)
except FileNotFoundError:
    state = {"life": time.time_ns(), "links": {}}
    save()
os.makedirs(os.path.dirname(path(ME)), exist_ok=True)
wire = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
wire.bind((ME, PORT))
lives = {node: 0 for node in OTHERS}  # the latest known incarnation of each peer
knows: dict[str, dict[str, int]] = {node: {} for node in OTHERS}  # the links that each peer has reported
heard = {node: time.monotonic() for node in OTHERS}
alone = time.monotonic()  # the last time this node was without quorum
dead: set[str] = set()
known = linked()
threading.Thread(target=beat, daemon=True).start()
while True:
    time.sleep(0.1)
    while select.select([wire], [], [], 0)[0]:
        node, life, links = json.loads(wire.recv(65536))
        if life >= lives[node]:  # ignore delayed messages from an earlier incarnation
            lives[node], knows[node], heard[node] = life, links, time.monotonic()
            dead.discard(node)
    for node in OTHERS:
        if lives[node] and node not in dead:
            link(node, lives[node])
    known = linked()
    now = time.monotonic()
    majority = 2 * (1 + sum(now - heard[node] < SILENT for node in OTHERS)) > 1 + len(OTHERS)
    # In a two-node cluster, a single node has no quorum. It may continue if it is already a member.
    # After a boot, it must wait for its peer.
    if not majority and (len(OTHERS) > 1 or ME not in known):
        alone = now  # without quorum, do not fence; the majority may fence this node
        continue
    for node in OTHERS:
        if now - max(heard[node], alone) > SILENT and node not in dead and fence(node):
            lives[node] += 1
            dead.add(node)
            unlink(node)
    # Join last: link the local node only when every peer has linked it or is dead.
    if all(node in dead or knows[node].get(ME) == state["life"] for node in OTHERS):
        link(ME, state["life"])
