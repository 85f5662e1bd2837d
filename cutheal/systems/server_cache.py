"""The directory of fetched servers, with a conda environment for each version, such as `postgresql-16.4`.

An environment has its own path built in, so it cannot be installed elsewhere and then renamed. It counts only
once it has a marker, which is written last.
"""

import fcntl
import os
import platform
import re
import shutil
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from cutheal.files.atomic_write import replacing
from cutheal.files.user_cache import user_cache
from cutheal.systems.versions import Version, begins_with, numbers_in

MACHINE_CACHE = Path("/var/cache/cutheal/servers")
"""Root's cache, because its servers run as `nobody`, who cannot enter /root. Other users may read it."""

MARKER = "cutheal-installed"

PREFIX_BYTES_MAX = 255
"""The executables of a conda package have this much room for the path of their environment."""

BREAKS_ANY_SERVER = r"[:{}]"
"""A colon separates the entries of PATH, and braces mark the placeholders of a command."""

BREAKS_PACKAGE = {"postgresql": r'["$`]', "rabbitmq-server": r"""[\s"$`'&;|<>()]"""}
"""These servers pass their own path to a shell: `initdb` in double quotes, and RabbitMQ without any."""


def own_cache() -> Path:
    """Return the directory into which this user fetches."""
    if os.geteuid() == 0 and not (os.environ.get("XDG_CACHE_HOME") and _is_open_to_all(_user_cache())):
        return MACHINE_CACHE
    return _user_cache()


def find_cached(package: str, numbers: Version) -> Path | None:
    """Return the newest complete environment of a package whose version begins with some numbers."""
    matches = {
        numbers_in(prefix.name.removeprefix(package)): prefix
        for cache in (MACHINE_CACHE, own_cache())
        for prefix in _entries(cache)
        if prefix.name.rpartition("-")[0] == package and _is_complete(prefix)
    }
    newest = max((version for version in matches if begins_with(version, numbers)), default=None)
    return None if newest is None else matches[newest]


def path_problem(cache: Path, package: str, environment: str) -> str | None:
    """Return why a package could not run from a cache, which need not exist yet, or None if it could."""
    for pattern in filter(None, (BREAKS_ANY_SERVER, BREAKS_PACKAGE.get(package))):
        if found := re.search(pattern, str(cache)):
            return f"the server cannot run from a path that contains {found[0]!r}"
    if len(os.fsencode(cache / f"{environment}-10.10.10")) > PREFIX_BYTES_MAX:
        return f"the server's directory would have a path of over {PREFIX_BYTES_MAX} bytes"
    existing = next(filter(os.path.exists, [cache, *cache.parents]))
    if os.statvfs(existing).f_flag & getattr(os, "ST_NOEXEC", 0):  # Only Linux has the flag.
        return "the file system is mounted with noexec"
    return None


def mark_complete(prefix: Path) -> None:
    """Make an environment count as installed."""
    with replacing(prefix / MARKER) as draft:
        draft.write_bytes(_stamp(prefix))
        draft.chmod(0o644)


@contextmanager
def exclusive_use(cache: Path, on_wait: Callable[[], None]) -> Iterator[int]:
    """Lock a cache, and remove whatever is unfinished before and after the block.

    Yields the descriptor of the lock. A child that writes to the cache has to inherit it, so that the lock
    outlasts this process if that is killed.
    """
    for directory in reversed([cache, *cache.parents]):
        if not directory.exists():
            directory.mkdir(mode=0o755, exist_ok=True)
            if os.geteuid() == 0:
                directory.chmod(0o755)  # The umask must not shut `nobody` out.
    lock = os.open(cache / "lock", os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            on_wait()
            fcntl.flock(lock, fcntl.LOCK_EX)  # Its holder gives up on a download that stalls.
        _remove_unfinished(cache)
        try:
            yield lock
        finally:
            _remove_unfinished(cache)
    finally:
        os.close(lock)


def _user_cache() -> Path:
    cache = user_cache()
    # An environment records its own path, so a link at `cutheal` itself must not be resolved.
    return Path(os.path.realpath(cache.parent), cache.name, "servers")


def _is_open_to_all(directory: Path) -> bool:
    existing = filter(os.path.exists, [directory, *directory.parents])
    return all(path.stat().st_mode & stat.S_IXOTH for path in existing)


def _entries(cache: Path) -> list[Path]:
    with suppress(OSError):
        return [path for path in cache.iterdir() if path.is_dir()]
    return []


def _stamp(prefix: Path) -> bytes:
    """A cache that CI has restored at another path, or on another kind of machine, would not run."""
    return os.fsencode(f"{platform.machine()} {prefix}\n")


def _is_complete(prefix: Path) -> bool:
    try:
        return (prefix / MARKER).read_bytes() == _stamp(prefix)
    except OSError:
        return False


def _remove_unfinished(cache: Path) -> None:
    for directory in _entries(cache):
        if not os.path.lexists(directory / MARKER):
            shutil.rmtree(directory, ignore_errors=True)
