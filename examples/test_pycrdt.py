"""pycrdt: a CRDT library behind a small transport, in every scenario of the replication check.

Each node sends its own updates to each peer, in order. So a delete can overtake the write that it deletes,
if another node has made that write. pycrdt 0.12.43 drops such a delete. The recipe needs
`pip install flask pycrdt`. To see the bug, also run `pip install --target DIRECTORY pycrdt==0.12.43`, and set
OLD_PYCRDT to that directory.
"""

import os
import sys
import threading
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path

import pytest
import requests

from cutheal import SCENARIOS, ExternalProgram, Wsgi, http_route

flask = pytest.importorskip("flask")

OLD_PYCRDT = os.environ.get("OLD_PYCRDT", "")
TIMEOUT_S = 10  # A restarted node sends its whole outbox in one request, which can have tens of megabytes.


class Replica:
    """A map, and a journal of its updates. `outbox` has those that this node has to pass on."""

    def __init__(self, node):
        from pycrdt import Doc, Map  # noqa: PLC0415 - the factory chooses the version

        self.lock = threading.RLock()
        self.document = Doc(allow_multithreading=True)
        self.map = self.document.get("keys", type=Map)
        self.outbox = []
        self.journal = Path(node.data_dir, "journal").open("a+", buffering=1)  # noqa: SIM115
        self.journal.seek(0)
        for origin, update in map(str.split, self.journal.readlines()):
            self.apply(origin, update)

    def apply(self, origin, update):
        self.document.apply_update(bytes.fromhex(update))
        if origin == "own":
            self.outbox.append(update)

    def store(self, origin, update):
        with self.lock:
            self.journal.write(f"{origin} {update}\n")
            self.apply(origin, update)

    def change(self, key, value):
        updates = []
        with self.lock:
            subscription = self.document.observe(lambda event: updates.append(event.update.hex()))
            if value is not None:
                self.map[key] = value
            elif key in self.map:
                del self.map[key]
            self.document.unobserve(subscription)
            for update in updates:
                self.store("own", update)

    def replicate(self, url):
        """Fetch the peer's state once, because this node may be empty, and then keep sending the outbox."""
        sent = None
        while not threading.Event().wait(0.05):
            with suppress(requests.RequestException):
                if sent is None:
                    self.store("own", requests.get(url, timeout=TIMEOUT_S).json())
                    sent = 0
                if batch := self.outbox[sent:]:
                    requests.post(url, json=batch, timeout=TIMEOUT_S).raise_for_status()
                    sent += len(batch)


def make_app(node):
    app, replica = flask.Flask(__name__), Replica(node)

    @app.get("/keys")
    def read_all():
        with replica.lock:
            return replica.map.to_py()

    @app.route("/keys/<key>", methods=["GET", "PUT", "DELETE"])
    def one_key(key):
        with replica.lock:
            if flask.request.method != "GET":
                replica.change(key, flask.request.get_json(silent=True))
            return flask.jsonify(replica.map.get(key))

    @app.get("/updates")
    def state():
        with replica.lock:
            return flask.jsonify(replica.document.get_update().hex())

    @app.post("/updates")
    def receive():
        for update in flask.request.json:
            replica.store("foreign", update)
        return "ok"

    for address in node.links.values():
        threading.Thread(target=replica.replicate, args=(f"http://{address}/updates",), daemon=True).start()
    return app


def make_old_app(node):
    sys.path.insert(0, OLD_PYCRDT)
    return make_app(node)


@pytest.mark.skipif(not find_spec("pycrdt"), reason="pycrdt is not installed")
@pytest.mark.cluster(program=ExternalProgram(Wsgi(make_app), data="/keys"), nodes=3)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_writes_and_deletes_reach_every_node(cluster, scenario):
    cluster.check_replication(scenario, http_route("/keys/{key}"))


@pytest.mark.skipif(not Path(OLD_PYCRDT, "pycrdt").is_dir(), reason="OLD_PYCRDT has no pycrdt 0.12.43")
@pytest.mark.cluster(program=ExternalProgram(Wsgi(make_old_app), data="/keys"), nodes=3)
def test_an_old_release_drops_a_delete_that_overtakes_its_write(cluster):
    with pytest.raises(AssertionError, match="then-delete-there"):
        cluster.check_replication("late_messages", http_route("/keys/{key}"), within_s=5)
