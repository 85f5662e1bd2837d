"""The state machines of the CP groups, which merge each command into the current record."""

import random

import pytest
from msgspec.structs import replace

from cutheal.nodecore.core.model.commands import (
    INSTANCES_GROUP,
    METADATA_GROUP,
    SWITCH_GROUP,
    Applied,
    CommandKind,
    CommandOutcome,
    LogCommand,
    Rejected,
)
from cutheal.nodecore.core.model.datum_keys import SWITCH_KEY, ephemeral_key, metadata_key, persistent_key
from cutheal.nodecore.core.model.records import (
    Checker,
    CheckerKind,
    ClusterChecks,
    Instance,
    Instances,
    Service,
    SwitchDomain,
)
from cutheal.nodecore.core.persistent.state_machines import PersistentLists, ServiceRecords, SwitchRecord

NAME = "DEFAULT_GROUP@@db"
LIST, META = persistent_key("public", NAME), metadata_key("public", NAME)
SERVICE = Service(namespace="public", name=NAME)


def instance(number: int = 1, **fields: object) -> Instance:
    fields = {"ip": f"10.0.0.{number}", "port": 80, "service": NAME, "ephemeral": False} | fields
    return Instance(**fields)  # type: ignore[arg-type]


def list_command(kind: CommandKind, *instances: Instance, **fields: object) -> LogCommand:
    record = Instances(instances)
    return LogCommand(group=INSTANCES_GROUP, key=LIST, kind=kind, record=record, **fields)  # type: ignore[arg-type]


def service_command(kind: CommandKind, record: Service | None = SERVICE, **fields: object) -> LogCommand:
    return LogCommand(group=METADATA_GROUP, key=META, kind=kind, record=record, **fields)  # type: ignore[arg-type]


def switch_command(switches: SwitchDomain, *fields: str) -> LogCommand:
    return LogCommand(
        group=SWITCH_GROUP, key=SWITCH_KEY, kind=CommandKind.PUT, record=switches, fields=fields
    )


def refused(outcome: CommandOutcome) -> tuple[int, str]:
    assert isinstance(outcome, Rejected), outcome
    return outcome.status, outcome.message


@pytest.fixture
def lists() -> PersistentLists:
    return PersistentLists()


@pytest.fixture
def services(lists: PersistentLists) -> ServiceRecords:
    return ServiceRecords(lists)


def listed(lists: PersistentLists) -> list[Instance]:
    stored = lists.get(LIST)
    return list(stored.instances) if stored else []


def test_patch_changes_only_the_named_fields(lists: PersistentLists) -> None:
    """Concurrent patches of different fields thus both take effect."""
    lists.apply(list_command(CommandKind.REGISTER, instance(1)))
    lists.apply(list_command(CommandKind.PATCH, instance(1, weight=7.0), fields=("weight",)))
    lists.apply(list_command(CommandKind.PATCH, instance(1, metadata=(("k", "v"),)), fields=("metadata",)))
    lists.apply(
        list_command(
            CommandKind.PATCH, instance(1, enabled=False, healthy=False), fields=("enabled", "healthy")
        )
    )
    assert listed(lists) == [instance(1, weight=7.0, metadata=(("k", "v"),), enabled=False)]


@pytest.mark.requirement("R19")
def test_operator_health_survives_a_registration_but_not_a_deregistration(lists: PersistentLists) -> None:
    lists.apply(list_command(CommandKind.REGISTER, instance(1)))
    lists.apply(list_command(CommandKind.PATCH, instance(1, said_healthy=False), fields=("said_healthy",)))
    lists.apply(list_command(CommandKind.REGISTER, instance(1, weight=2.0)))
    assert listed(lists) == [instance(1, weight=2.0, said_healthy=False)]
    lists.apply(list_command(CommandKind.DEREGISTER, instance(1)))
    lists.apply(list_command(CommandKind.REGISTER, instance(1)))
    assert listed(lists) == [instance(1)]


def test_deregistering_the_last_instance_leaves_an_empty_list(lists: PersistentLists) -> None:
    """As in Nacos, deregistering an unknown instance is not an error."""
    lists.apply(list_command(CommandKind.REGISTER, instance(1)))
    assert isinstance(lists.apply(list_command(CommandKind.DEREGISTER, instance(7))), Applied)
    lists.apply(list_command(CommandKind.DEREGISTER, instance(1)))
    assert lists.get(LIST) == Instances()
    assert lists.apply(replace(list_command(CommandKind.REMOVE), record=None)) == Applied(
        changed=((LIST, None),)
    )
    assert lists.apply(replace(list_command(CommandKind.REMOVE), record=None)) == Applied()


@pytest.mark.requirement("R19")
def test_concurrent_registrations_are_both_kept(lists: PersistentLists) -> None:
    lists.apply(list_command(CommandKind.REGISTER, instance(2)))
    lists.apply(list_command(CommandKind.REGISTER, instance(1)))
    assert listed(lists) == [instance(1), instance(2)]


def test_ephemeral_keys_are_rejected(lists: PersistentLists) -> None:
    """They begin with the same prefix as persistent keys, but belong to Distro."""
    command = replace(list_command(CommandKind.REGISTER, instance(1)), key=ephemeral_key("public", NAME))
    status, message = refused(lists.apply(command))
    assert (status, command.key in message, lists.records()) == (400, True, ())


@pytest.mark.parametrize("kind", [CommandKind.UPDATE, CommandKind.SET_CHECKS, CommandKind.DELETE])
def test_unknown_service_cannot_be_changed_or_deleted(services: ServiceRecords, kind: CommandKind) -> None:
    """An ephemeral list on the submitting node is enough for the service to exist."""
    assert refused(services.apply(service_command(kind)))[0] == 400
    assert isinstance(services.apply(service_command(kind, listed=True)), Applied)


def test_service_update_and_check_settings_do_not_overwrite_each_other(
    services: ServiceRecords, lists: PersistentLists
) -> None:
    lists.apply(list_command(CommandKind.REGISTER, instance(1)))
    mysql = ClusterChecks(name="b", checker=Checker(kind=CheckerKind.MYSQL))
    http = ClusterChecks(name="a", checker=Checker(kind=CheckerKind.HTTP))
    services.apply(service_command(CommandKind.SET_CHECKS, replace(SERVICE, checks=(mysql,))))
    services.apply(
        service_command(CommandKind.UPDATE, replace(SERVICE, protect_threshold=0.5, metadata=(("k", "v"),)))
    )
    services.apply(service_command(CommandKind.SET_CHECKS, replace(SERVICE, checks=(http,))))
    expected = replace(SERVICE, protect_threshold=0.5, metadata=(("k", "v"),), checks=(http, mysql))
    assert services.get(META) == expected


def test_switch_changes_accumulate_by_name() -> None:
    record = SwitchRecord()
    record.apply(switch_command(SwitchDomain(push_enabled=False), "push_enabled"))
    record.apply(switch_command(SwitchDomain(check_times=5), "check_times"))
    stored = record.get(SWITCH_KEY)
    assert stored is not None
    assert stored.names == ("check_times", "push_enabled")
    assert (stored.switches.push_enabled, stored.switches.check_times) == (False, 5)


def test_snapshot_plus_remaining_log_equals_the_whole_log() -> None:
    """This holds for any log and any split point, which lets a node catch up from a snapshot (R3)."""
    rng = random.Random(6)
    for _ in range(30):
        log = [_random_command(rng) for _ in range(40)]
        split = rng.randrange(len(log))
        whole, early, late = _machines(), _machines(), _machines()
        _apply(whole, log)
        _apply(early, log[:split])
        for group, machine in late.items():
            machine.restore(early[group].records())
        _apply(late, log[split:])
        assert [machine.records() for machine in late.values()] == [
            machine.records() for machine in whole.values()
        ]


Machines = dict[str, PersistentLists | ServiceRecords | SwitchRecord]


def _machines() -> Machines:
    lists = PersistentLists()
    return {INSTANCES_GROUP: lists, METADATA_GROUP: ServiceRecords(lists), SWITCH_GROUP: SwitchRecord()}


def _apply(machines: Machines, log: list[LogCommand]) -> None:
    for command in log:
        machines[command.group].apply(command)


def _random_command(rng: random.Random) -> LogCommand:
    entry = instance(rng.randrange(3), weight=float(rng.randrange(5)), metadata=(("k", str(rng.random())),))
    kinds = (CommandKind.REGISTER, CommandKind.REGISTER, CommandKind.DEREGISTER, CommandKind.SET_METADATA)
    checks = (ClusterChecks(name=f"c{rng.randrange(3)}"),)
    return rng.choice(
        [
            list_command(rng.choice(kinds), entry),
            list_command(CommandKind.PATCH, entry, fields=("weight",)),
            service_command(
                rng.choice((CommandKind.CREATE, CommandKind.UPDATE)),
                replace(SERVICE, metadata=entry.metadata),
            ),
            service_command(CommandKind.SET_CHECKS, replace(SERVICE, checks=checks)),
            service_command(CommandKind.DELETE, None),
            switch_command(SwitchDomain(check_times=rng.randrange(1, 9)), "check_times"),
        ]
    )


def test_restored_snapshot_removes_the_records_that_it_lacks(
    lists: PersistentLists, services: ServiceRecords
) -> None:
    """A follower that has missed a delete learns of the delete only through the record's absence."""
    switches = SwitchRecord()
    services.apply(service_command(CommandKind.CREATE))
    lists.apply(list_command(CommandKind.REGISTER, instance()))
    switches.apply(switch_command(SwitchDomain()))
    for group in (lists, services, switches):
        assert len(group.records()) == 1
        group.restore(())
        assert group.records() == ()
