"""`cluster.check("deletes")` leaves the test's keys as they are, and tries deletes on keys of its own."""

import pytest

from cutheal import Refused, WorkloadPlan, http_route
from tests.observations import take_unchecked
from tests.replication.stores import quirks
from tests.replication.subjects import on_store
from tests.replication.test_checked_models import wait_for_changes

ROUTE = http_route("/keys/{key}")["deletes"]


def run_clients(cluster, keys, functions, last="write"):
    """End with a write or a delete of each key. Return the data at that point, and the notes of the check."""
    with cluster.check(
        "deletes", plan=WorkloadPlan(clients=1, keys=keys), within_s=5, **functions
    ) as clients:
        cluster.wait_until(lambda: clients.acknowledged, lambda count: count > 50, within_s=60)
        clients.stop()
        for key in keys if last == "write" else ():
            ROUTE["write"](cluster["s1"].api, key, "last")
        data = cluster["s1"].view().data
    return data, take_unchecked(cluster)


@on_store(nodes=1)
@pytest.mark.parametrize("keys", [["a", "b"], range(2)], ids=["strings", "integers"])
def test_the_keys_remain(cluster, keys):
    data, notes = run_clients(cluster, keys, ROUTE)
    assert len(data) == 2
    assert (cluster["s1"].view().data, notes) == (data, [])


PATHS = {"a": "a", "b": "b"}
FIXED_KEYS = {"read": lambda api, key: ROUTE["read"](api, PATHS[key])}


def write_if_known(api, key, value):
    if key not in PATHS:
        raise Refused("no such setting")
    ROUTE["write"](api, key, value)


without_further_keys = pytest.mark.parametrize(
    "functions",
    [FIXED_KEYS, {"write": write_if_known}, {"setup": lambda _api, _keys: None}],
    ids=["fixed_keys", "refused_keys", "setup"],
)


@on_store(nodes=1)
@without_further_keys
def test_a_key_that_stands_in_for_a_further_one_gets_its_value_back(cluster, functions):
    data, notes = run_clients(cluster, list(PATHS), {**ROUTE, **functions})
    assert len(data) == 2
    assert (cluster["s1"].view().data, notes) == (data, [])


@on_store(nodes=1)
def test_a_store_with_fixed_keys_passes_with_a_note_if_it_refuses_the_last_delete(cluster):
    def delete(api, key):
        if ROUTE["read"](api, key) == "last":
            raise Refused("it is final")
        ROUTE["delete"](api, key)

    _, (note,) = run_clients(cluster, list(PATHS), {**ROUTE, **FIXED_KEYS, "delete": delete})
    assert "KeyError" in note


@pytest.mark.slow
@on_store(quirks.KeepsDeletesToItself, nodes=2)
@without_further_keys
def test_last_writes_hide_no_unreplicated_delete(cluster, functions):
    takes_deletes = True

    def delete(api, key):
        if not takes_deletes:
            raise Refused("only writes for now")
        ROUTE["delete"](api, key)

    plan, functions = WorkloadPlan(clients=1, keys=list(PATHS)), {**ROUTE, **functions, "delete": delete}
    check = cluster.check("deletes", plan=plan, nodes=["s1"], within_s=3, **functions)
    with pytest.raises(AssertionError, match="s2"), check as clients:  # noqa: PT012
        wait_for_changes(cluster, clients)
        takes_deletes = False
        wait_for_changes(cluster, clients)
        clients.stop()
        cluster.wait_converged(within_s=30)
        takes_deletes = True


@on_store(nodes=1)
def test_no_key_is_used_that_has_not_been_set_up(cluster):
    keys = [f"k{number}" for number in range(40)]
    used = set()

    def write(api, key, value):
        used.add(key)
        ROUTE["write"](api, key, value)

    data, notes = run_clients(
        cluster, keys, {**ROUTE, "write": write, "setup": lambda _api, _keys: None}, last=None
    )
    assert used <= set(keys)
    assert (cluster["s1"].view().data, notes) == (data, [])


@on_store(nodes=1)
def test_a_further_key_reveals_a_delete_that_is_ignored(cluster):
    """Each of the test's own keys is deleted properly."""

    def delete(api, key):
        if key == "a":
            ROUTE["delete"](api, key)

    with pytest.raises(AssertionError, match="ax9"):
        run_clients(cluster, ["a"], {**ROUTE, "delete": delete})
