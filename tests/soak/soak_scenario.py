"""One trial of the soak test: a cluster survives random faults and leaks nothing.

The suite does not collect this file; `python -m tests.soak` runs it. All randomness comes from the run's seed
and the trial number.
"""

import gc
from collections import Counter
from collections.abc import Iterator
from random import Random

import psutil
import pytest

from cutheal.fixtures.configuration.settings import SETTINGS
from cutheal.harness.cluster import Cluster
from tests.integration.registrations import CONTROL, register_lasting, wait_listed
from tests.soak.census import growth_kib, take_census

CUTS = (
    "blackhole",
    "refuse",
    "lose_requests",
    "lose_replies",
    "reset",
    "hold",
    "slow(20,10)",
    "rate(50)",
    "slow_close(10)",
    "slice(30)",
)
WARM_UP_MAX = 10
"""After this many clusters, all pools are filled and all modules are imported."""

POOLED = Counter({"descriptor: tcp socket that is connected": 3})
"""An idle cluster may keep one probe connection to each of its nodes."""

GROWTH_MAX_KIB = 16.0
"""The allowed memory growth per cluster. pytest itself keeps 6 KiB of reports for each test."""

CONVERGED_WITHIN_S = 400.0
"""Scaled seconds. Convergence takes about 30 next to two busy loops."""


@pytest.fixture(scope="session")
def baseline() -> Counter[str]:
    """The resources that may remain after a cluster: everything seen after the warm-up clusters."""
    return Counter()


@pytest.fixture(scope="session")
def memory_bytes() -> Iterator[list[int]]:
    """The memory use after each cluster, which must not keep growing."""
    seen: list[int] = []
    yield seen
    growth = growth_kib(seen)
    assert growth <= GROWTH_MAX_KIB, f"memory grew by {growth:.1f} KiB a cluster"


@pytest.fixture(autouse=True)
def check_for_leaks(
    baseline: Counter[str], memory_bytes: list[int], pytestconfig: pytest.Config
) -> Iterator[None]:
    """This is set up before the cluster, so its teardown runs after the cluster is closed or idle."""
    yield
    gc.collect()  # Garbage is not a leak.
    census = take_census()
    memory_bytes.append(psutil.Process().memory_info().rss)
    if len(memory_bytes) <= max(1, min(WARM_UP_MAX, pytestconfig.stash[SETTINGS].trials // 2)):
        baseline |= census
    leaked = census - baseline - POOLED
    assert not leaked, f"left behind: {dict(leaked)}"


def test_cluster(cluster: Cluster, request: pytest.FixtureRequest) -> None:
    """No link stays cut, all nodes converge, and no instance is lost."""
    random = Random(f"{request.config.stash[SETTINGS].seed} {request.node.name}")
    cluster.agent("C1", ["agents"])
    instances = register_lasting(cluster, ["orders", "stock", "users"], count=1)
    with (
        cluster.isolate(random.choice(cluster.nodes), cut=random.choice(CUTS)),
        cluster.nemesis(
            seed=random.getrandbits(32), faults=["network", "processes"], for_s=20, dwell_s=3, quorum=True
        ),
    ):
        pass
    assert cluster.links.describe_cut_links() == ()
    cluster.wait_converged(within_s=CONVERGED_WITHIN_S)
    wait_listed(cluster, CONTROL, instances)
