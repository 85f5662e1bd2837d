"""Stores that handle the errors of their disks correctly, or with one bug."""

import errno
import math
import os

from tests.replication.stores.durable import DurablePrimary, DurableQuorum, Storage, encode
from tests.replication.stores.replica import Unavailable


class ExitingStorage(Storage):
    """After an error, nobody knows what the files hold, so the node exits and recovers them."""

    def sync_directory(self):
        self.or_exit(super().sync_directory)

    def write_temporary(self, path, content):
        return self.or_exit(super().write_temporary, path, content)

    def write_record(self, content):
        self.or_exit(super().write_record, content)

    def or_exit(self, function, *arguments):
        try:
            return function(*arguments)
        except OSError as error:
            print(f"fatal: {error}", flush=True)
            os._exit(1)


class ExitingPrimary(DurablePrimary):
    Files = ExitingStorage


class ExitingQuorum(DurableQuorum):
    Files = ExitingStorage


class StopsServing(ExitingPrimary):
    """After an error, s3 refuses every request, and waits for an operator. That is no bug."""

    has_failed = False

    def __init__(self, node):
        super().__init__(node)
        if self.name == "s3":
            self.storage = Storage(self.directory)

    def commit(self, record):
        try:
            if not self.has_failed:
                return super().commit(record)
        except OSError:
            self.has_failed = True
        raise Unavailable

    def route(self, method, path, body):
        if self.has_failed:
            raise Unavailable
        return super().route(method, path, body)


class SkipsRecordOnFullDisk(ExitingPrimary):
    """A replica counts a record as applied although a full disk has kept it from being stored."""

    class Files(ExitingStorage):
        def write_record(self, content):
            size = self.segment.tell()
            try:
                os.write(self.segment.fileno(), content)
                if os.fstat(self.segment.fileno()).st_size < size + len(content):
                    raise OSError(errno.ENOSPC, "short write")  # noqa: TRY301
            except OSError:
                self.segment.truncate(size)
                raise
            self.segment.seek(0, os.SEEK_END)
            self.or_exit(os.fsync, self.segment.fileno())

    def commit(self, record):
        try:
            super().commit(record)
        except OSError:
            if self.name == "s1":
                raise Unavailable from None
            self.position += 1


class IgnoresFailedSync(ExitingPrimary):
    """A node goes on after a failed sync, and so has a hole in its log after the next power loss."""

    checkpoint_records = math.inf

    class Files(ExitingStorage):
        def append(self, record):
            """The log has one segment, so that the hole looks like its torn end."""
            self.write_record(encode(record))

        def or_exit(self, function, *arguments):
            def tolerant():
                try:
                    return function(*arguments)
                except OSError as error:
                    if error.errno != errno.EIO or function.__name__ != "write_record":
                        raise

            return super().or_exit(tolerant)


class PeerExitsToo(ExitingQuorum):
    """s1 exits when a peer has restarted. Only the node whose disk has failed may exit."""

    def sync(self, peer):
        earlier = self.peer_runs.get(peer)
        super().sync(peer)
        if self.name == "s1" and earlier not in (None, self.peer_runs[peer]):
            os._exit(1)


class KeepsNoFiles(ExitingQuorum):
    """A node keeps its files beside its directory, where no fault of its disk reaches them."""

    def __init__(self, node):
        super().__init__(node)
        self.storage = self.Files(self.directory.with_name(f"{node.name}-elsewhere"))
        self.storage.directory.mkdir(exist_ok=True)


def make_app(node):
    """Start the store whose class the variable STORE names."""
    return globals()[os.environ["STORE"]](node).start()
