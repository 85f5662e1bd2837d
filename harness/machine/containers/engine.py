"""Drives Docker or Podman through its command line.

Both accept the same arguments, so no client library is needed for either. The name of every container and
volume begins with the name of its run, by which the reaper finds and removes it.
"""

import json
import os
import shutil
import subprocess
import tarfile
import time
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from msgspec import Struct

from cutheal.harness.machine.platforms import why_linux_is_needed
from cutheal.outcomes.errors import CuthealError

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

HOLDER_IMAGE = "cutheal-holder"
"""The image of the containers that own the nodes' network namespaces. Its tag is the name of the run."""

HOST_MACHINE_NAMES = ("host.docker.internal", "host.containers.internal")
"""The names by which a container reaches the machine that its engine runs on."""

ENGINES = ("docker", "podman")
ENGINE_VARIABLE = "CUTHEAL_CONTAINERS"
"""The environment variable that selects an engine."""

CALL_TIMEOUT_REAL_S = 60.0
INFO_TIMEOUT_REAL_S = 30.0
"""`podman info` can take 10 s on a busy machine."""

REMOVAL_ATTEMPTS = 5
"""Removal fails while another container still depends on the object."""

FAILED_BUILD_LINES = 12
"""The cause of a failed build is usually several lines above the last one."""

PROGRESS_INTERVAL_REAL_S = 3.0

DEFAULT_SHELL = ("/bin/sh", "-c")


class NoContainers(CuthealError):
    """No usable container engine was found, or an image could not be obtained. The message says what to do.

    Example:
        with pytest.raises(NoContainers):
            cluster_factory(program=ExternalProgram(Container("redis:7")))  # the daemon is not running

    `is_installed` is False if no engine is installed at all.
    """

    def __init__(self, message: str, *, is_installed: bool = True) -> None:
        super().__init__(message)
        self.is_installed = is_installed


class EngineRefused(CuthealError):
    """A call of the container engine failed or timed out. The message quotes the engine's error."""


def run_captured(
    command: Sequence[str], within_real_s: float | None = None, **env: str
) -> subprocess.CompletedProcess[str]:
    """Run a command with additional environment variables, and capture its output.

    Raises:
        OSError: The command could not be started.
        subprocess.TimeoutExpired: It did not finish in time.
    """
    return subprocess.run(
        command,
        capture_output=True,
        encoding="utf-8",
        errors="replace",
        check=False,
        timeout=within_real_s,
        stdin=subprocess.DEVNULL,
        env=os.environ | env,
    )


class Engine(Struct, frozen=True):
    """The command line of a container engine.

    Example:
        Engine("/usr/bin/docker").output_of("ps", "-q")
    """

    path: str
    is_podman: bool = False
    """This is also true if Podman is installed under the name `docker`."""
    is_rootless: bool = False

    def __str__(self) -> str:
        return f"{self.name} ({self.path})"

    @property
    def name(self) -> str:
        """The name of the executable."""
        return Path(self.path).name

    def output_of(self, *arguments: str, within_real_s: float = CALL_TIMEOUT_REAL_S) -> str:
        """Run a subcommand and return its output. Raises EngineRefused if it fails."""
        try:
            # Less garbage collection saves a fifth of the CPU time of these short-lived Go programs.
            result = run_captured([self.path, *arguments], within_real_s, GOGC="800")
        except subprocess.TimeoutExpired:
            raise EngineRefused(f"{self.name} {arguments[0]}: timed out after {within_real_s:g} s") from None
        if result.returncode:
            output = result.stderr.strip() or result.stdout  # `exec` reports errors on either
            error = " ".join(output.split()) or f"it exited with status {result.returncode}"
            raise EngineRefused(f"{self.name} {' '.join(arguments[:2])}: {error}")
        return result.stdout.strip()

    def fetch_image(self, *arguments: str, on_progress: Callable[[str], None]) -> None:
        """Run `pull` or `build` without a timeout, and report its progress. Raises NoContainers."""
        description = f"{self.name} {' '.join(arguments)}"
        on_progress(f"{description} ...")
        last_lines = deque[str](maxlen=FAILED_BUILD_LINES)
        with subprocess.Popen(
            [self.path, *arguments],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
        ) as process:
            assert process.stdout is not None
            reported_at = time.monotonic()
            for line in process.stdout:
                if line.strip():
                    last_lines.append(line.rstrip())
                if time.monotonic() - reported_at > PROGRESS_INTERVAL_REAL_S:
                    reported_at = time.monotonic()
                    on_progress(f"    {line.strip()}")
        if process.returncode:
            raise NoContainers("\n    ".join([f"{description} failed:", *last_lines]))

    def has_image(self, image: str) -> bool:
        """Return whether an image is on this machine."""
        return self._succeeds("image", "inspect", image)

    def has_container(self, name: str) -> bool:
        """Return whether a container exists, running or not."""
        return name in self.names_of("container", name)

    def state(self, container: str) -> dict[str, Any]:
        """Return a container's `State` object, with fields such as `Running`, `Status` and `ExitCode`."""
        state: dict[str, Any] = json.loads(
            self.output_of("inspect", "--format", "{{json .State}}", container)
        )
        return state

    def names_of(self, kind: str, prefix: str) -> list[str]:
        """Return the names that begin with a prefix, where `kind` is "container" or "volume"."""
        commands = {"container": ("ps", "-a", "--format", "{{.Names}}"), "volume": ("volume", "ls", "-q")}
        return self.output_of(*commands[kind], "--filter", f"name=^{prefix}").split()

    def remove_all(self, prefix: str, image: str | None = None) -> None:
        """Remove the containers and volumes whose names begin with a prefix, and optionally an image.

        Each call of the engine is slow to start on a busy machine, so independent calls run concurrently.
        """
        with ThreadPoolExecutor() as pool:
            for _ in range(REMOVAL_ATTEMPTS):
                listing = pool.submit(self.names_of, "volume", prefix)
                are_containers_gone = self._remove_containers(prefix)
                if image:
                    pool.submit(self._succeeds, "image", "rm", "-f", image)
                volumes = listing.result()
                are_volumes_gone = not volumes or self._succeeds("volume", "rm", "-f", *volumes)
                if are_containers_gone and are_volumes_gone:
                    break

    def has_any(self, prefix: str, image: str) -> bool:
        """Return whether anything is left for `remove_all`. If the engine does not respond, assume so."""
        try:
            names = [*self.names_of("container", prefix), *self.names_of("volume", prefix)]
        except EngineRefused:
            return True
        return bool(names) or self.has_image(image)

    def make_empty_image(self, name: str) -> None:
        """Create an image that contains only /tmp, unless it exists already."""
        if self.has_image(name):
            return
        tmp = tarfile.TarInfo("tmp")
        tmp.type = tarfile.DIRTYPE
        tmp.mode = 0o1777
        with TemporaryDirectory() as directory:
            path = Path(directory, "empty.tar")
            with tarfile.open(path, "w") as archive:
                archive.addfile(tmp)
            self.output_of("import", str(path), name)

    def _remove_containers(self, prefix: str) -> bool:
        # Since version 4.3, Podman can find and remove them in one call.
        if self.is_podman and self._succeeds("rm", "-f", "-v", "--depend", "--filter", f"name=^{prefix}"):
            return True
        names = self.names_of("container", prefix)
        return not names or self._succeeds("rm", "-f", "-v", *names)

    def _succeeds(self, *arguments: str) -> bool:
        try:
            self.output_of(*arguments)
        except EngineRefused:
            return False
        return True


class Image(Struct, frozen=True, kw_only=True):
    """The parts of an image's configuration that cutheal needs.

    Args:
        port: The lowest TCP port that it exposes, or None.
        health_check: The command of its `HEALTHCHECK`; empty if it has none.
        shell: Its `SHELL`, which runs health checks that are written as a string.
        volumes: The paths of its `VOLUME` instructions.
        command: Its `CMD`.
        entrypoint: Its `ENTRYPOINT`.
    """

    port: int | None
    health_check: tuple[str, ...]
    shell: tuple[str, ...]
    volumes: tuple[str, ...]
    command: tuple[str, ...]
    entrypoint: tuple[str, ...]


@cache
def image_of(engine: Engine, name: str) -> Image:
    """Inspect an image. Raises EngineRefused if it is not on this machine."""
    (inspected,) = json.loads(engine.output_of("image", "inspect", name))
    config = inspected.get("Config") or {}
    exposed = [port.partition("/") for port in config.get("ExposedPorts") or {}]
    tcp_ports = [int(number) for number, _, protocol in exposed if protocol in ("", "tcp")]
    shell = tuple(config.get("Shell") or DEFAULT_SHELL)
    health = config.get("Healthcheck") or inspected.get("HealthCheck") or {}
    entrypoint = config.get("Entrypoint") or ()
    if isinstance(entrypoint, str):  # as some versions of Podman report it
        entrypoint = entrypoint.split()
    return Image(
        port=min(tcp_ports, default=None),
        health_check=_health_command(health.get("Test") or ["NONE"], shell),
        shell=shell,
        volumes=tuple(config.get("Volumes") or ()),
        command=tuple(config.get("Cmd") or ()),
        entrypoint=tuple(entrypoint),
    )


def _health_command(test: Sequence[str], shell: Sequence[str]) -> tuple[str, ...]:
    kind, *arguments = test
    if kind == "CMD-SHELL":
        return (*shell, *arguments)
    return tuple(arguments) if kind == "CMD" else ()


@cache
def find_engine() -> Engine:
    """Return the engine that the environment selects, or else the first one that responds.

    Raises:
        NoContainers: No engine responds.
    """
    if problem := why_linux_is_needed("a container"):
        raise NoContainers(problem, is_installed=False)
    selected = os.environ.get(ENGINE_VARIABLE)
    names = [selected] if selected else ENGINES
    problems = []
    for name in names:
        path = shutil.which(name)
        if path is None:
            problems.append(f"{name} is not installed")
            continue
        try:
            return _identify(path)
        except EngineRefused as error:
            problems.append(_with_advice(name, str(error)))
    is_installed = any(map(shutil.which, names))
    raise NoContainers(f"cannot start containers: {'; '.join(problems)}", is_installed=is_installed)


def _identify(path: str) -> Engine:
    info = json.loads(
        Engine(path).output_of("info", "--format", "{{json .}}", within_real_s=INFO_TIMEOUT_REAL_S)
    )
    if errors := info.get("ServerErrors"):  # `docker info` can succeed without reaching its daemon
        raise EngineRefused(" ".join(errors))
    if "host" in info:
        return Engine(path, is_podman=True, is_rootless=bool(info["host"]["security"].get("rootless")))
    return Engine(path, is_rootless="name=rootless" in (info.get("SecurityOptions") or ()))


def _with_advice(name: str, error: str) -> str:
    if "permission denied" in error.lower():
        return f"this user may not use {name}: add the user to the docker group, or run {name} rootless"
    if "connect to the docker daemon" in error.lower():
        return f"the {name} daemon is not running: start it, for example with `sudo systemctl start docker`"
    return error
