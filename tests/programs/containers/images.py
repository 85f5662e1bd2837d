"""Builds images of Redis, etcd, PostgreSQL and Python from this machine's programs, without a registry.

The names use a fictitious registry, so that a developer's own `redis:7` is never overwritten.
"""

import re
import subprocess
import sys
import sysconfig
import tarfile
from io import BytesIO
from pathlib import Path
from shutil import which
from tempfile import TemporaryDirectory
from types import MappingProxyType
from zlib import crc32

import pytest

from cutheal.harness.machine.containers.engine import Engine

REGISTRY = "shop.example"
POSTGRESQL = max(Path("/usr/lib/postgresql").glob("*"), default=Path("/nowhere"))

UNNEEDED = re.compile(
    r"/(test|tests|idlelib|ensurepip|lib2to3|config-3[^/]*|python3/dist-packages|site-packages)$"
)
"""Large directories that no test needs."""

MANYLINUX_LIBRARIES = ("libpthread.so.0", "libdl.so.2", "librt.so.1", "libgcc_s.so.1")
"""Binary wheels expect every system to have these."""

START_REDIS = """#!/bin/sh
[ "${1#-}" = "$1" ] || set -- redis-server "$@"
exec "$@" --protected-mode no
"""

START_POSTGRESQL = """#!/bin/sh
set -e
AS="setpriv --reuid 999 --clear-groups"
mkdir -p /var/run/postgresql && chown postgres /var/run/postgresql
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    mkdir -p "$PGDATA" && chown postgres "$PGDATA"
    export PGUSER="${POSTGRES_USER:-postgres}" PGPASSWORD="$POSTGRES_PASSWORD"
    echo "$PGPASSWORD" > /tmp/password
    $AS initdb --locale C -E UTF8 --no-sync -U "$PGUSER" --pwfile /tmp/password --auth scram-sha-256
    echo "host all all all scram-sha-256" >> "$PGDATA/pg_hba.conf"
    $AS pg_ctl -w start -o "-F -c listen_addresses="
    [ "${POSTGRES_DB:-postgres}" = postgres ] || psql -d postgres -c "CREATE DATABASE $POSTGRES_DB"
    for script in /docker-entrypoint-initdb.d/*.sql; do
        [ ! -e "$script" ] || psql -d "${POSTGRES_DB:-postgres}" -f "$script"
    done
    $AS pg_ctl -w -m fast stop
fi
exec $AS "$@"
"""
"""As in the official image, a temporary server on a Unix socket runs the init scripts first."""


def make_redis(engine, name="redis:7", further_changes=()):
    programs = list(map(_program, ("redis-server", "redis-cli", "sh", "cat", "sleep", "timeout")))
    changes = [
        'ENTRYPOINT ["/start"]',
        'CMD ["redis-server"]',
        "EXPOSE 6379",
        "VOLUME /data",
        "WORKDIR /data",
    ]
    return _make(engine, name, programs, [*changes, *further_changes], {"/start": START_REDIS})


def make_etcd(engine):
    return _make(engine, "etcd:3", [_program("etcd"), _program("sh")], ['CMD ["etcd"]'])


def make_postgresql(engine):
    names = ("initdb", "postgres", "pg_ctl", "pg_isready", "psql")
    programs = [POSTGRESQL / "bin" / name for name in names]
    if not all(program.exists() for program in programs):
        pytest.skip("no PostgreSQL (apt install postgresql)")
    programs += [_program(name) for name in ("sh", "setpriv", "mkdir", "chown")]
    version = POSTGRESQL.name
    shared = [path for path in (POSTGRESQL / "lib").glob("*.so") if "llvm" not in path.name]
    shared += [Path(f"/usr/share/postgresql/{version}"), Path("/usr/share/zoneinfo/UTC")]
    _make(
        engine,
        "postgres:15",
        [*programs, *shared],
        [
            f"ENV PATH={POSTGRESQL}/bin:/usr/bin:/bin",
            "ENV PGDATA=/var/lib/postgresql/data",
            "ENV TZ=UTC",
            'ENTRYPOINT ["/start"]',
            'CMD ["postgres", "-h", "*", "-F"]',
            "EXPOSE 5432",
        ],
        {"/start": START_POSTGRESQL, "/etc/passwd": "root:x:0:0::/:/bin/sh\npostgres:x:999:999::/:/bin/sh\n"},
    )


def make_python(engine):
    python, library = Path(sys.executable).resolve(), Path(sysconfig.get_path("stdlib"))
    packages = Path(sysconfig.get_path("purelib"))
    wanted = re.compile(r"redis|async_timeout|psycopg|typing_extensions")
    _make(
        engine,
        "python:3",
        [python, library, *(path for path in packages.iterdir() if wanted.match(path.name)), _program("sh")],
        [f"ENV PYTHONPATH={packages}", "ENV PYTHONUNBUFFERED=1", 'CMD ["python"]'],
        links={"usr/bin/python": str(python), "usr/bin/python3": str(python)},
    )


def make_workstation(engine):
    """Return an image with Python, Redis and the shell's utilities, but without any Python package."""
    python, library = Path(sys.executable).resolve(), Path(sysconfig.get_path("stdlib"))
    programs = map(_program, ("redis-server", "redis-cli", "sh", "cat", "sed"))
    for_wheels = [
        path for name in MANYLINUX_LIBRARIES for path in Path("/usr/lib").glob(f"*-linux-gnu/{name}")
    ]
    return _make(
        engine,
        "workstation:1",
        [python, library, *programs, *for_wheels],
        ['CMD ["sh"]'],
        links={"usr/bin/python": str(python)},
    )


IMPORT_REAL_S = 300.0
"""An import writes about 100 MB, possibly to a busy disk."""

WORLD_WRITABLE = ("/tmp", "/data")


def _program(name):
    path = which(name)
    if path is None:
        pytest.skip(f"no {name} to make an image of")
    return Path(path)


def _make(engine: Engine, name, paths, changes, texts=MappingProxyType({}), links=MappingProxyType({})):
    """Import an image that has these files at their original paths, with the libraries that they need."""
    image = f"{REGISTRY}/{name}"
    checksum = crc32(repr([sorted(paths), changes, dict(texts), dict(links)]).encode())
    if engine.has_image(image) and f"MADE_OF={checksum}" in engine.output_of("image", "inspect", image):
        return image  # otherwise it is missing, or from an earlier version of these tests
    changes = [*changes, f"ENV MADE_OF={checksum}"]
    with TemporaryDirectory() as temporary:
        packed = Path(temporary) / "image.tar"
        with tarfile.open(packed, "w", dereference=True) as archive:
            for directory in WORLD_WRITABLE:
                archive.addfile(_entry(directory, tarfile.DIRTYPE, mode=0o1777))
            for link, target in {"bin": "usr/bin", "lib": "usr/lib", "lib64": "usr/lib64", **links}.items():
                archive.addfile(_entry(link, tarfile.SYMTYPE, linkname=target))
            files = _with_libraries(paths)
            parents = {directory for path in (*files, *map(Path, texts)) for directory in path.parents}
            for directory in sorted(parents.difference(map(Path, WORLD_WRITABLE))):  # no duplicate entries
                archive.addfile(_entry(str(directory), tarfile.DIRTYPE, mode=0o755))
            for path, text in texts.items():
                content = text.encode()
                archive.addfile(
                    _entry(path, tarfile.REGTYPE, size=len(content), mode=0o755), BytesIO(content)
                )
            for path in files:
                archive.add(path, filter=_filter_entry)
        options = [word for change in changes for word in ("--change", change)]
        engine.output_of("import", *options, str(packed), image, within_real_s=IMPORT_REAL_S)
    return image


def _entry(path, kind, **fields):
    entry = tarfile.TarInfo(path.strip("/"))
    entry.type = kind
    for name, value in fields.items():
        setattr(entry, name, value)
    return entry


def _with_libraries(paths):
    """Return the paths, plus the shared libraries that their executables and extension modules need."""
    files = [path for root in paths for path in ([root] if root.is_file() else root.rglob("*.so*"))]
    ldd_output = subprocess.run(["ldd", *files], capture_output=True, text=True, check=False).stdout
    # The cache leads the loader to libraries outside its usual directories, such as those of a newer GCC.
    wanted = {
        Path("/etc/ld.so.cache"),
        *paths,
        *(Path(path) for path in re.findall(r"(/[^\s:]+) \(0x", ldd_output)),
    }
    merged = {path.parent.resolve() / path.name for path in wanted if path.exists()}  # /lib is /usr/lib
    return sorted(path for path in merged if merged.isdisjoint(path.parents))


def _filter_entry(entry):
    """Skip unneeded entries, and give the rest to root, which may be the only user of a rootless Podman."""
    entry.uid = entry.gid = 0
    return None if UNNEEDED.search(entry.name) else entry
