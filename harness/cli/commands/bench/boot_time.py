"""`cutheal bench boot`: the time until a cluster is ready, against as many bare HTTP servers."""

import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial

from cutheal.harness.cli.commands.bench.bare import bare_servers
from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal
from cutheal.harness.machine.cpus.cpu_quota import usable_cores
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.resolver import settings

BOOT_NODES = (1, 3, 5, 10, 20)
BOOT_GOALS = {3: Goal.ratio_at_most(4), 10: Goal.ratio_at_most(5), 20: Goal.ratio_at_most(6)}
NODES_WITH_CP = 3
"""With CP, readiness includes electing a leader. The first election begins within 0.15 s."""


def boot(run: BenchRun) -> None:
    """Compare the startup of a cluster of each size with that of as many bare servers."""
    sizes = [(nodes, False) for nodes in run.sizes.nodes or BOOT_NODES]
    if not run.sizes.nodes:
        sizes.append((NODES_WITH_CP, True))
    with Launcher.start(run.directory / "bare") as launcher:
        for nodes, cp in sizes:
            # The clocks run slowly enough that the nodes' background traffic does not dominate the result.
            scale = max(settings.TIME_SCALE_DEFAULT, 2 * settings.min_time_scale(nodes, usable_cores()))
            label = f"{nodes} nodes{' with CP' if cp else ''}; scale {scale:.2f}"
            case = BenchCase(label, "ms", None if cp else BOOT_GOALS.get(nodes))
            cluster = partial(run.cluster, nodes=nodes, time_scale=scale, cp=cp)
            bare = partial(bare_servers, launcher, nodes)
            run.compare(case, partial(_ready_ms, cluster), partial(_ready_ms, bare))


def _ready_ms(start: Callable[[], AbstractContextManager[object]]) -> float:
    started_at = time.monotonic()
    with start():
        return (time.monotonic() - started_at) * 1000
