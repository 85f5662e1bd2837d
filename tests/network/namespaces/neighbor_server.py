"""A web server, `python neighbor_server.py PORT`, that responds with its host name.

For a path such as `/s2:8000`, it returns the response of that other server instead.
"""

import socket
import sys
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class NeighborHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        target = self.path[1:]
        self.send_response(200)
        self.end_headers()
        self.wfile.write((get_text(target) if target else socket.gethostname()).encode())


def get_text(address):
    try:
        with urllib.request.urlopen(f"http://{address}/", timeout=2) as response:
            return response.read().decode()
    except OSError:
        return "no answer"


if __name__ == "__main__":
    ThreadingHTTPServer(("", int(sys.argv[1])), NeighborHandler).serve_forever()
