"""A node's counters and gauges in the text format of Prometheus: the body of `GET /metrics`.

Only this module needs prometheus-client, and it is imported when somebody first asks. Invariant: each page
has a registry of its own, so that nodes in one process do not mix.
"""

from collections.abc import Iterator, Mapping

from msgspec import Struct
from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.exposition import CONTENT_TYPE_LATEST

from cutheal.nodecore.core.model.answers import MemberState
from cutheal.nodecore.core.model.operations import MetricsAnswer
from cutheal.nodecore.core.raft.status import RaftStatus
from cutheal.nodecore.runtime.loop import EventCounts, Labels
from cutheal.nodecore.runtime.wire.members import HttpAnswer

_COUNTERS = (
    ("requests", "requests answered", ("method", "path", "status")),
    ("request_cpu_seconds", "processor time of answering requests", ("method", "path")),
    ("request_body_bytes", "bytes of bodies of requests and answers", ("method", "path", "direction")),
    ("calls", "calls to members", ("kind", "outcome")),
    ("call_cpu_seconds", "processor time of calls to members", ("kind",)),
    ("call_body_bytes", "bytes of bodies of calls and answers", ("kind", "direction")),
    ("core_cpu_seconds", "processor time of the core, by what it was told", ("event",)),
    ("events", "what the log tells as events, whatever its level", ("event",)),
    ("raft_requests", "writes and linearizable reads: applied, definite or indefinite", ("outcome",)),
    ("pushes", "pushes sent to subscribers", ()),
    ("probes", "active checks of persistent instances", ("kind",)),
    ("loop_lag_seconds", "how much too late the timer's ticks were, in all", ()),
)
_VERIFY_KINDS = ("VerifyDigest", "ListDigests", "Verify")


def page(name: str, counts: EventCounts, now: MetricsAnswer, raft: RaftStatus | None) -> HttpAnswer:
    """Return the page of the node of that name: what it has done, and what it holds now."""
    registry = CollectorRegistry()
    registry.register(_Node(name, counts, now, raft))
    ProcessCollector(registry=registry)
    return HttpAnswer(200, {"Content-Type": CONTENT_TYPE_LATEST}, generate_latest(registry))


class _Node(Struct, frozen=True):
    name: str
    counts: EventCounts
    now: MetricsAnswer
    raft: RaftStatus | None

    def collect(self) -> Iterator[Metric]:
        for name, doc, labels in _COUNTERS:
            yield _counter(name, doc, labels, self.counts.of(name))
        yield from self._verify()
        yield from self._gauges()
        if self.raft is not None:
            yield from _raft_gauges(self.raft)

    def _verify(self) -> Iterator[Metric]:
        """What verify costs and finds, without having to know by which calls."""
        sums = {"sent": 0.0, "received": 0.0}
        for (kind, direction), amount in self.counts.of("call_body_bytes").items():
            sums[direction] += amount if kind in _VERIFY_KINDS else 0.0
        by_direction: dict[Labels, float] = {(name,): amount for name, amount in sums.items()}
        yield _counter("verify_bytes", "bytes of bodies of verify calls", ("direction",), by_direction)
        events = self.counts.of("events")
        differences = events.get(("verify_difference",), 0.0)
        yield _counter("verify_differences", "verifies that made it pull or drop", (), {(): differences})
        stalls = events.get(("stall",), 0.0)
        yield _counter("stalls", "times this node was away for half a beat period", (), {(): stalls})

    def _gauges(self) -> Iterator[Metric]:
        now = self.now
        lag_s = self.counts.of("loop_lag_seconds_highest").get((), 0.0)
        yield _gauge("services", "services this node knows", now.services)
        yield _gauge("services_owned", "services it is responsible for", now.services_owned)
        yield _gauge("instances", "instances it holds", now.instances)
        yield _gauge("instances_owned", "instances it judges", now.instances_owned)
        yield _gauge("records", "keys in its store", now.records)
        yield _gauge("pending", "changes and deletes that wait for a member", now.pending)
        yield _gauge("subscribers", "clients it pushes to", now.subscribers)
        yield _gauge("loop_lag_highest_seconds", "the latest tick so far", lag_s)
        states = dict(now.members)
        by_state: dict[Labels, float] = {(state.value,): states.get(state.value, 0) for state in MemberState}
        yield _filled(GaugeMetricFamily("nodecore_members", "members by state", labels=["state"]), by_state)
        status = GaugeMetricFamily("nodecore_status", "what it calls itself", labels=["name", "status"])
        yield _filled(status, {(self.name, now.status.value): 1})


def _raft_gauges(raft: RaftStatus) -> Iterator[Metric]:
    yield _gauge("raft_term", "the term this node is in", raft.term)
    yield _gauge("raft_commit_index", "how far the log is committed, as this node knows", raft.commit_index)
    yield _gauge("raft_applied_index", "how far the log is applied on this node", raft.applied_index)
    yield _gauge("raft_members", "members of the group, this node included", len(raft.members))
    labels = ["role", "leader"]
    role = GaugeMetricFamily("nodecore_raft_role", "what it is, and whom it follows", labels=labels)
    yield _filled(role, {(raft.role.value, raft.leader or ""): 1})


def _gauge(name: str, doc: str, value: float) -> Metric:
    return GaugeMetricFamily(f"nodecore_{name}", doc, value=value)


def _counter(name: str, doc: str, labels: tuple[str, ...], sums: Mapping[Labels, float]) -> Metric:
    return _filled(CounterMetricFamily(f"nodecore_{name}", doc, labels=labels), sums)


def _filled(family: CounterMetricFamily | GaugeMetricFamily, values: Mapping[Labels, float]) -> Metric:
    for labels, value in sorted(values.items()):
        family.add_metric(labels, value)
    return family
