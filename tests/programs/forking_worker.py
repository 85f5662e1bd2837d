"""A worker with one child process, in each form that a program can have. Files in its directory steer it.

With a file `exit`, the worker removes the file and exits with the status in it. With `broken`, it exits at
every start. With `stubborn`, it outlives SIGTERM.
"""

import os
import select
import signal
import sys
from pathlib import Path
from threading import Thread
from typing import Any, NoReturn

TERMINATED_STATUS = 7
BROKEN_STATUS = 9
POLL_S = 0.02


def log(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def start_child() -> None:
    """Fork a process that logs SIGTERM, and that only SIGKILL ends."""
    signal.signal(signal.SIGTERM, lambda *_: log("child got SIGTERM"))
    if not os.fork():
        while True:
            signal.pause()


def exit_if_broken(directory: Path) -> None:
    if (directory / "broken").exists():
        log("no broker")
        os._exit(BROKEN_STATUS)


def follow_files(directory: Path) -> NoReturn:
    log("working")
    request = directory / "exit"
    while not (request.exists() and (status := request.read_text())):
        select.select([], [], [], POLL_S)
    request.unlink()
    os._exit(int(status))


def work_in(directory: Path) -> NoReturn:
    def on_sigterm(*_: object) -> None:
        log("main got SIGTERM")
        if not (directory / "stubborn").exists():
            os._exit(TERMINATED_STATUS)

    exit_if_broken(directory)
    start_child()
    signal.signal(signal.SIGTERM, on_sigterm)
    follow_files(directory)


def work(_plan: object) -> NoReturn:
    work_in(Path(os.environ["STEERING"]))


def make_app(_plan: object) -> Any:
    def app(_environ: object, start_response: Any) -> list[bytes]:
        start_response("200 OK", [])
        return [b""]

    directory = Path(os.environ["STEERING"])
    exit_if_broken(directory)
    start_child()
    Thread(target=follow_files, args=[directory], daemon=True).start()
    return app


if __name__ == "__main__":
    if "--daemon" in sys.argv:
        starter = os.getpid()
        if os.fork():
            os._exit(0)
        os.setsid()
        while os.getppid() == starter:
            select.select([], [], [], POLL_S)
    work(None)
