"""Finds a PostgreSQL server that has the extensions which a test names."""

import re
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

from cutheal import NotInstalled, ProgramError
from cutheal.systems.environment import environment_for
from cutheal.systems.software import Installation, Software
from cutheal.systems.versions import NamedVersion

PACKAGES = {
    "vector": "pgvector",
    "postgis": "postgis",
    "postgis_raster": "postgis",
    "postgis_topology": "postgis",
}
"""The package on conda-forge for each extension that does not come with the server."""

DEBIAN_PACKAGES = {"pgvector": "pgvector", "postgis": "postgis-3"}


def parse_extensions(given: object) -> tuple[str, ...]:
    """Return the names in a fixed order, so that equal systems compare equal. Raises ValueError."""
    if not isinstance(given, list | tuple | set | frozenset) or not all(map(_is_name, given)):
        raise ValueError(f'expected a list of names such as ["vector"], got {given!r}')
    if "pgvector" in given:
        raise ValueError('expected the name that CREATE EXTENSION takes, which is "vector" for pgvector')
    return tuple(sorted(set(given)))


def find_with_extensions(
    software: Software, bin_dir: str | Path | None, named: NamedVersion | None, extensions: Sequence[str]
) -> Installation:
    """Return a server as `Software.find` does. A named version is fetched if the installed one lacks some.

    Raises:
        NotInstalled: The server or an extension is missing.
        ProgramError: A fetched server lacks an extension, so that no installation would help.
    """
    add_ons = sorted({PACKAGES[name] for name in extensions if name in PACKAGES})
    found = software.find(bin_dir, named, add_ons)
    missing = _missing(found, extensions)
    if missing and named and bin_dir is None:
        found = software.fetched(named, add_ons)
        if missing := _missing(found, extensions):
            raise ProgramError(
                f"extensions: {found.release} has no {missing[0]}, and cutheal can add only vector and "
                "postgis; correct the name, or pass the bin_dir= of a server that has the extension"
            )
    if missing:
        major, remedy = found.version[0], "install the extension"
        if package := PACKAGES.get(missing[0]):
            remedy = (
                f"run `apt install postgresql-{major}-{DEBIAN_PACKAGES[package]}`, "
                "or name a version= without bin_dir= for cutheal to fetch both"
            )
        raise NotInstalled(f"extensions: {missing[0]} is not installed for {found}; {remedy}")
    return found


def _is_name(name: object) -> bool:
    return isinstance(name, str) and bool(re.fullmatch(r"[\w-]+", name))


def _missing(found: Installation, extensions: Sequence[str]) -> list[str]:
    return [
        name
        for name in extensions
        if not any(
            (share / f"extension/{name}.control").exists() for share in _share_directories(found.server)
        )
    ]


@cache
def _share_directories(server: Path) -> list[Path]:
    """Ask the server's own `pg_config`. Some distributions have that tool only in a development package."""
    argv = [str(server.resolve().with_name("pg_config")), "--sharedir"]
    with suppress(OSError, subprocess.CalledProcessError):
        ran = subprocess.run(argv, env=environment_for(argv), capture_output=True, text=True, check=True)
        return [Path(ran.stdout.strip())]
    return [server.resolve().parents[1] / name for name in ("share", "share/postgresql", "share/pgsql")]
