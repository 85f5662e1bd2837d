"""A program for nodes that are started again and again: apart from its tests, whose imports take long."""

import os
from pathlib import Path
from typing import Any
from wsgiref.simple_server import demo_app


def make_careful_app(node: Any) -> Any:
    """Has a note that it syncs, and refuses to start when that has changed."""
    note = Path(node.data_dir, "note")
    assert not note.exists() or note.read_bytes() == b"whole"
    with note.open("wb") as file:
        file.write(b"whole")
        file.flush()
        os.fsync(file.fileno())
    return demo_app
