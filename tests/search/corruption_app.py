"""A WSGI app that detects corruption. It has its own module so that nodes restart without slow imports."""

import os
from pathlib import Path
from typing import Any
from wsgiref.simple_server import demo_app


def make_verifying_app(node: Any) -> Any:
    """Write and sync a file, and refuse to start if an earlier copy of that file has changed."""
    note = Path(node.data_dir, "note")
    assert not note.exists() or note.read_bytes() == b"whole"
    # Truncating the file would leave it empty if the node is killed while it restarts.
    with note.open("r+b" if note.exists() else "wb") as file:
        file.write(b"whole")
        file.flush()
        os.fsync(file.fileno())
    return demo_app
