"""A service with a bug: a node replicates each note only once, and does not retry after a partition."""

import json
from contextlib import suppress
from urllib.request import Request, urlopen

from cutheal import ExternalProgram, Wsgi


def make_app(node):
    notes = {}

    def app(environ, start_response):
        note = environ["wsgi.input"].read().decode()
        if note:
            notes[note] = "pinned"
        if environ["REQUEST_METHOD"] == "POST":  # A POST comes from a client, and a PUT from a peer.
            for link in node.links.values():
                replicate(link, note)
        start_response("200 OK", [("Content-Type", "application/json")])
        return [json.dumps(notes).encode()]

    return app


def replicate(link, note):
    with suppress(OSError):
        urlopen(Request(f"http://{link}/", note.encode(), method="PUT"), timeout=0.2).close()


BOARD = ExternalProgram(Wsgi(make_app), data="/")
