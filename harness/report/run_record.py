"""The `run.json` of a bundle: everything about a test that is not in a history or a log.

All times are this machine's CLOCK_MONOTONIC in nanoseconds. Adding `clock_ns` converts them to the time of
day, which is what the logs of other programs use. Field names are stored in bundles and must not change.
"""

import linecache
import re
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from cutheal.execution.clock import Pace, monotonic_ns, wall_ns
from cutheal.files.bundle_files import writing
from cutheal.files.text_files import read_json_text
from cutheal.harness.checkers import Inconclusive
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.crash_points.point import describe_for
from cutheal.harness.cluster.crash_points.run_log import CrashPointRuns
from cutheal.harness.cluster.drills.drill_log import Drills
from cutheal.harness.cluster.drills.results import DrillRecord
from cutheal.harness.cluster.leaders.leader_finder import Sighting
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.snapshot import versions_run
from cutheal.harness.cluster.systems.failover_audit import Failovers
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.harness.faults.active import ActiveFault
from cutheal.harness.faults.description_parser import INHERITED_SUFFIX, fault_facts, fault_name
from cutheal.harness.faults.facts import NO_FACTS, FaultFacts
from cutheal.harness.link.injector import CLIENT
from cutheal.harness.link.proxy.commands import Fate, Message
from cutheal.harness.link.registry import ServerLinks
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.machine.processes.process_errors import ProcessDied
from cutheal.harness.machine.waits.waiting import WaitTimeout, WithDifferences, with_first_line
from cutheal.harness.network.forwarding.preview import preview
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied
from cutheal.harness.report.early_failures import parse_failure
from cutheal.harness.report.failure_reason import exception_message
from cutheal.outcomes.failure_facts import FailureFacts, NodeExit, TimedOutWait, attached_facts
from cutheal.output.masking import masked_data

RUN_FILE = "run.json"
MAX_FILE_MIB = 256
"""The size limit for the JSON files of a bundle. A `run.json` usually has a few kilobytes."""

MAINTENANCE_CAUSE = "by cutheal, as the system's operator"

_NS_PER_S = 1_000_000_000


class Span(msgspec.Struct, frozen=True, omit_defaults=True):
    """A fault, or a state of a node, over a period of time.

    Args:
        what: The full description of a fault, or the `ProcessState` of a node.
        since_ns: When the fault was verified, or the state began.
        until_ns: When it ended. None if it had not ended when the test failed.
        asked_ns: When the fault was requested. Messages may be lost between then and `since_ns`.
        cut: The kind of cut, for a network fault.
        edges: The (source, target) pairs that a network fault affects.
        fault: The facts of a fault. Read them through `facts`.
        name: The description without remarks on what the fault affected. Read it through `label`.
        is_inherited: Whether an earlier test injected the fault.
        is_maintenance: Whether cutheal itself put the node into this state, which is then no fault.
        is_wiped: Whether the node's data was removed while it was in this state.
    """

    what: str
    since_ns: int
    until_ns: int | None = None
    asked_ns: int | None = None
    cut: str = ""
    edges: tuple[tuple[str, str], ...] = ()
    fault: FaultFacts | None = None
    name: str | None = None
    is_inherited: bool = False
    is_maintenance: bool = False
    is_wiped: bool = False

    @property
    def facts(self) -> FaultFacts:
        """What the fault did, and to which nodes."""
        return self.fault or NO_FACTS

    @property
    def label(self) -> str:
        """A short description for people."""
        return self.name or self.what


class NodeRecord(msgspec.Struct, frozen=True):
    """A node and the states of its process."""

    name: str
    address: str
    states: tuple[Span, ...]
    arrivals: tuple[tuple[int, int], ...] = ()
    """Samples of (time, size in bytes) of the node's log. They date the lines that have no timestamp."""
    group: str = ""
    """The name of the group with which it elects a leader, if the test has several such groups."""
    seen_leading: tuple[tuple[int, int | None], ...] = ()
    """From when `leader=` showed that it leads, until when it showed that of another node."""
    is_helper: bool = False
    """Whether it cannot lead its system. Its log may name the leader of another election, as etcd's does."""
    versions: tuple[str, ...] = ()
    """The exact versions that it has run, in order, such as "PostgreSQL 16.4"."""


class FailoverRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """A failover, from just before its fault until the successor had taken over."""

    old: str
    new: str
    since_ns: int
    until_ns: int
    doubt: str | None = None
    """Why it has not tested the clients, or may not have."""


class CodeExcerpt(msgspec.Struct, frozen=True):
    """The source lines around a failure, with the numbers of the first line and of the failing one."""

    file: str
    first_line: int = msgspec.field(name="first")
    failed: int
    lines: tuple[str, ...]
    statement: str = ""
    """The complete statement that failed."""


class LinkMessage(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request or reply on a link to a server. Its text contains no credentials."""

    time_ns: int
    source: str
    target: str
    text: str
    is_reply: bool = False
    is_lost: bool = False
    fault: str | None = None
    """What a fault did to it, such as "delayed"."""


class RequestRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A request that the test itself sent through `node.api`, or `count` equal ones in a row."""

    node: str
    since_ns: int
    until_ns: int
    location: str
    """The file name and line number in the test."""
    source: str
    """The source code of that line."""
    request: str | None = None
    """The method and path, if the client is an `HttpClient`."""
    response: str | None = None
    has_failed: bool = False
    count: int = 1


class CrashPointRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """The crash point from which the nodes had been started when the test failed.

    Args:
        description: Such as "a crash of all nodes, with s2 between writing `a` and syncing `a`".
        for_nodes: The same instant for a sentence about each node: "a crash between writing `b` and ...".
        unstarted: The nodes that had not been ready since.
        mapped_file: A file whose changes through a shared mapping may be out of order at this point.
    """

    description: str
    for_nodes: dict[str, str]
    unstarted: tuple[str, ...] = ()
    mapped_file: str | None = None


class SecretPlace(NamedTuple):
    """Where a log or a history of release 0.15, which did not mask them, has a secret, in bytes."""

    file: str
    offset: int
    size: int


class RunRecord(msgspec.Struct, frozen=True, kw_only=True):
    """A failed test, such as `RunRecord(test="test_a.py::test_cut", failed_ns=7, clock_ns=0)`."""

    test: str
    failed_ns: int
    """When the test failed or, if it has passed, when it ended."""
    clock_ns: int
    has_passed: bool = False
    error: str = ""
    """pytest's full report of the failure."""
    failure: FailureFacts | None = None
    """What cutheal knew about the exception."""
    is_of_checker: bool = False
    """Whether the test failed because of a checker's verdict."""
    command: str = ""
    """The command that runs the test again."""
    utc_offset_s: int | None = None
    """The offset of the run's time zone, if it was recorded."""
    code: CodeExcerpt | None = None
    doubt: str = ""
    """A warning that a stall of the machine may have caused the failure."""
    began_ns: int = 0
    """When the setup of the test began, or 0 if that was not recorded."""
    speed: float = 1.0
    """The time dilation factor, in effect since `fast_since_ns`. Reports show the nodes' time."""
    fast_since_ns: int = 0
    nodes: tuple[NodeRecord, ...] = ()
    faults: tuple[Span, ...] = ()
    link_messages: tuple[LinkMessage, ...] = ()
    requests: tuple[RequestRecord, ...] = ()
    failovers: tuple[FailoverRecord, ...] = ()
    drills: tuple[DrillRecord, ...] = ()
    crash_point: CrashPointRecord | None = None
    facts: tuple[str, ...] = ()
    """What cutheal has noticed that does not affect the test, and the cases that the test accepts."""
    secret_places: tuple[SecretPlace, ...] = ()

    @property
    def pace(self) -> Pace:
        """Converts between this machine's time and the nodes' time."""
        return Pace(self.speed, self.fast_since_ns)

    @property
    def first_ns(self) -> int:
        """The start of the timeline: when the first node started, or else when the test did."""
        starts = [node.states[0].since_ns for node in self.nodes if node.states]
        return min(starts, default=self.began_ns or self.failed_ns)


def record_of(  # noqa: PLR0913 - keyword-only fields of the record
    clusters: Sequence[tuple[str, Cluster]],
    *,
    test: str,
    error: str,
    command: str,
    raised: BaseException | None = None,
    is_of_checker: bool = False,
    code: CodeExcerpt | None = None,
    began_s: float = 0.0,
    failed_ns: int = 0,
    has_passed: bool = False,
) -> RunRecord:
    """Record what has happened to the clusters of a test. Each comes with a prefix for its nodes' names."""
    utc_offset = datetime.fromtimestamp(wall_ns() / _NS_PER_S, UTC).astimezone().utcoffset() or timedelta()
    paces = {cluster.pace for _, cluster in clusters}
    # If the clusters run at different speeds, only wall-clock time is common to all of them.
    speed, fast_since_ns = paces.pop() if len(paces) == 1 else Pace()
    stall_warnings = (cluster.stall_warning(began_s) for _, cluster in clusters)
    return RunRecord(
        test=test,
        has_passed=has_passed,
        error=error,
        failure=_failure_facts(raised),
        command=command,
        is_of_checker=is_of_checker,
        code=code,
        failed_ns=failed_ns or monotonic_ns(),
        clock_ns=wall_ns() - monotonic_ns(),
        utc_offset_s=round(utc_offset.total_seconds()),
        doubt=next(filter(None, stall_warnings), ""),
        began_ns=_to_ns(began_s),
        speed=speed,
        fast_since_ns=fast_since_ns,
        nodes=tuple(node for prefix, cluster in clusters for node in _node_records(prefix, cluster)),
        faults=tuple(
            span for prefix, cluster in clusters for span in _cluster_faults(prefix, cluster, began_s)
        ),
        drills=tuple(
            drill for _, cluster in clusters for drill in cluster.parts.features[Drills].since(began_s)
        ),
        crash_point=next(_crash_points(clusters, began_s), None),
        failovers=tuple(
            failover for prefix, cluster in clusters for failover in _failovers(prefix, cluster, began_s)
        ),
        requests=tuple(
            request for prefix, cluster in clusters for request in _cluster_requests(prefix, cluster, began_s)
        ),
    )


def with_links(record: RunRecord, links: ServerLinks) -> RunRecord:
    """Add the faults on links to servers since the test began, and the requests and replies around them."""
    began_s = record.began_ns / _NS_PER_S
    spans = [
        _fault_span(fault, str, began_s)
        for fault in links.cuts
        if fault.ended is None or fault.ended > began_s
    ]
    messages = [
        _link_message(server, message)
        for server, recorded in links.messages_since(record.began_ns).items()
        for message in recorded
    ]
    return replace(record, faults=(*record.faults, *spans), link_messages=tuple(messages))


def _link_message(server: str, message: Message) -> LinkMessage:
    source, target = (CLIENT, server) if message.is_request else (server, CLIENT)
    return LinkMessage(
        time_ns=message.time_ns,
        source=source,
        target=target,
        text=f"connection {message.connection}: {preview(message)}",
        is_reply=not message.is_request,
        is_lost=message.fate not in (None, Fate.DELAYED, Fate.TRUNCATED),
        fault=message.fate,
    )


def masked_record(record: RunRecord) -> RunRecord:
    """Return a record without secrets. This comes before anything shortens its texts."""
    return msgspec.convert(masked_data(msgspec.to_builtins(record)), RunRecord)


def write_record(bundle: Path, record: RunRecord) -> None:
    """Write `run.json` into a bundle."""
    with writing(bundle, RUN_FILE) as path:
        path.write_bytes(msgspec.json.format(msgspec.json.encode(record)) + b"\n")


def read_record(bundle: Path) -> RunRecord | None:
    """Read the `run.json` of a bundle. Return None for a bundle of release 0.5, or one assembled by hand.

    Raises:
        UnreadableFile: The file cannot be read, or exceeds a limit.
        ValueError, msgspec.DecodeError: The file is not a run record.
    """
    path = bundle / RUN_FILE
    if not path.exists():
        return None
    record = msgspec.json.decode(read_json_text(path, max_mib=MAX_FILE_MIB), type=RunRecord)
    failure = record.failure
    if failure is None:
        failure = parse_failure(exception_message(record.error))
    return replace(record, failure=failure, faults=tuple(map(_with_facts, record.faults)))


def _with_facts(span: Span) -> Span:
    """Fill in the fields that earlier releases did not store."""
    if span.fault is not None:
        return span
    return replace(
        span,
        fault=fault_facts(span.what),
        name=fault_name(span.what),
        is_inherited=span.what.endswith(INHERITED_SUFFIX),
    )


def _failure_facts(raised: BaseException | None) -> FailureFacts:
    if raised is None:
        return FailureFacts()
    facts = attached_facts(raised)
    if isinstance(raised, Inconclusive | FaultNotApplied):
        return replace(facts, is_gap=True)
    timeout = raised.__context__
    if isinstance(raised, ConditionNotMet) and isinstance(timeout, WaitTimeout):
        last_seen = with_first_line(timeout.last_seen).partition("\n")[0]
        wait = TimedOutWait(_encodable(timeout.name), timeout.waited_real_s, _encodable(last_seen))
        if isinstance(timeout.last_seen, WithDifferences) and timeout.last_seen.differences:
            facts = replace(facts, divergence=timeout.last_seen.differences[0])
        return replace(facts, wait=wait)
    if isinstance(raised, ProcessDied):  # `restart` raises this for a node that exits while it starts.
        return replace(facts, node_exit=NodeExit(raised.exit.name, _encodable(raised.summary)))
    return facts


def _encodable(text: str) -> str:
    """Escape lone surrogates, which a user's `repr` may contain and msgspec refuses to write."""
    return text.encode(errors="backslashreplace").decode()


def _cluster_faults(prefix: str, cluster: Cluster, began_s: float) -> list[Span]:
    spans = [_fault_span(fault, lambda name: prefix + name, began_s) for fault in cluster.faults]
    if not prefix:
        return spans
    # Descriptions must use the same names as the rows of the timeline.
    names = [node.name for node in cluster.nodes] + [agent.name for agent in cluster.agents]
    any_name = re.compile(rf"\b(?:{'|'.join(map(re.escape, names))})\b")
    prefixed = rf"{prefix}\g<0>"
    return [
        replace(span, what=any_name.sub(prefixed, span.what), name=any_name.sub(prefixed, span.label))
        for span in spans
    ]


def _crash_points(clusters: Sequence[tuple[str, Cluster]], began_s: float) -> Iterator[CrashPointRecord]:
    for _, cluster in clusters:
        if (run := cluster.parts.features[CrashPointRuns].restored_since(began_s)) and (point := run.current):
            for_nodes = {name: describe_for(point, name) for name in point.positions}
            unstarted = tuple(name for name in point.positions if not run.has_started(name))
            yield CrashPointRecord(str(point), for_nodes, unstarted, point.mapped_file)


def _failovers(prefix: str, cluster: Cluster, began_s: float) -> Iterator[FailoverRecord]:
    for past in cluster.parts.features[Failovers].past:
        if past.began >= began_s:
            doubt = past.doubt if past.is_counted else "it is not known whether a client met the failover"
            yield FailoverRecord(
                prefix + past.old, prefix + past.new, _to_ns(past.began), _to_ns(past.ended), doubt
            )


def _cluster_requests(prefix: str, cluster: Cluster, began_s: float) -> Iterator[RequestRecord]:
    for node in cluster.parts.all_nodes:
        for entry in node.state.client.own_requests.since(_to_ns(began_s)):
            yield RequestRecord(
                node=prefix + node.name,
                since_ns=entry.since_ns,
                until_ns=entry.until_ns,
                location=_encodable(f"{Path(entry.file).name}:{entry.line}"),
                source=_encodable(linecache.getline(entry.file, entry.line).strip()),
                request=entry.request and _encodable(entry.request),
                response=entry.response,
                has_failed=entry.has_failed,
                count=entry.count,
            )


def _fault_span(fault: ActiveFault, rename: Callable[[str], str], began_s: float) -> Span:
    is_inherited = fault.active_since < began_s
    return Span(
        what=fault.full_description + INHERITED_SUFFIX if is_inherited else fault.full_description,
        since_ns=_to_ns(fault.active_since),
        until_ns=None if fault.ended is None else _to_ns(fault.ended),
        asked_ns=_to_ns(fault.requested_at),
        cut=fault.facts.cut or "",
        edges=tuple((rename(source), rename(target)) for source, target in fault.edges),
        fault=fault.facts.renamed(rename),
        name=fault.description,
        is_inherited=is_inherited,
    )


def _node_records(prefix: str, cluster: Cluster) -> Iterator[NodeRecord]:
    labels = cluster.parts.leaders.group_labels()
    for node in cluster.parts.all_nodes:
        # The clusters of one test hold separate elections too.
        group = (prefix + labels.get(node.name, "")).removesuffix("-")
        seen_leading = tuple(_seen_leading(node.name, cluster.parts.leaders.sightings))
        yield replace(_node_record(prefix, node, group), seen_leading=seen_leading)


def _seen_leading(name: str, sightings: Sequence[Sighting]) -> Iterator[tuple[int, int | None]]:
    # The leaders of two keys do not succeed each other, so only the key that was last asked for is shown.
    keys = {sighting.group: sighting.key for sighting in sightings if sighting.key is not None}
    sightings = [sighting for sighting in sightings if sighting.key == keys.get(sighting.group)]
    for index, sighting in enumerate(sightings):
        if sighting.leader == name:
            successors = (later for later in sightings[index + 1 :] if later.group == sighting.group)
            yield _to_ns(sighting.at), next((_to_ns(later.at) for later in successors), None)


def _node_record(prefix: str, node: Node, group: str) -> NodeRecord:
    starts = [_to_ns(since) for since, _ in node.conditions]
    ends = [*starts[1:], None]
    own_times, part = node.state.maintenance_times, node.state.part
    causes = node.state.causes | dict.fromkeys(own_times, MAINTENANCE_CAUSE)
    states = tuple(
        Span(
            str(condition),
            start,
            end,
            name=f"{condition} {causes[since]}" if since in causes else None,
            is_maintenance=since in own_times,
            is_wiped=since in node.state.wipe_times,
        )
        for (since, condition), start, end in zip(node.conditions, starts, ends, strict=False)
        if condition is not ProcessState.DONE  # A node that has finished its work is not a fault.
    )
    address = str(node.address)  # msgspec cannot encode subclasses of str.
    is_helper = part is not None and node.name not in part.voters
    return NodeRecord(
        prefix + node.name,
        address,
        states,
        tuple(node.log.arrivals),
        group,
        is_helper=is_helper,
        versions=versions_run(node),
    )


def _to_ns(seconds: float) -> int:
    return round(seconds * _NS_PER_S)
