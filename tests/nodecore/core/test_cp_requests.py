"""Which operations a node passes to the CP protocol, and how it uses the records that CP applies."""

import pytest
from msgspec.structs import replace

from cutheal.nodecore.config import Profile
from cutheal.nodecore.core.model.answers import (
    Answer,
    CpRequired,
    Done,
    RefusedAnswer,
)
from cutheal.nodecore.core.model.commands import ChangedSwitches, CommandKind, GroupRecord, LogCommand, Query
from cutheal.nodecore.core.model.datum_keys import SWITCH_KEY, metadata_key, persistent_key
from cutheal.nodecore.core.model.events import KeyChange, Notify, Push, RecordsApplied, RecordsRestored
from cutheal.nodecore.core.model.messages import SyncData, SyncDelete
from cutheal.nodecore.core.model.operations import (
    ChangeMetadata,
    ChangeSwitches,
    ClientOperation,
    CpCompleted,
    DeleteService,
    GetInstance,
    ListInstances,
    PatchInstance,
    PutService,
    ReadSwitches,
    SetChecks,
)
from cutheal.nodecore.core.model.records import (
    ClusterChecks,
    Instance,
    InstanceId,
    Instances,
    ServerStatus,
    Service,
    SwitchDomain,
)
from cutheal.nodecore.core.model.subscriber import Subscriber
from cutheal.nodecore.core.nacos_checksum import instances_checksum
from cutheal.nodecore.core.persistent.state_machines import PersistentLists
from tests.nodecore.core.builders import A0, B1, S2, beat, deregister, make_datum, make_instance, register
from tests.nodecore.core.driver import Driver, list_instances, steady_node
from tests.nodecore.core.health_check_helpers import apply_switches

LIST, META = persistent_key("public", A0), metadata_key("public", A0)
SERVICE = Service(namespace="public", name=A0)
DELETE = DeleteService(namespace="public", service=A0)


def persistent(ip: str = "10.0.0.7", **fields: object) -> Instance:
    return replace(make_instance(A0, ip), ephemeral=False, **fields)  # type: ignore[arg-type]


def patch(ip: str = "10.0.0.7", ephemeral: bool | None = None, **fields: object) -> PatchInstance:
    where = {"namespace": "public", "service": A0, "ip": ip, "port": 80, "cluster": "DEFAULT"}
    return PatchInstance(**where, new_values=tuple(fields.items()), ephemeral=ephemeral)  # type: ignore[arg-type]


def get(ip: str = "10.0.0.7", **fields: object) -> GetInstance:
    where = {"namespace": "public", "service": A0, "ip": ip, "port": 80, "cluster": "DEFAULT"}
    return GetInstance(**(where | fields))  # type: ignore[arg-type]


def apply_records(driver: Driver, *changed: tuple[str, GroupRecord | None]) -> None:
    driver.feed(RecordsApplied(changed))


def with_persistent(*instances: Instance, **options: object) -> Driver:
    driver = steady_node(make_datum(A0, "10.0.0.1"), cp=True, **options)
    apply_records(driver, (LIST, Instances(instances or (persistent(),))))
    driver.effects.clear()
    return driver


def cp_request_for(driver: Driver, operation: ClientOperation) -> LogCommand | Query:
    answer = driver.ask(operation)
    assert isinstance(answer, CpRequired), answer
    return answer.request


def status_and_message(answer: Answer | None) -> tuple[int, str]:
    assert isinstance(answer, RefusedAnswer), answer
    return answer.status, answer.message


@pytest.mark.parametrize(
    ("operation", "kind"),
    [
        (register(persistent()), CommandKind.REGISTER),
        (register(replace(make_instance(B1), ephemeral=False)), CommandKind.REGISTER),
        (deregister(A0, ephemeral=False), CommandKind.DEREGISTER),
        (patch(weight=2.0, ephemeral=False), CommandKind.PATCH),
        (patch(weight=2.0), CommandKind.PATCH),
        (PutService(service=SERVICE, is_new=True), CommandKind.CREATE),
        (PutService(service=SERVICE, is_new=False), CommandKind.UPDATE),
        (SetChecks(namespace="public", service=A0, checks=ClusterChecks()), CommandKind.SET_CHECKS),
        (DELETE, CommandKind.DELETE),
        (ChangeSwitches((("push_enabled", False),)), CommandKind.PUT),
    ],
)
def test_persistent_write_goes_to_cp_without_forwarding(
    operation: ClientOperation, kind: CommandKind
) -> None:
    """S2 owns B1, but ownership is irrelevant, because the Raft leader executes the write."""
    driver = with_persistent()
    command = cp_request_for(driver, operation)
    assert isinstance(command, LogCommand)
    assert command.kind is kind
    assert driver.take_calls(SyncData) == []


def test_ephemeral_operations_bypass_cp() -> None:
    """This holds even if the service also has persistent instances, and a patch does not name the kind."""
    driver = with_persistent()
    assert isinstance(driver.ask(register(make_instance(A0, "10.0.0.3"))), Done)
    assert isinstance(driver.ask(patch(ip="10.0.0.1", weight=3.0)), Done)
    assert isinstance(driver.ask(get("10.0.0.1")), Instance)
    assert status_and_message(driver.ask(get(ephemeral=True)))[0] == 404
    assert status_and_message(driver.ask(beat(A0, persistent())))[0] == 400


def test_default_instance_ephemeral_switch_decides_for_an_unspecific_registration() -> None:
    driver = with_persistent()
    unspecific = replace(register(make_instance(A0, "10.0.0.3")), is_ephemeral_explicit=False)
    assert isinstance(driver.ask(unspecific), Done)
    apply_switches(driver, default_instance_ephemeral=False)
    assert isinstance(driver.ask(unspecific), CpRequired)


def test_namespace_that_starts_with_ephemeral_is_refused() -> None:
    """Its persistent key would be the ephemeral key of another service."""
    driver = steady_node(cp=True)
    assert status_and_message(driver.ask(replace(register(persistent()), namespace="ephemeral.x")))[0] == 400


def test_read_only_node_refuses_a_write_before_it_reaches_cp() -> None:
    driver = with_persistent()
    apply_switches(driver, overridden_server_status=ServerStatus.READ_ONLY)
    assert status_and_message(driver.ask(register(persistent())))[0] == 503


@pytest.mark.parametrize(
    ("named", "changed"), [(None, ["10.0.0.7", "10.0.0.8"]), ((("10.0.0.8", 80, "DEFAULT"),), ["10.0.0.8"])]
)
def test_metadata_batch_changes_the_named_instances_or_all(
    named: tuple[InstanceId, ...] | None, changed: list[str]
) -> None:
    batch = ChangeMetadata(
        namespace="public", service=A0, metadata=(("k", "v"),), remove=False, instances=named, ephemeral=False
    )
    command, lists = cp_request_for(with_persistent(), batch), PersistentLists()
    lists.restore([(LIST, Instances((persistent(), persistent("10.0.0.8"))))])
    assert isinstance(command, LogCommand)
    lists.apply(command)
    found = lists.get(LIST) or Instances()
    assert [entry.ip for entry in found.instances if entry.metadata] == changed


def test_persistent_read_combines_the_cp_record_with_the_local_health() -> None:
    """The record may be newer than what this node has applied, but check results are not in the log."""
    driver = with_persistent(persistent(healthy=False))
    read = Instances((persistent(weight=9.0), persistent("10.0.0.8")))
    assert driver.ask(CpCompleted(get(), read)) == persistent(weight=9.0, healthy=False)
    assert driver.ask(CpCompleted(get("10.0.0.8"), read)) == persistent("10.0.0.8")
    assert status_and_message(driver.ask(CpCompleted(get(), None))) == (404, f"no service {A0} found!")
    assert status_and_message(driver.ask(CpCompleted(get("10.0.0.9"), read))) == (404, "no matched ip found!")


def test_service_checksum_covers_ephemeral_and_persistent_instances() -> None:
    shown = list_instances(with_persistent())
    assert [entry.ephemeral for entry in shown.instances] == [True, False]
    assert shown.checksum == instances_checksum(Instances(shown.instances))


@pytest.mark.requirement("R7", "R20")
def test_applied_records_notify_listeners_and_subscribers_once() -> None:
    """Applying the same record again is not a change."""
    driver = with_persistent()
    subscriber = Subscriber(ip="127.0.0.1", port=9, agent="Nacos-Java-Client:v1.4.2")
    driver.ask(ListInstances(namespace="public", service=A0, subscriber=subscriber))
    two = Instances((persistent(), persistent("10.0.0.8")))
    apply_records(driver, (LIST, two))
    apply_records(driver, (LIST, two))
    assert driver.notified() == [Notify(LIST, KeyChange.CHANGE, two)]
    driver.run(1.0)
    (push,) = [effect for effect in driver.effects if isinstance(effect, Push)]
    assert [instance.ip for instance in push.listed.instances] == ["10.0.0.1", "10.0.0.7", "10.0.0.8"]
    apply_records(driver, (LIST, None), (META, SERVICE), (META, None))
    assert driver.notified()[1:] == [
        Notify(LIST, KeyChange.DELETE, None),
        Notify(META, KeyChange.CHANGE, SERVICE),
        Notify(META, KeyChange.DELETE, None),
    ]


def test_snapshot_replaces_all_records_of_its_group() -> None:
    driver = with_persistent()
    other = persistent_key("public", B1)
    records = ((other, Instances((replace(make_instance(B1), ephemeral=False),))),)
    driver.feed(RecordsRestored(group="naming_persistent_service", records=records))
    assert [instance.ip for instance in list_instances(driver).instances] == ["10.0.0.1"]
    assert [instance.service for instance in list_instances(driver, B1).instances] == [B1]
    assert [(notification.key, notification.change) for notification in driver.notified()] == [
        (LIST, KeyChange.DELETE),
        (other, KeyChange.CHANGE),
    ]


def test_cluster_wide_switches_apply_on_top_of_the_defaults() -> None:
    """As in Nacos, a cluster-wide change discards local changes."""
    driver = steady_node(cp=True)
    assert isinstance(driver.ask(ChangeSwitches((("push_enabled", False),), local_only=True)), Done)
    assert _switches(driver).push_enabled is False
    own_beat_ms = _switches(driver).client_beat_interval_ms
    switches = SwitchDomain(check_times=7, client_beat_interval_ms=1)
    apply_records(driver, (SWITCH_KEY, ChangedSwitches(switches=switches, names=("check_times",))))
    current = _switches(driver)
    assert (current.check_times, current.client_beat_interval_ms, current.push_enabled) == (
        7,
        own_beat_ms,
        True,
    )


def _switches(driver: Driver) -> SwitchDomain:
    answer = driver.ask(ReadSwitches())
    assert isinstance(answer, SwitchDomain)
    return answer


@pytest.mark.requirement("R25")
@pytest.mark.parametrize("profile", Profile)
def test_applied_service_deletion_leaves_the_ephemeral_list(profile: Profile) -> None:
    """In Nacos, replaying such a deletion removes live instances."""
    driver = with_persistent(profile=profile)
    apply_records(driver, (META, SERVICE), (LIST, None), (META, None))
    assert driver.ips(A0) == ["10.0.0.1"]
    assert driver.take_calls(SyncDelete) == []
    assert [instance.ip for instance in list_instances(driver).instances] == ["10.0.0.1"]


@pytest.mark.requirement("R25", "R26")
@pytest.mark.parametrize(
    ("profile", "owner", "is_replicated"),
    [
        (Profile.DOCUMENTED, True, True),
        (Profile.DOCUMENTED, False, False),
        (Profile.CORRECTED, False, True),
    ],
)
def test_contacted_node_deletes_the_ephemeral_list_only_after_cp_confirms(
    profile: Profile, owner: bool, is_replicated: bool
) -> None:
    """A minority that cannot delete the persistent part thus leaves the ephemeral part too."""
    driver = steady_node(
        make_datum(A0, "10.0.0.1"), own="127.0.0.1:8848" if owner else S2, cp=True, profile=profile
    )
    assert isinstance(driver.ask(DELETE), CpRequired)
    assert driver.ips(A0) == ["10.0.0.1"]
    assert isinstance(driver.ask(CpCompleted(DELETE)), Done)
    assert driver.ips(A0) is None
    driver.run(2.0)
    assert bool(driver.take_calls(SyncDelete)) is is_replicated
