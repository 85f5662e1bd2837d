"""`Operated`: a primary and its replicas, which hold no election, so that cutheal is their operator."""

from abc import abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from cutheal import HostPort, Node, Unsupported
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.either_mode import EitherMode
from cutheal.systems.members import READ_PEERS, oldest_member, peers_of
from cutheal.systems.ready_made import BRING_BACK

READ_PRIMARY = f"""{READ_PEERS}
[ -s primary ] || echo "$FIRST" > primary
primary=$(echo "$peers" | sed -n "s/^$(cat primary) //p")
[ "$primary" ] || [ "$(cat primary)" = {{name}} ] || primary=$(echo "$peers" | sed -n '1s/.* //p')"""
"""Lines of a start script. They take `{links}` from its arguments, and find the host to follow, if any.

The file has the primary's name, so that a node keeps its role. If that node was removed while this one was
down, this one stays a replica, of any peer, until `form` corrects it.
"""


@dataclass(frozen=True)
class Operated(EitherMode):
    """The base class of systems with one address for clients, whose replicas are told what to follow."""

    nodes: int = 2

    needs_majority = False
    has_one_address = True

    @abstractmethod
    def _is_primary(self, node: Node) -> bool:
        """Return whether a server accepts the writes of an application."""

    @abstractmethod
    def _positions(self, primary: Node, replicas: Sequence[Node]) -> Mapping[Node, int]:
        """Return how much of the log each server has. It is -1 for one that does not follow the primary."""

    @abstractmethod
    def _promote_best(self, replicas: Sequence[Node]) -> Node:
        """Make the replica that has most of the log a primary, and return it."""

    @abstractmethod
    def _follow(self, replica: Node, primary: Node) -> None:
        """Make a running server replicate from a primary that has all that it has."""

    @abstractmethod
    def _depose(self, node: Node, primary: Node) -> None:
        """Make a server, which may be down and may have writes that the primary lacks, its replica."""

    @abstractmethod
    def _missing_replicas(self, replicas: int) -> str | None:
        """Return why a primary with this many replicas would complete no write, if it would not."""

    def url(self, addresses: Sequence[HostPort]) -> str:
        return str(self.primary_url(addresses[0]))

    def form(self, nodes: Sequence[Node]) -> str | None:
        primaries = list(filter(self._is_primary, nodes))
        if len(primaries) != 1:
            return f"{len(primaries)} servers are primaries"
        positions = self.log_positions(primaries[0], [node for node in nodes if node not in primaries], None)
        lagging = [node.name for node in nodes if positions[node] < positions[primaries[0]]]
        return f"{lagging[0]} is not in sync" if lagging else None

    def log_positions(self, leader: Node, others: Sequence[Node], key: str | None) -> Mapping[Node, int]:
        for node in others:
            if _primary_of(node) != leader.name:  # It has missed a failover.
                self._depose(node, leader)
                set_primary(node, leader)
        return self._positions(leader, others)

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        return None if others else f"no replica could take over; {BRING_BACK}"

    def promote(self, old: Node, others: Sequence[Node]) -> None:
        new = self._lead(others)
        self._depose(old, new)
        set_primary(old, new)

    def after_wipe(self, node: Node, others: Sequence[Node]) -> None:
        if others and _primary_of(others[0]) == node.name:
            self._lead(others)
        (node.data_dir / "primary").write_text(_primary_of(others[0]) if others else oldest_member(node.plan))

    def join(self, node: Node, others: Sequence[Node]) -> Iterator[None]:
        """Start an empty replica of the primary, and wait until it has caught up."""
        primary = others[0]
        if not self._is_primary(primary):
            raise ServerError("no primary is running")
        if not (node.data_dir / "primary").exists():
            (node.data_dir / "primary").write_text(primary.name)
        yield
        positions = self.log_positions(primary, [node], None)
        if positions[node] < positions[primary]:
            raise ServerError(f"{node.name} is not in sync")

    def leave(self, node: Node, others: Sequence[Node]) -> Iterator[None]:
        """Stop a server. A primary hands over first, or is replaced if it does not run."""
        if problem := self._missing_replicas(len(peers_of(node.plan)) - 1):
            raise Unsupported(f"{node.name} cannot be removed: {problem}")
        if node.is_running and _primary_of(node) == node.name:
            self.hand_over(node, others, None)
        yield
        if _primary_of(node) == node.name:
            set_primary(node, self._lead(others))

    def _lead(self, candidates: Sequence[Node], *further_replicas: Node) -> Node:
        """Return the primary among some servers, after promoting one if need be. The others follow it."""
        if not candidates:
            raise ServerError("no replica is running")
        new = next(filter(self._is_primary, candidates), None) or self._promote_best(candidates)
        for node in (*candidates, *further_replicas):
            if node is not new:
                self._follow(node, new)
            set_primary(node, new)
        return new


def _primary_of(node: Node) -> str:
    return (node.data_dir / "primary").read_text().strip()


def set_primary(node: Node, primary: Node) -> None:
    """Make a node follow a primary, or be it, from its next start on."""
    if _primary_of(node) != primary.name:  # A node that is starting must not find the file empty.
        (node.data_dir / "primary").write_text(primary.name)
