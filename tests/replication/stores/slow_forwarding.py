"""The store with elections, with the timeouts of a typical server, and one bug that only those expose.

A change waits 5 s, both on the leader and on a follower that has forwarded it. A leader that has lost its
majority steps down, and then refuses further changes, while the earlier ones go on waiting.
"""

import json
import os
import time
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException

from tests.replication.stores.elections import ELECTION_TIMEOUT_S, FOLLOWER, LEADER, Elections
from tests.replication.stores.replica import Unavailable

CHANGE_TIMEOUT_S = 5


class SlowForwarding(Elections):
    """This is correct."""

    def call(self, peer, method, **arguments):
        if method != "forward":
            return super().call(peer, method, **arguments)
        try:
            with closing(HTTPConnection(self.links[peer], timeout=CHANGE_TIMEOUT_S)) as connection:
                connection.request("POST", "/forward", json.dumps(arguments).encode())
                status = connection.getresponse().status
        except (OSError, HTTPException) as error:
            raise Unavailable from error
        if status != HTTPStatus.OK:
            raise Unavailable
        return None

    def lead(self):
        self.confirmed_at = time.monotonic()
        super().lead()

    def track(self, peer, response):
        self.confirmed_at = time.monotonic()
        super().track(peer, response)

    def replicate(self, peer):
        with self.lock:
            if self.role == LEADER and time.monotonic() > self.confirmed_at + 2 * ELECTION_TIMEOUT_S:
                self.become(FOLLOWER)
        super().replicate(peer)

    def await_commit(self, index, term):
        self.progress.wait_for(lambda: self.term != term or self.applied >= index, CHANGE_TIMEOUT_S)
        if self.term != term or self.applied < index:
            raise Unavailable


class MatchesClientsByIndex(SlowForwarding):
    """A waiting change is acknowledged once its index is applied, whichever entry is there by then."""

    def await_commit(self, index, _term):
        if not self.progress.wait_for(lambda: self.applied >= index, CHANGE_TIMEOUT_S):
            raise Unavailable


def make_app(node):
    """Start the store whose class the variable STORE names."""
    return globals()[os.environ["STORE"]](node).start()
