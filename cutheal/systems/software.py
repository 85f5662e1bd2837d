"""Finds the executables of a server on this machine, and checks their version."""

import os
import re
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any

from cutheal import NotInstalled, ProgramError
from cutheal.systems.environment import environment_for, search_path

Version = tuple[int, ...]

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
    """

    name: str
    executables: Sequence[str]
    install: str
    oldest: Version = ()
    directories: Sequence[str] = ()
    version_arguments: Sequence[str] = ("--version",)

    def find(self, bin_dir: str | Path | None) -> "Installation":
        """Return the server in `bin_dir`, or else wherever it is installed.

        Raises:
            NotInstalled: It is not there.
            ProgramError: It is too old, or does not run.
        """
        server = self.locate(bin_dir)
        return self.checked(Installation(self, server, _version_of(server, *self.version_arguments)))

    def locate(self, bin_dir: str | Path | None) -> Path:
        """Like `find`, but return only the path, and do not run it."""
        directories = self.usual_directories() if bin_dir is None else [Path(bin_dir).expanduser()]
        server = _first_executable(self.executables, directories)
        if server is None and bin_dir is not None:
            raise NotInstalled(
                f"bin_dir: there is no executable {' or '.join(self.executables)} in {bin_dir}"
            )
        if server is None:
            raise self.missing()
        return server

    def is_in(self, bin_dir: str | Path | None) -> bool:
        """Return whether a directory has the server."""
        return bin_dir is not None and bool(_first_executable(self.executables, [Path(bin_dir).expanduser()]))

    def checked(self, found: "Installation") -> "Installation":
        """Return an installation, or raise ProgramError if it is too old."""
        if found.version < self.oldest:
            raise ProgramError(
                f"{found} is not supported; install {dotted(self.oldest)} or newer, and pass its bin_dir="
            )
        return found

    def missing(self, what: str = "") -> NotInstalled:
        """Return the error for the absence of the server, or of something that comes with it."""
        return NotInstalled(f"{what or self.name} is not installed; install it with `{self.install}`")

    def usual_directories(self) -> list[Path]:
        """Return PATH, and then the directories of packages, with the newest version first."""
        packaged = [path for pattern in self.directories for path in Path("/").glob(pattern.lstrip("/"))]
        packaged.sort(key=lambda path: numbers_in(str(path)), reverse=True)
        return [*map(Path, os.get_exec_path()), *packaged, *map(Path, SYSTEM_DIRECTORIES)]


@dataclass(frozen=True, slots=True)
class Installation:
    """A server that has been found."""

    software: Software
    server: Path
    version: Version

    def __str__(self) -> str:
        return f"{self.software.name} {dotted(self.version)} at {self.server}"

    def tool(self, *names: str) -> str:
        """Return the path of a program that the server needs, preferably its own. Raises NotInstalled."""
        own = [self.server.parent, self.server.resolve().parent]
        found = _first_executable(names, [*own, *self.software.usual_directories()])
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


def dotted(version: Version) -> str:
    """Return a version as it is usually written."""
    return ".".join(map(str, version))


def numbers_in(text: str) -> Version:
    """Return the numbers in a text, by which versions are ordered."""
    return tuple(map(int, re.findall(r"\d+", text)))


def _first_executable(names: Sequence[str], directories: Sequence[Path]) -> Path | None:
    found = (shutil.which(name, path=directory) for directory in directories for name in names)
    return next((Path(path).absolute() for path in found if path), None)


@cache
def _version_of(server: Path, *arguments: str) -> Version:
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
        output = ran.stdout + ran.stderr
        # The output may begin with the server's path, which can have a version in it too.
        found = (
            None
            if ran.returncode
            else re.search(r"\d+(\.\d+)+|\d+(?=beta|rc|devel)", output.replace(str(server), ""))
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        output, found = str(error), None
    if found is None:
        raise ProgramError(f"{server} does not report its version: {' '.join(output.split())[:200]}")
    return numbers_in(found[0])
