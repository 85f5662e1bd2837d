"""A closed-loop load generator for nodecore's client API, and the requests that it sends.

One thread sends pre-encoded requests over keep-alive connections, so the generator costs as little as Python
allows, and the same for a subject and its baseline. Instances live for an hour without a heartbeat, so that
none expires during a measurement.
"""

import socket
import statistics
import time
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from http import HTTPStatus
from itertools import cycle, islice
from urllib.parse import urlencode

from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.http.wire import ResponseReader, http_request
from cutheal.harness.nodecore_program.client import Instance, grouped_name

SOCKET_TIMEOUT_REAL_S = 30.0
ROUND_TRIPS = 100

HOUR_MS = str(3600 * 1000)
LONG_TIMEOUTS = (("preserved.heart.beat.timeout", HOUR_MS), ("preserved.ip.delete.timeout", HOUR_MS))
PORT = 8080
REGISTER_TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True)
class RequestTimings:
    """The total duration of all requests and the latency of each, in wall-clock seconds."""

    took_real_s: float
    latencies_real_s: list[float]


def send_all(address: str, requests: Iterable[bytes], connections: int) -> RequestTimings:
    """Send the requests over concurrent connections, and wait for all responses.

    Raises:
        ConditionNotMet: A status was not 200, a connection closed, or a response timed out.
    """
    latencies: list[float] = []
    in_flight: deque[tuple[ResponseReader, float]] = deque()

    def read_oldest() -> ResponseReader:
        """Read the response to the oldest request, and return its connection, which is now free."""
        connection, sent_at = in_flight.popleft()
        try:
            status, body = connection.read()
        except (OSError, ValueError) as error:
            raise ConditionNotMet(f"{address} did not respond: {error}") from error
        if status != HTTPStatus.OK:
            raise ConditionNotMet(f"{address} returned {status}: {body[:500].decode(errors='replace')}")
        latencies.append(time.monotonic() - sent_at)
        return connection

    with ExitStack() as stack:
        free = [ResponseReader(stack.enter_context(connect(address))) for _ in range(connections)]
        started_at = time.monotonic()
        for request in requests:
            connection = free.pop() if free else read_oldest()
            in_flight.append((connection, time.monotonic()))
            connection.connection.sendall(request)
        while in_flight:
            read_oldest()
        return RequestTimings(time.monotonic() - started_at, latencies)


def round_trip_ms(address: str, requests: Sequence[bytes]) -> float:
    """Return the median latency of `ROUND_TRIPS` sequential requests."""
    timings = send_all(address, islice(cycle(requests), ROUND_TRIPS), 1)
    return statistics.median(timings.latencies_real_s) * 1000


def connect(address: str, existing_socket: socket.socket | None = None) -> socket.socket:
    """Connect `existing_socket`, or a new socket, to an address, and set TCP_NODELAY."""
    connection = existing_socket or socket.socket()
    connection.settimeout(SOCKET_TIMEOUT_REAL_S)
    connection.connect(socket_address(address))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def long_lived_instance(ip: str) -> Instance:
    """Return an instance that lives for an hour, because a normal one could expire on a busy machine."""
    return Instance(ip, PORT, metadata=LONG_TIMEOUTS)


def register(cluster: Cluster, node: Node, service: str, instance: Instance) -> None:
    """Register an instance as a client does (R21), retrying while the node refuses a redirect."""
    cluster.wait_until(
        lambda: node.api.register(service, instance),
        lambda result: result is None,
        within_s=REGISTER_TIMEOUT_S,
    )


def service_name(number: int) -> str:
    """Return the name of the service with this number, without its group."""
    return f"Bench{number}"


def instance_ip(number: int) -> str:
    """Return the IP address of the instance with this number. The first 2**24 addresses are distinct."""
    return f"10.{number >> 16 & 255}.{number >> 8 & 255}.{number & 255}"


def register_request(service: str, instance: int) -> bytes:
    """Build the HTTP request that registers a long-lived instance."""
    metadata = ",".join(f"{name}={value}" for name, value in LONG_TIMEOUTS)
    return _request("POST", "", _instance_parameters(service, instance) | {"metadata": metadata})


def beat_request(service: str, instance: int) -> bytes:
    """Build the HTTP request for an instance's light heartbeat, which has no body."""
    return _request("PUT", "/beat", _instance_parameters(service, instance))


def list_request(service: str, _instance: int) -> bytes:
    """Build the HTTP request that lists a service. The signature matches that of the other builders."""
    return _request("GET", "/list", {"serviceName": grouped_name(service)})


def _request(method: str, path: str, parameters: dict[str, object]) -> bytes:
    return http_request(method, f"/nacos/v1/ns/instance{path}?{urlencode(parameters)}")


def _instance_parameters(service: str, instance: int) -> dict[str, object]:
    return {"serviceName": grouped_name(service), "ip": instance_ip(instance), "port": PORT}
