"""Operations on services, records, instance metadata and switches on a node without CP."""

import pytest
from msgspec.structs import replace

from cutheal.nodecore.config import NodeConfig
from cutheal.nodecore.core.model.answers import (
    Done,
    RecordAnswer,
    RefusedAnswer,
)
from cutheal.nodecore.core.model.messages import (
    Forward,
    SyncData,
    SyncDelete,
    Verify,
)
from cutheal.nodecore.core.model.operations import (
    ChangeSwitches,
    DeleteService,
    GetService,
    MetricsAnswer,
    PutRecord,
    PutService,
    ReadMetrics,
    ReadRecord,
    RegisterInstance,
    RemoveRecord,
)
from cutheal.nodecore.core.model.records import Instances, Service, SwitchDomain
from cutheal.nodecore.core.node import Node
from cutheal.nodecore.core.store import EPHEMERAL_INSTANCES
from tests.nodecore.core.builders import (
    A0,
    B1,
    C5,
    S1,
    S2,
    S3,
    beat,
    change_metadata,
    deregister,
    key,
    make_datum,
    make_instance,
    patch,
    register,
)
from tests.nodecore.core.driver import Driver, run_fault_free, steady_node


def test_service_metadata_is_local_without_cp() -> None:
    """It is not replicated, and does not affect any instance list."""
    driver = steady_node(make_datum(B1, "10.0.0.1"))
    service = Service(namespace="public", name=C5, protect_threshold=0.3, metadata=(("a", "b"),))
    exists = RefusedAnswer(status=400, message=f"specified service already exists, serviceName : {C5}")
    assert driver.ask(PutService(service=service, is_new=True)) == Done()
    assert driver.ask(PutService(service=service, is_new=True)) == exists
    assert driver.ask(GetService(namespace="public", service=C5)) == service
    found = driver.ask(GetService(namespace="public", service=B1))
    assert found == Service(namespace="public", name=B1, clusters=("DEFAULT",))
    missing = driver.ask(GetService(namespace="public", service=A0))
    assert missing == RefusedAnswer(status=404, message=f"service {A0} is not found!")
    driver.run(2.0)
    assert driver.take_calls(SyncData) == []
    assert [stored.key for stored in driver.state().data] == [key(B1)]


@pytest.mark.requirement("R25", "R26")
@pytest.mark.parametrize(("service", "recipients"), [(A0, [S2, S3]), (B1, [])])
def test_service_delete_is_replicated_only_from_the_owner(service: str, recipients: list[str]) -> None:
    driver = steady_node(make_datum(service, "10.0.0.1"))
    assert driver.ask(DeleteService(namespace="public", service=service)) == Done()
    assert driver.ips(service) is None
    driver.run(2.0)
    assert [(call.target, message.keys) for call, message in driver.take_calls(SyncDelete)] == [
        (member, (key(service),)) for member in recipients
    ]
    assert driver.take_calls(Forward) == []
    again = driver.ask(DeleteService(namespace="public", service=service))
    assert again == RefusedAnswer(status=400, message=f"specified service not exist, serviceName : {service}")


@pytest.mark.requirement("R4")
def test_record_operations_execute_locally_on_any_node() -> None:
    driver = steady_node()
    put = PutRecord(key=key(B1), value=make_datum(B1, "10.0.0.2", "10.0.0.1").value)
    assert driver.ask(put) == Done()
    assert driver.ask(ReadRecord(key=key(B1))) == RecordAnswer(make_datum(B1, "10.0.0.1", "10.0.0.2"))
    driver.run(1.0)
    assert len(driver.take_calls(SyncData)) == 2
    assert driver.ask(RemoveRecord(key=key(B1))) == Done()
    assert driver.ask(ReadRecord(key=key(B1))) == RecordAnswer(None)
    wrong = driver.ask(PutRecord(key=key(B1), value=SwitchDomain()))
    assert isinstance(wrong, RefusedAnswer)
    assert wrong.status == 400


@pytest.mark.requirement("R8")
def test_snapshot_and_verification_cover_every_registered_resource_type() -> None:
    """A new type of data needs only a new `ResourceType`."""
    other = replace(
        EPHEMERAL_INSTANCES,
        prefix="com.example.other.",
        accepts=lambda _key: True,
        checksum=lambda _record: "checksum of the other type",
    )
    driver = steady_node()
    driver.node = Node(NodeConfig(name="s1", address=S1, members=(S1, S2, S3)), (EPHEMERAL_INSTANCES, other))
    found = replace(make_datum(A0, "10.0.0.1"), key="com.example.other.public##DEFAULT_GROUP@@ServiceA0")
    driver.load_from(S2, found, make_datum(A0, "10.0.0.1"))
    driver.become_up(S2, S3)
    assert [stored.key for stored in driver.state().data] == [key(A0), found.key]
    driver.run_to(5.0)
    ((_, message),) = driver.take_calls(Verify, S2)
    assert dict(message.checksums)[found.key] == "checksum of the other type"
    assert len(message.checksums) == 2


@pytest.mark.requirement("R11")
def test_patch_is_synced_to_every_other_member() -> None:
    driver = steady_node(make_datum(A0, "10.0.0.1", "10.0.0.2"))
    assert driver.ask(patch(weight=3.0, enabled=False)) == Done()
    driver.run(1.0)
    for member in (S2, S3):
        ((_, message),) = driver.take_calls(SyncData, member)
        patched, other = message.data[0].value.instances  # type: ignore[union-attr]
        assert (patched.weight, patched.enabled, patched.healthy) == (3.0, False, True)
        assert other == make_instance(ip="10.0.0.2")


def test_write_that_changes_nothing_is_not_synced_or_notified() -> None:
    driver = steady_node(make_datum(A0, "10.0.0.1"))
    before = len(driver.notified())
    driver.ask(patch(weight=1.0))
    driver.ask(change_metadata(("k", ""), remove=True))
    driver.run(1.0)
    assert driver.take_calls(SyncData) == []
    assert len(driver.notified()) == before


@pytest.mark.requirement("R4")
@pytest.mark.parametrize(
    "operation",
    [
        register(make_instance(A0, ephemeral=False)),
        register(make_instance(B1, ephemeral=False)),
        deregister(A0, ephemeral=False),
        beat(A0, make_instance(A0, ephemeral=False)),
        PutRecord(key="com.alibaba.nacos.naming.iplist.public##g@@a", value=Instances()),
        RemoveRecord(key="com.alibaba.nacos.naming.domains.meta.public##g@@a"),
        ReadRecord(key="com.alibaba.nacos.naming.iplist.public##g@@a"),
    ],
)
def test_persistent_operations_are_refused_without_cp(operation: RegisterInstance | PutRecord) -> None:
    driver = steady_node()
    answer = driver.ask(operation)
    assert isinstance(answer, RefusedAnswer)
    assert (answer.status, answer.definite) == (501, True)
    assert "CP protocol" in answer.message
    assert driver.state().data == ()


def change_local_switches(driver: Driver, **changes: object) -> None:
    assert driver.ask(ChangeSwitches(tuple(changes.items()))) == Done()


@pytest.mark.requirement("R18")
def test_only_white_listed_services_expire_while_health_checks_are_off() -> None:
    """Heartbeats are still recorded, so an instance that kept sending them survives."""
    driver = steady_node()
    driver.ask(register(make_instance()))
    driver.ask(register(make_instance(ip="10.0.0.2")))
    change_local_switches(driver, health_check_enabled=False)
    for _ in range(20):
        run_fault_free(driver, 5.0)
        driver.ask(beat())
    assert driver.health(A0) == [True, True]
    change_local_switches(driver, health_check_white_list=(A0,))
    run_fault_free(driver, 5.1)
    assert driver.ips(A0) == ["10.0.0.1"]


def test_metrics_count_empty_services_and_ownership() -> None:
    driver = steady_node(make_datum(A0, "10.0.0.1"), make_datum(B1, "10.0.0.2", "10.0.0.3"))
    driver.ask(PutService(service=Service(namespace="other", name="g@@made"), is_new=True))
    driver.ask(deregister(A0))
    metrics = driver.ask(ReadMetrics())
    assert isinstance(metrics, MetricsAnswer)
    assert (metrics.services, metrics.instances) == (3, 2)
    owned = [name for name in (A0, B1, "g@@made") if driver.owner(name) == driver.own]
    assert metrics.services_owned == len(owned)
    assert metrics.instances_owned == (2 if B1 in owned else 0)
