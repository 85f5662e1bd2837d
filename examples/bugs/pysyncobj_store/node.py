"""One node of a store of sets, replicated with PySyncObj and served over HTTP. Its argument is its name."""

import json
import sys
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from pysyncobj import SyncObj, SyncObjConf, SyncObjException, replicated

NAME = sys.argv[1]
PEERS = [f"{name}:4321" for name in ("s1", "s2", "s3") if name != NAME]


class Store(SyncObj):
    def __init__(self):
        # The default is to compact the log after 5000 entries, which a short test would not reach.
        settings = SyncObjConf(journalFile="journal", fullDumpFile="dump", logCompactionMinEntries=100)
        super().__init__(f"{NAME}:4321", PEERS, settings)
        self.sets = {}

    @replicated
    def add(self, key, value):
        self.sets.setdefault(key, []).append(value)

    @replicated
    def read(self, key):
        """Reads go through the log too, so that they are linearizable."""
        return list(self.sets.get(key, []))


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        if self.path == "/leader":
            leader = store.getStatus()["leader"]
            self.respond(HTTPStatus.OK, leader and leader.id)
        else:
            self.replicate(store.read, self.path)

    def do_POST(self):
        value = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.replicate(store.add, self.path, value)

    def replicate(self, method, *arguments):
        try:
            self.respond(HTTPStatus.OK, method(*arguments, sync=True, timeout=1))
        except SyncObjException as error:
            self.respond(HTTPStatus.SERVICE_UNAVAILABLE, str(error.errorCode))

    def respond(self, status, value):
        body = json.dumps(value).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


store = Store()
ThreadingHTTPServer(("0.0.0.0", 8000), Handler).serve_forever()
