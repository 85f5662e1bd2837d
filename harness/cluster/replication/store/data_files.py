"""Describes the files in a node's directory, to tell whether and when the node writes to them."""

import os
from contextlib import suppress
from pathlib import Path

from cutheal.harness.cluster.nodes.node import Node

Files = dict[str, tuple[int, int]]
"""For the path of each file, its size and the time of its last change in nanoseconds."""


def describe_files(directory: Path) -> Files:
    """Return the files below a directory, which its node may be changing at the same time."""
    files = {}
    for parent, _, names in os.walk(directory):
        for path in (Path(parent, name) for name in names):
            with suppress(OSError):  # The node has just removed it.
                status = path.stat()
                files[str(path)] = status.st_size, status.st_mtime_ns
    return files


def has_data_files(node: Node) -> bool:
    """Return whether anything is stored in a node's own directory."""
    return any(names for _, _, names in os.walk(node.data_dir))
