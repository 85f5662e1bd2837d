"""Subscriptions, pushes and resends (R20)."""

import pytest

from cutheal.nodecore.config import Limits
from cutheal.nodecore.core.model.answers import SubscribersAnswer
from cutheal.nodecore.core.model.events import Push, PushAcked
from cutheal.nodecore.core.model.messages import SyncData, SyncDelete
from cutheal.nodecore.core.model.operations import ListInstances, ListSubscribers
from cutheal.nodecore.core.model.subscriber import Subscriber
from tests.nodecore.core.builders import (
    A0,
    B1,
    S2,
    beat,
    deregister,
    key,
    make_datum,
    make_instance,
    register,
    subscriber,
)
from tests.nodecore.core.driver import Driver, list_instances, run_fault_free, steady_node

pytestmark = pytest.mark.requirement("R20")


def pushes(driver: Driver) -> list[Push]:
    """Remove and return the pushes that the node has sent."""
    sent = [effect for effect in driver.effects if isinstance(effect, Push)]
    driver.effects = [effect for effect in driver.effects if not isinstance(effect, Push)]
    return sent


def ips(push: Push) -> list[str]:
    return [instance.ip for instance in push.listed.instances]


def subscribed(service: str = A0, *subscribers: Subscriber, limits: Limits | None = None) -> Driver:
    """Return a node with one instance of A0, and with these subscribers to `service`."""
    driver = steady_node(make_datum(A0, "10.0.0.1"), limits=limits)
    for client in subscribers or (subscriber(),):
        list_instances(driver, service, subscriber=client)
    return driver


def test_changes_within_100_ms_are_coalesced_into_one_push() -> None:
    driver = subscribed()
    driver.ask(register(make_instance(ip="10.0.0.2")))
    driver.run(0.05)
    driver.ask(register(make_instance(ip="10.0.0.3")))
    driver.run(0.04)
    assert pushes(driver) == []
    driver.run(0.02)
    (push,) = pushes(driver)
    assert ips(push) == ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
    assert push.subscriber == subscriber()
    driver.run(1.0)
    assert pushes(driver) == [], "once"


def test_every_kind_of_change_is_pushed() -> None:
    """This covers a peer's change and delete, a loss and recovery of health, and a deregistration."""
    driver = subscribed()

    def next_push(seconds: float = 0.2) -> list[tuple[str, bool]]:
        driver.run(seconds)
        (push,) = pushes(driver)
        driver.feed(PushAcked(port=9001, ref=push.ref))
        list_instances(driver, subscriber=subscriber())
        return [(instance.ip, instance.healthy) for instance in push.listed.instances]

    driver.receive(S2, SyncData((make_datum(A0, "10.0.0.1", "10.0.0.2"),)))
    assert next_push() == [("10.0.0.1", True), ("10.0.0.2", True)]
    driver.receive(S2, SyncDelete((key(A0),)))
    assert next_push() == []
    driver.ask(register(make_instance()))
    assert next_push() == [("10.0.0.1", True)]
    for _ in range(4):
        run_fault_free(driver, 5.0)
        list_instances(driver, subscriber=subscriber())
    assert next_push() == [("10.0.0.1", False)]
    driver.ask(beat())
    assert next_push() == [("10.0.0.1", True)]
    driver.ask(deregister(A0))
    assert next_push() == []


def test_push_is_limited_to_the_subscribed_namespace_service_and_clusters() -> None:
    unfiltered, filtered = subscriber(9001), subscriber(9002, clusters="c1, c2")
    driver = subscribed(A0, unfiltered, filtered)
    driver.ask(ListInstances(namespace="other", service=A0, subscriber=subscriber(9009)))
    driver.receive(S2, SyncData((make_datum(B1, "10.0.0.1"),)))
    driver.run(0.2)
    assert pushes(driver) == []
    driver.ask(register(make_instance(ip="10.0.0.5", cluster="c1")))
    driver.run(0.2)
    first, second = pushes(driver)
    assert (first.subscriber, ips(first)) == (unfiltered, ["10.0.0.1", "10.0.0.5"])
    assert (second.subscriber, ips(second)) == (filtered, ["10.0.0.5"])
    assert first.ref != second.ref


def test_unacknowledged_push_is_resent_once() -> None:
    driver = subscribed()
    driver.ask(register(make_instance(ip="10.0.0.2")))
    driver.run(0.2)
    (first,) = pushes(driver)
    driver.run(9.8)
    assert pushes(driver) == []
    driver.run(0.2)
    assert pushes(driver) == [first]
    driver.run(60.0)
    assert pushes(driver) == []
    assert [line["ref"] for line in driver.logged("push_not_acknowledged")] == [str(first.ref)]


def test_acknowledgment_with_the_right_port_and_reference_stops_resends() -> None:
    driver = subscribed()
    driver.ask(register(make_instance(ip="10.0.0.2")))
    driver.run(0.2)
    (push,) = pushes(driver)
    for port, ref in ((9002, push.ref), (9001, push.ref + 1), (9001, -1)):
        driver.feed(PushAcked(port=port, ref=ref))
    driver.run(10.0)
    assert pushes(driver) == [push], "none of these acknowledgments matched"
    driver.feed(PushAcked(port=9001, ref=push.ref))
    driver.feed(PushAcked(port=9001, ref=push.ref))
    driver.run(30.0)
    assert pushes(driver) == []
    assert driver.logged("push_not_acknowledged") == []


def test_newer_push_replaces_an_unacknowledged_one() -> None:
    """Otherwise, the resend would deliver an older list after a newer one."""
    driver = subscribed()
    refs = []
    for number in (2, 3):
        driver.ask(register(make_instance(ip=f"10.0.0.{number}")))
        driver.run(0.2)
        (push,) = pushes(driver)
        refs.append(push.ref)
    driver.run(11.0)
    (again,) = pushes(driver)
    assert again.ref == refs[1] > refs[0]
    assert ips(again) == ["10.0.0.1", "10.0.0.2", "10.0.0.3"]


def test_subscription_lapses_10_s_after_the_last_list_request() -> None:
    """Each request renews it. A lapsed subscription is hidden at once, and swept later."""
    driver = subscribed()
    driver.run(9.0)
    list_instances(driver, subscriber=subscriber())
    driver.run(9.95)
    driver.ask(register(make_instance(ip="10.0.0.2")))
    driver.run(0.15)
    assert pushes(driver) == [], "it lapsed while the change waited"
    list_instances(driver, subscriber=subscriber())
    driver.ask(register(make_instance(ip="10.0.0.3")))
    driver.run(0.15)
    assert len(pushes(driver)) == 1
    run_fault_free(driver, 40.0)
    request = ListSubscribers(namespace="public", service=A0)
    assert driver.ask(request) == SubscribersAnswer(request, ())
    assert driver.node._parts.pushes._subscribers == {}


def test_subscribers_get_a_longer_cache_time_than_polling_clients() -> None:
    driver = subscribed(A0, subscriber(9001))
    assert list_instances(driver).cache_s == 3.0
    assert list_instances(driver, subscriber=subscriber()).cache_s == 10.0
    assert list_instances(driver, subscriber=subscriber(agent="Nacos-Python-Client:v1.0.0")).cache_s == 3.0
    assert list_instances(driver, B1, subscriber=subscriber()).cache_s == 10.0, "even for an unknown service"
    driver.receive(S2, SyncData((make_datum(B1, "10.0.0.1"),)))
    driver.run(0.2)
    assert [push.listed.cache_s for push in pushes(driver)] == [10.0]


@pytest.mark.parametrize(
    ("agent", "pushed"),
    [
        ("Nacos-Java-Client:v1.4.6", True),
        ("Nacos-Java-Client:v1.0.0", True),
        ("Nacos-Java-Client:v0.0.9", False),
        ("Nacos-Java-Client", False),
        ("Nacos-Go-Client:v1.1.5", True),
        ("Nacos-C-Client:v1.0.11", False),
        ("Nacos-C-Client:v1.0.12", True),
        ("Nacos-CSharp-Client:v0.10.0-beta", True),
        ("Nacos-DNS:v0.4.3", True),
        ("Nacos-Python-Client:v1.0.0", False),
        ("cutheal-agent", False),
        ("", False),
    ],
)
def test_push_support_depends_on_the_user_agent_and_version(agent: str, pushed: bool) -> None:
    assert subscriber(agent=agent).supports_push is pushed


def test_subscriber_beyond_the_limit_has_to_poll() -> None:
    first, second = subscriber(9001), subscriber(9002)
    driver = subscribed(A0, first, limits=Limits(subscribers_max=1))
    assert list_instances(driver, subscriber=second).cache_s == 3.0
    assert list_instances(driver, subscriber=first).cache_s == 10.0
    answer = driver.ask(ListSubscribers(namespace="public", service=A0))
    assert isinstance(answer, SubscribersAnswer)
    assert answer.subscribers == (first,)


def test_references_increase_and_fit_in_a_javascript_number() -> None:
    """They stay below 2**53 even on a machine that has been up for a year."""
    driver = subscribed(A0, *(subscriber(port) for port in range(9001, 9010)))
    driver.ask(register(make_instance(ip="10.0.0.2")))
    driver.run(0.2)
    refs = [push.ref for push in pushes(driver)]
    assert refs == sorted(set(refs))
    driver.now += 366 * 86400.0
    driver.run(30.0)
    pushes(driver)
    list_instances(driver, subscriber=subscriber())
    driver.ask(register(make_instance(ip="10.0.0.3")))
    driver.run(0.2)
    assert [0 < push.ref < 2**53 for push in pushes(driver)] == [True]


def test_each_subscriber_counts_once_toward_the_limit() -> None:
    first, second = subscriber(9001), subscriber(9002)
    driver = subscribed(A0, first, first, second, limits=Limits(subscribers_max=2))
    assert driver.ask(ListSubscribers(namespace="public", service=A0)).subscribers == (first, second)
