"""Polls a starting container's listening ports, CPU use and health, for `container_status` to evaluate."""

import re
import socket
from contextlib import suppress
from pathlib import Path
from threading import Lock

import msgspec

from cutheal.execution.clock import monotonic
from cutheal.harness.machine.containers.engine import Engine, EngineRefused
from cutheal.harness.machine.disks.mount import detach
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.sockets.host_sockets import socket_on
from cutheal.harness.machine.sockets.sock_diag import SOCK_DIAG
from cutheal.harness.machine.sockets.sockets import SocketTable
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from cutheal.harness.programs import container_status
from cutheal.harness.programs.container_launch import ContainerLaunch
from cutheal.harness.programs.container_status import CheckResult, ContainerReport, ContainerStage

STARTUP_TIMEOUT_REAL_S = 600.0
"""This is generous, because the test that waits for the cluster has its own deadline."""

POLL_REAL_S = 0.1
ENGINE_POLL_REAL_S = 0.3
"""The engine is polled less often, because each call takes CPU time from the starting services."""

BUSY_CPU_FRACTION = 0.2
"""The share of one CPU, used or waited for, above which a container is busy. Idle servers use about 0.01."""

_MISSING_EXECUTABLE = re.compile("executable file .*not found")
"""The error of the OCI runtimes for a command that is not in the image."""

_SHORT_SLEEP = re.compile(rb"(?:.*/)?(?:busybox\0)?sleep\0[0-9.]{1,2}s?\0")
"""Matches /proc/PID/cmdline of a `sleep` of less than 100 seconds."""


class ContainerWatch:
    """Observes one container and publishes its status until it is ready."""

    def __init__(self, engine: Engine, launch: ContainerLaunch) -> None:
        self._engine = engine
        self._launch = launch
        self._stage_path = Path(launch.stage_path)
        self.report = ContainerReport()
        """The status that was published last."""
        self._publishing = Lock()

        self._check_result = CheckResult.NOT_PASSED
        self._check_error: str | None = None
        self._checked_at = 0.0

        self._init_pid = 0
        self._starts = 0
        self._crashed_at: float | None = None
        self._pids: list[int] = []
        self._cpu_s = 0.0
        self._cpu_sampled_at = 0.0
        self._busy_at = self._progress_at = self._inspected_at = monotonic()
        self._other_stages: dict[str, ContainerStage] = {}

        cluster_directory = self._stage_path.parent
        netlink = socket_on(cluster_directory, launch.host, socket.AF_NETLINK, socket.SOCK_RAW, SOCK_DIAG)  # type: ignore[attr-defined, unused-ignore]
        self._sockets = SocketTable(kernel=socket.socket(fileno=netlink))

    def run(self) -> None:
        """Publish that the container is running, and then its progress until its startup is over."""
        with suppress(WaitTimeout):
            wait_for(
                "the container to run",
                self._is_running,
                bool,
                STARTUP_TIMEOUT_REAL_S,
                POLL_REAL_S,
                tolerate=(EngineRefused,),
            )
            # A running container holds its own reference to the disk, but a restart resolves the path again.
            if self._launch.disk and not self._launch.has_restart_policy:
                detach(self._launch.disk.mount_point)
            self.publish(ContainerReport(ContainerStage.STARTED))
            wait_for(
                "the container to be ready",
                self._poll,
                lambda report: report.stage is not ContainerStage.STARTED,
                STARTUP_TIMEOUT_REAL_S,
                POLL_REAL_S,
                tolerate=(EngineRefused, OSError),
            )

    def publish(self, report: ContainerReport) -> None:
        """Write a status to the file, unless the container has completed, which is final."""
        with self._publishing:
            if report != self.report and self.report.stage is not ContainerStage.COMPLETED:
                report.write(self._stage_path)
                self.report = report

    def _is_running(self) -> bool:
        # One call of the engine costs as much as a hundred queries of the socket table.
        if monotonic() - self._inspected_at < ENGINE_POLL_REAL_S and not self._sockets.listening():
            return False
        self._inspected_at = monotonic()
        state = self._engine.state(self._launch.name)
        self._init_pid = state["Pid"]
        self._starts = 1
        return bool(state["Running"])

    def _poll(self) -> ContainerReport:
        now = monotonic()
        are_others_starting = self._poll_others(now)
        is_busy = self._is_busy(now)
        if is_busy or are_others_starting:
            self._busy_at = now
        report = self._evaluate(now)
        if report.stage is ContainerStage.STARTED and self._is_check_due(report, now):
            self._run_health_check()
            report = self._evaluate(now)
        report = msgspec.structs.replace(report, is_idle=not is_busy)
        self.publish(report)
        return report

    def _evaluate(self, now: float) -> ContainerReport:
        ports: dict[int, str] = {}
        for listener in self._sockets.listening():
            ip, port = listener.local
            # Prefer an address that others can reach.
            if port not in ports or ip not in container_status.LOOPBACK:
                ports[port] = ip
        observed = container_status.Observations(
            ports=ports,
            check=self._check_result,
            idle_real_s=now - self._busy_at,
            no_progress_real_s=now - self._progress_at,
            starts=self._starts,
            since_crash_real_s=None if self._crashed_at is None else now - self._crashed_at,
        )
        return container_status.evaluate(self._launch.expected, observed)

    def _poll_others(self, now: float) -> bool:
        """Record the progress of the other containers, and return whether any is still starting."""
        paths = [path for path in self._stage_path.parent.glob("*.stage") if path != self._stage_path]
        reports = {path.stem: ContainerReport.read(path) for path in paths}
        stages = {name: report.stage for name, report in reports.items()}
        if stages != self._other_stages:
            self._other_stages = stages
            self._progress_at = now
        return any(report.is_starting for report in reports.values())

    def _is_busy(self, now: float) -> bool:
        """Return whether the container has used the CPU or changed its processes since the last poll."""
        if not self._init_pid or not linux.is_running(self._init_pid):
            state = self._engine.state(self._launch.name)
            self._init_pid = state["Pid"]
            self._starts += 1
            if state["ExitCode"]:
                self._crashed_at = now
        if not self._init_pid:
            return True
        pids = linux.with_descendants([self._init_pid])
        cpu_s = sum(map(linux.busy_s, pids))
        used_cpu = cpu_s - self._cpu_s > (now - self._cpu_sampled_at) * BUSY_CPU_FRACTION
        processes_changed = pids != self._pids
        self._pids = pids
        self._cpu_s = cpu_s
        self._cpu_sampled_at = now
        return used_cpu or processes_changed or any(map(_will_resume_soon, pids))

    def _is_check_due(self, report: ContainerReport, now: float) -> bool:
        """Return whether to run the health check, which means little until a server has opened its port."""
        expected = self._launch.expected
        if not expected.health_check or now - self._checked_at <= ENGINE_POLL_REAL_S:
            return False
        is_idle = now - self._busy_at > container_status.SHORT_IDLE_REAL_S
        return report.port is not None or not expected.is_server or is_idle

    def _run_health_check(self) -> None:
        launch = self._launch
        try:
            self._engine.output_of(
                "exec", launch.name, *launch.expected.health_check, within_real_s=launch.check_timeout_real_s
            )
            self._check_result = CheckResult.PASSED
        except EngineRefused as refusal:
            error = str(refusal)
            is_missing = _MISSING_EXECUTABLE.search(error)
            self._check_result = CheckResult.MISSING_EXECUTABLE if is_missing else CheckResult.NOT_PASSED
            # If the container has exited, its own last lines explain more than this error.
            if error != self._check_error and linux.is_running(self._init_pid):
                self._check_error = error
                print(f"not healthy yet: {error}", flush=True)  # noqa: T201 - goes to the node's log
        self._checked_at = monotonic()


def _will_resume_soon(pid: int) -> bool:
    """Return whether a process is waiting for I/O, or is a short `sleep` in a startup script."""
    if "D" in linux.thread_states(pid):
        return True
    with suppress(OSError):
        return bool(_SHORT_SLEEP.fullmatch(Path(f"/proc/{pid}/cmdline").read_bytes()))
    return False
