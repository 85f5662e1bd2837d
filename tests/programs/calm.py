"""Runs each example for two fault-free minutes at its speed. Start it with `pytest tests/programs/calm.py`.

No node may lose its leader or mark a peer as down, and no clock may go backwards.
"""

import re
import sys
from concurrent.futures import ThreadPoolExecutor
from runpy import run_path

import pytest

from tests.pages import ROOT

RUN_S = 120
BOOT_S = 20
"""The time that a cluster is given to settle."""

CLOCKS = f"""
import select, time
began, previous = time.monotonic(), [0, 0]
while time.monotonic() - began < {RUN_S}:
    for _ in range(1000):
        now = [time.monotonic_ns(), time.time_ns()]
        assert now >= previous and now[1] >= previous[1], (previous, now)
        previous = now
    select.select([], [], [], 1)
"""

INSTABILITY = {
    "test_etcd": "lost leader|became (leader|candidate)",
    "test_galera": "suspecting node|Quorum results",
    "test_nats": "metadata leader|Stale Connection",
    "test_redis_sentinel": r"\+(sdown|tilt|try-failover)",
    "test_serf": "EventMemberFailed|Suspect",
    "test_zookeeper": "LOOKING|Exception when following",
}
"""The log lines that indicate an election or a suspected peer, by example."""


@pytest.mark.parametrize("recipe", INSTABILITY)
def test_a_fault_free_cluster_stays_stable(recipe, cluster_factory):
    module = run_path(str(ROOT / "examples" / f"{recipe}.py"))
    marks = [
        mark for member in module.values() if callable(member) for mark in getattr(member, "pytestmark", [])
    ]
    keywords = next((mark for mark in marks if mark.name == "cluster"), module.get("pytestmark")).kwargs
    cluster = cluster_factory(**keywords)
    names = [node.name for node in cluster.nodes]

    def pass_time(name, for_s=RUN_S):
        script = CLOCKS.replace(str(RUN_S), str(for_s))
        return cluster.host(name).run([sys.executable, "-c", script], within_real_s=2 * RUN_S)

    pass_time(names[0], BOOT_S)
    marks = {node: node.log.mark() for node in cluster.nodes}
    with ThreadPoolExecutor() as pool:
        clocks = [*pool.map(pass_time, names)]
    assert [result.stdout for result in clocks if result.returncode] == []
    lines = [line for node, mark in marks.items() for line in node.log.since(mark).splitlines()]
    assert [line for line in lines if re.search(INSTABILITY[recipe], line)] == []
    last = cluster.nodes[-1]
    mark = last.log.mark()
    with cluster.isolate(last):  # confirms that the pattern matches real instability
        last.log.wait_for(INSTABILITY[recipe], mark, within_s=300)
