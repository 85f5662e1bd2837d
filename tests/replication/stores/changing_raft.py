"""A correct Raft store that can change its members, and that exits on an error of its disk."""

import contextlib
import http.client
import json
import os
import random
import sys
import threading
import zlib
from dataclasses import dataclass, field
from http import HTTPStatus
from pathlib import Path
from time import monotonic

FIRST_MEMBERS = ["s1", "s2", "s3"]
HEARTBEAT = 0.15
ELECTION_MIN, ELECTION_MAX = 1.5, 3.0
CALL_TIMEOUT = 2.0
COMMIT_TIMEOUT = 3.0
QUORUM_TIMEOUT = 4.5
LEARNER_TIMEOUT = 30.0
SNAPSHOT_EVERY = 100
CHUNK = 256 * 1024
MAX_WAITING = 3


def encode(value):
    """Return one record: a checksum, a JSON value and a newline."""
    body = json.dumps(value, separators=(",", ":")).encode()
    return b"%08x %s\n" % (zlib.crc32(body), body)


def decode(record):
    """Return the value in a record, or None if the record is damaged."""
    body = record[9:-1]
    if body and record.endswith(b"\n") and record[:9] == b"%08x " % zlib.crc32(body):
        return json.loads(body)
    return None


def spawn(target, *args):
    threading.Thread(target=target, args=args, daemon=True).start()


@dataclass
class Progress:
    """What a leader knows about one peer during one term."""

    next: int
    match: int = 0
    heard: float = field(default_factory=monotonic)


class RaftStore:
    """One node. `lock` guards all state; `snapshot_lock` guards the snapshot file."""

    def __init__(self, node):
        self.name, self.dir = node.name, Path(node.data_dir)
        self.lock = threading.Condition()
        self.snapshot_lock = threading.Lock()
        self.slots = threading.Semaphore(MAX_WAITING)
        self.role, self.leader, self.leader_heard = "follower", None, float("-inf")
        self.peers, self.learners, self.ballot = {}, {}, None
        self.wal, self.incoming = None, (None, bytearray())
        with self._disk():
            self._recover()
        self.links = {**self.learned_links, **node.links}
        self._reset_timer()
        spawn(self._tick)

    # Storage

    def _halt(self, reason):
        try:
            print(f"{self.name}: fatal: {reason}", file=sys.stderr, flush=True)
        finally:
            os._exit(1)

    @contextlib.contextmanager
    def _disk(self):
        """Stop the process on any disk error, because the state of the file is then unknown."""
        try:
            yield
        except OSError as error:
            self._halt(error)

    def _write(self, fd, data):
        view = memoryview(data)
        while view:
            view = view[os.write(fd, view) :]

    def _sync(self, fd):
        os.fsync(fd)

    def _sync_directory(self, path):
        fd = os.open(path, os.O_RDONLY)
        try:
            self._sync(fd)
        finally:
            os.close(fd)

    def _replace(self, name, data):
        """Replace a file atomically and durably."""
        temporary = self.dir / f"{name}.tmp"
        fd = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o644)
        try:
            self._write(fd, data)
            self._sync(fd)
        finally:
            os.close(fd)
        temporary.replace(self.dir / name)
        self._sync_directory(self.dir)

    def _load(self, name, default):
        path = self.dir / name
        value = decode(path.read_bytes()) if path.exists() else default
        if value is None:
            self._halt(f"{name} is corrupt")
        return value

    def _save_vote(self, term, vote):
        with self._disk():
            self._replace("vote", encode([term, vote]))
        self.term, self.vote = term, vote

    def _save_snapshot(self, blob):
        with self._disk():
            self._replace("snapshot", blob)

    def _open_log(self):
        if self.wal is not None:
            os.close(self.wal)
        self.wal = os.open(self.dir / "wal", os.O_WRONLY | os.O_APPEND)

    def _rewrite_log(self):
        with self._disk():
            self._replace("wal", encode([self.base + 1, self.log]))
            self._open_log()

    def _read_log(self):
        """Return the first index, the entries, and whether the file ends in a torn record."""
        first, entries, torn = None, [], False
        if (self.dir / "wal").exists():
            with (self.dir / "wal").open("rb") as file:
                for record in map(decode, file):
                    if record is None:
                        torn = True
                        continue
                    first = first or record[0]
                    if torn or not first <= record[0] <= first + len(entries):
                        self._halt("the log is corrupt before its last record")
                    entries[record[0] - first :] = record[1]
        return first or self.base + 1, entries, torn

    def _repair_log(self, _torn):
        """Write the log afresh. This drops a torn tail and saves what a failed fsync left in memory."""
        self._rewrite_log()

    def _recover(self):
        self.dir.mkdir(parents=True, exist_ok=True)
        for leftover in ("vote", "links", "snapshot", "wal"):
            (self.dir / f"{leftover}.tmp").unlink(missing_ok=True)
        self._sync_directory(self.dir.parent)
        self._sync_directory(self.dir)
        self.term, self.vote = self._load("vote", [0, None])
        self.learned_links = self._load("links", {})
        snapshot = self._load("snapshot", {"index": 0, "term": 0, "members": FIRST_MEMBERS, "data": {}})
        self.base = self.commit = snapshot["index"]
        self.data, self.committed_members = snapshot["data"], snapshot["members"]
        first, entries, torn = self._read_log()
        if first > self.base + 1:
            self._halt("entries are missing between the snapshot and the log")
        self._rebase(snapshot, encode(snapshot), first, entries)
        self._reload_members()
        self._repair_log(torn)

    # The log and the state machine

    @property
    def last(self):
        return self.base + len(self.log)

    def _entry(self, index):
        return self.log[index - self.base - 1]

    def _term_at(self, index):
        return self.base_term if index == self.base else self._entry(index)["term"]

    def _rebase(self, snapshot, blob, first, entries):
        """Start the log after a snapshot, and keep the later entries only if they follow from it."""
        covered = snapshot["index"] - first + 1
        follows = 0 < covered <= len(entries) and entries[covered - 1]["term"] == snapshot["term"]
        self.log = entries[covered:] if follows or covered == 0 else []
        self.base, self.base_term, self.blob = snapshot["index"], snapshot["term"], blob

    def _adopt_members(self, first, entries):
        """Use the latest configuration among the entries, whether or not it is committed."""
        for index, entry in enumerate(entries, first):
            if "members" in entry:
                self.members, self.members_index = entry["members"], index

    def _reload_members(self):
        self.members, self.members_index = self.committed_members, self.commit
        self._adopt_members(self.commit + 1, self.log[self.commit - self.base :])

    def _append(self, entries):
        """Write the entries as one record, which supersedes any entries from its first index on."""
        first = self.last + 1
        with self._disk():
            self._write(self.wal, encode([first, entries]))
            self._sync(self.wal)
        self.log += entries
        self._adopt_members(first, entries)

    def _truncate(self, index):
        del self.log[index - self.base - 1 :]
        self._reload_members()

    def _apply(self, index):
        while self.commit < index:
            self.commit += 1
            entry = self._entry(self.commit)
            if "put" in entry:
                self.data[entry["put"]] = entry["value"]
            elif "delete" in entry:
                self.data.pop(entry["delete"], None)
            elif "members" in entry:
                self.committed_members = entry["members"]
            self.lock.notify_all()

    def _take_snapshot(self):
        """Save the applied state and compact the log. The caller has acquired `snapshot_lock`."""
        try:
            with self.lock:
                index, members = self.commit, self.committed_members
                snapshot = {"index": index, "term": self._term_at(index), "members": members}
                snapshot["data"] = dict(self.data)
            blob = encode(snapshot)
            self._save_snapshot(blob)
            with self.lock:
                # A peer that is only slightly behind should not need the whole snapshot.
                self.lock.wait_for(lambda: all(p.match >= index for p in self.peers.values()), 0.5)
                self._rebase(snapshot, blob, self.base + 1, self.log)
                self._rewrite_log()
        finally:
            self.snapshot_lock.release()

    def _restore(self, snapshot):
        self.commit, self.data = snapshot["index"], snapshot["data"]
        self.committed_members = snapshot["members"]

    # Elections

    def _reset_timer(self):
        self.deadline = monotonic() + random.uniform(ELECTION_MIN, ELECTION_MAX)

    def _is_majority(self, names):
        return 2 * len(set(names) & set(self.members)) > len(self.members)

    def _step_down(self, term):
        if term > self.term:
            self._save_vote(term, None)
        if self.role == "leader":
            self._reset_timer()
        self.role, self.leader, self.ballot, self.peers, self.learners = "follower", None, None, {}, {}
        self.lock.notify_all()

    def _tick(self):
        while True:
            threading.Event().wait(HEARTBEAT)
            with self.lock:
                now = monotonic()
                if self.role == "leader":
                    self._track_peers()
                    heard = [name for name, peer in self.peers.items() if now - peer.heard < QUORUM_TIMEOUT]
                    if not self._is_majority([self.name, *heard]):
                        self._step_down(self.term)
                elif now >= self.deadline:
                    self._step_down(self.term)
                    self._reset_timer()
                    # A node whose removal is not committed may be the only one that can win.
                    if self.name in self.members or self.name in self.committed_members:
                        self._campaign(pre=True)
                if self.commit - self.base >= SNAPSHOT_EVERY and self.snapshot_lock.acquire(blocking=False):
                    spawn(self._take_snapshot)

    def _campaign(self, pre):
        term = self.term + 1
        if not pre:
            self._save_vote(term, self.name)
            self._reset_timer()
        self.ballot = {self.name}
        message = {"term": term, "pre": pre, "last": [self._term_at(self.last), self.last]}
        for name in set(self.members) - {self.name}:
            spawn(self._ask_for_vote, name, message, self.ballot)
        self._count_votes(pre)

    def _ask_for_vote(self, name, message, ballot):
        reply = self._call_once(name, "vote", message)
        with self.lock:
            if reply and reply["granted"] and self.ballot is ballot:
                ballot.add(name)
                self._count_votes(message["pre"])
            elif reply and reply["term"] > self.term:
                self._step_down(reply["term"])

    def _count_votes(self, pre):
        if not self._is_majority(self.ballot):
            return
        if pre:
            self._campaign(pre=False)
        else:
            self.role, self.leader, self.ballot = "leader", self.name, None
            self._lead({})

    def _may_vote_for(self, message):
        return message["last"] >= [self._term_at(self.last), self.last]

    def _on_vote(self, message):
        with self.lock:
            term, candidate = message["term"], message["from"]
            if self.role == "leader" or monotonic() - self.leader_heard < ELECTION_MIN:
                return {"term": self.term, "granted": False}
            if message["pre"]:
                return {"term": self.term, "granted": term > self.term and self._may_vote_for(message)}
            if term > self.term:
                self._step_down(term)
            granted = term == self.term and self.vote in (None, candidate) and self._may_vote_for(message)
            if granted:
                self._save_vote(term, candidate)
                self.ballot = None
                self._reset_timer()
            return {"term": self.term, "granted": granted}

    # Replication: the leader

    def _connect(self, name, timeout=CALL_TIMEOUT):
        address = self.links.get(name)
        return http.client.HTTPConnection(address, timeout=timeout) if address else None

    def _call(self, connection, name, kind, message):
        """Return the reply of a peer, or None if there is none."""
        if connection is None:
            return None
        try:
            body = json.dumps({**message, "from": self.name, "to": name}).encode()
            connection.request("POST", f"/raft/{kind}", body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            reply = json.loads(response.read())
            if response.status == 200:
                return reply
        except OSError, ValueError, http.client.HTTPException:
            pass
        connection.close()
        return None

    def _call_once(self, name, kind, message, timeout=CALL_TIMEOUT):
        connection = self._connect(name, timeout)
        reply = self._call(connection, name, kind, message)
        if connection:
            connection.close()
        return reply

    def _track_peers(self):
        """Keep one replication thread for each member, departing member and learner."""
        learners = [name for name, until in self.learners.items() if until > monotonic()]
        wanted = {*self.members, *self.committed_members, *learners} - {self.name}
        for name in self.peers.keys() - wanted:
            del self.peers[name]
        for name in wanted - self.peers.keys():
            self.peers[name] = Progress(self.last + 1)
            spawn(self._replicate, name, self.peers[name])

    def _next_message(self, peer):
        entries, size, previous = [], 0, peer.next - 1
        for entry in self.log[previous - self.base :]:
            size += 100 + len(entry.get("value", ""))
            if entries and size > CHUNK:
                break
            entries.append(entry)
        message = {"term": self.term, "commit": self.commit, "entries": entries}
        return {**message, "previous": previous, "previous_term": self._term_at(previous)}

    def _send_snapshot(self, connection, name, peer, header, blob):
        for offset in range(0, len(blob), CHUNK):
            chunk = {"offset": offset, "size": len(blob), "chunk": blob[offset : offset + CHUNK].decode()}
            reply = self._call(connection, name, "snapshot", {**header, **chunk})
            if not reply or not reply.get("more") or self.peers.get(name) is not peer:
                return reply
            peer.heard = monotonic()
        return None

    def _replicate(self, name, peer):
        connection = None
        while True:
            with self.lock:
                if self.peers.get(name) is not peer:
                    break
                sent = peer.next
                blob = self.blob if sent <= self.base else None
                message = {"term": self.term, "index": self.base} if blob else self._next_message(peer)
                commit = self.commit
            connection = connection or self._connect(name)
            if blob:
                reply = self._send_snapshot(connection, name, peer, message, blob)
            else:
                reply = self._call(connection, name, "append", message)
            with self.lock:
                if reply and reply["term"] > self.term:
                    self._step_down(reply["term"])
                elif reply and self.peers.get(name) is peer:
                    self._on_reply(peer, reply)
                    if "match" in reply or peer.next != sent:
                        self._await_news(peer, commit)
                        continue
            if not reply:
                connection = None
            threading.Event().wait(HEARTBEAT)
        if connection:
            connection.close()

    def _await_news(self, peer, commit):
        self.lock.wait_for(lambda: peer.next <= self.last or self.commit > commit, HEARTBEAT)

    def _on_reply(self, peer, reply):
        peer.heard = monotonic()
        if "next" in reply:
            peer.next = min(reply["next"], self.last + 1)
            peer.match = min(peer.match, peer.next - 1)
        elif "match" in reply:
            before, peer.match = peer.match, min(reply["match"], self.last)
            peer.next = peer.match + 1
            if peer.match != before:
                self._advance_commit()
                self.lock.notify_all()

    def _advance_commit(self):
        for index in range(self.last, self.commit, -1):
            if self._term_at(index) != self.term:
                break
            if self._is_majority([self.name, *(name for name, p in self.peers.items() if p.match >= index)]):
                self._apply(index)
                break
        if self.name not in self.members and self.members_index <= self.commit:
            self._step_down(self.term)

    def _lead(self, command):
        self._append([{**command, "term": self.term}])
        self._track_peers()
        self._advance_commit()
        self.lock.notify_all()

    # Replication: the follower

    def _hear_leader(self, message):
        """Follow the sender and return True, unless its term is over."""
        if message["term"] < self.term:
            return False
        if message["term"] > self.term or self.leader != message["from"]:
            self._step_down(message["term"])
        self.leader, self.leader_heard = message["from"], monotonic()
        self._reset_timer()
        return True

    def _on_append(self, message):
        with self.lock:
            if not self._hear_leader(message):
                return {"term": self.term}
            previous, entries = message["previous"], message["entries"]
            if previous < self.commit:
                return {"term": self.term, "match": self.commit}
            if previous > self.last:
                return {"term": self.term, "next": self.last + 1}
            if self._term_at(previous) != message["previous_term"]:
                return {"term": self.term, "next": self.commit + 1}
            for index, entry in enumerate(entries, previous + 1):
                if index <= self.last and self._term_at(index) != entry["term"]:
                    self._truncate(index)
                if index > self.last:
                    self._append(entries[index - previous - 1 :])
                    break
            self._apply(min(message["commit"], previous + len(entries)))
            self._hear_leader(message)
            return {"term": self.term, "match": previous + len(entries)}

    def _on_snapshot(self, message):
        with self.lock:
            if not self._hear_leader(message):
                return {"term": self.term}
            if message["index"] <= self.commit:
                return {"term": self.term, "match": self.commit}
            transfer = (message["term"], message["index"])
            if message["offset"] == 0:
                self.incoming = (transfer, bytearray())
            current, received = self.incoming
            if current != transfer or len(received) != message["offset"] or self.snapshot_lock.locked():
                return {"term": self.term}
            received += message["chunk"].encode()
            if len(received) < message["size"]:
                return {"term": self.term, "more": True}
            self.incoming = (None, bytearray())
            self.snapshot_lock.acquire()  # It is free, and is only ever acquired under `lock`.
        try:
            return self._install(bytes(received))
        finally:
            self.snapshot_lock.release()

    def _install(self, blob):
        snapshot = decode(blob)
        if snapshot is None:
            return {"term": self.term}
        self._save_snapshot(blob)
        with self.lock:
            self._rebase(snapshot, blob, self.base + 1, self.log)
            self._rewrite_log()
            if self.commit < self.base:
                self._restore(snapshot)
            self._reload_members()
            return {"term": self.term, "match": self.base}

    # Requests from clients

    def _commit(self, command, deadline):
        term, index = self.term, self.last + 1
        self._lead(command)
        self.lock.wait_for(
            lambda: self.commit >= index or self.term != term or self.role != "leader", deadline - monotonic()
        )
        return self.term == term and self.commit >= index

    def _may_change_members(self):
        """Allow one change at a time, and only after an entry of this term is committed."""
        return self.members_index <= self.commit and self._term_at(self.commit) == self.term

    def _change_members(self, name, add, deadline):
        """Add or remove one member. A new member first catches up as a learner, without a vote."""
        target = self.commit
        while self.role == "leader" and monotonic() < deadline:
            wanted = sorted({*self.members, name} if add else set(self.members) - {name})
            ready = bool(wanted)
            if not add:
                self.learners.pop(name, None)
            elif name not in self.members and name != self.name:
                self.learners[name] = monotonic() + LEARNER_TIMEOUT
                self._track_peers()
                peer = self.peers[name]
                ready = peer.match >= max(target, 1) and monotonic() - peer.heard < ELECTION_MIN
            if ready and self._may_change_members():
                # A request that changes nothing still commits an entry, to prove that this node leads.
                return self._commit({} if wanted == self.members else {"members": wanted}, deadline)
            self.lock.wait(HEARTBEAT)
        return False

    def _submit(self, command, forward=True):
        """Return True if the command is committed, and False if its outcome is unknown."""
        if not self.slots.acquire(blocking=False):
            return False
        try:
            deadline = monotonic() + COMMIT_TIMEOUT
            with self.lock:
                if self.role == "leader" and "peer" in command:
                    return self._change_members(command["peer"], command["add"], deadline)
                if self.role == "leader":
                    return self._commit(command, deadline)
                leader = self.leader
            if not forward or leader is None:
                return False
            return bool(self._call_once(leader, "submit", {"command": command}, COMMIT_TIMEOUT + 1))
        finally:
            self.slots.release()

    def _on_submit(self, message):
        return self._submit(message["command"], forward=False)

    def _link(self, name, address):
        with self.lock, self._disk():
            self.learned_links[name] = self.links[name] = address
            self._replace("links", encode(self.learned_links))

    def _read(self, path):
        with self.lock:
            if path == "/keys":
                return 200, dict(self.data)
            if path == "/leader":
                return 200, self.role == "leader"
            if path == "/members":
                return 200, sorted(self.committed_members)
            if path.startswith("/keys/") and path[6:] in self.data:
                return 200, self.data[path[6:]]
            return 404, "not found"

    def _route(self, method, path, body):
        match method, path.split("/", 2)[1:], body:
            case "GET", _, _:
                return self._read(path)
            case "POST", ["raft", "vote" | "append" | "snapshot" | "submit" as kind], {"to": self.name}:
                return 200, getattr(self, f"_on_{kind}")(body)
            case "POST", ["link"], {"peer": str(name), "address": str(address)}:
                host, _, port = address.rpartition(":")
                if not host or not port.isdecimal():
                    return 400, "the address must be host:port"
                self._link(name, address)
                return 200, "ok"
            case "POST", ["add" | "remove" as action], {"peer": str(name)}:
                command = {"peer": name, "add": action == "add"}
            case "PUT", ["keys", key], str():
                command = {"put": key, "value": body}
            case "DELETE", ["keys", key], _:
                command = {"delete": key}
            case _:
                return 400, "bad request"
        return (200, "ok") if self._submit(command) else (503, "the outcome is unknown")

    def __call__(self, environ, start_response):
        try:
            path = environ["PATH_INFO"].encode("latin-1").decode()
            body = json.loads(environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0)) or "null")
        except ValueError:
            status, value = 400, "bad request"
        else:
            status, value = self._route(environ["REQUEST_METHOD"], path, body)
        payload = json.dumps(value).encode()
        headers = [("Content-Type", "application/json"), ("Content-Length", str(len(payload)))]
        start_response(f"{status} {HTTPStatus(status).phrase}", headers)
        return [payload]
