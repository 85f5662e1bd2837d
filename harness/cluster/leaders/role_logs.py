"""Follows the logs of a cluster's nodes, and keeps what each node last said about its own role."""

from collections.abc import Collection
from dataclasses import dataclass
from functools import reduce
from threading import Lock

from cutheal.harness.cluster.leaders.leader import Claim
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.machine.logs.leader_lines import claims_leadership, system_of, term_of
from cutheal.harness.machine.logs.logs import LogFollower, Mark
from cutheal.harness.machine.processes import Process

LINE_CHARACTERS_MAX = 4000
"""Only this much of a line is matched, which bounds the time that a huge line takes."""


@dataclass(slots=True)
class _FollowedLog:
    process: Process
    follower: LogFollower
    claim: Claim | None = None


class RoleLogs:
    """The roles that the nodes of one cluster have logged. The test and its nemesis may both read them."""

    def __init__(self) -> None:
        self._logs: dict[str, _FollowedLog] = {}
        self._lock = Lock()
        self.past_leaders: set[str] = set()
        """The nodes that have claimed leadership in a line that was read so far."""
        self.systems: dict[str, str | None] = {}
        """For each node that has logged a role, the known system whose wording it uses, if any."""

    def claim_of(self, node: Node, nodes: Collection[Node]) -> Claim | None:
        """Return the latest role that a node's current process has logged, or None if there is none."""
        peers = {name for other in nodes if other is not node for name in (other.name, other.address)}
        with self._lock:
            log = self._logs.get(node.name)
            if log is None or log.process is not node.process:
                start = node.state.log_start
                if start.offset_bytes:  # The roles of earlier processes still show the node's group.
                    earlier = log.follower if log else LogFollower(node.log.path, None)
                    self._read(node.name, earlier, peers)
                log = self._logs[node.name] = _FollowedLog(node.process, LogFollower(node.log.path, start))
            log.claim = reduce(_next_claim, self._read(node.name, log.follower, peers), log.claim)
            return log.claim

    def prepare_truncation(self, node: Node, nodes: Collection[Node], mark: Mark) -> None:
        """Read a log before it is truncated at a mark, because the node does not log its role again."""
        self.claim_of(node, nodes)
        with self._lock:
            self._logs[node.name].follower = LogFollower(node.log.path, mark)

    def _read(self, name: str, follower: LogFollower, peers: Collection[str]) -> list[Claim]:
        """Return the claims in the new lines of a node's log."""
        claims = []
        for line in follower.read():
            text = line[:LINE_CHARACTERS_MAX]
            is_leader = None if text[:1].isspace() else claims_leadership(text, peers)
            if is_leader is not None:
                claims.append(Claim(is_leader=is_leader, term=term_of(text)))
                self.systems[name] = self.systems.get(name) or system_of(text)
            if is_leader:
                self.past_leaders.add(name)
        return claims


def _next_claim(previous: Claim | None, claim: Claim) -> Claim:
    """Keep the term if a leader repeats its claim in a line that names none."""
    if previous is not None and previous.is_leader == claim.is_leader and claim.term is None:
        return previous
    return claim
