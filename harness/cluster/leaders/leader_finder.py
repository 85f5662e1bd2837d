"""Finds the leaders of a running cluster: from a program's `Election`, its `leader=`, or the logs.

Each group of nodes that holds an election has its own leader. A call that asks for *the* leader means the
only group among its nodes, and raises if there are several.
"""

from collections.abc import Callable, Collection, Sequence
from concurrent.futures import Future, wait
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from threading import Thread
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from cutheal.execution.clock import monotonic
from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.cluster.leaders.leader import Claim, Claims, claimed_leader, describe_views
from cutheal.harness.cluster.leaders.role_logs import skimming_logs
from cutheal.harness.cluster.nodes.host_sockets import outside_hosts
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.roster import Roster
from cutheal.harness.faults.active import ActiveCut, ActiveFault
from cutheal.harness.faults.cut import DEGRADING_KINDS
from cutheal.harness.plan.elections import (
    Electorate,
    Voter,
    election_groups,
    group_label,
    is_alone,
)
from cutheal.harness.programs.protocol import ProgramError, Unsupported, close_api, is_refusal

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

QUERY_WITHIN_REAL_S = 5.0
"""How long the nemesis waits for `leader=`. A node may not respond until the nemesis has healed a fault."""

NO_KNOWN_KEY = "(no known key)"
"""Stands for the default key while no node responds. The leader of some other key would be a wrong answer."""


class AmbiguousLeader(Unsupported):
    """Several groups of nodes elect a leader, and a call does not say which one it means.

    Example:
        with pytest.raises(AmbiguousLeader):
            cluster.leader()  # the cluster has two systems, so the call needs among=
    """

    def __init__(self, groups: Sequence[Electorate]) -> None:
        self.problem = f"{' and '.join(str(list(group)) for group in groups)} each elect their own leader"
        super().__init__(f"{self.problem}; choose one with among=")


@dataclass(frozen=True, slots=True)
class LeaderSurvey:
    """The roles in one group of nodes at one moment.

    Args:
        leader: The leader's name, or None if there is none or it is unclear which of several leads.
        followers: The other running nodes of the leader's group, starting with the one after the leader.
        details: What each node reported, on one indented line each.
        group: All nodes that were asked, including those that are down. It is empty if that is every node.
    """

    leader: str | None = None
    followers: tuple[str, ...] = ()
    details: str = ""
    group: Electorate = ()


class Sighting(NamedTuple):
    """A node that was found to lead a group or one of its keys, at a CLOCK_MONOTONIC time."""

    at: float
    leader: str
    group: Electorate
    key: str | None = None


class LeaderFinder:
    """Queries the running nodes of one cluster for their roles. A paused or dead node never leads."""

    def __init__(self, roster: Roster) -> None:
        self._roster = roster
        self._why_no_leader = roster.plan.why_no_leader
        self.faults: Sequence[ActiveFault] = ()
        """The cluster's faults, which show whether a node that claims to lead is cut off."""
        self.sightings: list[Sighting] = []
        """The leaders that `leader=` has revealed so far, for reports. Repeats are left out."""
        self._deposed: set[tuple[str, str | None]] = set()
        """The nodes that a failover has replaced and that may not know it yet, each with its key."""

    @property
    def is_declared(self) -> bool:
        """Whether a program of the cluster has `leader=`."""
        return any(node.state.spec.read_leader for node in self._roster.nodes)

    @property
    def is_supported(self) -> bool:
        """Whether the cluster may have a leader that cutheal can find."""
        return not self._why_no_leader

    @property
    def is_reported(self) -> bool:
        """Whether the nodes respond to a query for their role, so that their logs are not needed."""
        return any(node.state.spec.reports_role for node in self._roster.nodes)

    def require(self, call: str, among: Collection[str] | None = None) -> None:
        """Raise Unsupported if the cluster, or these nodes of it, certainly have no leader."""
        if self._why_no_leader:
            raise Unsupported(self._why_no_leader, call=call)
        parts = [node.state.part for node in self._roster.nodes if among is None or node.name in among]
        if parts and all(part and not part.voters for part in parts):
            reason = f"{parts[0]} has no leader, because all of its nodes accept writes; name a node instead"
            raise Unsupported(reason, call=call)

    def require_known(self, call: str, among: Collection[str] | None = None) -> None:
        """Raise Unsupported unless finding no leader would mean that there is none.

        Logs count once one of them has named a leader, which shows that their wording is known.
        """
        self.require(call, among)
        if self.is_reported:
            return
        self._read_logs()
        if not self._roster.role_logs.past_leaders:
            raise Unsupported(
                f"no node of {self._roster.plan.name} has logged that it is the leader so far; "
                "give the program "
                "leader=, a function of node.api that returns whether a node leads",
                call=call,
            ) from None

    def groups(self) -> list[Electorate]:
        """Return every group that is known to elect a leader so far."""
        if self._roster.plan.template:
            return [tuple(node.name for node in self._roster.nodes)]
        return election_groups(self._voters())

    @skimming_logs()
    def group_labels(self) -> dict[str, str]:
        """Return the name of each node's group for reports, which need none if there is only one group."""
        groups = self.groups()
        labels = [group_label(group) for group in groups]
        if len(set(labels)) < len(labels):
            labels = [group[0] for group in groups]
        by_node = {name: label for group, label in zip(groups, labels, strict=True) for name in group}
        return by_node if len(groups) > 1 else {}

    def candidates(self, among: Collection[str] | None = None) -> list[Electorate]:
        """Return the groups that a call about these nodes can mean, each without its other nodes."""
        names = [node.name for node in self._roster.nodes if among is None or node.name in among]
        if self._roster.plan.template:
            return [tuple(names)]
        everyone = self._voters()
        voters = [voter for voter in everyone if voter.name in names]
        voters = [voter for voter in voters if voter.is_declared] or voters
        all_names = [node.name for node in self._roster.nodes]
        voters = [voter for voter in voters if not is_alone(voter, everyone, all_names)] or voters
        return election_groups(voters) or [tuple(names)]

    def key_or_default(self, among: Collection[str], key: str | None) -> str | None:
        """Return the key whose leader is meant. Without one, a system with many leaders chooses."""
        if key is not None or not self._roster.systems:
            return key
        group, *others = self.candidates(among)
        nodes = [node for node in self._roster.nodes if node.name in group and node.is_running]
        if others or not nodes or not (part := nodes[0].state.part):
            return None
        for start in range(len(nodes)):  # The first node may be cut off, or not ready.
            with outside_hosts(), suppress(*self._roster.plan.no_answer):
                return resolve_awaitable(part.system.default_key(nodes[start:]))
        return NO_KNOWN_KEY

    def survey(
        self, among: Collection[str] | None = None, *, from_test_thread: bool = True, key: str | None = None
    ) -> LeaderSurvey:
        """Query the group of some nodes, or of all, and return which of those nodes leads, or leads a key.

        Another thread gets connections of its own, because `node.api` need not be thread-safe.

        Raises:
            AmbiguousLeader: The nodes are in several groups.
        """
        group, *others = groups = self.candidates(among)
        if others:
            raise AmbiguousLeader(groups)
        if key is NO_KNOWN_KEY:
            return LeaderSurvey(details="\n  no node has said which keys there are")
        nodes = [node for node in self._roster.nodes if node.name in group]
        is_whole_cluster = len(nodes) == len(self._roster.nodes)
        if nodes and (election := nodes[0].state.spec.variant.election):
            with outside_hosts():
                roles = {node.name: election.read_role(node) for node in nodes if node.is_running}
            survey = _survey(election.decide(roles), nodes, describe_views(roles))
            return survey if is_whole_cluster else replace(survey, group=group)
        is_declared = any(node.state.spec.read_leader for node in nodes)
        claim_of = partial(self._claim_or_reason, from_test_thread=from_test_thread, key=key)
        if is_declared and not from_test_thread:
            claims = _query_in_parallel(nodes, claim_of)
        else:
            claims = {node.name: claim_of(node) for node in nodes}
        details = describe_views(claims)
        if not is_declared:
            details += "\n  these roles are read from the logs; leader= lets the program report them itself"
        if len({node.state.spec.family for node in nodes if not node.state.part}) > 1:
            details += (
                "\n  guessed: these nodes hold one election, although their programs differ; see among="
            )
        if self.candidates(among) != groups:  # A node has just logged its first role.
            return LeaderSurvey(details=details)
        survey = _survey(self._decide(claims, group, key), nodes, details)
        if is_declared and survey.leader is not None:
            self._record(Sighting(monotonic(), survey.leader, self._whole(group), key))
        return survey if is_whole_cluster else replace(survey, group=group)

    def note_failover(self, old: Node, new: Node, key: str | None) -> None:
        """Prefer the successor for as long as both nodes claim to lead."""
        self._deposed.add((old.name, key))
        self._deposed.discard((new.name, key))

    def _decide(self, claims: Claims, group: Electorate, key: str | None) -> str | None:
        for name, claim in claims.items():
            if isinstance(claim, Claim) and not claim.is_leader:
                self._deposed.discard((name, key))
        deposed = [name for name in group if (name, key) in self._deposed]
        # Helpers such as sentinels decide which side of a partition has the majority.
        part = self._roster.node(group[0]).state.part if group else None
        electorate = tuple(part.members) if part else self._whole(group)
        return claimed_leader(claims, self._cut_off(electorate), deposed)

    @skimming_logs()
    def look_again(self) -> list[Exception]:
        """Record who leads each group now. Return the errors of `leader=` instead of raising them."""
        errors = []
        for group in self.groups() if self.is_declared else ():
            try:
                for key in {seen.key for seen in self.sightings if seen.group == group} or {None}:
                    self.survey(group, from_test_thread=False, key=key)
            except Exception as error:  # noqa: BLE001 - it comes from the user's function
                errors.append(error)
        return errors

    def has_changed_since(self, since: float) -> bool:
        """Look again, and return whether any leader has been replaced since a CLOCK_MONOTONIC time."""
        self.look_again()
        subjects = [(seen.group, seen.key) for seen in self.sightings]
        return any(
            seen.at > since and subjects[index] in subjects[:index]
            for index, seen in enumerate(self.sightings)
        )

    def _record(self, sighting: Sighting) -> None:
        earlier = [
            other.leader
            for other in self.sightings
            if (other.group, other.key) == (sighting.group, sighting.key)
        ]
        if earlier[-1:] != [sighting.leader]:
            self.sightings.append(sighting)

    def only_group(self, among: Collection[str]) -> Electorate:
        """Return all nodes of the group that some nodes choose. Raises AmbiguousLeader."""
        groups = self.candidates(among)
        if len(groups) > 1:
            raise AmbiguousLeader(groups)
        return self._whole(groups[0]) or groups[0]

    def _whole(self, part: Electorate) -> Electorate:
        return tuple(name for group in self.groups() if set(group) & set(part) for name in group)

    def _voters(self) -> list[Voter]:
        """Return the nodes that take part in elections, which an application next to a database does not."""
        self._read_logs()
        logs = self._roster.role_logs
        logged = dict(logs.systems)
        voters = []
        for node in self._roster.nodes:
            spec = node.state.spec
            # A node that has not logged a role yet will do so like the others that run its program.
            systems = [
                logged[name] for name in logged if self._roster.plan.spec_of(name).family == spec.family
            ]
            if spec.reports_role:
                voters.append(Voter(spec=spec, system=f"part {spec.part.key}" if spec.part else None))
            elif (
                systems and not spec.part
            ):  # A whole system's other nodes, such as Patroni's etcd, only help.
                system = next(filter(None, systems), None)
                voters.append(Voter(spec=spec, system=system, has_led=node.name in logs.past_leaders))
        return voters

    def _read_logs(self) -> None:
        """Read the logs of the nodes that have no other way to report their roles."""
        for node in self._roster.nodes:
            if not (node.state.spec.reports_role or node.state.part):
                self._logged_claim(node)

    def _logged_claim(self, node: Node) -> Claim | None:
        return self._roster.role_logs.claim_of(node, self._roster.nodes)

    def _claim_or_reason(self, node: Node, *, from_test_thread: bool, key: str | None) -> Claim | str:
        if not node.is_running:
            return str(node.condition)
        program, read_leader = node.program, node.state.spec.read_leader
        if read_leader is None:
            return self._logged_claim(node) or "has logged no role"
        try:
            with outside_hosts():
                result = _ask(node, lambda api: read_leader(api, key), from_test_thread=from_test_thread)
        except ProgramError:
            raise
        except Exception as error:
            if isinstance(error, program.no_answer) or is_refusal(error):
                return f"{type(error).__name__}: {error}"
            error.add_note(f"raised by leader= of {program.name}, for {node.name}")
            raise
        follows = self._node_called(result) if isinstance(result, str) else None
        if isinstance(result, str) and follows is None:
            return f"leader= returned {result!r}, which is not the name or address of a node"
        is_leader = result is True or follows == node.name
        # With several elections in one log, as for streams or shards, its last term may be that of another.
        with skimming_logs():
            logged = None if node.state.part else self._logged_claim(node)
        term = logged.term if logged and logged.is_leader == is_leader else None
        return Claim(is_leader=is_leader, term=term, follows=follows)

    def _node_called(self, text: str) -> str | None:
        """Return the node that a name, an address or a URL refers to."""
        address = urlsplit(text).netloc if "://" in text else text
        host = address.rpartition(":")[0] or address
        nodes = self._roster.nodes
        for matches in (
            [node for node in nodes if address in self._addresses_of(node)],
            [node for node in nodes if host in (node.name, node.address.rpartition(":")[0])],
        ):
            if len(matches) == 1:
                return matches[0].name
        return None

    def _addresses_of(self, node: Node) -> set[str]:
        """Return the addresses under which a node itself, or any other node, knows it."""
        plan = node.plan
        addresses = {node.address, plan.address, plan.peer_address, *plan.ports.values()}
        addresses.update(plan.doors.get(node.name, {}).values())
        addresses.update(other.plan.links.get(node.name, "") for other in self._roster.nodes)
        return addresses - {""}

    def connected(self, nodes: Sequence[Node]) -> list[Node]:
        """Return these nodes, except those that active network faults separate from all of the others."""
        edges = self._cut_edges(ignored=DEGRADING_KINDS)

        def has_peer(node: Node) -> bool:
            return any(frozenset((node.name, peer.name)) not in edges for peer in nodes if peer is not node)

        return list(filter(has_peer, nodes)) or list(nodes)

    def reachable_from(self, node: Node, nodes: Sequence[Node]) -> list[Node]:
        """Return those of the other nodes with which a node can exchange messages, however slowly."""
        edges = self._cut_edges(ignored=DEGRADING_KINDS)
        return [peer for peer in nodes if peer is not node and frozenset((node.name, peer.name)) not in edges]

    def is_isolated(self, node: Node) -> bool:
        """Return whether active network faults separate a node from all other endpoints."""
        edges = self._cut_edges()
        return all(
            frozenset((node.name, name)) in edges for name in self._roster.links.names if name != node.name
        )

    def is_undisturbed(self, nodes: Sequence[Node]) -> bool:
        """Return whether all of these nodes run, and no network fault is active between any two of them."""
        names = {node.name for node in nodes}
        return all(node.is_running for node in nodes) and not any(edge <= names for edge in self._cut_edges())

    def active_cuts(self) -> list[ActiveCut]:
        """Return the network faults that have not been healed."""
        return [fault for fault in list(self.faults) if isinstance(fault, ActiveCut) and fault.ended is None]

    def _cut_edges(self, ignored: Collection[str] = ()) -> set[frozenset[str]]:
        cuts = self.active_cuts()
        return {frozenset(edge) for fault in cuts if fault.cut.kind not in ignored for edge in fault.edges}

    def _cut_off(self, group: Collection[str]) -> set[str]:
        """Return the nodes of a group that active network faults separate from its majority."""
        edges = self._cut_edges()
        reachable = {name: sum(frozenset((name, peer)) not in edges for peer in group) for name in group}
        return {name for name, count in reachable.items() if count <= len(group) // 2}


def _query_in_parallel(
    nodes: Sequence[Node], claim_of: Callable[[Node], Claim | str]
) -> dict[str, Claim | str]:
    """Query each node in a daemon thread, which is abandoned if the node does not respond in time."""
    futures: dict[str, Future[Claim | str]] = {node.name: Future() for node in nodes}

    def query(node: Node) -> None:
        try:
            futures[node.name].set_result(claim_of(node))
        except Exception as error:  # noqa: BLE001 - `result` raises it in the calling thread
            futures[node.name].set_exception(error)

    for node in nodes:
        Thread(target=query, args=(node,), name=f"query of the role of {node.name}", daemon=True).start()
    wait(futures.values(), QUERY_WITHIN_REAL_S)
    no_response = f"leader= did not return within {QUERY_WITHIN_REAL_S:g} s"
    return {name: future.result() if future.done() else no_response for name, future in futures.items()}


def _ask(node: Node, question: Callable[[Any], bool | str], *, from_test_thread: bool) -> bool | str:
    api: Any = node.api if from_test_thread else node.program.connect(node.plan)
    try:
        return question(api)
    finally:
        if not from_test_thread:
            close_api(api)


def _survey(leader: str | None, group: Sequence[Node], details: str) -> LeaderSurvey:
    names = [node.name for node in group if node.is_running]
    if leader not in names:  # It may have been stopped while the others were queried.
        return LeaderSurvey(details=details)
    position = names.index(leader)
    return LeaderSurvey(leader, tuple(names[position + 1 :] + names[:position]), details)
