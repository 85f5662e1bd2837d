"""Follows the logs of a cluster's nodes, and keeps what each node last said about its own role."""

from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from threading import Lock

from cutheal.harness.cluster.leaders.leader import Claim
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.machine.logs.leader_lines import (
    ROLE_KEYWORDS,
    aliases_of,
    role_statement,
    system_of,
    term_of,
)
from cutheal.harness.machine.logs.log_search import blocks_with, line_start
from cutheal.harness.machine.logs.logs import Mark
from cutheal.harness.machine.processes import Process

LINE_CHARACTERS_MAX = 4000
"""Only this much of a line is matched, which bounds the time that a huge line takes."""

SKIMMED_BYTES = 4 << 20
"""How much of each end of the unread part of a log is read while skimming."""

_is_skimming: ContextVar[bool] = ContextVar("is_skimming", default=False)


@contextmanager
def skimming_logs() -> Iterator[None]:
    """Skip the middle of large logs during a block, so that their size does not matter.

    A role may then be out of date. That suits a caller who is still correct with any node as the leader.
    Later calls outside such a block read what was skipped.
    """
    token = _is_skimming.set(True)
    try:
        yield
    finally:
        _is_skimming.reset(token)


@dataclass(slots=True)
class _Position:
    """How far a log has been read, and the claims up to there of the process that writes it."""

    process: Process | None = None
    offset_bytes: int = 0
    claims: dict[str | None, Claim] = field(default_factory=dict)
    """The latest one for each `RoleStatement.node_id`, in the order of the log."""


class RoleLogs:
    """The roles that the nodes of one cluster have logged. The test and its nemesis may both read them."""

    def __init__(self) -> None:
        self._positions: dict[str, _Position] = {}
        self._first_skips: dict[str, _Position] = {}
        """For each log that has been skimmed, the position up to which nothing was skipped."""
        self._lock = Lock()
        self._leader_claims: set[tuple[str, str | None]] = set()
        """Each node that has claimed leadership, with the `node_id` of that statement."""
        self._users_of_id: defaultdict[str | None, set[str]] = defaultdict(set)
        self.systems: dict[str, str | None] = {}
        """For each node that has logged a role, the known system whose wording it uses, if any."""

    @property
    def past_leaders(self) -> set[str]:
        """The nodes that have claimed leadership in a line that was read so far."""
        with self._lock:
            return {name for name, node_id in self._leader_claims if self._is_own(node_id)}

    def claim_of(self, node: Node, nodes: Collection[Node]) -> Claim | None:
        """Return the latest role that a node's current process has logged, or None if there is none."""
        with self._lock:
            claims = self._catch_up(node, nodes).claims
            if any(claims):  # Only the other logs can show that an ID is not the node's own.
                for other in nodes:
                    self._catch_up(other, nodes)
            return next((claims[node_id] for node_id in reversed(claims) if self._is_own(node_id)), None)

    def prepare_truncation(self, node: Node, nodes: Collection[Node], mark: Mark) -> None:
        """Read a log before it is truncated at a mark, because the node does not log its role again."""
        self.claim_of(node, nodes)
        with self._lock:
            self._positions[node.name].offset_bytes = mark.offset_bytes

    def _is_own(self, node_id: str | None) -> bool:
        return node_id is None or len(self._users_of_id[node_id]) == 1

    def _catch_up(self, node: Node, nodes: Collection[Node]) -> _Position:
        peers = {alias for other in nodes if other is not node for alias in _aliases(other)}
        if not _is_skimming.get() and node.name in self._first_skips:
            self._positions[node.name] = self._first_skips.pop(node.name)
        position = self._positions.setdefault(node.name, _Position())
        if position.process is not node.process:
            start_bytes = node.state.log_start.offset_bytes
            # The roles of earlier processes still show the node's group.
            self._advance(node, position, start_bytes, peers)
            position = self._positions[node.name] = _Position(node.process, start_bytes)
        self._advance(node, position, node.log.last_complete_line_offset().offset_bytes, peers)
        return position

    def _advance(self, node: Node, position: _Position, end_bytes: int, peers: Collection[str]) -> None:
        if _is_skimming.get() and end_bytes - position.offset_bytes > 2 * SKIMMED_BYTES:
            self._read(
                node, position, line_start(node.log.path, position.offset_bytes + SKIMMED_BYTES), peers
            )
            self._first_skips.setdefault(node.name, replace(position))
            position.offset_bytes = line_start(node.log.path, end_bytes - SKIMMED_BYTES)
            # An old term would make a rival with a newer one look like the successor.
            position.claims = {key: replace(claim, term=None) for key, claim in position.claims.items()}
        self._read(node, position, end_bytes, peers)

    def _read(self, node: Node, position: _Position, end_bytes: int, peers: Collection[str]) -> None:
        """Take in the claims in a node's log from a position up to an offset."""
        if end_bytes <= position.offset_bytes:
            return
        own = _aliases(node)
        for lines in blocks_with(ROLE_KEYWORDS, node.log.path, position.offset_bytes, end_bytes):
            for line in lines:
                text = line[:LINE_CHARACTERS_MAX]
                statement = None if text[:1].isspace() else role_statement(text, peers, own)
                if statement is None:
                    continue
                is_leader, node_id = statement
                previous = next(reversed(position.claims.values()), None)
                position.claims.pop(node_id, None)
                position.claims[node_id] = _next_claim(
                    previous, Claim(is_leader=is_leader, term=term_of(text))
                )
                self.systems[node.name] = self.systems.get(node.name) or system_of(text)
                self._users_of_id[node_id].add(node.name)
                if is_leader:
                    self._leader_claims.add((node.name, node_id))
        position.offset_bytes = end_bytes


def _aliases(node: Node) -> set[str]:
    return aliases_of(node.name, node.address)


def _next_claim(previous: Claim | None, claim: Claim) -> Claim:
    """Keep the term if a leader repeats its claim in a line that names none."""
    if previous is not None and previous.is_leader == claim.is_leader and claim.term is None:
        return previous
    return claim
