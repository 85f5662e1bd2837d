"""The service statuses that tell a Nacos server about unhealthy instances (R15)."""

import pytest

from cutheal.nodecore.core.model.answers import RefusedAnswer
from cutheal.nodecore.core.model.messages import Accepted, Pull, ServiceStatus
from tests.nodecore.core.builders import A0, S1, S2, S3, beat, key, make_instance, register
from tests.nodecore.core.driver import Driver, run_fault_free, steady_node

EMPTY_STATUS = ServiceStatus(namespace="public", checksums=())
SHORT_TIMEOUT = (("preserved.heart.beat.timeout", "4000"), ("preserved.ip.delete.timeout", "3600000"))

pytestmark = pytest.mark.requirement("R15")


def exchange_statuses(driver: Driver) -> list[ServiceStatus]:
    """Send a status from S2, and return the node's replies after acknowledging them."""
    assert driver.receive(S2, EMPTY_STATUS) == Accepted()
    calls = driver.take_calls(ServiceStatus, S2)
    for call, _ in calls:
        driver.respond(call, Accepted())
    return [message for _, message in calls]


def add_unhealthy_instance(driver: Driver) -> None:
    driver.ask(register(make_instance(metadata=SHORT_TIMEOUT)))
    run_fault_free(driver, 10.0)
    assert driver.health(A0) == [False]


def test_no_status_is_sent_for_healthy_services_or_unprompted() -> None:
    driver = steady_node()
    driver.ask(register(make_instance()))
    assert exchange_statuses(driver) == []
    add_unhealthy_instance(driver)
    assert driver.take_calls(ServiceStatus) == []


def test_unhealthy_service_is_reported_until_two_rounds_after_it_recovers() -> None:
    """One message after the recovery would not be enough, because it could be lost."""
    driver = steady_node()
    add_unhealthy_instance(driver)
    for _ in range(5):
        (message,) = exchange_statuses(driver)
        assert message.namespace == "public"
        assert message.checksums == ((A0, driver.node._parts.replica.store.checksum(key(A0))),)
    driver.ask(beat())
    assert driver.health(A0) == [True]
    assert [len(exchange_statuses(driver)) for _ in range(4)] == [1, 1, 0, 0]


def test_healthy_service_is_reported_for_two_rounds_after_a_pull() -> None:
    driver = steady_node()
    driver.ask(register(make_instance()))
    assert exchange_statuses(driver) == []
    driver.receive("", Pull((key(A0),)))
    assert [len(exchange_statuses(driver)) for _ in range(3)] == [1, 1, 0]


def test_only_one_status_per_member_is_in_flight() -> None:
    driver = steady_node()
    add_unhealthy_instance(driver)
    driver.receive(S2, EMPTY_STATUS)
    ((call, _),) = driver.take_calls(ServiceStatus)
    driver.receive(S2, EMPTY_STATUS)
    assert driver.take_calls(ServiceStatus) == []
    driver.fail(call)
    assert len(exchange_statuses(driver)) == 1
    driver.receive(S3, EMPTY_STATUS)
    assert [call.target for call, _ in driver.take_calls(ServiceStatus)] == [S3]


@pytest.mark.parametrize("source", ["10.9.9.9:1", S1, ""])
def test_status_from_a_non_peer_is_refused(source: str) -> None:
    driver = steady_node()
    add_unhealthy_instance(driver)
    refused = driver.receive(source, EMPTY_STATUS)
    assert isinstance(refused, RefusedAnswer)
    assert refused.status == 400
    assert driver.take_calls(ServiceStatus) == []
