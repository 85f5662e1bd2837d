"""`cluster.check` keeps its clients running until a new leader has taken a write."""

import pytest

from cutheal import Refused, WorkloadPlan
from cutheal.harness.cluster.checks import successor_writes
from cutheal.outcomes.verdicts import Case
from tests.observations import take_problems
from tests.search.examples.elected import REPORTS_ITS_ROLE

pytestmark = pytest.mark.cluster(program=REPORTS_ITS_ROLE)


def check_on_the_leader(cluster, is_writable=lambda: True):
    """Check a set that loses nothing, and that only a leader serves."""
    elements = []

    def read(api, _key):
        if not api.get("/leads").json():
            raise Refused("not the leader")
        return elements

    def add(api, key, number):
        served = read(api, key)
        if not is_writable():
            raise Refused("read only")
        served.append(number)

    plan = WorkloadPlan(clients=3, keys=["k"], mix={"add": 1}, think_real_s=0.01)
    return cluster.check("set", plan=plan, add=add, read=lambda api, key: list(read(api, key)))


def test_an_election_at_the_end_of_the_block_is_no_gap(cluster):
    with check_on_the_leader(cluster) as clients:
        cluster.wait_until(lambda: clients.acknowledged, bool, within_s=60)
        old = cluster.wait_leader(within_s=60)
        old.kill()
    assert take_problems(cluster) == []
    writes = [operation for operation in clients.history().operations if operation.f == "add"]
    assert any(write.returned is not None and write.node != old.name for write in writes)


def test_a_crash_after_the_clients_have_stopped_is_no_gap(cluster):
    with check_on_the_leader(cluster) as clients:
        cluster.wait_until(lambda: clients.acknowledged, bool, within_s=60)
        clients.stop()
        cluster.wait_leader(within_s=60).kill()
        cluster.wait_leader(within_s=60)
    assert take_problems(cluster) == []


def test_a_successor_that_acknowledges_no_write_is_a_gap(cluster, monkeypatch):
    monkeypatch.setattr(successor_writes, "SUCCESSOR_WITHIN_REAL_S", 0.5)
    old = cluster.wait_leader(within_s=60)
    with check_on_the_leader(cluster, is_writable=lambda: old.is_running) as clients:
        cluster.wait_until(lambda: clients.acknowledged, bool, within_s=60)
        old.kill()
        cluster.wait_leader(within_s=60)
        clients.stop()
    assert take_problems(cluster) == [Case.MISSED_ROUND]
