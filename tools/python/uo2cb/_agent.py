"""The process that acts for a test inside a sandbox."""

from __future__ import annotations

import contextlib
import functools
import inspect
import json
import select
import socket
from collections.abc import Callable, Sequence
from typing import IO, TYPE_CHECKING, Any

from ._errors import (
    Error,
    WaitTimeoutError,
)
from ._waiting import DEFAULT_TIMEOUT

if TYPE_CHECKING:
    from ._node import Node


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
        # Keep no copy of the pipes, so that the test sees when the command's processes have closed them.
        while streams:
            os.close(streams.pop())
        send(channel, {"result": process.pid})
        return process.wait()

    def serve(channel_fd: int, *fds: int) -> None:
        streams = list(fds)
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
