"""A change of one instance reads few others, and has the same result as storing the whole list."""

from collections.abc import Callable
from random import Random

import pytest
from msgspec.structs import replace

from cutheal.nodecore.config import NodeConfig, Profile
from cutheal.nodecore.core.model.commands import INSTANCES_GROUP, Applied, CommandKind, LogCommand
from cutheal.nodecore.core.model.datum_keys import persistent_key
from cutheal.nodecore.core.model.events import RecordsApplied
from cutheal.nodecore.core.model.records import Instance, Instances
from cutheal.nodecore.core.parts import NodeParts
from cutheal.nodecore.core.persistent.cp_events import on_records_applied
from cutheal.nodecore.core.persistent.state_machines import PersistentLists
from cutheal.nodecore.core.store import RESOURCE_TYPES, canonical
from tests.nodecore.core.builders import A0, S1, key, make_instance

EPHEMERAL, PERSISTENT = key(A0), persistent_key("public", A0)


def single_node() -> NodeParts:
    config = NodeConfig(name="s1", address=S1, members=(S1,), raft_port=7848, profile=Profile.CORRECTED)
    parts = NodeParts(config, RESOURCE_TYPES, 0.0)
    parts.load.merges_owed.clear()
    return parts


def instance(number: int, **fields: float) -> Instance:
    return replace(make_instance(A0, f"10.0.0.{number}"), **fields)


def applied(lists: PersistentLists, kind: CommandKind, *instances: Instance) -> RecordsApplied:
    outcome = lists.apply(LogCommand(INSTANCES_GROUP, PERSISTENT, kind, Instances(instances)))
    assert isinstance(outcome, Applied)
    return RecordsApplied(outcome.changed, outcome.instances)


def identities_read(monkeypatch: pytest.MonkeyPatch, action: Callable[[], object]) -> int:
    read: list[Instance] = []
    identity = vars(Instance)["identity"].fget

    def counted(self: Instance) -> object:
        read.append(self)
        return identity(self)

    with monkeypatch.context() as patch:
        patch.setattr(Instance, "identity", property(counted))
        action()
    return len(read)


def test_a_registration_reads_no_more_instances_of_a_long_list(monkeypatch: pytest.MonkeyPatch) -> None:
    parts, lists, many = single_node(), PersistentLists(), [instance(number) for number in range(1, 1000)]
    parts.replica.write(EPHEMERAL, many, 1.0)
    on_records_applied(parts, applied(lists, CommandKind.REGISTER, *many), 1.0)

    def register() -> None:
        parts.replica.write(EPHEMERAL, [instance(0)], 2.0)
        on_records_applied(parts, applied(lists, CommandKind.REGISTER, instance(0)), 2.0)

    assert 0 < identities_read(monkeypatch, register) < 50


@pytest.mark.parametrize("seed", range(20))
def test_changed_entries_leave_a_replica_as_their_whole_list_does(seed: int) -> None:
    random, changed, whole = Random(seed), single_node().replica, single_node().replica
    for now in range(1, 60):
        chosen = instance(random.randrange(12), weight=random.randrange(2))
        action = random.choice(["write", "write", "deregister", "expire", "settle"])
        if action == "write":
            changed.write(EPHEMERAL, [chosen], now)
        elif action == "deregister":
            changed.deregister(EPHEMERAL, chosen.identity, now)
        elif action == "settle":
            changed.settle(changed.clock.max_number, drop_expired=True)
        elif chosen.identity in changed.versions(EPHEMERAL).entries:
            changed.update_liveness(EPHEMERAL, {chosen.identity: None}, now)
        whole.store_list(EPHEMERAL, changed.versions(EPHEMERAL), now)
        assert changed.instances(EPHEMERAL) == whole.instances(EPHEMERAL)
        assert changed.store.checksum(EPHEMERAL) == whole.store.checksum(EPHEMERAL)
        assert changed.has_unsettled(0) == whole.has_unsettled(0)
        beats = [node.heartbeats.last_beat_at(EPHEMERAL, chosen.identity, 99) for node in (changed, whole)]
        assert beats[0] == beats[1]


@pytest.mark.parametrize("seed", range(20))
def test_changed_instances_leave_the_persistent_view_as_their_whole_list_does(seed: int) -> None:
    random, lists, changed, whole = Random(seed), PersistentLists(), single_node(), single_node()
    expected: dict[str, Instance] = {}
    for now in range(1, 60):
        chosen = instance(random.randrange(12), weight=random.randrange(2), ephemeral=False)
        kind = random.choice([CommandKind.REGISTER, CommandKind.REGISTER, CommandKind.DEREGISTER])
        expected[chosen.ip] = chosen
        if kind is CommandKind.DEREGISTER:
            del expected[chosen.ip]
        event, checked = applied(lists, kind, chosen), instance(random.randrange(12)).identity
        assert (lists.get(PERSISTENT) or Instances()) == canonical(Instances(tuple(expected.values())))
        on_records_applied(changed, event, now)
        on_records_applied(whole, replace(event, instances=None), now)
        shown = []
        for node in (changed, whole):
            view = node.persistent_view
            view.set_health(PERSISTENT, checked, healthy=now % 2 == 0)
            due = node.health_checker.deadlines.pop_due(now)
            shown.append((view.get(PERSISTENT), view.known_health(PERSISTENT), due))
        assert shown[0] == shown[1]
