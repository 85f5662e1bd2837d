"""A mistake in the arguments of a replication check gets one line, before the scenario begins."""

import threading

import pytest

from cutheal import Capability, Unsupported, WorkloadStuck, http_route
from cutheal.harness.cluster import snapshot
from cutheal.harness.cluster.checks import replicas
from tests.replication.stores import last_writer_wins, quirks
from tests.replication.subjects import KEYS, on_store, program

READ = KEYS["eventual"]["read"]

MISTAKES = {
    "'split'.*partition": {"scenario": "split"},
    "write= and delete=": {"store": None, "read": READ},
    "http_route.*'/keys/{key}'": {"store": "/keys/{key}"},
    "put=": {"put": print},
    "latest.*'newest'": {"conflicts": "newest"},
    "durable.*'no'": {"durable": "no"},
    "for_s.*0": {"for_s": 0},
    "stories.*'both-update'.*'both_update'": {"stories": ["both_update"]},
    r"stories.*\[\]": {"stories": []},
    "stories.*7": {"stories": 7},
    "s9": {"nodes": ["s9"]},
    "write=.*404": {"store": http_route("/items/{key}")},
    "no value.*read=": {"write": lambda *_: None, "within_s": 0.2},
    '{"value": "v1"}.*read=': {"read": lambda api, key: {"value": READ(api, key)}},
    "''.*None": {"read": lambda api, key: READ(api, key) or ""},
    "read=.*None.*404": {"read": lambda api, key: api.get(f"/keys/{key}").json()},
    "delete=.*404": {"delete": lambda api, key: api.delete(f"/items/{key}")},
    "setup=.*404": {"setup": lambda api, _: api.put("/tables"), "within_s": 0.2},
}


@pytest.fixture(scope="module")
def store(cluster_factory_module):
    return cluster_factory_module(program=program(last_writer_wins.make_app), nodes=3)


@pytest.mark.parametrize("expected", MISTAKES)
def test_a_mistake_gets_one_line_before_any_fault(store, expected):
    with pytest.raises(ValueError, match=expected) as error:
        store.check_replication(
            **{"scenario": "partition", "store": KEYS, "for_s": 0.2, **MISTAKES[expected]}
        )
    assert "\n" not in str(error.value)
    assert store.faults == []


def test_a_read_that_returns_a_response_is_refused(store):
    with pytest.raises(TypeError, match=r"read=.*Response"):
        store.check_replication("partition", KEYS, read=lambda api, key: api.get(f"/keys/{key}"))


def hang(*_):
    threading.Event().wait(60)


def write_that_hangs_on_a_colon(api, key, value):
    return hang() if ":" in key else KEYS["eventual"]["write"](api, key, value)


@pytest.mark.parametrize(
    "functions", [{"write": hang}, {"setup": hang}, {"write": write_that_hangs_on_a_colon}]
)
def test_a_function_that_hangs_is_interrupted(store, monkeypatch, functions):
    monkeypatch.setattr(replicas, "STOP_TIMEOUT_REAL_S", 2.0)
    with pytest.raises(WorkloadStuck, match="timeout"):
        store.check_replication("unusual_data", KEYS, **functions)


def is_ready_unless_told_to_hang(api):
    return threading.Event().wait() if HANGING else api.get("/keys").ok


HANGING = []


@on_store(ready=is_ready_unless_told_to_hang)
def test_a_readiness_check_that_hangs_after_a_restart_is_interrupted(cluster, monkeypatch):
    monkeypatch.setattr(replicas, "STOP_TIMEOUT_REAL_S", 2.0)
    monkeypatch.setattr(snapshot, "VIEW_WITHIN_REAL_S", 0.5)
    cluster["s3"].watchers.append(HANGING.append)
    try:
        with pytest.raises(WorkloadStuck, match="ready="):
            cluster.check_replication("crash_in_partition", KEYS, stories=["delete"], for_s=0.3)
    finally:
        cluster["s3"].watchers.remove(HANGING.append)
        HANGING.clear()


@on_store(nodes=2)
def test_two_nodes_are_too_few(cluster):
    with pytest.raises(Unsupported, match="nodes=3"):
        cluster.check_replication("partition", KEYS)


@on_store(lacks=[Capability.PAUSE])
def test_a_cluster_that_cannot_go_through_the_scenario_is_refused(cluster):
    with pytest.raises(Unsupported, match="node_paused"):
        cluster.check_replication("node_paused", KEYS)
    cluster["s2"].kill()
    with pytest.raises(Unsupported, match=r"s2 .*restore\(\)"):
        cluster.check_replication("partition", KEYS)


@on_store(quirks.InMemory)
def test_a_store_without_files_is_found_empty_before_the_scenario(cluster):
    with pytest.raises(ValueError, match=r"\A.*durable=False\Z"):
        cluster.check_replication("partition", KEYS, for_s=0.2)
    assert cluster.faults == []
