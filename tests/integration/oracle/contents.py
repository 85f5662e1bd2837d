"""What a node holds for one service, as values that compare all fields and print briefly."""

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from cutheal import Instance

ADDRESSES = {
    "a": ("127.1.0.1", 1, "DEFAULT"),
    "b": ("127.1.0.1", 1, "east"),
    "c": ("127.1.0.1", 2, "DEFAULT"),
    "d": ("127.1.0.2", 1, "DEFAULT"),
}
"""The instances of the oracle. Each differs from `a` in one part, so that no part can be ignored."""

NAMES = {address: name for name, address in ADDRESSES.items()}


class Entry(NamedTuple):
    """An instance with a short name in place of its address."""

    name: str
    weight: float = 1.0
    enabled: bool = True
    healthy: bool = True
    metadata: tuple[tuple[str, str], ...] = ()

    def __repr__(self) -> str:
        values = self._asdict()
        unusual = [field for field, default in self._field_defaults.items() if values[field] != default]
        values["metadata"] = dict(self.metadata)
        details = ", ".join(f"{field}={values[field]}" for field in unusual)
        return f"{self.name}({details})" if details else self.name

    @property
    def instance(self) -> Instance:
        return Instance(*ADDRESSES[self.name], self.healthy, self.weight, self.enabled, self.metadata)


Contents = tuple[Entry, ...] | None
"""The entries of a service, sorted by name, or None if the service does not exist."""


def parse_contents(hosts: Iterable[Mapping[str, Any]] | None) -> Contents:
    """Parse the instances in a node's state, in a list for clients, or in a push."""
    return None if hosts is None else tuple(sorted(map(_parse_entry, hosts)))


def _parse_entry(host: Mapping[str, Any]) -> Entry:
    address = host["ip"], host["port"], host.get("cluster") or host["clusterName"]
    metadata = tuple(sorted(host["metadata"].items()))
    return Entry(NAMES.get(address, str(address)), host["weight"], host["enabled"], host["healthy"], metadata)


def find(contents: Contents, name: str) -> Entry | None:
    return next((entry for entry in contents or () if entry.name == name), None)


def without(contents: Contents, name: str) -> tuple[Entry, ...]:
    return tuple(entry for entry in contents or () if entry.name != name)


def with_entry(contents: Contents, entry: Entry) -> Contents:
    return tuple(sorted([*without(contents, entry.name), entry]))


def describe(contents: Contents) -> str:
    return "no such service" if contents is None else str(list(contents))
