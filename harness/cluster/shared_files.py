"""Finds the data files through which nodes can exchange their state, whatever happens to the network."""

import re
import stat
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from cutheal.harness.cluster.nodes.journal import NodeJournal
from cutheal.harness.programs.node_hooks._cutheal_journal import LOG, READ, WRITE
from cutheal.output.excerpt import pluralize, printable

_NOT_DATA = re.compile(
    r"""
      [/._-](logs?|out|err|stdout|stderr)(\.(txt|jsonl?))?([._-][\d._-]+)?$  # such as app.log.1
    | /logs?/[^/]*$
    | \.(lock|lck|pid)$
    | /(__pycache__/|\.hypothesis/|\.coverage|__jinja2_)
    | ^/(proc|sys)/
    """,
    re.VERBOSE | re.IGNORECASE,
)
_SQLITE_COMPANION = re.compile(r"-(wal|shm|journal)$")


def describe_shared_files(journals: Mapping[str, NodeJournal], started_ns: int, ready_ns: int) -> list[str]:
    """Return a line for each set of nodes that shares data files.

    A file that only one node writes counts if it has changed after the start, unlike a generated secret.

    Args:
        journals: The journal of each node, by its name.
        started_ns: The time of day at which the first node was started.
        ready_ns: The time of day at which all were ready.
    """
    logs = {path for journal in journals.values() for path in journal.files[LOG]}
    writers, readers = _users(journals, WRITE), _users(journals, READ)
    shared = defaultdict(list)
    for path, names in sorted(writers.items()):
        users = names | readers[path]
        if len(users) > 1 and path not in logs and is_named_like_data(path):
            since_ns = started_ns if len(names) > 1 else ready_ns
            if _has_changed(path, since_ns) or _has_changed(f"{path}-wal", since_ns):
                shared[", ".join(sorted(users))].append(path)
    lines = []
    for group, (first, *others) in shared.items():
        files = printable(first) + (f" and {pluralize(len(others), 'other file')}" if others else "")
        lines.append(f"{group} share {files}; keep each node's data in its data_dir")
    return lines


def is_named_like_data(path: str) -> bool:
    """Return False for a path that looks like that of a log, a lock or a cache."""
    return not _NOT_DATA.search(path)


def _users(journals: Mapping[str, NodeJournal], kind: str) -> dict[str, set[str]]:
    users = defaultdict(set)
    for name, journal in journals.items():
        for path in journal.files[kind]:
            users[_SQLITE_COMPANION.sub("", path)].add(name)
    return users


def _has_changed(path: str, since_ns: int) -> bool:
    """A lock stays empty, and SQLite opens even a table of constants for writing."""
    with suppress(OSError):
        status = Path(path).stat()
        return stat.S_ISREG(status.st_mode) and status.st_size > 0 and status.st_mtime_ns >= since_ns
    return False
