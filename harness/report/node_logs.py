"""Reads the logs of nodes, gives each line a time, and reconstructs the messages between nodes.

A *structured* log, such as nodecore's, starts each line with `monotonic=` and continues in logfmt. It can
hold the node's messages too. In other logs the time of day is parsed, and a line without one gets the time at
which it appeared in the file. The messages of those programs are captured at their advertised addresses.
"""

import json
import os
import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import msgspec

from cutheal.files.text_files import read_text, too_deep
from cutheal.harness.network.forwarding.message_log import CapturedMessage
from cutheal.harness.report.log_times import LogTimes

TAIL_BYTES = 16_000_000
"""How much of the end of a log is read."""

MAX_LINES = 20_000
"""How many lines are kept of a log that is not structured."""

MAX_MESSAGES_MIB = 256
"""The size limit for a file of captured messages."""

_NS_PER_S = 1_000_000_000
ARRIVAL_DELAY_NS = _NS_PER_S // 20
"""How long after a line was written cutheal may first notice it."""

_STRUCTURED_LINE = re.compile(r"monotonic=(\d{1,18}(?:\.\d*)?)(?:\s|$)")
_LOGFMT_FIELD = re.compile(r'(\w+)=("(?:[^"\\]|\\.)*"|\S*)')
_LEVEL = re.compile(r"\b(debug|info|warn(?:ing)?|error|fatal|critical)\b", re.IGNORECASE)
_LEVEL_SEARCH_LENGTH = 200
_LEVEL_SYNONYMS = {"warn": "warning", "fatal": "error", "critical": "error"}
_CALL_EVENTS = ("call_sent", "call_received", "call_returned", "call_failed")


@dataclass(frozen=True, slots=True)
class LoggedLine:
    """A line of a node's log."""

    time_ns: int
    level: str
    text: str
    fields: Mapping[str, str]
    """The name=value pairs of a structured line. Empty for other lines."""
    is_continuation: bool = False
    """Whether the line continues the previous one, as the lines of a stack trace do."""


@dataclass(slots=True)
class SeenMessage:
    """A message from one node to another. `arrived_ns` is None if it was lost."""

    source: str
    target: str
    what: str
    sent_ns: int
    arrived_ns: int | None = None
    problem: str = ""
    """Why the message was lost, as it appears in JSON: empty if it arrived or the reason is unknown."""
    is_answer: bool = False


@dataclass(frozen=True, slots=True)
class LogTail:
    """The last lines of a log, and the number of bytes before them."""

    lines: Sequence[LoggedLine]
    left_out_bytes: int = 0


def read_log(
    path: Path, times: LogTimes, arrivals: Sequence[tuple[int, int]] = (), begin_ns: int = 0
) -> LogTail:
    """Read the end of a log.

    Args:
        path: The log file.
        times: The parser for timestamps.
        arrivals: Samples of (CLOCK_MONOTONIC time, size in bytes) of the growing file.
        begin_ns: When the node started.
    """
    skipped_bytes, raw_lines = _read_tail(path)
    is_structured = any(raw.startswith(b"monotonic=") for raw in raw_lines[:MAX_LINES])
    if not is_structured:  # Older lines are needed only for the messages in them.
        skipped_bytes += sum(map(len, raw_lines[:-MAX_LINES]))
        raw_lines = raw_lines[-MAX_LINES:]
    sampled_sizes = [size for _, size in arrivals]
    sampled_times = [time_ns for time_ns, _ in arrivals] + [0]  # 0 for lines after the last sample.

    lines = []
    offset, time_ns, previous_was_untimed = skipped_bytes, begin_ns, False
    for raw in raw_lines:
        offset += len(raw)
        text = raw.decode("utf-8", errors="replace").rstrip("\r\n")
        logged_ns, fields = _parse_line(text, times)
        arrived_ns = sampled_times[bisect_left(sampled_sizes, offset)]
        is_continuation = False
        if logged_ns is None:
            time_ns = max(time_ns, arrived_ns)
            is_continuation = previous_was_untimed if is_structured else text[:1] in ("", " ", "\t")
        elif times.is_whole_second(logged_ns) and 0 < arrived_ns - logged_ns < _NS_PER_S + ARRIVAL_DELAY_NS:
            time_ns = arrived_ns  # That is more precise than a timestamp without a fraction.
        else:
            time_ns = logged_ns
        previous_was_untimed = logged_ns is None
        lines.append(
            LoggedLine(time_ns, fields.get("level") or _guess_level(text), text, fields, is_continuation)
        )
    return LogTail(lines, skipped_bytes)


def fresh_line(text: str, times: LogTimes, now_ns: int) -> LoggedLine:
    """Parse a line that has just been written. Its time is `now_ns` unless it has a timestamp."""
    logged_ns, fields = _parse_line(text, times)
    return LoggedLine(logged_ns or now_ns, fields.get("level") or _guess_level(text), text, fields)


def address_in(lines: Iterable[LoggedLine]) -> str:
    """Return the address that a nodecore node logs when it is ready, or "" if there is none."""
    for line in lines:
        if line.text.startswith('{"name"'):
            with suppress(ValueError, KeyError, RecursionError):
                return str(json.loads(line.text)["address"])
    return ""


def _read_tail(path: Path) -> tuple[int, list[bytes]]:
    """Return the number of bytes skipped, and the complete lines in the last `TAIL_BYTES` of a file."""
    with path.open("rb") as file:
        if path.stat().st_size > TAIL_BYTES:
            file.seek(-TAIL_BYTES, os.SEEK_END)
            file.readline()
        return file.tell(), file.readlines()


def _parse_line(text: str, times: LogTimes) -> tuple[int | None, dict[str, str]]:
    """Return the timestamp of a line if it has one, and its fields if it is structured."""
    if match := _STRUCTURED_LINE.match(text):
        return round(float(match[1]) * _NS_PER_S), dict(_LOGFMT_FIELD.findall(text))
    return times.monotonic_ns(text), {}


def _guess_level(text: str) -> str:
    match = _LEVEL.search(text[:_LEVEL_SEARCH_LENGTH])
    level = match[1].lower() if match else "info"
    return _LEVEL_SYNONYMS.get(level, level)


# ---- messages ----


def messages(lines: Iterable[LoggedLine], names: Mapping[str, str]) -> list[SeenMessage]:
    """Reconstruct requests and responses from structured logs. `names` maps addresses to node names."""
    call_lines = [line for line in lines if line.fields.get("event") in _CALL_EVENTS]
    reconstructed: list[SeenMessage] = []
    pending: dict[str, SeenMessage] = {}
    for line in sorted(call_lines, key=lambda line: line.time_ns):
        fields = line.fields
        call_id = fields.get("call_id", "")
        if fields["event"] == "call_sent":
            source, target = names.get(fields.get("source", "")), names.get(fields.get("target", ""))
            if source and target:
                what = f"{fields.get('kind', '')} {fields.get('keys', '')}".strip(' "')
                pending[call_id] = SeenMessage(source, target, what, line.time_ns)
                reconstructed.append(pending[call_id])
        elif call_id not in pending:
            continue  # The request was sent before the part of the log that was read.
        elif fields["event"] == "call_received":
            pending[call_id].arrived_ns = line.time_ns
        elif response := _finish_call(pending.pop(call_id), line):
            reconstructed.append(response)
    return reconstructed


def _finish_call(request: SeenMessage, line: LoggedLine) -> SeenMessage | None:
    """Return the response to a request. If the call failed after the request arrived, it was lost."""
    failure = line.fields.get("failure", "")
    if request.arrived_ns is None:
        if failure:
            request.problem = failure
            return None
        request.arrived_ns = line.time_ns  # It must have arrived, but the receiver's log does not say when.
    return SeenMessage(
        source=request.target,
        target=request.source,
        what=line.fields.get("answer", f"response to {request.what}"),
        sent_ns=request.arrived_ns,
        arrived_ns=None if failure else line.time_ns,
        problem=failure,
        is_answer=True,
    )


def read_captured_messages(path: Path) -> Iterator[SeenMessage]:
    """Yield the messages in a `messages.jsonl`. Those in `1-messages.jsonl` belong to cluster 1.

    Raises:
        UnreadableFile: The file cannot be read, or exceeds a limit.
        ValueError, msgspec.DecodeError: A line is not a message.
    """
    prefix = path.name.removesuffix("messages.jsonl")
    for line_number, line in enumerate(read_text(path, max_mib=MAX_MESSAGES_MIB).split("\n"), start=1):
        if not line:
            continue
        try:
            captured = msgspec.json.decode(line, type=CapturedMessage)
        except RecursionError:  # A message is flat, so this is a field that the decoder skips.
            raise too_deep(f"{path}, line {line_number}") from None
        yield message_of(captured, prefix)


def message_of(captured: CapturedMessage, prefix: str = "") -> SeenMessage:
    """Convert a captured message. `prefix` is that of the node names in its cluster."""
    return SeenMessage(
        source=prefix + captured.source,
        target=prefix + captured.target,
        what=f"{captured.text} ({captured.size_bytes:,} bytes)",
        sent_ns=captured.time_ns,
        arrived_ns=None if captured.is_lost else captured.until_ns,
        problem="sent while the link was cut" if captured.is_lost else "",
    )
