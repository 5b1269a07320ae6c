"""The pytest fixtures of uo2cb. See `uo2cb help testing-a-tool`.

`node` is an empty node in a sandbox, for testing a tool. `lab` is a cluster of three nodes, for testing a cluster
stack. A marker of the same name passes options to `uo2cb run` or `uo2cb lab up`:

    @pytest.mark.lab("--nodes 5 --mode user --net namespaces")

If you have installed the uo2cb wheel, pytest loads this module by itself. Otherwise, save it as conftest.py next to
your tests, and put uo2cb in PATH. To allow that, the whole plugin is one file.
"""

from __future__ import annotations

import contextlib
import functools
import importlib.metadata
import inspect
import json
import os
import select
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import IO, Any, NamedTuple

import pytest

# The rules that a lab checks, by their values in JSON.
NAMES = {
    "alive": "live node evicted [live-eviction]",
    "unknown": "premature join [premature-join]",
    "former life": "stale link [stale-link]",
    "kernel": "kernel crash [kernel-crash]",
}

# The default limit for a command or a wait on a `Node`, in seconds.
DEFAULT_TIMEOUT = 60.0
POLL_INTERVAL = 0.005
# How many lines of a log the report of a failed test shows.
MAX_REPORTED_LINES = 200
# Makes a failing uo2cb command describe its error in a line of JSON.
ERROR_RECORD_ENV = {"UO2CB_ERROR_RECORD": "1"}
# Also makes a uo2cb command in a sandbox find the node while the tree is unmounted.
NODE_COMMAND_ENV = {**ERROR_RECORD_ENV, "UO2CB_MOUNT": ""}


class Error(Exception):
    """The base class of this module's errors."""


class CommandError(Error):
    """A uo2cb command has failed. `status` is its exit status."""

    def __init__(self, message: str, status: int = 1) -> None:
        super().__init__(message)
        self.status = status


class UsageError(CommandError):
    """An option, an argument or a rule is invalid. Nothing was changed."""


class UnsupportedError(CommandError):
    """An option needs the sandbox, but this host has only the ptrace fallback. The fixtures skip the test."""


class NodeExitedError(CommandError):
    """The node's sandbox no longer exists. `status` is 86 if the node has fenced itself."""


class WaitTimeoutError(Error, TimeoutError):
    """A condition was still false, or a command was still running, at the deadline."""


class ViolationError(Error):
    """The stack has violated a rule of the lab."""


class InconclusiveError(Error):
    """The lab was starved of CPU, so it may have missed a violation."""


class UnusedFaultError(Error):
    """A call fault has affected no call, so the test has not tested what it meant to."""


class Event(NamedTuple):
    """A node went "up" or "down". With the disk heartbeat, `region` is None."""

    edge: str
    node: str
    region: str | None


class Call(NamedTuple):
    """A call on a tree. `errno` is a name such as "EBUSY", and `injected` is the rule that affected the call."""

    call: str
    path: str
    value: str | None
    errno: str | None
    injected: str | None


class CallFault(NamedTuple):
    """A rule, with the number of calls that it has matched and the number that it has affected."""

    rule: str
    matched: int
    injected: int


@functools.cache
def find_program() -> Path:
    """Return the uo2cb program of the wheel, even if its virtual environment is not active, or else the one in PATH."""
    if __package__ == "uo2cb":
        with contextlib.suppress(importlib.metadata.PackageNotFoundError):
            for file in importlib.metadata.files("uo2cb") or []:
                if file.name == "uo2cb" and os.access(file.locate(), os.X_OK):
                    return Path(os.path.abspath(file.locate()))

    found = shutil.which("uo2cb")
    if found is None:
        raise Error("uo2cb is not in PATH; install it, or add its directory to PATH")
    return Path(os.path.abspath(found))


def wait_until(condition: Callable[[], object], timeout: float = DEFAULT_TIMEOUT, what: str = "the condition") -> None:
    """Poll `condition` until it returns a true value. `what` describes it in the error."""
    __tracebackhide__ = True
    deadline = time.monotonic() + timeout
    while not condition():
        if time.monotonic() >= deadline:
            raise WaitTimeoutError(f"timed out after {timeout:g} s waiting for {what}")
        time.sleep(POLL_INTERVAL)


def _duration(seconds: float) -> str:
    return f"{round(seconds * 1000)}ms"


def _command_error(command: str, status: int, stderr: str) -> Error:
    """Choose the type of the error of a uo2cb command that ran with ERROR_RECORD_ENV."""
    lines = []
    record = {}
    for line in stderr.splitlines():
        if line.startswith('{"uo2cb_error":'):
            record = json.loads(line)["uo2cb_error"]
        else:
            lines.append(line)

    message = f"{command}: " + ("\n".join(lines).strip() or f"exit status {status}")
    if record.get("timed_out"):
        return WaitTimeoutError(message)
    if record.get("unsupported"):
        return UnsupportedError(message, status)
    if status == 2:
        return UsageError(message, status)
    return CommandError(message, status)


class Lab:
    """A lab in a new directory, controlled through `uo2cb lab` (see `uo2cb help labs`)."""

    def __init__(self, options: str, folder: Path) -> None:
        self.folder = folder
        self.call(f"up --die-with-parent {options}")
        status = self.status()
        self.region: str = status["regions"][0]["name"]
        self.nodes = " ".join(node["name"] for node in status["nodes"])

    def call(self, words: str) -> str:
        """Run `uo2cb lab` with these arguments, such as "kill 3" or "wait agreed R". Return its output."""
        __tracebackhide__ = True
        command: list[str | Path] = [find_program(), "lab", "--dir", self.folder, *shlex.split(words)]
        env = {**os.environ, **ERROR_RECORD_ENV}
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", errors="replace", env=env
        )
        if done.returncode != 0:
            raise _command_error(f"lab {words}", done.returncode, done.stderr)
        return done.stdout

    def kill(self, node: int) -> None:
        """Crash a node, as a power failure would."""
        self.call(f"kill {node}")

    def stop(self, node: int) -> None:
        """Shut a node down cleanly."""
        self.call(f"stop {node}")

    def start(self, node: int) -> None:
        """Restart a node that was stopped, killed or fenced."""
        self.call(f"start {node}")

    def pause(self, node: int) -> None:
        self.call(f"pause {node}")

    def resume(self, node: int) -> None:
        self.call(f"resume {node}")

    def partition(self, node: int, other: int | None = None) -> None:
        """Isolate a node from one other node, or from all. Needs --net namespaces."""
        self.call(f"partition {node} {other or ''}")

    def heal(self) -> None:
        """Remove all network faults."""
        self.call("heal")

    def set_disk_faults(self, node: int, faults: str) -> None:
        """Replace the faults of a node's disks, for example with "hang", "eio" or "none"."""
        self.call(f"disk-fault {node} {faults}")

    def add_call_fault(self, node: int, rule: str) -> None:
        """Make calls on a node's trees fail, wait or hang, as in "symlink:R/*=ENOMEM@2"."""
        self.call(f"call-fault {node} {shlex.quote(rule)}")

    def sleep(self, seconds: float) -> None:
        """Let time pass on the lab's clock."""
        self.call(f"sleep {_duration(seconds)}")

    def wait(self, condition: str, timeout: float | None = None) -> None:
        """Wait for a condition of `uo2cb lab wait`. The timeout is in seconds on the lab's clock."""
        self.call(f"wait {condition}" + ("" if timeout is None else f" --timeout {_duration(timeout)}"))

    def wait_up(self, node: int, timeout: float | None = None) -> None:
        self.wait(f"up {node}", timeout)

    def wait_down(self, node: int, timeout: float | None = None) -> None:
        self.wait(f"down {node}", timeout)

    def wait_fenced(self, node: int, timeout: float | None = None) -> None:
        self.wait(f"fenced {node}", timeout)

    def wait_agreed(self, timeout: float | None = None) -> None:
        """Wait until each running node sees exactly the running nodes as up in the first region."""
        self.wait(f"agreed {self.region}", timeout)

    def command(self, node: int | str, *command: str | Path, log: bool = False) -> list[str | Path]:
        """Return subprocess arguments that run a command on a node, in the same environment as `uo2cb lab check`.

        With `log`, the output also appears in the merged log, and the process lasts until its output is closed.
        """
        own = {"LAB": self.folder, "NODE": f"n{node}", "NODES": self.nodes, "REGION": self.region}
        variables = [f"UO2CB_{name}={value}" for name, value in own.items()]
        options = ["--shared-namespaces", "--log"] if log else ["--shared-namespaces"]
        return ["env", *variables, find_program(), "lab", "run", str(node), *options, "--", *command]

    def status(self) -> dict[str, Any]:
        """Return the output of `uo2cb lab status --json`. `uo2cb help control-socket-and-json` lists the keys."""
        status: dict[str, Any] = json.loads(self.call("status --json"))
        return status

    def broken(self) -> list[str]:
        """Describe each violation, and each period that went unchecked because the lab was starved of CPU."""
        status = self.status()
        failures = [
            f"FAIL  {NAMES.get(one['rule'], one['rule'])}: {one['text']} (at {one['time']})" for one in status["broken"]
        ]
        gaps = [
            f"INCONCLUSIVE  rules not checked from {one['from']} to {one.get('to') or 'now'}: "
            f"the lab could not observe {', '.join(one['nodes'])}"
            for one in status["blind"]
        ]
        return failures + gaps

    def check(self) -> None:
        """Raise an error if a rule was violated or went unchecked. The fixture calls this after the test."""
        problems = self.broken()
        if problems and problems[0].startswith("FAIL"):
            raise ViolationError("\n".join(problems))
        if problems:
            raise InconclusiveError("\n".join(problems))

    def log(self) -> str:
        """Return the faults, the violations and the logs of all nodes, merged by time."""
        return self.call("logs")

    def close(self) -> None:
        """Stop the lab, and keep its logs."""
        self.call("down --keep")


def _agent() -> None:
    """Serve a `Node` from inside its sandbox, until standard input is closed.

    The sandbox emulates some system calls, but only for descendants of its first command. Entering its namespaces is
    therefore not enough, and an ordinary user cannot reach its trees from outside. So this function is that first
    command, and acts for the test. Only its source text enters the sandbox, because importing pytest would be slow.

    Each request arrives as a new socket on standard input. That socket carries lines of JSON.
    """
    import contextlib
    import json
    import os
    import socket
    import subprocess
    import threading

    runtime_dir = os.environ["UO2CB_RUNTIME_DIR"]

    def read_text(path: str) -> str:
        with open(path, encoding="utf-8", errors="surrogateescape") as file:
            return file.read()

    def write_text(path: str, text: str) -> None:
        # An attribute takes its value in a single write(2).
        with open(path, "wb", buffering=0) as file:
            file.write(text.encode(errors="surrogateescape"))

    def control(request: object) -> Any:
        name = min(name for name in os.listdir(runtime_dir) if name.endswith(".sock"))
        with socket.socket(socket.AF_UNIX) as daemon, daemon.makefile("rb") as lines:
            daemon.connect(f"{runtime_dir}/{name}")
            send(daemon, request)
            return json.loads(lines.readline())

    functions: dict[str, Callable[..., object]] = {
        "control": control,
        "exists": os.path.exists,
        "is_dir": os.path.isdir,
        "listdir": os.listdir,
        "mkdir": os.mkdir,
        "read_text": read_text,
        "readlink": os.readlink,
        "rmdir": os.rmdir,
        "signal_group": os.killpg,
        "symlink": os.symlink,
        "unlink": os.unlink,
        "write_text": write_text,
    }

    def send(to: socket.socket, message: object) -> None:
        # The test may have stopped waiting.
        with contextlib.suppress(ConnectionError):
            to.sendall(json.dumps(message).encode() + b"\n")

    def spawn(channel: socket.socket, streams: list[int], argv: list[str], cwd: str, env: dict[str, str]) -> int:
        stdin, stdout, stderr = streams
        env = {**os.environ, **env}
        process = subprocess.Popen(
            argv, stdin=stdin, stdout=stdout, stderr=stderr, cwd=cwd, env=env, start_new_session=True
        )
        send(channel, {"result": process.pid})
        return process.wait()

    def serve(channel_fd: int, *streams: int) -> None:
        with socket.socket(fileno=channel_fd) as channel, channel.makefile("rb") as lines:
            try:
                name, *args = json.loads(lines.readline())
                result = spawn(channel, list(streams), *args) if name == "spawn" else functions[name](*args)
                send(channel, {"result": result})
            except OSError as error:
                send(channel, {"os_error": [error.errno, error.strerror, error.filename]})
            except Exception as error:
                send(channel, {"error": repr(error)})
            finally:
                for stream in streams:
                    os.close(stream)

    requests = socket.socket(fileno=0)
    while True:
        _, fds, _, _ = socket.recv_fds(requests, 1, 4)
        if not fds:
            # Do not wait for threads, whose commands may never exit.
            os._exit(0)
        threading.Thread(target=serve, args=fds).start()


@functools.cache
def _agent_source() -> str:
    return f"from __future__ import annotations\n{inspect.getsource(_agent)}\n_agent()"


class _Channel:
    """One request to the agent, and its replies."""

    def __init__(self, node: Node, request: Sequence[object], streams: Sequence[IO[bytes]] = ()) -> None:
        line = json.dumps(request).encode() + b"\n"
        self._node = node
        self._name = request[0]
        self._received = b""
        self._socket, theirs = socket.socketpair()
        # If the agent is gone, `receive` reports why.
        with theirs, contextlib.suppress(ConnectionError):
            if node._requests.fileno() >= 0:
                socket.send_fds(node._requests, [b"\n"], [theirs.fileno(), *(file.fileno() for file in streams)])
                theirs.close()
                self._socket.sendall(line)

    def has_reply(self, timeout: float) -> bool:
        poll = select.poll()
        poll.register(self._socket, select.POLLIN)
        return b"\n" in self._received or bool(poll.poll(max(timeout, 0) * 1000))

    def receive(self) -> Any:
        __tracebackhide__ = True
        while b"\n" not in self._received:
            if not self.has_reply(DEFAULT_TIMEOUT):
                raise WaitTimeoutError(f"{self._name}: the sandbox has not answered within {DEFAULT_TIMEOUT:g} s")
            data = b""
            with contextlib.suppress(ConnectionError):
                data = self._socket.recv(65536)
            if not data:
                raise self._node._exit_error()
            self._received += data

        line, _, self._received = self._received.partition(b"\n")
        reply = json.loads(line)
        if "os_error" in reply:
            raise OSError(*reply["os_error"])
        if "error" in reply:
            raise Error(f"{self._name}: {reply['error']}")
        return reply["result"]

    def close(self) -> None:
        self._socket.close()


class TreePath:
    """A path in a node's sandbox, with the common methods of `pathlib.Path`. They raise the same `OSError`.

    `str()` gives the path as commands in the sandbox see it. This class is deliberately not `os.PathLike`: outside the
    sandbox, the same path would lead to the host's configfs.
    """

    def __init__(self, node: Node, path: str | PurePosixPath) -> None:
        self._node = node
        self._path = PurePosixPath(path)

    def __str__(self) -> str:
        return str(self._path)

    def __repr__(self) -> str:
        return f"TreePath({str(self)!r})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, TreePath) and (self._node, self._path) == (other._node, other._path)

    def __hash__(self) -> int:
        return hash(self._path)

    def __truediv__(self, other: str) -> TreePath:
        return TreePath(self._node, self._path / other)

    @property
    def name(self) -> str:
        return self._path.name

    @property
    def parent(self) -> TreePath:
        return TreePath(self._node, self._path.parent)

    def exists(self) -> bool:
        return bool(self._node._request("exists", str(self)))

    def is_dir(self) -> bool:
        return bool(self._node._request("is_dir", str(self)))

    def iterdir(self) -> list[TreePath]:
        """Return the directory's entries, sorted by name."""
        return [self / name for name in sorted(self._node._request("listdir", str(self)))]

    def read_text(self) -> str:
        return str(self._node._request("read_text", str(self)))

    def write_text(self, text: str) -> None:
        self._node._request("write_text", str(self), text)

    def mkdir(self) -> None:
        self._node._request("mkdir", str(self))

    def rmdir(self) -> None:
        self._node._request("rmdir", str(self))

    def symlink_to(self, target: TreePath | str) -> None:
        self._node._request("symlink", str(target), str(self))

    def readlink(self) -> PurePosixPath:
        return PurePosixPath(self._node._request("readlink", str(self)))

    def unlink(self) -> None:
        self._node._request("unlink", str(self))


class Process:
    """A command that `Node.start` has started. It is killed when the node stops."""

    def __init__(self, node: Node, args: list[str], input: str, cwd: str, env: Mapping[str, str]) -> None:
        __tracebackhide__ = True
        self.args = args
        self.returncode: int | None = None
        self._node = node
        self._number = len(node._processes) + 1
        # Unlike a pipe, a file never blocks the command, and a daemon that inherits it blocks nobody.
        stdin_path, self._stdout, self._stderr = (
            node.folder / f"{self._number}.{stream}" for stream in ("stdin", "stdout", "stderr")
        )
        stdin_path.write_text(input, encoding="utf-8")

        node._mark_log(f"[{self._number}] $ {shlex.join(args)}")
        with stdin_path.open("rb") as stdin, self._stdout.open("wb") as stdout, self._stderr.open("wb") as stderr:
            self._channel = _Channel(node, ["spawn", args, cwd, dict(env)], [stdin, stdout, stderr])
        try:
            self.pid: int = self._channel.receive()
        except BaseException:
            self._channel.close()
            raise

    @property
    def stdout(self) -> str:
        """The standard output so far."""
        return self._stdout.read_text(encoding="utf-8", errors="replace")

    @property
    def stderr(self) -> str:
        """The standard error so far."""
        return self._stderr.read_text(encoding="utf-8", errors="replace")

    def poll(self) -> int | None:
        """Return the exit status, or None if the command still runs. Death by signal N is reported as -N."""
        with contextlib.suppress(WaitTimeoutError):
            self.wait(0)
        return self.returncode

    def wait(self, timeout: float = DEFAULT_TIMEOUT) -> int:
        """Wait for the command to exit, and return its status. After a timeout, the command keeps running."""
        __tracebackhide__ = True
        if self.returncode is None:
            if self._node._requests.fileno() < 0:
                raise self._node._exit_error()
            if not self._channel.has_reply(timeout):
                raise WaitTimeoutError(f"{shlex.join(self.args)}: still running after {timeout:g} s")
            self.returncode = int(self._channel.receive())
            self._channel.close()
            self._node._mark_log(self._describe(f"exit status {self.returncode}"))
        return self.returncode

    def send_signal(self, number: int) -> None:
        """Send a signal to the command's process group, as a terminal would."""
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                self._node._request("signal_group", self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def _describe(self, state: str) -> str:
        lines = [f"| {line}" for line in self.stdout.splitlines() + self.stderr.splitlines()]
        return "\n".join(f"[{self._number}] {line}" for line in [*lines, state])


class Node:
    """A node in a sandbox, started with these options of `uo2cb run` (see `uo2cb help unmodified-tools`).

    `tree` is its /sys/kernel/config. `folder` is a new directory for its log and the output of its commands.
    """

    # The start of the names that `_mark_log` looks up.
    _MARK_PREFIX = ".pytest-mark-"

    def __init__(self, options: str, folder: Path) -> None:
        __tracebackhide__ = True
        self.folder = folder.absolute()
        self.tree = TreePath(self, "/sys/kernel/config")
        self._processes: list[Process] = []
        self._removed_faults: list[CallFault] = []
        self._marks: list[str] = []
        self._log = self.folder / "node.log"
        self._stderr = self.folder / "run.stderr"
        self.folder.mkdir(parents=True)

        program = find_program()
        command: list[str | Path] = [program, "run", "--log", self._log, "--log-format", "json"]
        command += [word for word in shlex.split(options) if word != "--trace"]
        command += ["--trace", "--", sys.executable, "-I", "-S", "-c", _agent_source()]
        path = os.environ.get("PATH", os.defpath) + os.pathsep + str(program.parent)
        env = {**os.environ, **ERROR_RECORD_ENV, "PATH": path}

        # If this process is killed, the socket closes and the sandbox ends. The new session keeps Ctrl-C from ending
        # it before the test's cleanup has run.
        self._requests, theirs = socket.socketpair()
        with theirs, self._stderr.open("wb") as stderr:
            self._sandbox = subprocess.Popen(
                command, stdin=theirs.fileno(), stdout=stderr, stderr=stderr, env=env, start_new_session=True
            )
        try:
            daemon = self._control(request="node")["node"]
        except BaseException as error:
            self.close()
            if isinstance(error, NodeExitedError):
                raise _command_error(f"run {options}", error.status, self._stderr.read_text()) from None
            raise
        self._daemon_pid: int = daemon["pid"]
        self._sysfs: str = daemon["mounts"]["sysfs"]

    def start(
        self,
        *command: str | Path | TreePath,
        input: str = "",
        cwd: str | Path | TreePath | None = None,
        env: Mapping[str, str] | None = None,
    ) -> Process:
        """Start a command in the sandbox. `env` adds variables to the environment in which the node was started."""
        __tracebackhide__ = True
        args = [str(word) for word in command]
        process = Process(self, args, input, str(cwd or os.getcwd()), env or {})
        self._processes.append(process)
        return process

    def run(
        self,
        *command: str | Path | TreePath,
        input: str = "",
        cwd: str | Path | TreePath | None = None,
        env: Mapping[str, str] | None = None,
        check: bool = False,
        timeout: float = DEFAULT_TIMEOUT,
    ) -> subprocess.CompletedProcess[str]:
        """Run a command in the sandbox and capture its output, like `subprocess.run`. A timeout kills the command."""
        __tracebackhide__ = True
        process = self.start(*command, input=input, cwd=cwd, env=env)
        try:
            status = process.wait(timeout)
        except WaitTimeoutError:
            process.kill()
            raise

        done = subprocess.CompletedProcess(process.args, status, process.stdout, process.stderr)
        if check:
            done.check_returncode()
        return done

    def call(self, words: str, timeout: float = DEFAULT_TIMEOUT) -> str:
        """Run uo2cb in the sandbox with these arguments, such as "region start R /dev/sdx". Return its output."""
        __tracebackhide__ = True
        done = self.run(find_program(), *shlex.split(words), env=NODE_COMMAND_ENV, timeout=timeout)
        if done.returncode != 0:
            raise _command_error(words, done.returncode, done.stderr)
        return done.stdout

    def wait(self, condition: str, timeout: float = DEFAULT_TIMEOUT) -> None:
        """Wait for a condition of `uo2cb wait`, such as "up n1". The timeout is in seconds on the node's clock."""
        __tracebackhide__ = True
        self.call(f"wait {condition} --timeout {_duration(timeout)}", timeout + DEFAULT_TIMEOUT)

    @contextlib.contextmanager
    def hold(self, region: str) -> Iterator[None]:
        """Keep a region in use, as a mounted volume does. Removing it or the local node then fails with EBUSY."""
        holder = self.start(find_program(), "hold", "--", region, env=NODE_COMMAND_ENV)
        try:
            wait_until(lambda: holder.stdout or holder.poll() is not None, what=f"the hold on {region}")
            if holder.returncode is not None:
                raise _command_error(f"hold {region}", holder.returncode, holder.stderr)
            yield
        finally:
            with contextlib.suppress(NodeExitedError):
                holder.terminate()
                holder.wait()

    def status(self) -> dict[str, Any]:
        """Return the output of `uo2cb status --json`. `uo2cb help control-socket-and-json` lists the keys."""
        status: dict[str, Any] = self._control(request="status")["status"]
        return status

    def add_call_fault(self, *rules: str) -> None:
        """Make calls on the trees fail, wait or hang, as in "mkdir:node/*=ENOMEM@2"."""
        __tracebackhide__ = True
        self._change_call_faults(add=rules)

    def clear_call_faults(self) -> None:
        """Remove all rules, which releases the calls that they block."""
        self._removed_faults += self._change_call_faults(clear=True)

    def call_faults(self) -> list[CallFault]:
        """Return the current rules."""
        return self._change_call_faults()

    def wait_injected(self, timeout: float = DEFAULT_TIMEOUT) -> None:
        """Wait until each current rule has affected a call. With `hang`, that call is then blocked."""
        __tracebackhide__ = True
        faults = self.call_faults()
        if not faults:
            raise Error("there is no call fault to wait for; add one with add_call_fault")
        rules = ", ".join(fault.rule for fault in faults)
        wait_until(lambda: all(fault.injected for fault in self.call_faults()), timeout, f"the injection of {rules}")

    def check(self) -> None:
        """Raise an error if a rule has affected no call. The fixture calls this after the test."""
        faults = list(self._removed_faults)
        # A node that has exited can no longer report its rules.
        with contextlib.suppress(NodeExitedError):
            faults += self.call_faults()

        unused = [
            f"the call fault {fault.rule} was never injected (matching calls: {fault.matched})"
            for fault in faults
            if fault.injected == 0
        ]
        if unused:
            raise UnusedFaultError("\n".join(unused))

    def events(self) -> list[Event]:
        """Return all up and down events so far."""
        return [Event(line["edge"], line["peer"], line.get("region")) for line in self._read_log() if "edge" in line]

    def trace(self, *names: str) -> list[Call]:
        """Return the calls on the trees so far: all of them, or those with names such as "mkdir" and "write"."""
        calls = []
        for line in self._read_log():
            if "call" not in line or line.get("pid") == self._daemon_pid or self._mark_of(line) is not None:
                continue
            # The log calls a write `store`, as configfs does.
            name = "write" if line["call"] == "store" else line["call"]
            if not names or name in names:
                calls.append(Call(name, line["path"], line.get("value"), line.get("errno"), line.get("injected")))
        return calls

    def log(self) -> str:
        """Return the node's log without lookups, merged with the commands and their output."""
        for process in self._processes:
            with contextlib.suppress(NodeExitedError):
                process.poll()

        merged = []
        shown = set()
        for line in self._read_log():
            mark = self._mark_of(line)
            if mark is not None:
                shown.add(mark)
                text = self._marks[mark]
            else:
                text = "" if line.get("call") in ("lookup", "stat") else line["message"]
            time_of_day = line["time"].partition("T")[2].rstrip("Z")
            merged += [f"{time_of_day} {part}" for part in text.splitlines()]

        merged += [text for mark, text in enumerate(self._marks) if text and mark not in shown]
        merged += [process._describe("has not exited") for process in self._processes if process.returncode is None]
        return "".join(f"{line}\n" for line in merged)

    def close(self) -> None:
        """Stop the node and all its commands. The log, the trace and the events can still be read."""
        # Closing alone would not be enough if a forked child of the test has a copy of the socket.
        with contextlib.suppress(OSError):
            self._requests.shutdown(socket.SHUT_RDWR)
        self._requests.close()
        for process in self._processes:
            process._channel.close()

        try:
            wait_until(lambda: self._sandbox.poll() is not None, what="the sandbox to stop")
        finally:
            self._sandbox.kill()
            self._sandbox.wait()

    def _request(self, *request: object) -> Any:
        __tracebackhide__ = True
        with contextlib.closing(_Channel(self, request)) as channel:
            return channel.receive()

    def _control(self, **request: object) -> Any:
        """Send a request to the node's control socket, and return the response."""
        __tracebackhide__ = True
        try:
            return self._request("control", request)
        except (Error, OSError):
            # A node that fences itself closes its socket shortly before its sandbox ends.
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._sandbox.wait(1)
                raise self._exit_error() from None
            raise

    def _change_call_faults(self, add: Sequence[str] = (), clear: bool = False) -> list[CallFault]:
        __tracebackhide__ = True
        response = self._control(request="callfaults", add=add, clear=clear)
        if "error" in response:
            raise UsageError(f"call-fault {shlex.join(add)}: {response['error']['message']}", 2)
        return [CallFault(one["rule"], one["matched"], one["injected"]) for one in response["call_faults"]]

    def _exit_error(self) -> NodeExitedError:
        self.close()
        status = self._sandbox.returncode
        if status == 0:
            return NodeExitedError("the node has been stopped", status)
        return NodeExitedError(str(_command_error("run", status, self._stderr.read_text())), status)

    def _mark_log(self, text: str) -> str:
        """Look up a unique name, which the node traces in order with all other calls. Return that name.

        `log` shows `text` in its place. Timestamps could not give this order, because the node's clock may be fast.
        """
        name = f"{self._MARK_PREFIX}{len(self._marks)}"
        self._marks.append(text)
        with contextlib.suppress(NodeExitedError):
            self._request("exists", f"{self._sysfs}/{name}")
        return name

    def _mark_of(self, line: Mapping[str, Any]) -> int | None:
        _, found, number = line.get("path", "").partition(self._MARK_PREFIX)
        return int(number) if found and number.isdigit() else None

    def _read_log(self) -> list[dict[str, Any]]:
        # The node writes its log in the background. Once a new mark has arrived, all earlier lines have too.
        mark = f'{self._mark_log("")}"'.encode()
        wait_until(lambda: self._sandbox.poll() is not None or mark in self._log.read_bytes(), what="the node's log")

        lines: list[dict[str, Any]] = []
        # The text after the last newline is incomplete.
        for text in self._log.read_bytes().split(b"\n")[:-1]:
            line = json.loads(text)
            if "repeated" in line:
                lines += lines[-1:] * line["repeated"]
            else:
                lines.append(line)
        return lines


# The nodes and labs of a test. The key belongs to this module, so a conftest.py with another version of these fixtures
# never sees them, and the hooks below never see that file's labs.
_STARTED = pytest.StashKey["list[Node | Lab]"]()


def _marker_options(request: pytest.FixtureRequest, name: str, default: str) -> str:
    marker = request.node.get_closest_marker(name)
    if marker is None:
        return default
    if marker.kwargs or len(marker.args) != 1 or not isinstance(marker.args[0], str):
        raise UsageError(f'the marker takes one string of options, as in @pytest.mark.{name}("--trace")', 2)
    return marker.args[0]


@pytest.fixture
def start_node(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Callable[[str], Node]]:
    """A function that starts a node with options of `uo2cb run`. Use it for options that the test has to compute."""
    folders: list[Path] = []
    with contextlib.ExitStack() as cleanup:

        def start(options: str = "") -> Node:
            __tracebackhide__ = True
            folders.append(tmp_path / f"node{len(folders) + 1}")
            try:
                node = Node(f"{options} --share {shlex.quote(str(tmp_path))}", folders[-1])
            except UnsupportedError as error:
                pytest.skip(str(error))
            cleanup.callback(node.close)
            request.node.stash.setdefault(_STARTED, []).append(node)
            return node

        yield start


@pytest.fixture
def node(request: pytest.FixtureRequest, start_node: Callable[[str], Node]) -> Node:
    """An empty node in a sandbox. The test fails if one of its call faults was never injected."""
    return start_node(_marker_options(request, "node", ""))


@pytest.fixture
def lab(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Lab]:
    """Three nodes with user heartbeat. The test fails if the stack violates a rule of `uo2cb help writing-a-stack`."""
    options = _marker_options(request, "lab", "--nodes 3 --mode user")
    with contextlib.closing(Lab(options, tmp_path / "lab")) as lab:
        request.node.stash.setdefault(_STARTED, []).append(lab)
        yield lab


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "lab(options): options for `uo2cb lab up`")
    config.addinivalue_line("markers", "node(options): options for `uo2cb run`")


@pytest.hookimpl(trylast=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Check the nodes and labs of a test that has passed so far. In a fixture, a failure would count as an error."""
    for started in item.stash.get(_STARTED, []):
        try:
            started.check()
        except Error as error:
            raise pytest.fail.Exception(str(error), pytrace=False) from None


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Add the merged logs to the report of a failed test."""
    outcome = yield
    report: pytest.TestReport = outcome.get_result()
    if report.failed:
        for started in item.stash.get(_STARTED, []):
            report.sections.append((f"uo2cb log of {started.folder.name}", _log_section(started)))
    if report.when == "teardown":
        # Another plugin may run the test again.
        item.stash[_STARTED] = []


def _log_section(started: Node | Lab) -> str:
    # An exception would abort the whole test session.
    try:
        lines = started.log().splitlines()
    except (Error, OSError, ValueError) as error:
        lines = [f"cannot read the log: {error}"]

    omitted = len(lines) - MAX_REPORTED_LINES
    if omitted > 0:
        lines[:omitted] = [f"({omitted} earlier lines)"]
    return "\n".join([*lines, f"logs: {started.folder}"])
