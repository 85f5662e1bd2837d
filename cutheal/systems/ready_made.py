"""`ReadyMade`: the arguments that all ready-made systems have, and what they do alike."""

import socket
from abc import abstractmethod
from collections.abc import Callable, Iterable, Mapping
from dataclasses import KW_ONLY, dataclass, field
from functools import cache
from pathlib import Path
from typing import Any, ClassVar

from cutheal import Command, DistributedSystem, ExternalProgram, NodePlan, ProgramError, Unsupported
from cutheal.systems.admin.errors import NO_ANSWER
from cutheal.systems.software import Installation

Functions = Mapping[str, Callable[..., Any]]
"""The operations of one model, as `cluster.check` takes them."""

OWN_NAME = "cutheal"
"""The name of the key, stream, queue or topic that cutheal writes to."""

BOOT_REAL_S = 300.0
"""Several clusters of Java or Erlang servers may start at once on a small machine."""

NODES_MAX = 15
"""A cluster has up to 50 nodes, which leaves room for helpers, other systems and applications."""

UNPRIVILEGED_USER = "nobody"
"""Under root, servers that refuse it run as this user, which exists whichever way they were installed."""


@dataclass(frozen=True)
class ReadyMade(DistributedSystem):
    """The base class of the ready-made systems.

    Example:
        Etcd(nodes=5, settings={"election-timeout": 2000}, bin_dir="/opt/etcd-3.5")

    Args:
        nodes: The number of servers that hold data. The default is the smallest that survives one failure.
        settings: The server's own settings, by their own names. They may contain placeholders.
        bin_dir: The directory of the server's executables. The default is PATH, and where packages put them.

    Raises:
        ProgramError: The nodes cannot form a quorum, or a setting is one that cutheal has to choose.
    """

    nodes: int = 3
    _: KW_ONLY
    settings: Mapping[str, Any] = field(default_factory=dict)
    bin_dir: str | Path | None = None

    needs_majority: ClassVar[bool] = True
    """Whether its nodes vote, so that two survive no more than one does."""
    fewest_nodes: ClassVar[int] = 1
    reserved: ClassVar[tuple[str, ...]] = ()
    """The settings that decide how the nodes are reached, which therefore cannot be changed."""

    def __post_init__(self) -> None:
        system = type(self).__name__
        if type(self.nodes) is not int or not self.fewest_nodes <= self.nodes <= NODES_MAX:
            expected = f"an integer from {self.fewest_nodes} to {NODES_MAX}"
            raise ProgramError(f"{system}: nodes: expected {expected}, got {self.nodes!r}")
        if self.needs_majority and self.nodes == 2:
            raise ProgramError(f"{system}: nodes=2 has no quorum once either node fails; use 3, or 1")
        settings: object = self.settings
        if not isinstance(settings, Mapping) or not all(isinstance(name, str) for name in settings):
            raise ProgramError(f"{system}: settings: expected a dict of names and values, got {settings!r}")
        bin_dir: object = self.bin_dir
        if bin_dir is not None and not isinstance(bin_dir, str | Path):
            raise ProgramError(f"{system}: bin_dir: expected a directory, got {bin_dir!r}")
        if taken := [name for name in flattened(self.settings) if name.lower().lstrip("-") in self.reserved]:
            raise ProgramError(
                f"{system}: settings: {taken[0]} cannot be changed, because cutheal relies on it"
            )

    @abstractmethod
    def installation(self) -> Installation:
        """Return the server that it would run. Its `version` is a tuple of numbers.

        Example:
            if Etcd().installation().version < (3, 5):
                pytest.skip("this needs etcd 3.5")

        Raises:
            NotInstalled: It is missing.
            ProgramError: Its version is not supported.
        """

    def _names(self, prefix: str, stem: str) -> list[str]:
        return [f"{prefix}{stem}{number}" for number in range(1, self.nodes + 1)]

    def _program(
        self, command: Command, connect: Callable[[NodePlan], Any], **options: Any
    ) -> ExternalProgram:
        defaults: dict[str, Any] = {"name": self.name, "no_answer": NO_ANSWER, "boot_real_s": BOOT_REAL_S}
        return ExternalProgram(command, connect=connect, **defaults | options)


def host_of(node: str) -> str:
    """Return the placeholder for a node's IP address. Names would not resolve in the test's process."""
    return f"{{nodes[{node}].host}}"


@cache
def free_port(usual: int) -> int:
    """Return a server's usual port, or another if this machine listens on that one on all its addresses.

    The test could not reach such a port at the addresses that the nodes announce.
    """
    for port in range(usual, usual + 1000, 100):
        with socket.socket() as trial:
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                trial.bind(("127.255.255.254", port))
            except OSError:
                continue
        return port
    return usual


def only_key(kind: str, names: Iterable[str]) -> str:
    """Return the one stream, queue or topic that the test has created, or else cutheal's own.

    Raises:
        Unsupported: There are several. The failover of some other one would test nothing.
    """
    created = sorted(set(names) - {OWN_NAME})
    if len(created) > 1:
        raise Unsupported(f"the {kind} {', '.join(created)} each have their own leader; choose one with key=")
    return created[0] if created else OWN_NAME


def flattened(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return nested settings under dotted names: `{"a": {"b": 1}}` becomes `{"a.b": 1}`."""
    flat: dict[str, Any] = {}
    for name, value in settings.items():
        if isinstance(value, Mapping) and value:
            flat |= {f"{name}.{inner}": leaf for inner, leaf in flattened(value).items()}
        else:
            flat[name] = value
    return flat


def nested(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the reverse of `flattened`."""
    tree: dict[str, Any] = {}
    for name, value in settings.items():
        *sections, last = name.split(".")
        branch = tree
        for section in sections:
            if not isinstance(branch.get(section), dict):
                branch[section] = {}
            branch = branch[section]
        branch[last] = value
    return tree


def as_text(value: object, yes: str = "true", no: str = "false") -> str:
    """Return a setting's value as a server's configuration has it."""
    if isinstance(value, bool):
        return yes if value else no
    return str(value)


def as_lines(settings: Mapping[str, Any]) -> str:
    """Return a configuration file with a line `name=value` for each setting."""
    return "".join(f"{name}={as_text(value)}\n" for name, value in settings.items())
