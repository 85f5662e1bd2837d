"""Finds the executables of a server on this machine, and checks their version."""

import os
import re
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any

from cutheal import NotInstalled, ProgramError
from cutheal.systems.downloads import Download, NotFetched
from cutheal.systems.environment import environment_for, search_path
from cutheal.systems.versions import NamedVersion, Version, begins_with, dotted, numbers_in

SYSTEM_DIRECTORIES = ("/usr/local/sbin", "/usr/sbin")
"""Packages put servers and their tools there, but only root has them on PATH."""

VERSION_WITHIN_REAL_S = 60.0
"""A virtual machine may have to start before it prints its version."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Software:
    """What is needed to find one server.

    Args:
        name: The name that messages use.
        executables: The names under which the server is installed. The first that exists is used.
        install: The command that installs it.
        oldest: The oldest version that works.
        directories: Glob patterns for directories outside PATH into which packages put it.
        version_arguments: The arguments with which it prints its version.
        packages: Its package on conda-forge and those of its tools, if it can be fetched.
        example: A version that messages suggest fetching. Without one, they suggest none.
        fork: Another product that can take its place, and that `version=` selects by its name.
    """

    name: str
    executables: Sequence[str]
    install: str
    oldest: Version = ()
    directories: Sequence[str] = ()
    version_arguments: Sequence[str] = ("--version",)
    packages: Sequence[str] = ()
    example: str = ""
    fork: Software | None = None

    def find(
        self, bin_dir: str | Path | None, named: NamedVersion | None = None, add_ons: Sequence[str] = ()
    ) -> Installation:
        """Return the server in `bin_dir`, or else wherever it is installed. It downloads nothing.

        `add_ons` are further packages on conda-forge that a fetched server needs.

        Raises:
            NotInstalled: It is not there. If it can be fetched, the error is a `NotFetched`.
            ProgramError: It is too old, does not run, or is in `bin_dir` with another version.
        """
        if named is None:
            server = next(self.servers(bin_dir), None)
            if server is None:
                raise self.absent(bin_dir)
            return self.checked(self.identify(server))
        product = self.product(named)
        others: list[Installation] = []
        for server in self.servers(bin_dir):
            # A server that does not run, such as the shim of a version manager, must not hide the next one.
            with suppress(*([ProgramError] if bin_dir is None else [])):
                others.append(self.identify(server))
            if others and others[-1].matches(product, named.numbers):
                return product.checked(others[-1])
        if bin_dir is not None:
            raise self.mismatch(named, others[0]) if others else self.absent(bin_dir)
        if product.packages:
            return self.fetched(named, add_ons)
        wanted = f"{product.name} {dotted(named.numbers)}".strip()
        instead = f", but {others[0]} is" if others else ""
        remedy = "cutheal cannot fetch it, so install it and pass its bin_dir="
        raise NotInstalled(f"{wanted} is not installed{instead}; {remedy}")

    def product(self, named: NamedVersion) -> Software:
        """Return itself or its fork, whichever a version names. Raises ProgramError if none can work."""
        products = {software.name.lower(): software for software in (self, self.fork) if software}
        product = products.get(named.product or self.name.lower())
        if product is None:
            expected = f"a number, with or without {' or '.join(products)} before it"
            raise ProgramError(f"version: expected {expected}, got {str(named)!r}")
        if named.numbers < product.oldest[: len(named.numbers)]:
            raise ProgramError(
                f"version: {product.name} {dotted(named.numbers)} is not supported; "
                f"name {dotted(product.oldest)} or newer"
            )
        return product

    def fetched(self, named: NamedVersion, add_ons: Sequence[str]) -> Installation:
        """Return the server in the cache, whatever is installed. Raises NotFetched."""
        product = self.product(named)
        fork = None if named.product else self.fork
        download = Download(
            name=product.name,
            packages=product.packages,
            add_ons=add_ons,
            numbers=named.numbers,
            oldest=product.oldest,
            hint=f', or one of {fork.name} as in "{fork.example}"' if fork else "",
        )
        bin_dir = download.cached()
        if bin_dir is None:
            raise NotFetched(download)
        try:
            return self.find(bin_dir, named)
        except ProgramError as error:
            cause = str(error).removeprefix("bin_dir: ").partition("; ")[0]
            raise ProgramError(f"{cause}; remove {bin_dir.parent} to have it fetched again") from None

    def servers(self, bin_dir: str | Path | None) -> Iterator[Path]:
        """Yield the servers in `bin_dir`, or else all that are installed, with the preferred one first."""
        directories = self.usual_directories() if bin_dir is None else [Path(bin_dir).expanduser()]
        return _executables(self.executables, directories)

    def identify(self, server: Path) -> Installation:
        """Return the product and the version of a server. Raises ProgramError if it does not run."""
        version, output = _version_of(server, *self.version_arguments)
        is_fork = self.fork and self.fork.name.lower() in f"{server.resolve().name} {output}".lower()
        return Installation(self.fork if self.fork and is_fork else self, server, version)

    def absent(self, bin_dir: str | Path | None) -> NotInstalled:
        """Return the error for the case that `servers` yields nothing."""
        if bin_dir is None:
            return self.missing()
        return NotInstalled(f"bin_dir: there is no executable {' or '.join(self.executables)} in {bin_dir}")

    def mismatch(self, named: NamedVersion, found: Installation) -> ProgramError:
        """Return the error for a server that has to be used, but has another version than the test names."""
        wanted = f"{self.product(named).name} {dotted(named.numbers)}".strip()
        return ProgramError(f"version: expected {wanted}, got {found}; change version= or bin_dir=")

    def is_in(self, bin_dir: str | Path | None) -> bool:
        """Return whether a directory has the server."""
        return bin_dir is not None and any(self.servers(bin_dir))

    def checked(self, found: Installation) -> Installation:
        """Return an installation, or raise ProgramError if it is too old."""
        oldest = found.software.oldest
        if found.version < oldest:
            remedy = f"install {dotted(oldest)} or newer, and pass its bin_dir={self._or_fetch}"
            raise ProgramError(f"{found} is not supported; {remedy}")
        return found

    def missing(self, what: str = "") -> NotInstalled:
        """Return the error for the absence of the server, or of something that comes with it."""
        remedy = f"install it with `{self.install}`{self._or_fetch}"
        return NotInstalled(f"{what or self.name} is not installed; {remedy}")

    @property
    def _or_fetch(self) -> str:
        if not self.example:
            return ""
        return f', or name a version for cutheal to fetch, such as version="{self.example}"'

    def usual_directories(self) -> list[Path]:
        """Return PATH, and then the directories of packages, with the newest version first."""
        packaged = [path for pattern in self.directories for path in Path("/").glob(pattern.lstrip("/"))]
        packaged.sort(key=lambda path: numbers_in(str(path)), reverse=True)
        return [*map(Path, os.get_exec_path()), *packaged, *map(Path, SYSTEM_DIRECTORIES)]


@dataclass(frozen=True, slots=True)
class Installation:
    """A server that has been found.

    Example:
        found = Etcd().installation()
        print(found.server, found.version)
    """

    software: Software
    server: Path
    version: Version

    def __str__(self) -> str:
        return f"{self.release} at {self.server}"

    @property
    def release(self) -> str:
        """The product and its version, such as "Valkey 9.1.0"."""
        return f"{self.software.name} {dotted(self.version)}"

    def matches(self, product: Software, numbers: Version) -> bool:
        """Return whether it is that product, with a version that begins with those numbers."""
        return self.software.name == product.name and begins_with(self.version, numbers)

    def tool(self, *names: str) -> str:
        """Return the path of a program that the server needs, preferably its own. Raises NotInstalled."""
        own = [self.server.parent, self.server.resolve().parent]
        found = next(_executables(names, [*own, *self.software.usual_directories()]), None)
        if found is None:
            raise self.software.missing(f"{names[0]}, which {self.software.name} needs,")
        return str(found)

    def path_with(self, name: str) -> str:
        """Return PATH with the directory of a tool in front, for a server that looks for it there."""
        return search_path(str(Path(self.tool(name)).parent))


def client_library(module: str, package: str) -> Any:
    """Import the library with which `cluster.check` talks to a system. Raises NotInstalled."""
    try:
        return import_module(module)
    except ImportError:
        raise NotInstalled(
            f"cluster.check needs the Python package {module} here; install it with `pip install {package}`"
        ) from None


def _executables(names: Sequence[str], directories: Sequence[Path]) -> Iterator[Path]:
    found = (shutil.which(name, path=directory) for directory in directories for name in names)
    return (Path(path).absolute() for path in found if path)


@cache
def _version_of(server: Path, *arguments: str) -> tuple[Version, str]:
    """Return the version that a server prints, and all of its output."""
    try:
        ran = subprocess.run(
            [server, *arguments],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            env=environment_for([str(server)]),
            text=True,
            errors="replace",
            timeout=VERSION_WITHIN_REAL_S,
            check=False,
        )
        # The output may begin with the server's path, which can have a version in it too.
        output = (ran.stdout + ran.stderr).replace(str(server), "")
        found = None if ran.returncode else re.search(r"\d+(\.\d+)+|\d+(?=beta|rc|devel)", output)
    except (OSError, subprocess.TimeoutExpired) as error:
        output, found = str(error), None
    if found is None:
        raise ProgramError(f"{server} does not report its version: {' '.join(output.split())[:200]}")
    return numbers_in(found[0]), output
