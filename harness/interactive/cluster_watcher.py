"""Publishes what happens in a running cluster as events: members, faults, node states, logs and messages.

The cluster reports faults and state changes through callbacks, so these are published at once. A background
thread polls for everything else. The names of events and of their fields are part of the control API.
"""

import threading
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Self

import msgspec

from cutheal.execution.clock import monotonic, monotonic_ns, wall_ns
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.waiting.waits import NodeDied
from cutheal.harness.faults.active import ActiveCut, ActiveFault
from cutheal.harness.interactive.live_events import JsonObject, LiveEventLog
from cutheal.harness.interactive.session_roles import SessionRoles
from cutheal.harness.machine.logs.leader_lines import aliases_of
from cutheal.harness.machine.logs.logs import LogFollower
from cutheal.harness.machine.processes import LauncherDied, ProcessDied
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.network.forwarding.message_log import SILENCE_NS
from cutheal.harness.report import leaders, node_logs
from cutheal.harness.report.log_times import LogTimes
from cutheal.harness.report.node_logs import LoggedLine, SeenMessage

POLL_INTERVAL_REAL_S = 0.1
IDLE_POLL_INTERVAL_REAL_S = 0.5
"""The interval while no event stream is open. Each poll costs a third of a millisecond."""

LEADER_POLL_INTERVAL_REAL_S = 0.5
"""How often a program's `leader=` is called. Each call sends a request to every node."""

LINE_CHARACTERS_MAX = 2_000

PENDING_CALLS_MAX = 10_000
"""The limit on unfinished calls that are tracked. The calls of a node that is killed never finish."""

_NS_PER_S = 1_000_000_000

MESSAGE_LOOKBACK_NS = _NS_PER_S // 4
"""How far before the previous poll captured traffic is read. A message that began earlier loses its start."""


class ClusterWatcher:
    """Publishes the events of a cluster in `events` for the duration of a `with` block.

    All times in events are milliseconds on the nodes' clocks since the cluster started.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.events = LiveEventLog()
        self.speed = cluster.pace.speed
        """Seconds on the nodes' clocks per wall-clock second."""
        self.roles = SessionRoles(cluster)
        self._cluster = cluster
        self._nodes_that_log_roles: set[str] = set()
        self._start_monotonic_s = min(node.conditions[0][0] for node in cluster.nodes)
        self._log_followers: dict[str, LogFollower] = {}
        self._lines_by_call_id: dict[str, list[LoggedLine]] = defaultdict(list)
        self._nodes_by_logged_id: dict[str, str] = {}
        self._finished_call_ids: list[str] = []
        """Calls that had finished at the previous poll. By the next one, both ends have logged them."""
        self._captured_until_ns = 0
        self._published_members: JsonObject = {}
        self._members_lock = threading.Lock()
        self._stopping = threading.Event()
        self._threads = [threading.Thread(target=self._poll_until_stopped, name="cutheal-watch", daemon=True)]
        if self.roles.is_declared:  # `leader=` may wait for a slow node, which must not delay the logs.
            self._threads.append(threading.Thread(target=self._poll_leader, name="cutheal-lead", daemon=True))

    def __enter__(self) -> Self:
        self._cluster.recordings.append(self)
        self.publish_members()
        for node in self._cluster.nodes:
            self.follow(node)
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join()
        self._cluster.recordings.remove(self)

    def now_ms(self) -> float:
        """Return how long the cluster has been running."""
        return self._to_event_ms(monotonic())

    def begin(self, fault: ActiveFault) -> None:
        """Publish a fault that has just become active, and publish it again when it ends."""
        self.events.add("fault", **self.describe_fault(fault))
        fault.watchers.append(lambda _: self.events.add("fault", **self.describe_fault(fault)))

    def follow(self, node: Node) -> None:
        """Publish the state changes of a node from now on."""
        node.watchers.append(self._publish_node_state)
        if node.state.condition is not ProcessState.RUNNING:
            self._publish_node_state(node)

    def publish_members(self) -> None:
        """Publish the nodes and the other endpoints, if they have changed."""
        with self._members_lock:
            nodes = [{"name": node.name, "address": str(node.address)} for node in self._cluster.nodes]
            members = {"nodes": nodes, "parties": list(self._cluster.names)}
            if members != self._published_members:
                self._published_members = members
                self.events.add("members", at_ms=self.now_ms(), **members)

    def describe_fault(self, fault: ActiveFault) -> JsonObject:
        """Return the payload of a `fault` event."""
        return {
            "fault": self._cluster.faults.index(fault) + 1,
            "asked_ms": self._to_optional_event_ms(fault.requested_at),
            "at_ms": self._to_optional_event_ms(fault.active_since),
            "until_ms": self._to_optional_event_ms(fault.ended),
            "what": fault.full_description,
            "cut": str(fault.cut) if isinstance(fault, ActiveCut) else "",
            "edges": [list(edge) for edge in fault.edges],
            "facts": msgspec.to_builtins(fault.facts),
        }

    def _to_event_ms(self, monotonic_s: float) -> float:
        return round((monotonic_s - self._start_monotonic_s) * self.speed * 1000, 3)

    def _to_optional_event_ms(self, monotonic_s: float | None) -> float | None:
        return None if monotonic_s is None else self._to_event_ms(monotonic_s)

    def _publish_node_state(self, node: Node) -> None:
        changed_at, state = node.conditions[-1]
        reason = ""
        if state is ProcessState.CRASHED and node.process.exit:
            reason = str(ProcessDied(node.process.exit))
        at_ms = self._to_event_ms(changed_at)
        self.events.add("node", at_ms=at_ms, node=node.name, condition=str(state), why=reason)

    def _poll_until_stopped(self) -> None:
        while not self._stopping.wait(self._poll_interval_real_s()):
            try:
                self._cluster.check_alive()
            except NodeDied:
                pass  # `_publish_node_state` has reported it.
            except (ProcessDied, LauncherDied) as error:
                self.events.add("lost", at_ms=self.now_ms(), why=str(error))
                return
            self.publish_members()
            # The logs are read first, because some messages are reconstructed from them.
            events = list(self._read_logs())
            events += [("message", self._describe_message(message)) for message in self._new_messages()]
            self.events.add_all(events)

    def _poll_leader(self) -> None:
        """Publish each change of the leader that `leader=` reports, for nodes that log no roles."""
        previous: set[str] = set()
        while not self._stopping.wait(LEADER_POLL_INTERVAL_REAL_S):
            current = {survey.leader for survey in self.roles.surveys_if_possible() if survey.leader}
            for role, nodes in (("follower", previous - current), ("leader", current - previous)):
                for node in sorted(nodes - self._nodes_that_log_roles):
                    self.events.add(role, at_ms=self.now_ms(), node=node, term="")
            previous = current

    def _poll_interval_real_s(self) -> float:
        return POLL_INTERVAL_REAL_S if self.events.listeners else IDLE_POLL_INTERVAL_REAL_S

    def _read_logs(self) -> Iterator[tuple[str, JsonObject]]:
        """Yield the events for new log lines. Lines about calls between nodes are set aside instead."""
        now_ns = monotonic_ns()
        start_ns = round(self._start_monotonic_s * _NS_PER_S)
        times = LogTimes(wall_ns() - now_ns, None, start_ns, now_ns, self._cluster.pace)
        nodes = self._cluster.nodes
        aliases = {node.name: aliases_of(node.name, node.address) for node in nodes}
        for node in nodes:
            peers = {alias for name in aliases if name != node.name for alias in aliases[name]}
            follower = self._log_followers.setdefault(node.name, LogFollower(node.log.path, None))
            for text in follower.read():
                line = node_logs.fresh_line(text[:LINE_CHARACTERS_MAX], times, now_ns)
                if call_id := line.fields.get("call_id"):
                    self._lines_by_call_id[call_id].append(line)
                    continue
                common_fields = {"at_ms": self._to_event_ms(line.time_ns / _NS_PER_S), "node": node.name}
                yield "log", common_fields | {"level": line.level, "text": line.text}
                statement = leaders.role_statement(line, peers, aliases[node.name])
                if statement and self._is_own_id(node.name, statement.node_id):
                    self._nodes_that_log_roles.add(node.name)
                    role = "leader" if statement.is_leader else "follower"
                    yield role, common_fields | {"term": leaders.term_of(line)}

    def _is_own_id(self, node: str, node_id: str | None) -> bool:
        """An event cannot be taken back, so an ID belongs to the node that has logged it first."""
        return node_id is None or self._nodes_by_logged_id.setdefault(node_id, node) == node

    def _new_messages(self) -> Iterator[SeenMessage]:
        yield from self._messages_from_logs()
        if self.events.listeners:
            yield from self._captured_messages()

    def _messages_from_logs(self) -> Iterator[SeenMessage]:
        """Yield the messages of the finished calls that nodecore has logged."""
        names_by_address = {node.address: node.name for node in self._cluster.nodes}
        pending = self._lines_by_call_id
        for call_id in self._finished_call_ids:
            yield from node_logs.messages(pending.pop(call_id, []), names_by_address)
        self._finished_call_ids = [call_id for call_id, lines in pending.items() if _is_finished(lines)]
        while len(pending) > PENDING_CALLS_MAX:
            oldest_call_id = next(iter(pending))
            del pending[oldest_call_id]

    def _captured_messages(self) -> Iterator[SeenMessage]:
        """Yield the messages that the proxies or forwarders have captured since the previous poll."""
        until_ns = monotonic_ns() - SILENCE_NS  # A more recent message may still be incomplete.
        for captured in self._cluster.messages(max(0, self._captured_until_ns - MESSAGE_LOOKBACK_NS)):
            if self._captured_until_ns < captured.until_ns <= until_ns:
                yield node_logs.message_of(captured)
        self._captured_until_ns = until_ns

    def _describe_message(self, message: SeenMessage) -> JsonObject:
        arrived_s = None if message.arrived_ns is None else message.arrived_ns / _NS_PER_S
        return {
            "at_ms": self._to_event_ms(message.sent_ns / _NS_PER_S),
            "arrived_ms": self._to_optional_event_ms(arrived_s),
            "source": message.source,
            "target": message.target,
            "text": message.what,
            "problem": message.problem,
            "is_answer": message.is_answer,
        }


def _is_finished(call_lines: Iterable[LoggedLine]) -> bool:
    return any(line.fields.get("event") in ("call_returned", "call_failed") for line in call_lines)
