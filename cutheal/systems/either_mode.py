"""`EitherMode`: a system that runs with or without network namespaces, from one description."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from cutheal import Command, Node
from cutheal.systems.ready_made import ReadyMade

SOCKET_DIRECTORY = "../{name}.socket"
"""The directory of `Command.unix_socket`, seen from `data_dir`. A socket's full path may be too long."""


@dataclass(frozen=True)
class EitherMode(ReadyMade):
    """The base class of systems whose servers are told each peer's address, which can then be a link.

    Without a namespace, every user of the machine could reach a TCP port. So the servers then listen on a
    Unix socket, and cutheal serves their port.
    """

    _needs_netns = False

    def _command(self, arguments: Sequence[str], **options: Any) -> Command:
        """Return the command that runs the file `start`, which has to begin with `READ_PEERS`."""
        return Command(["./start", "{links}", *arguments], netns=self._uses_namespaces, **options)

    @property
    def _uses_namespaces(self) -> bool:
        return self.netns is not False


def route(source: Node, target: Node) -> str:
    """Return the host at which one node reaches another. The port is the same by every route."""
    return source.plan.links[target.name].host
