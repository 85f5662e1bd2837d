"""`PrivateTmp`: the /tmp that a node of a `Command(private_tmp=True)` has to itself."""

import os
import sys
from collections.abc import Iterable
from pathlib import Path

from msgspec import structs

from cutheal.harness.cluster.nodes.data_directory import empty_directory
from cutheal.harness.machine.processes import Launch
from cutheal.harness.machine.processes.launch_spec import NamespaceSpec

TMP = Path("/tmp")


class PrivateTmp:
    """Keeps that directory beside the node's `data_dir`, so that it outlasts a restart."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._directory = Path(f"{data_dir}.tmp", "tmp")
        self._shared: tuple[str, ...] = ()
        """The entries of the machine's /tmp that the node sees too."""

    def give_to(self, launch: Launch) -> Launch:
        """Return the launch of a node's command with this directory as its /tmp."""
        if not self._directory.exists():
            self._directory.parent.mkdir(mode=0o700, exist_ok=True)  # It keeps other users out.
            self._directory.mkdir()
            self._directory.chmod(0o1777)
        # A directory or a socket among the arguments may be just what has to be private.
        files = filter(os.path.isfile, launch.argv)
        directories = [launch.cwd or "/", dict(launch.env).get("TMPDIR", "/"), sys.prefix, sys.base_prefix]
        self._shared = _entries_with([self._data_dir, Path.cwd(), __file__, *directories, *files])
        return structs.replace(launch, namespaces=launch.namespaces and self.mounted_in(launch.namespaces))

    def mounted_in(self, home: NamespaceSpec) -> NamespaceSpec:
        """Return the namespaces in which a process sees /tmp as the node does."""
        return structs.replace(
            home,
            private_directories=(*home.private_directories, (str(TMP), str(self._directory))),
            visible=(*home.visible, *self._shared),
        )

    def wipe(self) -> None:
        """Remove the node's files, if it has ever had this directory."""
        if self._directory.exists():
            empty_directory(self._directory)


def _entries_with(paths: Iterable[str | Path]) -> tuple[str, ...]:
    """Return the entries of /tmp through which some paths lead, before or after their links are followed."""
    tops = (TMP, TMP.resolve())
    forms = (form for path in map(Path, paths) for form in (path.absolute(), path.resolve()))
    names = {part.name for form in forms for part in (form, *form.parents) if part.parent in tops}
    return tuple(str(TMP / name) for name in sorted(names - {".."}))
