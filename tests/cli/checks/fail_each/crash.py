import logging
import sys
import threading


def fail():
    raise OSError("no cluster")


def main():
    try:
        fail()
    except OSError:
        logging.exception("cannot create the cluster")


if sys.argv[1] == "crash":
    if "thread" in sys.argv:
        threading.Thread(target=fail).start()
    else:
        fail()
main()
sys.exit(1)
