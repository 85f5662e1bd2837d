"""A large log costs a check no time, and hides no role from a test that asks for the leader."""

import tracemalloc

import psutil
import pytest

from cutheal.harness.cluster.leaders import role_logs
from tests.replication.subjects import KEYS, on_store

NOISE = ("GET /keys/" + "x" * 989 + "\n") * 1000


def log(node, *parts):
    """Append to a node's log. A number stands for that many megabytes of lines that state no role."""
    with node.log.path.open("a") as file:
        for part in parts:
            file.writelines([NOISE] * part if isinstance(part, int) else [f"{part}\n"])


@pytest.mark.needs_linux
@on_store()
def test_a_check_does_not_read_all_that_a_node_has_logged_before(cluster):
    log(cluster["s1"], 60)
    before = psutil.Process().io_counters().read_chars
    cluster.check_replication("partition", KEYS, for_s=0.3, stories=["update"])
    assert psutil.Process().io_counters().read_chars - before < 30 * len(NOISE)


@on_store(nodes=1)
def test_a_role_in_the_middle_of_a_large_log_is_found_in_bounded_memory(cluster):
    log(cluster["s1"], 15, "s1 leads term 1", 15)
    tracemalloc.start()
    try:
        assert cluster.leader() is cluster["s1"]
        assert tracemalloc.get_traced_memory()[1] < 15 * len(NOISE)
    finally:
        tracemalloc.stop()


@on_store(nodes=2)
def test_skimming_finds_the_roles_at_both_ends_and_leaves_the_rest_for_later(cluster):
    s1, s2 = cluster.nodes
    log(s1, "s1 leads term 1", 5, "s1 follows in term 2", 5)
    with role_logs.skimming_logs():
        assert cluster.leader() is s1
    assert cluster.leader() is None
    log(s2, 10, "s2 leads term 2")
    with role_logs.skimming_logs():
        assert cluster.leader() is s2


@on_store(nodes=1)
def test_a_skipped_role_of_an_earlier_process_does_not_count(cluster):
    (s1,) = cluster.nodes
    log(s1, "s1 leads term 1", 5, "s1 leads term 2", 5)
    with role_logs.skimming_logs():
        assert cluster.leader() is s1
    s1.restart()
    assert cluster.leader() is None
