"""Runs the unmodified Nacos Python client (nacos-sdk-python 1.0.0) against a cluster, through links."""

import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any, TypeGuard

import nacos
import pytest
from nacos.exception import NacosRequestException
from nacos.listener import SubscribeListener

from cutheal.harness.cluster import Cluster
from cutheal.harness.nodecore_program.agent import Agent
from cutheal.harness.nodecore_program.client import grouped_name

pytestmark = [
    pytest.mark.requirement("R21"),
    # A report delayed on a loaded machine would fail a forwarded write, and this client does not retry.
    pytest.mark.cluster(nodes=2, config={"timings.report_timeout_s": 100}),
    # The client uses a deprecated SSL context and leaves responses to the garbage collector.
    pytest.mark.filterwarnings("ignore:ssl:DeprecationWarning", "ignore::ResourceWarning"),
]

SERVICE = "orders0"
"""The first server owns this service. The client prefers that server, so it reads its own writes."""
IP, PORT = "10.7.0.1", 8080
BEAT_REAL_S = 0.1
"""Well below the 15 scaled seconds (0.75 s of wall-clock time) after which an instance is unhealthy."""


@pytest.fixture
def agent(cluster: Cluster) -> Agent:
    """Return the agent whose links the client uses, so that tests can cut them."""
    return cluster.agent("P1", subscribes=["unrelated"])


@pytest.fixture
def client(agent: Agent, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """Yield a client that is configured with the links to all nodes."""
    monkeypatch.setenv("NO_PROXY", "*")
    sdk = nacos.NacosClient(
        ",".join(address for _, address in agent.plan.servers), namespace="public", logDir=str(tmp_path)
    )
    yield sdk
    sdk.stop_subscribe()
    cancel_polls()
    for task in sdk.heartbeats.values():
        task.stop()
    for task in sdk.heartbeats.values():
        task.join(10)


def cancel_polls() -> None:
    """Cancel all poll timers. A poll that is running when the client stops still schedules the next one."""
    while polls := [thread for thread in threading.enumerate() if is_poll(thread)]:
        for poll in polls:
            poll.cancel()
            poll.join()


def is_poll(thread: threading.Thread) -> TypeGuard[threading.Timer]:
    return isinstance(thread, threading.Timer) and thread.function.__module__ == "nacos.timer"


def ips(listed: dict[str, Any]) -> list[str]:
    return sorted(f"{host['ip']}:{host['port']}" for host in listed["hosts"])


def listed(client: Any, **more: Any) -> dict[str, Any]:
    found: dict[str, Any] = client.list_naming_instance(SERVICE, **more)
    return found


def test_registered_instance_is_listed_by_all_nodes(cluster: Cluster, client: Any) -> None:
    """The client needs the exact body `ok`, and expects service names without their group."""
    assert client.add_naming_instance(SERVICE, IP, PORT, cluster_name="c1", metadata={"zone": "a,b"}) is True
    for node in cluster.nodes:
        cluster.wait_until(
            lambda node=node: [(i.ip, i.cluster) for i in node.api.instances(SERVICE)],  # type: ignore[misc]
            [(IP, "c1")],
            within_s=20,
        )
    found = listed(client)
    assert (found["name"], found["dom"]) == (grouped_name(SERVICE), SERVICE)
    (host,) = found["hosts"]
    assert (host["serviceName"], host["metadata"]) == (SERVICE, {"zone": "a,b"})
    assert ips(listed(client, clusters="c1,c2")) == [f"{IP}:{PORT}"]
    assert ips(listed(client, clusters="c2")) == []
    assert ips(listed(client, group_name="other")) == []


def test_heartbeats_register_an_instance_and_keep_it_alive(cluster: Cluster, client: Any) -> None:
    """A full beat registers an unknown instance. The node dictates the interval."""
    response = client.send_heartbeat(SERVICE, IP, PORT, metadata={"a": "b"})
    assert (response["code"], response["clientBeatInterval"]) == (10200, 5000 * cluster.time_scale)
    client.add_naming_instance(SERVICE, IP, PORT + 1, cluster_name="DEFAULT", heartbeat_interval=BEAT_REAL_S)
    s1, _ = cluster.nodes
    cluster.wait_until(
        lambda: [(i.port, i.healthy) for i in s1.api.instances(SERVICE)], [(PORT + 1, True)], within_s=60
    )
    assert client.remove_naming_instance(SERVICE, IP, PORT + 1) is True
    cluster.wait_until(lambda: s1.api.instances(SERVICE), [], within_s=60)


def test_missing_cluster_name_is_sent_as_the_string_none(client: Any) -> None:
    """The client also capitalizes booleans."""
    assert client.add_naming_instance(SERVICE, IP, PORT, enable=True, healthy=True) is True
    (host,) = listed(client, healthy_only=True)["hosts"]
    assert host["clusterName"] == "None"
    assert client.add_naming_instance(SERVICE, IP, PORT, enable=False) is True
    assert listed(client)["hosts"] == []


def test_instance_can_be_modified_and_read(client: Any) -> None:
    """The client sends both `cluster` and `clusterName` but no group, and does not fail over after a 404."""
    client.add_naming_instance(SERVICE, IP, PORT, cluster_name="DEFAULT")
    assert client.modify_naming_instance(
        SERVICE, IP, PORT, cluster_name="DEFAULT", weight=3.5, metadata={"k": "v"}
    )
    found = client.get_naming_instance(SERVICE, IP, PORT, "DEFAULT")
    assert (found["weight"], found["metadata"], found["service"]) == (3.5, {"k": "v"}, grouped_name(SERVICE))
    with pytest.raises(nacos.NacosException, match="404"):
        client.get_naming_instance("nobody", IP, PORT, "DEFAULT")


@pytest.mark.requirement("R20")
def test_subscriber_sees_additions_and_deletions_by_polling(cluster: Cluster, client: Any) -> None:
    """This client receives no pushes."""
    received: list[tuple[str, str]] = []
    client.add_naming_instance(
        SERVICE, "10.7.0.9", PORT, cluster_name="DEFAULT", heartbeat_interval=BEAT_REAL_S
    )

    def listener(event: str, found: Any) -> None:
        received.append((event, found.instance["ip"]))

    client.subscribe(SubscribeListener(listener, "test"), 0.05, SERVICE)
    cluster.wait_until(
        lambda: client.subscribed_local_manager.get_local_instances(SERVICE), bool, within_s=60
    )
    client.add_naming_instance(SERVICE, IP, PORT, cluster_name="DEFAULT", heartbeat_interval=BEAT_REAL_S)
    cluster.wait_until(lambda: received, lambda events: ("ADDED", IP) in events, within_s=60)
    client.remove_naming_instance(SERVICE, IP, PORT)
    cluster.wait_until(lambda: received, lambda events: ("DELETED", IP) in events, within_s=60)


def test_client_fails_over_from_a_partitioned_server(cluster: Cluster, agent: Agent, client: Any) -> None:
    s1, s2 = cluster.nodes
    client.set_options(default_timeout=2)  # The server that is not cut off has to respond in this time.
    for cut in ("blackhole", "refuse"):
        for node in (s1, s2):
            with cluster.partition([node], [agent], cut=cut):
                assert client.add_naming_instance(f"orders-{cut}-{node.name}", IP, PORT) is True
    for node in (s1, s2):
        cluster.wait_until(
            lambda node=node: len(node.api.instances("orders-refuse-s2")),  # type: ignore[misc]
            1,
            within_s=20,
        )


def test_isolated_client_raises_and_recovers_after_the_heal(
    cluster: Cluster, agent: Agent, client: Any
) -> None:
    """Recovery needs no restart (R24)."""
    with cluster.isolate(agent, cut="refuse"), pytest.raises(NacosRequestException):
        client.add_naming_instance(SERVICE, IP, PORT)
    assert client.add_naming_instance(SERVICE, IP, PORT) is True
