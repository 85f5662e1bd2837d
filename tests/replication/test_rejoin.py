"""A cluster that does not form again shows why, once `within_s` has passed and again in its failure."""

import os
import signal
from contextlib import suppress
from dataclasses import dataclass

import pytest

from cutheal import Clients, ConditionNotMet, DistributedSystem, HttpClient, NodeDied, ReplicatedStore
from cutheal.harness.cluster.replication.judging import rejoin
from tests.replication.stores import long_bugs
from tests.replication.subjects import KEYS, program

pytestmark = pytest.mark.takes_long

ADVICE = "Set `quorum` to 2."


def has_joined(api):
    return api.get("/joined").json()


def store(**options):
    return program(long_bugs.make_app, {"STORE": "NeverRejoins"}, data=None, **options)


@dataclass(frozen=True)
class NeverFormsAgain(DistributedSystem):
    name = "the store"

    def programs(self, prefix):
        return {f"{prefix}s{number}": store(netns=True) for number in (1, 2, 3)}

    def url(self, addresses):
        return f"http://{addresses[0]}"

    def form(self, nodes):
        return next((f"{node.name} has not joined" for node in nodes if not has_joined(node.api)), None)

    def write(self, leader, others, key):
        pass

    def clients(self):
        replicated = ReplicatedStore(functions=KEYS["eventual"], known_losses={"partition": ADVICE})
        return Clients(connect=lambda node: HttpClient(node.address), store={}, replicated=replicated)


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        {"program": store(ready=has_joined), "nodes": 3},
        pytest.param({"program": NeverFormsAgain()}, marks=pytest.mark.needs_linux),
    ],
    ids=["never_ready", "never_formed"],
)
def test_the_logs_and_the_differences_are_printed_early_and_are_in_the_failure(
    cluster_factory, monkeypatch, options
):
    monkeypatch.setattr(rejoin, "step_timeout_s", lambda _parts: 8)
    cluster, printed = cluster_factory(**options), []
    monkeypatch.setattr(cluster["s1"].state, "on_progress", printed.append)
    with pytest.raises(ConditionNotMet) as failure:
        cluster.check_replication("node_down", KEYS, stories=["update"], for_s=0.5, within_s=3)
    [early] = [text for text in printed if "\n" in text]
    for text in (early, str(failure.value)):
        assert "has another cluster ID" in text
        assert "update-1-" in text
    assert "differ" in str(failure.value).partition("\n")[0]


@pytest.mark.needs_linux
def test_a_node_that_exits_after_a_fault_gets_the_advice_of_its_system(cluster_factory):
    cluster = cluster_factory(program=NeverFormsAgain())
    running = [cluster["s1"].process.pid]

    def read(api, key):
        if any(fault.ended for fault in cluster.parts.faults.injected):
            with suppress(IndexError):  # Only the first read ends the node.
                os.kill(running.pop(), signal.SIGTERM)
        return KEYS["eventual"]["read"](api, key)

    with pytest.raises(NodeDied) as failure:
        cluster.check_replication("partition", read=read, stories=["update"], for_s=0.5)
    assert ADVICE in failure.value.__notes__
