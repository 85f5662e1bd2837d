"""A fake Nacos 1.4.2 server that reproduces the observed peer protocol of the real one.

It shares no code with nodecore; its data formats are in nacos_formats.py. It is passive: the test triggers
each report, verify and load, and finds the received requests in `received`. Unlike nodecore, it replicates no
deletes, sends no ring, and aborts a verify that contains a key which it believes it owns. As the only
Nacos server of its cluster, it has no Raft majority, and fails writes of services and persistent instances.
"""

import json
import threading
from collections.abc import Mapping
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlencode, urlsplit

import requests

from cutheal.harness.faults.node_links import socket_address
from tests.doubles.nacos_formats import instance_of, key_of, md5_of, name_of, owner_of, stored_weight

DISTRO = "/nacos/v1/ns/distro"
REPORT = "/nacos/v1/core/cluster/report"
STATUS = "/nacos/v1/ns/service/status"
INSTANCE = "/nacos/v1/ns/instance"
CALL_REAL_S = 30.0
"""The timeout of outgoing calls, which allows for a loaded machine."""


@dataclass(frozen=True, slots=True)
class ReceivedRequest:
    """A received request, with lowercase header names."""

    method: str
    path: str
    query: Mapping[str, str]
    headers: Mapping[str, str]
    body: bytes


class FakeNacos(ThreadingHTTPServer):
    """A fake Nacos server that listens on `address`. `members` lists the whole cluster, including itself."""

    daemon_threads = False

    def __init__(self, address: str, members: list[str]) -> None:
        super().__init__(socket_address(address), _Handler)
        self.address = address
        self.members = members
        self.ring = [address]
        self.data: dict[str, list[dict[str, Any]]] = {}
        self.received: list[ReceivedRequest] = []
        self._lock = threading.RLock()
        self._session = requests.Session()
        self._session.trust_env = False

    def server_close(self) -> None:
        """Close the server. This waits for the nodes to close their connections."""
        super().server_close()
        self._session.close()

    # Actions that the test triggers.

    def owner(self, service: str) -> str:
        return owner_of(service, self.ring)

    def ips(self, service: str) -> list[str]:
        """Return the IPs of a grouped service name in the `public` namespace."""
        with self._lock:
            return sorted(entry["ip"] for entry in self.data.get(key_of(service), []))

    def health(self, service: str) -> dict[str, bool]:
        """Return the health of each IP of a grouped service name in the `public` namespace."""
        with self._lock:
            return {entry["ip"]: entry["healthy"] for entry in self.data.get(key_of(service), [])}

    def requests_to(self, method: str, path: str) -> list[ReceivedRequest]:
        """Return the requests received so far with this method and path."""
        with self._lock:
            return [h for h in self.received if (h.method, h.path) == (method, path)]

    def report_to_all(self) -> list[Any]:
        """Send the periodic report to all members, mark them UP, and return each response's `data`."""
        responses = []
        for member in self._others():
            headers = {"Nacos-Server": "1.4.2", "User-Agent": "Apache-HttpAsyncClient/4.1.3"}
            body = self._call("POST", member, REPORT, json=self._member(), headers=headers).json()
            responses.append(body["data"])
            self._mark_up(member)
        return responses

    def verify_to_all(self) -> None:
        """Send the checksums of the owned services, if there are any, without a ring header."""
        with self._lock:
            owned = {k: md5_of(v) for k, v in self.data.items() if self.owner(name_of(k)) == self.address}
        for member in self._others() if owned else []:
            path = f"{DISTRO}/checksum?source={self.address}"
            response = self._call("PUT", member, path, json=owned, headers=_PEER)
            assert (response.status_code, response.text) == (200, "ok")

    def sync_to_all(self, key: str) -> None:
        """Send a changed list, with the false gzip header that Nacos sends."""
        headers = _PEER | {"Content-Encoding": "gzip", "Content-Type": "application/json;charset=UTF-8"}
        for member in self._others():
            sent = json.dumps(self._datums([key])).encode()
            response = self._call("PUT", member, f"{DISTRO}/datum", data=sent, headers=headers)
            assert (response.status_code, response.text) == (200, "ok")

    def status_to_all(self) -> None:
        """Send the health checksums of the owned services, even if there are none."""
        with self._lock:
            owned = {name_of(k): "c" for k in self.data if self.owner(name_of(k)) == self.address}
        statuses = json.dumps({"namespaceId": "public", "serviceName2Checksum": owned})
        for member in self._others():
            params = {"clientIP": self.address, "statuses": statuses}
            response = self._call("POST", member, STATUS, json=params, headers=_PEER)
            assert (response.status_code, response.text) == (200, "ok")

    def time_out_clients(self, service: str) -> None:
        """Mark a service's instances unhealthy and tell no member, as Nacos does while it is isolated."""
        with self._lock:
            for entry in self.data[key_of(service)]:
                entry["healthy"] = False

    def load_from(self, member: str) -> None:
        """Load a snapshot from a member, as Nacos does at startup."""
        headers = _PEER | {"Request-Source": self.address, "Content-Type": _FORM}
        response = self._call("GET", member, f"{DISTRO}/datums?encoding=UTF-8&nofix=1", headers=headers)
        self._store(response.json())

    def request(self, method: str, parameters: dict[str, str], agent: str = "curl/8") -> tuple[int, str]:
        return self._write(method, parameters, {"user-agent": agent, "host": self.address})

    # Handlers for requests from other members.

    def handle(self, request: ReceivedRequest) -> tuple[int, str, bytes]:  # noqa: PLR0911  one return per request
        """Return the status, content type and body of the response to a request."""
        with self._lock:
            self.received.append(request)
        match request.method, request.path:
            case "POST", "/nacos/v1/core/cluster/report":
                return self._on_report(json.loads(request.body))
            case "PUT", "/nacos/v1/ns/distro/datum":
                return self._put_datum(json.loads(request.body))
            case "GET", "/nacos/v1/ns/distro/datum":
                keys = json.loads(request.body)["keys"].split(",")
                return 200, _OCTETS, json.dumps(self._datums(keys)).encode()
            case "GET", "/nacos/v1/ns/distro/datums":
                return 200, _OCTETS, json.dumps(self._datums(list(self.data))).encode()
            case "PUT", "/nacos/v1/ns/distro/checksum":
                self._on_verify(request.query["source"], json.loads(request.body))
                return 200, _TEXT, b"ok"
            case "POST", "/nacos/v1/ns/service/status":
                params = json.loads(request.body)
                self._on_status(params["clientIP"], json.loads(params["statuses"]))
                return 200, _TEXT, b"ok"
            case "POST" | "PUT" | "DELETE", "/nacos/v1/ns/instance":
                form = parse_qs(request.body.decode(), keep_blank_values=True)
                params = dict(request.query) | {name: values[0] for name, values in form.items()}
                status, text = self._write(request.method, params, request.headers)
                return status, _TEXT, text.encode()
            case "POST" | "DELETE", "/nacos/v1/ns/service":
                return 500, _TEXT, _NO_MAJORITY.encode()
            case _:
                return 501, _JSON, b'{"status":501,"message":"no such api"}'

    def _on_report(self, member: dict[str, Any]) -> tuple[int, str, bytes]:
        sender = member.get("address") or f"{member['ip']}:{member['port']}"
        if sender in self.members:
            self._mark_up(sender)
        known = "true" if sender in self.members else "false"
        return 200, _JSON, json.dumps({"code": 200, "message": None, "data": known}).encode()

    def _put_datum(self, sent: dict[str, Any]) -> tuple[int, str, bytes]:
        if not sent:
            return 500, _TEXT, b"caused: receive empty entity!;"
        self._store(sent)
        return 200, _TEXT, b"ok"

    def _on_verify(self, source: str, sums: dict[str, str]) -> None:
        if any(self.owner(name_of(key)) == self.address for key in sums):
            return
        with self._lock:
            differs = [key for key in sums if key not in self.data or md5_of(self.data[key]) != sums[key]]
            gone = [key for key in self.data if self.owner(name_of(key)) == source and key not in sums]
            for key in gone:
                del self.data[key]
        if differs:
            headers = {"User-Agent": "Apache-HttpClient/4.5 (Java/17.0.15)"}
            body = json.dumps({"keys": ",".join(differs)})
            self._store(self._call("GET", source, f"{DISTRO}/datum", data=body, headers=headers).json())

    def _write(self, method: str, params: dict[str, str], headers: Mapping[str, str]) -> tuple[int, str]:
        service = (
            params["serviceName"]
            if "@@" in params["serviceName"]
            else f"DEFAULT_GROUP@@{params['serviceName']}"
        )
        owner = self.owner(service)
        if owner == self.address:
            if params.get("ephemeral") == "false":
                return 500, _NO_MAJORITY
            self._change(method, service, params)
            return 200, "ok"
        if "Nacos-Server" in headers.get("user-agent", ""):
            return 400, "receive invalid redirect request from peer 127.0.0.1"
        query = urlencode(params | {"serviceName": service}) + "&encoding=UTF-8&nofix=1"
        sent = dict(headers) | _PEER | {"Request-Source": self.address, "content-type": _FORM}
        sent.pop("User-Agent")
        sent |= {"user-agent": "Nacos-Server:1.4.2"}
        response = self._call(method, owner, f"{INSTANCE}?{query}", headers=sent)
        return response.status_code, response.text

    def _change(self, method: str, service: str, params: dict[str, str]) -> None:
        key = key_of(service)
        with self._lock:
            others = [
                e
                for e in self.data.get(key, [])
                if (e["ip"], str(e["port"])) != (params["ip"], params["port"])
            ]
            self.data[key] = others if method == "DELETE" else [*others, instance_of(service, params)]
        self.sync_to_all(key)

    def _store(self, sent: dict[str, Any]) -> None:
        """Store lists, but keep the health of known instances, which only status messages change."""
        with self._lock:
            for key, datum in sent.items():
                known = {e["instanceId"]: e["healthy"] for e in self.data.get(key, [])}
                listed = datum["value"]["instanceList"]
                self.data[key] = [e | {"healthy": known.get(e["instanceId"], e["healthy"])} for e in listed]
                for entry in self.data[key]:
                    entry["weight"] = stored_weight(entry["weight"])

    def _on_status(self, source: str, params: dict[str, Any]) -> None:
        """Request each service's statuses, as Nacos does because our checksums never match its own."""
        for service in params["serviceName2Checksum"]:
            key = f"{params['namespaceId']}##{service}"
            path = f"{INSTANCE}/statuses?{urlencode({'key': key})}&encoding=UTF-8&nofix=1"
            statuses = dict(
                ip.split("_") for ip in self._call("GET", source, path, headers=_PEER).json()["ips"]
            )
            with self._lock:
                for entry in self.data.get(key_of(service, params["namespaceId"]), []):
                    entry["healthy"] = statuses.get(f"{entry['ip']}:{entry['port']}") == "true"

    def _datums(self, keys: list[str]) -> dict[str, Any]:
        with self._lock:
            return {
                key: {"key": key, "value": {"instanceList": self.data[key]}, "timestamp": 1}
                for key in keys
                if key in self.data
            }

    def _mark_up(self, member: str) -> None:
        with self._lock:
            self.ring = sorted({*self.ring, member})

    def _others(self) -> list[str]:
        return [member for member in self.members if member != self.address]

    def _member(self) -> dict[str, Any]:
        ip, port = self.address.split(":")
        extended = {"lastRefreshTime": 1, "raftMetaData": {}, "raftPort": "7848", "version": "1.4.2"}
        named = {"ip": ip, "port": int(port), "state": "UP", "extendInfo": extended}
        return named | {"address": self.address, "failAccessCnt": 0}

    def _call(self, method: str, member: str, target: str, **options: Any) -> requests.Response:
        return self._session.request(method, f"http://{member}{target}", timeout=CALL_REAL_S, **options)


_NO_MAJORITY = "caused: no Raft leader;"
_FORM = "application/x-www-form-urlencoded;charset=UTF-8"
_JSON = "application/json;charset=UTF-8"
_TEXT = "text/plain;charset=UTF-8"
_OCTETS = "application/octet-stream;charset=UTF-8"
_PEER = {"User-Agent": "Nacos-Server:1.4.2", "Client-Version": "1.4.2"}


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: FakeNacos

    def parse_request(self) -> bool:
        """Handle the request here, so that every HTTP method is accepted."""
        if super().parse_request():
            parts = urlsplit(self.path)
            query = {n: v[0] for n, v in parse_qs(parts.query, keep_blank_values=True).items()}
            headers = {name.lower(): value for name, value in self.headers.items()}
            body = self.rfile.read(int(headers.get("content-length", 0)))
            status, kind, response = self.server.handle(
                ReceivedRequest(self.command, parts.path, query, headers, body)
            )
            self.send_response(status)
            self.send_header("Content-Type", kind)
            self.send_header("Content-Length", str(len(response)))
            self.end_headers()
            self.wfile.write(response)
        return False

    def log_message(self, *_args: Any) -> None:
        return
