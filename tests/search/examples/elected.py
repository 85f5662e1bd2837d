"""A replicated store that elects a leader by majority vote, and acknowledges writes before replicating them.

Only the leader serves clients. A leader that is cut off keeps accepting writes, and loses them when it hears
of its successor. The first leader is random, so a test that names a node hits it only by chance.
"""

import json
import random
import threading
import time
from dataclasses import replace
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from cutheal import ExternalProgram, Wsgi
from cutheal.harness.machine.waits.waiting import pause

HEARTBEAT_S = 0.1
ELECTION_TIMEOUTS_S = (0.6, 1.2)


class Member:
    def __init__(self, plan):
        self.plan = plan
        self.term_file = Path(plan.data_dir, "term")
        self.term = int(self.term_file.read_text() or 0) if self.term_file.exists() else 0
        self.leader = None
        self.sets = {}
        self.lock = threading.RLock()
        self.postpone_election()
        threading.Thread(target=self.hold_elections, daemon=True).start()
        for link in plan.links.values():
            threading.Thread(target=self.send_heartbeats, args=[link], daemon=True).start()

    def postpone_election(self):
        self.election_at = time.monotonic() + random.uniform(*ELECTION_TIMEOUTS_S)

    def enter(self, term, leader):
        if (term, leader) != (self.term, self.leader) and not self.plan.config.get("quiet"):
            print(
                f"{'leads' if leader == self.plan.name else 'follows in'} term {term}\n", end="", flush=True
            )
        self.term, self.leader = term, leader
        self.term_file.write_text(str(term))
        self.postpone_election()

    def hold_elections(self):
        while True:
            pause(HEARTBEAT_S / 2)
            with self.lock:
                if self.leader == self.plan.name or time.monotonic() < self.election_at:
                    continue
                term = self.term + 1
                self.enter(term, None)
            votes = 1 + sum(post(link, "/vote", {"term": term}) is True for link in self.plan.links.values())
            with self.lock:
                if self.term == term and votes > len(self.plan.members) // 2:
                    self.enter(term, self.plan.name)

    def send_heartbeats(self, link):
        while True:
            pause(HEARTBEAT_S)
            with self.lock:
                sets = {key: list(elements) for key, elements in self.sets.items()}
                message = {"term": self.term, "leader": self.leader, "sets": sets}
            if message["leader"] == self.plan.name:
                post(link, "/heartbeat", message)

    def respond(self, path, body):
        if path == "/vote":
            if is_granted := body["term"] > self.term:
                self.enter(body["term"], None)
            return "200 OK", is_granted
        if path == "/heartbeat":
            if body["term"] >= self.term:
                self.enter(body["term"], body["leader"])
                self.sets = body["sets"]
            return "200 OK", None
        if path == "/leader":
            return "200 OK", self.leader
        if path == "/leads":
            return "200 OK", self.leader == self.plan.name
        if self.leader != self.plan.name:
            return "409 Conflict", "not the leader"
        if body is not None:
            self.sets.setdefault(path, []).append(body)
        return "200 OK", self.sets.get(path, [])


def post(link, path, message):
    connection = HTTPConnection(link.host, link.port, timeout=0.2)
    try:
        connection.request("POST", path, json.dumps(message))
        return json.load(connection.getresponse())
    except OSError, HTTPException, ValueError:
        return None
    finally:
        connection.close()


def make_app(plan):
    member = Member(plan)

    def app(environ, start_response):
        body = json.load(environ["wsgi.input"]) if environ["REQUEST_METHOD"] == "POST" else None
        with member.lock:
            status, result = member.respond(environ["PATH_INFO"], body)
            start_response(status, [("Content-Type", "application/json")])
            return [json.dumps(result).encode()]

    return app


LOGS_ITS_ROLE = ExternalProgram(Wsgi(make_app), timeout_s=0.6)
REPORTS_ITS_ROLE = replace(LOGS_ITS_ROLE, leader=lambda api: api.get("/leads").json())
NAMES_THE_LEADER = replace(LOGS_ITS_ROLE, leader="/leader")
