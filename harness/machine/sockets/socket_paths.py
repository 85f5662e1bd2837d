"""Works around the kernel's limit of 107 bytes for the path of a Unix socket."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cutheal.harness.machine.kernel import linux


@contextmanager
def short_socket_path(path: str | Path) -> Iterator[str]:
    """Yield a short alias of a path, for binding or connecting a Unix socket.

    The alias goes through /proc, and is valid in all of this user's processes until the block ends. Outside
    Linux, the path is yielded unchanged.

    Example:
        with short(directory / "switch.sock") as alias:
            listener.bind(alias)
    """
    if not linux.LINUX:
        yield str(path)
        return
    directory_fd = os.open(Path(path).parent, os.O_PATH)  # type: ignore[attr-defined, unused-ignore]
    try:
        yield f"/proc/{os.getpid()}/fd/{directory_fd}/{Path(path).name}"
    finally:
        os.close(directory_fd)
