"""Imitates a pytest worker for the tests to kill: `fake_worker.py DIRECTORY PID_LIST OWNER_PID [OPTION...]`.

It starts a launcher and three nodes, pauses one, prints "up" and waits. DIRECTORY is inside the run
directory, which OWNER_PID owns. With the option `storm`, it spawns and kills nodes forever instead.
"""

import signal
import sys
from pathlib import Path

from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.processes import Launch, RunDirectory


def main(directory: Path, spawned_path: Path, owner_pid: int, *options: str) -> None:
    for number in (signal.SIGINT, signal.SIGHUP):  # They are ignored if pytest runs under nohup or `&`.
        signal.signal(number, signal.SIG_DFL)
    launcher = Launcher.start(
        directory,
        spawned_path=spawned_path,
        shared=RunDirectory(path=directory.parent, owner_pid=owner_pid),
    )
    nodes = launcher.spawn_all([_node(directory, f"s{index}") for index in range(1, 4)])
    nodes[1].pause()
    launcher.spawn(Launch(name="links", log_path=directory / "links.log", argv=("sleep", "1000")))
    while "storm" in options:
        extra = launcher.spawn(_node(directory, "extra"))
        extra.pause()
        extra.kill()
        extra.wait(60)
    print("up", launcher.pid, flush=True)
    signal.pause()


def _node(directory: Path, name: str) -> Launch:
    return Launch(name=name, log_path=directory / f"{name}.log", argv=(), entry="node_programs:idle")


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3]), *sys.argv[4:])
