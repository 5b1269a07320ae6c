"""Prints the results of calls that involve signals and stale descriptors. They must be the same in a sandbox and in the
ptrace fallback. The node needs the user heartbeat and the call faults that its test names. It must log to the file
"log". The arguments name the cases to run.
"""

import ctypes
import errno
import mmap
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time

CLUSTER = "/sys/kernel/config/cluster/c"
NODES = f"{CLUSTER}/node"
NODE = f"{NODES}/n"
PORT = f"{NODE}/ipv4_port"
DELAY = f"{CLUSTER}/reconnect_delay_ms"
LOG = os.path.abspath("log")


def show(name, call, *args, **options):
    try:
        result = call(*args, **options)
    except OSError as error:
        result = errno.errorcode[error.errno]
    print(f"{name}: {result!r}", flush=True)


def read(path):
    with open(path) as file:
        return file.read()


def recreate_node():
    os.rmdir(NODE)
    os.mkdir(NODE)


def stale_attribute():
    old = os.open(PORT, os.O_WRONLY)
    both = os.open(PORT, os.O_RDWR)
    show("write", os.write, old, b"1")
    show("read", read, PORT)
    show("second write", os.write, both, b"2")
    show("reopen through /dev/fd", read, f"/dev/fd/{both}")
    recreate_node()
    for fd in old, both, os.dup(old):
        show("stale write", os.write, fd, b"3")
    show("stale reopen", read, f"/proc/self/fd/{both}")
    show("new attribute", read, PORT)


def stale_directory():
    old = os.open(NODE, os.O_RDONLY)
    os.chdir(NODE)
    show("getcwd", os.getcwd)
    show("readlink", os.readlink, f"/proc/self/fd/{old}")
    recreate_node()
    show("stale getcwd", os.getcwd)
    show("stale listing", os.listdir, ".")
    show("stale reopen", os.listdir, f"/dev/fd/{old}")
    show("stale openat", os.open, "ipv4_port", os.O_WRONLY, dir_fd=old)
    show("stale relative open", read, "ipv4_port")
    show("stale mkdirat", os.mkdir, "x", dir_fd=old)
    show("mkdir in the parent", os.mkdir, "../sibling")
    show("the engine has it", read, f"{NODES}/sibling/num")
    show("rmdir in the parent", os.rmdir, "../sibling", dir_fd=old)

    os.rmdir(NODE)
    os.rmdir(CLUSTER)
    os.makedirs(NODE)
    show("mkdir in a removed parent", os.mkdir, "../sibling")
    os.mkdir(f"{NODES}/x (deleted)")
    os.chdir(f"{NODES}/x (deleted)")
    show("a live directory with a misleading name", lambda: (os.getcwd(), read("num")))
    os.chdir("/")


def other_ways_to_write():
    fd = os.open(DELAY, os.O_WRONLY)
    show("writev", os.writev, fd, [b"1", b"", b"2"])
    show("pwrite", os.pwrite, fd, b"34", 7)
    show("read-only", os.write, os.open(DELAY, os.O_RDONLY), b"5")
    show("O_PATH", os.write, os.open(DELAY, os.O_PATH), b"5")
    show("fallocate", ctypes.CDLL(None).fallocate, fd, 0, ctypes.c_long(0), ctypes.c_long(9))
    show("mmap", mmap.mmap, os.open(DELAY, os.O_RDWR), 1)
    show("ftruncate", os.ftruncate, fd, 0)
    show("value", read, DELAY)

    with open("/run/source", "w") as file:
        file.write("56")
    show("copyfile", shutil.copyfile, "/run/source", DELAY)
    show("value", read, DELAY)
    show("cp", subprocess.call, ["cp", DELAY, "/var/run/copy"])
    show("copy", read, "/run/copy")
    show("rename", os.rename, "/run/source", DELAY)
    show("link", os.link, DELAY, "/run/link")

    ours, theirs = socket.socketpair()
    socket.send_fds(ours, [b"x"], [fd])
    code = "import os, socket; os.write(socket.recv_fds(socket.socket(fileno=0), 1, 1)[1][0], b'78')"
    subprocess.run([sys.executable, "-c", code], stdin=theirs.fileno(), check=True)
    show("passed descriptor", read, DELAY)


def read_after_write():
    libc = ctypes.CDLL(None)
    events = libc.inotify_init()
    libc.inotify_add_watch(events, CLUSTER.encode(), 2)
    fd = os.open(f"{CLUSTER}/idle_timeout_ms", os.O_RDWR)
    show("before a write", os.read, fd, 99)
    for text in b"33000", b"1000000", b"9000", b"invalid":
        os.lseek(fd, 0, os.SEEK_SET)
        show("write", os.write, fd, text)
        show("offset", os.lseek, fd, 0, os.SEEK_CUR)
        show("the rest", os.read, os.dup(fd), 99)
        show("after a write", os.pread, fd, 99, 0)
    show("pwritev", os.pwritev, fd, [b"8", b"000"], 0)
    show("offset", os.lseek, fd, 0, os.SEEK_CUR)
    show("after pwritev", os.pread, fd, 99, 0)
    show("inotify", lambda: bool(select.select([events], [], [], 0)[0]))


def blocked_mkdir(name, prepare=lambda: None):
    """Forks a child that calls mkdir, and returns its PID once the node has blocked the call."""
    before = read(LOG).count("injected fault")
    pid = os.fork()
    if pid == 0:
        prepare()
        libc = ctypes.CDLL(None, use_errno=True)
        os._exit(ctypes.get_errno() if libc.mkdir(f"{NODES}/{name}".encode(), 0o755) else 0)
    while read(LOG).count("injected fault") == before:
        time.sleep(0.01)
    return pid


def status_of(pid):
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def signals_during_a_call():
    for name in "hung", "slow":
        for number in signal.SIGTERM, signal.SIGKILL:
            pid = blocked_mkdir(name)
            os.kill(pid, number)
            show(f"{name}, {number.name}", status_of, pid)

    pid = blocked_mkdir("hung", lambda: signal.signal(signal.SIGUSR1, lambda *_: None))
    # With FUSE, a lookup in the locked directory would wait, unless its result happens to be cached.
    show("another call meanwhile", read, DELAY)
    os.kill(pid, signal.SIGUSR1)
    show("handled signal", status_of, pid)
    show("no call took effect", sorted, os.listdir(NODES))


def signals_with_threads():
    def prepare():
        for number in signal.SIGUSR1, signal.SIGALRM, signal.SIGRTMIN:
            signal.signal(number, lambda *_: None)
        threading.Thread(target=time.sleep, args=(1000,), daemon=True).start()

    for number in signal.SIGUSR1, signal.SIGALRM, signal.SIGRTMIN, signal.SIGTERM:
        pid = blocked_mkdir("hung", prepare)
        os.kill(pid, signal.SIGWINCH)
        os.kill(pid, number)
        show(f"threads, {number.name}", status_of, pid)


def blocked_directory():
    """With FUSE, the hung call holds the lock of its directory."""
    hung = blocked_mkdir("hung")
    others = [
        subprocess.Popen([program, path], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        for program, path in [("stat", f"{NODES}/x/.."), ("stat", f"{NODES}/y{'/..' * 7}"), ("ls", NODES)]
    ]
    for other in others:
        while other.poll() is None and "(disk sleep)" not in read(f"/proc/{other.pid}/status"):
            time.sleep(0.01)
    show("others run", os.path.exists, "/etc/passwd")

    others[-1].terminate()
    others[-1].wait()
    os.kill(hung, signal.SIGKILL)
    show("hung", status_of, hung)
    show("lookups", lambda: [other.wait() for other in others[:-1]])


def paths_that_leave_a_tree():
    for name, value in ("ipv4_address", "192.0.2.1"), ("ipv4_port", "7777"), ("num", "1"):
        with open(f"{NODE}/{name}", "w") as file:
            file.write(value)
    os.mkdir(f"{CLUSTER}/heartbeat/R")
    os.symlink(NODE, f"{CLUSTER}/heartbeat/R/n")
    for start in NODE, f"{CLUSTER}/heartbeat/R/n", f"{NODES}/missing":
        show("to a sibling", read, f"{start}/../n/num")
        show("to sysfs", read, f"{start}{'/..' * 6}/fs/o2cb/interface_revision")
        show("and back", read, f"{start}{'/..' * 5}/config/cluster/c/node/n/num")


def job_control():
    child = subprocess.Popen(["sh", "-c", f"while cat {PORT} >/dev/null; do :; done"])
    for _ in range(20):
        os.kill(child.pid, signal.SIGSTOP)
        assert os.WIFSTOPPED(os.waitpid(child.pid, os.WUNTRACED)[1])
        os.kill(child.pid, signal.SIGCONT)
    child.terminate()
    show("stopped and continued", child.wait)


def signal_storm():
    """No signal may disturb a call that does not block, or make it happen twice."""
    failures = []

    def work(name):
        try:
            for _ in range(100):
                os.mkdir(f"{NODES}/{name}")
                os.stat("/etc/passwd")
                assert read(f"{NODES}/{name}/ipv4_port") == "0\n"
                os.rmdir(f"{NODES}/{name}")
        except (OSError, AssertionError) as error:
            failures.append(error)

    signal.signal(signal.SIGALRM, lambda *_: None)
    interval = float(os.environ.get("UO2CB_TEST_STORM_INTERVAL", "0.002"))
    signal.setitimer(signal.ITIMER_REAL, interval, interval)
    threads = [threading.Thread(target=work, args=(f"t{number}",)) for number in range(3)]
    for thread in threads:
        thread.start()
    work("main")
    for thread in threads:
        thread.join()
    signal.setitimer(signal.ITIMER_REAL, 0)
    show("failures", list, failures)


def short_lived_threads():
    def mappings():
        return sum(int(line.split()[1]) for line in read("/proc/self/status").splitlines() if "VmData" in line)

    sizes = []
    for _ in range(3):
        for _ in range(100):
            thread = threading.Thread(target=read, args=(PORT,))
            thread.start()
            thread.join()
        sizes.append(mappings())
    # A leak would be 800 kB. The C library may keep another stack of 8 MB.
    show("leaks memory", lambda: 700 < (sizes[2] - sizes[1]) % 8192 < 1000)


os.makedirs(NODE)
for case in sys.argv[1:]:
    globals()[case]()
