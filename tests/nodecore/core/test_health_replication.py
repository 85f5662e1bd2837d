"""How the health of persistent instances spreads from the responsible node to its peers (R19)."""

import pytest
from msgspec.structs import replace

from cutheal.nodecore.core.model.datum_keys import persistent_key
from cutheal.nodecore.core.model.events import RecordsApplied
from cutheal.nodecore.core.model.messages import Accepted, InstanceHealth
from cutheal.nodecore.core.model.records import Checker, CheckerKind, Instances
from tests.nodecore.core.builders import A0, B1, S1, S2, S3, make_instance
from tests.nodecore.core.driver import Driver
from tests.nodecore.core.health_check_helpers import (
    OPEN,
    REFUSED,
    answer_as_nodecore_peers,
    finish_check,
    finish_checks,
    healthy,
    node_with_checks,
    set_checker,
    take_probes,
)

pytestmark = pytest.mark.requirement("R19")


def take_health_messages(driver: Driver, *members: str) -> dict[str, list[InstanceHealth]]:
    """Acknowledge and return the health messages to each member since the last call."""
    messages: dict[str, list[InstanceHealth]] = {member: [] for member in members}
    for call, message in driver.take_calls(InstanceHealth):
        messages[call.target].append(message)
        driver.respond(call, Accepted())
    return messages


def health_of(value: bool, service: str = A0, ip: str = "10.0.0.7") -> InstanceHealth:
    return InstanceHealth(((persistent_key("public", service), (((ip, 80, "DEFAULT"), value),)),))


def test_health_is_sent_on_change_and_every_period() -> None:
    """Nacos servers are not sent any, because they do not know the message."""
    driver = node_with_checks()
    answer_as_nodecore_peers(driver, S2)
    take_health_messages(driver, S2)
    finish_checks(driver, REFUSED)
    assert take_health_messages(driver, S2) == {S2: [health_of(False)]}
    driver.run(6.0)
    assert health_of(False) in take_health_messages(driver, S2)[S2]


def test_health_is_not_sent_before_the_first_check() -> None:
    """After a restart, a node knows only the health from the registration."""
    driver = node_with_checks(ips=("10.0.0.7", "10.0.0.8"))
    answer_as_nodecore_peers(driver, S2)
    take_health_messages(driver, S2)
    driver.run(5.0)
    assert take_health_messages(driver, S2) == {S2: []}
    running = take_probes(driver)
    finish_check(driver, running[0], OPEN)
    driver.run(5.0)
    ip = running[0].target.partition(":")[0]
    assert take_health_messages(driver, S2)[S2][0] == health_of(True, ip=ip)


def test_change_during_a_message_in_flight_is_sent_afterward() -> None:
    driver = node_with_checks()
    answer_as_nodecore_peers(driver, S2)
    take_health_messages(driver, S2)
    finish_checks(driver, REFUSED, OPEN, OPEN, OPEN)
    ((call, first),) = driver.take_calls(InstanceHealth)
    assert first == health_of(False)
    driver.fail(call)
    ((call, second),) = driver.take_calls(InstanceHealth)
    assert second == health_of(True)


def test_health_is_accepted_only_from_the_owner() -> None:
    """Two nodes that disagree about the owner thus cannot overwrite each other."""
    driver = node_with_checks(B1)
    driver.receive(S3, health_of(False, B1))
    assert healthy(driver, B1) == [True]
    driver.receive(S2, health_of(False, B1))
    assert healthy(driver, B1) == [False]
    driver.receive(S2, health_of(True, B1, ip="10.9.9.9"))
    assert healthy(driver, B1) == [False]
    driver.receive(S2, health_of(False))
    driver.receive(S1, health_of(True, B1))
    assert healthy(driver, B1) == [False]


def test_health_in_an_unchecked_cluster_comes_only_from_the_log() -> None:
    """Earlier check results and messages from an outdated owner have no effect, so all nodes agree."""
    driver = node_with_checks(B1)
    driver.receive(S2, health_of(False, B1))
    set_checker(driver, Checker(kind=CheckerKind.NONE), B1)
    assert healthy(driver, B1) == [True]
    driver.receive(S2, health_of(False, B1))
    assert healthy(driver, B1) == [True]
    instance = replace(make_instance(B1, "10.0.0.7"), ephemeral=False, said_healthy=False)
    driver.feed(RecordsApplied(((persistent_key("public", B1), Instances((instance,))),)))
    assert healthy(driver, B1) == [False]
