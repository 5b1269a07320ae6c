"""Reports uncaught exceptions to `uo2cb fail-each`, and then loads the user's own sitecustomize.

Every Python that the command starts loads this file, so it keeps to syntax that Python 2 accepts too.
"""

import os
import sys
import threading

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any  # noqa: F401

DIR = os.path.dirname(__file__)
default_thread_hook = getattr(threading, "excepthook", None)


def append(file, *parts):
    # type: (str, object) -> None
    try:
        with open(os.path.join(DIR, file), "ab") as out:
            out.write(": ".join(map(str, parts)).encode(errors="replace") + b"\n")
    except Exception:
        # An exception in an audit hook would change what the program does.
        pass


def report(error_type, error):
    # type: (type, object) -> None
    append("reports/python", "uo2cb: uncaught exception", error_type.__name__, error)


def audit(event, args):
    # type: (str, Any) -> None
    # These events also occur if the program replaces the hooks.
    if event == "sys.excepthook":
        report(args[1], args[2])
    elif event == "sys.unraisablehook":
        report(args[1].exc_type, args[1].exc_value)
    elif event == "exec":
        name = getattr(args[0], "co_filename", "<string>")
        # Libraries also run code that has the name of a `-c` program.
        if name != "<string>" or "-c" in getattr(sys, "argv", [])[:1]:
            append("python-files", name)


def thread_hook(args):
    # type: (Any) -> None
    if args.exc_type is not SystemExit:
        report(args.exc_type, args.exc_value)
    if default_thread_hook:
        default_thread_hook(args)


if hasattr(sys, "addaudithook"):
    sys.addaudithook(audit)
    threading.excepthook = thread_hook

sys.path[:] = [entry for entry in sys.path if entry != DIR]
# If there is no other sitecustomize, `site` ignores the ImportError.
del sys.modules["sitecustomize"]
__import__("sitecustomize")
