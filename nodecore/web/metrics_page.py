"""The body of `GET /metrics`, in the Prometheus text format.

Only this module needs prometheus-client, and it is imported on the first scrape. Each scrape gets its own
registry, so that the metrics of several nodes in one process stay separate.
"""

from collections.abc import Iterator, Mapping

from msgspec import Struct
from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.exposition import CONTENT_TYPE_LATEST

from cutheal.nodecore.core.model.answers import MemberState
from cutheal.nodecore.core.model.operations import MetricsAnswer
from cutheal.nodecore.core.model.records import ServerStatus
from cutheal.nodecore.core.raft.status import RaftStatus
from cutheal.nodecore.runtime.counters import Counters, Labels
from cutheal.nodecore.runtime.wire.http_messages import HttpResponse

# Each row has a name, a help text and label names.
_COUNTERS = (
    ("requests", "HTTP requests handled.", ("method", "path", "status")),
    ("request_cpu_seconds", "CPU time spent handling requests.", ("method", "path")),
    ("request_body_bytes", "Bytes in request and response bodies.", ("method", "path", "direction")),
    ("calls", "Calls to other members.", ("kind", "outcome")),
    ("call_cpu_seconds", "CPU time spent on calls to other members.", ("kind",)),
    ("call_body_bytes", "Bytes in the bodies of calls and their responses.", ("kind", "direction")),
    ("core_cpu_seconds", "CPU time spent in the core, by event type.", ("event",)),
    ("events", "Log events of the core, regardless of the log level.", ("event",)),
    ("raft_requests", "Raft writes and linearizable reads: applied, definite or indefinite.", ("outcome",)),
    ("pushes", "Pushes sent to subscribers.", ()),
    ("probes", "Active health checks of persistent instances.", ("kind",)),
    ("loop_lag_seconds", "Total delay of timer ticks.", ()),
)
_VERIFY_CALL_KINDS = ("VerifyDigest", "ListDigests", "Verify")


def render_metrics(
    node_name: str, status: ServerStatus, counters: Counters, current: MetricsAnswer, raft: RaftStatus | None
) -> HttpResponse:
    """Return the response with a node's counters, its current gauges, and the metrics of its process."""
    registry = CollectorRegistry()
    registry.register(_NodeCollector(node_name, status, counters, current, raft))
    ProcessCollector(registry=registry)
    return HttpResponse(200, {"Content-Type": CONTENT_TYPE_LATEST}, generate_latest(registry))


class _NodeCollector(Struct, frozen=True):
    """A custom collector for prometheus-client."""

    node_name: str
    status: ServerStatus
    counters: Counters
    current: MetricsAnswer
    raft: RaftStatus | None

    def collect(self) -> Iterator[Metric]:
        for name, help_text, label_names in _COUNTERS:
            yield _counter(name, help_text, label_names, self.counters.snapshot(name))
        yield from self._derived_counters()
        yield from self._gauges()
        if self.raft is not None:
            yield from _raft_gauges(self.raft)

    def _derived_counters(self) -> Iterator[Metric]:
        """Yield sums that users could otherwise compute only by knowing the names of calls and events."""
        verify_bytes: dict[Labels, float] = {("sent",): 0.0, ("received",): 0.0}
        for (kind, direction), amount in self.counters.snapshot("call_body_bytes").items():
            if kind in _VERIFY_CALL_KINDS:
                verify_bytes[(direction,)] += amount
        yield _counter("verify_bytes", "Bytes in the bodies of verify calls.", ("direction",), verify_bytes)
        events = self.counters.snapshot("events")
        differences = events.get(("verify_difference",), 0.0)
        yield _counter("verify_differences", "Verify calls that led to a repair.", (), {(): differences})
        stalls = events.get(("stall",), 0.0)
        yield _counter("stalls", "Pauses of at least half a heartbeat period.", (), {(): stalls})

    def _gauges(self) -> Iterator[Metric]:
        current = self.current
        max_lag_s = self.counters.snapshot("loop_lag_seconds_highest").get((), 0.0)
        yield _gauge("services", "Services on this node.", current.services)
        yield _gauge("services_owned", "Services that this node owns.", current.services_owned)
        yield _gauge("instances", "Instances on this node.", current.instances)
        yield _gauge("instances_owned", "Instances whose health this node tracks.", current.instances_owned)
        yield _gauge("records", "Keys in the store.", current.records)
        yield _gauge("pending", "Changes and deletions waiting to be sent to a member.", current.pending)
        yield _gauge("subscribers", "Clients that this node pushes to.", current.subscribers)
        yield _gauge("loop_lag_highest_seconds", "Longest delay of a timer tick so far.", max_lag_s)
        member_counts = dict(current.members)
        by_state: dict[Labels, float] = {
            (state.value,): member_counts.get(state.value, 0) for state in MemberState
        }
        yield _labeled_gauge("members", "Members by state.", ("state",), by_state)
        status: Labels = (self.node_name, self.status.value)
        yield _labeled_gauge("status", "Name and status of this node.", ("name", "status"), {status: 1})


def _raft_gauges(raft: RaftStatus) -> Iterator[Metric]:
    yield _gauge("raft_term", "Current Raft term.", raft.term)
    yield _gauge("raft_commit_index", "Highest log index known to be committed.", raft.commit_index)
    yield _gauge("raft_applied_index", "Highest log index applied on this node.", raft.applied_index)
    yield _gauge("raft_members", "Members of the Raft group, including this node.", len(raft.members))
    role: Labels = (raft.role.value, raft.leader or "")
    yield _labeled_gauge("raft_role", "Role of this node, and its leader.", ("role", "leader"), {role: 1})


def _gauge(name: str, help_text: str, value: float) -> Metric:
    return GaugeMetricFamily(f"nodecore_{name}", help_text, value=value)


def _labeled_gauge(name: str, help_text: str, label_names: Labels, values: Mapping[Labels, float]) -> Metric:
    return _with_samples(GaugeMetricFamily(f"nodecore_{name}", help_text, labels=label_names), values)


def _counter(name: str, help_text: str, label_names: Labels, values: Mapping[Labels, float]) -> Metric:
    return _with_samples(CounterMetricFamily(f"nodecore_{name}", help_text, labels=label_names), values)


def _with_samples(family: CounterMetricFamily | GaugeMetricFamily, values: Mapping[Labels, float]) -> Metric:
    for labels, value in sorted(values.items()):
        family.add_metric(labels, value)
    return family
