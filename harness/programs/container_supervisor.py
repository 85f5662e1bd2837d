"""The process that supervises one container: it waits for the dependencies, runs it and publishes its status.

The supervisor lives as long as the container, relays its output, and exits with its status. The rest of
cutheal can therefore treat it like any other node process, and never has to poll the engine for readiness.
"""

import os
import subprocess
import sys
from collections.abc import Collection, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Thread

import msgspec

from cutheal.harness.machine.containers.engine import Engine, EngineRefused
from cutheal.harness.machine.disks.mount import attach_for, detach
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.programs import container_status
from cutheal.harness.programs.container_launch import ContainerLaunch
from cutheal.harness.programs.container_status import ContainerReport, ContainerStage
from cutheal.harness.programs.container_volumes import create_missing_volumes
from cutheal.harness.programs.container_watch import POLL_REAL_S, STARTUP_TIMEOUT_REAL_S, ContainerWatch

ALIVE_STATES = ("running", "paused")
EXITED_STATES = ("exited", "dead")
"""A container in any state other than these four may be about to restart."""

ENGINE_ERROR_STATUS = 125
"""The exit status of `docker run` when it could not start the container."""

DISK_NOT_VISIBLE = (
    "if the error above is a missing path, {engine} cannot see this node's disk, which is mounted where "
    "pytest runs: run pytest on the same machine as the engine, or use Command([...]) instead of a container"
)


def main(argv: Sequence[str]) -> int:
    """Run the container described by the only argument, a `ContainerLaunch` as JSON."""
    launch = msgspec.json.decode(argv[0], type=ContainerLaunch)
    engine = Engine(launch.engine)
    if launch.dependencies:
        ContainerReport(ContainerStage.WAITING).write(launch.stage_path)
    for stage_path, stages in launch.dependencies.items():
        _wait_for_dependency(stage_path, stages)
    ContainerReport().write(launch.stage_path)
    if launch.disk:
        create_missing_volumes(engine, launch.image, launch.name, launch.disk.volumes)
        attach_for(engine, launch.disk.mount_point, launch.disk.server)

    watch = ContainerWatch(engine, launch)
    Thread(target=watch.run, daemon=True).start()
    status = _run(engine, launch, is_new=launch.is_first_start or not engine.has_container(launch.name))
    if status and launch.workdir and engine.has_container(launch.name) and not _has_run(engine, launch.name):
        _create_directory(engine, launch.name, launch.workdir)
        status = _run(engine, launch, is_new=False)
    if launch.disk:
        detach(launch.disk.mount_point)
        if status == ENGINE_ERROR_STATUS:
            print(DISK_NOT_VISIBLE.format(engine=engine.name), flush=True)  # noqa: T201 - goes to the node's log

    if not status:
        watch.publish(ContainerReport(ContainerStage.COMPLETED, why="it has completed"))
        return 0
    if launch.must_succeed or watch.report.stage in container_status.UP or not _has_run(engine, launch.name):
        return status
    # `docker compose up` carries on when a service that nothing depends on fails, and files rely on that.
    failure = f"it exited with status {status}"
    watch.publish(ContainerReport(ContainerStage.COMPLETED, why=failure, note=failure, has_failed=True))
    return 0


def _wait_for_dependency(stage_path: str, stages: Collection[ContainerStage]) -> None:
    wait_for(
        f"{Path(stage_path).stem} to be {' or '.join(stages)}",
        lambda: ContainerReport.read(stage_path).stage,
        lambda stage: stage in stages,
        STARTUP_TIMEOUT_REAL_S,
    )


def _has_run(engine: Engine, container: str) -> bool:
    """Return whether the engine got as far as executing the container's command."""
    try:
        started_at = engine.state(container)["StartedAt"]
    except EngineRefused:
        return False
    return not started_at.startswith("0001")  # Go's zero time


def _create_directory(engine: Engine, container: str, path: str) -> None:
    """Create a missing working directory. Docker does this itself, whereas Podman refuses to start."""
    with TemporaryDirectory() as root:
        Path(root, path.strip("/")).mkdir(parents=True)
        engine.output_of("cp", f"{root}/.", f"{container}:/")


def _run(engine: Engine, launch: ContainerLaunch, *, is_new: bool) -> int:
    """Run the container, and return its final exit status."""
    run_arguments = ("--pull", "never", "--name", launch.name, *launch.options, launch.image, *launch.command)
    if not (launch.has_restart_policy or launch.keeps_stdin_open):
        arguments = ("run", *run_arguments) if is_new else ("start", "--attach", launch.name)
        return subprocess.call([engine.path, *arguments], stdin=subprocess.DEVNULL)

    since = () if is_new else ("--since", engine.state(launch.name)["FinishedAt"])
    arguments = ("run", "--detach", *run_arguments) if is_new else ("start", launch.name)
    status = subprocess.call([engine.path, *arguments], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
    return status or _follow_across_restarts(engine, launch.name, since)


def _follow_across_restarts(engine: Engine, container: str, since: Sequence[str]) -> int:
    """Relay the log of a detached container until the engine stops restarting it; return its exit status."""
    follow_log = [engine.path, "logs", "--follow", *since, container]
    relayed_bytes = 0
    while True:
        relayed_bytes = _relay_log(follow_log, relayed_bytes)
        state = wait_for(
            f"{container} to be restarted or to stay down",
            lambda: engine.state(container),
            lambda state: state["Status"] in (*ALIVE_STATES, *EXITED_STATES),
            STARTUP_TIMEOUT_REAL_S,
            POLL_REAL_S,
        )
        if state["Status"] in EXITED_STATES:
            _relay_log(follow_log, relayed_bytes)  # it may have run once more in the meantime
            return int(state["ExitCode"])


def _relay_log(command: Sequence[str], skip_bytes: int) -> int:
    """Copy the log to stdout until the container exits, and return the total number of bytes relayed."""
    read_bytes = 0
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as log:
        assert log.stdout is not None
        while chunk := os.read(log.stdout.fileno(), 65536):
            already_relayed = max(0, skip_bytes - read_bytes)
            os.write(sys.stdout.fileno(), chunk[already_relayed:])
            read_bytes += len(chunk)
    return max(read_bytes, skip_bytes)
