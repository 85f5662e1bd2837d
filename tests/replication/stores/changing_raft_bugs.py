"""Bugs of membership and of disk errors, which a language model has planted without seeing the scenarios."""

import errno
import os

from tests.replication.stores.changing_raft import RaftStore


class InstallKeepsMembers(RaftStore):
    """A follower that installs a snapshot takes its data but keeps its own old configuration."""

    def _restore(self, snapshot):
        self.commit, self.data = snapshot["index"], snapshot["data"]


class TruncateKeepsMembers(RaftStore):
    """An uncommitted configuration stays in force after a new leader overwrites its entry."""

    def _truncate(self, index):
        del self.log[index - self.base - 1 :]


class OverlappingChanges(RaftStore):
    """A leader starts a change of membership while the previous one is still uncommitted."""

    def _may_change_members(self):
        return self._term_at(self.commit) == self.term


class VotesOnlyForMembers(RaftStore):
    """A node refuses its vote to a candidate that is absent from its own, possibly stale, configuration."""

    def _may_vote_for(self, message):
        return message["from"] in self.members and super()._may_vote_for(message)


class ShortWriteIgnored(RaftStore):
    """The count that write returns is ignored, so a short write passes for a complete one."""

    def _write(self, fd, data):
        os.write(fd, data)


class FsyncRetried(RaftStore):
    """A failed fsync is retried and the second result is trusted, although the dirty pages are gone."""

    def _sync(self, fd):
        try:
            os.fsync(fd)
        except OSError:
            os.fsync(fd)


class TornTailKept(RaftStore):
    """Recovery skips a torn last record but leaves it in the file, so new records are written after it."""

    def _repair_log(self, torn):
        if torn:
            self._open_log()
        else:
            super()._repair_log(torn)


class CompactsWithoutSnapshot(RaftStore):
    """A snapshot that does not fit on the disk is dropped, but the log is compacted all the same."""

    def _save_snapshot(self, blob):
        with self._disk():
            try:
                self._replace("snapshot", blob)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                (self.dir / "snapshot.tmp").unlink(missing_ok=True)


STORES = {store.__name__: store for store in (RaftStore, *RaftStore.__subclasses__())}


def make_app(node):
    """Start the store that the environment variable STORE names."""
    return STORES[os.environ["STORE"]](node)
