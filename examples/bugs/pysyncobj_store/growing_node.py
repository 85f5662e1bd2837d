"""One node of a store with keys whose members can change, replicated with PySyncObj and served over HTTP.

Its arguments are its HTTP port, its own address for Raft, and those of its peers, separated by commas.
"""

import json
import sys
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote

from pysyncobj import SyncObj, SyncObjConf, SyncObjException, replicated

PORT, ADDRESS, PEERS = sys.argv[1:]
PEER_PREFIX = "partner_node_status_server_"


class Store(SyncObj):
    def __init__(self):
        # The default is to compact the log after 5000 entries, which a short test would not reach.
        settings = SyncObjConf(
            journalFile="journal",
            fullDumpFile="dump",
            logCompactionMinEntries=100,
            dynamicMembershipChange=True,
            appendEntriesUseBatch=False,  # A write would otherwise take a tenth of a second.
        )
        super().__init__(ADDRESS, PEERS.split(","), settings)
        self.values = {}

    @replicated
    def change(self, key, value):
        """The value None stands for a delete."""
        self.values[key] = value


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        status = store.getStatus()
        if self.path == "/leader":
            self.respond(HTTPStatus.OK, status["leader"] is not None and status["leader"].id == ADDRESS)
        elif self.path == "/peers":
            peers = [name.removeprefix(PEER_PREFIX) for name in status if name.startswith(PEER_PREFIX)]
            self.respond(HTTPStatus.OK, peers)
        else:
            value = store.values.get(unquote(self.path))
            self.respond(HTTPStatus.NOT_FOUND if value is None else HTTPStatus.OK, value)

    def do_PUT(self):
        self.change(self.read_body())

    def do_DELETE(self):
        self.change(None)

    def do_POST(self):
        """Request a change of the members. `/peers` shows whether it has happened."""
        change = store.addNodeToCluster if self.path == "/add" else store.removeNodeFromCluster
        change(self.read_body())
        self.respond(HTTPStatus.ACCEPTED, None)

    def read_body(self):
        return json.loads(self.rfile.read(int(self.headers["Content-Length"])))

    def change(self, value):
        try:
            self.respond(HTTPStatus.OK, store.change(unquote(self.path), value, sync=True, timeout=1))
        except SyncObjException as error:
            self.respond(HTTPStatus.SERVICE_UNAVAILABLE, str(error.errorCode))

    def respond(self, status, value):
        body = json.dumps(value).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


store = Store()
ThreadingHTTPServer(("0.0.0.0", int(PORT)), Handler).serve_forever()
