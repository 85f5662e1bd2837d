"""UDP pushes to subscribers, and the handling of their acknowledgments (R20)."""

import gzip
import json
import socket
from collections.abc import Iterator
from typing import Any

import pytest

from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.nodecore.config import NodeConfig, Timings
from cutheal.nodecore.core.model.answers import Done, InstancesAnswer
from cutheal.nodecore.core.model.events import ClientRequest, NodeEffect, NodeEvent, Push, PushAcked, Reply
from cutheal.nodecore.core.model.operations import ReadMembers
from cutheal.nodecore.core.model.records import Instance
from cutheal.nodecore.core.model.subscriber import Subscriber
from cutheal.nodecore.errors import Malformed
from cutheal.nodecore.runtime.wire.push_packets import decode_ack
from tests.nodecore.runtime.application import WsgiClient, wsgi_client
from tests.nodecore.runtime.scripted import ScriptedCore, config, log_text, running

pytestmark = pytest.mark.requirement("R20")

WITHIN_S = 60.0
INSTANCE = "/nacos/v1/ns/instance"
LIST = "/nacos/v1/ns/instance/list"
JAVA = {"User-Agent": "Nacos-Java-Client:v1.4.6"}
LONG_LIVED = "preserved.heart.beat.timeout=3600000,preserved.ip.delete.timeout=3600000"
"""These tests send no heartbeats, and an instance that turned unhealthy would cause an extra push."""
A1: dict[str, object] = {"serviceName": "a", "ip": "10.0.0.1", "port": 80, "metadata": LONG_LIVED}


@pytest.fixture
def subscriber() -> Iterator[socket.socket]:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind(("127.0.0.1", 0))
        sock.settimeout(WITHIN_S)
        yield sock


@pytest.fixture
def client() -> Iterator[WsgiClient]:
    """Yield a client of an accelerated node whose subscriptions outlast a test on a loaded machine."""
    with wsgi_client(node_config=config(time_scale=0.02, timings=Timings(push_cache_s=3000))) as client:
        yield client


def subscribe(
    client: WsgiClient, sock: socket.socket, *, headers: dict[str, str] = JAVA, **more: object
) -> dict[str, Any]:
    """Subscribe to service `a` and return its instance list."""
    query = {"serviceName": "a", "clientIP": "127.0.0.1", "udpPort": sock.getsockname()[1], **more}
    listed: dict[str, Any] = client("GET", LIST, query, headers=headers).json()
    return listed


def receive(sock: socket.socket) -> tuple[dict[str, Any], tuple[str, int]]:
    """Return the next packet and its sender."""
    datagram, sender = sock.recvfrom(65_535)
    packet: dict[str, Any] = json.loads(gzip.decompress(datagram) if datagram[:1] == b"\x1f" else datagram)
    return packet, sender


def make_push(agent: str, instances: int, port: int = 9) -> Push:
    """Return a push of this many instances to a local subscriber."""
    entries = tuple(
        Instance(ip=f"10.0.{n // 250}.{n % 250}", port=80, service="g@@a") for n in range(instances)
    )
    listed = InstancesAnswer(
        namespace="public", service="g@@a", instances=entries, known=True, checksum="", cache_s=10.0
    )
    return Push(
        ref=7, subscriber=Subscriber(ip="127.0.0.1", port=port, agent=agent, clusters="c1"), listed=listed
    )


def test_malformed_datagrams_do_not_stop_pushes(client: WsgiClient, subscriber: socket.socket) -> None:
    subscribe(client, subscriber)
    client("POST", INSTANCE, A1)
    packet, node = receive(subscriber)
    for datagram in (
        b"",
        bytes(range(256)),
        b"[" * 4000,
        b'{"type":"push-ack"}',
        b'{"type":"push-ack","lastRefTime":null}',
        b'{"type":"push-ack","lastRefTime":-1}',
        b'{"type":"push-ack","lastRefTime":' + b"9" * 4000 + b"}",
        b'{"type":"push-ack","lastRefTime":12345}',
        b'{"type":{},"lastRefTime":%d}' % packet["lastRefTime"],
        b"x" * 60_000,
    ):
        subscriber.sendto(datagram, node)
    subscribe(client, subscriber)
    client("DELETE", INSTANCE, A1)
    wait_for(
        "the second change to be pushed",
        lambda: json.loads(receive(subscriber)[0]["data"])["hosts"],
        lambda hosts: hosts == [],
        WITHIN_S,
    )


@pytest.mark.parametrize(
    "datagram",
    [b"", b"ack", b"[]", b'{"type":"dom","lastRefTime":1}', b'{"lastRefTime":1}', b'{"type":"push-ack"}'],
)
def test_invalid_acknowledgment_raises_malformed(datagram: bytes) -> None:
    with pytest.raises(Malformed):
        decode_ack(datagram, 1)


def test_unreachable_subscriber_is_logged_and_does_not_affect_others(subscriber: socket.socket) -> None:
    """The kernel rejects a send to port 0."""
    port = subscriber.getsockname()[1]
    lost = Subscriber(ip="127.0.0.1", port=0, agent="")
    fits = make_push("Nacos-Java-Client:v1.4.6", 1, port)
    acked: list[PushAcked] = []

    def script(event: NodeEvent) -> list[NodeEffect]:
        match event:
            case ClientRequest(request_id=request_id):
                return [Push(ref=1, subscriber=lost, listed=fits.listed), fits, Reply(request_id, Done())]
            case PushAcked():
                acked.append(event)
        return []

    with running(ScriptedCore(script)) as runtime:
        runtime.submit(ReadMembers()).result(WITHIN_S)
        _, node = receive(subscriber)
        subscriber.sendto(b'{"type":"push-ack","lastRefTime":"7","data":""}', node)
        wait_for("the acknowledgement", lambda: acked, bool, WITHIN_S)
        assert log_text(runtime).count("event=push_not_sent") == 1
    assert acked == [PushAcked(port=port, ref=7)]


def test_client_without_push_support_gets_the_polling_interval(
    client: WsgiClient, subscriber: socket.socket
) -> None:
    assert subscribe(client, subscriber, udpPort=0)["cacheMillis"] == 60, "3 scaled seconds"
    assert subscribe(client, subscriber, headers={"User-Agent": "curl/8.0"})["cacheMillis"] == 60
    assert subscribe(client, subscriber, clientIP="")["cacheMillis"] == 60_000, (
        "the source address is the default"
    )


@pytest.mark.parametrize(
    ("given", "named"),
    [
        ({"udpPort": "many"}, "udpPort 0 65535 many"),
        ({"udpPort": "65536"}, "udpPort 0 65535 65536"),
        ({"clientIP": "my-laptop"}, "clientIP IP my-laptop"),
        ({"clusters": "c" * 600}, "clusters 512 600"),
    ],
)
def test_invalid_subscription_returns_400_naming_the_parameter(
    client: WsgiClient, given: dict[str, object], named: str
) -> None:
    response = client(
        "GET", LIST, {"serviceName": "a", "clientIP": "10.0.0.9", "udpPort": 9} | given, headers=JAVA
    )
    assert (response.status, response.missing_words(named)) == (400, [])


def test_a_node_without_subscribers_has_no_udp_socket() -> None:
    with running(ScriptedCore(), NodeConfig(name="s1")) as runtime:
        assert runtime.push_socket.thread.ident is None
