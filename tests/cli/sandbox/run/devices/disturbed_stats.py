"""Calls stat(2) on /dev/sdx in several threads, while the process gets signals, is stopped, killed or replaced."""

import ctypes
import mmap
import os
import random
import signal
import stat
import threading

libc = ctypes.CDLL(None, use_errno=True)
AT_FDCWD = -100
STATX_TYPE = 1
MODE_OFFSET = 28


def check_stat(buffer):
    """Unlike os.stat(), this does not retry after EINTR."""
    result = libc.statx(AT_FDCWD, b"/dev/sdx", 0, STATX_TYPE, buffer)
    mode = ctypes.c_uint16.from_buffer(buffer, MODE_OFFSET).value
    if result != 0 or not stat.S_ISBLK(mode):
        print(f"result {result}, errno {ctypes.get_errno()}, mode {mode:o}", flush=True)
        os._exit(1)


def check_stats(count):
    buffer = ctypes.create_string_buffer(256)
    for _ in range(count):
        check_stat(buffer)


def start_caller(main):
    """Returns the PID of a process whose other threads have begun to call stat(2) without end."""
    ready, is_ready = os.pipe()
    child = os.fork()
    if child == 0:
        for _ in range(3):
            threading.Thread(target=check_stats, args=[1 << 60], daemon=True).start()
        check_stats(3)
        os.write(is_ready, b"x")
        main()
        os._exit(0)
    os.read(ready, 1)
    os.close(ready)
    os.close(is_ready)
    return child


def exit_code(child):
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


def signal_storm():
    signal.signal(signal.SIGALRM, lambda *_: None)
    signal.setitimer(signal.ITIMER_REAL, 0.001, 0.001)
    check_stats(1000)


random.seed(1)
assert exit_code(start_caller(signal_storm)) == 0

for _ in range(40):
    caller = start_caller(lambda: check_stats(1 << 60))
    for _ in range(random.randrange(4)):
        os.kill(caller, signal.SIGSTOP)
        assert os.WIFSTOPPED(os.waitpid(caller, os.WUNTRACED)[1])
        check_stats(1)
        os.kill(caller, signal.SIGCONT)
    fatal = random.choice([signal.SIGKILL, signal.SIGTERM])
    os.kill(caller, fatal)
    assert exit_code(caller) == -fatal

for _ in range(100):
    assert exit_code(start_caller(lambda: os.execv("/bin/true", ["true"]))) == 0

# The kernel needs the disk's server again, to store the result in this page.
with open("/dev/sdx", "r+b") as disk:
    check_stat((ctypes.c_char * 256).from_buffer(mmap.mmap(disk.fileno(), 4096)))
print("passed")
