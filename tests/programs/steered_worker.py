"""Starts `forking_worker` as the node of a cluster, and makes it exit."""

import sys
from pathlib import Path
from typing import Any

from cutheal import Command, Container, ExternalProgram, Function, HttpOk, LogLine, Wsgi
from cutheal.harness.machine.waits.waiting import wait_for
from tests.programs import forking_worker

WITHIN_S = 120
FORMS = ("command", "daemon", "function", "wsgi")
MODES = ("proxies", "namespaces", "speed")

SCRIPT = f"""
cd /steering
if [ -e broken ]; then echo no broker; exit {forking_worker.BROKEN_STATUS}; fi
trap 'echo main got SIGTERM; [ -e stubborn ] || exit {forking_worker.TERMINATED_STATUS}' TERM
sleep 6000 &
echo working
until [ -s exit ]; do sleep 0.1; done
status=$(cat exit); : > exit; exit $status
"""
"""The same worker for an image that has only a shell."""


class SteeredWorker:
    """A cluster with one worker. `form` is one of `FORMS`, or the name of an image."""

    def __init__(
        self,
        cluster_factory: Any,
        directory: Path,
        form: str = "command",
        mode: str = "proxies",
        **options: Any,
    ) -> None:
        self.directory = directory
        ready = HttpOk() if form == "wsgi" else LogLine("working")
        runs = self._launcher(form, netns=mode != "proxies")
        program = ExternalProgram(runs, ready=ready, boot_real_s=WITHIN_S, **options)
        speed = 2 if mode == "speed" else None
        self.cluster = cluster_factory(nodes=1, program=program, speed=speed, disk=mode == "disk")
        self.node = self.cluster["s1"]

    def _launcher(self, form: str, *, netns: bool) -> Command | Container | Function | Wsgi:
        env = {"STEERING": str(self.directory)}
        if form == "function":
            return Function(forking_worker.work, env=env, netns=netns)
        if form == "wsgi":
            return Wsgi(forking_worker.make_app, env=env, netns=netns)
        if form in FORMS:
            return Command([sys.executable, "-S", forking_worker.__file__, f"--{form}"], env=env, netns=netns)
        volumes = [f"{self.directory}:/steering"]
        return Container(form, ["-c", SCRIPT], volumes=volumes, options=["--entrypoint", "/bin/sh"])

    def count(self, line: str) -> int:
        return int(self.node.log.path.read_text().count(line))

    def wait_logged(self, line: str, times: int) -> None:
        """Wait without letting the cluster look at the node."""
        wait_for(f"{times}x {line}", lambda: self.count(line), lambda count: count >= times, WITHIN_S)

    def exit(self, status: int) -> None:
        process = self.node.process
        (self.directory / "exit").write_text(str(status))
        process.wait(WITHIN_S)
