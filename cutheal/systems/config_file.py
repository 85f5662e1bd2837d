"""`WithConfigFile`: a system that takes a team's own configuration file.

No server is pointed at that file. Each node gets a copy that has the included files in their places, and
lacks the entries that tie a server to its machine. So a node reads exactly what cutheal has seen, even as a
user who could not open the original.

These entries are replaced or left out:

- Addresses, and a server's identity and role, such as `bind`, `server_id`, `read_only` and Patroni's `tags`.
- Any value with an absolute path, a `..` or a URL, except for Redis's `loadmodule`.
- What makes a daemon, such as `daemonize`, `user` in my.cnf, and where the log goes.
- Accounts and TLS, such as `requirepass`, `hba_file`, `ssl` and MongoDB's `security`.
- What reaches other machines, such as `archive_command`, etcd's `discovery` and Patroni's `callbacks`.
- All of Patroni's `bootstrap` but `dcs`.
"""

import re
from abc import abstractmethod
from collections.abc import Iterable, Sequence
from dataclasses import KW_ONLY, dataclass, field
from pathlib import Path
from typing import Any

from cutheal import ProgramError
from cutheal.files.text_files import UnreadableFile
from cutheal.output.masking import learn_settings
from cutheal.systems.config_entries import Entry
from cutheal.systems.ready_made import ReadyMade
from cutheal.systems.settings import comparable, flattened, unquoted

LEADS_OUTSIDE = re.compile(r"""(?:^|[,;:=])[\s"']*[/~]|(?:^|[\s"',;:=/])\.\.(?:$|[\s"',;:/])""")
"""Finds an absolute path, a path to a parent or a home directory, or a URL, also in a list."""


@dataclass(frozen=True)
class WithConfigFile(ReadyMade):
    """The base class of the systems that can start from a configuration file.

    Example:
        Postgres(config_file="deploy/postgresql.conf", settings={"shared_buffers": "32MB"})

    Args:
        config_file: The server's file, as it is in production. cutheal replaces its addresses, directories
            and accounts, and what makes the server a daemon. `settings` take precedence over it.
    """

    _: KW_ONLY
    config_file: str | Path | None = None
    # These take part in comparisons, so a changed file makes another system.
    _entries: tuple[Entry, ...] = field(default=(), init=False, repr=False)
    _replaced: tuple[str, ...] = field(default=(), init=False, repr=False)

    @abstractmethod
    def _read_entries(self, path: Path) -> Iterable[Entry]:
        """Return the entries of a file and of those that it includes, in the order in which they apply."""

    @abstractmethod
    def _is_of_machine(self, name: str) -> bool:
        """Return whether a setting, by its `_key`, ties a server to its machine, whatever the value."""

    def _key(self, name: str) -> str:
        """Return what all spellings of a setting have in common, in the file and in `settings`."""
        return comparable(name)

    def _adapt(self, entry: Entry) -> Entry | None:
        """Return an entry as the nodes get it, or None if they do not."""
        is_replaced = self._is_reserved(entry.name) or self._is_of_machine(self._key(entry.name))
        # This covers the settings of extensions, and of versions that cutheal does not know.
        return None if is_replaced or LEADS_OUTSIDE.search(str(entry.value)) else entry

    def _is_cumulative(self, name: str) -> bool:
        """Return whether one of `settings` adds to the file's entries of its name, and replaces none."""
        return False

    def _load(self) -> None:
        given: object = self.config_file
        if given is None:
            return
        system = type(self).__name__
        if not isinstance(given, str | Path) or not str(given).isprintable() or not given:
            raise ProgramError(f"{system}: config_file: expected the path of a file, got {given!r}")
        path = Path(given).expanduser().absolute()
        object.__setattr__(self, "config_file", path)
        try:
            entries = list(self._read_entries(path))
        except UnreadableFile as error:
            raise ProgramError(f"{system}: config_file: {error}") from None
        for entry in entries:
            learn_settings({entry.name: unquoted(entry.value)})
        overridden = {self._key(name) for name in flattened(self.settings) if not self._is_cumulative(name)}
        pairs = [(entry, self._adapt(entry)) for entry in entries if self._key(entry.name) not in overridden]
        replaced = dict.fromkeys(entry.name for entry, adapted in pairs if adapted != entry)
        object.__setattr__(self, "_entries", tuple(adapted for _, adapted in pairs if adapted))
        object.__setattr__(self, "_replaced", tuple(replaced))

    @property
    def _all_settings(self) -> dict[str, Any]:
        merged: dict[str, Any] = {}
        for name, value in (*(entry[:2] for entry in self._entries), *super()._all_settings.items()):
            merged.pop(name, None)  # Another spelling may have come in between, so the order matters.
            merged[name] = value
        return merged

    @property
    def _sources(self) -> list[str]:
        return [*([str(self.config_file)] if self.config_file else []), *super()._sources]

    @property
    def _arguments(self) -> str:
        return "config_file or settings" if self.config_file else super()._arguments

    @property
    def facts(self) -> Sequence[str]:
        if not self._replaced:
            return []
        return [f"{self.name} runs with {self.config_file}, except for {', '.join(self._replaced)}"]
