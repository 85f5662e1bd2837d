"""What all stores share: the HTTP routes, a journal on disk, and calls to peers.

Clients use `/keys/KEY` with JSON values, and `/keys` returns a node's own data. A peer that calls `NAME`
reaches the method `on_NAME`.
"""

import json
import threading
import uuid
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path

CALL_TIMEOUT_S = 0.5
SYNC_INTERVAL_S = 0.1
BATCH_CHARS = 1 << 20


class Unavailable(Exception):
    """A peer has not responded, so the outcome of a request is unknown."""


class NoSuchKey(Exception):
    """The request had no effect."""


def first_batch(records):
    """Return the first records, with at most one value beyond what a call can carry before its timeout."""
    batch, chars = [], 0
    for record in records:
        if chars >= BATCH_CHARS:
            break
        batch.append(record)
        chars += len(str(record.get("value")))
    return batch


class Replica:
    """A node. A store adds `apply(record)`, `change(key, value)`, `value(key)`, `keys()` and `sync(peer)`.

    The value None stands for a delete, and for a missing key.
    """

    def __init__(self, node):
        self.name = node.name
        self.links = dict(node.links)
        self.former = set()
        self.lock = threading.RLock()
        self.directory = Path(node.data_dir)
        identity_path = self.directory / "identity"
        if not identity_path.exists() or not identity_path.read_text():
            identity_path.write_text(f"{node.name}-{uuid.uuid4().hex[:8]}")
        self.identity = identity_path.read_text()
        """A node that has lost its data gets a new one."""
        self.journal = (self.directory / "journal").open("a+b", buffering=0)

    def start(self):
        self.journal.seek(0)
        whole, newline, _torn = self.journal.read().rpartition(b"\n")
        self.journal.truncate(len(whole + newline))
        for line in whole.splitlines():
            self.apply(json.loads(line))
        for peer in self.links:
            threading.Thread(target=self.sync_forever, args=(peer,), daemon=True).start()
        return self

    def commit(self, record):
        with self.lock:
            self.journal.write(json.dumps(record).encode() + b"\n")
            self.apply(record)

    def sync_forever(self, peer):
        while True:
            self.wait_for_next_sync()
            if peer in self.former:
                return
            with suppress(Unavailable):
                self.sync(peer)

    def on_link(self, peer, address):
        if peer not in self.links:
            self.links = {**self.links, peer: address}
            threading.Thread(target=self.sync_forever, args=(peer,), daemon=True).start()

    def on_unlink(self, peer):
        self.former.add(peer)

    def on_members(self):
        return sorted({self.name, *self.links} - self.former)

    def wait_for_next_sync(self):
        threading.Event().wait(SYNC_INTERVAL_S)

    def call(self, peer, method, **arguments):
        body = json.dumps(arguments).encode()
        # The timeout covers the sending of the whole request, so a large one needs more on a busy machine.
        timeout_s = CALL_TIMEOUT_S * (1 + len(body) // BATCH_CHARS)
        try:
            with closing(HTTPConnection(self.links[peer], timeout=timeout_s)) as connection:
                connection.request("POST", f"/{method}", body)
                response = connection.getresponse()
                result = json.loads(response.read())
        except (OSError, HTTPException, ValueError) as error:
            raise Unavailable from error
        if response.status != HTTPStatus.OK:
            raise Unavailable
        return result

    def read(self, key):
        with self.lock:
            return self.value(key)

    def contents(self):
        with self.lock:
            return {key: value for key in self.keys() if (value := self.value(key)) is not None}

    def __call__(self, environ, start_response):
        path = environ["PATH_INFO"].encode("latin-1").decode()
        body = json.loads(environ["wsgi.input"].read() or "null")
        try:
            status, result = "200 OK", self.route(environ["REQUEST_METHOD"], path, body)
        except NoSuchKey:
            status, result = "404 Not Found", "no such key"
        except Unavailable:
            status, result = "503 Service Unavailable", "unavailable"
        start_response(status, [("Content-Type", "application/json")])
        return [json.dumps(result).encode()]

    def route(self, method, path, body):
        if method == "POST":
            return getattr(self, f"on_{path[1:]}")(**body)
        if path == "/keys":
            return self.contents()
        if not path.startswith("/keys/"):
            raise NoSuchKey
        key = path.removeprefix("/keys/")
        if method != "GET":
            return self.change(key, body)
        if (value := self.read(key)) is None:
            raise NoSuchKey
        return value
