"""The process that acts for a test inside a sandbox."""

from __future__ import annotations

import contextlib
import functools
import inspect
import json
import socket
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import IO, Any

from ._children import _start_child
from ._errors import (
    Error,
    NodeExitedError,
    WaitTimeoutError,
)
from ._program import _command_error
from ._waiting import DEFAULT_TIMEOUT, _wait_readable, wait_until


def _agent() -> None:
    """Serve a `Node` from inside its sandbox, until standard input is closed.

    The sandbox emulates some system calls, but only for descendants of its first command. Entering its namespaces is
    therefore not enough, and an ordinary user cannot reach its trees from outside. So this function is that first
    command, and acts for the test. Only its source text enters the sandbox, because importing pytest would be slow.

    Each request arrives as a new socket on standard input. That socket carries lines of JSON.

    With the argument "local", the agent runs beside the test instead. Each request then has the command's whole
    environment. No sandbox ends with the agent, so the agent kills the processes that its commands have left.
    """
    import contextlib
    import json
    import os
    import signal
    import socket
    import subprocess
    import sys
    import threading

    is_local = sys.argv[1:] == ["local"]
    # If the test ignores SIGCHLD, this process has inherited that. Every command would then seem to succeed.
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)

    def kill_children() -> None:
        for pid in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError), open(f"/proc/{pid}/stat", "rb") as stat:
                if int(stat.read().rpartition(b")")[2].split()[1]) == os.getpid():
                    os.kill(int(pid), 9)

    def fork_below_reaper() -> None:
        """Return in a child. The parent adopts all orphans, and kills them once that child has exited."""
        import ctypes

        set_child_subreaper = 36
        ctypes.CDLL(None).prctl(set_child_subreaper, *map(ctypes.c_ulong, (1, 0, 0, 0)))
        child = os.fork()
        if child == 0:
            return

        while os.wait()[0] != child:
            pass
        with contextlib.suppress(ChildProcessError):
            while True:
                kill_children()
                os.wait()
        os._exit(0)

    # Latin-1 carries arbitrary bytes through JSON.
    def read(path: str) -> str:
        with open(path, "rb") as file:
            return file.read().decode("latin-1")

    def write(path: str, data: str) -> None:
        # An attribute takes its value in a single write(2).
        with open(path, "wb", buffering=0) as file:
            file.write(data.encode("latin-1"))

    def call_pathlib(path: str, method: str, *args: object) -> object:
        import pathlib

        result = getattr(pathlib.Path(path), method)(*args)
        return [str(one) for one in sorted(result)] if method in ("glob", "rglob") else result

    def control(request: object) -> Any:
        runtime_dir = os.environ["UO2CB_RUNTIME_DIR"]
        name = min(name for name in os.listdir(runtime_dir) if name.endswith(".sock"))
        with socket.socket(socket.AF_UNIX) as daemon, daemon.makefile("rb") as lines:
            daemon.connect(f"{runtime_dir}/{name}")
            send(daemon, request)
            return json.loads(lines.readline())

    functions: dict[str, Callable[..., object]] = {
        "control": control,
        "exists": os.path.exists,
        "is_dir": os.path.isdir,
        "is_file": os.path.isfile,
        "is_symlink": os.path.islink,
        "listdir": os.listdir,
        "pathlib": call_pathlib,
        "pid": os.getpid,
        "read": read,
        "readlink": os.readlink,
        "rmdir": os.rmdir,
        "signal_group": os.killpg,
        "symlink": os.symlink,
        "write": write,
    }

    def send(to: socket.socket, message: object) -> None:
        # The test may have stopped waiting.
        with contextlib.suppress(ConnectionError):
            to.sendall(json.dumps(message).encode() + b"\n")

    def spawn(channel: socket.socket, streams: list[int], argv: list[str], cwd: str, env: dict[str, str]) -> int:
        stdin, stdout, stderr = streams
        env = env if is_local else {**os.environ, **env}
        process = subprocess.Popen(
            argv, stdin=stdin, stdout=stdout, stderr=stderr, cwd=cwd, env=env, start_new_session=True
        )
        # Keep no copy of the pipes, so that the test sees when the command's processes have closed them.
        while streams:
            os.close(streams.pop())
        send(channel, {"result": process.pid})
        return process.wait()

    def serve(channel_fd: int, *fds: int) -> None:
        streams = list(fds)
        os.set_blocking(channel_fd, True)
        with socket.socket(fileno=channel_fd) as channel, channel.makefile("rb") as lines:
            try:
                name, *args = json.loads(lines.readline())
                result = spawn(channel, streams, *args) if name == "spawn" else functions[name](*args)
                send(channel, {"result": result})
            except OSError as error:
                send(channel, {"os_error": [error.errno, error.strerror, error.filename]})
            except Exception as error:
                send(channel, {"error": repr(error)})
            finally:
                for stream in streams:
                    os.close(stream)

    if is_local:
        fork_below_reaper()

    # The test creates non-blocking sockets if it has set a default timeout or uses gevent.
    os.set_blocking(0, True)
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


def _agent_command() -> list[str]:
    return [sys.executable, "-I", "-S", "-c", _agent_source()]


class _Agent:
    """The test's connection to an agent. `command` runs the agent, and `name` describes that command in errors."""

    def __init__(self, name: str, command: Sequence[str | Path], env: Mapping[str, str], stderr: Path) -> None:
        self._name = name
        self.stderr = stderr
        # If this process is killed, the socket closes and the agent exits. The new session keeps Ctrl-C from ending
        # it before the test's cleanup has run.
        self.requests, theirs = socket.socketpair()
        self.requests.settimeout(None)
        with theirs, stderr.open("wb") as output:
            self.process: subprocess.Popen[bytes] = _start_child(
                command, stdin=theirs.fileno(), stdout=output, stderr=output, env=env, start_new_session=True
            )

    def request(self, *request: object) -> Any:
        __tracebackhide__ = True
        with contextlib.closing(_Channel(self, request)) as channel:
            return channel.receive()

    def is_closed(self) -> bool:
        return self.requests.fileno() < 0

    def close(self) -> None:
        # Closing alone would not be enough if a forked child of the test has a copy of the socket.
        with contextlib.suppress(OSError):
            self.requests.shutdown(socket.SHUT_RDWR)
        self.requests.close()

        try:
            wait_until(lambda: self.process.poll() is not None, what="the sandbox to stop")
        finally:
            self.process.kill()
            self.process.wait()

    def exit_error(self) -> NodeExitedError:
        self.close()
        status = self.process.returncode
        if status == 0:
            return NodeExitedError("the node has been stopped", status)
        return NodeExitedError(str(_command_error(self._name, status, self.stderr.read_text())), status)


class _Channel:
    """One request to the agent, and its replies."""

    def __init__(self, agent: _Agent, request: Sequence[object], streams: Sequence[IO[bytes]] = ()) -> None:
        line = json.dumps(request).encode() + b"\n"
        self._agent = agent
        self._name = request[0]
        self._received = b""
        self._socket, theirs = socket.socketpair()
        self._socket.settimeout(None)
        # If the agent is gone, `receive` reports why.
        with theirs, contextlib.suppress(ConnectionError):
            if not agent.is_closed():
                socket.send_fds(agent.requests, [b"\n"], [theirs.fileno(), *(file.fileno() for file in streams)])
                theirs.close()
                self._socket.sendall(line)

    def has_reply(self, timeout: float | None) -> bool:
        return b"\n" in self._received or _wait_readable(self._socket.fileno(), timeout)

    def receive(self) -> Any:
        __tracebackhide__ = True
        while b"\n" not in self._received:
            if not self.has_reply(DEFAULT_TIMEOUT):
                raise WaitTimeoutError(f"{self._name}: the sandbox has not answered within {DEFAULT_TIMEOUT:g} s")
            data = b""
            with contextlib.suppress(ConnectionError):
                data = self._socket.recv(65536)
            if not data:
                raise self._agent.exit_error()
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
