"""A node that reports what it sees, as `Wsgi` or as a script. `witness.js` does the same in Node.js.

`/self` returns its environment and module path. `/connect/ADDRESS` opens a connection to a peer, and
`/use/ADDRESS` reads from that, writes to it, and opens another.
"""

import json
import os
import subprocess
import sys
from http.client import HTTPConnection

import waitress


def outcome(function):
    try:
        return function()
    except OSError as error:
        return type(error).__name__


def make_app(_node):
    kept = {}

    def respond(action, address):
        if action == "self":
            of_child = subprocess.run(
                ["/usr/bin/env", "-0"], capture_output=True, text=True, check=True
            ).stdout
            return {
                "environment": dict(os.environ),
                "of_child": sorted(of_child.split("\0")),
                "path": sys.path,
            }
        if action == "connect":
            kept[address] = HTTPConnection(address, timeout=60)
            kept[address].request("GET", "/self")
            return bool(kept[address].getresponse().read())
        sock = kept[address].sock
        steps = (lambda: len(sock.recv(1)), lambda: sock.send(b"x"), HTTPConnection(address).connect)
        return [outcome(step) for step in steps]

    def app(environ, start_response):
        action, _, address = environ["PATH_INFO"][1:].partition("/")
        start_response("200 OK", [])
        return [json.dumps(respond(action, address)).encode()]

    return app


if __name__ == "__main__":
    waitress.serve(make_app(None), listen=sys.argv[1])
