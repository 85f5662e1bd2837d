"""A node that runs in a container.

The container's processes are not our descendants, so the container engine signals them for us. The log and
the exit status are those of the engine command that the launcher started.
"""

import json
from contextlib import suppress
from threading import Thread

from cutheal.harness.machine.containers.engine import Engine, EngineRefused
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.launcher.launcher_protocol import Spawned
from cutheal.harness.machine.processes.launch_spec import Exit, Launch, signal_name
from cutheal.harness.machine.processes.process import (
    Process,
    ProcessOwner,
)
from cutheal.harness.machine.waits.waiting import wait_for

RUN_WITHIN_REAL_S = 60.0
"""How long a busy engine may take to run a container, or to report its exit."""

STOP_TIMEOUT_S = "86400"
"""One day, so that the engine never escalates a `stop` to SIGKILL during a test."""


class ContainerProcess(Process):
    """A `Process` whose operations go through Docker or Podman."""

    def __init__(self, owner: ProcessOwner, spawned: Spawned, launch: Launch) -> None:
        super().__init__(owner, spawned, launch)
        assert launch.container is not None, "the launch must name a container"
        self._container = launch.container.name
        self._engine = Engine(launch.container.engine)
        self._stops: list[Thread] = []

    @property
    def live_pids(self) -> list[int]:
        """The host pids of all processes in the container."""
        try:
            init_pid = int(self._engine.state(self._container)["Pid"])
        except EngineRefused:  # The container was never started.
            return []
        return linux.with_descendants([init_pid]) if init_pid else []

    @property
    def restarts(self) -> int:
        """How often the engine or cutheal has restarted the container under a restart policy."""
        try:
            by_engine = self._engine.output_of("inspect", "--format", "{{.RestartCount}}", self._container)
        except EngineRefused:  # The container was never started.
            return self.earlier_restarts
        return self.earlier_restarts + int(by_engine)

    def signal(self, number: int) -> None:
        """Send a signal to the container's PID 1."""
        self._engine.output_of("kill", "--signal", signal_name(number), self._container)

    def kill(self) -> None:
        """Kill the container. If it has not started yet, kill the command that would start it."""
        if not self.is_alive:
            return
        self.was_killed_alive = True
        try:
            self._engine.output_of("kill", self._container)
        except EngineRefused:
            super().kill()

    def terminate(self) -> None:
        """Send the container its configured stop signal, and return without waiting.

        This uses `stop`, because after a plain signal Podman would apply the `restart:` policy. `stop` blocks
        until the container exits, so it runs in a thread.
        """

        def stop() -> None:
            with suppress(EngineRefused):  # The container has exited, or ignores the signal.
                self._engine.output_of("stop", "--time", STOP_TIMEOUT_S, self._container)

        if self.is_alive:
            thread = Thread(target=stop, name=f"stop {self.name}", daemon=True)
            thread.start()
            self._stops.append(thread)

    def terminate_parents_first(self) -> None:
        """Terminate the container. The engine signals only its PID 1 anyway."""
        self.terminate()

    def terminate_main(self) -> None:
        """Terminate the container. The kernel kills its other processes once its PID 1 has exited."""
        self.terminate()

    def wait_signalable(self) -> None:
        """Wait until the container runs or has exited. The engine drops a signal that comes earlier."""
        wait_for(
            f"the container of {self.name} to run",
            lambda: not self.is_alive or bool(self.live_pids),
            bool,
            RUN_WITHIN_REAL_S,
        )

    def wait(self, within_real_s: float) -> Exit:
        """Wait for the exit, and for each `stop` command, because a late one would hit the next start."""
        end = super().wait(within_real_s)
        for thread in self._stops:
            thread.join(RUN_WITHIN_REAL_S)
        return end

    def pause(self) -> None:
        """Freeze the container. Raises EngineRefused if it is not running."""
        self._engine.output_of("pause", self._container)

    def resume(self) -> None:
        """Unfreeze the container."""
        self._engine.output_of("unpause", self._container)

    def wipe(self) -> None:
        """Remove the stopped container with its files and private volumes."""
        mounts = json.loads(
            self._engine.output_of("inspect", "--format", "{{json .Mounts}}", self._container)
        )
        self._engine.output_of("rm", "--force", "--volumes", self._container)
        names = [mount.get("Name", "") for mount in mounts]
        # A shared volume has another prefix. It stays, because other containers are using it.
        if private := [name for name in names if name.startswith(f"{self._container}.")]:
            self._engine.output_of("volume", "rm", *private)

    def discard(self) -> None:
        """Remove the stopped container but not its volumes, so that the next start creates a new one."""
        if self._engine.has_container(self._container):
            self._engine.output_of("rm", "--force", "--volumes", self._container)

    def wake(self) -> None:
        """Unfreeze the container if it is frozen."""
        with suppress(EngineRefused):
            self.resume()
