"""A correct store whose nodes keep pushing all their entries, on connections that carry nothing back."""

import json
import socket
import socketserver
import threading
from contextlib import suppress

import waitress

from tests.replication.stores.last_writer_wins import LastWriterWins


class Pushes(LastWriterWins):
    def sync(self, peer):
        with self.lock:
            body = json.dumps(list(self.entries.values())).encode()
        host, port = self.links[peer].rsplit(":", 1)
        with suppress(OSError), socket.create_connection((host, int(port)), timeout=0.5) as connection:
            connection.sendall(body)


def serve(node):
    store = Pushes(node).start()

    class Receiver(socketserver.StreamRequestHandler):
        def handle(self):
            with suppress(OSError, ValueError):
                for entry in json.loads(self.rfile.read()):
                    store.merge(entry)

    socketserver.ThreadingTCPServer.allow_reuse_address = True
    peers = socketserver.ThreadingTCPServer((node.host, node.peer_port), Receiver)
    threading.Thread(target=peers.serve_forever, daemon=True).start()
    waitress.serve(store, host=node.host, port=node.port)
