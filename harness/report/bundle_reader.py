"""Reads the files of a bundle, and converts all their times to this machine's clock."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import msgspec

from cutheal.execution.clock import Pace
from cutheal.files.text_files import UnreadableFile
from cutheal.harness.checkers import Operation
from cutheal.harness.checkers.history import History
from cutheal.harness.checkers.history.reader import read_history
from cutheal.harness.load.load_result import speed_of
from cutheal.harness.load.results_file import read_results
from cutheal.harness.report import node_logs
from cutheal.harness.report.fault_timeline import with_downtimes
from cutheal.harness.report.log_times import LogTimes
from cutheal.harness.report.node_logs import LogTail, SeenMessage
from cutheal.harness.report.run_record import RUN_FILE, LinkMessage, NodeRecord, RunRecord, Span, read_record
from cutheal.outcomes.errors import CuthealError

LOADS_FILE = "loads.json"
_NS_PER_S = 1_000_000_000

Load = dict[str, Any]
"""The results of one load, in the format of `--load-json`."""


class NoBundle(CuthealError):
    """A path is not a bundle, or one of the bundle's files is invalid."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Bundle:
    """The contents of a bundle. `histories` keep their own clock; all other times are this machine's."""

    record: RunRecord
    nodes: Sequence[NodeRecord]
    faults: Sequence[Span]
    histories: Mapping[Path, History]
    operations: Sequence[Operation]
    logs: Mapping[str, LogTail]
    messages: Sequence[SeenMessage]
    loads: Sequence[Load]

    @property
    def begin_ns(self) -> int:
        """The earliest time that any of the files mentions."""
        times = [self.record.first_ns if self.record.nodes else self.record.began_ns]
        times += [load_time_ns(load) for load in self.loads]
        times += [operation.invoked_ns for operation in self.operations[:1]]
        for log in self.logs.values():
            times.append(next((line.time_ns for line in log.lines if line.time_ns), 0))
        return min(filter(None, times), default=0)


def read_bundle(path: Path) -> Bundle:
    """Read a bundle directory, or a file that `--load-json` wrote.

    Raises:
        NoBundle: There is neither a history nor a log, or a file is invalid.
        BadHistory: A history is invalid.
        NoLoadDocument: The load results are invalid.
    """
    if path.is_file() and path.suffix != ".json":
        raise NoBundle(f"{path}: expected the bundle directory of a failed test, got a file")
    loads_file = path if path.is_file() else path / LOADS_FILE
    loads = read_results(loads_file)["loads"] if loads_file.exists() else []
    record = _record_of_loads(path.name, loads) if path.is_file() else _read_record(path)
    histories = {file: read_history(file) for file in sorted(path.glob("*history*.jsonl"))}
    logs = _read_logs(path, record)
    if not histories and not logs and not record.test:
        raise NoBundle(f"{path}: expected the bundle directory of a failed test, with a history or a log")
    # Without a run record, every log stands for a node.
    nodes = record.nodes or [
        NodeRecord(name, node_logs.address_in(log.lines), ()) for name, log in logs.items()
    ]
    return Bundle(
        record=record,
        nodes=nodes,
        faults=_merge_faults(record, histories.values()),
        histories=histories,
        operations=[
            in_machine_time(operation, history.pace)
            for history in histories.values()
            for operation in history.operations
        ],
        logs=logs,
        messages=[*_read_messages(path, logs, nodes), *map(_from_link, record.link_messages)],
        loads=loads,
    )


def load_time_ns(load: Load, offset_s: float = 0.0) -> int:
    """Convert an offset from the start of a load to an absolute time."""
    return int(load.get("began_ns", _NS_PER_S)) + round(offset_s * _NS_PER_S)


def in_machine_time(operation: Operation, pace: Pace) -> Operation:
    """Convert the times of an operation from the nodes' clock to this machine's."""
    if pace.speed == 1:
        return operation
    returned_ns = None if operation.returned_ns is None else pace.real(operation.returned_ns)
    return replace(operation, invoked_ns=pace.real(operation.invoked_ns), returned_ns=returned_ns)


def _read_record(directory: Path) -> RunRecord:
    try:
        return read_record(directory) or RunRecord(test="", failed_ns=0, clock_ns=0)
    except UnreadableFile as error:
        raise NoBundle(str(error)) from None
    except (ValueError, msgspec.DecodeError) as error:
        raise NoBundle(f"{directory / RUN_FILE}: {error}") from None


def _record_of_loads(name: str, loads: Sequence[Load]) -> RunRecord:
    """Make a run record that holds the faults of a `--load-json` file."""
    faults = tuple(
        Span(description, load_time_ns(load, since_s), load_time_ns(load, until_s))
        for load in loads
        for description, since_s, until_s in load.get("faults", [])
    )
    speeds = {speed_of(load["conditions"]) for load in loads}
    speed = speeds.pop() if len(speeds) == 1 else 1.0
    return RunRecord(test=name, failed_ns=0, clock_ns=0, faults=faults, speed=speed)


def _read_logs(directory: Path, record: RunRecord) -> dict[str, LogTail]:
    """Read the logs of nodes and agents, by name."""
    arrivals = {node.name: node.arrivals for node in record.nodes}
    starts = {node.name: node.states[0].since_ns for node in record.nodes if node.states}
    first_ns = min(starts.values(), default=0)
    times = LogTimes(record.clock_ns, record.utc_offset_s, first_ns, record.failed_ns, record.pace)
    return {
        file.stem: node_logs.read_log(
            file, times, arrivals.get(file.stem, ()), starts.get(file.stem, first_ns)
        )
        for file in sorted(directory.glob("*.log"))
    }


def _read_messages(
    directory: Path, logs: Mapping[str, LogTail], nodes: Sequence[NodeRecord]
) -> list[SeenMessage]:
    lines = (line for log in logs.values() for line in log.lines)
    messages = node_logs.messages(lines, {node.address: node.name for node in nodes})
    names = {node.name for node in nodes}
    for file in sorted(directory.glob("*messages.jsonl")):
        try:
            captured = node_logs.read_captured_messages(file)
            messages += [message for message in captured if {message.source, message.target} <= names]
        except UnreadableFile as error:
            raise NoBundle(str(error)) from None
        except (ValueError, msgspec.DecodeError) as error:
            raise NoBundle(f"{file}: {error}") from None
    return messages


def _from_link(message: LinkMessage) -> SeenMessage:
    """Convert a message on a link. The proxy records when a message was sent, but not how long it took."""
    is_altered = message.fault is not None and not message.is_lost
    return SeenMessage(
        source=message.source,
        target=message.target,
        what=f"{message.text} [{message.fault}]" if is_altered else message.text,
        sent_ns=message.time_ns,
        arrived_ns=None if message.is_lost else message.time_ns,
        problem=message.fault or "",
        is_answer=message.is_reply,
    )


def _merge_faults(record: RunRecord, histories: Iterable[History]) -> list[Span]:
    """Return the faults of the record, plus those that only a history has, sorted by start."""
    spans = list(record.faults)
    known = {(span.facts, span.since_ns) for span in with_downtimes(spans, record)}
    for history in histories:
        for fault in history.faults:
            since_ns = history.pace.real(fault.since_ns)
            until_ns = None if fault.until_ns is None else history.pace.real(fault.until_ns)
            if (fault.facts, since_ns) not in known:
                spans.append(Span(fault.description, since_ns, until_ns, fault=fault.facts, name=fault.name))
    return sorted(spans, key=lambda span: span.since_ns)
