"""Every kind of write converges after a partition that the nodes have not noticed, or disagree about."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from cutheal import Cluster
from tests.inconclusive import require_situation
from tests.integration.oracle import RegistryOracle, oracle_cluster
from tests.integration.oracle.stories import SINGLE_WRITES
from tests.integration.peer_calls import wait_calls
from tests.integration.profiles import CORRECTED, in_both_profiles
from tests.integration.registrations import staying_apart
from tests.integration.timing import FAULTS_GO_UNNOTICED, FORWARDS_TIME_OUT

pytestmark = [pytest.mark.takes_long, pytest.mark.requirement("R10", "R20", "R24", "R28")]


@in_both_profiles
@oracle_cluster(FAULTS_GO_UNNOTICED | FORWARDS_TIME_OUT)
def test_writes_before_the_nodes_notice_a_partition(cluster: Cluster, oracle: RegistryOracle) -> None:
    """The isolated owner acknowledges writes that it cannot send, and forwarded writes fail."""
    s1, s2, s3 = cluster.nodes
    at_the_owner = oracle.prepare(through=s3, elsewhere=s3)
    forwarded = oracle.prepare(through=s1, elsewhere=s2, owner=s3)
    with cluster.isolate(s3):
        oracle.play(at_the_owner)
        oracle.attempt(forwarded)
        assert [len(node.view().sees) for node in cluster.nodes] == [3, 3, 3]
    oracle.check()


@oracle_cluster(FAULTS_GO_UNNOTICED | FORWARDS_TIME_OUT, profile=CORRECTED)
def test_forwarded_writes_whose_responses_are_lost(cluster: Cluster, oracle: RegistryOracle) -> None:
    """The owner executes them, so the forwarding node must not report that they had no effect."""
    s1, s2, s3 = cluster.nodes
    forwarded = oracle.prepare(through=s1, elsewhere=s2, owner=s3)
    with cluster.cut(s1, s3, cut="lose_replies"):
        oracle.attempt(forwarded)
        oracle.wait_executed(forwarded, s3)
    oracle.check()


@oracle_cluster(FAULTS_GO_UNNOTICED | FORWARDS_TIME_OUT, profile=CORRECTED)
def test_a_response_after_its_timeout_answers_no_later_call(cluster: Cluster, oracle: RegistryOracle) -> None:
    """Calls time out after 0.3 s, so each response of s3 arrives while s1 waits for the next one."""
    s1, _, s3 = cluster.nodes
    sent = oracle.prepare(through=s1, elsewhere=s1)
    forwarded = oracle.prepare(through=s1, elsewhere=s1, owner=s3, stories=SINGLE_WRITES[:3])
    with cluster.cut(s3, s1, cut="slow(450)"):
        oracle.play(sent)
        for case in forwarded:
            sent_at = time.monotonic()
            is_served = case.send(*case.steps[0])
            is_early = time.monotonic() - sent_at < 0.45
            assert not (is_served and is_early), case.explain("s1 has relayed the response to another call")
            # A node that the machine has delayed finds the right response before it notices the timeout.
            require_situation(not is_served, "a forwarded write times out")
        oracle.wait_executed(forwarded, s3)
    oracle.check()


@oracle_cluster(FORWARDS_TIME_OUT, profile=CORRECTED)
def test_writes_while_the_owners_change(cluster: Cluster, oracle: RegistryOracle) -> None:
    """Clients retry from the start of the partition, and others write at the moment of the heal."""
    s1, s2, s3 = cluster.nodes
    at_the_cut = oracle.prepare(through=s1, elsewhere=s3, owner=s3)
    at_the_heal = oracle.prepare(through=s3, elsewhere=s2, owner=s1)
    with ThreadPoolExecutor() as background, cluster.isolate(s3, cut="hold"):
        oracle.play(at_the_cut)
        playing = background.submit(oracle.play, at_the_heal)
    playing.result()
    oracle.check()


@oracle_cluster(profile=CORRECTED)
def test_writes_while_one_node_can_call_but_not_be_called(cluster: Cluster, oracle: RegistryOracle) -> None:
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s3, elsewhere=s1) + oracle.prepare(through=s1, elsewhere=s3, owner=s3)
    rings = {s1: [s1, s2], s2: [s1, s2], s3: [s1, s2, s3]}
    with cluster.cut(s1, s3, cut="refuse"), cluster.cut(s2, s3, cut="reset"), staying_apart(cluster, rings):
        oracle.play(cases)
        wait_calls(cluster, [s3], 3, kind="Report", outcome="ReportAnswer")
        oracle.wait_held(cases, by=[s1, s2])
    oracle.check()


@pytest.mark.requirement("R23b")
@oracle_cluster(profile=CORRECTED)
def test_writes_cross_a_bridge_without_a_heal(cluster: Cluster, oracle: RegistryOracle) -> None:
    """s2 and s3 cannot reach each other, so their writes travel through the verifications of s1."""
    s1, s2, s3 = cluster.nodes
    cases = oracle.prepare(through=s2, elsewhere=s3, ring=[s1, s2])
    with cluster.partition([s2], [s3], cut="refuse"), staying_apart(cluster, {s2: [s1, s2], s3: [s1, s3]}):
        oracle.play(cases)
        oracle.wait_held(cases, by=cluster.nodes)
    oracle.check()
