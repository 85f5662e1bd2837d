"""Variants of one store, each of which calls for a particular message or note."""

import ctypes
import json
import mmap
import os
import select
import threading
import time
import zlib
from pathlib import Path

from tests.replication.stores.last_writer_wins import LastWriterWins
from tests.replication.stores.replica import SYNC_INTERVAL_S, NoSuchKey, Unavailable

TIMER_ABSTIME = 1


class InMemory(LastWriterWins):
    def start(self):
        for path in self.directory.iterdir():
            path.unlink()
        return super().start()


class FirstNodeOnly(InMemory):
    """Every node acknowledges writes, but only those of s1 are replicated."""

    def sync(self, peer):
        if peer == "s1":
            super().sync(peer)


class DemandsAUserAgent(LastWriterWins):
    def __call__(self, environ, start_response):
        if environ["REQUEST_METHOD"] in ("PUT", "DELETE") and "HTTP_USER_AGENT" not in environ:
            start_response("403 Forbidden", [])
            return []
        return super().__call__(environ, start_response)


class SetsCookiesInADelete(LastWriterWins):
    """Logs the cookies of each request, and sets two in its response to the second delete."""

    delete_count = 0

    def __call__(self, environ, start_response):
        print(f"cookies: {environ.get('HTTP_COOKIE')}")
        is_delete = environ["REQUEST_METHOD"] == "DELETE"
        self.delete_count += is_delete
        if not is_delete or self.delete_count != 2:
            return super().__call__(environ, start_response)
        cookies = [("Set-Cookie", f"{name}=1; Path=/") for name in ("a", "b")]
        start_response("401 Unauthorized" if environ["PATH_INFO"] == "/keys/secret" else "200 OK", cookies)
        return []


class KeepsDeletesToItself(LastWriterWins):
    def merge(self, entry):
        if entry["value"] is not None or entry["stamp"][1] == self.name:
            super().merge(entry)


class LogsAndKeepsDeletesToItself(KeepsDeletesToItself):
    def apply(self, entry):
        print(f"applied {entry['key']}", flush=True)
        super().apply(entry)


class IgnoresDeletes(LastWriterWins):
    def change(self, key, value):
        if value is not None:
            super().change(key, value)


class ForgetsDeletesInARestart(LastWriterWins):
    def commit(self, entry):
        if entry["value"] is None:
            self.apply(entry)
        else:
            super().commit(entry)


class ReadOnlyAfterARestart(LastWriterWins):
    def start(self):
        self.is_read_only = self.journal.tell() > 0
        return super().start()

    def change(self, key, value):
        if self.is_read_only:
            raise Unavailable
        super().change(key, value)


class OnlyReadsReplicate(LastWriterWins):
    """No client sees that the nodes differ."""

    def sync_forever(self, peer):
        pass

    def read(self, key):
        for peer in self.links:
            self.sync(peer)
        return super().read(key)


class PlainKeysOnly(LastWriterWins):
    def change(self, key, value):
        if ":" in key:
            raise NoSuchKey
        super().change(key, value)


class Silent(LastWriterWins):
    """Only s1 takes writes, and sends each to its peers at once. Otherwise there is no traffic."""

    def sync_forever(self, peer):
        pass

    def change(self, key, value):
        if self.name != "s1":
            raise NoSuchKey
        super().change(key, value)
        for peer in self.links:
            self.call(peer, "merge", entry=self.entries[key])

    def on_merge(self, entry):
        self.merge(entry)


class GoesOnAlone(LastWriterWins):
    """If s3 cannot reach s2, it fails one change. It then takes changes until it hears from a peer."""

    is_alone = False

    def sync(self, peer):
        super().sync(peer)
        self.is_alone = False

    def change(self, key, value):
        if self.is_alone:
            self.change_alone(key, value)
        elif self.name != "s3" or self.reaches("s2"):
            super().change(key, value)
        else:
            self.is_alone = True
            raise Unavailable

    def change_alone(self, key, value):
        super().change(key, value)

    def reaches(self, peer):
        try:
            return self.call(peer, "ping")
        except Unavailable:
            return False

    def on_ping(self):
        return True


class DropsWritesWhenAlone(GoesOnAlone):
    def change_alone(self, key, value):
        if value is None:
            super().change_alone(key, value)


class DropsDeletesWhenAlone(GoesOnAlone):
    def change_alone(self, key, value):
        if value is not None:
            super().change_alone(key, value)


class DeletesOnlyItsOwn(LastWriterWins):
    def change(self, key, value):
        if value is None and self.entries.get(key, {}).get("stamp", [0, None])[1] != self.name:
            raise NoSuchKey
        super().change(key, value)


class NoDeletesAfterARestart(ReadOnlyAfterARestart):
    def change(self, key, value):
        if value is None and self.is_read_only:
            raise NoSuchKey
        LastWriterWins.change(self, key, value)


class NoUpdatesAfterARestart(ReadOnlyAfterARestart):
    def change(self, key, value):
        if key in self.entries and self.is_read_only:
            raise Unavailable
        LastWriterWins.change(self, key, value)


class OnlyTheOwnerChangesAKey(LastWriterWins):
    """This is correct. Any node creates a key, but only one updates or deletes it."""

    def change(self, key, value):
        if key in self.entries and self.name != owner_of(key):
            raise NoSuchKey
        super().change(key, value)


class CorruptsReplicas(LastWriterWins):
    def merge(self, entry):
        is_copied_text = entry["value"] and entry["stamp"][1] != self.name
        super().merge({**entry, "value": entry["value"].partition("\n")[0]} if is_copied_text else entry)


class KeepsDeletesWithAColonToItself(LastWriterWins):
    def merge(self, entry):
        if entry["value"] is not None or entry["stamp"][1] == self.name or ":" not in entry["key"]:
            super().merge(entry)


class RevivesValuesAfterTheLastRestart(InMemory):
    """When s1 restarts, it writes a value again that it had seen deleted. It has noted that elsewhere."""

    def start(self):
        self.hint = Path(f"{self.directory}.hint")
        hint = json.loads(self.hint.read_text()) if self.name == "s1" and self.hint.exists() else None
        super().start()
        if hint:
            self.change(*hint)
        return self

    def apply(self, entry):
        if entry["value"] is None and (value := self.value(entry["key"])) and "last-delete" in entry["key"]:
            self.hint.write_text(json.dumps([entry["key"], value]))
        super().apply(entry)


class DropsBulkAfterTheLastRestart(InMemory):
    """Once s1 has restarted, it deletes the keys of a backlog as they arrive."""

    def start(self):
        marker = Path(f"{self.directory}.started")
        self.drops = self.name == "s1" and marker.exists()
        marker.touch()
        return super().start()

    def merge(self, entry):
        super().merge(entry)
        if self.drops and entry["key"].startswith("bulk-") and entry["value"] is not None:
            self.change(entry["key"], None)


class RefillsWithoutBulk(InMemory):
    """A node that has restarted does not fetch the keys of a backlog."""

    def start(self):
        marker = Path(f"{self.directory}.started")
        self.has_restarted = marker.exists()
        marker.touch()
        return super().start()

    def merge(self, entry):
        if not (self.has_restarted and entry["key"].startswith("bulk-")):
            super().merge(entry)


class RetriesAWriteLate(LastWriterWins):
    """Once it is armed, the node changes the first key that is read, half a second later."""

    is_armed = False

    def on_arm(self):
        self.is_armed = True

    def read(self, key):
        if self.is_armed:
            self.is_armed = False
            threading.Timer(0.5, self.change, [key, "revived"]).start()
        return super().read(key)


class FirstNodeNeverRefills(LastWriterWins):
    """After a wipe, s1 takes nothing from the others."""

    def start(self):
        marker = Path(f"{self.directory}.started")
        self.is_wiped = self.name == "s1" and marker.exists() and not self.journal.tell()
        marker.touch()
        return super().start()

    def sync(self, peer):
        if not self.is_wiped:
            super().sync(peer)


class FirstNodeDropsDeletesAfterAWipe(FirstNodeNeverRefills):
    """It refills itself, but then ignores the deletes of its clients."""

    sync = LastWriterWins.sync

    def change(self, key, value):
        if value is not None or not self.is_wiped:
            super().change(key, value)


class SharesOneDirectory(LastWriterWins):
    """The nodes poll each other, but all keep their data in one place."""

    def path_of(self, key):
        return Path(os.environ["SHARED"], key)

    def change(self, key, value):
        draft = self.path_of(f".{self.name}.{key}")
        draft.write_text(json.dumps(value))
        draft.replace(self.path_of(key))

    def value(self, key):
        return json.loads(self.path_of(key).read_text()) if self.path_of(key).exists() else None

    def keys(self):
        return [path.name for path in Path(os.environ["SHARED"]).glob("[!.]*")]


def owner_of(key):
    return f"s{zlib.crc32(key.encode()) % 3 + 1}"


class Sharded(LastWriterWins):
    """A node forwards a change to the key's owner, and fails after a timeout if it cannot reach that."""

    def change(self, key, value):
        if owner_of(key) == self.name:
            self.on_change(key, value)
        else:
            self.call(owner_of(key), "change", key=key, value=value)

    def on_change(self, key, value):
        super().change(key, value)


class ListsDeletedKeys(LastWriterWins):
    def contents(self):
        with self.lock:
            return {key: self.value(key) or "stale" for key in self.entries}


class RenewsLeases(LastWriterWins):
    """Each node renews a key of its own, faster than that reaches the others."""

    def start(self):
        super().start()
        threading.Thread(target=self.renew_forever, daemon=True).start()
        return self

    def renew_forever(self):
        while not threading.Event().wait(0.03):
            if self.entries:  # The nodes have to agree once, for the cluster to start.
                self.change(f"lease-{self.name}", str(time.monotonic()))


class KeepsItsNameToItself(LastWriterWins):
    """Once a key has been deleted, the contents differ in an entry that does not belong to any key."""

    def contents(self):
        has_tombstone = any(entry["value"] is None for entry in list(self.entries.values()))
        return super().contents() | ({"index": self.name} if has_tombstone else {})


class IgnoresTheDeleteOfAMissingKey(LastWriterWins):
    def change(self, key, value):
        if value is not None or self.read(key) is not None:
            super().change(key, value)


class LeavesATombstoneAndRefuses(LastWriterWins):
    def change(self, key, value):
        is_missing = value is None and self.read(key) is None
        super().change(key, value)
        if is_missing:
            raise NoSuchKey


class NoticesCuts(LastWriterWins):
    """It is correct. s3 finds out for each change whether it can reach s2."""

    reaches, on_ping = GoesOnAlone.reaches, GoesOnAlone.on_ping

    @property
    def is_cut_off(self):
        return self.name == "s3" and not self.reaches("s2")


class IgnoresDeletesDuringACut(NoticesCuts):
    def change(self, key, value):
        if value is not None or not self.is_cut_off:
            super().change(key, value)


class RefusesWhatItAppliesDuringACut(NoticesCuts):
    def change(self, key, value):
        super().change(key, value)
        if self.is_cut_off:
            raise NoSuchKey


class RemembersACut(LastWriterWins):
    """It is correct. Until it restarts, s3 notes when a pull fails after a scenario has created its keys."""

    was_cut_off = False

    def start(self):
        self.can_notice = self.name == "s3" and not self.journal.tell()
        return super().start()

    def sync(self, peer):
        try:
            super().sync(peer)
        except Unavailable:
            self.was_cut_off |= self.can_notice and any("first" not in key for key in list(self.entries))
            raise


class StopsPullingAfterACut(RemembersACut):
    """s3 and s1 keep logging that, among the lines of an access log."""

    def sync(self, peer):
        for _ in range(3):
            print(f"access {peer} {time.time_ns()}\nserved {peer}\npolled {peer}", flush=True)
        if self.was_cut_off:
            print(f"pull {time.time_ns()} failed", flush=True)
            return
        if self.name == "s1":
            print(f"warning: s3 is behind at {time.time_ns()}", flush=True)
        super().sync(peer)


class WarnsAndDiscardsItsData(InMemory):
    """Warns once when it is restarted, and is talkative from then on."""

    def start(self):
        marker = self.directory.with_name(f"{self.name}.started")
        self.is_restarted = marker.exists()
        marker.touch()
        if self.is_restarted:
            print("[WRN] the bucket looks orphaned, removing it", flush=True)
        return super().start()

    def sync(self, peer):
        super().sync(peer)
        if self.is_restarted:
            print("[INF] route is up", flush=True)


class WarnsAndServesNoReads(WarnsAndDiscardsItsData):
    def read(self, key):
        if self.is_restarted:
            raise Unavailable("no bucket")
        return super().read(key)


class StopsPullingAndReadsElsewhere(StopsPullingAfterACut):
    def read(self, key):
        return self.call("s1", "read", key=key) if self.was_cut_off else super().read(key)

    def on_read(self, key):
        return self.read(key)


class KeepsDeletesToItselfAfterACut(RemembersACut):
    def merge(self, entry):
        if entry["value"] is not None or entry["stamp"][1] == self.name or not self.was_cut_off:
            super().merge(entry)


class ForgetsAKeyInACut(RemembersACut):
    """After a cut, s3 hides the first key that nothing has changed, until a write or a restart repairs it."""

    def value(self, key):
        first = next((entry for entry in self.feed if entry["key"].startswith("untouched")), None)
        return None if self.was_cut_off and self.entries.get(key) is first else super().value(key)


class FailsReadsAfterACut(RemembersACut):
    """After a cut, s3 serves no read until it restarts. Its contents are correct."""

    def read(self, key):
        if self.was_cut_off:
            raise Unavailable
        return super().read(key)


class KeepsItsJournalElsewhere(LastWriterWins):
    """Only its identity is in its directory. It opens the journal for each change."""

    def start(self):
        self.path = Path(f"{self.directory}.db")
        self.path.touch()
        for line in self.load().splitlines():
            self.apply(json.loads(line))
        return super().start()

    def load(self):
        return self.path.read_text()

    def commit(self, record):
        with self.lock, self.path.open("a") as file:
            print(json.dumps(record), file=file)
            self.apply(record)


class LogsHereAndKeepsItsJournalElsewhere(KeepsItsJournalElsewhere):
    def commit(self, record):
        super().commit(record)
        with (self.directory / "server.log").open("a") as file:
            print("stored", record["key"], file=file)


class HidesItsJournalElsewhere(KeepsItsJournalElsewhere):
    """No read of the journal is seen, as with a program in another language."""

    def load(self):
        with self.path.open("r+") as file:
            return file.read()


class ExportsItsChanges(LastWriterWins):
    """This is correct. It also appends each change to a file elsewhere, which it never reads."""

    def commit(self, record):
        super().commit(record)
        with Path(f"{self.directory}.export").open("a") as file:
            print(json.dumps(record), file=file)


class RewritesItsStateInPlace(LastWriterWins):
    """It keeps a count of its changes in a file, which it empties before each write, and needs at a start."""

    def start(self):
        self.count_path = self.directory / "count"
        if self.count_path.exists():
            int(self.count_path.read_text())
        return super().start()

    def commit(self, record):
        with self.lock:
            super().commit(record)
            self.count_path.write_text(str(len(self.feed)))


class CountsInAMapping(LastWriterWins):
    """This is correct. It counts each record in a shared mapping first, and checks the count at a start."""

    def start(self):
        path = self.directory / "count"
        with path.open("a+b") as file:
            file.truncate(mmap.PAGESIZE)
            self.count = memoryview(mmap.mmap(file.fileno(), mmap.PAGESIZE)).cast("Q")
        app = super().start()
        with self.lock:
            if self.count[0] < len(self.feed):
                raise RuntimeError("the journal has records that were never counted")
        return app

    def commit(self, record):
        with self.lock:
            self.count[0] += 1
            super().commit(record)


class MapsMetricsAndRewritesItsState(RewritesItsStateInPlace):
    def start(self):
        with (self.directory / "metrics.db").open("a+b") as file:
            file.truncate(mmap.PAGESIZE)
            self.metrics = memoryview(mmap.mmap(file.fileno(), mmap.PAGESIZE)).cast("Q")
        return super().start()

    def commit(self, record):
        self.metrics[0] += 1
        super().commit(record)


class AcknowledgesBeforeItStores(LastWriterWins):
    """On s1, a record reaches the journal only along with the next one, or before the next sync."""

    unwritten = b""

    def commit(self, record):
        with self.lock:
            self.flush()
            self.unwritten = json.dumps(record).encode() + b"\n"
            self.apply(record)
            # The recording itself kills s3, and s1 right after a probe. Only a crash point may show the bug.
            if self.name != "s1" or record["key"].startswith("first-"):
                self.flush()

    def flush(self):
        with self.lock:
            self.journal.write(self.unwritten)
            self.unwritten = b""

    def wait_for_next_sync(self):
        super().wait_for_next_sync()
        self.flush()


class ForgetsCustomersInARestart(LastWriterWins):
    def commit(self, entry):
        if entry["key"].startswith("customer"):
            self.apply(entry)
        else:
            super().commit(entry)


class AltersCustomersInARestart(LastWriterWins):
    def start(self):
        super().start()
        with self.lock:
            for key in [key for key in self.entries if key.startswith("customer")]:
                self.entries[key] = {**self.entries[key], "value": "?"}
        return self


class KeepsCustomersToItself(LastWriterWins):
    def merge(self, entry):
        if not entry["key"].startswith("customer") or entry["stamp"][1] == self.name:
            super().merge(entry)


class NeverElects(LastWriterWins):
    def change(self, key, value):
        if self.name != "s1":
            raise NoSuchKey
        super().change(key, value)


class RefusesToStartEmpty(LastWriterWins):
    def start(self):
        marker = Path(f"{self.directory}.started")
        if marker.exists() and not self.journal.tell():
            raise SystemExit("this member has already been bootstrapped")
        marker.touch()
        return super().start()


class GivesUpOnSlowLinks(LastWriterWins):
    """This is correct. A pull counts only if it is faster than the slow links of a catch-up allow."""

    def call(self, peer, method, **arguments):
        began = time.monotonic()
        result = super().call(peer, method, **arguments)
        if time.monotonic() - began > 0.095:
            raise Unavailable
        return result


class ReplaysItsLogSlowly(LastWriterWins):
    """This is correct. It shows each key's first value for a while after a restart.

    The response to its very first write is lost.
    """

    def start(self):
        self.is_new = not self.journal.tell()
        self.replayed_at = time.monotonic() + (0 if self.is_new else 2)
        return super().start()

    def change(self, key, value):
        super().change(key, value)
        if self.is_new:
            self.is_new = False
            raise Unavailable

    def value(self, key):
        if time.monotonic() < self.replayed_at:
            return next((entry["value"] for entry in self.feed if entry["key"] == key), None)
        return super().value(key)


class ReversesConflictsInARestart(LastWriterWins):
    """After a restart, the other one of two conflicting writes wins."""

    def start(self):
        self.has_restarted = self.journal.tell() > 0
        return super().start()

    def value(self, key):
        rivals = {entry["value"]: entry["stamp"] for entry in self.feed if entry["key"] == key}
        if self.has_restarted and len(rivals) == 2 and None not in rivals and key.startswith("both-create"):
            return min(rivals, key=rivals.get)
        return super().value(key)

    def merge(self, entry):
        """Keep the losers too."""
        with self.lock:
            if entry not in self.feed:
                self.commit(entry)

    def apply(self, entry):
        self.feed.append(entry)
        self.entries[entry["key"]] = max(
            entry, self.entries.get(entry["key"], entry), key=lambda rival: rival["stamp"]
        )


class RenewsLeasesNamedLikeKeys(RenewsLeases):
    def change(self, key, value):
        super().change(key.replace("lease-s", "shard-1-"), value)


def wait_by_time_of_day():
    """Wait as `threading` does on conda-forge's Python."""
    deadline = (ctypes.c_long * 2)(*divmod(time.time_ns() + round(SYNC_INTERVAL_S * 1e9), 10**9))
    ctypes.CDLL(None).clock_nanosleep(time.CLOCK_REALTIME, TIMER_ABSTIME, deadline, None)


class WaitsBetweenSyncs(LastWriterWins):
    def wait_for_next_sync(self):
        wait_by_time_of_day()


class WaitsInAChange(LastWriterWins):
    """The wait begins only during the skew, and the check fails before that ends."""

    def change(self, key, value):
        if key.startswith("skew"):
            with self.lock:
                wait_by_time_of_day()
        super().change(key, value)


class WaitsWhileAPeerCrashes(LastWriterWins):
    def wait_for_next_sync(self):
        """Avoid the timeouts of `threading`, for which the skew may be refused before the crash."""
        select.select([], [], [], SYNC_INTERVAL_S)

    def merge(self, entry):
        if entry["key"].startswith("skew"):
            if self.name == min({self.name, *self.links} - {entry["stamp"][1]}):
                os._exit(3)
            threading.Thread(target=wait_by_time_of_day, daemon=True).start()
        super().merge(entry)


def make_app(node):
    """Start the store whose class the variable QUIRK names."""
    return globals()[os.environ["QUIRK"]](node).start()
