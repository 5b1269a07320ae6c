"""Prints the results of waiting calls that receive signals. They must be the same in a sandbox and in the ptrace
fallback, where even an ignored signal wakes a thread.
"""

import ctypes
import errno
import os
import signal
import socket
import struct
import threading
import time

libc = ctypes.CDLL(None, use_errno=True)
TIMEOUT = struct.pack("ll", 0, 100_000_000)
NO_SIGNALS = bytes(128)
SIZE = 1 << 20
buffer = ctypes.create_string_buffer(SIZE)


def with_signals(name, numbers, call, then=None):
    """Makes the call while a child sends signals. If `then` is set, the child calls it after a few of them."""
    parent = os.getpid()
    child = os.fork()
    if child == 0:
        for _ in range(10 if then else 100_000):
            # The child must not exit between SIGSTOP and SIGCONT.
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
            for number in numbers:
                os.kill(parent, number)
                time.sleep(0.01)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
        if then:
            then()
        os._exit(0)

    result = call()
    print(f"{name}: {result if result >= 0 else errno.errorcode[ctypes.get_errno()]}", flush=True)
    os.kill(child, signal.SIGTERM)
    os.waitpid(child, 0)


def timeouts(label):
    """The signals come faster than the timeouts expire."""
    for number in signal.SIGCHLD, signal.SIGUSR1, signal.SIGCONT:
        for name, call in WAITS.items():
            with_signals(f"{label}{name}, {number.name}", [number], call)
    for number in signal.SIGWINCH, signal.SIGUSR1:
        for name, call in SOCKET_CALLS.items():
            with_signals(f"{label}{name}, {number.name}", [number], call)


def drain():
    remaining = SIZE
    while remaining:
        remaining -= len(os.read(reader, SIZE))


signal.signal(signal.SIGUSR1, signal.SIG_IGN)
signal.signal(signal.SIGUSR2, lambda *_: None)
epoll = libc.epoll_create1(0)
semaphores = libc.semget(0, 1, 0o600)
reader, writer = os.pipe()
ours, theirs = socket.socketpair()
timed, _peer = socket.socketpair()
listener = socket.create_server(("127.0.0.1", 0))
for each in timed, listener:
    each.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", 0, 100_000))

WAITS = {
    "epoll_wait": lambda: libc.epoll_wait(epoll, buffer, 1, 100),
    "epoll_pwait": lambda: libc.epoll_pwait(epoll, buffer, 1, 100, NO_SIGNALS),
    "sigtimedwait": lambda: libc.sigtimedwait(NO_SIGNALS, None, TIMEOUT),
    "semtimedop": lambda: libc.semtimedop(semaphores, struct.pack("Hhh", 0, -1, 0), 1, TIMEOUT),
    "poll": lambda: libc.poll(None, 0, 100),
}
SOCKET_CALLS = {
    "recv": lambda: libc.recv(timed.fileno(), buffer, 1, 0),
    "read": lambda: libc.read(timed.fileno(), buffer, 1),
    "accept": lambda: libc.accept(listener.fileno(), None, None),
}

timeouts("")
with_signals("write", [signal.SIGUSR1, signal.SIGCONT], lambda: libc.write(writer, buffer, SIZE), drain)
theirs.send(b"1")
with_signals(
    "MSG_WAITALL",
    [signal.SIGUSR1],
    lambda: libc.recv(ours.fileno(), buffer, 3, socket.MSG_WAITALL),
    lambda: theirs.send(b"23"),
)
print(buffer.value)

timed.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", 1000, 0))
for label, numbers in ("handled", [signal.SIGUSR1, signal.SIGUSR2]), ("stopped", [signal.SIGSTOP, signal.SIGCONT]):
    with_signals(f"epoll_wait, {label}", numbers, lambda: libc.epoll_wait(epoll, buffer, 1, -1))
    with_signals(f"recv, {label}", numbers, SOCKET_CALLS["recv"])

timed.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", 0, 100_000))
threading.Thread(target=time.sleep, args=(1000,), daemon=True).start()
timeouts("threads, ")
print("blocked:", signal.pthread_sigmask(signal.SIG_BLOCK, []))
libc.semctl(semaphores, 0, 0)
