"""A client for requests to NATS, whose command-line tool is not installed with the server."""

import json
import secrets
from collections.abc import Iterable, Iterator
from io import BufferedRWPair
from typing import Any

from cutheal import HttpClient, NodePlan
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.transport import connection, receive, send

CONNECT = {"verbose": False, "headers": True, "no_responders": True}


class NatsWire:
    """The `node.api` of `Nats`. `monitor` is a client for the monitoring port.

    Example:
        assert node.api.request("$JS.API.STREAM.INFO.orders")["state"]["messages"] == 1
        assert node.api.monitor.get("/varz").json()["connections"] == 0
    """

    def __init__(self, monitor_port: int, node: NodePlan) -> None:
        self._node = node
        self.name = node.name
        self.monitor = HttpClient(f"http://{node.host}:{monitor_port}")

    def close(self) -> None:
        """Close the connections to the monitoring port."""
        self.monitor.close()

    def request(self, subject: str, body: object = None) -> Any:
        """Send JSON to JetStream, and return its response. Raises ServerError if that is an error."""
        (response,) = self.request_each(subject, [body])
        if "error" in response:
            raise ServerError(f"{self._node.address}: {subject}: {response['error']['description']}")
        return response

    def request_each(self, subject: str, bodies: Iterable[object]) -> Iterator[Any]:
        """Send several requests on one connection, and yield the responses, including errors."""
        inbox = f"_INBOX.{secrets.token_hex(8)}"
        with connection(self._node.host, self._node.port) as stream:
            send(stream, f"CONNECT {json.dumps(CONNECT)}\r\nSUB {inbox}.* 1\r\n".encode())
            for number, body in enumerate(bodies):
                payload = b"" if body is None else json.dumps(body).encode()
                reply_to = f"{inbox}.{number}"
                send(stream, f"PUB {subject} {reply_to} {len(payload)}\r\n".encode() + payload + b"\r\n")
                yield self._response(stream, reply_to)

    def _response(self, stream: BufferedRWPair, reply_to: str) -> Any:
        while line := stream.readline().decode():
            kind, *fields = line.split()
            if kind == "PING":
                send(stream, b"PONG\r\n")
            elif kind == "INFO" and json.loads(line.removeprefix(kind)).get("tls_required"):
                raise ServerError(
                    f"{self._node.address}: the server requires TLS, which cutheal does not use"
                )
            elif kind == "-ERR":
                raise ServerError(f"{self._node.address}: {line.strip()}")
            elif kind in ("MSG", "HMSG"):
                message = receive(stream, int(fields[-1]) + 2)
                if fields[0] != reply_to:  # A deposed leader has responded to an earlier request too.
                    continue
                if kind == "HMSG":
                    raise ServerError(f"{self._node.address}: no server responds to the subject")
                return json.loads(message)
        raise ConnectionError("the server closed the connection")
