"""Checks of resource limits: open files, processes, cores, memory, ports, disk space and scheduling noise."""

import math
import os
import resource
import shutil
import tempfile
import time
from pathlib import Path

import psutil

from cutheal.harness.cli.commands.doctor.finding import (
    FindingState,
    MachineFinding,
    Thresholds,
    rate_resource,
    warning,
)
from cutheal.harness.machine.cpus.cpu_quota import usable_cores
from cutheal.harness.machine.cpus.slots import capacity_for
from cutheal.harness.machine.cpus.stall_canary import NOISE_REAL_S, Canary
from cutheal.harness.machine.kernel.macos import query
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.resolver.settings import TIME_SCALE_DEFAULT, TIME_SCALE_MIN

MB = 1 << 20

FILES = Thresholds(recommended=1024, required=256)
"""A proxy holds two descriptors per connection, which makes about 300 for a cluster of five nodes."""
TASKS = Thresholds(recommended=512, required=128)
"""Threads count toward the process limit. A node has about 20, and five nodes with agents have 150."""
MEMORY_MB = Thresholds(recommended=512, required=128)
"""A node needs about 20 MB of private memory."""
PORTS = Thresholds(recommended=2000, required=300)
"""Five nodes with five agents reserve 60 ports, and a closed connection keeps its port for a minute."""
SPACE_MB = Thresholds(recommended=500, required=50)

CGROUP_DIRECTORY = Path("/sys/fs/cgroup")
IPV4_SYSCTLS = Path("/proc/sys/net/ipv4")


def run_checks() -> list[MachineFinding]:
    """Check every resource."""
    return [
        check_open_files(),
        check_process_limit(),
        check_cores(),
        check_memory(),
        check_ports(),
        check_disk_space(),
        check_noise(),
    ]


def check_open_files() -> MachineFinding:
    """Check how many files a process may open."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    seen = f"{_format_rlimit(soft)} per process (hard limit {_format_rlimit(hard)})"
    advice = f"run `ulimit -n {FILES.recommended}` before pytest"
    return rate_resource("open files", seen, _rlimit_as_number(soft), FILES, advice)


def check_process_limit() -> MachineFinding:
    """Check how many more processes and threads this user, or this container, may start."""
    running = _threads_of_this_user()
    soft, _ = resource.getrlimit(resource.RLIMIT_NPROC)
    left_for_user = _rlimit_as_number(soft) - running
    left_in_container = _pids_left(CGROUP_DIRECTORY)
    left = min(left_for_user, left_in_container)
    headroom = "no limit" if left == math.inf else f"{left:.0f} more may be started"
    advice = f"run `ulimit -u {running + TASKS.recommended}` before pytest"
    if left_in_container < left_for_user:
        advice = f"allow the container {TASKS.recommended} more, for example with `docker run --pids-limit`"
    return rate_resource("processes", f"{running} running, {headroom}", left, TASKS, advice)


def check_cores() -> MachineFinding:
    """Check how many cores this process may use, and how many nodes they can run."""
    total, usable = os.cpu_count() or 1, usable_cores()
    slots = capacity_for(usable, TIME_SCALE_DEFAULT)
    seen = f"{usable} of {total}: enough for {slots} nodes and agents at time scale {TIME_SCALE_DEFAULT}"
    thresholds = Thresholds(recommended=min(2, total), required=1)
    return rate_resource("cores", seen, usable, thresholds, "allow a second core, or raise --time-scale")


def check_memory() -> MachineFinding:
    """Check how much memory is available."""
    free, total = psutil.virtual_memory().available // MB, psutil.virtual_memory().total // MB
    advice = "stop other programs, or use fewer workers (-n)"
    return rate_resource("memory", f"{free} of {total} MB available", free, MEMORY_MB, advice)


def check_ports(directory: Path = IPV4_SYSCTLS) -> MachineFinding:
    """Check how many ephemeral ports are neither in use nor reserved."""
    try:
        low, high = map(int, (directory / "ip_local_port_range").read_text().split())
        reserved = _parse_port_ranges((directory / "ip_local_reserved_ports").read_text())
    except OSError:
        return MachineFinding("ports", "this system does not report its ephemeral port range")
    ephemeral = range(low, high + 1)
    free = len(set(ephemeral) - reserved - _ports_in_use())
    seen = f"{free} free of {low}-{high} ({len(reserved.intersection(ephemeral))} reserved)"
    advice = "run `sysctl net.ipv4.ip_local_port_range='32768 60999'`, or wait a minute for ports to be freed"
    return rate_resource("ports", seen, free, PORTS, advice)


def check_disk_space() -> MachineFinding:
    """Check the free space in the temporary directory."""
    try:
        directory = tempfile.gettempdir()
    except (
        FileNotFoundError
    ) as problem:  # Python tests each candidate by writing, which fails on a full disk.
        advice = "free some disk space, or set $TMPDIR to a writable directory"
        return MachineFinding("temporary files", str(problem.strerror), FindingState.PROBLEM, advice)
    free = shutil.disk_usage(directory).free // MB
    advice = f"free some space in {directory}, or set $TMPDIR"
    return rate_resource("temporary files", f"{free} MB free in {directory}", free, SPACE_MB, advice)


def _format_rlimit(value: int) -> str:
    return "unlimited" if value == resource.RLIM_INFINITY else str(value)


def _rlimit_as_number(value: int) -> float:
    return float("inf") if value == resource.RLIM_INFINITY else value


def _threads_of_this_user() -> int:
    def count(process: psutil.Process) -> int:
        return process.num_threads() if process.uids().real == os.getuid() else 0

    return sum(query(pid, count, 0) for pid in psutil.pids())


def _pids_left(directory: Path) -> float:
    """Return how many more tasks the cgroup allows, or infinity if it has no limit."""
    try:
        return int((directory / "pids.max").read_text()) - int((directory / "pids.current").read_text())
    except OSError, ValueError:  # There is no pids controller, or its limit is "max".
        return float("inf")


def _ports_in_use() -> set[int]:
    """Return the local ports of all TCP sockets, including those in TIME_WAIT."""
    tables = [Path("/proc/net") / name for name in ("tcp", "tcp6")]
    rows = [line.split() for table in tables if table.exists() for line in table.read_text().splitlines()[1:]]
    return {int(row[1].rpartition(":")[2], 16) for row in rows}


def _parse_port_ranges(ranges: str) -> set[int]:
    """Parse a list of ports and ranges, such as "8080,9148-9150"."""
    numbers: set[int] = set()
    for part in filter(None, ranges.strip().split(",")):
        first, _, last = part.partition("-")
        numbers |= set(range(int(first), int(last or first) + 1))
    return numbers


WATCH_REAL_S = 3.0
SLACK_S = 10.0
"""Scaled seconds that a heartbeat may be late: it is due every 5, and the instance is unhealthy after 15."""
MARGIN = 4
"""The check is only a short sample. The longest stall during a whole suite is a few times as long."""
TIME_SCALE_MAX = 1.0


def check_noise() -> MachineFinding:
    """Measure for a few seconds how late the scheduler wakes this process."""
    with Canary() as canary:
        began = time.monotonic()
        wait_for(
            "the end of the sample", time.monotonic, lambda now: now >= began + WATCH_REAL_S, 2 * WATCH_REAL_S
        )
        return rate_noise(canary.worst_since(began), canary.stalled_s_since(began))


def rate_noise(worst_real_s: float, lost_real_s: float) -> MachineFinding:
    """Report which time scale is safe, given the longest stall and the total time lost to stalls."""
    name = "scheduling noise"
    scale = safe_time_scale(worst_real_s)
    if worst_real_s:
        stalls = f"longest stall {worst_real_s * 1000:.0f} ms"
    else:
        stalls = f"no stall over {NOISE_REAL_S * 1000:.0f} ms"
    seen = f"{stalls} in {WATCH_REAL_S:g} s, {lost_real_s / WATCH_REAL_S:.1%} of the time lost"
    if scale > TIME_SCALE_MAX:
        advice = "stop other programs; under this load, tests would fail because of the machine"
        return MachineFinding(name, f"{seen}; no time scale is safe", FindingState.PROBLEM, advice)
    seen += f"; time scales from {scale:g} are safe"
    if scale > TIME_SCALE_DEFAULT:
        return warning(name, seen, f"stop other programs, or use --time-scale {scale:g}")
    return MachineFinding(name, seen)


def safe_time_scale(worst_real_s: float) -> float:
    """Return the smallest time scale at which a stall `MARGIN` times as long expires no live instance."""
    return max(TIME_SCALE_MIN, math.ceil(MARGIN * worst_real_s / SLACK_S * 100) / 100)
