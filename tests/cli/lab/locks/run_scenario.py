"""Runs a scenario in a new lab, prints the answers, and fails if one is not the expected one.

Usage: run_scenario.py SCENARIO [OPTION...]. Options such as --vm are passed to `lab up`.

A line of a scenario is one of these steps:

    lab ARGUMENTS      a lab command. The first is `up`, after which all nodes are up and linked
    link N on M        creates the symlink of node N in the tree of node M; `unlink` removes it
    NAME on N: CALL    a new process on node N joins or leaves the domain R, unlinks a lock, or opens or tries one
    NAME: CALL         that process reads, writes, polls or closes its lock, or gets a signal
    NAME               the state of its last call

The last three end with `=> ANSWER`, which is that of Linux 6.1. An accepted difference is `=> KERNEL | LAB`. To ask the
kernel a new question, write `=> ?`.
"""

import collections
import pathlib
import queue
import re
import subprocess
import sys
import threading

CLUSTER = "/sys/kernel/config/cluster/c"
IS_VM = "--vm" in sys.argv
# The seconds without an answer after which a call counts as waiting, by the expected answer.
TIMEOUTS = {"waits": 6 if IS_VM else 0.3, "?": 20 if IS_VM else 2}
MOUNT = "modprobe -a ocfs2_dlmfs ocfs2_stack_o2cb && mkdir -p /dlm && mount -t ocfs2_dlmfs none /dlm"

answers = collections.defaultdict(queue.Queue)
last_answers = {}
agents = {}
nodes = {}


def lab(*arguments):
    subprocess.run(["uo2cb", "lab", *arguments], check=True, stdin=subprocess.DEVNULL, stdout=sys.stderr)


def collect(agent):
    for line in agent.stdout:
        name, answer = line.rstrip().split(" ", 1)
        answers[name].put(answer)


def agent_on(node):
    if node not in agents:
        script = f'{{ mountpoint -q /dlm || {{ {MOUNT}; }}; }} && echo "agent{node} ready" && exec perl -e "$0"'
        source = (pathlib.Path(__file__).parent / "agent.pl").read_text()
        command = ["uo2cb", "lab", "run", node, "--", "sh", "-c", script, source]
        agents[node] = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        threading.Thread(target=collect, args=[agents[node]], daemon=True).start()
        answers[f"agent{node}"].get(timeout=120)
    return agents[node]


def shell(node, script):
    lab("run", node, "--", "sh", "-ec", f"cd {CLUSTER}/heartbeat/*/; {script}")


def link(target, node):
    wait = '; uo2cb wait mountable "${PWD##*/}" --timeout 5m' if IS_VM and target == node else ""
    shell(node, f"ln -s {CLUSTER}/node/n{target} .{wait}")


def start_lab(options):
    """Starts a lab in which all nodes are up. A VM's kernel learns only of a region that belongs to a volume."""
    numbers = [str(number + 1) for number in range(int(options[options.index("--nodes") + 1]))]
    lab("up", *options, *sys.argv[2:], *(["--volume", "--size", "256M"] if IS_VM else ["--net", "namespaces"]))
    if "user" in options:
        for node in numbers:
            if IS_VM:
                shell(node, "umount /mnt")
            else:
                shell(node, f"ln -s {CLUSTER}/node/* .")


def run_step(step, expected):
    words = step.split()
    if words[:2] == ["lab", "up"]:
        start_lab(words[2:])
    elif words[0] == "lab":
        lab(*words[1:])
        if words[1] == "kill":
            agents.pop(words[2], None)
        if words[1] == "start" and IS_VM:
            # Only the mount starts the disk heartbeat of a volume.
            lab("run", words[2], "--", "sh", "-c", f"grep -q user {CLUSTER}/../heartbeat_mode || mount /dev/vda /mnt")
    elif words[0] == "link":
        link(words[1], words[3])
    elif words[0] == "unlink":
        shell(words[3], f"rm n{words[1]}")
    else:
        name, node, call = re.fullmatch(r"(\w+)(?: on (\d))?(?:: (.*))?", step).groups()
        if call:
            print(name, call, file=agent_on(nodes.setdefault(name, node)).stdin, flush=True)
        if call or last_answers[name] == "waits":
            try:
                last_answers[name] = answers[name].get(timeout=TIMEOUTS.get(expected, 180 if IS_VM else 60))
            except queue.Empty:
                last_answers[name] = "waits"
        return last_answers[name]
    return None


differences = 0
try:
    for line in pathlib.Path(sys.argv[1]).read_text().splitlines():
        step, _, recorded = line.partition(" => ")
        expected = recorded.split(" | ")[0 if IS_VM else -1]
        answer = run_step(step, expected) if step and not step.startswith("#") else None
        print(step if answer is None else f"{step} => {answer}", flush=True)
        if answer not in (None, expected):
            print(f"# WRONG: expected {expected}", flush=True)
            differences += 1
finally:
    lab("down")
sys.exit(1 if differences else 0)
