"""Property-based tests of the datum store and of the canonical order of instance lists."""

from hypothesis import given
from hypothesis import strategies as st

from cutheal.nodecore.core.model.records import Instance, Instances
from cutheal.nodecore.core.nacos_checksum import instances_checksum
from cutheal.nodecore.core.store import RESOURCE_TYPES, DatumStore, canonical
from tests.nodecore.core.builders import key

instances = st.builds(
    Instance,
    ip=st.sampled_from(["10.0.0.1", "10.0.0.2", "host"]),
    port=st.sampled_from([80, 70000, 0]),
    service=st.just("g@@a"),
    cluster=st.sampled_from(["DEFAULT", "c1"]),
    weight=st.sampled_from([0.0, 1.0, 2.5]),
    healthy=st.booleans(),
)
instance_lists = st.builds(Instances, st.lists(instances, max_size=5).map(tuple))


@given(instance_lists)
def test_canonical_is_idempotent_and_ignores_order(instance_list: Instances) -> None:
    """The store relies on this to detect that a list has not changed."""
    once = canonical(instance_list)
    assert canonical(once) == once
    distinct = {instance.identity: instance for instance in instance_list.instances}
    assert canonical(Instances(tuple(reversed(list(distinct.values()))))) == once
    assert instances_checksum(once) == instances_checksum(Instances(tuple(distinct.values())))


SERVICES = [f"g@@{name}" for name in "abcd"]
steps = st.lists(
    st.tuples(st.sampled_from(["put", "remove"]), st.sampled_from(SERVICES), instance_lists), max_size=20
)


@given(steps)
def test_store_matches_a_dict_model(history: list[tuple[str, str, Instances]]) -> None:
    """Keys come out sorted, and a cached checksum is never stale."""
    store, model = DatumStore(RESOURCE_TYPES), dict[str, Instances]()
    for action, service, value in history:
        if action == "put":
            assert store.put(key(service), value) == (model.get(key(service)) != canonical(value))
            model[key(service)] = canonical(value)
        else:
            assert store.remove(key(service)) == (model.pop(key(service), None) is not None)
    assert [(datum.key, datum.value) for datum in store.datums(store.sorted_keys())] == sorted(model.items())
    for service in SERVICES:
        value = model.get(key(service))
        assert store.checksum(key(service)) == (instances_checksum(value) if value is not None else None)
    assert store.owned_keys(lambda _: True) == sorted(model)
    assert store.owned_keys(lambda _: False) == []
