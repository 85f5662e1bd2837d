"""Entry points that the launcher tests spawn as "node_programs:FUNCTION"."""

import json
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path


def idle(argv):
    """Print the arguments and wait to be killed."""
    print("idle", *argv)
    _wait_forever()


def exit_with_status(argv):
    return int(argv[0])


def exit_with_message(argv):
    """Exit through `sys.exit` with a string."""
    sys.exit(argv[0])


def write_to_a_full_disk(argv):
    """Print something that cannot be flushed, and exit successfully."""
    sys.stdout = os.fdopen(os.open("/dev/full", os.O_WRONLY), "w", buffering=1024)
    print("to nobody")
    return 0


def crash(argv):
    """Write a line and raise."""
    print("about to listen on", *argv)
    raise RuntimeError("port taken")


def graceful(argv):
    """Exit with status 0 on SIGTERM.

    This uses `sigwait`, because CPython can miss a handled signal that arrives just before a blocking call.
    """
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    print("serving")
    signal.sigwait({signal.SIGTERM})
    print("drained")


def threaded(argv):
    for _ in range(3):
        threading.Thread(target=threading.Event().wait, daemon=True).start()
    print("threads", threading.active_count())
    _wait_forever()


def busy(argv):
    """Recurse continuously in three threads."""
    for _ in range(3):
        threading.Thread(target=_recurse_forever, daemon=True).start()
    print("busy")
    _wait_forever()


def _recurse_forever():
    def recurse(depth):
        return json.dumps({"depth": depth}) if depth == 0 else recurse(depth - 1)

    while True:
        recurse(40)


def parent(argv):
    """Start a child, print its pid, and wait."""
    child = subprocess.Popen([sys.executable, "-c", "import signal; signal.pause()"])
    print("child", child.pid)
    _wait_forever()


def report(argv):
    """Print what this process inherited, as JSON."""
    numbers = (signal.SIGTERM, signal.SIGCHLD, signal.SIGHUP)
    print(
        json.dumps(
            {
                "argv": sys.argv,
                "descriptors": sorted(int(entry.name) for entry in Path("/dev/fd").iterdir())[:-1],
                "default_signals": all(signal.getsignal(number) == signal.SIG_DFL for number in numbers),
                "interrupt": signal.getsignal(signal.SIGINT) is signal.default_int_handler,
                "stdin": sys.stdin.read(),
                "parent": os.getppid(),
                "threads": threading.active_count(),
                "color": os.environ.get("COLOR"),
            }
        )
    )


def _wait_forever():
    """Block forever. `signal.pause` would return after any handled signal."""
    while not threading.Event().wait(0.05):
        pass
