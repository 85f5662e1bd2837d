"""Fetches a version of a server from conda-forge into the cache, and explains why if that fails."""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable, Generator, Sequence
from contextlib import closing
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from cutheal import NotInstalled, ProgramError
from cutheal.dependencies import find_problem
from cutheal.execution.clock import monotonic
from cutheal.systems import server_cache
from cutheal.systems.settings import is_off, is_on
from cutheal.systems.versions import Version, alternatives, begins_with, dotted, numbers_in

CHANNEL_VARIABLE = "CUTHEAL_CONDA_CHANNEL"
"""The URL of a mirror of conda-forge, or "off"."""

DEFAULT_ALIAS = "https://conda.anaconda.org"

GET_THE_EXTRA = "run `pip install py-rattler`, which is cutheal's extra `servers`"

INSTALLER = Path(__file__).with_name("conda_installer.py")

STALL_REAL_S = 180.0
"""The longest time without progress. The index reports none, and some mirrors have it only as one file."""

PROGRESS_EVERY_REAL_S = 3.0

FULL_BELOW_BYTES = 1_000_000
CAUSE_CHARACTERS_MAX = 300

CREDENTIALS = re.compile(r"(?<=://)[^/\s]*@|(?<=/)t/[^/\s]+/")
"""A password or a conda token in a URL."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Download:
    """One version of a server on conda-forge.

    Args:
        name: The name that messages use.
        packages: The package of the server, and then those of its tools.
        numbers: The beginning of its version.
        oldest: The oldest version that is worth offering instead.
        hint: Ends the error for a version that does not exist.
        add_ons: Further packages. Each choice of them has its own environment, so none changes while in use.
    """

    name: str
    packages: Sequence[str]
    numbers: Version
    oldest: Version = ()
    hint: str = ""
    add_ons: Sequence[str] = ()

    def __str__(self) -> str:
        server = f"{self.name} {dotted(self.numbers)}".strip()
        return f"{server} with {' and '.join(self.add_ons)}" if self.add_ons else server

    @property
    def _environment(self) -> str:
        """The name of its directory in the cache, without the version."""
        return "+".join([self.packages[0], *self.add_ons])

    def cached(self) -> Path | None:
        """Return the directory of its executables, if it has been fetched."""
        prefix = server_cache.find_cached(self._environment, self.numbers)
        return prefix and prefix / "bin"

    def fetch(self, tell: Callable[[str], None]) -> None:
        """Fetch it unless that has been done, and report the progress to `tell`.

        Raises:
            NotInstalled: Downloads are forbidden, py-rattler is missing, or the channel cannot be reached.
            ProgramError: There is no such version, a checksum is wrong, or the cache cannot take it.
        """
        if self.cached():
            return
        channel, cache = self._channel(), server_cache.own_cache()
        if find_spec("rattler") is None:
            raise NotInstalled(f"{self} is not installed; to fetch it, {GET_THE_EXTRA}")
        if problem := find_problem("py-rattler"):
            raise NotInstalled(f"cannot fetch {self}: {problem}")
        if problem := server_cache.path_problem(cache, self.packages[0], self._environment):
            raise ProgramError(
                f"cannot fetch {self} into {cache}: {problem}; set XDG_CACHE_HOME to another directory"
            )
        waiting = f"{self}: waiting for another process that is fetching into {cache}"
        try:
            with server_cache.exclusive_use(cache, lambda: tell(waiting)) as lock:
                if not self.cached():
                    tell(f"fetching {self} from {CREDENTIALS.sub('', channel)}")
                    self._install(channel, cache, lock, tell)
        except OSError as error:
            raise self._unusable(cache, error.strerror or str(error)) from None

    def _channel(self) -> str:
        own = os.environ.get(CHANNEL_VARIABLE, "")
        if is_off(own) or is_on(os.environ.get("CONDA_OFFLINE")):
            variable = CHANNEL_VARIABLE if is_off(own) else "CONDA_OFFLINE"
            raise NotInstalled(
                f"{self} is not installed, and {variable}={os.environ[variable]} forbids fetching it; "
                f"install it, or unset {variable} for one run"
            )
        alias = os.environ.get("CONDA_CHANNEL_ALIAS") or DEFAULT_ALIAS
        channel = own or f"{alias.rstrip('/')}/conda-forge"
        if not re.match(r"(https?|file)://", channel):  # A bare name would be some channel of anaconda.org.
            variable = CHANNEL_VARIABLE if own else "CONDA_CHANNEL_ALIAS"
            raise ProgramError(f"{variable}: expected a URL that begins with https://, http:// or file://")
        return channel

    def _install(self, channel: str, cache: Path, lock: int, tell: Callable[[str], None]) -> None:
        request = {
            "channel": channel,
            "packages": [*self.packages, *self.add_ons],
            "environment": self._environment,
            "version": dotted(self.numbers),
            "cache": str(cache),
        }
        solved: dict[str, Any] = {}
        told_at = monotonic()
        with closing(_run_installer(request, lock)) as events:
            for event in events:
                match event["event"]:
                    case "listed":
                        self._require_among(event["versions"], channel)
                    case "solved":
                        solved, told_at = event, monotonic()
                        tell(f"{self.name} {solved['version']}: downloading {solved['size'] / 1e6:.0f} MB")
                    case "progress" if monotonic() - told_at >= PROGRESS_EVERY_REAL_S:
                        share = f"{event['size'] / 1e6:.0f} of {solved['size'] / 1e6:.0f} MB"
                        tell(f"{self.name} {solved['version']}: {share}")
                        told_at = monotonic()
                    case "installed":
                        server_cache.mark_complete(Path(solved["prefix"]))
                        tell(f"{self.name} {solved['version']} is now in {solved['prefix']}")
                        return
                    case "unsolvable":
                        raise ProgramError(
                            f"cannot fetch {self}: {_one_line(event['cause'])}; name another version"
                        )
                    case "failed":
                        raise self._failure(event["cause"], channel, cache)
                    case _:
                        pass

    def _require_among(self, listed: Sequence[str], channel: str) -> None:
        versions = [version for version in map(numbers_in, listed) if version >= self.oldest]
        if any(begins_with(version, self.numbers) for version in versions):
            return
        missing = f"{self} is neither installed nor in {CREDENTIALS.sub('', channel)}"
        if not versions:
            raise NotInstalled(f"{missing}, which has no {self.packages[0]} for this machine; install it")
        offered = ", ".join(map(dotted, alternatives(self.numbers, versions)))
        raise ProgramError(f"{missing}; name one of the versions {offered}{self.hint}")

    def _failure(self, cause: str, channel: str, cache: Path) -> ProgramError:
        # rattler does not always pass the system's error on.
        is_full = shutil.disk_usage(cache).free < FULL_BELOW_BYTES
        if is_full or re.search(r"No space left|uota exceeded", cause):
            return self._unusable(cache, "the disk is full")
        outermost, root = cause.partition("Caused by:")[0], cause.rpartition("Caused by:")[2]
        if "hash mismatch" in cause:
            root = f"{outermost.strip()}, because its checksum is wrong"
        failed = f"cannot fetch {self} from {CREDENTIALS.sub('', channel)}: {_one_line(root)}"
        if "checksum" in root:
            return ProgramError(f"{failed}; try again, or set {CHANNEL_VARIABLE} to another mirror")
        return NotInstalled(f"{failed}; check the network, or set HTTPS_PROXY or {CHANNEL_VARIABLE}")

    def _unusable(self, cache: Path, cause: str) -> ProgramError:
        return ProgramError(
            f"cannot fetch {self} into {cache}: {cause}; "
            "make room there, or set XDG_CACHE_HOME to another directory"
        )


class NotFetched(NotInstalled):
    """A version is missing that `ReadyMade.prepare` would fetch."""

    def __init__(self, download: Download) -> None:
        super().__init__(
            f"{download} is neither installed nor fetched yet; start a cluster of it, "
            "or call its system's prepare(print)"
        )
        self.download = download


def _run_installer(request: dict[str, Any], lock: int) -> Generator[dict[str, Any]]:
    """Yield the installer's events. If it stalls or dies, the last one says so."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        process = subprocess.Popen(
            [sys.executable, "-P", INSTALLER],
            stdin=theirs.fileno(),
            stdout=theirs.fileno(),
            stderr=theirs.fileno(),
            pass_fds=[lock],
            umask=0o022,  # Under root, the server runs as another user.
        )
        try:
            theirs.close()
            ours.settimeout(STALL_REAL_S)
            ours.sendall(json.dumps(request).encode() + b"\n")
            last_words = ""
            with ours.makefile(errors="replace") as lines:
                for line in lines:
                    if line.startswith('{"event"') and line.endswith("}\n"):
                        yield json.loads(line)
                    else:
                        last_words = line
            yield {"event": "failed", "cause": f"py-rattler exited with {process.wait()} {last_words}"}
        except TimeoutError:
            yield {"event": "failed", "cause": f"nothing has arrived for {STALL_REAL_S:g} s"}
        except ConnectionError:
            yield {"event": "failed", "cause": f"py-rattler exited with {process.wait()} at its start"}
        finally:
            process.kill()
            process.wait()


def _one_line(cause: str) -> str:
    words = re.sub(r"[│├└─]", " ", CREDENTIALS.sub("", cause)).split()
    return " ".join(words)[:CAUSE_CHARACTERS_MAX].rstrip(".")
