"""`failover` finds a successor while the writes at the old leader are still pending."""

import threading

import pytest

from cutheal import Refused, read_history
from cutheal.harness.checkers.model_registry import check_history
from tests.replication.stores import slow_forwarding
from tests.replication.subjects import KEYS, on_store, program

pytestmark = pytest.mark.takes_long

ATTEMPTS = 3
"""An election may need so many ballots that the pending writes expire first."""


def cluster_of(cluster_factory, store):
    return cluster_factory(
        program=program(slow_forwarding.make_app, {"STORE": store.__name__}, leader="/leader"), nodes=3
    )


@pytest.mark.slow
def test_a_client_that_is_matched_by_its_index_is_found_although_followers_forward_slowly(cluster_factory):
    with pytest.raises(AssertionError, match="pending writes"):  # noqa: PT012
        for _ in range(ATTEMPTS):
            cluster = cluster_of(cluster_factory, slow_forwarding.MatchesClientsByIndex)
            cluster.check_replication("failover", KEYS, within_s=8, stories=["leader-create"])
            cluster.close()
    findings = check_history("eventual", read_history(cluster.histories[-1])).findings
    assert {finding.kind for finding in findings} == {"lost"}


@pytest.mark.slow
def test_a_correct_store_whose_followers_forward_slowly_passes(cluster_factory):
    result = cluster_of(cluster_factory, slow_forwarding.SlowForwarding).check_replication("failover", KEYS)
    assert result.verdict == "passed"


@on_store()
def test_a_long_round_calls_the_functions_of_a_test_only_from_its_thread(cluster):
    threads = set()

    def write(api, key, value):
        threads.add(threading.current_thread())
        if any(fault.ended is None for fault in cluster.faults):
            raise Refused("no quorum")  # The check then has to probe the nodes.
        KEYS["eventual"]["write"](api, key, value)

    cluster.check_replication("partition", KEYS, write=write, stories=["update"], for_s=0.3)
    assert threads == {threading.current_thread()}
