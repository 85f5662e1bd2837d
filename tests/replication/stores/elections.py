"""A compact Raft with pre-votes and snapshots. A node must not lose its data.

A read returns the node's own applied state, and `/leader` tells whether the node believes that it leads.
Indexes start at 1. Methods that neither take the lock nor call a peer expect their caller to hold the lock.
"""

import math
import random
import threading
import time
import uuid
from contextlib import contextmanager, suppress

from tests.replication.stores.replica import SYNC_INTERVAL_S, Replica, Unavailable, first_batch

FOLLOWER, PRECANDIDATE, CANDIDATE, LEADER = "follower", "precandidate", "candidate", "leader"
ELECTION_TIMEOUT_S = 0.6
TICK_S = 0.02
COMMIT_TIMEOUT_S = 1
WAITING_CHANGES = 3
"""One fewer than the server has threads. All other requests return without waiting."""
BATCH_SIZE = 20
SNAPSHOT_INTERVAL = 60
KEPT_ENTRIES = 20
"""Compaction spares these, so that a follower that is only slightly behind needs no snapshot."""


class Elections(Replica):
    def __init__(self, node):
        super().__init__(node)
        self.term, self.vote = 0, None
        self.log = []
        """The entries after the index `base`."""
        self.base = self.base_term = self.applied = 0
        self.data = {}
        self.leader, self.heard_at = None, -math.inf
        self.positions, self.matched, self.forwarded = {}, {}, set()
        self.majority = (len(self.links) + 1) // 2 + 1
        self.progress = threading.Condition(self.lock)
        self.slots = threading.Semaphore(WAITING_CHANGES)
        self.wakeups = {peer: threading.Event() for peer in self.links}
        self.become(FOLLOWER)

    def start(self):
        super().start()
        threading.Thread(target=self.tick_forever, daemon=True).start()
        return self

    # Durable state

    def apply(self, record):
        fields = dict(record)
        getattr(self, f"apply_{fields.pop('kind')}")(**fields)

    def apply_term(self, term, vote):
        self.term, self.vote = term, vote

    def apply_entries(self, entries):
        self.log.extend(entries)

    def apply_truncation(self, index):
        del self.log[index - self.base :]

    def apply_committed(self, index):
        for entry in self.log[self.applied - self.base : index - self.base]:
            if entry.get("value") is not None:
                self.data[entry["key"]] = entry["value"]
            elif "key" in entry:
                self.data.pop(entry["key"], None)
        self.applied = index

    def apply_snapshot(self, data, index, last_term):
        if self.matches(index, last_term):
            base = max(self.base, index - KEPT_ENTRIES)
            self.log, self.base, self.base_term = self.log[base - self.base :], base, self.term_at(base)
        else:
            self.log, self.base, self.base_term = [], index, last_term
        self.data, self.applied = dict(data), index

    def last_index(self):
        return self.base + len(self.log)

    def term_at(self, index):
        return self.base_term if index == self.base else self.log[index - self.base - 1]["term"]

    def log_end(self):
        return [self.term_at(self.last_index()), self.last_index()]

    def matches(self, index, term):
        """Compacted entries are committed, so they match those of any current leader."""
        return index <= self.base or (index <= self.last_index() and self.term_at(index) == term)

    def truncate(self, index):
        """Discard the entries after the index."""
        self.commit({"kind": "truncation", "index": index})

    def advance(self, index):
        if index > self.applied:
            self.commit({"kind": "committed", "index": index})
            self.progress.notify_all()
            if self.applied - self.base >= SNAPSHOT_INTERVAL + KEPT_ENTRIES:
                self.compact()

    def snapshot(self):
        return {"data": dict(self.data), "index": self.applied, "last_term": self.term_at(self.applied)}

    def compact(self):
        self.commit({"kind": "snapshot", **self.snapshot()})

    # Clients

    def route(self, method, path, body):
        if (method, path) == ("GET", "/leader"):
            return self.role == LEADER
        return super().route(method, path, body)

    def value(self, key):
        return self.data.get(key)

    def keys(self):
        return self.data

    @contextmanager
    def slot(self):
        if not self.slots.acquire(blocking=False):
            raise Unavailable
        try:
            yield
        finally:
            self.slots.release()

    def change(self, key, value):
        with self.slot():
            with self.lock:
                if self.role == LEADER:
                    self.propose(key, value)
                    return
                leader, term = self.leader, self.term
            if leader is None:
                raise Unavailable
            self.call(leader, "forward", term=term, request_id=uuid.uuid4().hex, key=key, value=value)

    def on_forward(self, term, request_id, key, value):
        """Only one leader can accept a request, and only once."""
        with self.slot(), self.lock:
            if self.role != LEADER or term != self.term or request_id in self.forwarded:
                raise Unavailable
            self.forwarded.add(request_id)
            self.propose(key, value)

    def propose(self, key, value):
        self.append(key=key, value=value)
        self.await_commit(self.last_index(), self.term)

    def await_commit(self, index, term):
        self.progress.wait_for(lambda: self.term != term or self.applied >= index, COMMIT_TIMEOUT_S)
        if self.term != term or self.applied < index:
            raise Unavailable

    # Elections

    def become(self, role):
        self.role = role
        self.votes = {self.name}
        """Each round has a new set, which tells its responses from late ones."""
        self.deadline = time.monotonic() + ELECTION_TIMEOUT_S * random.uniform(1, 2)
        if role != FOLLOWER:
            self.leader = None
            self.wake_all()

    def observe(self, term):
        if term > self.term:
            self.commit({"kind": "term", "term": term, "vote": None})
            self.leader = None
            self.become(FOLLOWER)
            self.progress.notify_all()

    def tick_forever(self):
        while not threading.Event().wait(TICK_S):
            with self.lock:
                if self.role != LEADER and time.monotonic() > self.deadline:
                    self.become(PRECANDIDATE)

    def canvass(self, peer):
        with self.lock:
            votes = self.votes
            if self.role not in {PRECANDIDATE, CANDIDATE} or peer in votes:
                return
            request = {"term": self.term, "log_end": self.log_end()}
            method = "vote" if self.role == CANDIDATE else "prevote"
            if method == "vote":
                request["candidate"] = self.name
        response = self.call(peer, method, **request)
        with self.lock:
            self.observe(response["term"])
            if response["granted"] and self.votes is votes:
                self.count_vote(peer)

    def count_vote(self, peer):
        self.votes.add(peer)
        if len(self.votes) < self.majority:
            return
        if self.role == PRECANDIDATE:
            self.commit({"kind": "term", "term": self.term + 1, "vote": self.name})
            self.become(CANDIDATE)
        else:
            self.lead()

    def is_up_to_date(self, log_end):
        return log_end >= self.log_end()

    def on_prevote(self, term, log_end):
        with self.lock:
            has_leader = self.role == LEADER or time.monotonic() - self.heard_at < ELECTION_TIMEOUT_S
            granted = not has_leader and term >= self.term and self.is_up_to_date(log_end)
            return {"term": self.term, "granted": granted}

    def on_vote(self, term, candidate, log_end):
        with self.lock:
            self.observe(term)
            granted = term == self.term and self.vote in {None, candidate} and self.is_up_to_date(log_end)
            if granted:
                self.commit({"kind": "term", "term": term, "vote": candidate})
                self.become(FOLLOWER)
            return {"term": self.term, "granted": granted}

    # The leader

    def lead(self):
        self.become(LEADER)
        self.positions = dict.fromkeys(self.links, self.last_index())
        self.matched = dict.fromkeys(self.links, 0)
        self.forwarded = set()
        self.append()

    def append(self, **change):
        self.commit({"kind": "entries", "entries": [{"term": self.term, **change}]})
        self.wake_all()

    def wake_all(self):
        for wakeup in self.wakeups.values():
            wakeup.set()

    def sync_forever(self, peer):
        while True:
            self.wakeups[peer].wait(SYNC_INTERVAL_S)
            self.wakeups[peer].clear()
            with suppress(Unavailable):
                self.sync(peer)

    def sync(self, peer):
        self.canvass(peer)
        self.replicate(peer)

    def replicate(self, peer):
        with self.lock:
            if self.role != LEADER:
                return
            term = self.term
            method, request = self.next_request(peer)
        response = self.call(peer, method, term=term, leader=self.name, **request)
        with self.lock:
            self.observe(response["term"])
            if self.term == term:
                self.track(peer, response)

    def next_request(self, peer):
        previous = self.positions[peer]
        if previous < self.base:
            return "snapshot", {"snapshot": self.snapshot()}
        start = previous - self.base
        return "append", {
            "previous": [previous, self.term_at(previous)],
            "entries": first_batch(self.log[start : start + BATCH_SIZE]),
            "committed": self.applied,
        }

    def track(self, peer, response):
        """The response has the index after which to continue."""
        index = min(response["index"], self.last_index())
        if self.positions[peer] != index and index < self.last_index():
            self.wakeups[peer].set()
        self.positions[peer] = index
        if response["success"]:
            self.matched[peer] = max(self.matched[peer], index)
            stored = sorted([self.last_index(), *self.matched.values()])[-self.majority]
            if stored > self.applied and self.term_at(stored) == self.term:
                self.advance(stored)
                self.wake_all()

    # A follower

    def follow(self, term, leader):
        """Return whether the sender's term is current."""
        self.observe(term)
        if term < self.term:
            return False
        self.become(FOLLOWER)
        self.leader, self.heard_at = leader, time.monotonic()
        return True

    def on_append(self, term, leader, previous, entries, committed):
        index, previous_term = previous
        with self.lock:
            if not self.follow(term, leader) or not self.matches(index, previous_term):
                return {"term": self.term, "success": False, "index": min(self.applied, index - 1)}
            self.store(index, entries)
            self.advance(min(committed, index + len(entries)))
            return {"term": self.term, "success": True, "index": index + len(entries)}

    def store(self, previous, entries):
        """Only a conflict shortens the log, because the request may be a late one."""
        for offset, entry in enumerate(entries):
            if not self.matches(previous + offset + 1, entry["term"]):
                if previous + offset < self.last_index():
                    self.truncate(previous + offset)
                self.commit({"kind": "entries", "entries": entries[offset:]})
                return

    def on_snapshot(self, term, leader, snapshot):
        with self.lock:
            success = self.follow(term, leader)
            if success and snapshot["index"] > self.applied:
                self.commit({"kind": "snapshot", **snapshot})
            return {"term": self.term, "success": success, "index": snapshot["index"]}


def make_app(node):
    return Elections(node).start()
