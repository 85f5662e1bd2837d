"""The final reads and the error reports of `cluster.check` when nodes refuse requests or crash."""

import os
import signal
import socket
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from itertools import count
from typing import Any
from unittest.mock import Mock

import pytest

from cutheal import Cluster, HttpClient, Indeterminate, NodeDied, Refused, Unreachable, WorkloadPlan
from cutheal.harness.checkers.operation import Outcome
from cutheal.harness.cluster.checks.checked_workload import CheckedWorkload
from cutheal.harness.machine.waits.waiting import START_REAL_S, wait_for
from cutheal.harness.workload.clients import FunctionClient
from tests.observations import take_unchecked

pytestmark = pytest.mark.takes_long

CLOSED = "closed on Sundays"


def refuse(*_: object) -> None:
    raise Refused(CLOSED)


def errors(clients: CheckedWorkload) -> set[str]:
    return {operation.error or "" for operation in clients.history().operations}


def test_final_reads_stay_with_the_node_that_responds(cluster: Cluster) -> None:
    """If only the leader responds, the other nodes are tried for the first key only."""
    orders: dict[str, list[int]] = defaultdict(list)
    contacted = []

    def read(node: str, key: str) -> list[int]:
        contacted.append(node)
        return orders[key] if node == "s3" else refuse()

    with cluster.check(
        "set",
        plan=WorkloadPlan(clients=3, mix={"add": 1}, think_real_s=0.01),
        connect=lambda node: node.name,
        add=lambda _, key, number: orders[key].append(number),
        read=read,
    ) as clients:
        cluster.wait_until(lambda: clients.acknowledged, lambda done: done > 5, within_s=600)
    assert contacted == ["s1", "s2", *["s3"] * 10]


def check_with_stale_reads(cluster: Cluster, is_stale: Callable[[str], bool], within_s: float) -> None:
    """Check a set of which some nodes return only the first element."""
    elements: list[int] = []
    with cluster.check(
        "set",
        plan=WorkloadPlan(clients=1, keys=["k"], mix={"add": 1}, think_real_s=0.01),
        connect=lambda node: node.name,
        add=lambda _, __, number: elements.append(number),
        read=lambda node, _: elements[:1] if is_stale(node) else list(elements),
        within_s=within_s,
    ) as clients:
        cluster.wait_until(lambda: clients.acknowledged, lambda done: done > 1, within_s=600)


def test_writes_that_only_a_deposed_leader_has_are_lost(cluster: Cluster) -> None:
    with pytest.raises(AssertionError, match="lost"):
        check_with_stale_reads(cluster, lambda node: node != "s1", within_s=1)


def test_a_failed_read_does_not_hide_the_writes_that_a_node_has_lost(cluster: Cluster) -> None:
    reads = count(1)

    def is_stale(node: str) -> bool:
        if node == "s3" and next(reads) == 2:
            refuse()
        return node == "s3"

    with pytest.raises(AssertionError, match="lost"):
        check_with_stale_reads(cluster, is_stale, within_s=60)


def test_a_stale_node_that_stops_serving_reads_is_a_gap(cluster: Cluster) -> None:
    reads = count(1)

    def is_stale(node: str) -> bool:
        if node == "s3" and next(reads) > 1:
            refuse()
        return node == "s3"

    check_with_stale_reads(cluster, is_stale, within_s=10)
    (gap,) = take_unchecked(cluster)
    assert "s3" in gap


def test_a_lagging_replica_gets_time_to_catch_up(cluster: Cluster) -> None:
    stale_reads = ["s3", "s3"]

    def is_stale(node: str) -> bool:
        return node in stale_reads and bool(stale_reads.pop())

    check_with_stale_reads(cluster, is_stale, within_s=600)
    assert stale_reads == []


def test_a_write_that_is_applied_again_after_the_clients_have_stopped_is_a_duplicate(
    cluster: Cluster,
) -> None:
    elements: list[int] = []
    with (  # noqa: PT012
        pytest.raises(AssertionError, match="duplicated"),
        cluster.check(
            "set",
            plan=WorkloadPlan(clients=2, keys=["k"], mix={"add": 1}, think_real_s=0.001),
            connect=lambda node: node.name,
            add=lambda _, __, number: elements.append(number),
            read=lambda _, __: list(elements),
        ) as clients,
    ):
        cluster.wait_until(lambda: clients.acknowledged, bool, within_s=600)
        clients.stop()
        settled = list(elements)
        cluster.run_for(1)
        assert elements == settled
        elements.append(settled[0])


def test_a_node_that_is_still_cut_off_need_not_have_every_write(cluster: Cluster) -> None:
    contacted = []

    def is_stale(node: str) -> bool:
        contacted.append(node)
        return node == "s3"

    with cluster.isolate("s3"):
        check_with_stale_reads(cluster, is_stale, within_s=600)
    assert contacted == ["s1"]


def test_a_crash_is_reported_instead_of_an_inconclusive_check(cluster: Cluster) -> None:
    """Nothing is ever acknowledged here, so the check itself would be inconclusive."""

    def kill() -> None:
        with cluster.check(
            "set", nodes=["s1"], add=lambda api, *_: refuse(api.state()), read=lambda *_: []
        ) as clients:
            os.kill(cluster.nodes[0].pid, signal.SIGKILL)
            wait_for(
                "another error", partial(errors, clients), lambda seen: seen - {"", CLOSED}, START_REAL_S
            )

    with pytest.raises(NodeDied, match="s1"):
        kill()


def test_a_crash_during_the_final_read_fails_the_block(cluster: Cluster) -> None:
    """The history is valid, and no later request would notice the crash."""
    killed = cluster.nodes[1]

    def read(*_: object) -> list[int]:
        if clients.acknowledged and killed.process.is_alive:
            os.kill(killed.pid, signal.SIGKILL)
        return sorted(orders)

    orders: set[int] = set()
    plan = WorkloadPlan(clients=1, keys=["orders"], mix={"add": 1})
    clients = cluster.check(
        "set", plan=plan, nodes=["s1"], add=lambda _, __, order: orders.add(order), read=read
    )
    with pytest.raises(NodeDied, match="s2"), clients:
        cluster.wait_until(lambda: clients.acknowledged, bool, within_s=600)


def test_a_failure_in_the_block_gets_a_note_with_the_most_common_client_error(cluster: Cluster) -> None:
    def run_check() -> None:
        with cluster.check("set", connect=lambda node: node.name, add=refuse, read=refuse) as clients:
            cluster.wait_until(lambda: clients.history().count(Outcome.FAIL), bool, within_s=600)
            assert clients.acknowledged

    with pytest.raises(AssertionError) as failed:
        run_check()
    assert "closed on Sundays" in failed.value.__notes__[-1]


@pytest.mark.cluster(nodes=1)
def test_an_operation_is_refused_only_if_its_only_request_was(cluster: Cluster) -> None:
    node = cluster.nodes[0]
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        dead = HttpClient(f"http://127.0.0.1:{closed.getsockname()[1]}")
        client = FunctionClient({}, node.plan, cluster.program.connect, (Unreachable,))
        with pytest.raises(Refused):
            client.invoke(lambda _: dead.get("/"))
        with pytest.raises(Indeterminate):
            client.invoke(lambda api: [api.state(), dead.get("/")])
        other_library = FunctionClient({}, node.plan, lambda _: Mock(), (Unreachable,))
        with pytest.raises(Indeterminate):
            other_library.invoke(lambda database: [database.insert(1), dead.get("/")])
        dead.close()


@pytest.mark.cluster(nodes=1)
def test_a_lost_write_stays_lost_when_the_store_stops_responding(cluster: Cluster) -> None:
    responses: list[list[int]] = [[]]

    def read(*_: object) -> list[int]:
        return responses.pop() if responses else refuse()

    plan = WorkloadPlan(clients=1, keys=["k"], mix={"add": 1}, think_real_s=0.01)
    clients = cluster.check("set", plan=plan, add=lambda *_: None, read=read, within_s=4)
    with pytest.raises(AssertionError, match="lost"), clients:
        cluster.wait_until(lambda: clients.acknowledged, bool, within_s=600)


@pytest.mark.cluster(nodes=1)
def test_the_model_may_be_passed_by_keyword(cluster: Cluster) -> None:
    options: dict[str, Any] = {"model": "set", "add": lambda *_: None, "read": lambda *_: [], "within_s": 1}
    with pytest.raises(AssertionError, match="lost"), cluster.check(**options) as clients:
        cluster.wait_until(lambda: clients.acknowledged, bool, within_s=600)
