"""Finds Toxiproxy, chooses between it and the embedded backend, and waits for a backend to start.

Both backends have the same API, so the rest of cutheal does not distinguish them. A Toxiproxy that is
too old or cannot be run is skipped with a hint, unless $TOXIPROXY_SERVER names it.
"""

import os
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from cutheal.dependencies import is_older
from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.builds import cache_directory
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.waits import waiting
from cutheal.harness.network.proxies.embedded import BACKEND
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied, ToxiproxyApi
from cutheal.outcomes.errors import CuthealError

VERSION = "2.12.0"
"""The pinned version, which `cutheal toxiproxy install` builds."""

VERSION_MIN = "2.7"
"""The first version whose `/version` responds with JSON."""

VERSION_LINE = re.compile(r"toxiproxy-server version (\S+)")
VERSION_TIMEOUT_S = 10.0

SERVER_NAME = "toxiproxy-server"
SERVER_VARIABLE = "TOXIPROXY_SERVER"
INSTALL_COMMAND = "cutheal toxiproxy install"

AUTO = "auto"
TOXIPROXY = "toxiproxy"
EMBEDDED = BACKEND
CHOICES = (AUTO, TOXIPROXY, EMBEDDED)


class NoLinkServer(CuthealError):
    """Toxiproxy is required, but no usable server was found. The message says how to install one.

    Example:
        $ pytest --cutheal-links toxiproxy  # raises this until you run `cutheal toxiproxy install`
    """


class ToxiproxyLocation(Struct, frozen=True, kw_only=True):
    """A Toxiproxy executable, the version that it reports, and how it was found."""

    path: Path
    version: str
    origin: str


class ServerSearch(Struct, frozen=True):
    """The first usable Toxiproxy, if any, and the reason why each earlier candidate was skipped."""

    place: ToxiproxyLocation | None
    passed_over: tuple[str, ...] = ()


def cached_server() -> Path:
    """Return the path at which `cutheal toxiproxy install` puts the pinned version."""
    return cache_directory(TOXIPROXY) / VERSION / SERVER_NAME


def custom_server() -> Path:
    """Return the path at which `cutheal toxiproxy install --from` puts a server. It takes precedence."""
    return cache_directory(TOXIPROXY) / "custom" / SERVER_NAME


def search() -> ServerSearch:
    """Search $TOXIPROXY_SERVER, then PATH, then the cache of `cutheal toxiproxy install`.

    Raises:
        NoLinkServer: $TOXIPROXY_SERVER is set, but not to a usable server.
    """
    passed_over: list[str] = []
    for path, origin in _candidates():
        version = VERSION if path == cached_server() else reported_version(path)
        problem = version_problem(version)
        if version is not None and problem is None:
            return ServerSearch(
                ToxiproxyLocation(path=path, version=version, origin=origin), tuple(passed_over)
            )
        reason = f"{path} ({origin}) {problem}"
        if origin == f"${SERVER_VARIABLE}":
            raise NoLinkServer(reason)
        passed_over.append(reason)
    return ServerSearch(place=None, passed_over=tuple(passed_over))


def locate() -> ToxiproxyLocation | None:
    """Return the first usable Toxiproxy, or None. This raises the same errors as `search`."""
    return search().place


def find_server() -> Path:
    """Return the path of the first usable Toxiproxy, or raise `NoLinkServer`."""
    found = search()
    if found.place is not None:
        return found.place.path
    not_found = f"{SERVER_NAME} is not in ${SERVER_VARIABLE}, on PATH or in {cache_directory(TOXIPROXY)}"
    raise NoLinkServer(
        f"no usable Toxiproxy: {'; '.join(found.passed_over) or not_found}; `{INSTALL_COMMAND}` installs it"
    )


def reported_version(path: Path) -> str | None:
    """Return the version that an executable reports, or None if it is not a Toxiproxy server."""
    match = VERSION_LINE.search(output_of([path, "-version"]))
    return match[1] if match else None


def output_of(command: Sequence[str | Path]) -> str:
    """Return the output of a version command, or "" if it cannot be run or hangs."""
    with suppress(OSError, subprocess.TimeoutExpired):
        result = subprocess.run(command, capture_output=True, timeout=VERSION_TIMEOUT_S, check=False)
        return result.stdout.decode(errors="replace").strip()
    return ""


def version_problem(version: str | None) -> str | None:
    """Return why this version is unusable, worded to follow the path of the server, or None if it is fine."""
    if version is None:
        return f"does not report its version; expected Toxiproxy {VERSION_MIN} or newer"
    if is_older(version, VERSION_MIN):
        return f"is Toxiproxy {version}; expected {VERSION_MIN} or newer"
    return None


def _candidates() -> Iterator[tuple[Path, str]]:
    """Yield each executable that may be the server, with a description of how it was found."""
    if configured := os.environ.get(SERVER_VARIABLE):
        path = Path(configured).absolute()
        if not _is_executable(path):
            raise NoLinkServer(f"${SERVER_VARIABLE}: expected the path of a program, got {configured!r}")
        yield path, f"${SERVER_VARIABLE}"
        return
    if on_path := shutil.which(SERVER_NAME):
        yield Path(on_path), "PATH"
    for path in filter(_is_executable, (custom_server(), cached_server())):
        yield path, f"installed by `{INSTALL_COMMAND}`"


def _is_executable(path: Path) -> bool:
    """Return whether this user can run the file. $HOME may be another user's, and unreadable."""
    return os.access(path, os.X_OK) and path.is_file()


class Backend(Struct, frozen=True, kw_only=True):
    """A proxy backend that can be started.

    Args:
        name: `toxiproxy` or `embedded`.
        path: the Toxiproxy executable, or None for the embedded backend.
        hint: explains a fallback or a skipped server to the user, and is otherwise empty.
    """

    name: str
    path: Path | None = None
    hint: str = ""


def choose(links: str) -> Backend:
    """Return the backend for a value of `--links`."""
    if links == EMBEDDED:
        return Backend(name=EMBEDDED)
    if links == TOXIPROXY:
        return Backend(name=TOXIPROXY, path=find_server())
    found = search()
    if found.place is None:
        install = f"`{INSTALL_COMMAND}` installs the real Toxiproxy"
        return Backend(name=EMBEDDED, hint="; ".join((*found.passed_over, install)))
    return Backend(name=TOXIPROXY, path=found.place.path, hint="; ".join(found.passed_over))


def title(name: str, version: str) -> str:
    """Return the name and version of a backend, for reports."""
    if name == EMBEDDED:
        from importlib import metadata  # noqa: PLC0415 - takes 20 ms, and only reports need it

        return f"{EMBEDDED} {metadata.version('cutheal')} (API of Toxiproxy {version})"
    return f"{name} {version}"


def server_argv(path: Path, api_address: str) -> tuple[str, ...]:
    """Return the command line of a Toxiproxy whose API listens on "127.0.0.1:PORT"."""
    host, port = socket_address(api_address)
    return (str(path), "-host", host, "-port", str(port))


def wait_ready(api_address: str, *, pid: int, interrupt: Callable[[], object] = lambda: None) -> ToxiproxyApi:
    """Wait until the backend with this pid responds, and return a client for its API."""
    api = ToxiproxyApi(api_address)
    try:
        waiting.wait_for(
            f"the proxy backend at {api_address} to respond",
            lambda: api.version,
            bool,
            waiting.START_REAL_S,
            interrupt=interrupt,
            tolerate=(LinkServerDied,),
        )
        _check_owner(pid, api_address, interrupt)
    except BaseException:
        api.close()
        raise
    return api


def _check_owner(pid: int, api_address: str, interrupt: Callable[[], object]) -> None:
    """Raise unless this process, or one of its descendants, listens on the API's port.

    If the port is in use, Toxiproxy keeps running without an API, and a different server may have responded.
    """
    host, port = socket_address(api_address)
    if any(linux.listens(member, host, port) for member in linux.with_descendants([pid])):
        return
    interrupt()
    if not linux.is_running(pid):
        raise LinkServerDied(f"the proxy backend at {api_address} (pid {pid}) exited right after its start")
    raise LinkServerDied(
        f"the API at {api_address} does not belong to the proxy backend that was started (pid {pid}): "
        "another process has taken its port"
    )
