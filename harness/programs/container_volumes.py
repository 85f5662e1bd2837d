"""Parses volume specifications, and creates volumes on a simulated disk as an engine creates its own."""

import os
import re
import stat
import subprocess
from collections.abc import Iterable
from pathlib import Path
from tempfile import TemporaryFile, mkdtemp
from typing import NamedTuple

from cutheal.harness.machine.containers.engine import Engine, EngineRefused
from cutheal.harness.programs.container_launch import DiskVolume

_PATH_NOT_IN_IMAGE = re.compile(
    "could not find the file|no such container:path|could not be found|no such file or directory",
    re.IGNORECASE,
)
"""The errors of `docker cp` and `podman cp` for a source that does not exist."""


class Volume(NamedTuple):
    """An argument of `docker run --volume`. The source of an anonymous volume is None."""

    source: str | None
    target: str
    options: tuple[str, ...] = ()

    @classmethod
    def parse(cls, specification: str) -> Volume:
        """Parse `TARGET`, `SOURCE:TARGET` or `SOURCE:TARGET:OPTIONS`."""
        source, _, rest = specification.partition(":")
        if not rest:
            return cls(None, source)
        target, _, options = rest.partition(":")
        return cls(source, target, tuple(options.split(",")) if options else ())

    def __str__(self) -> str:
        return ":".join(filter(None, (self.source, self.target, ",".join(self.options))))

    @property
    def is_bind_mount(self) -> bool:
        """Whether the source is a path on this machine rather than the name of a volume."""
        return self.source is not None and self.source.startswith((".", "/", "~"))


def create_missing_volumes(engine: Engine, image: str, container: str, volumes: Iterable[DiskVolume]) -> None:
    """Create the directory of each new volume, with the files that the image has at its target.

    The files are written behind the simulated disk, so they are durable from the start.

    Raises:
        EngineRefused: The files could not be copied.
    """
    missing = [volume for volume in volumes if not Path(volume.directory).exists()]
    if not missing:
        return
    # The engine copies only from containers. This one is never started, and has the run's prefix.
    source = f"{container}-copy-{os.urandom(4).hex()}"
    engine.output_of("create", "--pull", "never", "--name", source, "--network", "none", image, "unused")
    try:
        for volume in missing:
            _create_volume(engine, source, volume)
    finally:
        engine.output_of("rm", "--force", "--volumes", source)


def _create_volume(engine: Engine, source: str, volume: DiskVolume) -> None:
    directory = Path(volume.directory)
    if directory.exists():  # one volume can be mounted at several targets
        return
    # The volume is renamed into place, so that a node that is killed meanwhile gets no partial copy.
    staging = Path(mkdtemp(prefix=f"{directory.parent.name}.volume-", dir=directory.parent.parent))
    if volume.copies_image:
        _copy_from_container(engine, source, volume.target, staging)
    if os.geteuid() != 0:
        _open_to_all_users(staging)
    if not any(staging.iterdir()):
        staging.chmod(0o777)  # the container may run as any user
    staging.rename(directory)


def _copy_from_container(engine: Engine, container: str, path: str, destination: Path) -> None:
    """Copy a directory's contents through `tar`, because `docker cp` alone does not preserve owners."""
    with TemporaryFile(dir=destination.parent) as archive:
        export = [engine.path, "cp", f"{container}:{path.rstrip('/')}/.", "-"]
        exported = subprocess.run(export, stdout=archive, stderr=subprocess.PIPE, text=True, check=False)
        if exported.returncode:
            if _PATH_NOT_IN_IMAGE.search(exported.stderr):
                return
            raise EngineRefused(f"cannot copy {path} from the image: {exported.stderr.strip()}")
        archive.seek(0)
        extract = ["tar", "-x", "-p", "--numeric-owner", "-f", "-", "-C", str(destination)]
        extracted = subprocess.run(extract, stdin=archive, stderr=subprocess.PIPE, text=True, check=False)
        if extracted.returncode:
            raise EngineRefused(f"cannot extract {path} of the image: {extracted.stderr.strip()}")


def _open_to_all_users(directory: Path) -> None:
    for path in (directory, *directory.rglob("*")):
        if not path.is_symlink():
            path.chmod(with_owner_permissions_for_all(path.stat().st_mode))


def with_owner_permissions_for_all(mode: int) -> int:
    """Extend the owner's permissions to everyone, for a file that we may not give to its intended owner."""
    owner = mode & stat.S_IRWXU
    return stat.S_IMODE(mode) | owner >> 3 | owner >> 6
