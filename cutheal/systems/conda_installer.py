"""The script that installs one conda environment with py-rattler, for `downloads.py`.

It is a process of its own, so that rattler's threads and event loop stay out of the tests, and so that it can
be stopped at any moment. It reads a request from stdin, prints events, and exits when stdin is closed. The
request and each event are one line of JSON.
"""

import asyncio
import json
import os
import shutil
import sys
import threading
from pathlib import Path
from typing import Any

import rattler
from rattler.exceptions import SolverError
from rattler.install import InstallerReporter
from rattler.networking.middleware import RetryMiddleware

PARALLEL_REQUESTS = 8
RETRIES = 2

_printing = threading.Lock()


def emit(event: str, **fields: object) -> None:
    """Send an event to the parent."""
    with _printing:
        sys.stdout.write(json.dumps({"event": event, **fields}) + "\n")
        sys.stdout.flush()


class Progress(InstallerReporter):
    """Reports the bytes that have arrived. Each event also shows that the installation has not stalled."""

    def __init__(self) -> None:
        self._received: list[int] = []

    def on_download_start(self, cache_entry: int) -> int:
        with _printing:
            self._received.append(0)
            return len(self._received) - 1

    def on_download_progress(self, download_idx: int, progress: int, total: int | None) -> None:
        self._received[download_idx] = progress
        emit("progress", size=sum(self._received))

    def on_link_complete(self, index: int) -> None:
        emit("progress", size=sum(self._received))


async def install(channel: str, packages: list[str], version: str, cache: str, environment: str) -> None:
    """Install the newest release of the first package that `version` names, with the other packages."""
    scratch = Path(cache, "download")
    client = rattler.Client([RetryMiddleware(RETRIES)])
    gateway = rattler.Gateway(scratch / "index", client=client, max_concurrent_requests=PARALLEL_REQUESTS)
    platforms = [rattler.Subdir.current(), rattler.Subdir("noarch")]
    # A channel may refer to others, which the user has not chosen to trust.
    source: dict[str, Any] = {"sources": [channel], "platforms": platforms, "channel_relations": "disabled"}
    listed = await gateway.query(specs=packages[:1], recursive=False, **source)
    emit("listed", versions=sorted({str(record.version) for records in listed for record in records}))
    records = await rattler.solve(
        specs=[f"{packages[0]} {version}.*" if version else packages[0], *packages[1:]],
        gateway=gateway,
        virtual_packages=rattler.VirtualPackage.detect(),
        **source,
    )
    if unverifiable := [record.file_name for record in records if not record.sha256]:
        raise ValueError(f"the index has no SHA-256 checksum for {unverifiable[0]}")
    exact = next(str(record.version) for record in records if record.name.normalized == packages[0])
    prefix = Path(cache, f"{environment}-{exact}")
    emit("solved", version=exact, prefix=str(prefix), size=sum(record.size or 0 for record in records))
    shutil.rmtree(prefix, ignore_errors=True)  # It may have been made for another path or machine.
    await rattler.install(
        records,
        prefix,
        cache_dir=scratch / "packages",
        client=client,
        execute_link_scripts=False,
        show_progress=False,
        reporter=Progress(),  # type: ignore[abstract]  # The other callbacks do nothing by default.
    )


def exit_with_parent() -> None:
    """Wait for the end of stdin, which comes however the parent exits."""
    try:
        sys.stdin.read()  # The connection is reset instead if the parent has left an event unread.
    finally:
        os._exit(1)


def main() -> None:
    """Carry out one request."""
    request = json.loads(sys.stdin.readline())
    threading.Thread(target=exit_with_parent, daemon=True).start()
    try:
        asyncio.run(install(**request))
    except Exception as error:  # noqa: BLE001 - rattler's errors have no common base class
        emit("unsolvable" if isinstance(error, SolverError) else "failed", cause=str(error))
    else:
        emit("installed")
    finally:
        os._exit(0)  # rattler's threads may still be at work, and would crash an interpreter that shuts down.


if __name__ == "__main__":
    main()
